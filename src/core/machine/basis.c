/* Decides whether history has touched what a transaction was planned from. */
#include "base/crc.h"
#include "base/map.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/machine/machine.h"

enum { PAGE_VERSIONS = 256 };

/* Validation reads a name in every environment that inherits it. Leaving the environment out keeps
 * the basis in proportion to the change, however many of those there are. */
uint32_t basis_hash(struct span key)
{
    struct span root = keys_prefix(KEYS_CONFIG);
    root = span_starts(key, root) ? root : keys_prefix(KEYS_FLAG);
    if (!span_starts(key, root))
        return crc32c(0, key.data, key.len);
    struct span name = span_from(key, root.len);
    (void)span_cut(&name, '/');
    return crc32c((uint32_t)root.len, name.data, name.len);
}

static bool is_in_ranges(const struct request_basis *b, struct span key)
{
    size_t low = 0, high = b->n_ranges;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(b->ranges[mid].key, key) <= 0)
            low = mid + 1;
        else
            high = mid;
    }
    struct span end = low ? b->ranges[low - 1].range_end : SPAN_NONE;
    return span_equal(end, SPAN("\0")) || span_compare(key, end) < 0;
}

static bool deletes_below(const struct kv_txn *t, enum keys_prefix_id prefix)
{
    for (const struct kv_op *op = t->success; op < t->success + t->n_success; op++)
        if (op->type == KV_OP_DELETE && span_starts(op->del.key, keys_prefix(prefix)))
            return true;
    return false;
}

static bool puts_below(const struct kv_version *v, enum keys_prefix_id prefix)
{
    return !v->tombstone && span_starts(kv_key(v), keys_prefix(prefix));
}

bool basis_holds(const struct kv *kv, const struct request_basis *basis, const struct kv_txn *txn,
                 struct arena *arena)
{
    const struct kv_version *page[PAGE_VERSIONS];
    struct kv_cursor cursor = { .revision = basis->revision + 1 };
    struct span hashes = basis->hashes;
    struct map written;
    uint32_t hash;
    /* Members free compacted history at different times, so none of it may be consulted. */
    bool holds = kv_compact_revision(kv) <= basis->revision && basis->revision <= kv_revision(kv);
    bool may_refer_to_config = false, may_refer_to_flag = false;
    map_open(&written, arena->alloc);
    for (size_t n; holds && (n = kv_past(kv, &cursor, page, PAGE_VERSIONS)) > 0;)
        for (size_t i = 0; i < n && holds; i++) {
            map_set(&written, basis_hash(kv_key(page[i])), &written);
            holds = !is_in_ranges(basis, kv_key(page[i]));
            struct span value = puts_below(page[i], KEYS_CONFIG) ? kv_value(page[i]) : SPAN_NONE;
            may_refer_to_config |= value.len && memmem(value.data, value.len, "${", 2);
            may_refer_to_flag |= puts_below(page[i], KEYS_FLAG);
        }
    /* Nobody has read a key that only now refers to something that the transaction deletes. */
    if ((may_refer_to_config && deletes_below(txn, KEYS_CONFIG)) ||
        (may_refer_to_flag && deletes_below(txn, KEYS_FLAG)))
        holds = false;
    while (holds && written.n && span_u32(&hashes, &hash))
        holds = !map_get(&written, hash);
    map_close(&written);
    return holds;
}
