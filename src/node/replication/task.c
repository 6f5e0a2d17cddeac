/* Runs operator tasks. This file also has the steps for draining a region, rejoining, handling
 * clock skew, moving a home and repairing data. */
#include "node/replication/task.h"

void region_task_finish(struct region_admin_task_run *t, enum err e)
{
    t->result.err = e;
    t->step = NULL;
}

void region_task_schedule_next_step(struct replication *r, struct region_admin_task_run *t,
                                    task_step *step)
{
    t->step = step;
    t->step_ms = region_now_ms(r);
    region_schedule_replication_timer(r, 0);
}

uint64_t region_current_table_epoch(const struct replication *r)
{
    return region_active_table(r) ? region_active_table(r)->epoch : 0;
}

static void replied(struct waiter *waiter, const struct reply *reply)
{
    struct region_admin_task_run *t = (struct region_admin_task_run *)waiter;
    t->proposed = reply->err;
    if (reply->err != ERR_OK)
        t->proposer.replication->failed_task_index = replica_last_index(t->proposer.replication->n);
    region_schedule_replication_timer(t->proposer.replication, 0);
}

void region_task_propose_command(struct replication *r, struct region_admin_task_run *t,
                                 enum region_command_kind kind, bool flag, task_step *next)
{
    struct region_command c = { .kind = (uint8_t)kind, .flag = flag };
    t->proposed = region_propose_command(r, &c, &t->proposer.waiter);
    region_task_schedule_next_step(r, t, next);
}

/* ---- draining, rejoining, clocks ---- */

/* Returns a prefix whose existing keys this region is still sending, or an empty span. */
static struct span find_prefix_being_sent(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        if (region_must_send_existing_keys(r->n->machine.regions, rule))
            return rule->prefix;
    return SPAN_NONE;
}

/* Fails the drain and returns true if this region was expelled, or if a rejoin has undone the
 * drain.
 *
 * An expelled region gets a new writer ID, and the records of its old ID are discarded. The new ID
 * has no unconfirmed records, so without this check the drain would wrongly look complete. */
static bool fail_interrupted_drain(struct replication *r, struct region_admin_task_run *t)
{
    const struct regions *regions = r->n->machine.regions;
    enum writer_retirement_reason removal = regions_local_region_removal_reason(regions);
    if (removal && removal != REGION_END_LEFT) {
        EXPLAIN(t, "this region was expelled, so the others may lack its last writes. To recover "
                   "them, run here: confman region recover");
        region_task_finish(t, ERR_REGION_ABSENT);
    } else if (!removal && !regions_local_region_is_drained(regions)) {
        EXPLAIN(t, "the drain was undone by a rejoin, and this region accepts writes again");
        region_task_finish(t, ERR_REGION_NOTHING);
    }
    return !t->step;
}

/* A step of a drain: waits until the other regions have confirmed our replication records up to the
 * record t->drained_at. Later records need no confirmation, because they carry only service and
 * rollout status.
 *
 * While this region sends a prefix's existing keys or changes its writer ID, it may still write
 * records that do need confirmation. So t->drained_at stays unset until that work is done. */
