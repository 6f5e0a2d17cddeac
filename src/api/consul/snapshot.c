/* Copies the data for a large list, and writes the list from that copy. */
#include "api/consul/snapshot.h"
#include "api/consul/select.h"
#include "base/check.h"
#include "core/catalog/copy.h"

/* A node in a list of nodes or checks. */
struct element {
    const struct catalog_agent *node;
    struct element *next;
};

struct consul_snapshot {
    /* The request, with the filter's text instead of the compiled filter. It lacks the other
     * parameters, because only what matches them is copied. */
    struct consul_call call;
    struct span datacenter;
    struct element *first;                  /* for catalog/nodes and health/state */
    struct consul_listed_service *services; /* for catalog/services */
    size_t n_services;
    const struct catalog_service *service; /* for the lookup of one service */
    /* For a list of one node's services or checks; NULL if the node was not found. */
    const struct catalog_agent *node;
    bool may_read_node; /* true if the caller may read `node` itself */
};

static bool lists_services_of_node(enum consul_op op)
{
    return op == CONSUL_AGENT_SERVICES || op == CONSUL_CATALOG_NODE ||
           op == CONSUL_CATALOG_NODE_SERVICES;
}

static bool is_list_of_one_node(enum consul_op op)
{
    return lists_services_of_node(op) || op == CONSUL_AGENT_CHECKS || op == CONSUL_HEALTH_NODE;
}

static bool is_lookup(enum consul_op op)
{
    return op == CONSUL_HEALTH_SERVICE || op == CONSUL_HEALTH_CHECKS ||
           op == CONSUL_CATALOG_SERVICE;
}

/* Estimates the size of the JSON for an instance or node with its checks. In that JSON, each check
 * repeats the instance's tags. The tags are part of the instance's record, so the estimate counts
 * the record once more for each check. */
static size_t estimate_instance_bytes(const struct catalog_instance *i)
{
    enum { FIELD_NAME_BYTES = 400 };
    if (!i || !i->record)
        return 0;
    return (FIELD_NAME_BYTES + (size_t)i->record->value_size) * (1u + i->n_checks) +
           (i->health ? i->health->value_size : 0) +
           (i->maintenance ? i->maintenance->value_size : 0);
}

/* What a list has to examine and write. Counting stops once the list is known to be large. */
struct list_size {
    size_t nodes, instances, bytes;
};

static bool is_large(const struct list_size *size)
{
    return size->nodes > CONSUL_LARGE_LIST_ITEMS || size->instances > CONSUL_LARGE_LIST_ITEMS ||
           size->bytes > CONSUL_LARGE_LIST_BYTES;
}

static void measure_lookup(const struct consul_call *c, const struct catalog *catalog,
                           struct list_size *size)
{
    const struct catalog_service *s = catalog_find_service(catalog, c->name_space, c->name);
    for (uint32_t k = 0; s && k < s->instances.n && !is_large(size); k++)
        if (consul_instance_matches(c, s->instances.items[k]))
            size->bytes += estimate_instance_bytes(s->instances.items[k]) +
                           estimate_instance_bytes(s->instances.items[k]->agent->itself);
}

static void measure_nodes(const struct consul_call *c, const struct catalog *catalog,
                          struct list_size *size)
{
    struct catalog_node_iterator walk;
    consul_iterate_nodes(c, catalog, &walk);
    for (const struct catalog_agent *a; !is_large(size) && (a = catalog_next_node(&walk));) {
        size_t host_bytes = estimate_instance_bytes(a->itself);
        size->nodes++;
        size->bytes += host_bytes;
        for (uint32_t k = 0; c->op != CONSUL_CATALOG_NODES && k < a->instances.n; k++) {
            const struct catalog_instance *i = a->instances.items[k];
            if (i->hidden || !consul_instance_has_state(c, i))
                continue;
            size->instances++;
            /* The list of services reads the host's record again for each instance. */
            size->bytes +=
                estimate_instance_bytes(i) + (c->op == CONSUL_CATALOG_SERVICES ? host_bytes : 0);
            if (is_large(size))
                return;
        }
    }
}

static void measure_one_node(const struct consul_call *c, const struct consul_view *view,
                             struct list_size *size)
{
    const struct catalog_agent *a =
        consul_find_requested_node(&(struct consul_response_writer){ .call = c, .view = view });
    for (uint32_t k = 0; a && k < a->instances.n && !is_large(size); k++)
        size->bytes += estimate_instance_bytes(a->instances.items[k]);
}

