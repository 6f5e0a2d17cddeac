/* Checks whether a stored batch can continue, given what other clients have written since it was
 * planned.
 *
 * A value can depend on several keys of a batch, and be invalid until all of them are written. Each
 * step is therefore validated against the batch's final state. This covers every value, because the
 * last write to the keys that it depends on is either such a step or an ordinary validated
 * write. */
#include "core/config/impact.h"

enum err batch_validate_step(const struct config_callbacks *author, const struct batch *b,
                             const struct kv *kv, const struct kv_txn *step, struct arena *arena,
                             struct config_errors *errors)
{
    struct config_write_options options = { .batch_revision = kv_create_revision(b->head),
                                            .confirmed = true,
                                            .forced = !b->without_force,
                                            .now = !b->without_now,
                                            .accepted = !span_is(b->kind, "import"),
                                            .restores_all = span_is(b->kind, "rollback") };
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, step->n_success);
    struct kv_txn txn = { .success = ops, .pending = batch_index_pending_writes(b, kv, arena) };
    /* Do not validate the operations that only store a change log message. They were also skipped
     * when the batch was first validated. */
    for (const struct kv_op *op = step->success; op < step->success + step->n_success; op++)
        if (impact_analysis_applies_to_key(op->type == KV_OP_PUT ? op->put.key : op->del.key))
            ops[txn.n_success++] = *op;
    struct config_validator *validator =
        config_validator_open(author, &options, &txn, arena, errors);
    enum err e = ERR_OK;
    for (bool more = true; more;)
        e = config_validator_check_next_changes(validator, kv, BATCH_VALIDATED_KEYS, &more);
    config_validator_close(validator);
    return e;
}

struct completed_step {
    const struct kv *kv;
    int64_t revision;
    bool in_effect; /* true if at least one key is still as the step left it */
};

static void check_key(void *context, struct span key, bool deleted)
{
    struct completed_step *step = context;
    const struct kv_version *written, *now = kv_get(step->kv, key, 0);
    if (deleted || !now)
        step->in_effect |= deleted && !now;
    else if (now->mod_revision <= step->revision)
        step->in_effect = true;
    else if (kv_get_from_retained_history(step->kv, key, step->revision, &written) == ERR_OK)
        step->in_effect |= written && span_equal(kv_value(written), kv_value(now));
}

/* True if the bulk write `b` has been undone, or is being undone. An undo that fits in one
 * transaction leaves no record, so this also checks whether any change from the first transaction
 * of `b` is still in effect. Checking that one is enough, because every undo starts with its
 * keys. */
bool batch_was_undone(const struct batch *b, const struct kv *kv, struct arena *arena)
{
    struct batch *all = ARENA_ARRAY(arena, struct batch, 2 * BATCHES_KEPT);
    size_t n = batch_list(kv, 0, 2 * BATCHES_KEPT, arena, all);
    for (size_t i = 0; i < n; i++)
        if (all[i].undoes == b->id && all[i].state == BATCH_RUNNING)
            return true;
    struct kv_range first = batch_key_range(BATCH_DONE_KEYS, b->id, arena);
    struct kv_range_result found;
    first.limit = 1;
    if (kv_range(kv, &first, arena, &found) != ERR_OK || !found.n)
        return false;
    struct completed_step step = { .kv = kv, .revision = found.items[0]->mod_revision };
    return batch_for_each_written_key(found.items[0], check_key, &step) && !step.in_effect;
}
