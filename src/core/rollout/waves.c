/* Determines the waves of a rollout, and the range of client hashes that each covers.
 *
 * A wave of 10% gets 10% of the actual client groups. Taking 10% of the hash range would be too
 * imprecise: with ten groups, that range would contain no group about a third of the time.
 *
 * A wave's size applies to each application separately, so the first wave has a canary of each.
 *
 * Under a required rollout, only clients of the guarded environments and their descendants count as
 * units. Other clients join by hash and can cause a rollback, but are never the canary, and no wave
 * waits for them. If a wave selects by label and matches nothing in a guarded environment, a later
 * wave makes an extra stop for a canary there. Such a stop lasts one bake time and needs no
 * approval. */
#include "base/format.h"
#include "base/hash.h"
#include "core/rollout/rollout_int.h"

static const struct rollout_state not_begun;

static int64_t count_matching_units(const struct rollout_census *c, size_t wave)
{
    struct rollout_client_group u;
    int64_t n = 0;
    for (size_t at = 0; rollout_next_client_group(&not_begun, c, &at, &u);)
        n += (int64_t)(u.place.waves >> wave & 1);
    return n;
}

/* True if the wave selects only by region. Such a wave may legitimately have no clients. */
static bool is_region(const struct rollout_wave *w)
{
    return w->where && w->where->n == 1 && span_is(w->where->items->name, "region");
}

/* Returns how many client groups (sets of clients that switch to the new values together) the
 * rollout wave should include. That is the wave's fixed count if it has one, and otherwise its
 * percentage of `all`, rounded up. `all` is the number of groups that match the wave. */
static int64_t planned_units(const struct rollout_wave *w, int64_t all)
{
    return w->count ? w->count : (all * w->share + ROLLOUT_SHARE_SCALE - 1) / ROLLOUT_SHARE_SCALE;
}

/* Returns the hash threshold that gives the next wave its planned size. The wave covers the client
 * groups whose hash is below the threshold.
 *
 * If none of those groups sends acknowledgements, the threshold is raised to include one that does.
 * Only such a group can confirm that the new values work. */
static int64_t bound_for_units(const struct rollout_plan *p, const struct rollout_state *s,
                               const struct rollout_census *c)
{
    const struct rollout_wave *w = &p->waves[s->n_waves];
    if (w->flags || rollout_wave_targets_all_clients(w))
        return ROLLOUT_BOUND_ALL;
    int64_t all = count_matching_units(c, s->n_waves), goal = 0;
    if (!w->count && !w->share)
        return all || is_region(w) ? ROLLOUT_BOUND_ALL : 0;
    int64_t want = planned_units(w, all);
    struct rollout_client_group u;
    bool speaks = false;
    for (size_t at = 0; (want > 0 || !speaks) && rollout_next_client_group(s, c, &at, &u);) {
        if (!(u.place.waves >> s->n_waves & 1))
            continue;
        speaks = speaks || u.speaks;
        if (want-- > 0 || speaks)
            goal = (int64_t)u.place.bucket + 1;
    }
    return goal;
}

/* ---- applications and guarded environments ---- */

/* A wave's planned size applies separately to each part of the census: an application in a guarded
 * environment. But all parts share one range of client hashes. That range is chosen so that no part
 * exceeds the planned size, and the others get further groups one by one. */

static bool groups_by(const struct rollout_plan *p, const char *label)
{
    for (size_t i = 0; i < p->n_by; i++)
        if (span_is(p->by[i], label))
            return true;
    return false;
}

struct parts {
    const struct rollout_census *whole;
    struct sort_entry *clients; /* ordered by part */
    size_t n;
};

static struct parts split(const struct rollout_census *c, bool by_application, struct arena *arena)
{
    struct parts all = { c, ARENA_ARRAY(arena, struct sort_entry, c->n + c->n / 2 + 1), 0 };
    for (size_t i = 0; i < c->n; i++) {
        const struct rollout_client *x = &c->clients[i];
        if (rollout_client_takes_part_in_waves(x))
            all.clients[all.n++] = (struct sort_entry){
                (uint64_t)x->environment << 32 | (by_application ? x->application : 0), x
            };
    }
    sort_by_rank(all.clients, all.n, NULL, all.clients + all.n);
    return all;
}

