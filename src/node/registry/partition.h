/* partition: keeps the service registry writable while this member has no quorum, by accepting
 * provisional writes. core/catalog/provisional.h has the logic; partition.c runs the timers and
 * replicates entries, journal.c stores them, and merge.c commits them. */
#pragma once
#include "core/catalog/provisional.h"
#include "node/registry/registry_int.h"

enum {
    /* How long a write waits for a quorum before it is accepted provisionally. */
    PARTITION_WAIT_MS = 1000,
    PARTITION_TICK_MS = 200,
    /* Timeout for requests to other members about provisional writes. A late reply is ignored, and
     * the request is repeated. Replies that carry a timestamp are given more time (merge.c). */
    PARTITION_REPLY_MS = 1000,
};

/* ---- journal.c ---- */

struct journal_wait {
    struct journal_wait *next, **back;
    uint64_t number;
    void (*stored)(struct journal_wait *w, enum err e);
};

struct registry_journal {
    struct job job;
    struct node *node;
    struct worker *worker; /* NULL after shutdown */
    struct journal_wait *waits;
    /* These two counters describe the journal file as it will be after the current disk write, if
     * any. `newest` is the sequence number of the last provisional write in the file. `merges` is
     * the number of merges that the file reflects. provisional_stats has the current values of both
     * counters; if either differs, the file needs updating. */
    uint64_t newest, merges;
    uint64_t size; /* file size; 0 makes the next job replace the file */
    struct buf batch;
    bool busy, failed, ended;
    enum err err;
    char why[256];
};

bool registry_journal_load(struct node *n); /* logs the reason and returns false on failure */
void registry_journal_start_flush(struct node *n);
/* Calls w->stored once all provisional writes accepted so far are on disk. */
void registry_journal_await(struct node *n, struct journal_wait *w);
void registry_journal_cancel_wait(struct journal_wait *w);
void registry_journal_stop(struct node *n);

/* ---- merge.c ---- */

struct merging {
    struct waiter waiter;
    struct node *node;
    enum { MERGE_IDLE, MERGE_AWAITS_INDEX, MERGE_AWAITS_AGES } phase;
    struct buf question;
    /* A committed write may conflict with one of our provisional writes. The merge then asks the
     * other members how old the committed write is. This is when it asked. */
    int64_t since_ms;
    /* This member's applied Raft index at `since_ms`, when it asked the other members how old the
     * conflicting writes are. */
    uint64_t applied;
    size_t proposals; /* proposals in flight */
};

/* Continues to commit the provisional writes. */
void registry_merge_step(struct node *n);
bool registry_handle_age_frame(struct node *n, uint64_t from, const struct peer_frame *f);

/* ---- partition.c ---- */

struct partition_peer {
    uint64_t id;
    /* Our position in the peer's journal of provisional writes: the random ID of the peer's
     * process, and the number of the last entry that we copied. */
    uint64_t process, copied;
    /* When we sent the latest query that this peer has answered. These queries ask how long ago the
     * peer accepted writes that conflict with our provisional writes (merge.c). */
    int64_t answered_ms;
};

struct partition {
    struct provisional *entries;
    struct registry_journal journal;
    struct merging merging;
    struct partition_peer peers[RAFT_MEMBERS_MAX]; /* in the order of the cluster's members */
    struct loop_timer timer;
    /* Reports that are queued for the other members. Each says how long ago this member accepted a
     * registry write, so that the receiver can tell whether that write is newer than its own
     * provisional writes. */
    struct buf ages;
    /* A random ID that changes at each start of this server. Other members copy our provisional
     * writes and remember the sequence number of the last one. The ID lets them detect a restart,
     * after which that number no longer applies. */
    uint64_t process;
    int64_t no_leader_ms; /* when this member last had no leader */
    int64_t no_quorum_ms; /* when a write last became provisional for lack of a quorum */
    /* Recent counts of heartbeats and successful probes (`good`), and of failed probes (`bad`). If
     * most results are bad, this member suspects its own network and not the instances. */
    uint64_t good, bad;
    /* On the leader: the time since which all members have been reachable. It is valid only during
     * the Raft term `complete_term`. */
    int64_t complete_ms;
    uint64_t complete_term;
    unsigned sweeps;
};

/* True if the cluster has other members and its version supports provisional writes. */
bool registry_supports_writes_without_quorum(const struct node *n);
struct provisional *registry_get_provisional_writes(struct node *n);
/* Like registry_get_provisional_writes, but the age of each write is measured at the time `now`.
 * Use it when the ages are stored or sent together with that timestamp. */
struct provisional *registry_get_provisional_writes_at(struct node *n, struct loop_clocks now);
/* Returns the provisional writes, for an operation that changes the catalog. Afterwards, call
 * registry_notify_provisional. */
struct provisional *registry_get_mutable_provisional_writes(struct node *n);
/* Notifies the watchers of provisional writes. */
void registry_notify_provisional(struct node *n);
bool registry_has_no_provisional(const struct node *n);
/* Returns the state for peer `member_id`, or NULL if `member_id` is our own id or does not belong
 * to a member. */
struct partition_peer *registry_recovery_state(struct node *n, uint64_t member_id);
void registry_send_to_peer(struct node *n, uint64_t id, const struct peer_frame *f);
void registry_broadcast_to_peers(struct node *n, const struct peer_frame *f);
/* Records when this member accepted a normal (not provisional) registry write. A later merge uses
 * the time to decide whether this write or a provisional one is newer.
 *
 * `write_was_noop` is true if the write changed nothing. The other members cannot see such a write
 * in the log, so this member tells them directly how long ago it was accepted. */
void registry_record_write_time(struct node *n, const struct catalog_write *w,
                                const struct catalog_key_parts *key_parts, int64_t accepted_ms,
                                bool write_was_noop);
/* Records when this member accepted a TTL check update that it did not journal. A later merge uses
 * the time to decide whether this update or a provisional one is newer. */
void registry_record_ttl_check_update_time(struct node *n, const struct catalog_write *w,
                                           const struct catalog_key_parts *key_parts,
                                           int64_t accepted_ms);
/* True if a member may still have provisional writes to merge. The leader calls it each second. */
bool registry_any_may_be_provisional(struct node *n);
/* Returns how long this leader has been in unbroken contact with all members, or INT64_MAX if it is
 * the only member. Call registry_any_may_be_provisional first, because that is what
 * checks the contact. */
int64_t registry_all_reachable_for_ms(const struct node *n);
