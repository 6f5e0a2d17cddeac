/* Calls over HTTP/2: gRPC message streams, and complete requests of the other APIs. */
#include "api/http/dry_run.h"
#include "node/call/call_int.h"
#include <stddef.h>
#include <stdio.h>

static struct call *call_of(struct net_stream *s)
{
    return (struct call *)((char *)s - offsetof(struct call, own_stream));
}

struct net_stream *call_on_h2_stream_open(struct net_conn *c)
{
    struct call *call = call_new(conn_of(c));
    return call->stream = &call->own_stream;
}

/* Buffers data beyond the normal body limit. As over HTTP/1.1, only a few routes take so much. */
static void buffer_large_body(struct call *call, struct span data)
{
    const struct serve *s = call->node->state.serve;
    if (!rest_takes_large_body(call->http.path) ||
        call->body.len + data.len > REST_LARGE_BYTES_MAX)
        call_reject_oversized(call, &call->http);
    else if (net_memory_used_bytes(s->net) > s->queue_bytes_max)
        call_end(call, ERR_OVERLOADED);
    else
        buf_span(&call->body, data);
}

/* Buffers the body of a plain HTTP request until it is complete. */
void call_on_h2_data(struct net_stream *s, struct span data)
{
    struct call *call = call_of(s);
    if (call->ended)
        return;
    if (call->body.len + data.len <= call->node->state.serve->body_bytes_max)
        buf_span(&call->body, data);
    else
        buffer_large_body(call, data);
}

static void handle_buffered_messages(struct call *call);

static void resume_messages(struct call *call, enum err e)
{
    (void)e;
    handle_buffered_messages(call);
}

/* True while the call's messages wait for its authentication or for its turn. */
static bool buffers_messages(struct call *call)
{
    return login_is_pending(call) || (call->method && !call->asked && call->body.len);
}

/* Postpones a call that has a single request, if it must wait for its turn. The messages of the
 * other methods are cheap, because their handlers leave costly work to later steps. Sets *began_us
 * like call_try_begin_turn. */
static bool postpone_request(struct call *call, int64_t *began_us)
{
    enum grpc_kind kind = call->method->kind;
    if (call_try_begin_turn(call, began_us) || kind == GRPC_WATCH || kind == GRPC_KEEP_ALIVE ||
        kind == GRPC_REFLECTION || kind == GRPC_DISCOVERY || call->asked)
        return false;
    /* A postponed message is kept inflated, so a little input could occupy much memory. */
    const struct serve *s = call->node->state.serve;
    if (net_memory_used_bytes(s->net) > s->queue_bytes_max)
        return false;
    call_enqueue_for_fair_scheduling(call, resume_messages, ERR_OK);
    return true;
}

/* Messages that have to wait are buffered with a length prefix. */
void call_on_grpc_message(struct net_stream *s, struct span message, struct request *decoded)
{
    struct call *call = call_of(s);
    if (call->ended)
        return;
    int64_t began_us;
    if (!buffers_messages(call) && !postpone_request(call, &began_us)) {
        call_handle_grpc_message(call, message, decoded);
        call_end_turn(call, began_us);
    } else if (call->body.len + message.len < call->node->state.serve->body_bytes_max) {
        buf_u32(&call->body, (uint32_t)message.len);
        buf_span(&call->body, message);
    } else {
        call_end(call, ERR_BODY_TOO_LARGE);
    }
}

void call_on_h2_stream_error(struct net_stream *s, enum err e)
{
    struct call *call = call_of(s);
    if (e == ERR_MESSAGE_TOO_LARGE && !call->ended) {
        call_audit_refusal(call, e);
        call_finish(call, err_grpc(e), ETCD_MESSAGE_TOO_LARGE);
    } else {
        call_end(call, e);
    }
}

