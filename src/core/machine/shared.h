/* shared: what applying a command means for the keys, users and roles that regions share. */
#pragma once
#include "core/machine/command.h"
#include "core/region/state.h"

void shared_open(struct machine *m); /* gives it a region state, unless it has one */
/* Begins each command of a machine that has one. err: what the other checks have found.
 * Operations on typed keys in the request are replaced by their results. */
enum err shared_admit(struct machine *m, struct request *r, enum err err, struct arena *arena,
                      uint32_t *group) MUST_CHECK;
/* Makes the records of a command that was admitted with a group and has succeeded. */
void shared_applied(struct machine *m, const struct command *c, const struct kv_change *changes,
                    size_t n, struct arena *arena);
