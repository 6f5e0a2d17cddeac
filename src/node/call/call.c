/* The lifecycle of a call: one request and its response, or a stream of both, in any protocol.
 *
 * A call is created with its request and ends when its response is complete or its client
 * disconnects. It is freed only after its pending proposals have returned. Messages are answered
 * immediately where possible; writes are answered when the log has applied them. */
#include "node/call/call_int.h"
#include <stddef.h>
#include <stdio.h>
#include "api/http/request_id.h"
#include "api/rest/admin/region.h"
#include "api/rest/change/transaction.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "node/call/rest/denial.h"

static const struct waiter_ops waiter_ops;

static const struct caller_ops caller_ops = { .known = call_on_authenticated,
                                              .answer = call_answer,
                                              .end = call_end,
                                              .propose = call_propose,
                                              .failed = audit_log_failed_login,
                                              .answer_http = call_answer_http,
                                              .refuse_http = call_refuse_http };

struct call *call_new(struct conn *c)
{
    struct node *n = c->node;
    struct call *call = mem_zero(&n->mem.pool.alloc, sizeof(*call));
    call->node = n;
    call->conn = c;
    call->from = &c->from;
    call->caller.ops = &caller_ops;
    call->waiter.ops = &waiter_ops;
    call->handler.ops = &call_http_ops;
    call->work = &call->handler;
    arena_open(&call->arena, &n->mem.pool.alloc);
    buf_open(&call->body, &n->mem.pool.alloc);
    call->place = (uint32_t)n->state.serve->calls.n;
    VEC_PUSH(&n->state.serve->calls, &n->alloc, call);
    n->metrics.calls_begun++;
    return call;
}

inline void call_take_request_id(struct call *call, const struct http_request *r)
{
    struct span id = request_id_from_headers(r);
    if (id.len)
        call->request_id = arena_copy(&call->arena, id);
}

static void call_free(struct call *call)
{
    struct node *n = call->node;
    CHECK(call->work == &call->handler && call->waiter.waiting == 0 && !call->conn);
    if (call_gateway(call))
        call_gateway_free(call);
    if (call->push)
        admit_free_stream(call);
    if (call->preparsed)
        net_release_preparsed_request(call->preparsed);
    arena_close(&call->arena);
    buf_close(&call->body);
    struct call *last = n->state.serve->calls.items[--n->state.serve->calls.n];
    n->state.serve->calls.items[call->place] = last;
    last->place = call->place;
    mem_free(&n->mem.pool.alloc, call, sizeof(*call));
}

void call_mark_long_lived(struct call *call)
{
    call_expect_wait(call);
    if (call->standing_place)
        return;
    VEC_PUSH(&call->node->state.serve->standing, &call->node->alloc, call);
    call->standing_place = (uint32_t)call->node->state.serve->standing.n;
}

/* Removes a call from the long-lived list, in constant time because that list can be very long. */
static void unmark_long_lived(struct call *call)
{
    struct node *n = call->node;
    struct call *last = n->state.serve->standing.items[--n->state.serve->standing.n];
    CHECK(n->state.serve->standing.items[call->standing_place - 1] == call);
    n->state.serve->standing.items[call->standing_place - 1] = last;
    last->standing_place = call->standing_place;
    call->standing_place = 0;
}

/* Releases everything except the call's memory, which stays until its last proposal returns. */
inline void call_cleanup(struct call *call)
{
    struct node *n = call->node;
    call_pop_work_items_of_ended_call(call);
    if (call->nest)
        call->nest->gone(call);
    if (call->standing_place)
        unmark_long_lived(call);
    login_on_call_end(call);
    loop_timer_clear(n->loop, &call->deadline);
}

/* Freeing is deferred because callers may still use the call in this event loop iteration. */
static void free_later(struct call *call)
{
    VEC_PUSH(&call->node->state.serve->calls_gone, &call->node->alloc, call);
}

void call_free_ended(struct node *n)
{
    struct serve *s = n->state.serve;
    while (s->calls_gone.n) {
        struct call *call = s->calls_gone.items[--s->calls_gone.n];
        if (s->calls_gone.n)
            __builtin_prefetch(s->calls_gone.items[s->calls_gone.n - 1]);
        value_copies_release(call);
        call_free(call);
    }
}

void call_on_disconnect(struct call *call)
{
    if (!call->ended)
        audit_cancellation(call, call_get_running_request(call));
    if (call->conn && !call->stream)
        call->conn->call = NULL;
    if (call->method && !call->ended)
        call_record_end_metrics(call, 1);
    slow_log_record_call_if_slow(call, err_grpc(ERR_REQUEST_CANCELED));
    call_cleanup(call);
    admit_release_call(call);
    call->conn = NULL;
    call->from = NULL;
    call->stream = NULL;
    if (call->waiter.waiting == 0)
        free_later(call);
}

