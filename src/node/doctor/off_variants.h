/* off_variants: the flags that do not serve an off variant when they are off. */
#pragma once
#include "core/kv/kv.h"
#include "node/doctor/rules.h"

enum {
    DOCTOR_FLAGS_NAMED_MAX = 20,
    DOCTOR_FLAG_BYTES_MAX = 1 << 20, /* parsed for one report, which holds up the event loop */
};

/* Returns a list of findings, which name only the flags that the caller may read. */
struct doctor_finding *doctor_check_off_variants(const struct kv *kv,
                                                 bool (*may_read)(void *context, struct span key),
                                                 void *context, struct arena *arena);
