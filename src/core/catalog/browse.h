/* browse: walks the services of all namespaces, in a way that survives changes to the catalog. */
#pragma once
#include "core/catalog/catalog.h"

/* Returns the first service at or after (ns, key), or NULL. If `exclusive` is set, an exact match
 * is skipped. Names are escaped as in keys. The service may have no visible instance. Sets
 * *found_ns to its namespace. */
const struct catalog_service *catalog_seek_service(const struct catalog *c, struct span ns,
                                                   struct span escaped_name, bool exclusive,
                                                   struct span *found_ns);

/* True if a service's name ends with `ending`, which starts with a dot, and the service has a
 * visible instance. `accepts` may be NULL, or else must accept the service too. */
bool catalog_has_service_with_ending(const struct catalog *c, struct span ns, struct span ending,
                                     bool (*accepts)(void *context,
                                                     const struct catalog_service *s),
                                     void *context);
