/* replication_int: declarations shared by the files of this module. All work is triggered by frames
 * and by one timer, so a server without regions spends no time on it. */
#pragma once
#include "core/event/regions.h"
#include <stdio.h>
#include "base/check.h"
#include "core/region/repair/sync.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replication/outbox.h"
#include "node/replication/replication.h"
#include "node/replica/replica.h"

enum {
    TICK_MS = 100,
    HEARTBEAT_MS = 500,
    BATCH_MS = 10, /* interval between batches of records, unless BATCH_RECORDS are waiting */
    BATCH_RECORDS = 100,
    DETAIL_BYTES = 800,
    INCIDENT_MS = 3600 * 1000, /* how long an alarm stays active after a one-time incident */
};

enum alarm_kind {
    TROUBLE_NONE,
#define ALARM(NAME, name, advice) TROUBLE_##NAME,
#include "node/replication/alarm.def"
#undef ALARM
    TROUBLES
};

/* The sending side of one replication stream, to which another region's leader has subscribed. */
struct replication_sender {
    uint64_t id, origin, sent;
    uint32_t group;
    int64_t credit, sent_ms;
};

/* A connection with a member of another region, or between a follower and its own leader. */
struct region_channel {
    struct region_conn *line;
    struct remote_region *remote; /* the peer that we dialed; NULL for an inbound connection */
    uint64_t id;                  /* changes with each reconnect */
    uint64_t federation;
    uint64_t member; /* the peer's member id if it is in this cluster, else 0 */
    char name[REGION_NAME_MAX + 1];
    bool up;
    /* True for an extra connection that carries only the forwarded requests that the region's usual
     * member cannot serve (fallback.c). */
    bool is_fallback;
    uint8_t version; /* the protocol version that both ends agreed on */
    /* True if, according to its last heartbeat, the peer is not lagging and its writer ID is still
     * valid. */
    bool current;
    bool drills;
    /* The regions that the peer has no contact with, as a bit mask of region table indexes. */
    uint32_t unreachable;
    uint64_t refused;
    uint8_t fault; /* enum region_fault */
    uint64_t origin, sent_ms;
    int64_t up_ms, last_seen_ms, fresh_ms;
    /* Used only while this cluster is on standby. True if the peer reports that it has had no
     * contact with any active cluster of our region for REGION_AWAY_MS. */
    bool misses_us;
    /* Used while this cluster is on standby. The time since which the peer has been reporting that
     * another cluster acts as our region, or 0 if it reports no such cluster. */
    int64_t hears_us_ms;
    bool recovering;       /* the peer's last heartbeat had the state REGION_REPORTED_RECOVERING */
    int64_t delay_ms;      /* upper bound on the heartbeat's transit time */
    int64_t clock_base_ms; /* the peer's wall clock minus our monotonic clock */
    int64_t clock_ms;      /* when clock_base_ms was measured */
    struct buf word;       /* the last gossip message with the peer's region table */
    enum err word_err;
    bool word_due; /* the received gossip message has not been evaluated yet */
    /* Identifies the region table that we last sent on this channel, so that it is not sent twice.
     * The value is the table's gossip sequence number plus 1, or 0 if none was sent. */
    uint64_t word_sent;
    VEC(struct replication_sender) supplies;
    struct anti_entropy_server *source;
    bool source_due;
};

/* A replication record is overdue if another region has not confirmed it within about 10 s. To find
 * such records, we sample our newest record number every WRITTEN_SAMPLE_MS, and keep the last
 * WRITTEN_SAMPLES samples. Records up to the oldest sample are at least 10 s old. */
enum { WRITTEN_SAMPLES = 3, WRITTEN_SAMPLE_MS = 5000 };

/* Another region's replication progress in one group. */
struct region_group_progress {
    uint32_t group;
    struct version_vector has;
    struct region_record_id
        reported; /* the last record that the region had written at reported_ms */
    int64_t reported_ms;
    /* Used to advance `complete_ms`. At the time `awaited_ms`, the remote region's newest record
     * was `awaited`. Once this member has applied that record, it sets `complete_ms` to
     * `awaited_ms`. */
    struct region_record_id awaited;
    int64_t awaited_ms;
    int64_t complete_ms; /* everything the region wrote before this time is applied here */
    /* A history of how far our own region has written. Every WRITTEN_SAMPLE_MS, the number of its
     * newest record is added, so the oldest sample comes first. The record numbers belong to the
     * writer ID `written_origin`. */
    uint64_t written[WRITTEN_SAMPLES], written_origin;
    int64_t sampled_ms;
};

