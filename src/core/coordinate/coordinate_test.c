#include "base/test.h"
#include "core/coordinate/coordinate.h"

/* Tests keys, locks and transactions by applying the plans to a store. */
static struct {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct consul_kv_plan plan;
    int64_t now_ms;
} w;

#define A "aaaaaaaa-0000-0000-0000-000000000000"
#define B "bbbbbbbb-0000-0000-0000-000000000000"

static void write_ops(const struct kv_op *ops, size_t n)
{
    const struct kv_change *changes;
    size_t changed;
    kv_begin(w.kv, 1, SPAN_NONE);
    for (size_t i = 0; i < n; i++) {
        struct kv_put_result put;
        struct kv_delete_result deleted;
        enum err e = ops[i].type == KV_OP_PUT ? kv_put(w.kv, &ops[i].put, &put)
                                              : kv_delete(w.kv, &ops[i].del, &w.arena, &deleted);
        if (e != ERR_OK)
            printf("op %zu: %s\n", i, err_text(e));
    }
    kv_end(w.kv, &changes, &changed);
}

static void begin_session(const char *id, bool deletes, int64_t delay_ms)
{
    struct buf b;
    struct consul_session s = { .id = span_text(id),
                                .agent = SPAN("10.0.0.5"),
                                .deletes = deletes,
                                .lock_delay_ms = delay_ms,
                                .lease = 7 };
    buf_open(&b, &w.heap);
    consul_session_encode(&s, &b);
    struct kv_op op = {
        .type = KV_OP_PUT,
        .put = { .key = consul_session_store_key(s.id, &w.arena), .value = buf_all(&b), .lease = 7 }
    };
    write_ops(&op, 1);
    buf_close(&b);
}

/* Deletes the session's key, as the expiry of its lease does. */
static void end_session(const char *id)
{
    struct kv_op op = { .type = KV_OP_DELETE,
                        .del = { .key = consul_session_store_key(span_text(id), &w.arena) } };
    write_ops(&op, 1);
}

static void setup(void)
{
    alloc_heap(&w.heap);
    arena_open(&w.arena, &w.heap);
    w.kv = kv_open(&w.heap);
    w.now_ms = 1000;
}

static bool teardown(void)
{
    kv_close(w.kv);
    arena_close(&w.arena);
    return w.heap.used == 0;
}

/* Plans and applies the operations. Returns the error of the first failing operation, or "". */
static const char *run(const struct consul_kv_op *ops, size_t n)
{
    struct kv_txn txn;
    if (consul_kv_plan_txn(w.kv, w.now_ms, ops, n, NULL, &w.arena, &w.plan) != ERR_OK)
        return "too many";
    txn = (struct kv_txn){ .compares = w.plan.compares, .n_compares = w.plan.n_compares };
    if (!kv_compares_hold(w.kv, &txn))
        return "its compares do not hold";
    write_ops(w.plan.ops, w.plan.n_ops);
    return w.plan.n_errors ? w.plan.errors[0].what : "";
}

static const char *run_one(enum consul_kv_verb verb, const char *value, const char *session,
                           uint64_t index)
{
    struct consul_kv_op op = { .verb = verb,
                               .key = SPAN("k"),
                               .value = span_text(value),
                               .session = span_text(session),
                               .index = index };
    return run(&op, 1);
}

static struct consul_kv_entry entry(const char *key)
{
    struct consul_kv_entry e = { .modified = -1 };
    (void)consul_kv_get_entry(w.kv, span_text(key), &w.arena, &e);
    return e;
}

#define EXPECT_ERROR(call, text) EXPECT(strcmp(call, text) == 0)

TEST(coordinate_keys_have_flags_and_indexes)
{
    setup();
    struct consul_kv_op semaphore = { .key = SPAN("k"),
                                      .value = SPAN("v"),
                                      .flags = 0xe0f69a2baa414de0 };
    EXPECT_ERROR(run(&semaphore, 1), "");
    EXPECT(entry("k").flags == semaphore.flags && span_is(entry("k").value, "v"));
    EXPECT_ERROR(run(&semaphore, 1), ""); /* repeating the write changes nothing */
    EXPECT(w.plan.n_ops == 0 && w.plan.results[0].entry.modified == entry("k").modified);
    EXPECT_ERROR(run_one(COORDINATE_SET, "v", "", 0), "");
    EXPECT(entry("k").flags == 0 && kv_count(w.kv, SPAN("a"), SPAN("z")) == 1);
    EXPECT_ERROR(run_one(COORDINATE_CAS, "x", "", 0), "failed to set key \"k\", index is stale");
    EXPECT_ERROR(run_one(COORDINATE_CAS, "x", "", (uint64_t)entry("k").modified), "");
    EXPECT_ERROR(run_one(COORDINATE_DELETE_CAS, "", "", 1),
                 "failed to delete key \"k\", index is stale");
    EXPECT_ERROR(run_one(COORDINATE_CHECK_NOT_EXISTS, "", "", 0), "key \"k\" exists");
    EXPECT_ERROR(run_one(COORDINATE_DELETE, "", "", 0), "");
    EXPECT_ERROR(run_one(COORDINATE_GET, "", "", 0), "key \"k\" doesn't exist");
    EXPECT_ERROR(run_one(COORDINATE_CAS, "x", "", 0), "");
    EXPECT(teardown());
}