size_t call_queued_bytes(const struct call *call)
{
    return call->stream ? net_stream_unsent_bytes(call->stream)
                        : net_conn_unsent_bytes(&call->conn->net);
}

bool call_extend_quorum_wait(struct node *n, struct loop_timer *timer, int64_t limit_ms)
{
    enum { RECHECK_MS = 100 };
    int64_t now_ms = loop_now_ms(n->loop);
    if (now_ms >= limit_ms || !replica_is_caught_up(n))
        return false;
    loop_timer_set(n->loop, timer, now_ms + RECHECK_MS);
    return true;
}

/* ---- gRPC responses ---- */

inline struct buf *call_message_begin(struct call *call)
{
    CHECK(call->method && !call->ended);
    if (call_gateway(call))
        return call_gateway_message_begin(call);
    if (!call->stream)
        return &call->conn->relayed;
    if (!call->begun)
        net_grpc_send_headers(call->stream);
    call->begun = true;
    return net_grpc_begin_message(call->stream);
}

inline void call_message_end(struct call *call)
{
    call->node->metrics.methods[call->method->number].sent++;
    if (call_gateway(call))
        call_gateway_message_end(call);
    else if (call->stream)
        net_grpc_end_message(call->stream);
    if (call->push)
        admit_record_stream_send_queue_size(call);
}

static void abort_response(struct call *call, bool cancel)
{
    call->ended = true;
    call_cleanup(call);
    if (call->stream)
        net_stream_reset(call->stream, cancel);
    else
        net_close_after_flush(&call->conn->net); /* closes without the final chunk */
}

void call_abort_response(struct call *call)
{
    abort_response(call, false);
}

/* etcd's clients recognize an error by its exact text. Returns that text if the message adds
 * details to it, and puts the details into the header *detail. */
static const char *split_etcd_error(struct call *call, const char *message,
                                    struct http_header *detail)
{
    if (call->method->api != GRPC_ETCD || !span_starts(span_text(message), SPAN("etcdserver: ")))
        return message;
    const char *text = err_text(err_from_text(message));
    if (!*text || strlen(message) <= strlen(text))
        return message;
    struct buf b;
    buf_open(&b, &call->node->alloc);
    grpc_encode_detail(span_text(message + strlen(text)), &b);
    *detail = (struct http_header){ SPAN(GRPC_DETAIL_HEADER), arena_take(&call->arena, &b) };
    return text;
}

void call_finish(struct call *call, int code, const char *text)
{
    CHECK(!call->ended && call->method);
    if (code && audit_awaits_outcome(call)) {
        enum err e = err_from_text(text);
        call_audit_refusal(call, e != ERR_OK ? e : ERR_BAD_REQUEST);
    }
    if (code) {
        bool denied = code == err_grpc(ERR_PERMISSION_DENIED) || code == err_grpc(ERR_AUTH_TOKEN);
        call_count_refusal(call, denied ? ERR_PERMISSION_DENIED : ERR_BAD_REQUEST);
    }
    call_record_end_metrics(call, code);
    slow_log_record_call_if_slow(call, code);
    if (code && chunked_range_has_started_response(call)) {
        /* A status cannot follow half a message. Clients report CANCEL after their deadline as
         * DeadlineExceeded (gRPC over HTTP2, "Errors"). */
        abort_response(call, code == err_grpc(ERR_DEADLINE));
        return;
    }
    if (!call->stream && !call_gateway(call)) {
        call_relay_grpc_status(call, code, text);
        return;
    }
    struct http_header detail = { .name = SPAN_NONE };
    text = code ? split_etcd_error(call, text, &detail) : text;
    if (call_gateway(call)) {
        call_gateway_finish(call, code, text, detail);
        return;
    }
    struct http_header more[REGIONAL_HEADERS_MAX + 1];
    size_t n_more = call_build_consistency_headers(call, more);
    if (detail.name.len)
        more[n_more++] = detail;
    call->ended = true;
    const struct net_status status = { .begun = call->begun,
                                       .code = code,
                                       .text = text,
                                       .retry_ms = call->retry_ms,
                                       .more = more,
                                       .n_more = n_more };
    net_grpc_finish(call->stream, &status);
    call_cleanup(call);
}

/* ---- HTTP responses ---- */

/* Retry-After is in whole seconds (RFC 9110 10.2.3). */
static struct http_header call_retry_header(struct call *call)
{
    char text[24];
    snprintf(text, sizeof(text), "%lld", (long long)(call->retry_ms + 999) / 1000);
    return (struct http_header){ SPAN("retry-after"), arena_copy(&call->arena, span_text(text)) };
}

