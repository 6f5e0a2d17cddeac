/* Tests of seeded hashes. */
#include "base/hash.h"
#include "base/test.h"

/* Callers detect changes by hashing a value with its revision as the seed. A small change of the
 * value and an increment of the seed must therefore not cancel each other out. */
TEST(hash_of_short_input_differs_at_nearby_seeds)
{
    for (size_t len = 1; len <= 17; len++)
        for (size_t at = 0; at < len; at++)
            for (uint64_t seed = 1; seed < 64; seed++) {
                uint8_t bytes[17] = { 0 };
                uint64_t before = hash_bytes(span_of(bytes, len), seed);
                for (bytes[at] = 1; bytes[at] < 8; bytes[at]++)
                    EXPECT(hash_bytes(span_of(bytes, len), seed + 1) != before);
            }
}

TEST(hash_xxh3_has_the_published_value)
{
    EXPECT(hash_bytes_xxh3(SPAN(""), 0) == 0x2d06800538d394c2u);
}
