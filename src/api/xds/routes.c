/* Builds RouteConfiguration resources: matches, traffic splits, timeouts and retries, and the
 * inbound route. */
#include "api/xds/xds_int.h"

enum { HOST_PICKS = 5 }; /* attempts to pick a different instance for a retry */

static bool gets_calls(const struct xds_service *v, const struct mesh_weighted_target *s)
{
    return s->percent && (s->subset < 0 || (v->live >> s->subset & 1));
}

struct span xds_encode_weighted_clusters(struct xds_builder *m, const struct xds_service *service,
                                         const struct mesh_route *route, bool tcp)
{
    struct arena *a = m->arena;
    struct xds_list clusters = { 0 };
    uint32_t total = 0;
    for (size_t i = 0; i < route->n_shares; i++)
        total += gets_calls(service, &route->shares[i]) ? route->shares[i].percent : 0;
    for (const struct mesh_weighted_target *s = route->shares; s < route->shares + route->n_shares;
         s++)
        if (total ? gets_calls(service, s) : s->percent > 0)
            xds_list_append(a, &clusters,
                            MSG(clusters, 1, BYTES(name, 1, xds_format_cluster_name(m, service, s)),
                                tcp ? INT(weight, 2, s->percent) : WRAPPED(weight, 2, s->percent)));
    /* Send the total weight only to gRPC. Its older releases require the field, but Envoy warns
     * about it. */
    return ALL(LIST(clusters),
               WHEN(m->client->grpc, WRAPPED(total_weight, 3, total ? total : 100)));
}

static struct span retry_policy(struct xds_builder *m, const struct mesh_traffic *t)
{
    static const char *const words[MESH_RETRIES] = { ",connect-failure", ",refused-stream",
                                                     ",reset-before-request", ",5xx,unavailable" };
    struct arena *a = m->arena;
    struct span on = SPAN_NONE;
    if (!t->retries)
        return SPAN_NONE;
    /* gRPC clients can retry only on gRPC status codes, so they ignore `t->retry_on` and retry on
     * UNAVAILABLE. */
    if (m->client->grpc)
        return MSG(retry_policy, 9, TEXT(retry_on, 1, "unavailable"),
                   WRAPPED(num_retries, 2, t->retries));
    for (int i = 0; i < MESH_RETRIES; i++)
        if (t->retry_on >> i & 1)
            on = ALL(on, span_text(words[i]));
    if (t->retry_on >> MESH_ON_CONNECT & 1)
        on = ALL(on, SPAN(",retriable-headers"));
    return MSG(
        retry_policy, 9, BYTES(retry_on, 1, span_from(on, 1)), WRAPPED(num_retries, 2, t->retries),
        MSG(retry_host_predicate, 5, TEXT(name, 1, "envoy.retry_host_predicates.previous_hosts"),
            ANY(typed_config, 3, "extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate",
                SPAN_NONE)),
        INT(host_selection_retry_max_attempts, 6, HOST_PICKS),
        MSG(retriable_headers, 9, TEXT(name, 1, XDS_UNREACHED), INT(present_match, 7, true)));
}

static struct span match(struct arena *a, const struct mesh_route *route)
{
    struct xds_list fields = { 0 };
    struct span path;
    bool prefix = mesh_pattern_is_prefix(route->path, &path);
    xds_list_append(a, &fields, prefix ? BYTES(prefix, 1, path) : BYTES(path, 2, path));
    for (const struct mesh_pair *h = route->headers; h < route->headers + route->n_headers; h++)
        xds_list_append(a, &fields,
                        MSG(headers, 6, BYTES(name, 1, h->name),
                            span_is(h->value, "*")
                                ? INT(present_match, 7, true)
                                : MSG(string_match, 13, xds_encode_string_matcher(a, h->value))));
    return MSG(match, 1, LIST(fields));
}

static struct span action(struct xds_builder *m, const struct xds_service *v,
                          const struct mesh_route *route, struct span retries)
{
    struct arena *a = m->arena;
    const struct mesh_traffic *t = &v->traffic;
    struct xds_list more = { 0 };
    if (t->pick == MESH_PICK_HASH)
        xds_list_append(
            a, &more, MSG(hash_policy, 15, MSG(header, 1, BYTES(header_name, 1, t->hash_header))));
    /* Send the timeout to Envoy even if it is 0, which means no timeout. Without the field, Envoy
     * would use its default of 15 s. */
    if (!m->client->grpc)
        xds_list_append(a, &more, DURATION(timeout, 8, route->timeout_ms));
    else if (route->timeout_ms)
        xds_list_append(
            a, &more,
            MSG(max_stream_duration, 36, DURATION(max_stream_duration, 1, route->timeout_ms)));
    for (const struct mesh_weighted_target *s = route->mirrors;
         s < route->mirrors + route->n_mirrors; s++)
        if (!m->client->grpc && gets_calls(v, s))
            xds_list_append(a, &more,
                            MSG(request_mirror_policies, 30,
                                BYTES(cluster, 1, xds_format_cluster_name(m, v, s)),
                                MSG(runtime_fraction, 3,
                                    MSG(default_value, 1, INT(numerator, 1, s->percent)))));
    return MSG(route, 2,
               route->n_shares == 1
                   ? BYTES(cluster, 1, xds_format_cluster_name(m, v, route->shares))
                   : MSG(weighted_clusters, 3, xds_encode_weighted_clusters(m, v, route, false)),
               retries, LIST(more));
}

/* Builds a service's virtual host. `more` holds its encoded domains, and any extra routes to match
 * first.
 *
 * The response header XDS_UNREACHED tells Envoy that a request is safe to retry. The virtual host
 * strips it before the response reaches the calling application. Otherwise that application could
 * copy the header into its own response, and its callers would retry a request that it has already
 * processed. */
