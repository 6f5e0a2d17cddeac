/* Decides when the leader starts an anti-entropy comparison or repair of a replication group, and
 * picks the source region. */
#include "core/region/repair/sync_int.h"

/* How long a region that lacks replication records waits before it starts anti-entropy. Meanwhile
 * normal replication may deliver the records. Or a better region to copy from may appear: one that
 * has all the records that we have. */
enum { SOURCE_WAIT_MS = 3000 };
/* The only region available to catch up from may itself have been restored from a backup, while an
 * unavailable region has newer data. We then wait this long for the region with the newer data. It
 * may be back soon, because a region is briefly unavailable while it changes its writer id. */
enum { NEWER_SOURCE_WAIT_MS = 15000 };

void region_sync_schedule_repair(struct region_sync *sync, struct span region)
{
    for (size_t i = 0; i < sync->peers.n; i++) {
        struct sync_peer *p = sync->peers.items[i];
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
            if (!region.len || span_equal(region, name_of(&p->name))) {
                p->groups[group].repair = p->groups[group].received;
                p->groups[group].rechecks = 0;
            }
    }
}

/* Schedules the anti-entropy repairs that other regions have asked us to run. The retry counter
 * `rechecks` is deliberately not reset. Otherwise two regions that cannot agree would ask each
 * other for repairs forever. */
static void schedule_requested_repairs(struct region_sync *y, struct region_state *s)
{
    const struct region_table *t = state_table(s);
    for (size_t i = 0; i < t->n_regions; i++) {
        struct sync_peer *p =
            s->repairs_requested >> i & 1 ? sync_peer_find(y, t->regions[i].name) : NULL;
        for (uint32_t group = 1; p && group <= REGION_GROUPS_MAX; group++)
            p->groups[group].repair = p->groups[group].received;
    }
    s->repairs_requested = 0;
}

void region_sync_allow_lagging_peer(struct region_sync *sync, struct span region)
{
    for (size_t i = 0; i < sync->peers.n; i++)
        sync->peers.items[i]->trusted = span_equal(region, name_of(&sync->peers.items[i]->name));
}

/* True if we lack some records of a retired writer ID, such as that of a removed region. If `v`, a
 * peer's version vector, is not NULL, consider only the retired writers whose records that peer has
 * in full. */
static bool lacks_final_records(const struct region_state *s, uint32_t group,
                                const struct version_vector *v)
{
    const struct region_table *t = state_table(s);
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group &&
            version_vector_get(&s->groups[group].applied, e->origin) < e->last &&
            (!v || version_vector_get(v, e->origin) == e->last))
            return true;
    return false;
}

static bool is_usable_source(const struct region_sync *y, const struct sync_peer *p, uint32_t group)
{
    const struct peer_group *g = &p->groups[group];
    return sync_peer_has_same_region_table(y, p, group) && (g->source || p->trusted) && !g->forked;
}

/* True if `source` is outdated: it was restored from a backup, as this region was, and a third
 * region has newer data. This is detected from a recent heartbeat, which says that every region
 * once had a certain record, although neither `source` nor this region has that record now. */
static bool is_outdated_source(const struct region_sync *y, const struct peer_group *source,
                               uint32_t group)
{
    const struct region_state *s = *y->state;
    for (size_t i = 0; i < y->peers.n; i++) {
        const struct sync_peer *p = y->peers.items[i];
        const struct version_vector *stable = &p->groups[group].heads.stable;
        if (!p->groups[group].received || y->now_ms - p->last_seen_ms > SYNC_SILENT_MS)
            continue;
        for (size_t j = 0; j < stable->n; j++) {
            struct region_record_id dot = stable->items[j];
            uint64_t needed = region_dependency_sequence(s, group, dot);
            if (needed > version_vector_get(&source->heads.applied, dot.origin) &&
                needed > version_vector_get(&s->groups[group].applied, dot.origin))
                return true;
        }
    }
    return false;
}

bool sync_vector_covers_old_table(const struct region_sync *sync, uint32_t group,
                                  const struct version_vector *v)
{
    const struct region_table *t = state_table(*sync->state);
    for (size_t i = 0; i < sync->peers.n; i++) {
        const struct sync_peer *p = sync->peers.items[i];
        const struct peer_group *g = &p->groups[group];
        if (region_is_in_replication_group(t, name_of(&p->name), group) &&
            (g->first_epoch != t->epoch || !version_vector_dominates(v, &g->first)))
            return false;
    }
    return true;
}

