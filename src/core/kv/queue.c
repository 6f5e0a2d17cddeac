#include "core/kv/kv_int.h"

/* Chunks of a short history stay wide: there is little to save, and the bytes that a small store
 * counts then do not depend on addresses, which a simulator's replay relies on. */
enum { PACK_FROM_CHUNKS = 16, CHUNKS_MIN = 8 };

void kv_queue_open(struct kv_queue *q, struct alloc *alloc)
{
    *q = (struct kv_queue){ .alloc = alloc };
}

static void chunk_free(struct kv_queue *q, const struct kv_chunk *c)
{
    mem_free(q->alloc, c->items, QUEUE_CHUNK * c->width);
}

void kv_queue_close(struct kv_queue *q)
{
    for (size_t i = 0; i < q->n_chunks; i++)
        chunk_free(q, &q->chunks[q->first + i]);
    mem_free(q->alloc, q->chunks, q->cap_chunks * sizeof(*q->chunks));
    *q = (struct kv_queue){ .alloc = q->alloc };
}

/* Packs a full chunk. Gives room for the next one: its own, if it needs that no more. */
static void *pack(struct kv_queue *q, struct kv_chunk *c)
{
    struct kv_version **wide = c->items;
    uintptr_t lowest = UINTPTR_MAX, highest = 0;
    for (size_t i = 0; i < QUEUE_CHUNK; i++) {
        uintptr_t address = (uintptr_t)wide[i];
        lowest = address < lowest ? address : lowest;
        highest = address > highest ? address : highest;
    }
    uintptr_t words = (highest - lowest) / 8;
    if (words > UINT32_MAX)
        return mem_alloc(q->alloc, QUEUE_CHUNK * sizeof(*wide));
    size_t width = words > UINT16_MAX ? 4 : 2;
    *c = (struct kv_chunk){ mem_alloc(q->alloc, QUEUE_CHUNK * width), lowest, width };
    for (size_t i = 0; width == 2 && i < QUEUE_CHUNK; i++)
        ((uint16_t *)c->items)[i] = (uint16_t)(((uintptr_t)wide[i] - lowest) / 8);
    for (size_t i = 0; width == 4 && i < QUEUE_CHUNK; i++)
        ((uint32_t *)c->items)[i] = (uint32_t)(((uintptr_t)wide[i] - lowest) / 8);
    return wide;
}

/* The chunks move to the front of a list with room for twice as many. */
static void fit_list(struct kv_queue *q)
{
    size_t cap = 2 * q->n_chunks > CHUNKS_MIN ? 2 * q->n_chunks : CHUNKS_MIN;
    if (q->first)
        memmove(q->chunks, q->chunks + q->first, q->n_chunks * sizeof(*q->chunks));
    q->chunks = mem_resize(q->alloc, q->chunks, q->cap_chunks * sizeof(*q->chunks),
                           cap * sizeof(*q->chunks));
    q->first = 0;
    q->cap_chunks = cap;
}

static void add_chunk(struct kv_queue *q)
{
    if (q->first + q->n_chunks == q->cap_chunks)
        fit_list(q);
    struct kv_chunk *c = &q->chunks[q->first + q->n_chunks];
    void *items = q->n_chunks >= PACK_FROM_CHUNKS
                      ? pack(q, c - 1)
                      : mem_alloc(q->alloc, QUEUE_CHUNK * sizeof(void *));
    *c = (struct kv_chunk){ .items = items, .width = sizeof(void *) };
    q->n_chunks++;
}

void kv_queue_push(struct kv_queue *q, struct kv_version *v)
{
    if (q->head + q->n == q->n_chunks * QUEUE_CHUNK)
        add_chunk(q);
    struct kv_version **items = q->chunks[q->first + q->n_chunks - 1].items;
    items[(q->head + q->n++) % QUEUE_CHUNK] = v;
}

void kv_queue_pop(struct kv_queue *q)
{
    CHECK(q->n > 0);
    q->n--;
    if (++q->head < QUEUE_CHUNK)
        return;
    chunk_free(q, &q->chunks[q->first]);
    q->first++;
    q->n_chunks--;
    q->head = 0;
    if (q->n_chunks == 0)
        kv_queue_close(q);
    else if (q->n_chunks < q->cap_chunks / 8)
        fit_list(q);
}

size_t kv_queue_find(const struct kv_queue *q, int64_t revision, uint32_t sub)
{
    size_t low = 0, high = q->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        const struct kv_version *v = kv_queue_at(q, middle);
        if (v->mod_revision < revision || (v->mod_revision == revision && kv_sub_revision(v) < sub))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}
