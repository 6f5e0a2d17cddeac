/* Sends and receives the heartbeats between regions, which carry the clock, state, version vectors
 * and region table. A member that has lost contact with its leader reports that in its heartbeats.
 * The receiver does not use such heartbeats to update the state of the sender's region. */
#include "node/replication/replication_int.h"

enum {
    /* Maximum round trip for measuring a peer's clock; a slower heartbeat is too imprecise. */
    CLOCK_ROUND_TRIP_MS_MAX = 1000,
    /* Maximum time for which a restarted region gets no client traffic while it catches up. */
    BEHIND_MS_MAX = 60000,
    PREFERRED_MS = 3 * HEARTBEAT_MS,
};

bool region_partition_drill_is_active(const struct replication *r)
{
    return r->leader ? r->leader->channel.drills && r->leader->channel.up
                     : region_now_ms(r) < r->drill_until_ms;
}

/* ---- sending ---- */

uint64_t region_get_local_member_staleness_ms(struct node *n)
{
    bool replaying = n->machine.applied_index < replica_last_index_at_startup(n);
    return (uint64_t)(replaying ? REGION_NEVER_MS : replica_staleness_ms(n));
}

/* True if this member has restarted and may still be receiving the writes that other regions made
 * while it was down. */
static bool is_behind(const struct replication *r)
{
    for (size_t i = 0; !r->verdict.served && i < r->remotes.n; i++) {
        const struct remote_region *x = r->remotes.items[i];
        if (!x->had_contact && !x->error[0] && region_now_ms(r) - x->last_seen_ms <= REGION_AWAY_MS)
            return true;
        for (size_t k = 0; remote_region_is_alive(r, x) && k < x->groups.n; k++)
            if (!x->groups.items[k].complete_ms &&
                region_now_ms(r) - x->groups.items[k].awaited_ms < BEHIND_MS_MAX)
                return true;
    }
    return false;
}

static enum region_reported_state own_state(const struct replication *r)
{
    const struct machine *m = &r->n->machine;
    const struct region_table *t = region_active_table(r);
    if (!t)
        return REGION_REPORTED_JOINING;
    if (regions_local_region_removal_reason(m->regions))
        return REGION_REPORTED_OUT;
    if (regions_get_reason_for_new_writer_id(m->regions) || standby_mode_is_on(r))
        return REGION_REPORTED_RECOVERING;
    if (regions_local_region_is_drained(m->regions))
        return REGION_REPORTED_DRAINED;
    for (size_t i = 0; i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (!region_is_in_replication_group(t, region_own_name(r), rule->group))
            continue;
        if (regions_local_region_is_joining_group(m->regions, rule->group) ||
            !regions_get_home_region_status(m->regions, rule).open)
            return REGION_REPORTED_JOINING;
        if (region_is_catching_up(m->region, rule->group))
            return REGION_REPORTED_RECOVERING;
    }
    return is_behind(r) ? REGION_REPORTED_RECOVERING : REGION_REPORTED_UP;
}

static void send_vectors(struct replication *r, struct region_channel *c)
{
    const struct region_table *t = region_active_table(r);
    for (size_t i = 0; t && i < t->n_groups; i++) {
        uint32_t group = t->groups[i].id;
        if (!region_is_in_replication_group(t, span_text(c->name), group) ||
            !region_is_in_replication_group(t, region_own_name(r), group))
            continue;
        buf_reset(&r->scratch);
        version_vector_encode(region_applied_version_vector(r->n->machine.region, group),
                              &r->scratch);
        struct region_frame_vector v = { group, region_get_local_member_staleness_ms(r->n),
                                         buf_all(&r->scratch) };
        region_channel_send_frame(r, c, &(struct region_frame){ REGION_FRAME_VECTOR, .vector = v });
    }
}

/* Sends the peer the newest record number of each region that the peer cannot reach. The peer
 * receives those regions' records through us, and needs the numbers to compute how stale its copy
 * is. */
