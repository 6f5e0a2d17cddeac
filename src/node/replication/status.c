/* Reports the state of the regions to operators, through region_status and as metrics. */
#include "node/replication/replication_int.h"

static const char *state_name(uint8_t state)
{
    static const char *const names[REGION_REPORTED_STATES] = {
        [REGION_REPORTED_UP] = "up",
        [REGION_REPORTED_JOINING] = "joining",
        [REGION_REPORTED_RECOVERING] = "recovering",
        [REGION_REPORTED_DRAINED] = "draining",
        [REGION_REPORTED_OUT] = "expelled"
    };
    return state < REGION_REPORTED_STATES ? names[state] : "unknown";
}

static void add_lag(const struct replication *r, const struct remote_region *x,
                    struct region_overview *o)
{
    for (size_t i = 0; i < x->groups.n; i++) {
        const struct region_group_progress *p = &x->groups.items[i];
        uint64_t written = version_vector_get(&p->has, x->origin);
        uint64_t applied = region_last_applied(r, p->group, x->origin);
        int64_t lag_ms = region_now_ms(r) - (p->complete_ms ? p->complete_ms : p->awaited_ms);
        if (written <= applied)
            continue;
        o->behind += written - applied;
        o->lag_ms = lag_ms > o->lag_ms ? lag_ms : o->lag_ms;
    }
    if (!remote_region_is_alive(r, x) && o->silent_ms > o->lag_ms)
        o->lag_ms = o->silent_ms;
}

static struct region_overview overview(const struct replication *r, struct span name,
                                       struct arena *arena)
{
    const struct region_table *t = region_active_table(r);
    const struct remote_region *x = remote_region_find(r, name);
    struct region_overview o = { .name = arena_copy(arena, name), .state = "away", .error = "" };
    o.standing = region_health_status(r->n, name);
    if (span_equal(name, region_own_name(r))) {
        bool left = regions_local_region_removal_reason(r->n->machine.regions) == REGION_END_LEFT;
        o.self = o.connected = o.heard = true;
        o.state = left ? "left" : state_name(r->state);
        o.epoch = t ? t->epoch : 0;
        return o;
    }
    o.round_trip_us = region_round_trip_us(r->n, name);
    if (!x)
        return o;
    if (!t || region_find_index_by_name(t, name) < 0)
        o.state = "proposed";
    else if (remote_region_is_alive(r, x))
        o.state = state_name(x->state);
    o.connected = x->channel.up;
    o.heard = x->had_contact;
    o.error = arena_text(arena, span_text(x->error));
    o.silent_ms = region_ms_since_heartbeat(r->n, name);
    o.clock_offset_ms = clock_skew_to_peer_ms(r, &x->channel);
    o.epoch = x->epoch;
    o.unconfirmed = remote_region_count_unacked_records(r, name);
    o.overdue = remote_region_count_overdue(r, name);
    o.compared_ms = x->compared_ms;
    add_lag(r, x, &o);
    return o;
}

/* Several regions may store the same conflict, so a sum would be too high. */
static uint64_t count_most_conflicts(const struct replication *r, const struct region_table *t)
{
    uint64_t most = (uint64_t)region_conflict_count(r);
    for (size_t i = 0; t && i < t->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, t->regions[i].name);
        if (remote_region_is_alive(r, x) && x->conflicts > most)
            most = x->conflicts;
    }
    return most;
}

