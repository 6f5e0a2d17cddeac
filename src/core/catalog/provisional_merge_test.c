/* Checks that a sequence of provisional writes has the same result as it has with a quorum. */
#include "base/check.h"
#include "base/test.h"
#include "core/catalog/provisional_int.h"

enum { SEEDS = 500, STEP_MS = 10 };

struct member {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct catalog *c;
    struct provisional *p;
    int64_t now_ms;
    int64_t commit_delay_ms; /* how much older a committed write's timestamp is than now_ms */
    bool proposes;           /* True if each provisional write also counts as proposed to Raft. */
};

static struct provisional *journal(struct member *m)
{
    catalog_clear_blocking_query_wake_list(m->c);
    provisional_set_store_and_clocks(
        m->p, (struct provisional_context){ m->kv, m->now_ms, m->now_ms, m->now_ms });
    return m->p;
}

static void commit(struct member *m, const struct txn *t)
{
    const struct kv_change *changes;
    struct kv_txn_result result;
    struct kv_txn txn = { .success = t->ops, .n_success = t->n_ops };
    struct buf ages;
    size_t n;
    buf_open(&ages, &m->heap);
    kv_begin(m->kv, m->now_ms - m->commit_delay_ms, SPAN_NONE);
    CHECK(kv_txn(m->kv, &txn, NULL, NULL, &m->arena, &result) == ERR_OK);
    kv_end(m->kv, &changes, &n);
    catalog_apply_kv_changes(m->c, m->kv, changes, n);
    provisional_on_commit(journal(m), changes, n, true, &ages);
    buf_close(&ages);
}

static void submit(struct member *m, struct catalog_write w, bool quorum)
{
    struct txn t;
    w.ns = SPAN(CATALOG_NS);
    w.agent = SPAN("10.0.0.1");
    w.id = SPAN("1");
    m->now_ms += STEP_MS;
    struct catalog_write_context x = { .catalog = m->c,
                                       .kv = m->kv,
                                       .ns = w.ns,
                                       .agent = w.agent,
                                       .now_ms = m->now_ms,
                                       .arena = &m->arena };
    struct provisional_origin origin = { .accepted_ms = m->now_ms,
                                         .stamp = m->proposes ? m->now_ms : 0 };
    if (catalog_build_write_txn(&x, &w, &t) != ERR_OK)
        return;
    if (quorum)
        commit(m, &t);
    else
        CHECK(provisional_add_write(journal(m), &w, &origin) == ERR_OK);
}

static struct catalog_check check_of(bool second, enum catalog_status status)
{
    return (struct catalog_check){ .id = span_text(second ? "b" : "a"),
                                   .type = SPAN("ttl"),
                                   .ttl_ms = 86400000,
                                   .initial = status,
                                   .status = status };
}

static void register_at(struct member *m, uint16_t port, bool replace, bool quorum)
{
    struct catalog_check c = check_of(false, CATALOG_PASSING);
    struct catalog_record r = {
        .name = SPAN("web"), .port = port, .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
    };
    submit(m, (struct catalog_write){ .op = CATALOG_REGISTER, .record = &r, .replace = replace },
           quorum);
}

static void open_member(struct member *m)
{
    *m = (struct member){ .now_ms = 1000 };
    alloc_heap(&m->heap);
    arena_open(&m->arena, &m->heap);
    m->kv = kv_open(&m->heap);
    m->c = catalog_open(&m->heap);
    m->p = provisional_open(m->c, 1);
    register_at(m, 1, false, true);
    m->now_ms += 1000;
}

static void close_member(struct member *m)
{
    provisional_close(journal(m));
    catalog_close(m->c);
    kv_close(m->kv);
    arena_close(&m->arena);
}