static void drain_wait(struct replication *r, struct region_admin_task_run *t)
{
    if (fail_interrupted_drain(r, t))
        return;
    const struct regions *regions = r->n->machine.regions;
    bool publishes = regions_local_drain_mode(regions) >= REGION_DRAIN_EXCEPT_CATALOG;
    uint64_t origin = regions_local_writer_id(regions);
    struct span sending = find_prefix_being_sent(r);
    if (!publishes || sending.len || regions_get_reason_for_new_writer_id(regions)) {
        t->drained_at.origin = 0;
    } else if (t->drained_at.origin != origin) {
        t->drained_at.origin = origin;
        t->drained_at.number = region_last_applied(r, RESERVED_KEYS_GROUP, origin);
    }
    if (sending.len) {
        EXPLAIN(t, "this region is still sending the keys of %.*s", SPAN_ARG(sending));
        return;
    }
    for (size_t i = 0; i < r->remotes.n; i++) {
        uint64_t missing = remote_region_drain_backlog(r, r->remotes.items[i]->name, t->drained_at);
        if (missing) {
            EXPLAIN(t, "%s has yet to confirm %llu records", r->remotes.items[i]->channel.name,
                    (unsigned long long)missing);
            return;
        }
    }
    if (region_is_home_of_any_prefix(r))
        EXPLAIN(t, "this region is still a home: move it with confman region home PREFIX REGION");
    else if (!publishes && regions_proposed_table(regions))
        EXPLAIN(t, "this region does not publish its services, because a change of the regions is "
                   "pending. Run the command again when that has finished or is withdrawn");
    region_task_finish(t, ERR_OK);
}

static void drain_begin(struct replication *r, struct region_admin_task_run *t)
{
    struct region_command c = { .kind = REGION_DO_DRAIN, .flag = true, .number = 2 };
    if (region_task_fail_on_data_loss(r, t, region_own_name(r)))
        return;
    t->proposed = region_propose_command(r, &c, &t->proposer.waiter);
    region_task_schedule_next_step(r, t, drain_wait);
}

static const struct region_channel *find_split_channel(const struct replication *r,
                                                       struct span region)
{
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (c->word_err == ERR_REGION_SPLIT && (!region.len || span_is(region, c->name)))
            return c;
    }
    return NULL;
}

/* True if a connected region reports a pending change of the region table that removes this region.
 * The removal may already be in effect, because a region that has not connected to us yet may have
 * committed it. */
static bool is_being_removed(struct replication *r)
{
    struct region_table now, next;
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (c->up && regions_gossip_decode_tables(buf_all(&c->word), &r->n->turn, &now, &next) &&
            next.epoch > region_active_table(r)->epoch &&
            region_find_index_by_name(&next, region_own_name(r)) < 0)
            return true;
    }
    return false;
}

/* True if this region may have been removed without knowing it: all other regions are unreachable,
 * or one of them has a newer region table. */
static bool may_be_removed(const struct replication *r)
{
    const struct region_table *table = region_active_table(r);
    bool in_contact = false;
    for (size_t i = 0; i < table->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, table->regions[i].name);
        if (!remote_region_is_alive(r, x))
            continue;
        if (x->epoch > table->epoch)
            return true;
        in_contact = true;
    }
    return !in_contact && table->n_regions > 1;
}

/* True if a command that a task has proposed may still be applied, even if its proposal has timed
 * out. */
static bool has_unapplied_task_command(const struct replication *r)
{
    uint64_t applied = r->n->machine.applied_index;
    for (size_t i = 0; i < r->tasks.n; i++)
        if (r->tasks.items[i]->proposer.waiter.waiting)
            return true;
    return applied < r->failed_task_index && applied < replica_last_index(r->n);
}

/* Ends the drain and resumes writes. This is refused while the region's removal is pending: the
 * removal could complete at any moment, and unreplicated writes would be lost. It is also refused
 * until the leader has applied all entries of earlier terms, because one of those entries could be
 * such a removal. */
static void undo_drain(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_table *next = regions_proposed_table(r->n->machine.regions);
    if (!replica_is_caught_up_leader(r->n)) {
        region_task_finish(t, ERR_LEADER_CHANGED);
    } else if (has_unapplied_task_command(r)) {
        EXPLAIN(t, "another region command is in progress; run this command again");
    } else if (next && region_find_index_by_name(next, region_own_name(r)) < 0) {
        EXPLAIN(t, "the removal of this region is pending. First run: confman region withdraw");
        region_task_finish(t, ERR_REGION_PENDING);
    } else if (is_being_removed(r)) {
        EXPLAIN(t, "a removal of this region is pending. Withdraw it in the region that began it");
    } else {
        region_task_propose_command(r, t, REGION_DO_DRAIN, false, region_task_await_all);
    }
}

