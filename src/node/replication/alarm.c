/* Raises alarms for current problems between regions. Each is logged when it begins and ends. */
#include "node/replication/replication_int.h"
#include "base/format.h"
#include "core/rollout/rollout.h"
#include "node/secrets/secrets.h"

enum {
    /* A change of the region table may be pending this long without an alarm. */
    PENDING_MS = 10000,
    /* How long the link to a region may work in only one direction before an alarm is raised. This
     * leaves time to give up on one of the region's members and dial the next. */
    ONE_WAY_MS = 2 * REGION_AWAY_MS,
};

static const struct {
    const char *name, *advice;
} kinds[TROUBLES] = {
#define ALARM(NAME, name, advice) [TROUBLE_##NAME] = { name, advice },
#include "node/replication/alarm.def"
#undef ALARM
};

struct raised {
    enum alarm_kind kind;
    char region[REGION_NAME_MAX + 1];
    struct buf text;
    int64_t since_ms;
    bool stands;
};

static struct raised *find_alarm(struct replication *r, enum alarm_kind kind, struct span region)
{
    for (size_t i = 0; i < r->alarms.all.n; i++)
        if (r->alarms.all.items[i]->kind == kind && span_is(region, r->alarms.all.items[i]->region))
            return r->alarms.all.items[i];
    return NULL;
}

void region_alarms_raise(struct replication *r, enum alarm_kind kind, struct span region,
                         const char *format, ...)
{
    struct raised *a = find_alarm(r, kind, region);
    va_list args;
    bool is_new = !a;
    if (is_new) {
        a = mem_alloc(&r->n->alloc, sizeof(*a));
        *a = (struct raised){ .kind = kind, .since_ms = loop_wall_ms(r->n->loop) };
        snprintf(a->region, sizeof(a->region), "%.*s", SPAN_ARG(region));
        buf_open(&a->text, &r->n->alloc);
        VEC_PUSH(&r->alarms.all, &r->n->alloc, a);
    }
    a->stands = true;
    buf_reset(&a->text);
    va_start(args, format);
    buf_vformat(&a->text, format, args);
    va_end(args);
    bool expected = kind == TROUBLE_STANDBY && node_is_copy(r->n);
    buf_format(&a->text, ". %s",
               expected ? "A test copy contacts no region, so it stays on standby"
                        : kinds[kind].advice);
    if (is_new)
        slog(SLOG_ERROR, "region alarm", "kind=%s region=%s text=%s", kinds[kind].name, a->region,
             slog_quote(arena_text(&r->n->turn, buf_all(&a->text))));
}

void region_alarms_set_manual_clear(struct replication *r, enum alarm_kind kind, struct span region,
                                    struct span key_to_delete, int64_t since_ms)
{
    struct raised *a = find_alarm(r, kind, region);
    if (!a)
        return;
    a->since_ms = since_ms;
    buf_format(&a->text, ". To clear this alarm, run here: confman del %.*s",
               SPAN_ARG(key_to_delete));
}

static void remove_alarm(struct replication *r, size_t at)
{
    struct raised *a = r->alarms.all.items[at];
    r->alarms.all.items[at] = r->alarms.all.items[--r->alarms.all.n];
    buf_close(&a->text);
    mem_free(&r->n->alloc, a, sizeof(*a));
}

void region_alarms_close(struct replication *r)
{
    while (r->alarms.all.n)
        remove_alarm(r, 0);
    VEC_CLOSE(&r->alarms.all, &r->n->alloc);
}

const struct region_alarm *region_alarms_list(const struct replication *r, struct arena *arena,
                                              size_t *n)
{
    struct region_alarm *list = ARENA_ARRAY(arena, struct region_alarm, r->alarms.all.n + 1);
    for (*n = 0; *n < r->alarms.all.n; ++*n) {
        const struct raised *a = r->alarms.all.items[*n];
        list[*n] =
            (struct region_alarm){ kinds[a->kind].name, arena_copy(arena, span_text(a->region)),
                                   arena_text(arena, buf_all(&a->text)), a->since_ms };
    }
    return list;
}

/* ---- the checks ---- */

static bool recent(const struct replication *r, int64_t at_ms)
{
    return at_ms && region_now_ms(r) - at_ms < INCIDENT_MS;
}

