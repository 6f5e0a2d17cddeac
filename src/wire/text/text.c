/* Normalizes text files: validates UTF-8, converts UTF-16, and converts line endings. */
#include "wire/text/text.h"
#include <stdbool.h>
#include <string.h>
#include "base/text.h"

/* ---- UTF-8 (RFC 3629) ---- */

static enum err validate_utf8(struct span *text, const char **why, size_t *line)
{
    struct span s = *text;
    *line = 1;
    while (s.len) {
        size_t n = utf8_decode(s, NULL);
        if (!n) {
            *why = "this is not UTF-8: save the file as UTF-8; it may be in a Windows code page";
            text->len -= s.len;
            return ERR_BODY_NOT_JSON;
        }
        *line += s.data[0] == '\n' || (s.data[0] == '\r' && !(s.len > 1 && s.data[1] == '\n'));
        s = span_from(s, n);
    }
    return ERR_OK;
}

/* ---- UTF-16 (RFC 2781) ---- */

static bool from_utf16(struct span s, bool big, struct buf *out, size_t *line)
{
    uint32_t high = 0;
    *line = 1;
    for (; s.len >= 2; s = span_from(s, 2)) {
        uint32_t unit =
            big ? (uint32_t)s.data[0] << 8 | s.data[1] : (uint32_t)s.data[1] << 8 | s.data[0];
        bool low = unit >= 0xdc00 && unit < 0xe000;
        if (low != (high != 0))
            return false;
        if (unit >= 0xd800 && unit < 0xdc00) {
            high = unit;
            continue;
        }
        uint32_t code = low ? 0x10000 + ((high - 0xd800) << 10) + (unit - 0xdc00) : unit;
        out->len += utf8_encode(code, buf_room(out, UTF8_BYTES_MAX));
        high = 0;
        *line += unit == '\n';
    }
    return !high && !s.len;
}

/* ---- line endings ---- */

/* True if every line ends with CRLF, or every line ends with a lone CR. */
static bool needs_newline_conversion(struct span s)
{
    size_t feeds = 0, returns = 0, pairs = 0;
    for (size_t i = 0; i < s.len; i++) {
        feeds += s.data[i] == '\n';
        returns += s.data[i] == '\r';
        pairs += s.data[i] == '\r' && i + 1 < s.len && s.data[i + 1] == '\n';
    }
    return returns && (feeds == 0 || (feeds == pairs && returns == pairs));
}

static void convert_newlines(struct span s, struct buf *out)
{
    for (size_t i = 0; i < s.len; i++) {
        bool pair = s.data[i] == '\r' && i + 1 < s.len && s.data[i + 1] == '\n';
        if (!pair)
            buf_u8(out, s.data[i] == '\r' ? '\n' : s.data[i]);
    }
}

enum err text_normalize_to_utf8_and_lf(struct span in, struct buf *converted, struct span *out,
                                       const char **why, size_t *line)
{
    bool little = span_starts(in, span_of("\xff\xfe", 2));
    bool big = span_starts(in, span_of("\xfe\xff", 2));
    *out = span_starts(in, span_of("\xef\xbb\xbf", 3)) ? span_from(in, 3) : in;
    if (little || big) {
        bool valid = from_utf16(span_from(in, 2), big, converted, line);
        *out = buf_all(converted);
        if (!valid) {
            *why = "this starts like UTF-16, but is not valid UTF-16: save the file as UTF-8";
            return ERR_BODY_NOT_JSON;
        }
    }
    enum err e = validate_utf8(out, why, line);
    if (e != ERR_OK || !needs_newline_conversion(*out))
        return e;
    /* *out may already point into `converted`. Converting in place is safe, because the text can
     * only get shorter. */
    converted->len = 0;
    convert_newlines(*out, converted);
    *out = buf_all(converted);
    return ERR_OK;
}

void text_offset_to_line_column(struct span text, size_t offset, size_t *line, size_t *column)
{
    *line = *column = 1;
    for (size_t i = 0; i < offset && i < text.len; i++) {
        *line += text.data[i] == '\n';
        *column = text.data[i] == '\n' ? 1 : *column + ((text.data[i] & 0xc0) != 0x80);
    }
}

size_t text_column_after_last_character(struct span text)
{
    size_t column = 1;
    for (size_t i = text.len; i && text.data[i - 1] != '\n' && text.data[i - 1] != '\r'; i--)
        column += (text.data[i - 1] & 0xc0) != 0x80;
    return column;
}
