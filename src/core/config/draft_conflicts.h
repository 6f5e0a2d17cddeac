/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* The first and last key of the flag definitions that publishing the draft replaces for some
     * environment; empty if there are none. Publishing checks this key range, to detect that one of
     * those flags is switched off concurrently. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
