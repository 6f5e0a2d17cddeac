/* explain: placeholder values for `confman auth can-i`, which checks a write without its value.
 * Pure. */
#pragma once
#include "core/config/config.h"

/* Builds a placeholder for an environment's shared flag rules, which defines every rule that a flag
 * refers to. It is the worst case for guards: if one would refuse any raw write of the shared
 * rules, it refuses this value. links may be NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
