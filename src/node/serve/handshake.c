#include "node/serve/handshake.h"
#include <stdatomic.h>
#include <unistd.h>
#include "node/serve/serve_int.h"

struct handshake {
    struct job job;
    struct node *node;
    struct conn *_Atomic conn; /* NULL: abandoned */
    struct tls *tls;
    struct alloc heap; /* of the buffers, which the thread grows */
    struct buf in, clear, wire;
    enum err err;
    bool ended;
};

static void run(struct job *job)
{
    struct handshake *h = (struct handshake *)job;
    if (h->conn)
        h->err = tls_feed(h->tls, buf_all(&h->in), &h->clear, &h->wire, &h->ended);
}

static void done(struct job *job)
{
    struct handshake *h = (struct handshake *)job;
    struct conn *c = h->conn;
    if (c) {
        c->handshake = NULL;
        conn_handshaken(c, h->err, buf_all(&h->clear), buf_all(&h->wire), h->ended);
    } else {
        tls_close(h->tls);
    }
    mem_wipe(h->clear.data, h->clear.len); /* a first request may have come with the handshake */
    buf_close(&h->in);
    buf_close(&h->clear);
    buf_close(&h->wire);
    mem_free(&h->node->alloc, h, sizeof(*h));
}

/* One processor is left for the core thread. */
static void open_threads(struct node *n)
{
    struct serve *s = n->state.serve;
    long count = sysconf(_SC_NPROCESSORS_ONLN) - 1;
    do
        s->handshakers[s->n_handshakers++] =
            thread_open(&n->alloc, n->loop, "confman-tls", THREAD_NORMAL);
    while (s->n_handshakers < count && s->n_handshakers < HANDSHAKE_THREADS_MAX);
}

void handshake_feed(struct conn *c, struct span in)
{
    struct serve *s = c->node->state.serve;
    struct handshake *h = c->handshake = mem_zero(&c->node->alloc, sizeof(*h));
    h->job = (struct job){ .run = run, .done = done };
    h->node = c->node;
    h->conn = c;
    h->tls = c->tls;
    alloc_heap(&h->heap);
    h->heap.wipes = c->node->alloc.wipes;
    buf_open(&h->in, &h->heap);
    buf_open(&h->clear, &h->heap);
    buf_open(&h->wire, &h->heap);
    buf_span(&h->in, in);
    if (!s->n_handshakers)
        open_threads(c->node);
    thread_submit(s->handshakers[c->from.fd % s->n_handshakers], &h->job);
}

void handshake_abandon(struct conn *c)
{
    c->handshake->conn = NULL;
}

void handshakes_end(struct node *n)
{
    struct serve *s = n->state.serve;
    while (s->n_handshakers) {
        thread_drain(s->handshakers[--s->n_handshakers]);
        thread_close(s->handshakers[s->n_handshakers]);
    }
}
