/* A recursive descent parser that converts HCL to a jansson tree. */
#include "wire/hcl/hcl.h"
#include <stdio.h>
#include "base/text.h"
#include "wire/text/text.h"

struct reader {
    struct span text;
    size_t at;
    const char *why;
    json_t *places; /* receives the source offsets of names and objects; may be NULL */
    /* If not NULL, enables HCL's own string syntax; otherwise strings must follow JSON's. */
    struct arena *arena;
    /* The line that ends at this offset has an unclosed "${". Remembering that avoids searching the
     * line again for each later "${". */
    size_t unclosed_until;
};

enum { PLACE_KEY_BYTES = 300 };

static json_t *read_value(struct reader *r, int depth);
static json_t *read_body(struct reader *r, int depth);

/* Records the first error, frees the partial result, and returns NULL. */
static json_t *fail(struct reader *r, json_t *partial, const char *why)
{
    json_decref(partial);
    r->why = r->why ? r->why : why;
    return NULL;
}

static bool next_is(const struct reader *r, const char *text)
{
    return span_starts(span_from(r->text, r->at), span_text(text));
}

static bool skip_past(struct reader *r, const char *end)
{
    while (r->at < r->text.len && !next_is(r, end))
        r->at++;
    bool found = r->at < r->text.len;
    r->at += found ? strlen(end) : 0;
    return found;
}

/* Skips white space and comments, and returns the next character or -1 at the end. */
static int peek(struct reader *r)
{
    while (r->at < r->text.len) {
        if (memchr(" \t\r\n", r->text.data[r->at], 4)) {
            r->at++;
        } else if (next_is(r, "#") || next_is(r, "//")) {
            while (r->at < r->text.len && !memchr("\r\n", r->text.data[r->at], 2))
                r->at++;
        } else if (next_is(r, "/*")) {
            r->at += 2;
            if (!skip_past(r, "*/"))
                fail(r, NULL, "a comment is not closed");
        } else {
            return r->text.data[r->at];
        }
    }
    return -1;
}

static bool consume(struct reader *r, int c)
{
    bool found = peek(r) == c;
    r->at += found;
    return found;
}

static struct span read_word(struct reader *r)
{
    size_t start = r->at;
    for (; r->at < r->text.len; r->at++) {
        uint8_t c = r->text.data[r->at];
        if (((c | 32) < 'a' || (c | 32) > 'z') && !memchr("0123456789_-.", c, 13))
            break;
    }
    return span_of(r->text.data + start, r->at - start);
}

/* Parses a string, number or boolean that is written in JSON syntax. */
static json_t *read_literal(struct reader *r, struct span text, const char *why)
{
    char unused[JSONR_WHY_MAX];
    json_t *value;
    if (!text.len || jsonr_read(text, &value, unused) != ERR_OK)
        return fail(r, NULL, why);
    if (json_is_string(value) && strlen(json_string_value(value)) != json_string_length(value))
        return fail(r, value, "a string contains a NUL character");
    return value;
}

/* Reads a number or a boolean. Unlike JSON, HCL also has hexadecimal integers. */
static json_t *read_bare_value(struct reader *r)
{
    struct span word = read_word(r);
    uint64_t value;
    if (word.len < 3 || word.data[0] != '0' || (word.data[1] | 32) != 'x')
        return read_literal(r, word, "expected a value");
    if (!hex_parse_u64(span_from(word, 2), &value) || value > INT64_MAX)
        return fail(r, NULL, "expected a hexadecimal number below 2^63");
    return json_integer((json_int_t)value);
}

#define BAD_STRING "a string is not closed, is not UTF-8, or has a bad escape"

/* Writes one byte at out[n], JSON-escaped if `escapes` is set. Returns the new length. If `out` is
 * NULL, only computes the length. */
static size_t put_byte(char *out, size_t n, unsigned byte, bool escapes)
{
    char text[8] = { (char)byte };
    size_t len = 1;
    if (escapes && (byte < ' ' || byte == '"' || byte == '\\'))
        len = (size_t)snprintf(text, sizeof(text), "\\u%04x", byte);
    if (out)
        memcpy(out + n, text, len);
    return n + len;
}

/* Returns the length of the "${...}" at the current position, or 0 if there is none or it is not
 * closed on the same line. */
static size_t measure_interpolation(struct reader *r)
{
    size_t at = r->at + 1, depth = 0;
    if (r->at < r->unclosed_until || !next_is(r, "${"))
        return 0;
    for (; at < r->text.len && r->text.data[at] != '\n'; at++) {
        depth += r->text.data[at] == '{';
        if (r->text.data[at] == '}' && --depth == 0)
            return at + 1 - r->at;
    }
    r->unclosed_until = at;
    return 0;
}

