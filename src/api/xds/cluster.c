/* Builds Cluster resources, which configure connections, load balancing, circuit breaking and
 * ejection for a service.
 *
 * gRPC obeys only the breaker's limit on requests. It ejects an instance if over 85% of its calls
 * in one second fail, provided that there were at least `failures` calls. */
#include "api/xds/xds_int.h"
#include "base/format.h"
#include "base/text.h"

enum { TYPE_EDS = 3 };
enum { ROUND_ROBIN = 0, LEAST_REQUEST = 1, RING_HASH = 2, CLUSTER_PROVIDED = 6 };
enum { CONNECT_MS = 2000, EJECT_INTERVAL_MS = 1000, DNS_V4_PREFERRED = 3 };
/* Idle timeout of connections to the application. It is shorter than the 2 s after which some
 * servers close an idle connection, because a request that races with such a close fails and is not
 * safe to retry. */
enum { APP_IDLE_MS = 1000 };
#define HTTP_OPTIONS "extensions.upstreams.http.v3.HttpProtocolOptions"

bool xds_parse_cluster_name(struct span text, struct xds_target *out)
{
    out->subset = span_cut(&text, '@');
    out->name.service = span_cut(&out->subset, '#');
    out->name.ns = span_cut(&out->name.service, '/');
    out->tls = span_is(text, "tls");
    return mesh_is_valid_name(out->name.ns) && mesh_is_valid_name(out->name.service) &&
           (out->tls || !text.len) && (!out->subset.len || mesh_is_valid_name(out->subset));
}

/* Returns the name of an xDS cluster. gRPC cannot mix TLS and plaintext endpoints in one cluster,
 * so it gets a separate cluster with the suffix "@tls" for mutual TLS. */
struct span xds_format_cluster_name(struct xds_builder *m, const struct xds_service *service,
                                    const struct mesh_weighted_target *target)
{
    struct span subset = WHEN(target->subset >= 0, service->traffic.subsets[target->subset].name);
    bool tls = m->client->grpc && m->client->identity &&
               xds_lookup_service_and_track_dependency(m, target->to, true)->meshed;
    return ARENA_JOIN(m->arena, target->to.ns, SPAN("/"), target->to.service,
                      WHEN(subset.len, SPAN("#")), subset, WHEN(tls, SPAN("@tls")));
}

/* Appends `name` unless it is already listed. */
static void list_cluster(struct xds_builder *m, struct xds_list *out, struct span name)
{
    struct xds_session_resource *e = xds_find_or_add_resource(m->session, XDS_CLUSTER, name);
    if (!e->listed)
        xds_list_append(m->arena, out, name);
    e->listed = true;
    m->session->over_limit |= out->n > XDS_NAMES_MAX;
}

void xds_list_cluster_names(struct xds_builder *m, struct xds_list *out)
{
    if (m->client->inbound.len)
        xds_list_append(m->arena, out, SPAN(XDS_APP));
    if (m->client->proxy.len)
        xds_list_append(m->arena, out, SPAN(XDS_OUTSIDE));
    for (size_t i = 0; i < m->client->n_upstreams && !m->session->over_limit; i++) {
        const struct xds_service *v =
            xds_lookup_service_and_track_dependency(m, m->client->upstreams[i].name, true);
        if (!xds_charge_route_targets(m, v))
            break;
        /* Always list the Envoy cluster for the whole service, even if no route uses it. Otherwise
         * a change of routes could remove it while it has requests in flight. */
        list_cluster(m, out, mesh_format_namespaced_service_name("", v->name, m->arena));
        for (size_t r = 0; r < v->traffic.n_routes; r++) {
            const struct mesh_route *route = &v->traffic.routes[r];
            for (size_t k = 0; k < route->n_shares; k++)
                list_cluster(m, out, xds_format_cluster_name(m, v, &route->shares[k]));
            for (size_t k = 0; k < route->n_mirrors; k++)
                list_cluster(m, out, xds_format_cluster_name(m, v, &route->mirrors[k]));
        }
    }
}

struct span xds_encode_non_mtls_endpoint_metadata(struct arena *a)
{
    return MSG(fields, 1, TEXT(key, 1, "plain"), MSG(value, 2, INT(bool_value, 4, true)));
}

struct span xds_encode_dns_cache_config(struct arena *a)
{
    return MSG(dns_cache_config, 1, TEXT(name, 1, XDS_OUTSIDE),
               INT(dns_lookup_family, 2, DNS_V4_PREFERRED));
}

static struct span http_options(struct arena *a, enum mesh_protocol protocol, bool app)
{
    struct span version =
        protocol == MESH_HTTP ? EMPTY(http_protocol_options, 1) : EMPTY(http2_protocol_options, 2);
    struct span idle = MSG(common_http_protocol_options, 1, DURATION(idle_timeout, 1, APP_IDLE_MS));
    if (protocol == MESH_TCP)
        return SPAN_NONE;
    return MSG(typed_extension_protocol_options, 36, TEXT(key, 1, "envoy." HTTP_OPTIONS),
               ANY(value, 2, HTTP_OPTIONS, WHEN(app && protocol == MESH_HTTP, idle),
                   MSG(explicit_http_config, 3, version)));
}

