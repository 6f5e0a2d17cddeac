/* Builds the mutual TLS settings and the RBAC rules for callers. Envoy gets its certificates as
 * secrets from its sidecar; gRPC gets them from the provider "confman" in its bootstrap config. */
#include "api/xds/xds_int.h"
#include "base/format.h"

enum { TLS_1_3 = 4, SAN_URI = 3 };

struct span xds_encode_string_matcher(struct arena *a, struct span pattern)
{
    struct span text;
    return mesh_pattern_is_prefix(pattern, &text) ? BYTES(prefix, 2, text) : BYTES(exact, 1, text);
}

/* Builds a CommonTlsContext. peer is a StringMatcher for the peer's URI; if empty, any mesh
 * identity is accepted. gRPC silently ignores typed SAN matchers and would then trust every
 * service, so it gets the deprecated field match_subject_alt_names. */
static struct span common_tls(struct xds_builder *m, struct span peer, struct span protocols)
{
    struct arena *a = m->arena;
    struct span provider = TEXT(instance_name, 1, "confman");
    if (m->client->grpc)
        return MSG(common_tls_context, 1, MSG(tls_certificate_provider_instance, 14, provider),
                   MSG(validation_context, 3, MSG(ca_certificate_provider_instance, 13, provider),
                       WHEN(peer.len, MSG(match_subject_alt_names, 9, peer))));
    struct span names =
        MSG(match_typed_subject_alt_names, 15, INT(san_type, 1, SAN_URI), MSG(matcher, 2, peer));
    return MSG(common_tls_context, 1,
               MSG(tls_params, 1, INT(tls_minimum_protocol_version, 1, TLS_1_3),
                   INT(tls_maximum_protocol_version, 2, TLS_1_3)),
               protocols,
               MSG(tls_certificate_sds_secret_configs, 6, TEXT(name, 1, "identity"),
                   BY_ADS(sds_config, 2)),
               MSG(combined_validation_context, 8,
                   MSG(default_validation_context, 1, WHEN(peer.len, names)),
                   MSG(validation_context_sds_secret_config, 2, TEXT(name, 1, "roots"),
                       BY_ADS(sds_config, 2))));
}

/* Encodes the mutual TLS settings for connections to `server`. TLS session resumption is turned
 * off, because it skips the checks for expired and revoked certificates. */
struct span xds_encode_upstream_mtls_settings(struct xds_builder *m, struct mesh_name server,
                                              enum mesh_protocol protocol)
{
    struct arena *a = m->arena;
    struct span peer =
        xds_encode_string_matcher(a, mesh_format_spiffe_id(m->view->domain, server, a));
    struct span alpn = TEXT(alpn_protocols, 4, protocol == MESH_HTTP ? "http/1.1" : "h2");
    return ALL(TEXT(name, 1, "envoy.transport_sockets.tls"),
               ANY(typed_config, 3, "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
                   common_tls(m, peer, WHEN(protocol != MESH_TCP, alpn)),
                   WRAPPED(max_session_keys, 4, 0)));
}

struct span xds_encode_server_tls(struct xds_builder *m, bool tcp)
{
    struct arena *a = m->arena;
    struct span alpn = ALL(TEXT(alpn_protocols, 4, "h2"), TEXT(alpn_protocols, 4, "http/1.1"));
    return ALL(TEXT(name, 1, "envoy.transport_sockets.tls"),
               ANY(typed_config, 3, "extensions.transport_sockets.tls.v3.DownstreamTlsContext",
                   common_tls(m, SPAN_NONE, WHEN(!tcp, alpn)),
                   WRAPPED(require_client_certificate, 2, true),
                   INT(disable_stateless_session_resumption, 7, true)));
}

/* ---- RBAC rules ---- */

static struct span principal(struct xds_builder *m, struct mesh_name from)
{
    struct arena *a = m->arena;
    struct span domain = m->view->domain;
    struct span pattern = span_is(from.ns, "*")
                              ? arena_format_span(a, "spiffe://%.*s/*", SPAN_ARG(domain))
                              : mesh_format_spiffe_id(domain, from, a);
    return MSG(
        principals, 2,
        MSG(authenticated, 4, MSG(principal_name, 2, xds_encode_string_matcher(a, pattern))));
}

/* Builds an RBAC rule that rejects unnormalized paths, which the application might resolve to a
 * different path than the one that was authorized. Envoy's own normalization has two gaps:
 * - It is off on connections that were opened before the service had path rules.
 * - It leaves "/..;/" unchanged, which servlet containers read as "/../".
 *
 * The regex uses \C for any byte, because a dot in RE2 does not match invalid UTF-8. */
