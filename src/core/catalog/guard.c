/* Keeps a network problem from marking many instances critical at once. To a prober, such a problem
 * looks as if all those instances had died.
 *
 * An instance that refuses the connection or returns an error fails immediately. Timeouts are
 * treated with more caution. During a burst of timeouts, a single member's probes may mark only a
 * fifth of a service's instances critical, and a second member must confirm the rest. In a small
 * service the limit is still one instance, but never the last healthy one. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"

enum { BURST_MS = 60 * 1000, FAILURE_DIVISOR = 5 };

struct burst { /* a series of timeouts in one service */
    struct burst *next;
    uint64_t service;
    int64_t last_ms; /* when an instance last failed to respond */
    size_t passed;   /* healthy instances when this series of timeouts began */
    VEC(uint64_t) out;
};

struct catalog_mass_failure_guard {
    struct alloc *alloc;
    struct map bursts;
    struct burst *first;
};

struct catalog_mass_failure_guard *catalog_mass_failure_guard_open(struct alloc *alloc)
{
    struct catalog_mass_failure_guard *g = mem_zero(alloc, sizeof(*g));
    g->alloc = alloc;
    map_open(&g->bursts, alloc);
    return g;
}

/* Frees a service's record of recent health check timeouts (struct burst) if its last timeout is
 * older than before_ms. Does so for all services. */
static void end_bursts(struct catalog_mass_failure_guard *g, int64_t before_ms)
{
    for (struct burst **at = &g->first, *b; (b = *at) != NULL;) {
        if (b->last_ms >= before_ms) {
            at = &b->next;
            continue;
        }
        *at = b->next;
        CHECK(map_remove(&g->bursts, b->service) == b);
        VEC_CLOSE(&b->out, g->alloc);
        mem_free(g->alloc, b, sizeof(*b));
    }
}

void catalog_mass_failure_guard_close(struct catalog_mass_failure_guard *g)
{
    end_bursts(g, INT64_MAX);
    map_close(&g->bursts);
    mem_free(g->alloc, g, sizeof(*g));
}

void catalog_mass_failure_guard_tick(struct catalog_mass_failure_guard *g, int64_t now_ms)
{
    end_bursts(g, now_ms - BURST_MS);
}

/* True if one of the instance's own checks became critical at or after since_ms. */
static bool failed_since(const struct catalog_instance *i, int64_t since_ms, struct arena *arena)
{
    struct catalog_record r;
    if (i->own != CATALOG_CRITICAL || !i->record)
        return false;
    catalog_read_instance_record(i, arena, &r);
    for (size_t k = 0; k < r.n_checks; k++)
        if (r.checks[k].status == CATALOG_CRITICAL && r.checks[k].since_ms >= since_ms &&
            r.checks[k].since_ms)
            return true;
    return false;
}

/* Initializes `b`, which tracks how many instances of service `s` fail during a burst of health
 * check timeouts. The count starts with the failures that were stored in the last BURST_MS, because
 * a new leader does not have the old leader's counts. */
static void count_recent_failures(struct catalog_mass_failure_guard *g,
                                  const struct catalog_service *s, int64_t wall_ms, struct burst *b)
{
    struct arena arena;
    arena_open_small(&arena, g->alloc);
    for (uint32_t i = 0; i < s->instances.n; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        bool lately = failed_since(one, wall_ms - BURST_MS, &arena);
        b->passed += lately || catalog_instance_status(one) < CATALOG_CRITICAL;
        if (lately)
            VEC_PUSH(&b->out, g->alloc, catalog_stable_hash(kv_key(one->record), 0));
        arena_reset(&arena);
    }
    arena_close(&arena);
}

static struct burst *burst_of(struct catalog_mass_failure_guard *g, const struct catalog_service *s,
                              int64_t wall_ms)
{
    uint64_t key = catalog_stable_hash(s->key, catalog_stable_hash(s->ns->name, 1));
    struct burst *b = map_get(&g->bursts, key);
    if (b)
        return b;
    b = mem_zero(g->alloc, sizeof(*b));
    *b = (struct burst){ .next = g->first, .service = key };
    count_recent_failures(g, s, wall_ms, b);
    g->first = b;
    map_set(&g->bursts, key, b);
    return b;
}

bool catalog_admit_probe_failure(struct catalog_mass_failure_guard *g,
                                 const struct catalog_instance *i, int64_t now_ms, int64_t wall_ms)
{
    if (!i->service)
        return true;
    struct burst *b = burst_of(g, i->service, wall_ms);
    uint64_t who = catalog_stable_hash(kv_key(i->record), 0);
    size_t most = b->passed / FAILURE_DIVISOR > 1 ? b->passed / FAILURE_DIVISOR : 1;
    b->last_ms = now_ms;
    for (size_t k = 0; k < b->out.n; k++)
        if (b->out.items[k] == who)
            return true;
    if (b->out.n >= most || b->out.n + 1 >= b->passed)
        return false;
    VEC_PUSH(&b->out, g->alloc, who);
    return true;
}

bool catalog_may_delay_recovery(const struct catalog_instance *i)
{
    size_t n = 1;
    if (!i->service)
        return false;
    for (uint32_t k = 0; k < i->service->instances.n; k++)
        n += i->service->instances.items[k] != i &&
             i->service->instances.items[k]->held == CATALOG_DAMPED;
    return n * 2 <= i->service->instances.n;
}
