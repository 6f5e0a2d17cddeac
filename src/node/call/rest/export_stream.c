/* Encodes a REST export page by page. A streamed one advances as fast as the client reads. */
#include "node/call/rest/export_stream.h"
#include "api/rest/config/export.h"
#include "base/check.h"
#include "core/config/change/share.h"
#include "node/call/call_int.h"

struct export_stream {
    struct work work;
    struct call *call;
    /* Concurrent export streams are limited per user, and this stream counts against this user. May
     * be empty. */
    struct span user;
    struct rest_export *text;
    bool buffered; /* the pages are collected in `file` instead of being streamed */
    struct buf file;
    bool encoding; /* a page is being encoded by call_run_response_encoder */
};

static void close_export(struct export_stream *x)
{
    struct serve *s = x->call->node->state.serve;
    size_t before = s->exports.n;
    for (size_t i = 0; i < s->exports.n; i++)
        if (s->exports.items[i] == x)
            s->exports.items[i] = s->exports.items[--s->exports.n];
    CHECK(s->exports.n + 1 == before);
    rest_export_close(x->text);
    buf_close(&x->file);
}

static void on_call_ended(struct call *call)
{
    close_export((struct export_stream *)call->work);
}

static const struct work_ops export_work = { .gone = on_call_ended };

static struct export_stream *open_export(struct call *call, const struct reply *reply,
                                         bool streamed)
{
    struct node *n = call->node;
    struct export_stream *x = ARENA_NEW(&call->arena, struct export_stream);
    x->call = call;
    x->buffered = !streamed;
    x->text = rest_export_open(call->rest, reply->revision, streamed, &call->arena);
    buf_open(&x->file, &n->alloc);
    audit_log_if_export(call, ERR_OK);
    call_save_read_point(call);
    call_push_work_item(call, &x->work, &export_work);
    VEC_PUSH(&n->state.serve->exports, &n->alloc, x);
    node_schedule_immediate_loop_iteration(n);
    return x;
}

/* For an export that is not streamed, appends the next page to x->file. Returns true if more pages
 * follow. Otherwise it sends the file or an error, and returns false. */
static bool collect_next_page(struct export_stream *x)
{
    struct call *call = x->call;
    struct node *n = call->node;
    bool over;
    enum err e = rest_export_append_page(x->text, n->machine.kv, &n->apply, &x->file, &over);
    if (e == ERR_OK)
        e = call_reserve_response_memory(call, x->file.len);
    if (e == ERR_OK && !over)
        return true;
    struct http_answer a = { .status = 200, .body = buf_all(&x->file) };
    http_answer_add_header(&a, "content-type", rest_export_content_type(call->rest));
    call_pop_work_item(call, &x->work);
    if (e == ERR_OK)
        call_answer_http(call, &a);
    else
        call_refuse_http(call, e, rest_export_error_message(x->text));
    close_export(x);
    return false;
}

static void begin_stream(struct call *call, const struct reply *reply)
{
    const struct serve *s = call->node->state.serve;
    struct span user = user_name_for_fair_share_limit(call->rest->world);
    size_t own = 0, total = 0;
    for (size_t i = 0; i < s->exports.n; i++) {
        total += !s->exports.items[i]->buffered;
        own += user.len && span_equal(s->exports.items[i]->user, user);
    }
    if (user_has_reached_fair_share(own, total, EXPORT_STREAMS_MAX))
        call_refuse_http(call, ERR_TOO_MANY_REQUESTS, NULL);
    else
        open_export(call, reply, true)->user = arena_copy(&call->arena, user);
}

bool export_stream_try_begin(struct call *call, const struct reply *reply)
{
    if (!call->rest || call->rest->route != ROUTE_EXPORT)
        return false;
    const struct machine *m = &call->node->machine;
    struct span environment = call->rest->environment;
    if (!call->rest->revision &&
        config_refuses_unknown_environment(m, m->kv, environment, &call->arena)) {
        call_refuse_http(call, ERR_UNKNOWN_ENVIRONMENT,
                         environment_unknown_message(environment, &call->arena));
        return true;
    }
    if (!rest_export_needs_streaming(call->rest, reply, &call->arena)) {
        struct export_stream *x = open_export(call, reply, false);
        for (bool more = true; more && rest_export_is_small(x->text);)
            more = collect_next_page(x);
        return true;
    }
    if (call->conn->relay) {
        call_refuse_http(call, ERR_ANSWER_TOO_LARGE,
                         "this export is too large to forward; request it from the home region");
        return true;
    }
    if (!call->head_only && !call_can_stream(call)) {
        call_refuse_http10_stream(call);
    } else if (call->head_only) {
        struct http_answer a = { .status = 200, .header_count = 1 };
        a.headers[0] =
            (struct http_header){ SPAN("content-type"), rest_export_content_type(call->rest) };
        call_answer_http(call, &a);
    } else {
        begin_stream(call, reply);
    }
    return true;
}

/* Ends an export with an error response, or aborts the stream if the response has already started.
 * Data that cannot be exported never causes an abort, because it is detected before the response
 * starts. */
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

static void on_encoded(struct call *call, void *context, const struct encoded *result)
{
    struct export_stream *x = context;
    CHECK(call == x->call && result->err == ERR_OK);
    CHECK(x->encoding);
    x->encoding = false;
    rest_export_add_encoded(x->text, result->body);
}

static void run_step(struct export_stream *x)
{
    struct encoder *encoder = rest_export_take_encoder(x->text);
    x->encoding = encoder != NULL;
    if (encoder)
        call_run_response_encoder(x->call, encoder, on_encoded, x);
    else if (x->buffered)
        collect_next_page(x);
    else
        send_next_page(x);
}

bool export_streams_send_step(struct node *n)
{
    struct serve *s = n->state.serve;
    size_t idle = 0;
    bool any = false;
    if (!s->exports.n)
        return false;
    loop_spend(n->loop, EXPORT_US);
    while (idle < s->exports.n && (!any || loop_left(n->loop))) {
        struct export_stream *x = s->exports.items[s->export_at++ % s->exports.n];
        if (x->call->ended || x->encoding ||
            (!x->buffered && call_queued_bytes(x->call) >= EXPORT_QUEUE_BYTES)) {
            idle++;
            continue;
        }
        run_step(x);
        arena_reset(&n->apply);
        idle = 0;
        any = true;
    }
    return any;
}
