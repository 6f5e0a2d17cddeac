/* outage: what a region's replicated state says about a failover or a restore. */
#pragma once
#include "core/region/region.h"

/* Returns when the prefix last got a new home, or 0 if it never did. */
int64_t region_home_moved_ms(const struct regions *r, struct span prefix);
/* Returns the timestamp of the newest forced move of a home that the region is not known to have in
 * the group, or 0. `reported` is the version vector of its last heartbeat, or NULL. */
uint64_t region_unconfirmed_forced_move(const struct region_state *s, uint32_t group,
                                        uint64_t writer_id, const struct version_vector *reported);
/* True until this region has the keys of confman/ that existed before it joined. */
bool region_is_joining(const struct region_state *s);

/* Each region replicates two notes (from cluster version 33 on):
 * - the timestamp of the newest forced move that it has, so that it never passes for lost;
 * - as a home that withholds no password, the writer ids of all regions. A restored region has a
 *   new id, so a note with that id stems from no backup. */
#define REGION_NOTE_MOVE "move"
#define REGION_NOTE_PASSWORDS "passwords"
struct span region_note_key(struct span region, const char *note, struct arena *arena);
/* True if this region has caught up with another, the home, whose note has its writer id. */
bool region_has_passwords_of_live_home(const struct region_state *s, struct arena *arena);

/* Builds the record that keeps the present value of `key` as a conflict with the reason "replaced".
 * Returns its key, which is the same for each write of `key`. */
struct span region_conflict_of_present_value(const struct region_state *s, struct span key,
                                             int64_t now_ms, struct arena *arena,
                                             struct span *record);
