/* hash: 64-bit hash of bytes with a seed (xxHash). Never stored, never an order. */
#pragma once
#include <stdint.h>
#include "base/span.h"

/* The seed may be a counter or an earlier hash: no change of it predictably offsets one of `s`. */
uint64_t hash_bytes(struct span s, uint64_t seed);
/* Plain XXH3, for hashes that releases compare. Short inputs with nearby seeds can collide. */
uint64_t hash_bytes_xxh3(struct span s, uint64_t seed);
