/* kill_switch: decides whether switching off a flag that is already off needs a new version. */
#pragma once
#include "core/kv/kv.h"

/* Valid until the store changes. */
struct kill_switch_check {
    const struct kv *kv;
    struct arena *arena;
    int64_t era; /* index of the current key version range (core/region/era.h) */
    /* The flags that a scheduled draft will enable or delete. NULL until first needed. */
    struct change_set *scheduled;
};

/* True if a request to switch `flag` off must write a new version although the flag is already off.
 * Without that write, one of these earlier requests could still switch the flag on:
 * - A scheduled draft. The new version makes the draft fail with a conflict.
 * - A write in the previous home region that has not arrived here yet. It loses to the new
 *   version. */
bool kill_switch_needs_new_version(struct kill_switch_check *k, const struct kv_version *flag);
