/* Determines each region's health from what it reports and from whether most regions can reach it.
 * Health worsens within seconds but improves slowly, so that traffic does not flap. */
#include "node/replication/replication_int.h"
#include "node/secrets/secrets.h"

enum {
    DEGRADED_AFTER_MS = 3000,
    BETTER_AFTER_MS = 10000, /* health improves only after good observations for this long */
    /* Minimum time for which a region gets no traffic after it was reported as down. */
    DOWN_MS_MIN = 30000,
    /* The time that a region is given to publish its service catalog to the others. */
    REPUBLISH_MS = 2000,
};

static const char *const names[REGION_HEALTHS] = { [REGION_IS_UP] = "up",
                                                   [REGION_IS_DEGRADED] = "degraded",
                                                   [REGION_IS_RECOVERING] = "recovering",
                                                   [REGION_IS_DRAINING] = "draining",
                                                   [REGION_IS_DOWN] = "down" };

const char *region_health_name(enum region_health health)
{
    return names[health];
}

/* ---- this region's own problems, as detected by the leader and reported by all members ---- */

static bool has_disconnected_voter(const struct node *n)
{
    const struct cluster *c = replica_members(n);
    for (size_t i = 0; i < c->n; i++)
        if (c->members[i].votes && c->members[i].id != n->header.member_id &&
            !peers_connected(n, c->members[i].id))
            return true;
    return false;
}

static uint8_t own_fault(struct replication *r)
{
    const struct node *n = r->n;
    if (r->overloads != n->metrics.requests_overloaded)
        r->overloaded_until_ms = region_now_ms(r) + NODE_TICK_MS;
    r->overloads = n->metrics.requests_overloaded;
    if (region_home_lease_state(n) == REGION_LEASE_LOST)
        return REGION_FAULT_FENCED;
    if (!replica_is_leader(n))
        return r->leader ? r->leader->channel.fault : REGION_FAULT_NONE;
    if (replica_is_out_of_disk_or_memory(n))
        return REGION_FAULT_NO_SPACE;
    if (clock_skew_blocks_writes(r))
        return REGION_FAULT_WRONG_CLOCK;
    if (alarm_any(&n->machine.alarms, ALARM_CORRUPT))
        return REGION_FAULT_CORRUPT;
    if (alarm_any(&n->machine.alarms, ALARM_NOSPACE))
        return REGION_FAULT_NO_SPACE;
    if (region_now_ms(r) < r->overloaded_until_ms)
        return REGION_FAULT_OVERLOADED;
    return has_disconnected_voter(n) ? REGION_FAULT_MEMBER_DOWN : REGION_FAULT_NONE;
}

/* ---- observations ---- */

static struct region_health_status reported_health(uint8_t state, uint8_t fault)
{
    static const char *const faults[REGION_FAULTS] = {
        [REGION_FAULT_NONE] = "",
        [REGION_FAULT_MEMBER_DOWN] = "a voting member is down",
        [REGION_FAULT_OVERLOADED] = "its leader is overloaded and refuses requests",
        [REGION_FAULT_NO_SPACE] = "its leader has no space",
        [REGION_FAULT_WRONG_CLOCK] = "its leader's clock is wrong",
        [REGION_FAULT_CORRUPT] = "its CORRUPT alarm is raised",
    };
    if (state == REGION_REPORTED_OUT)
        return (struct region_health_status){ REGION_IS_DOWN, "it was removed" };
    if (fault == REGION_FAULT_FENCED)
        return (struct region_health_status){
            REGION_IS_DOWN, "it is a home and cannot reach a majority of regions"
        };
    if (state == REGION_REPORTED_DRAINED)
        return (struct region_health_status){ REGION_IS_DRAINING, "an operator has drained it" };
    if (state == REGION_REPORTED_JOINING || state == REGION_REPORTED_RECOVERING)
        return (struct region_health_status){ REGION_IS_RECOVERING, "it is catching up" };
    return (struct region_health_status){ fault ? REGION_IS_DEGRADED : REGION_IS_UP,
                                          fault < REGION_FAULTS ? faults[fault]
                                                                : "it reports a fault" };
}