static void write_randomly(struct member *m, uint64_t seed, size_t writes, bool quorum)
{
    static const enum catalog_op ops[] = { CATALOG_REGISTER,     CATALOG_REGISTER,
                                           CATALOG_CHECK_ADD,    CATALOG_CHECK_REMOVE,
                                           CATALOG_CHECK_UPDATE, CATALOG_MAINTAIN,
                                           CATALOG_DEREGISTER };
    for (struct prng g = { seed }; writes > 0; writes--) {
        uint64_t bits = prng_next(&g);
        enum catalog_status status = (enum catalog_status)prng_below(&g, 3);
        struct catalog_check c[] = { check_of(bits & 1, status), check_of(!(bits & 1), status) };
        struct catalog_record r = { .name = SPAN("web"),
                                    .port = (uint16_t)writes,
                                    .passing = 1,
                                    .warning = 1,
                                    .checks = c,
                                    .n_checks = prng_below(&g, 3) };
        struct catalog_write w = { .op = ops[prng_below(&g, 6 + seed % 2)],
                                   .record = &r,
                                   .check = c,
                                   .check_id = c->id,
                                   .status = status };
        w.anew = w.op == CATALOG_REGISTER && !(bits & 6);
        w.replace = w.op == CATALOG_REGISTER && !w.anew && (bits & 8);
        w.on = (w.replace || w.op == CATALOG_MAINTAIN) && (bits & 16);
        w.text = w.anew && (bits & 16) ? SPAN("reason") : SPAN_NONE;
        submit(m, w, quorum);
    }
}

/* Encodes the instance's port, maintenance mode and checks as decimal digits. */
static int summarize(struct member *m)
{
    const struct catalog_agent *a = catalog_find_agent(m->c, SPAN(CATALOG_NS), SPAN("10.0.0.1"));
    const struct catalog_instance *i = a ? catalog_find_instance(a, SPAN("1")) : NULL;
    struct catalog_record r;
    if (!i || !i->record)
        return 0;
    catalog_read_instance_record(i, &m->arena, &r);
    int sum = r.port * 1000 + (i->own == CATALOG_MAINTENANCE) * 100;
    for (size_t k = 0; k < r.n_checks; k++)
        sum += (1 + (int)r.checks[k].status) * (span_is(r.checks[k].id, "a") ? 10 : 1);
    return sum;
}

static void begin_round(struct member *m, struct member *peer)
{
    struct buf request, ages;
    buf_open(&request, &m->heap);
    buf_open(&ages, &m->heap);
    provisional_select_all(journal(m));
    provisional_begin_merge_batch(m->p, &request);
    provisional_encode_age_reply(journal(peer), buf_all(&request), &ages);
    provisional_record_peer_ages(m->p, buf_all(&ages), 0);
    buf_close(&request);
    buf_close(&ages);
}

static void finish_round(struct member *m, struct member *peer)
{
    struct provisional_merge out;
    while (provisional_build_next_merge_txn(journal(m), NULL, &m->arena, &out)) {
        commit(m, &out.txn);
        commit(peer, &out.txn);
        provisional_remove_committed(journal(m), out.group, out.newest);
    }
}

static void merge(struct member *m, struct member *peer)
{
    for (int round = 0; provisional_get_stats(m->p)->entries; round++) {
        CHECK(round < 3);
        begin_round(m, peer);
        finish_round(m, peer);
    }
}

TEST(provisional_compaction_keeps_the_result)
{
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        struct member a, b;
        size_t writes = seed ? 2 + seed % 19 : 400;
        open_member(&a);
        open_member(&b);
        write_randomly(&a, seed, writes, true);
        write_randomly(&b, seed, writes, false);
        EXPECT(summarize(&a) == summarize(&b));
        close_member(&a);
        close_member(&b);
    }
}

static enum err copy_journal(struct member *from, struct member *to, int64_t age_ms, bool restarted)
{
    struct buf copy;
    buf_open(&copy, &from->heap);
    provisional_encode_pending(journal(from), 0, SIZE_MAX, &copy);
    enum err e = provisional_decode_pending(journal(to), buf_all(&copy), age_ms, restarted);
    buf_close(&copy);
    return e;
}

/* Member b has a copy of member a's provisional writes. Once member a has committed them, b must
 * not commit them again. The test makes this harder in two ways: the times in b's copy are inexact,
 * and b sometimes starts its merge, by asking for the ages of conflicting writes, before member a
 * has merged. */
TEST(provisional_copy_is_not_merged_again)
{
    for (uint64_t seed = 0; seed < SEEDS; seed++) {
        struct member a, b;
        open_member(&a);
        open_member(&b);
        write_randomly(&a, seed, 2 + seed % 7, false);
        int expected = summarize(&a);
        b.now_ms = a.now_ms += 1000;
        EXPECT(copy_journal(&a, &b, (int64_t)(seed % 41) - 20, false) == ERR_OK);
        if (seed % 3)
            begin_round(&b, &a);
        merge(&a, &b);
        EXPECT(summarize(&a) == expected);
        finish_round(&b, &a);
        merge(&b, &a);
        EXPECT(summarize(&a) == expected && summarize(&b) == expected);
        close_member(&a);
        close_member(&b);
    }
}

