/* Traffic steering endpoints: explains why GeoDNS sends an address to a region, and reports whether
 * this region should receive traffic. */
#include "core/geo/geo.h"
#include "node/dns/dns.h"
#include "node/registry/registry.h"
#include "node/routing/routing_int.h"

static enum err may_read(struct call *call, struct span service)
{
    struct span key = catalog_build_instance_store_key(CATALOG_SERVICES, SPAN(CATALOG_NS),
                                                       catalog_escape_name(service, &call->arena),
                                                       SPAN(""), SPAN(""), &call->arena);
    /* The key ends in "SERVICE//", because its host and ID are empty. Drop one slash to get the
     * prefix of all the service's instances. */
    key.len--;
    return call_authorize(call, call_acl_resource_for_prefix(CALL_READ, key, &call->arena));
}

void routing_handle_geodns_explain_request(struct call *call)
{
    static const char *const reasons[] = {
        [CATALOG_FIT] = "serving",
        [CATALOG_FIT_DEGRADED] = "serving, but degraded",
        [CATALOG_FIT_AVOIDED] = "away, drained or catching up, or has just come back",
        [CATALOG_FIT_FAILING] = "no instance is healthy",
        [CATALOG_FIT_MAINTENANCE] = "all instances are in maintenance",
        [CATALOG_FIT_EMPTY] = "it has no instance",
        [CATALOG_FIT_UNKNOWN] = "there is no region of this name",
    };
    const struct region_rest_request *request = call->rest->regions;
    const struct geo *map = dns_get_geo_map(call->node);
    struct catalog_region_query wish = { registry_get_catalog_if_ready(call->node),
                                         registry_remote_catalogs(call->node), request->service,
                                         SPAN_NONE };
    enum err e = request->service.len ? may_read(call, request->service) : ERR_OK;
    uint8_t address[16];
    struct json_response a;
    if (!map || !geo_parse_address(request->address, address)) {
        call_refuse_http(call, map ? ERR_BAD_REQUEST : ERR_NOT_FOUND,
                         map ? "address must be an IP address" : "this member has no geo-map");
        return;
    }
    if (e != ERR_OK || !wish.here || !wish.regions ||
        registry_is_loading_remote_catalogs(call->node)) {
        call_end(call, e != ERR_OK ? e : ERR_UNHEALTHY);
        return;
    }
    struct geo_answer found = geo_find_regions(map, address);
    struct catalog_region_choice best = catalog_choose_region(&wish, found.regions, found.n);
    struct jsonw *w = json_response_begin(call, &a);
    jsonw_put_text(w, "region", best.fit < CATALOG_FIT_EMPTY ? best.region : SPAN_NONE);
    jsonw_put_number(w, "line", geo_find_map_line_number_for_address(map, address));
    jsonw_put_number(w, "scope", found.bits - (geo_is_ipv4(address) ? GEO_IPV4_BITS : 0));
    jsonw_put_array(w, "candidates");
    for (size_t i = 0; i < found.n; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "region", found.regions[i]);
        jsonw_put_text(w, "why",
                       span_text(reasons[catalog_choose_region(&wish, &found.regions[i], 1).fit]));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    json_response_send(call, &a);
}

void routing_handle_balancer_check(struct call *call)
{
    const struct catalog_regions *regions = registry_remote_catalogs(call->node);
    struct json_response a;
    if (!regions || regions->avoided || !replica_leader_id(call->node) ||
        call->node->state.stopping) {
        call_refuse_http(call, ERR_UNHEALTHY, "this member should get no traffic");
        return;
    }
    jsonw_put_text(json_response_begin(call, &a), "region", regions->self);
    json_response_send(call, &a);
}
