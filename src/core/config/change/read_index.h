/* read_index: remembers who has read which keys and ranges, to find the readers of a write. */
#pragma once
#include "base/map.h"
#include "base/tree.h"
#include "core/machine/machine.h"

struct read_index {
    struct arena arena;
    struct map keys; /* from a key's basis_hash to its readers */
    struct buf hashes;
    struct tree ranges;
    size_t n_ranges;
};

void read_index_open(struct read_index *x, struct alloc *alloc);
void read_index_close(struct read_index *x);
/* range_end is as in struct kv_range. */
void read_index_add(struct read_index *x, struct span key, struct span range_end, void *reader);
/* Visits each reader of the key, or of another with its basis_hash, maybe more than once. */
void read_index_visit(const struct read_index *x, struct span key,
                      void (*visit)(void *context, void *reader), void *context);
/* Returns everything that was read. It is valid until the index changes. */
struct request_basis read_index_basis(const struct read_index *x, int64_t revision,
                                      struct arena *arena);