static void check_health(struct replication *r, struct span name, const struct smoothed_health *v)
{
    const struct regions *regions = r->n->machine.regions;
    /* Raise no health alarm about our own region if it was removed from the federation. The alarm's
     * text calls the problem temporary, but a removal is permanent. */
    bool removed = regions_local_region_removal_reason(regions) &&
                   span_equal(name, regions_local_name(regions));
    if (v->served && v->standing.health != REGION_IS_UP && !removed)
        region_alarms_raise(
            r, v->standing.health == REGION_IS_DRAINING ? TROUBLE_DRAINED : TROUBLE_HEALTH, name,
            "%.*s is %s: %s", SPAN_ARG(name), region_health_name(v->standing.health),
            v->standing.reason);
}

/* Raises the alarm for two regions with different seal keys. The alarm names the region that cannot
 * decrypt its secrets. */
static void raise_seal_alarm(struct replication *r, const struct remote_region *x)
{
    struct span self = regions_local_name(r->n->machine.regions);
    if (seal_is_unsealed(r->n))
        region_alarms_raise(
            r, TROUBLE_SEAL, x->name,
            "%s has another seal key, or its leader has not been unsealed since the seal changed",
            x->channel.name);
    /* This member is sealed. If it is the leader, raise the alarm about our own region instead of
     * the remote one. A sealed follower raises no alarm, because it cannot tell which of the two
     * regions has the wrong seal key. */
    else if (replica_is_leader(r->n))
        region_alarms_raise(r, TROUBLE_SEAL, self,
                            "The leader of %.*s is sealed: an operator sealed it, or it lacks the "
                            "current seal key",
                            SPAN_ARG(self));
}

/* Raises an alarm if a region can connect to us, but we cannot connect to it. In that state we
 * still receive its heartbeats, but not its replication records, because records travel only on the
 * connection that we dial. */
static void check_outbound(struct replication *r, const struct remote_region *x)
{
    const struct region_channel *c = &x->channel;
    if (remote_region_is_alive(r, x) && x->last_seen_ms - x->reached_ms > ONE_WAY_MS &&
        !(c->up && region_conn_has_partial_frame(c->line)))
        region_alarms_raise(
            r, TROUBLE_ONE_WAY, x->name,
            "%s sends heartbeats, but this region has been unable to connect to it and "
            "fetch its records for %lld s (%s)",
            c->name, (long long)(region_now_ms(r) - x->reached_ms) / 1000,
            x->error[0] ? x->error : "no response");
}

static void raise_silence(struct replication *r, const struct remote_region *x, int64_t silent_ms)
{
    region_alarms_raise(
        r, TROUBLE_AWAY, x->name, "%s has been silent for %lld s%s (%s)", x->channel.name,
        (long long)silent_ms / 1000,
        x->had_contact ? "" : " or longer: this member has not heard from it since it started",
        x->error[0] ? x->error : "it may have no leader");
}

static void check_remote(struct replication *r, struct remote_region *x)
{
    struct region_peer_status s = region_sync_get_peer_status(r->sync, x->name);
    const char *name = x->channel.name;
    int64_t silent_ms = region_now_ms(r) - x->last_seen_ms;
    const struct remote_region *via = region_find_nearest_relay_region(r, x->name, 0);
    if (region_find_index_by_name(region_active_table(r), x->name) < 0)
        return;
    if (x->refusal && x->refusal != REGION_REFUSED_NOT_READY)
        region_alarms_raise(r, TROUBLE_REFUSED, x->name, "%s refuses this region (%s)", name,
                            x->error[0] ? x->error : region_refusal_reason_to_text(x->refusal));
    else if (silent_ms > REGION_AWAY_MS && via)
        region_alarms_raise(r, TROUBLE_LINK, x->name,
                            "%s has been silent for %lld s (%s), but is reached through %s", name,
                            (long long)silent_ms / 1000, x->error[0] ? x->error : "no heartbeat",
                            via->channel.name);
    else if (silent_ms > REGION_AWAY_MS)
        raise_silence(r, x, silent_ms);
    else
        check_health(r, x->name, &x->verdict);
    check_outbound(r, x);
    if (!remote_region_is_alive(r, x) || x->epoch != region_active_table(r)->epoch)
        return;
    if (s.forked)
        region_alarms_raise(r, TROUBLE_FORKED, x->name,
                            "%s has other records under the same numbers", name);
    if (s.differs)
        region_alarms_raise(r, TROUBLE_DIFFERS, x->name,
                            "%s has applied the same records as this region, but has other data",
                            name);
    if (s.clock_ahead)
        region_alarms_raise(
            r, TROUBLE_CLOCK_AHEAD, x->name,
            "The comparison with %s is waiting: its timestamps are ahead of the local clock", name);
    if (s.other_seal)
        raise_seal_alarm(r, x);
    if (s.auth != auth_enabled(r->n->machine.auth))
        region_alarms_raise(r, TROUBLE_AUTH, x->name, "Authentication is %s in %s, but not here",
                            s.auth ? "on" : "off", name);
}

