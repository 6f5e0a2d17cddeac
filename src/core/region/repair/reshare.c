/* Replaces the rule of a shared prefix, to change its regions or its policy or to end its sharing.
 *
 *  1. A new region table lists the next rule as pending (`target`). All regions stop writing the
 *     prefix.
 *  2. Once the prefix's regions all have the same writes, a second table puts the new rule into
 *     force. Its `since` is a timestamp above all those writes. Entries up to `since` are "stale":
 *     replication ignores them, like keys from before the prefix was shared.
 *  3. The region that changed the rule (`founder`) replicates its stale entries to the new group,
 *     with the timestamp `since` + 1 (reissue.c). If it is removed or loses data, a fallback region
 *     (`heir`) continues.
 *  4. Each region deletes its remaining stale entries. In a region outside the new group, that is
 *     the whole prefix.
 *
 * Whether an entry is stale depends only on the current table, so a region may skip versions of the
 * table.
 *
 * If all regions on both lists are restored or reverted during step 3, the prefix goes back to one
 * backup. Before cluster version 23, two restores can cause that without an alarm. Before version
 * 22, a lost founder must be removed before it is restored. A change that would put an empty region
 * on both lists is refused until step 3 has ended. */
#include "core/region/repair/reshare.h"
#include "core/region/repair/sync_int.h"
#include "core/region/typed/typed.h"

const struct region_prefix_rule *region_entry_find_prefix_rule(const struct region_state *s,
                                                               const struct region_entry *e)
{
    if (e->space == REGION_PART)
        return region_find_prefix_rule_for_key(s->table, crdt_get_key_from_part_name(e->key));
    return e->space == REGION_KEY ? region_find_prefix_rule_for_key(s->table, e->key) : NULL;
}

bool region_entry_has_old_rule(const struct region_state *s, uint32_t group,
                               const struct region_entry *e)
{
    const struct region_prefix_rule *rule =
        state_table(s)->cut ? region_entry_find_prefix_rule(s, e) : NULL;
    return rule && rule->since && (e->hlc <= rule->since || group != rule->group);
}

bool region_key_predates_sharing(const struct region_state *s, const struct region_entry *e)
{
    if (!s->features.failover || e->fate != FATE_UNSTAMPED || e->space != REGION_KEY ||
        e->there != THERE_VALUE || keys_is_reserved(e->key))
        return false;
    /* A key without a replication timestamp was never replicated, so it existed before the sharing.
     *
     * The same can be true of a key with a timestamp. Suppose that a prefix was shared, then
     * unshared, and is now shared again. Its keys still have timestamps from the first period, but
     * they normally count as unreplicated. They do count as replicated in the region that shared
     * the prefix again (rule->founder), because that region sends its copy of the keys to the
     * others. */
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, e);
    return rule &&
           (!e->hlc || rule->type ||
            (!rule->previous_group && !span_equal(rule->founder, regions_local_name(s->table))));
}

bool region_entry_predates_rule(const struct region_state *s, const struct region_entry *e)
{
    const struct region_prefix_rule *rule =
        e->fate == FATE_UNSTAMPED && e->hlc ? region_entry_find_prefix_rule(s, e) : NULL;
    return rule && e->hlc <= rule->since && !region_key_predates_sharing(s, e);
}

/* ---- failures while a prefix's keys are being sent after a change of its prefix rule ---- */

static bool is_copy(const struct region_state *s, const struct region_prefix_rule *rule,
                    const struct region_entry *e)
{
    return region_has_copy_recovery(s) && rule && rule->previous_group && e->hlc == rule->since + 1;
}

static bool has_failed_since(const struct region_table *t, struct span name, uint64_t epoch)
{
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->epoch > epoch && span_equal(e->name, name))
            return true;
    return false;
}