struct smoothed_health {
    struct region_health_status standing;
    enum region_health found; /* the latest observed health, first seen at found_ms */
    int64_t found_ms, not_before_ms;
    /* True if the region has ever been healthy enough to receive traffic. An improvement of its
     * health is normally delayed to prevent flapping, but not while this is false. */
    bool served;
};

struct remote_region {
    struct span name;
    struct region_channel channel;
    char url[REGION_URL_MAX + 1];
    size_t next_url;
    int64_t last_seen_ms; /* last heartbeat; initially when we began connecting */
    /* When a heartbeat last arrived on our outbound connection. This is also set to the current
     * time when the region comes back after an outage. In contrast, `last_seen_ms` counts
     * heartbeats on any connection. So if `reached_ms` is much older, the region can connect to us,
     * but we cannot connect to it. */
    int64_t reached_ms;
    int64_t listed_ms;  /* When the region table last listed the remote region. */
    int64_t relayed_ms; /* when a third region last relayed the remote region's gossip, or 0 */
    /* `writable_ms` is when the remote region was last known to accept service catalog writes, or
     * 0.
     *
     * A region that has refused such writes counts as read-only until `read_only_until_ms`. That
     * time is a while after the region starts to accept writes again, so that it can first publish
     * its services. */
    int64_t writable_ms, read_only_until_ms;
    /* `publishing_origin` is the writer ID under which the remote region is able to publish its
     * service catalog to other regions. `publishing_ms` is when this member first saw that it could
     * do so under that ID. */
    uint64_t publishing_origin;
    int64_t publishing_ms;
    int64_t compared_ms;
    /* Counts of the remote region's missing records; an increase raises a data loss alarm. `lost`
     * records reached no other region. `left_behind` records were still unreplicated when the
     * region was removed. */
    uint64_t lost, left_behind;
    uint64_t conflicts; /* that the remote region stores, as it last reported */
    bool had_contact, takes_homes;
    /* True once we have checked that our disk was not rolled back, as far as the remote region can
     * show. The check passes if this member has every record of our region that the remote region
     * has received. */
    bool saw_no_rollback;
    /* This remote region has confirmed our home lease until this time (home_lease.c). */
    int64_t confirmed_until_ms;
    uint8_t state; /* enum region_reported_state */
    uint8_t fault;
    struct smoothed_health verdict;
    unsigned refusal;
    uint64_t epoch, origin;
    /* silences_s[i] is how many seconds the remote region has had no message from region i. The
     * index refers to the remote region's own copy of the region table. */
    uint64_t silences_s[REGIONS_MAX];
    VEC(struct region_group_progress) groups;
    char error[REGION_FRAME_TEXT_MAX + 1];
};

/* Tracks the commands that one component has proposed until they are applied. */
struct proposer {
    struct waiter waiter;
    struct replication *replication;
};

struct intakes {
    struct proposer proposer;
    VEC(struct replication_receiver *) all;
    /* Size of the received records that are proposed to Raft but not yet applied. */
    size_t logged_bytes;
    /* Index in `all` of the receiver that proposes its records first; rotates for fairness. */
    size_t first;
    size_t reserve_used_bytes; /* bytes proposed since this member ran out of space */
    /* If true, every incoming replication stream must restart after its last applied record. This
     * happens as soon as no proposal is in flight. */
    bool stale;
    int64_t not_before_ms;
};

struct fence {
    /* True if we know the clocks of so many peers that they could outvote our own clock. Only then
     * are `low_ms` and `high_ms` valid. */
    bool known;
    /* If our wall clock minus our monotonic clock is below this value, our wall clock is too far
     * behind the peers' clocks. */
    int64_t low_ms;
    /* The upper limit for the offset between our clocks (wall clock minus monotonic clock). A
     * larger offset means that our wall clock is too far ahead of the peers' clocks. */
    int64_t high_ms;
    int64_t handed_ms;
};

