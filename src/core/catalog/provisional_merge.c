/* Resolves conflicts between committed registry writes and pending ones, which were accepted
 * without a quorum. Builds the transactions that commit the pending writes that win.
 *
 * A write is dropped if its credential has been revoked, but not if the credential has only reached
 * its original expiry. The store does not say why an expired credential is gone, so one that was
 * revoked and has also expired counts as expired. One whose life was shortened, such as a rotated
 * key, can count as revoked. An entry from below cluster version 26 records only its user.
 *
 * Another member's copy of a write is merged a second time if the member that merged it first has
 * stopped. That can restore an earlier state of a check, until the check's next update. */
#include "base/check.h"
#include "core/catalog/provisional_int.h"

/* If a registration was accepted without a quorum and its instance has since gone silent, the
 * instance may have died. The merge then waits for a new heartbeat. It drops the registration if
 * none arrives within two health check periods plus this margin. */
enum { GRACE_MS = 5000 };

/* ---- conflict resolution ---- */

/* True if the key's committed value comes from a write that was accepted after the provisional
 * write e. */
static bool was_written_later(struct provisional *p, struct span key,
                              const struct provisional_entry *e)
{
    const struct kv_version *v = kv_get(p->now.kv, key, 0);
    if (!v)
        return false;
    int64_t at_ms = provisional_get_acceptance_time(p, key, v->mod_revision).at_ms;
    return at_ms == PROVISIONAL_NEVER ? provisional_predates_version(p, v, e)
                                      : at_ms > e->accepted_ms;
}

/* True if `e` is a provisional registration, and the only writes to `key` since `e` was accepted
 * were edits of health checks. Such an edit rewrites the stored registration, and so makes it look
 * newer than `e`. But the registration itself is not newer, and must not win a conflict against
 * `e`. */
static bool has_only_later_check_edits(struct provisional *p, struct span key,
                                       const struct provisional_entry *e)
{
    if (e->op != CATALOG_REGISTER)
        return false;
    const struct kv_version *v = provisional_last_registration(p, kv_get(p->now.kv, key, 0));
    return v->mod_revision <= e->seen || !provisional_predates_version(p, v, e);
}

/* Returns the time of the instance's last heartbeat, passed check or client write. */
static int64_t last_activity_ms(const struct provisional_instance_writes *g)
{
    int64_t last = g->alive_ms;
    for (size_t i = 0; i < g->entries.n; i++)
        if (!g->entries.items[i]->verdict && g->entries.items[i]->accepted_ms > last)
            last = g->entries.items[i]->accepted_ms;
    return last;
}

/* Decides the fate of a provisional registration whose instance may have died in the meantime. If
 * the instance was active recently, the registration wins. Otherwise the registration waits for a
 * heartbeat or another client write, and loses if neither arrives in time. */
static enum provisional_fate fate_by_heartbeat(const struct provisional *p,
                                               const struct provisional_instance_writes *g,
                                               const struct provisional_entry *e)
{
    int64_t active_ms = last_activity_ms(g), silent_ms = p->now.clock_ms - active_ms;
    if (silent_ms < e->period_ms && silent_ms < CATALOG_TOMBSTONE_MS)
        return PROVISIONAL_WINS;
    if (g->waiting_ms == PROVISIONAL_NEVER)
        return PROVISIONAL_WAITS;
    if (active_ms > g->waiting_ms)
        return PROVISIONAL_WINS;
    bool over = p->now.clock_ms - g->waiting_ms > 2 * e->period_ms + GRACE_MS;
    return over ? PROVISIONAL_LOSES : PROVISIONAL_WAITS;
}

/* Resolves a conflict between the provisional write `e` and the committed version of `key`. The
 * write that was accepted later wins. Returns whether `e` wins, loses or must wait.
 *
 * Sets *sure if `e` loses for certain, because the committed write is recorded as accepted after
 * `e`. Any other loss is tentative: another member may still report when the committed write was
 * accepted, which could change the result. */
static enum provisional_fate compete(struct provisional *p,
                                     const struct provisional_instance_writes *g,
                                     const struct provisional_entry *e, struct span key, bool *sure)
{
    int64_t revision = provisional_committed_revision(p, key);
    struct provisional_write_time a = provisional_get_acceptance_time(p, key, revision);
    bool unchanged = revision == e->seen;
    bool recent = !e->estimated && p->now.clock_ms - e->accepted_ms < CATALOG_TOMBSTONE_MS;
    *sure = a.at_ms > e->accepted_ms && (a.exact || !unchanged);
    if (*sure)
        return PROVISIONAL_LOSES;
    if (revision ? unchanged : recent)
        return PROVISIONAL_WINS;
    if (!revision && !e->period_ms)
        return unchanged ? PROVISIONAL_WINS : PROVISIONAL_LOSES;
    if (revision && !e->estimated && a.at_ms != PROVISIONAL_NEVER)
        return PROVISIONAL_WINS;
    if (was_written_later(p, key, e) && !has_only_later_check_edits(p, key, e))
        return PROVISIONAL_LOSES;
    bool absent = !revision || catalog_is_tombstone(kv_value(kv_get(p->now.kv, key, 0)));
    return absent && e->period_ms ? fate_by_heartbeat(p, g, e) : PROVISIONAL_WINS;
}

