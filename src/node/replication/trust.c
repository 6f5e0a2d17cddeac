/* Tracks how stale this region's copy of the users and roles may be, and thus for how long it may
 * have missed revocations (--region-trust).
 *
 * The copy is current as of time T if this member has applied every write that the home region of
 * users and roles made up to T. With automatic failover, regions that we cannot reach may have
 * chosen another home. So this member must then also have the writes of a majority of regions up to
 * T.
 *
 * T comes from replication progress, because heartbeats would mislead in both directions.
 * Replication can be stuck while heartbeats arrive. It can also continue through a third region
 * while none arrive.
 *
 * The leader stores T in a region-local key, so that it is known after a restart, on new members
 * and in backups. The stored value lags, which is safe because it only makes the copy seem
 * older.
 *
 * --region-trust-strict also ends the streams of the users that it refuses. It does not block
 * logouts, changing one's own password, DNS, or mesh certificates that are issued for a join token
 * or an old certificate. A removed region counts as outdated at once. Without fencing, a home
 * always trusts its own users. */
#include "node/replication/replication_int.h"
#include <stdlib.h>
#include "core/region/state.h"
#include "core/txn/txn.h"

#define TRUST_KEY SPAN("confman/failover/trust")
#define NEVER_MS (INT64_MIN / 2)

enum {
    /* How many times per --region-trust period the leader stores the time at which this region's
     * users and roles were last up to date. */
    STORES_PER_PERIOD = 24,
    /* We store the time at which users and roles were last up to date. That time may come from
     * another member's clock, so it may lie in the future by our clock. It is trusted if it is
     * ahead by at most this much. */
    CLOCK_MARGIN_MS = 2000,
};

struct stored_trust {
    int64_t revision; /* 0 if nothing is stored */
    int64_t wall_ms;
};

static struct stored_trust read_stored(const struct replication *r)
{
    const struct kv_version *v = kv_get(r->n->machine.kv, TRUST_KEY, 0);
    struct span value = v ? kv_value(v) : SPAN_NONE;
    struct stored_trust s;
    if (!v || !span_whole(&value, &s.wall_ms) || s.wall_ms < 0)
        return (struct stored_trust){ 0 };
    s.revision = v->mod_revision;
    return s;
}

static void advance(struct trust *t, int64_t age_ms)
{
    int64_t at_ms = loop_lasting_ms() - age_ms;
    if (!t->known || at_ms > t->current_ms)
        t->current_ms = at_ms;
    t->known = true;
}

static void follow_stored(struct replication *r)
{
    struct stored_trust s = read_stored(r);
    int64_t age_ms = loop_wall_ms(r->n->loop) - s.wall_ms;
    if (!s.revision || s.revision == r->trust.revision)
        return;
    r->trust.revision = s.revision;
    /* The stored time says when this region's copy of the users and roles was last up to date. If
     * it is in the future, the copy's age is unknown, so treat the copy as expired. */
    if (age_ms < -CLOCK_MARGIN_MS)
        age_ms = r->n->params.region_trust * 1000 + 1;
    advance(&r->trust, age_ms > 0 ? age_ms : 0);
}

/* Returns the time up to which this member has applied all of the named region's writes. */
static int64_t complete_ms(const struct replication *r, struct span name, uint32_t group)
{
    const struct region_group_progress *p =
        remote_region_find_replication_progress(remote_region_find(r, name), group);
    if (span_equal(name, region_own_name(r)))
        return region_now_ms(r);
    return p && p->complete_ms ? p->complete_ms : NEVER_MS;
}

static int64_t majority_complete_ms(const struct replication *r, uint32_t group)
{
    const struct region_table *t = region_active_table(r);
    struct region_failover setting = region_get_failover(r->n);
    int64_t newest_first[REGIONS_MAX] = { NEVER_MS };
    for (size_t i = 0; i < t->n_regions; i++) {
        int64_t ms = setting.voters >> i & 1 ? complete_ms(r, t->regions[i].name, group) : NEVER_MS;
        size_t at = i;
        for (; at > 0 && newest_first[at - 1] < ms; at--)
            newest_first[at] = newest_first[at - 1];
        newest_first[at] = ms;
    }
    return newest_first[setting.n_voters / 2];
}

