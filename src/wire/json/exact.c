/* Parses and writes JSON without changing the text of numbers. jansson would turn 1.50 into 1.5,
 * and reject integers beyond 64 bits.
 *
 * Such a number is therefore held in memory as a string that starts with a marker character, and is
 * written as the original number again. A real string that starts with the marker is escaped with a
 * second marker. */
#include <string.h>
#include "base/check.h"
#include "wire/json/json_int.h"

enum { MARK = 1, DIGITS_SAFE = 18 };
static const char mark[] = "\\u0001"; /* the marker character as a JSON escape */

/* Returns the length of the number token at the start of s, or 0 if there is none. */
static size_t number_at(struct span s)
{
    size_t n = 0;
    if (!s.len || !memchr("-0123456789", s.data[0], 11))
        return 0;
    while (n < s.len && memchr("+-.0123456789eE", s.data[n], 15))
        n++;
    return n;
}

static size_t skip_digits(struct span s, size_t i)
{
    while (i < s.len && s.data[i] >= '0' && s.data[i] <= '9')
        i++;
    return i;
}

/* True if `s` is a valid JSON number (RFC 8259, section 6). To preserve a number's text, we wrap it
 * in a string before jansson parses it. An invalid number must not be wrapped, or jansson would
 * accept it. */
static bool is_number(struct span s)
{
    if (!s.len)
        return false;
    size_t from = s.data[0] == '-', i = skip_digits(s, from);
    bool good = i > from && (s.data[from] != '0' || i == from + 1);
    if (i < s.len && s.data[i] == '.') {
        from = i + 1;
        i = skip_digits(s, from);
        good = good && i > from;
    }
    if (i < s.len && (s.data[i] | 0x20) == 'e') {
        from = i + 1;
        from += from < s.len && (s.data[from] == '+' || s.data[from] == '-');
        i = skip_digits(s, from);
        good = good && i > from;
    }
    return good && i == s.len;
}

/* True if the number can be passed to jansson as it is, instead of being wrapped in a string. That
 * is so in two cases: jansson preserves the number's exact text, or the number is invalid and we
 * want jansson to reject it. */
static bool is_plain(struct span number)
{
    size_t negative = number.data[0] == '-';
    bool is_integer = skip_digits(number, negative) == number.len && number.len <= DIGITS_SAFE;
    return (is_integer && !span_is(number, "-0")) || !is_number(number);
}

/* Returns the length of the string at the start of s, including both quotes. */
static size_t string_at(struct span s)
{
    size_t n = 1;
    while (n < s.len && s.data[n] != '"')
        n += s.data[n] == '\\' ? 2 : 1;
    return n < s.len ? n + 1 : s.len;
}

static void put_marked(struct buf *out, struct span behind)
{
    buf_u8(out, '"');
    buf_text(out, mark);
    buf_span(out, behind);
}

static void mark_numbers(struct span json, struct buf *out)
{
    while (json.len) {
        bool string = json.data[0] == '"';
        size_t n = string ? string_at(json) : number_at(json);
        struct span one = span_of(json.data, n ? n : 1);
        if (string && span_starts(span_from(one, 1), span_text(mark))) {
            put_marked(out, span_from(one, 1));
        } else if (!string && n && !is_plain(one)) {
            put_marked(out, one);
            buf_u8(out, '"');
        } else {
            buf_span(out, one);
        }
        json = span_from(json, one.len);
    }
}

static void wipe(struct buf *b)
{
    if (b->cap)
        mem_wipe(b->data, b->cap); /* it may contain a secret */
    buf_close(b);
}

static enum err read_marked(struct span text, const struct json_read_limits *limits, json_t **out,
                            char *why)
{
    struct buf marked;
    buf_open(&marked, json_allocator());
    mark_numbers(text, &marked);
    enum err e = json_parse_with_limits(buf_all(&marked), limits, out, why);
    wipe(&marked);
    return e;
}

enum err jsonr_read_lossless(struct span text, json_t **out, char *why)
{
    return read_marked(text, &json_read_limits, out, why);
}

enum err jsonr_read_with_duplicates(struct span text, json_t **out, char *why)
{
    const struct json_read_limits limits = { JSONR_FILE_BYTES_MAX, JSONR_FILE_VALUES_MAX, true };
    return read_marked(text, &limits, out, why);
}

enum err jsonr_parse_file_contents(struct span text, bool exact, json_t **out, char *why)
{
    const struct json_read_limits limits = { JSONR_FILE_BYTES_MAX, JSONR_FILE_VALUES_MAX, false };
    return exact ? read_marked(text, &limits, out, why)
                 : json_parse_with_limits(text, &limits, out, why);
}

static void unmark(struct span json, struct buf *out)
{
    while (json.len) {
        struct span one = span_of(json.data, json.data[0] == '"' ? string_at(json) : 1);
        struct span inner = span_from(one, 1);
        bool marked = one.len > 1 && span_starts(inner, span_text(mark));
        if (marked)
            inner = span_from(inner, sizeof(mark) - 1);
        if (marked && span_starts(inner, span_text(mark))) {
            buf_u8(out, '"');
            buf_span(out, inner);
        } else if (marked && is_number(span_of(inner.data, inner.len - 1))) {
            buf_put(out, inner.data, inner.len - 1);
        } else {
            buf_span(out, one);
        }
        json = span_from(json, one.len);
    }
}

void jsonr_write_lossless(const json_t *value, struct buf *out)
{
    struct buf marked;
    buf_open(&marked, json_allocator());
    jsonr_write(value, &marked);
    unmark(buf_all(&marked), out);
    wipe(&marked);
}

json_t *jsonr_new_string(struct span s)
{
    struct buf b;
    buf_open(&b, json_allocator());
    if (s.len && s.data[0] == MARK)
        buf_u8(&b, MARK);
    buf_span(&b, s);
    json_t *out = json_stringn(b.len ? (const char *)b.data : "", b.len);
    wipe(&b);
    return out;
}

void jsonr_append_as_plain_string_or_json(const json_t *value, struct buf *out)
{
    const char *text = json_string_value(value);
    if (!text) {
        jsonr_write_lossless(value, out);
        return;
    }
    size_t marks = text[0] == MARK;
    buf_put(out, text + marks, json_string_length(value) - marks);
}