/* If the plan does not group by client, a group can have several applications. */
static struct parts split_for_sizes(const struct rollout_plan *p, const struct rollout_census *c,
                                    struct arena *arena)
{
    return split(c, groups_by(p, "client"), arena);
}

/* Makes *one, which starts as zero, the next part. Returns false after the last one. */
static bool next_part(const struct parts *all, struct rollout_census *one)
{
    const struct sort_entry *first = one->part ? one->part + one->n_part : all->clients;
    *one = *all->whole;
    one->part = first;
    while (first + one->n_part < all->clients + all->n && first[one->n_part].rank == first->rank)
        one->n_part++;
    return one->n_part > 0;
}

bool rollout_first_wave_exceeds_half(const struct rollout_plan *p, const struct rollout_census *c,
                                     struct arena *arena)
{
    const struct rollout_wave *w = p->waves;
    if (!p->n_waves || w->count <= 1 || w->where || w->each.len ||
        !rollout_plan_has_change_of_kind(p, false))
        return false;
    struct parts all = split_for_sizes(p, c, arena);
    int64_t most = 0;
    for (struct rollout_census one = { 0 }; next_part(&all, &one);) {
        int64_t units = count_matching_units(&one, 0);
        if (units > 1 && w->count > (units + 1) / 2)
            return true;
        most = units > most ? units : most;
    }
    return most <= 1;
}

static int64_t lowest_bound(const struct rollout_plan *p, const struct rollout_state *s,
                            const struct rollout_census *c, struct arena *arena)
{
    struct parts environments = split(c, false, arena);
    int64_t lowest = 0;
    for (struct rollout_census one = { 0 }; next_part(&environments, &one);) {
        int64_t bound = bound_for_units(p, s, &one);
        if (bound && (!lowest || bound < lowest))
            lowest = bound;
    }
    return lowest ? lowest : bound_for_units(p, s, c);
}

/* A wave selects the client groups whose hash is below a threshold. Returns the highest threshold
 * that keeps the next wave within its planned size. For a wave of 3 client groups, that is the hash
 * of the 4th matching group in hash order. Returns ROLLOUT_BOUND_ALL if all matching groups fit. */
static int64_t limit_for_units(const struct rollout_wave *w, const struct rollout_state *s,
                               const struct rollout_census *c)
{
    int64_t want = planned_units(w, count_matching_units(c, s->n_waves));
    struct rollout_client_group u;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);)
        if (u.place.waves >> s->n_waves & 1 && !want--)
            return u.place.bucket;
    return ROLLOUT_BOUND_ALL;
}

/* Fills the next wave to its planned size by adding single client groups to the list
 * s->selection.picks. Returns false if the list is too small.
 *
 * If no group in the wave sends acknowledgements, this also adds one that does (a canary). A
 * quarter of the list is reserved for canaries. */
static bool pick_units(const struct rollout_wave *w, struct rollout_state *s,
                       const struct rollout_census *c)
{
    struct rollout_selection *x = &s->selection;
    int64_t want = planned_units(w, count_matching_units(c, s->n_waves));
    struct rollout_client_group u;
    bool speaks = false;
    bool fits = true;
    for (size_t at = 0; (want > 0 || !speaks) && rollout_next_client_group(s, c, &at, &u);) {
        if (!(u.place.waves >> s->n_waves & 1))
            continue;
        bool canary = u.speaks && !speaks;
        bool planned = want-- > 0;
        speaks = speaks || u.speaks;
        if ((!planned && !canary) || rollout_wave_includes_client(s, s->n_waves, u.place))
            continue;
        if (x->n_picks < (canary ? ROLLOUT_PICKS_MAX : ROLLOUT_PICKS_MAX / 4 * 3))
            x->picks[x->n_picks++] = (struct rollout_pick){ (uint32_t)s->n_waves, u.place.bucket };
        else
            fits = false;
    }
    return fits;
}

