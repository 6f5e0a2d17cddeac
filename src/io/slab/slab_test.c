#include "io/slab/slab.h"
#include <string.h>
#include <sys/mman.h>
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
    EXPECT(s.alloc.used == 0 && slabs_release(&s, 1) && !slabs_release(&s, SIZE_MAX));
    EXPECT(mincore(s.released.items[s.released.n - 1], 1, &resident) == 0 && !(resident & 1));
    slabs_close(&s);
}
