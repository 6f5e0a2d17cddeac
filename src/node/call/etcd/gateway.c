/* etcd's JSON gateway. JSON requests are converted to gRPC messages and dispatched as such, and the
 * responses are converted back.
 *
 * A request body may hold many messages of a stream; each is dispatched after the previous one is
 * answered. Unary calls and keep-alives get a single response body. Other streams get one line per
 * message as it is produced. Over WebSocket, each text frame is one message. */
#include "api/http/dry_run.h"
#include "node/call/call_int.h"
#include "base/check.h"
#include "node/call/encode.h"
#include "wire/json/json.h"

/* A response of this estimated size is converted to JSON on a worker thread. */
enum { LARGE_RESPONSE_BYTES = 1 << 20 };

struct gate {
    struct span converted; /* JSON from a worker thread, which is sent instead of `text` */
    struct buf message;    /* the protobuf response being encoded */
    struct buf text;       /* JSON of the whole response, or of the current line */
    struct span rest;      /* unread remainder of the request body */
    size_t messages;
    bool feeding; /* inside call_gateway_resume, which then sends the final response */
    /* True if the call ended inside call_gateway_resume, so its response is still unsent. */
    bool due;
    struct http_answer answer;
};

static bool buffers_response(const struct call *call)
{
    return !call_is_websocket(call) &&
           (!gateway_streams(call->method) || call->method->kind == GRPC_KEEP_ALIVE);
}

static void json_answer(struct http_answer *out, int status, struct span body)
{
    *out = (struct http_answer){ .status = status, .header_count = 2, .body = body };
    out->headers[0] = (struct http_header){ SPAN("content-type"), SPAN("application/json") };
    out->headers[1] = (struct http_header){ SPAN("cache-control"), SPAN("no-store") };
}

/* ---- responses ---- */

struct buf *call_gateway_message_begin(struct call *call)
{
    buf_reset(&call_gateway(call)->message);
    return &call_gateway(call)->message;
}

static void send_text(struct call *call, struct span text)
{
    static const struct http_header headers[] = {
        { { (const uint8_t *)"content-type", 12 }, { (const uint8_t *)"application/json", 16 } },
        { { (const uint8_t *)"cache-control", 13 }, { (const uint8_t *)"no-store", 8 } },
    };
    struct gate *g = call_gateway(call);
    if (!call->begun)
        call_begin_text_stream(call, headers, 2);
    call_send_text(call, text);
    buf_shrink(&g->text, KEEP_BYTES);
    buf_shrink(&g->message, KEEP_BYTES);
}

static void send_line(struct call *call)
{
    send_text(call, buf_all(&call_gateway(call)->text));
}

/* Returns a stream's message as a line of JSON. A change often sends the same message to many
 * streams, so the latest conversions are kept until the end of the loop iteration. */
static struct span convert_stream_message(struct call *call, struct span message)
{
    struct gateway_cache *cache = &call->node->state.serve->gateway_cache;
    struct gateway_conversion *c = cache->items;
    for (; c < cache->items + GATEWAY_CACHE_ITEMS; c++)
        if (c->method == call->method && span_equal(buf_all(&c->message), message))
            return buf_all(&c->line);
    c = &cache->items[cache->added++ % GATEWAY_CACHE_ITEMS];
    if (!c->method) {
        buf_open(&c->message, &call->node->alloc);
        buf_open(&c->line, &call->node->alloc);
    }
    c->method = call->method;
    buf_reset(&c->message);
    buf_span(&c->message, message);
    buf_reset(&c->line);
    gateway_write(call->method, message, &c->line);
    buf_u8(&c->line, '\n');
    return buf_all(&c->line);
}

void call_gateway_clear_cache(struct node *n)
{
    struct gateway_cache *cache = &n->state.serve->gateway_cache;
    for (size_t i = 0; i < cache->added && i < GATEWAY_CACHE_ITEMS; i++) {
        buf_close(&cache->items[i].message);
        buf_close(&cache->items[i].line);
        cache->items[i].method = NULL;
    }
    cache->added = 0;
}

void call_gateway_message_end(struct call *call)
{
    struct gate *g = call_gateway(call);
    if (buffers_response(call)) {
        gateway_write(call->method, buf_all(&g->message), &g->text);
        if (gateway_streams(call->method))
            buf_u8(&g->text, '\n');
        return;
    }
    struct span line = convert_stream_message(call, buf_all(&g->message));
    line.len -= call_is_websocket(call); /* A WebSocket message has no newline. */
    send_text(call, line);
}