/* Selects the client groups for the next wave, in two steps:
 * 1. Select all matching groups whose hash is below `limit`. The limit is lowered first if it would
 *    select more than the wave's planned size in one of the parts `capped`.
 * 2. In each of the parts `filled` that is still below the planned size, add groups one by one.
 *
 * Returns false if the groups of step 2 do not fit in the list s->selection.picks. */
static bool select_units(const struct rollout_wave *w, struct rollout_state *s,
                         const struct parts *capped, const struct parts *filled, int64_t limit)
{
    bool fits = true;
    for (struct rollout_census one = { 0 }; next_part(capped, &one);) {
        int64_t own = limit_for_units(w, s, &one);
        limit = own < limit ? own : limit;
    }
    s->selection.limited |= UINT64_C(1) << s->n_waves;
    if (limit > s->selection.limits[s->n_waves])
        s->selection.limits[s->n_waves] = limit;
    for (struct rollout_census one = { 0 }; next_part(filled, &one);)
        fits = pick_units(w, s, &one) && fits;
    return fits;
}

int64_t rollout_select_next_wave_clients(const struct rollout_plan *p, struct rollout_state *s,
                                         const struct rollout_census *c, struct arena *arena)
{
    const struct rollout_wave *w = &p->waves[s->n_waves];
    struct rollout_selection *x = &s->selection;
    if (w->flags || rollout_wave_targets_all_clients(w) || (!w->count && !w->share) ||
        !count_matching_units(c, s->n_waves))
        return lowest_bound(p, s, c, arena);
    /* Clients whose hash is below s->bounds[wave] already have the new values. The wave's hash
     * limit must start at that number, so that none of these clients goes back to the old
     * values. */
    if (!(x->limited >> s->n_waves & 1))
        x->limits[s->n_waves] = s->bounds[s->n_waves];
    size_t n_picks = x->n_picks;
    int64_t share = ROLLOUT_BOUND_ALL * w->share / ROLLOUT_SHARE_SCALE;
    struct parts all = split_for_sizes(p, c, arena);
    if (!select_units(w, s, &all, &all, share)) {
        /* The wave has too many client groups to list individually, so a wider hash range covers
         * them. A percentage is then exact only for all applications together. */
        struct parts capped = w->count ? all : split(c, false, arena);
        x->n_picks = n_picks;
        select_units(w, s, &capped, &all, w->count ? ROLLOUT_BOUND_ALL : share);
    }
    int64_t bound = x->limits[s->n_waves];
    for (size_t i = 0; i < x->n_picks; i++)
        if (x->picks[i].wave == s->n_waves && x->picks[i].bucket >= bound)
            bound = (int64_t)x->picks[i].bucket + 1;
    return bound;
}

static bool lacks_canary(const struct rollout_state *s, const struct rollout_census *one)
{
    struct rollout_client_group u;
    const struct rollout_client *spare = NULL;
    for (size_t at = 0; rollout_next_client_group(s, one, &at, &u);) {
        if (!(u.place.waves >> (s->n_waves - 1) & 1) || !u.speaks ||
            rollout_group_has_early_exit(&s->roster, u.place.bucket))
            continue;
        if (u.in || rollout_wave_includes_client(s, s->n_waves - 1, u.place))
            return false;
        spare = u.first;
    }
    return spare && rollout_application_has_left(&s->roster, spare->application);
}

bool rollout_wave_lacks_canary(const struct rollout_plan *p, const struct rollout_state *s,
                               const struct rollout_census *c, struct arena *arena)
{
    if (!s->n_waves || !s->roster.vacated || s->selection.n_picks == ROLLOUT_PICKS_MAX)
        return false;
    struct parts all = split_for_sizes(p, c, arena);
    for (struct rollout_census one = { 0 }; next_part(&all, &one);)
        if (lacks_canary(s, &one))
            return true;
    return false;
}

/* A wave reaches the client groups whose hash is below a threshold. Returns the threshold at which
 * the current wave should pause, so that `want` groups have the new values. Only the groups that
 * match a wave in the bit mask `waves` are counted. If none of the groups reached would send
 * acknowledgements, the threshold is raised to include one that does, if possible.
 *
 * Returns ROLLOUT_BOUND_ALL if no pause is needed: enough groups have the values already, or the
 * threshold would cover the whole wave. */
