/* sync_int: declarations shared by the files that implement sync.h. Nothing here is replicated. */
#pragma once
#include "base/prng.h"
#include "core/region/state_int.h"
#include "core/region/sync.h"

enum {
    /* Interval between retries, and between updates of the vector of records that all regions
     * have. */
    SYNC_RETRY_MS = 1000,
    SYNC_SILENT_MS = 5000,  /* a region that is silent for longer gets no requests */
    SYNC_ANSWER_MS = 30000, /* timeout for the reply to a request */
    /* Timeout for the first request of an exchange. It is short because the request is cheap to
     * answer, and is lost if the region is not connected. */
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
    /* Ends the exchange, and gets no reply. A nonempty body asks the source region to run a repair
     * of its own. */
    MESSAGE_CLOSE,
    MESSAGE_REFUSED,
    MESSAGE_FORKED,
    MESSAGE_KINDS
};

/* What a peer region's last heartbeat reported about one replication group. */
struct peer_group {
    bool told, source, comparing;
    struct replication_positions heads;
    bool forked;     /* the peer's history of some writer's records differs from ours */
    bool forked_own; /* the peer's history of this region's own records differs from ours */
    bool gone;       /* the peer cannot send the next records, so anti-entropy must catch up */
    bool repair;     /* an anti-entropy repair against the peer is scheduled */
    bool differs;    /* the last repair found entries that only the peer can correct */
    /* How often we have asked the peer to repair its wrong entries and scheduled another check; at
     * most SYNC_RECHECKS. */
    int rechecks;
    int64_t recheck_ms;
    /* The peer's reported replication progress, which decides when tombstones can be dropped. A
     * report stays in `waiting` until this region has applied all records that it names, and then
     * moves to `counted`. */
    struct buf waiting;
    struct region_vector counted;
    uint64_t counted_epoch;
    /* for each writer id of the peer, the last record that it reported having written. */
    struct region_vector wrote;
    /* The peer's writer id if its latest records may be mere copies of existing keys, and 0
     * otherwise. A region writes such copies when it starts to share a prefix. Losing those records
     * loses no new writes. */
    uint64_t copying_origin;
    int64_t covered_ms; /* everything the peer had at this time is applied here; 0 if unknown */
};

struct sync_peer {
    struct region_name name;
    struct arena arena; /* holds the peer's last heartbeat */
    bool auth, drained, trusted, clock_ahead;
    uint64_t origin, proof;
    int64_t heard_ms, rtt_ms, ask_from_ms;
    /* True if region_sync_set_time_of_peer_state has set state_ms for the peer's last
     * heartbeat. */
    bool timed;
    int64_t state_ms;
    struct peer_group groups[REGION_GROUPS_MAX + 1];
};

/* A request-reply exchange with one region, with one request in flight at a time. */
struct exchange {
    struct sync_peer *peer;
    uint64_t id, serial;
    bool waits;
    uint8_t asked;    /* enum message_kind of the request */
    uint8_t answered; /* enum message_kind of the reply; 0 if there is no reply yet */
    int64_t asked_ms;
    struct buf question, answer;
    struct decoder in; /* the unread rest of the reply */
};

/*
 * A binary search for the last record that two diverged histories of this region's writes have in
 * common.
 */
struct bisection {
    uint64_t version; /* table version when the search began; 0 if none is running */
    uint32_t group;
    bool begun;
    bool diverged;      /* the search has found a chain hash that differs from ours */
    uint64_t low, high; /* the last record that both histories share is searched in low..high */
    uint64_t common;    /* the records up to this number are the same in both histories */
    size_t report;      /* the region being queried, as an index into regions.reports */
    struct writer_final_position endings[REGION_GROUPS_MAX + 1];
};

/* State of the scan for entries left over from a replaced sharing rule. */
struct sweep {
    struct region_snapshot *pin;
    uint64_t version; /* regions_get_change_count when the scan began */
    uint32_t done;    /* bit (id - 1) is set for each group without leftover entries */
    bool found;       /* the current pass has found a leftover entry */
};

