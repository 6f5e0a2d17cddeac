/* off_variants: the flags that do not serve an off variant when they are off. */
#pragma once
#include "core/kv/kv.h"
#include "node/doctor/rules.h"

/* Returns a list of findings, which name only the flags that the caller may read. */
struct doctor_finding *doctor_check_off_variants(const struct kv *kv,
                                                 bool (*may_read)(void *context, struct span key),
                                                 void *context, struct arena *arena);
