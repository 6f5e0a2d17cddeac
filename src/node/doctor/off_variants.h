/* off_variants: the flags that do not serve an off variant when they are off. */
#pragma once
#include "core/kv/kv.h"

/* Each text names flags and their environments, or is NULL. */
struct doctor_switches {
    const char *without_off_variant;
    const char *still_on; /* These say "kill" or "enabled": false, and serve "on". */
    bool incomplete;      /* There are too many flags to look at all. */
};

struct doctor_switches doctor_find_weak_switches(const struct kv *kv,
                                                 bool (*may_read)(void *context, struct span key),
                                                 void *context, struct arena *arena);
