/* Allocates small objects from slabs of equal-sized slots, and returns the pages of empty slabs to
 * the system. */
#include "io/slab/slab.h"
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include "base/check.h"

enum { MAPPING_SLABS = 512, MAPPING_BYTES = (MAPPING_SLABS + 1) * SLAB_BYTES };

struct slab {
    /* Links in the list of slabs with free slots; back is NULL while the slab is full. */
    struct slab *next, **back;
    void *freed; /* free list; each free object holds the address of the next */
    /* live: number of allocated objects. unused: offset of the first byte that was never
     * allocated. */
    uint32_t live, unused;
};

_Static_assert(sizeof(struct slab) % 16 == 0, "objects begin aligned");

static void link_slab(struct slab **list, struct slab *b)
{
    b->next = *list;
    b->back = list;
    if (b->next)
        b->next->back = &b->next;
    *list = b;
}

static void unlink_slab(struct slab *b)
{
    *b->back = b->next;
    if (b->next)
        b->next->back = b->back;
    b->back = NULL;
}

static char *map(struct slabs *s)
{
    char *at =
        mmap(NULL, MAPPING_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(at != MAP_FAILED); /* out of memory */
    VEC_PUSH(&s->mappings, &s->heap, at);
    return at + -(uintptr_t)at % SLAB_BYTES;
}

static void add_slabs(struct slabs *s, char *mapping, bool resident)
{
    for (size_t i = MAPPING_SLABS; i-- > 0;)
        if (resident)
            VEC_PUSH(&s->empty, &s->heap, mapping + i * SLAB_BYTES);
        else
            VEC_PUSH(&s->released, &s->heap, mapping + i * SLAB_BYTES);
}

/* Prefaults a slab with one system call instead of 16 page faults. Kernels before 5.14 reject the
 * call; the pages are then faulted in as usual. */
static void populate(void *slab)
{
    (void)madvise(slab, SLAB_BYTES, MADV_POPULATE_WRITE);
}

static void populate_ahead(struct job *job)
{
    struct slabs_ahead *a = (struct slabs_ahead *)job;
    for (size_t i = 0; i < MAPPING_SLABS && !a->unwanted; i++)
        populate(a->mapping + i * SLAB_BYTES);
}

static void populated(struct job *job)
{
    (void)job;
}

static void map_more(struct slabs *s)
{
    struct slabs_ahead *a = &s->ahead;
    bool large = s->mappings.n > 0;
    if (a->thread)
        thread_drain(a->thread);
    add_slabs(s, a->thread ? a->mapping : map(s), a->thread != NULL);
    if (!a->loop || !large)
        return;
    if (!a->thread)
        a->thread = thread_open(&s->heap, a->loop, "confman-load", THREAD_NORMAL);
    a->mapping = map(s);
    a->job = (struct job){ .run = populate_ahead, .done = populated };
    thread_submit(a->thread, &a->job);
}

void slabs_start_prefaulting(struct slabs *s, struct loop *loop)
{
    s->ahead.loop = loop;
}

void slabs_stop_prefaulting(struct slabs *s)
{
    struct slabs_ahead *a = &s->ahead;
    a->loop = NULL;
    if (!a->thread)
        return;
    a->unwanted = true;
    thread_drain(a->thread);
    thread_close(a->thread);
    /* The background thread has prefaulted a mapping that was never used. Add it to the empty
     * slabs, so that slabs_release_free_pages can return its pages to the system. */
    add_slabs(s, a->mapping, true);
    *a = (struct slabs_ahead){ .loop = NULL };
}

static struct slab *empty_slab(struct slabs *s)
{
    if (!s->empty.n && !s->released.n)
        map_more(s);
    if (s->empty.n)
        return s->empty.items[--s->empty.n];
    void *b = s->released.items[--s->released.n];
    populate(b);
    return b;
}

static void *alloc_object(struct slabs *s, size_t size)
{
    if (size > SLAB_OBJECT_MAX)
        return size > BLOCK_OBJECT_MAX ? mem_alloc(&s->heap, size)
                                       : block_allocator_alloc(&s->blocks, &s->heap, size);
    uint32_t words = (uint32_t)(size + 7) / 8;
    struct slab *b = s->partial[words];
    if (!b) {
        b = empty_slab(s);
        *b = (struct slab){ .unused = sizeof(*b) };
        link_slab(&s->partial[words], b);
    }
    void *p = b->freed;
    if (p) {
        memcpy(&b->freed, p, sizeof(p));
    } else {
        p = (char *)b + b->unused;
        b->unused += words * 8;
    }
    b->live++;
    if (!b->freed && b->unused + words * 8 > SLAB_BYTES)
        unlink_slab(b);
    return p;
}

static void free_object(struct slabs *s, void *p, size_t size)
{
    if (size > BLOCK_OBJECT_MAX) {
        mem_free(&s->heap, p, size);
        return;
    }
    if (size > SLAB_OBJECT_MAX) {
        block_allocator_free(&s->blocks, p);
        return;
    }
    struct slab *b = (struct slab *)((char *)p - (uintptr_t)p % SLAB_BYTES);
    CHECK(b->live > 0);
    memcpy(p, &b->freed, sizeof(p));
    b->freed = p;
    if (!b->back)
        link_slab(&s->partial[(size + 7) / 8], b);
    if (--b->live)
        return;
    unlink_slab(b);
    VEC_PUSH(&s->empty, &s->heap, b);
}

static void *resize(struct alloc *self, void *old, size_t size_old, size_t size_new)
{
    struct slabs *s = (struct slabs *)self;
    CHECK(self->used >= size_old && !self->wipes);
    self->used += size_new - size_old;
    if (size_old > BLOCK_OBJECT_MAX && size_new > BLOCK_OBJECT_MAX)
        return mem_resize(&s->heap, old, size_old, size_new);
    void *p = size_new ? alloc_object(s, size_new) : NULL;
    if (p && old)
        memcpy(p, old, size_old < size_new ? size_old : size_new);
    if (old)
        free_object(s, old, size_old);
    return p;
}

void slabs_open(struct slabs *s)
{
    *s = (struct slabs){ .alloc.resize = resize };
    alloc_heap(&s->heap);
}

bool slabs_release_free_pages(struct slabs *s, size_t most)
{
    for (; most && s->empty.n > SLAB_SPARE; most--) {
        void *b = s->empty.items[--s->empty.n];
        (void)madvise(b, SLAB_BYTES, MADV_DONTNEED); /* fails harmlessly for locked pages */
        VEC_PUSH(&s->released, &s->heap, b);
    }
    return s->empty.n > SLAB_SPARE ||
           block_allocator_release_free_pages(
               &s->blocks, most < SIZE_MAX / SLAB_BYTES ? most * SLAB_BYTES : SIZE_MAX);
}

void slabs_close(struct slabs *s)
{
    CHECK(!s->ahead.thread);
    for (size_t i = 0; i < s->mappings.n; i++)
        CHECK(munmap(s->mappings.items[i], MAPPING_BYTES) == 0);
    block_allocator_close(&s->blocks, &s->heap);
    VEC_CLOSE(&s->empty, &s->heap);
    VEC_CLOSE(&s->released, &s->heap);
    VEC_CLOSE(&s->mappings, &s->heap);
}
