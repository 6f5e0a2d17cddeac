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

/* Each region_enable_* function turns on rules that a cluster version added. The rules must stay
 * off below that version, because members on older releases have to compute the same state.
 *
 * This function enables the rules of cluster version 12 (MACHINE_LEVEL_RECOVERY), for recovery from
 * data loss. Call it before each region_execute_command.
 *
 * - An entry that anti-entropy overwrites is saved, so that it can be restored (hidden.c).
 * - A region that leaves the federation keeps its conflicts, because it may have the only copy.
 * - If a transfer of a bounded counter's share is discarded, it is stored as a conflict.
 * - A repair also compares the types and version numbers of values.
 * - A region that was restored from a backup is not suspected of a disk rollback, so it keeps its
 *   own records (origin.c).
 * - REGION_DO_GOSSIP and REGION_DO_ENTRY use their field `number`. REGION_DO_ORIGIN uses `chain`,
 *   and lists the records that may exist on both sides of a fork. */
void region_enable_data_loss_recovery_features(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 13 (MACHINE_LEVEL_REVOCATIONS). Call it before each
 * region_execute_command.
 *
 * - A conflict with the reason "revoked" names the region that made the revocation, instead of the
 *   home region that enforced it.
 * - A region that leaves the federation keeps its service accounts and its records of logouts.
 *   Otherwise a disabled account or a logged-out token would work again. */
void region_enable_revocation_features(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 15 (MACHINE_LEVEL_CASCADE). Call it before each command that
 * may write shared keys.
 *
 * - Deleting a Vault mount or AppRole also deletes the keys that a second home region wrote below
 *   it at the same time (parent.h).
 * - Deleting a version of a secret counts as a revocation, so it wins against concurrent writes. */
void region_enable_cascading_revocation(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 16 (MACHINE_LEVEL_VAULT_MERGE). Call it before each command
 * that may write shared keys.
 *
 * - Reducing the access that a Vault role gives counts as a revocation, so it wins against
 *   concurrent writes (restriction.h).
 * - The last text of a deleted Vault policy is kept, so that it still restricts the tokens that
 *   have the policy.
 * - No conflicts are stored for the internal keys of the mount table. */
void region_enable_vault_conflict_handling(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 17 (MACHINE_LEVEL_REWINDS), which limit the damage of a disk
 * rollback or a split brain. Call it before each command that may write shared keys.
 *
 * - A home region avoids reusing a key's version numbers (era.h). It renumbers the writes that it
 *   made after a disk rollback, and starts a new range of numbers if it may have lost writes.
 * - A discarded deletion is stored as a conflict if the deleted value may reappear.
 * - Tombstones are kept longer while a region is removed, in case that region returns (extra.c).
 * - To detect a rollback of its own disk, this region keeps the chain hashes of its records until
 *   all regions have confirmed them. If a needed hash is missing, it assumes a fork (beat.c). */
void region_enable_disk_rollback_handling(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 18. Call it before each command that may write shared keys.
 * These are the main rules; docs/internals/invariants.md has the guarantees that depend on them.
 *
 * - Tightening a Vault policy, a mount's TTLs or a transit key's settings counts as a revocation,
 *   so it wins against concurrent writes (restriction.h).
 * - If versions of a transit key are destroyed during a possible split brain, the old key is saved
 *   as a conflict (keyring.c).
 * - A local key whose prefix became shared in this region's absence is deleted and saved as a
 *   conflict (reshare.c). */
void region_enable_failover_features(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 20. Call it before each command that may write shared keys.
 *
 * - A home region's range of version numbers (era.h) survives every change of the prefix's sharing
 *   rule, so that no number is used twice.
 * - A lowered TTL of a Vault mount applies even if a second home region has moved the mount to
 *   another path (mount_marker.h). */
void region_enable_key_version_reuse_prevention(struct region_state *s, bool enabled);
/* Enables the rules of cluster version 21. Call it before each command that may write shared keys.
 *
 * - When a secret is stored as a conflict, the data of its destroyed versions is erased.
 * - No conflicts are stored for the keys that mark a conflict as resolved (KEYS_RESOLVED). */
void region_enable_secret_erasure_in_conflicts(struct region_state *s, bool enabled);

/* Enables the rules of cluster version 22 for wrong clocks. Call it before each region command.
 *
 * - A write that was made while this region's clock was ahead gets a corrected timestamp
 *   (restamp.c), so that it does not overwrite a later write of another region.
 * - If a revocation deletes a version of a secret, the version counts as deleted even on a member
 *   whose clock is behind. */
void region_enable_clock_correction(struct region_state *s, bool enabled);

/* From cluster version 22 on, tokens and certificates stay revoked when the record that revoked
 * them is discarded (denylist.c). Call before each region_execute_command. */
void region_enable_revocation_surviving_log_discard(struct region_state *s, bool enabled);

/* Enables the rules of cluster version 23. Call it before each region command.
 *
 * - After a prefix's sharing rule changes, one region replicates the prefix's keys again
 *   (reshare.c). If that region and its fallback are both restored from backups, a third region
 *   that has the keys can take over.
 * - The progress of a timestamp correction (restamp.c) is kept in the replicated state, so that a
 *   new leader can continue it. */
void region_enable_recovery_from_multiple_restores(struct region_state *s, bool enabled);

/* Enables a rule of cluster version 24; call this before each region command. A region whose clock
 * was ahead gives its writes corrected timestamps (restamp.c). A corrected write could override
 * another region's write that has not arrived yet. With this rule, the region therefore cancels the
 * correction if it cannot first catch up with the other regions. */
void region_make_clock_correction_cancelable(struct region_state *s, bool enabled);

/* Enables a rule of cluster version 24; call this before each region command. In a split brain, two
 * regions may both act as the home region. With this rule, archived versions that are removed by
 * deleting a transit key during a split brain are saved as conflicts (keyring.c), because the other
 * region may have encrypted data with them. */
void region_enable_saving_deleted_transit_keys(struct region_state *s, bool enabled);

/* Enables the rules of cluster version 25. Call it before each region command. The rules matter
 * when a home was moved by force and the old home region returns, because both regions may have
 * acted as the home.
 *
 * Either region may have encrypted data with versions of a transit key that the other has
 * destroyed. To keep that data recoverable, keyring.c stores such versions as a conflict in three
 * more cases:
 *
 * - A write of the key loses a conflict, and a deletion marker lists some of its versions.
 * - A trim raises the key's min_available_version, even if it destroys only archived versions.
 * - A deletion marker lists versions that are in the key archive, which makes them unusable.
 *
 * Also, a region that revokes the same access twice writes the same revocation marker twice. The
 * later marker now always wins, so that the second revocation is not lost (entry.c). */
void region_enable_rejoin_after_forced_failover(struct region_state *s, bool enabled);
/* Enables the tiebreak for two regions that became the home of a prefix concurrently. The region
 * that remains the home records one more takeover, so that its further writes win over those of the
 * other region. */
void region_enable_home_region_tiebreak(struct region_state *s, bool enabled);
/* Enables a rule for anti-entropy: an old deletion from the source region's history of a key does
 * not replace our tombstone for that key. Without the rule, our deletion could lose to the source's
 * value without being saved as a conflict. */
void region_enable_keeping_tombstones_in_anti_entropy(struct region_state *s, bool enabled);
/* Enables a rule for a home region that pauses its writes to correct timestamps from a wrong clock
 * (restamp.c). During the pause it cannot remove access that has been revoked. If the correction
 * completes, the anti-entropy run that follows removes that access. With this rule, the region also
 * removes it if the correction is canceled. */
void region_enable_revoke_on_clock_correction_cancel(struct region_state *s, bool enabled);
/* Enables a rule for conflicts during anti-entropy. A received entry can lose to an entry that was
 * copied by an anti-entropy run that has not finished, and the winner may yet be discarded. With
 * this rule the loser is saved, so that it can be restored in that case (hidden.c). */
void region_enable_saving_anti_entropy_losing_writes(struct region_state *s, bool enabled);
/* Enables the rule that, after a prefix's list of regions changes, a put of a CRDT key is refused
 * until the anti-entropy run that copies the prefix has finished. */
void region_enable_rejecting_crdt_puts_during_resync(struct region_state *s, bool enabled);
/* Enables a rule for two competing moves of a prefix's home region. The losing move is remembered
 * until all regions have the winning one. If the replication record of the winning move is
 * discarded, the losing move takes effect again (table_home.c). */
void region_enable_keeping_superseded_home_moves(struct region_state *s, bool enabled);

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
void region_check_kv_op_is_allowed_in_local_region(const struct region_state *s,
                                                   const struct kv_op *op,
                                                   struct region_verdict *out);

/* These two functions turn an operation on a CRDT key, such as {"add": 1}, into a put of the
 * resulting merged value. In a transaction, only the branches that will run are changed. The number
 * and size of the changes are added to v->ops and v->bytes. Both return an error if an operation is
 * invalid. */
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
void region_begin_write_to_replicated_keys(struct region_state *s, uint32_t group);
/* Call after kv_end. Writes a replication record if any of the changed keys is shared with other
 * regions. */
void region_replicate_changes_after_local_write(struct region_state *s,
                                                const struct kv_change *changes, size_t n,
                                                const struct region_write_info *info,
                                                struct arena *arena);
/* Writes a record for the user or role if it differs from its last replicated state. */
void region_replicate_auth_change(struct region_state *s, enum region_space space, struct span name,
                                  const struct region_write_info *info);

/* ---- checkpoint: docs/internals/formats/disk.md ---- */

/* Appends the replication state to a checkpoint, except for tombstones, users and roles. Returns a
 * pinned snapshot; pass it to region_snapshot_save_non_kv_items_step to write those in steps. */
struct region_snapshot *region_state_save(struct region_state *s, struct buf *out);
/* Appends the next items that region_state_save omitted, until about `budget_bytes` are written.
 * Returns true if it must be called again. */
bool region_snapshot_save_non_kv_items_step(struct region_snapshot *snapshot, size_t budget_bytes,
                                            struct buf *out);
void region_snapshot_close(struct region_snapshot *snapshot); /* `snapshot` may be NULL */
/* Loads the replication state that region_state_save wrote. `s` must be newly opened. */
enum err region_state_load(struct region_state *s, struct span *in) MUST_CHECK;
enum err region_load_non_kv_items(struct region_state *s, struct span *in) MUST_CHECK;