/* Streams the piece if the protocol allows it, and otherwise buffers it until the end. */
void call_gateway_send_piece(struct call *call, enum gateway_part part)
{
    struct gate *g = call_gateway(call);
    bool streams = !call_is_websocket(call) && call_can_stream(call);
    gateway_write_part(call->method, buf_all(&g->message), part, &g->text);
    buf_shrink(&g->message, KEEP_BYTES);
    if (streams || (call_is_websocket(call) && part == GATEWAY_TAIL))
        send_line(call);
}

void call_gateway_finish(struct call *call, int code, const char *text, struct http_header detail)
{
    struct gate *g = call_gateway(call);
    bool stream = gateway_streams(call->method);
    if (call->begun) {
        if (code) {
            gateway_error(code, text, stream, &g->text);
            if (!call_is_websocket(call))
                buf_u8(&g->text, '\n');
            send_line(call);
        }
        call_end_text_stream(call);
        return;
    }
    if (code) {
        buf_reset(&g->text);
        gateway_error(code, text, false, &g->text);
    }
    json_answer(&g->answer, gateway_http(code), buf_all(&g->text));
    if (detail.name.len)
        g->answer.headers[g->answer.header_count++] = detail;
    if (code == 0 && g->converted.len)
        g->answer.body = g->converted;
    else if (code == 0 && !g->text.len)
        g->answer.body = SPAN("\n"); /* an empty stream gets an empty line */
    call_cleanup(call);
    call->ended = true;
    if (g->feeding)
        g->due = true;
    else
        call_answer_http(call, &g->answer);
}

struct json_encoder {
    struct encoder encoder; /* must be first */
    const struct grpc_method *method;
    struct span message; /* in gate.message, which is freed with the call */
};

static struct encoded convert_to_json(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct json_encoder *x = (const struct json_encoder *)e;
    struct buf b;
    (void)budget;
    buf_open(&b, arena->alloc);
    gateway_write(x->method, x->message, &b);
    return (struct encoded){ .body = arena_take(arena, &b) };
}

static void on_converted(struct call *call, void *context, const struct encoded *result)
{
    (void)context;
    CHECK(!call_gateway(call)->feeding); /* The result is sent before this function returns. */
    call->node->metrics.methods[call->method->number].sent++;
    call_gateway(call)->converted = result->body;
    call_end(call, result->err);
}

bool call_try_finish_large_gateway_response(struct call *call)
{
    if (call->reserved.bytes < LARGE_RESPONSE_BYTES || !call_gateway(call) ||
        call->method->kind != GRPC_UNARY || call_is_websocket(call) || call->work != &call->handler)
        return false;
    struct json_encoder *x = ARENA_NEW(&call->arena, struct json_encoder);
    /* This much memory is reserved already, so the response to an applied write is not refused. */
    *x = (struct json_encoder){ .encoder = { .encode = convert_to_json,
                                             .input_bytes = call->reserved.bytes },
                                .method = call->method,
                                .message = buf_all(&call_gateway(call)->message) };
    call_run_response_encoder(call, &x->encoder, on_converted, NULL);
    return true;
}

void call_gateway_free(struct call *call)
{
    buf_close(&call_gateway(call)->message);
    buf_close(&call_gateway(call)->text);
}

/* ---- requests ---- */

/* Refuses a request before a method call has begun. */
static void refuse_request(struct call *call, enum err e, int code)
{
    struct buf b;
    struct http_answer a;
    buf_open(&b, &call->node->alloc);
    gateway_error(code, err_text(e), false, &b);
    json_answer(&a, err_http(e), arena_take(&call->arena, &b));
    if (e == ERR_METHOD_NOT_ALLOWED)
        a.headers[a.header_count++] = (struct http_header){ SPAN("allow"), SPAN("POST, OPTIONS") };
    call_answer_http(call, &a);
}

static void dispatch_json(struct call *call, struct span json)
{
    struct node *n = call->node;
    char why[JSONR_WHY_MAX];
    struct buf message;
    buf_open(&message, &n->alloc);
    enum err e = login_check_body_size(call, json.len);
    if (e == ERR_OK)
        e = gateway_read(call->method, json, &message, why);
    if (e == ERR_BODY_NOT_JSON) {
        call_finish(call, err_grpc(e), why);
    } else if (e != ERR_OK) {
        call_end(call, e);
    } else if (message.len > (size_t)n->params.request_bytes_max + SLACK_BYTES) {
        call_audit_refusal(call, ERR_MESSAGE_TOO_LARGE);
        call_finish(call, err_grpc(ERR_MESSAGE_TOO_LARGE), ETCD_MESSAGE_TOO_LARGE);
    } else {
        call_handle_grpc_message(call, buf_all(&message), NULL);
    }
    buf_close(&message);
}

