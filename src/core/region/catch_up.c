/* When the leader compares or repairs a group, and with which region. */
#include "core/region/sync_int.h"

enum { PATIENCE_MS = 3000 }; /* with streams, and with sources that lack something of ours */

void region_sync_repair(struct region_sync *y, struct span region)
{
    for (size_t i = 0; i < y->peers.n; i++) {
        struct peer *p = y->peers.items[i];
        for (uint32_t group = 1; group <= REGION_GROUPS_MAX; group++)
            if (!region.len || span_equal(region, name_of(&p->name)))
                p->groups[group].repair = p->groups[group].told;
    }
}

void region_sync_trust(struct region_sync *y, struct span region)
{
    for (size_t i = 0; i < y->peers.n; i++)
        y->peers.items[i]->trusted = span_equal(region, name_of(&y->peers.items[i]->name));
}

/* Whether this region lacks records of an ended origin. v: whose end that vector has; NULL: any. */
static bool lacks_end(const struct region_state *s, uint32_t group, const struct region_vector *v)
{
    const struct region_table *t = state_table(s);
    for (const struct region_ended *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group && region_vector_at(&s->groups[group].applied, e->origin) < e->last &&
            (!v || region_vector_at(v, e->origin) == e->last))
            return true;
    return false;
}

static bool askable(const struct region_sync *y, const struct peer *p, uint32_t group)
{
    const struct peer_group *g = &p->groups[group];
    return sync_peer_current(y, p, group) && (g->source || p->trusted) && !g->forked;
}

/* How good a source it is for what this region lacks; 0: there is no reason to ask it. */
static int merit(const struct region_sync *y, const struct peer_group *g, uint32_t group)
{
    const struct region_state *s = *y->state;
    bool waited = y->needy_ms[group] && y->now_ms - y->needy_ms[group] > PATIENCE_MS;
    if (regions_joining(s->table, group)) {
        /* A void entry may have replaced any other, so the source should have all that is here. */
        bool covers = region_vector_covers(&g->heads.applied, &s->groups[group].applied);
        return covers || waited || !s->groups[group].voids ? 1 + 2 * covers + !g->comparing : 0;
    }
    if (state_covers(s, group, &g->heads.applied))
        return 0;
    return g->gone || !state_covers(s, group, &g->heads.stable) ||
           (waited && lacks_end(s, group, &g->heads.applied));
}

/* No region can serve. If all are heard and all have to catch up, waiting will not help. */
static void without_source(struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    struct peer *chosen = NULL;
    bool alone = true, all = true, waited = y->now_ms - y->needy_ms[group] > SYNC_SILENT_MS;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct peer *p = y->peers.items[i];
        if (!region_in_group(state_table(s), name_of(&p->name), group))
            continue;
        alone = false;
        all = all && sync_peer_current(y, p, group) && p->groups[group].comparing;
        if (all && y->now_ms >= p->ask_from_ms &&
            (p->groups[group].heads.applied.n || !s->groups[group].applied.n))
            chosen = p;
    }
    if (alone || (all && waited && chosen))
        compare_open(y, chosen, group, false);
    else if (waited)
        y->status.no_source = true;
}

static void compare_if_needed(struct region_sync *y, uint32_t group)
{
    const struct region_state *s = *y->state;
    bool joining = regions_joining(s->table, group), source = false;
    struct peer *best = NULL;
    int most = 0;
    if (!joining && !lacks_end(s, group, NULL))
        y->needy_ms[group] = 0;
    else if (!y->needy_ms[group])
        y->needy_ms[group] = y->now_ms;
    for (size_t i = 0; i < y->peers.n; i++) {
        struct peer *p = y->peers.items[i];
        if (!askable(y, p, group))
            continue;
        int points = y->now_ms < p->ask_from_ms ? 0 : merit(y, &p->groups[group], group);
        source = true;
        if (points > most || (best && points == most && p->rtt_ms < best->rtt_ms)) {
            best = p;
            most = points;
        }
    }
    if (best)
        compare_open(y, best, group, false);
    else if (joining && !source)
        without_source(y, group);
}

static void repair_if_due(struct region_sync *y, uint32_t group)
{
    for (size_t i = 0; i < y->peers.n && !y->comparison; i++) {
        struct peer *p = y->peers.items[i];
        if (p->groups[group].repair && askable(y, p, group) && !p->groups[group].comparing &&
            y->now_ms >= p->ask_from_ms && !region_comparing(*y->state, group))
            compare_open(y, p, group, true);
    }
}

void catch_up_step(struct region_sync *y)
{
    const struct region_state *s = *y->state;
    const struct region_table *t = state_table(s);
    if (y->set.repair_ms && y->now_ms >= y->repair_ms) {
        if (y->repair_ms)
            region_sync_repair(y, SPAN_NONE);
        y->repair_ms = y->now_ms + y->set.repair_ms;
    }
    y->status.no_source = false;
    for (size_t i = 0; i < t->n_groups && !y->pending && (!y->comparison || compare_repairs(y));
         i++) {
        uint32_t group = t->groups[i].id;
        if (s->groups[group].comparison) /* it has failed, or another leader began it */
            sync_propose(y, (struct region_command){ .kind = REGION_DO_COMPARE, .group = group });
        else if (state_member(s, group))
            compare_if_needed(y, group);
    }
    for (size_t i = 0; i < t->n_groups && !y->pending; i++)
        repair_if_due(y, t->groups[i].id);
}
