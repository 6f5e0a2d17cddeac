/* Serves GET /v1/mesh and /v1/mesh/explain, and builds the mesh information for a service's
 * subscribers. */
#include "node/mesh/mesh_int.h"
#include "base/hash.h"
#include "base/map.h"
#include "core/region/region.h"

/* Counts the healthy instances of a route's target. Many routes can have the same target, so
 * `counts` caches the results while one response is built. */
static int64_t count_healthy(struct node *n, struct map *counts, struct mesh_name name,
                             struct span tag)
{
    uint64_t key = hash_bytes(tag, hash_bytes(name.service, hash_bytes(name.ns, 0)));
    int64_t *count = map_get(counts, key);
    if (!count) {
        count = ARENA_NEW(&n->turn, int64_t);
        *count = (int64_t)mesh_count_healthy_instances(n, name, tag);
        map_set(counts, key, count);
    }
    return *count;
}

static void write_route(struct mesh_call *c, struct map *counts, const struct mesh_traffic *t,
                        const struct mesh_route *route)
{
    struct jsonw *w = &c->w;
    jsonw_object(w);
    jsonw_put_text(w, "path", route->path);
    jsonw_put_object(w, "headers");
    for (size_t i = 0; i < route->n_headers; i++)
        jsonw_put_text(w, arena_text(&c->arena, route->headers[i].name), route->headers[i].value);
    jsonw_object_end(w);
    jsonw_put_array(w, "to");
    for (const struct mesh_weighted_target *s = route->shares; s < route->shares + route->n_shares;
         s++) {
        struct mesh_pair subset = s->subset < 0 ? (struct mesh_pair){ 0 } : t->subsets[s->subset];
        jsonw_object(w);
        jsonw_put_text(w, "service", mesh_format_namespaced_service_name("", s->to, &c->arena));
        jsonw_put_text(w, "subset", subset.name);
        jsonw_put_number(w, "percent", s->percent);
        if (mesh_may_read_service(&c->request, s->to))
            jsonw_put_number(w, "healthy", count_healthy(c->node, counts, s->to, subset.value));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

/* True if the `allow` list that is in force for the config `key` allows every call. */
static bool allows_all(struct mesh_call *c, struct span key, struct mesh_name name)
{
    struct mesh_caller_rules callers;
    struct xds_source sources[MESH_LISTS];
    xds_load_authorization_rules(c->node->machine.kv, name, true, &c->arena, &callers, sources);
    return span_equal(sources[MESH_ALLOW].key, key) &&
           mesh_rules_allow_all(&callers.lists[MESH_ALLOW]);
}

static void write_config(struct mesh_call *c, struct map *counts, const struct kv_version *v)
{
    struct span key = span_from(kv_key(v), strlen(MESH_CONFIGS));
    struct mesh_name name;
    struct mesh_traffic t;
    struct xds_source source;
    enum mesh_kind kind = mesh_parse_config_key(key, &name);
    if (kind == MESH_IS_OTHER || !mesh_may_read_config(&c->request, key))
        return;
    struct span error = mesh_stored_config_validation_error(v, &c->arena);
    jsonw_object(&c->w);
    jsonw_put_text(&c->w, "config", key);
    jsonw_put_text(&c->w, "service", mesh_format_namespaced_service_name("", name, &c->arena));
    jsonw_put_number(&c->w, "version", kv_get_cumulative_version_number(v));
    jsonw_put_text_if_set(&c->w, "invalid", error);
    if (kind == MESH_IS_TRAFFIC) {
        xds_load_traffic_config(c->node->machine.kv, name, &c->arena, &t, &source);
        jsonw_put_number(&c->w, "version_in_force", source.version);
        jsonw_put_array(&c->w, "routes");
        for (size_t i = 0; i < t.n_routes; i++)
            write_route(c, counts, &t, &t.routes[i]);
        jsonw_array_end(&c->w);
    }
    if (kind == MESH_IS_CALLERS && allows_all(c, key, name))
        jsonw_put_bool(&c->w, "allows_all", true);
    jsonw_object_end(&c->w);
    arena_reset(&c->arena);
}

enum err mesh_write_overview_json(struct mesh_call *c)
{
    struct kv_range_result found;
    if (c->node->state.mesh->has_authority)
        mesh_write_ca_status_json(c);
    jsonw_put_bool(&c->w, "denies_unlisted", mesh_denies_unlisted_callers(c->node));
    mesh_list_store_keys(c->node, SPAN(MESH_CONFIGS), &found);
    jsonw_put_array(&c->w, "configs");
    struct map counts;
    map_open(&counts, &c->node->alloc);
    for (size_t i = 0; i < found.n; i++)
        write_config(c, &counts, found.items[i]);
    map_close(&counts);
    jsonw_array_end(&c->w);
    mesh_write_xds_client_summary_json(&c->request, &c->w);
    return ERR_OK;
}

enum err mesh_explain_service_to_service_access(struct mesh_call *c)
{
    const struct mesh_rest_request *a = c->req;
    const struct kv *kv = c->node->machine.kv;
    struct mesh_caller_rules callers;
    struct mesh_traffic traffic;
    struct xds_source sources[MESH_LISTS];
    struct span method = a->method.len ? a->method : SPAN("GET"),
                path = a->path.len ? a->path : SPAN("/");
    if (!mesh_may_read_config(&c->request, mesh_build_allowed_callers_key(a->name, 0, &c->arena)))
        return ERR_PERMISSION_DENIED;
    xds_load_traffic_config(kv, a->name, &c->arena, &traffic, sources);
    if (traffic.protocol == MESH_TCP)
        method = path = SPAN_NONE;
    xds_load_authorization_rules(kv, a->name, mesh_denies_unlisted_callers(c->node), &c->arena,
                                 &callers, sources);
    for (int k = 0; k < MESH_LISTS; k++) {
        int rule;
        jsonw_put_object(&c->w, k == MESH_ALLOW ? "allow" : "try");
        jsonw_put_bool(&c->w, "allowed",
                       mesh_rules_allow_request(&callers.lists[k], a->caller, method, path, &rule));
        if (sources[k].key.len) {
            jsonw_put_text(&c->w, "config", sources[k].key);
            jsonw_put_number(&c->w, "version", sources[k].version);
        }
        if (rule >= 0)
            jsonw_put_number(&c->w, "rule", rule);
        jsonw_object_end(&c->w);
    }
    return ERR_OK;
}

/* The configs are embedded as JSON strings, because they may contain line breaks and each message
 * to a subscriber must be a single line of text. */
void mesh_append_service_settings_json(struct node *n, const struct mesh_name *of,
                                       bool include_caller_rules, struct buf *out)
{
    const struct mesh *m = n->state.mesh;
    struct mesh_traffic traffic;
    struct mesh_caller_rules callers;
    struct xds_source source, sources[MESH_LISTS];
    struct jsonw w;
    xds_load_traffic_config(n->machine.kv, *of, &n->turn, &traffic, &source);
    if (!source.text.len && !m->has_authority)
        return;
    buf_text(out, "\"mesh\":");
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "domain", m->authority.domain);
    jsonw_put_text(&w, "traffic", source.text);
    /* Omit the rules on who may call the service until this region has a complete copy of the
     * configs. The default would be sent in place of rules that have not arrived yet. */
    if (include_caller_rules && region_check_configs_complete(n->machine.region) == ERR_OK) {
        xds_load_authorization_rules(n->machine.kv, *of, mesh_denies_unlisted_callers(n), &n->turn,
                                     &callers, sources);
        source = sources[MESH_ALLOW];
        jsonw_put_text(&w, "callers",
                       source.text.len
                           ? source.text
                           : span_text(callers.lists[MESH_ALLOW].given ? "{\"allow\":[]}" : "{}"));
    }
    jsonw_object_end(&w);
    buf_text(out, ",");
}
