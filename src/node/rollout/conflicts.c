/* Reconciles a rollout that both the old and the new home region have advanced, after the home was
 * moved by force.
 *
 * Replication merges data key by key. Suppose that the old home ended the rollout, and the new home
 * also wrote the rollout's state. The old home's final state then survives only as a conflict
 * record, although the rest of its transaction takes effect. The leader of the home region
 * therefore writes that final state again.
 *
 * Whether it does so depends on the rollout's current state:
 * - If the rollout is still running, it gets the old home's final state, "undone" or "done".
 * - If the rollout is "undone" and the old home wrote "done", it becomes "done" only if at least
 *   one of its new values is in effect. The rollback has usually undone
 *   them (core/region/access/stop.c). */
#include "core/region/region.h"
#include "node/rollout/rollout_int.h"

struct lost_end {
    const struct rollout *rollout;
    struct rollout_state next; /* the state that the rollout should have */
};

bool rollout_is_conflict_about_rollout_state(const struct kv_version *v)
{
    struct span start = SPAN("{\"key\":\"");
    return span_starts(kv_key(v), keys_prefix(KEYS_CONFLICT)) && span_starts(kv_value(v), start) &&
           span_starts(span_from(kv_value(v), start.len), keys_prefix(KEYS_ROLLOUT_STATE));
}

static struct kv_range_result unchecked_conflicts(struct node *n)
{
    struct kv_range all = { .key = keys_prefix(KEYS_CONFLICT),
                            .range_end = keys_prefix_end(KEYS_CONFLICT) };
    struct kv_range_result found = { 0 };
    if (!n->state.rollouts->conflicts_checked)
        CHECK(kv_range(n->machine.kv, &all, &n->turn, &found) == ERR_OK);
    return found;
}

/* `final` is the transaction that completed the rollout. Returns true if it is still the last write
 * of at least one of the rollout's keys. Writes are matched by their wall clock time, because a
 * deleted key has no replication metadata to compare. A stop that undoes the transaction as it
 * arrives has the same time, so the value must match too. */
static bool has_value_in_effect(const struct kv *kv, const struct rollout *r,
                                const struct region_writer *final)
{
    const struct kv_version *v;
    struct keys_buffer buffer;
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        struct span key = r->plan.changes[i].key;
        const struct kv_version *staged =
            kv_get(kv, rollout_build_staged_value_key(r->id, false, key, &buffer), 0);
        if (kv_versions(kv, key, 0, &v, 1) && kv_updated_ms(v) == final->time_ms &&
            (staged ? !v->tombstone && span_equal(kv_value(v), kv_value(staged)) : v->tombstone))
            return true;
    }
    return false;
}

/* The write that ended a rollout can lose a conflict to a concurrent write of another region.
 * Returns true, and fills in *out, if `v` is the record of such a conflict and the lost write must
 * be repeated. */
static bool read_lost_end(struct node *n, const struct kv_version *v, struct lost_end *out)
{
    const struct kv *kv = n->machine.kv;
    struct region_conflict c;
    struct rollout_state lost;
    if (!rollout_is_conflict_about_rollout_state(v) ||
        region_conflict_decode(kv_value(v), &n->turn, &c) != ERR_OK ||
        !rollout_encoded_state_is_finished(c.value) ||
        !rollout_state_decode(c.value, &n->turn, &lost) || !lost.n_log)
        return false;
    const struct kv_version *state = kv_get(kv, c.key, 0);
    const struct rollout *r =
        state ? rollout_load(kv, rollout_id_from_state_key(state), 0, &n->turn) : NULL;
    /* Compare the start times to be sure that this is the same rollout, because a rollout ID can be
     * reused after a disk rollback. */
    if (!r || r->state.log[0].at_ms != lost.log[0].at_ms || r->state.phase == ROLLOUT_DONE ||
        r->state.phase == lost.phase)
        return false;
    /* A write that marked the rollout as done has lost a conflict. What to do depends on the cause:
     * - The home region has moved: repeat the write.
     * - A region was removed: do not repeat it. The rollout's new values were lost too, so the
     *   rollout is not done. */
    if (lost.phase == ROLLOUT_DONE && !span_is(c.why, "moved"))
        return false;
    if (r->state.phase == ROLLOUT_UNDONE && !has_value_in_effect(kv, r, &c.lost))
        return false;
    struct rollout_event event = lost.log[lost.n_log - 1];
    event.at_ms = loop_wall_ms(n->loop);
    *out = (struct lost_end){ r, r->state };
    if (lost.phase == ROLLOUT_DONE) {
        event.why = SPAN("the former home region had finished it");
        out->next.n_waves = lost.n_waves;
        memcpy(out->next.bounds, lost.bounds, sizeof(lost.bounds));
    }
    rollout_enter_phase(&out->next, lost.phase, event);
    out->next.gate = lost.gate;
    return true;
}

