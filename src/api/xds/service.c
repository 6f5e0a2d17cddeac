/* Caches the traffic settings and instances of the services that clients use. All sessions share
 * this cache. */
#include "api/xds/xds_int.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"

static int compare_name(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct xds_tree_node *)node)->name);
}

const struct tree_type xds_by_name = { .compare = compare_name };

void *xds_tree_insert_new_node(struct tree *t, struct span name, size_t size, struct alloc *alloc)
{
    struct xds_tree_node *n = mem_zero(alloc, size + name.len);
    if (name.len)
        memcpy((char *)n + size, name.data, name.len);
    n->name = span_of((char *)n + size, name.len);
    tree_insert(t, &n->name, &n->node);
    return n;
}

void xds_tree_remove_and_free(struct tree *t, struct xds_tree_node *n, size_t size,
                              struct alloc *alloc)
{
    tree_remove(t, &n->name);
    mem_free(alloc, n, size + n->name.len);
}

struct xds *xds_open(struct alloc *alloc)
{
    struct xds *x = mem_zero(alloc, sizeof(*x));
    x->alloc = alloc;
    x->services.type = &xds_by_name;
    arena_open(&x->scratch, alloc);
    return x;
}

void xds_close(struct xds *x)
{
    CHECK(!x->services.root);
    arena_close(&x->scratch);
    mem_free(x->alloc, x, sizeof(*x));
}

uint64_t xds_get_client_status_change_counter(const struct xds *x)
{
    return x->facts;
}

bool xds_mark_service_changed(struct xds *x, struct mesh_name name, bool config_changed)
{
    struct span text = mesh_format_namespaced_service_name("", name, &x->scratch);
    struct xds_service *v = (void *)tree_find(&x->services, &text);
    arena_reset(&x->scratch);
    if (!v)
        return false;
    v->stale = true;
    v->config_stale |= config_changed;
    x->touches++;
    return true;
}

void xds_invalidate_services_and_permissions(struct xds *x)
{
    struct tree_path path;
    tree_path_open(&x->services, &path);
    for (struct xds_service *v; (v = (void *)tree_path_next(&path)) != NULL;)
        v->stale = v->config_stale = true;
    xds_make_sessions_recheck_permissions(x);
}

void xds_invalidate_resolved_host_names(struct xds *x)
{
    struct tree_path path;
    tree_path_open(&x->services, &path);
    for (struct xds_service *v; (v = (void *)tree_path_next(&path)) != NULL;)
        v->stale |= v->has_hosts;
    x->touches++;
}

void xds_make_sessions_recheck_permissions(struct xds *x)
{
    x->touches++;
    x->epoch++;
}

struct xds_service *xds_acquire_cached_service(struct xds *x, struct span name)
{
    struct xds_service *v = (void *)tree_find(&x->services, &name);
    if (!v) {
        v = xds_tree_insert_new_node(&x->services, name, sizeof(*v), x->alloc);
        v->name.service = v->named.name;
        v->name.ns = span_cut(&v->name.service, '/');
        v->stale = v->config_stale = true;
        arena_open_small(&v->config_memory, x->alloc);
        arena_open_small(&v->memory, x->alloc);
    }
    v->users++;
    return v;
}

void xds_release_cached_service(struct xds *x, struct xds_service *service)
{
    if (--service->users)
        return;
    arena_close(&service->config_memory);
    arena_close(&service->memory);
    xds_tree_remove_and_free(&x->services, &service->named, sizeof(*service), x->alloc);
}

/* ---- instances ---- */

struct sorted {
    struct tree_node node;
    struct xds_instance instance;
};

/* Orders instances by zone and then by weight. On a tie it returns 1 instead of 0, so that equal
 * instances keep the catalog's order. */
static int compare_locality(const void *key, const struct tree_node *node)
{
    const struct xds_instance *i = key, *k = &((const struct sorted *)node)->instance;
    int by_zone = span_compare(i->zone, k->zone);
    return by_zone ? by_zone : i->weight < k->weight ? -1 : 1;
}

static void read_record(const struct catalog_instance *i, const struct map *before,
                        struct arena *scratch, struct xds_instance *out)
{
    struct catalog_record record;
    int64_t port;
    out->record = hash_bytes(kv_value(i->record), 0);
    const struct xds_instance *same = map_get(before, out->record);
    if (same) {
        out->zone = same->zone;
        out->mesh_port = same->mesh_port;
        return;
    }
    catalog_read_instance_record(i, scratch, &record);
    out->zone = record.zone;
    for (size_t k = 0; k < record.n_meta; k++)
        if (span_is(record.meta[k].name, MESH_PORT_META) &&
            number_read(record.meta[k].value, &port) && port <= UINT16_MAX)
            out->mesh_port = (uint16_t)port;
}

/* Caches the address of the node that was read last. One entry is enough, because a service lists
 * the instances of each node consecutively. */
struct node_address {
    const struct catalog_agent *agent;
    struct buf text;
};

/* Gets an instance's IP address, resolving its host name if necessary. xDS clients would reject all
 * endpoints of the service if one of them were a host name. Returns false if the instance has no
 * address. */
