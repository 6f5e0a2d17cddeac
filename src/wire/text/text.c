#include "wire/text/text.h"
#include "base/format.h"
#include "base/text.h"

const char *text_marked_encoding(struct span bytes)
{
    if (span_starts(bytes, SPAN("\xff\xfe")) || span_starts(bytes, SPAN("\xfe\xff")))
        return "UTF-16";
    return text_without_mark(bytes).len < bytes.len ? "UTF-8" : NULL;
}

bool text_has_multibyte_utf8(struct span bytes)
{
    while (bytes.len && utf8_decode(bytes, NULL) < 2)
        bytes = span_from(bytes, 1);
    return bytes.len > 0;
}

static bool is_crlf(struct span s, size_t i)
{
    return s.data[i] == '\r' && i + 1 < s.len && s.data[i + 1] == '\n';
}

/* True if every line ends with CRLF, or every line ends with a lone CR. */
static bool needs_newline_conversion(struct span s)
{
    size_t feeds = 0, returns = 0, pairs = 0;
    for (size_t i = 0; i < s.len; i++) {
        feeds += s.data[i] == '\n';
        returns += s.data[i] == '\r';
        pairs += is_crlf(s, i);
    }
    return returns && (feeds == 0 || (feeds == pairs && returns == pairs));
}

static struct span convert_newlines(struct span s, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, s.len);
    size_t len = 0;
    for (size_t i = 0; i < s.len; i++)
        if (!is_crlf(s, i))
            out[len++] = s.data[i] == '\r' ? '\n' : s.data[i];
    return span_of(out, len);
}

const char *text_normalize(struct span in, struct arena *arena, struct span *out)
{
    struct span text = text_without_mark(in);
    *out = SPAN_NONE;
    for (size_t at = 0, n; at < text.len; at += n)
        if ((n = utf8_decode(span_from(text, at), NULL)) == 0)
            return text_error_after(
                span_of(text.data, at),
                "this is not UTF-8: save the file as UTF-8; it may be in a Windows code page",
                arena);
    *out = needs_newline_conversion(text) ? convert_newlines(text, arena) : text;
    return NULL;
}

const char *text_error_after(struct span before, const char *why, struct arena *arena)
{
    size_t line, column;
    text_offset_to_line_column(before, before.len, &line, &column);
    return arena_format(arena, "line %zu, column %zu: %s", line, column, why);
}

void text_offset_to_line_column(struct span text, size_t offset, size_t *line, size_t *column)
{
    *line = *column = 1;
    for (size_t i = 0; i < offset && i < text.len; i++) {
        bool ends = text.data[i] == '\n' || (text.data[i] == '\r' && !is_crlf(text, i));
        *line += ends;
        *column = ends ? 1 : *column + ((text.data[i] & 0xc0) != 0x80);
    }
}
