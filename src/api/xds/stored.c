/* Finds the effective mesh configs. Writes through etcd's API are not validated, so configs are
 * validated again here. An invalid config falls back to its last valid version in the store's
 * history, not to a cached value, so that every member gets the same result. */
#include "api/xds/xds_int.h"
#include "base/format.h"

/* Returns the config's newest valid version, or NULL. Sets *exists if the config exists, valid or
 * not. */
static const struct kv_version *last_valid(const struct kv *kv, struct span key,
                                           struct alloc *alloc, bool *exists)
{
    struct arena scratch;
    arena_open(&scratch, alloc);
    struct span full = arena_format_span(&scratch, MESH_CONFIGS "%.*s", SPAN_ARG(key));
    const struct kv_version *v = kv_get(kv, full, 0);
    *exists = v != NULL;
    for (int tries = 1; v; tries++) {
        struct mesh_config_parser r = { .arena = &scratch };
        if (mesh_validate_config(&r, key, kv_value(v), false))
            break;
        if (tries == XDS_HISTORY_MAX ||
            kv_get_from_retained_history(kv, full, v->mod_revision - 1, &v) != ERR_OK)
            v = NULL;
    }
    arena_close(&scratch);
    return v;
}

static bool parse_traffic(const struct kv_version *v, struct mesh_name service, struct arena *arena,
                          struct mesh_traffic *out)
{
    struct mesh_config_parser r = { .arena = arena };
    return v && mesh_parse_traffic_config(&r, arena_copy(arena, kv_value(v)), service, out);
}

void xds_load_traffic_config(const struct kv *kv, struct mesh_name service, struct arena *arena,
                             struct mesh_traffic *out, struct xds_source *source)
{
    struct span key = mesh_format_namespaced_service_name(MESH_TRAFFIC, service, arena);
    struct mesh_name named;
    /* Fast path: parse the newest version directly, because it is nearly always valid. */
    const struct kv_version *v = kv_get(kv, ARENA_JOIN(arena, SPAN(MESH_CONFIGS), key), 0);
    bool valid = v && kv_value(v).len <= MESH_CONFIG_MAX &&
                 mesh_parse_config_key(key, &named) == MESH_IS_TRAFFIC &&
                 parse_traffic(v, service, arena, out);
    if (v && !valid) {
        bool exists;
        v = last_valid(kv, key, arena->alloc, &exists);
        valid = parse_traffic(v, service, arena, out);
    }
    *source = (struct xds_source){ 0 };
    if (valid)
        *source = (struct xds_source){ key, kv_get_cumulative_version_number(v), kv_value(v) };
    else
        mesh_build_default_traffic_config(service, arena, out);
}

void xds_load_authorization_rules(const struct kv *kv, struct mesh_name service,
                                  bool denies_unlisted, struct arena *arena,
                                  struct mesh_caller_rules *out,
                                  struct xds_source sources[MESH_LISTS])
{
    memset(out, 0, sizeof(*out));
    memset(sources, 0, MESH_LISTS * sizeof(*sources));
    for (int level = 0; level < MESH_LEVELS; level++) {
        struct mesh_config_parser r = { .arena = arena };
        struct mesh_caller_rules one;
        struct span key = mesh_build_allowed_callers_key(service, level, arena);
        bool exists;
        const struct kv_version *v = last_valid(kv, key, arena->alloc, &exists);
        if (!v || !mesh_parse_allowed_callers(&r, kv_value(v), service.ns, false, &one))
            one = (struct mesh_caller_rules){ .lists[MESH_ALLOW].given = exists };
        for (int k = 0; k < MESH_LISTS; k++)
            if (one.lists[k].given && !out->lists[k].given) {
                out->lists[k] = one.lists[k];
                sources[k] = (struct xds_source){ key, v ? kv_get_cumulative_version_number(v) : 0,
                                                  WHEN(v, kv_value(v)) };
            }
    }
    out->lists[MESH_ALLOW].given |= denies_unlisted;
}