/* These headers stop browsers from sniffing a response as a script, and stop other origins from
 * embedding it as an image, script or similar (Fetch, "cross-origin resource policy check").
 * Origins allowed by --cors use fetch(), which is not affected. */
static const struct http_header browser_security_headers[] = {
    { { (const uint8_t *)"x-content-type-options", 22 }, { (const uint8_t *)"nosniff", 7 } },
    { { (const uint8_t *)"cross-origin-resource-policy", 28 },
      { (const uint8_t *)"same-origin", 11 } },
};

static bool has_cache_control(const struct http_header *own, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (span_is(own[i].name, "cache-control"))
            return true;
    return false;
}

size_t call_build_headers(struct call *call, const struct http_header *own, size_t n,
                          struct http_header *out)
{
    CHECK(n + 5 + REGIONAL_HEADERS_MAX + (call->cors ? call->cors->n : 0) < CALL_HEADERS_MAX);
    bool told = has_cache_control(own, n);
    memcpy(out, own, n * sizeof(*out));
    memcpy(out + n, browser_security_headers, sizeof(browser_security_headers));
    n += 2;
    for (size_t i = 0; call->cors && i < call->cors->n; i++)
        out[n++] = call->cors->headers[i];
    out[n++] = net_date_header(&call->node->state.serve->date, loop_wall_ms(call->node->loop));
    out[n++] = (struct http_header){ SPAN(REQUEST_ID_HEADER), call_request_id(call) };
    if (!told) /* caches must revalidate, using the ETag if there is one */
        out[n++] = (struct http_header){ SPAN("cache-control"), SPAN("no-cache") };
    if (call->waiter.dry_run)
        out[n++] = (struct http_header){ SPAN("x-confman-dry-run"), SPAN("true") };
    if (call->retry_ms)
        out[n++] = call_retry_header(call);
    return n + call_build_consistency_headers(call, out + n);
}

void call_note_exceeded_quota(struct call *call, const struct limit *l)
{
    struct buf b;
    if (!l)
        return;
    buf_open(&b, &call->node->alloc);
    buf_format(&b, "this would exceed the quota of %s", l->rule.name.len ? "" : "all keys");
    percent_encode(l->rule.name, "/", &b);
    if (l->rule.keys_max)
        buf_format(&b, ", at most %lld keys", (long long)l->rule.keys_max);
    if (l->rule.bytes_max)
        buf_format(&b, ", at most %lld bytes", (long long)l->rule.bytes_max);
    buf_text(&b, "; delete what is no longer needed, or have root raise it");
    call->over_quota = arena_take_text(&call->arena, &b);
}

static void encode_problem(struct call *call, enum err e, const char *detail,
                           struct http_answer *out)
{
    http_error_encoder *encode = call->handler.ops ? call->handler.ops->problem : NULL;
    if (!encode && call->conn && call->conn->own)
        encode = call->conn->own->problem;
    if (!encode && http_is_ofrep_path(call->http.path))
        encode = http_build_ofrep_error;
    if (!detail && e == call->caller.err)
        detail = call->caller.why;
    if (!detail && e == ERR_QUOTA_EXCEEDED)
        detail = call->over_quota;
    (encode ? encode : http_build_error)(e, detail, &call->node->turn, out);
}

/* True if a successful HTTP call can have changed state, here or in another region. */
static bool may_have_changed_state(const struct call *call)
{
    const struct rest_call *rest = call->rest;
    if (call->waiter.dry_run || (!call->proposed && !call->regional))
        return false;
    if (!rest || rest->route < 0)
        return !span_is(call->http.method, "GET");
    bool preview = rest->change && rest->change->dry_run && !rest->consent.as_draft;
    return rest_request_modifies_state(rest, &call->http) && !rest->dry_run && !preview;
}

/* Over HTTP/2, the call keeps a body until the stream has sent its copy. That alone does not make a
 * response too large. */
static size_t memory_of_response(const struct call *call, const struct http_answer *a)
{
    size_t len = a->body.len, most = call->node->state.serve->answer_bytes_max;
    if (a->deferred)
        return a->deferred->bytes;
    return call->stream && len > ANSWER_SMALL_BYTES && len <= most / 2 ? 2 * len : len;
}

/* Reserves memory if encoding made the response larger than the reply that was charged. Returns
 * NULL on success, or the error response to send instead. */
