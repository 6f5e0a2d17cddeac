/* kill_switch: decides whether a request to switch a flag off must write a new version of the flag
 * even though the flag is already off. */
#pragma once
#include "core/kv/kv.h"

/* State for calls to kill_switch_must_write. It is valid until the store
 * changes. */
struct kill_switch_check {
    const struct kv *kv;
    struct arena *arena;
    int64_t era; /* index of the current key version range (core/region/table/era.h) */
    /* The flags that a scheduled draft will enable or delete. NULL until first needed. */
    struct change_set *scheduled;
};

/* True if a request to switch `flag` off must write a new version although the flag is already off.
 * The new version stops earlier requests that could still switch the flag on:
 * - A scheduled draft then fails with a conflict.
 * - A write from the previous home region that has not arrived here yet then loses to the new
 *   version. */
bool kill_switch_must_write(struct kill_switch_check *k, const struct kv_version *flag);
