/* Tracks how long this region may have been missing revocations (--region-trust).
 *
 * Users and roles are current as of the time up to which this member has all writes of their home
 * region and of a majority of regions. The majority matters because the regions that we cannot hear
 * may have chosen another home. The time comes from replication progress and not from heartbeats:
 * replication can be stuck while heartbeats arrive, and can continue through a third region.
 *
 * An operator can force the home into a minority, to go on without the other regions. No majority
 * is then needed until one has been reached again.
 *
 * The leader stores the time in a region-local key, for restarts, new members and backups. The
 * stored time lags, so it can only make the users and roles seem older than they are. */
#include "node/replication/replication_int.h"
#include <stdlib.h>
#include "core/region/state.h"
#include "core/txn/txn.h"

#define TRUST_KEY SPAN("confman/failover/trust")
#define NEVER_MS (INT64_MIN / 2)

enum {
    STORES_PER_PERIOD = 24, /* how often the time is stored within --region-trust */
    CLOCK_MARGIN_MS = 2000, /* how far the clock that stored the time may be ahead of ours */
};

struct stored_trust {
    int64_t revision; /* 0 if nothing is stored */
    int64_t wall_ms;
    struct span confirmed_home;
};

static struct stored_trust read_stored(const struct region *r)
{
    const struct kv_version *v = kv_get(r->n->machine.kv, TRUST_KEY, 0);
    struct stored_trust s = { .confirmed_home = v ? kv_value(v) : SPAN_NONE };
    if (!v || !span_whole(&s.confirmed_home, &s.wall_ms) || s.wall_ms < 0)
        return (struct stored_trust){ 0 };
    s.revision = v->mod_revision;
    return s;
}

static void set_name(char name[REGION_NAME_MAX + 1], struct span to)
{
    snprintf(name, REGION_NAME_MAX + 1, "%.*s", SPAN_ARG(to));
}

static void advance(struct trust *t, int64_t age_ms)
{
    int64_t at_ms = loop_lasting_ms() - age_ms;
    if (!t->known || at_ms > t->current_ms)
        t->current_ms = at_ms;
    t->known = true;
}

static void follow_stored(struct region *r)
{
    struct stored_trust s = read_stored(r);
    int64_t age_ms = loop_wall_ms(r->n->loop) - s.wall_ms;
    if (!s.revision || s.revision == r->trust.revision)
        return;
    r->trust.revision = s.revision;
    set_name(r->trust.confirmed_home, s.confirmed_home);
    /* A time in the future says nothing about the age, so it counts as expired. */
    if (age_ms < -CLOCK_MARGIN_MS)
        age_ms = r->n->params.region_trust * 1000 + 1;
    advance(&r->trust, age_ms > 0 ? age_ms : 0);
}

/* Returns the time up to which this member has all writes of a region. */
static int64_t complete_ms(const struct region *r, struct span name, uint32_t group)
{
    const struct progress *p = remote_region_find_progress(remote_region_find(r, name), group);
    if (span_equal(name, region_own_name(r)))
        return region_now_ms(r);
    return p && p->complete_ms ? p->complete_ms : NEVER_MS;
}

static int64_t majority_complete_ms(const struct region *r, uint32_t group)
{
    const struct region_table *t = region_active_table(r);
    int64_t newest_first[REGIONS_MAX] = { NEVER_MS };
    for (size_t i = 0; i < t->n_regions; i++) {
        int64_t ms = complete_ms(r, t->regions[i].name, group);
        size_t at = i;
        for (; at > 0 && newest_first[at - 1] < ms; at--)
            newest_first[at] = newest_first[at - 1];
        newest_first[at] = ms;
    }
    return newest_first[t->n_regions / 2];
}

static void follow_replication(struct region *r, struct region_place place)
{
    struct trust *t = &r->trust;
    int64_t majority_ms = majority_complete_ms(r, place.group);
    int64_t at_ms = complete_ms(r, place.home, place.group);
    if (!span_is(place.home, t->home)) {
        set_name(t->home, place.home);
        t->moved_ms = region_now_ms(r);
    }
    if (!t->confirmed_home[0] || place.may == REGION_MOVING || majority_ms > t->moved_ms)
        set_name(t->confirmed_home, place.home);
    bool forced = !span_is(place.home, t->confirmed_home) && !home_lease_lacks_quorum(r);
    if (!forced && majority_ms < at_ms)
        at_ms = majority_ms;
    /* Convert each time only once, because region_now_ms stands still during a suspend. */
    if (at_ms == NEVER_MS || at_ms == t->complete_ms)
        return;
    t->complete_ms = at_ms;
    advance(t, region_now_ms(r) - at_ms);
}

void trust_update(struct region *r)
{
    const struct machine *m = &r->n->machine;
    if (transfer_is_loading_snapshot(r->n) || !region_active_table(r))
        return;
    struct region_place place = region_get_key_placement(m->regions, REGION_OWN_RULE);
    follow_stored(r);
    /* Progress proves nothing while this member lags, or this region lacks its own writes. */
    if (place.home.len && region_local_staleness_ms(r->n) <= REGION_AWAY_MS &&
        !standby_mode_is_on(r) && !regions_writer_id_change_reason(m->regions) &&
        !regions_is_joining(m->regions, place.group))
        follow_replication(r, place);
}

static int64_t uptime_ms(const struct region *r)
{
    return r->first_tick_ms ? region_now_ms(r) - r->first_tick_ms : 0;
}

static int64_t users_age_ms(const struct region *r)
{
    return r->trust.known ? loop_lasting_ms() - r->trust.current_ms : uptime_ms(r);
}

bool trust_has_expired(struct region *r)
{
    int64_t limit_ms = r->n->params.region_trust * 1000;
    if (!r->trust.known || users_age_ms(r) > limit_ms)
        trust_update(r);
    return region_active_table(r) && users_age_ms(r) > limit_ms;
}

bool region_auth_is_stale(const struct node *n)
{
    return n->params.region_trust_strict &&
           (regions_removal_reason(n->machine.regions) || trust_has_expired(n->state.region));
}

static bool must_store(const struct region *r, int64_t wall_ms)
{
    struct stored_trust s = read_stored(r);
    int64_t interval_ms = r->n->params.region_trust * 1000 / STORES_PER_PERIOD;
    if (!s.revision)
        return r->n->params.region_trust_strict || uptime_ms(r) > interval_ms;
    return !span_is(s.confirmed_home, r->trust.confirmed_home) ||
           (llabs(wall_ms - s.wall_ms) > HEARTBEAT_MS &&
            llabs(loop_wall_ms(r->n->loop) - s.wall_ms) > interval_ms);
}

void trust_store(struct region *r)
{
    struct node *n = r->n;
    struct txn t = { .arena = &n->turn };
    struct buf value;
    int64_t wall_ms = loop_wall_ms(n->loop) - users_age_ms(r);
    if (n->machine.level < MACHINE_LEVEL_REGIONS || wall_ms < 0 || !replica_clock_is_trusted(n) ||
        !must_store(r, wall_ms))
        return;
    buf_open(&value, &n->alloc);
    buf_whole(&value, wall_ms);
    buf_text(&value, r->trust.confirmed_home);
    txn_put(&t, TRUST_KEY, &value);
    /* Ignore errors: the proposal is repeated every second until it is applied. */
    (void)!replica_propose_txn(n, &t);
}

void trust_tick(struct region *r)
{
    trust_update(r);
    bool refused = r->trust.refuses;
    r->trust.refuses = region_auth_is_stale(r->n);
    if (r->trust.refuses && !refused)
        subsystems_recheck_permissions(r->n);
}
