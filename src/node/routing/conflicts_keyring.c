/* Resolves the conflicts of key rings without dropping an encryption key: the loser's keys are kept
 * (core/secret/keyring.h), and a ring that exists is never overwritten. */
#include "core/secret/keyring.h"
#include "core/txn/txn.h"
#include "node/routing/routing_int.h"

static struct keyring_loss loss_of(struct call *call, const struct region_conflict *c)
{
    const struct kv_version *now = kv_get(call->node->machine.kv, c->key, 0);
    if (c->space != REGION_KEY || c->lost.deleted)
        return (struct keyring_loss){ 0 };
    return keyring_loss(c->key, c->value, now ? kv_value(now) : SPAN_NONE, !now && c->won.number,
                        &call->arena);
}

bool conflict_is_of_live_ring(const struct call *call, const struct region_conflict *c)
{
    return c->space == REGION_KEY && keyring_is_ring(c->key) &&
           kv_get(call->node->machine.kv, c->key, 0);
}

bool conflict_ring_can_merge(struct call *call, const struct region_conflict *c)
{
    if (loss_of(call, c).only_keys)
        return true;
    call_refuse_http(call, ERR_PRECONDITION,
                     "restoring this write would replace encryption keys that are in use: repeat "
                     "the change of the seal, mount or transit key if you want it, and discard the "
                     "conflict, which keeps its keys");
    return false;
}

bool conflict_keep_keys(struct call *call, const struct region_conflict *c, struct txn *t)
{
    struct keyring_entry keep = loss_of(call, c).keep;
    if (!keep.name.len)
        return true;
    if (!regions_upgraded(call->node->machine.regions)) {
        call_refuse_http(call, ERR_LEVEL,
                         "this conflict holds encryption keys, which can be merged once all "
                         "regions have cluster version 12");
        return false;
    }
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = keep.name, .value = keep.value } };
    return true;
}
