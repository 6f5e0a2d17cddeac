/* blocks: the allocator for objects that are too large for a slab. It is internal to slab.h.
 *
 * Blocks are carved from 4 MiB areas, and a freed block is merged with its free neighbours. Free
 * blocks are kept in bins by size. Unlike the C library's heap, this allocator returns pages to the
 * system in steps of limited size. */
#pragma once
#include "base/alloc.h"
#include "base/vec.h"

enum { BLOCK_AREA_BYTES = 4 << 20, BLOCK_OBJECT_MAX = 2 << 20, BLOCK_BINS = 8 * 22 };

struct block;

/* A zeroed struct is an empty allocator. */
struct block_allocator {
    /* Circular lists of free blocks, by size. Blocks whose pages may still be resident come
     * first. */
    struct block *bins[BLOCK_BINS];
    VEC(void *) areas;
};

void *block_allocator_alloc(struct block_allocator *allocator, struct alloc *heap,
                            size_t size); /* the result is aligned to 16 bytes */
void block_allocator_free(struct block_allocator *allocator, void *object);
/* Returns about `bytes` of free pages to the system. True if more remain. */
bool block_allocator_release_free_pages(struct block_allocator *allocator, size_t bytes);
void block_allocator_close(struct block_allocator *allocator, struct alloc *heap);