static bool is_check_edit(const struct provisional_entry *e)
{
    return e->op == CATALOG_CHECK_ADD || e->op == CATALOG_CHECK_REMOVE;
}

/* True if one of the instance's provisional writes before `e` is a registration or the addition of
 * a check, and has lost its conflict. */
static bool follows_lost_definition(const struct provisional_instance_writes *g,
                                    const struct provisional_entry *e)
{
    for (size_t i = 0; g->entries.items[i] != e; i++) {
        const struct provisional_entry *x = g->entries.items[i];
        if (x->fate == PROVISIONAL_LOSES &&
            (x->op == CATALOG_REGISTER || x->op == CATALOG_CHECK_ADD))
            return true;
    }
    return false;
}

/* True if the provisional write `e`, which changes a check or the maintenance mode, was made
 * obsolete by a later committed write. The later write may be to another key than the one that `e`
 * writes. For example, the instance may have been deregistered since. */
static bool is_outdated(struct provisional *p, const struct provisional_instance_writes *g,
                        const struct provisional_entry *e, const struct provisional_write *b,
                        bool registered)
{
    if (e->op == CATALOG_REGISTER || e->op == CATALOG_DEREGISTER)
        return false;
    if (provisional_check_is_superseded(p, e, b, registered))
        return true;
    struct provisional_history h = provisional_read_newer_changes(p, e, &b->place);
    struct span record = provisional_build_op_key(CATALOG_REGISTER, &b->place, &p->scratch);
    if (e->op == CATALOG_MAINTAIN)
        return h.deregistered && was_written_later(p, record, e);
    struct span id = e->op == CATALOG_CHECK_ADD ? b->write.check->id : b->write.check_id;
    if (is_check_edit(e))
        return h.deregistered || provisional_has_check_edit(&h, id);
    /* Drop a provisional status update if its health check has since been removed or redefined. To
     * detect that, look at the history of the instance's registration. The stored check results
     * would not show it, because redefining a check resets its status without writing those
     * results. */
    bool removed = h.deregistered || provisional_has_check_removal(&h, id);
    if ((removed && !registered) ||
        (provisional_has_check_edit(&h, id) && follows_lost_definition(g, e)))
        return true;
    const struct catalog_check *c = catalog_record_find_check(&h.record, id);
    return h.health_changed && c && c->since_ms > provisional_write_accepted_at_unix_ms(p, e);
}

/* True if a provisional check update is still current: its age is below the check's TTL, and below
 * one hour. An update that is older than the TTL no longer matters, because by then either a
 * heartbeat has replaced it or the check has expired. */
static bool is_within_ttl(struct provisional *p, const struct provisional_instance_writes *g,
                          const struct provisional_entry *e, const struct provisional_write *b)
{
    struct provisional_history h = provisional_read_newer_changes(p, e, &b->place);
    const struct catalog_check *c = catalog_record_find_check(&h.record, b->write.check_id);
    for (size_t i = 0; g->entries.items[i] != e; i++) {
        if (g->entries.items[i]->op != CATALOG_CHECK_ADD)
            continue;
        const struct catalog_check *added =
            provisional_write_decode_from_entry(p, g->entries.items[i]).write.check;
        c = span_equal(added->id, b->write.check_id) ? added : c;
    }
    int64_t age_ms = p->now.clock_ms - e->accepted_ms;
    return c && age_ms < c->ttl_ms && age_ms < CATALOG_TOMBSTONE_MS;
}

/* True if the provisional check update `e` should be kept, even though the instance was registered
 * again after `e`. Such a registration may have reset the check to its initial status. `e` is kept
 * in two cases:
 * - It reports that same initial status, so the reset makes no difference.
 * - It reports "critical". Dropping it would send traffic to a failed instance. */
static bool survives_registration(struct provisional *p, const struct provisional_entry *e,
                                  const struct provisional_write *b)
{
    struct provisional_history h = provisional_read_newer_changes(p, e, &b->place);
    const struct catalog_check *c = catalog_record_find_check(&h.record, b->write.check_id);
    return c && (b->write.status == c->initial || b->write.status == CATALOG_CRITICAL);
}

/* True if `e` is a provisional update of a check's status that must be dropped, for one of these
 * reasons:
 * - A later update reported a different status.
 * - `e` is too old.
 * - The stored statuses have changed, and a later registration may have reset this check's status.
 *   This reason does not apply if `e` reports "critical" or the check's initial status.
 * Removed checks and other conflicts are not examined here. */
static bool is_stale_update(struct provisional *p, const struct provisional_instance_writes *g,
                            const struct provisional_entry *e, const struct provisional_write *b,
                            bool registered)
{
    if (e->op != CATALOG_CHECK_UPDATE)
        return false;
    struct span key = provisional_build_op_key(e->op, &b->place, &p->scratch);
    if (e->verdict || provisional_health_status_is_superseded(p, e, b))
        return true;
    if (registered)
        return false;
    if (provisional_committed_revision(p, key) == e->seen)
        return e->estimated && !is_within_ttl(p, g, e, b);
    struct span record = provisional_build_op_key(CATALOG_REGISTER, &b->place, &p->scratch);
    return !is_within_ttl(p, g, e, b) ||
           (was_written_later(p, record, e) && !survives_registration(p, e, b));
}