static void rejoin_propose(struct replication *r, struct region_admin_task_run *t)
{
    t->task.change = (struct region_change){ .kind = REGION_CHANGE_REJOIN };
    if (regions_local_region_removal_reason(r->n->machine.regions))
        region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
    else if (regions_local_region_is_drained(r->n->machine.regions))
        undo_drain(r, t);
    else if (is_being_removed(r))
        EXPLAIN(t, "a removal of this region is pending. Withdraw it, or run the command again "
                   "when it has finished");
    else if (may_be_removed(r))
        EXPLAIN(t, "no other region is reachable, so this one cannot tell whether it was removed. "
                   "Check the network, then run the command again");
    else
        region_task_schedule_next_step(r, t, region_task_await_all);
}

/* Finishes the task and returns true if `confman region rejoin` would change nothing. The caller
 * has already checked that no split brain is known between this region and the one that the command
 * names. */
static bool end_needless_rejoin(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_table *table = region_active_table(r);
    const struct remote_region *x = remote_region_find(r, t->task.region);
    if (!x) {
        region_task_finish(t, ERR_REGION_UNKNOWN);
    } else if (regions_local_region_removal_reason(r->n->machine.regions)) {
        return false;
    } else if (region_find_index_by_name(table, x->name) < 0) {
        EXPLAIN(t,
                "nothing was changed, because %s was removed. To bring it back, run confman "
                "region recover there. If it has removed this region too, restore the link, wait "
                "for the alarm split, and run this command again",
                x->channel.name);
        region_task_finish(t, ERR_REGION_UNKNOWN);
    } else if (r->state == REGION_REPORTED_UP && remote_region_is_alive(r, x) &&
               x->epoch == table->epoch) {
        EXPLAIN(t, "nothing was changed, because this region is up and has no split with %s",
                x->channel.name);
        region_task_finish(t, ERR_OK);
    }
    return !t->step;
}

static void rejoin_begin(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_channel *c = find_split_channel(r, t->task.region);
    if (t->task.region.len && !c && end_needless_rejoin(r, t))
        return;
    if (c && r->sync_proposer.waiter.waiting)
        /* Wait until the pending replication command is applied. It may drop tombstones, which can
         * change the result of the check below. */
        return;
    if (c && region_table_would_resurrect(r->sync, buf_all(&c->word))) {
        EXPLAIN(t, "this region no longer remembers all that it deleted or revoked since the "
                   "split, so a rejoin would undo that. Keep this side instead, or export its "
                   "data and add it to the other side with empty disks");
        region_task_finish(t, ERR_REGION_SPLIT);
        return;
    }
    if (t->task.region.len)
        region_sync_allow_lagging_peer(r->sync, t->task.region);
    if (c) {
        struct region_command word = { .kind = REGION_DO_GOSSIP,
                                       .flag = true,
                                       .bytes = buf_all(&c->word) };
        t->proposed = region_propose_with_fingerprint(r, word, c->federation, &t->proposer.waiter);
    }
    region_task_schedule_next_step(r, t, rejoin_propose);
}

static void takeover_wait(struct replication *r, struct region_admin_task_run *t)
{
    if (r->term && !regions_get_reason_for_new_writer_id(r->n->machine.regions))
        region_task_schedule_next_step(r, t, rejoin_propose);
    else
        region_task_explain_acks(r, t);
}

static task_step begin_task;

/* Starts an operator task on a standby cluster. Most tasks wait until the cluster is active. Two
 * tasks trigger a standby takeover at once:
 * - a forced rejoin;
 * - the forced removal of an unreachable region that has not consented to the takeover. */