static void send_progress_of_others(struct replication *r, struct region_channel *c)
{
    const struct region_table *t = region_active_table(r);
    for (size_t i = 0; regions_all_confirmed_version(r->n->machine.regions) && i < t->n_regions;
         i++) {
        const struct remote_region *x =
            c->unreachable >> i & 1 ? remote_region_find(r, t->regions[i].name) : NULL;
        for (size_t k = 0; remote_region_is_alive(r, x) && k < x->groups.n; k++) {
            const struct region_group_progress *p = &x->groups.items[k];
            struct region_frame_progress f = { x->name, p->group,
                                               (uint64_t)(region_now_ms(r) - p->reported_ms),
                                               p->reported.origin, p->reported.number };
            if (region_is_in_replication_group(t, span_text(c->name), p->group))
                region_channel_send_frame(
                    r, c, &(struct region_frame){ REGION_FRAME_PROGRESS, .progress = f });
        }
    }
}

static void send_gossip(struct replication *r, struct region_channel *c)
{
    const struct regions *table = r->n->machine.regions;
    if (!regions_local_writer_id(table) ||
        c->word_sent == regions_get_gossip_sequence_number(table) + 1)
        return;
    c->word_sent = regions_get_gossip_sequence_number(table) + 1;
    buf_reset(&r->scratch);
    regions_gossip_encode(table, span_text(c->name), &r->scratch);
    region_channel_send_frame(
        r, c, &(struct region_frame){ REGION_FRAME_TABLE, .table = { buf_all(&r->scratch) } });
}

uint64_t region_count_partition_refusals(const struct replication *r)
{
    const struct metrics *m = &r->n->metrics;
    return r->refused + m->region_writes_fenced + m->region_sessions_refused;
}

static uint8_t fault_for_other_regions(const struct replication *r)
{
    bool publishes = r->state == REGION_REPORTED_DRAINED && !region_fault_blocks_writes(r->fault) &&
                     regions_local_drain_mode(r->n->machine.regions) >= REGION_DRAIN_EXCEPT_CATALOG;
    return publishes ? REGION_FAULT_ONLY_DRAINED : r->fault;
}

static void send_conflict_count(struct replication *r, struct region_channel *c)
{
    struct region_frame f = { REGION_FRAME_CONFLICTS,
                              .conflicts = { (uint64_t)region_conflict_count(r) } };
    if (c->version >= REGION_PROTOCOL_VERSION_CONFLICTS)
        region_channel_send_frame(r, c, &f);
}

void region_heartbeat_send(struct replication *r, struct region_channel *c)
{
    struct node *n = r->n;
    const struct region_table *t = region_active_table(r);
    struct region_frame_heartbeat h = {
        .clock_ms = loop_wall_ms(n->loop),
        .sent_ms = (uint64_t)region_now_ms(r),
        .echo_ms = c->sent_ms ? c->sent_ms + (uint64_t)(region_now_ms(r) - c->last_seen_ms) : 0,
        .age_ms = region_get_local_member_staleness_ms(n),
        .epoch = t ? t->epoch : 0,
        .origin = regions_local_writer_id(n->machine.regions),
        .state = r->state,
        .fault = c->member ? r->fault : fault_for_other_regions(r),
        .drills = region_partition_drill_is_active(r),
        .refused = region_count_partition_refusals(r),
        .takes_homes = failover_own_delay_s(r) != 0,
    };
    if (!c->member && standby_mode_is_on(r)) {
        h.age_ms = REGION_NEVER_MS;
        h.origin = 0;
        h.fault = (uint8_t)standby_get_reason(r);
    }
    bool speaks = !c->member && !h.drills && !c->drills && h.age_ms <= REGION_AWAY_MS;
    if (speaks)
        send_gossip(r, c);
    buf_reset(&r->scratch);
    for (size_t i = 0; t && i < t->n_regions; i++)
        buf_whole(&r->scratch, region_ms_since_heartbeat(n, t->regions[i].name) / 1000);
    size_t silences = r->scratch.len;
    if (speaks && t)
        region_encode_heartbeat(n->machine.region, span_text(c->name), &r->scratch);
    h.silences = span_of(r->scratch.data, silences);
    h.beat = span_from(buf_all(&r->scratch), silences);
    region_channel_send_frame(r, c,
                              &(struct region_frame){ REGION_FRAME_HEARTBEAT, .heartbeat = h });
    if (!speaks)
        return;
    send_vectors(r, c);
    send_progress_of_others(r, c);
    send_conflict_count(r, c);
    home_lease_send_request_to_region(r, c);
}