struct standby {
    /* Normally 0. Set to this cluster's writer id if a peer's newer region table lists a different
     * writer id for our region. That means either that another cluster has replaced this one, or
     * that this member merely lags behind its leader. */
    uint64_t superseded;
    /* When a peer's region table first suggested that this cluster was replaced. The clock is
     * loop_lasting_ms. */
    int64_t superseded_ms;
    /* True once this member is sure that another cluster has replaced this one, and that it is not
     * merely lagging behind its leader. */
    bool confirmed;
    /* When to retry storing the record which says that another cluster has replaced this one. */
    int64_t store_ms;
    /* The name of a region that has reported a rival, which is another cluster that claims to be
     * our region. Empty if there is no such report. */
    char witness[REGION_NAME_MAX + 1];
    int64_t retry_ms;
};

/* The lease that lets this region write as a home region. All times are from loop_lasting_ms. */
struct home_lease {
    /* Shows whether `homes` is up to date. It is 1 plus the gossip sequence number that the region
     * table had when `homes` was computed. Set it to 0 to have `homes` recomputed. */
    uint64_t version;
    /* Hash of the prefixes that have this region as their home; 0 if it needs no lease. */
    uint64_t homes;
    struct region_failover setting; /* as it was when `homes` was computed */
    int64_t since_ms;               /* when `homes` last changed */
    /* The time after which no previous home region can still be writing; 0 until a majority of
     * regions has confirmed this region's lease. */
    int64_t settled_ms;
    bool was_missing; /* the lease was not held at the last tick */
};

struct trust {
    bool known; /* true if current_ms is valid */
    /* True if, at the last tick, this region's copy of the users and roles was too stale to
     * trust. */
    bool refuses;
    /* When our copy of the users and roles was last known to be up to date. The clock is
     * loop_lasting_ms. */
    int64_t current_ms;
    /* The time up to which this member had applied the other regions' writes when we last looked.
     * `current_ms` is computed from that time, but only when the time has changed. This copy serves
     * to detect the change. */
    int64_t complete_ms;
    /* There is a store key that records when our users and roles were last up to date. `revision`
     * is that key's revision when we last read it. It is kept to detect changes: `current_ms` is
     * updated from the key only when the revision differs. */
    int64_t revision;
};

struct alarms_raised {
    VEC(struct raised *) all;
    char outbox_why[DETAIL_BYTES];
    int64_t outbox_ms, repaired_ms, proposed_ms, sourced_ms;
    /* True once this leader has queued the fork alarm. The alarm says that the cluster has lost
     * replication records that it wrote itself, as after a disk rollback. */
    bool forked;
};

/* These values are persisted. Add new ones at the end, and never renumber them. */
enum data_loss_kind {
    LOSS_LOST,
    LOSS_LEFT_BEHIND,
    LOSS_ROLLED_BACK,
    LOSS_FORGOTTEN,
    LOSS_UNVERIFIED,
    LOSS_DOUBTFUL_COPY,
    LOSS_OVERRIDE,
    LOSSES
};

struct unsaved_loss {
    enum data_loss_kind loss;
    char region[REGION_NAME_MAX + 1];
    uint64_t count; /* number of lost replication records, or 0 if unknown */
    /* True if `count` may be higher than the number of lost client writes. The region was sending
     * the existing keys of a newly shared prefix, so some lost records may be only copies of old
     * data. */
    bool counts_copies;
    int64_t revision; /* the store's revision when the loss was detected */
    int64_t retry_ms;
};

