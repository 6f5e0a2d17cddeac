/* Builds Listener resources: Envoy's inbound and outbound ports, and their gRPC counterparts.
 *
 * Envoy closes a TCP connection that is idle for an hour, and drops the body of a 2xx or 3xx
 * response to a WebSocket upgrade. Turning path normalization on or off replaces the listener,
 * which ends long-lived streams after 30 s. */
#include "api/xds/xds_int.h"
#include "base/format.h"
#include "base/text.h"

enum { INBOUND = 1, OUTBOUND = 2 };
enum { SANITIZE_SET = 3, UNESCAPE_AND_REDIRECT = 3, PASS_THROUGH = 2 };
#define MANAGER "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
#define TRY_HTTP "%DYNAMIC_METADATA(envoy.filters.http.rbac:shadow_engine_result)%"
#define TRY_TCP "%DYNAMIC_METADATA(envoy.filters.network.rbac:shadow_engine_result)%"

void xds_list_listener_names(struct xds_builder *m, struct xds_list *out)
{
    if (m->client->inbound.len)
        xds_list_append(m->arena, out, SPAN(XDS_INBOUND));
    if (m->client->proxy.len)
        xds_list_append(m->arena, out, SPAN(XDS_PROXY));
    for (size_t i = 0; i < m->client->n_upstreams; i++)
        xds_list_append(
            m->arena, out,
            mesh_format_namespaced_service_name("", m->client->upstreams[i].name, m->arena));
}

/* ---- logs and traces ---- */

static struct span text_format(struct arena *a, const char *format)
{
    return MSG(text_format_source, 5, TEXT(inline_string, 3, format));
}

static struct span json_format(struct arena *a, bool tcp, bool inbound)
{
    const char *const members[][2] = {
        { "time", "%START_TIME%" },
        { "direction", inbound ? "in" : "out" },
        { "method", "%REQ(:METHOD)%" },
        { "path", "%PATH(NQ)%" }, /* without the query string, which may hold secrets */
        { "status", "%RESPONSE_CODE%" },
        { "detail", tcp ? "%CONNECTION_TERMINATION_DETAILS%" : "%RESPONSE_CODE_DETAILS%" },
        { "duration_ms", "%DURATION%" },
        { "cluster", "%UPSTREAM_CLUSTER%" },
        { "upstream", "%UPSTREAM_HOST%" },
        { "caller", "%DOWNSTREAM_PEER_URI_SAN%" },
        { "serial", "%DOWNSTREAM_PEER_SERIAL%" },
        { "try", tcp ? TRY_TCP : TRY_HTTP },
        { "request_id", "%REQ(X-REQUEST-ID)%" },
    };
    struct xds_list fields = { 0 };
    for (size_t i = 0; i < sizeof(members) / sizeof(*members); i++)
        xds_list_append(a, &fields,
                        MSG(fields, 1, TEXT(key, 1, members[i][0]),
                            MSG(value, 2, TEXT(string_value, 3, members[i][1]))));
    return MSG(json_format, 2, LIST(fields));
}

static struct span file_log(struct arena *a, bool tcp, struct span path, struct span format)
{
    return MSG(access_log, tcp ? 5 : 13, TEXT(name, 1, "envoy.access_loggers.file"),
               ANY(typed_config, 4, "extensions.access_loggers.file.v3.FileAccessLog",
                   BYTES(path, 1, path), MSG(log_format, 5, format)));
}

/* Builds the settings for Envoy's logs. One is the user's access log. Inbound listeners also have a
 * second log, which records each caller's identity. The sidecar reads that log to report who calls
 * the service. */