TEST(coordinate_locks_are_of_one_session)
{
    setup();
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "invalid session \"" A "\"");
    EXPECT(w.plan.errors[0].unknown_session);
    begin_session(A, false, 5000);
    begin_session(B, false, 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    EXPECT(span_is(entry("k").session, A) && entry("k").lock_index == 1);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    EXPECT(w.plan.n_ops == 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0),
                 "failed to lock key \"k\", lock is already held");
    EXPECT_ERROR(run_one(COORDINATE_UNLOCK, "I", B, 0),
                 "failed to unlock key \"k\", lock isn't held, or is held by another session");
    EXPECT_ERROR(run_one(COORDINATE_UNLOCK, "was", A, 0), "");
    EXPECT(!entry("k").session.len && entry("k").lock_index == 1);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
    EXPECT(entry("k").lock_index == 2);
    EXPECT(teardown());
}

/* Plans the release of "k". Returns the end of the lock delay if the key was deleted, otherwise
 * 0. */
static int64_t release_k(int64_t lease)
{
    int64_t free_ms = -1;
    enum err e =
        consul_kv_plan_lock_release(w.kv, w.now_ms, SPAN("k"), lease, &w.arena, &w.plan, &free_ms);
    return e == ERR_OK ? free_ms : -1;
}

/* A key held by an expired session cannot be locked until the lock delay has passed. */
TEST(coordinate_lock_delay_holds)
{
    setup();
    begin_session(A, false, 5000);
    begin_session(B, false, 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    int64_t before = entry("k").modified;
    end_session(A);
    EXPECT(!entry("k").session.len);
    EXPECT(release_k(9) == 0 && w.plan.n_ops > 0);
    write_ops(w.plan.ops, w.plan.n_ops);
    EXPECT(entry("k").modified > before);
    EXPECT(release_k(9) == 0 && w.plan.n_ops == 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    w.now_ms += 4999;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    w.now_ms++;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
    /* If a session has ended but its lock is still stored, the lock delay starts at the next
     * attempt to lock the key. */
    begin_session(A, false, 5000);
    EXPECT_ERROR(run_one(COORDINATE_UNLOCK, "", B, 0), "");
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    end_session(A);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    w.now_ms += 4000;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    w.now_ms += 1001;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
    EXPECT(teardown());
}

TEST(coordinate_deleting_sessions_take_their_keys_along)
{
    setup();
    begin_session(A, true, 1);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv/k"), 0)) == 7);
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv-about/k"), 0)) == 7);
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv-lock/" A "/k"), 0)) == 7);
    EXPECT_ERROR(run_one(COORDINATE_SET, "plain", "", 0), "");
    EXPECT(span_is(entry("k").session, A) && kv_lease(kv_get(w.kv, SPAN("confman/kv/k"), 0)) == 7);
    EXPECT_ERROR(run_one(COORDINATE_UNLOCK, "", A, 0), "");
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv/k"), 0)) == 0);
    EXPECT(!kv_get(w.kv, SPAN("confman/kv-lock/" A "/k"), 0));
    EXPECT(teardown());
}

/* A session's lock delay also applies if the key was deleted with the session. The key's metadata
 * stays behind, and gets a lease so that it expires. */
TEST(coordinate_lock_delay_outlives_a_deleted_key)
{
    struct kv_op gone = { .type = KV_OP_DELETE, .del = { .key = SPAN("confman/kv/k") } };
    setup();
    begin_session(A, true, 5000);
    begin_session(B, false, 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv/k"), 0)) == 7);
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv-about/k"), 0)) == 0);
    end_session(A);
    write_ops(&gone, 1);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    EXPECT(!kv_get(w.kv, SPAN("confman/kv/k"), 0));
    EXPECT(release_k(9) == w.now_ms + 5000);
    write_ops(w.plan.ops, w.plan.n_ops);
    EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv-about/k"), 0)) == 9);
    w.now_ms += 4999;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    EXPECT_ERROR(run_one(COORDINATE_SET, "plain", "", 0), "");
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "failed to lock key \"k\" due to lock delay");
    w.now_ms++;
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
    EXPECT(entry("k").lock_index == 1);
    EXPECT(teardown());
}

TEST(coordinate_lock_delay_survives_a_delete)
{
    for (int released = 0; released < 2; released++) {
        setup();
        begin_session(A, false, 5000);
        begin_session(B, false, 0);
        EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
        end_session(A);
        if (released) {
            EXPECT(release_k(9) == 0);
            write_ops(w.plan.ops, w.plan.n_ops);
        }
        EXPECT_ERROR(run_one(released ? COORDINATE_DELETE_CAS : COORDINATE_DELETE, "", "",
                             (uint64_t)entry("k").modified),
                     "");
        EXPECT(!kv_get(w.kv, SPAN("confman/kv/k"), 0));
        EXPECT(consul_kv_key_has_orphaned_metadata(w.kv, SPAN("k"), &w.arena));
        EXPECT(release_k(9) == w.now_ms + 5000);
        write_ops(w.plan.ops, w.plan.n_ops);
        EXPECT(!consul_kv_key_has_orphaned_metadata(w.kv, SPAN("k"), &w.arena));
        w.now_ms += 4999;
        EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0),
                     "failed to lock key \"k\" due to lock delay");
        w.now_ms++;
        EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
        EXPECT(teardown());
    }
}