/* Called when the provisional registration or deregistration at index `lost` is dropped. That write
 * may have undone earlier provisional writes to health checks, for example by removing a check that
 * one of them added. This function drops those earlier writes too, because they would otherwise
 * take effect again. */
static void drop_undone_check_writes(struct provisional_instance_writes *g, size_t lost)
{
    const struct provisional_entry *later = g->entries.items[lost];
    for (size_t i = 0; i < lost; i++) {
        struct provisional_entry *e = g->entries.items[i];
        if (provisional_is_last_writer_wins(e->op))
            continue;
        if (e->op == CATALOG_CHECK_REMOVE ? provisional_write_defines_check(later, e->checks[0])
                                          : provisional_write_removes_check(later, e->checks[0]))
            e->fate = PROVISIONAL_LOSES;
    }
}

/* Decides which of an instance's provisional writes win against the committed state. Returns true
 * if the writes must wait until a heartbeat shows that the instance is still alive.
 *
 * If `merging` is false, nothing is being committed yet, and the result only decides which writes
 * are visible to queries. In that case a write is hidden only if it is certain to lose. */
static bool decide(struct provisional *p, struct provisional_instance_writes *g, bool merging)
{
    bool registered = false, waits = false, sure;
    for (size_t i = 0; i < g->entries.n; i++) {
        struct provisional_entry *e = g->entries.items[i];
        struct provisional_write b = provisional_write_decode_from_entry(p, e);
        struct span key = provisional_build_op_key(e->op, &b.place, &p->scratch);
        e->fate = PROVISIONAL_WINS;
        if (merging &&
            (is_stale_update(p, g, e, &b, registered) || is_outdated(p, g, e, &b, registered))) {
            e->fate = PROVISIONAL_LOSES;
            continue;
        }
        if (!provisional_is_last_writer_wins(e->op) || (registered && e->op == CATALOG_DEREGISTER))
            continue;
        e->fate = compete(p, g, e, key, &sure);
        if (e->fate == PROVISIONAL_LOSES && !sure && !merging && g->waiting_ms == PROVISIONAL_NEVER)
            e->fate = PROVISIONAL_WINS;
        if (e->fate == PROVISIONAL_LOSES)
            drop_undone_check_writes(g, i);
        if (e->op != CATALOG_MAINTAIN)
            waits = e->fate == PROVISIONAL_WAITS;
        registered = registered || (e->op == CATALOG_REGISTER && e->fate == PROVISIONAL_WINS);
    }
    return waits;
}

bool provisional_are_ready_to_merge(const struct provisional *p,
                                    const struct provisional_instance_writes *writes)
{
    if (writes->waiting_ms == PROVISIONAL_NEVER)
        return true;
    for (size_t i = writes->entries.n; i-- > 0;) {
        const struct provisional_entry *e = writes->entries.items[i];
        if (e->op == CATALOG_REGISTER || e->op == CATALOG_DEREGISTER)
            return e->fate != PROVISIONAL_WAITS ||
                   fate_by_heartbeat(p, writes, e) != PROVISIONAL_WAITS;
    }
    return true;
}

/* ---- authorizing ---- */

/* Checks that the author of the provisional write `e` is still allowed to write `key`. Only the
 * first refusal is recorded, in p->refused. The caller then drops the refused write and replays the
 * remaining ones from the start. */
static void authorize(struct provisional *p, const struct provisional_entry *e,
                      const struct provisional_write *b, struct span key)
{
    if (!p->authorizer || p->refused.entry || e->verdict)
        return;
    p->refused.access = (struct provisional_access){ b->author, b->credential, key,
                                                     provisional_write_accepted_at_unix_ms(p, e) };
    p->refused.err = p->authorizer->authorize(p->authorizer->context, &p->refused.access);
    if (p->refused.err != ERR_OK)
        p->refused.entry = e;
}

/* Checks that the user who sent the provisional write `e` may change every key in `t`, the
 * transaction that will commit it. These keys can differ from those checked when `e` was accepted,
 * for example if its instance ID now belongs to another service. */
static void authorize_txn(struct provisional *p, const struct provisional_entry *e,
                          const struct provisional_write *b, const struct txn *t)
{
    /* If e->size is 0, the server generated `e` itself while merging. It is not a client's write,
     * so it needs no authorization. */
    for (size_t i = 0; e->size && i < t->n_ops; i++)
        authorize(p, e, b, t->ops[i].type == KV_OP_PUT ? t->ops[i].put.key : t->ops[i].del.key);
}

/* True if the write names a service, but its instance ID now belongs to another one. */
static bool is_for_other_service(const struct provisional *p, const struct provisional_write *b)
{
    const struct catalog_agent *a =
        b->names_service ? catalog_find_agent_in_escaped_ns(p->catalog, b->place.ns, b->place.agent)
                         : NULL;
    const struct catalog_instance *i = a ? catalog_find_instance(a, b->place.id) : NULL;
    return i && i->record && !span_equal(i->service->key, b->place.service);
}

/* ---- replaying ---- */