bool region_loser_is_duplicate(const struct region_state *s, const struct region_entry *loser,
                               const struct region_entry *winner)
{
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, loser);
    if (is_copy(s, rule, loser))
        return winner->there && winner->hlc > loser->hlc;
    /* Suppose this region was removed from the federation while it was still resending the prefix's
     * keys. The fallback region then resent the keys in our place, so the entries that we resent
     * are duplicates. That does not hold if the fallback region has failed since.
     *
     * `was` is the prefix's rule at the time of our removal, and was->heir is the fallback
     * region. */
    const struct region_table *former = &s->table->former.table;
    const struct region_prefix_rule *was =
        rule ? region_get_prefix_rule(former, rule->prefix) : NULL;
    return was && is_copy(s, was, loser) && region_find_index_by_name(former, was->heir) >= 0 &&
           !has_failed_since(state_table(s), was->heir, former->epoch);
}

bool region_resent_entry_is_older_than_local(const struct region_state *s,
                                             const struct region_entry *resent,
                                             const struct region_entry *local)
{
    return region_entry_predates_rule(s, local) &&
           is_copy(s, region_entry_find_prefix_rule(s, resent), resent) &&
           resent->time_ms < local->time_ms;
}

/* After a prefix rule changes, one region sends the prefix's existing keys to the others. Returns
 * the writer id under which that region finished sending, or 0 if it has not finished. */
static uint64_t find_copier(const struct regions *r, const struct region_prefix_rule *rule)
{
    const struct prefix_home *h = region_find_home_of_prefix(r, rule->prefix);
    for (size_t i = 0; i < r->turns.n; i++)
        if (&r->homes.items[r->turns.items[i].home] == h && r->turns.items[i].turn == 0)
            return r->turns.items[i].origin;
    return 0;
}

bool region_key_is_awaiting_resent_entry(const struct region_state *s, struct span key)
{
    const struct regions *r = s->table;
    const struct region_prefix_rule *rule = s->features.crdt_puts_await_copy && state_table(s)->cut
                                                ? region_find_prefix_rule_for_key(r, key)
                                                : NULL;
    if (!rule || !rule->since || !region_is_catching_up(s, rule->group))
        return false;
    const struct prefix_home *h = region_find_home_of_prefix(r, rule->prefix);
    for (size_t i = 0; i < r->turns.n; i++) {
        const struct home_generation *t = &r->turns.items[i];
        if (&r->homes.items[t->home] == h && t->turn == 0 &&
            t->number <= version_vector_get(&s->groups[rule->group].applied, t->origin))
            return false;
    }
    return find_copier(r, rule) != 0;
}

bool region_resent_may_be_outdated(const struct region_state *s,
                                   const struct region_prefix_rule *rule)
{
    const struct region_table *t = state_table(s);
    uint64_t copier = find_copier(s->table, rule);
    if (!s->table->restore_rules || !span_equal(rule->heir, rule->founder) ||
        (copier && !span_equal(region_name_for_writer_id(t, copier), rule->founder)))
        return false;
    for (size_t i = 0; i < t->n_ended && t->ended[i].origin != copier; i++)
        if (t->ended[i].group == rule->group && t->ended[i].why != REGION_END_RESTAMPED &&
            span_equal(t->ended[i].name, rule->founder))
            return true;
    return false;
}

uint64_t region_last_rule_change_time(const struct region_state *s)
{
    const struct region_table *next = regions_proposed_table(s->table);
    if (!region_self_is_in_replication_group(s, AUTH_GROUP))
        return UINT64_MAX;
    return (next ? next : state_table(s))->cut;
}

/* Pauses writes to shared keys if this region's disk must have been rolled back.
 *
 * Every region confirms every change of a prefix rule. So if the region table has a change that we
 * do not remember confirming, we have lost state. If we kept writing, we could replicate outdated
 * keys before the fork in our history is detected. */
void region_pause_writes_if_disk_rolled_back(struct region_state *s, uint64_t last_acked_time,
                                             int64_t now_ms)
{
    const struct region_table *t = state_table(s);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++)
        if (region_has_copy_recovery(s) && !s->table->renewing && rule->previous_group &&
            rule->since > last_acked_time && region_self_is_in_replication_group(s, rule->group))
            region_pause_writes_to_replicated_keys(s->table, REGION_END_FORKED, now_ms);
}

/* After a prefix rule changes, one region, the founder (rule->founder), resends the prefix's keys.
 * Returns true if the founder's data is newer than ours. That is the case if this region was
 * restored or rolled back, and the founder has not failed since then.
 *
 * With newer data, the founder decides which keys exist: if we have a key that it did not send,
 * that key must have been deleted. */