void region_status(struct node *n, struct arena *arena, struct region_status *out)
{
    struct replication *r = n->state.region;
    *out = (struct region_status){ 0 };
    if (transfer_is_loading_snapshot(n) || !region_federation_id(r))
        return;
    const struct region_table *t = region_active_table(r),
                              *next = regions_proposed_table(n->machine.regions);
    struct region_overview *list = ARENA_ARRAY(arena, struct region_overview, 2 * REGIONS_MAX + 1);
    for (size_t i = 0; t && i < t->n_regions; i++)
        list[out->n_regions++] = overview(r, t->regions[i].name, arena);
    for (size_t i = 0; next && i < next->n_regions; i++)
        if (!t || region_find_index_by_name(t, next->regions[i].name) < 0)
            list[out->n_regions++] = overview(r, next->regions[i].name, arena);
    if (regions_local_region_removal_reason(n->machine.regions) &&
        (!next || region_find_index_by_name(next, region_own_name(r)) < 0))
        list[out->n_regions++] = overview(r, region_own_name(r), arena);
    region_alarms_reevaluate_all(r);
    out->regions = list;
    out->alarms = region_alarms_list(r, arena, &out->n_alarms);
    out->most_conflicts = count_most_conflicts(r, t);
    out->failover = region_get_failover(n);
    out->fencing = t && home_region_needs_lease(r);
    out->spare_regions = t ? home_lease_spare_regions(r) : 0;
    out->failover_by_option = t && failover_is_by_option(r);
    out->stopped_home = arena_copy(arena, failover_find_stopped_home(r));
    out->outbox_bytes = outbox_bytes(&r->outbox);
    out->tombstones = region_count_tombstones(n->machine.region);
}

void region_update_gauges(struct node *n, struct gauges *g)
{
    const struct replication *r = n->state.region;
    if (transfer_is_loading_snapshot(n) || !region_active_table(r))
        return;
    g->region_epoch = (double)region_active_table(r)->epoch;
    g->region_fenced = region_home_lease_state(n) == REGION_LEASE_LOST;
    g->region_fencing = home_region_needs_lease(r);
    g->region_failover_seconds = g->region_fencing > 0 ? (double)failover_own_delay_s(r) : 0;
    g->region_outbox_bytes = (double)outbox_bytes(&r->outbox);
    g->region_waiting_bytes = (double)replication_receivers_queued_bytes(r);
    g->region_tombstones = (double)region_count_tombstones(n->machine.region);
    g->region_conflicts = (double)region_conflict_count(r);
}

/* True if an earlier alarm has the same metric labels as alarm i. Several alarms can share a name,
 * but Prometheus allows each series only once per scrape. */
static bool repeats_labels(const struct region_alarm *alarms, size_t i)
{
    for (size_t k = 0; k < i; k++)
        if (!strcmp(alarms[k].kind, alarms[i].kind) &&
            span_equal(alarms[k].region, alarms[i].region))
            return true;
    return false;
}

/* Writes the Prometheus metrics about each other region. The region's name is in the label "peer",
 * because many setups already use the label "region" for the scrape target. */
void region_write_peer_metrics(struct node *n, struct buf *out)
{
    static const char *const series[][2] = {
        { "confman_region_up", "1 while the other region is reachable" },
        { "confman_region_lag_seconds",
          "maximum staleness of the local copy of the other region's writes" },
        { "confman_region_behind_records", "records of the other region not applied here" },
        { "confman_region_unconfirmed_records", "own records that the other region lacks" },
        { "confman_region_round_trip_seconds", "round trip to the other region" },
        { "confman_region_clock_offset_seconds", "the other region's clock minus this member's" },
    };
    struct region_status s;
    region_status(n, &n->turn, &s);
    for (size_t k = 0; k < sizeof(series) / sizeof(*series); k++) {
        metric_write_header(out, series[k][0], series[k][1], "gauge");
        for (const struct region_overview *o = s.regions; o && o < s.regions + s.n_regions; o++) {
            double values[] = { remote_region_is_alive(
                                    n->state.region, remote_region_find(n->state.region, o->name)),
                                (double)o->lag_ms / 1e3,
                                (double)o->behind,
                                (double)o->unconfirmed,
                                o->round_trip_us < 0 ? 0 : (double)o->round_trip_us / 1e6,
                                (double)o->clock_offset_ms / 1e3 };
            if (!o->self)
                buf_format(out, "%s{peer=\"%.*s\"} %.15g\n", series[k][0], SPAN_ARG(o->name),
                           values[k]);
        }
    }
    metric_write_header(out, "confman_region_alarm", "1 for each alarm of confman region status",
                        "gauge");
    for (size_t i = 0; i < s.n_alarms; i++)
        if (!repeats_labels(s.alarms, i))
            buf_format(out, "confman_region_alarm{kind=\"%s\",peer=\"%.*s\"} 1\n", s.alarms[i].kind,
                       SPAN_ARG(s.alarms[i].region));
}
