/* siphash: 64-bit SipHash-2-4 (Aumasson and Bernstein, 2012) of two concatenated spans. Its results
 * are stable, so they can be stored or sent. The results of base/hash are not. */
#pragma once
#include <stdint.h>
#include "base/span.h"

struct siphash_key {
    uint64_t low, high; /* the 16 bytes of the key, little-endian */
};

uint64_t siphash(struct siphash_key key, struct span first_part, struct span second_part);
