/* discovery_int: what the files of this room share. */
#pragma once
#include "base/map.h"
#include "node/discovery/discovery.h"
#include "node/discovery/networks.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/resolver/resolver.h"
#include "node/serve/serve.h"

enum {
    DISCOVERY_STEP = 200,        /* records looked at between two looks at the clock */
    DISCOVERY_REBUILD_US = 4000, /* of each turn, to make the index anew */
};

struct consul_door;
struct dns_door;
struct eureka_door;

/* ---- heartbeat.c ---- */

struct heartbeat_member {
    uint64_t id;
    int64_t seen_ms; /* connected, last */
    uint64_t asked;  /* in which term */
    bool answered;
};

enum heartbeat_phase { HEARTBEAT_IDLE, HEARTBEAT_ASKS, HEARTBEAT_JUDGES };

struct heartbeats {
    int64_t clock_ms, looked_ms; /* see heartbeat_tick */
    int64_t began_ms;            /* before it, nothing was heard or it is forgotten */
    struct heartbeat_member members[RAFT_MEMBERS_MAX];
    struct buf heard; /* in this turn, for the leader */
    /* This member is asked: */
    uint64_t asker, question; /* asker 0: by nobody */
    struct buf told;          /* up to there */
    /* It leads: */
    enum heartbeat_phase phase;
    uint64_t term;
    int64_t since_ms; /* it asks */
    int64_t known_ms; /* somebody remembers all that was heard from then on */
    struct loop_timer timer;
};

void heartbeat_open(struct node *n);
void heartbeat_close(struct node *n);
void heartbeat_tick(struct node *n);   /* tells the catalog what time it is */
void heartbeat_forget(struct node *n); /* the catalog is made anew */
bool heartbeat_turn(struct node *n);
void heartbeat_sweep(struct node *n);
bool heartbeat_frame(struct node *n, uint64_t from, const struct peer_frame *f);
/* A second look at one that is silent. */
void heartbeat_looked(struct node *n, const struct catalog_found *f);
/* A client has said that it lives. */
void heartbeat_heard(struct node *n, const struct catalog_instance *i, size_t at);

/* ---- services_change.c: struct part's plans ---- */

void services_plan(struct call *call);

/* ---- check.c: why members cannot make a check, as a sentence; NULL: they can ---- */

const char *check_fault(struct node *n, const struct catalog_check *c);
const char *checks_fault(struct node *n, const struct catalog_record *r);

/* ---- probe.c: a check that this member makes ---- */

enum { PROBES_MAX = 1000 }; /* under way */

struct probe;
struct tls_context;
/* look: only whether its port takes connections. The outcome comes to probers_found, maybe at once.
 * Not when PROBES_MAX are under way. Returns false, with no outcome, while the first lookup of the
 * target's host name is running; a look needs no lookup. */
bool probe_begin(struct node *n, const struct catalog_instance *i, size_t at, bool look);
void probe_end_all(struct node *n);
void probe_close_tls(struct node *n);

/* ---- probers.c: who makes which, and what follows ---- */

struct contact { /* of the leader with another member */
    uint64_t id;
    int64_t since_ms; /* it has been heard of without a break; 0: it is silent */
};

struct probers {
    struct loop_timer timer;
    struct buf found;    /* in this turn, for the leader */
    int64_t taken;       /* the assignment by which checks have changed hands here */
    struct buf taken_to; /* in the next one, up to there */
    int64_t looked_ms;   /* who is there */
    struct contact contacts[RAFT_MEMBERS_MAX];
};

void probers_open(struct node *n);
void probers_close(struct node *n);
bool probers_turn(struct node *n);
bool probers_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void probers_found(struct node *n, struct catalog_found *f);

/* ---- housekeeping.c: of a leader whose catalog is ready, but for the second ---- */

void housekeeping_turn(struct node *n);
void housekeeping_changed(struct node *n);
void housekeeping_sweep(struct node *n);

/* ---- */

/* ---- service_feed.c: subscriptions to services ---- */

struct feed;
struct service_feeds {
    struct map by_name;
    struct feed *due;
};
void service_feeds_open(struct node *n);
void service_feeds_close(struct node *n);
void service_feeds_touch(struct node *n, const struct catalog *c); /* ours, or a mirror */
void service_feeds_changed(struct node *n);
void service_feeds_installed(struct node *n);
bool service_feeds_turn(struct node *n);
void service_feeds_sweep(struct node *n);

/* ---- */

struct service_counts { /* of one pass over the catalog */
    uint32_t by_status[CATALOG_STATUSES], hidden, held[CATALOG_HELDS];
};

struct discovery {
    struct service_counts counted, counting; /* services.c */
    struct buf counted_to;
    struct service_feeds feeds;
    struct heartbeats heartbeats;
    struct prng prng; /* how long clients wait */
    struct partition *partition;
    struct resolver *resolver;
    struct probe *probes; /* under way */
    size_t n_probes;
    struct probers probers;
    struct catalog_guard *guard;
    struct tls_context *probe_tls[2][2]; /* any protocol, skip_verify; NULL: not needed yet */
    struct networks probed;              /* probe-allow */
    struct catalog *catalog;
    struct remote *remote; /* regions.c; NULL: this is no region */
    struct geo_files *geo; /* NULL: there is no geo-map */
    struct consul_door *consul;
    struct eureka_door *eureka;
    bool state;     /* there is one */
    bool lists_due; /* the hash of one may be another */
    int64_t lists_again_ms;
    struct buf retired;      /* housekeeping has come so far */
    struct alloc alloc;      /* the catalog's */
    struct dns_door *dns;    /* NULL: it is not open */
    struct networks proxies; /* trusted-proxies */
};

/* Where a member is, as its node in the catalog; i: of replica_cluster(n)->members. False: its
 * address is not known. */
bool discovery_place(struct node *n, size_t i, struct arena *arena, struct catalog_member *out);
