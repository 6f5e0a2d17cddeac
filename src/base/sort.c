/* A top-down merge sort, which sorts short runs by insertion. */
#include "base/sort.h"

enum { INSERTION_MAX = 8 };

static inline bool precedes(struct sort_entry a, struct sort_entry b, sort_compare_fn *compare)
{
    return a.rank == b.rank ? compare && compare(a.item, b.item) < 0 : a.rank < b.rank;
}

void sort_by_rank(struct sort_entry *entries, size_t n, sort_compare_fn *compare,
                  struct sort_entry *scratch)
{
    if (n <= INSERTION_MAX) {
        for (size_t i = 1; i < n; i++) {
            struct sort_entry next = entries[i];
            size_t to = i;
            for (; to > 0 && precedes(next, entries[to - 1], compare); to--)
                entries[to] = entries[to - 1];
            entries[to] = next;
        }
        return;
    }
    size_t half = n / 2;
    sort_by_rank(entries, half, compare, scratch);
    sort_by_rank(entries + half, n - half, compare, scratch);
    if (!precedes(entries[half], entries[half - 1], compare))
        return;
    memcpy(scratch, entries, half * sizeof(*scratch));
    for (size_t a = 0, b = half, to = 0; a < half; to++)
        entries[to] =
            b < n && precedes(entries[b], scratch[a], compare) ? entries[b++] : scratch[a++];
}
