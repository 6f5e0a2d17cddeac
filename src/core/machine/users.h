/* users: what the deletion of a user ends, so that a later user of that name does not get it. */
#pragma once
#include "core/machine/machine.h"

/* Call it in the store's transaction of the command that deletes the user. */
void machine_end_user(struct machine *m, struct span user, int64_t now_ms, struct arena *arena);
