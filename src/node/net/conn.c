/* Operations on a connection. Each runs directly if this thread owns the socket, and is otherwise
 * queued as a command for the owning thread. */
#include "node/net/net_thread.h"

static struct record *queue_with_headers(struct net_conn *c, enum order_kind kind,
                                         const struct http_header *headers, size_t n)
{
    struct record *r = net_thread_add_command(c, kind);
    r->headers = net_batch_copy_headers(c->thread->batches.open, headers, n);
    r->n_headers = n;
    return r;
}

void net_send_http1_response(struct net_conn *c, int status, const struct http_header *headers,
                             size_t n, struct span body, bool keep)
{
    struct transport *t = c->transport;
    if (!t) {
        struct record *r = queue_with_headers(c, ORDER_ANSWER, headers, n);
        r->number = status;
        r->data = net_batch_copy_bytes_into_arena(c->thread->batches.open, body);
        r->flag = keep;
        return;
    }
    http1_respond(t->http1, status, headers, n, body, keep, transport_get_output_buffer(t));
    http1_next(t->http1);
    t->busy = false;
    t->closing = t->closing || !keep;
    t->since_ms = loop_now_ms(t->on->loop);
}

void net_begin_chunked_response(struct net_conn *c, const struct http_header *headers, size_t n)
{
    if (c->transport)
        http1_begin(c->transport->http1, 200, headers, n,
                    transport_get_output_buffer(c->transport));
    else
        queue_with_headers(c, ORDER_BEGIN_CHUNKS, headers, n);
}

void net_begin_websocket(struct net_conn *c, struct span accept, const struct ws_limits *limits)
{
    c->websocket = true;
    if (c->transport) {
        buf_span(transport_get_output_buffer(c->transport), accept);
        transport_begin_websocket(c->transport, limits);
        return;
    }
    struct record *r = net_thread_add_command(c, ORDER_BEGIN_WEBSOCKET);
    r->data = net_batch_copy_bytes_into_arena(c->thread->batches.open, accept);
    struct ws_limits *copy = ARENA_NEW(&c->thread->batches.open->arena, struct ws_limits);
    *copy = *limits; /* The core thread can change the original. */
    r->limits = copy;
}

void net_free_websocket_upgrade_request(struct net_conn *c)
{
    if (!c->transport) {
        net_thread_add_command(c, ORDER_FORGET_REQUEST);
        return;
    }
    http1_close(c->transport->http1);
    c->transport->http1 = NULL;
}

static void queue_text(struct net_conn *c, struct span head, struct span tail)
{
    struct record *r = net_thread_add_command(c, ORDER_TEXT);
    struct buf *bytes = &c->thread->batches.open->bytes;
    r->number = (int64_t)bytes->len;
    r->data.len = head.len + tail.len;
    buf_room(bytes, r->data.len);
    buf_span(bytes, head);
    buf_span(bytes, tail);
    c->written += (int64_t)r->data.len;
}

void net_send_chunk_or_ws_message(struct net_conn *c, struct span first_part,
                                  struct span second_part)
{
    struct transport *t = c->transport;
    if (!t) {
        queue_text(c, first_part, second_part);
    } else if (t->ws) {
        ws_send_two(t->ws, first_part, second_part, transport_get_output_buffer(t));
    } else {
        http1_chunk(first_part, transport_get_output_buffer(t));
        http1_chunk(second_part, transport_get_output_buffer(t));
    }
}

void net_end_streaming_response(struct net_conn *c, bool leaving)
{
    struct transport *t = c->transport;
    if (!t) {
        net_thread_add_command(c, ORDER_END_TEXTS)->flag = leaving;
    } else if (t->ws) {
        (leaving ? ws_leave : ws_end)(t->ws, transport_get_output_buffer(t));
        t->since_ms = loop_now_ms(t->on->loop);
    } else {
        http1_end(transport_get_output_buffer(t));
        t->closing = true;
    }
}

size_t net_conn_unsent_bytes(const struct net_conn *c)
{
    return c->transport ? transport_unsent_bytes(c->transport) : (size_t)(c->written - c->taken);
}

void net_notify_when_output_drained(struct net_conn *c)
{
    c->awaits_drain = true;
    if (c->transport) {
        transport_mark_dirty(c->transport);
    } else if (c->thread) {
        net_thread_add_command(c, ORDER_AWAIT_DRAIN);
        /* The `drained` callback runs only when the network thread reports that it has sent bytes.
         * Count one dummy byte as written, so that there is such a report even if no output is
         * queued. */
        c->written++;
    }
}

void net_conn_enable_buffer_wiping(struct net_conn *c)
{
    if (c->transport)
        c->transport->secret = c->transport->on->secrets_came = true;
    else if (c->thread)
        net_thread_add_command(c, ORDER_SECRET);
}

void net_close_after_flush(struct net_conn *c)
{
    if (c->transport) {
        c->transport->closing = true;
        transport_mark_dirty(c->transport);
    } else if (c->thread) {
        net_thread_add_command(c, ORDER_HANG_UP);
    }
}

void net_send_goaway(struct net_conn *c)
{
    if (c->transport && c->transport->h2) {
        h2_goaway(c->transport->h2);
        transport_mark_dirty(c->transport);
    } else if (!c->transport && c->thread) {
        net_thread_add_command(c, ORDER_GOAWAY);
    }
}

void net_abort_conn(struct net_conn *c)
{
    c->dropped = true;
    if (c->transport)
        transport_abort(c->transport);
    else
        net_thread_add_command(c, ORDER_DROP);
}

void net_release_closed_conn(struct net_conn *c)
{
    if (c->transport)
        transport_free(c->transport);
    else
        net_thread_release_conn(c);
}
