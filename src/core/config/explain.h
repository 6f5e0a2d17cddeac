/* explain: stands in for a value that is not known, to explain permissions. Pure. */
#pragma once
#include "core/config/config.h"

/* Returns a value for an environment's shared rules that defines every rule that is referred to.
 * If a guard refuses any raw write of those rules, it refuses this one. links may be NULL. */
struct span links_define_referenced_rules(const struct links *links, struct arena *arena);
