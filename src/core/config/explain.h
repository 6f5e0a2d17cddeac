/* explain: placeholder values for `confman auth can-i`, which must check a write without knowing
 * the value to be written. It does no I/O. */
#pragma once
#include "core/config/config.h"

/* Builds a dummy value for an environment's shared flag rules, to test whether guards would allow
 * writing them directly. It defines every rule that some flag refers to. That is the worst case: a
 * guard that could refuse any such write also refuses this value. `links` may be NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
