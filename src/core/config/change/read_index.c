/* Single keys are found by their hash, and ranges in an interval tree. */
#include "core/config/change/read_index.h"
#include <stddef.h>

struct reader_link {
    void *reader;
    struct reader_link *next;
};

struct range_node {
    struct tree_node node; /* Must be first, because it is cast to this struct. */
    struct basis_range range;
    struct span furthest; /* the last end in this subtree */
    struct reader_link *readers;
};

static bool is_open(struct span end)
{
    return span_equal(end, SPAN("\0"));
}

static bool ends_after(struct span end, struct span key)
{
    return is_open(end) || span_compare(key, end) < 0;
}

static struct span later_end(struct span a, struct span b)
{
    return is_open(b) || !ends_after(a, b) ? b : a;
}

static int compare_range(const void *key, const struct tree_node *node)
{
    const struct basis_range *a = key, *b = &((const struct range_node *)node)->range;
    int order = span_compare(a->key, b->key);
    return order ? order : span_compare(a->range_end, b->range_end);
}

static void update_furthest(struct tree_node *node)
{
    struct range_node *r = (struct range_node *)node;
    r->furthest = r->range.range_end;
    for (size_t side = 0; side < 2; side++)
        if (node->child[side])
            r->furthest =
                later_end(r->furthest, ((const struct range_node *)node->child[side])->furthest);
}

void read_index_open(struct read_index *x, struct alloc *alloc)
{
    static const struct tree_type type = { compare_range, update_furthest };
    *x = (struct read_index){ .ranges = { .type = &type } };
    arena_open(&x->arena, alloc);
    map_open(&x->keys, alloc);
    buf_open(&x->hashes, alloc);
}

void read_index_close(struct read_index *x)
{
    arena_close(&x->arena);
    map_close(&x->keys);
    buf_close(&x->hashes);
}

/* A reader reads many keys again and again, but never while another one runs. */
static struct reader_link *prepend(struct read_index *x, struct reader_link *list, void *reader)
{
    if (list && list->reader == reader)
        return list;
    struct reader_link *link = arena_alloc(&x->arena, sizeof(*link));
    *link = (struct reader_link){ reader, list };
    return link;
}

static void add_range(struct read_index *x, struct basis_range range, void *reader)
{
    struct range_node *r = (struct range_node *)tree_find(&x->ranges, &range);
    if (!r) {
        r = ARENA_NEW(&x->arena, struct range_node);
        r->range.key = arena_copy(&x->arena, range.key);
        r->range.range_end = r->furthest = arena_copy(&x->arena, range.range_end);
        tree_insert(&x->ranges, &r->range, &r->node);
        x->n_ranges++;
    }
    r->readers = prepend(x, r->readers, reader);
}

void read_index_add(struct read_index *x, struct span key, struct span range_end, void *reader)
{
    if (range_end.len) {
        if (ends_after(range_end, key))
            add_range(x, (struct basis_range){ key, range_end }, reader);
        return;
    }
    uint32_t hash = basis_hash(key);
    struct reader_link *known = map_get(&x->keys, hash), *all = prepend(x, known, reader);
    if (!known)
        buf_u32(&x->hashes, hash);
    if (all != known)
        map_set(&x->keys, hash, all);
}

static void visit_ranges(const struct tree_node *node, struct span key,
                         void (*visit)(void *context, void *reader), void *context)
{
    for (; node; node = node->child[1]) {
        const struct range_node *r = (const struct range_node *)node;
        if (!ends_after(r->furthest, key))
            return;
        visit_ranges(node->child[0], key, visit, context);
        if (span_compare(key, r->range.key) < 0)
            return;
        if (!ends_after(r->range.range_end, key))
            continue;
        for (const struct reader_link *link = r->readers; link; link = link->next)
            visit(context, link->reader);
    }
}

void read_index_visit(const struct read_index *x, struct span key,
                      void (*visit)(void *context, void *reader), void *context)
{
    for (const struct reader_link *link = map_get(&x->keys, basis_hash(key)); link;
         link = link->next)
        visit(context, link->reader);
    visit_ranges(x->ranges.root, key, visit, context);
}

struct request_basis read_index_basis(const struct read_index *x, int64_t revision,
                                      struct arena *arena)
{
    struct basis_range *all = ARENA_ARRAY(arena, struct basis_range, x->n_ranges);
    struct tree_path path;
    size_t n = 0;
    tree_path_open(&x->ranges, &path);
    for (const struct tree_node *node; (node = tree_path_next(&path)) != NULL;) {
        struct basis_range r = ((const struct range_node *)node)->range;
        struct span *end = n ? &all[n - 1].range_end : NULL;
        if (end && (ends_after(*end, r.key) || span_equal(*end, r.key)))
            *end = later_end(*end, r.range_end);
        else
            all[n++] = r;
    }
    return (struct request_basis){ revision, buf_all(&x->hashes), all, n };
}