static struct span only_normal_paths(struct arena *a)
{
    const char *ambiguous = "(?i)\\C*(//|\\\\|%2f|%5c|/(\\.|%2e){1,2}([/;]|$))\\C*";
    struct span regex = MSG(safe_regex, 5, TEXT(regex, 2, ambiguous));
    return MSG(rules, 1, MSG(not_rule, 8, MSG(url_path, 10, MSG(path, 1, regex))));
}

static struct span policy(struct xds_builder *m, const struct mesh_rule *rule)
{
    struct arena *a = m->arena;
    struct xds_list methods = { 0 }, paths = { 0 }, principals = { 0 };
    for (size_t i = 0; i < rule->n_methods; i++)
        xds_list_append(
            a, &methods,
            MSG(rules, 1,
                MSG(header, 4, TEXT(name, 1, ":method"),
                    MSG(string_match, 13, xds_encode_string_matcher(a, rule->methods[i])))));
    for (size_t i = 0; i < rule->n_paths; i++)
        xds_list_append(
            a, &paths,
            MSG(rules, 1,
                MSG(url_path, 10, MSG(path, 1, xds_encode_string_matcher(a, rule->paths[i])))));
    for (size_t i = 0; i < rule->n_from; i++)
        xds_list_append(a, &principals, principal(m, rule->from[i]));
    struct span all = ALL(MSG(rules, 1, INT(any, 3, true)),
                          WHEN(methods.n, MSG(rules, 1, MSG(or_rules, 2, LIST(methods)))),
                          WHEN(paths.n, MSG(rules, 1, MSG(or_rules, 2, LIST(paths)))),
                          WHEN(paths.n && !m->client->grpc, only_normal_paths(a)));
    return ALL(MSG(permissions, 1, MSG(and_rules, 1, all)), LIST(principals));
}

/* Builds one RBAC policy for each rule. For a TCP service, rules with HTTP methods or paths are
 * skipped, and so allow no caller. */
static struct span policies(struct xds_builder *m, const struct mesh_rules *rules, bool tcp)
{
    struct arena *a = m->arena;
    struct xds_list all = { 0 };
    for (size_t i = 0; i < rules->n; i++)
        if (!tcp || (!rules->items[i].n_methods && !rules->items[i].n_paths))
            xds_list_append(a, &all,
                            MSG(policies, 2, BYTES(key, 1, arena_format_span(a, "rule-%zu", i)),
                                MSG(value, 2, policy(m, &rules->items[i]))));
    return LIST(all);
}

/* Loads the rules on who may call the xDS client's own service. Returns false if the client is not
 * allowed to read them. */
static bool load_rules(struct xds_builder *m, struct mesh_caller_rules *out,
                       struct xds_source sources[MESH_LISTS])
{
    xds_lookup_service_and_track_dependency(m, m->client->name, false);
    if (!m->use || !m->use->permitted_rules)
        return false;
    xds_load_authorization_rules(m->view->kv, m->client->name, m->view->denies_unlisted, m->arena,
                                 out, sources);
    return true;
}

bool xds_rbac_has_http_path_rules(struct xds_builder *m)
{
    struct mesh_caller_rules callers;
    struct xds_source sources[MESH_LISTS];
    if (!load_rules(m, &callers, sources))
        return false;
    for (size_t i = 0; i < callers.lists[MESH_ALLOW].n; i++)
        if (callers.lists[MESH_ALLOW].items[i].n_paths)
            return true;
    return false;
}

struct span xds_encode_rbac(struct xds_builder *m, bool tcp)
{
    struct arena *a = m->arena;
    struct mesh_name any_service = { SPAN("*"), SPAN("*") };
    struct mesh_rule open = { .from = &any_service, .n_from = 1 };
    struct mesh_caller_rules callers;
    struct xds_source sources[MESH_LISTS];
    if (!load_rules(m, &callers, sources))
        return EMPTY(rules, 1); /* an empty set of RBAC rules denies all callers */
    m->config_version = sources[MESH_ALLOW].version;
    if (!callers.lists[MESH_ALLOW].given)
        callers.lists[MESH_ALLOW] = (struct mesh_rules){ true, &open, 1 };
    return ALL(MSG(rules, 1, policies(m, &callers.lists[MESH_ALLOW], tcp)),
               WHEN(callers.lists[MESH_TRY].given,
                    MSG(shadow_rules, 2, policies(m, &callers.lists[MESH_TRY], tcp))));
}
