/* From text to tree. */
#include "base/check.h"
#include "base/sort.h"
#include "base/text.h"
#include "base/vec.h"
#include "wire/jdoc/jdoc.h"
#include "wire/protobuf/protobuf.h"

/* The children of a container are collected on a stack. After this many, it is cheaper to count the
 * others and parse them in place than to grow the stack and copy it. */
enum { STACKED_CHILDREN = 4096 };

struct reading {
    struct span text;
    size_t at;
    struct arena *arena;
    struct jdoc_fault *fault;
    VEC(struct jdoc) open; /* children of what is not closed yet, innermost last */
    size_t values, values_max;
    size_t counted_to; /* No text is counted twice, so that nesting cannot multiply the work. */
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

static inline void skip_space(struct reading *r)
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

bool jdoc_decode_string(struct span json, struct arena *arena, struct span *out)
{
    struct jdoc_fault fault;
    struct reading r = { .text = json, .arena = arena, .fault = &fault };
    return peek(&r) == '"' && read_string(&r, out) && r.at == json.len;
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

static int compare_names(const void *a, const void *b)
{
    return span_compare(((const struct jdoc *)a)->name, ((const struct jdoc *)b)->name);
}

static size_t common_name_prefix(const struct jdoc *items, size_t n)
{
    size_t common = items[0].name.len;
    for (size_t i = 1; i < n && common; i++) {
        size_t k = 0;
        while (k < common && k < items[i].name.len &&
               items[i].name.data[k] == items[0].name.data[k])
            k++;
        common = k;
    }
    return common;
}

/* Builds an object's index. Returns false if a name occurs twice. It is not inlined, so that its
 * array stays out of the stack frames of the recursive parser. */
__attribute__((noinline)) static bool sort_names(struct reading *r, struct jdoc *object)
{
    size_t n = object->n;
    uint32_t *index = (uint32_t *)(object->items + n);
    const struct jdoc *items = object->items;
    bool sorted = true, unique = true;
    for (size_t i = 0; i < n; i++) {
        index[i] = (uint32_t)i;
        sorted = sorted && (i == 0 || span_compare(items[i - 1].name, items[i].name) < 0);
    }
    if (sorted)
        return true;
    struct sort_entry few[96];
    size_t bytes = (n + n / 2) * sizeof(*few), common = common_name_prefix(items, n);
    struct sort_entry *all = bytes <= sizeof(few) ? few : mem_alloc(r->arena->alloc, bytes);
    for (size_t i = 0; i < n; i++)
        all[i] =
            (struct sort_entry){ sort_rank_of_bytes(span_from(items[i].name, common)), &items[i] };
    sort_by_rank(all, n, compare_names, all + n);
    for (size_t i = 0; i < n && unique; i++) {
        const struct jdoc *field = all[i].item;
        index[i] = (uint32_t)(field - items);
        unique = !i || all[i - 1].rank != all[i].rank || compare_names(all[i - 1].item, field) != 0;
        if (!unique)
            r->fault->name = field->name;
    }
    if (all != few)
        mem_free(r->arena->alloc, all, bytes);
    return unique;
}

static void adopt(struct jdoc *parent)
{
    for (uint32_t i = 0; i < parent->n; i++)
        parent->items[i].parent = parent;
}

/* Completes a child that is at its final address, and adds it to the container. */
static void add_child(struct jdoc *container)
{
    struct jdoc *child = &container->items[container->n];
    child->place = container->n++;
    adopt(child);
}

/* Moves the open children from `base` on into the arena, with space for `more` children and for an
 * object's index. */
static void move_children(struct reading *r, size_t base, size_t more, struct jdoc *out)
{
    size_t n = r->open.n - base;
    size_t size = sizeof(struct jdoc) + (out->type == JDOC_OBJECT ? sizeof(uint32_t) : 0);
    out->items = arena_alloc(r->arena, (n + more) * size);
    if (n)
        memcpy(out->items, r->open.items + base, n * sizeof(struct jdoc));
    while (out->n < n)
        add_child(out);
    r->open.n = base;
}

static bool close_container(struct reading *r, size_t base, struct jdoc *out)
{
    if (!out->items)
        move_children(r, base, 0, out);
    if (out->type == JDOC_OBJECT && !sort_names(r, out))
        return bad(r, "an object has the same name twice");
    return true;
}

/* Counts the remaining children of the current container, the first of which starts at r->at. If
 * the text is invalid or has too many values, the parser fails within that many children. */
static size_t count_remaining_children(struct reading *r)
{
    const uint8_t *text = r->text.data;
    size_t n = 1, at = r->at, left = r->values_max - r->values;
    for (size_t depth = 1; at < r->text.len && depth && n <= left; at++) {
        if (text[at] == ',')
            n += depth == 1;
        else if (text[at] == '[' || text[at] == '{')
            depth++;
        else if (text[at] == ']' || text[at] == '}')
            depth--;
        else if (text[at] == '"')
            for (at++; at < r->text.len && text[at] != '"'; at++)
                at += text[at] == '\\';
    }
    r->counted_to = at;
    return n;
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

static bool read_child(struct reading *r, unsigned depth, struct jdoc *container)
{
    struct jdoc stacked, *child = container->items ? &container->items[container->n] : &stacked;
    *child = (struct jdoc){ 0 };
    if ((container->type == JDOC_OBJECT && !read_name(r, &child->name)) ||
        !read_value(r, depth + 1, child))
        return false;
    if (child == &stacked)
        VEC_PUSH(&r->open, r->arena->alloc, stacked);
    else
        add_child(container);
    return true;
}

static bool read_container(struct reading *r, unsigned depth, struct jdoc *out)
{
    bool object = peek(r) == '{';
    int end = object ? '}' : ']';
    size_t base = r->open.n, counted = 0;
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
        if (r->open.n - base == STACKED_CHILDREN && r->at >= r->counted_to) {
            counted = count_remaining_children(r);
            move_children(r, base, counted, out);
        }
        CHECK(out->n < STACKED_CHILDREN + counted);
        if (!read_child(r, depth, out))
            return false;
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
