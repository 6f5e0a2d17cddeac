/* Reads the config mesh/traffic/NS/SERVICE: subsets, routes, retries, circuit breaker and
 * ejection. */
#include "base/check.h"
#include "base/format.h"
#include "core/mesh/mesh_int.h"

enum {
    SECOND_MS = 1000,
    HOUR_MS = 3600000,
    DAY_MS = 86400000,
    RETRIES_MAX = 10,
    COUNT_MAX = 1000000
};

int mesh_subset_index(const struct mesh_traffic *t, struct span name)
{
    for (size_t i = 0; i < t->n_subsets; i++)
        if (span_equal(t->subsets[i].name, name))
            return (int)i;
    return -1;
}

static void read_subsets(struct mesh_config_parser *r, const struct jdoc *v, struct mesh_traffic *t)
{
    t->n_subsets = mesh_validate_and_count_json_items(r, v, JDOC_OBJECT, 0, MESH_SUBSETS_MAX);
    memset(r->subsets, 0, sizeof(r->subsets));
    t->subsets = ARENA_ARRAY(r->arena, struct mesh_pair, t->n_subsets + 1);
    for (size_t i = 0; i < t->n_subsets; i++) {
        const struct jdoc *one = &v->items[i], *tag = jdoc_get(one, "tag");
        mesh_reject_unknown_fields(r, one, MESH_WORDS("tag"));
        if (!mesh_is_valid_name(one->name))
            MESH_ERROR(r, one, "a subset's name consists of a-z 0-9 . _ -");
        if (!tag)
            MESH_ERROR(r, one, "needs the tag of its instances: {\"tag\": \"v2\"}");
        t->subsets[i] = (struct mesh_pair){ one->name, mesh_read_string(r, tag) };
    }
}

/* True if the route's target has a registered instance. The result for each subset is cached,
 * because a lookup reads every tag of every instance. */
static bool is_registered(struct mesh_config_parser *r, const struct mesh_weighted_target *s,
                          struct span tag)
{
    if (s->subset < 0)
        return r->registered(r->context, s->to, tag);
    if (!r->subsets[s->subset].checked)
        r->subsets[s->subset].registered = r->registered(r->context, s->to, tag);
    r->subsets[s->subset].checked = true;
    return r->subsets[s->subset].registered;
}

static void check_target(struct mesh_config_parser *r, const struct jdoc *at,
                         const struct mesh_traffic *t, const struct mesh_weighted_target *s)
{
    struct span tag = s->subset < 0 ? SPAN_NONE : t->subsets[s->subset].value;
    if (!s->percent || !r->registered || is_registered(r, s, tag))
        return;
    struct span name = mesh_format_namespaced_service_name("", s->to, r->arena);
    mesh_config_parser_report_error(
        r, at,
        tag.len ? arena_format_span(r->arena, "no instance of %s has the tag %.*s", name.data,
                                    SPAN_ARG(tag))
                : arena_format_span(r->arena, "is not a subset, and no service %s is registered",
                                    name.data),
        true);
}

static size_t read_shares(struct mesh_config_parser *r, const struct jdoc *v, struct mesh_name of,
                          const struct mesh_traffic *t, struct mesh_weighted_target **out)
{
    size_t n = mesh_validate_and_count_json_items(r, v, JDOC_OBJECT, 1, MESH_SUBSETS_MAX);
    struct mesh_weighted_target *all = *out =
        ARENA_ARRAY(r->arena, struct mesh_weighted_target, n + 1);
    for (size_t i = 0; i < n; i++) {
        const struct jdoc *one = &v->items[i];
        all[i] = (struct mesh_weighted_target){ of, mesh_subset_index(t, one->name),
                                                mesh_read_json_uint_in_range(r, one, 0, 100, 0) };
        if (all[i].subset < 0 && !mesh_parse_service_name(one->name, of.ns, r->arena, &all[i].to))
            MESH_ERROR(r, one, "must name a subset, SERVICE or NAMESPACE/SERVICE");
        else
            check_target(r, one, t, &all[i]);
        for (size_t k = 0; k < i; k++)
            if (all[k].subset == all[i].subset && mesh_name_equal(all[k].to, all[i].to))
                MESH_ERROR(r, one, "names the same service twice");
    }
    return n;
}

