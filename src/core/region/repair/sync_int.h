/* sync_int: declarations shared by the files that implement sync.h. Nothing here is replicated. */
#pragma once
#include "base/prng.h"
#include "core/region/state_int.h"
#include "core/region/repair/sync.h"

enum {
    /* Delay before a failed attempt is retried. It is also how often the leader recomputes which
     * replication records have reached all regions. */
    SYNC_RETRY_MS = 1000,
    SYNC_SILENT_MS = 5000,  /* a region that is silent for longer gets no requests */
    SYNC_ANSWER_MS = 30000, /* timeout for the reply to a request */
    /* Timeout for the first request of an exchange with another region, such as an anti-entropy
     * run. The timeout is short, to notice quickly that the region is not connected. A connected
     * region needs little time to answer this request. */
    SYNC_OPEN_MS = 3000,
    SYNC_RETURN_S = 60, /* how long a pending rejoin may block other table changes */
    /* The maximum number of times that we ask a peer to repair its wrong entries and then check it
     * again. */
    SYNC_RECHECKS = 4,
    BUCKET_KEYS = 16,
    BUCKET_BITS_MAX = 18,
    HASHES_MAX = 1 << 26, /* limit on a peer's entry hashes stored per anti-entropy run */
};

/* Sent on the wire: append, never renumber. A message consists of its kind, the id of its exchange,
 * its serial number within the exchange, and a body. A reply repeats the request's id and
 * serial. */
enum message_kind {
    MESSAGE_CHAIN = 1,
    MESSAGE_OPEN,
    MESSAGE_DIGESTS,
    MESSAGE_HASHES,
    MESSAGE_ENTRIES,
    MESSAGE_LACKS,
    /* Ends the exchange, and gets no reply. A nonempty body asks the receiving region to run an
     * anti-entropy repair of its own. */
    MESSAGE_CLOSE,
    MESSAGE_REFUSED,
    MESSAGE_FORKED,
    MESSAGE_KINDS
};

/* What a peer region's last heartbeat reported about one replication group. */
struct peer_group {
    bool received, source, comparing;
    struct replication_positions heads;
    bool forked;     /* the peer's history of some writer's records differs from ours */
    bool forked_own; /* the peer's history of this region's own records differs from ours */
    bool gone;       /* the peer cannot send the next records, so anti-entropy must catch up */
    bool repair;     /* an anti-entropy repair against the peer is scheduled */
    /* The last repair found wrong entries at the peer; only the peer can correct them. */
    bool differs;
    /* How many times we have asked the peer to repair its wrong entries. After each request, we
     * compare with the peer again. At most SYNC_RECHECKS. */
    int rechecks;
    int64_t recheck_ms;
    /* `counted` is a version vector of the records that both the peer and this region have applied.
     * It decides which tombstones can be dropped.
     *
     * `waiting` is the next value for `counted`, in encoded form, from a later heartbeat of the
     * peer. It replaces `counted` once this region has applied all records that it lists. */
    struct buf waiting;
    struct version_vector counted;
    uint64_t counted_epoch;
    /* The version vector of records that the peer had applied when its heartbeats first reported
     * version `first_epoch` of the region table. */
    struct version_vector first;
    uint64_t first_epoch;
    /* The last record number that the peer region says it has written, for each of its writer
     * ids. */
    struct version_vector wrote;
    /* The peer's writer id, if the peer was resending its existing keys when it last reported a new
     * record; otherwise 0. This matters if that writer's last records are lost: they may have held
     * only copies of existing keys, so the loss does not prove that client writes were lost. */
    uint64_t copying_origin;
    /* The time up to which we have caught up with the peer region: we have applied every write that
     * the peer had by then. 0 if unknown. */
    int64_t covered_ms;
};