struct replication {
    struct node *n;
    const struct region_hooks *hooks;
    struct outbox outbox;
    struct region_sync *sync;
    struct proposer sync_proposer;
    size_t sync_refused; /* proposals that failed; not yet reported to core/region/sync */
    struct region_sync_status synced;
    char sync_source[REGION_NAME_MAX + 1];
    char scrub_from[128]; /* the key of the next conflict to check for destroyed secrets */
    VEC(struct remote_region *) remotes;
    struct remote_region *leader; /* this cluster's leader, while this member is a follower */
    VEC(struct region_channel *) channels; /* inbound and outbound */
    VEC(struct fallback *) fallbacks;
    struct intakes intakes;
    struct fence fence;
    struct standby standby;
    struct home_lease home_lease;
    struct trust trust;
    int64_t first_tick_ms; /* when this member first ran with a region table */
    struct alarms_raised alarms;
    struct move_notes moves;
    VEC(struct unsaved_loss) losses;
    VEC(struct region_forwarded_request *) forwardings; /* sorted by id */
    VEC(struct region_admin_task_run *) tasks;
    /* A proposal that fails may be in the Raft log anyway. So whenever a task's proposal fails,
     * this is set to the index of the last log entry. Until that entry is applied, the failed
     * command may still take effect. */
    uint64_t failed_task_index;
    VEC(struct unreplicated_writes_query *) inquiries;
    VEC(struct global_quorum_request *) quorums;
    VEC(struct poll *) polls;
    VEC(struct region_ping *) probes;
    struct smoothed_health verdict;
    uint8_t fault;
    uint64_t overloads;
    int64_t overloaded_until_ms;
    int64_t drill_until_ms;
    uint64_t refused; /* this member's requests that failed to reach another region */
    /* Number of requests that our followers could not forward to another region. */
    uint64_t refused_by_followers;
    bool local_requests; /* forwarded requests are waiting to run on this member */
    struct loop_timer timer;
    /* The times at which the periodic tasks are next due. */
    int64_t tick_ms, heartbeat_ms, second_ms, vectors_ms;
    uint64_t last_id;
    uint64_t term; /* the term in which this member leads, or 0 */
    uint64_t proof;
    /* The last seen values of these counters, kept to detect changes:
     * - `version`: changes of the region table;
     * - `jumps`: resets of version vectors;
     * - `repaired`: entries that anti-entropy has repaired. */
    uint64_t version, jumps, repaired;
    uint8_t state; /* enum region_reported_state */
    bool running, working, sync_due, advanced, vectors_due;
    struct buf frame, scratch;
    /* Scratch memory for decoding a replication record; reset for each record. */
    struct arena arena;
};

static inline int64_t region_now_ms(const struct replication *r)
{
    return loop_now_ms(r->n->loop);
}

static inline const struct region_table *region_active_table(const struct replication *r)
{
    return regions_current_table(r->n->machine.regions);
}

static inline struct span region_own_name(const struct replication *r)
{
    return regions_local_name(r->n->machine.regions);
}

static inline uint64_t region_last_applied(const struct replication *r, uint32_t group,
                                           uint64_t origin)
{
    return version_vector_get(region_applied_version_vector(r->n->machine.region, group), origin);
}

/* ---- region.c ---- */

/* Schedules this module's work to run in at most max_delay_ms. */
void region_schedule_replication_timer(struct replication *r, int64_t max_delay_ms);
uint64_t region_federation_id(const struct replication *r); /* the federation id, or 0 */
enum err region_propose_command(struct replication *r, const struct region_command *c,
                                struct waiter *waiter);
/* Proposes a region command with this cluster's id and a fingerprint of its seal key added. On
 * standby it returns ERR_REGION_STANDBY. */
enum err region_propose_with_fingerprint(struct replication *r, struct region_command c,
                                         uint64_t federation_id, struct waiter *waiter);

/* ---- channel.c: the handshake and frame dispatch ---- */

extern const struct region_conn_callbacks channel_events;
void region_channel_init_and_register(struct replication *r, struct region_channel *c,
                                      struct span name);
/* Closes the channel to a peer and removes it from the list. Frees it if it is inbound. */
void region_channel_remove(struct replication *r, struct region_channel *c);
/* Returns the connection with this id, or NULL if it has closed. */
struct region_channel *region_channel_find_by_id(const struct replication *r, uint64_t id);
void region_channel_send_frame(struct replication *r, struct region_channel *c,
                               const struct region_frame *f);
/* Disconnects if the protocol version has to be negotiated again after an upgrade. */
void region_channel_drop_if_outdated(const struct replication *r, struct region_channel *c);
/* True if the peer is a member of this cluster, or of a region in the region table. A peer of
 * another region is not trusted while this cluster is on standby. Nor is it trusted if it uses a
 * writer ID that its region has given up, for example after a restore. */
bool region_channel_is_trusted(const struct replication *r, const struct region_channel *c);

/* ---- probe.c: connections to clusters that are not regions yet ---- */

/* Returns the reachability test (ping) of another cluster that uses this connection, or NULL. */
struct region_ping *region_ping_find_by_conn(const struct replication *r,
                                             const struct region_conn *conn);
