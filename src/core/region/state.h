/* state: the functions that core/machine calls, in log order, to update the replication state. */
#pragma once
#include "core/auth/auth.h"
#include "core/kv/kv.h"
#include "core/region/command.h"
#include "core/region/region.h"

/* The prefix of confman's own keys. This prefix's sharing rule also governs the replication of
 * users and roles. */
#define REGION_OWN_RULE SPAN("confman/")

struct region_state *region_state_open(struct alloc *alloc, struct kv *kv, struct auth *auth,
                                       struct regions **table);
void region_state_close(struct region_state *s); /* also closes its table; s may be NULL */
/* Releases the output of the previous command. */
void region_free_last_command_result(struct region_state *s);

/* Enables the behavior added in cluster version MACHINE_LEVEL_RECOVERY. Call before each
 * region_execute_command.
 *
 * Entries that anti-entropy overwrites are saved. Conflicts are kept when the region leaves the
 * federation. A lost transfer of a bounded counter's share becomes a conflict. A repair also
 * compares types and versions. A restored region trusts its own records.
 *
 * REGION_DO_GOSSIP and REGION_DO_ENTRY use `number`. REGION_DO_ORIGIN uses `chain`, and lists the
 * records that may exist on both sides of a fork. */
void region_enable_data_loss_recovery_features(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version MACHINE_LEVEL_REVOCATIONS. Call before each
 * region_execute_command.
 *
 * A conflict with the reason "revoked" names the revoking region, not the home region that enforced
 * the revocation. A region that leaves the federation keeps its service accounts and logouts. */
void region_enable_revocation_features(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version MACHINE_LEVEL_CASCADE. Call before each command
 * that may write shared keys.
 *
 * Deleting a Vault mount or AppRole also deletes the keys that another home region concurrently
 * wrote below it. Deleting a secret's version counts as a revocation. */
void region_enable_cascading_revocation(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version MACHINE_LEVEL_VAULT_MERGE. Call before each command
 * that may write shared keys.
 *
 * Reducing a Vault role's access counts as a revocation (restriction.h). The last text of a revoked
 * Vault policy is kept. No conflicts are stored for the mount table's bookkeeping keys. */
void region_enable_vault_conflict_handling(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version MACHINE_LEVEL_REWINDS. Call before each command
 * that may write shared keys.
 *
 * A home region that wrote after a disk rollback gives those writes new version numbers. A home
 * region that may have lost writes starts a new range of version numbers (era.h). A discarded
 * deletion becomes a conflict if the deleted value may reappear. Tombstones are kept longer while a
 * region is removed (extra.c). This region keeps the chain hashes of its unconfirmed records, and
 * treats a missing hash as a fork (beat.c). */
void region_enable_disk_rollback_handling(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 18, which docs/internals/invariants.md lists. Call before
 * each command that may write shared keys. */
void region_enable_failover_features(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version 20. Version number ranges (era.h) survive every
 * change of a prefix's sharing rule, and a mount's lowered TTLs apply even if the mount has moved.
 * Call before each command that may write shared keys. */
void region_enable_durable_failover_epochs(struct region_state *s, bool enabled);
/* Enables the behavior added in cluster version 21. A stored conflict omits a secret's destroyed
 * versions. No conflicts are stored for the keys that record resolved conflicts (KEYS_RESOLVED).
 * Call before each command that may write shared keys. */
void region_enable_trimming_of_stored_conflicts(struct region_state *s, bool enabled);

/* Enables the handling of wrong clocks that was added in cluster version 22. Call before each
 * region command.
 *
 * A write whose timestamp is corrected (restamp.c) does not overwrite a later write. A secret's
 * version that a revocation has deleted stays deleted regardless of the clock. */
void region_enable_clock_correction(struct region_state *s, bool enabled);

/* From cluster version 22 on, tokens and certificates stay revoked when the record that revoked
 * them is discarded (denylist.c). Call before each region_execute_command. */
void region_enable_durable_denylists(struct region_state *s, bool enabled);

/* Enables the rules of cluster version 23. The copy of a changed prefix survives several restores
 * (reshare.c), and a restamp survives a change of leader. Call before each region command. */
void region_enable_repeated_restore_handling(struct region_state *s, bool enabled);

/* From cluster version 24 on, a restamp is cancelled if the region cannot catch up with the other
 * regions (restamp.c). Call before each region command. */
void region_enable_clock_correction_cancel(struct region_state *s, bool enabled);

/* From cluster version 24 on, a deleted transit key's archived versions are saved as conflicts
 * (keyring.c). Call before each region command. */
void region_enable_saving_deleted_transit_keys(struct region_state *s, bool enabled);

/* Enables the rules of cluster version 25, for a region that returns after a forced move. A transit
 * key is also saved as a conflict if it was deleted meanwhile, or if only its archived versions
 * were trimmed. So are archived versions that a deletion marker hides (keyring.c). A repeated
 * revocation is not mistaken for the earlier one (entry.c). Call before each region command. */
void region_enable_rejoin_after_forced_failover(struct region_state *s, bool enabled);

/* Returns the name of the user that the last command deleted through anti-entropy, or an empty
 * span. The caller cannot find this out from the stored users, because the user may have been
 * recreated since. */
struct span region_last_user_deleted_by_anti_entropy(const struct region_state *s);

struct region_command_result {
    enum err err;    /* on error, nothing has changed */
    uint8_t outcome; /* enum region_outcome, if the command was a record */
    bool began;      /* a store transaction is open, and the caller must end it */
};
struct region_command_result region_execute_command(struct region_state *s,
                                                    const struct region_command *c, int64_t now_ms,
                                                    struct arena *arena);
struct region_change;
/* Validates a REGION_CHANGE_RULE or REGION_CHANGE_UNSHARE without applying it, and returns its
 * error. */
enum err region_validate_prefix_rule_change(struct region_state *s, const struct region_change *c,
                                            struct arena *arena) MUST_CHECK;

/* ---- local writes ---- */

/* Checks whether this region may execute op. Both branches of a transaction are checked, so the
 * result does not depend on its compares. */
void region_check_may_execute_kv_op(const struct region_state *s, const struct kv_op *op,
                                    struct region_verdict *out);

/* Replaces operations on CRDT keys with puts of the merged values, in the transaction branches that
 * will run, and adds the size of the changes to v->ops and v->bytes. Returns an error if an
 * operation is invalid. */
enum err region_rewrite_crdt_put_as_merged_value(struct region_state *s, struct kv_put *put,
                                                 struct region_verdict *v,
                                                 struct arena *arena) MUST_CHECK;
enum err region_rewrite_txn_crdt_ops_as_puts(struct region_state *s, struct kv_txn *txn,
                                             struct region_verdict *v,
                                             struct arena *arena) MUST_CHECK;

struct region_write_info {
    int64_t time_ms;
    struct span author, request;
};
/* Starts a write to the group's shared keys. Call after kv_begin. */
void region_begin_shared_key_write(struct region_state *s, uint32_t group);
/* Call after kv_end. Writes a replication record if any of the changed keys is shared with other
 * regions. */
void region_end_write_and_replicate(struct region_state *s, const struct kv_change *changes,
                                    size_t n, const struct region_write_info *info,
                                    struct arena *arena);
/* Writes a record for the user or role if it differs from its last replicated state. */
void region_replicate_auth_change(struct region_state *s, enum region_space space, struct span name,
                                  const struct region_write_info *info);

/* ---- checkpoint: docs/internals/formats/disk.md ---- */

/* Appends the replication state except tombstones, users and roles. Returns a pinned snapshot, from
 * which region_snapshot_save_non_kv_items_step writes the omitted items in steps. */
struct region_snapshot *region_state_save(struct region_state *s, struct buf *out);
/* Returns true if entries remain. */
bool region_snapshot_save_non_kv_items_step(struct region_snapshot *snapshot, size_t budget_bytes,
                                            struct buf *out);
void region_snapshot_close(struct region_snapshot *snapshot); /* p may be NULL */
/* `s` must be newly opened. */
enum err region_state_load(struct region_state *s, struct span *in) MUST_CHECK;
enum err region_load_entries(struct region_state *s, struct span *in) MUST_CHECK;
