/* health_int: declarations shared by the files of node/health. */
#pragma once
#include "checker/checker.h"
#include "node/call/call.h"
#include "node/health/health.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"

/* ---- ttl.c ---- */

struct heartbeat_member {
    uint64_t id;
    int64_t seen_ms; /* when the member was last seen connected */
    /* Raft term in which the leader last asked this member for the time since each TTL check's last
     * heartbeat. */
    uint64_t queried_term;
    bool answered;
};

enum heartbeat_phase { HEARTBEAT_IDLE, HEARTBEAT_COLLECTING, HEARTBEAT_EXPIRING };

struct heartbeats {
    int64_t began_ms; /* when this member began to record heartbeats */
    struct heartbeat_member members[RAFT_MEMBERS_MAX];
    /* A new leader asks each member how long ago it received each TTL check's last heartbeat. These
     * fields identify the request that this member is answering. */
    uint64_t requester, question; /* the leader's ID (0 if none asked), and the request ID */
    /* This member tells a new leader how long ago it received each TTL check's last heartbeat. The
     * reply is sent in pages, and this is the catalog position at which the next page starts. */
    struct buf reply_cursor;
    /* The fields from `phase` to `known_ms` are used only while this member is the leader. */
    enum heartbeat_phase phase;
    uint64_t term;
    /* When this leader began to ask the members for the time of each check's last heartbeat. */
    int64_t since_ms;
    /* The earliest time at which any member began to record heartbeats. If no member has seen a
     * heartbeat for a check, the check's TTL is counted from this time. */
    int64_t known_ms;
    /* Without a quorum, the ports of instances with overdue heartbeats are probed. This is when the
     * next such probes are due. */
    int64_t ports_due_ms;
    struct loop_timer timer;
};

void heartbeat_init_ttl_tracking(struct node *n);
void heartbeat_free_ttl_tracking(struct node *n);
void heartbeat_restart_ttl_tracking(struct node *n); /* called when the catalog is rebuilt */
bool heartbeat_expire_ttl_checks_step(struct node *n);
/* Asks the other members for the ages of TTL checks. */
void heartbeat_request_ages(struct node *n);
bool heartbeat_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
/* Handles the result of probing the port of an instance whose TTL has expired. t is NULL if
 * the check no longer exists. */
void heartbeat_on_expiry_probe(struct node *n, struct catalog_check_timer *t,
                               enum catalog_status status);

/* ---- probe.c: running one health check on this member ---- */

enum { PROBES_MAX = 1000 }; /* concurrent probes */

struct probe;
/* Starts the check at index `check_index` of an instance. With port_only, it only tests whether the
 * instance's port accepts connections. The outcome is passed to
 * health_probe_report_result_if_needed, possibly before this function returns. Do not call this
 * while PROBES_MAX probes are running.
 *
 * If the first DNS lookup of the target's host name is still running, returns false and reports no
 * outcome. That cannot happen with port_only, which needs no lookup. */
bool probe_begin(struct node *n, const struct catalog_instance *i, size_t check_index,
                 bool port_only);
void probe_cancel_all(struct node *n);

/* ---- probers.c: assigning checks to members, and recording the results ---- */

struct contact { /* the leader's view of another member */
    uint64_t id;
    /* Since when the member has been in contact without a break; 0 if it is silent. */
    int64_t since_ms;
};

struct probers {
    struct loop_timer timer;
    struct buf found; /* probe results of this loop iteration, to send to the leader */
    /* The key CATALOG_PROBERS determines which member runs which active checks. This is the last
     * revision of that key that this member has fully processed. */
    int64_t taken;
    /* When the assignment of health checks to members changes, the catalog is scanned in steps to
     * apply it. This is the position at which that scan continues. */
    struct buf taken_to;
    int64_t looked_ms; /* when the leader last checked which members are alive */
    struct contact contacts[RAFT_MEMBERS_MAX];
};

void probers_open(struct node *n);
void probers_close(struct node *n);
bool probers_run_due_checks_step(struct node *n);
bool probers_receive_results_from_peer(struct node *n, uint64_t from, const struct peer_frame *f);
void health_probe_report_result_if_needed(struct node *n, struct catalog_probe_report *report);

/* ---- the subsystem's state ---- */

struct health_checks {
    struct catalog *catalog; /* owned by the registry; holds the timers of all checks */
    struct heartbeats heartbeats;
    struct probers probers;
    struct map probes_by_check; /* the newest running probe of each check */
    struct probe *probes;       /* list of running probes */
    size_t n_probes;
    struct catalog_mass_failure_guard *guard;
    struct checker checker;
    struct networks probed; /* networks that health checks may contact (--probe-allow) */
};

/* Returns the context (store, namespace, host and time) that the catalog needs to build a write to
 * an instance on host `a`. It is valid for this loop iteration. */
struct catalog_write_context health_make_catalog_write_context(struct node *n,
                                                               const struct catalog_agent *a);
/* An empty timer callback. The timer only has to wake the event loop, because the actual work runs
 * at the end of every iteration. */
void health_wake_event_loop(void *context);
