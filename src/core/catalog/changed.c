/* Tracks when each host, the list of nodes and the checks of each status last changed.
 *
 * Queries about nodes report the revision of the whole namespace, which is the same on all members
 * and never falls. A finer revision could not be rebuilt from the store: nothing there says when a
 * check stopped being critical. So each member remembers the changes that it has seen, and uses
 * them only to keep a blocking query waiting while its part of the namespace is unchanged. */
#include "core/catalog/catalog_int.h"

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

bool catalog_node_is_listed(const struct catalog_agent *a)
{
    for (uint32_t i = 0; !a->itself && i < a->instances.n; i++)
        if (!a->instances.items[i]->hidden)
            return true;
    return a->itself != NULL;
}

struct catalog_footprint catalog_footprint_of(const struct catalog *c,
                                              const struct catalog_key_parts *p)
{
    const struct catalog_agent *a =
        c->ready ? catalog_find_agent_in_escaped_ns(c, p->ns, p->agent) : NULL;
    const struct catalog_instance *i = a ? catalog_find_instance_by_key(c, p) : NULL;
    struct catalog_footprint f = { .registered = i != NULL };
    f.host_listed = a && catalog_node_is_listed(a);
    f.host_revision = a && a->itself ? catalog_instance_mod_revision(a->itself) : 0;
    for (enum catalog_status s = CATALOG_PASSING; i && s <= CATALOG_CRITICAL; s++)
        f.statuses |= (unsigned)catalog_instance_lists_status(i, s) << s;
    return f;
}

void catalog_track_change(struct catalog *c, const struct catalog_key_parts *p,
                          struct catalog_footprint before, int64_t revision)
{
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, p->ns);
    if (!c->ready) {
        ns->untracked = ns->newest;
        return;
    }
    struct catalog_footprint now = catalog_footprint_of(c, p);
    unsigned parts = before.statuses | now.statuses;
    /* A node without a check "serfHealth" may be listed with a passing one. */
    if (before.host_listed != now.host_listed || before.host_revision != now.host_revision)
        parts |= 1u << CATALOG_PART_NODES | 1u << CATALOG_PASSING;
    if (before.registered != now.registered)
        parts |= 1u << CATALOG_PART_PLACEMENT;
    for (unsigned k = 0; k < CATALOG_PARTS; k++)
        if (parts >> k & 1)
            ns->changed[k] = later(ns->changed[k], revision);
    struct catalog_agent *a = (struct catalog_agent *)tree_find(&ns->agents, &p->agent);
    int64_t *changed = a ? &a->changed : &ns->host_removed;
    *changed = later(*changed, revision);
    struct catalog_key_parts host = { .ns = arena_copy(&c->touched_names, p->ns),
                                      .agent = arena_copy(&c->touched_names, p->agent) };
    VEC_PUSH(&c->touched_hosts, c->alloc, host);
}

size_t catalog_get_changed_hosts(const struct catalog *c, const struct catalog_key_parts **out)
{
    *out = c->touched_hosts.items;
    return c->touched_hosts.n;
}

int64_t catalog_parts_changed_at(const struct catalog *c, struct span ns, unsigned parts)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    int64_t revision = in ? later(in->untracked, in->floor) : 0;
    for (unsigned k = 0; in && k < CATALOG_PARTS; k++)
        if (parts >> k & 1)
            revision = later(revision, in->changed[k]);
    return revision;
}

int64_t catalog_node_changed_at(const struct catalog *c, struct span ns, struct span name)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    const struct catalog_agent *a = catalog_find_node(c, ns, name);
    return later(catalog_parts_changed_at(c, ns, 0), a ? a->changed : in ? in->host_removed : 0);
}

bool catalog_is_unchanged_since(int64_t changed, uint64_t seen, uint64_t current)
{
    bool committed = (seen | current) % (1u << CATALOG_INDEX_SHIFT) == 0;
    return committed && (uint64_t)changed << CATALOG_INDEX_SHIFT <= seen && seen <= current;
}
