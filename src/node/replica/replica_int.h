/* replica_int: declarations shared by the files of the replica module. */
#pragma once
#include "io/thread/thread.h"
#include "node/disk/disk.h"
#include "base/vec.h"
#include "core/log/log.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/cluster.h"
#include "node/replica/digest.h"
#include "node/replica/forward.h"
#include "node/replica/replica.h"
#include "node/replica/transfer.h"
#include "node/replica/write_turn.h"

enum {
    EXPIRE_PER_TURN = 1000, /* leases revoked per loop iteration (etcd lease/lessor.go) */
    COMPACT_STEP = 512,     /* history entries compacted per loop iteration */
    APPLY_PER_TURN = 20000, /* entries applied per loop iteration */
    APPLY_US = 50000,       /* time per loop iteration for applying entries */
    LONG_KEYS = 5000,       /* an entry that deletes this many keys is applied in steps */
    LONG_STEP = 500,        /* keys deleted per step of a large delete */
    LONG_US = 4000,         /* time per loop iteration for applying a large delete */
    LEARNERS_MAX = 8,
    CHECKPOINT_STEP_BYTES = 256 << 10,
    DISK_RESERVE_BYTES = 16 << 20, /* with less free space, the disk counts as full */
    SPACE_CHECK_MS = 500,          /* interval between checks of disk and memory */
    /* Free disk space is also checked each time this many bytes were appended to the log. */
    SPACE_CHECK_BYTES = 1 << 20,
    /* Number of extra proposals, beyond the limit pending-max, that are allowed for lease expiries,
     * revocations and TTL checkpoints. */
    PENDING_RESERVE = 10000,
};

/* True if too many proposals are pending to accept another. `urgent` selects higher limits, for
 * lease revocations and the server's own proposals. */
bool replica_is_overloaded(struct node *n, bool urgent);

/* A lease renewal from a local waiter or from another member. It is queued while the lease is being
 * revoked or its TTL checkpoint is being cleared. */
struct renewal {
    struct waiter *waiter;
    uint64_t peer, id;
    int64_t lease, since_ms;
};

struct disk_job {
    struct job job;
    struct node *node;
    struct buf records;
    uint64_t last, spare;
    uint32_t next_segment_bytes, unused_segment_bytes;
    uint64_t number;          /* number of the newest Raft update in the batch */
    bool spare_used, waiting; /* waiting: the disk was full, so the batch must be retried */
    /* True if the log write that failed on a full disk may be retried. Each periodic check of the
     * disk space sets this. */
    bool may_retry;
    int64_t took_us;
    enum err err;
};

/* A sample of the current revision at a point in time. */
struct past {
    int64_t at_ms, revision;
};

struct compactor {
    /* How much history to keep. At most one of the two is nonzero. */
    int64_t keep_ms, keep_revisions;
    int64_t next_ms;   /* time of the next check */
    int64_t asked;     /* the newest revision proposed for compaction */
    int64_t wanted;    /* the same, had nothing held it back */
    struct past *past; /* ring buffer of (time, revision) samples */
    size_t first, n;
};

/* Tracks the latest time (`at_ms`) as of which this member has applied all committed entries. */
struct staleness_tracker {
    /* A known commit index that this member has not applied yet; due.at_ms is 0 if there is
     * none. */
    struct raft_known due;
    /* This member has applied every entry that was committed by this time; 0 if unknown. */
    int64_t at_ms;
};

/* Tracks how stale this member's state may be (age.c). */
struct age {
    /* Tracks the latest time as of which this member had applied all committed entries. */
    struct staleness_tracker confirmed;
    /* Tracks whether this member applies entries as fast as it receives them. Unlike `confirmed`,
     * it ignores network delay: the leader's commit index counts as current when it arrives. */
    struct staleness_tracker reported;
    /* The last read index received from a leader, and the time at which we requested it. */
    struct raft_known read_index;
    /* `now_ms` caches the result of loop_lasting_ms() for as long as the event loop's own clock
     * does not advance. `turn_ms` is what the loop's clock showed when the result was cached. */
    int64_t turn_ms, now_ms;
    int64_t behind_ms; /* since when this follower has been behind; 0 if it is not */
    bool stalled;
    /* While the leader has uncommitted entries: its commit index, and the time since which that
     * index has not advanced. */
    uint64_t stuck_index;
    int64_t stuck_ms;
    bool cannot_commit;
};

