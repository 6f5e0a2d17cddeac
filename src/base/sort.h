/* sort: a stable merge sort of pointers. Each pointer is stored with an integer rank, and the items
 * themselves are compared only if their ranks are equal. Most comparisons therefore follow no
 * pointer, which avoids cache misses. */
#pragma once
#include "base/span.h"

struct sort_entry {
    uint64_t rank;
    const void *item;
};

typedef int sort_compare_fn(const void *a, const void *b);

/* Sorts by ascending rank, and items of equal rank by `compare`, which may be NULL. `scratch` must
 * have space for n / 2 entries. */
void sort_by_rank(struct sort_entry *entries, size_t n, sort_compare_fn *compare,
                  struct sort_entry *scratch);

/* Returns a rank made of the first eight bytes. If two spans have different ranks, the ranks are in
 * the same order as span_compare puts the spans. */
static inline uint64_t sort_rank_of_bytes(struct span s)
{
    uint64_t rank = 0;
    for (size_t i = 0; i < s.len && i < sizeof(rank); i++)
        rank |= (uint64_t)s.data[i] << (56 - 8 * i);
    return rank;
}
