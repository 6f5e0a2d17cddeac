/* era: keeps version numbers unique after a forced move, when two homes may write at once.
 *
 * Once a prefix has been moved by force, its home takes versions from a range that no other home
 * uses. The number of that range is the era. A key's first write in an era jumps into the range,
 * and later writes count on from there. Without a forced move the era is 0, and nothing jumps.
 *
 * A home that wrote after its disk was rolled back has two histories, like two homes. So it marks
 * the prefix as moved by force when it replicates those writes again. A home that may lack its own
 * last writes, as after a restore, marks the prefix before it writes. */
#pragma once
#include <stdint.h>
#include "base/span.h"

struct regions;

/* Returns the era (the range of version numbers) that the key's home region uses, as far as this
 * region knows. r may be NULL. */
int64_t regions_get_key_failover_epoch(const struct regions *r, struct span key);
