/* kill_switch: decides whether switching off a flag that is already off needs a new version. */
#pragma once
#include "core/kv/kv.h"

/* Valid until the store changes. */
struct kill_switch_check {
    const struct kv *kv;
    struct arena *arena;
    int64_t era; /* see core/region/era.h */
    /* The flags that a scheduled draft will enable or delete. NULL until first needed. */
    struct change_set *scheduled;
};

/* True if an earlier request could still switch the stored flag on, unless it is written again:
 * - A scheduled draft. The new version makes the draft fail with a conflict.
 * - A write in the previous home region that has not arrived. It loses to the new version. */
bool kill_switch_needs_new_version(struct kill_switch_check *k, const struct kv_version *flag);
