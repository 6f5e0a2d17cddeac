/* Applies the same commands to two machines, one at once and one in steps of a few keys, and checks
 * that the results are identical. */
#include "base/prng.h"
#include "base/test.h"
#include "core/keys/keys.h"
#include "core/machine/long.h"
#include "core/region/region.h"

enum { KEYS = 60, LEASES = 4, COMMANDS = 250, SEEDS = 40 };

struct pair {
    struct alloc heap;
    struct arena arena;
    struct prng p;
    struct machine whole, steps;
    struct buf bytes;
    uint64_t index;
    size_t paused; /* number of steps taken */
};

static uint32_t below(struct pair *w, uint64_t n)
{
    return (uint32_t)prng_below(&w->p, n);
}

static struct span some_key(struct pair *w)
{
    static const char *const roots[] = { "a/", "b/", "confman/config/x/" };
    struct buf b;
    buf_open(&b, w->arena.alloc);
    uint32_t i = below(w, KEYS);
    buf_format(&b, "%s%02u", roots[i % 3], i);
    struct span key = arena_copy(&w->arena, buf_all(&b));
    buf_close(&b);
    return key;
}

static struct kv_put some_put(struct pair *w)
{
    return (struct kv_put){ .key = some_key(w),
                            .value = span_of((const uint8_t *)"0123456789", below(w, 10)),
                            .lease = below(w, 3) ? 0 : 1 + below(w, LEASES),
                            .prev_kv = below(w, 2) };
}

static struct kv_delete some_delete(struct pair *w)
{
    static const char *const ends[][2] = {
        { "a/", "a0" }, { "a", "z" }, { "b/", "\0" }, { "confman/", "confman0" }
    };
    const char *const *e = ends[below(w, 4)];
    bool open = !e[1][0];
    if (below(w, 3) == 0)
        return (struct kv_delete){ .key = some_key(w) };
    return (struct kv_delete){ .key = span_text(e[0]),
                               .range_end = open ? SPAN("\0") : span_text(e[1]),
                               .prev_kv = below(w, 2) };
}

static struct kv_txn some_txn(struct pair *w, int depth)
{
    enum { OPS = 5 };
    struct kv_op *ops = ARENA_ARRAY(&w->arena, struct kv_op, OPS);
    struct kv_compare *compare = ARENA_NEW(&w->arena, struct kv_compare);
    *compare = (struct kv_compare){ .key = some_key(w),
                                    .target = KV_IF_VERSION,
                                    .result = (int32_t)below(w, 4),
                                    .number = below(w, 3) };
    for (int i = 0; i < OPS; i++) {
        /* The first operation is always a write. */
        uint32_t roll = i ? below(w, depth ? 10 : 8) : below(w, 6);
        if (roll < 3) {
            ops[i] = (struct kv_op){ .type = KV_OP_PUT, .put = some_put(w) };
        } else if (roll < 6) {
            ops[i] = (struct kv_op){ .type = KV_OP_DELETE, .del = some_delete(w) };
        } else if (roll < 8) {
            ops[i] = (struct kv_op){
                .type = KV_OP_RANGE,
                .range = { .key = SPAN("a"), .range_end = SPAN("z"), .limit = below(w, 20) }
            };
        } else {
            struct kv_txn *inner = ARENA_NEW(&w->arena, struct kv_txn);
            *inner = some_txn(w, depth - 1);
            ops[i] = (struct kv_op){ .type = KV_OP_TXN, .txn = inner };
        }
    }
    return (struct kv_txn){ .compares = compare,
                            .n_compares = below(w, 2),
                            .success = ops,
                            .n_success = OPS,
                            .failure = ops,
                            .n_failure = below(w, OPS) };
}

static struct span some_author(struct pair *w)
{
    static const char *const names[] = { "", "me", "you", "somebody", "another" };
    return span_text(names[below(w, 5)]);
}

