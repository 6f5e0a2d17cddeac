/* discovery_int: declarations shared by the files of node/discovery. */
#pragma once
#include "base/map.h"
#include "node/registry/registry.h"
#include "node/registry/networks.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/resolver/resolver.h"
#include "node/call/call.h"

enum {
    DISCOVERY_STEP = 200,        /* records processed between two clock checks */
    DISCOVERY_REBUILD_US = 4000, /* time budget per loop iteration for a catalog rebuild */
};

struct consul_api;
struct dns_server;
struct eureka_api;

/* ---- heartbeat.c ---- */

struct heartbeat_member {
    uint64_t id;
    int64_t seen_ms; /* when the member was last seen connected */
    /* Raft term in which the leader last asked this member for its heartbeat ages. */
    uint64_t asked;
    bool answered;
};

enum heartbeat_phase { HEARTBEAT_IDLE, HEARTBEAT_COLLECTING, HEARTBEAT_EXPIRING };

struct heartbeats {
    int64_t clock_ms, looked_ms; /* a clock that skips stalls; see heartbeat_update_clock */
    int64_t began_ms;            /* no heartbeat from before this time is remembered */
    struct heartbeat_member members[RAFT_MEMBERS_MAX];
    /* Heartbeats received in this loop iteration, to send to the other members. */
    struct buf heard;
    /* A new leader's pending request for the time since each heartbeat that this member has
     * received. */
    uint64_t asker, question; /* the leader's ID (0 if none asked), and the request ID */
    /* Catalog cursor: the heartbeat ages of the instances before it have been sent. */
    struct buf told;
    /* State while this member leads. */
    enum heartbeat_phase phase;
    uint64_t term;
    int64_t since_ms; /* when the leader began to collect heartbeat ages */
    int64_t known_ms; /* some member remembers every heartbeat since this time */
    struct loop_timer timer;
};

void heartbeat_open(struct node *n);
void heartbeat_close(struct node *n);
void heartbeat_update_clock(struct node *n);  /* advances the catalog's heartbeat clock */
void heartbeat_reset_history(struct node *n); /* called when the catalog is rebuilt */
bool heartbeat_expire_overdue(struct node *n);
void heartbeat_poll_members(struct node *n);
bool heartbeat_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
/* Handles the result of probing the port of an instance whose TTL has expired. */
void heartbeat_on_port_probe(struct node *n, const struct catalog_report *f);
/* Records a client's heartbeat for the check at index `at`. */
void heartbeat_record_from_client(struct node *n, const struct catalog_instance *i, size_t at);

/* ---- services_change.c: the `plans` callback of services_part ---- */

void services_plan_txn_changes(struct call *call);

/* ---- check.c: these return why members cannot run a check, or NULL if they can ---- */

const char *check_validate(struct node *n, const struct catalog_check *c);
const char *check_validate_all(struct node *n, const struct catalog_record *r);

/* ---- probe.c: running one health check on this member ---- */

enum { PROBES_MAX = 1000 }; /* concurrent probes */

struct probe;
struct tls_context;
/* Starts the check at index `at` of an instance. With port_only, only tests whether the instance's
 * port accepts connections. probers_on_result receives the outcome, possibly before this returns.
 * Must not be called while PROBES_MAX probes are running. Returns false, with no outcome, while the
 * first DNS lookup of the target's host name is running; port_only needs no lookup. */
bool probe_begin(struct node *n, const struct catalog_instance *i, size_t at, bool port_only);
void probe_end_all(struct node *n);
void probe_close_tls(struct node *n);

/* ---- probers.c: assigning checks to members, and recording the results ---- */

struct contact { /* the leader's view of another member */
    uint64_t id;
    int64_t since_ms; /* start of unbroken contact; 0 if the member is silent */
};

struct probers {
    struct loop_timer timer;
    struct buf found; /* results of this iteration, to send to the leader */
    /* Revision of the last assignment of checks to members that this member has fully processed. */
    int64_t taken;
    struct buf taken_to; /* Catalog cursor for processing a new assignment of checks to members. */
    int64_t looked_ms;   /* when the leader last checked which members are alive */
    struct contact contacts[RAFT_MEMBERS_MAX];
};

void probers_open(struct node *n);
void probers_close(struct node *n);
bool probers_run_due_checks(struct node *n);
bool probers_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void probers_on_result(struct node *n, struct catalog_report *f);

/* ---- housekeeping.c: all but housekeeping_on_catalog_changed need a leader with a ready catalog
 * ---- */

void housekeeping_write_list_hashes(struct node *n);
void housekeeping_on_catalog_changed(struct node *n);
void housekeeping_tick(struct node *n);

/* ---- service_feed.c: subscriptions to services ---- */

struct feed;
struct service_feeds {
    struct map by_name;
    struct feed *due;
};
void service_feeds_open(struct node *n);
void service_feeds_close(struct node *n);
/* Marks the subscriptions affected by the last change of `c`, which may be a copy of another
 * region's catalog. */
void service_feeds_mark_changed(struct node *n, const struct catalog *c);
void service_feeds_on_catalog_changed(struct node *n);
void service_feeds_mark_all_changed(struct node *n);
bool service_feeds_send_updates(struct node *n);
void service_feeds_tick(struct node *n);

/* ---- the subsystem's state ---- */

struct service_counts { /* totals of one pass over the catalog */
    uint32_t by_status[CATALOG_STATUSES], hidden, held[CATALOG_HELDS];
};

struct discovery {
    struct service_counts counted, counting; /* last complete pass, and current pass */
    struct buf counted_to;
    struct service_feeds feeds;
    struct heartbeats heartbeats;
    struct prng prng; /* jitter for the wait time of blocking queries */
    struct partition *partition;
    struct resolver *resolver;
    struct probe *probes; /* list of running probes */
    size_t n_probes;
    struct probers probers;
    struct catalog_guard *guard;
    /* Indexed by [any_protocol][skip_verify]; each is NULL until first needed. */
    struct tls_context *probe_tls[2][2];
    struct networks probed; /* networks that health checks may contact (--probe-allow) */
    struct catalog *catalog;
    /* Copies of the other regions' catalogs (regions.c); NULL if this cluster is not a region. */
    struct remote *remote;
    struct geo_files *geo; /* NULL without --geo-map */
    struct consul_api *consul;
    struct eureka_api *eureka;
    bool state;     /* false while a checkpoint replaces the store */
    bool lists_due; /* the hash of a service list may have changed */
    int64_t lists_again_ms;
    struct buf retired;      /* catalog cursor of housekeeping */
    struct alloc alloc;      /* allocator of the catalog */
    struct dns_server *dns;  /* NULL if DNS is not enabled */
    struct networks proxies; /* --trusted-proxies */
};

/* Fills in the catalog node of member i of replica_cluster(n). Returns false if its address is
 * unknown. */
bool discovery_get_member_node(struct node *n, size_t i, struct arena *arena,
                               struct catalog_member *out);
