/* access: builds the key ranges on which the service discovery APIs check permissions. */
#pragma once
#include "core/catalog/catalog.h"
#include "node/call/pipeline.h"

/* Returns the key range of all instances of a service. ns and service must be escaped as in
 * keys. */
struct call_resource discovery_service_resource(enum call_verb verb, struct span ns,
                                                struct span service, struct arena *arena);
/* Returns the resource that a caller must be allowed to write in order to change one instance. ns
 * and service are passed unescaped. */
struct call_resource discovery_instance_resource(struct span ns, struct span service,
                                                 struct span agent, struct span id,
                                                 struct arena *arena);
/* Returns the resource that a lookup needs: read access to the service if one is named, and
 * otherwise just an authenticated user. Lists are filtered with discovery_authorize_read. ns and
 * service are passed unescaped. */
struct call_resource discovery_lookup_resource(struct span ns, struct span service,
                                               struct arena *arena);
bool discovery_authorize_read(const struct call_request *request, struct span ns,
                              struct span service);
/* Returns the consistency level for a registry write. Normally the write is proposed without a read
 * index, so that it commits even if this member can send but not receive. With authentication
 * enabled it waits for a read index first, since its proposal needs one anyway. */
enum call_consistency discovery_write_consistency(const struct node *n);