static bool founder_has_newer_keys(const struct region_state *s,
                                   const struct region_prefix_rule *rule)
{
    const struct region_table *t = state_table(s);
    if (!region_has_copy_recovery(s) ||
        !region_is_in_replication_group(t, rule->founder, rule->group) ||
        region_resent_may_be_outdated(s, rule))
        return false;
    for (size_t i = t->n_ended; i-- > 0 && !span_equal(t->ended[i].name, rule->founder);)
        if (span_equal(t->ended[i].name, regions_local_name(s->table)))
            return t->ended[i].why == REGION_END_RESTORED || t->ended[i].why == REGION_END_FORKED;
    return false;
}

/* ---- keys of a backup that predates the sharing of their prefix ---- */

void region_sync_on_backup_restored(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    if (!region_self_is_in_replication_group(s, AUTH_GROUP) || s->table->renewing ||
        s->table->joining.n)
        return;
    sync->backup.revision = (uint64_t)kv_revision(s->kv);
    sync->backup.epoch = state_table(s)->epoch;
    sync->backup.origin = s->table->origin;
}

static struct backup_note stored_backup(const struct region_state *s)
{
    const struct kv_version *v = kv_get(s->kv, SPAN(REGION_BACKUP_KEY), 0);
    struct span in = v ? kv_value(v) : SPAN_NONE;
    struct backup_note b;
    bool good = span_u64(&in, &b.revision) && span_u64(&in, &b.epoch) && span_u64(&in, &b.origin);
    return good ? b : (struct backup_note){ 0 };
}

bool region_sync_encode_restored_backup_id(struct region_sync *sync, struct buf *out)
{
    if (sync->backup.revision && stored_backup(*sync->state).revision == sync->backup.revision)
        sync->backup = (struct backup_note){ 0 };
    if (!sync->backup.revision)
        return false;
    buf_u64(out, sync->backup.revision);
    buf_u64(out, sync->backup.epoch);
    buf_u64(out, sync->backup.origin);
    return true;
}

/* A backup may hold local keys below a prefix that was shared later. This region had to delete or
 * replicate those keys before the sharing began, so a restore brings back outdated copies. They can
 * be replaced without recording a conflict if this function returns true.
 *
 * Returns true if this region's restore from `backup` is the only failure since that backup was
 * taken. A failure of another region counts only if the prefix's rule has changed, because that
 * region may then have had the only copy of the keys. */
static bool restore_is_only_failure(const struct region_state *s, struct backup_note backup,
                                    const struct region_prefix_rule *rule)
{
    const struct region_table *t = state_table(s);
    size_t restores = 0;
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++) {
        if (e->epoch <= backup.epoch || e->why == REGION_END_RESTAMPED)
            continue;
        bool own = span_equal(e->name, regions_local_name(s->table));
        if (own ? e->why <= REGION_END_EXPELLED : rule->since != 0)
            return false;
        restores += own && e->group == AUTH_GROUP;
    }
    return restores == 1 && !s->table->renewing &&
           writer_ids_are_of_same_region(backup.origin, s->table->origin);
}

/* True if the write `e` was discarded, but its value survives in another replication group. This
 * happens as follows:
 * 1. A region writes `e` in a group that has no other region.
 * 2. The prefix moves to a new group, and the region resends its keys there.
 * 3. The region is removed, which discards its writes in the old group. */
bool region_entry_was_resent(const struct region_state *s, const struct region_entry *e)
{
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, e);
    return s->table->restore_rules && e->fate == FATE_REVIEW && rule && rule->previous_group &&
           e->hlc <= rule->since && find_copier(s->table, rule) == e->origin;
}

