/* replica: this node's copy of the replicated log. Every write passes through it to the other
 * members and the disk, and is then applied. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "core/clock/clock.h"
#include "core/raft/raft.h"
#include "node/replica/cluster.h"
#include "node/replica/peer/lines.h"
#include "node/replica/on_commit.h"
#include "node/replica/peer/peers.h"
#include "node/replica/reconfigure.h"
#include "node/replica/waiter.h"

struct arena;
struct node;
struct proposal_observer;
struct subsystem;
struct reply;
struct request;
struct txn;

extern const struct subsystem replica_subsystem;

/* True if this is the first start after the data directory was restored from a backup of
 * `backup_cluster_id`. A backup that records no cluster id matches every cluster. */
bool replica_is_first_start_after_restore(const struct node *n, uint64_t backup_cluster_id);

/* ---- writing and reading ---- */

enum {
    REQUEST_TIMEOUT_MS = 7000, /* as in etcd: 5 s plus two election timeouts */
};

/* Proposes a write, locally or through the leader. The waiter `t`, if not NULL, receives the
 * outcome later. If this returns an error (ERR_STOPPED, ERR_NOSPACE, ERR_TOO_MANY_REQUESTS, ...),
 * nothing was proposed.
 *
 * Pass 0 for `lease`, except when the leader expires a lease or clears a lease's TTL checkpoint. In
 * those cases, pass the id of the lease. */
enum err replica_propose(struct node *n, const struct request *r, struct waiter *t,
                         int64_t lease) MUST_CHECK;
/* A write counts as contended once its compares have failed this many times. */
enum { WRITE_TURN_CONFLICTS = 3 };
/* Like replica_propose, for a transaction that was built from this member's state, with compares
 * that fail if the state has changed. The leader may delay it briefly, so later proposals can
 * overtake it.
 *
 * `conflicts` is the number of earlier attempts whose compares failed. After a few failures, the
 * leader delays competing writes while this member retries (write_turn.h). */
enum err replica_propose_planned(struct node *n, const struct request *r, struct waiter *t,
                                 uint8_t conflicts) MUST_CHECK;
/* Called when a write from another region has failed its compares here. Extends this member's write
 * turn (write_turn.h), if it has one, so that the other region has time to retry. The extension
 * ends when the retry arrives (write_turn_on_retried_write_received), or on a timeout.
 *
 * The turn is extended only if `conflicts` is at least WRITE_TURN_CONFLICTS, and only for one
 * write. `write_id` identifies that write and must not be 0. */
void replica_extend_write_turn(struct node *n, uint64_t write_id, uint8_t conflicts);
void write_turn_on_retried_write_received(struct node *n, uint64_t write_id);
/* True if a retry that takes attempt_ms fits into one write turn, the period in which the leader
 * holds back competing writes (write_turn.h). */
bool replica_retry_fits_in_write_turn(int64_t attempt_ms);
/* Proposes a transaction with the server's own permissions, without a waiter. Returns the errors of
 * replica_propose, or ERR_UNHEALTHY on a follower that cannot keep up with the log.
 *
 * Callers retry until they see the transaction applied locally. A lagging follower applies it late,
 * so without this refusal the retries would flood the log. */
enum err replica_propose_txn(struct node *n, const struct txn *t) MUST_CHECK;
/* Attaches a waiter to the proposal that was just accepted. A background write gets its result this
 * way: it proposes without a waiter, and then calls this function. A proposal that has a waiter
 * from the start counts as a client's write, which is refused sooner during an overload. */
void replica_await_last_proposal(struct node *n, struct waiter *waiter);
/* Returns the error that the request would get now, without proposing it. Besides the errors of
 * replica_propose, this may be ERR_QUOTA_EXCEEDED or ERR_CORRUPT_CLUSTER. */
enum err replica_dry_run(struct node *n, const struct request *r) MUST_CHECK;
/* True if a linearizable read can be served at once, because no other member could be the
 * leader. */
bool replica_can_skip_read_index(struct node *n);
/* Serves a read from the local state, without a read index. */
void replica_read_local(struct node *n, const struct request *r, struct arena *arena,
                        struct reply *reply);
/* Registers a callback for the outcome of the latest proposal of this loop iteration. */
void replica_observe_last_proposal(struct node *n, struct proposal_observer *note);
/* True while a received checkpoint replaces the state. */
bool transfer_is_loading_snapshot(const struct node *n);
/* True if compaction or a checkpoint install is about to free key versions, so that no other thread
 * may be given a pointer to one. */
bool upkeep_will_free_versions(const struct node *n);

/* Returns the maximum staleness of this member's state. Every entry that was committed more than
 * that many milliseconds ago has been applied. */
int64_t replica_staleness_ms(struct node *n);
/* Returns the staleness above which a member counts as lagging behind the cluster. */
int64_t replica_lag_limit_ms(const struct node *n);
/* True if this member is applying entries soon after they are committed. False while it replays its
 * log or lags behind. */
