/* regions: the catalogs of other regions.
 *
 * Each region publishes its services as keys "confman/catalog/REGION/NS/SERVICE/PIECE", which all
 * regions replicate. A piece holds about 64 instances, chosen by a hash of agent and ID, so a
 * change sends one piece. Its format is for ever: a version byte, then for each instance its agent,
 * its ID, a status byte and its record without checks.
 *
 * A mirror unpacks one region's pieces into a private store with a catalog over it, so every door
 * answers for another region with the code that it has for its own. Pure. */
#pragma once
#include "core/catalog/catalog.h"

#define CATALOG_PIECES "confman/catalog/"

enum {
    CATALOG_PIECE_INSTANCES = 64,   /* on average, at most */
    CATALOG_PIECE_BYTES = 64 << 10, /* likewise */
    CATALOG_PIECES_MAX = 1 << 16,   /* of a service */
    CATALOG_AWAY_MS = 3000,         /* answers about a region that is silent longer tell its age */
};

/* ---- publishing ---- */

struct catalog_piece {
    struct span region, ns, service; /* as in keys */
    uint32_t number;
};
bool catalog_piece_key_read(struct span key, struct catalog_piece *out);

/* The puts and deletes that bring the published pieces of a service up to date, in the order in
 * which they must be written; how many. of->number is ignored. */
size_t catalog_publish(const struct catalog *c, const struct kv *kv, const struct catalog_piece *of,
                       struct arena *arena, struct kv_op **out);

/* ---- mirrors ---- */

struct catalog_mirror {
    struct kv *kv;
    struct catalog *catalog;
};
void catalog_mirror_open(struct catalog_mirror *m, struct alloc *alloc);
void catalog_mirror_close(struct catalog_mirror *m);
/* A piece changed from before to now at a revision; either may be empty. Unreadable instances are
 * left out. Afterwards catalog_touched tells what changed. */
void catalog_mirror_take(struct catalog_mirror *m, const struct catalog_piece *p,
                         struct span before, struct span now, int64_t revision,
                         struct arena *arena);

/* ---- choosing a region ---- */

struct catalog_region {
    struct span name;
    const struct catalog *catalog;
    int64_t age_ms; /* since it was last heard */
    bool avoided;   /* it should get no traffic */
    bool degraded;
};
struct catalog_regions {
    struct span self;
    struct catalog_region *items; /* the others: nearest first, those that are away last */
    size_t n;
    bool avoided;   /* this region should get no traffic */
    bool degraded;
    bool unsettled; /* that has changed lately for some region */
};

/* r may be NULL, here and below. NULL: no other region has that name. */
const struct catalog_region *catalog_region_named(const struct catalog_regions *r,
                                                  struct span name);
/* The first region where an instance with all these tags can be called. NULL: one can be called
 * here, or none anywhere. */
const struct catalog_region *catalog_failover(const struct catalog *here,
                                              const struct catalog_regions *r, struct span ns,
                                              struct span name, const struct span *tags,
                                              size_t n_tags);

/* How well a region can serve a service, best first. */
enum catalog_fit {
    CATALOG_FIT,
    CATALOG_FIT_DEGRADED,
    CATALOG_FIT_AVOIDED, /* it has healthy instances, as far as is known */
    CATALOG_FIT_FAILING,
    CATALOG_FIT_EMPTY,
    CATALOG_FIT_UNKNOWN,
};
struct catalog_wish {
    const struct catalog *here;
    const struct catalog_regions *regions;
    struct span service, tag; /* in the default namespace; without a service only regions count */
};
struct catalog_choice {
    enum catalog_fit fit;
    struct span region;
    const struct catalog_service *service; /* may be NULL */
};
/* The first of these regions among those that fit best. */
struct catalog_choice catalog_choose(const struct catalog_wish *w, const struct span *names,
                                     size_t n);
