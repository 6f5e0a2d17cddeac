/* Decides which permissions the lookups and writes of the service discovery APIs need. */
#include "node/registry/registry.h"
#include "base/format.h"
#include "base/text.h"
#include "core/project/project.h"
#include "node/call/rest/project_key.h"
#include "node/host/host.h"

struct span registry_default_namespace(struct call *call)
{
    struct arena *turn = &call->node->turn;
    struct project_role key;
    struct project p;
    if (!call_selected_project(call, &key) ||
        !project_load(call->node->machine.kv, key.project, turn, &p))
        return SPAN(CATALOG_NS);
    struct span ns = project_service_namespace(call->node->machine.kv, &p, key.environment, turn);
    /* A mistyped or expired environment must not get the instances of production. */
    ns = ns.len ? ns : ascii_lower_copy(key.environment, turn);
    return ns.len ? arena_copy(&call->arena, ns) : SPAN(CATALOG_NS);
}

bool registry_lookups_inherit(const struct call *call)
{
    struct project_role key;
    return call_selected_project(call, &key) &&
           own_environment_exists(call->node->machine.kv, key.environment);
}

struct span registry_lookup_namespace(struct call *call, struct span service)
{
    const struct kv *kv = call->node->machine.kv;
    struct arena *turn = &call->node->turn;
    struct project_role key;
    struct project p;
    if (!service.len || !registry_lookups_inherit(call) || !call_selected_project(call, &key) ||
        !project_load(kv, key.project, turn, &p))
        return registry_default_namespace(call);
    struct project_names all = project_lookup_namespaces(kv, &p, key.environment, turn);
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    for (size_t i = 0; i < all.n; i++)
        if (i + 1 == all.n || (c && catalog_find_service(c, catalog_escape_name(all.items[i], turn),
                                                         catalog_escape_name(service, turn))))
            return all.items[i];
    return registry_default_namespace(call);
}

bool registry_caller_is_in_project(struct call *call)
{
    const struct machine *m = &call->node->machine;
    struct auth_names held = auth_roles_of(m->auth, call_user_name(call));
    for (size_t i = 0; i < held.n; i++)
        if (project_owns_role(m->kv, held.items[i], &call->node->turn))
            return true;
    return false;
}

struct call_resource registry_service_acl_resource(enum call_verb verb, struct span ns,
                                                   struct span service, struct arena *arena)
{
    struct span key = catalog_build_instance_store_key(CATALOG_SERVICES, ns, service, SPAN_NONE,
                                                       SPAN_NONE, arena);
    /* The key ends in "SERVICE//". Drop one slash to get the prefix of the service's instances. */
    key.len--;
    return call_acl_resource_for_prefix(verb, key, arena);
}

struct call_resource registry_instance_acl_resource(struct span ns, struct span service,
                                                    struct span agent, struct span id,
                                                    struct arena *arena)
{
    return call_acl_resource_for_key(
        CALL_PUT,
        catalog_build_instance_store_key(CATALOG_SERVICES, catalog_escape_name(ns, arena),
                                         catalog_escape_name(service, arena), agent, id, arena));
}

struct call_resource registry_write_needs(const struct catalog *c,
                                          const struct catalog_write *write,
                                          struct catalog_key_parts *place, struct arena *arena)
{
    *place = catalog_get_store_key_parts_for_write(c, write, arena);
    return call_acl_resource_for_key(
        CALL_PUT, catalog_build_instance_store_key(CATALOG_SERVICES, place->ns, place->service,
                                                   place->agent, place->id, arena));
}

bool registry_may_write_instances(const struct call_request *request, const struct catalog_agent *a)
{
    for (uint32_t i = 0; a && i < a->instances.n; i++) {
        const struct kv_version *record = a->instances.items[i]->record;
        if (record && !call_may_access_list_item(
                          request, call_acl_resource_for_key(CALL_PUT, kv_key(record))))
            return false;
    }
    return true;
}

struct call_resource registry_acl_resource_for_lookup(struct span ns, struct span service,
                                                      struct arena *arena)
{
    ns = catalog_escape_name(ns, arena);
    if (!service.len)
        return call_acl_resource_for_key(CALL_USER,
                                         ARENA_JOIN(arena, SPAN(CATALOG_SERVICES), ns, SPAN("/")));
    return registry_service_acl_resource(CALL_READ, ns, catalog_escape_name(service, arena), arena);
}

bool registry_authorize_read(const struct call_request *request, struct span ns,
                             struct span service)
{
    struct arena *turn = &request->call->node->turn;
    return !request->auth_enabled ||
           call_may_access_list_item(request,
                                     registry_service_acl_resource(CALL_READ, ns, service, turn));
}

enum call_consistency registry_consistency_level_for_writes(const struct node *n)
{
    return auth_enabled(n->machine.auth) ? CALL_AVAILABLE : CALL_LOCAL;
}
