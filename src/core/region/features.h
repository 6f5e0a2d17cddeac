/* features: the replication rules that depend on the cluster version. */
#pragma once
#include <stdbool.h>

/* Each field turns on rules that a cluster version added. The rules must stay off below that
 * version, because members on older releases have to compute the same state. */
struct region_features {
    /* Enables the rules of cluster version 12 (MACHINE_LEVEL_RECOVERY), for recovery from data
     * loss.
     *
     * - An entry that anti-entropy overwrites is saved, so that it can be restored (hidden.c).
     * - A region that leaves the federation keeps its conflicts, because it may have the only
     *   copy.
     * - If a transfer of a bounded counter's share is discarded, it is stored as a conflict.
     * - A repair also compares the types and version numbers of values.
     * - A region that was restored from a backup is not suspected of a disk rollback, so it
     *   keeps its own records (origin.c).
     * - REGION_DO_GOSSIP and REGION_DO_ENTRY use their field `number`. REGION_DO_ORIGIN uses
     *   `chain`, and lists the records that may exist on both sides of a fork. */
    bool data_loss_recovery;
    /* Enables the rules of cluster version 13 (MACHINE_LEVEL_REVOCATIONS).
     *
     * - A conflict with the reason "revoked" names the region that made the revocation, instead
     *   of the home region that enforced it.
     * - A region that leaves the federation keeps its service accounts and its records of
     *   logouts. Otherwise a disabled account or a logged-out token would work again. */
    bool revocations;
    /* Enables the rules of cluster version 15 (MACHINE_LEVEL_CASCADE).
     *
     * - Deleting a Vault mount or AppRole also deletes the keys that a second home region wrote
     *   below it at the same time (parent.h).
     * - Deleting a version of a secret counts as a revocation, so it wins against concurrent
     *   writes. */
    bool cascading_deletes;
    /* Enables the rules of cluster version 16 (MACHINE_LEVEL_VAULT_MERGE).
     *
     * - Reducing the access that a Vault role gives counts as a revocation, so it wins against
     *   concurrent writes (restriction.h).
     * - The last text of a deleted Vault policy is kept, so that it still restricts the tokens
     *   that have the policy.
     * - No conflicts are stored for the internal keys of the mount table. */
    bool vault_conflicts;
    /* Enables the rules of cluster version 17 (MACHINE_LEVEL_REWINDS), which limit the damage of
     * a disk rollback or a split brain.
     *
     * - A home region avoids reusing a key's version numbers (era.h). It renumbers the writes
     *   that it made after a disk rollback, and starts a new range of numbers if it may have
     *   lost writes.
     * - A discarded deletion is stored as a conflict if the deleted value may reappear.
     * - Tombstones are kept longer while a region is removed, in case that region returns
     *   (extra.c).
     * - To detect a rollback of its own disk, this region keeps the chain hashes of its records
     *   until all regions have confirmed them. If a needed hash is missing, it assumes a fork
     *   (beat.c). */
    bool disk_rollback;
    /* Enables the rules of cluster version 18. These are the main rules;
     * docs/internals/invariants.md has the guarantees that depend on them.
     *
     * - Tightening a Vault policy, a mount's TTLs or a transit key's settings counts as a
     *   revocation, so it wins against concurrent writes (restriction.h).
     * - If versions of a transit key are destroyed during a possible split brain, the old key is
     *   saved as a conflict (keyring.c).
     * - A local key whose prefix became shared in this region's absence is deleted and saved as
     *   a conflict (reshare.c). */
    bool failover;
    /* Enables the rules of cluster version 20.
     *
     * - After a forced move, a home region numbers key versions from its own range (era.h). It
     *   keeps that range through every change of the prefix rule, so that no number is used twice.
     * - Two regions may both act as the home region. If one lowers the TTL of a Vault mount while
     *   the other moves the mount to another path, the lower TTL still applies (mount_marker.h). */
    bool unique_key_versions;
    /* Enables the rules of cluster version 21.
     *
     * - When a secret is stored as a conflict, the data of its destroyed versions is erased.
     * - No conflicts are stored for the keys that mark a conflict as resolved (KEYS_RESOLVED). */
    bool erases_destroyed_secrets;
    /* Enables the rules of cluster version 22 for wrong clocks.
     *
     * - A write that was made while this region's clock was ahead gets a corrected timestamp
     *   (restamp.c), so that it does not overwrite a later write of another region.
     * - If a revocation deletes a version of a secret, the version counts as deleted even on a
     *   member whose clock is behind. */
    bool clock_correction;
    /* From cluster version 22 on, a revoked token or certificate stays revoked even if the
     * replication record that carried the revocation is discarded (denylist.c). */
    bool denylists;
    /* Enables the rules of cluster version 23.
     *
     * - After a prefix rule changes, one region replicates the prefix's keys again (reshare.c). If
     *   that region and its fallback are both restored from backups, a third region that has the
     *   keys can take over.
     * - The progress of a clock correction (restamp.c) is kept in the replicated state, so that a
     *   new leader can continue it. */
    bool repeated_restores;
    /* Enables a rule of cluster version 24. A region whose clock was ahead gives its writes
     * corrected timestamps (restamp.c). A corrected write could override another region's write
     * that has not arrived yet. With this rule, the region therefore cancels the correction if
     * it cannot first catch up with the other regions. */
    bool cancels_clock_correction;
    /* Enables a rule of cluster version 24 for a split brain, in which two regions both act as the
     * home region. If a transit key is deleted during a split brain, its archived versions are
     * saved as conflicts (keyring.c), because the other region may have encrypted data with
     * them. */
    bool saves_deleted_transit_keys;
    /* Enables the rules of cluster version 25, for an old home region that returns after a forced
     * move.
     *
     * One home may have encrypted data with versions of a transit key that the other home has
     * destroyed. To keep the data recoverable, keyring.c stores the versions as a conflict when:
     * - a write of the key loses a conflict, and a deletion marker lists some of its versions;
     * - a trim raises min_available_version, even if it destroys only archived versions;
     * - a deletion marker lists versions in the key archive, which makes them unusable.
     *
     * Also, if a region revokes the same access twice, its later revocation marker always wins, so
     * that the second revocation is not lost (entry.c). */
    bool rejoin_after_failover;
    /* Enables a tiebreak for the case that two regions became the home of a prefix concurrently.
     * The region that remains the home records one more move of the home, as if it had taken over
     * again. Its further writes then win over those of the other region. */
    bool breaks_home_ties;
    /* Makes anti-entropy keep our tombstone when the source region sends an old deletion from the
     * same key's history. A newer value of the key may follow that old deletion, and win against
     * our deletion. Our tombstone is then needed to save our deletion as a conflict. */
    bool skips_past_deletions;
    /* Makes a home region enforce pending revocations when its clock correction (restamp.c) is
     * canceled. The region cannot enforce them during the correction, because its writes are
     * paused. A correction that completes needs no such step, because it is followed by an
     * anti-entropy run, which enforces them. */
    bool revokes_after_cancel;
    /* Enables a backup of certain losing writes. An unfinished anti-entropy run may have copied an
     * entry that is later discarded. If a received entry loses a conflict against such a copied
     * entry, the loser is saved, so that it can be restored in that case (hidden.c). */
    bool saves_anti_entropy_losers;
    /* Enables a rule for the time after a prefix's list of regions changes: a put of a CRDT key is
     * refused until anti-entropy has finished copying the prefix. */
    bool crdt_puts_await_copy;
    /* Enables a rule for two competing moves of a prefix's home region. The losing move is
     * remembered until all regions have the winning one. If the replication record of the
     * winning move is discarded, the losing move takes effect again (table/home.c). */
    bool keeps_superseded_home_moves;
    /* Enables the rules of cluster version 32.
     *
     * - Stopping a flag, rollout or draft wins against concurrent writes (stop.c).
     * - A counter's lost total is restored as its writer's total, so it counts only once. */
    bool stops;
    /* From cluster version 33 on, a stop keeps both fields of a flag's switch (stop.c). */
    bool whole_switch;
    /* From cluster version 33 on, a stop is enforced once for all the undo markers of its job that
     * arrive together, because a publication can leave tens of thousands. */
    bool undoes_once;
};
