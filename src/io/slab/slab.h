/* slab: the store's allocator. Millions of small objects have no header and at most 7 bytes of
 * slack, and memory that a compaction frees goes back to the system.
 *
 * Objects of one size share a slab of 64 KiB. Those above SLAB_OBJECT_MAX are blocks (blocks.h),
 * and those above BLOCK_OBJECT_MAX come from the heap.
 * An object whose size is a multiple of 16 is aligned to 16, others to 8. Objects never move, so a
 * slab stays while one of them lives. Not for more than one thread. */
#pragma once
#include "base/alloc.h"
#include "base/vec.h"
#include "io/slab/blocks.h"
#include "io/thread/thread.h"

enum { SLAB_BYTES = 64 << 10, SLAB_OBJECT_MAX = 2048, SLAB_SPARE = 64 };

struct slab;

/* The next mapping, which another thread fills with pages. */
struct slabs_ahead {
    struct job job;    /* first */
    struct loop *loop; /* NULL: nothing is made ahead */
    struct worker *thread;
    char *mapping;
    _Atomic bool unwanted;
};

struct slabs {
    struct alloc alloc; /* what users call */
    struct alloc heap;
    struct blocks blocks;
    struct slab *partial[SLAB_OBJECT_MAX / 8 + 1]; /* by size: those with room */
    VEC(void *) empty, released, mappings;         /* released: empty, and without pages */
    struct slabs_ahead ahead;
};

void slabs_open(struct slabs *s);
void slabs_close(struct slabs *s);
/* Until slabs_settle, a thread takes the page faults of a store that grows beyond its first 32 MiB.
 * Up to 64 MiB more are resident meanwhile, and an allocation may wait for that thread. */
void slabs_hurry(struct slabs *s, struct loop *loop);
void slabs_settle(struct slabs *s); /* before the loop closes; costs nothing if there is no hurry */
/* Returns the pages of at most so many empty slabs, keeping SLAB_SPARE; when none is left, about as
 * many of free blocks. True: there are more. */
bool slabs_release(struct slabs *s, size_t most);