static struct span breaker(struct arena *a, const struct mesh_traffic *t)
{
    return MSG(circuit_breakers, 10,
               MSG(thresholds, 1, WRAPPED(max_connections, 2, t->connections),
                   WRAPPED(max_pending_requests, 3, t->pending),
                   WRAPPED(max_requests, 4, t->requests),
                   MSG(retry_budget, 8, PERCENT(budget_percent, 1, t->budget_percent))));
}

/* Builds the outlier detection settings. gRPC cannot count consecutive failures, so it ejects
 * endpoints by their failure percentage in an interval. */
static struct span ejection(struct arena *a, const struct mesh_traffic *t, bool grpc)
{
    struct span when = WRAPPED(consecutive_5xx, 1, t->eject_failures);
    if (!t->eject_percent)
        return SPAN_NONE;
    if (grpc)
        when = ALL(WRAPPED(enforcing_failure_percentage, 17, 100),
                   WRAPPED(failure_percentage_minimum_hosts, 19, 2),
                   WRAPPED(failure_percentage_request_volume, 20, t->eject_failures));
    return MSG(outlier_detection, 19, when, DURATION(interval, 2, EJECT_INTERVAL_MS),
               DURATION(base_ejection_time, 3, t->eject_ms),
               WRAPPED(max_ejection_percent, 4, t->eject_percent),
               WRAPPED(enforcing_success_rate, 6, 0));
}

static struct span app_cluster(struct xds_builder *m)
{
    struct arena *a = m->arena;
    const struct mesh_traffic *t =
        &xds_lookup_service_and_track_dependency(m, m->client->name, false)->traffic;
    struct span endpoint = MSG(endpoint, 1, MSG(address, 1, xds_encode_address(a, m->client->app)));
    return ALL(TEXT(name, 1, XDS_APP), DURATION(connect_timeout, 4, CONNECT_MS), breaker(a, t),
               MSG(load_assignment, 33, TEXT(cluster_name, 1, XDS_APP),
                   MSG(endpoints, 2, MSG(lb_endpoints, 2, endpoint))),
               http_options(a, t->protocol, true));
}

/* Builds the Envoy cluster that forwards calls to hosts outside the mesh. Envoy receives such calls
 * if the application sets http_proxy. */
static struct span outside_cluster(struct arena *a)
{
    return ALL(
        TEXT(name, 1, XDS_OUTSIDE), INT(lb_policy, 6, CLUSTER_PROVIDED),
        MSG(cluster_type, 38, TEXT(name, 1, "envoy.clusters.dynamic_forward_proxy"),
            ANY(typed_config, 2, "extensions.clusters.dynamic_forward_proxy.v3.ClusterConfig",
                xds_encode_dns_cache_config(a))));
}

static struct span envoy_settings(struct xds_builder *m, const struct mesh_traffic *t)
{
    struct arena *a = m->arena;
    struct span raw = MSG(
        transport_socket, 3, TEXT(name, 1, "envoy.transport_sockets.raw_buffer"),
        ANY(typed_config, 3, "extensions.transport_sockets.raw_buffer.v3.RawBuffer", SPAN_NONE));
    return ALL(
        DURATION(connect_timeout, 4, CONNECT_MS), http_options(a, t->protocol, false),
        MSG(common_lb_config, 27, EMPTY(healthy_panic_threshold, 1), EMPTY(update_merge_window, 4)),
        WHEN(m->client->identity,
             MSG(transport_socket_matches, 43, TEXT(name, 1, "plain"),
                 MSG(match, 2, xds_encode_non_mtls_endpoint_metadata(a)), raw)));
}

struct span xds_build_cluster(struct xds_builder *m, struct span name)
{
    struct arena *a = m->arena;
    struct xds_target target;
    bool grpc = m->client->grpc;
    if (span_is(name, XDS_APP) && m->client->inbound.len)
        return app_cluster(m);
    if (span_is(name, XDS_OUTSIDE))
        return outside_cluster(a);
    if (!xds_parse_cluster_name(name, &target))
        return SPAN_NONE;
    const struct mesh_traffic *t =
        &xds_lookup_service_and_track_dependency(m, target.name, true)->traffic;
    unsigned policy = t->pick == MESH_PICK_HASH ? RING_HASH : ROUND_ROBIN;
    if (t->pick == MESH_PICK_LEAST && !grpc)
        policy = LEAST_REQUEST;
    return ALL(BYTES(name, 1, name), INT(type, 2, TYPE_EDS),
               MSG(eds_cluster_config, 3, BY_ADS(eds_config, 1)), INT(lb_policy, 6, policy),
               breaker(a, t), ejection(a, t, grpc), WHEN(!grpc, envoy_settings(m, t)),
               WHEN(grpc ? target.tls : m->client->identity,
                    MSG(transport_socket, 24,
                        xds_encode_upstream_mtls_settings(m, target.name, t->protocol))));
}
