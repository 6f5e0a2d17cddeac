/* balance_int: the internal layout of a load-balancing table. */
#pragma once
#include "base/arena.h"
#include "core/balance/balance.h"

/* The hash ring is divided into 2^18 equal sectors, and a hash is rounded down to the start of its
 * sector. This lets a large ring store the target of each sector in one 512 KB array (`owners`).
 * Without it, a pick would read `first` and `points`, which take 3 MB together and would miss the
 * CPU cache. */
enum { BALANCE_SECTOR_BITS = 18 };

struct balance_slot {
    struct balance_target *target;
    uint32_t share; /* relative share of all calls */
    /* Weighted random choice by the alias method: this slot is picked if a random number is below
     * `threshold`, and otherwise the slot with index `other`. */
    uint32_t threshold, other;
};

struct balance_point { /* a position on the hash ring or in the round-robin cycle */
    uint32_t at, slot;
};

struct balance_table {
    struct arena arena;
    enum balance_policy way;
    uint32_t n, n_points;
    struct balance_slot *slots;
    struct balance_point *points; /* sorted; for BALANCE_HASH and BALANCE_ROUND */
    /* Speeds up lookups for BALANCE_HASH. The hash ring is divided into equal buckets, and
     * points[first[b]] is the first point at or after the start of bucket b. */
    uint32_t *first;
    int part_bits; /* how many high bits of a hash ring position select its bucket in `first` */
    /* A lookup table for a large hash ring: for each sector of the ring, the index in `slots` of
     * the target that owns it. NULL for a small ring. */
    uint16_t *owners;
    /* The child tables of a table that splits traffic; such a table has no slots of its own. */
    struct balance_table *parts, *next_part;
    uint32_t part_share;
    uint64_t shares; /* sum of the weights of this table's targets or child tables */
};

/* Hashes a number, so that similar inputs, such as user IDs, land far apart on the hash ring. */
static inline uint64_t balance_mix_hash(uint64_t x)
{
    x ^= x >> 30;
    x *= UINT64_C(0xbf58476d1ce4e5b9);
    x ^= x >> 27;
    x *= UINT64_C(0x94d049bb133111eb);
    return x ^ x >> 31;
}