static int64_t bound_to_reach(const struct rollout_state *s, const struct rollout_census *c,
                              uint64_t waves, int64_t want)
{
    struct rollout_client_group u;
    bool speaks = false, any_speaks = false;
    int64_t bound = 0;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);)
        if (u.place.waves & waves) {
            want -= u.in;
            speaks = speaks || (u.in && u.speaks);
            any_speaks = any_speaks || u.speaks;
        }
    speaks = speaks || !any_speaks;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);) {
        if (u.in || !rollout_wave_includes_client(s, s->n_waves - 1, u.place))
            continue;
        if (want <= 0 && speaks)
            return bound ? bound : ROLLOUT_BOUND_ALL;
        if (u.place.waves & waves) {
            want--;
            speaks = speaks || u.speaks;
            bound = (int64_t)u.place.bucket + 1;
        }
    }
    return ROLLOUT_BOUND_ALL;
}

int64_t rollout_find_pause_bucket(const struct rollout_plan *p, const struct rollout_state *s,
                                  const struct rollout_census *c, struct arena *arena)
{
    struct parts environments = split(c, false, arena);
    int64_t lowest = ROLLOUT_BOUND_ALL;
    for (struct rollout_census one = { 0 }; next_part(&environments, &one) && one.part->rank;)
        for (size_t i = 0; i + 1 < s->n_waves; i++) {
            const struct rollout_wave *w = &p->waves[i];
            int64_t want = planned_units(w, count_matching_units(&one, i));
            /* An environment that had no clients during the earlier wave i has missed that wave. To
             * make up for this, the current wave pauses once it covers as many of this
             * environment's client groups as wave i would have. If wave i specifies no size, or
             * matches no client in this environment, the pause comes after one client group. */
            int64_t bound = want && count_matching_units(&one, i)
                                ? bound_to_reach(s, &one, UINT64_C(1) << i, want)
                                : bound_to_reach(s, &one, UINT64_MAX, 1);
            lowest = bound < lowest ? bound : lowest;
        }
    return lowest;
}

/* ---- pacing clients that restart to apply new values ---- */

struct application {
    int64_t units, down;
    /* `last` identifies the client group that was last counted in `units`, and `last_down` the one
     * last counted in `down`. Each holds the group's hash bucket plus 1. They ensure that a group
     * with several clients is counted only once. */
    int64_t last, last_down;
};

static struct application *application_of(struct map *all, const struct rollout_client *x,
                                          struct arena *arena)
{
    if (!rollout_client_takes_part_in_waves(x) || !(x->flags & ROLLOUT_RESTARTS))
        return NULL;
    /* Skip a polling client that sends no acknowledgements, because it may have exited for good. If
     * it were counted, it would look like a client that is still restarting, until its entry in the
     * census expires. */
    if (x->flags & ROLLOUT_POLLS && x->flags & ROLLOUT_IS_SILENT)
        return NULL;
    uint64_t hash = hash_bytes(x->client, 0);
    if (!map_get(all, hash))
        map_set(all, hash, ARENA_NEW(arena, struct application));
    return map_get(all, hash);
}

static void count_once(int64_t *count, int64_t *last, const struct rollout_client *x)
{
    *count += *last != (int64_t)x->place.bucket + 1;
    *last = (int64_t)x->place.bucket + 1;
}

int64_t rollout_cap_wave_restarts(const struct rollout_plan *p, const struct rollout_state *s,
                                  const struct rollout_census *c, struct arena *arena)
{
    int64_t bound = s->goal;
    struct map programs;
    map_open(&programs, arena->alloc);
    for (size_t i = 0; i < c->n; i++) {
        const struct rollout_client *x = &c->clients[i];
        struct application *g = application_of(&programs, x, arena);
        if (!g)
            continue;
        count_once(&g->units, &g->last, x);
        if (rollout_first_wave_for_client(s, x->place) &&
            !(x->flags & (ROLLOUT_ACKED | ROLLOUT_FAILED)) && !s->skip)
            count_once(&g->down, &g->last_down, x);
    }
    for (size_t i = 0; i < c->n && c->clients[i].place.bucket < bound; i++) {
        const struct rollout_client *x = &c->clients[i];
        struct application *g = application_of(&programs, x, arena);
        if (!g || !rollout_wave_includes_client(s, s->n_waves - 1, x->place) ||
            rollout_first_wave_for_client(s, x->place))
            continue;
        count_once(&g->down, &g->last_down, x);
        if (g->down > 1 && g->down * 100 > g->units * p->restarts_percent)
            bound = x->place.bucket;
    }
    map_close(&programs);
    return bound;
}

