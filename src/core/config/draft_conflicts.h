/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct rollout;

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* A key range that covers the flag definitions which the draft replaces, or empty if there are
     * none. An example is a flag of a parent environment that the draft overrides. Publishing fails
     * if a key in the range changes. Otherwise, if someone switched one of these flags off
     * concurrently, the draft could switch it on again. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
/* Sets d->rollout if the stored state is "rolling". If a direct write has ended that rollout, also
 * marks `d` as failed, as the leader is about to do in the store. */
void draft_load_rollout(const struct kv *kv, struct draft *d, struct arena *arena);
/* True if the result of the ended rollout `r` must still be recorded in the draft `d`.
 *
 * When a direct write ends a rollout, the result is recorded only later. Users may have changed the
 * draft in between, so that the result no longer applies to it. */
bool draft_needs_state_update_after_rollout_end(const struct kv *kv, const struct draft *d,
                                                const struct rollout *r, bool done,
                                                struct arena *arena);
