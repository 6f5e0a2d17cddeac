/* Operations on an HTTP/2 stream. Each runs directly if this thread owns the socket, and is
 * otherwise queued as a command for the owning thread. */
#include "base/check.h"
#include "node/net/net_thread.h"

static struct record *add_command(struct net_stream *s, enum order_kind kind)
{
    struct record *r = net_thread_add_command(s->conn, kind);
    r->stream = s->id;
    return r;
}

static struct net_batch *batch_of(const struct net_stream *s)
{
    return net_batches_get_or_create_current(&s->conn->thread->batches);
}

static void finish(struct net_stream *s)
{
    s->finished = true;
    if (!s->h2)
        net_core_release_small_stream(s);
}

/* Queues the bytes of the batch's buffer from offset `start` on as output of the stream.
 * Consecutive writes are merged into one command. */
static void queue_write(struct net_stream *s, size_t start, bool end)
{
    struct net_batch *b = batch_of(s);
    struct record *r = net_thread_match_last_command(s, ORDER_WRITE);
    if (!r) {
        r = add_command(s, ORDER_WRITE);
        r->number = (int64_t)start;
    }
    CHECK((size_t)r->number + r->data.len == start);
    r->data.len += b->bytes.len - start;
    r->flag = end;
    s->written += (int64_t)(b->bytes.len - start);
}

void net_stream_send_headers(struct net_stream *s, const struct http_header *headers, size_t n,
                             bool end)
{
    if (s->h2) {
        h2_respond(s->h2, headers, n, end);
        transport_mark_dirty(s->conn->transport);
    } else {
        struct record *r = add_command(s, ORDER_RESPOND);
        r->headers = net_batch_copy_headers(batch_of(s), headers, n);
        r->n_headers = n;
        r->flag = end;
    }
    if (end)
        finish(s);
}

void net_stream_write(struct net_stream *s, struct span data, bool end)
{
    if (s->h2) {
        h2_write(s->h2, data, end);
        transport_mark_dirty(s->conn->transport);
    } else {
        struct buf *bytes = &batch_of(s)->bytes;
        buf_room(bytes, data.len);
        buf_span(bytes, data);
        queue_write(s, bytes->len - data.len, end);
    }
    if (end)
        finish(s);
}

void net_stream_reset(struct net_stream *s, bool cancel)
{
    if (s->h2) {
        h2_reset(s->h2, cancel ? H2_CANCEL : H2_INTERNAL);
        transport_mark_dirty(s->conn->transport);
    } else {
        add_command(s, ORDER_RESET)->flag = cancel;
    }
    finish(s);
}

size_t net_stream_unsent_bytes(const struct net_stream *s)
{
    size_t below = net_conn_unsent_bytes(s->conn);
    size_t own = s->h2 ? h2_stream_queued(s->h2) : (size_t)(s->written - s->taken);
    return own + (below >= OUTPUT_BYTES ? below : 0);
}

/* ---- gRPC ---- */

void net_grpc_send_headers(struct net_stream *s)
{
    if (!s->h2) {
        add_command(s, ORDER_GRPC_RESPOND);
        return;
    }
    grpc_respond(s->h2);
    transport_mark_dirty(s->conn->transport);
}

struct buf *net_grpc_begin_message(struct net_stream *s)
{
    struct buf *out = s->h2 ? h2_write_begin(s->h2) : &batch_of(s)->bytes;
    s->message_start = grpc_message_begin(out);
    return out;
}

void net_grpc_end_message(struct net_stream *s)
{
    if (!s->h2) {
        grpc_message_end(&batch_of(s)->bytes, s->message_start);
        queue_write(s, s->message_start - GRPC_PREFIX, false);
        return;
    }
    grpc_message_end(h2_write_begin(s->h2), s->message_start);
    h2_write_end(s->h2, false);
    transport_mark_dirty(s->conn->transport);
}

static bool is_plain_ok(const struct net_status *s)
{
    return !s->code && !*s->text && !s->retry_ms && !s->n_more;
}

void net_grpc_finish(struct net_stream *s, const struct net_status *status)
{
    if (s->h2) {
        grpc_finish_later(s->h2, status->begun, status->code, status->text, status->retry_ms,
                          status->more, status->n_more);
        h2_hear_no_more(s->h2);
        transport_mark_dirty(s->conn->transport);
    } else if (is_plain_ok(status) && net_thread_match_last_command(s, ORDER_MESSAGE_DEFERRED)) {
        net_thread_match_last_command(s, ORDER_MESSAGE_DEFERRED)->flag = true;
    } else {
        struct net_batch *b = batch_of(s);
        struct net_status *copy = arena_alloc(&b->arena, sizeof(*copy));
        *copy = *status;
        copy->text = net_batch_copy_string(b, status->text);
        copy->more = net_batch_copy_headers(b, status->more, status->n_more);
        add_command(s, ORDER_GRPC_FINISH)->status = copy;
    }
    finish(s);
}
