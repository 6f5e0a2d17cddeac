/* Checks whether a stored batch can continue, given what other clients have written since it was
 * planned.
 *
 * Each step is validated against the state that the whole batch will produce, not the state after
 * that step. The reason is that a value can depend on several keys of the batch, and be invalid
 * until all of them are written.
 *
 * Guards apply to the state after each step, but a guard's deletion limit is checked only when the
 * batch starts. Flags are validated only before each step. */
#include "core/config/change/draft_conflicts.h"
#include "core/config/check_int.h"

/* A batch step gets one compare for each key that its values refer to, so that it fails if that key
 * is written concurrently. This is the limit on those compares; further keys are not protected. One
 * compare on a whole key range would protect them all, but constant writes to that range would then
 * make the step fail forever. */
enum { TARGET_COMPARES_MAX = 80 };

/* Adds compares to a batch's step, so that it fails if a concurrent write changes a key that its
 * values refer to. */
static void compare_targets(const struct read_set *targets, struct kv_txn *step,
                            struct arena *arena)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, step->n_compares + targets->n);
    step->compares = memcpy(all, step->compares, step->n_compares * sizeof(*all));
    for (size_t i = 0; i < targets->n && step->n_compares <= TARGET_COMPARES_MAX; i++)
        all[step->n_compares++] =
            mod_revision_equals(targets->items[i].key, targets->items[i].mod_revision);
}

enum err batch_validate_step(const struct config_callbacks *author, const struct batch *b,
                             int64_t approvals, const struct kv *kv, struct kv_txn *step,
                             struct arena *arena, struct config_errors *errors)
{
    struct config_write_options options = { .confirmed = true,
                                            .forced = !b->without_force,
                                            .now = !b->without_now,
                                            .approvals = approvals,
                                            .accepted = span_is(b->kind, "rollback") ||
                                                        span_is(b->kind, "undo"),
                                            .restores_all = span_is(b->kind, "rollback") };
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, step->n_success);
    struct kv_txn txn = { .success = ops,
                          .pending = batch_build_index_of_pending_writes(b, kv, arena) };
    /* Do not validate the operations that only store a change log message. They were also skipped
     * when the batch was first validated. */
    for (const struct kv_op *op = step->success; op < step->success + step->n_success; op++)
        if (impact_analysis_applies_to_key(op->type == KV_OP_PUT ? op->put.key : op->del.key))
            ops[txn.n_success++] = *op;
    struct read_set targets = { .arena = arena };
    struct config_validator *validator =
        config_validator_open(author, &options, &txn, &targets, arena, errors);
    enum err e = ERR_OK;
    for (bool more = true; more;)
        e = config_validator_check_next_changes(validator, kv, BATCH_VALIDATED_KEYS, &more);
    config_validator_close(validator);
    compare_targets(&targets, step, arena);
    if (e != ERR_OK || !approvals || !draft_step_inputs_changed(author, kv, &txn, arena))
        return e;
    struct config_error f = { .message = SPAN("a value that the draft refers to or inherits has "
                                              "changed since it was approved: propose it again") };
    config_error_add(errors, &f, arena);
    return ERR_CONFLICT;
}

/* ---- detecting other clients' writes ---- */

struct input_check {
    struct pending_writes *batch;
    struct arena *arena;
    bool changed;
};

/* Sets c->changed if, since the batch was planned, another client has changed the config `key` or
 * the parent setting of its environment. */
static void check_input(void *context, struct span key)
{
    struct input_check *c = context;
    struct span environment, name;
    config_split_key(key, &environment, &name);
    c->changed =
        c->changed || batch_key_changed_since_plan(c->batch, key) ||
        batch_key_changed_since_plan(c->batch, environment_record_key(c->arena, environment));
}

bool batch_config_may_have_changed(const struct impact *m, const struct impact_value *v,
                                   struct arena *arena)
{
    const struct impact_environment *e = v->environment;
    struct input_check c = { .batch = m->txn->pending, .arena = arena };
    struct config_callbacks unrestricted = { .provides = m->world->provides,
                                             .links = m->world->links,
                                             .context = m->world->context };
    struct resolve_context r = { .world = &unrestricted,
                                 .kv = m->kv,
                                 .txn = m->txn,
                                 .arena = arena,
                                 .on_lookup = check_input,
                                 .on_lookup_context = &c };
    struct typed_value value = v->stored[IMPACT_AFTER];
    struct span source = v->source[IMPACT_AFTER], key = SPAN_NONE;
    for (size_t i = 0; i < e->levels[IMPACT_AFTER] && !span_equal(key, source); i++) {
        key = config_build_store_key(arena, e->chain[IMPACT_AFTER][i]->name, v->name);
        check_input(&c, key);
    }
    return resolve(&r, source, e->name, value.value, value.type, &value.value) != ERR_OK ||
           c.changed;
}

/* ---- detecting that a completed step's writes have been undone ---- */

struct completed_step {
    const struct kv *kv;
    int64_t revision;
    size_t kept, lost; /* numbers of keys that still have, or no longer have, the step's value */
};

static void count_key(void *context, struct span key, bool deleted)
{
    struct completed_step *step = context;
    const struct kv_version *now = kv_get(step->kv, key, 0);
    bool kept = deleted
                    ? !now
                    : now && batch_key_value_is_same_as_at_revision(step->kv, key, step->revision);
    step->lost += !kept;
    /* step->kept counts the keys that are still as the batch step left them, as evidence that the
     * step has not been undone. Do not count a key that already had that value before the step,
     * because an undo would leave it the same. */
    step->kept +=
        kept && !batch_key_value_is_same_as_at_revision(step->kv, key, step->revision - 1);
}

/* True if a running batch is undoing `b`, or if the keys of `b` have been reverted.
 *
 * A small undo is a single transaction and leaves no batch record, so only the keys themselves
 * reveal it. It is enough to read the keys of the first step of `b`, because every undo starts with
 * those. */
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
    return batch_for_each_key_written_by_step(found.items[0], count_key, &step) && step.lost &&
           !step.kept;
}
