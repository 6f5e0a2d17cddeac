/* outage: what a region's replicated state says about a failover or a restore. */
#pragma once
#include "core/region/region.h"

/* Returns when the prefix last got a new home, or 0 if it never did. */
int64_t region_home_moved_ms(const struct regions *r, struct span prefix);
/* True if the home of one of the group's prefixes was moved by force, and the writer `writer_id` is
 * not known to have that move. `reported` is the version vector of its last heartbeat, or NULL. */
bool region_lacks_forced_move(const struct region_state *s, uint32_t group, uint64_t writer_id,
                              const struct version_vector *reported);
/* True if another region is the home of confman/, and this one has finished catching up. After a
 * restore it cannot finish unless every other region, and so the home, has answered. */
bool region_follows_other_home(const struct region_state *s);

/* Builds the record that keeps the present value of `key` as a conflict with the reason "replaced".
 * Returns its key, which is the same for each write of `key`. */
struct span region_conflict_of_present_value(const struct region_state *s, struct span key,
                                             int64_t now_ms, struct arena *arena,
                                             struct span *record);