struct restamp {
    uint64_t version; /* regions_get_change_count when this timestamp correction began */
    int64_t since_ms; /* when the current wait for heartbeats began */
    /* The corrected timestamp that was assigned last. It is 0 until the highest valid timestamp is
     * known, and counts up from there (restamp.c). */
    uint64_t hlc;
    uint64_t replaced_hlc; /* the original timestamp of the write that was corrected last */
    struct tree queue;
};

struct region_sync {
    struct alloc *alloc;
    struct region_state *const *state;
    struct region_io io;
    struct region_settings set;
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
    /* Since when each group has lacked records; 0 if it lacks none. */
    int64_t needy_ms[REGION_GROUPS_MAX + 1];
    struct buf bytes; /* payload of the command being built */
    struct exchange exchange;
    struct bisection bisection;
    struct restamp restamp;
    struct comparison *comparison;
    struct region_snapshot *reissuing;
    size_t reissued;        /* entries rewritten in this pass */
    uint32_t reissue_group; /* groups with a lower id are done */
    uint64_t reissue_version;
    struct sweep sweep;
    /* The records that all regions must have before a prefix's pending sharing rule
     * (region_table.target) takes effect. */
    struct region_vector frozen;
    uint64_t frozen_epoch;
    struct region_sync_status status;
};

/* ---- sync.c ---- */

void sync_propose_command(struct region_sync *sync, struct region_command c);
struct buf *sync_get_scratch_buffer(struct region_sync *sync); /* clears and returns sync->bytes */
/* Proposes a change of the region table, at most once per SYNC_RETRY_MS. */
void sync_propose_region_table_change(struct region_sync *sync, struct region_change c);
/* Starts a new exchange with p, or ends the current exchange if p is NULL. */
void sync_start_or_end_exchange_with_peer(struct region_sync *sync, struct sync_peer *peer_or_null);
/* Begins a request and returns the buffer for its body. sync_send_request_to_peer sends it. */
struct buf *sync_begin_request(struct region_sync *sync, enum message_kind kind);
void sync_send_request_to_peer(struct region_sync *sync);
void sync_write_message_header(struct buf *out, uint8_t kind, uint64_t id, uint64_t serial);

/* ---- beat.c ---- */

struct sync_peer *sync_peer_find(const struct region_sync *sync, struct span name);
void sync_add_peers_from_table(struct region_sync *sync);
void sync_peers_close(struct region_sync *sync);
/* True if no shared prefix uses the replication group, and no pending rule is about to use it. */
bool sync_group_is_unused(const struct region_table *t, uint32_t group);
/* True if the peer is in the replication group, and its recent heartbeat had our version of the
 * region table. */
bool sync_peer_has_same_region_table(const struct region_sync *sync, const struct sync_peer *p,
                                     uint32_t group);
/* True if we have applied everything that the peer had at since_ms. The peer must also have our
 * region table, and must neither have a forked history nor be running anti-entropy. */
bool sync_caught_up_with_peer(const struct region_sync *sync, const struct sync_peer *p,
                              uint32_t group, int64_t since_ms);
/* Looks up the cumulative hash of a writer's records up to `record_number`. Returns false if
 * unknown. */
bool sync_lookup_chain_hash(const struct region_sync *sync, uint32_t group, uint64_t writer_id,
                            uint64_t record_number, uint64_t *out);
/*
 * True if the local cumulative hash of the writer's records up to tail.number differs from
 * tail.chain. False if either hash is unknown.
 */
bool sync_chain_hash_differs_from_local(const struct region_sync *sync, uint32_t group,
                                        uint64_t writer_id, struct history_position tail);
/* Compares a peer's replication positions `positions` with ours. Returns the id of a writer whose
 * cumulative hash differs, or 0. If several differ, this region's own id is preferred. Our own id
 * is also returned if we have lost the hash needed to check it. */
uint64_t sync_find_diverged_writer(const struct region_sync *sync, uint32_t group,
                                   const struct replication_positions *positions);
