/* Plans the registration of Consul's service instances through catalog/register. */
#include "base/text.h"
#include "cli/import/consul/consul_int.h"
#include "cli/output.h"
#include "core/catalog/catalog.h"
#include "io/tcp/tcp.h"
#include "link/probe/probe.h"

/* A service instance, as listed by Consul's /v1/health/service/NAME. */
struct instance {
    const struct jdoc *node, *service, *checks;
    struct span id, address; /* the instance's ID, and the address of its node */
    bool has_agent;
    struct span node_name; /* the node's name in confman */
    bool by_address; /* true if confman maps the node's name to an IP address, which is in `ip` */
    struct catalog_address ip;
};

static bool is_address(struct span text, const struct catalog_address *ip)
{
    struct catalog_address a;
    return catalog_parse_address(text, &a) && a.host == ip->host &&
           memcmp(a.bytes, ip->bytes, sizeof(a.bytes)) == 0;
}

static bool is_special(struct span text)
{
    struct catalog_address ip;
    return catalog_parse_address(text, &ip) && catalog_is_special_purpose_ip(&ip);
}

static bool has_check(const struct instance *i, const char *field, const char *value)
{
    for (uint32_t k = 0; k < i->checks->n; k++)
        if (span_is(jdoc_get_text(&i->checks->items[k], field), value))
            return true;
    return false;
}

static bool is_registered(const struct instance *i, const struct jdoc *existing)
{
    for (uint32_t k = 0; k < existing->n; k++) {
        const struct jdoc *e = &existing->items[k];
        if (span_equal(jdoc_get_text(e, "ServiceID"), i->id) &&
            (span_equal(jdoc_get_text(e, "Node"), i->node_name) ||
             span_equal(jdoc_get_text(e, "Address"), i->node_name)))
            return true;
    }
    return false;
}

/* Returns why the instance cannot be imported, or NULL. */
static const char *find_obstacle(struct migration *m, const struct instance *i)
{
    if (jdoc_get_text(i->service, "Kind").len)
        return "it is a proxy or gateway of Consul's mesh";
    if (ascii_has_control_char(i->address) ||
        ascii_has_control_char(jdoc_get_text(i->service, "Address")))
        return "its address has a control character";
    if (i->has_agent && !jdoc_get_uint(i->service, "Port", 0))
        return "it has no port to check; register it from its host";
    if (i->has_agent && has_check(i, "Status", "critical"))
        return "it is critical; register it from its host";
    if (i->by_address && catalog_is_special_purpose_ip(&i->ip) &&
        !catalog_find_node(m->members, SPAN(CATALOG_NS), i->node_name))
        return "its node has a loopback or link-local address; register it from its host";
    if (i->by_address)
        return is_address(i->address, &i->ip) ? NULL : "its node has another address here";
    const struct jdoc *here = migration_fetch_from_confman_cluster(
        m, MOVE_CONSUL, "/v1/catalog/node/%s", migration_url_escape(m, i->node_name));
    struct span address = jdoc_get_text(jdoc_get(here, "Node"), "Address");
    if (address.len && !span_equal(address, i->address))
        return "its node has another address here";
    return NULL;
}

static const char *endpoint_of(struct migration *m, const struct instance *i)
{
    struct span host = jdoc_get_text(i->service, "Address");
    host = host.len ? host : i->address;
    bool ipv6 = host.len && memchr(host.data, ':', host.len);
    return arena_format(m->arena, "%s%.*s%s:%lld", ipv6 ? "[" : "", SPAN_ARG(host), ipv6 ? "]" : "",
                        (long long)jdoc_get_uint(i->service, "Port", 0));
}

/* Writes a TCP check of the instance's port, which the members run until `confman agent` takes over
 * the node. The original checks cannot be copied: only Consul's agent knows their definitions, and
 * a copied status would never change. */
static void write_port_check(struct migration *m, struct jsonw *w, const struct instance *i)
{
    jsonw_put_object(w, "Check");
    jsonw_put_text(w, "CheckID", ARENA_JOIN(m->arena, SPAN("service:"), i->id));
    jsonw_put_string(w, "Name", CONSUL_IMPORTED_CHECK);
    jsonw_put_text(w, "ServiceID", i->id);
    jsonw_put_string(w, "Status", has_check(i, "Status", "warning") ? "warning" : "passing");
    jsonw_put_object(w, "Definition");
    jsonw_put_string(w, "TCP", endpoint_of(m, i));
    jsonw_put_string(w, "Interval", "10s");
    jsonw_object_end(w);
    jsonw_object_end(w);
}

static void copy_field(struct migration *m, struct jsonw *w, const char *name,
                       const struct jdoc *value)
{
    if (value)
        jsonw_put_raw(w, name, jdoc_serialize(value, m->arena));
}

