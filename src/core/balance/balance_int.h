/* balance_int: what a table is made of. */
#pragma once
#include "base/arena.h"
#include "core/balance/balance.h"

/* A hash counts as the start of its sector of the ring, so a large ring can list the owner of each
 * sector: one read of 512 KB in place of two of 3 MB, which miss the processor's cache. */
enum { BALANCE_SECTOR_BITS = 18 };

struct balance_slot {
    struct balance_target *target;
    uint32_t share;            /* of all calls, in relation to the others' */
    uint32_t threshold, other; /* alias method: below it this one, else the other slot */
};

struct balance_point { /* of the ring, or of a round */
    uint32_t at, slot;
};

struct balance_table {
    struct arena arena;
    enum balance_way way;
    uint32_t n, n_points;
    struct balance_slot *slots;
    struct balance_point *points; /* of BALANCE_HASH and BALANCE_ROUND, sorted */
    uint32_t *first; /* of BALANCE_HASH: the first point at or behind each part of the ring */
    int part_bits;   /* of a place on the ring: which part */
    uint16_t *owners; /* of a large ring: the slot of each sector; else NULL */
    struct balance_table *parts, *next_part; /* of a split, which has no slots itself */
    uint32_t part_share;
    uint64_t shares;              /* all of them */
};

/* So that numbers that are close, such as users' IDs, are far apart on the ring. */
static inline uint64_t balance_mix(uint64_t x)
{
    x ^= x >> 30;
    x *= UINT64_C(0xbf58476d1ce4e5b9);
    x ^= x >> 27;
    x *= UINT64_C(0x94d049bb133111eb);
    return x ^ x >> 31;
}