static struct catalog_write_context scope_of(struct provisional *p,
                                             const struct provisional_entry *e,
                                             const struct catalog_key_parts *at)
{
    return (struct catalog_write_context){ .catalog = p->catalog,
                                           .kv = p->now.kv,
                                           .ns = at->ns,
                                           .agent = at->agent,
                                           .now_ms = provisional_write_accepted_at_unix_ms(p, e),
                                           .arena = &p->scratch };
}

static int64_t delay_ms(const struct provisional *p, int64_t accepted_wall_ms)
{
    return p->now.stamp_ms > accepted_wall_ms ? p->now.stamp_ms - accepted_wall_ms : 1;
}

/* Makes the writes of `t` visible in this member's catalog without committing them. Skips keys that
 * do not belong to the service instance w->id. */
static void apply_to_overlay(struct provisional *p, struct provisional_instance_writes *g,
                             const struct catalog_write_context *x, const struct catalog_write *w,
                             const struct txn *t)
{
    for (size_t i = 0; i < t->n_ops; i++) {
        const struct kv_op *op = &t->ops[i];
        bool puts = op->type == KV_OP_PUT;
        struct span key = puts ? op->put.key : op->del.key;
        struct catalog_key_parts at = { 0 };
        enum catalog_key_kind kind = catalog_classify_key(key, &at);
        struct span value = puts ? op->put.value : SPAN_NONE;
        bool ends_maintenance = span_is(value, CATALOG_NOT_MAINTAINED);
        if (!span_equal(at.id, w->id) || (ends_maintenance && w->op == CATALOG_REGISTER && !w->on))
            continue;
        struct catalog_overlay_entry *s =
            catalog_overlay_put_uncommitted_value(p->catalog, x, &g->shadows, key, value);
        if (kind == CATALOG_KEY_MAINTENANCE || span_is(value, CATALOG_GONE))
            s->late_ms = delay_ms(p, x->now_ms);
    }
}

/* Writes `key` for the winning provisional write `e`, even if the value stays the same. Other
 * members may hold older provisional writes to this key. They drop those writes only if they see a
 * newer version in the store. */
static void rewrite_winner(struct provisional *p, struct provisional_instance_writes *g,
                           const struct catalog_write_context *x, const struct provisional_entry *e,
                           struct span key)
{
    const struct kv_version *v = catalog_get_key_from_overlay_or_store(p->catalog, x->kv, key);
    struct span value = v                           ? kv_value(v)
                        : e->op == CATALOG_MAINTAIN ? SPAN(CATALOG_NOT_MAINTAINED)
                                                    : SPAN(CATALOG_GONE);
    struct catalog_overlay_entry *s =
        catalog_overlay_put_uncommitted_value(p->catalog, x, &g->shadows, key, value);
    s->late_ms = delay_ms(p, x->now_ms);
}

/* True if this provisional write deregisters the instance, and no later one registers it again. */
static bool is_final_removal(const struct provisional_instance_writes *g,
                             const struct provisional_entry *e)
{
    for (size_t i = g->entries.n - 1; g->entries.items[i] != e; i--)
        if (g->entries.items[i]->op == CATALOG_REGISTER &&
            g->entries.items[i]->fate == PROVISIONAL_WINS)
            return false;
    return e->op == CATALOG_DEREGISTER;
}

/* Keeps the transaction `t` of the provisional write `e` from overwriting newer data. `e` has won
 * the conflict on one key, but `t` can write other keys too.
 * - If a write later than `e` has set the maintenance mode, this function removes the maintenance
 *   write from `t`.
 * - If a write later than `e` has used the same instance ID under another service name, this
 *   function returns false. The caller must then drop `e`. */
static bool keep_later_writes(struct provisional *p, const struct provisional_instance_writes *g,
                              const struct provisional_entry *e,
                              const struct catalog_key_parts *own, struct txn *t)
{
    size_t kept = 0;
    for (size_t i = 0; i < t->n_ops; i++) {
        struct span key = t->ops[i].type == KV_OP_PUT ? t->ops[i].put.key : t->ops[i].del.key;
        struct catalog_key_parts at = { 0 };
        enum catalog_key_kind kind = catalog_classify_key(key, &at);
        bool later = span_equal(at.id, own->id) && was_written_later(p, key, e);
        bool renamed = !span_equal(at.service, own->service);
        if (later && renamed && (kind == CATALOG_KEY_RECORD || e->op == CATALOG_MAINTAIN))
            return false;
        if (!later || renamed || kind != CATALOG_KEY_MAINTENANCE || e->op == CATALOG_MAINTAIN ||
            is_final_removal(g, e))
            t->ops[kept++] = t->ops[i];
    }
    t->n_ops = kept;
    return true;
}

static enum err build_txn(const struct catalog_write_context *x, const struct provisional_entry *e,
                          const struct catalog_write *w, struct txn *out)
{
    if (e->op != CATALOG_CHECK_UPDATE)
        return catalog_build_write_txn(x, w, out);
    return catalog_build_update_check_txn(x, w->check_id, w->status, w->text,
                                          !e->verdict || w->status != CATALOG_CRITICAL, out);
}