struct region_frame_hello region_ping_build_hello_frame(void);
void region_ping_record_reply_and_disconnect(struct replication *r, struct region_ping *p,
                                             const struct region_frame *f);
void region_ping_on_disconnect(struct region_ping *p, const char *why);
/* Closes the probe connections that were not used recently. Closes all of them if the subsystem has
 * stopped. */
void region_ping_close_idle_conns(struct replication *r);

/* ---- remote.c: outbound connections ---- */

void remote_regions_tick(struct replication *r);
void remote_regions_close(struct replication *r);
struct remote_region *remote_region_find(const struct replication *r, struct span name);
/* True if a heartbeat from the region has arrived within REGION_AWAY_MS. `remote` may be NULL. */
bool remote_region_is_alive(const struct replication *r, const struct remote_region *remote);
void remote_region_on_disconnect(struct replication *r, struct remote_region *remote,
                                 const char *why);
/* Returns the remote region's replication progress in the group, or NULL if it has not reported
 * any. */
struct region_group_progress *
remote_region_find_replication_progress(const struct remote_region *remote, uint32_t group);
uint64_t remote_region_last_applied_record(const struct remote_region *remote, uint32_t group,
                                           uint64_t writer_id);
/* Returns how many of our records the region has not confirmed. */
uint64_t remote_region_count_unacked_records(const struct replication *r, struct span name);
enum { RESERVED_KEYS_GROUP = 1 }; /* the replication group of "confman/" */
/* Like remote_region_count_unacked_records, but ignores the records of RESERVED_KEYS_GROUP that
 * were written after `drained_at`. Those records only publish this region's service catalog. The
 * catalog may never stop changing, so a drain that waited for them to be confirmed might never
 * finish. */
uint64_t remote_region_drain_backlog(const struct replication *r, struct span name,
                                     struct region_record_id drained_at);
/* Like remote_region_count_unacked_records, but counts only records written at least 10 s ago. */
uint64_t remote_region_count_overdue(const struct replication *r, struct span name);

/* ---- heartbeat.c: sending and receiving heartbeats, vectors and tables ---- */

void region_heartbeat_send(struct replication *r, struct region_channel *c);
void region_heartbeat_on_frame(struct replication *r, struct region_channel *c,
                               const struct region_frame_heartbeat *h);
void region_on_version_vector_frame(struct replication *r, struct region_channel *c,
                                    const struct region_frame_vector *v);
void region_on_replication_progress_frame(struct replication *r, const struct region_channel *c,
                                          const struct region_frame_progress *f);
void region_on_conflicts_frame(struct replication *r, const struct region_channel *c,
                               const struct region_frame_conflicts *f);
void region_send_due_heartbeats(struct replication *r);
uint64_t
region_get_local_member_staleness_ms(struct node *n); /* how old this member's state may be */
bool region_partition_drill_is_active(const struct replication *r);
/* Returns the number of requests that this member has refused because it had no contact with other
 * regions. */
uint64_t region_count_partition_refusals(const struct replication *r);

/* ---- table_relay.c: changing the region table while a link is down ---- */

/* Sends the region table gossip to unreachable regions by way of a third region. Call it with each
 * round of heartbeats. */
void region_relay_gossip(struct replication *r);
void region_on_relayed_gossip_frame(struct replication *r, const struct region_channel *c,
                                    const struct region_frame_table_relay *f);
/* True if the region is reachable, directly or through a third region. `remote` may be NULL. */
bool region_has_route(const struct replication *r, const struct remote_region *remote);
/* True if the region `remote` is reachable, directly or through a third region. If the region table
 * change `c` concerns a prefix, the third region must be able to relay that prefix's records. */
bool region_is_reachable_for_table_change(const struct replication *r,
                                          const struct remote_region *remote,
                                          const struct region_change *c);

/* ---- failover_mode.c: the shared setting ---- */

bool failover_is_voter(const struct replication *r, uint32_t voters, struct span name);
/* After how many seconds this region takes over from a lost home region; 0 if it never does. */
int64_t failover_own_delay_s(const struct replication *r);
/* True if the mode is not automatic, but a region that is up has --region-failover-seconds. */
bool failover_is_by_option(const struct replication *r);
/* Stores the mode unfenced for regions that have none. */
bool failover_migrate(struct node *n, struct txn *t);
struct span failover_find_stopped_home(const struct replication *r);