/* A lock delay above 60 s is honored in full. Consul caps it at 60 s, but earlier confman releases
 * did not, and their clients rely on that. */
TEST(coordinate_lock_delay_can_exceed_a_minute)
{
    setup();
    begin_session(A, false, 999000);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    end_session(A);
    EXPECT_ERROR(run_one(COORDINATE_DELETE, "", "", 0), "");
    EXPECT(release_k(9) == w.now_ms + 999000);
    EXPECT(teardown());
}

TEST(coordinate_lock_delay_survives_a_rewrite_of_the_key)
{
    static const enum consul_kv_verb rewrites[] = { COORDINATE_SET, COORDINATE_LOCK };
    for (size_t i = 0; i < sizeof(rewrites) / sizeof(rewrites[0]); i++) {
        setup();
        begin_session(A, true, 5000);
        EXPECT_ERROR(run_one(COORDINATE_LOCK, "first", A, 0), "");
        EXPECT_ERROR(run_one(rewrites[i], "second", A, 0), "");
        EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv/k"), 0)) == 7);
        EXPECT(kv_lease(kv_get(w.kv, SPAN("confman/kv-about/k"), 0)) == 0);
        EXPECT(teardown());
    }
}

TEST(coordinate_raw_delete_ends_the_lock)
{
    struct kv_op raw = { .type = KV_OP_DELETE, .del = { .key = SPAN("confman/kv/k") } };
    setup();
    begin_session(A, false, 5000);
    begin_session(B, false, 5000);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    write_ops(&raw, 1);
    EXPECT_ERROR(run_one(COORDINATE_SET, "plain", "", 0), "");
    EXPECT(!entry("k").session.len);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "me", A, 0), "");
    write_ops(&raw, 1);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "I", B, 0), "");
    EXPECT(entry("k").lock_index == 1);
    EXPECT(!kv_get(w.kv, SPAN("confman/kv-lock/" A "/k"), 0));
    EXPECT(teardown());
}

TEST(coordinate_transactions_see_their_own_writes)
{
    setup();
    const struct consul_kv_op ops[] = {
        { .verb = COORDINATE_SET, .key = SPAN("d/a"), .value = SPAN("1") },
        { .verb = COORDINATE_SET, .key = SPAN("d/a"), .value = SPAN("2") },
        { .verb = COORDINATE_GET, .key = SPAN("d/a") },
        { .verb = COORDINATE_SET, .key = SPAN("d/b") },
        { .verb = COORDINATE_DELETE, .key = SPAN("d/b") },
        { .verb = COORDINATE_GET_TREE, .key = SPAN("d/") },
        { .verb = COORDINATE_GET_OR_EMPTY, .key = SPAN("d/c") },
    };
    EXPECT_ERROR(run(ops, 7), "");
    EXPECT(w.plan.n_results == 6 && span_is(w.plan.results[4].entry.key, "d/a"));
    EXPECT(span_is(entry("d/a").value, "2") && entry("d/b").modified == -1);
    const struct consul_kv_op fails[] = {
        { .verb = COORDINATE_DELETE_TREE, .key = SPAN("d/") },
        { .verb = COORDINATE_GET, .key = SPAN("d/a") },
        { .verb = COORDINATE_CHECK_INDEX, .key = SPAN("e"), .index = 5 },
    };
    EXPECT_ERROR(run(fails, 3), "key \"d/a\" doesn't exist");
    EXPECT(w.plan.n_errors == 2 && w.plan.errors[1].op == 2 && w.plan.n_ops == 0);
    EXPECT_ERROR(run(fails, 1), "");
    EXPECT(entry("d/a").modified == -1);
    EXPECT(teardown());
}

