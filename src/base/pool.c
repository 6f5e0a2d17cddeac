#include "base/pool.h"
#include <string.h>
#include "base/check.h"
#include "base/poison.h"

enum { STEP = 16, FINE_MAX = 512, FINE_CLASSES = FINE_MAX / STEP, COARSE_STEPS = 4 };

struct pool_block {
    struct pool_block *next;
};

/* The class of a size, and how large its blocks are. */
static inline size_t class_of(size_t size, size_t *block)
{
    if (size <= FINE_MAX) {
        *block = (size + STEP - 1) / STEP * STEP;
        return *block / STEP - 1;
    }
    /* Each doubling above FINE_MAX has COARSE_STEPS classes of equal width. */
    size_t doublings = (size_t)(63 - __builtin_clzll((size - 1) / FINE_MAX));
    size_t steps = ((size - 1) >> doublings) / (FINE_MAX / COARSE_STEPS);
    *block = ((steps + 1) * (FINE_MAX / COARSE_STEPS)) << doublings;
    return FINE_CLASSES + doublings * COARSE_STEPS + steps - COARSE_STEPS;
}

static inline void *take(struct pool *p, size_t size)
{
    size_t block_size, class = class_of(size, &block_size);
    struct pool_block *b = p->classes[class].first;
    if (!b)
        return mem_alloc(p->below, block_size);
    UNPOISON(b, block_size);
    p->classes[class].first = b->next;
    __builtin_prefetch(b->next, 1); /* The next allocation of this size reads that block. */
    p->classes[class].kept_bytes -= block_size;
    p->kept_bytes -= block_size;
    return b;
}

static inline void give(struct pool *p, void *ptr, size_t size)
{
    size_t block_size, class = class_of(size, &block_size);
    struct pool_block *b = ptr;
    if (p->classes[class].kept_bytes + block_size > POOL_CLASS_BYTES) {
        p->overflows++;
        mem_free(p->below, ptr, block_size);
        return;
    }
    b->next = p->classes[class].first;
    p->classes[class].first = b;
    p->classes[class].kept_bytes += block_size;
    p->kept_bytes += block_size;
    POISON(b, block_size);
}

/* Not inlined, so that the common cases in resize need not save registers. */
__attribute__((noinline)) static void *resize_any(struct pool *p, void *ptr, size_t size_old,
                                                  size_t size_new)
{
    if (size_old > POOL_BLOCK_MAX && (size_new > POOL_BLOCK_MAX || !size_new))
        return mem_resize(p->below, ptr, size_old, size_new);
    void *out = !size_new                 ? NULL
                : size_new > POOL_BLOCK_MAX ? mem_alloc(p->below, size_new)
                                            : take(p, size_new);
    if (!ptr)
        return out;
    if (out)
        memcpy(out, ptr, size_old < size_new ? size_old : size_new);
    if (size_old <= POOL_BLOCK_MAX && p->below->wipes)
        mem_wipe(ptr, size_old);
    if (size_old > POOL_BLOCK_MAX)
        mem_free(p->below, ptr, size_old);
    else
        give(p, ptr, size_old);
    return out;
}

static void *resize(struct alloc *self, void *ptr, size_t size_old, size_t size_new)
{
    struct pool *p = (struct pool *)(void *)self;
    CHECK(self->used >= size_old);
    self->used += size_new - size_old;
    if (!ptr && size_new && size_new <= POOL_BLOCK_MAX)
        return take(p, size_new);
    if (!ptr || size_new || size_old > POOL_BLOCK_MAX || p->below->wipes)
        return resize_any(p, ptr, size_old, size_new);
    give(p, ptr, size_old);
    return NULL;
}

void pool_open(struct pool *p, struct alloc *below)
{
    *p = (struct pool){ .alloc = { .resize = resize }, .below = below };
}

static void keep_at_most(struct pool *p, size_t bytes)
{
    for (size_t size = 1, block; size <= POOL_BLOCK_MAX; size = block + 1) {
        size_t class = class_of(size, &block);
        while (p->classes[class].kept_bytes > bytes)
            mem_free(p->below, take(p, block), block);
    }
}

void pool_trim(struct pool *p)
{
    keep_at_most(p, POOL_IDLE_BYTES);
}

void pool_close(struct pool *p)
{
    CHECK(p->alloc.used == 0);
    keep_at_most(p, 0);
}
