/* Allocates large objects from mapped areas, with size bins and coalescing of free neighbours. */
#include "io/slab/blocks.h"
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>
#include "base/check.h"

enum { HEADER_BYTES = 16, BLOCK_MIN = 64, RELEASE_FROM_BYTES = 16 << 10 };

/* The header of a block. Each area ends with a sentinel header that is never free. */
struct block {
    uint32_t size, before; /* sizes of this block and the previous one (or 0), including headers */
    bool free, resident;
    struct block *next, *prev; /* free list links; in an allocated block the object starts here */
};

_Static_assert(offsetof(struct block, next) == HEADER_BYTES, "objects begin aligned");

static struct block *at(struct block *b, ptrdiff_t bytes)
{
    return (struct block *)(void *)((char *)b + bytes);
}

/* Returns the bin for a size. There are eight bins for each power of two. */
static size_t bin_of(uint32_t size)
{
    unsigned power = 31 - (unsigned)__builtin_clz(size);
    return 8 * power + (size >> (power - 3) & 7);
}

static void set_size(struct block *b, uint32_t size)
{
    b->size = size;
    at(b, size)->before = size;
}

static void link_block(struct block_allocator *s, struct block *b, bool resident)
{
    struct block **bin = &s->bins[bin_of(b->size)];
    b->free = true;
    b->resident = resident;
    b->next = *bin ? *bin : b;
    b->prev = *bin ? (*bin)->prev : b;
    b->next->prev = b->prev->next = b;
    if (!*bin || resident)
        *bin = b;
}

static void unlink_block(struct block_allocator *s, struct block *b)
{
    struct block **bin = &s->bins[bin_of(b->size)];
    CHECK(b->free);
    b->free = false;
    b->prev->next = b->next;
    b->next->prev = b->prev;
    if (*bin == b)
        *bin = b->next == b ? NULL : b->next;
}

static struct block *map_area(struct block_allocator *s, struct alloc *heap)
{
    struct block *b =
        mmap(NULL, BLOCK_AREA_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    CHECK(b != MAP_FAILED); /* out of memory */
    VEC_PUSH(&s->areas, heap, b);
    set_size(b, BLOCK_AREA_BYTES - HEADER_BYTES);
    link_block(s, b, false);
    return b;
}

void *block_allocator_alloc(struct block_allocator *allocator, struct alloc *heap, size_t size)
{
    CHECK(size >= BLOCK_MIN && size <= BLOCK_OBJECT_MAX);
    uint32_t need = (uint32_t)(HEADER_BYTES + (size + 15) / 16 * 16);
    size_t bin = bin_of(need);
    while (bin < BLOCK_BINS && (!allocator->bins[bin] || allocator->bins[bin]->size < need))
        bin++;
    struct block *b = bin < BLOCK_BINS ? allocator->bins[bin] : map_area(allocator, heap);
    unlink_block(allocator, b);
    if (b->size - need >= BLOCK_MIN) {
        set_size(at(b, need), b->size - need);
        set_size(b, need);
        link_block(allocator, at(b, need), b->resident);
    }
    return at(b, HEADER_BYTES);
}

void block_allocator_free(struct block_allocator *allocator, void *object)
{
    struct block *b = at(object, -HEADER_BYTES);
    struct block *before = at(b, -(ptrdiff_t)b->before), *after = at(b, b->size);
    CHECK(!b->free && after->before == b->size);
    if (after->free) {
        unlink_block(allocator, after);
        set_size(b, b->size + after->size);
    }
    if (before->free) {
        unlink_block(allocator, before);
        set_size(before, before->size + b->size);
        b = before;
    }
    link_block(allocator, b, true);
}

bool block_allocator_release_free_pages(struct block_allocator *allocator, size_t bytes)
{
    uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    for (size_t bin = BLOCK_BINS; bin-- > bin_of(RELEASE_FROM_BYTES);)
        for (struct block *b; (b = allocator->bins[bin]) != NULL && b->resident;) {
            if (!bytes)
                return true;
            uintptr_t from = ((uintptr_t)(b + 1) + page - 1) / page * page;
            uintptr_t to = ((uintptr_t)b + b->size) / page * page;
            /* Ignore errors: madvise fails harmlessly for locked pages. */
            if (from < to)
                (void)madvise((void *)from, to - from, MADV_DONTNEED);
            bytes -= bytes < b->size ? bytes : b->size;
            b->resident = false;
            allocator->bins[bin] = b->next;
        }
    return false;
}

void block_allocator_close(struct block_allocator *allocator, struct alloc *heap)
{
    for (size_t i = 0; i < allocator->areas.n; i++)
        CHECK(munmap(allocator->areas.items[i], BLOCK_AREA_BYTES) == 0);
    VEC_CLOSE(&allocator->areas, heap);
}
