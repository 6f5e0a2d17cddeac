/* Runs TLS handshakes on dedicated threads. One costs about a millisecond, so thousands of clients
 * that reconnect at once would otherwise stall the event loop. */
#include "base/check.h"
#include "node/net/net_int.h"

struct handshake {
    struct job job;
    struct alloc *alloc;
    struct transport *_Atomic transport; /* NULL if the connection was closed meanwhile */
    struct tls *tls;
    struct alloc heap; /* allocator for the buffers below, which the handshake thread grows */
    struct buf in, clear, wire;
    enum err err;
    bool ended;
};

static void handshake_run(struct job *job)
{
    struct handshake *h = (struct handshake *)job;
    if (h->transport)
        h->err = tls_feed(h->tls, buf_all(&h->in), &h->clear, &h->wire, &h->ended);
}

static void handshake_done(struct job *job)
{
    struct handshake *h = (struct handshake *)job;
    struct transport *t = h->transport;
    if (t) {
        t->handshake = NULL;
        transport_on_tls_handshake_progress(t, h->err, buf_all(&h->clear), buf_all(&h->wire),
                                            h->ended);
    } else {
        tls_close(h->tls);
    }
    /* Wipe the decrypted bytes, because a request with a secret may have arrived together with the
     * handshake. */
    mem_wipe(h->clear.data, h->clear.len);
    buf_close(&h->in);
    buf_close(&h->clear);
    buf_close(&h->wire);
    mem_free(h->alloc, h, sizeof(*h));
}

void tls_handshake_open_thread_pool(struct net_loop *l)
{
    int wanted = l->handshakers_wanted < 1 ? 1 : l->handshakers_wanted;
    size_t threads = wanted < HANDSHAKE_THREADS_MAX ? (size_t)wanted : HANDSHAKE_THREADS_MAX;
    l->handshakers = thread_pool_open(l->alloc, l->loop, "confman-tls", THREAD_NORMAL, threads);
}

void tls_handshake_pass_input_to_worker(struct transport *t, struct span in)
{
    struct net_loop *l = t->on;
    CHECK(!t->handshake); /* two threads must not work on one TLS session */
    struct handshake *h = t->handshake = mem_zero(l->alloc, sizeof(*h));
    h->job = (struct job){ .run = handshake_run, .done = handshake_done };
    h->alloc = l->alloc;
    h->transport = t;
    h->tls = t->tls;
    alloc_heap(&h->heap);
    h->heap.wipes = l->alloc->wipes;
    buf_open(&h->in, &h->heap);
    buf_open(&h->clear, &h->heap);
    buf_open(&h->wire, &h->heap);
    buf_span(&h->in, in);
    thread_submit(l->handshakers, &h->job);
}

void tls_handshake_abandon(struct transport *t)
{
    t->handshake->transport = NULL;
}

void tls_handshake_stop_thread_pool(struct net_loop *l)
{
    thread_drain(l->handshakers);
    thread_close(l->handshakers);
}