static struct span logs(struct xds_builder *m, bool tcp, bool inbound)
{
    struct arena *a = m->arena;
    const struct xds_client *c = m->client;
    const char *line = tcp ? "%DOWNSTREAM_PEER_URI_SAN% " TRY_TCP
                             " - - %CONNECTION_TERMINATION_DETAILS%\n"
                           : "%DOWNSTREAM_PEER_URI_SAN% " TRY_HTTP
                             " %REQ(:METHOD):16% %PATH(NQ):128% %RESPONSE_CODE_DETAILS%\n";
    return ALL(
        WHEN(c->access_log.len, file_log(a, tcp, c->access_log, json_format(a, tcp, inbound))),
        WHEN(inbound && c->callers_log.len,
             file_log(a, tcp, c->callers_log, text_format(a, line))));
}

/* Builds the settings that make Envoy send OpenTelemetry traces. They go to the Envoy cluster
 * "otlp", which Envoy's bootstrap file defines. */
static struct span tracing(struct xds_builder *m)
{
    struct arena *a = m->arena;
    return MSG(tracing, 7,
               MSG(provider, 9, TEXT(name, 1, "envoy.tracers.opentelemetry"),
                   ANY(typed_config, 3, "config.trace.v3.OpenTelemetryConfig",
                       MSG(grpc_service, 1, MSG(envoy_grpc, 1, TEXT(cluster_name, 1, "otlp"))),
                       BYTES(service_name, 2, m->client->name.service))));
}

/* ---- filters ---- */

/* Builds an HttpConnectionManager. `more` holds extra encoded fields of that message: any other
 * settings, and the HTTP filters that run before Envoy's router filter. */
static struct span manager(struct arena *a, struct span routes, struct span more)
{
    return ALL(BYTES(stat_prefix, 2, routes),
               MSG(rds, 3, BY_ADS(config_source, 1), BYTES(route_config_name, 2, routes)), more,
               MSG(http_filters, 5, TEXT(name, 1, "envoy.filters.http.router"),
                   ANY(typed_config, 4, "extensions.filters.http.router.v3.Router", SPAN_NONE)));
}

/* Makes Envoy ignore every Upgrade header except "websocket" (RFC 9110 7.8), instead of answering
 * 403.
 *
 * That needs a pattern for "anything but websocket", and Envoy's regular expressions (RE2) have no
 * negation. So there is one pattern for each prefix of the word: "w" not followed by "e", "we" not
 * followed by "b", and so on. */
static struct span ignore_other_upgrades(struct arena *a)
{
    static const char kept[] = "websocket";
    struct xds_list matchers = { 0 };
    for (int i = 0; i < (int)sizeof(kept); i++) {
        struct span regex = kept[i] ? arena_format_span(a, "(?i)%.*s([^%c].*)?", i, kept, kept[i])
                                    : arena_format_span(a, "(?i)%s.+", kept);
        xds_list_append(
            a, &matchers,
            MSG(ignore_http_11_upgrade, 11, MSG(safe_regex, 5, BYTES(regex, 2, regex))));
    }
    return LIST(matchers);
}

static struct span http_filter(struct xds_builder *m, struct span routes, struct span more)
{
    struct arena *a = m->arena;
    if (!m->client->grpc)
        more = ALL(more, logs(m, false, span_is(routes, XDS_INBOUND)),
                   WHEN(m->client->tracing, tracing(m)),
                   MSG(http_protocol_options, 8, WRAPPED(allow_absolute_url, 1, true),
                       INT(accept_http_10, 2, true), ignore_other_upgrades(a)),
                   MSG(upgrade_configs, 23, TEXT(upgrade_type, 1, "websocket")),
                   EMPTY(stream_idle_timeout, 24),
                   INT(server_header_transformation, 34, PASS_THROUGH));
    return MSG(filters, 3, TEXT(name, 1, "envoy.filters.network.http_connection_manager"),
               ANY(typed_config, 4, MANAGER, manager(a, routes, more)));
}

static struct span tcp_filter(struct xds_builder *m, struct span name, struct span to)
{
    struct arena *a = m->arena;
    return MSG(filters, 3, TEXT(name, 1, "envoy.filters.network.tcp_proxy"),
               ANY(typed_config, 4, "extensions.filters.network.tcp_proxy.v3.TcpProxy",
                   BYTES(stat_prefix, 1, name), to, logs(m, true, span_is(name, XDS_INBOUND))));
}