static void begin_on_standby(struct replication *r, struct region_admin_task_run *t)
{
    bool rejoins = t->task.kind == REGION_TASK_REJOIN && t->task.force;
    bool removes = t->task.change.kind == REGION_CHANGE_REMOVE && t->task.change.force &&
                   standby_awaits_takeover_consent_from(r, t->task.change.name) &&
                   !remote_region_is_alive(r, remote_region_find(r, t->task.change.name));
    if (!rejoins && standby_get_reason(r) == REGION_FAULT_DUPLICATE) {
        region_task_finish(t, ERR_REGION_STANDBY);
    } else if (rejoins || removes) {
        t->proposed = standby_propose_takeover_of_region(r, &t->proposer.waiter);
        region_task_schedule_next_step(r, t, rejoins ? takeover_wait : begin_task);
    } else {
        EXPLAIN(t, "%s", err_native_text(ERR_REGION_STANDBY));
    }
}

static void accept_begin(struct replication *r, struct region_admin_task_run *t)
{
    int64_t held_ms = replication_newest_future_ms(r);
    int64_t own_ms = region_hlc_ms(region_last_hlc(r->n->machine.region));
    int64_t ms = held_ms > own_ms ? held_ms : own_ms;
    if (!region_ms_to_wait_for_future_timestamp(r->n->machine.region, region_hlc(ms),
                                                loop_wall_ms(r->n->loop))) {
        EXPLAIN(t, "no record here is ahead of the clock; if an alarm says so, run this in the "
                   "region that it names");
        region_task_finish(t, ERR_REGION_THERE);
        return;
    }
    t->task.change = (struct region_change){ .kind = REGION_CHANGE_ACCEPT,
                                             .id = (uint64_t)ms + REGION_AHEAD_MS };
    region_task_schedule_next_step(r, t, region_admin_task_begin_table_change);
}

static void restamp_wait(struct replication *r, struct region_admin_task_run *t)
{
    const struct regions *table = r->n->machine.regions;
    const struct region_state *s = r->n->machine.region;
    if (regions_get_reason_for_new_writer_id(table)) {
        region_task_explain_acks(r, t);
    } else if (regions_local_writer_id(table) == t->origin) {
        EXPLAIN(t, "the restamp was cancelled and changed nothing, because this region has not "
                   "received all writes of the other regions. Run it again when confman region "
                   "status shows that this region has caught up");
        region_task_finish(t, ERR_REGION_JOINING);
    } else if (region_ms_to_wait_for_future_timestamp(s, region_last_hlc(s),
                                                      loop_wall_ms(r->n->loop) + REGION_AHEAD_MS)) {
        EXPLAIN(t, "the writes still have future timestamps, because some region did not report "
                   "what it has applied. Run this again when all regions are up");
        region_task_finish(t, ERR_REGION_PENDING);
    } else {
        region_task_schedule_next_step(r, t, region_task_await_all);
    }
}

/* Returns a region whose clock is far behind ours, or NULL if there is none. Such a region would
 * see our new records as coming from the future, and would wait before it applies them. */
static const struct remote_region *find_slower_clock(const struct replication *r)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote_region *x = r->remotes.items[i];
        if (remote_region_is_alive(r, x) && x->channel.up &&
            clock_skew_to_peer_ms(r, &x->channel) < -REGION_AHEAD_MS)
            return x;
    }
    return NULL;
}

static void restamp_begin(struct replication *r, struct region_admin_task_run *t)
{
    /* Wait for a fresh heartbeat from each reachable region, to learn what it has applied. */
    for (size_t i = 0; i < r->remotes.n; i++)
        if (remote_region_is_alive(r, r->remotes.items[i]) &&
            r->remotes.items[i]->last_seen_ms <= t->step_ms)
            return;
    t->origin = regions_local_writer_id(r->n->machine.regions);
    const struct remote_region *slower = find_slower_clock(r);
    if (slower)
        EXPLAIN(t, "the clock here is still ahead of the clock in %s: correct the wrong one first",
                slower->channel.name);
    if (slower || clock_skew_blocks_writes(r))
        region_task_finish(t, ERR_REGION_CLOCK_SKEW);
    else if (region_ms_to_wait_for_future_timestamp(r->n->machine.region,
                                                    region_sync_max_replicated_hlc(r->sync),
                                                    loop_wall_ms(r->n->loop)))
        region_task_finish(t, ERR_REGION_STAMPS_APPLIED);
    else
        region_task_propose_command(r, t, REGION_DO_RESTAMP, false, restamp_wait);
}