static const struct http_answer *reserve_or_refuse(struct call *call, const struct http_answer *a,
                                                   bool succeeded, struct http_answer *refusal)
{
    size_t bytes = memory_of_response(call, a);
    if (call_gateway(call) || bytes <= call->reserved.bytes + ANSWER_SMALL_BYTES)
        return NULL;
    enum err e = admit_reserve_memory(call, bytes - call->reserved.bytes);
    if (e == ERR_OK)
        return NULL;
    call_count_refusal(call, e);
    /* Clients retry after ERR_ANSWERS_FULL, which would repeat the write. */
    if (succeeded && may_have_changed_state(call))
        encode_problem(call, ERR_ANSWER_TOO_LARGE,
                       "the request was executed, but its response is too large to send", refusal);
    else
        encode_problem(call, e, NULL, refusal);
    return refusal;
}

/* A small response, such as a refusal, needs none of the memory that was reserved to build it. The
 * client's next request may arrive before the event that reports the response as sent. */
static void release_if_small(struct call *call, const struct http_answer *a)
{
    if (!a->deferred && a->body.len <= ANSWER_SMALL_BYTES)
        admit_cancel_reservation(call);
}

/* Returns the error code of an HTTP error response. Protocols with their own error format do not
 * set one, so it is derived from the status. */
static enum err error_of(const struct http_answer *a)
{
    if (a->problem != ERR_OK)
        return a->problem;
    if (a->status == 413)
        return ERR_BODY_TOO_LARGE;
    if (a->status == 403)
        return ERR_PERMISSION_DENIED;
    return a->status == 404 ? ERR_NOT_FOUND : ERR_BAD_REQUEST;
}

/* Counts the refusal of a REST request if it violates a rule, and adds the way that would work. */
static const struct http_answer *note_rest_refusal(struct call *call, const struct http_answer *a)
{
    const struct rest_call *rest = call->rest;
    bool dry_run = call->waiter.dry_run || rest->dry_run || (rest->change && rest->change->dry_run);
    call->node->metrics.checks_refused += a->rule_violated && !dry_run;
    if (rest->change && rest->change->earlier.changed)
        return rest_admit_written_parts(rest->change, a, &call->arena);
    return rest_add_works_as(rest, call->node->machine.kv, a, dry_run, &call->arena);
}

/* Returns the response with all that the pipeline adds to a handler's. */
static const struct http_answer *complete_answer(struct call *call, const struct http_answer *a,
                                                 struct http_answer *unknown)
{
    /* The version may have been changed by this very request, whose response was lost. */
    if (a->status == 412 && call->rest && call->rest->home_was_silent) {
        encode_problem(call, ERR_HOME_SILENT, NULL, unknown);
        a = unknown;
    }
    if (call->rest)
        a = rest_convert_to_paged_response(call->rest, a, &call->arena);
    if (a->status < 400 || (call->nest && call->nest->relays))
        return a;
    call_count_refusal(call, error_of(a));
    call_audit_refusal(call, error_of(a));
    a = call_name_missing_grant(call, a);
    return call->rest ? call_name_helpers(call, note_rest_refusal(call, a)) : a;
}

void call_answer_http(struct call *call, const struct http_answer *a)
{
    struct conn *c = call->conn;
    struct http_answer refusal, unknown;
    a = complete_answer(call, a, &unknown);
    bool succeeded = a->status < 400;
    if (call->nest && call->nest->answered) {
        struct http_answer copy = *a;
        copy.body = arena_copy(&call->arena, a->body);
        call_pop_work_items_of_ended_call(call);
        auth_stop_reconciling(call);
        call->nest->answered(call, &copy);
        return;
    }
    if (call_mcp(call))
        a = call_wrap_as_mcp_result(call, a);
    a = reserve_or_refuse(call, a, succeeded, &refusal) ? &refusal : a;
    release_if_small(call, a);
    if (call_is_native_grpc(call)) {
        call_native_grpc_respond(call, a);
        return;
    }
    slow_log_record_call_if_slow(call, a->status);
    if (c->relay) {
        call_relay_http_response(call, a);
        return;
    }
    struct http_header headers[1 + CALL_HEADERS_MAX];
    headers[0].name = SPAN(":status");
    size_t n = call_build_headers(call, a->headers, a->header_count, headers + 1);
    call->ended = true;
    if (call->stream) {
        uint8_t status[3] = { (uint8_t)('0' + a->status / 100),
                              (uint8_t)('0' + a->status / 10 % 10),
                              (uint8_t)('0' + a->status % 10) };
        headers[0].value = span_of(status, 3);
        bool no_body = (a->body.len == 0 && !a->deferred) || call->head_only;
        net_stream_send_headers(call->stream, headers, 1 + n, no_body);
        if (!no_body && a->deferred)
            net_stream_write_deferred(call->stream, a->deferred, true);
        else if (!no_body)
            net_stream_write(call->stream, a->body, true);
        return;
    }
    bool keep = c->net.keep_alive && !c->from.must_reconnect && !call->node->state.stopping;
    if (a->deferred)
        net_send_deferred_http1_response(&c->net, a->status, headers + 1, n, a->deferred, keep);
    else
        net_send_http1_response(&c->net, a->status, headers + 1, n, a->body, keep);
    call_on_disconnect(call);
}

