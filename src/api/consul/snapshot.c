/* Copies the data for a large list, and writes the list from that copy. */
#include "api/consul/snapshot.h"
#include "api/consul/element.h"
#include "base/check.h"
#include "core/catalog/copy.h"

/* An element of the list: a service for catalog/services, and otherwise a node. */
struct element {
    const struct catalog_service *service;
    const struct catalog_agent *node;
    struct element *next;
};

struct consul_snapshot {
    struct consul_call call; /* has the filter's text, but not the compiled filter */
    struct span datacenter;
    int64_t legacy_revision;
    struct element *first; /* the first element, if the response lists the whole catalog */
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

/* Estimates the size of the JSON for a service's instances and their nodes. It stops adding once
 * the size exceeds CONSUL_LARGE_LIST_BYTES. */
static size_t estimate_service_bytes(const struct catalog_service *s)
{
    size_t bytes = 0;
    for (uint32_t k = 0; s && k < s->instances.n && bytes <= CONSUL_LARGE_LIST_BYTES; k++)
        bytes += estimate_instance_bytes(s->instances.items[k]) +
                 estimate_instance_bytes(s->instances.items[k]->agent->itself);
    return bytes;
}

static bool has_many_or_large_instances(const struct catalog *catalog, struct span ns)
{
    struct catalog_iterator walk;
    size_t n = 0, bytes = 0;
    catalog_iterate_services(catalog, ns, &walk);
    for (const struct catalog_service *s; (s = catalog_next_service(&walk)) != NULL;) {
        n += s->instances.n;
        bytes += estimate_service_bytes(s);
        if (n > CONSUL_LARGE_LIST_ITEMS || bytes > CONSUL_LARGE_LIST_BYTES)
            return true;
    }
    return false;
}

static bool has_many_nodes(const struct catalog *catalog, struct span ns)
{
    struct catalog_iterator walk;
    size_t n = 0;
    catalog_iterate_agents(catalog, ns, &walk);
    while (n <= CONSUL_LARGE_LIST_ITEMS && catalog_next_agent(&walk))
        n++;
    return n > CONSUL_LARGE_LIST_ITEMS;
}

static bool is_filtered_service_list(const struct consul_call *c)
{
    return c->op == CONSUL_CATALOG_SERVICES && !consul_is_unfiltered_service_list(c);
}

bool consul_request_is_for_large_list(const struct consul_call *c, const struct catalog *catalog)
{
    if (is_lookup(c->op))
        return estimate_service_bytes(catalog_find_service(catalog, c->name_space, c->name)) >
               CONSUL_LARGE_LIST_BYTES;
    if (c->op == CONSUL_HEALTH_STATE)
        return has_many_or_large_instances(catalog, c->name_space) ||
               has_many_nodes(catalog, c->name_space);
    if (c->op == CONSUL_CATALOG_NODES)
        return has_many_nodes(catalog, c->name_space);
    return is_filtered_service_list(c) && has_many_or_large_instances(catalog, c->name_space);
}

/* ---- copying ---- */

struct snapshot_builder {
    struct consul_response_writer reader; /* used only to check the caller's permissions */
    struct catalog_copier copier;
    struct map readable; /* the services that the caller may read, keyed by pointer */
    struct element **end;
};

static void append(struct snapshot_builder *b, struct element e)
{
    *b->end = ARENA_NEW(b->copier.arena, struct element);
    **b->end = e;
    b->end = &(*b->end)->next;
}

/* Copies the instances that are not hidden, and that the caller may read. */
static void copy_instances(struct snapshot_builder *b, const struct catalog_list *from,
                           struct catalog_list *to)
{
    to->items = ARENA_ARRAY(b->copier.arena, struct catalog_instance *, from->n);
    for (uint32_t k = 0; k < from->n; k++) {
        const struct catalog_instance *i = from->items[k];
        if (!i->hidden && map_get(&b->readable, (uintptr_t)i->service))
            to->items[to->n++] = catalog_copy_instance(&b->copier, i);
    }
}

/* Finds the services that the caller may read. If the request is for the list of services, also
 * copies their instances. */
static void add_services(struct snapshot_builder *b)
{
    const struct consul_call *c = b->reader.call;
    struct catalog_iterator walk;
    catalog_iterate_services(b->reader.view->catalog, c->name_space, &walk);
    for (const struct catalog_service *s; (s = catalog_next_service(&walk)) != NULL;) {
        if (!consul_may_read_service(&b->reader, s->key))
            continue;
        struct catalog_service *copy = catalog_copy_service(&b->copier, s);
        map_set(&b->readable, (uintptr_t)s, copy);
        if (c->op != CONSUL_CATALOG_SERVICES)
            continue;
        copy_instances(b, &s->instances, &copy->instances);
        append(b, (struct element){ .service = copy });
    }
}

static void add_nodes(struct snapshot_builder *b)
{
    const struct consul_call *c = b->reader.call;
    struct catalog_iterator walk;
    catalog_iterate_agents(b->reader.view->catalog, c->name_space, &walk);
    for (const struct catalog_agent *a; (a = catalog_next_agent(&walk)) != NULL;) {
        if (!consul_node_is_visible_to_caller(&b->reader, a))
            continue;
        struct catalog_agent *copy = catalog_copy_agent(&b->copier, a);
        if (c->op == CONSUL_HEALTH_STATE)
            copy_instances(b, &a->instances, &copy->instances);
        append(b, (struct element){ .node = copy });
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
    if (!s || !consul_may_read_service(&b->reader, s->key))
        return &none;
    struct catalog_service *copy = catalog_copy_service(&b->copier, s);
    map_set(&b->readable, (uintptr_t)s, copy);
    copy_instances(b, &s->instances, &copy->instances);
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
    struct span *tags = ARENA_ARRAY(arena, struct span, c->n_tags);
    for (size_t i = 0; i < c->n_tags; i++)
        tags[i] = arena_copy(arena, c->tags[i]);
    struct catalog_pair *meta = ARENA_ARRAY(arena, struct catalog_pair, c->n_node_meta);
    for (size_t i = 0; i < c->n_node_meta; i++)
        meta[i] = (struct catalog_pair){ arena_copy(arena, c->node_meta[i].name),
                                         arena_copy(arena, c->node_meta[i].value) };
    return (struct consul_call){ .op = c->op,
                                 .kind = c->kind,
                                 .name = arena_copy(arena, c->name),
                                 .tags = tags,
                                 .n_tags = c->n_tags,
                                 .passing = c->passing,
                                 .node_meta = meta,
                                 .n_node_meta = c->n_node_meta,
                                 .filter_text = arena_copy(arena, c->filter_text) };
}

const struct consul_snapshot *consul_snapshot_create_from_catalog(const struct consul_call *c,
                                                                  const struct consul_view *view,
                                                                  struct arena *arena)
{
    struct consul_snapshot *s = ARENA_NEW(arena, struct consul_snapshot);
    struct snapshot_builder b = { .reader = { .call = c, .view = view }, .end = &s->first };
    s->call = copy_request(c, arena);
    s->datacenter = arena_copy(arena, view->datacenter);
    s->legacy_revision = view->legacy_revision;
    catalog_copier_open(&b.copier, arena);
    map_open(&b.readable, arena->alloc);
    if (is_lookup(c->op)) {
        s->service = copy_requested_service(&b);
    } else if (is_list_of_one_node(c->op)) {
        copy_requested_node(&b, s);
    } else {
        add_services(&b);
        if (c->op != CONSUL_CATALOG_SERVICES)
            add_nodes(&b);
    }
    map_close(&b.readable);
    catalog_copier_close(&b.copier);
    return s;
}

/* ---- writing ---- */

struct snapshot_writer {
    struct consul_response_writer t; /* must be first */
    const struct element *first;
    size_t bytes_max;
    bool may_read_node;
};

/* Permission callback for encoding a catalog snapshot. It allows every service, because the
 * snapshot holds only services that the caller may read. An empty `service` stands for the node
 * itself. Whether the caller may read the node was saved with the snapshot, in may_read_node. */
static bool may_read(void *context, struct span ns, struct span service)
{
    const struct snapshot_writer *w = context;
    (void)ns;
    return service.len || w->may_read_node;
}

static enum err check_size(void *context, size_t bytes)
{
    const struct snapshot_writer *w = context;
    return bytes <= w->bytes_max ? ERR_OK : ERR_ANSWER_TOO_LARGE;
}

static void write_services(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    unsigned fields = consul_instance_fields_used_by_filter(t->call->filter);
    jsonw_object(&t->w);
    for (; consul_response_is_within_limits(t) && e; e = e->next)
        consul_write_service_name_and_tags_json(t, e->service, fields);
    jsonw_object_end(&t->w);
}

static void write_nodes(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    jsonw_array(&t->w);
    for (; consul_response_is_within_limits(t) && e; e = e->next) {
        if (!consul_node_meta_matches(t, e->node))
            continue;
        struct list_item_start mark = consul_begin_list_item(t);
        consul_write_node_json(t, e->node);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

static void write_checks(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    t->filters = true;
    t->state = span_is(t->call->name, "any") ? SPAN_NONE : t->call->name;
    jsonw_array(&t->w);
    for (; consul_response_is_within_limits(t) && e; e = e->next)
        if (consul_node_meta_matches(t, e->node))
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
    struct snapshot_writer w = { .first = s->first,
                                 .bytes_max = bytes_max,
                                 .may_read_node = s->may_read_node };
    struct consul_view view = { .datacenter = s->datacenter,
                                .legacy_revision = s->legacy_revision,
                                .may_read = may_read,
                                .charge = check_size,
                                .context = &w };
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
