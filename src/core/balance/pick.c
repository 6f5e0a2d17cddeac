/* Picks a target from a table. */
#include <stdatomic.h>
#include "core/balance/balance_int.h"

static uint32_t calls_of(const struct balance_slot *s)
{
    int32_t calls = atomic_load_explicit(&s->target->calls, memory_order_relaxed);
    return calls > 0 ? (uint32_t)calls : 0;
}

static uint32_t pick_by_weight(const struct balance_table *t, uint64_t random)
{
    uint32_t at = (uint32_t)((random >> 32) * t->n >> 32);
    return (uint32_t)random < t->slots[at].threshold ? at : t->slots[at].other;
}

/* True if target `b` should get the call instead of `a`. That is so if `b`, even with the new call,
 * has no more calls in flight per unit of weight than `a`.
 *
 * If both are idle, `a` wins. The caller picked `a` at random by weight, so idle targets get calls
 * exactly in proportion to their weights. */
static bool is_less_loaded(const struct balance_slot *b, const struct balance_slot *a)
{
    return (uint64_t)(calls_of(b) + 1) * a->share <= (uint64_t)calls_of(a) * b->share;
}

/* Returns the cost of sending a call to a target. A target without a measured latency gets one
 * call, and no more until it has responded. */
static uint64_t cost_of(const struct balance_slot *s)
{
    uint64_t mean = atomic_load_explicit(&s->target->mean_us, memory_order_relaxed);
    uint64_t calls = calls_of(s);
    return mean || !calls ? mean * (calls + 1) : UINT32_MAX * calls;
}

static uint32_t pick_best_of_two(const struct balance_table *t, const struct balance_pick_args *d)
{
    uint32_t a = pick_by_weight(t, d->random);
    uint32_t b = pick_by_weight(t, (d->random ^ d->random >> 29) * UINT64_C(0x9e3779b97f4a7c15));
    if (a == b)
        b = a + 1 < t->n ? a + 1 : 0;
    const struct balance_slot *one = &t->slots[a], *two = &t->slots[b];
    if (one->target == d->avoid || two->target == d->avoid)
        return one->target == d->avoid ? b : a;
    bool second =
        t->way == BALANCE_FASTEST ? cost_of(two) < cost_of(one) : is_less_loaded(two, one);
    return second ? b : a;
}

static uint32_t pick_round_robin(const struct balance_table *t, const struct balance_pick_args *d)
{
    uint32_t at = d->turn % t->n_points;
    for (uint32_t i = 0; i < t->n_points; i++) {
        uint32_t slot = t->points[(at + i) % t->n_points].slot;
        if (t->slots[slot].target != d->avoid)
            return slot;
    }
    return t->points[at].slot;
}

/* True if the target can take another call. Its limit is 1.25 times its share of all calls, rounded
 * up. See Mirrokni et al., "Consistent Hashing with Bounded Loads". */
static bool has_capacity(const struct balance_table *t, uint32_t slot,
                         const struct balance_pick_args *d)
{
    const struct balance_slot *s = &t->slots[slot];
    uint64_t all = 5 * (uint64_t)(d->calls > 0 ? d->calls + 1 : 1);
    return s->target != d->avoid && (uint64_t)calls_of(s) * 4 * t->shares < all * s->share;
}

/* Returns the first target on the hash ring, starting at the request's hash, that has spare
 * capacity. */
static uint32_t pick_on_ring(const struct balance_table *t, const struct balance_pick_args *d)
{
    uint32_t sector = (uint32_t)(balance_mix_hash(d->hash) >> (64 - BALANCE_SECTOR_BITS));
    if (t->owners && has_capacity(t, t->owners[sector], d))
        return t->owners[sector];
    uint32_t hash = sector << (32 - BALANCE_SECTOR_BITS);
    uint32_t low = t->first[hash >> (32 - t->part_bits)];
    while (low < t->n_points && t->points[low].at < hash)
        low++;
    for (uint32_t i = 0; i < t->n_points; i++) {
        uint32_t slot = t->points[(low + i) % t->n_points].slot;
        if (has_capacity(t, slot, d))
            return slot;
    }
    return t->points[low % t->n_points].slot;
}

/* Picks one of the child tables among which traffic is split. The same hash always gets the same
 * table. A retry skips a table whose only target just failed. */
static const struct balance_table *pick_child_table(const struct balance_table *t,
                                                    const struct balance_pick_args *d)
{
    uint64_t lot = (uint32_t)balance_mix_hash(t->way == BALANCE_HASH ? d->hash : d->random);
    const struct balance_table *part = t->parts;
    for (lot = lot * t->shares >> 32; lot >= part->part_share; part = part->next_part)
        lot -= part->part_share;
    if (part->n == 1 && part->slots[0].target == d->avoid)
        return part->next_part ? part->next_part : t->parts;
    return part;
}

struct balance_target *balance_pick_target(const struct balance_table *t,
                                           const struct balance_pick_args *args)
{
    if (t->parts)
        t = pick_child_table(t, args);
    if (!t->n)
        return NULL;
    uint32_t slot = t->way == BALANCE_HASH    ? pick_on_ring(t, args)
                    : t->way == BALANCE_ROUND ? pick_round_robin(t, args)
                                              : pick_best_of_two(t, args);
    return t->slots[slot].target;
}
