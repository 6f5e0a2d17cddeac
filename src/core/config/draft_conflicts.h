/* draft_conflicts: finds the changes of a draft that conflict with writes since its proposal. */
#pragma once
#include "core/config/config.h"

struct draft_conflicts {
    const char **why; /* for each change, the reason for its conflict, or NULL */
    /* The key range of the flag definitions that some environment stops using when the draft is
     * published; empty if there are none. The publishing transaction compares this range, so that
     * it fails if one of those flags is switched off meanwhile. */
    struct span first_replaced, last_replaced;
};

/* Finds the draft's changes that conflict with later writes. `c` must hold those changes, in their
 * original order. */
struct draft_conflicts draft_find_conflicts(const struct change_set *c, const struct draft *d,
                                            const struct kv *kv, struct arena *arena);