/* ---- home_lease.c: stopping writes in a home region that is cut off from the majority ---- */

void home_lease_update_state_and_wake_writes(struct replication *r);
/* Stores in the replicated state whether any region uses automatic failover. The leader calls this
 * every second. */
void home_lease_save_auto_failover(struct replication *r);
/* Returns how many more regions this one may lose contact with, and still reach the majority that a
 * home lease requires. The result is negative if it lacks that majority. */
int home_lease_spare_regions(const struct replication *r);
bool home_lease_lacks_majority_of_regions(const struct replication *r); /* and fencing is on */
bool home_region_needs_lease(const struct replication *r);              /* true if fencing is on */
void home_lease_send_request_to_region(struct replication *r, struct region_channel *c);
void home_lease_grant_if_request_is_valid(struct replication *r, struct region_channel *c,
                                          const struct region_frame_lease *f);
void home_lease_record_grant_from_region(struct replication *r, const struct region_channel *c,
                                         const struct region_frame_grant *g);

/* ---- trust.c: the age of this region's users and roles ---- */

void replicated_auth_recheck(struct replication *r);
/* Stores the time up to which this region's users and roles are known to be current. The leader
 * calls it every second. */
void replicated_users_persist_last_sync_time(struct replication *r);
/* True if this region's copy of the users and roles is older than --region-trust. */
bool replicated_users_are_too_stale(struct replication *r);

/* ---- sender.c: sending replication streams and answering anti-entropy requests ---- */

void replication_sender_dispatch(struct replication *r, struct region_channel *c,
                                 const struct region_frame *f);
void replication_sender_send_due_batches(struct replication *r, struct region_channel *c);
void replication_sender_close(struct replication *r, struct region_channel *c);

/* ---- receiver.c: the leader's subscriptions to other regions' replication records ---- */

void replication_receivers_open(struct replication *r);
void replication_receivers_free_all(struct replication *r);
void replication_receivers_tick(struct replication *r);
void replication_receivers_propose_records(struct replication *r);
void replication_receivers_on_disconnect(struct replication *r, const struct remote_region *remote);
void replication_receiver_on_batch(struct replication *r, struct remote_region *remote,
                                   const struct region_frame_batch *b);
void replication_receiver_on_records_missing(struct replication *r, struct remote_region *remote,
                                             uint64_t subscription_id);
void replication_receivers_raise_alarms(struct replication *r);
size_t replication_receivers_queued_bytes(const struct replication *r);
/* Received records are held back if their timestamp is too far ahead of our clock. Returns the
 * newest such timestamp, or 0 if no record is held back. */
int64_t replication_newest_future_ms(struct replication *r);

/* ---- clock_skew.c: refusing writes while the leader's clock is wrong ---- */

void clock_skew_check_against_peer_majority(struct replication *r);
/* True if this member is the leader and its wall clock differs too much from its peers' clocks to
 * timestamp writes. */
bool clock_skew_blocks_writes(const struct replication *r);
/* Returns the peer's wall clock minus ours. */
int64_t clock_skew_to_peer_ms(const struct replication *r, const struct region_channel *c);

/* ---- standby.c: a restored or replaced cluster, which must not act as its region yet ---- */

bool standby_mode_is_on(const struct replication *r);
/* Returns REGION_FAULT_NONE if this cluster is not on standby. Otherwise returns
 * REGION_FAULT_DUPLICATE if another cluster is known to act as our region, and REGION_FAULT_STANDBY
 * if none is. */
enum region_fault standby_get_reason(const struct replication *r);
/* Detects that another cluster may have replaced this one. The sign is that the region table
 * received on `c` lists a writer id for our region that is not ours. However, this member may
 * simply be lagging behind its leader, so the cluster goes on standby only after that is ruled out.
 * Call this before proposing the received table. */
void standby_detect_replacement(struct replication *r, const struct region_channel *c);
/* True if a peer's region table lists a writer ID for our region that is not ours. This suggests
 * that another cluster has replaced this one. */
bool standby_peer_reports_replaced(const struct replication *r);
/* Like standby_peer_reports_replaced, but also considers gossip that has been received
 * and not processed yet. */