/* ---- homes ---- */

static void home_wait(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_prefix_rule *rule =
        region_get_prefix_rule(region_active_table(r), t->task.prefix);
    if (!rule) {
        region_task_finish(t, ERR_REGION_RULE);
        return;
    }
    struct region_home_status home = regions_get_home_region_status(r->n->machine.regions, rule);
    if (span_equal(home.region, t->task.region) && !home.handed.len)
        region_task_finish(t, ERR_OK);
    else
        EXPLAIN(t, "%.*s has not become the home yet", SPAN_ARG(t->task.region));
}

/* Explains why a prefix's home cannot move to the target region, which is drained or unreachable.
 * The message names this region as well as the target, because the operator may be connected to
 * either. It does not suggest removing an unreachable target, because the link to the target may be
 * down in only one direction. */
static void explain_refused_move(struct replication *r, struct region_admin_task_run *t,
                                 bool drained)
{
    struct span own = region_own_name(r), target = t->task.region;
    if (drained)
        EXPLAIN(t,
                "%.*s is drained and cannot become the home. To undo the drain, run there: "
                "confman region recover",
                SPAN_ARG(target));
    else if (region_find_nearest_relay_region(r, target, 0))
        region_format_unreachable_error(r, "", target, t->detail);
    else
        EXPLAIN(t,
                "%.*s cannot reach %.*s, so the home was not moved. Bring that region back, or "
                "repair the link. If it is %.*s that is cut off, run: "
                "confman region failover %.*s --from %.*s --force",
                SPAN_ARG(own), SPAN_ARG(target), SPAN_ARG(own), SPAN_ARG(target), SPAN_ARG(own));
}

static void home_begin(struct replication *r, struct region_admin_task_run *t)
{
    bool here = span_equal(t->task.region, region_own_name(r));
    struct region_home_move m = { REGION_MOVE_HAND, t->task.prefix, t->task.region };
    const struct remote_region *x = remote_region_find(r, t->task.region);
    const struct region_prefix_rule *rule =
        region_get_prefix_rule(region_active_table(r), t->task.prefix);
    if (!rule || region_find_index_by_name(region_active_table(r), t->task.region) < 0) {
        region_task_finish(t, x || here ? ERR_REGION_RULE : ERR_REGION_UNKNOWN);
        return;
    }
    if (!region_is_in_replication_group(region_active_table(r), t->task.region, rule->group)) {
        EXPLAIN(t, "%.*s is not one of the regions that share %.*s", SPAN_ARG(t->task.region),
                SPAN_ARG(rule->prefix));
        region_task_finish(t, ERR_REGION_ABSENT);
        return;
    }
    /* Refuse to move the home to an unreachable or drained region, since no region could write
     * afterwards. */
    bool reached = region_is_reachable_for_table_change(
        r, x, &(struct region_change){ .prefix = rule->prefix });
    if (!here && (!reached || x->state == REGION_REPORTED_DRAINED)) {
        explain_refused_move(r, t, reached);
        region_task_finish(t, reached ? ERR_REGION_DRAINED : ERR_REGION_UNREACHABLE);
        return;
    }
    if (!here && x->fault == REGION_FAULT_NO_SPACE) {
        EXPLAIN(t, "%s is out of space, so the home was not moved. Free disk or memory there first",
                x->channel.name);
        region_task_finish(t, ERR_NOSPACE);
        return;
    }
    if (!here && region_peer_has_auth_disabled(r, x->name)) {
        region_task_finish(t, ERR_REGION_AUTH_OFF);
        return;
    }
    if (here && t->task.force && home_lease_lacks_majority_of_regions(r)) {
        EXPLAIN(t, "nothing was changed: with fencing a home needs a majority of "
                   "regions. If the others are lost, remove each with: confman region remove NAME "
                   "--force");
        /* Fail only after RETRY_MS, because the other regions may be reconnecting. */
        if (region_now_ms(r) - t->begun_ms >= RETRY_MS)
            region_task_finish(t, ERR_REGION_FENCED);
        return;
    }
    const char *how = "handed over";
    if (here && t->task.force) {
        m = (struct region_home_move){ .kind = REGION_MOVE_FORCE, .prefix = t->task.prefix };
        how = "by force";
    }
    event_note_move(&r->moves, r->n->machine.regions, m.prefix, t->task.region, how, t->task.actor);
    t->proposed = region_propose_home_region_change(r, &m, &t->proposer.waiter);
    region_task_schedule_next_step(r, t, home_wait);
}

