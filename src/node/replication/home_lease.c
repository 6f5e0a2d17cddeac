/* Keeps two regions from writing as the home of one prefix, unless they are unfenced.
 *
 * A home region writes only while a majority of regions confirms that it is the home. Each member
 * requests this confirmation with every heartbeat. A confirmation is valid for HOME_LEASE_MS from
 * the request, minus the staleness of the confirming member's state. So once a region has committed
 * a takeover, its confirmations of the old home expire within HOME_LEASE_MS.
 *
 * A new home region waits longer than HOME_LEASE_MS after a majority first confirms it. Any two
 * majorities overlap, so the old home has stopped writing by then. The wait is skipped if all
 * regions confirm, because they include the old home.
 *
 * Shards do not count in these majorities, because they are lost with their data centre.
 *
 * Only durations on one member's clock are compared, and that clock also runs during a suspend.
 * Safety does not depend on --region-failover-seconds or on which member leads. A member that
 * restarts begins without a lease.
 *
 * There are two gaps. Regions that do not share a prefix are not told when its home moves, so if
 * they are the majority, they can keep confirming the old home. And a home that was already cut off
 * when fencing was turned on does not know the setting.
 *
 * A fenced home also refuses reads at the level "home", and pauses its rollouts, rotations and
 * scheduled drafts. --region-failover-seconds turns fencing on in all regions, but unless the mode
 * is automatic, only the regions that have the option take over. */
#include "node/replication/replication_int.h"
#include "base/hash.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"

enum {
    /* The duration of the home lease. Another region can take over once the home region has been
     * silent for REGION_AWAY_MS, so the lease must be shorter than that. */
    HOME_LEASE_MS = 2500,
    /* How long a new home region waits before writing. It exceeds HOME_LEASE_MS to allow for clock
     * drift. */
    SETTLE_MS = 3000,
    /* The home lease counts as lost after it has been missing for this long. A shorter gap only
     * delays writes, and does not affect the region's health. */
    LOST_AFTER_MS = 2000,
    /* After a start, a member of a home region delays writes until it has had a heartbeat from
     * every other region, but at most for this long. */
    FIRST_CONTACT_MS = 2000,
};

/* `witness` is a region that confirms the home lease of the region `home`. It can confirm the lease
 * only for the prefixes that it stores. Returns a hash of those prefixes: the ones that `witness`
 * stores and whose home region is `home`. Returns 0 if there are none. */
static uint64_t hash_homes(const struct replication *r, struct span home, struct span witness)
{
    const struct region_table *t = region_active_table(r);
    uint64_t hash = 0;
    for (size_t i = 0; t && i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (rule->kind == REGION_HOME && span_equal(region_get_prefix_home(r, rule), home) &&
            region_is_in_replication_group(t, witness, rule->group) &&
            region_is_in_replication_group(t, home, rule->group))
            hash = hash_bytes_xxh3(
                       rule->prefix,
                       hash + regions_get_home_region_status(r->n->machine.regions, rule).turn) |
                   1;
    }
    return hash;
}

/* ---- recording whether any region uses automatic failover ---- */

static bool any_region_takes_homes(const struct replication *r)
{
    bool any = failover_own_delay_s(r) != 0;
    for (size_t i = 0; i < r->remotes.n; i++)
        any = any ||
              (r->remotes.items[i]->takes_homes &&
               region_find_index_by_name(region_active_table(r), r->remotes.items[i]->name) >= 0);
    return any;
}

static bool failover_is_recorded(const struct replication *r)
{
    return kv_get(r->n->machine.kv, keys_prefix(KEYS_FAILOVER), 0) != NULL;
}

/* On the leader, records in the store whether any region uses automatic failover. A home region
 * must know this, because it then needs a home lease. If it restarts during a network partition, it
 * cannot ask the other regions, and relies on the stored setting. */
void home_lease_save_auto_failover(struct replication *r)
{
    const struct region_table *table = region_active_table(r);
    bool automatic = any_region_takes_homes(r);
    struct txn t = { .arena = &r->n->turn };
    struct buf empty;
    buf_open(&empty, &r->n->alloc);
    if (!regions_all_confirmed_version(r->n->machine.regions) ||
        automatic == failover_is_recorded(r))
        return;
    for (size_t i = 0; !automatic && i < table->n_regions; i++)
        if (!span_equal(table->regions[i].name, region_own_name(r)) &&
            !remote_region_is_alive(r, remote_region_find(r, table->regions[i].name)))
            return;
    if (automatic)
        txn_put(&t, keys_prefix(KEYS_FAILOVER), &empty);
    else
        txn_delete(&t, keys_prefix(KEYS_FAILOVER), SPAN_NONE);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(r->n, &t);
}