struct space {
    /* Counts the bytes appended to the log. At SPACE_CHECK_BYTES, free disk space is checked and
     * the count restarts. */
    size_t unchecked_bytes;
    bool store_full;
    bool disk_low;    /* the disk is nearly full, so the log can use only preallocated space */
    bool log_blocked; /* the preallocated log space is used up, and a batch is waiting */
    bool quorum_low;  /* on the leader: too few voters have disk space to form a quorum */
    bool logged;      /* the message that writes are refused has been logged */
    /* True if, at the last check, ordinary writes were refused for lack of space, so that the space
     * reserve was needed. */
    bool was_needed;
    int64_t reserve_used_bytes;
    /* The smallest size that the store has had since it became full. Emergency writes may make a
     * full store grow; the bytes above this size count as used space reserve. */
    int64_t floor_bytes;
    /* Unused space in the newest log segment after the last append. */
    uint32_t unused_segment_bytes;
    /* An estimate of the log bytes that each follower has written, used to predict when followers
     * with full disks run out of log space. It is increased only while too few voters have enough
     * free disk space to form a quorum. */
    int64_t follower_log_bytes;
};

/* Another member's last report of its wall clock and its fitness to lead (its reply to
 * PEER_VITALS_ASK). */
struct member_vitals {
    uint64_t id;
    int64_t at_ms, clock_base_ms;
    /* The value of the leader's counter follower_log_bytes when this member last reported having a
     * preallocated log segment. The counter's growth since then is the leader's estimate of how
     * much of that segment is used up. */
    int64_t log_bytes_at;
    uint8_t fitness;
    bool disk_low;
};

struct vitals {
    struct member_vitals members[RAFT_MEMBERS_MAX];
    struct clock_verdict clock;
    enum clock_state logged;
    /* Consecutive ticks during which this member was the leader although it was unfit to lead. */
    unsigned unfit_ticks;
    int64_t requested_ms;
    int64_t hand_over_ms; /* earliest time for the next leadership transfer */
};

struct fences {
    struct waiter waiter; /* must be first, so that a cast recovers this struct */
    struct node *node;
    uint64_t wanted, requested, passed;
};

/* Sends a read index request if a read barrier is waiting and none is in flight. */
void read_barrier_send_read_index_request(struct node *n);

/* The allocator of the log entries that Raft holds. */
struct log_memory {
    struct alloc alloc; /* must be first, so that a cast recovers this struct */
    struct alloc *store;
};

