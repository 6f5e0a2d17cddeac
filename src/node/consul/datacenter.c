/* Selects the catalog for a request's ?dc parameter. A region's name is its datacenter, and other
 * regions are answered from local copies of their catalogs.
 *
 * A copy has one check for each instance, "region", which summarizes its service and node checks.
 * Requests that a copy cannot answer are forwarded to that region, which checks the permissions and
 * supplies the indexes: ?consistent, KV, transactions, nodes, health/state and the service
 * "consul". */
#include "node/consul/consul_int.h"
#include "core/region/table/table.h"

struct span consul_get_query_datacenter(const struct consul_query *q)
{
    return q->call.datacenter.len ? q->call.datacenter : registry_datacenter(q->owner->node);
}

bool consul_query_is_for_other_region(const struct consul_query *q)
{
    return registry_is_name_of_other_region(q->owner->node, q->call.datacenter);
}

bool consul_op_looks_up_one_service(enum consul_op op)
{
    return op == CONSUL_HEALTH_SERVICE || op == CONSUL_HEALTH_CHECKS ||
           op == CONSUL_CATALOG_SERVICE;
}

/* True if the local copy of another region's catalog can answer the request. The copy has only
 * instances and the nodes that they run on. It lacks cluster members, nodes without instances, and
 * node checks. */
static bool copy_can_answer(const struct consul_call *c)
{
    return c->op == CONSUL_CATALOG_SERVICES ||
           (consul_op_looks_up_one_service(c->op) && !http_is_word(c->name, CATALOG_MEMBERS));
}

bool consul_datacenter_is_reachable(const struct consul_query *q)
{
    const struct node *n = q->owner->node;
    struct span name = consul_get_query_datacenter(q);
    if (consul_query_is_for_other_region(q))
        return copy_can_answer(&q->call) && !q->call.max_stale_ms && !q->call.leader &&
               q->call.consistency != CONSUL_CONSISTENT;
    return span_is(name, n->params.datacenter) || span_equal(name, registry_datacenter(n));
}

bool consul_datacenter_is_gone(const struct consul_query *q)
{
    if (!q->call.datacenter.len)
        return false;
    if (consul_query_is_for_other_region(q))
        return regions_local_region_removal_reason(q->owner->node->machine.regions);
    return !consul_datacenter_is_reachable(q);
}

const struct catalog_region *consul_find_remote_catalog(const struct consul_query *q)
{
    return catalog_find_region(registry_remote_catalogs(q->owner->node), q->call.datacenter);
}

const struct catalog *consul_get_catalog_for_query(const struct consul_query *q)
{
    if (!consul_query_is_for_other_region(q))
        return registry_get_catalog_if_ready(q->owner->node);
    if (registry_is_loading_remote_catalogs(q->owner->node))
        return NULL;
    return consul_find_remote_catalog(q) ? consul_find_remote_catalog(q)->catalog : NULL;
}
