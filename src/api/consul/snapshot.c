/* Copies the data for a list of the whole catalog, and writes the list from that copy. */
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
    struct element *first;
};

static bool has_many_instances(const struct catalog *catalog, struct span ns)
{
    struct catalog_iterator walk;
    size_t n = 0;
    catalog_iterate_services(catalog, ns, &walk);
    for (const struct catalog_service *s;
         n <= CONSUL_LARGE_LIST_ITEMS && (s = catalog_next_service(&walk)) != NULL;)
        n += s->instances.n;
    return n > CONSUL_LARGE_LIST_ITEMS;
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

bool consul_list_is_large(const struct consul_call *c, const struct catalog *catalog)
{
    if (catalog_count_instances(catalog) <= CONSUL_LARGE_LIST_ITEMS)
        return false;
    if (c->op == CONSUL_HEALTH_STATE)
        return has_many_instances(catalog, c->name_space) || has_many_nodes(catalog, c->name_space);
    if (c->op == CONSUL_CATALOG_NODES)
        return has_many_nodes(catalog, c->name_space);
    return c->op == CONSUL_CATALOG_SERVICES && !consul_is_unfiltered_service_list(c) &&
           has_many_instances(catalog, c->name_space);
}

/* ---- copying ---- */

struct snapshot_builder {
    struct consul_response_writer reader; /* used only to check the caller's permissions */
    struct catalog_copier copier;
    struct map readable; /* the services that the caller may read, by their address */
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

/* Finds the services that the caller may read, and copies them if the request lists services. */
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
        if (!consul_node_is_visible(&b->reader, a))
            continue;
        struct catalog_agent *copy = catalog_copy_agent(&b->copier, a);
        if (c->op == CONSUL_HEALTH_STATE)
            copy_instances(b, &a->instances, &copy->instances);
        append(b, (struct element){ .node = copy });
    }
}

static struct consul_call copy_request(const struct consul_call *c, struct arena *arena)
{
    struct catalog_pair *meta = ARENA_ARRAY(arena, struct catalog_pair, c->n_node_meta);
    for (size_t i = 0; i < c->n_node_meta; i++)
        meta[i] = (struct catalog_pair){ arena_copy(arena, c->node_meta[i].name),
                                         arena_copy(arena, c->node_meta[i].value) };
    return (struct consul_call){ .op = c->op,
                                 .kind = c->kind,
                                 .name = arena_copy(arena, c->name),
                                 .node_meta = meta,
                                 .n_node_meta = c->n_node_meta,
                                 .filter_text = arena_copy(arena, c->filter_text) };
}

const struct consul_snapshot *consul_snapshot_create(const struct consul_call *c,
                                                     const struct consul_view *view,
                                                     struct arena *arena)
{
    struct consul_snapshot *s = ARENA_NEW(arena, struct consul_snapshot);
    struct snapshot_builder b = { .reader = { .call = c, .view = view }, .end = &s->first };
    s->call = copy_request(c, arena);
    s->datacenter = arena_copy(arena, view->datacenter);
    catalog_copier_open(&b.copier, arena);
    map_open(&b.readable, arena->alloc);
    add_services(&b);
    if (c->op != CONSUL_CATALOG_SERVICES)
        add_nodes(&b);
    map_close(&b.readable);
    catalog_copier_close(&b.copier);
    return s;
}

/* ---- writing ---- */

struct snapshot_writer {
    struct consul_response_writer t; /* must be first */
    const struct element *first;
    size_t bytes_max;
};

static enum err check_size(void *context, size_t bytes)
{
    const struct snapshot_writer *w = context;
    return bytes <= w->bytes_max ? ERR_OK : ERR_ANSWER_TOO_LARGE;
}

static void write_services(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    unsigned fields = consul_fields_of_filter(t->call->filter);
    jsonw_object(&t->w);
    for (; consul_response_within_budget(t) && e; e = e->next)
        consul_write_service_tags(t, e->service, fields);
    jsonw_object_end(&t->w);
}

static void write_nodes(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    jsonw_array(&t->w);
    for (; consul_response_within_budget(t) && e; e = e->next) {
        if (!consul_node_meta_matches(t, e->node))
            continue;
        struct list_item_start mark = consul_begin_list_item(t);
        consul_write_node(t, e->node);
        (void)consul_end_list_item_and_apply_filter(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

static void write_checks(struct consul_response_writer *t)
{
    const struct element *e = ((struct snapshot_writer *)t)->first;
    t->filters = true;
    t->state = span_is(t->call->name, "any") ? SPAN_NONE : t->call->name;
    jsonw_array(&t->w);
    for (; consul_response_within_budget(t) && e; e = e->next)
        if (consul_node_meta_matches(t, e->node))
            consul_write_all_checks_of_node(t, e->node);
    jsonw_array_end(&t->w);
}

void consul_snapshot_write(const struct consul_snapshot *s, size_t bytes_max, struct buf *body,
                           struct arena *arena, struct http_answer *out)
{
    struct consul_call call = s->call;
    bool services = call.op == CONSUL_CATALOG_SERVICES, nodes = call.op == CONSUL_CATALOG_NODES;
    struct snapshot_writer w = { .first = s->first, .bytes_max = bytes_max };
    struct consul_view view = { .datacenter = s->datacenter, .charge = check_size, .context = &w };
    if (call.filter_text.len) {
        const char *why;
        const struct filter_field *fields = services ? consul_flat_fields
                                            : nodes  ? consul_node_fields
                                                     : consul_check_fields;
        call.filter = consul_filter_compile(call.filter_text, fields, arena, &why);
        CHECK(call.filter); /* The same text was compiled when the request was parsed. */
    }
    w.t =
        (struct consul_response_writer){ .call = &call, .view = &view, .arena = arena, .out = out };
    consul_run_response_writer(&w.t,
                               services ? write_services
                               : nodes  ? write_nodes
                                        : write_checks,
                               body);
}