static void check_gossip(struct replication *r, const struct region_channel *c)
{
    if (c->word_err == ERR_REGION_SPLIT)
        region_alarms_raise(
            r, TROUBLE_SPLIT, span_text(c->name),
            "%s and this region both changed the region table while they were partitioned",
            c->name);
    else if (c->word_err == ERR_FORMAT || c->word_err == ERR_CORRUPT)
        region_alarms_raise(r, c->word_err == ERR_FORMAT ? TROUBLE_RELEASE : TROUBLE_DAMAGED,
                            span_text(c->name), "The region table of %s cannot be read", c->name);
}

static bool is_unreachable(const struct replication *r, struct span home, uint32_t group)
{
    const struct region_table *t = region_active_table(r);
    uint32_t mask = UINT32_C(1) << (region_group_find(t, group) - t->groups);
    return region_find_index_by_name(t, home) < 0 ||
           (region_ms_since_heartbeat(r->n, home) > REGION_AWAY_MS &&
            !region_find_nearest_relay_region(r, home, mask));
}

static bool lacks_home(const struct replication *r, const struct region_prefix_rule *rule)
{
    return rule->kind == REGION_HOME &&
           region_is_in_replication_group(region_active_table(r), region_own_name(r),
                                          rule->group) &&
           is_unreachable(r, region_get_prefix_home(r, rule), rule->group);
}

static void raise_home_away(struct replication *r, struct span home)
{
    const struct region_table *t = region_active_table(r);
    const char *what = "those keys";
    struct buf prefixes;
    buf_open(&prefixes, &r->n->alloc);
    for (const struct region_prefix_rule *x = t->rules; x < t->rules + t->n_rules; x++) {
        if (!span_equal(region_get_prefix_home(r, x), home) || !lacks_home(r, x))
            continue;
        buf_format(&prefixes, "%.*s, ", SPAN_ARG(x->prefix));
        if (span_is(x->prefix, "confman/"))
            what = "those keys, which include configs, flags and secrets,";
    }
    region_alarms_raise(r, TROUBLE_HOME_AWAY, home,
                        "%.*s is unreachable and is the home of %.*sso %s cannot be changed",
                        SPAN_ARG(home), SPAN_ARG(buf_all(&prefixes)), what);
    buf_close(&prefixes);
}

static void check_homes(struct replication *r, const struct region_table *t)
{
    struct span users = region_get_key_placement(r->n->machine.regions, SPAN("confman/")).home;
    if (users.len && replicated_users_are_too_stale(r))
        region_alarms_raise(r, TROUBLE_TRUST, users,
                            "The copy of the users and roles of %.*s is older than --region-trust",
                            SPAN_ARG(users));
    for (size_t i = 0; i < t->n_rules; i++)
        if (lacks_home(r, &t->rules[i]))
            raise_home_away(r, region_get_prefix_home(r, &t->rules[i]));
}

static void check_flag_overrides(struct replication *r)
{
    int64_t count = kv_count(r->n->machine.kv, ROLLOUT_OVERRIDES,
                             kv_prefix_end(ROLLOUT_OVERRIDES, &r->n->turn));
    if (count)
        region_alarms_raise(r, TROUBLE_FLAG_OVERRIDE, region_own_name(r),
                            "Flags that are switched off in this region only: %lld",
                            (long long)count);
}

