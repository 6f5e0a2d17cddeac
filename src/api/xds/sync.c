/* Brings a client up to date in make-before-break order: new clusters, their endpoints, listeners,
 * routes, and only then the removal of clusters that no route uses any more. */
#include <stdio.h>
#include "api/xds/xds_int.h"
#include "base/format.h"
#include "base/hash.h"

/* ---- the services that a session uses ---- */

/* Re-evaluates the client's permissions on the service. Returns true if they changed. */
static bool update_permissions(struct xds_session *s, struct xds_service_reference *u)
{
    struct mesh_name name = u->service->name;
    struct xds_service_reference was = *u;
    u->permitted = s->ops->may(s->context, name, false);
    u->permitted_rules =
        mesh_name_equal(name, s->client.name) && s->ops->may(s->context, name, true);
    return was.permitted != u->permitted || was.permitted_rules != u->permitted_rules;
}

static struct xds_service_reference *use_of(struct xds_builder *m, struct mesh_name name)
{
    struct xds_session *s = m->session;
    struct xds_service *v =
        xds_acquire_cached_service(s->xds, mesh_format_namespaced_service_name("", name, m->arena));
    struct xds_service_reference *u = map_get(&s->use_of, (uintptr_t)v);
    if (u || s->uses.n == XDS_SERVICES_MAX) {
        s->over_limit |= !u;
        xds_release_cached_service(s->xds, v);
        return u;
    }
    xds_reload_service_if_stale(s->xds, v, m->view);
    u = mem_alloc(s->xds->alloc, sizeof(*u));
    *u = (struct xds_service_reference){ .service = v, .version = v->version, .shape = v->shape };
    update_permissions(s, u);
    map_set(&s->use_of, (uintptr_t)v, u);
    VEC_PUSH(&s->uses, s->xds->alloc, u);
    return u;
}

struct xds_service *xds_lookup_service_and_track_dependency(struct xds_builder *m,
                                                            struct mesh_name name, bool is_upstream)
{
    struct xds_service_reference *u = use_of(m, name);
    if (u) {
        u->types |= (uint8_t)(1U << m->type);
        m->session->xds->facts += is_upstream && !u->calls;
        u->calls |= is_upstream;
    }
    if (u && !m->use) {
        m->use = u;
        m->config_version = u->service->source.version;
    }
    if (u && u->permitted)
        return u->service;
    struct xds_service *none = ARENA_NEW(m->arena, struct xds_service);
    none->name = name;
    mesh_build_default_traffic_config(name, m->arena, &none->traffic);
    return none;
}

static void refresh_services(struct xds_session *s, const struct xds_view *view)
{
    bool reshaped = false;
    for (size_t i = 0; i < s->uses.n; i++) {
        struct xds_service_reference *u = s->uses.items[i];
        xds_reload_service_if_stale(s->xds, u->service, view);
        if (s->epoch != s->xds->epoch && update_permissions(s, u)) {
            reshaped = true;
            u->service->version++; /* forces the service's endpoints to be rebuilt */
            s->xds->facts++;
        }
        s->watches[XDS_ENDPOINTS].dirty |= u->version != u->service->version;
        reshaped |= u->shape != u->service->shape;
        u->version = u->service->version;
        u->shape = u->service->shape;
    }
    for (int type = 0; type < XDS_SERVED; type++)
        s->watches[type].dirty |= reshaped;
    s->touches = s->xds->touches;
    s->epoch = s->xds->epoch;
}

static void drop_unused(struct xds_session *s)
{
    size_t kept = 0;
    for (size_t i = 0; i < s->uses.n; i++)
        if (s->uses.items[i]->types)
            s->uses.items[kept++] = s->uses.items[i];
        else
            xds_free_service_reference(s, s->uses.items[i]);
    s->uses.n = kept;
}

/* ---- one response ---- */

/* Once this many instances have been examined for one endpoints response, the remaining services go
 * into the next response. The size limit alone would not bound the work, because all instances of a
 * service are examined even if none is sent. */
enum { RESPONSE_INSTANCES_MAX = 500000 };

/* The maximum number of route targets (traffic shares and mirrors) in one response. It is high
 * enough for any sidecar. A sidecar has at most 64 upstreams with 2,049 targets each, which count
 * twice if it is also an HTTP proxy: 64 * 2,049 * 2 = 262,272. */
enum { RESPONSE_TARGETS_MAX = 300000 };

bool xds_charge_route_targets(struct xds_builder *m, const struct xds_service *service)
{
    for (size_t i = 0; i < service->traffic.n_routes; i++)
        m->targets += service->traffic.routes[i].n_shares + service->traffic.routes[i].n_mirrors;
    m->session->over_limit |= m->targets > RESPONSE_TARGETS_MAX;
    return !m->session->over_limit;
}