/* Member a has provisional writes, and member b loads a copy of them, as after a restart. Member b
 * merges first. It drops the update of a check's status, because no earlier write defines that
 * check. When member a merges afterwards, it must not commit that update either. */
TEST(provisional_dropped_update_is_not_merged_from_a_copy)
{
    struct member a, b;
    struct catalog_check c = check_of(true, CATALOG_CRITICAL);
    const enum catalog_op ops[] = { CATALOG_CHECK_ADD, CATALOG_CHECK_UPDATE, CATALOG_CHECK_REMOVE,
                                    CATALOG_CHECK_ADD };
    open_member(&a);
    open_member(&b);
    for (size_t i = 0; i < 4; i++)
        submit(&a, (struct catalog_write){ .op = ops[i], .check = &c, .check_id = c.id }, false);
    int expected = summarize(&a);
    b.now_ms = a.now_ms;
    EXPECT(copy_journal(&a, &b, 0, true) == ERR_OK);
    b.now_ms = a.now_ms += 1000;
    merge(&b, &a);
    merge(&a, &b);
    EXPECT(summarize(&a) == expected);
    close_member(&a);
    close_member(&b);
}

TEST(provisional_old_update_survives_a_restarted_members_merge)
{
    struct member a, b;
    struct catalog_write update = { .op = CATALOG_CHECK_UPDATE,
                                    .check_id = SPAN("a"),
                                    .status = CATALOG_CRITICAL };
    open_member(&a);
    open_member(&b);
    submit(&a, update, false);
    int expected = summarize(&a);
    b.now_ms = a.now_ms += 2 * CATALOG_TOMBSTONE_MS;
    EXPECT(copy_journal(&a, &b, 0, true) == ERR_OK);
    merge(&b, &a);
    merge(&a, &b);
    EXPECT(summarize(&a) == expected);
    close_member(&a);
    close_member(&b);
}

TEST(provisional_lost_registration_still_undoes_check_edits)
{
    struct member a, b;
    struct catalog_check c = check_of(true, CATALOG_CRITICAL);
    open_member(&a);
    open_member(&b);
    submit(&a, (struct catalog_write){ .op = CATALOG_CHECK_ADD, .check = &c }, false);
    submit(&a, (struct catalog_write){ .op = CATALOG_CHECK_REMOVE, .check_id = SPAN("a") }, false);
    register_at(&a, 2, true, false);
    b.now_ms = a.now_ms;
    register_at(&a, 3, false, true);
    register_at(&b, 3, false, true);
    int expected = summarize(&b);
    merge(&a, &b);
    EXPECT(summarize(&a) == expected);
    close_member(&a);
    close_member(&b);
}

/* The time of a health check update must not be recorded if the check has been removed from its
 * instance. The recorded time would never be freed. It could also override the updates of another
 * service that reuses the check ID. */
TEST(provisional_update_of_a_vanished_check_leaves_no_time)
{
    struct catalog_check c = check_of(false, CATALOG_PASSING);
    struct catalog_record other = {
        .name = SPAN("other"), .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
    };
    /* Of these four changes, only the first (maintenance mode) keeps the health check `c`. */
    const struct catalog_write changes[] = { { .op = CATALOG_MAINTAIN },
                                             { .op = CATALOG_DEREGISTER },
                                             { .op = CATALOG_CHECK_REMOVE, .check_id = c.id },
                                             { .op = CATALOG_REGISTER, .record = &other } };
    struct provisional_write older = { .place = { .ns = SPAN(CATALOG_NS),
                                                  .agent = SPAN("10.0.0.1") },
                                       .write = { .check_id = c.id, .status = CATALOG_CRITICAL } };
    struct catalog_write update = { .op = CATALOG_CHECK_UPDATE, .check_id = c.id };
    int recorded = 0;
    for (int i = 0; i < 4; i++) {
        struct member a, b;
        open_member(&a);
        open_member(&b);
        submit(&a, update, false);
        submit(&a, changes[i], true);
        merge(&a, &b);
        if (provisional_health_status_is_superseded(a.p, &(struct provisional_entry){ 0 }, &older))
            recorded |= 1 << i;
        close_member(&a);
        close_member(&b);
    }
    EXPECT(recorded == 1);
}

static void count_value(void *context, const struct catalog_key_parts *instance,
                        const struct kv_version *record)
{
    (void)instance;
    *(size_t *)context += kv_value(record).len;
}

