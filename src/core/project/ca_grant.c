/* Ends the grants of CAs together with their project or environment. */
#include "core/project/ca_grant.h"
#include "base/text.h"
#include "core/keys/keys.h"

struct span project_split_grant_name(struct span role, struct span *folder)
{
    const uint8_t *at = role.len ? memmem(role.data, role.len, PROJECT_KEY_SEPARATOR, 2) : NULL;
    size_t len = at ? (size_t)(at - role.data) : 0;
    *folder = at ? span_from(role, len + 2) : SPAN_NONE;
    return span_of(role.data, len);
}

void project_end_grants(const struct kv *kv, struct span project, const struct project *after,
                        struct span removed, struct kv_txn *txn, struct arena *arena)
{
    struct kv_range range = { .key = keys_prefix(KEYS_PKI_ROLE),
                              .range_end = keys_prefix_end(KEYS_PKI_ROLE) };
    struct kv_range_result all;
    if (kv_range(kv, &range, arena, &all) != ERR_OK)
        all.n = 0;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, all.n + txn->n_success + 1);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + 1);
    size_t n = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct span key = kv_key(all.items[i]), role = span_from(key, range.key.len), folder;
        span_cut(&role, '/');
        if (span_equal(project_split_grant_name(role, &folder), project) &&
            (after ? !project_folder_environment(kv, after, folder, arena).len
                   : !removed.len || span_equal(folder, removed)))
            ops[n++] = (struct kv_op){ .type = KV_OP_DELETE, .del.key = arena_copy(arena, key) };
    }
    memcpy(ops + n, txn->success, txn->n_success * sizeof(*ops));
    memcpy(compares, txn->compares, txn->n_compares * sizeof(*compares));
    compares[txn->n_compares] = (struct kv_compare){ range.key, range.range_end, KV_IF_MOD,
                                                     KV_IF_LESS, .number = kv_revision(kv) + 1 };
    *txn = (struct kv_txn){ compares, ops, NULL, txn->n_compares + 1, txn->n_success + n, 0 };
}