struct response {
    struct arena *arena; /* holds `fields` */
    struct xds_list fields;
    size_t bytes;     /* total size of the resources built for this response */
    size_t instances; /* total number of instances in the services that this response covers */
    bool has_changes;
};

/* Determines which Envoy clusters or listeners a wildcard subscription covers. If `keep` is set,
 * the subscription also keeps the obsolete clusters that the client already has, because the
 * client's current routes may still use them.
 *
 * A client of the state-of-the-world (non-delta) protocol does not say which clusters it has when
 * it reconnects. It is assumed to have one cluster for each endpoints resource that it subscribes
 * to. */
static void expand_wildcard(struct xds_builder *m, bool keep)
{
    struct xds_session *s = m->session;
    struct xds_watch *w = &s->watches[m->type];
    struct xds_list names = { 0 };
    struct xds_session_resource *e;
    struct tree_path path;
    if (w->wildcard)
        (m->type == XDS_CLUSTER ? xds_list_cluster_names : xds_list_listener_names)(m, &names);
    keep &= w->wildcard;
    if (keep && !w->answered && !s->delta) {
        XDS_EACH (e, path, &s->watches[XDS_ENDPOINTS]) {
            xds_find_or_add_resource(s, XDS_CLUSTER, e->named.name)->hash = 1;
        }
    }
    for (size_t i = 0; i < names.n; i++)
        xds_find_or_add_resource(s, m->type, names.items[i])->listed = true;
    XDS_EACH (e, path, w) {
        e->implied = e->listed || (keep && e->hash);
        s->lingering |= e->implied && !e->listed;
        e->listed = false;
    }
}

/* Resends the endpoints of a changed cluster, even if they are the same. Envoy keeps the cluster in
 * the warming state until it receives them. */
static void resend_endpoints(struct xds_session *s, struct span name)
{
    struct xds_watch *w = &s->watches[XDS_ENDPOINTS];
    struct xds_session_resource *e = (void *)tree_find(&w->entries, &name);
    if (e && !s->client.grpc)
        e->owed = w->dirty = true;
}

static struct span build_resource(struct xds_builder *m, struct xds_session_resource *e)
{
    static struct span (*const makers[XDS_SERVED])(struct xds_builder *, struct span) = {
        xds_build_cluster, xds_build_endpoints, xds_build_listener, xds_build_routes
    };
    m->use = NULL;
    m->hash = 0;
    struct span bytes = WHEN(e->subscribed || e->implied, makers[m->type](m, e->named.name));
    if (bytes.len && !m->hash)
        m->hash = hash_bytes(bytes, 0) | 2;
    e->use = m->use;
    e->version = m->use ? m->use->version : 0;
    return bytes;
}

static void add_field(struct response *r, struct span field)
{
    xds_list_append(r->arena, &r->fields, arena_copy(r->arena, field));
}

static void add_entry(struct xds_builder *m, struct xds_session_resource *e, struct response *r)
{
    struct arena *a = m->arena;
    bool delta = m->session->delta, all = !delta && xds_type_requires_full_state(m->type);
    struct span bytes = build_resource(m, e), name = e->named.name;
    bool has_changes = e->owed || e->hash != m->hash;
    r->bytes += bytes.len;
    r->instances += e->use && e->use->permitted ? e->use->service->n : 0;
    e->owed = false;
    e->hash = m->hash;
    if (has_changes) {
        e->in_flight = true;
        e->config_version = m->config_version;
        r->has_changes |= delta || all || bytes.len;
    }
    if (has_changes && delta && !bytes.len)
        add_field(r, BYTES(removed_resources, 6, name));
    if (!bytes.len || !(has_changes || all))
        return;
    if (has_changes && m->type == XDS_CLUSTER)
        resend_endpoints(m->session, name);
    bytes = MSG(resource, 2, TEXT(type_url, 1, xds_type_url(m->type)), BYTES(value, 2, bytes));
    if (delta)
        bytes = MSG(resources, 2,
                    BYTES(version, 1, arena_format_span(a, "%llu", (unsigned long long)e->hash)),
                    bytes, BYTES(name, 3, name));
    add_field(r, bytes);
}

static void send(struct xds_builder *m, struct response *r)
{
    struct arena *a = m->arena;
    struct xds_session *s = m->session;
    struct xds_watch *w = &s->watches[m->type];
    snprintf(w->nonce, sizeof(w->nonce), "%llx", (unsigned long long)++s->nonce);
    xds_list_append(a, &r->fields,
                    ALL(BYTES(version_info, 1,
                              arena_format_span(a, "%lld", (long long)kv_revision(m->view->kv))),
                        TEXT(type_url, 4, xds_type_url(m->type)), TEXT(nonce, 5, w->nonce)));
    w->in_flight = w->answered = true;
    s->ops->send(s->context, LIST(r->fields));
}