struct replica {
    struct raft *raft;
    struct log_memory log_memory;
    struct alloc loaded_log_heap; /* of the entries that were read at startup */
    struct age age;
    /* At the first start after a restore, the ID of the cluster that the backup was taken from, or
     * UINT64_MAX if the backup records none. At other starts it is 0. */
    uint64_t backup_cluster;
    /* This node counts down lease TTLs: it is the leader and has applied all entries of earlier
     * terms. */
    bool counting;
    /* When the lease countdown last read the clock. A long gap reveals that the process was paused.
     * Valid only while `counting` is set. */
    int64_t counted_ms;
    struct raft_update update; /* the latest update: role, term, leader, commit index */
    struct buf commands;       /* pending commands, concatenated */
    VEC(size_t) command_ends;
    VEC(struct proposal) submitted; /* the proposal of each pending command */
    struct awaited_queue awaited;   /* proposals whose log entries are not applied yet */
    struct forward forward;
    struct fences fences;
    struct write_turns turns;
    struct cluster cluster;
    struct digests digests;
    struct transfer *transfer;                 /* snapshots, sent and received */
    struct peers *peers;                       /* NULL in a cluster of one */
    const struct region_conn_callbacks *lines; /* callbacks for other regions; may be NULL */
    const struct replica_region_hooks *regions;
    author_check *check_author;
    member_admission *admission;
    bool stamped; /* a pending command needs a timestamp from the leader's clock */
    struct storage *storage;
    struct buf records; /* log records waiting for the disk */
    uint64_t records_last, records_number;
    /* The commit index recorded on disk. After a restart, the log is applied up to here without
     * waiting for a leader. */
    uint64_t stored_commit;
    bool log_replayed;            /* the log has been applied up to stored_commit */
    struct worker *disk, *writer; /* the threads that write the log and the checkpoints */
    struct disk_job disk_job;
    bool disk_busy;
    int64_t slow_apply_log_ms; /* No slow apply is logged before this time. */
    /* The proposal of the large delete that is being applied in steps. */
    struct proposal long_proposal;
    /* Result of the entry that is being applied in steps; NULL until it is complete. */
    const struct machine_done *long_done;
    size_t long_step;  /* keys deleted per step of a large delete; smaller in tests */
    bool taking;       /* true while proposer_handle_update is processing Raft's output */
    bool has_new_work; /* a proposal or read was queued after proposer_process_pending ran */
    /* True if the leader should check again whether it can raise the cluster version, for example
     * because a member has connected. */
    bool level_news;
    bool level_settled; /* true once startup has stopped waiting for a higher cluster version */
    /* When startup began to wait for the cluster version to rise; 0 if it is not waiting. */
    int64_t level_awaited_ms;
    /* Compaction is waiting for other threads to release the key versions that they use. */
    bool recalling;
    struct space space;
    struct vitals vitals;
    int64_t default_store_bytes_max;
    struct upkeep *upkeep;
    uint64_t spare; /* number of a preallocated segment; 0 if none */
    /* The size of the preallocated log segment, `spare`. This field is also read while there is no
     * such segment (space.c). It is then at most the size of the newest segment in use. */
    uint32_t spare_bytes;
    uint32_t next_segment_bytes; /* the size that the next log segment should have */
    /* The index of the last auth change or login in the log that was read at startup. */
    uint64_t auth_index;
    /* The index of the last auth change in the log that was read at startup. Logins do not count as
     * changes. */
    uint64_t auth_change_index;
    /* True if authentication is enabled after applying the checkpoint and log found at startup. */
    bool auth_enabled_at_startup;
    uint64_t ready_index;    /* index of the last log entry that this member had at startup */
    uint64_t log_bytes_read; /* size of the entries after the checkpoint at startup */
    struct compactor compactor;
    /* Lease renewals that are waiting. A renewal waits if the lease's revocation has been proposed
     * but not yet applied. It also waits if the lease has a checkpoint of its remaining TTL, until
     * that checkpoint is cleared. */
    VEC(struct renewal) renewals;
    bool renewals_due;                      /* a waiting lease renewal may be able to proceed */
    VEC(struct reconfigure *) reconfigures; /* membership requests in progress */
    struct loop_timer reconfigure_timer;
    struct prng prng;                  /* for lease ids and jitter; not replicated */
    char peer_url[PEER_URL_MAX + 1];   /* the address that other members dial */
    char client_url[PEER_URL_MAX + 1]; /* advertised client URLs, comma-separated */
    uint64_t incarnation;              /* random id of our data directory */
    /* True if --listen-peers was not given, so that we listen at peer_url. */
    bool listens_at_peer_url;
    bool all_are_new;       /* --auto-join has found that the cluster does not exist yet */
    uint32_t segment_bytes; /* LOG_SEGMENT_BYTES, except in tests */
    /* Called when a peer reports that this member was removed or its data directory replaced. */
    void (*on_removed)(struct node *n);
    struct loop_timer lease_timer, space_timer, raft_timer, commit_timer;
};

static inline const struct replica_region_hooks *region_hooks_of(const struct node *n)
{
    return n->machine.region ? n->state.replica->regions : NULL;
}

/* ---- recovery.c ---- */

/* Loads the data directory into the state machine and Raft. members is the initial membership for a
 * new cluster. Logs the reason and returns false on failure. */
bool recovery_load_data_dir(struct node *n, struct raft_member *members, size_t count);

/* ---- start.c, auto_join.c ---- */

/* Records the ids that the cluster has given to this joining node. */
void replica_on_joined(struct node *n, uint64_t cluster, uint64_t member);
/* Starts asking the other initial members whether the cluster exists. On failure, writes the reason
 * to why (PEERS_WHY_MAX bytes). */
enum err auto_join_start(struct node *n, const struct raft_member *members, size_t count,
                         uint64_t cluster, uint64_t self, char *why) MUST_CHECK;
/* True if --auto-join is in progress, and every other initial member has replied that the cluster
 * does not exist yet. */
bool auto_join_no_peer_has_cluster(const struct node *n);

/* ---- restored.c ---- */

/* Returns false, and logs the reason, if the data directory is freshly restored and the
 * command-line options describe another cluster or another member. */
bool restored_data_dir_matches_command_line(struct node *n, const struct raft_start *start);

/* ---- proposer.c ---- */

