/* Builds the compares that make a write fail if a concurrent write has changed the set of values
 * that it affects. For example, one client edits config A while another makes the guarded config B
 * refer to A. The edit of A never read B, so comparing the keys that it read cannot detect the
 * race.
 *
 * Therefore a structural write, one that changes such dependencies (impact.structural), also puts
 * the key "confman/fence", and every validated write requires that key to be unchanged. If the edit
 * of A commits second, it fails on that compare. If it commits first, the structural write fails
 * instead, because a structural write also compares the keys that it read. Writes that are not
 * structural never conflict with each other.
 *
 * While a guard has "refuse_raw", raw writes (those through etcd's API or /v1/keys) follow the same
 * rules. They carry the compares and the put in a struct request_fence.
 *
 * The start of a rollout always puts the key, so that a concurrent write to one of its keys is
 * refused instead of ending it. Writes therefore compare the key even without guards or schemas,
 * unless they only switch flags off.
 *
 * Imports, rollbacks, promotions and all large changes compare and put the key, even without guards
 * or schemas. So does a write whose reads read_set_build_compares cannot cover. */
#include "base/check.h"
#include "core/config/guard/impact.h"
#include "core/flagset/flagset.h"

/* Returns a compare that fails if a key in the range is created or modified after the current
 * revision. The compare cannot detect a deletion. So any deletion that could invalidate a
 * concurrent write also puts the key "confman/fence", and the concurrent write has a separate
 * compare on that key. */
struct kv_compare config_compare_no_puts(const struct kv *kv, struct span key, struct span end)
{
    return (struct kv_compare){ .key = key,
                                .range_end = end,
                                .target = KV_IF_MOD,
                                .result = KV_IF_LESS,
                                .number = kv_revision(kv) + 1 };
}

/* Builds one transaction compare that detects a concurrent write to any key that validation has
 * read. It covers the whole range from the lowest to the highest of those keys. */
static struct kv_compare span_of_reads_unchanged(const struct impact *m, struct arena *arena)
{
    struct span first = m->seen->items[0].key, last = first;
    for (const struct read_key *k = m->seen->items; k < m->seen->items + m->seen->n; k++) {
        first = span_compare(k->key, first) < 0 ? k->key : first;
        last = span_compare(k->key, last) > 0 ? k->key : last;
    }
    return config_compare_no_puts(m->kv, first, ARENA_JOIN(arena, last, SPAN("\0")));
}

/* Builds at most `capacity` compares that fail if a concurrent write changes a key that validation
 * has read.
 *
 * Normally there is one compare for each key, and range compares for each scanned environment. If
 * that would be too many, a single range compare replaces them all. Its range runs from the first
 * to the last key that was read, or covers all configs and flags. */
static size_t compare_reads(const struct impact *m, struct kv_compare *out, size_t capacity,
                            struct arena *arena)
{
    const struct read_set *seen = m->seen;
    size_t n = 0, needed = 0;
    for (const struct impact_environment *e = m->environments; e && m->scanned; e = e->next)
        needed += e->read ? 2 : 0;
    if (seen->over || needed + seen->n > capacity) {
        *out = seen->over || m->scanned ? config_compare_no_puts(m->kv, keys_prefix(KEYS_CONFIG),
                                                                 keys_prefix_end(KEYS_FLAG))
                                        : span_of_reads_unchanged(m, arena);
        return 1;
    }
    for (const struct impact_environment *e = m->environments; e && m->scanned; e = e->next) {
        struct span prefixes[] = { config_build_store_key(arena, e->name, SPAN_NONE),
                                   flagset_key(arena, e->name, SPAN_NONE) };
        for (size_t i = 0; i < 2 && e->read; i++)
            out[n++] =
                config_compare_no_puts(m->kv, prefixes[i], kv_prefix_end(prefixes[i], arena));
    }
    for (size_t i = 0; i < seen->n; i++)
        out[n++] = mod_revision_equals(seen->items[i].key, seen->items[i].mod_revision);
    return n;
}

struct kv_compare config_build_fence_precondition(const struct kv *kv)
{
    const struct kv_version *fence = kv_get(kv, keys_prefix(KEYS_FENCE), 0);
    return mod_revision_equals(keys_prefix(KEYS_FENCE), fence ? fence->mod_revision : 0);
}

void config_txn_require_fence_key_unchanged(const struct kv *kv, struct kv_txn *txn,
                                            struct arena *arena)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + 1);
    if (txn->n_compares)
        memcpy(all, txn->compares, txn->n_compares * sizeof(*all));
    all[txn->n_compares++] = config_build_fence_precondition(kv);
    txn->compares = all;
}

void config_txn_add_fence(struct kv_txn *txn, struct arena *arena)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, txn->n_success + 1);
    if (txn->n_success)
        memcpy(ops, txn->success, txn->n_success * sizeof(*ops));
    ops[txn->n_success++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = keys_prefix(KEYS_FENCE) } };
    txn->success = ops;
}

static size_t add_compares(const struct impact *m, struct kv_compare *out, size_t capacity,
                           struct arena *arena)
{
    CHECK(capacity >= FENCE_COMPARES_MIN && m->seen);
    out[0] = config_build_fence_precondition(m->kv);
    return m->structural ? 1 + compare_reads(m, out + 1, capacity - 1, arena) : 1;
}

size_t impact_build_compares(const struct impact *m, struct kv_txn *txn, struct kv_compare *out,
                             size_t capacity, struct arena *arena)
{
    if (m->structural)
        config_txn_add_fence(txn, arena);
    return add_compares(m, out, capacity, arena);
}

void impact_build_raw_compares(const struct impact *m, struct span deleted, struct span deleted_end,
                               struct request_fence *out, struct arena *arena)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, KV_OPS_MAX);
    size_t n = 0;
    all[n++] = config_prefix_unchanged(m->kv, KEYS_GUARD);
    if (deleted.len)
        all[n++] = config_compare_no_puts(m->kv, deleted, deleted_end);
    n += add_compares(m, all + n, KV_OPS_MAX - n, arena);
    *out = (struct request_fence){ .condition = { .compares = all, .n_compares = n },
                                   .puts = m->structural };
}