bool consul_request_is_for_large_list(const struct consul_call *c, const struct consul_view *view)
{
    struct list_size size = { .bytes = 0 };
    if (is_lookup(c->op))
        measure_lookup(c, view->catalog, &size);
    else if (is_list_of_one_node(c->op))
        measure_one_node(c, view, &size);
    else if (c->op == CONSUL_HEALTH_STATE || c->op == CONSUL_CATALOG_NODES ||
             (c->op == CONSUL_CATALOG_SERVICES && c->filter))
        measure_nodes(c, view->catalog, &size);
    return is_large(&size);
}

/* ---- copying ---- */

struct snapshot_builder {
    struct consul_response_writer reader; /* used only to check the caller's permissions */
    struct catalog_copier copier;
    struct map readable; /* whether the caller may read a service, keyed by its address */
};

static bool may_read_service(struct snapshot_builder *b, const struct catalog_service *s)
{
    bool *known = map_get(&b->readable, (uintptr_t)s);
    if (!known) {
        known = ARENA_NEW(b->copier.arena, bool);
        *known = consul_may_read_service(&b->reader, s->key);
        map_set(&b->readable, (uintptr_t)s, known);
    }
    return *known;
}

/* Copies the instances that the caller may read, and that are `wanted`. */
static struct catalog_list
copy_instances(struct snapshot_builder *b, const struct catalog_list *from,
               bool (*wanted)(const struct consul_call *c, const struct catalog_instance *i))
{
    struct catalog_list to = { .items = ARENA_ARRAY(b->copier.arena, struct catalog_instance *,
                                                    from->n) };
    for (uint32_t k = 0; k < from->n; k++) {
        const struct catalog_instance *i = catalog_list_read_ahead(from, k);
        if (!i->hidden && wanted(b->reader.call, i) && may_read_service(b, i->service))
            to.items[to.n++] = catalog_copy_instance(&b->copier, i);
    }
    return to;
}

static void copy_services(struct snapshot_builder *b, struct consul_snapshot *s)
{
    s->n_services = consul_select_services(&b->reader, b->copier.arena, &s->services);
    for (struct consul_listed_service *x = s->services; x < s->services + s->n_services; x++) {
        struct catalog_service *copy = catalog_copy_service(&b->copier, x->service);
        /* A service's first instance spells its name, even if it is not selected. */
        struct catalog_list first = { .items = x->service->instances.items, .n = 1 };
        bool is_selected = first.items[0] == x->instances.items[0];
        x->instances = copy_instances(b, &x->instances, consul_instance_has_state);
        copy->instances =
            is_selected ? x->instances : copy_instances(b, &first, consul_instance_has_state);
        x->service = copy;
    }
}

static void copy_nodes(struct snapshot_builder *b, struct consul_snapshot *s)
{
    const struct consul_call *c = b->reader.call;
    struct catalog_node_iterator walk;
    struct element **end = &s->first;
    consul_iterate_nodes(c, b->reader.view->catalog, &walk);
    for (const struct catalog_agent *a; (a = catalog_next_node(&walk)) != NULL;) {
        if (!consul_node_is_visible_to_caller(&b->reader, a))
            continue;
        struct catalog_agent *copy = catalog_copy_agent(&b->copier, a);
        if (c->op == CONSUL_HEALTH_STATE)
            copy->instances = copy_instances(b, &a->instances, consul_instance_has_state);
        *end = ARENA_NEW(b->copier.arena, struct element);
        (*end)->node = copy;
        end = &(*end)->next;
    }
}

/* Returns a copy of the requested service and its instances. Returns an empty service if it does
 * not exist or the caller may not read it. */
static const struct catalog_service *copy_requested_service(struct snapshot_builder *b)
{
    static const struct catalog_service none;
    const struct consul_call *c = b->reader.call;
    const struct catalog_service *s =
        catalog_find_service(b->reader.view->catalog, c->name_space, c->name);
    if (!s || !may_read_service(b, s))
        return &none;
    struct catalog_service *copy = catalog_copy_service(&b->copier, s);
    copy->instances = copy_instances(b, &s->instances, consul_instance_matches);
    return copy;
}

static void copy_requested_node(struct snapshot_builder *b, struct consul_snapshot *s)
{
    const struct catalog_agent *a = consul_find_requested_node(&b->reader);
    if (!a)
        return;
    struct catalog_agent *copy = catalog_copy_agent(&b->copier, a);
    struct catalog_list *to = &copy->instances;
    to->items = ARENA_ARRAY(b->copier.arena, struct catalog_instance *, a->instances.n);
    for (uint32_t k = 0; k < a->instances.n; k++)
        if (consul_node_response_includes_instance(&b->reader, a->instances.items[k]))
            to->items[to->n++] = catalog_copy_instance(&b->copier, a->instances.items[k]);
    s->node = copy;
    s->may_read_node = consul_may_read_node_record(&b->reader, a);
}