static struct request some_request(struct pair *w)
{
    struct request r = { .type = REQUEST_PUT, .author = some_author(w) };
    uint32_t roll = below(w, 100);
    if (roll < 60) {
        r.put = some_put(w);
    } else if (roll < 68) {
        r.type = REQUEST_DELETE;
        r.del = some_delete(w);
    } else if (roll < 85) {
        r.type = REQUEST_TXN;
        r.txn = some_txn(w, 2);
    } else if (roll < 90) {
        r.type = below(w, 2) ? REQUEST_LEASE_REVOKE : REQUEST_LEASE_EXPIRE;
        if (r.type == REQUEST_LEASE_REVOKE)
            r.lease.id = 1 + below(w, LEASES);
        else
            r.expire.id = 1 + below(w, LEASES), r.expire.as_of = w->index - below(w, 3);
    } else if (roll < 95) {
        r.type = REQUEST_LEASE_GRANT;
        r.lease.id = 1 + below(w, LEASES);
        r.lease.ttl_s = 60;
    } else if (roll < 97) {
        r.type = REQUEST_LIMIT_SET;
        r.limit = (struct limit_rule){ .kind = LIMIT_PREFIX,
                                       .name = below(w, 2) ? SPAN("a/") : SPAN_NONE,
                                       .keys_max = 10 + below(w, 40),
                                       .bytes_max = 500 };
    } else {
        r.type = REQUEST_COMPACT;
        r.compact.revision = kv_revision(w->whole.kv) - below(w, 10);
    }
    return r;
}

/* ---- the state visible to readers ---- */

static void read_one(struct pair *w, struct machine *m, const struct request *r, struct buf *out)
{
    struct reply reply;
    machine_read(m, r, 0, &w->arena, &reply);
    buf_u64(out, (uint64_t)reply.revision);
    buf_u64(out, (uint64_t)reply.err);
    if (reply.err == ERR_OK && r->type == REQUEST_HASH_ALL)
        buf_u32(out, reply.hash.hash);
    for (size_t i = 0; reply.err == ERR_OK && r->type == REQUEST_RANGE && i < reply.range.n; i++) {
        buf_u64(out, (uint64_t)reply.range.items[i]->mod_revision);
        buf_span(out, kv_key(reply.range.items[i]));
    }
    if (reply.err == ERR_OK && r->type == REQUEST_RANGE)
        buf_u64(out, (uint64_t)reply.range.count);
    for (size_t i = 0; r->type == REQUEST_LEASE_LOOK && i < reply.look.info.n_keys; i++)
        buf_span(out, reply.look.info.keys[i]);
}

static void dump_visible_state(struct pair *w, struct machine *m, struct buf *out)
{
    struct request r = { .type = REQUEST_HASH_ALL };
    read_one(w, m, &r, out);
    r = (struct request){ .type = REQUEST_RANGE,
                          .range = { .key = SPAN("a"), .range_end = SPAN("\0") } };
    read_one(w, m, &r, out);
    r.range.limit = 7;
    r.range.order = KV_ORDER_DESCEND;
    read_one(w, m, &r, out);
    for (int64_t id = 1; id <= LEASES; id++) {
        r = (struct request){ .type = REQUEST_LEASE_LOOK, .lease = { .id = id, .keys = true } };
        read_one(w, m, &r, out);
    }
    for (size_t i = 0; i < limit_count(m->limit); i++) {
        buf_u64(out, (uint64_t)limit_at(m->limit, i)->keys);
        buf_u64(out, (uint64_t)limit_at(m->limit, i)->bytes);
    }
    struct kv_stats stats;
    kv_stats(m->kv, &stats);
    buf_u64(out, (uint64_t)stats.keys);
    buf_u64(out, (uint64_t)stats.versions);
    buf_u64(out, stats.live_bytes);
    buf_u64(out, m->applied_index);
    buf_u32(out, m->digest);
}

static bool same_visible_state(struct pair *w)
{
    struct buf a, b;
    buf_open(&a, &w->heap);
    buf_open(&b, &w->heap);
    dump_visible_state(w, &w->whole, &a);
    dump_visible_state(w, &w->steps, &b);
    bool same = span_equal(buf_all(&a), buf_all(&b));
    buf_close(&a);
    buf_close(&b);
    return same;
}

