/* select: finds the nodes and instances that a request's path and parameters ask for, apart from
 * its ?filter. It reads only the catalog's index and parses no record. */
#pragma once
#include "api/consul/element.h"

/* Iterates over the nodes that match ?node-meta. For health/state, leaves out nodes that are known
 * to have no check in that state. */
void consul_iterate_nodes(const struct consul_call *c, const struct catalog *catalog,
                          struct catalog_node_iterator *out);
/* True if the instance matches ?node-meta, ?tag and ?passing. */
bool consul_instance_matches(const struct consul_call *c, const struct catalog_instance *i);
/* False if the request is for health/state, and the instance has no check in that state. */
bool consul_instance_has_state(const struct consul_call *c, const struct catalog_instance *i);

/* A service, and its instances on the nodes that match ?node-meta. */
struct consul_listed_service {
    const struct catalog_service *service;
    struct catalog_list instances;
};
/* Sets *out to the services that the caller may read and that have such an instance, in the
 * catalog's order. Returns their number. */
size_t consul_select_services(const struct consul_response_writer *t, struct arena *arena,
                              struct consul_listed_service **out);
/* Writes the response to catalog/services (answer.c). */
void consul_write_service_list(struct consul_response_writer *t,
                               const struct consul_listed_service *services, size_t n);
