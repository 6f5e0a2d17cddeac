/* copy: copies parts of the catalog into an arena, so that another thread can read them while the
 * catalog changes.
 *
 * The functions of catalog.h that read a single instance, agent or service accept a copy. A copy
 * belongs to no catalog and has no timers. */
#pragma once
#include "base/map.h"
#include "core/catalog/catalog.h"

struct catalog_copier {
    struct alloc alloc; /* allocates from `arena`; must be the first field, because of a cast */
    struct arena *arena;
    struct map copies; /* maps the address of each shared object to its copy */
};

void catalog_copier_open(struct catalog_copier *c, struct arena *arena);
void catalog_copier_close(struct catalog_copier *c); /* The copies stay valid in the arena. */

/* catalog_copy_agent and catalog_copy_service return the same copy each time they are called for
 * the same object. The copy's lists of instances are empty, and the caller must fill them. */
struct catalog_agent *catalog_copy_agent(struct catalog_copier *c, const struct catalog_agent *a);
struct catalog_service *catalog_copy_service(struct catalog_copier *c,
                                             const struct catalog_service *s);
/* Copies the instance. Its agent and service are copied too, unless they already have copies. */
struct catalog_instance *catalog_copy_instance(struct catalog_copier *c,
                                               const struct catalog_instance *i);
