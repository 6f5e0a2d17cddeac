/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct rollout;

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* A key range that covers the flag definitions which the draft replaces, such as a parent's
     * flag that the draft overrides. Empty if there are none. Publishing fails if a key in the
     * range changes, so that the draft cannot undo a concurrent switch-off of one of these
     * flags. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
/* Sets d->rollout if the stored state is "rolling". If a direct write has ended that rollout, also
 * marks `d` as failed, as the leader is about to do in the store. */
void draft_load_rollout(const struct kv *kv, struct draft *d, struct arena *arena);
/* True if the draft `d` must be updated with the result of its ended rollout `r`. The update may no
 * longer apply: when a direct write ends a rollout, the result is recorded only later, and users
 * may have changed the draft by then. */
bool draft_needs_state_update_after_rollout_end(const struct kv *kv, const struct draft *d,
                                                const struct rollout *r, bool done,
                                                struct arena *arena);