/* ---- receiving ---- */

/* Returns the remote region whose state is updated from this connection's heartbeats, or NULL if
 * they must be ignored.
 *
 * While our outbound connection to a region works, we ignore the heartbeats on connections from
 * that region. Those connections come from different members, whose reports could make the region's
 * state flip back and forth. */
static struct remote_region *represented_region(const struct replication *r,
                                                const struct region_channel *c)
{
    struct remote_region *x = c->member ? NULL : remote_region_find(r, span_text(c->name));
    if (x && !c->remote && x->channel.current &&
        region_now_ms(r) - x->channel.last_seen_ms < PREFERRED_MS)
        return NULL;
    return x;
}

static bool measure_clock(struct replication *r, struct region_channel *c,
                          const struct region_frame_heartbeat *h)
{
    int64_t now = loop_clock_us() / 1000;
    /* Add 1 ms to allow for rounding, because both ends measure in whole milliseconds. */
    uint64_t round_trip = (uint64_t)now + 1 - h->echo_ms;
    c->sent_ms = h->sent_ms;
    c->last_seen_ms = region_now_ms(r);
    if (!h->echo_ms || round_trip > CLOCK_ROUND_TRIP_MS_MAX || h->clock_ms < 0 ||
        h->clock_ms > region_hlc_ms(UINT64_MAX))
        return false;
    c->clock_base_ms = h->clock_ms + (int64_t)round_trip / 2 - now;
    c->clock_ms = now;
    return true;
}

/* True if the cluster at a region's address has no region table. Such a cluster has lost its data,
 * and must not be taken for the region. This is reported as an error only after a delay, because a
 * newly added region also has no table for a moment. */
static bool is_empty_cluster(const struct replication *r, struct region_channel *c,
                             const struct region_frame_heartbeat *h)
{
    const struct region_table *t = region_active_table(r);
    if (h->epoch || !t || !c->remote || c->member ||
        region_find_index_by_name(t, c->remote->name) < 0)
        return false;
    c->current = false;
    if (region_now_ms(r) - c->remote->last_seen_ms > REGION_AWAY_MS)
        snprintf(c->remote->error, sizeof(c->remote->error),
                 "%s: the cluster there has no data; remove the region and add it again",
                 c->remote->url);
    return true;
}

static void on_member_heartbeat(struct replication *r, struct region_channel *c,
                                const struct region_frame_heartbeat *h)
{
    if (c->sent_ms)
        r->refused_by_followers += h->refused - c->refused;
    if (c->remote && c->drills != h->drills)
        r->heartbeat_ms = 0;
    c->refused = h->refused;
}

static void on_region_heartbeat(struct replication *r, const struct region_channel *c,
                                struct remote_region *x, const struct region_frame_heartbeat *h)
{
    struct span silences = h->silences;
    if (x->state != h->state || x->epoch != h->epoch || !remote_region_is_alive(r, x))
        r->tick_ms = 0;
    x->state = h->state;
    x->epoch = h->epoch;
    if (h->beat.len &&
        region_sync_on_heartbeat(r->sync, x->name, h->beat, region_now_ms(r)) != ERR_OK)
        region_conn_disconnect(c->line, "it sent a malformed heartbeat");
    if (!c->current)
        return;
    if (c->remote || !remote_region_is_alive(r, x))
        x->reached_ms = region_now_ms(r);
    x->had_contact = true;
    x->last_seen_ms = region_now_ms(r);
    x->origin = h->origin;
    x->fault = h->fault;
    if (c->remote)
        x->error[0] = 0;
    x->takes_homes = h->takes_homes;
    for (size_t i = 0; i < REGIONS_MAX; i++)
        if (!span_varint(&silences, &x->silences_s[i]))
            x->silences_s[i] = 0;
    int64_t round_trip_us = region_conn_round_trip_us(c->line);
    if (round_trip_us >= 0)
        region_sync_set_rtt(r->sync, x->name, round_trip_us / 1000);
}

