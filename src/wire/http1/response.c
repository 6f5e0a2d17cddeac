/* Parses a buffered HTTP/1.1 response. */
#include "wire/http1/response.h"
#include "base/number.h"
#include "base/text.h"

/* A line may end without a carriage return (RFC 9112 2.2). */
static bool take_line(struct span *rest, struct span *line)
{
    if (!rest->len || !memchr(rest->data, '\n', rest->len))
        return false;
    *line = span_cut(rest, '\n');
    line->len -= line->len && line->data[line->len - 1] == '\r';
    return true;
}

static uint8_t *writable(struct buf *in, struct span part)
{
    return in->data + (part.data - in->data);
}

static bool read_header(struct buf *in, struct span line, struct http_header *out)
{
    uint8_t *name = writable(in, line);
    size_t len = 0;
    for (; len < line.len && name[len] != ':'; len++) {
        name[len] = http_lower(name[len]);
        if (name[len] <= ' ' || name[len] >= 127 || strchr("()<>@,;\\\"/[]?={}", name[len]))
            return false;
    }
    if (!len || len == line.len)
        return false;
    *out = (struct http_header){ span_of(name, len), http_trim(span_from(line, len + 1)) };
    for (size_t i = 0; i < out->value.len; i++)
        if ((out->value.data[i] < ' ' && out->value.data[i] != '\t') || out->value.data[i] == 127)
            return false;
    return true;
}

static bool read_status(struct span line, struct http1_response *out)
{
    int64_t status;
    if (line.len < 12 || !span_starts(line, SPAN("HTTP/1.")) || line.data[8] != ' ')
        return false;
    struct span text = span_from(line, 9);
    while (text.len > 3 && text.data[0] == ' ')
        text = span_from(text, 1);
    if (!number_read(span_of(text.data, 3), &status) || (text.len > 3 && text.data[3] > ' '))
        return false;
    out->status = (int)status;
    out->status_text = text;
    out->reusable = line.data[7] == '1';
    return true;
}

/* Leaves out invalid and surplus headers, and clears *valid if there are any. */
static enum http1_progress read_head(struct buf *in, struct span *rest, bool *valid,
                                     struct http1_response *out)
{
    struct span line;
    if (!take_line(rest, &line))
        return HTTP1_INCOMPLETE;
    if (!read_status(line, out))
        return HTTP1_MALFORMED;
    for (out->n_headers = 0; take_line(rest, &line);) {
        if (!line.len)
            return HTTP1_COMPLETE;
        if (out->n_headers < HTTP1_RESPONSE_HEADERS_MAX &&
            read_header(in, line, &out->headers[out->n_headers]))
            out->n_headers++;
        else
            *valid = false;
    }
    return HTTP1_INCOMPLETE;
}

/* Consumes the chunks and trailers of a chunked body. If `to` is not NULL, moves the data that has
 * arrived there. */
static enum http1_progress read_chunks(struct span *rest, uint8_t *to, size_t *len)
{
    struct span line;
    uint64_t size;
    for (*len = 0; take_line(rest, &line);) {
        size_t digits = 0;
        while (digits < line.len && hex_digit_value(line.data[digits]) >= 0)
            digits++;
        if (!hex_parse_u64(span_of(line.data, digits), &size) || size > UINT32_MAX)
            return HTTP1_MALFORMED;
        while (!size && take_line(rest, &line))
            if (!line.len)
                return HTTP1_COMPLETE;
        size_t arrived = size < rest->len ? size : rest->len;
        if (to && arrived)
            memmove(to + *len, rest->data, arrived);
        *len += arrived;
        *rest = span_from(*rest, arrived);
        if (take_line(rest, &line) && line.len)
            return HTTP1_MALFORMED;
    }
    return HTTP1_INCOMPLETE;
}

static enum http1_progress read_body(struct buf *in, struct span *rest, bool ended,
                                     struct http1_response *out)
{
    struct span coding = http1_response_header(out, "transfer-encoding");
    struct span length = http1_response_header(out, "content-length");
    int64_t n;
    out->body = *rest;
    if (coding.len) {
        struct span chunks = *rest;
        if (!http_is_word(coding, "chunked"))
            return HTTP1_MALFORMED;
        enum http1_progress p = read_chunks(rest, NULL, &out->body.len);
        if (out->body.len && (p != HTTP1_INCOMPLETE || ended))
            read_chunks(&chunks, writable(in, chunks), &out->body.len);
        return p;
    }
    if (!length.len)
        return ended ? HTTP1_COMPLETE : HTTP1_INCOMPLETE;
    if (!number_read(length, &n))
        return HTTP1_MALFORMED;
    return span_take(rest, (size_t)n, &out->body) ? HTTP1_COMPLETE : HTTP1_INCOMPLETE;
}

/* 101 is final, because no HTTP follows it (RFC 9110 15.2). */
static bool is_interim(int status)
{
    return status / 100 == 1 && status != 101;
}

enum http1_progress http1_read_response(struct buf *in, bool end_of_input, bool is_head_request,
                                        struct http1_response *out)
{
    struct span rest = buf_all(in);
    enum http1_progress p;
    bool valid = true;
    *out = (struct http1_response){ .status = 0 };
    do
        p = read_head(in, &rest, &valid, out);
    while (p == HTTP1_COMPLETE && is_interim(out->status));
    if (p == HTTP1_INCOMPLETE && in->len > HTTP1_RESPONSE_HEAD_MAX)
        return HTTP1_MALFORMED;
    out->head_complete = p == HTTP1_COMPLETE;
    if (out->head_complete && !is_head_request && out->status != 204 && out->status != 304)
        p = read_body(in, &rest, end_of_input, out);
    if (p != HTTP1_COMPLETE)
        return end_of_input ? HTTP1_MALFORMED : p;
    out->reusable = out->reusable && !end_of_input && !rest.len &&
                    !http_lists(http1_response_header(out, "connection"), "close");
    return valid && out->status >= 200 && out->status <= 599 ? p : HTTP1_MALFORMED;
}

struct span http1_response_header(const struct http1_response *r, const char *name)
{
    for (size_t i = 0; i < r->n_headers; i++)
        if (span_is(r->headers[i].name, name))
            return r->headers[i].value;
    return SPAN_NONE;
}
