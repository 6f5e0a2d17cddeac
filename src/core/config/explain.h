/* explain: placeholder values for `confman auth can-i`, which must check a write without knowing
 * the value to be written. It does no I/O. */
#pragma once
#include "core/config/config.h"

/* Builds a dummy value for an environment's shared flag rules, to test whether guards would allow a
 * direct write of those rules. The value defines every rule that some flag refers to, and so is the
 * worst case: if a guard could refuse any write of the rules, it refuses this one. `links` may be
 * NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
