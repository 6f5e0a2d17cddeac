/* Writes the HTTP/1.1 request of a health check and parses its response. */
#include "link/probe/probe_int.h"
#include "base/check.h"
#include "base/text.h"
#include "wire/http/http.h"

/* ---- the request ---- */

static size_t name_length(struct span header)
{
    const uint8_t *colon = header.len ? memchr(header.data, ':', header.len) : NULL;
    return colon ? (size_t)(colon - header.data) : 0;
}

static bool is_token(struct span s)
{
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        if (c <= ' ' || c >= 127 || strchr("()<>@,;:\\\"/[]?={}", c))
            return false;
    }
    return s.len > 0;
}

const char *probe_validate_options(const struct probe_options *options)
{
    if (options->n_headers > PROBE_HEADERS_MAX)
        return "a check has at most 32 headers";
    if (options->method.len && !is_token(options->method))
        return "the HTTP method is invalid";
    for (size_t i = 0; i < options->n_headers; i++) {
        struct span h = options->headers[i];
        if (!is_token(span_of(h.data, name_length(h))))
            return "a header needs a name of letters, digits and dashes";
        for (size_t k = 0; k < h.len; k++)
            if ((h.data[k] < ' ' && h.data[k] != '\t') || h.data[k] == 127)
                return "a header must not contain control characters";
    }
    return NULL;
}

bool probe_header_has_name(struct span header, const char *name)
{
    size_t len = strlen(name);
    if (name_length(header) != len)
        return false;
    for (size_t i = 0; i < len; i++)
        if ((header.data[i] | 0x20) != (name[i] | 0x20))
            return false;
    return true;
}

static bool has_header(const struct probe_options *w, const char *name)
{
    for (size_t i = 0; i < w->n_headers; i++)
        if (probe_header_has_name(w->headers[i], name))
            return true;
    return false;
}

/* Writes the path, percent-encoding the bytes that a request line cannot hold, as Go's HTTP client
 * does. Existing escapes are kept. */
static void write_path(struct span path, struct buf *out)
{
    /* A URL such as http://host?query has no path, but the request line needs one. */
    if (span_starts(path, SPAN("?")))
        buf_u8(out, '/');
    bool in_query = false;
    for (size_t i = 0; i < path.len; i++) {
        uint8_t c = path.data[i];
        in_query = in_query || c == '?';
        if (c <= ' ' || c >= 127 || (!in_query && strchr("\"<>\\^`{|}", c)))
            buf_format(out, "%%%02X", c);
        else
            buf_u8(out, c);
    }
}

/* Sends a URL's user information as basic authentication (RFC 7617). */
static void write_credentials(struct span user, struct buf *out)
{
    uint8_t plain[PROBE_TARGET_MAX + 1];
    CHECK(user.len <= PROBE_TARGET_MAX);
    size_t len = percent_decode(user, plain);
    if (!memchr(user.data, ':', user.len))
        plain[len++] = ':';
    buf_text(out, "Authorization: Basic ");
    base64_encode(span_of(plain, len), false, out);
    buf_text(out, "\r\n");
}

/* Writes the HTTP request of a health check. The check's own Connection and Content-Length headers
 * are ignored: the request always has "Connection: close" and the real length. */
void probe_http_write_request(const struct probe_target *t, const struct probe_options *w,
                              struct buf *out)
{
    buf_span(out, w->method.len ? w->method : SPAN("GET"));
    buf_u8(out, ' ');
    write_path(t->path, out);
    buf_text(out, " HTTP/1.1\r\n");
    if (!has_header(w, "host")) {
        buf_text(out, "Host: ");
        buf_span(out, t->authority);
        buf_text(out, "\r\n");
    }
    if (t->user.len && !has_header(w, "authorization"))
        write_credentials(t->user, out);
    if (!has_header(w, "user-agent"))
        buf_text(out, "User-Agent: Consul Health Check\r\n");
    if (!has_header(w, "accept"))
        buf_text(out, "Accept: text/plain, text/*, */*\r\n");
    for (size_t i = 0; i < w->n_headers; i++) {
        if (probe_header_has_name(w->headers[i], "connection") ||
            probe_header_has_name(w->headers[i], "content-length") ||
            probe_header_has_name(w->headers[i], "transfer-encoding"))
            continue;
        buf_span(out, w->headers[i]);
        buf_text(out, "\r\n");
    }
    /* Send Content-Length with these methods even for an empty body, because some servers otherwise
     * answer 411 (RFC 9110 8.6). */
    if (w->body.len || span_is(w->method, "POST") || span_is(w->method, "PUT") ||
        span_is(w->method, "PATCH"))
        buf_format(out, "Content-Length: %zu\r\n", w->body.len);
    buf_text(out, "Connection: close\r\n\r\n");
    buf_span(out, w->body);
}

/* ---- the response ---- */

