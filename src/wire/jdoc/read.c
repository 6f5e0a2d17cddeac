/* From text to tree. */
#include "base/check.h"
#include "base/text.h"
#include "base/vec.h"
#include "wire/jdoc/jdoc.h"
#include "wire/protobuf/protobuf.h"

struct reading {
    struct span text;
    size_t at;
    struct arena *arena;
    struct jdoc_fault *fault;
    VEC(struct jdoc) open; /* children of what is not closed yet, innermost last */
    size_t values, values_max;
    bool too_many;
};

static bool bad(struct reading *r, const char *why)
{
    r->fault->why = why;
    r->fault->place = r->at;
    return false;
}

static int peek(const struct reading *r)
{
    return r->at < r->text.len ? r->text.data[r->at] : -1;
}

static void skip_space(struct reading *r)
{
    for (int c = peek(r); c == ' ' || c == '\t' || c == '\n' || c == '\r'; c = peek(r))
        r->at++;
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

/* ---- strings ---- */

static bool read_hex(struct reading *r, uint32_t *out)
{
    *out = 0;
    for (int i = 0; i < 4; i++, r->at++) {
        int digit = hex_digit_value(peek(r));
        if (digit < 0)
            return bad(r, "\\u wants four hexadecimal digits");
        *out = *out * 16 + (uint32_t)digit;
    }
    return true;
}

static bool read_unicode(struct reading *r, uint8_t **out)
{
    uint32_t c, low;
    if (!read_hex(r, &c))
        return false;
    if (c >= 0xdc00 && c < 0xe000)
        return bad(r, "a low surrogate stands alone");
    if (c >= 0xd800 && c < 0xdc00) {
        if (peek(r) != '\\' || r->at + 1 >= r->text.len || r->text.data[r->at + 1] != 'u')
            return bad(r, "a high surrogate stands alone");
        r->at += 2;
        if (!read_hex(r, &low))
            return false;
        if (low < 0xdc00 || low >= 0xe000)
            return bad(r, "a high surrogate stands alone");
        c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
    }
    *out += utf8_encode(c, *out);
    return true;
}

static bool read_escape(struct reading *r, uint8_t **out)
{
    static const char names[] = "\"\\/bfnrt", bytes[] = "\"\\/\b\f\n\r\t";
    int c = peek(r);
    const char *found = c > 0 ? strchr(names, c) : NULL;
    if (c == 'u') {
        r->at++;
        return read_unicode(r, out);
    }
    if (!found)
        return bad(r, "there is no such escape");
    *(*out)++ = (uint8_t)bytes[found - names];
    r->at++;
    return true;
}

static bool read_string(struct reading *r, struct span *out)
{
    size_t start = ++r->at, end = start;
    bool escapes = false;
    for (; end < r->text.len && r->text.data[end] != '"'; end++) {
        if (r->text.data[end] < 0x20) {
            r->at = end;
            return bad(r, "a control character in a string");
        }
        if (r->text.data[end] == '\\') {
            escapes = true;
            end++;
        }
    }
    if (end >= r->text.len)
        return bad(r, "a string does not end");
    if (!escapes) {
        *out = span_of(r->text.data + start, end - start);
        r->at = end + 1;
        return true;
    }
    uint8_t *bytes = arena_alloc(r->arena, end - start), *to = bytes;
    while (r->at < end) {
        uint8_t c = r->text.data[r->at++];
        if (c != '\\')
            *to++ = c;
        else if (!read_escape(r, &to))
            return false;
    }
    *out = span_of(bytes, (size_t)(to - bytes));
    r->at = end + 1;
    return true;
}

/* ---- numbers ---- */

static void skip_digits(struct reading *r)
{
    while (is_digit(peek(r)))
        r->at++;
}

static bool read_exponent(struct reading *r)
{
    int64_t e = 0;
    r->at++;
    if (peek(r) == '+' || peek(r) == '-')
        r->at++;
    if (!is_digit(peek(r)))
        return bad(r, "an exponent without digits");
    for (; is_digit(peek(r)); r->at++) {
        e = e * 10 + (peek(r) - '0');
        if (e > JDOC_EXPONENT_MAX)
            return bad(r, "an exponent beyond a thousand million");
    }
    return true;
}

static bool read_number(struct reading *r, struct jdoc *out)
{
    size_t start = r->at;
    if (peek(r) == '-')
        r->at++;
    if (!is_digit(peek(r)))
        return bad(r, "a value was expected");
    if (peek(r) == '0') {
        r->at++;
        if (is_digit(peek(r)))
            return bad(r, "a number may not begin with 0");
    }
    skip_digits(r);
    if (peek(r) == '.') {
        r->at++;
        if (!is_digit(peek(r)))
            return bad(r, "a digit was expected behind the point");
        skip_digits(r);
    }
    if ((peek(r) | 0x20) == 'e' && !read_exponent(r))
        return false;
    out->type = JDOC_NUMBER;
    out->text = span_of(r->text.data + start, r->at - start);
    return true;
}

/* ---- arrays and objects ---- */

/* Merge sort from the bottom up. False: a name comes twice. */
static bool sort_names(struct reading *r, struct jdoc *object)
{
    size_t n = object->n;
    uint32_t *index = (uint32_t *)(object->items + n), *from = index, *to = NULL;
    const struct jdoc *items = object->items;
    bool sorted = true;
    for (size_t i = 0; i < n; i++) {
        from[i] = (uint32_t)i;
        sorted = sorted && (i == 0 || span_compare(items[i - 1].name, items[i].name) < 0);
    }
    if (sorted)
        return true;
    to = ARENA_ARRAY(r->arena, uint32_t, n);
    for (size_t width = 1; width < n; width *= 2) {
        for (size_t low = 0; low < n; low += 2 * width) {
            size_t mid = low + width < n ? low + width : n;
            size_t high = mid + width < n ? mid + width : n;
            size_t a = low, b = mid;
            for (size_t k = low; k < high; k++) {
                bool left = a < mid && (b >= high || span_compare(items[from[a]].name,
                                                                  items[from[b]].name) <= 0);
                to[k] = left ? from[a++] : from[b++];
            }
        }
        uint32_t *other = from;
        from = to;
        to = other;
    }
    if (from != index)
        memcpy(index, from, n * sizeof(*index));
    for (size_t i = 1; i < n; i++)
        if (span_equal(items[from[i - 1]].name, items[from[i]].name)) {
            r->fault->name = items[from[i]].name;
            return false;
        }
    return true;
}

static void adopt(struct jdoc *parent)
{
    for (uint32_t i = 0; i < parent->n; i++)
        parent->items[i].parent = parent;
}

/* Moves the open children from base on into the arena, with index_bytes of room behind them. If
 * they are many and take most of the stack, the arena takes over the stack's memory, and the other
 * open children are copied instead. */
static struct jdoc *take_children(struct reading *r, size_t base, size_t index_bytes)
{
    enum { MANY = 20000 };
    const size_t n = r->open.n - base, size = sizeof(struct jdoc);
    struct jdoc *stack = r->open.items;
    r->open.n = base;
    if (n < MANY || n < base) {
        struct jdoc *items = arena_alloc(r->arena, n * size + index_bytes);
        return n ? memcpy(items, stack + base, n * size) : items;
    }
    struct buf b = { .data = (uint8_t *)stack,
                     .len = (base + n) * size,
                     .cap = r->open.cap * size,
                     .alloc = r->arena->alloc };
    r->open.items = base ? memcpy(mem_alloc(b.alloc, base * size), stack, base * size) : NULL;
    r->open.cap = base;
    buf_room(&b, index_bytes);
    b.len += index_bytes;
    return (struct jdoc *)(uintptr_t)arena_take(r->arena, &b).data + base;
}

/* The open children from base on are out's; they move to where they stay. */
static bool close_container(struct reading *r, size_t base, struct jdoc *out)
{
    size_t n = r->open.n - base;
    out->n = (uint32_t)n;
    size_t index_bytes = out->type == JDOC_OBJECT ? n * sizeof(uint32_t) : 0;
    out->items = take_children(r, base, index_bytes);
    out->zero = 0;
    for (size_t i = 0; i < n; i++) {
        struct jdoc *child = &out->items[i];
        child->place = (uint32_t)i;
        if (child->type >= JDOC_ARRAY)
            adopt(child);
    }
    if (out->type == JDOC_OBJECT && !sort_names(r, out))
        return bad(r, "an object has the same name twice");
    return true;
}

static bool read_value(struct reading *r, unsigned depth, struct jdoc *out);

static bool read_name(struct reading *r, struct span *name)
{
    if (peek(r) != '"')
        return bad(r, "a name in quotes was expected");
    if (!read_string(r, name))
        return false;
    skip_space(r);
    if (peek(r) != ':')
        return bad(r, "a colon was expected");
    r->at++;
    skip_space(r);
    return true;
}

static bool read_container(struct reading *r, unsigned depth, struct jdoc *out)
{
    bool object = peek(r) == '{';
    int end = object ? '}' : ']';
    size_t base = r->open.n;
    out->type = object ? JDOC_OBJECT : JDOC_ARRAY;
    if (depth >= JDOC_DEPTH_MAX)
        return bad(r, "arrays and objects stand too deep in one another");
    r->at++;
    skip_space(r);
    if (peek(r) == end) {
        r->at++;
        return close_container(r, base, out);
    }
    for (;;) {
        struct jdoc child = { 0 };
        if ((object && !read_name(r, &child.name)) || !read_value(r, depth + 1, &child))
            return false;
        VEC_PUSH(&r->open, r->arena->alloc, child);
        skip_space(r);
        int c = peek(r);
        if (c != ',' && c != end)
            return bad(r, object ? "a comma or } was expected" : "a comma or ] was expected");
        r->at++;
        if (c == end)
            return close_container(r, base, out);
        skip_space(r);
    }
}

static bool read_word(struct reading *r, const char *word)
{
    struct span w = span_text(word);
    if (!span_starts(span_from(r->text, r->at), w))
        return bad(r, "a value was expected");
    r->at += w.len;
    return true;
}

static bool read_value(struct reading *r, unsigned depth, struct jdoc *out)
{
    int c = peek(r);
    if (++r->values > r->values_max) {
        r->too_many = true;
        return false;
    }
    if (c == '{' || c == '[')
        return read_container(r, depth, out);
    if (c == '"') {
        out->type = JDOC_STRING;
        return read_string(r, &out->text);
    }
    if (c == 'n')
        return read_word(r, "null");
    if (c == 't' || c == 'f') {
        out->type = JDOC_BOOL;
        out->truth = c == 't';
        return read_word(r, out->truth ? "true" : "false");
    }
    return read_number(r, out);
}

static enum err read_all(struct span text, size_t values_max, struct arena *arena,
                         struct jdoc **out, struct jdoc_fault *fault)
{
    struct reading r = { .text = text, .arena = arena, .fault = fault, .values_max = values_max };
    struct jdoc *root = ARENA_NEW(arena, struct jdoc);
    *fault = (struct jdoc_fault){ .why = "" };
    if (!utf8_valid(text)) {
        fault->why = "it is not UTF-8";
        return ERR_BODY_NOT_JSON;
    }
    skip_space(&r);
    bool ok = read_value(&r, 0, root);
    VEC_CLOSE(&r.open, arena->alloc);
    if (ok) {
        if (root->type >= JDOC_ARRAY)
            adopt(root);
        skip_space(&r);
        ok = r.at == text.len || bad(&r, "something stands behind the value");
    }
    *out = root;
    if (r.too_many)
        fault->why = "it has too many values";
    return ok ? ERR_OK : r.too_many ? ERR_BODY_TOO_LARGE : ERR_BODY_NOT_JSON;
}

enum err jdoc_read(struct span text, struct arena *arena, struct jdoc **out,
                   struct jdoc_fault *fault)
{
    *fault = (struct jdoc_fault){ .why = "it is too large" };
    if (text.len > JDOC_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    return read_all(text, JDOC_VALUES_MAX, arena, out, fault);
}

enum err jdoc_read_large(struct span text, struct arena *arena, struct jdoc **out,
                         struct jdoc_fault *fault)
{
    *fault = (struct jdoc_fault){ .why = "it is too large" };
    if (text.len > JDOC_LARGE_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    return read_all(text, JDOC_LARGE_VALUES_MAX, arena, out, fault);
}
