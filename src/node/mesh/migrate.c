/* Release 0.4 allowed every caller of a service without an `allow` list. So that the upgrade cuts
 * no call, each such service that the mesh knows gets a list that allows `*`.
 *
 * Only an admitted service gets certificates, and admissions are users, which all regions share.
 * They therefore cover other regions, and services without instances. A removed service runs until
 * its certificate expires, and is found by the mesh port of its instances. */
#include "base/format.h"
#include "core/config/config.h"
#include "node/mesh/mesh_int.h"

#define ALLOW_ALL "{\"allow\":[{\"from\":[\"*\"]}]"
#define REASON "The upgrade to 0.5 keeps all callers allowed. Replace * with the real ones."

enum { RESCAN_MS = 1000 };

static bool is_full(const struct txn *t)
{
    return t->n_ops + 2 > TXN_MAX || t->n_compares + MESH_LEVELS > TXN_MAX;
}

/* Returns the service's config with the new list. It keeps a `try` list of its own. */
static struct span build_config(struct span key, const struct xds_source *trial,
                                struct arena *arena)
{
    struct jdoc *old;
    struct jdoc_fault error;
    if (!span_equal(trial->key, key) || jdoc_read(trial->text, arena, &old, &error) != ERR_OK)
        return SPAN(ALLOW_ALL "}");
    struct span text = ARENA_JOIN(arena, SPAN(ALLOW_ALL ",\"try\":"),
                                  jdoc_serialize(jdoc_get(old, "try"), arena), SPAN("}"));
    return text.len <= MESH_CONFIG_MAX ? text : SPAN(ALLOW_ALL "}");
}

static void keep_open(struct node *n, struct txn *t, struct mesh_name name)
{
    struct mesh_caller_rules callers;
    struct xds_source sources[MESH_LISTS];
    if (is_full(t) || !mesh_is_valid_name(name.ns) || !mesh_is_valid_name(name.service))
        return;
    xds_load_authorization_rules(n->machine.kv, name, false, t->arena, &callers, sources);
    if (callers.lists[MESH_ALLOW].given)
        return;
    struct span config = mesh_build_allowed_callers_key(name, 0, t->arena);
    struct span key = ARENA_JOIN(t->arena, SPAN(MESH_CONFIGS), config);
    for (size_t i = 0; i < t->n_ops; i++)
        if (span_equal(t->ops[i].put.key, key))
            return;
    for (int level = 0; level < MESH_LEVELS; level++)
        txn_require_unchanged(t, n->machine.kv,
                              ARENA_JOIN(t->arena, SPAN(MESH_CONFIGS),
                                         mesh_build_allowed_callers_key(name, level, t->arena)));
    struct kv_put put = { .key = key,
                          .value = build_config(config, &sources[MESH_TRY], t->arena),
                          .type = KV_JSON };
    t->ops[t->n_ops++] = (struct kv_op){ .type = KV_OP_PUT, .put = put };
    t->ops[t->n_ops++] = change_log_build_put_op(key, SPAN(REASON), t->arena);
}

static void keep_admitted_open(struct node *n, struct txn *t)
{
    struct auth_names users;
    auth_users(n->machine.auth, t->arena, &users);
    for (size_t i = 0; i < users.n; i++) {
        if (!span_starts(users.items[i], SPAN(MESH_USER)))
            continue;
        struct mesh_name name = { .service = span_from(users.items[i], strlen(MESH_USER)) };
        name.ns = span_cut(&name.service, '/');
        keep_open(n, t, name);
    }
}

static void keep_configured_open(struct node *n, struct txn *t)
{
    struct kv_range_result found;
    struct mesh_name name;
    mesh_list_store_keys(n, SPAN(MESH_CONFIGS), &found);
    for (size_t i = 0; i < found.n; i++)
        if (mesh_parse_config_key(span_from(kv_key(found.items[i]), strlen(MESH_CONFIGS)), &name) !=
            MESH_IS_OTHER)
            keep_open(n, t, name);
}

struct instance_scan {
    struct node *node;
    struct txn *txn;
    const struct catalog_service *handled;
};

static void keep_open_if_in_mesh(void *context, const struct catalog_instance *i)
{
    const struct span field = SPAN("\"" MESH_PORT_META "\":");
    struct instance_scan *s = context;
    if (!i->service || i->service == s->handled || !i->record ||
        !memmem(kv_value(i->record).data, kv_value(i->record).len, field.data, field.len))
        return;
    s->handled = i->service;
    keep_open(s->node, s->txn,
              (struct mesh_name){ catalog_agent_namespace(i->agent), i->service->key });
}

static void keep_running_open(struct node *n, struct txn *t, const struct catalog *c)
{
    struct instance_scan s = { n, t, NULL };
    struct buf cursor;
    buf_open(&cursor, &n->alloc);
    if (!is_full(t))
        (void)catalog_visit_instances(c, &cursor, SIZE_MAX, keep_open_if_in_mesh, &s);
    buf_close(&cursor);
}

bool mesh_migrate(struct node *n, struct txn *t)
{
    struct mesh *m = n->state.mesh;
    /* This runs again before each step of the other subsystems, which can take many. */
    if (!m->has_authority || loop_now_ms(n->loop) < m->migrate_ms)
        return false;
    if (!mesh_are_all_region_catalogs_loaded(n))
        return true;
    const struct catalog_regions *others = registry_remote_catalogs(n);
    keep_admitted_open(n, t);
    keep_configured_open(n, t);
    keep_running_open(n, t, registry_get_catalog_if_ready(n));
    for (size_t i = 0; others && i < others->n; i++)
        keep_running_open(n, t, others->items[i].catalog);
    if (!t->n_ops)
        m->migrate_ms = loop_now_ms(n->loop) + RESCAN_MS;
    return t->n_ops > 0;
}
