/* Determines how up to date a member must be before it runs a GLOBAL_QUORUM request. When in doubt,
 * the member must catch up on all keys of the replication group. */
#include "core/region/quorum.h"
#include "core/region/state_int.h"

static bool key_is_homed_here(const struct region_state *s, struct span key, struct span range_end)
{
    struct region_key_placement place = region_get_key_placement(s->table, key);
    return !range_end.len && place.kind == REGION_HOME && place.may == REGION_WRITABLE;
}

static bool is_homed_here(const struct region_state *s, const struct kv_op *op)
{
    if (op->type == KV_OP_RANGE)
        return key_is_homed_here(s, op->range.key, op->range.range_end);
    if (op->type == KV_OP_PUT)
        return key_is_homed_here(s, op->put.key, SPAN_NONE);
    if (op->type == KV_OP_DELETE)
        return key_is_homed_here(s, op->del.key, op->del.range_end);
    if (op->type != KV_OP_TXN)
        return false;
    const struct kv_txn *t = op->txn;
    bool ours = true;
    for (size_t i = 0; i < t->n_compares; i++)
        ours = ours && key_is_homed_here(s, t->compares[i].key, t->compares[i].range_end);
    for (size_t i = 0; i < t->n_success; i++)
        ours = ours && is_homed_here(s, &t->success[i]);
    for (size_t i = 0; i < t->n_failure; i++)
        ours = ours && is_homed_here(s, &t->failure[i]);
    return ours;
}

struct global_quorum_requirement region_quorum_requirement_for_op(const struct region_state *s,
                                                                  const struct kv_op *op)
{
    struct global_quorum_requirement need = { REGION_NEEDS_ALL, SPAN_NONE };
    if (!s)
        return need;
    if (op->type != KV_OP_RANGE)
        need.kind = is_homed_here(s, op) ? REGION_NEEDS_HOME : REGION_NEEDS_ALL;
    else if (!op->range.range_end.len && !op->range.revision &&
             !region_get_crdt_type_of_key(s->table, op->range.key))
        need = (struct global_quorum_requirement){ REGION_NEEDS_KEY, op->range.key };
    return need;
}
