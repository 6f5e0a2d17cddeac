/* Built-in validation of the configs that control the service mesh (core/mesh). */
#include "core/mesh/mesh.h"
#include "core/config/config_int.h"

struct mesh_validator {
    const struct config_callbacks *callbacks;
    struct config_errors *errors;
    struct arena *arena;
    struct span key;
    enum err err;
};

static void add_error(void *context, struct span pointer, struct span message, bool nowhere)
{
    struct mesh_validator *j = context;
    struct config_error f = { .environment = SPAN(MESH_ENVIRONMENT), .key = j->key };
    if (j->errors->n < CONFIG_FAULTS_MAX) {
        f.pointer = arena_copy(j->arena, pointer);
        f.message = arena_copy(j->arena, message);
    }
    config_error_add(j->errors, &f, j->arena);
    if (j->err != ERR_SCHEMA_VIOLATED)
        j->err = nowhere ? ERR_ROUTE_NOWHERE : ERR_SCHEMA_VIOLATED;
}

static bool registered(void *context, struct mesh_name name, struct span tag)
{
    const struct mesh_validator *j = context;
    return j->callbacks->registered(j->callbacks->context, &name, tag);
}

/* True if the service's traffic config, as it will be after the transaction, selects TCP. */
static bool speaks_tcp(const struct resolve_context *scope, struct mesh_name name,
                       struct arena *arena)
{
    struct span key = mesh_format_namespaced_service_name(MESH_CONFIGS MESH_TRAFFIC, name, arena);
    struct mesh_config_parser r = { .arena = arena };
    struct mesh_traffic t;
    struct typed_value found;
    bool written;
    return config_lookup_after_txn(scope->kv, scope->txn, NULL, key, 0, &written, &found) &&
           mesh_parse_traffic_config(&r, found.value, name, &t) && t.protocol == MESH_TCP;
}

enum err config_validate_service_mesh_config(const struct resolve_context *scope, bool forced,
                                             struct span key, struct span value,
                                             struct config_errors *errors, struct arena *arena)
{
    struct arena scratch;
    struct mesh_name name;
    if (!span_starts(key, SPAN(MESH_CONFIGS)))
        return ERR_OK;
    struct mesh_validator j = { scope->world, errors, arena, span_from(key, strlen(MESH_CONFIGS)),
                                ERR_OK };
    struct mesh_config_parser r = { .arena = &scratch, .on_error = add_error, .context = &j };
    if (!forced && scope->world->registered)
        r.registered = registered;
    arena_open(&scratch, arena->alloc);
    bool tcp =
        mesh_parse_config_key(j.key, &name) == MESH_IS_CALLERS && speaks_tcp(scope, name, &scratch);
    mesh_validate_config(&r, j.key, value, tcp);
    arena_close(&scratch);
    return j.err;
}