bool standby_cluster_may_have_been_replaced(struct replication *r);
/* True if this cluster still needs a new writer ID to take its region back from the cluster that
 * replaced it. Always false if this cluster has lost some of its own replication records. */
bool standby_needs_new_writer_id(struct replication *r);
/* Detects from a heartbeat that another cluster acts as this region. */
void standby_detect_rival(struct replication *r, struct region_channel *c,
                          const struct region_frame_heartbeat *h);
void standby_persist_state_and_try_takeover(struct replication *r);
/* Returns a region that has not consented to our standby takeover, or an empty name. A region
 * consents by reporting that no other cluster acts as our region. */
struct span standby_find_blocking_region(struct replication *r);
/* True if our standby takeover is waiting for the consent of `region_name`. A region consents by
 * reporting that no other cluster acts as our region, and objects by reporting such a cluster.
 * - If no region objects, we wait for every region that has not consented yet.
 * - Otherwise the result is true only for the first region that objects. */
bool standby_awaits_takeover_consent_from(struct replication *r, struct span region_name);
enum err standby_propose_takeover_of_region(struct replication *r, struct waiter *waiter);
void standby_raise_alarms(struct replication *r);

/* ---- fallback.c ---- */

/* Returns a connection to a member of `region` that can take a request, and keeps it open until
 * `deadline_ms`. `tried_mask` is a bit mask of the addresses to skip; the chosen one is added. If
 * the result is NULL, `connecting` says whether a connection is still being opened. */
struct region_channel *region_fallback_pick_untried(struct replication *r,
                                                    const struct region_info *region,
                                                    uint32_t *tried_mask, int64_t deadline_ms,
                                                    bool *connecting);
void region_fallback_conn_receive_frame(struct replication *r, struct region_channel *c,
                                        const struct region_frame *f);
void region_fallback_conn_mark_disconnected(struct replication *r, struct region_channel *c);
/* Pings or closes the fallback connections that are idle. */
void region_fallback_check_idle(struct replication *r);
void region_close_fallback_connections(struct replication *r);

/* ---- request.c, task.c, exposure.c ---- */

void forwarded_requests_flush(struct replication *r);
void forwarded_requests_on_disconnect(struct replication *r, const struct region_channel *c);
void forwarded_requests_close(struct replication *r);
void region_on_forwarded_request(struct replication *r, struct region_channel *c,
                                 const struct region_frame_request *request);
/* Handles a relay frame received on channel `c`. Returns false if the frame is malformed. */
bool region_on_relayed_request_frame(struct replication *r, struct region_channel *c,
                                     const struct region_frame_relay *f);
/* Returns the nearest region that has contact with `target` and belongs to all replication groups
 * in `required_group_mask`, or NULL. */
struct remote_region *region_find_nearest_relay_region(const struct replication *r,
                                                       struct span target,
                                                       uint32_t required_group_mask);
void region_on_forwarded_response(struct replication *r, uint64_t channel,
                                  const struct region_frame_answer *a);
/* On the leader, proposes to mark the region table as upgraded
 * (regions_all_confirmed_version) once all regions have cluster version 12. */
void region_propose_table_upgrade(struct replication *r);
void region_advance_running_admin_tasks(struct replication *r);
void region_admin_tasks_close(struct replication *r);
void unreplicated_writes_run_queries_step(struct replication *r);
void unreplicated_writes_free_all_queries(struct replication *r);

/* ---- quorum.c, health.c ---- */

void global_quorum_on_vote_request_frame(struct replication *r, const struct region_channel *c,
                                         const struct region_frame_poll *f);
void global_quorum_on_vote_frame(struct replication *r, const struct remote_region *remote,
                                 const struct region_frame_vote *v);
void global_quorum_advance_pending_requests(struct replication *r);
void global_quorum_requests_close(struct replication *r);
void region_update_health_of_all_regions(struct replication *r);
/* Updates a region's reported health `reported` with the latest observation, `observed`.
 * Improvements take effect only after a delay, so that traffic does not flap. */
void region_health_update_with_hysteresis(struct smoothed_health *reported,
                                          struct region_health_status observed, int64_t now_ms);

/* ---- notes.c ---- */

void region_update_notes(struct replication *r);

/* ---- upkeep.c: work that runs every second ---- */

