/* Reads the tokens of a JSON text. */
#include "wire/jdoc/scan.h"
#include "base/text.h"

static inline void skip_space(struct json_scan *s)
{
    for (int c = json_scan_peek(s); c == ' ' || c == '\t' || c == '\n' || c == '\r';
         c = json_scan_peek(s))
        s->at++;
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

/* ---- strings ---- */

static bool read_hex(struct json_scan *s, uint32_t *out)
{
    *out = 0;
    for (int i = 0; i < 4; i++, s->at++) {
        int digit = hex_digit_value(json_scan_peek(s));
        if (digit < 0)
            return json_scan_fail(s, "\\u requires four hexadecimal digits");
        *out = *out * 16 + (uint32_t)digit;
    }
    return true;
}

static bool read_unicode(struct json_scan *s, uint8_t **out)
{
    uint32_t c, low;
    if (!read_hex(s, &c))
        return false;
    if (c >= 0xdc00 && c < 0xe000)
        return json_scan_fail(s, "an unpaired low surrogate");
    if (c >= 0xd800 && c < 0xdc00) {
        if (json_scan_peek(s) != '\\' || s->at + 1 >= s->text.len || s->text.data[s->at + 1] != 'u')
            return json_scan_fail(s, "an unpaired high surrogate");
        s->at += 2;
        if (!read_hex(s, &low))
            return false;
        if (low < 0xdc00 || low >= 0xe000)
            return json_scan_fail(s, "an unpaired high surrogate");
        c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
    }
    *out += utf8_encode(c, *out);
    return true;
}

static bool read_escape(struct json_scan *s, uint8_t **out)
{
    static const char names[] = "\"\\/bfnrt", bytes[] = "\"\\/\b\f\n\r\t";
    int c = json_scan_peek(s);
    const char *found = c > 0 ? strchr(names, c) : NULL;
    if (c == 'u') {
        s->at++;
        return read_unicode(s, out);
    }
    if (!found)
        return json_scan_fail(s, "an invalid escape sequence");
    *(*out)++ = (uint8_t)bytes[found - names];
    s->at++;
    return true;
}

static bool read_string(struct json_scan *s, struct span *out)
{
    size_t start = ++s->at, end = start;
    bool escapes = false;
    for (; end < s->text.len && s->text.data[end] != '"'; end++) {
        if (s->text.data[end] < 0x20) {
            s->at = end;
            return json_scan_fail(s, "a control character in a string");
        }
        if (s->text.data[end] == '\\') {
            escapes = true;
            end++;
        }
    }
    if (end >= s->text.len)
        return json_scan_fail(s, "an unterminated string");
    if (!escapes) {
        *out = span_of(s->text.data + start, end - start);
        s->at = end + 1;
        return true;
    }
    uint8_t *bytes = arena_alloc(s->arena, end - start), *to = bytes;
    while (s->at < end) {
        uint8_t c = s->text.data[s->at++];
        if (c != '\\')
            *to++ = c;
        else if (!read_escape(s, &to))
            return false;
    }
    *out = span_of(bytes, (size_t)(to - bytes));
    s->at = end + 1;
    return true;
}

bool jdoc_decode_string(struct span json, struct arena *arena, struct span *out)
{
    struct json_scan s = { .text = json, .arena = arena };
    return json_scan_peek(&s) == '"' && read_string(&s, out) && s.at == json.len;
}

/* ---- numbers ---- */

static void skip_digits(struct json_scan *s)
{
    while (is_digit(json_scan_peek(s)))
        s->at++;
}

static bool read_exponent(struct json_scan *s)
{
    int64_t e = 0;
    s->at++;
    if (json_scan_peek(s) == '+' || json_scan_peek(s) == '-')
        s->at++;
    if (!is_digit(json_scan_peek(s)))
        return json_scan_fail(s, "an exponent without digits");
    if (s->any_exponent)
        skip_digits(s);
    for (; is_digit(json_scan_peek(s)); s->at++) {
        e = e * 10 + (json_scan_peek(s) - '0');
        if (e > JDOC_EXPONENT_MAX)
            return json_scan_fail(s, "an exponent beyond a thousand million");
    }
    return true;
}

static bool read_number(struct json_scan *s, struct jdoc *out)
{
    size_t start = s->at;
    if (json_scan_peek(s) == '-')
        s->at++;
    if (!is_digit(json_scan_peek(s)))
        return json_scan_fail(s, "a value was expected");
    if (json_scan_peek(s) == '0') {
        s->at++;
        if (is_digit(json_scan_peek(s)))
            return json_scan_fail(s, "a number may not begin with 0");
    }
    skip_digits(s);
    if (json_scan_peek(s) == '.') {
        s->at++;
        if (!is_digit(json_scan_peek(s)))
            return json_scan_fail(s, "a digit was expected after the decimal point");
        skip_digits(s);
    }
    if ((json_scan_peek(s) | 0x20) == 'e' && !read_exponent(s))
        return false;
    out->type = JDOC_NUMBER;
    out->text = span_of(s->text.data + start, s->at - start);
    return true;
}

/* ---- values and punctuation ---- */

static bool read_word(struct json_scan *s, const char *word)
{
    struct span w = span_text(word);
    if (!span_starts(span_from(s->text, s->at), w))
        return json_scan_fail(s, "a value was expected");
    s->at += w.len;
    return true;
}

bool json_scan_scalar(struct json_scan *s, struct jdoc *out)
{
    int c = json_scan_peek(s);
    if (c == '"') {
        out->type = JDOC_STRING;
        return read_string(s, &out->text);
    }
    if (c == 'n')
        return read_word(s, "null");
    if (c == 't' || c == 'f') {
        out->type = JDOC_BOOL;
        out->truth = c == 't';
        return read_word(s, out->truth ? "true" : "false");
    }
    return read_number(s, out);
}

bool json_scan_field_name(struct json_scan *s, struct span *name)
{
    if (json_scan_peek(s) != '"')
        return json_scan_fail(s, "a name in quotes was expected");
    if (!read_string(s, name))
        return false;
    skip_space(s);
    if (json_scan_peek(s) != ':')
        return json_scan_fail(s, "a colon was expected");
    s->at++;
    skip_space(s);
    return true;
}

bool json_scan_first_child(struct json_scan *s, int end)
{
    s->at++;
    skip_space(s);
    bool is_empty = json_scan_peek(s) == end;
    s->at += is_empty;
    return !is_empty;
}

bool json_scan_next_child(struct json_scan *s, int end)
{
    skip_space(s);
    int c = json_scan_peek(s);
    if (c != ',' && c != end)
        return json_scan_fail(s, end == '}' ? "a comma or } was expected"
                                            : "a comma or ] was expected");
    s->at++;
    if (c == end)
        return false;
    skip_space(s);
    return true;
}

bool json_scan_begin(struct json_scan *s)
{
    if (!utf8_valid(s->text))
        return json_scan_fail(s, "it is not UTF-8");
    skip_space(s);
    return true;
}

bool json_scan_expect_end_of_input(struct json_scan *s)
{
    skip_space(s);
    return s->at == s->text.len || json_scan_fail(s, "unexpected text after the value");
}
