#include "core/raft/entries.h"
#include "base/check.h"

enum { CHUNK_BYTES = 64 << 10, ITEMS_KEEP = 1 << 16 };
/* A long log is loaded into large chunks. These go back to the system as their entries are dropped;
 * small ones would stay in the heap. */
enum { LONG_LOG_BYTES = 1 << 20, LARGE_CHUNK_BYTES = 16 << 20 };

struct entry_chunk {
    struct entry_chunk *next;
    struct alloc *alloc;
    uint64_t index_last; /* of the entries in it */
    size_t size, used;
    uint8_t data[];
};

static struct entry_chunk *chunk_new(struct alloc *alloc, size_t size, uint64_t index_last)
{
    struct entry_chunk *c = mem_alloc(alloc, sizeof(*c) + size);
    *c = (struct entry_chunk){ .alloc = alloc, .size = size, .index_last = index_last };
    return c;
}

/* Returns the next one. */
static struct entry_chunk *chunk_free(struct entry_chunk *c)
{
    struct entry_chunk *next = c->next;
    mem_free(c->alloc, c, sizeof(*c) + c->size);
    return next;
}

static bool chunk_has_room(const struct entry_chunk *c, size_t bytes)
{
    return c && c->size - c->used >= bytes;
}

static struct span chunk_copy(struct entry_chunk *c, uint64_t index, struct span data)
{
    uint8_t *copy = c->data + c->used;
    if (data.len)
        memcpy(copy, data.data, data.len);
    c->used += data.len;
    c->index_last = index;
    return span_of(copy, data.len);
}

/* The entries from index on are gone. */
static void cut_chunks(struct entries *e, uint64_t index)
{
    for (struct entry_chunk *c = e->first; c; c = c->next)
        if (c->index_last >= index)
            c->index_last = index - 1;
}

struct span raft_loaded_copy(struct raft_loaded *l, uint64_t index, struct span data)
{
    if (!chunk_has_room(l->last, data.len)) {
        size_t size = l->bytes + data.len < LONG_LOG_BYTES ? CHUNK_BYTES : LARGE_CHUNK_BYTES;
        struct entry_chunk *c = chunk_new(l->alloc, data.len > size ? data.len : size, index);
        *(l->last ? &l->last->next : &l->first) = c;
        l->last = c;
    }
    l->bytes += data.len;
    return chunk_copy(l->last, index, data);
}

void raft_loaded_close(struct raft_loaded *l)
{
    while (l->first)
        l->first = chunk_free(l->first);
    *l = (struct raft_loaded){ .alloc = l->alloc };
}

void entries_open(struct entries *e, struct alloc *alloc, uint64_t base_index, uint64_t base_term)
{
    *e = (struct entries){ .alloc = alloc, .base_index = base_index, .base_term = base_term };
}

static void free_first(struct entries *e)
{
    e->first = chunk_free(e->first);
    if (!e->first)
        e->last = NULL;
}

void entries_close(struct entries *e)
{
    while (e->first)
        free_first(e);
    mem_free(e->alloc, e->items, e->cap * sizeof(*e->items));
    *e = (struct entries){ .alloc = e->alloc };
}

static void reserve_items(struct entries *e, size_t n)
{
    if (e->head + e->n + n <= e->cap)
        return;
    /* Moving at least as much room free as there are entries to move costs O(1) an entry. */
    if (e->head >= e->n && e->n + n <= e->cap) {
        memmove(e->items, e->items + e->head, e->n * sizeof(*e->items));
        e->head = 0;
        return;
    }
    size_t cap = e->cap ? e->cap : 64;
    while (cap < e->head + e->n + n)
        cap *= 2;
    e->items = mem_resize(e->alloc, e->items, e->cap * sizeof(*e->items), cap * sizeof(*e->items));
    e->cap = cap;
}

static void reserve_bytes(struct entries *e, size_t bytes)
{
    if (chunk_has_room(e->last, bytes))
        return;
    size_t size = bytes > CHUNK_BYTES ? bytes : CHUNK_BYTES;
    struct entry_chunk *c = chunk_new(e->alloc, size, entries_last(e));
    if (e->last)
        e->last->next = c;
    else
        e->first = c;
    e->last = c;
}

void entries_reserve(struct entries *e, size_t n, size_t bytes)
{
    reserve_items(e, n);
    reserve_bytes(e, bytes);
}

const struct raft_entry *entries_add(struct entries *e, uint64_t term, enum raft_entry_type type,
                                     struct span data)
{
    uint64_t index = entries_last(e) + 1;
    CHECK(term >= entries_term(e, index - 1));
    entries_reserve(e, 1, data.len);
    e->bytes += data.len;
    struct raft_entry *x = &e->items[e->head + e->n++];
    *x = (struct raft_entry){ index, term, type, chunk_copy(e->last, index, data) };
    return x;
}

void entries_take_chunks(struct entries *e, struct raft_loaded *l, uint64_t index_last)
{
    CHECK(!e->first && !e->n && index_last >= e->base_index);
    e->first = l->first;
    e->last = l->last;
    *l = (struct raft_loaded){ .alloc = l->alloc };
    cut_chunks(e, index_last + 1);
    reserve_items(e, (size_t)(index_last - e->base_index));
}

void entries_add_taken(struct entries *e, const struct raft_entry *x)
{
    CHECK(x->index == entries_last(e) + 1 && e->head + e->n < e->cap);
    e->bytes += x->data.len;
    e->items[e->head + e->n++] = *x;
}

uint64_t entries_last(const struct entries *e)
{
    return e->base_index + e->n;
}

const struct raft_entry *entries_at(const struct entries *e, uint64_t index)
{
    if (index <= e->base_index || index > entries_last(e))
        return NULL;
    const struct raft_entry *x = &e->items[e->head + (size_t)(index - e->base_index - 1)];
    CHECK(x->index == index);
    return x;
}

uint64_t entries_term(const struct entries *e, uint64_t index)
{
    CHECK(index >= e->base_index && index <= entries_last(e));
    return index == e->base_index ? e->base_term : entries_at(e, index)->term;
}

void entries_drop(struct entries *e, uint64_t index)
{
    if (index <= e->base_index)
        return;
    e->base_term = entries_term(e, index);
    size_t n = (size_t)(index - e->base_index);
    for (size_t i = 0; i < n; i++)
        e->bytes -= e->items[e->head + i].data.len;
    e->base_index = index;
    e->n -= n;
    e->head = e->n ? e->head + n : 0;
    if (!e->n && e->cap > ITEMS_KEEP) { /* a long log was applied */
        mem_free(e->alloc, e->items, e->cap * sizeof(*e->items));
        e->items = NULL;
        e->cap = 0;
    }
    while (e->first && e->first->index_last <= index &&
           (e->first->next || e->first->size > CHUNK_BYTES))
        free_first(e);
    /* The last one is kept for what comes next. */
    if (e->first && e->first->index_last <= index)
        e->first->used = 0;
}

void entries_cut(struct entries *e, uint64_t index)
{
    CHECK(index > e->base_index);
    for (; entries_last(e) >= index; e->n--)
        e->bytes -= e->items[e->head + e->n - 1].data.len;
    cut_chunks(e, index);
}

void entries_shrink(struct entries *e, uint64_t index, size_t bytes)
{
    size_t held = e->bytes + e->n * sizeof(*e->items);
    uint64_t upto = e->base_index;
    while (held > bytes && upto < index)
        held -= sizeof(*e->items) + entries_at(e, ++upto)->data.len;
    entries_drop(e, upto);
}
