/* Reads and evaluates the config mesh/callers/NS/SERVICE, which lists the allowed callers of a
 * service. Rules can only allow, so their order does not matter. */
#include "core/mesh/mesh_int.h"
#include "base/text.h"

static struct mesh_name read_caller(struct mesh_config_parser *r, const struct jdoc *v,
                                    struct span ns)
{
    struct span text = mesh_read_string(r, v);
    struct mesh_name name = { text, text };
    if (text.len && !span_is(text, "*") && !mesh_parse_service_name(text, ns, r->arena, &name) &&
        !(mesh_is_valid_name(name.ns) && span_is(name.service, "*")))
        MESH_ERROR(r, v, "must be SERVICE, NAMESPACE/SERVICE, NAMESPACE/* or *");
    return name;
}

static struct span read_method(struct mesh_config_parser *r, const struct jdoc *v)
{
    struct span text = mesh_read_string(r, v);
    if (strspn(arena_text(r->arena, text), "ABCDEFGHIJKLMNOPQRSTUVWXYZ-") != text.len)
        MESH_ERROR(r, v, "must be an HTTP method in upper case, such as GET");
    return text;
}

static size_t read_texts(struct mesh_config_parser *r, const struct jdoc *v, struct span **out,
                         struct span (*read)(struct mesh_config_parser *, const struct jdoc *))
{
    size_t n = mesh_validate_and_count_json_items(r, v, JDOC_ARRAY, 1, MESH_LIST_MAX);
    *out = ARENA_ARRAY(r->arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        (*out)[i] = read(r, &v->items[i]);
    return n;
}

static void read_rule(struct mesh_config_parser *r, const struct jdoc *v, struct span ns, bool tcp,
                      struct mesh_rule *out)
{
    const struct jdoc *from = jdoc_get(v, "from");
    mesh_reject_unknown_fields(r, v, MESH_WORDS("from", "methods", "paths"));
    if (!from)
        MESH_ERROR(r, v, "needs the callers: {\"from\": [\"web\"]}");
    out->n_from = mesh_validate_and_count_json_items(r, from, JDOC_ARRAY, 1, MESH_LIST_MAX);
    out->from = ARENA_ARRAY(r->arena, struct mesh_name, out->n_from + 1);
    for (size_t i = 0; i < out->n_from; i++)
        out->from[i] = read_caller(r, &from->items[i], ns);
    out->n_methods = read_texts(r, jdoc_get(v, "methods"), &out->methods, read_method);
    out->n_paths = read_texts(r, jdoc_get(v, "paths"), &out->paths, mesh_parse_http_path_pattern);
    if (tcp && (out->n_methods || out->n_paths))
        MESH_ERROR(r, v, "the service's protocol is tcp, which has no methods or paths");
}

bool mesh_parse_allowed_callers(struct mesh_config_parser *r, struct span text, struct span ns,
                                bool tcp, struct mesh_caller_rules *out)
{
    static const char *const names[MESH_LISTS + 1] = { "allow", "try" };
    const struct jdoc *root = mesh_parse_json(r, text);
    mesh_reject_unknown_fields(r, root, names);
    for (int k = 0; k < MESH_LISTS; k++) {
        const struct jdoc *v = jdoc_get(root, names[k]);
        struct mesh_rules *list = &out->lists[k];
        list->given = v != NULL;
        list->n = mesh_validate_and_count_json_items(r, v, JDOC_ARRAY, 0, MESH_LIST_MAX);
        list->items = ARENA_ARRAY(r->arena, struct mesh_rule, list->n + 1);
        for (size_t i = 0; i < list->n; i++)
            read_rule(r, &v->items[i], ns, tcp, &list->items[i]);
    }
    return !r->first.len;
}

struct span mesh_build_allowed_callers_key(struct mesh_name service, int wildcard_level,
                                           struct arena *arena)
{
    if (wildcard_level == 1)
        service.service = SPAN("*");
    return wildcard_level == 2 ? SPAN(MESH_CALLERS "*")
                               : mesh_format_namespaced_service_name(MESH_CALLERS, service, arena);
}

static bool any_matches(const struct span *patterns, size_t n, struct span text)
{
    for (size_t i = 0; i < n; i++)
        if (mesh_pattern_matches(patterns[i], text))
            return true;
    return n == 0;
}

bool mesh_rules_allow_request(const struct mesh_rules *rules, struct mesh_name from,
                              struct span method, struct span path, int *rule)
{
    path = span_cut(&path, '?');
    if (!mesh_path_is_normalized(path))
        path = SPAN_NONE;
    *rule = -1;
    for (size_t i = 0; i < rules->n && *rule < 0; i++) {
        const struct mesh_rule *one = &rules->items[i];
        if (!any_matches(one->methods, one->n_methods, method) ||
            !any_matches(one->paths, one->n_paths, path))
            continue;
        for (size_t k = 0; k < one->n_from; k++)
            if (mesh_pattern_matches(one->from[k].ns, from.ns) &&
                mesh_pattern_matches(one->from[k].service, from.service))
                *rule = (int)i;
    }
    return !rules->given || *rule >= 0;
}

bool mesh_rules_allow_all(const struct mesh_rules *rules)
{
    for (size_t i = 0; i < rules->n; i++) {
        const struct mesh_rule *one = &rules->items[i];
        for (size_t k = 0; k < one->n_from && !one->n_methods && !one->n_paths; k++)
            if (span_is(one->from[k].ns, "*"))
                return true;
    }
    return false;
}