static void dispatch_next(struct call *call)
{
    struct gate *g = call_gateway(call);
    struct span json = jsonr_first(&g->rest);
    bool one = !gateway_listens(call->method);
    if (one)
        g->rest = SPAN_NONE; /* like etcd, ignores trailing data */
    /* Only white space was left. A method with a single request treats that as an empty message. */
    if (!json.len && !one)
        return;
    if (++g->messages > GATE_MESSAGES_MAX)
        call_finish(call, err_grpc(ERR_BODY_TOO_LARGE), "the body has more than 1000 messages");
    else
        dispatch_json(call, json);
}

/* Called when the whole body is processed. A keep-alive call is then complete; a watch call stays
 * open if it created a watch. */
static void on_body_done(struct call *call)
{
    if (call->method->kind == GRPC_KEEP_ALIVE)
        call_end(call, ERR_OK);
    /* A watch is not the topmost work while its first request waits for its session. */
    else if (call->work->ops->watches &&
             !call->node->subsystems.hooks->watch_asked(call_watch(call)))
        call_finish(call, 3, "no create_request in the body: nothing is watched");
}

void call_gateway_resume(struct call *call)
{
    struct gate *g = call_gateway(call);
    if (g->feeding || call_is_websocket(call) || login_is_pending(call))
        return;
    g->feeding = true;
    do {
        if (!call->ended && !call->waiter.waiting)
            dispatch_next(call);
    } while (!call->ended && !call->waiter.waiting && g->rest.len);
    g->feeding = false;
    if (g->due)
        call_answer_http(call, &g->answer);
    else if (!call->ended && !g->rest.len && !call->waiter.waiting)
        on_body_done(call);
}

static void on_authenticated(struct call *call)
{
    if (!call_is_websocket(call)) {
        call_gateway_resume(call);
        return;
    }
    struct buf kept = call->body;
    struct span rest = buf_all(&kept);
    buf_open(&call->body, &call->node->alloc);
    while (rest.len && !call->ended) {
        struct span json = jsonr_first(&rest);
        if (json.len)
            dispatch_json(call, json);
    }
    buf_close(&kept);
}

const struct work_ops call_gateway_ops = { .known = on_authenticated,
                                           .read = call_execute_after_read_index,
                                           .replied = call_send_grpc_reply };

static void on_websocket_message(struct call *call, struct span text)
{
    if (call->ended || (!gateway_listens(call->method) && call_gateway(call)->messages++))
        return;
    if (!login_is_pending(call)) {
        dispatch_json(call, text);
    } else if (call->body.len + text.len < call->node->state.serve->body_bytes_max) {
        buf_span(&call->body, text);
        buf_u8(&call->body, '\n');
    } else {
        call_end(call, ERR_BODY_TOO_LARGE);
    }
}

void call_start_json_gateway(struct call *call, const struct http_request *r)
{
    struct http_request head;
    const struct grpc_method *method = gateway_method(r->path);
    bool websocket = ws_wanted(r);
    if (!method) {
        refuse_request(call, ERR_NOT_FOUND, err_grpc(ERR_NOT_FOUND));
        return;
    }
    if (!websocket && !span_is(r->method, "POST")) {
        refuse_request(call, ERR_METHOD_NOT_ALLOWED, err_grpc(ERR_METHOD_NOT_ALLOWED));
        return;
    }
    if (websocket && !call_begin_websocket(call, r, &call->node->state.serve->gate_ws_limits,
                                           "Bearer", on_websocket_message))
        return;
    call->handler.ops = &call_gateway_ops;
    call->protocol = ARENA_NEW(&call->arena, struct gate);
    call->api = CALL_API_GATEWAY;
    buf_open(&call_gateway(call)->message, &call->node->alloc);
    buf_open(&call_gateway(call)->text, &call->node->alloc);
    call->method = method;
    if (!buffers_response(call) && !websocket && !call_can_stream(call)) {
        call_refuse_http10_stream(call);
        return;
    }
    gateway_head(r, method, &call->arena, &head);
    if (http_wants_dry_run(r, &call->arena) || http_wants_dry_run(&head, &call->arena)) {
        call_finish(call, err_grpc(ERR_BAD_REQUEST), "etcd's API has no dry_run; REST has one");
        return;
    }
    enum err e = call_begin_grpc_method(call, &head);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    call_gateway(call)->rest = websocket ? SPAN_NONE : r->body;
    call_gateway_resume(call);
}