static struct span header_name(struct mesh_config_parser *r, const struct jdoc *at,
                               struct span name)
{
    name = mesh_to_lower_case(name, r->arena);
    if (!mesh_is_valid_name(name))
        MESH_ERROR(r, at, "a header's name consists of letters, digits and . _ -");
    return span_is(name, "host") ? SPAN(":authority") : name;
}

static void read_route(struct mesh_config_parser *r, const struct jdoc *v, struct mesh_name of,
                       const struct mesh_traffic *t, struct mesh_route *out)
{
    const struct jdoc *headers = jdoc_get(v, "headers"), *to = jdoc_get(v, "to");
    uint32_t sum = 0;
    mesh_reject_unknown_fields(r, v, MESH_WORDS("path", "headers", "to", "timeout_ms", "mirror"));
    out->path = mesh_parse_http_path_pattern(r, jdoc_get(v, "path"));
    out->timeout_ms = mesh_read_json_uint_in_range(r, jdoc_get(v, "timeout_ms"), 1, DAY_MS, 0);
    out->n_headers =
        mesh_validate_and_count_json_items(r, headers, JDOC_OBJECT, 0, MESH_SUBSETS_MAX);
    out->headers = ARENA_ARRAY(r->arena, struct mesh_pair, out->n_headers + 1);
    for (size_t i = 0; i < out->n_headers; i++) {
        out->headers[i].name = header_name(r, &headers->items[i], headers->items[i].name);
        out->headers[i].value = mesh_read_string(r, &headers->items[i]);
    }
    out->n_mirrors = read_shares(r, jdoc_get(v, "mirror"), of, t, &out->mirrors);
    out->n_shares = read_shares(r, to, of, t, &out->shares);
    if (!out->n_shares)
        out->shares[out->n_shares++] = (struct mesh_weighted_target){ of, -1, 100 };
    for (size_t i = 0; i < out->n_shares; i++)
        sum += out->shares[i].percent;
    if (sum != 100)
        MESH_ERROR(r, to, "the shares add up to %u, not to 100", sum);
    if (t->protocol == MESH_TCP && v && v->n > (to != NULL))
        MESH_ERROR(r, v, "with protocol tcp a route can only have \"to\"");
}

static void read_routes(struct mesh_config_parser *r, const struct jdoc *v, struct mesh_name of,
                        struct mesh_traffic *t)
{
    bool complete = false;
    t->n_routes = mesh_validate_and_count_json_items(r, v, JDOC_ARRAY, 0, MESH_ROUTES_MAX);
    t->routes = ARENA_ARRAY(r->arena, struct mesh_route, t->n_routes + 1);
    for (size_t i = 0; i < t->n_routes; i++) {
        read_route(r, &v->items[i], of, t, &t->routes[i]);
        for (size_t k = 0; k < i; k++)
            if (!t->routes[k].n_headers &&
                mesh_pattern_matches(t->routes[k].path, t->routes[i].path)) {
                MESH_ERROR(r, &v->items[i], "is never reached: route %zu matches all its requests",
                           k);
                break;
            }
        complete = !t->routes[i].n_headers && span_is(t->routes[i].path, "/*");
    }
    if (!complete)
        read_route(r, NULL, of, t, &t->routes[t->n_routes++]);
}

static void read_resilience(struct mesh_config_parser *r, const struct jdoc *root,
                            struct mesh_traffic *t)
{
    const struct jdoc *v = jdoc_get(root, "retries"), *on = jdoc_get(v, "on");
    mesh_reject_unknown_fields(r, v, MESH_WORDS("on", "max", "budget_percent"));
    size_t n = mesh_validate_and_count_json_items(r, on, JDOC_ARRAY, 0, MESH_RETRIES);
    t->retry_on = on ? 0 : 1U << MESH_ON_CONNECT | 1U << MESH_ON_REFUSED | 1U << MESH_ON_RESET;
    for (size_t i = 0; i < n; i++)
        t->retry_on |= 1U << mesh_parse_json_enum(r, &on->items[i],
                                                  MESH_WORDS("connect", "refused", "reset", "5xx"));
    t->retries = mesh_read_json_uint_in_range(r, jdoc_get(v, "max"), 0, RETRIES_MAX, 2);
    if (!t->retry_on)
        t->retries = 0;
    t->budget_percent = mesh_read_json_uint_in_range(r, jdoc_get(v, "budget_percent"), 0, 100, 20);

