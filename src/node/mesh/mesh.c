/* The mesh subsystem: passes changes to instances, configs and the CA on to xDS. */
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/mesh/mesh_int.h"
#include "node/resolver/resolver.h"

void mesh_list_store_keys(struct node *n, struct span prefix, struct kv_range_result *out)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    enum err e = kv_range(n->machine.kv, &range, &n->turn, out);
    CHECK(e == ERR_OK);
}

bool mesh_may_read_service(const struct call_request *request, struct mesh_name name)
{
    struct arena *arena = &request->call->node->turn;
    struct span key = arena_format_span(arena, CATALOG_SERVICES "%.*s/%.*s/", SPAN_ARG(name.ns),
                                        SPAN_ARG(name.service));
    return call_may_access_list_item(request, call_acl_resource_for_prefix(CALL_READ, key, arena));
}

bool mesh_may_read_config(const struct call_request *request, struct span config)
{
    struct span key = ARENA_JOIN(&request->call->node->turn, SPAN(MESH_CONFIGS), config);
    return call_may_access_list_item(request, call_acl_resource_for_key(CALL_READ, key));
}

bool mesh_may_write_store_key(const struct call_request *request, struct span key)
{
    return call_may_access_list_item(request, call_acl_resource_for_key(CALL_PUT, key)) &&
           call_may_access_list_item(request, call_acl_resource_for_key(CALL_DELETE, key));
}

bool mesh_are_all_region_catalogs_loaded(const struct node *n)
{
    return registry_get_catalog_if_ready(n) && !registry_is_loading_remote_catalogs(n);
}

/* Without authentication anybody can get any certificate, so a denial would protect nothing. */
bool mesh_denies_unlisted_callers(const struct node *n)
{
    return auth_enabled(n->machine.auth) && machine_has_migrated(&n->machine, FEATURE_0_5);
}

static size_t count_in(const struct catalog *catalog, struct mesh_name name, struct span tag,
                       bool healthy)
{
    const struct catalog_service *s = catalog_find_service(catalog, name.ns, name.service);
    size_t count = 0;
    for (size_t k = 0; s && k < s->instances.n; k++) {
        const struct catalog_instance *i = s->instances.items[k];
        count += (!tag.len || catalog_instance_has_tag(i, tag)) &&
                 (!healthy || catalog_instance_status(i) <= CATALOG_WARNING);
    }
    return count;
}

size_t mesh_count_healthy_instances(struct node *n, struct mesh_name name, struct span tag)
{
    const struct catalog *here = registry_get_catalog_if_ready(n);
    if (!here)
        return 0;
    const struct catalog_region *other = catalog_find_failover_region(
        here, registry_remote_catalogs(n), name.ns, name.service, NULL, 0);
    return count_in(other ? other->catalog : here, name, tag, true);
}

/* Searches the catalogs of all regions, because a mesh config applies everywhere and may name a
 * service that runs only in another region. */
bool mesh_is_service_registered(struct node *n, const struct mesh_name *name, struct span tag)
{
    const struct catalog_regions *others = registry_remote_catalogs(n);
    for (size_t i = 0; others && i < others->n; i++)
        if (count_in(others->items[i].catalog, *name, tag, false))
            return true;
    return !mesh_are_all_region_catalogs_loaded(n) ||
           count_in(registry_get_catalog_if_ready(n), *name, tag, false);
}

/* ---- changes ---- */

struct span mesh_stored_config_validation_error(const struct kv_version *v, struct arena *arena)
{
    struct arena scratch;
    struct mesh_config_parser r = { .arena = &scratch };
    arena_open(&scratch, arena->alloc);
    mesh_validate_config(&r, span_from(kv_key(v), strlen(MESH_CONFIGS)), kv_value(v), false);
    struct span error = arena_copy(arena, r.first);
    arena_close(&scratch);
    return error;
}