static void check_proposal(struct replication *r)
{
    const struct region_table *next = regions_proposed_table(r->n->machine.regions);
    uint32_t awaited = regions_missing_table_acks(r->n->machine.regions);
    const struct region_prefix_rule *target = &region_active_table(r)->target;
    if ((!awaited && !target->prefix.len) || !r->alarms.proposed_ms)
        r->alarms.proposed_ms = region_now_ms(r);
    if (target->prefix.len && region_now_ms(r) - r->alarms.proposed_ms > PENDING_MS)
        region_alarms_raise(
            r, TROUBLE_PENDING, target->founder,
            "%.*s is being changed and cannot be written; a region is away or behind",
            SPAN_ARG(target->prefix));
    for (size_t i = 0; next && i < next->n_regions; i++)
        if (awaited >> i & 1 && region_now_ms(r) - r->alarms.proposed_ms > PENDING_MS)
            region_alarms_raise(r, TROUBLE_PENDING, next->regions[i].name,
                                "A change of the region table waits for %.*s",
                                SPAN_ARG(next->regions[i].name));
}

static void check_self(struct replication *r)
{
    struct node *n = r->n;
    struct span self = region_own_name(r);
    size_t tombstones = region_count_tombstones(n->machine.region);
    uint64_t repaired = region_get_stats(n->machine.region).repaired;
    if (repaired > r->repaired) {
        n->metrics.region_repaired += repaired - r->repaired;
        r->alarms.repaired_ms = region_now_ms(r);
    }
    r->repaired = repaired;
    if (recent(r, r->alarms.repaired_ms))
        region_alarms_raise(r, TROUBLE_REPAIRED, self,
                            "Repairs have found %llu entries that differed",
                            (unsigned long long)n->metrics.region_repaired);
    if (recent(r, r->alarms.outbox_ms))
        region_alarms_raise(r, TROUBLE_OUTBOX, self, "The outbox lost a block (%s)",
                            r->alarms.outbox_why);
    if (regions_local_region_removal_reason(n->machine.regions))
        region_alarms_raise(r, TROUBLE_REMOVED, self, "The other regions have removed this one");
    /* Do not report the lost home lease on a standby cluster. The alarm advises removing the
     * unreachable regions, and doing that from a standby would split the federation. */
    if (region_home_lease_state(n) == REGION_LEASE_LOST && !standby_mode_is_on(r))
        region_alarms_raise(
            r, TROUBLE_FENCED, self,
            "This home refuses writes, because it cannot reach a majority of regions and "
            "another region may take over");
    if (clock_skew_blocks_writes(r))
        region_alarms_raise(r, TROUBLE_CLOCK_SKEW, self,
                            "The leader's clock differs from most others by more than a second");
    if (!r->term || !r->synced.no_source)
        r->alarms.sourced_ms = region_now_ms(r);
    else if (region_now_ms(r) - r->alarms.sourced_ms > PENDING_MS)
        region_alarms_raise(r, TROUBLE_NO_SOURCE, self,
                            "This region must catch up, and none can serve it");
    if ((int64_t)tombstones >= n->params.region_tombstones_max / 2)
        region_alarms_raise(r, TROUBLE_TOMBSTONES, self, "%zu deletions wait for other regions",
                            tombstones);
    if (region_conflict_count(r) >= n->params.region_conflicts_max / 2)
        region_alarms_raise(r, TROUBLE_CONFLICTS, self, "%lld conflicts are kept",
                            (long long)region_conflict_count(r));
}

void region_alarms_reevaluate_all(struct replication *r)
{
    if (region_active_table(r) &&
        regions_local_region_removal_reason(r->n->machine.regions) != REGION_END_LEFT) {
        data_loss_raise_alarms(r);
        for (size_t i = 0; i < r->remotes.n; i++)
            check_remote(r, r->remotes.items[i]);
        for (size_t i = 0; i < r->channels.n; i++)
            check_gossip(r, r->channels.items[i]);
        check_homes(r, region_active_table(r));
        check_flag_overrides(r);
        check_proposal(r);
        if (!standby_mode_is_on(r))
            check_health(r, region_own_name(r), &r->verdict);
        check_self(r);
        standby_raise_alarms(r);
        replication_receivers_raise_alarms(r);
    }
    for (size_t i = r->alarms.all.n; i-- > 0;) {
        struct raised *a = r->alarms.all.items[i];
        if (a->stands) {
            a->stands = false;
            continue;
        }
        slog(SLOG_INFO, "region alarm cleared", "kind=%s region=%s", kinds[a->kind].name,
             a->region);
        remove_alarm(r, i);
    }
}