void call_count_refusal(struct call *call, enum err e)
{
    struct metrics *m = &call->node->metrics;
    if (e == ERR_OK || call->refusal_counted)
        return;
    call->refusal_counted = true;
    m->requests_refused++;
    m->requests_denied += e == ERR_PERMISSION_DENIED || e == ERR_USER_EMPTY ||
                          e == ERR_AUTH_TOKEN || e == ERR_AUTH_FAILED ||
                          e == ERR_AUTH_OLD_REVISION || e == ERR_MESH_PROOF;
    m->secrets_refused += call->rest && call->rest->secret;
    m->auth_full += e == ERR_AUTH_LIMIT;
    if (e == ERR_ANSWER_TOO_LARGE)
        admit_count_refusal(call);
}

void call_refuse_http(struct call *call, enum err e, const char *detail)
{
    struct http_answer a;
    call_count_refusal(call, e);
    audit_log_if_secret_denied(call, e);
    call_audit_refusal(call, e);
    encode_problem(call, e, detail, &a);
    if (call->from->relayed) /* The forwarding region needs the code for its audit log. */
        a.problem = e;
    call_answer_http(call, &a);
}

enum err call_send_text(struct call *call, struct span text)
{
    struct conn *c = call->conn;
    if (call_is_native_grpc(call))
        return call_native_grpc_send_json(call, text);
    if (call->node->machine.regions && !c->net.websocket)
        text = call_send_region_name_as_sse_id_prefix(call, text);
    call_write_text(call, text);
    return ERR_OK;
}

void call_write_text(struct call *call, struct span text)
{
    if (call->stream)
        net_stream_write(call->stream, text, false);
    else
        net_send_chunk_or_ws_message(&call->conn->net, text, SPAN_NONE);
    if (call->push)
        admit_record_stream_send_queue_size(call);
}

bool call_is_websocket(const struct call *call)
{
    return call->conn->net.websocket;
}

void call_send_websocket_text(struct call *call, struct span head, struct span tail)
{
    net_send_chunk_or_ws_message(&call->conn->net, head, tail);
    if (call->push)
        admit_record_stream_send_queue_size(call);
}

/* Ends a text stream from the server side. */
void call_end_text_stream(struct call *call)
{
    struct conn *c = call->conn;
    if (call->ended)
        return;
    call->ended = true;
    call_cleanup(call);
    if (call->stream)
        net_stream_write(call->stream, SPAN_NONE, true);
    else
        net_end_streaming_response(&c->net, call->node->state.stopping);
}

void call_end(struct call *call, enum err e)
{
    const char *text;
    if (!call->conn || call->ended)
        return;
    if (call->method) {
        int code = e == ERR_OK ? 0 : etcd_status(e, &text);
        if (e != ERR_OK && call_flagd(call))
            text = flagd_error_text(e);
        const char *why = e == ERR_PERMISSION_DENIED ? call_explain_denial(call) : call->refusal;
        call_count_refusal(call, e);
        if (e != ERR_OK)
            call_audit_refusal(call, e);
        call_finish(call, code, e == ERR_OK ? "" : why ? why : text);
    } else if (call->begun &&
               (rest_is_event_stream(call->rest) || call_runs_until_client_disconnects(call))) {
        call_end_text_stream(call);
    } else {
        call_refuse_http(call, e, call->refusal);
    }
}

/* ---- replies from the state machine ---- */

void call_send_grpc_reply(struct call *call, const struct reply *reply)
{
    struct node *n = call->node;
    if (reply->err != ERR_OK) {
        call_end(call, reply->err);
        return;
    }
    if (call_flagd(call)) {
        call_flagd_respond(call);
        return;
    }
    if (!call_try_encode_reply_on_network_thread(call, reply)) {
        etcd_encode(call->method, &n->header, reply, &n->apply, call_message_begin(call));
        if (call_try_finish_large_gateway_response(call))
            return;
        call_message_end(call);
    }
    if (call->method->kind == GRPC_UNARY)
        call_end(call, ERR_OK);
}

static bool txn_wrote(const struct kv_txn_result *t)
{
    for (size_t i = 0; i < t->n_ops; i++)
        if (t->ops[i].type == KV_OP_TXN ? txn_wrote(t->ops[i].txn) : t->ops[i].type != KV_OP_RANGE)
            return true;
    return false;
}