/* ---- expanding the waves when a rollout starts ---- */

struct wave_builder {
    const struct rollout_plan *requested;
    const struct rollout_census *census;
    struct arena *arena;
    struct rollout_regions regions;
    struct span label; /* the client label whose distinct values fill the `zones` array */
    struct rollout_client_group_counts zones[ROLLOUT_WAVES_MAX];
    struct rollout_wave waves[ROLLOUT_ALL_WAVES_MAX];
    /* `n` is the number of waves so far, and `end` is the limit for `n`. The limit is set once for
     * the config waves and again for the flag waves, because each kind has its own maximum. */
    size_t n_zones, n, end;
    bool over;
};

static void add_wave(struct wave_builder *x, struct rollout_wave w)
{
    x->over = x->over || x->n == x->end;
    if (!x->over)
        x->waves[x->n++] = w;
}

static void add_zones(struct wave_builder *x, struct rollout_wave w)
{
    x->over = x->over || x->n_zones > ROLLOUT_WAVES_MAX;
    w.each = SPAN_NONE;
    for (size_t i = 0; i < x->n_zones && !x->over; i++) {
        struct buf b;
        struct jsonw json = { .out = &b };
        buf_open(&b, x->arena->alloc);
        jsonw_object(&json);
        jsonw_key(&json, x->label);
        jsonw_text(&json, x->zones[i].name);
        jsonw_object_end(&json);
        w.where = rollout_parse_json_object(arena_take(x->arena, &b), x->arena);
        CHECK(w.where);
        add_wave(x, w);
    }
}

static int64_t count_units_of_largest_part(const struct wave_builder *x)
{
    struct parts all = split_for_sizes(x->requested, x->census, x->arena);
    struct rollout_client_group u;
    int64_t most = 0;
    for (struct rollout_census one = { 0 }; next_part(&all, &one);) {
        int64_t units = 0;
        for (size_t at = 0; rollout_next_client_group(&not_begun, &one, &at, &u);)
            units++;
        most = units > most ? units : most;
    }
    return most;
}

/* Adds the default waves, omitting those that would add no clients. */
static void add_defaults(struct wave_builder *x, int64_t units)
{
    add_wave(x, (struct rollout_wave){ .count = 1 });
    if (units > 10)
        add_wave(x, (struct rollout_wave){ .share = ROLLOUT_SHARE_SCALE / 10 });
    if (x->n_zones > 1 && x->n + x->n_zones < ROLLOUT_WAVES_MAX)
        add_zones(x, (struct rollout_wave){ .where = NULL });
    else if (units > 2)
        add_wave(x, (struct rollout_wave){ .share = ROLLOUT_SHARE_SCALE / 2 });
}

static const char *no_clients_message(const struct wave_builder *x, int64_t unnamed)
{
    if (x->census->silent.len)
        return arena_format(x->arena, "no client is known, and member %.*s does not answer",
                            SPAN_ARG(x->census->silent));
    if (!unnamed)
        return arena_format(
            x->arena, "no %s subscribes to these keys%s",
            x->requested->reporters ? "client that is logged in as one of the reporters"
                                    : "connected client",
            x->requested->n_environments ? " in an environment whose guard requires the rollout"
                                         : "");
    return arena_format(x->arena,
                        "none of the %lld clients that subscribe to these keys sends "
                        "X-Confman-Client, so all would change at once",
                        (long long)unnamed);
}

/* Fills x->zones with the zones for a rollout that proceeds zone by zone. If there are several
 * regions and the request lists no waves, each region counts as one zone, and the home region comes
 * first. */