/* Decodes an HCL escape that JSON does not have (\a, \v, \x, \U or octal) into `bytes`, and sets
 * *len to their number. Returns the length of the escape in `s`, or 0 if `s` does not start with
 * one. */
static size_t decode_escape(struct span s, uint8_t bytes[4], size_t *len)
{
    if (s.len < 2 || s.data[0] != '\\')
        return 0;
    uint8_t kind = s.data[1];
    uint64_t value = 0;
    *len = 1;
    if (kind == 'a' || kind == 'v') {
        bytes[0] = kind == 'a' ? '\a' : '\v';
        return 2;
    }
    size_t end = kind == 'U' ? 10 : 4, base = kind == 'U' || kind == 'x' ? 16 : 8;
    for (size_t i = base == 8 ? 1 : 2; i < end; i++) {
        int digit = i < s.len ? hex_digit_value(s.data[i]) : -1;
        if (digit < 0 || (size_t)digit >= base)
            return 0;
        value = value * base + (size_t)digit;
    }
    if (value > (kind == 'U' ? 0x10ffff : 0xff))
        return 0;
    bytes[0] = (uint8_t)value;
    if (kind == 'U')
        *len = utf8_encode((uint32_t)value, bytes);
    return *len ? end : 0;
}

/* Converts the HCL string at the current position to a JSON string in `out`, and returns its
 * length. If `out` is NULL, only computes the length. As in HCL, the text inside "${...}" is kept
 * as it is. */
static size_t convert_string(struct reader *r, char *out)
{
    size_t n = put_byte(out, 0, r->text.data[r->at++], false);
    while (r->at < r->text.len && !memchr("\"\n", r->text.data[r->at], 2)) {
        struct span rest = span_from(r->text, r->at);
        uint8_t bytes[4];
        size_t len = 0, used = decode_escape(rest, bytes, &len);
        struct span part =
            used ? span_of(bytes, len) : span_of(rest.data, measure_interpolation(r));
        bool json_escape = !used && rest.data[0] == '\\';
        if (!part.len)
            part = span_of(rest.data, json_escape && rest.len > 1 ? 2 : 1);
        for (size_t i = 0; i < part.len; i++)
            n = put_byte(out, n, part.data[i], !json_escape);
        r->at += used ? used : part.len;
    }
    return next_is(r, "\"") ? put_byte(out, n, r->text.data[r->at++], false) : n;
}

static json_t *read_full_string(struct reader *r)
{
    struct reader copy = *r;
    char *text = arena_alloc(r->arena, convert_string(&copy, NULL));
    return read_literal(r, span_of(text, convert_string(r, text)), BAD_STRING);
}

static json_t *read_string(struct reader *r)
{
    if (r->arena)
        return read_full_string(r);
    size_t start = r->at++;
    while (r->at < r->text.len && !memchr("\"\n", r->text.data[r->at], 2))
        r->at += next_is(r, "\\") && r->at + 1 < r->text.len ? 2 : 1;
    r->at += next_is(r, "\"");
    return read_literal(r, span_of(r->text.data + start, r->at - start), BAD_STRING);
}

/* Removes the indentation of a heredoc's closing marker from each line. Every line must end with a
 * newline. As in HCL, nothing is removed if any line lacks that indentation, even an empty line. */
static struct span remove_indent(struct span lines, struct span indent, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, lines.len + 1);
    size_t n = 0;
    for (size_t at = 0; at < lines.len; at++) {
        if (!at || lines.data[at - 1] == '\n') {
            if (!span_starts(span_from(lines, at), indent))
                return lines;
            at += indent.len;
        }
        out[n++] = lines.data[at];
    }
    return span_of(out, n);
}

/* Returns a copy of `lines` with each CR LF replaced by LF, as HCL requires. */
static struct span convert_line_ends(struct span lines, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, lines.len + 1);
    size_t n = 0;
    for (size_t at = 0; at < lines.len; at++)
        if (!span_starts(span_from(lines, at), SPAN("\r\n")))
            out[n++] = lines.data[at];
    return span_of(out, n);
}

