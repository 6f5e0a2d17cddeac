#include "base/arena.h"
#include <stdint.h>
#include <string.h>
#include "base/buf.h"
#include "base/check.h"
#include "base/poison.h"

enum { BLOCK_MIN = 4096, BLOCK_MAX = 1 << 20, ALIGN = 16 };

/* Under AddressSanitizer only the bytes that were requested are addressable, and a gap follows each
 * allocation, so that an overrun or a use after arena_reset is reported. */
enum { GAP = POISON_ENABLED ? ALIGN : 0 };

struct arena_block {
    struct arena_block *next;
    size_t size; /* of data */
    _Alignas(ALIGN) uint8_t data[];
};

void arena_open(struct arena *a, struct alloc *alloc)
{
    *a = (struct arena){ .alloc = alloc };
}

/* As if a block of half the size were full. */
void arena_open_sized(struct arena *a, struct alloc *alloc, size_t first_bytes)
{
    size_t half = (first_bytes / 2 + ALIGN - 1) & ~(size_t)(ALIGN - 1);
    *a = (struct arena){ .alloc = alloc, .used = half, .size = half };
}

void arena_open_small(struct arena *a, struct alloc *alloc)
{
    arena_open_sized(a, alloc, 128);
}

static void free_from(struct arena *a, struct arena_block *b)
{
    while (b) {
        struct arena_block *next = b->next;
        UNPOISON(b->data, b->size);
        mem_free(a->alloc, b, sizeof(*b) + b->size);
        b = next;
    }
}

void arena_reset(struct arena *a)
{
    if (!a->block)
        return;
    free_from(a, a->block->next);
    a->block->next = NULL;
    if (a->alloc->wipes) {
        UNPOISON(a->block->data, a->used);
        mem_wipe(a->block->data, a->used);
    }
    POISON(a->block->data, a->used);
    if (a->block->size > BLOCK_MAX) {
        free_from(a, a->block);
        a->block = NULL;
        a->size = 0;
    }
    a->used = 0;
}

void arena_close(struct arena *a)
{
    free_from(a, a->block);
    a->block = NULL;
    a->used = a->size = 0;
}

__attribute__((noinline)) static void grow(struct arena *a, size_t size)
{
    size_t want = a->size ? a->size * 2 : BLOCK_MIN;
    if (want > BLOCK_MAX)
        want = BLOCK_MAX;
    if (want < size)
        want = size;
    struct arena_block *b = mem_alloc(a->alloc, sizeof(*b) + want);
    b->next = a->block;
    b->size = want;
    POISON(b->data, want);
    a->block = b;
    a->size = want;
    a->used = 0;
}

void *arena_alloc(struct arena *a, size_t size)
{
    CHECK(size <= SIZE_MAX / 2);
    size_t padded = (size + GAP + ALIGN - 1) & ~(size_t)(ALIGN - 1);
    if (!a->block || a->size - a->used < padded)
        grow(a, padded);
    void *p = a->block->data + a->used;
    a->used += padded;
    UNPOISON(p, size);
    return p;
}

void *arena_zero(struct arena *a, size_t size)
{
    void *p = arena_alloc(a, size);
    memset(p, 0, size);
    return p;
}

struct span arena_copy(struct arena *a, struct span s)
{
    uint8_t *p = arena_alloc(a, s.len);
    if (s.len)
        memcpy(p, s.data, s.len);
    return span_of(p, s.len);
}

char *arena_text(struct arena *a, struct span s)
{
    char *p = arena_alloc(a, s.len + 1);
    if (s.len)
        memcpy(p, s.data, s.len);
    p[s.len] = 0;
    return p;
}

/* Turns the buffer's memory into a full block. A copy would need as many new pages again, and page
 * faults cost more than moving the bytes behind the block's header. */
static struct span adopt(struct arena *a, struct buf *b)
{
    size_t len = b->len, size = (len + ALIGN - 1) & ~(size_t)(ALIGN - 1);
    struct arena_block *block = mem_resize(a->alloc, b->data, b->cap, sizeof(*block) + size);
    memmove(block->data, block, len);
    block->next = a->block;
    block->size = a->size = a->used = size;
    a->block = block;
    buf_open(b, b->alloc);
    return span_of(block->data, len);
}

struct span arena_take(struct arena *a, struct buf *b)
{
    if (b->len > BLOCK_MAX && b->alloc == a->alloc && !a->alloc->wipes)
        return adopt(a, b);
    struct span copy = arena_copy(a, buf_all(b));
    buf_close(b);
    return copy;
}

char *arena_take_text(struct arena *a, struct buf *b)
{
    char *copy = arena_text(a, buf_all(b));
    buf_close(b);
    return copy;
}