static void apply(struct provisional *p, struct provisional_instance_writes *g,
                  struct provisional_entry *e, const struct provisional_write *b, bool merging)
{
    const struct catalog_write *w = &b->write;
    struct catalog_write_context x = scope_of(p, e, &b->place);
    struct txn t;
    /* The client may have named service A, while the instance ID now belongs to service B. The
     * write must not change B's instance. A deregistration still writes a tombstone under A, so
     * that an older registration that another member has yet to commit cannot bring A's instance
     * back. */
    bool foreign = is_for_other_service(p, b);
    if (merging && foreign && e->op != CATALOG_DEREGISTER)
        e->fate = PROVISIONAL_LOSES;
    enum err err = foreign ? ERR_INSTANCE_NOT_FOUND : build_txn(&x, e, w, &t);
    if (merging && err == ERR_OK && provisional_is_last_writer_wins(e->op) &&
        !keep_later_writes(p, g, e, &b->place, &t)) {
        e->fate = PROVISIONAL_LOSES;
        return;
    }
    /* A provisional registration with `replace` normally ends the instance's maintenance mode.
     * Leave the mode unchanged if a newer, committed write has set it. */
    struct catalog_write shown = *w;
    if (!merging && w->replace &&
        was_written_later(p, provisional_build_op_key(CATALOG_MAINTAIN, &b->place, x.arena), e))
        shown.on = false;
    if (err == ERR_OK) {
        authorize_txn(p, e, b, &t);
        apply_to_overlay(p, g, &x, &shown, &t);
    }
    if (provisional_is_last_writer_wins(e->op) && (err == ERR_OK || e->op == CATALOG_DEREGISTER))
        rewrite_winner(p, g, &x, e, provisional_build_op_key(e->op, &b->place, x.arena));
    catalog_reindex_uncommitted_values(p->catalog, x.kv, g->shadows);
}

/* True if the instance ID was deregistered under another service name after the provisional write
 * `e` was accepted. */
static bool was_deregistered_later(struct provisional *p, const struct provisional_entry *e,
                                   const struct catalog_key_parts *own,
                                   const struct catalog_key_parts *committed)
{
    struct span gone = catalog_find_newest_tombstone_key(p->catalog, own);
    if (!gone.len || span_equal(gone, provisional_build_op_key(e->op, own, &p->scratch)))
        return false;
    const struct kv_version *v =
        kv_get(p->now.kv, provisional_build_op_key(e->op, committed, &p->scratch), 0);
    return (!v || catalog_is_tombstone(kv_value(v))) && was_written_later(p, gone, e);
}

/* True if the merge must add `check` back after applying the provisional registration `e`. That is
 * so if all of these hold:
 * - `e` removes the check.
 * - A client has defined the check again after `e`.
 * - No later provisional write adds the check anyway. */
static bool must_restore_check(const struct provisional *p,
                               const struct provisional_instance_writes *g,
                               const struct provisional_entry *e, const struct provisional_write *b,
                               struct span check)
{
    if (!b->write.replace || catalog_record_find_check(b->write.record, check) ||
        !provisional_predates_check(p, e, &b->place, check))
        return false;
    for (size_t i = g->entries.n - 1; g->entries.items[i] != e; i--)
        if (g->entries.items[i]->fate == PROVISIONAL_WINS &&
            provisional_write_defines_check(g->entries.items[i],
                                            provisional_compute_hash_of_check_id(check)))
            return false;
    return true;
}

/* Applies the provisional registration `e`. Then reapplies the changes to health checks and their
 * statuses that were committed after `e` was accepted, so that the registration does not undo
 * them. */
static void merge_registration(struct provisional *p, struct provisional_instance_writes *g,
                               struct provisional_entry *e, const struct provisional_write *b,
                               const struct catalog_key_parts *committed)
{
    if (was_deregistered_later(p, e, &b->place, committed)) {
        e->fate = PROVISIONAL_LOSES;
        return;
    }
    struct provisional_history h = provisional_read_newer_changes(p, e, committed);
    struct provisional_write later = { .place = b->place, .write.id = b->write.id };
    apply(p, g, e, b, true);
    if (e->fate != PROVISIONAL_WINS || b->write.anew)
        return;
    struct provisional_entry step = { .accepted_ms = e->accepted_ms };
    for (const struct provisional_edit *x = h.edits; x; x = x->next) {
        later.write.check_id = x->check;
        later.write.check = catalog_record_find_check(&h.record, x->check);
        later.write.op = step.op = later.write.check ? CATALOG_CHECK_ADD : CATALOG_CHECK_REMOVE;
        apply(p, g, &step, &later, true);
    }
    for (size_t k = 0; k < h.record.n_checks; k++) {
        const struct catalog_check *c = &h.record.checks[k];
        bool restore = must_restore_check(p, g, e, b, c->id);
        if (restore) {
            step = (struct provisional_entry){ .op = CATALOG_CHECK_ADD,
                                               .accepted_ms = e->accepted_ms };
            later.write.op = step.op;
            later.write.check = c;
            apply(p, g, &step, &later, true);
        }
        later.write.op = step.op = CATALOG_CHECK_UPDATE;
        later.write.check_id = c->id;
        later.write.status = c->status;
        later.write.text = c->output;
        step.accepted_ms =
            e->accepted_ms + (c->since_ms - provisional_write_accepted_at_unix_ms(p, e));
        /* The check's status is normally applied again only if that status began after `e`. Make an
         * exception for a critical check that we have just added back to the instance. Its since_ms
         * is the time of its first failure, but it may have failed again after `e`. So date its
         * status just after `e`. */
        if (restore && c->status == CATALOG_CRITICAL && step.accepted_ms <= e->accepted_ms)
            step.accepted_ms = e->accepted_ms + 1;
        if (step.accepted_ms > e->accepted_ms && !c->held)
            apply(p, g, &step, &later, true);
    }
}

