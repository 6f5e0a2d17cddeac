/* copy: copies parts of the catalog into an arena, so that another thread can read them while the
 * catalog changes.
 *
 * The functions of catalog.h that read a single instance, agent or service accept a copy. A copy
 * belongs to no catalog and has no timers. */
#pragma once
#include "base/map.h"
#include "core/catalog/catalog.h"

struct catalog_copier {
    struct alloc alloc; /* must be first; allocates from the arena */
    struct arena *arena;
    struct map copies; /* the copy of each shared object, by the address of its original */
};

void catalog_copier_open(struct catalog_copier *c, struct arena *arena);
void catalog_copier_close(struct catalog_copier *c); /* The copies stay valid. */

/* Each of these two functions copies an object only once, and leaves the copy's lists of instances
 * empty for the caller to fill. */
struct catalog_agent *catalog_copy_agent(struct catalog_copier *c, const struct catalog_agent *a);
struct catalog_service *catalog_copy_service(struct catalog_copier *c,
                                             const struct catalog_service *s);
/* The copy refers to copies of the instance's agent and service. */
struct catalog_instance *catalog_copy_instance(struct catalog_copier *c,
                                               const struct catalog_instance *i);