static uint32_t unreachable_regions(const struct region_table *t,
                                    const struct region_frame_heartbeat *h)
{
    struct span silences = h->silences;
    uint32_t mask = 0;
    uint64_t seconds;
    for (size_t i = 0; t && t->epoch == h->epoch && i < t->n_regions; i++)
        if (span_varint(&silences, &seconds) && seconds)
            mask |= UINT32_C(1) << i;
    return mask;
}

void region_heartbeat_on_frame(struct replication *r, struct region_channel *c,
                               const struct region_frame_heartbeat *h)
{
    const struct region_table *t = region_active_table(r);
    uint64_t delay = h->echo_ms ? (uint64_t)region_now_ms(r) - h->echo_ms : 0;
    if (c->member)
        on_member_heartbeat(r, c, h);
    c->drills = h->drills;
    bool timed = measure_clock(r, c, h);
    c->origin = h->origin;
    c->fault = h->fault;
    c->recovering = h->state == REGION_REPORTED_RECOVERING;
    standby_detect_rival(r, c, h);
    c->unreachable = unreachable_regions(t, h);
    c->delay_ms = delay < REGION_NEVER_MS ? (int64_t)delay : 0;
    c->current =
        h->age_ms <= REGION_AWAY_MS && !(t && region_find_retired_writer_id(t, 0, h->origin));
    if (h->age_ms > REGION_AWAY_MS || is_empty_cluster(r, c, h))
        return;
    c->fresh_ms = region_now_ms(r);
    struct remote_region *x = represented_region(r, c);
    if (!c->member && (h->drills || region_partition_drill_is_active(r))) {
        /* A drill simulates a partition, so treat the peer as unreachable. The connection stays
         * open, because the drill's report needs it. */
        c->current = false;
        if (c->remote)
            snprintf(c->remote->error, sizeof(c->remote->error), "a drill is under way");
    } else if (x) {
        on_region_heartbeat(r, c, x, h);
        if (timed && c->current && h->beat.len)
            region_sync_set_time_of_peer_heartbeat(
                r->sync, x->name, region_now_ms(r) - (int64_t)h->age_ms - c->delay_ms);
    }
}

void region_on_conflicts_frame(struct replication *r, const struct region_channel *c,
                               const struct region_frame_conflicts *f)
{
    struct remote_region *x = represented_region(r, c);
    if (x && c->current)
        x->conflicts = f->count;
}

static void update_staleness(const struct replication *r, struct region_group_progress *p)
{
    const struct region_state *s = r->n->machine.region;
    struct region_record_id last = p->reported;
    if (region_last_applied(r, p->group, last.origin) >= last.number)
        p->complete_ms = p->reported_ms;
    else if (region_last_applied(r, p->group, p->awaited.origin) >=
             region_dependency_sequence(s, p->group, p->awaited))
        p->complete_ms = p->awaited_ms;
    else
        return;
    p->awaited = last;
    p->awaited_ms = p->reported_ms;
}

static struct region_group_progress *find_or_add_progress(struct replication *r,
                                                          struct remote_region *x, uint32_t group)
{
    if (!remote_region_find_replication_progress(x, group))
        VEC_PUSH(&x->groups, &r->n->alloc, ((struct region_group_progress){ .group = group }));
    return remote_region_find_replication_progress(x, group);
}

void region_on_replication_progress_frame(struct replication *r, const struct region_channel *c,
                                          const struct region_frame_progress *f)
{
    const struct region_table *t = region_active_table(r);
    struct remote_region *x = remote_region_find(r, f->region);
    if (!x || !t || !c->current || !c->clock_ms || !region_channel_is_trusted(r, c) ||
        f->group > UINT32_MAX || f->age_ms >= REGION_NEVER_MS ||
        !region_is_in_replication_group(t, x->name, (uint32_t)f->group) ||
        t->regions[region_find_index_by_name(t, x->name)].origin != f->origin)
        return;
    struct region_group_progress *p = find_or_add_progress(r, x, (uint32_t)f->group);
    int64_t at_ms = region_now_ms(r) - (int64_t)f->age_ms - c->delay_ms;
    if (p->reported_ms && at_ms <= p->reported_ms)
        return;
    p->reported = (struct region_record_id){ f->origin, f->number };
    p->reported_ms = at_ms;
    update_staleness(r, p);
}