    v = jdoc_get(root, "breaker");
    mesh_reject_unknown_fields(r, v, MESH_WORDS("connections", "requests", "pending"));
    t->connections =
        mesh_read_json_uint_in_range(r, jdoc_get(v, "connections"), 1, COUNT_MAX, 1024);
    t->requests = mesh_read_json_uint_in_range(r, jdoc_get(v, "requests"), 1, COUNT_MAX, 1024);
    t->pending = mesh_read_json_uint_in_range(r, jdoc_get(v, "pending"), 1, COUNT_MAX, 256);

    v = jdoc_get(root, "eject");
    mesh_reject_unknown_fields(r, v, MESH_WORDS("failures", "for_ms", "max_percent"));
    t->eject_failures = mesh_read_json_uint_in_range(r, jdoc_get(v, "failures"), 1, COUNT_MAX, 5);
    t->eject_ms = mesh_read_json_uint_in_range(r, jdoc_get(v, "for_ms"), 1, DAY_MS, 30000);
    t->eject_percent = mesh_read_json_uint_in_range(r, jdoc_get(v, "max_percent"), 0, 99, 50);
}

bool mesh_parse_traffic_config(struct mesh_config_parser *r, struct span text,
                               struct mesh_name service, struct mesh_traffic *out)
{
    const struct jdoc *v = mesh_parse_json(r, text), *hash = jdoc_get(v, "hash_header");
    mesh_reject_unknown_fields(r, v,
                               MESH_WORDS("protocol", "subsets", "routes", "retries", "breaker",
                                          "eject", "zones", "pick", "hash_header", "tls",
                                          "connection_ms"));
    out->protocol = mesh_parse_json_enum(r, jdoc_get(v, "protocol"),
                                         MESH_WORDS("http", "http2", "grpc", "tcp"));
    out->zones =
        mesh_parse_json_enum(r, jdoc_get(v, "zones"), MESH_WORDS("prefer", "only", "ignore"));
    out->pick = mesh_parse_json_enum(r, jdoc_get(v, "pick"), MESH_WORDS("least", "round", "hash"));
    out->tls_only = mesh_parse_json_enum(r, jdoc_get(v, "tls"), MESH_WORDS("prefer", "only"));
    /* Only HTTP connections have a default age limit: an HTTP client reconnects between requests,
     * but a TCP stream would be cut off. */
    out->connection_ms =
        mesh_read_json_uint_in_range(r, jdoc_get(v, "connection_ms"), SECOND_MS, DAY_MS,
                                     out->protocol == MESH_TCP ? 0 : HOUR_MS);
    out->hash_header = hash ? header_name(r, hash, mesh_read_string(r, hash)) : SPAN("x-hash-key");
    if (hash && out->pick != MESH_PICK_HASH)
        MESH_ERROR(r, hash, "needs \"pick\": \"hash\"");
    if (out->protocol == MESH_TCP && out->pick == MESH_PICK_HASH)
        MESH_ERROR(r, jdoc_get(v, "pick"), "protocol tcp has no header to hash");
    read_subsets(r, jdoc_get(v, "subsets"), out);
    read_routes(r, jdoc_get(v, "routes"), service, out);
    read_resilience(r, v, out);
    return !r->first.len;
}

void mesh_build_default_traffic_config(struct mesh_name service, struct arena *arena,
                                       struct mesh_traffic *out)
{
    struct mesh_config_parser r = { .arena = arena };
    bool good = mesh_parse_traffic_config(&r, SPAN("{}"), service, out);
    CHECK(good);
}
