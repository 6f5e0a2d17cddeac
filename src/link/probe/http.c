/* Writes the HTTP/1.1 request of a health check. */
#include "link/probe/probe_int.h"
#include "base/check.h"
#include "base/text.h"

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
