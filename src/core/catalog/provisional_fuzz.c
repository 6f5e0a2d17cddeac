/* Fuzzes the decoders for the journal of provisional writes, and for the messages in which members
 * exchange the times when writes were accepted. Any entry that decodes must be safe to replay, save
 * and merge. */
#include "base/check.h"
#include "core/catalog/provisional.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Refuses some entries, depending on the input. */
static enum err authorize(void *context, const struct provisional_access *a)
{
    (void)context;
    return a->author.len % 2 ? ERR_PERMISSION_DENIED : ERR_OK;
}

static void dropped(void *context, const struct provisional_access *a, enum err e)
{
    CHECK(authorize(context, a) == e && e != ERR_OK);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct provisional_authorizer authorizer = { NULL, authorize, dropped };
    struct alloc heap;
    struct arena arena;
    struct buf saved;
    struct provisional_merge m;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&saved, &heap);
    struct kv *kv = kv_open(&heap);
    struct catalog *c = catalog_open(&heap);
    struct provisional *p = provisional_open(c, 1);
    provisional_set_store_and_clocks(p, (struct provisional_context){ kv, 1000, 1000, 1000 });
    enum err e = provisional_decode_pending(p, span_of(data, size), 0, false);
    CHECK(e == ERR_OK || e == ERR_CORRUPT || e == ERR_JOURNAL_FULL);
    provisional_encode_pending(p, 0, SIZE_MAX, &saved);
    CHECK(provisional_decode_pending(p, buf_all(&saved), 0, false) != ERR_CORRUPT);
    provisional_record_peer_ages(p, span_of(data, size), 0);
    provisional_encode_age_reply(p, span_of(data, size), &saved);
    buf_reset(&saved);
    provisional_select_all(p);
    provisional_begin_merge_batch(p, &saved);
    while (provisional_build_next_merge_txn(p, &authorizer, &arena, &m))
        provisional_remove_committed(p, m.group, m.newest);
    provisional_close(p);
    catalog_close(c);
    kv_close(kv);
    buf_close(&saved);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
