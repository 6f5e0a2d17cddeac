/* Streams a large REST export page by page, as fast as the client reads. */
#include "node/call/export_stream.h"
#include "api/rest/config/export.h"
#include "base/check.h"
#include "node/call/call_int.h"

struct export_stream {
    struct work work;
    struct call *call;
    struct rest_export *text;
};

static void on_call_ended(struct call *call)
{
    struct export_stream *x = (struct export_stream *)call->work;
    struct serve *s = call->node->state.serve;
    for (size_t i = 0; i < s->exports.n; i++)
        if (s->exports.items[i] == x)
            s->exports.items[i] = s->exports.items[--s->exports.n];
    rest_export_close(x->text);
}

static const struct work_ops export_work = { .gone = on_call_ended };

bool export_stream_begin(struct call *call, const struct reply *reply)
{
    struct node *n = call->node;
    if (!call->rest || !rest_export_needs_streaming(call->rest, reply, &call->arena))
        return false;
    if (call->conn->relay) {
        call_refuse_http(call, ERR_ANSWER_TOO_LARGE, "ask the home itself for so large an export");
        return true;
    }
    if (!call->head_only && !call_can_stream(call)) {
        call_refuse_http10_stream(call);
    } else if (call->head_only) {
        struct http_answer a = { .status = 200, .header_count = 1 };
        a.headers[0] =
            (struct http_header){ SPAN("content-type"), rest_export_content_type(call->rest) };
        call_answer_http(call, &a);
    } else if (n->state.serve->exports.n == EXPORT_STREAMS_MAX) {
        call_refuse_http(call, ERR_TOO_MANY_REQUESTS, NULL);
    } else {
        struct export_stream *x = ARENA_NEW(&call->arena, struct export_stream);
        x->call = call;
        x->text = rest_export_open(call->rest, reply->revision, &call->arena);
        audit_log_if_export(call, ERR_OK);
        work_push(call, &x->work, &export_work);
        VEC_PUSH(&n->state.serve->exports, &n->alloc, x);
        node_request_loop_iteration(n);
    }
    return true;
}

/* Ends an export with an error. After the response has started, the only way to report an error is
 * to abort the stream. Data that cannot be exported is detected earlier, and gets a normal error
 * response. */
static void fail_export(struct export_stream *x, enum err e)
{
    struct call *call = x->call;
    if (call->begun)
        call_abort_response(call);
    else
        call_refuse_http(call, e, rest_export_error_message(x->text));
}

static void send_next_page(struct export_stream *x)
{
    struct call *call = x->call;
    struct node *n = call->node;
    struct buf b;
    bool over;
    buf_open(&b, &n->alloc);
    enum err e = rest_export_write_page(x->text, n->machine.kv, &n->apply, &b, &over);
    if (e == ERR_OK && b.len && !call->begun) {
        const struct http_header type = { SPAN("content-type"),
                                          rest_export_content_type(call->rest) };
        call_begin_text_stream(call, &type, 1);
    }
    if (e == ERR_OK && b.len)
        call_send_text(call, buf_all(&b));
    buf_close(&b);
    if (e != ERR_OK)
        fail_export(x, e);
    else if (over)
        call_end_text_stream(call);
}

bool export_stream_send_pending(struct node *n)
{
    struct serve *s = n->state.serve;
    size_t idle = 0;
    bool any = false;
    if (!s->exports.n)
        return false;
    loop_spend(n->loop, EXPORT_US);
    while (idle < s->exports.n && (!any || loop_left(n->loop))) {
        struct export_stream *x = s->exports.items[s->export_at++ % s->exports.n];
        if (x->call->ended || call_queued_bytes(x->call) >= EXPORT_QUEUE_BYTES) {
            idle++;
            continue;
        }
        send_next_page(x);
        arena_reset(&n->apply);
        idle = 0;
        any = true;
    }
    return any;
}
