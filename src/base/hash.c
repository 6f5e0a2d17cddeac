#include "base/hash.h"
#include "base/prng.h"
#define XXH_INLINE_ALL
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wcast-qual"
#pragma GCC diagnostic ignored "-Wconversion"
#include <xxhash.h>
#pragma GCC diagnostic pop

enum { SHORT_BYTES_MAX = 16 };

uint64_t hash_bytes_xxh3(struct span s, uint64_t seed)
{
    return XXH3_64bits_withSeed(s.data, s.len, seed);
}

/* XXH3 XORs a short input with the seed before it mixes either. Unless the seed is mixed first,
 * "0.1" with one seed and "0.2" with a nearby one often have the same hash. */
uint64_t hash_bytes(struct span s, uint64_t seed)
{
    if (seed && s.len <= SHORT_BYTES_MAX)
        seed = prng_next(&(struct prng){ seed });
    return hash_bytes_xxh3(s, seed);
}
