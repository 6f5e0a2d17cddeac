/* wrong_rules: the flags whose rules `confman flag fix` would correct. */
#pragma once
#include "core/kv/kv.h"

struct doctor_wrong_rules {
    const char *names; /* of the flags and their environments; NULL if there are none */
    bool incomplete;   /* There are too many flags to look at all. */
};

struct doctor_wrong_rules doctor_find_wrong_rules(const struct kv *kv,
                                                  bool (*may_read)(void *context, struct span key),
                                                  void *context, struct arena *arena);
