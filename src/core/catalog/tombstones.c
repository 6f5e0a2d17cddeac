/* Iterates over the tombstones of recently deregistered instances. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"

struct tombstone_query {
    const struct catalog_ns *ns;
    int64_t revision;
    catalog_tombstone_visit *visit;
    void *context;
};

/* Visits the tombstones of service instances in m->ns that are newer than m->revision, oldest
 * first. The tree is ordered by revision, so older subtrees are skipped. */
static void walk(const struct tree_node *node, const struct tombstone_query *m)
{
    const struct catalog_tombstone *t = (const struct catalog_tombstone *)node;
    struct catalog_key_parts place;
    if (!node)
        return;
    if (t->record->mod_revision > m->revision) {
        walk(node->child[0], m);
        if (t->ns == m->ns && t->service) {
            CHECK(catalog_parse_key(kv_key(t->record), CATALOG_SERVICES, &place));
            m->visit(m->context, &place, t->record);
        }
    }
    walk(node->child[1], m);
}

void catalog_visit_deregistered_since(const struct catalog *c, struct span ns, int64_t revision,
                                      catalog_tombstone_visit *visit, void *context)
{
    struct tombstone_query m = { catalog_find_namespace(c, ns), revision, visit, context };
    if (m.ns)
        walk(c->tombstones.root, &m);
}
