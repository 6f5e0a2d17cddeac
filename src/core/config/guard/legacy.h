/* legacy: the environments and guards that come from release 0.1 or 0.2.
 *
 * Spring clients of such an environment are served as in those releases: they get only what the
 * environment inherits, in one property source for each application. The upgrade stores the names
 * in one key, which regions replicate and which no change of configs or parents affects. */
#pragma once
#include "core/keys/keys.h"
#include "core/machine/machine.h"

/* The value is the names, separated by white space. */
#define LEGACY_ENVIRONMENTS_KEY keys_prefix(KEYS_LEGACY_ENVIRONMENTS)

/* Appends the value of that key: each environment with a legacy config, record or guard. */
void legacy_list_environments(const struct machine *machine, struct arena *arena, struct buf *out);
/* `machine` may be NULL, and then no environment is legacy. */
bool legacy_has_environment(const struct machine *machine, struct span name, struct arena *arena);