/* ---- checking for a disk rollback after startup ---- */

/* True while this region, as a home region, must delay its writes because it has not yet ruled out
 * a disk rollback. A member that started from an old disk image would reuse version numbers. So the
 * member first compares its replication records with those of each reachable region. The wait also
 * gives it time to learn whether another cluster has replaced this one. */
static bool awaits_rollback_check(struct replication *r)
{
    bool starting = !r->first_tick_ms || region_now_ms(r) - r->first_tick_ms < FIRST_CONTACT_MS;
    bool awaits = false;
    for (size_t i = 0; i < r->remotes.n; i++) {
        struct remote_region *x = r->remotes.items[i];
        if (x->saw_no_rollback || region_find_index_by_name(region_active_table(r), x->name) < 0)
            continue;
        x->saw_no_rollback = x->had_contact && !region_sync_peer_is_ahead(r->sync, x->name) &&
                             !standby_cluster_may_have_been_replaced(r);
        awaits = awaits ||
                 (x->had_contact ? !x->saw_no_rollback && remote_region_is_alive(r, x) : starting);
    }
    /* Delay writes until the other regions confirm that our disk was not rolled back. Skip the
     * delay on standby and while the writer ID is changing. In both states, writes are refused
     * anyway with a more specific error. */
    return (awaits || !r->first_tick_ms) && !standby_mode_is_on(r) &&
           !regions_get_reason_for_new_writer_id(r->n->machine.regions) &&
           hash_homes(r, region_own_name(r), region_own_name(r));
}

/* ---- the lease ---- */

static bool can_be_fenced(const struct replication *r, struct region_failover setting)
{
    return regions_all_confirmed_version(r->n->machine.regions) &&
           setting.n_voters >= FENCED_REGIONS_MIN &&
           !regions_local_region_removal_reason(r->n->machine.regions);
}

/* Resets the lease if the set of prefixes whose home is this region has changed. */
static void follow_homes(struct replication *r)
{
    struct home_lease *l = &r->home_lease;
    uint64_t version = regions_get_gossip_sequence_number(r->n->machine.regions) + 1;
    struct region_failover setting = region_get_failover(r->n);
    bool same = l->version == version && l->setting.voters == setting.voters;
    l->setting = setting;
    if (same)
        return;
    uint64_t homes =
        can_be_fenced(r, setting) ? hash_homes(r, region_own_name(r), region_own_name(r)) : 0;
    l->version = version;
    if (homes == l->homes)
        return;
    *l = (struct home_lease){
        .version = version, .homes = homes, .setting = setting, .since_ms = loop_lasting_ms()
    };
    for (size_t i = 0; i < r->remotes.n; i++)
        r->remotes.items[i]->confirmed_until_ms = 0;
    r->heartbeat_ms = 0;
}

/* Returns how many regions confirm our home lease at the time `at_ms`, including this region. */
static size_t count_confirmations(const struct replication *r, int64_t at_ms)
{
    uint32_t voters = r->home_lease.setting.voters;
    size_t count = failover_is_voter(r, voters, region_own_name(r));
    for (size_t i = 0; i < r->remotes.n; i++)
        count += r->remotes.items[i]->confirmed_until_ms > at_ms &&
                 failover_is_voter(r, voters, r->remotes.items[i]->name);
    return count;
}

static bool all_regions_have_confirmed(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    size_t count = 1;
    for (size_t i = 0; i < r->remotes.n; i++)
        count += r->remotes.items[i]->confirmed_until_ms > 0 &&
                 region_find_index_by_name(t, r->remotes.items[i]->name) >= 0;
    return count == t->n_regions;
}

static enum region_lease lease_state(struct replication *r)
{
    const struct home_lease *l = &r->home_lease;
    follow_homes(r);
    if (!l->homes)
        return REGION_LEASE_HELD;
    size_t half = l->setting.n_voters / 2;
    int64_t now = loop_lasting_ms();
    if (count_confirmations(r, now) > half)
        return l->settled_ms && now >= l->settled_ms ? REGION_LEASE_HELD : REGION_LEASE_AWAITED;
    return now - l->since_ms < LOST_AFTER_MS + HOME_LEASE_MS ||
                   count_confirmations(r, now - LOST_AFTER_MS) > half
               ? REGION_LEASE_AWAITED
               : REGION_LEASE_LOST;
}

