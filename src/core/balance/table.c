/* Builds a load-balancing table: each target's share of the traffic, by weight and zone, and the
 * lookup structures of each balancing policy. */
#include "base/check.h"
#include "core/balance/balance_int.h"

enum {
    RING_POINTS = 100, /* ring points per unit of weight */
    /* The limit on the total number of points on a hash ring or in a round-robin cycle. If the
     * total would be higher, each target's number of points is scaled down. */
    POINTS_MAX = 1 << 18,
    /* A hash ring with more points than this also gets `owners`, an array that maps each sector of
     * the ring to its target. */
    POINTS_CACHED = 1 << 15,
    SHARE_ONE = 1 << 16,
    /* Decides when calls spill over to other zones. The caller's zone gets its fraction of healthy
     * instances times 1.4 (14 tenths) as its share of the calls. So it gets all calls while at
     * least 10/14, or 71%, of its instances are healthy. */
    SPILL_TENTHS = 14,
};

/* ---- zones ---- */

/* Weight multipliers for the caller's zone and for other zones. SHARE_ONE means 1. */
struct zones {
    uint64_t home, away;
};

static struct zones zone_multipliers(struct balance_target *const *targets, size_t n, size_t known)
{
    uint64_t home = 0, away = 0, well = 0;
    for (size_t i = 0; i < n; i++) {
        well += targets[i]->home && !targets[i]->out;
        if (!targets[i]->out)
            *(targets[i]->home ? &home : &away) += targets[i]->weight;
    }
    if (!known || !home || !away)
        return (struct zones){ SHARE_ONE, SHARE_ONE };
    uint64_t part = well * SPILL_TENTHS * SHARE_ONE / (10 * (known > well ? known : well));
    if (part >= SHARE_ONE)
        return (struct zones){ SHARE_ONE, 0 };
    /* Compute weight multipliers that send the fraction `part` of all calls to the caller's zone.
     * `home` is the total weight of that zone, and `away` that of all other zones. The multipliers
     * are part / home for the caller's zone and (1 - part) / away for the others. Both are then
     * scaled so that the larger is 1. */
    double h = (double)part * (double)away, a = (double)(SHARE_ONE - part) * (double)home;
    uint64_t less = (uint64_t)((h < a ? h / a : a / h) * SHARE_ONE);
    less = less ? less : 1;
    return h < a ? (struct zones){ less, SHARE_ONE } : (struct zones){ SHARE_ONE, less };
}

/* ---- the alias method (Walker, Vose): one random number picks by weight ---- */

static void make_alias(struct balance_table *t, struct alloc *alloc)
{
    /* left[i] is the part of target i's weight that is not in the alias table yet. Each weight is
     * first multiplied by the number of targets. The average weight is then a whole number:
     * t->shares, the sum of the original weights. */
    uint64_t *left = mem_alloc(alloc, t->n * sizeof(*left));
    uint32_t *work = mem_alloc(alloc, t->n * sizeof(*work));
    /* `work` holds two stacks of slot indexes. Slots whose share of the traffic is below average
     * are pushed from the front, and the others from the back. */
    uint32_t small = 0, large = t->n;
    for (uint32_t i = 0; i < t->n; i++) {
        left[i] = (uint64_t)t->slots[i].share * t->n;
        work[left[i] < t->shares ? small++ : --large] = i;
    }
    while (small && large < t->n) {
        uint32_t low = work[--small], high = work[large];
        t->slots[low].threshold = (uint32_t)((double)left[low] / (double)t->shares * UINT32_MAX);
        t->slots[low].other = high;
        left[high] -= t->shares - left[low];
        if (left[high] < t->shares) {
            large++;
            work[small++] = high;
        }
    }
    /* Rounding can leave some slots of the alias table without an alias. Give them the highest
     * threshold, so that they always select their own target. */
    while (small)
        t->slots[work[--small]].threshold = UINT32_MAX;
    for (; large < t->n; large++)
        t->slots[work[large]].threshold = UINT32_MAX;
    mem_free(alloc, left, t->n * sizeof(*left));
    mem_free(alloc, work, t->n * sizeof(*work));
}

/* ---- points on the hash ring or in the round-robin cycle ---- */

/* Sorts the points by position, with a stable radix sort. */
static void sort_points(struct balance_table *t, struct alloc *alloc)
{
    size_t size = t->n_points * sizeof(*t->points);
    struct balance_point *from = t->points, *to = mem_alloc(alloc, size), *spare = to;
    for (int shift = 0; shift < 32; shift += 8) {
        uint32_t places[257] = { 0 };
        for (uint32_t i = 0; i < t->n_points; i++)
            places[(from[i].at >> shift & 0xff) + 1]++;
        for (int i = 0; i < 256; i++)
            places[i + 1] += places[i];
        for (uint32_t i = 0; i < t->n_points; i++)
            to[places[from[i].at >> shift & 0xff]++] = from[i];
        struct balance_point *swap = from;
        from = to;
        to = swap;
    }
    CHECK(from == t->points); /* after four passes the result is back in t->points */
    mem_free(alloc, spare, size);
}

static uint64_t gcd(uint64_t a, uint64_t b)
{
    while (b) {
        uint64_t rest = a % b;
        a = b;
        b = rest;
    }
    return a;
}

