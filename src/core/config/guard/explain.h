/* explain: placeholder values for `confman auth can-i`, which must check a write without knowing
 * the value to be written. It does no I/O. */
#pragma once
#include "core/config/config.h"

/* Builds a dummy value for an environment's shared flag rules. It is used to test whether guards
 * would allow a direct write of those rules.
 *
 * The value defines every rule that any flag refers to, so writing it affects all those flags. That
 * is the worst case: a guard that would refuse some write of the rules also refuses this one.
 * `links` may be NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
