/* With hubs, a leader takes each stream from one region only: the one that core/region chooses. */
#include "sim.h"

enum { AWAY_MS = 3000 };

struct subscription *hubs_subscription(int i, uint32_t group, uint64_t origin)
{
    struct site *site = &world.sites[i];
    struct subscription *s = site->subscriptions;
    for (; s < site->subscriptions + site->n_subscriptions; s++)
        if (s->group == group && s->origin == origin)
            return s;
    CHECK(site->n_subscriptions++ < STREAMS_MAX);
    *s = (struct subscription){ .group = group, .origin = origin, .source = -1 };
    return s;
}

/* offers: by site. */
static void choose(int i, struct subscription *s, struct region_offer *offers, uint64_t last)
{
    const struct region_table *t = regions_current_table(site_table(i));
    int writer = region_find_index_by_writer_id(t, s->origin);
    for (int j = 0; j < SITES; j++)
        offers[j].has =
            version_vector_get(region_applied_version_vector(site_state(j), s->group), s->origin);
    struct replication_source_candidates c = { .hubs = world.hubs,
                                               .self = site_name(i),
                                               .writer =
                                                   writer < 0 ? SPAN_NONE : t->regions[writer].name,
                                               .offers = offers,
                                               .n = SITES,
                                               .source = s->source,
                                               .received = offers[i].has,
                                               .last = last };
    s->source = replication_source_choose_region(&s->relay, &c, world.now_ms);
}

static void choose_in(int i, uint32_t group)
{
    const struct region_table *t = regions_current_table(site_table(i));
    struct region_offer offers[SITES];
    for (int j = 0; j < SITES; j++)
        offers[j] = (struct region_offer){
            .name = site_name(j),
            .usable = region_sync_may_accept_records_from(world.sites[i].sync, site_name(j), group),
            .in_contact = world.now_ms - world.links[j][i].heard_ms <= AWAY_MS
        };
    for (const struct region_info *r = t->regions; r < t->regions + t->n_regions; r++)
        if (r->origin != regions_local_writer_id(site_table(i)) &&
            region_is_in_replication_group(t, r->name, group))
            choose(i, hubs_subscription(i, group, r->origin), offers, UINT64_MAX);
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group)
            choose(i, hubs_subscription(i, group, e->origin), offers, e->last);
}

void hubs_tick(int i)
{
    for (uint32_t group = 1; group <= GROUPS; group++)
        if (site_in(i, group))
            choose_in(i, group);
}
