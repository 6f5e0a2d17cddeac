/* regions: the catalogs of other regions.
 *
 * Each region publishes its services as keys "confman/catalog/REGION/NS/SERVICE/PIECE", which all
 * regions replicate. A piece holds about 64 instances, chosen by a hash of agent and ID, so a
 * change sends only one piece. The format of a piece must never change: a version byte, then for
 * each instance its agent, its ID, a status byte and its record without checks.
 *
 * A mirror unpacks one region's pieces into a private store with its own catalog, so every API
 * serves another region with the same code as the local one. This module does no I/O. */
#pragma once
#include "core/catalog/catalog.h"

#define CATALOG_PIECES "confman/catalog/"

enum {
    CATALOG_PIECE_INSTANCES = 64,   /* limit on the average instances per piece */
    CATALOG_PIECE_BYTES = 64 << 10, /* limit on the average size of a piece */
    CATALOG_PIECES_MAX = 1 << 16,   /* pieces per service */
    /* Responses about a region that has been silent for longer report the age of the data. */
    CATALOG_AWAY_MS = 3000,
};

/* ---- publishing ---- */

struct catalog_piece {
    struct span region, ns, service; /* as stored in keys */
    uint32_t number;
};
bool catalog_piece_key_read(struct span key, struct catalog_piece *out);

/* Sets *out to the puts and deletes that update a service's published pieces, in the order in which
 * they must be written, and returns their count. of->number is ignored. */
size_t catalog_publish(const struct catalog *c, const struct kv *kv, const struct catalog_piece *of,
                       struct arena *arena, struct kv_op **out);

/* ---- mirrors ---- */

struct catalog_mirror {
    struct kv *kv;
    struct catalog *catalog;
};
void catalog_mirror_open(struct catalog_mirror *m, struct alloc *alloc);
void catalog_mirror_close(struct catalog_mirror *m);
/* Applies the change of a piece from `before` to `now` at the given revision; either value may be
 * empty. Malformed instances are skipped. Afterwards catalog_touched reports what changed. */
void catalog_mirror_apply(struct catalog_mirror *m, const struct catalog_piece *p,
                          struct span before, struct span now, int64_t revision,
                          struct arena *arena);

/* ---- choosing a region ---- */

struct catalog_region {
    struct span name;
    const struct catalog *catalog;
    int64_t age_ms; /* time since the last message from the region */
    bool avoided;   /* the region should receive no traffic */
    bool degraded;
};
struct catalog_regions {
    struct span self;
    struct catalog_region *items; /* the other regions: nearest first, unreachable ones last */
    size_t n;
    bool avoided; /* the local region should receive no traffic */
    bool degraded;
    bool unsettled; /* some region's avoided flag changed recently */
};

/* Returns the remote region with this name, or NULL. r may be NULL, here and in
 * catalog_failover. */
const struct catalog_region *catalog_region_named(const struct catalog_regions *r,
                                                  struct span name);
/* Returns the first remote region that has a healthy instance with all these tags. Returns NULL if
 * the local region has such an instance, or if no region does. */
const struct catalog_region *catalog_failover(const struct catalog *here,
                                              const struct catalog_regions *r, struct span ns,
                                              struct span name, const struct span *tags,
                                              size_t n_tags);

/* How well a region can serve a service, best first. */
enum catalog_fit {
    CATALOG_FIT,
    CATALOG_FIT_DEGRADED,
    CATALOG_FIT_AVOIDED, /* has healthy instances, but should receive no traffic */
    CATALOG_FIT_FAILING,
    CATALOG_FIT_EMPTY,
    CATALOG_FIT_UNKNOWN,
};
struct catalog_region_query {
    const struct catalog *here;
    const struct catalog_regions *regions;
    /* In the default namespace. If service is empty, only the state of the regions matters. */
    struct span service, tag;
};
struct catalog_choice {
    enum catalog_fit fit;
    struct span region;
    const struct catalog_service *service; /* may be NULL */
};
/* Returns the best fit among the named regions; the first region wins a tie. */
struct catalog_choice catalog_choose_region(const struct catalog_region_query *w,
                                            const struct span *names, size_t n);
