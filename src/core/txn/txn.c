/* Builds compare-and-swap transactions; see txn.h. */
#include "core/txn/txn.h"
#include "base/check.h"

void txn_require_mod_revision(struct txn *t, struct span key, int64_t mod_revision)
{
    CHECK(t->n_compares < TXN_MAX);
    t->compares[t->n_compares++] = (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = mod_revision
    };
}

void txn_require_unchanged(struct txn *t, const struct kv *kv, struct span key)
{
    const struct kv_version *v = kv_get(kv, key, 0);
    txn_require_mod_revision(t, key, v ? v->mod_revision : 0);
}

void txn_require_no_put_in_prefix(struct txn *t, const struct kv *kv, struct span prefix)
{
    CHECK(t->n_compares < TXN_MAX);
    t->compares[t->n_compares++] =
        (struct kv_compare){ .key = prefix,
                             .range_end = kv_prefix_end(prefix, t->arena),
                             .target = KV_IF_MOD,
                             .result = KV_IF_LESS,
                             .number = kv_revision(kv) + 1 };
}

void txn_put(struct txn *t, struct span key, struct buf *value)
{
    CHECK(t->n_ops < TXN_MAX);
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT,
                        .put = { .key = key, .value = arena_take(t->arena, value) } };
}

void txn_delete(struct txn *t, struct span key, struct span range_end)
{
    CHECK(t->n_ops < TXN_MAX);
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key, .range_end = range_end } };
}

struct request txn_to_request(const struct txn *t, bool as_system)
{
    struct request r = { .type = REQUEST_TXN,
                         .txn = { t->compares, t->ops, NULL, t->n_compares, t->n_ops, 0 } };
    if (as_system)
        r.author = SPAN("server"), r.auth_revision = REQUEST_BY_NODE;
    return r;
}
