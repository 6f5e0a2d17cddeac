/* Builds ClusterLoadAssignment resources: a service's endpoints, weighted for one client. */
#include "api/xds/xds_int.h"
#include "base/format.h"
#include "base/hash.h"

enum {
    /* The overprovisioning factor, as in Envoy. All of a client's calls stay in its own zone while
     * at least 100/140 (71%) of that zone's instances are healthy. */
    OVERPROVISION_PERCENT = 140,
    WEIGHT_PER_PERCENT = 10000,
};

enum ports { PLAIN_PORTS, MESH_PORTS, EITHER_PORT };

struct xds_assignment {
    struct xds_assignment *next;
    struct span name, zone, bytes;
    enum ports ports;
    uint64_t hash;
};

struct selection {
    enum ports ports;
    struct span zone; /* the client's zone; empty if zones are ignored */
    const struct xds_instance **items;
    size_t n;
    uint64_t weights[2];   /* total weight in [0] other zones and [1] the client's zone */
    uint64_t home_percent; /* percentage of the client's calls that should stay in its own zone */
};

static uint16_t port_of(const struct selection *c, const struct xds_instance *i)
{
    return c->ports == MESH_PORTS || (c->ports == EITHER_PORT && i->mesh_port) ? i->mesh_port
                                                                               : i->port;
}

static bool in_client_zone(const struct selection *c, const struct xds_instance *i)
{
    return c->zone.len && span_equal(c->zone, i->zone);
}

static uint64_t address_hash(const struct selection *c, const struct xds_instance *i)
{
    return hash_bytes(span_of(i->address.bytes, i->address.host == CATALOG_IPV4 ? 4 : 16),
                      port_of(c, i));
}

/* Selects the instances to use. Only one instance is kept for each address, because gRPC rejects
 * all endpoints if an address appears twice. A healthy instance is preferred, and then the newest
 * registration. */
static void select_instances(struct selection *c, struct xds_service *v, unsigned subset,
                             struct arena *a)
{
    struct map newest;
    bool only = v->traffic.zones == MESH_ZONES_ONLY && c->zone.len;
    c->items = ARENA_ARRAY(a, const struct xds_instance *, v->n + 1);
    map_open(&newest, a->alloc);
    for (size_t k = 0; k < v->n; k++) {
        struct xds_instance *i = &v->instances[k], *other = map_get(&newest, address_hash(c, i));
        if (!other || (other->healthy == i->healthy ? other->modified < i->modified : i->healthy))
            map_set(&newest, address_hash(c, i), i);
    }
    for (size_t k = 0; k < v->n; k++) {
        const struct xds_instance *i = &v->instances[k];
        if (i->address.host != CATALOG_HOST_NAME && port_of(c, i) &&
            (i->subsets & subset) == subset && (!only || in_client_zone(c, i)) &&
            map_get(&newest, address_hash(c, i)) == i)
            c->items[c->n++] = i;
    }
    map_close(&newest);
}

/* Drops unhealthy instances. If none is healthy, keeps them all, because broken health checks are
 * more likely than a total failure. */
static void keep_healthy(struct selection *c)
{
    size_t kept = 0, home = 0, home_kept = 0;
    bool any = false;
    for (size_t k = 0; k < c->n; k++)
        any |= c->items[k]->healthy;
    for (size_t k = 0; k < c->n; k++) {
        const struct xds_instance *i = c->items[k];
        home += in_client_zone(c, i);
        if (any && !i->healthy)
            continue;
        home_kept += in_client_zone(c, i);
        c->weights[in_client_zone(c, i)] += i->weight;
        c->items[kept++] = i;
    }
    c->n = kept;
    c->home_percent = home ? OVERPROVISION_PERCENT * home_kept / home : 0;
}

/* Returns an endpoint's load balancing weight.
 *
 * If too few instances in the client's zone are healthy, that zone should get only `home_percent`
 * percent of the calls, and the other zones the rest. xDS normally expresses this with priorities,
 * but gRPC cannot split calls between priorities. So we scale the weights to get the same split. */
static uint64_t weight_of(const struct selection *c, const struct xds_instance *i)
{
    bool home = in_client_zone(c, i), spills = c->home_percent && c->home_percent < 100;
    uint64_t total = c->weights[0] + c->weights[1];
    if (!spills)
        return total < INT32_MAX ? i->weight : i->weight / (total / INT32_MAX + 1) + 1;
    return (home ? c->home_percent : 100 - c->home_percent) * WEIGHT_PER_PERCENT * i->weight /
               c->weights[home] +
           1;
}