static struct region_health_status observe_health(const struct replication *r,
                                                  const struct remote_region *x, size_t place)
{
    const struct region_table *t = region_active_table(r);
    size_t voters = 1, missing = !remote_region_is_alive(r, x);
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote_region *other = r->remotes.items[i];
        if (other != x && remote_region_is_alive(r, other) && other->epoch == t->epoch) {
            voters++;
            missing += other->silences_s[place] >= REGION_AWAY_MS / 1000;
        }
    }
    if (missing > voters / 2 || !x->had_contact)
        return (struct region_health_status){ REGION_IS_DOWN,
                                              "most reachable regions cannot reach it" };
    struct region_health_status s = reported_health(x->state, x->fault);
    if (missing && s.health == REGION_IS_UP)
        s.reason = "some regions do not hear it";
    return s;
}

/* ---- smoothing, so that health does not flap ---- */

void region_health_update_with_hysteresis(struct smoothed_health *reported,
                                          struct region_health_status observed, int64_t now_ms)
{
    enum region_health was = reported->standing.health;
    bool serves = observed.health <= REGION_IS_DEGRADED;
    if (observed.health != reported->found)
        reported->found_ms = now_ms;
    reported->found = observed.health;
    if (reported->served && observed.health == REGION_IS_DOWN && was != REGION_IS_DOWN)
        reported->not_before_ms = now_ms + DOWN_MS_MIN;
    if (reported->served && !serves && reported->not_before_ms < now_ms + BETTER_AFTER_MS)
        reported->not_before_ms = now_ms + BETTER_AFTER_MS;
    int64_t needed_ms = observed.health > was ? DEGRADED_AFTER_MS : BETTER_AFTER_MS;
    if (serves && now_ms < reported->not_before_ms)
        reported->standing =
            (struct region_health_status){ REGION_IS_RECOVERING, "contact has just resumed" };
    else if (serves && (!reported->served || was > REGION_IS_DEGRADED))
        reported->standing = (struct region_health_status){ REGION_IS_UP, "" };
    else if (!serves || observed.health == was || now_ms - reported->found_ms >= needed_ms)
        reported->standing = observed;
    reported->served |= serves;
}

static void update_and_log(struct replication *r, struct smoothed_health *v, struct span name,
                           struct region_health_status s)
{
    struct smoothed_health before = *v;
    region_health_update_with_hysteresis(v, s, region_now_ms(r));
    if (before.served && v->standing.health != before.standing.health)
        slog(SLOG_WARN, "the health of a region has changed", "region=%.*s health=%s reason=%s",
             SPAN_ARG(name), names[v->standing.health], slog_quote(v->standing.reason));
}

/* True if a serving region is catching up only because a new prefix is being copied to it. Such a
 * region keeps getting client traffic. */
static bool joins_a_prefix(const struct smoothed_health *v, uint8_t state,
                           struct region_health_status s)
{
    return v->served && v->standing.health <= REGION_IS_DEGRADED &&
           state == REGION_REPORTED_JOINING && s.health == REGION_IS_RECOVERING;
}

static void track_read_only(struct remote_region *x, int64_t now_ms)
{
    bool is_new = x->state == REGION_REPORTED_JOINING && !x->verdict.served;
    bool stopped = x->state == REGION_REPORTED_DRAINED && x->fault != REGION_FAULT_ONLY_DRAINED;
    if (is_new || stopped || x->fault == REGION_FAULT_WRONG_CLOCK)
        x->read_only_until_ms = now_ms + REPUBLISH_MS;
    else if (x->had_contact && now_ms >= x->read_only_until_ms)
        x->writable_ms = x->last_seen_ms;
}

/* Records when the remote region became able to publish its services under its current writer ID.
 *
 * While the direct link is down, only our leader learns the region's state, through a third region.
 * Followers do not know the state, and assume that the region can publish. Without that assumption
 * they would ignore its services until the link is back. */
static void track_publishing(struct remote_region *x, int64_t now_ms)
{
    const struct region_group_progress *p =
        remote_region_find_replication_progress(x, RESERVED_KEYS_GROUP);
    bool relayed = p && p->reported_ms > x->last_seen_ms + 2 * REGION_AWAY_MS;
    bool unknown = relayed && p->reported_ms > x->relayed_ms + REGION_AWAY_MS;
    uint64_t origin = relayed ? p->reported.origin : x->origin;
    bool publishes = x->state == REGION_REPORTED_UP ? x->fault != REGION_FAULT_WRONG_CLOCK
                                                    : x->fault == REGION_FAULT_ONLY_DRAINED;
    if ((publishes || unknown) && x->publishing_origin != origin) {
        x->publishing_origin = origin;
        x->publishing_ms = now_ms;
    }
}