static void end_of_messages(struct call *call)
{
    if (call->method->kind == GRPC_KEEP_ALIVE) {
        if (!call->waiter.waiting)
            call_end(call, ERR_OK); /* As in etcd, watches continue after the client half-closes. */
    } else if (call->method->kind == GRPC_REFLECTION || call->method->kind == GRPC_DISCOVERY) {
        call_end(call, ERR_OK);
    } else if (call->method->kind != GRPC_WATCH && !call->asked) {
        call_finish(call, 13, "the call has no message");
    }
}

void call_on_h2_half_close(struct net_stream *s)
{
    struct call *call = call_of(s);
    call->input_over = true;
    if (call->ended || buffers_messages(call))
        return;
    if (call->method) {
        end_of_messages(call);
    } else {
        call->http.body = buf_all(&call->body);
        call_route_or_postpone(call, &call->http);
    }
}

static void handle_buffered_messages(struct call *call)
{
    struct buf kept = call->body;
    struct span rest = buf_all(&kept), message;
    uint32_t len;
    buf_open(&call->body, &call->node->alloc);
    while (!call->ended && span_u32(&rest, &len) && span_take(&rest, len, &message))
        call_handle_grpc_message(call, message, NULL);
    buf_close(&kept);
    if (call->input_over && !call->ended)
        end_of_messages(call);
}

static void on_authenticated(struct call *call)
{
    int64_t began_us;
    if (!call->body.len) {
        handle_buffered_messages(call);
    } else if (!postpone_request(call, &began_us)) {
        handle_buffered_messages(call);
        call_end_turn(call, began_us);
    }
}

const struct work_ops call_grpc_ops = { .known = on_authenticated,
                                        .read = call_execute_after_read_index,
                                        .replied = call_send_grpc_reply };

void call_on_h2_stream_closed(struct net_stream *s)
{
    call_on_disconnect(call_of(s));
}

static void copy_http_head(struct call *call, const struct http_request *head)
{
    size_t copied = 0;
    call->http = http_request_copy(head, &call->arena, &copied);
    call->head_only = span_is(head->method, "HEAD");
    call_take_request_id(call, head); /* The body may be refused before it is complete. */
}

static void open_grpc(struct call *call, const struct http_request *head,
                      const struct grpc_method *method)
{
    bool served = call->conn->serves & SERVES_GRPC;
    call->handler.ops = &call_grpc_ops;
    call->method = served ? method : NULL;
    if (!call->method) {
        char text[256];
        int len = (int)(head->path.len < 150 ? head->path.len : 150);
        snprintf(text, sizeof(text),
                 served ? "unknown method %.*s" : "no gRPC at this address: %.*s", len,
                 (const char *)head->path.data);
        call_count_refusal(call, ERR_NOT_FOUND);
        net_grpc_finish(call->stream, &(struct net_status){ .code = 12, .text = text });
        call->ended = true;
        return;
    }
    struct span path = head->path;
    call->waiter.dry_run = http_strip_dry_run_prefix(&path);
    enum err e = call_begin_grpc_method(call, head);
    if (e != ERR_OK) {
        call_end(call, e);
    } else if (call->method->api == GRPC_ETCD && http_wants_dry_run(head, &call->arena)) {
        call_finish(call, err_grpc(ERR_BAD_REQUEST), "etcd's API has no dry_run; REST has one");
    } else if (call_watch(call)) {
        /* Clients wait for the headers before they use the stream. */
        net_grpc_send_headers(call->stream);
        call->begun = true;
    }
}

void call_on_preparsed_request(struct net_stream *s, struct net_preparsed *preparsed)
{
    struct call *call = call_of(s);
    call->preparsed = preparsed;
    call->input_over = true;
    call->http = preparsed->http;
    call_route_or_postpone(call, &call->http);
}

void call_on_h2_headers(struct net_stream *s, const struct net_head *head)
{
    if (head->grpc)
        open_grpc(call_of(s), head->http, head->method);
    else
        copy_http_head(call_of(s), head->http);
}