static void save(struct machine *m, struct buf *out)
{
    struct machine_save *s = machine_save_open(m, m->alloc);
    while (machine_save_step(s, 1000, out))
        ;
    machine_save_close(s);
}

static bool same_checkpoint(struct pair *w)
{
    struct buf a, b;
    buf_open(&a, &w->heap);
    buf_open(&b, &w->heap);
    save(&w->whole, &a);
    save(&w->steps, &b);
    bool same = span_equal(buf_all(&a), buf_all(&b));
    buf_close(&a);
    buf_close(&b);
    return same;
}

/* ---- the results of a command ---- */

static bool same_version(const struct kv_version *a, const struct kv_version *b)
{
    return !a || !b
               ? a == b
               : a->mod_revision == b->mod_revision && kv_sub_revision(a) == kv_sub_revision(b) &&
                     a->tombstone == b->tombstone && span_equal(kv_key(a), kv_key(b)) &&
                     span_equal(kv_value(a), kv_value(b));
}

static bool same_changes(const struct kv_change *a, size_t n_a, const struct kv_change *b,
                         size_t n_b)
{
    bool same = n_a == n_b;
    for (size_t i = 0; same && i < n_a; i++)
        same = same_version(a[i].now, b[i].now) && same_version(a[i].prev, b[i].prev) &&
               same_version(a[i].replaced, b[i].replaced);
    return same;
}

static bool same_deleted(const struct kv_delete_result *a, const struct kv_delete_result *b)
{
    bool same = a->deleted == b->deleted && a->n_prev == b->n_prev;
    for (size_t i = 0; same && i < a->n_prev; i++)
        same = same_version(a->prev[i], b->prev[i]);
    return same;
}

static bool same_txn(const struct kv_txn_result *a, const struct kv_txn_result *b)
{
    bool same = a->succeeded == b->succeeded && a->n_ops == b->n_ops;
    for (size_t i = 0; same && i < a->n_ops; i++) {
        const struct kv_op_result *x = &a->ops[i], *y = &b->ops[i];
        same = x->type == y->type && x->revision == y->revision;
        if (same && x->type == KV_OP_TXN)
            same = same_txn(x->txn, y->txn);
        else if (same && x->type == KV_OP_DELETE)
            same = same_deleted(&x->del, &y->del);
        else if (same && x->type == KV_OP_PUT)
            same = same_version(x->put.prev, y->put.prev);
        for (size_t k = 0; same && x->type == KV_OP_RANGE && k < x->range.n; k++)
            same = x->range.n == y->range.n && same_version(x->range.items[k], y->range.items[k]);
    }
    return same;
}

static bool same_reply(const struct reply *a, const struct reply *b)
{
    bool same = a->type == b->type && a->err == b->err && a->revision == b->revision;
    if (same && a->err == ERR_OK && a->type == REQUEST_TXN)
        return same_txn(&a->txn, &b->txn);
    return same && (a->err || a->type != REQUEST_DELETE || same_deleted(&a->del, &b->del));
}

/* True if the helper lists in `d` agree with its full list of changes. `puts` has the changes that
 * are not deletions, `own` those of reserved keys, and `runs` the positions where a run of
 * ascending keys starts. */
static bool lists_agree(const struct machine_done *d)
{
    size_t puts = 0, own = 0, runs = 0;
    for (size_t i = 0; i < d->n_changes; i++) {
        const struct kv_version *now = d->changes[i].now;
        puts += !now->tombstone && d->puts[puts].now == now;
        own += keys_is_reserved(kv_key(now)) && d->own[own].now == now;
        if (runs < d->n_runs && d->runs[runs] == i)
            runs++;
        else if (i == 0 || span_compare(kv_key(d->changes[i - 1].now), kv_key(now)) >= 0)
            return false;
    }
    return puts == d->n_puts && own == d->n_own && runs == d->n_runs;
}

