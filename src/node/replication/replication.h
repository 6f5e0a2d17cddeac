/* replication: connects this cluster to the other regions of its federation.
 *
 * Every member keeps an outbox of applied records and serves it to other regions. It also holds one
 * connection to each region, for heartbeats and forwarded requests. The leader subscribes to the
 * other regions' streams and appends the received records to the log. It also drives changes of the
 * region table, anti-entropy and recovery. core/region defines the meaning of records and of the
 * table.
 *
 * A cluster without a region table only listens for the first connection from another region. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "core/region/quorum.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "link/region/region.h"

struct node;
struct subsystem;
struct txn;

extern const struct subsystem region_subsystem;

/* ---- the other regions, as any member sees them ---- */

enum { REGION_AWAY_MS = 3000 }; /* a region that is silent for longer counts as away */
/* The staleness reported until this member first catches up. */
enum { REGION_NEVER_MS = INT32_MAX };

/* Returns the time since the region's last heartbeat, or since this member began connecting to it.
 * Returns 0 for this region. */
int64_t region_ms_since_heartbeat(const struct node *n, struct span name);
/* True if the region has been silent since before a failover, which went ahead without it. */
bool region_is_declared_lost(const struct node *n, const struct region_info *region);
/* Returns how long the named region has been refusing writes to its service catalog. A region
 * refuses such writes while it is joining, is drained with REGION_DRAIN_ALL, or has a wrong clock.
 *
 * Returns 0 once the region has accepted writes for long enough to publish its services. Returns
 * REGION_NEVER_MS if this member has never seen the region accept them. */
int64_t region_catalog_read_only_ms(const struct node *n, struct span name);
/* Returns the reason why another region may be unable to write its rollout reports, or NULL. Set
 * `survives_drain` if that region is known to keep writing reports while it is drained. */
const char *region_explain_blocked_reports(const struct node *n, struct span name,
                                           bool survives_drain);
/* True if this member has received the services that `region` published under its current writer
 * id. This is inferred from time: publishing is assumed to take at most REPUBLISH_MS, so this
 * member must have applied the region's writes up to that long after publishing could start. */
bool region_has_published_services(const struct node *n, const struct region_info *region);
/* Returns how far, in ms, this member may be behind the writes that `source_region` made in a
 * replication group. Every write that is older than that has been applied here. */
int64_t region_staleness_ms(const struct node *n, struct span source_region, uint32_t group);
int64_t region_round_trip_us(const struct node *n, struct span name); /* -1 if unknown */
/* Adds to `t` a put that raises the "lost" alarm, to report that this region's override of the flag
 * `flag_key` has ended. `flag_deleted` is true if the home region deleted the flag, and false if it
 * switched the flag on again. */
void region_alarm_ended_override(struct node *n, struct txn *t, struct span flag_key,
                                 bool flag_deleted);
/* True if --region-trust-strict is set and this region's copy of the users and roles cannot be
 * trusted. That is the case if the copy is older than --region-trust, or this region has been
 * removed. */
bool region_auth_data_is_too_stale_to_trust(const struct node *n);
/* True if this cluster may not act as its region, because it was restored from a backup or another
 * cluster has replaced it. See standby.c. */
bool region_is_on_standby(const struct node *n);
/* Returns why this cluster must not encrypt or sign with shared keys, or NULL if it is allowed to.
 * A cluster that is on standby or was removed may have keys that no active region has. */
const char *region_explain_unusable_keys(const struct node *n);

/* True if a server has recently answered at this peer address. The first call starts connecting.
 * Call it every tick to keep the connection attempts going. */
bool region_ping_address(struct node *n, struct span url);

/* The health of a region, smoothed so that it does not flap. Only regions that are up or degraded
 * get traffic. */
enum region_health {
    REGION_IS_UP,
    REGION_IS_DEGRADED,
    REGION_IS_RECOVERING,
    REGION_IS_DRAINING,
    REGION_IS_DOWN,
    REGION_HEALTHS
};
struct region_health_status {
    enum region_health health;
    const char *reason; /* why the region has this health; a string constant */
};
struct region_health_status region_health_status(const struct node *n, struct span name);
const char *region_health_name(enum region_health health);

/* Says whether this region may currently write the keys for which it is the home region. With
 * fencing and at least three regions, it needs a home lease to do so. In other setups it
 * needs no lease, and may write at any time except just after startup. See home_lease.c. */
enum region_lease {
    REGION_LEASE_HELD,
    REGION_LEASE_AWAITED, /* the lease is not held, but is expected within seconds */
    REGION_LEASE_LOST,    /* the region must refuse writes as a home region */
};
enum region_lease region_home_lease_state(const struct node *n);

/* The setting that all regions share. See failover_mode.c. */
struct region_failover {
    enum region_failover_mode mode;
    int64_t seconds; /* the delay of automatic failover, or 0 */
    uint32_t voters; /* the regions that are not shards: a bit for each index in the table */
    size_t n_voters;
};
enum { FENCED_REGIONS_MIN = 3 }; /* voters that fencing and automatic failover need */
struct region_failover region_get_failover(const struct node *n);
/* True if an operator, or the default for new regions, has set the mode. */
bool region_failover_was_chosen(const struct node *n);

