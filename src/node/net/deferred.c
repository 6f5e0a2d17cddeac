/* Lets the core thread leave the encoding of a response to a network thread. Such a deferred
 * response points into the core thread's memory, which must stay valid until
 * net_threads_have_finished_encoding returns true. */
#include "node/net/net_thread.h"

struct arena *net_get_arena_for_deferred_encoding(struct net_conn *c)
{
    return &net_batches_get_or_create_current(&c->thread->batches)->arena;
}

static struct record *queue_deferred(struct net_conn *c, enum order_kind kind,
                                     const struct deferred *d)
{
    struct net_thread *t = c->thread;
    struct record *r = net_thread_add_command(c, kind);
    r->deferred = d;
    t->batches.open->copied += d->bytes;
    t->lent = true;
    t->net->deferreds++;
    return r;
}

static struct record *queue_stream_deferred(struct net_stream *s, enum order_kind kind,
                                            const struct deferred *d)
{
    struct record *r = queue_deferred(s->conn, kind, d);
    r->stream = s->id;
    s->written += (int64_t)d->bytes;
    return r;
}

void net_send_deferred_http1_response(struct net_conn *c, int status,
                                      const struct http_header *headers, size_t n,
                                      const struct deferred *body, bool keep)
{
    struct record *r = queue_deferred(c, ORDER_ANSWER, body);
    r->headers = net_batch_copy_headers(c->thread->batches.open, headers, n);
    r->n_headers = n;
    r->number = status;
    r->flag = keep;
    r->second_flag = true;
}

void net_stream_write_deferred(struct net_stream *s, const struct deferred *data, bool end)
{
    queue_stream_deferred(s, ORDER_WRITE_DEFERRED, data)->flag = end;
    if (end) {
        s->finished = true;
        net_core_release_small_stream(s);
    }
}

void net_grpc_send_deferred_message(struct net_stream *s, bool respond,
                                    const struct deferred *message)
{
    queue_stream_deferred(s, ORDER_MESSAGE_DEFERRED, message)->second_flag = respond;
}

/* Checks whether the network threads have encoded all responses handed to them. Each thread that
 * was given new responses is sent ORDER_RECALL, which only asks for an acknowledgement. A thread
 * runs commands in order, so its acknowledgement proves that the earlier responses are encoded. */
bool net_threads_have_finished_encoding(struct net *net)
{
    bool all = true;
    for (int i = 0; i < net->n_threads && !net->ended; i++) {
        struct net_thread *t = &net->threads[i];
        if (t->lent) {
            batch_add_record(net_batches_get_or_create_current(&t->batches), ORDER_RECALL);
            t->lent = false;
            t->recalls++;
        }
        all = all && !t->recalls;
    }
    return all;
}
