/* shared: handles the keys, users and roles that regions share, while a command is applied. */
#pragma once
#include "core/machine/command.h"
#include "core/region/state.h"

/* creates the replication state if there is none */
void machine_open_region_replication_state(struct machine *m);
/* Prepares the state for the first region command. */
void machine_prepare_regions(struct machine *m);
/* Turns on the cross-region replication features that the current cluster version supports. It is
 * called before each command, and also after loading a checkpoint. A checkpoint does not store
 * which features are on, and the leader may need them before it applies its next command. */
void machine_enable_region_features(struct machine *m);
/* Checks a request against the rules for keys that are replicated between regions. Call it at the
 * start of each command if the machine has a replication state. `err` is the result of the earlier
 * checks. Operations on CRDT keys in the request are replaced by their results. */
enum err machine_check_shared_keys(struct machine *m, struct request *r, enum err err,
                                   struct arena *arena, uint32_t *group) MUST_CHECK;
/* Writes the replication records of a successful command, if
 * machine_check_shared_keys returned a replication group for it. */
void machine_replicate_changes_to_regions(struct machine *m, const struct command *c,
                                          const struct kv_change *changes, size_t n,
                                          struct arena *arena);