struct sync_peer {
    struct region_name name;
    struct arena arena; /* holds the peer's last heartbeat */
    bool auth, drained, trusted, clock_ahead;
    uint64_t origin, proof;
    int64_t last_seen_ms, rtt_ms, next_request_ms;
    /* True if the age of the peer's last heartbeat is known. The heartbeat then shows the peer's
     * state as of `state_ms` or later. */
    bool timed;
    int64_t state_ms;
    struct peer_group groups[REGION_GROUPS_MAX + 1];
};

/* A request-reply exchange with one region, with one request in flight at a time. */
struct exchange {
    struct sync_peer *peer;
    uint64_t id, serial;
    bool waits;
    uint8_t request_kind; /* enum message_kind of the request */
    uint8_t answered;     /* enum message_kind of the reply; 0 if there is no reply yet */
    int64_t requested_ms;
    struct buf question, answer;
    struct decoder in; /* the unread rest of the reply */
};

/* The state of a binary search for the point at which this region's history forked. It finds the
 * last of our own records that another region has with the same contents. */
struct bisection {
    /* Our gossip sequence number when the search began; 0 if no search is running. */
    uint64_t version;
    uint32_t group;
    bool begun;
    /* True once the chain hashes have shown that another region's copy of our records differs from
     * our own. */
    bool diverged;
    /* The range of a binary search for the last replication record that is the same here and in the
     * other region. */
    uint64_t low, high;
    /* Our replication records up to this number are known to equal the other region's copies of
     * them. */
    uint64_t common;
    size_t report; /* the region being queried, as an index into regions.reports */
    struct writer_final_position endings[REGION_GROUPS_MAX + 1];
};

/* State of the cleanup scan that runs after a prefix rule has changed. The scan deletes old entries
 * that were not resent under the new rule (reshare.c). */
struct sweep {
    struct region_snapshot *pin;
    uint64_t version; /* our gossip sequence number when the scan began */
    /* The replication groups in which the scan has nothing left to delete. Bit 0 is group 1. */
    uint32_t done;
    bool found; /* the current pass has found an entry to delete */
};

struct restamp {
    uint64_t version; /* our gossip sequence number when the clock correction began */
    int64_t since_ms; /* when the current wait for heartbeats began */
    /* The last timestamp that the clock correction assigned (restamp.c). It starts at the highest
     * timestamp that needs no correction, and increases with each corrected write. It is 0 until
     * the starting value is known. */
    uint64_t hlc;
    uint64_t replaced_hlc; /* original timestamp of the most recently corrected write */
    struct tree queue;
};

struct region_sync {
    struct alloc *alloc;
    struct region_state *const *state;
    struct region_io io;
    struct region_settings set;
    /* Revocations of access are known to be enforced up to this version vector of AUTH_GROUP. A
     * revocation is enforced once a home region has removed the revoked grants, and we have applied
     * that removal.
     *
     * The peers' heartbeats advance this vector. A heartbeat says which records the peer has
     * applied, and carries the peer's stable vector. Once we have applied and verified all of those
     * records too, we raise this vector to that stable vector. */
    struct version_vector enforced;
    /* Identifies the backup that this region was restored from. It is zero if there was no restore,
     * or once it has been stored in REGION_BACKUP_KEY. */
    struct backup_note {
        uint64_t revision, epoch, origin;
    } backup;
    struct prng random;
    VEC(struct sync_peer *) peers;
    bool leads;
    size_t pending; /* commands proposed and not yet applied */
    int64_t now_ms, wall_ms, duty_ms, stable_ms, repair_ms;
    int64_t returning_s; /* how long another region's rejoin has been pending */
    /* For each replication group, the time since which this region has needed to catch up; 0 if it
     * does not. */
    int64_t needy_ms[REGION_GROUPS_MAX + 1];
    struct buf bytes; /* payload of the command being built */
    struct exchange exchange;
    struct bisection bisection;
    struct restamp restamp;
    struct comparison *comparison;
    struct region_snapshot *reissuing;
    /* Number of entries that the current scan has found and queued to be replicated again. */
    size_t reissued;
    uint32_t reissue_group; /* the replication group being scanned for entries to send again */
    uint64_t reissue_version;
    struct sweep sweep;
    /* The records that all regions must apply before a pending prefix rule (region_table.target)
     * can take effect. */
    struct version_vector frozen;
    uint64_t frozen_epoch;
    struct region_sync_status status;
};