/* True if another region has edited the rollout's draft, or has unlinked the draft from the
 * rollout. This can happen after a forced failover, when two regions act as the home.
 *
 * A region unlinks the draft by aborting the rollout, rejecting the draft or starting a second
 * rollout of it. That shows in the draft's state. An edit does not change the state, so it needs a
 * separate check. */
static bool has_lost_its_draft(struct node *n, const struct rollout *r, int64_t *checked_revision)
{
    const struct kv *kv = n->machine.kv;
    struct draft d;
    if (!n->machine.regions || !r->plan.draft || r->overtaken.len)
        return false;
    const struct kv_version *record = kv_get(kv, draft_key(&n->turn, r->plan.draft, ""), 0);
    const struct kv_version *state = kv_get(kv, draft_key(&n->turn, r->plan.draft, "/state"), 0);
    if (!record)
        return false;
    /* Avoid parsing the draft if it has not changed since the last check. */
    if (state && state->mod_revision <= *checked_revision &&
        record->mod_revision <= *checked_revision)
        return false;
    if (draft_find(kv, r->plan.draft, &n->turn, &d) &&
        (d.rollout != r->id || (d.scheduled_edit && d.scheduled_edit != kv_version(record))))
        return true;
    *checked_revision = kv_revision(kv);
    return false;
}

bool rollout_was_ended_by_other_home_region(struct node *n, const struct rollout *r,
                                            int64_t *draft_checked_revision,
                                            struct rollout_state *next)
{
    struct kv_range_result all = unchecked_conflicts(n);
    struct lost_end end;
    for (size_t i = 0; i < all.n; i++)
        if (read_lost_end(n, all.items[i], &end) && end.rollout->id == r->id) {
            *next = end.next;
            return true;
        }
    if (!has_lost_its_draft(n, r, draft_checked_revision))
        return false;
    struct rollout_event event = { .at_ms = loop_wall_ms(n->loop),
                                   .what = SPAN("undone"),
                                   .why = SPAN("another home region changed its draft") };
    *next = r->state;
    rollout_enter_phase(next, ROLLOUT_UNDONE, event);
    return true;
}

void rollout_adopt_completion(struct node *n)
{
    struct kv_range_result all = unchecked_conflicts(n);
    struct lost_end end;
    n->state.rollouts->conflicts_checked = true;
    for (size_t i = 0; i < all.n; i++) {
        if (!read_lost_end(n, all.items[i], &end))
            continue;
        n->state.rollouts->conflicts_checked = false;
        if (end.next.phase != ROLLOUT_DONE)
            continue; /* the rollout driver will roll this rollout back */
        struct request r = { .type = REQUEST_TXN,
                             .author = SPAN("rollout"),
                             .auth_revision = REQUEST_BY_NODE };
        rollout_build_txn_to_mark_rollout_done(end.rollout, &end.next, n->machine.kv, &n->turn,
                                               &r.txn);
        if (replica_dry_run(n, &r) == ERR_OK && replica_propose(n, &r, NULL, 0) == ERR_OK)
            audit_log_internal_write(n, &r, "rollout");
    }
}