/* True if this region can serve the group to a region that is catching up. */
bool sync_can_serve_catch_up(const struct region_state *s, uint32_t group);
void sync_propose_fully_replicated_positions(struct region_sync *sync, uint32_t group);

/* ---- restamp.c ---- */

enum restamp_step { RESTAMP_WAIT, RESTAMP_SWITCH, RESTAMP_CANCEL };

/* Decides whether a region that is correcting wrong timestamps (restamp.c) may switch to its new
 * writer id. Sets *valid_hlc to the highest timestamp that needs no correction, which is computed
 * from the other regions' heartbeats. If the heartbeats do not arrive in time, the correction is
 * cancelled. Before cluster version 24, the region instead switches to the new id without
 * correcting any timestamp. */
enum restamp_step
clock_correction_decide_next_step(struct region_sync *sync,
                                  const struct writer_final_position *last_record_by_group,
                                  uint64_t *valid_hlc);
void clock_correction_queue_write(struct region_sync *sync, const struct region_entry *e);
bool clock_correction_propose_queued_writes(
    struct region_sync *sync); /* returns false if no writes were queued */
void clock_correction_clear_write_queue(struct region_sync *sync);

/* ---- the leader's work; a step returns true if it has more to do at once ---- */

bool region_detect_diverged_history(struct region_sync *sync); /* true if it proposed a command */
bool region_continue_switch_to_new_writer_id(struct region_sync *sync);
bool region_continue_rereplicating_entries(struct region_sync *sync);
void region_stop_rereplicating_entries(struct region_sync *sync);
void region_activate_rule_change_if_ready(struct region_sync *sync);
bool region_continue_cleanup_after_rule_change(struct region_sync *sync);
void region_stop_cleanup_after_rule_change(struct region_sync *sync);
void anti_entropy_start_if_needed(struct region_sync *sync);

/* ---- verify.c ---- */

struct fork_check {
    struct sync_peer *source;
    uint32_t group;
    struct replication_positions theirs;
    int64_t deadline_ms;    /* deadline for reaching the region that wrote the records */
    size_t next;            /* the index in theirs.items of the stream that is being verified */
    /* requests sent for the cumulative hash of the writer that is being verified */
    int attempts;
    uint64_t source_serial; /* serial number of the last request to the source region */
    /* Our last record from each writer whose cumulative hash no other region could confirm. */
    struct region_vector unverified;
};
/* Continues to check that the anti-entropy source has the same history of each writer as we do.
 * Call it only while no request is waiting for a reply. Returns true once all writers have been
 * checked. */
bool fork_check_continue_comparing_histories(struct region_sync *sync, struct fork_check *check);
/* Makes further requests go to the region that anti-entropy copies from. The check for diverged
 * histories may have redirected them to the region that wrote the records. */
void fork_check_switch_back_to_source_region(struct region_sync *sync,
                                             const struct fork_check *check);
/* True if the local entry `e` comes from a writer whose history we could not verify against the
 * source region's. The source then may never have had `e`, even though it has applied a record with
 * the same number. */
bool fork_check_is_entry_unverified(const struct region_sync *sync, const struct fork_check *check,
                                    const struct region_entry *e);

/* ---- compare.c ---- */

void anti_entropy_start(struct region_sync *sync, struct sync_peer *p, uint32_t group, bool repair);
bool anti_entropy_client_continue_comparison(struct region_sync *sync);
void anti_entropy_close(struct region_sync *sync);
/* Returns the group that an anti-entropy repair is running for, or 0. */
uint32_t anti_entropy_group_under_repair(const struct region_sync *sync);
/* Hashes an entry. The top bits depend only on the key, and select the bucket. */
uint64_t anti_entropy_hash_entry(uint64_t id, const struct region_entry *e);

static inline size_t comparison_bucket_index(uint64_t hash, unsigned bits)
{
    return bits ? (size_t)(hash >> (64 - bits)) : 0;
}

/* True for the entries that anti-entropy compares by hash: values that are not discarded.
 * Tombstones are always sent. */
static inline bool comparison_uses_hash_for(const struct region_entry *e)
{
    return e->there == THERE_VALUE && !e->fate;
}