static bool holds(const struct consul_kv_plan *plan)
{
    struct kv_txn txn = consul_kv_plan_to_txn(plan, &w.arena);
    return kv_compares_hold(w.kv, &txn);
}

TEST(coordinate_plain_writes_conflict_only_with_locks_and_deletions)
{
    setup();
    struct consul_kv_op set = { .verb = COORDINATE_SET, .key = SPAN("k"), .value = SPAN("mine") };
    struct consul_kv_op cas = { .verb = COORDINATE_CAS, .key = SPAN("k"), .value = SPAN("mine") };
    struct consul_kv_plan plain, conditional;
    EXPECT_ERROR(run_one(COORDINATE_SET, "1", "", 0), "");
    cas.index = (uint64_t)entry("k").modified;
    EXPECT(consul_kv_plan_txn(w.kv, w.now_ms, &set, 1, NULL, &w.arena, &plain) == ERR_OK);
    EXPECT(consul_kv_plan_txn(w.kv, w.now_ms, &cas, 1, NULL, &w.arena, &conditional) == ERR_OK);
    EXPECT_ERROR(run_one(COORDINATE_SET, "2", "", 0), "");
    EXPECT(holds(&plain) && !holds(&conditional));
    begin_session("s", false, 0);
    EXPECT_ERROR(run_one(COORDINATE_LOCK, "3", "s", 0), "");
    EXPECT(!holds(&plain));
    EXPECT_ERROR(run_one(COORDINATE_DELETE, "", "", 0), "");
    EXPECT(!holds(&plain));
    EXPECT(teardown());
}

TEST(coordinate_get_tree_omits_a_key_deleted_before_the_commit)
{
    setup();
    const struct consul_kv_op take[] = { { .verb = COORDINATE_GET_TREE },
                                         { .verb = COORDINATE_DELETE_TREE } };
    const struct consul_kv_op other = { .verb = COORDINATE_SET, .key = SPAN("other") };
    struct kv_op_result deleted = { .type = KV_OP_DELETE, .del = { .deleted = 1 } };
    struct consul_kv_plan plan;
    EXPECT_ERROR(run_one(COORDINATE_SET, "1", "", 0), "");
    EXPECT_ERROR(run(&other, 1), "");
    EXPECT(consul_kv_plan_txn(w.kv, w.now_ms, take, 2, NULL, &w.arena, &plan) == ERR_OK);
    EXPECT_ERROR(run_one(COORDINATE_DELETE, "", "", 0), "");
    EXPECT(plan.n_results == 2 && holds(&plan));
    write_ops(plan.ops, plan.n_ops);
    consul_kv_drop_deleted_keys_from_result(&plan, w.kv,
                                            &(struct kv_txn_result){ true, &deleted, 1 }, &w.arena);
    EXPECT(plan.n_results == 1 && span_is(plan.results[0].entry.key, "other"));
    EXPECT(teardown());
}

TEST(coordinate_deletes_overlapping_trees_once)
{
    setup();
    const char *const prefixes[] = { "a/b/", "c/", "a/", "a/", "a/d/" };
    struct consul_kv_op ops[5];
    struct consul_kv_plan plan;
    for (size_t i = 0; i < 5; i++)
        ops[i] =
            (struct consul_kv_op){ .verb = COORDINATE_DELETE_TREE, .key = span_text(prefixes[i]) };
    EXPECT(consul_kv_plan_txn(w.kv, w.now_ms, ops, 5, NULL, &w.arena, &plan) == ERR_OK);
    /* Only the prefixes "a/" and "c/" remain. Each needs one delete for its keys and one for their
     * metadata. */
    EXPECT(plan.n_ops == 4);
    EXPECT(span_equal(plan.ops[0].del.key, consul_kv_build_store_key(SPAN("c/"), &w.arena)));
    EXPECT(span_equal(plan.ops[2].del.key, consul_kv_build_store_key(SPAN("a/"), &w.arena)));
    EXPECT(teardown());
}
