/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct rollout;

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* A draft can take a flag definition out of use, for example by overriding a parent
     * environment's flag. This key range covers all such definitions, and is empty if there are
     * none. Publishing requires the range to be unchanged, so that it fails if someone switches one
     * of those flags off meanwhile. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
/* Sets d->rollout if the stored state is "rolling". If a direct write has ended that rollout, also
 * marks `d` as failed, as the leader is about to do in the store. */
void draft_load_rollout(const struct kv *kv, struct draft *d, struct arena *arena);
/* True if the result of the ended rollout `r` must be recorded in the state of its draft `d`. It
 * can be false because a direct write ends a rollout before the end is recorded, and users can
 * change the draft in between. */
bool draft_needs_state_update_after_rollout_end(const struct kv *kv, const struct draft *d,
                                                const struct rollout *r, bool done,
                                                struct arena *arena);