static bool apply_both(struct pair *w, const struct request *r)
{
    struct reply a, b;
    const struct kv_change *changes_a, *changes_b;
    size_t n_a, n_b;
    buf_reset(&w->bytes);
    machine_command(r, 1700000000000 + (int64_t)w->index, 1, &w->bytes);
    struct span bytes = buf_all(&w->bytes);
    const struct machine_done *d = NULL;
    bool ok = machine_apply(&w->steps, ++w->index, 1, bytes, 0, &w->arena, &b, &changes_b, &n_b) ==
              ERR_OK;
    while (machine_is_bulk_delete_running(&w->steps) && !d) {
        ok = ok && (below(w, 4) || (same_visible_state(w) && same_checkpoint(w)));
        d = machine_bulk_delete_step(&w->steps, 1 + below(w, 9));
        w->paused++;
    }
    ok = ok &&
         machine_apply(&w->whole, w->index, 1, bytes, 0, &w->arena, &a, &changes_a, &n_a) == ERR_OK;
    if (d) {
        b = *d->reply;
        changes_b = d->changes;
        n_b = d->n_changes;
        ok = ok && lists_agree(d);
    }
    ok = ok && same_reply(&a, &b) && same_changes(changes_a, n_a, changes_b, n_b);
    do {
        ok = ok && same_visible_state(w);
    } while (d && machine_bulk_delete_cleanup_step(&w->steps, 1 + below(w, 9)));
    return ok;
}

static bool run(uint64_t seed)
{
    static struct pair w;
    w = (struct pair){ .p = { seed } };
    alloc_heap(&w.heap);
    struct alloc heap_whole, heap_steps;
    alloc_heap(&heap_whole);
    alloc_heap(&heap_steps);
    arena_open(&w.arena, &w.heap);
    buf_open(&w.bytes, &w.heap);
    machine_open(&w.whole, &heap_whole);
    machine_open(&w.steps, &heap_steps);
    w.steps.long_keys = 1 + below(&w, 5);
    bool ok = true;
    for (int i = 0; ok && i < COMMANDS; i++) {
        struct request r = some_request(&w);
        ok = apply_both(&w, &r);
        if (below(&w, 4) == 0) {
            kv_compact_step(w.whole.kv, SIZE_MAX);
            kv_compact_step(w.steps.kv, SIZE_MAX);
            lease_free_step(w.steps.lease, 3);
        }
        arena_reset(&w.arena);
    }
    ok = ok && same_visible_state(&w) && same_checkpoint(&w) && w.paused > 50;
    machine_close(&w.whole);
    machine_close(&w.steps);
    buf_close(&w.bytes);
    arena_close(&w.arena);
    return ok && w.heap.used == 0 && heap_whole.used == 0 && heap_steps.used == 0;
}

TEST(machine_in_steps_is_the_same)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        bool same = run(seed);
        if (!same)
            printf("seed %d\n", (int)seed);
        EXPECT(same);
    }
}

/* A long command can be interrupted at any step, by a received checkpoint or by shutdown. */
TEST(machine_ends_at_work)
{
    for (size_t stop = 0; stop < 30; stop++) {
        struct alloc heap;
        struct arena arena;
        struct machine m;
        struct reply reply;
        const struct kv_change *changes;
        size_t n;
        struct buf b;
        alloc_heap(&heap);
        arena_open(&arena, &heap);
        buf_open(&b, &heap);
        machine_open(&m, &heap);
        m.long_keys = 5;
        for (uint64_t i = 1; i <= 21; i++) {
            uint8_t key = (uint8_t)i;
            struct request r = { .type = REQUEST_PUT, .put = { .key = span_of(&key, 1) } };
            if (i == 21)
                r = (struct request){ .type = REQUEST_DELETE,
                                      .del = { .key = SPAN("\0"), .range_end = SPAN("\0") } };
            buf_reset(&b);
            machine_command(&r, 1, 0, &b);
            EXPECT(machine_apply(&m, i, 1, buf_all(&b), 0, &arena, &reply, &changes, &n) == ERR_OK);
        }
        EXPECT(machine_is_bulk_delete_running(&m));
        const struct machine_done *d = NULL;
        for (size_t i = 0; i < stop && machine_is_bulk_delete_running(&m); i++) {
            if (d)
                machine_bulk_delete_cleanup_step(&m, 2);
            else
                d = machine_bulk_delete_step(&m, 2);
        }
        machine_reset(&m);
        EXPECT(!machine_is_bulk_delete_running(&m) && m.long_keys == 5 && kv_revision(m.kv) == 1);
        machine_close(&m);
        buf_close(&b);
        arena_close(&arena);
        EXPECT(heap.used == 0);
    }
}