/* ---- sync.c ---- */

bool region_sync_propose_raft_command(struct region_sync *sync, struct region_command c);
struct buf *sync_get_scratch_buffer(struct region_sync *sync); /* clears and returns sync->bytes */
/* Proposes a change of the region table, at most once per SYNC_RETRY_MS. */
void sync_propose_region_table_change(struct region_sync *sync, struct region_change c);
/* Abandons the current request-reply exchange with another region. Starts a new exchange with
 * `peer_or_null`, unless it is NULL. */
void sync_abandon_request_and_set_peer(struct region_sync *sync, struct sync_peer *peer_or_null);
/* Begins a request and returns the buffer for its body. sync_send_request_to_peer sends it. */
struct buf *sync_begin_request_to_peer(struct region_sync *sync, enum message_kind kind);
void sync_send_request_to_peer(struct region_sync *sync);
void sync_write_message_header(struct buf *out, uint8_t kind, uint64_t id, uint64_t serial);

/* ---- beat.c ---- */

struct sync_peer *sync_peer_find(const struct region_sync *sync, struct span name);
void sync_add_peers_from_table(struct region_sync *sync);
void sync_peers_close(struct region_sync *sync);
/* True if no shared prefix uses the replication group, and no pending rule is about to use it. */
bool sync_replication_group_has_no_prefixes(const struct region_table *t, uint32_t group);
/* True if the peer is in the replication group, and its recent heartbeat had our version of the
 * region table. */
bool sync_peer_has_same_region_table(const struct region_sync *sync, const struct sync_peer *p,
                                     uint32_t group);
/* True if we have applied every write that the region `p` had at the time `since_ms`. The result is
 * always false while that region has a different region table, has a write history that diverges
 * from ours, or is itself catching up by anti-entropy. */
bool sync_is_caught_up_with_peer(const struct region_sync *sync, const struct sync_peer *p,
                                 uint32_t group, int64_t since_ms);
/* Looks up the cumulative hash of a writer's records up to `record_number`. Returns false if
 * unknown. */
bool sync_lookup_chain_hash(const struct region_sync *sync, uint32_t group, uint64_t writer_id,
                            uint64_t record_number, uint64_t *out);
/*
 * True if the local cumulative hash of the writer's records up to tail.number differs from
 * tail.chain. False if either hash is unknown.
 */
bool sync_peer_chain_hash_differs_from_local(const struct region_sync *sync, uint32_t group,
                                             uint64_t writer_id, struct history_position tail);
/* Detects a fork by comparing our chain hashes with those of a peer region, given in `positions`.
 * Returns the id of a writer whose history differs, or 0 if there is none. If several differ, this
 * region's own writer id is preferred.
 *
 * If we no longer have the hash that is needed to check our own history, we assume that it
 * differs. */
uint64_t sync_find_writer_whose_log_diverged(const struct region_sync *sync, uint32_t group,
                                             const struct replication_positions *positions);
/* True if another region can catch up by copying this region's data for the replication group. */
bool sync_can_serve_anti_entropy(const struct region_state *s, uint32_t group);
/* Proposes the stable version vector. */
void region_sync_propose_stable(struct region_sync *sync, uint32_t group);

/* ---- restamp.c ---- */

enum restamp_step { RESTAMP_WAIT, RESTAMP_SWITCH, RESTAMP_CANCEL };

/* Decides the next step of a clock correction (restamp.c): wait, cancel, or switch to the new
 * writer id. Sets *valid_hlc to the highest timestamp that needs no correction.
 *
 * The correction waits for the other regions' heartbeats, from which *valid_hlc is computed. If
 * they do not arrive in time:
 * - From cluster version 24 on, the correction is cancelled.
 * - Before version 24, the region switches to the new id without correcting any timestamps. */