/* Scores a peer as a source for the missing records. Higher is better; 0 means do not use it. */
static int source_score(const struct region_sync *y, const struct peer_group *g, uint32_t group)
{
    const struct region_state *s = *y->state;
    bool waited = y->needy_ms[group] && y->now_ms - y->needy_ms[group] > SOURCE_WAIT_MS;
    if (regions_local_region_is_joining_group(s->table, group)) {
        bool outdated = is_outdated_source(y, g, group);
        if (outdated && y->now_ms - y->needy_ms[group] < NEWER_SOURCE_WAIT_MS)
            return 0;
        /* If some writes in this replication group may have been discarded (`voids`), wait a while
         * for a source region that is not lagging. A lagging source may lack a write that will
         * later recreate a key that we had deleted. So each of our discarded deletions would have
         * to be saved as a conflict (see keep_discarded_deletion). */
        if (!waited && s->groups[group].voids &&
            !sync_vector_covers_old_table(y, group, &g->heads.applied))
            return 0;
        /* Prefer to copy from a region that has every replicated write that we have. This matters
         * if we have discarded some writes (`voids`), because the source must then supply the
         * values that those writes overwrote. Any of our earlier writes could have set such a
         * value, so the source should have them all. */
        bool covers = version_vector_dominates(&g->heads.applied, &s->groups[group].applied);
        return covers || waited || !s->groups[group].voids
                   ? 1 + 4 * covers + 2 * !outdated + !g->comparing
                   : 0;
    }
    if (region_has_applied_version_vector(s, group, &g->heads.applied))
        return 0;
    return g->gone || !region_has_applied_version_vector(s, group, &g->heads.stable) ||
           (waited && lacks_final_records(s, group, &g->heads.applied));
}

/* Called when this region must catch up by anti-entropy, but no region is fit to copy from. If all
 * other regions are reachable and are catching up themselves, waiting will not help. In that case
 * this region copies from one of them anyway. */
static void handle_no_source(struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    struct sync_peer *chosen = NULL;
    bool alone = true, all = true, waited = y->now_ms - y->needy_ms[group] > SYNC_SILENT_MS;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct sync_peer *p = y->peers.items[i];
        if (!region_is_in_replication_group(state_table(s), name_of(&p->name), group))
            continue;
        alone = false;
        all = all && sync_peer_has_same_region_table(y, p, group) && p->groups[group].comparing;
        if (all && y->now_ms >= p->next_request_ms &&
            (p->groups[group].heads.applied.n || !s->groups[group].applied.n))
            chosen = p;
    }
    if (alone || (all && waited && chosen))
        anti_entropy_start(y, chosen, group, false);
    else if (waited)
        y->status.no_source = true;
}

static void compare_if_needed(struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    bool joining = regions_local_region_is_joining_group(s->table, group), source = false;
    struct sync_peer *best = NULL;
    int most = 0;
    if (!joining && !lacks_final_records(s, group, NULL))
        y->needy_ms[group] = 0;
    else if (!y->needy_ms[group])
        y->needy_ms[group] = y->now_ms;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct sync_peer *p = y->peers.items[i];
        if (!is_usable_source(y, p, group))
            continue;
        int points = y->now_ms < p->next_request_ms ? 0 : source_score(y, &p->groups[group], group);
        source = true;
        if (points > most || (best && points == most && p->rtt_ms < best->rtt_ms)) {
            best = p;
            most = points;
        }
    }
    /* The peer's `stable` version vector covers the records that every region, including this one,
     * has confirmed as applied. If this region lacks any of them now, its disk must have been
     * rolled back, so count a rollback. */
    if (best && !joining &&
        !region_has_applied_version_vector(s, group, &best->groups[group].heads.stable))
        y->status.rollbacks++;
    if (best)
        anti_entropy_start(y, best, group, false);
    else if (joining && !source)
        handle_no_source(y, group);
}

static void repair_if_due(struct region_sync *y, uint32_t group)
{
    for (size_t i = 0; i < y->peers.n && !y->comparison; i++) {
        struct sync_peer *p = y->peers.items[i];
        if (p->groups[group].repair && is_usable_source(y, p, group) &&
            !p->groups[group].comparing && y->now_ms >= p->next_request_ms &&
            y->now_ms >= p->groups[group].recheck_ms && !region_is_catching_up(*y->state, group))
            anti_entropy_start(y, p, group, true);
    }
}

void anti_entropy_start_if_needed(struct region_sync *sync)
{
    const struct region_state *s = *sync->state;
    const struct region_table *t = state_table(s);
    if (sync->set.repair_ms && sync->now_ms >= sync->repair_ms) {
        if (sync->repair_ms)
            region_sync_schedule_repair(sync, SPAN_NONE);
        sync->repair_ms = sync->now_ms + sync->set.repair_ms;
    }
    schedule_requested_repairs(sync, *sync->state);
    sync->status.no_source = false;
    for (size_t i = 0; i < t->n_groups && !sync->pending &&
                       (!sync->comparison || anti_entropy_repair_group(sync));
         i++) {
        uint32_t group = t->groups[i].id;
        /* Abandon an anti-entropy run that failed or that a previous leader began. */
        if (s->groups[group].comparison)
            region_sync_propose_raft_command(
                sync, (struct region_command){ .kind = REGION_DO_COMPARE, .group = group });
        else if (region_self_is_in_replication_group(s, group))
            compare_if_needed(sync, group);
    }
    for (size_t i = 0; i < t->n_groups && !sync->pending; i++)
        repair_if_due(sync, t->groups[i].id);
}