static struct span encode_registration(struct migration *m, const struct instance *i)
{
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "Node", i->node_name);
    jsonw_put_text(&w, "Address", i->address);
    jsonw_put_bool(&w, "SkipNodeUpdate", true);
    copy_field(m, &w, "NodeMeta", jdoc_get(i->node, "Meta"));
    copy_field(m, &w, "Service", i->service);
    if (i->has_agent) {
        write_port_check(m, &w, i);
    } else {
        copy_field(m, &w, "ID", jdoc_get(i->node, "ID"));
        copy_field(m, &w, "TaggedAddresses", jdoc_get(i->node, "TaggedAddresses"));
        copy_field(m, &w, "Checks", i->checks);
    }
    jsonw_object_end(&w);
    return arena_take(m->arena, &b);
}

/* ---- checks that will not work as they do in Consul ---- */

/* Returns why this health check is likely to fail when confman's members run it, or NULL. Applies
 * those rules of node/health/probe_address.c that do not depend on the members' settings. */
static const char *predict_failure(struct migration *m, const struct instance *i,
                                   const struct catalog_check *c)
{
    struct probe_options options = {
        .method = c->method, .body = c->body, .headers = c->headers, .n_headers = c->n_headers
    };
    struct span own = jdoc_get_text(i->service, "Address");
    struct catalog_address ip;
    struct probe_target t;
    enum probe_kind kind;
    struct span target = tcp_resolve_port(c->target, c->type, m->arena);
    if (!probe_parse_kind(c->type, &kind) || !probe_parse_target(kind, target, c->tls, &t))
        return "members cannot read its target";
    if (kind >= PROBE_SCRIPT)
        return kind == PROBE_SCRIPT ? "members run only the scripts in --check-scripts" : NULL;
    if (probe_validate_options(&options))
        return probe_validate_options(&options);
    bool numeric = catalog_parse_address(t.host, &ip);
    bool of_node = numeric ? is_address(i->address, &ip) : span_equal(t.host, i->address);
    bool of_service = numeric ? is_address(own, &ip) : span_equal(t.host, own);
    if (of_node && i->by_address)
        return NULL;
    if (!is_special(i->address) &&
        (!t.host.len ||
         space_separated_list_contains("localhost 127.0.0.1 127.0.1.1 0.0.0.0 ::1 ::",
                                       arena_text(m->arena, t.host))))
        return arena_format(m->arena, "members connect to %.*s instead of loopback",
                            SPAN_ARG(i->address));
    if ((of_node || of_service) && !is_special(t.host))
        return NULL;
    return arena_format(m->arena, "members do not connect to %.*s unless %s", SPAN_ARG(t.host),
                        numeric ? "--probe-allow has that address"
                                : "it resolves to the instance's address or one in --probe-allow");
}

/* Warns if an imported check may turn critical. That can happen because confman runs the checks
 * that are registered through /v1/catalog/register, whereas Consul's servers only store them. */
static void warn_about_check(struct migration *m, const struct instance *i, const char *name,
                             const struct catalog_check *c)
{
    const char *why = c->target.len ? predict_failure(m, i, c) : NULL;
    if (why)
        migration_warn(m, "instance %s: check \"%.*s\" may turn critical, because %s", name,
                       SPAN_ARG(c->id), why);
}

/* True if the output of one of Consul's checks, such as "TCP connect 10.0.0.5:80: Success", shows
 * that the endpoint accepts TCP connections. */
static bool was_reached(struct migration *m, const struct instance *i, const char *endpoint)
{
    static const char *const forms[][2] = { { "TCP connect ", ":" },
                                            { "://", "/" },
                                            { "://", ":" },
                                            { "gRPC check ", "/" },
                                            { "gRPC check ", ":" } };
    for (size_t f = 0; f < sizeof(forms) / sizeof(*forms); f++) {
        const char *sign = arena_format(m->arena, "%s%s%s", forms[f][0], endpoint, forms[f][1]);
        for (uint32_t k = 0; k < i->checks->n; k++)
            if (strstr(migration_format_field_for_display(m, &i->checks->items[k], "Output"), sign))
                return true;
    }
    return false;
}

static void warn_about_port_check(struct migration *m, const struct instance *i, const char *name)
{
    const char *endpoint = endpoint_of(m, i);
    if (!was_reached(m, i, endpoint))
        migration_warn(
            m,
            "instance %s: until confman agent runs there, it is critical unless %s accepts "
            "TCP from the members; a UDP or loopback-only service does not",
            name, endpoint);
    if (has_check(i, "Status", "warning"))
        migration_warn(
            m,
            "instance %s: its warning ends, because only its port is checked until confman "
            "agent runs there",
            name);
}

/* Warns that `confman agent`, once it takes over a node, removes the instances that are not in its
 * definition files. The warning lists all of the node's instances, because Consul's catalog does
 * not say which came from a file. */
