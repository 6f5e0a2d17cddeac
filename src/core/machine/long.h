/* long: applies commands that delete many keys in steps, so that they do not block other work.
 *
 * The first steps compute the command's effect on quotas, and the next ones write its changes. The
 * new revision, digest and applied index then become visible atomically. Further steps detach the
 * deleted keys from their leases, before the next command starts. Until they finish, use
 * machine_key_still_has_lease to check whether a key is attached.
 *
 * The result equals that of machine_apply byte for byte. So members may use different step sizes,
 * or apply the command all at once. */
#pragma once
#include "core/machine/command.h"

/* Begins applying a validated command in steps if it deletes many keys. Returns false if it does
 * not. */
bool machine_bulk_delete_begin(struct machine *m, uint64_t index, uint64_t term,
                               struct span command, const struct request *r);
/* Frees the state of a command that is being applied in steps. It can be called at any time. But if
 * the command is unfinished, the store can no longer be used, and must be closed. */
void machine_free_bulk_delete_state(struct machine *m);

/* True if the key is really attached to the lease. The lease table can still list a key that was
 * deleted or moved, until its cleanup steps have run. */
bool machine_key_still_has_lease(const struct machine *m, int64_t lease, struct span key);

/* ---- defined in apply.c ---- */

/* Attaches the key of a committed change to its new lease, or detaches it from its old lease. */
void apply_update_key_lease(struct machine *m, const struct request *r, const struct kv_change *c);
int64_t version_size_bytes(const struct kv_version *v); /* key plus value bytes; 0 for NULL */
/* Remembers the ID of a command that took effect, so that a retry is refused. */
void apply_add_receipt(struct machine *m, const struct command *c, const struct reply *reply,
                       size_t n_changes);
/* Marks the command at `index` as applied. */
void apply_finish_command(struct machine *m, uint64_t index, uint64_t term, struct span command,
                          struct reply *reply);