static bool resolve_address(struct xds_service *v, const struct xds_view *view,
                            const struct catalog_instance *i, struct arena *scratch,
                            struct node_address *last, struct catalog_address *out)
{
    struct catalog_record record;
    *out = i->address;
    if (out->host != CATALOG_HOST_NAME)
        return true;
    catalog_read_instance_record(i, scratch, &record);
    if (!record.address.len && last->agent == i->agent) {
        record.address = buf_all(&last->text);
    } else if (!record.address.len) {
        catalog_read_agent_record(i->agent, scratch, &record);
        last->agent = i->agent;
        buf_reset(&last->text);
        buf_span(&last->text, record.address);
    }
    if (!record.address.len || !view->resolve)
        return false;
    enum xds_host found = view->resolve(view->context, record.address, out);
    v->has_hosts = true;
    v->resolving |= found == XDS_HOST_PENDING;
    return found != XDS_HOST_UNKNOWN;
}

static void collect_instances(struct xds *x, struct xds_service *v, const struct xds_view *view,
                              const struct catalog_list *list, struct tree *out)
{
    struct map before;
    struct arena parsed; /* holds one instance's record */
    struct node_address last = { .agent = NULL };
    buf_open(&last.text, x->alloc);
    arena_open(&parsed, x->alloc);
    map_open(&before, x->alloc);
    for (size_t k = 0; k < v->n; k++)
        map_set(&before, v->instances[k].record, &v->instances[k]);
    for (size_t k = 0; k < list->n; k++) {
        const struct catalog_instance *i = list->items[k];
        enum catalog_status status = catalog_instance_status(i);
        struct catalog_address address;
        arena_reset(&parsed);
        if (!i->record || status == CATALOG_MAINTENANCE ||
            !resolve_address(v, view, i, &parsed, &last, &address))
            continue;
        struct sorted *one = ARENA_NEW(&x->scratch, struct sorted);
        bool healthy = status <= CATALOG_WARNING && catalog_instance_weight(i);
        one->instance = (struct xds_instance){ .address = address,
                                               .port = v->traffic.tls_only ? 0 : i->port,
                                               .healthy = healthy,
                                               .weight = healthy ? catalog_instance_weight(i) : 1,
                                               .modified = catalog_instance_mod_revision(i) };
        read_record(i, &before, &parsed, &one->instance);
        one->instance.zone = arena_copy(&x->scratch, one->instance.zone);
        for (size_t s = 0; s < v->traffic.n_subsets; s++)
            if (catalog_instance_has_tag(i, v->traffic.subsets[s].value))
                one->instance.subsets |= (uint16_t)(1U << s);
        if (one->instance.port || one->instance.mesh_port)
            tree_insert(out, &one->instance, &one->node);
    }
    buf_close(&last.text);
    map_close(&before);
    arena_close(&parsed);
}

/* Looks up the service in the nearest region that has a healthy instance of it. If no region has
 * one, uses the nearest region with an instance that is not in maintenance. The local region counts
 * as the nearest. */
static const struct catalog_service *find_service(const struct xds_view *view,
                                                  struct mesh_name name)
{
    const struct catalog_regions *all = view->regions;
    const struct catalog_region *other =
        catalog_find_failover_region(view->catalog, all, name.ns, name.service, NULL, 0);
    const struct catalog_service *s =
        catalog_find_service(other ? other->catalog : view->catalog, name.ns, name.service);
    for (size_t i = 0; all && i < all->n && !catalog_has_active_instance(s); i++)
        s = catalog_find_service(all->items[i].catalog, name.ns, name.service);
    return s;
}

static void read_instances(struct xds *x, struct xds_service *v, const struct xds_view *view)
{
    static const struct tree_type by_locality = { .compare = compare_locality };
    const struct catalog_service *found = find_service(view, v->name);
    struct tree sorted = { .type = &by_locality };
    struct tree_path path;
    struct arena old = v->memory;
    size_t meshed = 0;
    v->has_hosts = v->resolving = false;
    if (found)
        collect_instances(x, v, view, &found->instances, &sorted);
    arena_open_small(&v->memory, x->alloc);
    v->instances = ARENA_ARRAY(&v->memory, struct xds_instance, found ? found->instances.n : 1);
    v->n = v->live = 0;
    v->assignments = NULL;
    tree_path_open(&sorted, &path);
    for (struct sorted *one; (one = (void *)tree_path_next(&path)) != NULL;) {
        struct xds_instance *i = &v->instances[v->n++];
        *i = one->instance;
        i->zone = arena_copy(&v->memory, i->zone);
        if (i->healthy)
            v->live |= i->subsets;
        meshed += i->mesh_port != 0;
    }
    v->meshed = 2 * meshed >= v->n;
    arena_close(&old);
}

void xds_reload_service_if_stale(struct xds *x, struct xds_service *service,
                                 const struct xds_view *view)
{
    uint16_t live = service->live;
    bool meshed = service->meshed;
    if (!service->stale)
        return;
    if (service->config_stale) {
        arena_reset(&service->config_memory);
        xds_load_traffic_config(view->kv, service->name, &service->config_memory, &service->traffic,
                                &service->source);
    }
    read_instances(x, service, view);
    service->version++;
    service->shape += service->config_stale || live != service->live || meshed != service->meshed;
    service->stale = service->config_stale = false;
}