static void follow_replication(struct replication *r, struct region_key_placement place)
{
    struct trust *t = &r->trust;
    int64_t majority_ms = majority_complete_ms(r, place.group);
    int64_t at_ms = complete_ms(r, place.home, place.group);
    if (home_region_needs_lease(r) && majority_ms < at_ms)
        at_ms = majority_ms;
    /* `at_ms` is when our copy of the users and roles was last up to date. Convert it to an age
     * only once, when it changes. It is measured with the clock region_now_ms, which stops while
     * the machine is suspended. An age computed after a suspend would omit that time, and make the
     * copy look too fresh. */
    if (at_ms == NEVER_MS || at_ms == t->complete_ms)
        return;
    t->complete_ms = at_ms;
    advance(t, region_now_ms(r) - at_ms);
}

/* True if this cluster may have lost some of its own writes. That is the case after a restore or a
 * disk rollback, until the region has a new writer id. */
static bool may_lack_own_writes(const struct replication *r)
{
    enum writer_retirement_reason why = regions_get_reason_for_new_writer_id(r->n->machine.regions);
    return standby_mode_is_on(r) || (why && why != REGION_END_RESTAMPED);
}

/* True if our users and roles cannot be stale. That is so if this region is their home region, has
 * all its data, and cannot be replaced as the home by an automatic failover. */
static bool is_authoritative(const struct replication *r)
{
    struct region_key_placement place =
        region_get_key_placement(r->n->machine.regions, REGION_OWN_RULE);
    return span_equal(place.home, region_own_name(r)) && !home_region_needs_lease(r) &&
           !may_lack_own_writes(r) &&
           !regions_local_region_is_joining_group(r->n->machine.regions, place.group);
}

static void trust_update(struct replication *r)
{
    const struct machine *m = &r->n->machine;
    if (transfer_is_loading_snapshot(r->n) || !region_active_table(r))
        return;
    struct region_key_placement place = region_get_key_placement(m->regions, REGION_OWN_RULE);
    follow_stored(r);
    /* Derive the age of our copy of the users and roles from the replication progress. Skip this in
     * three cases, in which the result would be unreliable:
     * - this member lags behind its cluster;
     * - this region may have lost its own writes;
     * - this region is still joining. */
    if (place.home.len && region_get_local_member_staleness_ms(r->n) <= REGION_AWAY_MS &&
        !may_lack_own_writes(r) && !regions_local_region_is_joining_group(m->regions, place.group))
        follow_replication(r, place);
}

static int64_t uptime_ms(const struct replication *r)
{
    return r->first_tick_ms ? region_now_ms(r) - r->first_tick_ms : 0;
}

static int64_t users_age_ms(const struct replication *r)
{
    return r->trust.known ? loop_lasting_ms() - r->trust.current_ms : uptime_ms(r);
}

bool replicated_users_are_too_stale(struct replication *r)
{
    int64_t limit_ms = r->n->params.region_trust * 1000;
    if (!r->trust.known || users_age_ms(r) > limit_ms)
        trust_update(r);
    return region_active_table(r) && users_age_ms(r) > limit_ms && !is_authoritative(r);
}

bool region_auth_data_is_too_stale_to_trust(const struct node *n)
{
    return n->params.region_trust_strict &&
           (regions_local_region_removal_reason(n->machine.regions) ||
            replicated_users_are_too_stale(n->state.region));
}

static bool must_store(const struct replication *r, int64_t wall_ms)
{
    struct stored_trust s = read_stored(r);
    int64_t interval_ms = r->n->params.region_trust * 1000 / STORES_PER_PERIOD;
    if (!s.revision)
        return r->n->params.region_trust_strict || uptime_ms(r) > interval_ms;
    return llabs(wall_ms - s.wall_ms) > HEARTBEAT_MS &&
           llabs(loop_wall_ms(r->n->loop) - s.wall_ms) > interval_ms;
}

void replicated_users_persist_last_sync_time(struct replication *r)
{
    struct node *n = r->n;
    struct txn t = { .arena = &n->turn };
    struct buf value;
    int64_t wall_ms = loop_wall_ms(n->loop) - users_age_ms(r);
    if (wall_ms < 0 || !replica_clock_is_trusted(n) || !must_store(r, wall_ms))
        return;
    buf_open(&value, &n->alloc);
    buf_whole(&value, wall_ms);
    txn_put(&t, TRUST_KEY, &value);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(n, &t);
}

void replicated_auth_recheck(struct replication *r)
{
    trust_update(r);
    bool refused = r->trust.refuses;
    r->trust.refuses = region_auth_data_is_too_stale_to_trust(r->n);
    if (r->trust.refuses && !refused)
        subsystems_recheck_permissions(r->n);
}
