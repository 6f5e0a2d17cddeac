#include "base/test.h"
#include "core/region/state_int.h"

/* Saves a cumulative hash for each replication record from `first` to `last`. The record's number
 * stands in for its hash. */
static void keep_hashes(struct region_state *s, uint64_t first, uint64_t last)
{
    struct writer_state *row = &s->rows.items[0];
    for (row->chain = first; row->chain <= last; row->chain++)
        region_save_chain_hash_at_record(s, row, row->chain);
}

static bool has_hashes(const struct region_state *s, uint64_t first, uint64_t last)
{
    while (first <= last && region_find_chain_hash_at_record(&s->rows.items[0], first) == first)
        first++;
    return first > last;
}

static struct region_state *reload(struct region_state *s)
{
    struct regions *table;
    struct region_state *loaded = region_state_open(s->alloc, s->kv, NULL, &table);
    struct buf saved;
    buf_open(&saved, s->alloc);
    region_snapshot_close(region_state_begin_checkpoint_save(s, &saved));
    struct span bytes = buf_all(&saved);
    CHECK(region_state_load(loaded, &bytes) == ERR_OK);
    buf_close(&saved);
    region_state_close(s);
    return loaded;
}

TEST(region_state_keeps_oldest_and_newest_hashes)
{
    enum { MAX = OWN_HASHES_MAX, LAST = 4 * MAX };
    struct alloc heap;
    alloc_heap(&heap);
    struct kv *kv = kv_open(&heap);
    struct regions *table;
    struct region_state *s = region_state_open(&heap, kv, NULL, &table);
    region_ensure_writer(s, 1, 7);
    keep_hashes(s, 1, LAST);
    s = reload(s);
    EXPECT(has_hashes(s, 1, MAX) && has_hashes(s, LAST - MAX + 1, LAST));
    EXPECT(!region_find_chain_hash_at_record(&s->rows.items[0], 2 * MAX));

    region_drop_chain_hashes_up_to_record(s, &s->rows.items[0], 2 * MAX);
    keep_hashes(s, LAST + 1, LAST + 10);
    s = reload(s);
    EXPECT(!region_find_chain_hash_at_record(&s->rows.items[0], 1) &&
           has_hashes(s, LAST - MAX + 1, LAST + 10));
    region_state_close(s);
    kv_close(kv);
    EXPECT(!heap.used);
}