/* ---- repairs ---- */

static const struct remote_region *find_differing_region(const struct replication *r,
                                                         struct span only)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote_region *x = r->remotes.items[i];
        if ((!only.len || span_equal(only, x->name)) && remote_region_is_alive(r, x) &&
            region_sync_get_peer_status(r->sync, x->name).differs)
            return x;
    }
    return NULL;
}

static void repair_wait(struct replication *r, struct region_admin_task_run *t)
{
    struct region_sync_status s = region_sync_status(r->sync);
    t->result.compared = s.repairs - t->repairs;
    t->result.mended = region_get_stats(r->n->machine.region).repaired - t->repaired;
    const struct remote_region *x = find_differing_region(r, t->task.region);
    if (x)
        EXPLAIN(t, "%s still has other data; run confman region repair there", x->channel.name);
    else if (s.repairing)
        EXPLAIN(t, "the comparison is still running");
    if (!r->term)
        region_task_finish(t, ERR_LEADER_CHANGED);
    else if (!s.repairing && x)
        region_task_finish(t, ERR_REGION_WAITING);
    else if (!s.repairing) {
        enum err e = region_check_repair_completed(r, t->task.region, &t->result, t->detail);
        if (e != ERR_REGION_WAITING)
            region_task_finish(t, e);
    }
}

static void repair_begin(struct replication *r, struct region_admin_task_run *t)
{
    const struct remote_region *x = remote_region_find(r, t->task.region);
    if (t->task.region.len && !remote_region_is_alive(r, x)) {
        region_task_finish(t, x ? ERR_REGION_UNREACHABLE : ERR_REGION_UNKNOWN);
        return;
    }
    t->repairs = region_sync_status(r->sync).repairs;
    t->repaired = region_get_stats(r->n->machine.region).repaired;
    region_sync_schedule_repair(r->sync, t->task.region);
    r->sync_due = true;
    region_task_schedule_next_step(r, t, repair_wait);
}

/* ---- running tasks ---- */

static void begin_task(struct replication *r, struct region_admin_task_run *t)
{
    static task_step *const first[] = {
        [REGION_TASK_CHANGE] = region_admin_task_prepare_table_change,
        [REGION_TASK_DRAIN] = drain_begin,
        [REGION_TASK_HOME] = home_begin,
        [REGION_TASK_REPAIR] = repair_begin,
        [REGION_TASK_ACCEPT_CLOCK] = accept_begin,
        [REGION_TASK_RESTAMP] = restamp_begin,
        [REGION_TASK_REJOIN] = rejoin_begin,
        [REGION_TASK_FAILOVER_MODE] = region_task_set_failover,
        [REGION_TASK_DRILL] = region_admin_task_begin_partition_drill,
    };
    bool founds = t->task.kind == REGION_TASK_CHANGE && t->task.change.kind == REGION_CHANGE_FOUND;
    if (founds || (r->term && region_active_table(r)))
        region_task_schedule_next_step(r, t, first[t->task.kind]);
    else if (!region_active_table(r))
        region_task_finish(t, ERR_REGION_NONE);
    else if (!replica_is_leader(r->n))
        region_task_finish(t, ERR_NO_LEADER);
    else if (standby_mode_is_on(r) && replica_is_caught_up_leader(r->n))
        begin_on_standby(r, t);
}