enum restamp_step
clock_correction_decide_next_step(struct region_sync *sync,
                                  const struct writer_final_position *last_record_by_group,
                                  uint64_t *valid_hlc);
void clock_correction_enqueue_entry(struct region_sync *sync, const struct region_entry *e);
bool clock_correction_propose(
    struct region_sync *sync); /* returns false if no writes were queued */
void clock_correction_clear_queue(struct region_sync *sync);

/* ---- the leader's tasks; each step function returns true if it has more work ready ---- */

bool region_detect_diverged_history(struct region_sync *sync); /* true if it proposed a command */
bool region_continue_switch_to_new_writer_id(struct region_sync *sync);
bool region_continue_rereplicating_entries(struct region_sync *sync);
void region_stop_rereplicating_entries(struct region_sync *sync);
void region_activate_rule_if_ready(struct region_sync *sync);
bool region_prefix_rule_change_cleanup_step(struct region_sync *sync);
void region_cancel_rule_cleanup(struct region_sync *sync);
void anti_entropy_start_if_needed(struct region_sync *sync);

/* ---- verify.c ---- */

struct fork_check {
    struct sync_peer *source;
    uint32_t group;
    struct replication_positions theirs;
    int64_t deadline_ms; /* when to stop waiting for the records' writer to become reachable */
    size_t next;         /* the index in theirs.items of the stream that is being verified */
    /* How many times we have requested the chain hash of the writer that is being verified. */
    int attempts;
    uint64_t source_serial; /* serial number of the last request to the source region */
    /* The writers whose history may differ between regions, because no other region could confirm
     * our hash of their replication records. Maps each such writer id to the number of the last
     * record that we have from it. */
    struct version_vector unverified;
};
/* Continues to check that the anti-entropy source has the same history of each writer as we do.
 * Call it only while no request is waiting for a reply. Returns true once all writers have been
 * checked. */
bool anti_entropy_continue_fork_check(struct region_sync *sync, struct fork_check *check);
/* Makes anti-entropy send its requests to the region that we are copying from again. While it
 * checks for forked histories, it may send them to another region instead. */
void anti_entropy_return_to_source(struct region_sync *sync, const struct fork_check *check);
/* True if our entry `e` comes from a writer whose history anti-entropy could not check for a fork.
 * The peer's version vector then does not prove that the peer ever had `e`: after a fork, the same
 * record number can stand for different records. */
bool anti_entropy_may_be_forked(const struct region_sync *sync, const struct fork_check *check,
                                const struct region_entry *e);

/* ---- compare.c ---- */

void anti_entropy_start(struct region_sync *sync, struct sync_peer *p, uint32_t group, bool repair);
bool anti_entropy_continue_compare(struct region_sync *sync);
void anti_entropy_close(struct region_sync *sync);
/* Returns the group that an anti-entropy repair is running for, or 0. */
uint32_t anti_entropy_repair_group(const struct region_sync *sync);
/* Hashes a replicated entry, so that two regions can compare their copies. Anti-entropy sorts the
 * hashes into buckets by their top bits. Those bits depend only on the entry's key, so all versions
 * of a key land in the same bucket. */
uint64_t anti_entropy_hash_entry(uint64_t id, const struct region_entry *e);

static inline size_t comparison_bucket_index(uint64_t hash, unsigned bits)
{
    return bits ? (size_t)(hash >> (64 - bits)) : 0;
}

/* True if anti-entropy compares hashes to decide whether to send the entry. False for two kinds of
 * entry:
 * - a tombstone, which is always sent;
 * - a value that is waiting to be dropped or resent (e->fate is set), which is treated as
 *   absent. */
static inline bool comparison_uses_hash_for(const struct region_entry *e)
{
    return e->there == THERE_VALUE && !e->fate;
}

/* Consider the writes that the group's other regions had applied when the current region table took
 * effect. True if the version vector `v` is known to cover all of them. */
bool sync_vector_covers_old_table(const struct region_sync *sync, uint32_t group,
                                  const struct version_vector *v);
