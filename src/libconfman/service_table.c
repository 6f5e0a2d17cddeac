/* Builds the load-balancing table from a service's instances, and frees replaced tables and targets
 * once they are unused. */
#include <stdatomic.h>
#include <stdlib.h>
#include "libconfman/service_int.h"

/* No new load-balancing table is built while this many replaced ones wait to be freed. */
enum { RETIRED_MAX = 8 };

/* ---- freeing old tables and targets ---- */

static uint64_t empty_stripes(struct confman_service *s)
{
    uint64_t out = 0;
    for (int i = 0; i < STRIPES; i++)
        out |= (uint64_t)(atomic_load(&s->stripes[i].inside) == 0) << i;
    return out;
}

/* Frees the removed targets that have no calls in flight. Call it only when no load-balancing table
 * refers to them any more. */
static void clear_targets(struct confman_service *s)
{
    struct target **at = &s->gone;
    while (*at) {
        struct target *t = *at;
        if (atomic_load_explicit(&t->load.calls, memory_order_acquire) > 0) {
            at = &t->next;
            continue;
        }
        *at = t->next;
        free(t);
    }
}

bool service_free_old_balancer_tables(struct confman_service *s)
{
    struct retired **at = &s->retired;
    uint64_t empty = s->retired ? empty_stripes(s) : 0;
    while (*at) {
        struct retired *r = *at;
        r->left &= ~empty;
        if (r->left) {
            at = &r->next;
            continue;
        }
        *at = r->next;
        balance_free_table(r->table);
        mem_free(&s->alloc, r, sizeof(*r));
    }
    if (!s->retired && !s->changed)
        clear_targets(s);
    return s->retired != NULL;
}

void service_free_balancer(struct confman_service *s)
{
    for (int i = 0; i < STRIPES; i++)
        s->stripes[i].inside = 0;
    (void)service_free_old_balancer_tables(s);
    balance_free_table(s->table);
    s->table = NULL;
    while (s->gone) {
        struct target *t = s->gone;
        s->gone = t->next;
        free(t);
    }
}

/* ---- building the current table ---- */

/* Collects the usable instances of one subset of the traffic policy. `subset` is that subset's bit,
 * or 0 for all instances. */
static size_t targets_of(struct confman_service *s, uint32_t subset, struct balance_target **out)
{
    size_t n = 0;
    for (size_t i = 0; i < s->seats.n; i++) {
        struct seat *seat = s->seats.items[i];
        if (!seat->target || !seat->weight || (seat->subsets & subset) != subset ||
            (s->zone && !seat->home && s->policy->traffic.zones == MESH_ZONES_ONLY))
            continue;
        seat->target->load.weight = seat->weight;
        seat->target->load.home = seat->home;
        out[n++] = &seat->target->load;
    }
    return n;
}

static struct balance_table *table_of(struct confman_service *s, uint32_t subset,
                                      struct balance_target **targets)
{
    size_t n = targets_of(s, subset, targets), home = subset ? 0 : s->home_out;
    bool zoned = s->zone && s->policy->traffic.zones != MESH_ZONES_IGNORE;
    for (size_t i = 0; i < n; i++)
        home += targets[i]->home;
    return balance_build_table(targets, n, zoned ? home : 0, s->way, &s->alloc);
}

/* Builds the load-balancing table from the traffic policy's default route, which is the last route
 * in the policy. The other routes match on request paths or headers, which the library does not
 * see.
 *
 * The route splits traffic among subsets of the instances. If it sends a share to an empty subset
 * or to another service, that share is spread over the remaining subsets. */
static struct balance_table *build(struct confman_service *s, struct balance_target **targets)
{
    const struct mesh_traffic *t = &s->policy->traffic;
    const struct mesh_route *route = &t->routes[t->n_routes - 1];
    struct balance_table *parts[MESH_SUBSETS_MAX] = { 0 };
    uint32_t shares[MESH_SUBSETS_MAX] = { 0 };
    size_t n = 0;
    for (size_t i = 0; t->n_subsets && i < route->n_shares; i++) {
        const struct mesh_weighted_target *share = &route->shares[i];
        if (!mesh_name_equal(share->to, s->policy->name))
            continue;
        parts[n] = table_of(s, share->subset < 0 ? 0 : 1U << share->subset, targets);
        shares[n++] = share->percent;
    }
    struct balance_table *split = balance_build_traffic_split_table(parts, shares, n, &s->alloc);
    return split ? split : table_of(s, 0, targets);
}

static void replace(struct confman_service *s, struct balance_table *table)
{
    struct balance_table *old = atomic_exchange(&s->table, table);
    if (!old)
        return;
    struct retired *r = mem_alloc(&s->alloc, sizeof(*r));
    *r = (struct retired){ s->retired, old, UINT64_MAX };
    s->retired = r;
}

void service_update_balancer(struct confman_service *s)
{
    int64_t now_ms = loop_clock_us() / 1000;
    size_t size = (s->seats.n + 1) * sizeof(struct balance_target *);
    const struct mesh_traffic *t = &s->policy->traffic;
    struct balance_ejection rules = { t->eject_failures, t->eject_ms, t->eject_percent };
    bool alarm = atomic_exchange(&s->alarm, false);
    bool forgets = s->way == BALANCE_FASTEST && s->forget_ms <= now_ms;
    if (!s->known || (!alarm && !forgets && !s->changed && s->look_ms > now_ms))
        return;
    struct balance_target **targets = mem_alloc(&s->alloc, size);
    size_t n = targets_of(s, 0, targets);
    s->changed =
        balance_eject_and_restore_targets(targets, n, &rules, now_ms, &s->look_ms) || s->changed;
    if (forgets) {
        balance_decay_latencies(targets, n, now_ms);
        s->forget_ms = now_ms + BALANCE_DECAY_MS / 10;
    }
    size_t waiting = 0;
    for (const struct retired *r = s->retired; r; r = r->next)
        waiting++;
    if (s->changed && waiting < RETIRED_MAX) {
        replace(s, build(s, targets));
        s->changed = false;
    }
    mem_free(&s->alloc, targets, size);
}
