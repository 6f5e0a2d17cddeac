/* A queue of receipts in the order of their writes, with an index by ID; see receipts.h. */
#include "core/journal/receipts.h"
#include "base/check.h"
#include "base/hash.h"

static uint64_t key_of(const uint8_t *id)
{
    return hash_bytes(span_of(id, RECEIPT_ID_BYTES), 0);
}

void receipts_open(struct receipts *all, struct alloc *alloc)
{
    *all = (struct receipts){ .alloc = alloc };
    map_open(&all->by_id, alloc);
}

void receipts_close(struct receipts *all)
{
    receipts_expire(all, INT64_MAX);
    map_close(&all->by_id);
}

void receipts_expire(struct receipts *all, int64_t before_ms)
{
    struct receipt *r;
    while ((r = all->oldest) && (r->at_ms <= before_ms || all->by_id.n > RECEIPTS_MAX)) {
        CHECK(map_get(&all->by_id, key_of(r->id)) == r);
        all->oldest = r->next;
        map_remove(&all->by_id, key_of(r->id));
        mem_free(all->alloc, r, sizeof(*r));
    }
}

void receipts_add(struct receipts *all, struct span id, int64_t revision, int64_t at_ms)
{
    if (id.len != RECEIPT_ID_BYTES || map_get(&all->by_id, key_of(id.data)))
        return;
    struct receipt *r = mem_zero(all->alloc, sizeof(*r));
    memcpy(r->id, id.data, id.len);
    r->revision = revision;
    r->at_ms = at_ms;
    CHECK(!all->oldest || !all->newest->next);
    *(all->oldest ? &all->newest->next : &all->oldest) = r;
    all->newest = r;
    map_set(&all->by_id, key_of(r->id), r);
    receipts_expire(all, INT64_MIN);
}

const struct receipt *receipts_find(const struct receipts *all, const uint8_t *id)
{
    const struct receipt *r = map_get(&all->by_id, key_of(id));
    return r && !memcmp(r->id, id, RECEIPT_ID_BYTES) ? r : NULL;
}

void receipts_save(const struct receipts *all, struct buf *out)
{
    buf_varint(out, all->by_id.n);
    for (const struct receipt *r = all->oldest; r; r = r->next) {
        buf_sized(out, span_of(r->id, sizeof(r->id)));
        buf_varint(out, (uint64_t)r->revision);
        buf_varint(out, (uint64_t)r->at_ms);
    }
}

enum err receipts_load(struct receipts *all, struct span *in)
{
    uint64_t n, len, revision, at_ms;
    struct span id;
    if (!span_varint(in, &n) || n > RECEIPTS_MAX)
        return ERR_CORRUPT;
    while (n--) {
        if (!span_varint(in, &len) || len > RECEIPT_ID_BYTES || !span_take(in, (size_t)len, &id) ||
            !span_varint(in, &revision) || !span_varint(in, &at_ms))
            return ERR_CORRUPT;
        receipts_add(all, id, (int64_t)revision, (int64_t)at_ms);
    }
    return ERR_OK;
}