/* Returns how many positions a target gets on the hash ring or in the round-robin cycle.
 * - Hash ring: the number depends only on the target's own `share` of the calls, so adding a target
 *   does not move the others.
 * - Round robin: the shares are reduced to lowest terms, so 200:100 gives 2 and 1 positions.
 * `sum` is the number of positions of all targets together. If it exceeds POINTS_MAX, the result is
 * scaled down. */
static uint64_t points_of(const struct balance_table *t, uint32_t share, uint64_t unit,
                          uint64_t sum)
{
    uint64_t n = t->way == BALANCE_HASH
                     ? ((uint64_t)share * RING_POINTS + SHARE_ONE / 2) / SHARE_ONE
                     : share / unit;
    if (sum > POINTS_MAX)
        n = (uint64_t)((double)n * POINTS_MAX / (double)sum);
    return n ? n : 1;
}

static void make_points(struct balance_table *t, struct alloc *alloc)
{
    uint64_t unit = 0, sum = 0, n = 0;
    for (uint32_t i = 0; i < t->n; i++)
        unit = gcd(t->slots[i].share, unit);
    for (uint32_t i = 0; i < t->n; i++)
        sum += points_of(t, t->slots[i].share, unit, 0);
    for (uint32_t i = 0; i < t->n; i++)
        n += points_of(t, t->slots[i].share, unit, sum);
    t->points = ARENA_ARRAY(&t->arena, struct balance_point, n);
    for (uint32_t i = 0; i < t->n; i++) {
        uint64_t own = points_of(t, t->slots[i].share, unit, sum);
        for (uint64_t k = 0; k < own; k++) {
            uint64_t at = t->way == BALANCE_HASH
                              ? balance_mix_hash(t->slots[i].target->name + k) >> 32
                              : ((2 * k + 1) << 31) / own;
            t->points[t->n_points++] = (struct balance_point){ (uint32_t)at, i };
        }
    }
    sort_points(t, alloc);
}

/* Divides the hash ring into equal buckets with about one point each, so that the point for a hash
 * is found by an array lookup instead of a binary search. */
static void make_buckets(struct balance_table *t)
{
    uint32_t at = 0;
    t->part_bits = 1;
    while (1U << t->part_bits < t->n_points)
        t->part_bits++;
    uint32_t parts = 1U << t->part_bits;
    t->first = ARENA_ARRAY(&t->arena, uint32_t, parts);
    for (uint32_t i = 0; i < parts; i++) {
        while (at < t->n_points && t->points[at].at >> (32 - t->part_bits) < i)
            at++;
        t->first[i] = at;
    }
}

static void make_owners(struct balance_table *t)
{
    uint32_t at = 0;
    t->owners = ARENA_ARRAY(&t->arena, uint16_t, 1U << BALANCE_SECTOR_BITS);
    for (uint32_t i = 0; i < 1U << BALANCE_SECTOR_BITS; i++) {
        while (at < t->n_points && t->points[at].at < i << (32 - BALANCE_SECTOR_BITS))
            at++;
        t->owners[i] = (uint16_t)t->points[at < t->n_points ? at : 0].slot;
    }
}

/* ---- building and freeing tables ---- */

struct balance_table *balance_build_table(struct balance_target *const *targets, size_t n,
                                          size_t home_known, enum balance_policy way,
                                          struct alloc *alloc)
{
    struct balance_table *t = mem_zero(alloc, sizeof(*t));
    struct zones zones = zone_multipliers(targets, n, home_known);
    arena_open(&t->arena, alloc);
    t->way = way;
    t->slots = ARENA_ARRAY(&t->arena, struct balance_slot, n + 1);
    for (size_t i = 0; i < n; i++) {
        uint64_t part = targets[i]->home ? zones.home : zones.away;
        uint64_t share = targets[i]->weight * part;
        CHECK(targets[i]->weight && targets[i]->weight <= BALANCE_WEIGHT_MAX);
        if (targets[i]->out || !part)
            continue;
        t->slots[t->n++] = (struct balance_slot){ .target = targets[i], .share = (uint32_t)share };
        t->shares += share;
    }
    if (t->n)
        make_alias(t, alloc);
    if (t->n && (way == BALANCE_HASH || way == BALANCE_ROUND))
        make_points(t, alloc);
    if (t->n && way == BALANCE_HASH)
        make_buckets(t);
    if (way == BALANCE_HASH && t->n_points > POINTS_CACHED && t->n <= UINT16_MAX)
        make_owners(t);
    return t;
}

struct balance_table *balance_build_traffic_split_table(struct balance_table *const *parts,
                                                        const uint32_t *shares, size_t n,
                                                        struct alloc *alloc)
{
    struct balance_table *t = NULL;
    for (size_t i = 0; i < n; i++) {
        if (!parts[i]->n || !shares[i]) {
            balance_free_table(parts[i]);
            continue;
        }
        t = t ? t : balance_build_table(NULL, 0, 0, parts[i]->way, alloc);
        parts[i]->part_share = shares[i];
        parts[i]->next_part = t->parts;
        t->parts = parts[i];
        t->shares += shares[i];
    }
    return t;
}

void balance_free_table(struct balance_table *t)
{
    for (struct balance_table *next; t; t = next) {
        struct alloc *alloc = t->arena.alloc;
        next = t->parts ? t->parts : t->next_part;
        arena_close(&t->arena);
        mem_free(alloc, t, sizeof(*t));
    }
}