static json_t *read_heredoc(struct reader *r)
{
    bool unindents = r->arena && next_is(r, "<<-");
    r->at += next_is(r, "<<-") ? 3 : 2;
    struct span mark = read_word(r);
    bool more = mark.len && skip_past(r, "\n");
    for (size_t start = r->at; more; more = skip_past(r, "\n")) {
        size_t end = r->at;
        while (next_is(r, " ") || next_is(r, "\t"))
            r->at++;
        struct span indent = span_of(r->text.data + end, r->at - end);
        if (!span_equal(read_word(r), mark))
            continue;
        struct span lines = span_of(r->text.data + start, end - start);
        if (r->arena)
            lines = convert_line_ends(lines, r->arena);
        if (unindents)
            lines = remove_indent(lines, indent, r->arena);
        return json_stringn_nocheck((const char *)lines.data, lines.len);
    }
    return fail(r, NULL, "a heredoc is not closed");
}

static json_t *read_name(struct reader *r)
{
    if (peek(r) == '"')
        return read_string(r);
    struct span word = read_word(r);
    return word.len ? json_stringn((const char *)word.data, word.len)
                    : fail(r, NULL, "expected a name, '=' or '{'");
}

static json_t *read_list(struct reader *r, int depth)
{
    json_t *list = json_array();
    while (!consume(r, ']')) {
        if (json_array_append_new(list, read_value(r, depth)) != 0 ||
            (!consume(r, ',') && peek(r) != ']'))
            return fail(r, list, "expected ',' or ']'");
    }
    return list;
}

static json_t *read_value(struct reader *r, int depth)
{
    if (depth >= HCL_DEPTH_MAX)
        return fail(r, NULL, "nested too deeply");
    if (consume(r, '['))
        return read_list(r, depth + 1);
    if (consume(r, '{'))
        return read_body(r, depth + 1);
    if (next_is(r, "<<"))
        return read_heredoc(r);
    return peek(r) == '"' ? read_string(r) : read_bare_value(r);
}

/* Reads the labels and the body that follow a block's name. */
static json_t *read_block(struct reader *r, int depth)
{
    if (peek(r) == '{' || depth >= HCL_DEPTH_MAX)
        return read_value(r, depth);
    json_t *label = read_name(r), *inner = label ? read_block(r, depth + 1) : NULL;
    json_t *block = inner ? json_pack("{so}", json_string_value(label), inner) : NULL;
    json_decref(label);
    return block;
}

static const char *place_key(const json_t *object, const char *name, char key[PLACE_KEY_BYTES])
{
    snprintf(key, PLACE_KEY_BYTES, "%p %s", (const void *)object, name);
    return key;
}

static void note_place(struct reader *r, const json_t *object, const char *name)
{
    char key[PLACE_KEY_BYTES];
    if (r->places)
        json_object_set_new_nocheck(r->places, place_key(object, name, key),
                                    json_integer((json_int_t)r->at));
}

size_t hcl_find_source_offset(const json_t *offsets, const json_t *object, const char *name)
{
    char key[PLACE_KEY_BYTES];
    return (size_t)json_integer_value(json_object_get(offsets, place_key(object, name, key)));
}

static void read_item(struct reader *r, json_t *body, const char *name, int depth)
{
    note_place(r, body, name);
    bool attribute = consume(r, '=');
    json_t *value = attribute ? read_value(r, depth) : read_block(r, depth);
    json_t *before = json_object_get(body, name);
    if (!value || (before && (attribute || !json_is_array(before))))
        fail(r, value, "a name is set twice");
    else if (before)
        json_array_append_new(before, value);
    else
        json_object_set_new(body, name, attribute ? value : json_pack("[o]", value));
}

static json_t *read_body(struct reader *r, int depth)
{
    json_t *body = json_object();
    note_place(r, body, "");
    while (!r->why && !(depth ? consume(r, '}') : peek(r) < 0)) {
        json_t *name = peek(r) < 0 ? fail(r, NULL, "expected '}'") : read_name(r);
        if (name)
            read_item(r, body, json_string_value(name), depth);
        json_decref(name);
        if (!r->why)
            consume(r, ',');
    }
    return r->why ? fail(r, body, NULL) : body;
}

json_t *hcl_parse_to_json(struct span text, char *why)
{
    return hcl_parse_with_source_offsets(text, NULL, NULL, why);
}

json_t *hcl_parse_with_source_offsets(struct span text, json_t *offsets, struct arena *arena,
                                      char *why)
{
    struct reader r = { .text = text_without_mark(text), .places = offsets, .arena = arena };
    json_t *root;
    size_t line = 1;
    snprintf(why, HCL_WHY_MAX, "too large");
    if (peek(&r) == '{')
        return jsonr_read(r.text, &root, why) == ERR_OK ? root : NULL;
    root = read_body(&r, 0);
    for (size_t i = 0; !root && i < r.at; i++)
        line += r.text.data[i] == '\n';
    if (!root)
        snprintf(why, HCL_WHY_MAX, "line %zu: %s", line, r.why);
    return root;
}