static struct span virtual_host(struct xds_builder *m, struct mesh_name name, struct span more)
{
    struct arena *a = m->arena;
    const struct xds_service *v = xds_lookup_service_and_track_dependency(m, name, true);
    if (!xds_charge_route_targets(m, v))
        return SPAN_NONE;
    struct xds_list routes = { 0 };
    struct span retries = retry_policy(m, &v->traffic);
    for (size_t i = 0; i < v->traffic.n_routes; i++)
        xds_list_append(a, &routes,
                        MSG(routes, 3, match(a, &v->traffic.routes[i]),
                            action(m, v, &v->traffic.routes[i], retries)));
    return MSG(virtual_hosts, 2, BYTES(name, 1, mesh_format_namespaced_service_name("", name, a)),
               more, LIST(routes), TEXT(response_headers_to_remove, 11, XDS_UNREACHED));
}

/* Encodes a virtual host's domain, unless another service already has it. Service names with dots
 * can produce the same domain, and Envoy rejects duplicates. */
static struct span domain(struct arena *a, struct tree *taken, struct span host)
{
    if (tree_find(taken, &host))
        return SPAN_NONE;
    struct xds_tree_node *n = ARENA_NEW(a, struct xds_tree_node);
    n->name = host;
    tree_insert(taken, &host, &n->node);
    return BYTES(domains, 2, host);
}

/* Builds a route that answers CONNECT with a tunnel to `address` or, if that is empty, to the host
 * that the request names. */
static struct span tunnel(struct arena *a, struct span address)
{
    struct span rewrite =
        MSG(typed_per_filter_config, 13, TEXT(key, 1, "envoy.filters.http.dynamic_forward_proxy"),
            ANY(value, 2, "extensions.filters.http.dynamic_forward_proxy.v3.PerRouteConfig",
                BYTES(host_rewrite_literal, 1, address)));
    return MSG(
        routes, 3, MSG(match, 1, EMPTY(connect_matcher, 12)),
        MSG(route, 2, TEXT(cluster, 1, XDS_OUTSIDE), EMPTY(timeout, 8),
            MSG(upgrade_configs, 25, TEXT(upgrade_type, 1, "CONNECT"), EMPTY(connect_config, 3))),
        WHEN(address.len, rewrite));
}

/* Builds the routes for an application that uses Envoy as its http_proxy. Requests for an upstream
 * service are recognized by host name, and all others are forwarded unchanged. A CONNECT to an
 * upstream is tunneled to Envoy's local listener for that upstream, so the service's routing rules
 * also apply inside the tunnel. */
static struct span proxy_routes(struct xds_builder *m)
{
    struct arena *a = m->arena;
    struct xds_list hosts = { 0 };
    struct tree taken = { .type = &xds_by_name };
    xds_lookup_service_and_track_dependency(m, m->client->name, false);
    for (size_t i = 0; i < m->client->n_upstreams && !m->session->over_limit; i++) {
        struct mesh_name name = m->client->upstreams[i].name;
        struct span domains = domain(a, &taken, ALL(name.service, SPAN("."), name.ns));
        if (span_equal(name.ns, m->client->name.ns))
            domains = ALL(domains, domain(a, &taken, name.service));
        if (span_is(name.ns, "default"))
            domains = ALL(domains, domain(a, &taken, ALL(name.service, SPAN(".svc"))));
        if (domains.len)
            xds_list_append(
                a, &hosts,
                virtual_host(m, name, ALL(domains, tunnel(a, m->client->upstreams[i].address))));
    }
    struct span outside = ALL(TEXT(cluster, 1, XDS_OUTSIDE), EMPTY(timeout, 8));
    return ALL(LIST(hosts), INT(ignore_port_in_host_matching, 14, true),
               MSG(virtual_hosts, 2, TEXT(name, 1, XDS_OUTSIDE), TEXT(domains, 2, "*"),
                   tunnel(a, SPAN_NONE),
                   MSG(routes, 3, MSG(match, 1, TEXT(prefix, 1, "/")), MSG(route, 2, outside))));
}

/* Builds the route for incoming calls to the xDS client's own service. The RBAC rules are attached
 * to this route instead of the listener, so that a change of rules also applies to connections that
 * are already open. */
static struct span inbound_routes(struct xds_builder *m)
{
    struct arena *a = m->arena;
    struct span to = m->client->grpc ? EMPTY(non_forwarding_action, 18)
                                     : MSG(route, 2, TEXT(cluster, 1, XDS_APP), EMPTY(timeout, 8));
    struct span rules = ANY(value, 2, "extensions.filters.http.rbac.v3.RBACPerRoute",
                            MSG(rbac, 2, xds_encode_rbac(m, false)));
    return MSG(
        virtual_hosts, 2, TEXT(name, 1, XDS_INBOUND), TEXT(domains, 2, "*"),
        MSG(routes, 3, MSG(match, 1, TEXT(prefix, 1, "/")), to,
            MSG(typed_per_filter_config, 13, TEXT(key, 1, "envoy.filters.http.rbac"), rules)));
}

struct span xds_build_routes(struct xds_builder *m, struct span name)
{
    struct arena *a = m->arena;
    struct xds_target t;
    struct span hosts = SPAN_NONE;
    if (span_is(name, XDS_INBOUND))
        hosts = inbound_routes(m);
    else if (span_is(name, XDS_PROXY))
        hosts = proxy_routes(m);
    else if (xds_parse_cluster_name(name, &t) && !t.subset.len)
        hosts = virtual_host(m, t.name, TEXT(domains, 2, "*"));
    return WHEN(hosts.len, ALL(BYTES(name, 1, name), hosts));
}
