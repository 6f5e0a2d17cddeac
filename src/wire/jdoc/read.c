/* From text to tree. */
#include "base/check.h"
#include "base/sort.h"
#include "base/vec.h"
#include "wire/jdoc/scan.h"

/* The children of a container are collected on a stack. After this many, it is cheaper to count the
 * others and parse them in place than to grow the stack and copy it. */
enum { STACKED_CHILDREN = 4096 };

struct reading {
    struct json_scan scan;
    struct jdoc_fault *fault;
    VEC(struct jdoc) open; /* children of what is not closed yet, innermost last */
    size_t values, values_max;
    size_t counted_to; /* No text is counted twice, so that nesting cannot multiply the work. */
    bool too_many;
};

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
    struct sort_entry *all = bytes <= sizeof(few) ? few : mem_alloc(r->scan.arena->alloc, bytes);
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
        mem_free(r->scan.arena->alloc, all, bytes);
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
    out->items = arena_alloc(r->scan.arena, (n + more) * size);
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
        return json_scan_fail(&r->scan, "an object has the same name twice");
    return true;
}

/* Counts the remaining children of the current container, the first of which starts at r->scan.at.
 * If the text is invalid or has too many values, the parser fails within that many children. */
static size_t count_remaining_children(struct reading *r)
{
    const uint8_t *text = r->scan.text.data;
    size_t n = 1, at = r->scan.at, left = r->values_max - r->values;
    for (size_t depth = 1; at < r->scan.text.len && depth && n <= left; at++) {
        if (text[at] == ',')
            n += depth == 1;
        else if (text[at] == '[' || text[at] == '{')
            depth++;
        else if (text[at] == ']' || text[at] == '}')
            depth--;
        else if (text[at] == '"')
            for (at++; at < r->scan.text.len && text[at] != '"'; at++)
                at += text[at] == '\\';
    }
    r->counted_to = at;
    return n;
}

static bool read_value(struct reading *r, unsigned depth, struct jdoc *out);

static bool read_child(struct reading *r, unsigned depth, struct jdoc *container)
{
    struct jdoc stacked, *child = container->items ? &container->items[container->n] : &stacked;
    *child = (struct jdoc){ 0 };
    if ((container->type == JDOC_OBJECT && !json_scan_field_name(&r->scan, &child->name)) ||
        !read_value(r, depth + 1, child))
        return false;
    if (child == &stacked)
        VEC_PUSH(&r->open, r->scan.arena->alloc, stacked);
    else
        add_child(container);
    return true;
}

static bool read_container(struct reading *r, unsigned depth, struct jdoc *out)
{
    bool object = json_scan_peek(&r->scan) == '{';
    int end = object ? '}' : ']';
    size_t base = r->open.n, counted = 0;
    out->type = object ? JDOC_OBJECT : JDOC_ARRAY;
    if (depth >= JDOC_DEPTH_MAX)
        return json_scan_fail(&r->scan, "arrays and objects stand too deep in one another");
    for (bool more = json_scan_first_child(&r->scan, end); more;
         more = json_scan_next_child(&r->scan, end)) {
        if (r->open.n - base == STACKED_CHILDREN && r->scan.at >= r->counted_to) {
            counted = count_remaining_children(r);
            move_children(r, base, counted, out);
        }
        CHECK(out->n < STACKED_CHILDREN + counted);
        if (!read_child(r, depth, out))
            return false;
    }
    return !r->scan.why && close_container(r, base, out);
}

static bool read_value(struct reading *r, unsigned depth, struct jdoc *out)
{
    int c = json_scan_peek(&r->scan);
    if (++r->values > r->values_max) {
        r->too_many = true;
        return false;
    }
    if (c == '{' || c == '[')
        return read_container(r, depth, out);
    return json_scan_scalar(&r->scan, out);
}

static enum err read_all(struct span text, size_t values_max, struct arena *arena,
                         struct jdoc **out, struct jdoc_fault *fault)
{
    struct reading r = { .scan = { .text = text, .arena = arena },
                         .fault = fault,
                         .values_max = values_max };
    struct jdoc *root = ARENA_NEW(arena, struct jdoc);
    *fault = (struct jdoc_fault){ .why = "" };
    if (!json_scan_begin(&r.scan)) {
        fault->why = r.scan.why;
        return ERR_BODY_NOT_JSON;
    }
    bool ok = read_value(&r, 0, root);
    VEC_CLOSE(&r.open, arena->alloc);
    if (ok) {
        adopt(root);
        ok = json_scan_expect_end_of_input(&r.scan);
    }
    if (r.scan.why) {
        fault->why = r.scan.why;
        fault->place = r.scan.at;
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