bool region_value_is_from_stale_backup(const struct region_sync *sync, const struct region_entry *e)
{
    const struct region_state *s = *sync->state;
    struct backup_note backup = sync->backup.revision ? sync->backup : stored_backup(s);
    const struct kv_version *v =
        backup.revision && e->space == REGION_KEY ? kv_get(s->kv, e->key, 0) : NULL;
    if (!v || (uint64_t)v->mod_revision > backup.revision)
        return false;
    struct region_entry here = region_entry_from_kv_version(s, v);
    if (region_entry_was_resent(s, &here))
        return true;
    return region_key_predates_sharing(s, &here) &&
           restore_is_only_failure(s, backup, region_entry_find_prefix_rule(s, &here));
}

/* ---- commands ---- */

void region_save_old_rule_conflict(struct region_state *s, const struct region_entry *late)
{
    uint32_t group = region_entry_replication_group_id(s, late);
    struct region_entry here = region_find_replicated_entry_by_key(s, late->space, late->key);
    if (region_self_is_in_replication_group(s, group))
        region_save_losing_write_as_conflict(s, group, late, &here, "moved");
}

static void regroup_item(struct region_state *s, struct non_kv_item *x)
{
    struct region_entry e = region_entry_from_non_kv_item(s, x);
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, &e);
    if (!rule || (e.space == REGION_PART) != (rule->type != REGION_TYPE_LAST) ||
        (e.fate == FATE_UNSTAMPED && e.there == THERE_DELETED))
        non_kv_item_remove(s, x);
    else if (rule->group != x->list)
        non_kv_item_add(s, rule->group, &e, x->stamp);
}

void region_regroup_crdts(struct region_state *s)
{
    for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
        for (struct non_kv_item *x = s->groups[group].first; x; x = x->next)
            if (!x->until && (x->space == REGION_KEY || x->space == REGION_PART))
                regroup_item(s, x);
}

/* True once this region has finished switching to the new prefix rule `rule`, so that no more
 * resent entries will arrive. Entries that remain from the previous rule can then be deleted. */
static bool is_settled(const struct region_state *s, const struct region_prefix_rule *rule)
{
    if (s->table->renewing || regions_local_region_removal_reason(s->table))
        return false;
    return !region_self_is_in_replication_group(s, rule->group) ||
           (!region_is_catching_up(s, rule->group) && region_is_initial_sync_done(s->table, rule));
}

static bool is_leftover(const struct region_state *s, const struct region_entry *e)
{
    const struct region_prefix_rule *rule =
        e->fate && e->hlc ? region_entry_find_prefix_rule(s, e) : NULL;
    return rule && rule->since && is_settled(s, rule);
}

bool region_key_lacks_replication_metadata(const struct region_state *s,
                                           const struct region_entry *e)
{
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, e);
    if (!rule || e->space != REGION_KEY || e->there != THERE_VALUE || keys_is_reserved(e->key))
        return false;
    return rule->type ? !crdt_count_parts_of_key(s, e->key) : !e->hlc && is_settled(s, rule);
}

void region_delete_leftover_key(struct region_state *s, uint8_t space, struct span key,
                                bool outdated, int64_t now_ms)
{
    struct region_entry here = region_find_replicated_entry_by_key(s, space, key);
    struct region_entry none = { .key = key, .space = space, .time_ms = now_ms };
    bool stray = s->features.failover && region_key_lacks_replication_metadata(s, &here);
    if (!stray && !is_leftover(s, &here))
        return;
    const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, &here);
    bool listed = region_self_is_in_replication_group(s, rule->group);
    region_store_replicated_entry(s, rule->group, &none);
    if (outdated && region_key_predates_sharing(s, &here))
        return;
    if ((listed && !founder_has_newer_keys(s, rule)) || !region_entry_predates_rule(s, &here))
        region_save_losing_write_as_conflict(s, rule->group, &here, &none, NULL);
    s->counts.repaired += stray && listed && !region_is_catching_up(s, rule->group);
}

/* ---- the leader ---- */

/* True if all other regions of the replication group are ready for a pending change of a prefix
 * rule. Each must have stopped writing the prefix, and must have every write in the version vector
 * `v`. We must also have applied all writes of each of those regions. */
static bool peers_are_frozen(const struct region_sync *y, uint32_t group,
                             const struct version_vector *v)
{
    const struct region_table *t = state_table(*y->state);
    for (size_t i = 0; i < y->peers.n; i++) {
        const struct sync_peer *p = y->peers.items[i];
        if (region_is_in_replication_group(t, name_of(&p->name), group) &&
            (p->groups[group].counted_epoch != t->epoch ||
             !version_vector_dominates(&p->groups[group].counted, v)))
            return false;
    }
    return true;
}