/* Returns the last proposal that was queued in this event loop iteration, or NULL. */
struct proposal *proposer_newest_proposal(struct node *n);
/* Queues a command that another member has forwarded. Returns the errors of replica_propose,
 * ERR_NO_LEADER or a validation error. */
enum err proposer_add_forwarded(struct node *n, struct span command, struct proposal p) MUST_CHECK;
/* Queues a write that the leader had delayed so that another, repeatedly conflicting write could
 * commit first (write_turn.h). The admission checks run at this point, as they do for a forwarded
 * command. */
enum err proposer_add_released(struct node *n, struct span command, struct proposal p) MUST_CHECK;
void proposal_report_failure(struct node *n, const struct proposal *p, enum err e);
/* Passes an event to Raft with the current time, which Raft uses to check its leader lease.
 * proposer_step_raft_and_update also handles the resulting update. */
enum err proposer_step_raft(struct node *n, struct raft_event *event,
                            struct raft_update *u) MUST_CHECK;
enum err proposer_step_raft_and_update(struct node *n, struct raft_event *event) MUST_CHECK;
/* True if this member has applied the log up to the commit index that it last received from a
 * leader. */
bool replica_has_applied_known_commit(const struct node *n);
/* Sets the timer to the timeout in Raft's latest update. */
void proposer_arm_raft_timer(struct node *n);
/* Queues the update's log records and sends its messages. */
void proposer_handle_update(struct node *n, const struct raft_update *u);
void proposer_process_pending(struct node *n);
void proposer_fail_all(struct node *n); /* at shutdown, fails all pending requests */
void proposer_on_checkpoint_installed(
    struct node *n); /* called after a received checkpoint replaced the state */
/* Reports ERR_TIMEOUT as the final outcome of proposal `p`, to both its waiter and its observer.
 * Neither is called again if the proposal commits later. The observer could instead wait for the
 * real outcome, but would then never be called if the process were killed first. */
void proposal_time_out(struct node *n, struct proposal *p);
void proposer_expire_requests(struct node *n);
void proposer_on_raft_timer(void *context);
void proposer_on_commit_timer(void *context);

void staleness_mark_caught_up(struct staleness_tracker *t, struct raft_known known_commit,
                              uint64_t applied_index);
/* Called when Raft may know a newer commit index. */
void replica_recompute_staleness(struct node *n);
/* On a follower: requests a read index if none was requested recently. */
void replica_request_periodic_read_index(struct node *n);
void replica_check_for_stall(struct node *n); /* called every second */

/* ---- space.c ---- */

void store_space_check_full(struct node *n); /* called after entries were applied */
/* Measures disk and store usage, and updates whether they count as full. `segment_alloc_failed` is
 * true if no spare log segment could be allocated. */
void store_space_update_usage(struct node *n, bool segment_alloc_failed);
/* Counts appended log bytes, and checks free disk space after every SPACE_CHECK_BYTES. Call it
 * after each append to the log. */
void store_space_check_disk_after_log_append(struct node *n, size_t bytes);
/* True if writes are refused for any space-related reason, including the NOSPACE alarm. */
bool store_space_is_exhausted(const struct node *n);
/* True if the store is over its size limit, and the tombstones at the compact revision take more
 * than 5% of that limit. The last compaction has kept these tombstones. Freeing them takes another
 * compaction, at a later revision. */
bool store_is_full_of_tombstones(const struct node *n);
/* Returns the write's priority for the space reserve, which decides whether a full store accepts
 * the write. A priority that is already set in `r` is kept. */
struct request_reserve store_space_get_write_priority(struct node *n, const struct request *r);
/* Returns ERR_NOSPACE if this member has too little space for the write. */
enum err store_space_admit_write(struct node *n, const struct request *r) MUST_CHECK;
/* Returns how many more bytes of commands fit in the log without allocating disk space. */
int64_t store_space_log_bytes_left(const struct node *n);
/* Returns ERR_NOSPACE if disks are full and `r` would use preallocated log space that is reserved
 * for more important requests. Call it after adding `r` to the pending commands. */
enum err store_space_check_log(struct node *n, const struct request *r) MUST_CHECK;
/* Adds `bytes`, the size of a batch of log records, to follower_log_bytes. That field estimates how
 * much log space the followers with full disks have used. */
void store_space_update_follower(struct node *n, size_t bytes);
/* If the write `r` uses the store space that is reserved for emergency writes, counts it against
 * that reserve. Call it after the write is proposed. */
