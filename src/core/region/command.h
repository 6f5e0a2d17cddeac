/* command: the Raft log command (REQUEST_REGION) that a node proposes for cross-region
 * replication. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/span.h"

/* The kinds of Raft command for replication between regions. The numbers are stored in the log, so
 * add new kinds at the end. Each kind's comment names the fields of struct region_command that it
 * uses; the other fields are 0. */
enum region_command_kind {
    /* The commands from here to REGION_DO_RESTAMP are proposed by node/replication. The first three
     * also carry the cluster id and the seal key's fingerprint (`cluster`, `proof`). */
    /* Changes the region table. `bytes` is the change, encoded by region_change_encode. A change
     * that activates a new prefix rule (REGION_CHANGE_SWITCH) is conditional: the table's version
     * must still equal the field `chain`. */
    REGION_DO_CHANGE = 1,
    /* Applies another region's gossip message about the region table. `bytes` is the message. If
     * `flag` is set, the sender's table wins after a split brain. `number` is a bit mask of the
     * replication groups in which the regions' write histories may have diverged
     * (region_sync_find_diverged). */
    REGION_DO_GOSSIP,
    /* Sets the clock that gives replicated writes their timestamps. The new value is the leader's
     * time, which the command carries. */
    REGION_DO_CLOCK,
    /* Applies the replication record `bytes` from another region. `group` is the replication group,
     * `origin` the writer's id, and `chain` the chain hash of the writer's earlier records. */
    REGION_DO_RECORD,
    /* Moves a prefix's home region. `bytes` is the move, encoded by region_home_move_encode. */
    REGION_DO_MOVE,
    /* Stops this region's writes to shared keys if `flag` is set, and otherwise resumes them.
     * `number` selects the writes that continue during the stop:
     * - 1: the service catalog and the mesh CA record (from cluster version 29 on)
     * - 2: the same, plus rollout reports (from version 30 on) */
    REGION_DO_DRAIN,
    /* Recovers from a wrong clock: writes that no other region has applied yet are replicated again
     * with corrected timestamps. */
    REGION_DO_RESTAMP,
    /* All the following kinds of command are proposed by the leader's replication loop (sync.h). */
    /* Stores the stable version vector of `group`, which covers the replication records that all
     * its regions have received. `bytes` is that vector. `number` is the region table's change
     * counter (regions_get_gossip_sequence_number) at the time the vector was computed. The command
     * is refused if the counter has changed since. */
    REGION_DO_STABLE,
    /* Replicates an existing key again, in a new replication record. `bytes` is the key, and
     * `number` is its kind (enum region_space). During a clock correction (REGION_DO_RESTAMP),
     * `chain` is the key's new timestamp. */
    REGION_DO_REISSUE,
    /* Begins anti-entropy, which copies missing data of the replication group `group` from another
     * region. `chain` is the id of this run, or 0 to abort it. `bytes` says how far the other
     * region has applied each region's writes. */
    REGION_DO_COMPARE,
    /* Merges one entry, such as a key or user, that anti-entropy received for the replication group
     * `group`. `bytes` is the entry, and `chain` is the id of the anti-entropy run. If `number` is
     * 1, the entry removes a local value, which must be saved in the conflict list. If `flag` is
     * set, the local value is an outdated one from a backup, and is replaced without reporting a
     * conflict. */
    REGION_DO_ENTRY,
    /* Ends an anti-entropy run for the replication group `group`. `chain` is the id of the run, and
     * `number` is how many entries it merged from the other region. */
    REGION_DO_JOINED,
    /* Repairs a damaged entry of the replication group `group`. `bytes` is the correct entry, and
     * `number` is the region table's version.
     *
     * If `flag` is set, the command changes nothing. It only requests that the leader run a repair
     * against the region named in `bytes`. */
    REGION_DO_REPAIR,
    /* Reports that a peer region's copy of the replication records from the writer `origin` in
     * `group` does not match ours.
     * - If `origin` is our own writer id, `number` is the sequence number of the last such record
     *   that the peer has. `flag` is true if the peer's chain hash differs from ours, and false if
     *   we merely lack some of the records.
     * - If `origin` is a retired writer id, `chain` is our chain hash of its records. */
    REGION_DO_FORKED,
    /* Switches this region to a new writer id, for example after a restore.
     * - `number`: the region table's change counter when the command was built.
     * - `bytes`: for each replication group, the old id's last record, and which discarded records
     *   other regions may have.
     *
     * A clock correction (restamp.c) also passes two timestamps:
     * - `chain`: the highest timestamp that remains valid.
     * - `origin`: corrected timestamps start above this one. It may be 0. */
    REGION_DO_ORIGIN,
    /* Resumes replicated writes, which were paused while this region changed its writer id, for
     * example after a restore. `origin` is the new id. */
    REGION_DO_RESUME,
    REGION_DO_PURGE, /* Deletes a batch of shared keys after this region has left the federation. */
    /* Records the replication groups in which another region has authentication enabled. `number`
     * is a bit mask of those groups; bit 0 is group 1. */
    REGION_DO_AUTH_GROUPS,
    /* Deletes an entry that was not replicated again after its prefix rule changed (reshare.c).
     * `bytes` is the entry's key, and `number` is its enum region_space. `flag` is true if the
     * entry is an outdated value from a backup, in which case its deletion does not count as a
     * conflict. */
    REGION_DO_LEFTOVER,
    /* Cancels a clock correction (REGION_DO_RESTAMP), and resumes writes. This is possible only
     * before the region switches to a new writer id. `number` is the change counter of the region
     * table's state (regions_get_gossip_sequence_number). The command is refused if that counter
     * has changed since it was proposed. Added in cluster version 24. */
    REGION_DO_CANCEL_RESTAMP,
    REGION_DO_KINDS
};

struct region_command {
    uint8_t kind;
    bool flag;
    uint32_t group;
    uint64_t origin, number, chain;
    uint64_t cluster; /* this cluster's id; a change means that it was restored from backup */
    uint64_t proof;   /* 8 bytes of HMAC-SHA256(seal key, federation id); 0 if unknown */
    struct span bytes;
};

void region_command_encode(const struct region_command *c, struct buf *out);
bool region_command_decode(struct span *in, struct region_command *out);
