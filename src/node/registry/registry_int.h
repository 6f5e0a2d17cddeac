/* registry_int: declarations shared by the files of node/registry. */
#pragma once
#include "base/map.h"
#include "node/registry/registry.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/audit/audit.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/call.h"

enum {
    REGISTRY_STEP = 200,        /* records processed between two clock checks */
    REGISTRY_REBUILD_US = 4000, /* time budget per loop iteration for a catalog rebuild */
};

/* ---- agent.c ---- */

bool registry_address_is_loopback(const struct catalog_address *a);

/* ---- heartbeat.c ---- */

/* Records a client's heartbeat for the check at index `check_index`. */
void registry_record_client_heartbeat(struct node *n, const struct catalog_instance *i,
                                      size_t check_index);
/* Sends the recorded heartbeats to the other members. Returns true if it queued any frames. */
bool heartbeat_broadcast_queued_heartbeats(struct node *n);

/* ---- housekeeping.c ---- */

void registry_mark_service_list_hashes_stale(struct node *n);

/* ---- service_feed.c: subscriptions to services ---- */

struct feed;
struct service_feeds {
    struct map by_name;
    struct feed *due;
    /* The subscribers that wait for the full state of their service, oldest first. */
    struct push_feed *first_behind, *last_behind;
    size_t n_behind;
    struct push_feed *inheriting; /* the subscribers whose namespace depends on the instances */
    bool reroutes;                /* True if one of them may have to change its namespace. */
    /* How many of the waiting subscribers the current pass has yet to visit. */
    size_t unexamined;
    struct loop_timer retry; /* starts the next pass over the waiting subscribers */
    /* The service feed whose full state was encoded last, at the store revision `revision`. Its
     * other subscribers reuse that encoding. */
    struct feed *encoded;
    int64_t revision;
    struct buf full_state;
};
void service_feeds_open(struct node *n);
void service_feeds_close(struct node *n);
/* Marks the service feeds that must send an update after the last change to catalog `c`. `c` is the
 * local catalog or a copy of another region's. */
void service_feeds_mark_dirty(struct node *n, const struct catalog *c);
void service_feeds_mark_all_dirty(struct node *n);
bool service_feeds_send_updates_step(struct node *n);

/* ---- the subsystem's state ---- */

struct service_counts { /* totals of one pass over the catalog */
    uint32_t by_status[CATALOG_STATUSES], hidden, held[CATALOG_HELDS], syncs_down;
};

struct registry {
    /* The catalog is counted in steps. `counted` has the totals of the last complete scan, and
     * `counting` those of the scan in progress. */
    struct service_counts counted, counting;
    struct buf counted_to;
    struct service_feeds feeds;
    /* `clock_ms` is the clock for health checks (registry_clock_excluding_stalls_ms).
     * `clock_read_ms` is the time at which that clock was last advanced. */
    int64_t clock_ms, clock_read_ms;
    /* Heartbeats received in this loop iteration, to be sent to the other members. */
    struct buf heartbeats;
    struct partition *partition;
    struct catalog *catalog;
    /* Copies of the other regions' catalogs (regions.c); NULL if this cluster is not a region. */
    struct remote *remote;
    bool state;     /* true if the store is usable; false while a checkpoint replaces it */
    bool lists_due; /* the hashes of the service lists must be recomputed */
    int64_t lists_again_ms;
    struct {
        uint64_t term;
        int64_t first_ms, last_ms; /* Unix times */
    } rounds;                      /* the current unbroken series of rounds of housekeeping.c */
    struct buf retired;            /* where housekeeping.c continues its scan of the catalog */
    struct alloc alloc;            /* allocator of the catalog */
    struct networks proxies;       /* --trusted-proxies */

    /* The last known address from which this machine reaches other members. */
    struct catalog_address source;
    bool has_source;
    /* The address of this member's node in the catalog; empty if it has no node. */
    char own_address[CATALOG_ADDRESS_TEXT + 1];
    bool addresses_changed; /* the lookup of a member's host name has a new result */
};

/* True if a lookup has to fail over, but the other regions' catalogs are still loading. The local
 * catalog must be ready. */
bool registry_lookup_awaits_remote(const struct node *n, struct span ns, struct span service,
                                   const struct span *tags, size_t n_tags);
/* True if the named region has joined, but this member has no copy of its service catalog yet. The
 * name "*" stands for any region. */
bool registry_lacks_catalog_of_region(const struct node *n, struct span name);
/* Runs one short step of loading the other regions' catalogs. Returns true if they are fully
 * loaded. */
bool registry_load_remote_catalogs_step(struct node *n);