bool region_has_published_services(const struct node *n, const struct region_info *region)
{
    const struct remote_region *x = remote_region_find(n->state.region, region->name);
    const struct region_group_progress *p =
        remote_region_find_replication_progress(x, RESERVED_KEYS_GROUP);
    return p && region->origin && x->publishing_origin == region->origin &&
           p->complete_ms >= x->publishing_ms + REPUBLISH_MS;
}

int64_t region_catalog_read_only_ms(const struct node *n, struct span name)
{
    const struct replication *r = n->state.region;
    const struct remote_region *x = remote_region_find(r, name);
    if (!x || region_now_ms(r) >= x->read_only_until_ms)
        return 0;
    return x->writable_ms ? region_now_ms(r) - x->writable_ms : REGION_NEVER_MS;
}

const char *region_explain_blocked_reports(const struct node *n, struct span name,
                                           bool survives_drain)
{
    const struct remote_region *x = remote_region_find(n->state.region, name);
    if (!x || (x->fault == REGION_FAULT_ONLY_DRAINED && survives_drain))
        return NULL;
    if (region_fault_blocks_writes(x->fault))
        return reported_health(REGION_REPORTED_UP, x->fault).reason;
    /* A region in the state "joining" is not treated as unable to write its rollout reports. If the
     * region is new, it has no report to update yet. Otherwise it is only copying an additional
     * prefix. */
    if (x->state == REGION_REPORTED_UP || x->state == REGION_REPORTED_JOINING)
        return NULL;
    return reported_health(x->state, x->fault).reason;
}

/* True if every region can write the keys under "confman/", and this member receives those writes
 * without delay. Always false if a region was expelled and has not rejoined yet. Such a region may
 * have encryption keys that we lack, and would bring them when it rejoins. */
static bool all_regions_are_in_sync(const struct replication *r, const struct region_table *t)
{
    for (size_t i = 0; i < t->n_regions; i++) {
        if (span_equal(t->regions[i].name, region_own_name(r)))
            continue;
        const struct remote_region *x = remote_region_find(r, t->regions[i].name);
        if (!remote_region_is_alive(r, x) || x->state != REGION_REPORTED_UP ||
            x->fault > REGION_FAULT_MEMBER_DOWN ||
            region_staleness_ms(r->n, x->name, RESERVED_KEYS_GROUP) > REGION_AWAY_MS)
            return false;
    }
    return r->state == REGION_REPORTED_UP && !region_table_has_expelled_region(t);
}

void region_update_health_of_all_regions(struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    if (!t)
        return;
    r->fault = own_fault(r);
    secrets_note_regions_in_sync(r->n, all_regions_are_in_sync(r, t));
    struct region_health_status s = reported_health(r->state, r->fault);
    if (!r->verdict.served && s.health <= REGION_IS_DEGRADED &&
        region_home_lease_state(r->n) != REGION_LEASE_HELD)
        s = (struct region_health_status){ REGION_IS_RECOVERING,
                                           "it is a home and waits for a majority of regions" };
    if (standby_mode_is_on(r))
        s = (struct region_health_status){ REGION_IS_DOWN, "this cluster is on standby" };
    if (replica_staleness_ms(r->n) > REGION_AWAY_MS)
        s = (struct region_health_status){ REGION_IS_DOWN, "this member has no leader" };
    if (!joins_a_prefix(&r->verdict, r->state, s))
        update_and_log(r, &r->verdict, region_own_name(r), s);
    for (size_t i = 0; i < t->n_regions; i++) {
        struct remote_region *x = remote_region_find(r, t->regions[i].name);
        if (!x)
            continue;
        track_read_only(x, region_now_ms(r));
        track_publishing(x, region_now_ms(r));
        if (!joins_a_prefix(&x->verdict, x->state, s = observe_health(r, x, i)))
            update_and_log(r, &x->verdict, x->name, s);
    }
}

struct region_health_status region_health_status(const struct node *n, struct span name)
{
    const struct replication *r = n->state.region;
    const struct remote_region *x = remote_region_find(r, name);
    bool listed =
        x && region_active_table(r) && region_find_index_by_name(region_active_table(r), name) >= 0;
    const struct smoothed_health *v = listed                                 ? &x->verdict
                                      : span_equal(name, region_own_name(r)) ? &r->verdict
                                                                             : NULL;
    return v && v->standing.reason
               ? v->standing
               : (struct region_health_status){ REGION_IS_DOWN, "it is not known yet" };
}
