/* Sends data that is already stored to the other regions, as one new replicated transaction per
 * entry. This is needed for keys written before their prefix was replicated, and for writes that
 * were discarded because the region's history diverged, as after a disk rollback. The leader scans
 * a replication group until a full pass finds nothing to send. */
#include "core/region/access/grant.h"
#include "core/region/repair/reshare.h"
#include "core/region/repair/sync_int.h"

void region_stop_rereplicating_entries(struct region_sync *sync)
{
    region_snapshot_close(sync->reissuing);
    sync->reissuing = NULL;
    sync->reissue_group = 1;
    clock_correction_clear_queue(sync);
}

static void reissue(struct region_sync *y, const struct region_entry *e)
{
    y->reissued++;
    if ((*y->state)->table->renewing == REGION_END_RESTAMPED)
        clock_correction_enqueue_entry(y, e);
    else
        region_sync_propose_raft_command(y, (struct region_command){ .kind = REGION_DO_REISSUE,
                                                                     .number = e->space,
                                                                     .bytes = e->key });
}

/* True if resending `e`, which was written after a disk rollback, could undo a revocation. In that
 * case `e` is stored as a conflict instead.
 *
 * For example, a role is revoked from a user. The disk rollback gives the role back, and someone
 * then edits the user. Resending the edited user could restore the role everywhere, because the
 * revocation marker may be gone.
 *
 * If the edit itself revoked access, that revocation still takes effect, because revocations are
 * replicated separately. */
static bool may_undo_revocation(const struct regions *t, const struct region_entry *e)
{
    int row = e->space == REGION_KEY ? keys_find_reserved_prefix(e->key) : -1;
    return t->renewing == REGION_END_FORKED && regions_all_confirmed_version(t) &&
           e->there == THERE_VALUE &&
           (region_key_can_hold_access_grants(e->space, e->key) || row == KEYS_MOUNT ||
            row == KEYS_TRANSIT);
}

static bool visit_entry(void *context, const struct region_entry *e)
{
    struct region_sync *y = context;
    const struct regions *t = (*y->state)->table;
    if (t->reissuing
            ? e->fate == FATE_REISSUE && !may_undo_revocation(t, e)
            : e->fate == FATE_UNSTAMPED && !entry_is_conflict(e) &&
                  region_must_send_existing_keys(t, region_entry_find_prefix_rule(*y->state, e)))
        reissue(y, e);
    return y->pending < REGION_SYNC_WINDOW - REGION_GROUPS_MAX - 1;
}

/* Continues scanning the replication group for entries that must be sent to the other regions
 * again. Returns true once a complete scan has found none. */
static bool scan_group(struct region_sync *y, uint32_t group)
{
    if (!y->reissuing) {
        y->reissuing = region_snapshot_open(*y->state, group);
        y->reissued = 0;
    }
    if (region_snapshot_visit_next_entries(y->reissuing, visit_entry, y))
        return false;
    region_snapshot_close(y->reissuing);
    y->reissuing = NULL;
    return y->reissued == 0;
}

static void reissue_users_and_roles(struct region_sync *y)
{
    const struct region_state *s = *y->state;
    struct auth_names names;
    struct arena arena;
    arena_open(&arena, y->alloc);
    for (uint8_t space = REGION_ROLE; space >= REGION_USER; space--) {
        (space == REGION_ROLE ? auth_roles : auth_users)(s->auth, &arena, &names);
        for (size_t i = 0; i < names.n && y->pending < REGION_SYNC_WINDOW / 2; i++)
            if (!non_kv_item_find(s, space, names.items[i]))
                reissue(y, &(struct region_entry){ .space = space, .key = names.items[i] });
    }
    arena_close(&arena);
}

/* Sends revocations of access to the other regions again, oldest first, if the replication records
 * that carried them were discarded. Returns true if there were any. */
static bool reissue_markers(struct region_sync *y, const struct region_state *s)
{
    bool found = false;
    for (const struct non_kv_item *x = s->groups[AUTH_GROUP].first;
         x && y->pending < REGION_SYNC_WINDOW / 2; x = x->next) {
        struct region_entry e = region_entry_from_non_kv_item(s, x);
        if (x->until || e.fate != FATE_REISSUE || !entry_is_marker(&e))
            continue;
        reissue(y, &e);
        found = true;
    }
    return found;
}

static bool reissue_abandoned_branch(struct region_sync *y, const struct region_state *s)
{
    bool restamps = s->table->renewing == REGION_END_RESTAMPED;
    if (!y->reissuing && (restamps ? clock_correction_propose(y)
                                   : y->reissue_group == AUTH_GROUP && reissue_markers(y, s)))
        return true;
    for (; y->reissue_group <= REGION_GROUPS_MAX; y->reissue_group++)
        if (region_self_is_in_replication_group(s, y->reissue_group) &&
            !scan_group(y, y->reissue_group))
            return true;
    region_sync_propose_raft_command(
        y, (struct region_command){ .kind = REGION_DO_RESUME, .origin = s->table->origin });
    return false;
}

bool region_continue_rereplicating_entries(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    struct region_home_move move;
    if (sync->reissue_version != s->table->version ||
        (sync->reissuing && !region_snapshot_is_valid(sync->reissuing)))
        region_stop_rereplicating_entries(sync);
    sync->reissue_version = s->table->version;
    if (s->table->reissuing)
        return reissue_abandoned_branch(sync, s);
    if (!regions_find_next_home_move_to_propose(s->table, &move))
        return false;
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(s->table, move.prefix);
    uint32_t group = rule->group;
    if (move.kind == REGION_MOVE_OPEN &&
        sync->status.doubtful_copy_epoch != state_table(s)->epoch &&
        region_resent_may_be_outdated(s, rule)) {
        sync->status.doubtful_copy_epoch = state_table(s)->epoch;
        /* The keys may come from an outdated backup. Do not send them until the next call, so that
         * the node can first report the possible data loss. */
        return true;
    }
    if (move.kind == REGION_MOVE_TAKE && region_is_catching_up(s, group))
        return false;
    if (move.kind == REGION_MOVE_OPEN && !sync->reissuing &&
        span_equal(move.prefix, REGION_OWN_RULE))
        reissue_users_and_roles(sync);
    if (sync->pending || (move.kind == REGION_MOVE_OPEN && !scan_group(sync, group)))
        return true;
    region_home_move_encode(&move, sync_get_scratch_buffer(sync));
    region_sync_propose_raft_command(
        sync, (struct region_command){ .kind = REGION_DO_MOVE, .bytes = buf_all(&sync->bytes) });
    return false;
}