struct region_admin_task_run *region_task_start(struct node *n,
                                                const struct region_admin_task *task,
                                                region_task_callback *done, void *context)
{
    static const struct waiter_ops ops = { .replied = replied };
    struct replication *r = n->state.region;
    struct region_admin_task_run *t = mem_alloc(&n->alloc, sizeof(*t));
    *t = (struct region_admin_task_run){ .proposer = { { .ops = &ops }, r },
                                         .task = *task,
                                         .begun_ms = region_now_ms(r),
                                         .done = done,
                                         .context = context };
    arena_open(&t->arena, &n->alloc);
    t->task.prefix = arena_copy(&t->arena, task->prefix);
    t->task.region = arena_copy(&t->arena, task->region);
    t->task.actor = arena_copy(&t->arena, task->actor);
    t->task.change = (struct region_change){ 0 };
    region_task_schedule_next_step(r, t, begin_task);
    if (task->kind == REGION_TASK_CHANGE) {
        buf_reset(&r->scratch);
        region_change_encode(&task->change, &r->scratch);
        struct span copy = arena_copy(&t->arena, buf_all(&r->scratch));
        if (region_change_decode(copy, &t->arena, &t->task.change) != ERR_OK)
            region_task_finish(t, ERR_BAD_REQUEST);
    }
    VEC_PUSH(&r->tasks, &n->alloc, t);
    return t;
}

void region_task_detach_done_callback(struct node *n, struct region_admin_task_run *t)
{
    t->done = NULL;
    region_schedule_replication_timer(n->state.region, 0);
}

static void stop_task(struct replication *r, struct region_admin_task_run *t)
{
    (void)r;
    region_task_finish(t, ERR_OK);
}

void region_task_stop_before_next_step(struct node *n, struct region_admin_task_run *t)
{
    if (t->step)
        region_task_schedule_next_step(n->state.region, t, stop_task);
}

static void advance(struct replication *r, struct region_admin_task_run *t)
{
    task_step *step = t->step;
    bool late = region_now_ms(r) - t->begun_ms >= t->task.timeout_ms || r->n->state.stopping;
    if (t->proposed != ERR_OK && step != region_task_on_table_result) {
        region_task_finish(t, t->proposed);
    } else if (region_now_ms(r) >= t->not_before_ms) {
        t->detail[0] = 0;
        step(r, t);
    }
    /* Time out only if the task is still at the same step, and so made no progress. */
    if (late && t->step == step)
        region_task_finish(t, step == region_task_await_all ? ERR_OK : ERR_REGION_WAITING);
}

static void task_free(struct replication *r, struct region_admin_task_run *t)
{
    arena_close(&t->arena);
    mem_free(&r->n->alloc, t, sizeof(*t));
}

void region_advance_running_admin_tasks(struct replication *r)
{
    for (size_t i = r->tasks.n; i-- > 0;) {
        struct region_admin_task_run *t = r->tasks.items[i];
        if (t->step && !t->proposer.waiter.waiting)
            advance(r, t);
        if (t->step)
            continue;
        CHECK(!t->proposer.waiter.waiting);
        r->tasks.items[i] = r->tasks.items[--r->tasks.n];
        t->result.detail = t->detail;
        t->result.epoch = region_current_table_epoch(r);
        if (t->done)
            t->done(t->context, &t->result);
        task_free(r, t);
    }
}

void region_admin_tasks_close(struct replication *r)
{
    for (size_t i = 0; i < r->tasks.n; i++)
        task_free(r, r->tasks.items[i]);
    VEC_CLOSE(&r->tasks, &r->n->alloc);
}