/* Configures the error responses that Envoy generates itself. The body of a 403 names the caller,
 * method and path. If Envoy cannot connect to the application, its response has the header
 * XDS_UNREACHED. */
static struct span local_replies(struct arena *a)
{
    struct span is_403 =
        MSG(comparison, 1,
            MSG(value, 2, INT(default_value, 2, 403), TEXT(runtime_key, 3, "confman.refused")));
    struct span refusal =
        text_format(a, "%LOCAL_REPLY_BODY%: %DOWNSTREAM_PEER_URI_SAN% %REQ(:METHOD)% %PATH(NQ)%\n");
    return MSG(local_reply_config, 38,
               MSG(mappers, 1, MSG(filter, 1, MSG(status_code_filter, 1, is_403)),
                   MSG(body_format_override, 4, refusal)),
               MSG(mappers, 1, MSG(filter, 1, MSG(response_flag_filter, 9, TEXT(flags, 1, "UF"))),
                   MSG(headers_to_add, 5,
                       MSG(header, 1, TEXT(key, 1, XDS_UNREACHED), TEXT(value, 2, "1")))));
}

/* Turns on path normalization if the service has access rules with paths. Without it, a rule for
 * "/v1/pay" would not match "/v1/./pay". Other services get the path unchanged, because some APIs
 * give "%2F" and "//" a meaning. A "try" rule does not turn it on, because it must not change any
 * call. */
static struct span normalization(struct xds_builder *m)
{
    struct arena *a = m->arena;
    return WHEN(xds_rbac_has_http_path_rules(m),
                ALL(WRAPPED(normalize_path, 30, true), INT(merge_slashes, 33, true),
                    INT(path_with_escaped_slashes_action, 45, UNESCAPE_AND_REDIRECT)));
}

/* Builds the HTTP connection manager for incoming calls. Its RBAC filter has no rules, and so
 * denies by default. The rules that allow callers are attached to the route. */
static struct span inbound_http(struct xds_builder *m, uint32_t connection_ms)
{
    struct arena *a = m->arena;
    struct span more =
        MSG(http_filters, 5, TEXT(name, 1, "envoy.filters.http.rbac"),
            ANY(typed_config, 4, "extensions.filters.http.rbac.v3.RBAC", EMPTY(rules, 1)));
    if (!m->client->grpc)
        more = ALL(more, INT(forward_client_cert_details, 16, SANITIZE_SET),
                   MSG(set_current_client_cert_details, 17, INT(uri, 5, true)), normalization(m),
                   local_replies(a),
                   MSG(common_http_protocol_options, 35,
                       DURATION(max_connection_duration, 3, connection_ms)),
                   INT(http1_safe_max_connection_duration, 58, true));
    return http_filter(m, SPAN(XDS_INBOUND), more);
}

/* Builds the inbound filter chain. It limits the age of a connection to connection_ms, because
 * Envoy verifies a certificate only during the handshake. A revoked certificate keeps working until
 * the connection ends. */
static struct span inbound_chain(struct xds_builder *m)
{
    struct arena *a = m->arena;
    const struct mesh_traffic *t =
        &xds_lookup_service_and_track_dependency(m, m->client->name, false)->traffic;
    bool tcp = t->protocol == MESH_TCP && !m->client->grpc;
    struct span tls = MSG(transport_socket, 6, xds_encode_server_tls(m, tcp));
    if (!tcp)
        return ALL(inbound_http(m, t->connection_ms), tls);
    struct span to = ALL(
        TEXT(cluster, 2, XDS_APP),
        WHEN(t->connection_ms, DURATION(max_downstream_connection_duration, 13, t->connection_ms)));
    return ALL(MSG(filters, 3, TEXT(name, 1, "envoy.filters.network.rbac"),
                   ANY(typed_config, 4, "extensions.filters.network.rbac.v3.RBAC",
                       xds_encode_rbac(m, true), TEXT(stat_prefix, 3, XDS_INBOUND))),
               tcp_filter(m, SPAN(XDS_INBOUND), to), tls);
}