/* ---- GLOBAL_QUORUM requests, on any member ---- */

/* The callback of the global_quorum_request functions, which run the cross-region quorum protocol
 * (core/region/quorum.h) for one request. It is called for each step that the caller must act on,
 * and never from inside one of those functions. */
typedef void global_quorum_callback(void *context, enum global_quorum_step step);
struct global_quorum_request;
struct global_quorum_request *
global_quorum_request_open(struct node *n, uint32_t group,
                           struct global_quorum_requirement requirement, const uint8_t *request_id,
                           global_quorum_callback *callback, void *context);
/* Notes that the request has run in this region. */
void global_quorum_mark_executed(struct node *n, struct global_quorum_request *q);
void global_quorum_request_close(struct node *n, struct global_quorum_request *q);
/* Call this in the home region of `key`. True if this region has not yet caught up after a
 * failover, and so may lack GLOBAL_QUORUM writes that the previous home region made. */
bool region_may_lack_writes_after_failover(const struct node *n, struct span key);

/* ---- forwarded requests, on any member ---- */

/* If this is the first header of an error response, the request had no effect, and another member
 * of the same region may be able to serve it. */
#define DECLINED_HEADER "x-confman-declined"

/* Receives the response to a forwarded request; `a` is NULL on an error. ERR_REGION_UNREACHABLE
 * means that nothing was sent; ERR_TIMEOUT means that the outcome is unknown. */
typedef void region_forward_callback(void *context, enum err e,
                                     const struct region_frame_answer *a);
struct region_forwarded_request;
/* Sends a request to a member of the named region. If that is the local region, the request goes to
 * its leader; if the name is empty, it runs on this member. The request is copied and assigned an
 * id. `done` is called once, never from inside this call.
 *
 * If the direct link is down, a third region relays the request. The relay must belong to all
 * replication groups in `groups` (a bit mask of indexes in the region table), so that data stays
 * within the regions that share it. */
struct region_forwarded_request *
region_forward_request(struct node *n, struct span region, uint32_t groups,
                       const struct region_frame_request *r, int64_t timeout_ms,
                       region_forward_callback *done, void *context);
/* Cancels a forwarded request. Its callback will not be called. */
void region_cancel_forwarded_request(struct node *n, struct region_forwarded_request *f);

/* The destination of a response. It is a plain value, so it may outlive the connection. */
struct region_caller {
    uint64_t connection, id;
};
struct region_hooks {
    /* Called when a request arrives from the region `from`. Its spans are valid only during the
     * call. */
    void (*request)(struct node *n, struct region_caller caller, struct span from,
                    const struct region_frame_request *r);
    /* Optional. Called at the end of a loop iteration in which the version vectors or the region
     * table may have changed. */
    void (*advanced)(struct node *n);
};
/* Installs the hooks. Call it from a subsystem's open function. */
void region_set_hooks(struct node *n, const struct region_hooks *hooks);
void region_respond_to_forwarded_request(struct node *n, struct region_caller caller,
                                         const struct region_frame_answer *a);

/* ---- operator tasks, run on the leader ---- */

enum region_task_kind {
    REGION_TASK_CHANGE, /* applies the task's `change`; done when the new table is in force */
    /* Stops writes in this region, and ends when the other regions have all its records. */
    REGION_TASK_DRAIN,
    /* Moves the home of `prefix` to `region`, and ends when that region has taken over. */
    REGION_TASK_HOME,
    REGION_TASK_REPAIR, /* runs anti-entropy against `region`, or all regions if it is empty */
    REGION_TASK_ACCEPT_CLOCK, /* makes all regions accept records held back for clock skew */
    /* Rewrites this region's records that other regions are holding back because of clock skew. The
     * new records have corrected timestamps and a new writer id. */
    REGION_TASK_RESTAMP,
    REGION_TASK_DRILL, /* cuts this region off for drill_ms, and returns a report */
    /* Rejoins the federation after a drain, removal or split brain. `region` optionally names a
     * region on the side of the split to join. */
    REGION_TASK_REJOIN,
    /* Sets `failover_mode`, or else whether `region` is a `shard`. Runs in the home of confman/. */
    REGION_TASK_FAILOVER_MODE,
};

struct region_admin_task {
    enum region_task_kind kind;
    /* The change to the region table. If it creates a federation, the task fills in the
     * federation's id and any missing URLs. */
    struct region_change change;
    struct span prefix, region;
    struct span actor; /* the user who asks for it; may be empty */
    bool force;
    bool dry_run; /* only preview the change; used when adding a region */
    bool shard;
    enum region_failover_mode failover_mode;
    int64_t drill_ms, failover_s;
    /* After this timeout the task reports ERR_REGION_WAITING, but the work continues. */
    int64_t timeout_ms;
};