/* Ends a call whose response does not fit. After a write, the error must not suggest a retry. */
static void refuse_response(struct call *call, const struct reply *reply, enum err e)
{
    static const char applied[] = "the write was applied, but its response is too large to send";
    bool wrote = reply->type == REQUEST_TXN ? txn_wrote(&reply->txn) : reply->type != REQUEST_RANGE;
    if (!wrote || call->waiter.dry_run || !call->conn || call->ended)
        call_end(call, e);
    else if (call->method)
        call_finish(call, err_grpc(ERR_ANSWER_TOO_LARGE), applied);
    else
        call_refuse_http(call, ERR_ANSWER_TOO_LARGE, applied);
}

inline void call_answer(struct call *call, const struct reply *reply)
{
    enum err e = admit_response(call, reply);
    if (e == ERR_OK)
        call->handler.ops->replied(call, reply);
    else
        refuse_response(call, reply, e);
}

void call_deliver_reply(struct call *call, const struct reply *reply)
{
    if (call->work == &call->handler)
        call_answer(call, reply);
    else
        call->work->ops->replied(call, reply);
}

/* True if the call can still receive a result. Frees it if disconnected with nothing pending. */
static bool is_still_open(struct call *call)
{
    if (!call->conn && call->waiter.waiting == 0)
        free_later(call);
    return call->conn && !call->ended;
}

void call_hold(struct call *call)
{
    call->waiter.waiting++;
}

bool call_release_hold(struct call *call)
{
    CHECK(call->waiter.waiting > 0);
    call->waiter.waiting--;
    return is_still_open(call);
}

void call_fail(struct call *call, enum err e)
{
    struct reply reply = { .err = e, .revision = kv_revision(call->node->machine.kv) };
    call_answer(call, &reply);
}

/* ---- proposals and reads ---- */

bool call_lacks_leader(const struct call *call)
{
    return waiter_must_fail_for_lack_of_leader(call->node, &call->waiter);
}

static void read_now(struct call *call, const struct request *r, struct span message)
{
    struct reply reply;
    struct node *n = call->node;
    if (r->type == REQUEST_MEMBERS) {
        call_answer_locally(call, r);
        return;
    }
    if (r->type == REQUEST_LEADER || r->type == REQUEST_OBSERVE) {
        n->subsystems.hooks->lock_read(call, r);
        arena_reset(&n->apply);
        return;
    }
    if (call->method && call->method->kind == GRPC_RANGE_STREAM) {
        range_stream_begin(call, r);
        arena_reset(&n->apply);
        node_schedule_immediate_loop_iteration(n);
        return;
    }
    if (r->type == REQUEST_HASH || r->type == REQUEST_HASH_ALL) {
        hashing_begin(call, r);
        arena_reset(&n->apply);
        return;
    }
    if (chunked_range_request_is_large(call, r)) {
        chunked_range_begin(call, message);
        arena_reset(&n->apply);
        return;
    }
    replica_read_local(n, r, &n->apply, &reply);
    call_filter_list_by_permission(call, r, &n->apply, &reply);
    if (chunked_range_reply_is_large(call, &reply)) {
        chunked_range_begin(call, message);
        arena_reset(&n->apply);
        return;
    }
    call_deliver_reply(call, &reply);
    arena_reset(&n->apply);
}

void call_read_now(struct call *call, const struct request *r, struct span message)
{
    /* An etcd call may have begun without reading the clock (share.c). Unless it reads a single
     * key, count its time, so that the calls after a costly read are postponed. */
    bool timed = r->type != REQUEST_RANGE || r->range.range_end.len;
    if (timed)
        call_event_loop_budget_is_spent(call->node);
    read_now(call, r, message);
    if (timed)
        call_event_loop_budget_is_spent(call->node);
}

void call_read_lease(struct call *call, const struct request *r, int64_t ttl_ms)
{
    struct reply reply;
    struct node *n = call->node;
    replica_read_local(n, r, &n->apply, &reply);
    if (reply.err == ERR_OK && !replica_is_leader(n))
        reply.look.info.remaining_ms = ttl_ms >= 0 ? ttl_ms : reply.look.info.ttl_s * 1000;
    call_deliver_reply(call, &reply);
    arena_reset(&n->apply);
}

/* ---- callbacks from the replica ---- */

static struct call *call_of(struct waiter *t)
{
    return (struct call *)((char *)t - offsetof(struct call, waiter));
}

