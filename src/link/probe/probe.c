/* Runs the protocol exchange of one health check and evaluates the result; see probe.h. */
#include "link/probe/probe_int.h"
#include "base/check.h"
#include "base/text.h"
#include "wire/http1/response.h"

struct probe_exchange {
    struct alloc *alloc;
    const struct probe_target *target;
    const struct probe_options *words;
    struct buf in;
    struct http1_response response; /* for an HTTP check; points into `in` */
    struct probe_grpc *rpc; /* NULL unless this is a gRPC check */
    size_t looked;          /* for an HTTP/2 ping: bytes of `in` already parsed */
    bool decided, passes;
};

/* ---- HTTP/2's PING (RFC 9113 6.7) ---- */

enum { FRAME_HEAD = 9, FRAME_PING = 6, FRAME_GOAWAY = 7, FRAME_ACK = 1 };

static void write_ping(struct buf *out)
{
    static const uint8_t frames[] = { 0,   0,   0,   4,   0,   0,   0,   0,  0, /* empty SETTINGS */
                                      0,   0,   8,   6,   0,   0,   0,   0,  0, /* PING */
                                      'c', 'o', 'n', 'f', 'm', 'a', 'n', '?' };
    buf_text(out, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    buf_put(out, frames, sizeof(frames));
}

/* Reads frames until the PING is acknowledged or a GOAWAY arrives. Other frames are ignored. */
static void read_ping(struct probe_exchange *t)
{
    while (!t->decided && t->in.len - t->looked >= FRAME_HEAD) {
        const uint8_t *head = t->in.data + t->looked;
        size_t len = (size_t)head[0] << 16 | (size_t)head[1] << 8 | head[2];
        if (t->looked == 0 && head[3] != 4)
            /* Fail the check, because an HTTP/2 server's first frame must be SETTINGS (type 4). */
            t->decided = true;
        if (t->in.len - t->looked < FRAME_HEAD + len)
            return;
        t->passes = !t->decided && head[3] == FRAME_PING && head[4] & FRAME_ACK;
        t->decided = t->decided || t->passes || head[3] == FRAME_GOAWAY;
        t->looked += FRAME_HEAD + len;
    }
}

/* ---- HTTP/1 ---- */

static void read_response(struct probe_exchange *t, bool ended)
{
    t->decided = http1_read_response(&t->in, ended, span_is(t->words->method, "HEAD"),
                                     &t->response) != HTTP1_INCOMPLETE;
}

static bool is_redirect(int status)
{
    return (status >= 301 && status <= 303) || status == 307 || status == 308;
}

/* ---- the exchange ---- */

struct probe_exchange *probe_exchange_open(struct alloc *alloc, const struct probe_target *target,
                                           const struct probe_options *words, struct buf *out)
{
    struct probe_exchange *t = mem_zero(alloc, sizeof(*t));
    CHECK(target->kind < PROBE_SCRIPT);
    *t = (struct probe_exchange){ .alloc = alloc, .target = target, .words = words };
    buf_open(&t->in, alloc);
    if (target->kind == PROBE_HTTP)
        probe_http_write_request(target, words, out);
    else if (target->kind == PROBE_UDP)
        buf_span(out, words->body);
    else if (target->kind == PROBE_GRPC)
        t->rpc = probe_grpc_open(alloc, target, out);
    else if (target->kind == PROBE_H2PING)
        write_ping(out);
    else
        t->decided = t->passes = true;
    return t;
}

void probe_exchange_close(struct probe_exchange *exchange)
{
    if (exchange->rpc)
        probe_grpc_close(exchange->rpc);
    buf_close(&exchange->in);
    mem_free(exchange->alloc, exchange, sizeof(*exchange));
}

bool probe_exchange_receive(struct probe_exchange *exchange, struct span in, bool ended,
                            struct buf *out)
{
    if (exchange->decided)
        return true;
    if (exchange->rpc) {
        exchange->decided = probe_grpc_receive(exchange->rpc, in, out) || ended;
        return exchange->decided;
    }
    size_t max = exchange->words->answer_max ? exchange->words->answer_max : PROBE_ANSWER_MAX;
    size_t available = max - exchange->in.len;
    buf_put(&exchange->in, in.data, in.len < available ? in.len : available);
    ended = ended || exchange->in.len == max;
    if (exchange->target->kind == PROBE_UDP)
        exchange->decided = exchange->passes = true;
    else if (exchange->target->kind == PROBE_H2PING)
        read_ping(exchange);
    else
        read_response(exchange, ended);
    exchange->decided = exchange->decided || ended;
    return exchange->decided;
}

bool probe_exchange_accept_partial_response(struct probe_exchange *exchange)
{
    const struct http1_response *r = &exchange->response;
    if (!exchange->decided && r->head_complete && !is_redirect(r->status))
        read_response(exchange, true);
    return exchange->decided;
}

/* ---- the result ---- */

/* Returns the last `max` bytes of the text, or fewer if that would split a UTF-8 character. */
static struct span keep_end(struct span text, size_t max)
{
    if (!max || text.len <= max)
        return text;
    text = span_from(text, text.len - max);
    for (int i = 1; i < UTF8_BYTES_MAX && text.len && (text.data[0] & 0xc0) == 0x80; i++)
        text = span_from(text, 1);
    return text;
}

static enum probe_verdict evaluate_http(struct probe_exchange *t, struct buf *output,
                                        struct probe_redirect *redirect)
{
    const struct http1_response *r = &t->response;
    bool cut_off = !r->head_complete && t->in.len < PROBE_ANSWER_MAX;
    if (!r->status_text.len) {
        buf_text(output, "the response is not HTTP");
        return PROBE_FAILS;
    }
    buf_span(output, r->status_text);
    buf_text(output, t->words->status_only ? " " PROBE_WITHHELD : " Output: ");
    if (!t->words->status_only)
        buf_span(output, keep_end(cut_off ? SPAN("the headers are incomplete") : r->body,
                                  t->words->output_max));
    if (cut_off)
        return PROBE_FAILS;
    if (is_redirect(r->status))
        *redirect = (struct probe_redirect){ .location = http1_response_header(r, "location"),
                                             .keeps_method = r->status >= 307 };
    return r->status / 100 == 2 ? PROBE_PASSES : r->status == 429 ? PROBE_WARNS : PROBE_FAILS;
}

enum probe_verdict probe_exchange_get_result(struct probe_exchange *exchange, struct buf *output,
                                             struct probe_redirect *redirect)
{
    CHECK(exchange->decided);
    *redirect = (struct probe_redirect){ .location = SPAN_NONE };
    if (exchange->target->kind == PROBE_HTTP)
        return evaluate_http(exchange, output, redirect);
    if (exchange->rpc)
        return probe_grpc_get_result(exchange->rpc, exchange->words->status_only, output);
    buf_text(output, exchange->passes ? "Success" : "the response is not HTTP/2");
    return exchange->passes ? PROBE_PASSES : PROBE_FAILS;
}

int probe_exchange_http_status(const struct probe_exchange *exchange)
{
    return exchange->response.head_complete ? exchange->response.status : 0;
}

/* ---- scripts ---- */

void probe_append_script_output(struct buf *output, struct span more, size_t max)
{
    const struct span mark = SPAN("...\n");
    if (!max || max > PROBE_SCRIPT_OUTPUT_MAX - mark.len)
        max = PROBE_SCRIPT_OUTPUT_MAX - mark.len;
    buf_span(output, more);
    if (output->len <= mark.len + max)
        return;
    buf_consume(output, output->len - keep_end(buf_all(output), max).len - mark.len);
    memcpy(output->data, mark.data, mark.len);
}