static struct span outbound_chain(struct xds_builder *m, struct mesh_name to)
{
    struct arena *a = m->arena;
    const struct xds_service *v = xds_lookup_service_and_track_dependency(m, to, true);
    struct span name = mesh_format_namespaced_service_name("", to, a);
    if (v->traffic.protocol != MESH_TCP)
        return http_filter(m, name, SPAN_NONE);
    return tcp_filter(
        m, name,
        ALL(MSG(weighted_clusters, 10, xds_encode_weighted_clusters(m, v, v->traffic.routes, true)),
            WRAPPED(max_connect_attempts, 7, v->traffic.retries + 1)));
}

static struct span proxy_chain(struct xds_builder *m)
{
    struct arena *a = m->arena;
    xds_lookup_service_and_track_dependency(m, m->client->name, false);
    return http_filter(
        m, SPAN(XDS_PROXY),
        MSG(http_filters, 5, TEXT(name, 1, "envoy.filters.http.dynamic_forward_proxy"),
            ANY(typed_config, 4, "extensions.filters.http.dynamic_forward_proxy.v3.FilterConfig",
                xds_encode_dns_cache_config(a))));
}

/* ---- listeners ---- */

/* Builds a Listener for the address `at`. SO_REUSEPORT is turned off, so that two sidecars cannot
 * share a port by mistake. */
static struct span listener(struct arena *a, struct span name, struct span at, unsigned direction,
                            struct span chain)
{
    struct span address = xds_encode_address(a, at);
    return WHEN(address.len,
                ALL(BYTES(name, 1, name), MSG(address, 2, address), MSG(filter_chains, 3, chain),
                    INT(traffic_direction, 16, direction), WRAPPED(enable_reuse_port, 29, false)));
}

/* Builds the Listener resource that a gRPC client or server has requested by name. The Listener is
 * built even if the service has no instances. Without it, gRPC calls would hang for 15 s, and some
 * clients would never recover. */
static struct span grpc_listener(struct xds_builder *m, struct span name)
{
    struct arena *a = m->arena;
    struct span port = name, host = span_cut(&port, ':');
    struct mesh_name to;
    if (span_starts(name, SPAN(XDS_SERVER_LISTENER)) && m->client->identity)
        return listener(a, name, span_from(name, strlen(XDS_SERVER_LISTENER)), INBOUND,
                        inbound_chain(m));
    if (!mesh_parse_service_name(host, m->client->name.ns, a, &to))
        return SPAN_NONE;
    xds_lookup_service_and_track_dependency(m, to, true);
    return ALL(BYTES(name, 1, name),
               MSG(api_listener, 19,
                   ANY(api_listener, 1, MANAGER,
                       manager(a, mesh_format_namespaced_service_name("", to, a), SPAN_NONE))));
}

struct span xds_build_listener(struct xds_builder *m, struct span name)
{
    const struct xds_client *c = m->client;
    struct xds_target t;
    if (c->grpc)
        return grpc_listener(m, name);
    if (span_is(name, XDS_INBOUND))
        return listener(m->arena, name, c->inbound, INBOUND, inbound_chain(m));
    if (span_is(name, XDS_PROXY))
        return listener(m->arena, name, c->proxy, OUTBOUND, proxy_chain(m));
    if (!xds_parse_cluster_name(name, &t))
        return SPAN_NONE;
    for (size_t i = 0; i < c->n_upstreams; i++)
        if (mesh_name_equal(c->upstreams[i].name, t.name))
            return listener(m->arena, name, c->upstreams[i].address, OUTBOUND,
                            outbound_chain(m, t.name));
    return SPAN_NONE;
}