void region_on_version_vector_frame(struct replication *r, struct region_channel *c,
                                    const struct region_frame_vector *v)
{
    const struct region_table *t = region_active_table(r);
    struct remote_region *x = c->current ? represented_region(r, c) : NULL;
    struct span in = v->vector;
    struct version_vector has;
    if (!x || !t || v->group > UINT32_MAX ||
        !region_is_in_replication_group(t, x->name, (uint32_t)v->group) ||
        v->age_ms > REGION_AWAY_MS)
        return;
    if (!version_vector_decode(&in, &r->n->turn, &has) || in.len) {
        region_conn_disconnect(c->line, "it sent a malformed version vector");
        return;
    }
    struct region_group_progress *p = find_or_add_progress(r, x, (uint32_t)v->group);
    p->has.n = 0;
    for (size_t i = 0; i < has.n; i++)
        version_vector_set(&p->has, &r->n->alloc, has.items[i].origin, has.items[i].number);
    p->reported_ms = region_now_ms(r) - (int64_t)v->age_ms - c->delay_ms;
    p->reported = (struct region_record_id){ x->origin, version_vector_get(&p->has, x->origin) };
    update_staleness(r, p);
}

/* Proposes the region table gossip received on `c` to Raft, if it contains a change.
 *
 * A follower normally leaves this to the leader, which receives the same gossip. But the leader may
 * miss gossip from these senders, so a follower proposes theirs:
 * - a new, removed or unreachable region;
 * - a restored cluster whose address is not in the region table. */
static void evaluate_gossip(struct replication *r, struct region_channel *c)
{
    const struct remote_region *x = remote_region_find(r, span_text(c->name));
    bool is_new = false;
    c->word_due = false;
    if (!c->word.len)
        return;
    c->word_err =
        regions_gossip_validate(r->n->machine.regions, buf_all(&c->word), &r->n->turn, &is_new);
    if (c->word_err != ERR_OK || !is_new)
        return;
    standby_detect_replacement(r, c);
    if (!replica_leader_id(r->n))
        return;
    struct region_command word = { .kind = REGION_DO_GOSSIP, .bytes = buf_all(&c->word) };
    /* Propose the gossip message to Raft without waiting for the result. A failed proposal is
     * retried anyway, because the message is evaluated again every second. */
    if (replica_is_leader(r->n) || !x || !x->channel.current || (!c->remote && c->recovering))
        region_propose_with_fingerprint(r, word, c->federation, NULL);
}

void region_send_due_heartbeats(struct replication *r)
{
    int64_t now = region_now_ms(r);
    bool beats = now >= r->heartbeat_ms, vectors = r->vectors_due && now >= r->vectors_ms;
    if (beats) {
        r->state = (uint8_t)own_state(r);
        r->heartbeat_ms =
            now + (r->state == REGION_REPORTED_JOINING || is_behind(r) ? TICK_MS : HEARTBEAT_MS);
        region_relay_gossip(r);
    }
    if (vectors) {
        r->vectors_due = false;
        r->vectors_ms = now + BATCH_MS;
    } else if (r->vectors_due) {
        region_schedule_replication_timer(r, r->vectors_ms - now);
    }
    for (size_t i = 0; i < r->channels.n; i++) {
        struct region_channel *c = r->channels.items[i];
        if (c->word_due)
            evaluate_gossip(r, c);
        if (c->up && beats)
            region_heartbeat_send(r, c);
        else if (vectors && !c->remote && !c->member)
            send_vectors(r, c);
    }
    for (size_t i = 0; r->advanced && i < r->remotes.n; i++)
        for (size_t k = 0; k < r->remotes.items[i]->groups.n; k++)
            update_staleness(r, &r->remotes.items[i]->groups.items[k]);
}