/* Preserves an instance's maintenance mode when the provisional write `e` changes the instance's
 * service name.
 *
 * Someone may have set the mode after `e` was accepted. It is then stored under the old service
 * name (`committed`), where conflict resolution does not look. This function copies such a mode to
 * the new name. */
static void restore_later_maintenance(struct provisional *p, struct provisional_instance_writes *g,
                                      const struct provisional_entry *e, struct provisional_write b,
                                      const struct catalog_key_parts *committed)
{
    struct provisional_entry step = { .op = CATALOG_MAINTAIN, .accepted_ms = e->accepted_ms };
    struct span key = provisional_build_op_key(step.op, committed, &p->scratch);
    if (e->fate != PROVISIONAL_WINS || !was_written_later(p, key, e))
        return;
    b.write.op = step.op;
    b.write.on =
        catalog_decode_maintenance(kv_value(kv_get(p->now.kv, key, 0)), &p->scratch, &b.write.text);
    apply(p, g, &step, &b, true);
}

/* Handles a provisional write `e` that has lost to a conflicting write. If `e` is a deregistration,
 * or a registration with `replace`, it would also have ended the instance's maintenance mode. This
 * function still ends the maintenance, unless it began after `e`. */
static void end_earlier_maintenance(struct provisional *p, struct provisional_instance_writes *g,
                                    const struct provisional_entry *e, struct provisional_write b)
{
    if (e->op != CATALOG_DEREGISTER &&
        !(e->op == CATALOG_REGISTER && b.write.replace && b.write.on))
        return;
    struct provisional_entry off = { .op = CATALOG_MAINTAIN, .accepted_ms = e->accepted_ms };
    struct span key = provisional_build_op_key(off.op, &b.place, &p->scratch);
    if (!catalog_get_key_from_overlay_or_store(p->catalog, p->now.kv, key) ||
        was_written_later(p, key, e))
        return;
    authorize(p, e, &b, key);
    b.write.op = off.op;
    b.write.on = false;
    apply(p, g, &off, &b, true);
}

/* Hides an instance from lookups while its provisional registration `e` waits for a heartbeat from
 * the instance. The instance stays in the catalog's index, so that the heartbeat can find it. */
static void hide(struct provisional *p, struct provisional_instance_writes *g,
                 const struct provisional_entry *e)
{
    struct provisional_write b = provisional_write_decode_from_entry(p, e);
    struct catalog_write_context x = scope_of(p, e, &b.place);
    const struct catalog_instance *i = catalog_find_instance_by_key(p->catalog, &b.place);
    struct txn t;
    if (i && i->record && catalog_build_hide_txn(&x, i, &t) == ERR_OK)
        apply_to_overlay(p, g, &x, &b.write, &t);
    catalog_reindex_uncommitted_values(p->catalog, x.kv, g->shadows);
}

/* True if the catalog shows a committed instance with this ID, under any service. */
static bool is_committed_id(const struct provisional *p, const struct catalog_key_parts *at)
{
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(p->catalog, at->ns, at->agent);
    const struct catalog_instance *i = a ? catalog_find_instance(a, at->id) : NULL;
    return i && i->record && !kv_version_is_standalone(i->record);
}

void provisional_replay_onto_catalog(struct provisional *p,
                                     struct provisional_instance_writes *writes,
                                     bool only_winning_writes)
{
    struct catalog_key_parts committed = { .id = SPAN_NONE };
    bool renamed = false;
    const struct provisional_entry *silent = NULL;
    catalog_clear_overlay(p->catalog, p->now.kv, &writes->shadows);
    bool waits = decide(p, writes, only_winning_writes) && writes->waiting_ms != PROVISIONAL_NEVER;
    for (size_t k = 0; k < writes->entries.n; k++) {
        struct provisional_entry *e = writes->entries.items[k];
        struct provisional_write b = provisional_write_decode_from_entry(p, e);
        /* Look up the instance's committed service name before replaying the first provisional
         * write, because a replayed registration can change the name. */
        if (k == 0)
            committed = provisional_find_instance_key(p, b.place);
        authorize(p, e, &b, provisional_build_op_key(CATALOG_REGISTER, &b.place, &p->scratch));
        if (only_winning_writes && e->fate == PROVISIONAL_LOSES)
            end_earlier_maintenance(p, writes, e, b);
        if (e->fate == PROVISIONAL_LOSES || (only_winning_writes && e->fate == PROVISIONAL_WAITS))
            continue;
        if (waits && e->fate == PROVISIONAL_WAITS) {
            if (is_committed_id(p, &b.place))
                break;
            silent = e;
        }
        if (only_winning_writes && e->op == CATALOG_REGISTER) {
            merge_registration(p, writes, e, &b, &committed);
            renamed |=
                e->fate == PROVISIONAL_WINS && !span_equal(b.place.service, committed.service);
        } else {
            apply(p, writes, e, &b, only_winning_writes);
        }
        if (renamed)
            restore_later_maintenance(p, writes, e, b, &committed);
    }
    if (silent)
        hide(p, writes, silent);
}