enum region_lease region_home_lease_state(const struct node *n)
{
    struct replication *r = n->state.region;
    if (transfer_is_loading_snapshot(n) || !region_active_table(r))
        return REGION_LEASE_HELD;
    enum region_lease state = lease_state(r);
    if (awaits_rollback_check(r))
        return REGION_LEASE_AWAITED;
    return state == REGION_LEASE_HELD || home_region_needs_lease(r) ? state : REGION_LEASE_HELD;
}

bool home_region_needs_lease(const struct replication *r)
{
    struct region_failover setting = region_get_failover(r->n);
    return can_be_fenced(r, setting) && (setting.mode >= REGION_FAILOVER_MANUAL ||
                                         any_region_takes_homes(r) || failover_is_recorded(r));
}

int home_lease_spare_regions(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    struct region_failover setting = region_get_failover(r->n);
    size_t in_contact = failover_is_voter(r, setting.voters, region_own_name(r));
    for (size_t i = 0; i < t->n_regions; i++)
        in_contact += setting.voters >> i & 1 &&
                      remote_region_is_alive(r, remote_region_find(r, t->regions[i].name));
    return (int)in_contact - (int)(setting.n_voters / 2 + 1);
}

bool home_lease_lacks_majority_of_regions(const struct replication *r)
{
    return home_lease_spare_regions(r) < 0 && home_region_needs_lease(r);
}

void home_lease_update_state_and_wake_writes(struct replication *r)
{
    if (!r->first_tick_ms && region_active_table(r))
        r->first_tick_ms = region_now_ms(r);
    bool held = region_home_lease_state(r->n) == REGION_LEASE_HELD;
    /* Wake the writes that may be waiting for the lease. */
    r->advanced |= !held || r->home_lease.was_missing;
    r->home_lease.was_missing = !held;
    if (region_home_lease_state(r->n) == REGION_LEASE_AWAITED)
        r->heartbeat_ms = 0;
}

/* ---- frames ---- */

void home_lease_send_request_to_region(struct replication *r, struct region_channel *c)
{
    follow_homes(r);
    if (!r->home_lease.homes)
        return;
    struct region_frame_lease f = { (uint64_t)loop_lasting_ms(),
                                    hash_homes(r, region_own_name(r), span_text(c->name)) };
    region_channel_send_frame(r, c, &(struct region_frame){ REGION_FRAME_LEASE, .lease = f });
}

void home_lease_grant_if_request_is_valid(struct replication *r, struct region_channel *c,
                                          const struct region_frame_lease *f)
{
    struct region_frame_grant g = { f->sent_ms, region_get_local_member_staleness_ms(r->n) };
    if (!c->member && region_channel_is_trusted(r, c) && !region_partition_drill_is_active(r) &&
        !regions_local_region_removal_reason(r->n->machine.regions) && g.age_ms < HOME_LEASE_MS &&
        f->homes == hash_homes(r, span_text(c->name), region_own_name(r)))
        region_channel_send_frame(r, c, &(struct region_frame){ REGION_FRAME_GRANT, .grant = g });
}

void home_lease_record_grant_from_region(struct replication *r, const struct region_channel *c,
                                         const struct region_frame_grant *g)
{
    struct home_lease *l = &r->home_lease;
    struct remote_region *x = c->member ? NULL : remote_region_find(r, span_text(c->name));
    int64_t now = loop_lasting_ms();
    follow_homes(r);
    if (!x || !x->had_contact || !l->homes || !region_channel_is_trusted(r, c) ||
        g->age_ms >= HOME_LEASE_MS || g->sent_ms <= (uint64_t)l->since_ms ||
        g->sent_ms > (uint64_t)now)
        return;
    int64_t until_ms = (int64_t)g->sent_ms - (int64_t)g->age_ms + HOME_LEASE_MS;
    /* Ignore a home lease confirmation that has already expired on arrival. Over a slow link, that
     * can be true of every confirmation, so this region cannot write. If we recorded such
     * confirmations, it would always seem to have held the lease recently, and would never report
     * the problem. */
    if (until_ms <= now)
        return;
    if (until_ms > x->confirmed_until_ms)
        x->confirmed_until_ms = until_ms;
    size_t count = count_confirmations(r, 0), all = l->setting.n_voters;
    /* The old home may be a shard, so the wait is skipped only if the shards confirm too. */
    if (all_regions_have_confirmed(r))
        l->settled_ms = now;
    else if (count > all / 2 && !l->settled_ms)
        l->settled_ms = now + SETTLE_MS;
    r->advanced |= l->was_missing;
}
