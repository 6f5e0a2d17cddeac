/* Tests that a transaction built with txn.h writes only if the keys that it read are unchanged. */
#include "base/check.h"
#include "base/test.h"
#include "core/txn/txn.h"

static bool writes(struct machine *m, const struct txn *t, uint64_t index)
{
    struct request r = txn_to_request(t, true);
    struct reply reply;
    const struct kv_change *changes;
    struct buf command;
    size_t n;
    CHECK(request_check(&r, t->arena) == ERR_OK);
    buf_open(&command, t->arena->alloc);
    machine_command(&r, 1, 0, &command);
    enum err e = machine_apply(m, index, 1, buf_all(&command), 1, t->arena, &reply, &changes, &n);
    CHECK(e == ERR_OK);
    buf_close(&command);
    return reply.err == ERR_OK && reply.txn.succeeded;
}

static struct buf text(struct alloc *heap, const char *s)
{
    struct buf b;
    buf_open(&b, heap);
    buf_text(&b, s);
    return b;
}

TEST(txn_writes_only_on_what_was_read)
{
    static struct machine m;
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    machine_open(&m, &heap);
    arena_open(&arena, &heap);
    struct buf one = text(&heap, "1"), two = text(&heap, "2"), three = text(&heap, "3");
    struct txn first = { .arena = &arena }, late, again = { .arena = &arena };

    txn_require_mod_revision(&first, SPAN("a"), 0);
    txn_put(&first, SPAN("a"), &one);
    late = first;
    EXPECT(writes(&m, &first, 1));
    EXPECT(!writes(&m, &late, 2)); /* `late` fails, because it requires that "a" does not exist */

    txn_require_unchanged(&again, m.kv, SPAN("a"));
    txn_require_unchanged(&again, m.kv, SPAN("b"));
    txn_put(&again, SPAN("a"), &two);
    late = again;
    EXPECT(writes(&m, &again, 3));
    EXPECT(span_is(kv_value(kv_get(m.kv, SPAN("a"), 0)), "2"));
    EXPECT(!writes(&m, &late, 4));
    /* Repeat the test, now that "a" has been overwritten once. */
    struct buf four = text(&heap, "4");
    struct txn third = { .arena = &arena };
    txn_require_unchanged(&third, m.kv, SPAN("a"));
    txn_put(&third, SPAN("a"), &four);
    EXPECT(writes(&m, &third, 5));

    struct txn gone = { .arena = &arena };
    txn_delete(&gone, SPAN("a"), SPAN("b"));
    txn_put(&gone, SPAN("c"), &three);
    EXPECT(writes(&m, &gone, 6) && !kv_get(m.kv, SPAN("a"), 0) && kv_get(m.kv, SPAN("c"), 0));
    arena_close(&arena);
    machine_close(&m);
    EXPECT(heap.used == 0);
}