static struct span endpoint(struct arena *a, const struct selection *c,
                            const struct xds_instance *i)
{
    char text[CATALOG_ADDRESS_TEXT];
    struct span ip = span_of(text, catalog_format_address(&i->address, text));
    struct span socket =
        MSG(socket_address, 1, BYTES(address, 2, ip), INT(port_value, 3, port_of(c, i)));
    struct span mark = SPAN_NONE;
    if (c->ports == EITHER_PORT && !i->mesh_port)
        mark = MSG(metadata, 3,
                   MSG(filter_metadata, 1, TEXT(key, 1, "envoy.transport_socket_match"),
                       MSG(value, 2, xds_encode_non_mtls_endpoint_metadata(a))));
    return MSG(lb_endpoints, 2, MSG(endpoint, 1, MSG(address, 1, socket)),
               INT(health_status, 2, i->healthy), mark,
               WRAPPED(load_balancing_weight, 4, weight_of(c, i)));
}

/* Groups the endpoints into localities, one for each combination of zone and weight. Envoy uses the
 * weights of endpoints, but gRPC ignores them and uses only the weights of localities. So endpoints
 * with different weights must be in different localities. */
static struct span localities(struct arena *a, const struct selection *c)
{
    struct xds_list all = { 0 };
    for (size_t k = 0; k < c->n;) {
        const struct xds_instance *first = c->items[k];
        struct xds_list endpoints = { 0 };
        while (k < c->n && c->items[k]->weight == first->weight &&
               span_equal(c->items[k]->zone, first->zone))
            xds_list_append(a, &endpoints, endpoint(a, c, c->items[k++]));
        struct span sub_zone = arena_format_span(a, "weight-%u", first->weight);
        xds_list_append(
            a, &all,
            MSG(endpoints, 2,
                MSG(locality, 1, BYTES(zone, 2, first->zone), BYTES(sub_zone, 3, sub_zone)),
                LIST(endpoints),
                WRAPPED(load_balancing_weight, 3, endpoints.n * weight_of(c, first)),
                INT(priority, 5, c->home_percent >= 100 && !in_client_zone(c, first))));
    }
    return LIST(all);
}

struct span xds_build_endpoints(struct xds_builder *m, struct span name)
{
    struct arena *a = m->arena;
    struct xds_target t;
    size_t kept = 0;
    if (!xds_parse_cluster_name(name, &t))
        return SPAN_NONE;
    struct xds_service *v = xds_lookup_service_and_track_dependency(m, t.name, true);
    struct selection c = { .ports = t.tls ? MESH_PORTS : PLAIN_PORTS,
                           .zone = WHEN(v->traffic.zones != MESH_ZONES_IGNORE, m->client->zone) };
    if (m->client->identity && !m->client->grpc)
        c.ports = EITHER_PORT;
    for (const struct xds_assignment *old = v->assignments; old; old = old->next, kept++)
        if (old->ports == c.ports && span_equal(old->name, name) && span_equal(old->zone, c.zone)) {
            m->hash = old->hash;
            return old->bytes;
        }
    /* An empty or removed subset falls back to the whole service, so that calls still routed to it
     * do not fail. */
    int subset = mesh_subset_index(&v->traffic, t.subset);
    select_instances(&c, v, subset < 0 ? 0 : v->live & 1U << subset, a);
    if (!c.n && v->resolving)
        select_instances(&c, v, 0, a);
    keep_healthy(&c);
    struct span bytes = ALL(BYTES(cluster_name, 1, name), localities(a, &c));
    m->hash = hash_bytes(bytes, 0) | 2;
    if (v->n && kept < XDS_ASSIGNMENTS_MAX) {
        struct xds_assignment *made = ARENA_NEW(&v->memory, struct xds_assignment);
        *made = (struct xds_assignment){ v->assignments,
                                         arena_copy(&v->memory, name),
                                         arena_copy(&v->memory, c.zone),
                                         arena_copy(&v->memory, bytes),
                                         c.ports,
                                         m->hash };
        v->assignments = made;
    }
    return bytes;
}
