/* flag_needs: the flags whose environment lacks a segment or prerequisite that they name. */
#pragma once
#include "core/kv/kv.h"
#include "node/doctor/rules.h"

/* Puts the findings in front of the list `next`. They name only flags that the caller may read. */
struct doctor_finding *doctor_check_flag_needs(const struct kv *kv,
                                               bool (*may_read)(void *context, struct span key),
                                               void *context, struct doctor_finding *next,
                                               struct arena *arena);
