/* wrong_rules: the flags whose rules `confman flag fix` would correct. */
#pragma once
#include "core/kv/kv.h"
#include "node/doctor/rules.h"

/* Returns `list` with the findings about such flags in front. */
struct doctor_finding *doctor_add_wrong_rules(const struct kv *kv,
                                              bool (*may_read)(void *context, struct span key),
                                              void *context, struct doctor_finding *list,
                                              struct arena *arena);