static struct span read_line(struct span *s)
{
    const uint8_t *end = s->len ? memchr(s->data, '\n', s->len) : NULL;
    size_t at = end ? (size_t)(end - s->data) : s->len;
    struct span line = { s->data, at && s->data[at - 1] == '\r' ? at - 1 : at };
    *s = span_from(*s, at < s->len ? at + 1 : at);
    return line;
}

static struct span value_of(struct span header)
{
    struct span v = span_from(header, name_length(header) + 1);
    while (v.len && (v.data[0] == ' ' || v.data[0] == '\t'))
        v = span_from(v, 1);
    while (v.len && v.data[v.len - 1] == ' ')
        v.len--;
    return v;
}

struct head {
    struct span status, location, body; /* status is empty if the response is not HTTP */
    int64_t length;                     /* Content-Length, or -1 if absent */
    bool chunked, head_complete;        /* `head_complete` is true once all headers have arrived */
};

static int64_t parse_length(struct span v)
{
    int64_t n = 0;
    for (size_t i = 0; i < v.len && n < PROBE_ANSWER_MAX; i++) {
        if (v.data[i] < '0' || v.data[i] > '9')
            return -1;
        n = n * 10 + (v.data[i] - '0');
    }
    return v.len ? n : -1;
}

static struct head read_head(struct span answer)
{
    struct head h = { .length = -1 };
    struct span first = read_line(&answer), line;
    if (!span_starts(first, SPAN("HTTP/1.")) || first.len < 12 || first.data[8] != ' ')
        return h;
    struct span status = span_from(first, 9);
    while (status.len > 3 && status.data[0] == ' ')
        status = span_from(status, 1);
    if (parse_length(span_of(status.data, 3)) < 0 || (status.len > 3 && status.data[3] > ' '))
        return h;
    h.status = status;
    for (;;) {
        bool last = !answer.len;
        line = read_line(&answer);
        if (!line.len) {
            h.head_complete = !last;
            break;
        }
        if (probe_header_has_name(line, "content-length"))
            h.length = parse_length(value_of(line));
        else if (probe_header_has_name(line, "location"))
            h.location = value_of(line);
        else if (probe_header_has_name(line, "transfer-encoding"))
            h.chunked = http_find_text(line, "chunked", NULL);
    }
    h.body = answer;
    return h;
}

/* Skips interim responses (RFC 9110 15.2). 101 is final, because no HTTP follows it. */
static struct head final_head(struct span answer)
{
    struct head h = read_head(answer);
    while (h.head_complete && h.status.data[0] == '1' && !span_starts(h.status, SPAN("101"))) {
        struct head next = read_head(h.body);
        if (next.status.len)
            h = next;
        else
            h.head_complete = false;
    }
    return h;
}

bool probe_http_response_is_complete(struct span answer, bool head)
{
    struct head h = final_head(answer);
    if (!h.head_complete)
        return false;
    if (head || span_starts(h.status, SPAN("204")) || span_starts(h.status, SPAN("304")))
        return true;
    if (h.chunked)
        return (h.body.len == 5 || (h.body.len > 5 && h.body.data[h.body.len - 6] == '\n')) &&
               memcmp(h.body.data + h.body.len - 5, "0\r\n\r\n", 5) == 0;
    return h.length >= 0 && h.body.len >= (size_t)h.length;
}

/* Decodes as much of a chunked body as has arrived (RFC 9112 7.1). */
static void unchunk(struct span body, struct buf *out)
{
    while (body.len) {
        struct span line = read_line(&body);
        size_t size = 0;
        for (size_t i = 0; i < line.len && size < PROBE_ANSWER_MAX; i++) {
            int digit = hex_digit_value(line.data[i]);
            if (digit < 0)
                break;
            size = size * 16 + (size_t)digit;
        }
        if (!size)
            return;
        size = size < body.len ? size : body.len;
        buf_put(out, body.data, size);
        body = span_from(body, size);
        (void)read_line(&body);
    }
}

static bool redirects(struct span status)
{
    static const char *const codes[] = { "301", "302", "303", "307", "308" };
    for (size_t i = 0; i < sizeof(codes) / sizeof(codes[0]); i++)
        if (span_starts(status, span_text(codes[i])))
            return true;
    return false;
}

bool probe_http_has_final_response_headers(struct span answer)
{
    struct head h = final_head(answer);
    return h.head_complete && !redirects(h.status);
}

enum probe_verdict probe_http_evaluate(struct span answer, struct span *status,
                                       struct span *location, struct buf *output)
{
    struct head h = final_head(answer);
    *status = h.status;
    *location = redirects(h.status) ? h.location : SPAN_NONE;
    if (!h.status.len)
        return PROBE_FAILS;
    if (!h.head_complete && answer.len < PROBE_ANSWER_MAX) {
        *location = SPAN_NONE;
        buf_text(output, "the headers are incomplete");
        return PROBE_FAILS;
    }
    if (h.chunked)
        unchunk(h.body, output);
    else
        buf_span(output, h.body);
    if (h.status.data[0] == '2')
        return PROBE_PASSES;
    return span_starts(h.status, SPAN("429")) ? PROBE_WARNS : PROBE_FAILS;
}