/* ---- merging ---- */

static bool guard_key(const struct provisional *p, struct span key, struct txn *t)
{
    for (size_t i = 0; i < t->n_compares; i++)
        if (span_equal(t->compares[i].key, key))
            return true;
    if (t->n_compares == TXN_MAX)
        return false;
    txn_require_unchanged(t, p->now.kv, key);
    return true;
}

/* Adds to `t` the operation that commits `s`, a catalog value that was accepted without a quorum.
 * Also adds compares on all keys of its service instance. Returns false if the transaction is
 * full. */
static bool write_shadow(const struct provisional *p, const struct catalog_overlay_entry *s,
                         int64_t check_late_ms, struct txn *t)
{
    struct span key = arena_copy(t->arena, kv_key(s->version)), rest;
    struct catalog_key_parts at;
    struct buf value;
    enum catalog_key_kind kind = catalog_classify_key(key, &at);
    CHECK(kind != CATALOG_KEY_KINDS);
    for (int k = 0; k < CATALOG_KEY_KINDS; k++)
        if (!guard_key(p,
                       catalog_build_instance_store_key(catalog_prefixes[k], at.ns, at.service,
                                                        at.agent, at.id, t->arena),
                       t))
            return false;
    if (!s->version->value_size) {
        txn_delete(t, key, SPAN_NONE);
        return true;
    }
    catalog_parse_commit_delay_ms(kv_value(s->version), &rest);
    buf_open(&value, t->arena->alloc);
    if (s->late_ms && rest.len > 1)
        buf_format(&value, CATALOG_LATE "%lld,", (long long)s->late_ms);
    else if (check_late_ms && kind == CATALOG_KEY_RECORD && rest.len > 1)
        buf_format(&value, CATALOG_CHECK_LATE "%lld,", (long long)check_late_ms);
    else
        buf_u8(&value, '{');
    buf_span(&value, rest);
    txn_put(t, key, &value);
    return true;
}

/* True if another member may still commit the provisional write `e`, which this member is dropping.
 *
 * A check update qualifies only if it is at least an hour old, and its age was estimated because of
 * a restart. A member that has restarted drops such updates, but the other members may keep
 * them. */
static bool may_win_elsewhere(const struct provisional *p, const struct provisional_entry *e)
{
    if (e->op == CATALOG_CHECK_UPDATE)
        return e->estimated && p->now.clock_ms - e->accepted_ms >= CATALOG_TOMBSTONE_MS;
    return provisional_is_last_writer_wins(e->op);
}

static void plan(struct provisional *p, struct provisional_instance_writes *g,
                 const struct provisional_authorizer *authorizer, struct arena *arena,
                 struct provisional_merge *out)
{
    bool fits = true;
    *out = (struct provisional_merge){ .group = arena_copy(arena, span_of(g->name, g->size)),
                                       .newest = p->round_newest,
                                       .txn.arena = arena };
    p->authorizer = authorizer;
    provisional_replay_onto_catalog(p, g, true);
    p->authorizer = NULL;
    if (p->refused.entry)
        return;
    g->merge_stamp = p->now.stamp_ms;
    g->merged_ms = p->now.clock_ms - (p->now.wall_ms - p->now.stamp_ms);
    int64_t check_late_ms = 0;
    for (size_t i = 0; i < g->entries.n; i++)
        if (is_check_edit(g->entries.items[i]) && g->entries.items[i]->fate == PROVISIONAL_WINS)
            check_late_ms =
                delay_ms(p, provisional_write_accepted_at_unix_ms(p, g->entries.items[i]));
    for (const struct catalog_overlay_entry *s = g->shadows; s && fits; s = s->next)
        fits = write_shadow(p, s, check_late_ms, &out->txn);
    if (!fits)
        out->txn.n_ops = 0;
    g->conclusive = fits;
    for (size_t i = 0; i < g->entries.n; i++) {
        const struct provisional_entry *e = g->entries.items[i];
        if (fits && e->fate == PROVISIONAL_WINS)
            out->author = arena_copy(arena, provisional_write_decode_from_entry(p, e).author);
        else
            out->losers += !e->verdict;
        if (e->fate != PROVISIONAL_WINS && may_win_elsewhere(p, e))
            g->conclusive = false;
    }
}

void provisional_select_all(struct provisional *p)
{
    p->round_newest = p->stats.newest;
}

/* Returns how many of the instance's provisional writes, counted from the oldest, are in the batch
 * that is now being committed. Returns 0 if the batch skips a write but includes a later one,
 * because an instance's writes must be committed in order. */
static size_t count_in_batch(const struct provisional *p,
                             const struct provisional_instance_writes *g)
{
    size_t n = 0;
    while (n < g->entries.n && g->entries.items[n]->number <= p->round_newest)
        n++;
    for (size_t i = n; i < g->entries.n; i++)
        if (g->entries.items[i]->number <= p->round_newest)
            return 0;
    return n;
}