bool replica_is_caught_up(struct node *n);
/* True if there is a leader, but this member has been unable to apply newly committed entries for
 * about five seconds. Other members have newer data, so this member must not serve its state as
 * current. */
bool replica_is_stalled(const struct node *n);
/* True if member `id` is stalled: it has a leader but cannot keep up with the log. For another
 * member, this relies on what it has reported in the last few seconds. */
bool replica_member_is_stalled(const struct node *n, uint64_t id);
/* True if member `id` has answered within the last few seconds. An open connection is not enough,
 * because a frozen process stays connected. */
bool replica_is_member_responsive(const struct node *n, uint64_t id);
/* On the leader: true if the member has answered a Raft message within the election timeout. When a
 * member starts, this becomes true up to a second earlier than replica_is_member_responsive. */
bool replica_is_follower_recently_active(const struct node *n, uint64_t id);
/* Returns how many entries the leader has committed that are not applied here. */
uint64_t replica_count_unapplied_entries(const struct node *n);
/* True once this member has caught up with a leader since it started. */
bool replica_has_caught_up_once(const struct node *n);

/* ---- requests to the leader ---- */

/* True if another member is the leader and is connected. */
bool forward_can_reach_leader(const struct node *n);
/* Requests a read index, and calls the waiter's `read` callback once that index is applied. If
 * `lease` is not 0, renews that lease instead and calls the `renewed` callback. */
void forward_await_read_index(struct node *n, struct waiter *t, int64_t lease);
/* Asks the leader for the remaining TTL of a lease, and passes it to the waiter's `looked`
 * callback. */
void forward_get_lease_ttl(struct node *n, struct waiter *t, int64_t lease);
/* Renews a lease on the leader. The waiter's `renewed` callback may be called at once or later. */
void leasing_renew_lease(struct node *n, struct waiter *t, int64_t lease);

/* Requests a read barrier and returns its number, which the caller polls with
 * read_barrier_has_passed. The barrier has passed once this member has applied everything that was
 * committed before this call. Without a quorum, that may never happen. Many callers share one read
 * index request. */
uint64_t read_barrier_begin(struct node *n);
bool read_barrier_has_passed(const struct node *n, uint64_t barrier);
/* True if this member is the leader and has applied everything that it knows to be committed. A
 * write then needs no read barrier. This is safe even if another leader has been elected without
 * this member's knowledge, because the write then cannot commit. */
bool read_barrier_is_unnecessary(const struct node *n);

/* ---- cluster status ---- */

bool replica_is_leader(const struct node *n);
/* True if this is the home region, where configs, drafts, secrets and the like are written. Always
 * true without regions. Background tasks may change such data only in the home region. */
bool replica_is_in_config_home_region(const struct node *n);
bool replica_is_home_region_leader(const struct node *n);
uint64_t replica_leader_id(const struct node *n); /* 0 if no leader is known */
/* True if this node leads and has applied all entries of earlier terms. Only then does it track
 * lease deadlines. */
bool replica_is_caught_up_leader(const struct node *n);
const struct cluster *replica_members(const struct node *n);
/* Returns the highest committed index that is on this member's disk. Other members may have applied
 * more, even if this member is the leader; see replica_count_unapplied_entries. */
uint64_t replica_commit_index(const struct node *n);
uint64_t replica_last_index(const struct node *n); /* index of the newest log entry */
/* On the leader, gets the replication progress of another member. Returns false if it is
 * unknown. */
bool replica_get_follower_progress(const struct node *n, uint64_t id, struct raft_progress *out);

/* Returns the comma-separated client URLs that this node advertises, or "" if they are not known
 * yet. */
const char *replica_client_url(const struct node *n);
void replica_set_client_url(struct node *n, const char *url); /* up to PEER_URL_MAX bytes */

/* ---- the wall clock ---- */

/* While a majority of the voters agree on the time, loop_wall_ms returns that time, whatever this
 * machine's clock says. Without such a majority, it returns the time of this machine's clock. */

/* True if the wall clock can be trusted. Time-based deletion, publishing and rotation must not run
 * while this is false. */
bool replica_clock_is_trusted(const struct node *n);
enum clock_state replica_clock_state(const struct node *n);

/* ---- startup: the log on disk is applied before any client is served ---- */

/* Call before replica_load_data_dir_or_require_join. `log_segment_bytes` is the size of a log
 * segment. `on_member_removed` is called each time a peer reports that this member was removed or
 * that its data directory was replaced. */
void replica_configure_segments(struct node *n, uint32_t log_segment_bytes,
                                void (*on_member_removed)(struct node *n));

enum replica_start_result {
    REPLICA_STARTED, /* the state is loaded */
    /* The node is asking the cluster for its id; see replica_poll_join_completion. */
    REPLICA_JOINING,
    REPLICA_REFUSED, /* the reason has been logged */
};
enum replica_start_result replica_load_data_dir_or_require_join(struct node *n) MUST_CHECK;
/* True once this joining node knows its member id; then call replica_load_data_dir_or_require_join
 * again. */
bool replica_poll_join_completion(struct node *n);
bool replica_connect_peers(struct node *n); /* logs the reason and returns false on failure */

