/* Plans the registration of Consul's service instances through catalog/register. */
#include "cli/import/consul_int.h"
#include "cli/output.h"
#include "core/catalog/catalog.h"

/* One element of health/service. */
struct instance {
    const struct jdoc *node, *service, *checks;
    struct span id, address; /* the address is the node's */
    bool has_agent;
    struct span node_name;
};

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
static const char *find_obstacle(struct move *m, const struct instance *i)
{
    struct catalog_address ip;
    bool by_address = catalog_address_read(i->node_name, &ip);
    if (jdoc_get_text(i->service, "Kind").len)
        return "it is a proxy or gateway of Consul's mesh";
    if (i->has_agent && !jdoc_get_count(i->service, "Port", 0))
        return "it has no port to check; register it from its host";
    if (i->has_agent && has_check(i, "Status", "critical"))
        return "it is critical; register it from its host";
    if (by_address && catalog_address_is_special(&ip))
        return "its node has a loopback or link-local address; register it from its host";
    const struct jdoc *here =
        move_read_target(m, MOVE_CONSUL, "/v1/catalog/node/%s", move_escape(m, i->node_name));
    struct span address =
        by_address ? i->node_name : jdoc_get_text(jdoc_get(here, "Node"), "Address");
    if (address.len && !span_equal(address, i->address))
        return "its node has another address here";
    return NULL;
}

/* Only an agent knows the definitions of its checks, and a copied status would never change. Until
 * `confman agent` takes over the node, the members check its port. */
static void write_port_check(struct move *m, struct jsonw *w, const struct instance *i)
{
    struct span host = jdoc_get_text(i->service, "Address");
    host = host.len ? host : i->address;
    bool ipv6 = memchr(host.data, ':', host.len) != NULL;
    jsonw_put_object(w, "Check");
    jsonw_put_text(w, "CheckID", ARENA_JOIN(m->arena, SPAN("service:"), i->id));
    jsonw_put_string(w, "Name", "Port of an imported instance");
    jsonw_put_text(w, "ServiceID", i->id);
    jsonw_put_string(w, "Status", has_check(i, "Status", "warning") ? "warning" : "passing");
    jsonw_put_object(w, "Definition");
    jsonw_put_string(w, "TCP",
                     arena_format(m->arena, "%s%.*s%s:%lld", ipv6 ? "[" : "", SPAN_ARG(host),
                                  ipv6 ? "]" : "",
                                  (long long)jdoc_get_count(i->service, "Port", 0)));
    jsonw_put_string(w, "Interval", "10s");
    jsonw_object_end(w);
    jsonw_object_end(w);
}

static void copy_field(struct move *m, struct jsonw *w, const char *name, const struct jdoc *value)
{
    if (value)
        jsonw_put_raw(w, name, jdoc_serialize(value, m->arena));
}

static struct span encode_registration(struct move *m, const struct instance *i)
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

/* An instance that exists is left alone, because its host may have registered it since. */
static void plan_instance(struct move *m, const struct jdoc *entry, const struct jdoc *existing)
{
    struct instance i = { .node = jdoc_get(entry, "Node"),
                          .service = jdoc_get(entry, "Service"),
                          .checks = move_list(entry, "Checks") };
    i.id = jdoc_get_text(i.service, "ID");
    i.address = jdoc_get_text(i.node, "Address");
    i.has_agent = has_check(&i, "CheckID", "serfHealth");
    i.node_name = jdoc_get_text(i.node, "Node");
    const char *name =
        arena_format(m->arena, "%.*s on %s", SPAN_ARG(i.id), move_text(m, i.node, "Node"));
    if (is_registered(&i, existing))
        return;
    const char *obstacle = find_obstacle(m, &i);
    if (obstacle)
        move_leave_out(m, "instance", name, obstacle);
    else
        move_plan(m, (struct move_write){ "create", "instance", name, MOVE_CONSUL, "PUT",
                                          "/v1/catalog/register", encode_registration(m, &i) });
}

void move_plan_services(struct move *m)
{
    const struct jdoc *names = move_read_source(m, JDOC_OBJECT, "/v1/catalog/services?consistent");
    for (uint32_t s = 0; s < names->n; s++) {
        struct span name = names->items[s].name;
        if (span_is(name, CATALOG_MEMBERS))
            continue;
        const struct jdoc *all = move_read_source(m, JDOC_ARRAY, "/v1/health/service/%s?consistent",
                                                  move_escape(m, name));
        const struct jdoc *existing = move_read_target(
            m, MOVE_CONSUL, "/v1/catalog/service/%s?consistent", move_escape(m, name));
        /* Consul's lookup ignores letter case, while its list has every spelling. */
        for (uint32_t i = 0; i < all->n; i++)
            if (span_equal(jdoc_get_text(jdoc_get(&all->items[i], "Service"), "Service"), name))
                plan_instance(m, &all->items[i], existing);
    }
}