static void find_zones(struct wave_builder *x)
{
    x->label = x->regions.n > 1 && !x->requested->n_waves
                   ? SPAN("region")
                   : rollout_plan_zone_label_name(x->requested);
    if (!span_is(x->label, "region")) {
        x->n_zones = rollout_count_client_groups_per_zone(&not_begun, x->census, x->zones,
                                                          ROLLOUT_WAVES_MAX);
        return;
    }
    x->n_zones = x->regions.n;
    for (size_t i = 0; i < x->n_zones && i < ROLLOUT_WAVES_MAX; i++)
        x->zones[i].name = x->regions.names[i];
}

/* True if the wave's label selector could match clients in another region. Those clients are not
 * known until the rollout has started. */
static bool may_match_elsewhere(const struct wave_builder *x, const struct rollout_wave *w)
{
    const struct jdoc *want = jdoc_get(w->where, "region");
    for (size_t i = 1; i < x->regions.n; i++)
        if (!want || rollout_label_matches(want, x->regions.names[i]))
            return true;
    return false;
}

/* True if the client `x` has none of the labels by which the plan groups clients, such as "zone".
 * The label "client", which holds its name, is ignored.
 *
 * The census has only a hash of x's labels. So this hashes a client with the same name and no other
 * labels, and checks whether the two hashes match. */
static bool lacks_unit_labels(const struct rollout_plan *p, const struct rollout_client *x,
                              struct arena *arena)
{
    struct span bare = rollout_build_client_labels(x->client, SPAN(""), SPAN("{}"), arena);
    return (p->n_by > 1 || !groups_by(p, "client")) &&
           rollout_compute_client_bucket(p, bare, SPAN_NONE).bucket == x->place.bucket;
}

static struct span host_or_instance(const struct rollout_client *x)
{
    return x->host.len ? x->host : x->instance;
}

/* True if the first wave should reach only some of the hosts, but the plan cannot tell the hosts
 * apart. The plan groups clients by the labels in its setting "by". Those labels are useless in two
 * cases:
 * - No client has them.
 * - There is only one region, and they have the same values on all its clients. */
static bool hosts_are_inseparable(const struct wave_builder *b,
                                  const struct rollout_client *clients, size_t n)
{
    const struct rollout_plan *p = b->requested;
    const struct rollout_wave *w = p->waves;
    if ((p->n_waves && (w->where || w->each.len || rollout_wave_targets_all_clients(w))) ||
        (b->regions.n > 1 && groups_by(p, "region")))
        return false;
    const struct rollout_client *unit = NULL;
    bool spans_hosts = false, equal = true, missing = true;
    for (size_t i = 0; i < n; i++) {
        const struct rollout_client *x = &clients[i];
        if (!rollout_client_takes_part_in_waves(x))
            continue;
        if (!unit || x->place.bucket != unit->place.bucket) {
            equal = !unit;
            missing = missing && lacks_unit_labels(p, x, b->arena);
            unit = x;
        }
        spans_hosts = spans_hosts || !span_equal(host_or_instance(x), host_or_instance(unit));
    }
    /* Waves cannot separate the hosts if no client has the labels that group the clients
     * (`missing`), or if those labels are the same on all clients (`equal`). `equal` describes only
     * this region's clients. It is ignored if there are other regions, because their clients may
     * have different labels. */
    return spans_hosts && (missing || (equal && b->regions.n <= 1));
}

/* Adds the waves for configs. Returns NULL on success, or an error message if a wave matches no
 * client. */