struct region_result {
    enum err err;
    const char *detail; /* a sentence for the operator, or "" */
    uint64_t epoch;
    /* Set by a task that adds a region. It tells the operator which of the added region's existing
     * data is replaced. */
    struct span notice;
    uint64_t compared; /* for a repair: number of anti-entropy comparisons run */
    uint64_t mended;   /* for a repair: number of entries that differed */
};
typedef void region_task_callback(void *context, const struct region_result *result);
struct region_admin_task_run;
/* Starts an operator task; the task struct is copied. `done` is called once, never from inside this
 * call. Fails with ERR_NO_LEADER on a follower, unless the task creates a federation. A task that
 * moves a prefix's home must run in the current home region, or in the new one if the move is
 * forced. */
struct region_admin_task_run *region_task_start(struct node *n,
                                                const struct region_admin_task *task,
                                                region_task_callback *done, void *context);
/* Cancels the task's callback, which will then not be called. */
void region_task_detach_done_callback(struct node *n, struct region_admin_task_run *r);
/* Stops the task before its next step. The `done` callback still runs, after the task's last
 * proposal has been applied. The result that the callback gets does not show whether the task took
 * effect. */
void region_task_stop_before_next_step(struct node *n, struct region_admin_task_run *r);
/* Checks whether the task would be refused, without running it. Uses only checks that any member
 * can make. `is_local` is true if this region would run the task. *detail receives an explanation
 * for the operator, or NULL. */
enum err region_task_validate(struct node *n, const struct region_admin_task *task, bool is_local,
                              struct arena *arena, const char **detail) MUST_CHECK;

/* ---- status: available on any member, but only the leader knows why replication is paused ---- */

struct region_alarm {
    const char *kind;   /* a name from alarm.def */
    struct span region; /* the region concerned */
    const char *text;   /* what is wrong and what to do */
    int64_t since_ms;   /* wall clock */
};

struct region_overview {
    struct span name;
    bool self, connected;
    bool heard; /* since this member started; if not, `silent_ms` is only a lower bound */
    struct region_health_status standing;
    const char *state; /* up, away, joining, recovering, draining, expelled, proposed */
    const char *error; /* why the last connection failed, or "" */
    int64_t silent_ms, round_trip_us, clock_offset_ms;
    uint64_t epoch;
    uint64_t behind;      /* the region's records that are not applied here */
    uint64_t unconfirmed; /* our records that the region has not confirmed */
    uint64_t overdue;     /* unconfirmed records that were written at least 10 s ago */
    int64_t lag_ms;       /* age of our copy of its data; 0 if it is reachable and `behind` is 0 */
    int64_t compared_ms;  /* when anti-entropy with the region last finished (wall clock), or 0 */
};

struct region_status {
    const struct region_overview *regions; /* the current regions, then proposed ones */
    const struct region_alarm *alarms;
    size_t n_regions, n_alarms;
    uint64_t outbox_bytes, tombstones;
    uint64_t most_conflicts; /* the most that one reachable region stores */
    struct region_failover failover;
    bool fencing;             /* a home region that is cut off stops writing */
    int spare_regions;        /* reachable regions beyond a majority; negative without one */
    bool failover_by_option;  /* only regions with --region-failover-seconds take over */
    struct span stopped_home; /* a home region that can be reached, but is fenced or drained */
};
void region_status(struct node *n, struct arena *arena, struct region_status *out);
/* Returns a region that was expelled while it belonged to the group, or an empty span. */
struct span region_find_removed_holder(const struct region_table *table, uint32_t group);

/* ---- what-if-lost: the writes that would be lost if a region failed; works on any member ---- */

struct region_exposed_write { /* One write that has not been replicated to any other region. */
    uint8_t kind;             /* enum region_op_kind: PUT, DELETE, USER or ROLE */
    struct span key, author;
    int64_t time_ms, version;
    uint32_t group;
    uint64_t origin, number;
};

struct region_exposure {
    enum err err;     /* ERR_OK, ERR_REGION_NONE or ERR_REGION_UNKNOWN */
    uint64_t records; /* number of transactions that no other region is known to have */
    /* If the report is about another region: the time since that region's last heartbeat. */
    int64_t age_ms;
    /* The writes that no other region has, oldest first. Only a region's own members can list
     * them. */
    const struct region_exposed_write *writes;
    size_t n_writes;
    bool complete; /* true if `writes` lists every unreplicated write */
};
typedef void region_exposure_callback(void *context, const struct region_exposure *x);
struct unreplicated_writes_query;
/* Reports the writes that would be lost if the region were destroyed. `done` is called once, never
 * from inside this call, because the records may have to be read from disk. */
struct unreplicated_writes_query *
unreplicated_writes_query_start(struct node *n, struct span region, size_t writes_max,
                                region_exposure_callback *done, void *context);
/* Cancels the query. Its callback will not be called. */
void unreplicated_writes_cancel_query(struct node *n, struct unreplicated_writes_query *q);

/* Writes a replicated marker that says that the conflict at `conflict_key` is resolved. If a
 * restore from a backup brings the conflict record back, the marker causes it to be deleted again.
 *
 * `has_resulting_value` says whether this region has the value that resolved the conflict. Pass
 * false if another region chose that value, because it may not have arrived yet. */
void region_replicate_conflict_resolution(struct node *n, struct span conflict_key,
                                          const struct region_conflict *c,
                                          bool has_resulting_value);