void region_activate_rule_if_ready(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    const struct region_table *t = state_table(s);
    if (!t->target.prefix.len || !span_equal(t->target.founder, regions_local_name(s->table)))
        return;
    uint32_t group = region_find_prefix_rule_for_key(s->table, t->target.prefix)->group;
    if (region_is_catching_up(s, group) ||
        !peers_are_frozen(sync, group, &(struct version_vector){ 0 }))
        return;
    /* Before the prefix rule changes, the other regions must have applied all replication records
     * that we have. They might never catch up with our live version vector, because other prefixes
     * in the replication group are still being written. So give them a fixed target: a copy of the
     * vector, taken once per version of the region table. */
    if (sync->frozen_epoch != t->epoch)
        version_vector_copy(&sync->frozen, sync->alloc, &s->groups[group].applied);
    sync->frozen_epoch = t->epoch;
    if (!peers_are_frozen(sync, group, &sync->frozen) ||
        region_ms_to_wait_for_future_timestamp(s, s->last_hlc, sync->wall_ms))
        return;
    struct region_change c = { .kind = REGION_CHANGE_SWITCH, .id = s->last_hlc };
    region_change_encode(&c, sync_get_scratch_buffer(sync));
    region_sync_propose_raft_command(
        sync, (struct region_command){
                  .kind = REGION_DO_CHANGE, .chain = t->epoch, .bytes = buf_all(&sync->bytes) });
}

void region_cancel_rule_cleanup(struct region_sync *sync)
{
    region_snapshot_close(sync->sweep.pin);
    sync->sweep = (struct sweep){ 0 };
}

static bool visit_leftover(void *context, const struct region_entry *e)
{
    struct region_sync *y = context;
    const struct region_state *s = *y->state;
    if (is_leftover(s, e) ||
        (s->features.failover && region_key_lacks_replication_metadata(s, e))) {
        y->sweep.found = true;
        region_sync_propose_raft_command(
            y, (struct region_command){ .kind = REGION_DO_LEFTOVER,
                                        .flag = region_value_is_from_stale_backup(y, e),
                                        .number = e->space,
                                        .bytes = e->key });
    }
    return y->pending < REGION_SYNC_WINDOW / 2;
}

/* A change of a prefix rule leaves behind entries that were stored under the old rule. Returns the
 * replication groups in which those entries can now be deleted: the groups that have changed rules,
 * and whose changes this region has all completed. The result is a bit mask, with bit (id - 1) for
 * each group. */
static uint32_t settled_groups(const struct region_state *s)
{
    const struct region_table *t = state_table(s);
    uint32_t changed = 0, unsettled = 0;
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++) {
        uint32_t bit = UINT32_C(1) << (rule->group - 1);
        changed |= rule->since ? bit : 0;
        unsettled |= rule->since && !is_settled(s, rule) ? bit : 0;
    }
    return changed & ~unsettled;
}

bool region_prefix_rule_change_cleanup_step(struct region_sync *sync)
{
    struct region_state *s = *sync->state;
    struct sweep *w = &sync->sweep;
    if (!state_table(s)->cut)
        return false;
    if (w->version != s->table->version || (w->pin && !region_snapshot_is_valid(w->pin)))
        region_cancel_rule_cleanup(sync);
    w->version = s->table->version;
    uint32_t settled = settled_groups(s), due = settled & ~w->done;
    if (!w->pin && !due)
        return false;
    if (!w->pin) {
        w->pin = region_snapshot_open(s, (uint32_t)__builtin_ctz(due) + 1);
        w->found = false;
    }
    uint32_t bit = UINT32_C(1) << (w->pin->group - 1);
    if (settled & bit && region_snapshot_visit_next_entries(w->pin, visit_leftover, sync))
        return true;
    w->done |= w->found ? 0 : settled & bit;
    region_snapshot_close(w->pin);
    w->pin = NULL;
    return true;
}
