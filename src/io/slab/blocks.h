/* blocks: the objects that are too large for a slab. Part of slab.h.
 *
 * They are cut from areas of 4 MiB, and a freed one joins its free neighbours. Free blocks stand in
 * bins by size. Unlike the C library's heap, they give their pages back in bounded steps. */
#pragma once
#include "base/alloc.h"
#include "base/vec.h"

enum { BLOCK_AREA_BYTES = 4 << 20, BLOCK_OBJECT_MAX = 2 << 20, BLOCK_BINS = 8 * 22 };

struct block;

/* All zeros is an empty one. */
struct blocks {
    struct block *bins[BLOCK_BINS]; /* rings; blocks that may have pages come first */
    VEC(void *) areas;
};

void *blocks_take(struct blocks *s, struct alloc *heap, size_t size); /* aligned to 16 */
void blocks_give(struct blocks *s, void *object);
/* Returns about so many bytes of free pages. True: there are more. */
bool blocks_release(struct blocks *s, size_t bytes);
void blocks_close(struct blocks *s, struct alloc *heap);