void region_run_periodic_maintenance(struct replication *r);
int64_t region_conflict_count(const struct replication *r);
/* Returns the home region of the prefix in `rule`. While the home is being handed over, returns the
 * new home region. */
struct span region_get_prefix_home(const struct replication *r,
                                   const struct region_prefix_rule *rule);
/* True if authentication is enabled here but disabled in the named region. Such a region is not
 * allowed to be a home region. */
bool region_peer_has_auth_disabled(const struct replication *r, struct span name);
enum err region_propose_home_region_change(struct replication *r, const struct region_home_move *m,
                                           struct waiter *waiter);

/* ---- task_check.c: each `detail` buffer holds DETAIL_BYTES ---- */

/* Explains why a prefix cannot be shared, if there is more to say than the error's text. */
void region_explain_unshareable(struct replication *r, struct span prefix, enum err e,
                                char *detail);
/* True if region `name` has the only complete copy of a shared prefix. An explanation is then
 * written to `detail`. */
bool region_holds_only_copy_of_shared_prefix(struct replication *r, struct span name, char *detail);
/* Checks the outcome of a repair against the region `only_region`, or against all regions if
 * `only_region` is empty. Returns ERR_OK if data was compared with each of them. Returns
 * ERR_REGION_WAITING if one has a different version of the region table, and ERR_REGION_UNREACHABLE
 * if one cannot be reached. */
enum err region_check_repair_completed(struct replication *r, struct span only_region,
                                       const struct region_result *result, char *detail);
/* Explains that a region is silent, and what to do. The text begins with `message_prefix`. */
void region_format_unreachable_error(struct replication *r, const char *message_prefix,
                                     struct span name, char *detail);
/* True if the change `c` both adds regions to a prefix's list and removes others. That is unsafe,
 * because the removed regions would delete their copies before the added ones have the data. The
 * explanation is written to `detail`. */
bool region_change_adds_and_removes(struct replication *r, const struct region_change *c,
                                    char *detail);
/* True if the prefix rule change `c` needs --force, and then writes the explanation to `detail`.
 * That is the case if a region was forcibly removed but is still listed for the prefix, and `c`
 * would drop it from that list. */
bool region_change_needs_force(struct replication *r, const struct region_change *c, char *detail);

/* ---- loss.c ---- */

void data_loss_enqueue_alarm(struct replication *r, enum data_loss_kind loss, struct span region,
                             uint64_t count);
/* Queues a data loss alarm if this cluster's disk was rolled back, or if the number of another
 * region's lost writes has grown since the last call. */
void data_loss_detect_and_queue_alarms(struct replication *r);
/* Queues a data loss alarm if adopting the newer region table in `gossip` would bring back data
 * that this region has deleted. Returns true if the table must not be adopted yet, because the
 * alarm has to be stored first. */
bool region_alarm_on_resurrection(struct replication *r, struct span gossip);
/* Proposes to store the data loss alarms that data_loss_enqueue_alarm has queued. Returns false
 * while an alarm about this region is not stored yet. Recovery must then wait, because it would
 * erase the evidence of the loss. */
bool replication_persist_data_loss_alarms(struct replication *r);
/* Raises an alarm for each recorded data loss. Call it during region_alarms_reevaluate_all. */
void data_loss_raise_alarms(struct replication *r);

/* ---- alarm.c, status.c ---- */

void region_alarms_reevaluate_all(struct replication *r);
/* Raises an alarm. Call it only during region_alarms_reevaluate_all. The alarm stays active for as
 * long as every check raises it again. */
__attribute__((format(printf, 4, 5))) void region_alarms_raise(struct replication *r,
                                                               enum alarm_kind kind,
                                                               struct span region,
                                                               const char *format, ...);
/* Marks a raised alarm as one that lasts until the operator deletes `key_to_delete`, and adds that
 * instruction to its text. Call it after region_alarms_raise. */
void region_alarms_set_manual_clear(struct replication *r, enum alarm_kind kind, struct span region,
                                    struct span key_to_delete, int64_t since_ms);
const struct region_alarm *region_alarms_list(const struct replication *r, struct arena *arena,
                                              size_t *n);
void region_alarms_close(struct replication *r);
void region_update_gauges(struct node *n, struct gauges *g);
void region_write_peer_metrics(struct node *n, struct buf *out);
