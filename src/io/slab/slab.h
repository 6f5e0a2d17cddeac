/* slab: the store's allocator. Small objects, of which there are millions, have no header and at
 * most 7 bytes of padding. Memory freed by a compaction is returned to the system.
 *
 * Objects of the same size share a 64 KiB slab. Objects above SLAB_OBJECT_MAX are blocks
 * (blocks.h), and those above BLOCK_OBJECT_MAX come from the heap. An object whose size is a
 * multiple of 16 is aligned to 16 bytes, others to 8. Objects never move, so a slab stays allocated
 * while any of its objects is live. The allocator is not thread-safe. */
#pragma once
#include "base/alloc.h"
#include "base/vec.h"
#include "io/slab/blocks.h"
#include "io/thread/thread.h"

enum { SLAB_BYTES = 64 << 10, SLAB_OBJECT_MAX = 2048, SLAB_SPARE = 64 };

struct slab;

/* The memory mapping that the allocator will use next. A background thread faults its pages in
 * beforehand. */
struct slabs_ahead {
    struct job job;    /* must be the first field */
    struct loop *loop; /* NULL if prefaulting is off */
    struct worker *thread;
    char *mapping;
    _Atomic bool unwanted;
};

struct slabs {
    struct alloc alloc; /* the generic allocator interface that callers use */
    struct alloc heap;
    struct block_allocator blocks;
    struct slab *partial[SLAB_OBJECT_MAX / 8 + 1]; /* per size, the slabs with free slots */
    /* `empty` lists the empty slabs whose pages are still resident, and `released` those whose
     * pages were returned to the system. `mappings` lists the memory mappings that slabs are cut
     * from. */
    VEC(void *) empty, released, mappings;
    struct slabs_ahead ahead;
};

void slabs_open(struct slabs *s);
void slabs_close(struct slabs *s);
/* Starts a background thread that touches new pages before they are allocated, so that the caller
 * avoids the page faults. It begins once the store exceeds 32 MiB, and runs until
 * slabs_stop_prefaulting. This keeps up to 64 MiB of extra memory resident, and an allocation may
 * have to wait for the thread. */
void slabs_start_prefaulting(struct slabs *s, struct loop *loop);
void slabs_stop_prefaulting(
    struct slabs *s); /* call before the loop closes; a no-op if prefaulting is off */
/* Returns about max_slabs slabs' worth of unused memory to the system. Empty slabs go first, except
 * for SLAB_SPARE that are kept for reuse. The rest comes from freed large objects. Returns true if
 * another call could release more. */
bool slabs_release_free_pages(struct slabs *s, size_t max_slabs);
