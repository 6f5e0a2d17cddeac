/* Tests that the slab and block allocators preserve contents and alignment, and return free pages
 * to the system. */
#include "io/slab/slab.h"
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include "base/check.h"
#include "base/prng.h"
#include "base/test.h"

enum { OBJECTS = 4000 };

TEST(slab_objects_keep_their_bytes_and_pages_go_back)
{
    static uint8_t *objects[OBJECTS];
    static size_t sizes[OBJECTS];
    struct prng prng = { 1 };
    struct slabs s;
    unsigned char resident;
    slabs_open(&s);
    for (int step = 0; step < 20 * OBJECTS; step++) {
        size_t i = prng_below(&prng, OBJECTS);
        size_t size =
            step % 2 ? SLAB_OBJECT_MAX - 9 + prng_below(&prng, 12) : prng_below(&prng, 99);
        size_t kept = size < sizes[i] ? size : sizes[i];
        uint8_t *p = objects[i] = mem_resize(&s.alloc, objects[i], sizes[i], size);
        EXPECT(!kept || (p[0] == (uint8_t)i && memcmp(p, p + 1, kept - 1) == 0));
        EXPECT((uintptr_t)p % (size % 16 ? 8 : 16) == 0);
        if ((sizes[i] = size) > 0)
            memset(p, (uint8_t)i, size);
    }
    for (size_t i = 0; i < OBJECTS; i++)
        objects[i] = mem_resize(&s.alloc, objects[i], sizes[i], SLAB_OBJECT_MAX);
    for (size_t i = 0; i < OBJECTS; i++)
        mem_free(&s.alloc, objects[i], SLAB_OBJECT_MAX);
    EXPECT(s.alloc.used == 0 && slabs_release_free_pages(&s, 1) &&
           !slabs_release_free_pages(&s, SIZE_MAX));
    EXPECT(mincore(s.released.items[s.released.n - 1], 1, &resident) == 0 && !(resident & 1));
    slabs_close(&s);
}

static bool is_resident(const uint8_t *p)
{
    unsigned char resident;
    CHECK(mincore((void *)((uintptr_t)p & ~(uintptr_t)(sysconf(_SC_PAGESIZE) - 1)), 1, &resident) ==
          0);
    return resident & 1;
}

TEST(slab_blocks_keep_their_bytes_join_and_give_pages_back)
{
    enum { BLOCKS = 300, LARGE = 512 << 10 };
    static uint8_t *objects[BLOCKS];
    static size_t sizes[BLOCKS];
    struct prng prng = { 2 };
    struct slabs s;
    slabs_open(&s);
    for (int step = 0; step < 20 * BLOCKS; step++) {
        size_t i = prng_below(&prng, BLOCKS);
        size_t size = step % 500 ? SLAB_OBJECT_MAX + prng_below(&prng, step % 9 ? 9000 : 90000)
                                 : BLOCK_OBJECT_MAX + (size_t)(step % 1000 / 500);
        size_t kept = size < sizes[i] ? size : sizes[i];
        uint8_t *p = objects[i] = mem_resize(&s.alloc, objects[i], sizes[i], size);
        EXPECT(!kept || (p[0] == (uint8_t)(i | 1) && memcmp(p, p + 1, kept - 1) == 0));
        EXPECT((uintptr_t)p % 16 == 0);
        memset(p, (uint8_t)(i | 1), sizes[i] = size);
        if (step % 100 == 0)
            slabs_release_free_pages(&s, 8);
    }
    for (size_t i = 0; i < BLOCKS; i++)
        mem_free(&s.alloc, objects[i], sizes[i]);
    size_t areas = s.blocks.areas.n; /* each area is a single free block again */
    EXPECT(s.alloc.used == 0 && areas <= 4);
    for (size_t i = 0; i < 7 * areas; i++)
        memset(objects[i] = mem_alloc(&s.alloc, LARGE), 1, LARGE);
    EXPECT(s.blocks.areas.n == areas);
    mem_free(&s.alloc, objects[1], LARGE);
    mem_free(&s.alloc, objects[3], LARGE);
    EXPECT(slabs_release_free_pages(&s, 1) && !slabs_release_free_pages(&s, SIZE_MAX));
    EXPECT(!is_resident(objects[1] + LARGE / 2) && !is_resident(objects[3] + LARGE / 2));
    EXPECT(objects[2][0] == 1 && objects[2][LARGE - 1] == 1);
    slabs_close(&s);
}

static size_t resident_slabs(const struct slabs *s)
{
    size_t count = 0;
    unsigned char resident;
    for (size_t i = 0; i < s->empty.n + s->released.n; i++) {
        void *b = i < s->empty.n ? s->empty.items[i] : s->released.items[i - s->empty.n];
        CHECK(mincore(b, 1, &resident) == 0);
        count += resident & 1;
    }
    return count;
}

TEST(slab_pages_that_were_made_ahead_are_used_or_go_back)
{
    enum { SIZE = 2000, COUNT = (100 << 20) / SIZE };
    static uint32_t *objects[COUNT];
    struct alloc heap;
    struct slabs s;
    alloc_heap(&heap);
    struct loop *loop = loop_open(&heap);
    slabs_open(&s);
    slabs_start_prefaulting(&s, loop);
    for (uint32_t i = 0; i < COUNT; i++)
        *(objects[i] = mem_alloc(&s.alloc, SIZE)) = i;
    EXPECT(s.ahead.thread != NULL);
    slabs_stop_prefaulting(&s);
    EXPECT(s.mappings.n == 5 && !slabs_release_free_pages(&s, SIZE_MAX) &&
           resident_slabs(&s) <= SLAB_SPARE);
    for (uint32_t i = 0; i < COUNT; i++) {
        EXPECT(*objects[i] == i);
        mem_free(&s.alloc, objects[i], SIZE);
    }
    slabs_close(&s);
    loop_close(loop);
}