static void on_replied(struct waiter *t, const struct reply *reply)
{
    struct call *call = call_of(t);
    struct reply filled;
    bool over = !call->conn || call->ended;
    value_copies_release(call);
    if (over && call->work->ops->late)
        call->work->ops->late(call, reply);
    if (!is_still_open(call))
        return;
    /* After a successful write, the call's later writes skip the credential check, since this write
     * may itself have revoked the credential. */
    call->caller.confirmed |= reply->err == ERR_OK;
    call->current |= reply->err == ERR_OK;
    call->written |= reply->err == ERR_OK && (reply->type != REQUEST_TXN || reply->txn.succeeded);
    call_note_exceeded_quota(call, reply->exceeded);
    if (call->caller.reach)
        auth_reconcile_on_reply(call, reply);
    else if (reply->err && call->node->subsystems.hooks->regions->moved(call, reply->err))
        return;
    else if (login_on_proposal_reply(call, reply, &filled))
        call_deliver_reply(call, &filled);
}

/* Called when one of the stream's waits is over. After the last one, the JSON gateway reads the
 * next message, and a gRPC stream ends if its client has half-closed it. */
static void continue_keep_alive_stream(struct call *call)
{
    if (call_gateway(call))
        call_gateway_resume(call);
    else if (call->input_over && !call->waiter.waiting)
        call_end(call, ERR_OK);
}

static void continue_after_read_index(struct call *call, enum err e)
{
    if (call->abandoned_reads) {
        call->abandoned_reads--;
        if (call->method && call->method->kind == GRPC_KEEP_ALIVE)
            continue_keep_alive_stream(call);
        return;
    }
    enum err refusal = e == ERR_OK ? login_recheck_credential(call) : e;
    call->current |= e == ERR_OK;
    call->caller.confirmed |= e == ERR_OK;
    if (call->caller.login && e == ERR_OK) /* a login ignores an invalid token */
        login_on_read_index(call);
    else
        call->work->ops->read(call, refusal);
}

/* The member may have begun to load a checkpoint while the call waited for its turn. */
static void resume_postponed_read(struct call *call, enum err e)
{
    continue_after_read_index(call, transfer_is_loading_snapshot(call->node) ? ERR_UNHEALTHY : e);
}

static void on_read_index(struct waiter *t, enum err e)
{
    struct call *call = call_of(t);
    if (!is_still_open(call))
        return;
    int64_t began_us;
    if (call_try_begin_turn(call, &began_us)) {
        continue_after_read_index(call, e);
        call_end_turn(call, began_us);
        return;
    }
    /* The wait for the quorum is over, so it must not time out while the call is postponed. */
    struct call_request *request = call_get_running_request(call);
    if (request && request->stage == CALL_AT_BARRIER && !call->abandoned_reads)
        loop_timer_clear(call->node->loop, &request->timer);
    call_enqueue_for_fair_scheduling(call, resume_postponed_read, e);
}

static void on_lease_renewed(struct waiter *t, int64_t lease, enum err e, int64_t ttl_s)
{
    struct call *call = call_of(t);
    struct reply reply = { .type = REQUEST_LEASE_RENEW,
                           .err = e,
                           .revision = kv_revision(call->node->machine.kv),
                           .lease = { .id = lease, .ttl_s = ttl_s } };
    if (!is_still_open(call))
        return;
    if (!call->method) {
        call_deliver_reply(call, &reply);
        return;
    }
    call_answer(call, &reply);
    if (!call->ended)
        continue_keep_alive_stream(call);
}

static void on_lease_ttl(struct waiter *t, enum err e, int64_t ttl_ms)
{
    if (is_still_open(call_of(t)))
        call_on_lease_ttl_reply_from_leader(call_of(t), e, ttl_ms);
}

static struct proposal_observer *note(struct waiter *t, const struct request *r)
{
    call_of(t)->proposed = true;
    return audit_begin_write_record(call_of(t), r, call_overrides_guard(call_of(t)));
}

static bool unconfirmed(struct waiter *t)
{
    return login_needs_credential_recheck(call_of(t));
}

/* A call that has ended has no credential left to check, so its write is dropped. */
static enum err confirm(struct waiter *t)
{
    struct call *call = call_of(t);
    return call->conn && !call->ended ? login_recheck_credential(call) : ERR_REQUEST_CANCELED;
}

static const struct waiter_ops waiter_ops = { .replied = on_replied,
                                              .read = on_read_index,
                                              .renewed = on_lease_renewed,
                                              .looked = on_lease_ttl,
                                              .note = note,
                                              .unconfirmed = unconfirmed,
                                              .confirm = confirm };

/* ---- method calls, over gRPC or the JSON gateway ---- */

