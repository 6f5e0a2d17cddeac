/* Encodes Redis commands and parses Redis replies (RESP2). */
#include "wire/resp/resp.h"
#include "base/number.h"

static void write_head(struct buf *out, uint8_t mark, size_t n)
{
    uint8_t text[24] = { [22] = '\r', '\n' };
    size_t at = 22;
    do
        text[--at] = (uint8_t)('0' + n % 10);
    while ((n /= 10) > 0);
    text[--at] = mark;
    buf_put(out, text + at, sizeof(text) - at);
}

void resp_encode_command(struct buf *out, const struct span *words, size_t n)
{
    write_head(out, '*', n);
    for (size_t i = 0; i < n; i++) {
        write_head(out, '$', words[i].len);
        buf_span(out, words[i]);
        buf_put(out, "\r\n", 2);
    }
}

static enum resp_result parse_bulk_or_array(uint8_t mark, struct span *rest, struct resp_item *out)
{
    int64_t n;
    if (span_is(out->text, "-1")) {
        *out = (struct resp_item){ .type = RESP_NIL };
        return RESP_PARSED;
    }
    if (!number_read(out->text, &n) || n > RESP_BULK_MAX)
        return RESP_MALFORMED;
    if (mark == '*') {
        *out = (struct resp_item){ .type = RESP_ARRAY, .n = n };
        return RESP_PARSED;
    }
    struct span end;
    if (!span_take(rest, (size_t)n, &out->text) || !span_take(rest, 2, &end))
        return RESP_INCOMPLETE;
    return span_is(end, "\r\n") ? RESP_PARSED : RESP_MALFORMED;
}

enum resp_result resp_parse_next_item(struct span *in, struct resp_item *out)
{
    if (!in->len)
        return RESP_INCOMPLETE;
    uint8_t mark = in->data[0];
    bool sized = mark == '$' || mark == '*';
    if (!sized && mark != '+' && mark != '-' && mark != ':')
        return RESP_MALFORMED;
    const uint8_t *end = memchr(in->data, '\n', in->len);
    if (!end)
        return in->len > RESP_LINE_MAX ? RESP_MALFORMED : RESP_INCOMPLETE;
    if (end[-1] != '\r')
        return RESP_MALFORMED;
    size_t len = (size_t)(end - in->data);
    struct span rest = span_from(*in, len + 1);
    *out = (struct resp_item){ .type = mark == '-' ? RESP_ERROR : RESP_TEXT,
                               .text = span_of(in->data + 1, len - 2) };
    enum resp_result result = sized ? parse_bulk_or_array(mark, &rest, out) : RESP_PARSED;
    if (result == RESP_PARSED)
        *in = rest;
    return result;
}
