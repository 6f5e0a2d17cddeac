/* Parses Java .properties files, including escapes and continuation lines. */
#include "wire/properties/properties.h"
#include "base/check.h"
#include "base/text.h"

#define BLANKS " \t\f"

static bool begins_with(struct span text, const char *any)
{
    return text.len && text.data[0] && strchr(any, text.data[0]);
}

static void skip(struct span *text, const char *any)
{
    while (begins_with(*text, any))
        *text = span_from(*text, 1);
}

/* A backslash at the end of a line continues it on the next line, whose indentation is skipped. */
static void join_lines(struct span *text)
{
    while (begins_with(*text, "\\") && begins_with(span_from(*text, 1), "\r\n")) {
        *text = span_from(*text, span_starts(*text, SPAN("\\\r\n")) ? 3 : 2);
        skip(text, BLANKS);
    }
}

/* Parses the four hex digits of a \u escape. A line continuation may appear between them, because
 * Java joins lines before it decodes escapes. */
static bool parse_hex(struct span *text, uint32_t *out)
{
    uint8_t c;
    *out = 0;
    for (int i = 0; i < 4; i++) {
        join_lines(text);
        if (!span_u8(text, &c) || hex_digit_value(c) < 0)
            return false;
        *out = *out << 4 | (uint32_t)hex_digit_value(c);
    }
    return true;
}

static bool parse_unicode_escape(struct span *text, struct buf *out)
{
    struct span mark;
    uint32_t code, low;
    if (!parse_hex(text, &code))
        return false;
    if (code >= 0xd800 && code < 0xe000) {
        join_lines(text);
        if (code >= 0xdc00 || !span_take(text, 2, &mark) || !span_is(mark, "\\u") ||
            !parse_hex(text, &low) || low < 0xdc00 || low >= 0xe000)
            return false;
        code = 0x10000 + ((code & 0x3ff) << 10 | (low & 0x3ff));
    }
    out->len += utf8_encode(code, buf_room(out, UTF8_BYTES_MAX));
    return true;
}

static bool parse_until(struct span *text, const char *ends, struct buf *out)
{
    static const uint8_t escapes[256] = { ['t'] = '\t', ['n'] = '\n', ['r'] = '\r', ['f'] = '\f' };
    uint8_t c;
    buf_reset(out);
    for (join_lines(text); !begins_with(*text, ends) && span_u8(text, &c); join_lines(text)) {
        const struct span from_here = span_of(text->data - 1, text->len + 1);
        if (c != '\\') {
            buf_u8(out, c);
        } else if (!span_u8(text, &c)) {
            break;
        } else if (c != 'u') {
            buf_u8(out, escapes[c] ? escapes[c] : c);
        } else if (!parse_unicode_escape(text, out)) {
            *text = from_here;
            return false;
        }
    }
    return true;
}

void properties_skip_comments(struct span *text)
{
    for (skip(text, BLANKS "\r\n"); begins_with(*text, "#!"); skip(text, BLANKS "\r\n"))
        while (text->len && !begins_with(*text, "\r\n"))
            *text = span_from(*text, 1);
}

enum properties_result properties_parse_next(struct span *text, struct buf *name, struct buf *value)
{
    properties_skip_comments(text);
    if (!text->len)
        return PROPERTIES_END;
    if (!parse_until(text, BLANKS "=:\r\n", name))
        return PROPERTIES_BAD_ESCAPE;
    skip(text, BLANKS);
    join_lines(text);
    *text = span_from(*text, begins_with(*text, "=:"));
    skip(text, BLANKS);
    return parse_until(text, "\r\n", value) ? PROPERTIES_PAIR : PROPERTIES_BAD_ESCAPE;
}

/* Appends a property's name or value with escapes. All non-ASCII characters are escaped, because
 * some parsers assume Latin-1 and others UTF-8. */
static void write_escaped(struct buf *out, struct span text, bool is_name)
{
    for (size_t at = 0, len; at < text.len; at += len) {
        uint32_t c;
        len = utf8_decode(span_from(text, at), &c);
        CHECK(len > 0);
        if (c > 0xffff) {
            buf_format(out, "\\u%04x\\u%04x", 0xd7c0 + (c >> 10), 0xdc00 + (c & 0x3ff));
        } else if (c < ' ' || c > '~') {
            buf_format(out, "\\u%04x", c);
        } else {
            if (c == '\\' || ((is_name || !at) && strchr(" =:#!", (int)c)))
                buf_u8(out, '\\');
            buf_u8(out, (uint8_t)c);
        }
    }
}

void properties_write_line(struct buf *out, struct span name, struct span value)
{
    write_escaped(out, name, true);
    buf_u8(out, '=');
    write_escaped(out, value, false);
    buf_u8(out, '\n');
}
