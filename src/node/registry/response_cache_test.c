/* Tests which responses the cache keeps when it exceeds its size limit. */
#include "node/registry/response_cache.h"
#include "base/test.h"

/* Looks up a response, and stores one of the given size on a miss. Returns true on a hit. */
static bool is_cached(struct response_cache *all, struct alloc *heap, const char *key, size_t size)
{
    static const uint64_t state[2] = { 1, 1 };
    bool miss;
    struct response_cache_entry *s =
        response_cache_find_or_create_entry(all, heap, span_text(key), state, &miss);
    if (miss)
        buf_room(&s->body, size);
    response_cache_finish_entry(all, s, false);
    return !miss;
}

TEST(response_cache_exempts_only_its_largest_response_from_the_limit)
{
    const size_t limit = RESPONSE_CACHE_BYTES;
    struct response_cache all = { .used = 0 };
    struct alloc heap;
    alloc_heap(&heap);
    EXPECT(!is_cached(&all, &heap, "small", 1) && !is_cached(&all, &heap, "largest", 3 * limit));
    EXPECT(is_cached(&all, &heap, "small", 1) && is_cached(&all, &heap, "largest", 3 * limit));
    EXPECT(!is_cached(&all, &heap, "large", limit + 1));
    EXPECT(is_cached(&all, &heap, "largest", 3 * limit));
    EXPECT(!is_cached(&all, &heap, "large", limit + 1));
    response_cache_clear(&all);
    EXPECT(heap.used == 0);
}
