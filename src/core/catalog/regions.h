/* regions: the catalogs of other regions.
 *
 * Each region publishes its services as keys "confman/catalog/REGION/NS/SERVICE/PIECE", which all
 * regions replicate. Each such key is a piece. It holds about 64 instances, chosen by a hash of
 * agent and ID, so a change sends only one piece.
 *
 * The format of a piece must never change: a version byte, then for each instance its agent, its
 * ID, a status byte and its record without checks. The instances' nodes follow in the same form,
 * but with an empty ID. Older releases stop reading at the first empty ID, and so ignore the nodes.
 * If a node is a cluster member, its record has the member's name.
 *
 * A mirror unpacks one region's pieces into a private store with its own catalog, so every API can
 * serve remote and local services with the same code. A mirror contains only nodes that have an
 * instance, so a node that it lacks may still exist. This module does no I/O. */
#pragma once
#include "core/catalog/catalog.h"

#define CATALOG_PIECES "confman/catalog/"

enum {
    /* A service is published to other regions in several keys, called pieces. This is the limit on
     * the average number of instances in a piece. */
    CATALOG_PIECE_INSTANCES = 64,
    /* A service's instances are published to other regions in several store keys (pieces). This is
     * the limit on the average size of a piece. */
    CATALOG_PIECE_BYTES = 64 << 10,
    /* The most store keys (pieces) in which one service is published to other regions. */
    CATALOG_PIECES_MAX = 1 << 16,
    /* If the copy of a region's catalog is older than this, responses about its services report the
     * age of the data. */
    CATALOG_AWAY_MS = 3000,
};

/* ---- publishing ---- */

struct catalog_chunk_id {
    struct span region, ns, service; /* ns and service are in lower case and percent-encoded */
    uint32_t number;
};
bool catalog_parse_exported_service_key(struct span key, struct catalog_chunk_id *out);

/* Builds the puts and deletes that publish a service to other regions, and returns their count. The
 * caller must write them in order. Only the region, namespace and name in `service` are used. */
size_t catalog_build_publish_ops(const struct catalog *c, const struct kv *kv,
                                 const struct catalog_chunk_id *service, struct arena *arena,
                                 struct kv_op **out);

/* ---- mirrors ---- */

struct catalog_mirror {
    struct kv *kv;
    struct catalog *catalog;
};
void catalog_remote_region_mirror_open(struct catalog_mirror *m, struct alloc *alloc);
void catalog_remote_region_mirror_close(struct catalog_mirror *m);
/* Updates the local copy of a remote region's catalog after one of that region's published keys
 * changed from `old_value` to `new_value` at the given revision. Either value may be empty.
 * Malformed instances are skipped. Afterwards catalog_get_blocking_queries_to_wake reports what
 * changed. */
void catalog_mirror_apply_change(struct catalog_mirror *m, const struct catalog_chunk_id *chunk_id,
                                 struct span old_value, struct span new_value, int64_t revision,
                                 struct arena *arena);

/* ---- choosing a region ---- */

struct catalog_region {
    struct span name;
    const struct catalog *catalog;
    int64_t age_ms; /* upper bound on the age of our copy of the region's catalog */
    bool avoided;   /* the region should receive no traffic */
    bool degraded;
};
struct catalog_regions {
    struct span self;
    struct catalog_region *items; /* the other regions: nearest first, avoided ones last */
    size_t n;
    /* The store's revision when the copies of the remote catalogs were loaded. The copies have no
     * record of deletions before that revision. */
    int64_t loaded_revision;
    bool avoided; /* the local region should receive no traffic */
    bool degraded;
    /* True if traffic to some region was recently turned off or on. GeoDNS answers then get a short
     * TTL. */
    bool unsettled;
};

/* Returns the remote region with this name, or NULL. r may be NULL. */
const struct catalog_region *catalog_find_region(const struct catalog_regions *r, struct span name);
/* True if an instance with all these tags is passing or warning. s may be NULL. */
bool catalog_has_healthy_instance(const struct catalog_service *s, const struct span *tags,
                                  size_t n_tags);
/* True if the service has an instance that is not in maintenance. s may be NULL. */
bool catalog_has_active_instance(const struct catalog_service *s);
/* Returns the first remote region that has a healthy instance with all these tags. Returns NULL if
 * the local region has such an instance, if no region does, or if r is NULL. */
const struct catalog_region *catalog_find_failover_region(const struct catalog *local,
                                                          const struct catalog_regions *r,
                                                          struct span ns, struct span name,
                                                          const struct span *tags, size_t n_tags);

/* How well a region can serve a service, best first. */
enum catalog_fit {
    CATALOG_FIT,
    CATALOG_FIT_DEGRADED,
    CATALOG_FIT_AVOIDED, /* has healthy instances, but should receive no traffic */
    CATALOG_FIT_FAILING,
    CATALOG_FIT_MAINTENANCE, /* all instances are in maintenance */
    CATALOG_FIT_EMPTY,
    CATALOG_FIT_UNKNOWN,
};
struct catalog_region_query {
    const struct catalog *here;
    const struct catalog_regions *regions;
    /* Regions are ranked by the health of this service in the default namespace. A non-empty `tag`
     * restricts that to instances with the tag. If `service` is empty, all regions rank equally,
     * except for those that are degraded or should receive no traffic. */
    struct span service, tag;
};
struct catalog_region_choice {
    enum catalog_fit fit;
    struct span region;
    const struct catalog_service *service; /* the service in the chosen region, or NULL */
};
/* Returns the best region among `names` for a service lookup. Regions with a healthy instance come
 * first; enum catalog_fit gives the full ranking. On a tie, the earlier name wins. */
struct catalog_region_choice catalog_choose_region(const struct catalog_region_query *query,
                                                   const struct span *names, size_t n);