static void drop_refused_entry(struct provisional *p, struct provisional_instance_writes *g,
                               const struct provisional_authorizer *authorizer)
{
    size_t at = 0;
    while (g->entries.items[at] != p->refused.entry)
        at++;
    authorizer->dropped(authorizer->context, &p->refused.access, p->refused.err);
    p->refused.entry = NULL;
    provisional_remove_write(p, g, at);
    p->stats.merges++;
    provisional_apply_to_instance(p, g);
}

enum merge_step { MERGE_PLANNED, MERGE_POSTPONED, MERGE_DROPPED_ENTRY };

/* Removes the instance's oldest provisional writes if another member has already committed them.
 * Merging them a second time would be unsafe. Conflicts are decided by timestamps, and ours for
 * these writes are inexact. A second merge could therefore apply some of the writes again and
 * reject others.
 *
 * The removal takes two calls. The first only marks the writes. The second, in the next merge
 * batch, removes them. That batch waits for a read index, so by then we have applied the other
 * member's commit. */
static enum merge_step drop_merged_copies(struct provisional *p,
                                          struct provisional_instance_writes *g)
{
    if (!g->entries.items[0]->merged) {
        for (size_t i = 0; i < g->entries.n; i++)
            g->entries.items[i]->merged = provisional_write_is_committed(p, g->entries.items[i]);
        return MERGE_POSTPONED;
    }
    while (g->entries.n && g->entries.items[0]->merged) {
        provisional_write_mark_committed(p, g->entries.items[0]);
        provisional_remove_write(p, g, 0);
    }
    p->stats.merges++;
    g->waiting_ms = PROVISIONAL_NEVER;
    provisional_apply_to_instance(p, g);
    return MERGE_DROPPED_ENTRY;
}

static enum merge_step plan_batch_entries(struct provisional *p,
                                          struct provisional_instance_writes *g,
                                          const struct provisional_authorizer *authorizer,
                                          struct arena *arena, struct provisional_merge *out)
{
    size_t all = g->entries.n, covered = count_in_batch(p, g);
    if (!covered)
        return MERGE_POSTPONED;
    if (provisional_write_is_committed(p, g->entries.items[0]))
        return drop_merged_copies(p, g);
    /* Postpone the instance to the next merge batch if its keys have changed during this batch. The
     * change may mean that another member has just committed its copies of the same provisional
     * writes. The next batch will find that out, because it starts by querying the other members.
     * Never postpone twice in a row, or a busy instance would never be merged. */
    g->postponed = g->changed && !g->postponed;
    if (g->postponed)
        return MERGE_POSTPONED;
    g->changed = false;
    /* This transaction commits only the first `covered` writes, so hide the later ones while it is
     * planned. The merge still needs the later writes as proof that the instance is alive. So
     * before hiding them, save the time of the instance's last activity. */
    if (covered < all)
        g->alive_ms = last_activity_ms(g);
    g->entries.n = covered;
    bool waits = decide(p, g, true);
    if (!waits)
        plan(p, g, authorizer, arena, out);
    g->entries.n = all;
    if (p->refused.entry) {
        drop_refused_entry(p, g, authorizer);
        return MERGE_DROPPED_ENTRY;
    }
    bool begins_wait = waits && g->waiting_ms == PROVISIONAL_NEVER;
    if (begins_wait)
        g->waiting_ms = p->now.clock_ms;
    if (begins_wait || covered < all)
        provisional_apply_to_instance(p, g);
    return waits ? MERGE_POSTPONED : MERGE_PLANNED;
}

bool provisional_build_next_merge_txn(struct provisional *p,
                                      const struct provisional_authorizer *authorizer,
                                      struct arena *arena, struct provisional_merge *out)
{
    struct span rest = span_from(buf_all(&p->round), p->round_at), name;
    while (span_sized(&rest, SIZE_MAX, &name)) {
        enum merge_step step;
        p->round_at = p->round.len - rest.len;
        do {
            struct provisional_instance_writes *g =
                (struct provisional_instance_writes *)tree_find(&p->groups, &name);
            arena_reset(&p->scratch);
            step = g ? plan_batch_entries(p, g, authorizer, arena, out) : MERGE_POSTPONED;
        } while (step == MERGE_DROPPED_ENTRY);
        if (step == MERGE_PLANNED)
            return true;
    }
    return false;
}

void provisional_remove_committed(struct provisional *p, struct span instance_key,
                                  uint64_t up_to_sequence)
{
    struct provisional_instance_writes *g =
        (struct provisional_instance_writes *)tree_find(&p->groups, &instance_key);
    if (!g)
        return;
    for (size_t i = g->entries.n; i-- > 0;) {
        const struct provisional_entry *e = g->entries.items[i];
        if (e->number > up_to_sequence)
            continue;
        if (g->conclusive || provisional_write_is_committed(p, e))
            provisional_write_mark_committed(p, e);
        provisional_remove_write(p, g, i);
    }
    g->waiting_ms = PROVISIONAL_NEVER;
    p->stats.merges++;
    provisional_apply_to_instance(p, g);
}