TEST(machine_keeps_the_receipt_of_a_long_command_for_a_limited_time)
{
    static const uint8_t id[REGION_REQUEST_BYTES] = { 1 };
    const struct request put = { .type = REQUEST_PUT, .put.key = SPAN("a") };
    const struct request del = { .type = REQUEST_DELETE,
                                 .id = id,
                                 .del = { .key = SPAN("a"), .range_end = SPAN("b") } };
    const struct {
        const struct request *request;
        int64_t at_ms;
        enum err err;
    } steps[] = { { &put, 1, ERR_OK },
                  { &del, 1, ERR_OK },
                  { &put, 1, ERR_OK },
                  { &del, REGION_REQUEST_MS, ERR_REGION_REPEATED },
                  { &del, REGION_REQUEST_MS + 1, ERR_OK } };
    struct alloc heap;
    struct arena arena;
    struct machine m;
    struct buf b;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&b, &heap);
    machine_open(&m, &heap);
    m.level = MACHINE_LEVEL_0_5;
    m.long_keys = 1;
    for (size_t i = 0; i < sizeof(steps) / sizeof(*steps); i++) {
        struct reply reply;
        const struct kv_change *changes;
        size_t n;
        buf_reset(&b);
        machine_command(steps[i].request, steps[i].at_ms, 0, &b);
        EXPECT(machine_apply(&m, i + 1, 1, buf_all(&b), 0, &arena, &reply, &changes, &n) == ERR_OK);
        EXPECT(reply.err == steps[i].err);
        EXPECT(machine_is_bulk_delete_running(&m) == (steps[i].request == &del && !steps[i].err));
        while (machine_is_bulk_delete_running(&m) && !machine_bulk_delete_step(&m, 2))
            continue;
        while (machine_is_bulk_delete_running(&m))
            machine_bulk_delete_cleanup_step(&m, 2);
    }
    machine_close(&m);
    buf_close(&b);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

/* Tests nested transactions whose deletions together exceed KV_OPS_MAX, the limit for a single
 * transaction. */
TEST(machine_bounds_many_nested_deletions)
{
    enum { EACH = KV_OPS_MAX / 2 };
    struct kv_op deletions[EACH], inner[EACH];
    struct kv_txn txn = { .success = deletions, .n_success = EACH };
    struct alloc heap;
    struct arena arena;
    struct machine m;
    struct reply reply;
    const struct kv_change *changes;
    size_t n;
    struct buf b;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&b, &heap);
    machine_open(&m, &heap);
    for (int i = 0; i < EACH; i++) {
        deletions[i] = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = SPAN("a") } };
        inner[i] = (struct kv_op){ .type = KV_OP_TXN, .txn = &txn };
    }
    struct request r = { .type = REQUEST_LIMIT_SET,
                         .limit = { .kind = LIMIT_PREFIX, .name = SPAN("a"), .keys_max = 1 } };
    machine_command(&r, 1, 0, &b);
    EXPECT(machine_apply(&m, 1, 1, buf_all(&b), 0, &arena, &reply, &changes, &n) == ERR_OK);
    r = (struct request){ .type = REQUEST_TXN, .txn = { .success = inner, .n_success = EACH } };
    EXPECT(request_check(&r, &arena) == ERR_OK);
    buf_reset(&b);
    machine_command(&r, 1, 0, &b);
    EXPECT(machine_apply(&m, 2, 1, buf_all(&b), 0, &arena, &reply, &changes, &n) == ERR_OK);
    EXPECT(reply.err == ERR_OK && n == 0);
    machine_close(&m);
    buf_close(&b);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