static struct consul_call copy_request(const struct consul_call *c, struct arena *arena)
{
    return (struct consul_call){ .op = c->op,
                                 .kind = c->kind,
                                 .name = arena_copy(arena, c->name),
                                 .filter_text = arena_copy(arena, c->filter_text) };
}

const struct consul_snapshot *consul_snapshot_create_from_catalog(const struct consul_call *c,
                                                                  const struct consul_view *view,
                                                                  struct arena *arena)
{
    struct consul_snapshot *s = ARENA_NEW(arena, struct consul_snapshot);
    struct snapshot_builder b = { .reader = { .call = c, .view = view } };
    s->call = copy_request(c, arena);
    s->datacenter = arena_copy(arena, view->datacenter);
    catalog_copier_open(&b.copier, arena);
    map_open(&b.readable, arena->alloc);
    if (is_lookup(c->op)) {
        s->service = copy_requested_service(&b);
    } else if (is_list_of_one_node(c->op)) {
        copy_requested_node(&b, s);
    } else if (c->op == CONSUL_CATALOG_SERVICES) {
        copy_services(&b, s);
    } else {
        copy_nodes(&b, s);
    }
    map_close(&b.readable);
    catalog_copier_close(&b.copier);
    return s;
}

/* ---- writing ---- */

struct snapshot_writer {
    struct consul_response_writer t; /* must be first */
    const struct consul_snapshot *snapshot;
    size_t bytes_max;
};

/* Permission callback for encoding a catalog snapshot. It allows every service, because the
 * snapshot holds only services that the caller may read. An empty `service` stands for the node
 * itself. Whether the caller may read the node was saved with the snapshot, in may_read_node. */
static bool may_read(void *context, struct span ns, struct span service)
{
    const struct snapshot_writer *w = context;
    (void)ns;
    return service.len || w->snapshot->may_read_node;
}

static enum err check_size(void *context, size_t bytes)
{
    const struct snapshot_writer *w = context;
    return bytes <= w->bytes_max ? ERR_OK : ERR_ANSWER_TOO_LARGE;
}

static void write_services(struct consul_response_writer *t)
{
    const struct consul_snapshot *s = ((struct snapshot_writer *)t)->snapshot;
    consul_write_service_list(t, s->services, s->n_services);
}

static void write_nodes(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->snapshot->first;
    jsonw_array(&t->w);
    for (; consul_response_is_within_limits(t) && e; e = e->next) {
        struct list_item_start mark = consul_begin_list_item(t);
        consul_write_node_json(t, e->node);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

static void write_checks(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->snapshot->first;
    t->filters = true;
    t->state = span_is(t->call->name, "any") ? SPAN_NONE : t->call->name;
    jsonw_array(&t->w);
    for (; consul_response_is_within_limits(t) && e; e = e->next)
        consul_write_all_checks_on_node_json(t, e->node);
    jsonw_array_end(&t->w);
}

static const struct filter_field *filter_fields(enum consul_op op)
{
    if (op == CONSUL_CATALOG_SERVICES || op == CONSUL_CATALOG_SERVICE)
        return consul_flat_fields;
    if (op == CONSUL_HEALTH_SERVICE)
        return consul_entry_fields;
    if (lists_services_of_node(op))
        return consul_instance_fields;
    return op == CONSUL_CATALOG_NODES ? consul_node_fields : consul_check_fields;
}

void consul_snapshot_write_list_response(const struct consul_snapshot *s, size_t bytes_max,
                                         struct buf *body, struct arena *arena,
                                         struct http_answer *out)
{
    struct consul_call call = s->call;
    bool services = call.op == CONSUL_CATALOG_SERVICES, nodes = call.op == CONSUL_CATALOG_NODES;
    struct snapshot_writer w = { .snapshot = s, .bytes_max = bytes_max };
    struct consul_view view = {
        .datacenter = s->datacenter, .may_read = may_read, .charge = check_size, .context = &w
    };
    if (call.filter_text.len) {
        const char *why;
        call.filter = consul_filter_compile(call.filter_text, filter_fields(call.op), arena, &why);
        CHECK(call.filter); /* The same text was compiled when the request was parsed. */
    }
    w.t = (struct consul_response_writer){ .call = &call,
                                           .view = &view,
                                           .service = s->service,
                                           .requested_node = s->node,
                                           .arena = arena,
                                           .out = out };
    bool single = is_lookup(call.op) || is_list_of_one_node(call.op);
    consul_run_response_writer(&w.t,
                               single     ? consul_write_service_or_node
                               : services ? write_services
                               : nodes    ? write_nodes
                                          : write_checks,
                               body);
}
