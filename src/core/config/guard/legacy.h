/* legacy: finds the environments of releases 0.1 and 0.2, until the migration has given them the
 * field spring_old_precedence. Release 0.4 listed them in a key, which its users could edit. */
#pragma once
#include "core/machine/machine.h"

/* Appends their names, separated by white space. Without that key, they are the environments with a
 * config, record or guard of those releases. */
void legacy_list_environments(const struct machine *machine, struct arena *arena, struct buf *out);
/* True for such an environment before the migration. `machine` may be NULL. */
bool legacy_awaits_migration(const struct machine *machine, struct span name, struct arena *arena);
