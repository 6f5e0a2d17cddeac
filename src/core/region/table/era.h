/* era: keeps version numbers unique when two regions both act as the home of a prefix.
 *
 * That can happen after the home was moved by force, because the old home may still be writing. So
 * after a forced move, each home region takes version numbers from a range of its own. The index of
 * that range is the era. A key's first write in an era jumps to the start of the range, and later
 * writes count up from there. Without a forced move the era is 0, and versions never jump.
 *
 * Even a single home region could reuse version numbers, if it has lost data. It gets a new range
 * by recording a forced move to itself. The time of that move depends on the loss:
 * - If the region accepted writes after a disk rollback, it records the move when it replicates
 *   those writes again.
 * - If it may have lost its last writes, as after a restore, it records the move before its next
 *   write. */
#pragma once
#include <stdint.h>
#include "base/span.h"

struct regions;

/* Returns the index of the range from which the key's home region takes version numbers, as far as
 * this region knows. Each forced failover starts a new range. `r` may be NULL. */
int64_t regions_get_key_version_range_index(const struct regions *r, struct span key);
