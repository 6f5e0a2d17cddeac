/* Tests kv_skip, which advances the store's revision without writes. */
#include "base/test.h"
#include "core/kv/kv_int.h"

static void put(struct kv *kv, const char *key)
{
    const struct kv_change *changes;
    size_t n;
    struct kv_put_result out;
    kv_begin(kv, 1000, SPAN("ann"));
    CHECK(kv_put(kv, &(struct kv_put){ .key = span_text(key) }, &out) == ERR_OK);
    kv_end(kv, &changes, &n);
}

/* After a skip, save and load, the store has all keys, rejects older revisions, and accepts
 * writes. */
TEST(kv_skips_revisions)
{
    struct alloc heap;
    struct buf b;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    struct kv *kv = kv_open(&heap), *again = kv_open(&heap);
    put(kv, "a");
    put(kv, "a");
    put(kv, "b");
    EXPECT(kv_skip(kv, INT64_MAX / 2) == ERR_REVISION_FUTURE && kv_revision(kv) == 4);
    EXPECT(kv_skip(kv, 1000) == ERR_OK && kv_revision(kv) == 1004);
    struct kv_save *save = kv_save_open(kv);
    while (kv_save_step(save, 64, &b))
        ;
    kv_save_close(save);
    EXPECT(kv_load(again, buf_all(&b)) == ERR_OK && kv_load_end(again) == ERR_OK);
    EXPECT(kv_revision(again) == 1004 && kv_compact_revision(again) == 1004);
    EXPECT(kv_check_revision(again, 1003) == ERR_COMPACTED);
    EXPECT(kv_get(again, SPAN("a"), 0)->mod_revision == 3);
    put(again, "a");
    EXPECT(kv_get(again, SPAN("a"), 0)->mod_revision == 1005);
    EXPECT(kv_version(kv_get(again, SPAN("a"), 1004)) == 2);
    kv_close(kv);
    kv_close(again);
    buf_close(&b);
    EXPECT(heap.used == 0);
}