void store_space_charge_write_to_reserve(struct node *n, const struct request *r);

/* ---- vitals.c ---- */

void member_health_poll_peers_and_check_self(struct node *n);
/* Checks the clock's skew, unless it is known already. */
void member_health_ensure_clock_check(struct node *n);
void member_health_handle_peer_message(struct node *n, uint64_t from, const struct peer_frame *f);
bool member_health_clock_is_suspect(const struct node *n);
bool member_health_is_fit_to_lead(const struct node *n);
/* Returns a reason not to transfer the leadership to member `id`, such as "its disk is full". A
 * member with such a problem would give up the leadership again at once. Returns NULL if member
 * `id` is at least as fit to lead as the local member. */
const char *replica_explain_why_member_cannot_lead(const struct node *n, uint64_t id);
bool replica_member_has_full_disk(const struct node *n, uint64_t id);
/* True if so many voting followers have full disks that the rest cannot form a quorum. */
bool replica_is_quorum_blocked_by_full_disks(const struct node *n);
/* On the leader: estimates how many more bytes of log a quorum can store, ignoring the leader's own
 * disk. */
int64_t member_health_quorum_free_bytes(const struct node *n);

/* ---- apply.c ---- */

void apply_committed_entries(struct node *n);
/* Abandons the entry that is being applied in steps and fails its proposal with e. Used at shutdown
 * and before the state is replaced. */
void large_delete_abort(struct node *n, enum err e);
/* Sends ERR_TIMEOUT to the client of the running large delete, if its wait began earlier than
 * `wait_began_before_ms`. */
void large_delete_time_out(struct node *n, int64_t wait_began_before_ms);
void replica_record_txn_metrics(struct metrics *m, const struct kv_txn_result *t);

/* ---- leasing.c ---- */

/* Stops the lease countdown if this member is no longer the leader or the term has changed. Must be
 * called before `u` is stored in replica->update. */
void leasing_on_raft_update(struct node *n, const struct raft_update *u);
/* Call before applying each entry. When a new leader applies the first entry of its own term, this
 * restarts the countdown of all leases. */
void leasing_before_apply(struct node *n, uint64_t term);
void leasing_arm_timer(struct node *n); /* call when deadlines have changed */
void leasing_on_timer(void *context);
/* Proposes checkpoints of the remaining TTL for the leases that are due for one. */
void leasing_propose_ttl_checkpoints(struct node *n);
void leasing_retry_renewals(struct node *n); /* retries the queued renewals */
void leasing_fail_renewals(struct node *n);  /* at shutdown, fails the queued renewals */
/* Proposes to remove the lease's checkpoint of its remaining TTL. ERR_STOPPED and
 * ERR_TOO_MANY_REQUESTS may be retried. */
enum err leasing_clear_ttl_checkpoint(struct node *n, int64_t lease) MUST_CHECK;
void leasing_process_renewal(struct node *n, struct renewal r);

/* ---- cluster_version.c ---- */

/* Refuses peers that do not support the current cluster version. */
void cluster_version_refuse_older_peers(struct node *n);
void cluster_version_on_applied(struct node *n);
/* On the leader, raises the cluster version once all members support the higher version. */
void cluster_version_try_raise(struct node *n);

/* ---- upkeep.c ---- */

void upkeep_open(struct node *n);
void upkeep_close(struct node *n);
/* Does a limited amount of background work at the end of a loop iteration. Returns true if more is
 * ready. */
bool upkeep_step(struct node *n);
void upkeep_tick(struct node *n);
/* True while a checkpoint, a segment allocation or a log trim is in progress. */
bool upkeep_has_disk_work(const struct node *n);
void upkeep_write_final_checkpoint(
    struct node *n); /* writes a checkpoint at a clean stop; blocks */

/* ---- compactor.c ---- */

bool compactor_open(struct node *n); /* logs the reason and returns false on failure */
bool compactor_check_settings(struct node *n, const struct params *p, char *why);
void compactor_on_settings_changed(struct node *n, const struct params *before);
void compactor_close(struct node *n);
void compactor_tick(struct node *n);
/* Copies the compaction request `r` to `out`, adds this node's history retention settings, and
 * returns `out`. Returns `r` instead if the cluster version is too old for retention settings. */
const struct request *compactor_add_retention(const struct node *n, const struct request *r,
                                              struct request *out);
