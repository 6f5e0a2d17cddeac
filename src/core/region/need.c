/* Determines how up to date a member must be before it runs a GLOBAL_QUORUM request. When in doubt,
 * the member must catch up on the whole group. */
#include "core/region/quorum.h"
#include "core/region/state_int.h"

/* True if the JSON operation on a CRDT set has no "remove" field. Text with escapes yields false,
 * as an escape could hide the field's name. */
static bool only_adds(struct span text)
{
    return text.len && !memchr(text.data, '\\', text.len) &&
           !memmem(text.data, text.len, "\"remove\"", sizeof("\"remove\"") - 1);
}

/* True if the put's effect does not depend on the current state. A bounded counter's rejection does
 * depend on it, but a rejected request is run again after catching up. */
static bool is_blind_put(const struct region_state *s, const struct kv_op *op)
{
    if (op->type != KV_OP_PUT || op->put.prev_kv || op->put.ignore_value || op->put.ignore_lease ||
        region_place(s->table, op->put.key).kind != REGION_REPLICATED)
        return false;
    uint8_t type = table_key_crdt_type(s->table, op->put.key);
    if (type == REGION_TYPE_SET)
        return only_adds(op->put.value);
    return type != REGION_TYPE_SIBLINGS && type != REGION_TYPE_FIRST;
}

static bool reads_back(const struct kv_op *op, const struct kv_op *before)
{
    return op->type == KV_OP_RANGE && before->type == KV_OP_PUT && !op->range.range_end.len &&
           !op->range.revision && span_equal(op->range.key, before->put.key);
}

static bool is_blind(const struct region_state *s, const struct kv_op *op)
{
    if (op->type != KV_OP_TXN)
        return is_blind_put(s, op);
    const struct kv_txn *t = op->txn;
    for (size_t i = 0; i < t->n_success; i++)
        if (!is_blind_put(s, &t->success[i]) &&
            !(i && reads_back(&t->success[i], &t->success[i - 1])))
            return false;
    return t->n_success && !t->n_compares;
}

static bool key_is_homed_here(const struct region_state *s, struct span key, struct span range_end)
{
    struct region_place place = region_place(s->table, key);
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

struct region_need region_quorum_classify_op(const struct region_state *s, const struct kv_op *op)
{
    struct region_need need = { REGION_NEEDS_ALL, SPAN_NONE };
    if (!s)
        return need;
    if (op->type != KV_OP_RANGE)
        need.kind = is_blind(s, op)        ? REGION_NEEDS_NOTHING
                    : is_homed_here(s, op) ? REGION_NEEDS_HOME
                                           : REGION_NEEDS_ALL;
    else if (!op->range.range_end.len && !op->range.revision &&
             !table_key_crdt_type(s->table, op->range.key))
        need = (struct region_need){ REGION_NEEDS_KEY, op->range.key };
    return need;
}
