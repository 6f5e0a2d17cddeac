/* secret_refs: the references from configs to secrets. */
#pragma once
#include "core/config/config.h"

/* Returns one error for each config that refers to the secret and would break if it were
 * deleted. */
void links_find_secret_referrers(const struct config_callbacks *world, struct span name_space,
                                 struct span path, struct arena *arena, struct config_errors *out);
