/* Version vectors: lookup, update, comparison and encoding. */
#include "base/check.h"
#include "base/vec.h"
#include "core/region/codec.h"

/* Returns the index of the first element whose writer id is at least `origin`. */
static size_t find(const struct version_vector *v, uint64_t origin)
{
    size_t low = 0, high = v->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (v->items[middle].origin < origin)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

uint64_t version_vector_get(const struct version_vector *v, uint64_t writer_id)
{
    size_t i = find(v, writer_id);
    return i < v->n && v->items[i].origin == writer_id ? v->items[i].number : 0;
}

void version_vector_set(struct version_vector *v, struct alloc *alloc, uint64_t writer_id,
                        uint64_t number)
{
    CHECK(v->cap || !v->n);
    size_t i = find(v, writer_id);
    bool there = i < v->n && v->items[i].origin == writer_id;
    if (!there && number) {
        VEC_RESERVE(v, alloc, v->n + 1);
        memmove(v->items + i + 1, v->items + i, (v->n++ - i) * sizeof(*v->items));
    } else if (there && !number) {
        memmove(v->items + i, v->items + i + 1, (--v->n - i) * sizeof(*v->items));
    }
    if (number)
        v->items[i] = (struct region_record_id){ writer_id, number };
}

void version_vector_close(struct version_vector *v, struct alloc *alloc)
{
    if (v->cap)
        VEC_CLOSE(v, alloc);
    *v = (struct version_vector){ 0 };
}

bool version_vector_dominates(const struct version_vector *a, const struct version_vector *b)
{
    size_t at = 0;
    for (size_t i = 0; i < b->n; i++) {
        while (at < a->n && a->items[at].origin < b->items[i].origin)
            at++;
        if (at == a->n || a->items[at].origin != b->items[i].origin ||
            a->items[at].number < b->items[i].number)
            return false;
    }
    return true;
}

void version_vector_encode(const struct version_vector *v, struct buf *out)
{
    buf_varint(out, v->n);
    for (size_t i = 0; i < v->n; i++) {
        buf_u64(out, v->items[i].origin);
        buf_varint(out, v->items[i].number);
    }
}

bool version_vector_decode(struct span *in, struct arena *arena, struct version_vector *out)
{
    enum { DOT_MIN = 9 };
    uint64_t n;
    *out = (struct version_vector){ 0 };
    if (!region_read_varint(in, &n) || n > REGION_VECTOR_MAX || n > in->len / DOT_MIN)
        return false;
    out->items = ARENA_ARRAY(arena, struct region_record_id, n);
    for (; out->n < n; out->n++) {
        struct region_record_id *dot = &out->items[out->n];
        if (!span_u64(in, &dot->origin) || !region_read_varint(in, &dot->number) || !dot->number ||
            (out->n && dot[-1].origin >= dot->origin))
            return false;
    }
    return true;
}