/* Answers gRPC reflection. The method list is public, so the caller is not authenticated. */
static void reflect(struct call *call, struct span message)
{
    struct buf answer;
    buf_open(&answer, &call->node->alloc);
    /* A full output queue means that the client is not reading. */
    enum err e = call_queued_bytes(call) < OUTPUT_BYTES ? ERR_OK : ERR_OVERLOADED;
    if (e == ERR_OK)
        e = etcd_reflect(message, &call->node->turn, &answer);
    if (e == ERR_OK) {
        buf_span(call_message_begin(call), buf_all(&answer));
        call_message_end(call);
    } else {
        call_end(call, e);
    }
    buf_close(&answer);
}

static void dispatch_decoded(struct call *call, struct request *r, struct span message)
{
    struct node *n = call->node;
    if (message.len > (size_t)n->params.request_bytes_max && r->type != REQUEST_NONE &&
        request_writes(r))
        call_end(call, ERR_REQUEST_TOO_LARGE);
    else if (!call_answer_unchecked_dry_run(call, r) &&
             !n->subsystems.hooks->regions->message(call, r, message))
        call_dispatch(call, r, message);
}

void call_handle_grpc_message(struct call *call, struct span message, struct request *decoded)
{
    struct node *n = call->node;
    enum grpc_kind kind = call->method->kind;
    bool one = kind != GRPC_WATCH && kind != GRPC_KEEP_ALIVE && kind != GRPC_REFLECTION;
    n->metrics.methods[call->method->number].received++;
    if (kind == GRPC_DISCOVERY) {
        n->subsystems.hooks->xds(call, message);
        return;
    }
    if (one && call->asked) {
        call_finish(call, 13, "this call has one message");
        return;
    }
    bool first = !call->asked;
    call->asked = true;
    if ((call->consistency || call->bounded) &&
        call_buffer_message_until_read_index(call, message, first))
        return;
    if (kind == GRPC_REFLECTION) {
        reflect(call, message);
        return;
    }
    if (call_flagd(call)) {
        call_flagd_on_request(call, message);
        return;
    }
    if (call_is_native_grpc(call)) {
        call_native_grpc_on_message(call, message);
        return;
    }
    /* The core thread had no preview of a message from a network thread. */
    if (decoded && decoded->type == REQUEST_RANGE && !decoded->range.range_end.len)
        kv_prefetch_for_get(n->machine.kv, decoded->range.key);
    if (decoded)
        dispatch_decoded(call, decoded, message);
    else
        call_decode_and_dispatch(call, message);
}

inline void call_decode_and_dispatch(struct call *call, struct span message)
{
    struct request r;
    enum err e = etcd_decode(call->method, message, &call->node->turn, &r);
    if (e == ERR_OK)
        dispatch_decoded(call, &r, message);
    else
        call_end(call, e);
}

/* The client's deadline has passed. A write that is already in the log still takes effect. */
static void on_deadline(void *context)
{
    call_end(context, ERR_DEADLINE);
}

enum err call_begin_grpc_method(struct call *call, const struct http_request *head)
{
    struct grpc_head g;
    struct node *n = call->node;
    enum err e = grpc_head(head, &g);
    call_record_start_metrics(call, head);
    slow_log_begin_grpc(call);
    call_take_request_id(call, head);
    login_authenticate_from_headers(call, head);
    call->waiter.needs_leader = e == ERR_OK && g.has_leader;
    call->bounded = e == ERR_OK && g.bounded;
    call->staleness_ms = g.staleness_ms;
    if (e == ERR_OK)
        e = call_parse_consistency(call, head);
    if (call->method->api == GRPC_FLAGD) {
        call->protocol = ARENA_NEW(&call->arena, struct flagd_call);
        call->api = CALL_API_FLAGD;
        flagd_head(head, &call->arena, call_flagd(call));
    }
    if (call->method->api == GRPC_CONFMAN)
        call_native_grpc_on_headers(call, head);
    if (call_lacks_leader(call))
        e = ERR_NO_LEADER;
    if (transfer_is_loading_snapshot(n) && call_is_refused_while_loading(call->method))
        e = ERR_UNHEALTHY;
    if (e != ERR_OK)
        return e;
    if (g.timeout_us) {
        call->deadline = (struct loop_timer){ .callback = on_deadline, .context = call };
        /* The iteration may have begun before the client's timeout did, so its time is too old. */
        loop_timer_set(n->loop, &call->deadline, (loop_clock_us() + g.timeout_us + 999) / 1000);
    }
    if (call->method->kind == GRPC_KEEP_ALIVE || call->method->kind == GRPC_HEALTH_WATCH)
        call_mark_long_lived(call);
    if (call->method->kind == GRPC_WATCH)
        n->subsystems.hooks->watch_open(call);
    return ERR_OK;
}