static const char *add_for_configs(struct wave_builder *x)
{
    bool federated = x->regions.n > 1;
    struct rollout_counts k = rollout_count_client_groups_by_status(&not_begun, x->census);
    if (!k.units && !federated)
        return no_clients_message(x, k.unnamed);
    find_zones(x);
    if (!x->requested->n_waves)
        add_defaults(x, federated ? INT64_MAX : count_units_of_largest_part(x));
    for (size_t i = 0; i < x->requested->n_waves; i++) {
        const struct rollout_wave *w = &x->requested->waves[i];
        if (w->each.len && !x->n_zones)
            return arena_format(x->arena, "wave %zu: no connected client has the label %.*s", i + 1,
                                SPAN_ARG(w->each));
        if (!count_matching_units(x->census, i) && !may_match_elsewhere(x, w))
            return arena_format(x->arena, "wave %zu (%s) matches no connected client", i + 1,
                                rollout_wave_name(w, x->arena));
        if (w->each.len)
            add_zones(x, *w);
        else if (!rollout_wave_targets_all_clients(w))
            add_wave(x, *w);
    }
    add_wave(x, (struct rollout_wave){ .where = NULL });
    return NULL;
}

/* Called if the plan's first wave applies only to configs, so that the flags lack a first wave. If
 * a guard requires the rollout, adds a small first wave for the flags.
 *
 * The added wave has the percentage of the plan's first wave, but at most 1%. Nothing is added if
 * the next flag wave (of size `next_share`) is already that small. */
static void replace_first_wave(struct wave_builder *x, int64_t next_share)
{
    if (!x->requested->guarded || !x->requested->n_waves)
        return;
    int64_t share = rollout_wave_target_fraction_of_users(x->requested->waves);
    if (share > ROLLOUT_SHARE_SCALE / 100)
        share = ROLLOUT_SHARE_SCALE / 100;
    if (share < next_share)
        add_wave(x, (struct rollout_wave){ .share = share });
}

/* Adds the waves that roll out flags to end users. If the rollout also changes configs, the
 * requested waves with a "where" or "each" filter are skipped here. In such a rollout, those
 * filters select client applications, not end users. */
static const char *add_for_flags(struct wave_builder *x)
{
    static const int64_t percents[] = { 1, 10, 50 };
    size_t first = x->n;
    x->end = first + ROLLOUT_WAVES_MAX;
    for (size_t i = 0; i < x->requested->n_waves; i++) {
        const struct rollout_wave *w = &x->requested->waves[i];
        if (w->each.len && !first)
            return "the users of a flag cannot be listed: use where instead of each";
        if (rollout_wave_targets_all_clients(w) || w->each.len || (first && w->where))
            continue;
        if (i && x->n == first)
            replace_first_wave(x, rollout_wave_target_fraction_of_users(w));
        add_wave(x, *w);
    }
    bool at_once = x->requested->n_waves && rollout_wave_targets_all_clients(x->requested->waves);
    if (x->n == first && !at_once) {
        replace_first_wave(x, percents[0] * 100);
        for (size_t i = 0; i < sizeof(percents) / sizeof(*percents); i++)
            add_wave(x, (struct rollout_wave){ .share = percents[i] * 100 });
    }
    add_wave(x, (struct rollout_wave){ .where = NULL });
    for (size_t i = first; i < x->n; i++)
        x->waves[i].flags = true;
    return NULL;
}

enum err rollout_plan_build_waves_from_request(struct rollout_plan *p,
                                               const struct rollout_census *c,
                                               struct rollout_regions regions, struct arena *arena,
                                               const char **why)
{
    struct wave_builder x = {
        .requested = p, .census = c, .arena = arena, .regions = regions, .end = ROLLOUT_WAVES_MAX
    };
    *why = rollout_plan_has_change_of_kind(p, false) ? add_for_configs(&x) : NULL;
    if (*why)
        return ERR_ROLLOUT_REACHES_NOBODY;
    if (p->guarded && (hosts_are_inseparable(&x, c->clients, c->n) ||
                       hosts_are_inseparable(&x, c->all, c->n_all))) {
        *why =
            "a guard requires a rollout in stages, but the labels in \"by\" are missing or equal "
            "on all clients, so all hosts would change at once";
        return ERR_GUARD_ROLLOUT;
    }
    *why = rollout_plan_has_change_of_kind(p, true) ? add_for_flags(&x) : NULL;
    if (x.over)
        *why = "the plan expands to more than 20 waves, including the final wave for all clients";
    if (*why)
        return ERR_ROLLOUT_INVALID;
    memcpy(p->waves, x.waves, sizeof(p->waves));
    p->n_waves = x.n;
    return ERR_OK;
}
