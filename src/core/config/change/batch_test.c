/* Tests that a batch is stored and then applied step by step, each step exactly once. */
#include "base/test.h"
#include "core/config/config_int.h"

static struct alloc heap;
static struct arena arena;
static struct kv *kv;

static void setup(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    kv = kv_open(&heap);
}

static bool teardown(void)
{
    kv_close(kv);
    arena_close(&arena);
    return heap.used == 0;
}

/* Applies the transaction and returns true if it succeeded. */
static bool write(const struct kv_txn *txn, const char *author)
{
    const struct kv_change *changes;
    struct kv_txn_result r;
    size_t n;
    kv_begin(kv, 1000, span_text(author));
    enum err e = kv_txn(kv, txn, NULL, NULL, &arena, &r);
    kv_end(kv, &changes, &n);
    return e == ERR_OK && r.succeeded;
}

static struct span key_at(int i)
{
    struct buf b;
    buf_open(&b, &heap);
    buf_format(&b, "confman/config/prod/%05d", i);
    struct span out = arena_copy(&arena, buf_all(&b));
    buf_close(&b);
    return out;
}

enum { MANY = 500 };

/* Stores a batch that sets or deletes MANY configs. */
static bool store(struct batch *b, bool deletes)
{
    struct change *items = ARENA_ARRAY(&arena, struct change, MANY);
    struct kv_txn txn;
    int64_t step = 0;
    for (int i = 0; i < MANY; i++)
        items[i] = (struct change){
            .key = key_at(i), .value = SPAN("v"), .type = KV_STRING, .deletes = deletes
        };
    *b = (struct batch){ .id = batch_next_id(&(struct config_callbacks){ 0 }, kv, &arena),
                         .kind = SPAN("import"),
                         .log = SPAN("why"),
                         .changes = MANY };
    batch_build_txn_to_store_metadata(b, &arena, &txn);
    bool good = write(&txn, "ann");
    int64_t revision = kv_revision(kv);
    for (size_t at = 0; good && at < MANY;) {
        at += batch_build_txn_to_store_next_step(b, revision, step++, items + at, MANY - at, &arena,
                                                 &txn);
        good = write(&txn, "ann");
    }
    return good && batch_load_metadata_by_id(kv, b->id, &arena, b) &&
           batch_changes_remaining(kv, b->id, &arena) == MANY;
}

TEST(batch_is_written_step_by_step)
{
    struct batch b;
    struct kv_txn txn;
    const struct kv_version *next;
    int steps = 0;
    setup();
    EXPECT(store(&b, false) && b.id == 1 && b.state == BATCH_STORING && b.changes == MANY);
    while (batch_list_pending_steps(kv, b.id, SPAN_NONE, 1, &arena, &next)) {
        EXPECT(batch_build_txn_to_apply_step(&b, next, kv, &arena, &txn) &&
               txn.n_success <= KV_OPS_MAX);
        EXPECT(write(&txn, "ann"));
        EXPECT(!write(&txn, "ann")); /* a step cannot be applied twice */
        steps++;
    }
    EXPECT(steps > MANY / CHANGES_MAX);
    EXPECT(batch_changes_remaining(kv, b.id, &arena) == 0 && kv_get(kv, key_at(MANY - 1), 0));
    EXPECT(kv_count(kv, key_at(0), key_at(MANY)) == MANY &&
           batch_next_id(&(struct config_callbacks){ 0 }, kv, &arena) == 2);
    batch_build_txn_to_delete_batch(&b, &arena, &txn);
    EXPECT(write(&txn, "ann") && !batch_load_metadata_by_id(kv, 1, &arena, &b));
    EXPECT(teardown());
}

/* A user cannot write under another user's name by adding steps to that user's batch. */
TEST(batch_step_of_another)
{
    struct batch b;
    struct kv_txn txn;
    const struct kv_version *next;
    setup();
    EXPECT(store(&b, true));
    EXPECT(batch_list_pending_steps(kv, b.id, SPAN_NONE, 1, &arena, &next) == 1);
    struct kv_op op = { .type = KV_OP_PUT,
                        .put = { .key = kv_key(next), .value = kv_value(next) } };
    EXPECT(write(&(struct kv_txn){ .success = &op, .n_success = 1 }, "eve"));
    EXPECT(batch_list_pending_steps(kv, b.id, SPAN_NONE, 1, &arena, &next) == 1);
    EXPECT(!batch_build_txn_to_apply_step(&b, next, kv, &arena, &txn));
    op.put.value = SPAN("\x01\x01\x01\x05"
                        "users\x01x");
    EXPECT(write(&(struct kv_txn){ .success = &op, .n_success = 1 }, "ann"));
    EXPECT(batch_list_pending_steps(kv, b.id, SPAN_NONE, 1, &arena, &next) == 1);
    EXPECT(!batch_build_txn_to_apply_step(&b, next, kv, &arena,
                                          &txn)); /* batches are not allowed to write this key */
    EXPECT(teardown());
}
