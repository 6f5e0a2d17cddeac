/* Presents cluster members as catalog nodes. Each has a built-in instance of the service "consul",
 * which exists only in the index and has no key in the store. */
#include "base/check.h"
#include "core/catalog/catalog_int.h"

static bool members_unchanged(const struct catalog *c, const struct catalog_member *members,
                              size_t n)
{
    bool equal = n == c->n_members;
    for (size_t i = 0; equal && i < n; i++) {
        const struct catalog_member *known = &c->members[i].member;
        equal = span_equal(known->name, members[i].name) && known->port == members[i].port &&
                span_equal(known->address, members[i].address);
    }
    return equal;
}

static struct span copy(struct catalog *c, struct span s)
{
    uint8_t *p = mem_alloc(c->alloc, s.len + 1);
    if (s.len)
        memcpy(p, s.data, s.len);
    return span_of(p, s.len);
}

/* Returns the agent's instance of the service "consul", or NULL if it has none. The instance is
 * either built in or was registered by a client. */
static struct catalog_instance *instance_of(struct catalog *c, const struct catalog_agent *a)
{
    struct catalog_key_parts p = { a->ns->name, SPAN(CATALOG_MEMBERS), a->text,
                                   SPAN(CATALOG_MEMBERS) };
    return (struct catalog_instance *)(uintptr_t)catalog_find_instance_by_key(c, &p);
}

void catalog_add_builtin_consul_service(struct catalog *c, struct catalog_agent *a)
{
    if (instance_of(c, a))
        return;
    struct catalog_service *s = catalog_find_or_add_service(c, a->ns, SPAN(CATALOG_MEMBERS));
    struct catalog_instance *i = catalog_instance_new(c, a, s, SPAN(CATALOG_MEMBERS));
    i->tags = catalog_intern_tags(c, NULL, 0);
    i->address = a->address;
    i->port = a->member->port;
    i->passing = i->warning = 1;
    catalog_list_add(&a->instances, c->alloc, i, catalog_compare_by_id);
    catalog_list_add(&s->instances, c->alloc, i, catalog_compare_by_agent);
    catalog_list_add(&s->by_id, c->alloc, i, catalog_compare_by_id_and_agent);
}

static void index_member(struct catalog *c, struct catalog_member_node *m)
{
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, SPAN(CATALOG_NS));
    struct catalog_agent *a = catalog_find_or_add_agent(c, ns, m->member.address);
    m->agent = a->member ? NULL : a;
    if (!m->agent)
        return;
    a->member = &m->member;
    catalog_add_builtin_consul_service(c, a);
}

void catalog_reindex_cluster_members(struct catalog *c)
{
    for (size_t i = 0; i < c->n_members; i++)
        index_member(c, &c->members[i]);
}

void catalog_free_cluster_members(struct catalog *c)
{
    for (size_t i = 0; i < c->n_members; i++) {
        struct catalog_member *m = &c->members[i].member;
        mem_free(c->alloc, (void *)(uintptr_t)m->name.data, m->name.len + 1);
        mem_free(c->alloc, (void *)(uintptr_t)m->address.data, m->address.len + 1);
    }
    mem_free(c->alloc, c->members, c->n_members * sizeof(*c->members));
    c->members = NULL;
    c->n_members = 0;
}

static void touch_members(struct catalog *c)
{
    for (size_t i = 0; i < c->n_members; i++)
        if (c->members[i].agent)
            catalog_wake_agent_queries(c, c->members[i].agent);
}

uint64_t catalog_count_member_changes(const struct catalog *c)
{
    return c->member_changes;
}

bool catalog_set_members(struct catalog *c, const struct catalog_member *members, size_t n)
{
    if (members_unchanged(c, members, n))
        return false;
    c->member_changes++;
    catalog_clear_blocking_query_wake_list(c);
    touch_members(c);
    for (size_t i = 0; i < c->n_members; i++) {
        struct catalog_agent *a = c->members[i].agent;
        if (!a)
            continue;
        struct catalog_instance *instance = instance_of(c, a);
        CHECK(a->member == &c->members[i].member);
        a->member = NULL;
        if (!instance->record)
            catalog_instance_remove(c, instance);
    }
    catalog_free_cluster_members(c);
    c->members = n ? mem_zero(c->alloc, n * sizeof(*c->members)) : NULL;
    c->n_members = n;
    for (size_t i = 0; i < n; i++)
        c->members[i].member = (struct catalog_member){ .name = copy(c, members[i].name),
                                                        .address = copy(c, members[i].address),
                                                        .port = members[i].port };
    catalog_reindex_cluster_members(c);
    touch_members(c);
    return true;
}
