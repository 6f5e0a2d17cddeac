/* explain: placeholder values for `confman auth can-i`, which must check a write without knowing
 * the value to be written. It does no I/O. */
#pragma once
#include "core/config/config.h"

/* Builds a placeholder value for an environment's shared flag rules. It defines every rule that
 * some flag refers to, which is the worst case for guards: a guard that could refuse some raw write
 * of the shared rules also refuses this value. `references` may be NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