static void warn_about_takeover(struct migration *m, json_t *ids_by_node)
{
    const char *node;
    json_t *ids;
    json_object_foreach(ids_by_node, node, ids)
    {
        struct buf list;
        buf_open(&list, &cli_heap);
        for (size_t k = 0; k < json_array_size(ids); k++)
            buf_format(&list, "%s%s", k ? ", " : "", json_string_value(json_array_get(ids, k)));
        migration_warn(m,
                       "node %s: confman agent removes the instances that its files do not define; "
                       "register again those that came through Consul's API, among: %s",
                       node, arena_take_text(m->arena, &list));
    }
}

static void note_for_takeover(struct migration *m, const struct instance *i, json_t *ids_by_node)
{
    const char *node = import_printable_name(m->arena, i->node_name);
    if (!json_object_get(ids_by_node, node))
        json_object_set_new_nocheck(ids_by_node, node, json_array());
    json_array_append_new(json_object_get(ids_by_node, node),
                          json_string_nocheck(import_printable_name(m->arena, i->id)));
}

/* ---- planning ---- */

/* Plans the registration of an instance. An instance that confman already has is left alone,
 * because its own host may have registered it since an earlier import. */
static void plan_instance(struct migration *m, const struct jdoc *entry,
                          const struct jdoc *existing, json_t *ids_by_node)
{
    struct instance i = { .node = jdoc_get(entry, "Node"),
                          .service = jdoc_get(entry, "Service"),
                          .checks = migration_get_json_array(entry, "Checks") };
    i.id = jdoc_get_text(i.service, "ID");
    i.address = jdoc_get_text(i.node, "Address");
    i.has_agent = has_check(&i, "CheckID", "serfHealth");
    i.node_name = jdoc_get_text(i.node, "Node");
    i.by_address = migration_node_name_to_address(m, i.node_name, &i.ip);
    if (jdoc_get(jdoc_get(i.node, "Meta"), CONSUL_COPY_META))
        return;
    struct span id = ARENA_JOIN(m->arena, i.node_name, SPAN("/"), i.id);
    bool registered = is_registered(&i, existing);
    if (i.has_agent && i.by_address && is_address(i.address, &i.ip)) {
        i.node_name = ARENA_JOIN(m->arena, i.node_name, SPAN(CONSUL_AGENT_SUFFIX));
        i.by_address = false;
        registered = registered || is_registered(&i, existing);
    }
    const char *name = arena_format(m->arena, "%s on %s", import_printable_name(m->arena, i.id),
                                    import_printable_name(m->arena, i.node_name));
    struct migration_write w = { "create",
                                 "instance",
                                 name,
                                 MOVE_CONSUL,
                                 "PUT",
                                 "/v1/catalog/register",
                                 .record = migration_record_of(m, "instance", id),
                                 .fingerprint = "registered" };
    if (!migration_may_change(m, &w, registered ? w.fingerprint : NULL))
        return;
    w.body = encode_registration(m, &i);
    const char *obstacle = find_obstacle(m, &i);
    struct consul_call call;
    if (obstacle)
        migration_skip_item(m, "instance", name, obstacle);
    if (obstacle || !migration_parse_planned_consul_write(m, &w, &call))
        return;
    migration_add_write_to_plan(m, w);
    for (size_t k = 0; k < call.entry->n_checks; k++)
        warn_about_check(m, &i, name, &call.entry->checks[k].check);
    if (i.has_agent) {
        warn_about_port_check(m, &i, name);
        note_for_takeover(m, &i, ids_by_node);
    }
}

void migration_add_services_to_plan(struct migration *m)
{
    const struct jdoc *names =
        migration_fetch_from_source(m, JDOC_OBJECT, "/v1/catalog/services?consistent");
    json_t *ids_by_node = json_object();
    for (uint32_t s = 0; s < names->n; s++) {
        struct span name = names->items[s].name;
        if (span_is(name, CATALOG_MEMBERS))
            continue;
        if (ascii_has_control_char(name)) {
            migration_skip_item(m, "service", import_printable_name(m->arena, name),
                                "Consul refuses to look up a name with a control character");
            continue;
        }
        const struct jdoc *all = migration_fetch_from_source(
            m, JDOC_ARRAY, "/v1/health/service/%s?consistent", migration_url_escape(m, name));
        const struct jdoc *existing = migration_fetch_from_confman_cluster(
            m, MOVE_CONSUL, "/v1/catalog/service/%s?consistent", migration_url_escape(m, name));
        /* Use only instances with exactly this name. Consul's lookup ignores letter case, but its
         * list of services has each spelling separately. */
        bool found = false;
        for (uint32_t i = 0; i < all->n; i++) {
            if (!span_equal(jdoc_get_text(jdoc_get(&all->items[i], "Service"), "Service"), name))
                continue;
            found = true;
            plan_instance(m, &all->items[i], existing, ids_by_node);
        }
        if (!found)
            migration_skip_item(m, "service", import_printable_name(m->arena, name),
                                "Consul lists it, but returns no instance under that name");
    }
    warn_about_takeover(m, ids_by_node);
    json_decref(ids_by_node);
}
