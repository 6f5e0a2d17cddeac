/* command: the log command for cross-region replication, as the node proposes it
 * (REQUEST_REGION). */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/span.h"

/* Stored in the log: append, never renumber. Each comment lists the fields of struct region_command
 * that the kind uses; the other fields are 0. */
enum region_command_kind {
    /* The node proposes the kinds up to REGION_DO_RESTAMP. The first three carry `cluster` and
     * `proof`. */
    REGION_DO_CHANGE = 1, /* Changes the table. bytes: from region_change_encode. */
    /* Applies table gossip. bytes: the message; flag: adopt the sender's table after a split
     * brain. */
    REGION_DO_GOSSIP,
    REGION_DO_CLOCK, /* Sets the clock for write stamps to the leader's time in the command. */
    /* Applies another region's record. group, origin; chain: the hash before it; bytes: the
     * record. */
    REGION_DO_RECORD,
    REGION_DO_MOVE,  /* Moves a home. bytes: from region_move_encode. */
    REGION_DO_DRAIN, /* flag: true to refuse writes to shared keys, false to accept them again */
    /* Rewrites, with the corrected clock, the records that no other region has applied. */
    REGION_DO_RESTAMP,
    /* The leader's replication loop (sync.h) proposes the remaining kinds. */
    /* Advances the stable vector. group; number: regions_version; bytes: the vector. */
    REGION_DO_STABLE,
    /* Rewrites a key in a new record. number: enum region_space; bytes: the key. */
    REGION_DO_REISSUE,
    /* Begins a comparison. group; chain: its id, or 0 to abandon it; bytes: the source's heads. */
    REGION_DO_COMPARE,
    /* Merges an entry from a comparison. group; chain: the comparison's id; bytes: the entry. */
    REGION_DO_ENTRY,
    /* Ends a comparison. group; chain: the comparison's id; number: how many entries it had. */
    REGION_DO_JOINED,
    REGION_DO_REPAIR, /* Repairs an entry. group; number: the epoch; bytes: the entry. */
    /* Reports a forked stream. group, origin; number: the peer's last record; flag: its chain hash
     * differs. */
    REGION_DO_FORKED,
    /* Switches to a new origin. number: regions_version; bytes: where the old origin ends. */
    REGION_DO_ORIGIN,
    REGION_DO_RESUME, /* Resumes writes after all entries were rewritten. origin: the new origin. */
    REGION_DO_PURGE,  /* Deletes a batch of shared keys after this region has left. */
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
