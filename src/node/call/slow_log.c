/* Logs the requests that took longer than --slow-request-us, with their caller. It never logs
 * values, query strings or headers.
 *
 * Streams, blocking queries and waits for locks are slow by design, and are not logged. */
#include <stdio.h>
#include "base/format.h"
#include "base/text.h"
#include "node/call/call_int.h"

enum {
    SLOW_LOG_LINES_MAX = 10, /* lines per second; further slow requests are only counted */
    /* For paths outside confman's REST API, only this many leading segments are logged, because
     * later ones can contain access tokens. */
    SAFE_SEGMENTS = 3,
    COARSE_FROM_US = 100000,
};

/* Reads the clock for timing a request. Every request does so twice, so the cheaper, coarse clock
 * is used if --slow-request-us is large enough for its precision not to matter. */
static int64_t clock_us(const struct call *call)
{
    return call->node->params.slow_request_us >= COARSE_FROM_US ? loop_coarse_clock_us()
                                                                : loop_clock_us();
}

static void append_subject(struct slow_trace *t, struct span text)
{
    size_t available = sizeof(t->subject) - t->len,
           len = text.len < available ? text.len : available;
    if (len)
        memcpy(t->subject + t->len, text.data, len);
    t->len = (uint8_t)(t->len + len);
}

void slow_log_begin_http(struct call *call, const struct http_request *r)
{
    call->slow = (struct slow_trace){ .began_us = clock_us(call) };
    append_subject(&call->slow, r->method);
    append_subject(&call->slow, SPAN(" "));
    append_subject(&call->slow, r->path);
}

inline void slow_log_begin_grpc(struct call *call)
{
    bool timed = grpc_method_is_unary(call->method) && !call->from->relayed;
    call->slow.began_us = timed ? clock_us(call) : 0;
    call->slow.len = 0;
}

static struct span first_key_of_txn(const struct kv_txn *t)
{
    if (t->n_compares)
        return t->compares[0].key;
    const struct kv_op *op = t->n_success ? t->success : NULL;
    if (op && op->type == KV_OP_PUT)
        return op->put.key;
    if (op && op->type == KV_OP_DELETE)
        return op->del.key;
    return op && op->type == KV_OP_RANGE ? op->range.key : SPAN_NONE;
}

void slow_log_record_request_key(struct call *call, const struct request *r)
{
    if (!call->method || call->slow.len)
        return;
    if (r->type == REQUEST_RANGE)
        append_subject(&call->slow, r->range.key);
    else if (r->type == REQUEST_PUT)
        append_subject(&call->slow, r->put.key);
    else if (r->type == REQUEST_DELETE)
        append_subject(&call->slow, r->del.key);
    else if (r->type == REQUEST_TXN)
        append_subject(&call->slow, first_key_of_txn(&r->txn));
}

/* Returns the text that identifies the request in the log: the key for a gRPC call, or the method
 * and path for an HTTP call. A path outside the REST API is cut after SAFE_SEGMENTS segments. */
static struct span subject_of(const struct call *call)
{
    struct span s = span_of(call->slow.subject, call->slow.len);
    if (call->method || (call->rest && call->rest->route >= 0))
        return s;
    for (size_t i = 0, slashes = 0; i < s.len; i++)
        if (s.data[i] == '/' && ++slashes > SAFE_SEGMENTS)
            return span_of(s.data, i);
    return s;
}

/* Percent-encodes what is not printable ASCII, so that a binary key leaves the line valid JSON. */
static const char *quote_bytes(struct node *n, struct span s)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    percent_encode(s, " !#$%&'()*+,/:;<=>?@[]^{|}~", &b);
    return slog_quote(arena_take_text(&n->turn, &b));
}

__attribute__((cold, noinline)) static void write_line(struct call *call, int64_t took_us,
                                                       int status)
{
    struct node *n = call->node;
    struct span user =
        call->caller.who ? principal_name(call->caller.who) : buf_all(&call->from->author);
    const char *subject = quote_bytes(n, subject_of(call));
    struct span id = call_request_id(call);
    char number[16];
    snprintf(number, sizeof(number), "%d", status);
    /* The message contains "request stats", because etcd operators search their logs for that
     * text. */
    slog(SLOG_WARN, "slow request stats",
         "took_ms=%lld protocol=%s request=%s key=%s status=%s user=%s remote=%s "
         "request_id=\"%.*s\"",
         (long long)(took_us / 1000), call_protocol_name(call),
         call->method ? call->method->path : subject, call->method ? subject : "\"\"",
         status < METRIC_CODES ? metric_grpc_code_name(status) : number, quote_bytes(n, user),
         slog_quote(call->from->peer), SPAN_ARG(id));
}

inline void slow_log_record_call_if_slow(struct call *call, int status)
{
    struct node *n = call->node;
    int64_t began_us = call->slow.began_us;
    call->slow.began_us = 0;
    if (!began_us || !n->params.slow_request_us || (call->begun && !call->method))
        return;
    int64_t took_us = clock_us(call) - began_us;
    if (took_us < n->params.slow_request_us)
        return;
    n->metrics.requests_slow++;
    if (n->state.serve->slow_requests++ < SLOW_LOG_LINES_MAX)
        write_line(call, took_us, status);
}

void slow_log_report_omitted(struct node *n)
{
    int64_t omitted = n->state.serve->slow_requests - SLOW_LOG_LINES_MAX;
    if (omitted > 0)
        slog(SLOG_WARN, "further slow requests were not logged", "count=%lld", (long long)omitted);
    n->state.serve->slow_requests = 0;
}
