/* access: the resources that the APIs of service discovery authorize. */
#pragma once
#include "core/catalog/catalog.h"
#include "node/call/pipeline.h"

/* Returns the key range of all instances of a service. ns and service must be escaped as in
 * keys. */
struct call_resource discovery_service(enum call_verb verb, struct span ns, struct span service,
                                       struct arena *arena);
/* The permission to write one instance. ns and service are not escaped yet. */
struct call_resource discovery_instance(struct span ns, struct span service, struct span agent,
                                        struct span id, struct arena *arena);
/* What a lookup needs: to read the service if it names one, else to be a user. Lists are filtered
 * with discovery_authorize_read. ns and service are not escaped yet. */
struct call_resource discovery_lookup(struct span ns, struct span service, struct arena *arena);
bool discovery_authorize_read(const struct call_request *request, struct span ns,
                              struct span service);
/* A write to the registry is proposed at once, so that it commits even if this member can only
 * send. With authentication it catches up first, since its proposal needs a read index anyway. */
enum call_parse_consistency discovery_write_consistency(const struct node *n);