TEST(provisional_history_is_limited_and_expires)
{
    static const uint8_t value[1 << 20];
    struct member m;
    open_member(&m);
    struct catalog_write_context x = { .kv = m.kv };
    for (int round = 0; round < 2; round++) {
        size_t bytes = 0;
        for (uint8_t i = 0; i < 40; i++) {
            struct catalog_overlay_entry *list = NULL;
            uint8_t id[] = { 'a' + i / 10, '0' + i % 10 };
            struct span key =
                catalog_build_instance_store_key(CATALOG_SERVICES, SPAN(CATALOG_NS), SPAN("web"),
                                                 SPAN("10.0.0.1"), span_of(id, 2), &m.arena);
            for (int repeat = 0; repeat < 2; repeat++)
                catalog_overlay_put_uncommitted_value(m.c, &x, &list, key,
                                                      span_of(value, sizeof(value)));
            catalog_clear_overlay(m.c, NULL, &list);
        }
        catalog_visit_provisional_value_history(m.c, count_value, &bytes);
        /* Only 31 values fit, because their keys count toward the size limit too. */
        EXPECT(bytes == 31 * sizeof(value));
        catalog_expire_history(m.c, 1);
        EXPECT(m.c->overlay.history_bytes == 0);
    }
    close_member(&m);
}

/* Registers an instance provisionally with port 2. STEP_MS later, the member applies a committed
 * registration with port 3, whose timestamp is `delay_ms` in the past. Returns the instance's port
 * after the merge. */
static int merge_with_delayed_commit(int64_t delay_ms)
{
    struct member a, b;
    open_member(&a);
    open_member(&b);
    a.proposes = true;
    register_at(&a, 2, false, false);
    a.commit_delay_ms = delay_ms;
    register_at(&a, 3, false, true);
    a.commit_delay_ms = 0;
    b.now_ms = a.now_ms += 1000;
    merge(&a, &b);
    int port = summarize(&a) / 1000;
    close_member(&a);
    close_member(&b);
    return port;
}

TEST(provisional_write_follows_an_earlier_write_that_is_applied_later)
{
    EXPECT(merge_with_delayed_commit(STEP_MS + 1) == 2);
    EXPECT(merge_with_delayed_commit(STEP_MS - 1) == 3);
    /* The committed registration's timestamp is so old that the proposer's clock is assumed to be
     * wrong. That registration then counts as the later one, and wins. */
    EXPECT(merge_with_delayed_commit(900) == 3);
}

TEST(provisional_write_is_not_mistaken_for_another_with_the_same_timestamp)
{
    EXPECT(merge_with_delayed_commit(STEP_MS) == 2);
}

/* Like merge_with_delayed_commit, but adds a check to the instance before the merge. The write that
 * adds the check is backdated by `check_delay_ms`, and so can look older than the registration.
 * That happens in practice when the check comes from a merged provisional write. */
static int merge_after_check_edit(int64_t delay_ms, int64_t check_delay_ms)
{
    struct member a, b;
    struct catalog_check c = check_of(true, CATALOG_PASSING);
    open_member(&a);
    open_member(&b);
    register_at(&a, 2, false, false);
    a.commit_delay_ms = delay_ms;
    register_at(&a, 3, false, true);
    register_at(&b, 3, false, true);
    /* The edit is planned at b, whose catalog does not show the provisional write. */
    struct catalog_write_context x = { .catalog = b.c,
                                       .kv = b.kv,
                                       .ns = SPAN(CATALOG_NS),
                                       .agent = SPAN("10.0.0.1"),
                                       .arena = &b.arena };
    struct txn t;
    CHECK(catalog_build_add_check_txn(&x, SPAN("1"), &c, &t) == ERR_OK);
    a.commit_delay_ms = check_delay_ms;
    commit(&a, &t);
    a.commit_delay_ms = 0;
    b.now_ms = a.now_ms += 1000;
    merge(&a, &b);
    int port = summarize(&a) / 1000;
    close_member(&a);
    close_member(&b);
    return port;
}

TEST(provisional_check_edit_does_not_make_a_registration_older)
{
    EXPECT(merge_after_check_edit(0, STEP_MS + 1) == 3);
}

TEST(provisional_check_edit_does_not_make_a_registration_newer)
{
    EXPECT(merge_after_check_edit(STEP_MS + 1, 0) == 2);
}