static void config_changed(struct node *n, const struct kv_version *v)
{
    struct mesh *m = n->state.mesh;
    struct span key = span_from(kv_key(v), strlen(MESH_CONFIGS));
    struct span error = v->tombstone ? SPAN_NONE : mesh_stored_config_validation_error(v, &n->turn);
    struct mesh_name name;
    enum mesh_kind kind = mesh_parse_config_key(key, &name);
    map_remove(&m->invalid, hash_bytes(key, 0));
    if (error.len) {
        map_set(&m->invalid, hash_bytes(key, 0), m);
        slog(SLOG_ERROR, "a mesh config is invalid and not in force", "key=%s error=%s",
             slog_quote(arena_text(&n->turn, key)), slog_quote(arena_text(&n->turn, error)));
    }
    if (kind != MESH_IS_TRAFFIC && kind != MESH_IS_CALLERS)
        return;
    registry_resend_service_to_subscribers(n, name.ns, name.service);
    if (span_is(name.service, "*"))
        xds_invalidate_services_and_permissions(m->xds);
    else
        xds_mark_service_changed(m->xds, name, true);
    mesh_schedule_xds_push(n);
}

static void instances_changed(struct node *n, const struct catalog *catalog)
{
    const struct catalog_invalidated_query *t;
    if (!catalog || catalog != registry_get_catalog_if_ready(n) || !n->state.mesh->streams)
        /* Only the local catalog is handled here. Changes in other regions reach xDS through
         * on_keys_changed. */
        return;
    size_t count = catalog_get_blocking_queries_to_wake(catalog, &t);
    for (size_t i = 0; i < count; i++)
        if (xds_mark_service_changed(n->state.mesh->xds,
                                     (struct mesh_name){ t[i].ns, t[i].service }, false))
            mesh_schedule_xds_push(n);
}

static void hosts_changed(void *context)
{
    struct node *n = context;
    xds_invalidate_resolved_host_names(n->state.mesh->xds);
    mesh_schedule_xds_push(n);
}

/* Invalidates all xDS resources if the order of the other regions by distance has changed. This has
 * to be polled, because the order changes without a write to the store. */
static void follow_regions(struct node *n)
{
    struct mesh *m = n->state.mesh;
    const struct catalog_regions *others = registry_remote_catalogs(n);
    uint64_t ranking = 0;
    for (size_t i = 0; others && i < others->n; i++)
        ranking = hash_bytes(others->items[i].name, ranking);
    if (ranking != m->ranking)
        xds_invalidate_services_and_permissions(m->xds);
    m->ranking = ranking;
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    struct catalog_chunk_id piece;
    instances_changed(n, registry_get_catalog_if_ready(n));
    for (size_t i = 0; i < d->n_own; i++) {
        struct span key = kv_key(d->own[i].now);
        if (span_starts(key, SPAN(MESH_CONFIGS)))
            config_changed(n, d->own[i].now);
        else if (span_equal(key, keys_prefix(KEYS_MESH_ROOT)) ||
                 span_starts(key, keys_prefix(KEYS_MESH_CA)) ||
                 (span_starts(key, keys_prefix(KEYS_MESH_REVOKED)) &&
                  kv_is_creation(d->own[i].now)))
            mesh_load_ca(n);
        else if (catalog_parse_exported_service_key(key, &piece) &&
                 xds_mark_service_changed(n->state.mesh->xds,
                                          (struct mesh_name){ piece.ns, piece.service }, false))
            mesh_schedule_xds_push(n);
    }
}

static void on_state_installed(struct node *n)
{
    struct mesh *m = n->state.mesh;
    struct kv_range_result found;
    map_close(&m->invalid);
    map_open(&m->invalid, &n->alloc);
    mesh_list_store_keys(n, SPAN(MESH_CONFIGS), &found);
    for (size_t i = 0; i < found.n; i++)
        config_changed(n, found.items[i]);
    mesh_load_ca(n);
    /* Resend all services to their subscribers, because mesh configs may have been removed. */
    registry_resend_service_to_subscribers(n, SPAN("*"), SPAN("*"));
    m->seen_version = UINT64_MAX;
}