/* True if the service's endpoints must not be sent yet, because host names of its instances are
 * still being resolved. Sending them now would omit those instances, so a client that has just
 * reconnected from another member would lose them for a while. */
static bool is_resolving(struct xds_builder *m, const struct xds_session_resource *e)
{
    struct xds_target t;
    return !e->use && e->subscribed && xds_parse_cluster_name(e->named.name, &t) &&
           xds_lookup_service_and_track_dependency(m, t.name, true)->resolving;
}

/* True if this service's endpoints are left out of the current response. Either the service has not
 * changed since they were last sent, or the response is full and they go into the next one. */
static bool skip_endpoints(struct xds_watch *w, const struct xds_session_resource *e,
                           const struct response *r)
{
    if (e->use && !e->owed && e->version == e->use->version)
        return true;
    bool full = r->bytes > XDS_RESPONSE_BYTES || r->instances > RESPONSE_INSTANCES_MAX;
    w->dirty |= full;
    return full;
}

static void respond(struct xds_builder *m, enum xds_type type, bool keep)
{
    struct xds_session *s = m->session;
    struct xds_watch *w = &s->watches[type];
    struct response r = { .arena = m->arena, .has_changes = !w->answered && w->wildcard };
    struct xds_session_resource *e;
    struct tree_path path;
    uint8_t bit = (uint8_t)(1U << type);
    bool unwanted = false;
    if (!w->requested || !w->dirty || w->in_flight || s->over_limit)
        return;
    w->dirty = false;
    m->type = type;
    m->targets = 0;
    for (size_t i = 0; i < s->uses.n; i++)
        s->uses.items[i]->types &= (uint8_t)~bit;
    if (xds_type_requires_full_state(type))
        expand_wildcard(m, keep);
    /* Reuse one scratch arena for all resources, because building a resource needs many times more
     * memory than the result. */
    struct arena scratch;
    arena_open(&scratch, r.arena->alloc);
    m->arena = &scratch;
    XDS_EACH (e, path, w) {
        if (!s->over_limit &&
            (type != XDS_ENDPOINTS || !(skip_endpoints(w, e, &r) || is_resolving(m, e))))
            add_entry(m, e, &r);
        else if (e->use)
            e->use->types |= bit;
        unwanted |= !e->hash;
        arena_reset(&scratch);
    }
    m->arena = r.arena;
    arena_close(&scratch);
    if (r.has_changes && !s->over_limit)
        send(m, &r);
    if (unwanted)
        xds_prune_unused_resources(s, type);
    drop_unused(s);
    arena_reset(m->arena);
}

/* ---- ordering of responses ---- */

static bool is_acknowledged(const struct xds_watch *w)
{
    return !w->requested || (!w->dirty && !w->in_flight);
}

/* True if the client has rejected (NACKed) any listener or route of this type, and so still uses an
 * earlier version of it. */
static bool has_rejected(const struct xds_watch *w)
{
    struct xds_session_resource *e;
    struct tree_path path;
    XDS_EACH (e, path, w) {
        if (e->rejected)
            return true;
    }
    return false;
}

bool xds_session_send_updates(struct xds_session *s, const struct xds_view *view)
{
    struct xds_builder m = {
        .session = s, .client = &s->client, .view = view, .arena = &s->xds->scratch
    };
    struct xds_watch *clusters = &s->watches[XDS_CLUSTER], *listeners = &s->watches[XDS_LISTENER],
                     *routes = &s->watches[XDS_ROUTES];
    if (s->touches != s->xds->touches)
        refresh_services(s, view);
    respond(&m, XDS_CLUSTER, true);
    respond(&m, XDS_ENDPOINTS, false);
    /* For Envoy, send listeners and routes only after it has acknowledged the clusters, which it
     * does once they are warmed up. For a gRPC client, send them at once, because it requests
     * clusters only after it has the route. */
    if (!clusters->wildcard || is_acknowledged(clusters)) {
        respond(&m, XDS_LISTENER, false);
        respond(&m, XDS_ROUTES, false);
    }
    if (s->lingering && is_acknowledged(clusters) && is_acknowledged(listeners) &&
        is_acknowledged(routes) && !has_rejected(listeners) && !has_rejected(routes)) {
        s->lingering = false;
        clusters->dirty = true;
        respond(&m, XDS_CLUSTER, false);
    }
    arena_reset(m.arena);
    return !s->over_limit;
}
