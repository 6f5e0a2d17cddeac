/* Limits the size of a transaction's response, by counting the bytes that overlapping ranges in it
 * return more than once. */
#include "node/call/etcd/txn_size.h"
#include "node/call/admit.h"

struct tally {
    const struct kv_version **seen; /* a hash set with linear probing */
    size_t slots, free_slots;
    size_t distinct_bytes, repeated_bytes;
};

/* Adds the version to the set. Returns true if it was there already. */
static bool mark_seen(struct tally *t, const struct kv_version *v)
{
    size_t i = (size_t)(((uintptr_t)v * 0x9e3779b97f4a7c15ULL) >> 32) % t->slots;
    for (; t->seen[i]; i = (i + 1) % t->slots)
        if (t->seen[i] == v)
            return true;
    if (t->free_slots > 1) {
        t->free_slots--;
        t->seen[i] = v;
    }
    return false;
}

static bool range_exceeds(struct tally *t, const struct kv_range_result *r)
{
    for (size_t i = 0; i < r->n; i++) {
        if (mark_seen(t, r->items[i]))
            t->repeated_bytes += admit_estimate_pairs_size(&r->items[i], 1, r->keys_only);
        else
            t->distinct_bytes += admit_estimate_pairs_size(&r->items[i], 1, false);
    }
    return t->repeated_bytes > t->distinct_bytes + TXN_REPEATED_BYTES_MAX;
}

static bool result_exceeds(struct tally *t, const struct kv_txn_result *result)
{
    for (size_t i = 0; i < result->n_ops; i++) {
        const struct kv_op_result *op = &result->ops[i];
        if ((op->type == KV_OP_RANGE && range_exceeds(t, &op->range)) ||
            (op->type == KV_OP_TXN && result_exceeds(t, op->txn)))
            return true;
    }
    return false;
}

bool txn_result_is_too_large(const struct kv *kv, const struct kv_txn_result *result,
                             struct alloc *alloc)
{
    const struct reply reply = { .type = REQUEST_TXN, .txn = *result };
    if (admit_estimate_reply_size(&reply) <= TXN_REPEATED_BYTES_MAX)
        return false;
    struct kv_stats stats;
    kv_stats(kv, &stats);
    size_t slots = 2 * (size_t)stats.versions + 1;
    struct tally t = { .slots = slots, .free_slots = slots };
    t.seen = mem_zero(alloc, slots * sizeof(*t.seen));
    bool exceeded = result_exceeds(&t, result);
    mem_free(alloc, t.seen, slots * sizeof(*t.seen));
    return exceeded;
}

/* Executes the ranges that the transaction would execute, and skips its writes. Unless `exact` is
 * set, a range that is sorted by value instead returns all the values that the sort would read. */
static struct kv_txn_result *read_ranges(const struct kv *kv, const struct kv_txn *txn, bool exact,
                                         struct arena *arena)
{
    struct kv_txn_result *out = ARENA_NEW(arena, struct kv_txn_result);
    bool succeeded = kv_compares_hold(kv, txn);
    const struct kv_op *ops = succeeded ? txn->success : txn->failure;
    size_t n = succeeded ? txn->n_success : txn->n_failure;
    out->ops = ARENA_ARRAY(arena, struct kv_op_result, n);
    for (size_t i = 0; i < n; i++) {
        struct kv_op_result *result = &out->ops[out->n_ops];
        result->type = ops[i].type;
        if (ops[i].type == KV_OP_TXN) {
            result->txn = read_ranges(kv, ops[i].txn, exact, arena);
            out->n_ops++;
        } else if (ops[i].type == KV_OP_RANGE) {
            struct kv_range r = ops[i].range;
            if (r.target == KV_BY_VALUE && !exact) {
                r.limit = (int64_t)(kv_range_estimate_keys_scanned(kv, &r) & INT64_MAX);
                r.target = KV_BY_KEY;
                r.order = KV_ORDER_NONE;
                r.keys_only = false;
            }
            out->n_ops += kv_range(kv, &r, arena, &result->range) == ERR_OK;
        }
    }
    return out;
}

bool txn_result_would_be_too_large(const struct kv *kv, const struct kv_txn *txn,
                                   struct alloc *alloc)
{
    struct arena arena;
    arena_open(&arena, alloc);
    bool exceeded = txn_result_is_too_large(kv, read_ranges(kv, txn, false, &arena), alloc);
    arena_close(&arena);
    return exceeded;
}

void txn_rehearse_reads(const struct kv *kv, const struct kv_txn *txn, struct alloc *alloc)
{
    struct arena arena;
    arena_open(&arena, alloc);
    (void)read_ranges(kv, txn, true, &arena);
    arena_close(&arena);
}