/* ---- subsystem callbacks ---- */

static bool begin(struct node *n)
{
    if (!transfer_is_loading_snapshot(n))
        on_state_installed(n);
    return true;
}

static void follow_default_rule(struct node *n)
{
    struct mesh *m = n->state.mesh;
    if (!m->has_authority || m->denies_unlisted == mesh_denies_unlisted_callers(n))
        return;
    m->denies_unlisted = !m->denies_unlisted;
    registry_resend_service_to_subscribers(n, SPAN("*"), SPAN("*"));
    xds_invalidate_services_and_permissions(m->xds);
    mesh_schedule_xds_push(n);
}

static bool on_iteration(struct node *n)
{
    follow_default_rule(n);
    return false;
}

static void on_tick(struct node *n)
{
    n->state.mesh->logged = 0;
    /* End the xDS streams of a stalled member, so that its clients move to a member that receives
     * changes. */
    if (replica_is_stalled(n))
        mesh_end_xds_streams(n);
    follow_regions(n);
    /* Update the xDS streams on every tick, for two reasons. The ranking of regions by distance may
     * have changed. Also, an earlier update may have skipped streams whose clients read too
     * slowly. */
    mesh_schedule_xds_push(n);
    if (!cluster_can_serve_reads(n) || !registry_get_catalog_if_ready(n))
        return;
    mesh_store_summary_of_local_xds_clients(n);
    if (!replica_clock_is_trusted(n))
        return;
    mesh_ensure_regional_issuer(n);
    if (n->state.mesh->has_authority && replica_is_leader(n)) {
        mesh_tick_ca_rotation(n);
        mesh_delete_expired_join_tokens(n);
    }
}

static void measure(struct node *n, struct gauges *g)
{
    const struct mesh *m = n->state.mesh;
    g->xds_streams = (double)m->n_streams;
    g->xds_hosts_unknown =
        (double)resolver_count_slow_or_failed_hostnames(node_get_resolver(n), RESOLVER_XDS);
    g->mesh_invalid = (double)m->invalid.n;
    g->mesh_issuer_end =
        m->has_authority ? (double)ca_active_signer(&m->authority)->issuer_until_s : 0;
}

static bool open(struct node *n)
{
    struct mesh *m = n->state.mesh = mem_zero(&n->alloc, sizeof(*m));
    m->xds = xds_open(&n->alloc);
    resolver_set_change_callback(node_get_resolver(n), RESOLVER_XDS, hosts_changed, n);
    arena_open_small(&m->memory, &n->alloc);
    map_open(&m->invalid, &n->alloc);
    return true;
}

static void end(struct node *n)
{
    if (!n->state.mesh)
        return;
    resolver_set_change_callback(node_get_resolver(n), RESOLVER_XDS, NULL, NULL);
    if (n->state.mesh->push.place)
        loop_timer_clear(n->loop, &n->state.mesh->push);
}

static void close(struct node *n)
{
    struct mesh *m = n->state.mesh;
    if (!m)
        return;
    xds_close(m->xds);
    arena_close(&m->memory);
    map_close(&m->invalid);
    mem_free(&n->alloc, m, sizeof(*m));
}

const struct subsystem mesh_subsystem = { .name = "mesh",
                                          .open = open,
                                          .begin = begin,
                                          .end = end,
                                          .close = close,
                                          .changed = on_keys_changed,
                                          .catalog = instances_changed,
                                          .ours_alone = true,
                                          .installed = on_state_installed,
                                          .reauthorize = mesh_streams_reauthorize,
                                          .iteration = on_iteration,
                                          .tick = on_tick,
                                          .migrate[FEATURE_0_5] = mesh_migrate,
                                          .measure = measure };
