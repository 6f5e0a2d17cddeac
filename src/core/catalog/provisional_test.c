/* Tests the journal's limits and batches. Partitions are tested in tests/sim/partition. */
#include <stdio.h>
#include "base/test.h"
#include "core/catalog/provisional.h"

/* Attempts the given number of writes and returns how many were accepted. With step 0 all go to one
 * instance; with step 1 each goes to a new instance. */
static size_t fill(size_t writes, size_t step, size_t text_bytes, int64_t stamp)
{
    static const uint8_t text[1 << 20];
    struct alloc heap;
    char id[24];
    size_t taken = 0;
    alloc_heap(&heap);
    struct kv *kv = kv_open(&heap);
    struct catalog *c = catalog_open(&heap);
    struct provisional *p = provisional_open(c, 1);
    for (; taken < writes; taken++) {
        snprintf(id, sizeof(id), "%zu", taken * step);
        struct catalog_write w = { .op = CATALOG_DEREGISTER,
                                   .ns = SPAN(CATALOG_NS),
                                   .service = SPAN("web"),
                                   .agent = SPAN("10.0.0.1"),
                                   .id = span_text(id),
                                   .text = span_of(text, text_bytes) };
        catalog_clear_blocking_query_wake_list(c);
        provisional_set_store_and_clocks(p, (struct provisional_context){ kv, 1, 1, 1 });
        if (provisional_add_write(p, &w, &(struct provisional_origin){ .stamp = stamp }) != ERR_OK)
            break;
    }
    provisional_close(p);
    catalog_close(c);
    kv_close(kv);
    return taken;
}

TEST(provisional_journal_is_bounded)
{
    EXPECT(fill(SIZE_MAX, 1, 0, 0) == PROVISIONAL_ENTRIES_MAX);
    EXPECT(fill(SIZE_MAX, 1, 1 << 20, 0) == PROVISIONAL_BYTES_MAX >> 20);
    EXPECT(fill(SIZE_MAX, 0, 0, 1) == PROVISIONAL_GROUP_MAX);
}

TEST(provisional_repeats_take_no_room)
{
    EXPECT(fill(1000, 0, 0, 0) == 1000);
}

static enum err count_and_allow(void *context, const struct provisional_access *a)
{
    ((size_t *)context)[a->accepted_wall_ms]++;
    return ERR_OK;
}

/* A merge checks permissions as of its read index. A write that is accepted later must wait for the
 * next merge, because a permission may have been revoked between that index and the write. The
 * later write must also not push the earlier write out of the current merge. */
TEST(provisional_merge_omits_writes_after_its_read_index)
{
    struct alloc heap;
    struct arena arena;
    struct buf question;
    struct provisional_merge m;
    size_t authorized[2] = { 0 }; /* authorizations, indexed by the write's accepted_ms */
    const struct provisional_authorizer authorizer = { authorized, count_and_allow, NULL };
    const struct catalog_write w = { .op = CATALOG_DEREGISTER,
                                     .ns = SPAN(CATALOG_NS),
                                     .service = SPAN("web"),
                                     .agent = SPAN("10.0.0.1"),
                                     .id = SPAN("1") };
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&question, &heap);
    struct kv *kv = kv_open(&heap);
    struct catalog *c = catalog_open(&heap);
    struct provisional *p = provisional_open(c, 1);
    provisional_set_store_and_clocks(p, (struct provisional_context){ kv, 1, 1, 1 });
    EXPECT(provisional_add_write(p, &w, &(struct provisional_origin){ .accepted_ms = 0 }) ==
           ERR_OK);
    provisional_select_all(p);
    EXPECT(provisional_add_write(p, &w, &(struct provisional_origin){ .accepted_ms = 1 }) ==
           ERR_OK);
    provisional_begin_merge_batch(p, &question);
    EXPECT(provisional_build_next_merge_txn(p, &authorizer, &arena, &m));
    provisional_remove_committed(p, m.group, m.newest);
    EXPECT(authorized[0] && !authorized[1] && provisional_get_stats(p)->entries == 1);
    provisional_close(p);
    catalog_close(c);
    kv_close(kv);
    buf_close(&question);
    arena_close(&arena);
}

TEST(provisional_write_follows_a_copy_that_arrived_while_it_waited)
{
    struct alloc heap;
    struct buf copy;
    struct catalog *c[2];
    struct provisional *p[2];
    struct catalog_record record = { .name = SPAN("web") };
    struct catalog_write w = { .op = CATALOG_REGISTER,
                               .ns = SPAN(CATALOG_NS),
                               .service = SPAN("web"),
                               .agent = SPAN("10.0.0.1"),
                               .id = SPAN("1"),
                               .record = &record };
    const struct catalog_key_parts at = { w.ns, w.service, w.agent, w.id };
    alloc_heap(&heap);
    buf_open(&copy, &heap);
    struct kv *kv = kv_open(&heap);
    for (size_t i = 0; i < 2; i++) {
        c[i] = catalog_open(&heap);
        p[i] = provisional_open(c[i], i + 1);
    }
    provisional_set_store_and_clocks(p[0], (struct provisional_context){ kv, 100, 100, 100 });
    EXPECT(provisional_add_write(p[0], &w, &(struct provisional_origin){ .accepted_ms = 100 }) ==
           ERR_OK);
    provisional_encode_pending(p[0], 0, SIZE_MAX, &copy);
    /* The write takes 10 ms to reach the second member, which estimates that delay as 5 ms. */
    provisional_set_store_and_clocks(p[1], (struct provisional_context){ kv, 110, 110, 110 });
    EXPECT(provisional_decode_pending(p[1], buf_all(&copy), 5, false) == ERR_OK);
    EXPECT(catalog_find_instance_by_key(c[1], &at));
    w.op = CATALOG_DEREGISTER;
    w.record = NULL;
    /* This deregistration was accepted at time 50, well before the registration that was copied
     * from the other member. So it loses, although it is added later. */
    EXPECT(provisional_add_write(p[1], &w, &(struct provisional_origin){ .accepted_ms = 50 }) ==
           ERR_OK);
    EXPECT(catalog_find_instance_by_key(c[1], &at));
    EXPECT(provisional_add_write(p[1], &w, &(struct provisional_origin){ .accepted_ms = 101 }) ==
           ERR_OK);
    EXPECT(!catalog_find_instance_by_key(c[1], &at));
    for (size_t i = 0; i < 2; i++) {
        provisional_close(p[i]);
        catalog_close(c[i]);
    }
    kv_close(kv);
    buf_close(&copy);
}
