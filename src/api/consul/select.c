/* Selects the nodes, instances and services of a list from the catalog's index. */
#include "api/consul/select.h"
#include "base/map.h"
#include "base/sort.h"
#include "base/vec.h"

static bool asks_for_status(const struct consul_call *c, enum catalog_status *out)
{
    return c->op == CONSUL_HEALTH_STATE && catalog_parse_status(c->name, out);
}

static struct catalog_node_query node_query(const struct consul_call *c)
{
    enum catalog_status status;
    return (struct catalog_node_query){ .meta = c->node_meta,
                                        .n_meta = c->n_node_meta,
                                        .status = asks_for_status(c, &status) ? status
                                                                              : CATALOG_PASSING };
}

void consul_iterate_nodes(const struct consul_call *c, const struct catalog *catalog,
                          struct catalog_node_iterator *out)
{
    catalog_iterate_nodes(catalog, c->name_space, node_query(c), out);
}

bool consul_instance_matches(const struct consul_call *c, const struct catalog_instance *i)
{
    struct catalog_node_query q = node_query(c);
    bool has = catalog_node_matches(i->agent, &q);
    for (size_t k = 0; has && k < c->n_tags; k++)
        has = catalog_instance_has_tag(i, c->tags[k]);
    return has && (!c->passing || catalog_instance_status(i) == CATALOG_PASSING);
}

bool consul_instance_has_state(const struct consul_call *c, const struct catalog_instance *i)
{
    enum catalog_status status;
    return !asks_for_status(c, &status) || catalog_instance_lists_status(i, status);
}

/* ---- the list of services ---- */

struct selection {
    VEC(struct sort_entry) entries; /* the items are struct consul_listed_service */
    struct arena *arena;
};

static struct consul_listed_service *add_service(struct selection *all,
                                                 const struct catalog_service *s)
{
    struct consul_listed_service *x = ARENA_NEW(all->arena, struct consul_listed_service);
    struct sort_entry entry = { sort_rank_of_bytes(s->key), x };
    x->service = s;
    VEC_PUSH(&all->entries, all->arena->alloc, entry);
    return x;
}

static void add_instance(struct catalog_list *l, struct catalog_instance *i, struct arena *arena)
{
    if (l->n == l->cap) {
        l->cap = l->cap ? 2 * l->cap : 2;
        struct catalog_instance **items = ARENA_ARRAY(arena, struct catalog_instance *, l->cap);
        if (l->n)
            memcpy(items, l->items, l->n * sizeof(*items));
        l->items = items;
    }
    l->items[l->n++] = i;
}

static int compare_services(const void *a, const void *b)
{
    const struct consul_listed_service *x = a, *y = b;
    return span_compare(x->service->key, y->service->key);
}

/* Nodes, and the instances of a node, come in the order in which a service lists its instances. */
static void select_by_node(const struct consul_response_writer *t, struct selection *all)
{
    struct catalog_node_iterator walk;
    struct map by_service;
    map_open(&by_service, all->arena->alloc);
    consul_iterate_nodes(t->call, t->view->catalog, &walk);
    for (const struct catalog_agent *a; (a = catalog_next_node(&walk)) != NULL;) {
        for (uint32_t k = 0; k < a->instances.n; k++) {
            struct catalog_instance *i = a->instances.items[k];
            if (i->hidden)
                continue;
            struct consul_listed_service *x = map_get(&by_service, (uintptr_t)i->service);
            if (!x) {
                x = add_service(all, i->service);
                map_set(&by_service, (uintptr_t)i->service, x);
            }
            add_instance(&x->instances, i, all->arena);
        }
    }
    map_close(&by_service);
    sort_by_rank(all->entries.items, all->entries.n, compare_services,
                 ARENA_ARRAY(all->arena, struct sort_entry, all->entries.n / 2 + 1));
}

static void select_all(const struct consul_response_writer *t, struct selection *all)
{
    struct catalog_iterator walk;
    catalog_iterate_services(t->view->catalog, t->call->name_space, &walk);
    for (const struct catalog_service *s; (s = catalog_next_service(&walk)) != NULL;)
        add_service(all, s)->instances = s->instances;
}

size_t consul_select_services(const struct consul_response_writer *t, struct arena *arena,
                              struct consul_listed_service **out)
{
    struct selection all = { .arena = arena };
    size_t n = 0;
    (t->call->n_node_meta ? select_by_node : select_all)(t, &all);
    *out = ARENA_ARRAY(arena, struct consul_listed_service, all.entries.n + 1);
    for (size_t k = 0; k < all.entries.n; k++) {
        const struct consul_listed_service *x = all.entries.items[k].item;
        if (consul_may_read_service(t, x->service->key))
            (*out)[n++] = *x;
    }
    VEC_CLOSE(&all.entries, arena->alloc);
    return n;
}