bool replica_store_is_nearly_full(const struct node *n); /* true above 3/4 of the store's limit */
/* Returns the index of the last log entry that this member had at startup. The result is lowered if
 * a leader has since truncated the log. */
uint64_t replica_last_index_at_startup(const struct node *n);
/* True once this member no longer expects the leader to raise the cluster version. A newly started
 * member reports "not ready" until then. Once true, the result stays true. */
bool replica_cluster_version_is_settled(const struct node *n);
/* True if the operator keeps the cluster version from rising, in the store or at this member. */
bool replica_version_is_held(const struct node *n);
bool replica_is_newest_version(uint64_t version); /* the newest that this release knows */
/* Says which members keep the cluster version from rising, and why. Returns "" if none does. */
const char *replica_name_version_obstacles(const struct node *n, struct arena *arena);
/* True while a new server without peers writes its first version, which takes one disk sync. */
bool replica_awaits_own_first_version(const struct node *n);
/* True if this release can serve at that cluster version, or has passed it. */
bool replica_supports_version(uint64_t version);
/* True if the checkpoint and log that were read at startup leave authentication enabled. */
bool replica_auth_was_enabled_at_startup(const struct node *n);

/* Checks that the author of a forwarded command is still authenticated. The leader calls it,
 * because the follower that accepted the command may have stale state. An error refuses the command
 * before it enters the log. */
typedef enum err author_check(struct node *n, const struct request *r);
void replica_set_author_check(struct node *n, author_check *check);

/* Called when a server with an empty data directory asks to join. The callback starts adding the
 * server if a join token was redeemed for `peer_url` and the server is not a member yet. It then
 * returns a message that the joining server writes to its log. Otherwise it returns NULL. */
typedef const char *member_admission(struct node *n, struct span peer_url);
void replica_set_join_admission_hook(struct node *n, member_admission *admission);

/* ---- hooks for replication between regions: called only if regions are configured ---- */

struct replica_region_hooks {
    /* Checks whether a command may be proposed. Sets *stamped if the command needs a timestamp from
     * the leader's clock. */
    enum err (*admit)(struct node *n, const struct request *r, bool *stamped);
    /* Builds the command that carries the leader's clock reading. It is proposed ahead of any batch
     * in which a command needs a timestamp. */
    void (*clock)(struct node *n, struct request *out);
    /* Called for each applied command, before any other subsystem is notified. */
    void (*applied)(struct node *n, const struct reply *reply);
    /* Called when a checkpoint begins. Jobs that the hook submits to the checkpoint writer thread
     * run before the checkpoint is written. */
    void (*checkpoint)(struct node *n);
};
/* Sets the hooks for replication between regions; NULL removes them. */
void replica_set_region_hooks(struct node *n, const struct replica_region_hooks *hooks);
const char *replica_peer_url(const struct node *n); /* the address that other members dial */

/* ---- capacity ---- */

/* True if writes are refused for lack of disk or memory. */
bool replica_is_out_of_disk_or_memory(const struct node *n);
/* True if this member refuses ordinary writes for lack of space. A follower with a full disk does
 * not refuse them as long as it can keep up with the log; it forwards them to the leader. */
bool replica_is_out_of_space(const struct node *n);
/* True if the log has space for logins. When disks are nearly full, logins are refused so that the
 * remaining log space is left for more urgent writes. */
bool replica_has_log_space_for_logins(const struct node *n);
/* True if the full disks of other members are the only reason why ordinary writes are refused. */
bool replica_peer_disks_are_full(const struct node *n);
/* True if nothing can be committed, because too many voters are down or do not store entries. */
bool replica_quorum_is_stalled(const struct node *n);
/* True if this member is stalled (replica_is_stalled), but a majority of the voters has recently
 * reported that they are working. A member that gets no such reports returns false, because it may
 * be cut off by a partition. */
bool replica_is_stalled_alone(const struct node *n);
/* True if the write would exceed --quota-backend-bytes, and does not fit in the reserve that a full
 * store keeps for emergency writes either. */
bool replica_is_over_quota(struct node *n, const struct request *r);
int64_t replica_store_bytes_max(const struct node *n);
bool replica_compacts_automatically(const struct node *n);
/* Returns the revision that is compacted, or that the leader would compact if nothing held it. */
int64_t replica_wanted_compaction(const struct node *n);
/* True if a proposal waits to be applied. */
bool replica_has_unapplied_proposals(const struct node *n);
/* Blocks until a received checkpoint that is being verified or loaded has replaced the state. Call
 * this before the subsystems end, because they are notified of the replacement. */
void replica_finish_checkpoint_install(struct node *n);
/* True if a proposal has waited longer than pending-wait-ms. */
bool replica_has_overdue_proposal(struct node *n);

/* ---- for sending the state as a file, using jobs on the checkpoint writer thread ---- */

struct storage;
struct worker;
struct storage *replica_storage(const struct node *n);
struct worker *replica_checkpoint_thread(const struct node *n);
