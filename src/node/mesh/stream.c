/* xDS (ADS) streams. Requests and changes only mark work as pending. A timer then makes one pass (a
 * push) over all streams, spending a few milliseconds per event loop iteration. Changes that arrive
 * faster than these passes are sent together. */
#include "node/mesh/mesh_int.h"
#include "base/check.h"
#include "base/take.h"
#include "core/region/region.h"
#include "node/resolver/resolver.h"

enum {
    PUSH_GAP_MS = 10, /* minimum interval between the starts of two passes over all streams */
    PUSH_SLICE_US = 4000,
    LOGGED_MAX = 10, /* limit on log messages per second about rejected xDS configs */
    GRPC_INVALID_ARGUMENT = 3,
    GRPC_RESOURCE_EXHAUSTED = 8,
};

struct mesh_stream {
    /* Must be the first field, so that call->work can be cast to the stream. */
    struct call_request request;
    struct call *call;
    struct mesh_stream *next, *prev;
    struct xds_session *session; /* NULL until the request has passed the pipeline */
    /* Messages received before `session` exists, each with a 32-bit length prefix. */
    struct buf held;
};

static void send(void *context, struct span message)
{
    struct call *call = ((struct mesh_stream *)context)->call;
    buf_span(call_message_begin(call), message);
    call_message_end(call);
    call->node->metrics.xds_responses++;
    call->node->metrics.xds_bytes += message.len;
}

/* Checks the xDS client's permission on a service. Normally read access is enough. If `rules` is
 * set, the client needs permission to register the service. That applies when the client acts as
 * the service's sidecar, or reports who calls the service. */
static bool is_allowed(void *context, struct mesh_name name, bool rules)
{
    const struct mesh_stream *s = context;
    struct node *n = s->call->node;
    if (!auth_enabled(n->machine.auth))
        return true;
    if (!rules)
        return mesh_may_read_service(&s->request, name);
    return mesh_may_write_store_key(
        &s->request, catalog_build_instance_store_key(CATALOG_SERVICES, name.ns, name.service,
                                                      SPAN_NONE, SPAN_NONE, &n->turn));
}

static const struct xds_session_ops session_ops = { .send = send, .may = is_allowed };

static void end_with_error(struct mesh_stream *s, int code, const char *why)
{
    struct node *n = s->call->node;
    n->metrics.xds_refused++;
    if (n->state.mesh->logged++ < LOGGED_MAX)
        slog(SLOG_WARN, "closed an xDS stream", "client=%s reason=%s",
             slog_quote(arena_text(&n->turn, xds_session_client(s->session)->id)), slog_quote(why));
    call_finish(s->call, code, why);
}

/* ---- pushing ---- */

/* Looks up a host name for xDS. The result XDS_HOST_PENDING makes a new client wait for the lookup.
 * That result is returned only during the lookup's first RESOLVER_PENDING_MS, which limits how long
 * the client waits. */
static enum xds_host find_host(void *node, struct span name, struct catalog_address *out)
{
    enum resolver_status status =
        resolver_find_address(node_get_resolver(node), RESOLVER_XDS, name, out);
    if (status == RESOLVER_FOUND)
        return XDS_HOST_FOUND;
    return status == RESOLVER_PENDING ? XDS_HOST_PENDING : XDS_HOST_UNKNOWN;
}

/* Ends all xDS streams if this region's copy of the configs is incomplete, and returns true in that
 * case. Without the mesh configs, proxies would be sent the default rule instead of their own.
 * Ending the streams is safe, because a proxy then keeps its last configuration. */
static bool end_streams_without_configs(struct node *n)
{
    enum err e = region_check_configs_complete(n->machine.region);
    if (e == ERR_OK)
        return false;
    for (struct mesh_stream *s = n->state.mesh->streams, *next; s; s = next) {
        next = s->next;
        if (!s->call->ended)
            call_refuse(&s->request, e);
    }
    return true;
}

static void push(void *context)
{
    struct node *n = context;
    struct mesh *m = n->state.mesh;
    struct xds_view view = { .kv = n->machine.kv,
                             .catalog = registry_get_catalog_if_ready(n),
                             .domain = m->authority.domain,
                             .denies_unlisted = mesh_denies_unlisted_callers(n),
                             .regions = registry_remote_catalogs(n),
                             .resolve = find_host,
                             .context = n };
    int64_t began_us = loop_clock_us();
    if (!cluster_can_serve_reads(n) || end_streams_without_configs(n) ||
        !mesh_are_all_region_catalogs_loaded(n))
        return; /* the next tick retries */
    if (!m->cursor) {
        m->cursor = m->streams;
        m->pushed_ms = loop_now_ms(n->loop);
        m->due = false;
    }
    while (m->cursor && loop_clock_us() - began_us < PUSH_SLICE_US) {
        struct mesh_stream *s = m->cursor;
        m->cursor = s->next;
        if (!s->call->ended && admit_stream_has_space(s->call) &&
            !login_stream_credential_ended(s->call, s->request.user) &&
            !xds_session_send_updates(s->session, &view))
            end_with_error(s, GRPC_RESOURCE_EXHAUSTED,
                           "a stream can use at most 8192 services, 8192 clusters and 300000 route "
                           "targets; subscribe to fewer");
    }
    if (m->cursor || m->due)
        loop_timer_set(n->loop, &m->push, loop_now_ms(n->loop) + 1);
}

void mesh_schedule_xds_push(struct node *n)
{
    struct mesh *m = n->state.mesh;
    m->due = true;
    if (m->push.place || !m->streams)
        return;
    m->push = (struct loop_timer){ .callback = push, .context = n };
    loop_timer_set(n->loop, &m->push, m->pushed_ms + PUSH_GAP_MS);
}

/* ---- streams ---- */

static void on_call_gone(struct call_request *request)
{
    struct mesh_stream *s = request->context;
    struct mesh *m = request->call->node->state.mesh;
    buf_close(&s->held);
    if (!s->session)
        return;
    CHECK(m->n_streams > 0);
    if (m->cursor == s)
        m->cursor = s->next;
    if (s->prev)
        s->prev->next = s->next;
    else
        m->streams = s->next;
    if (s->next)
        s->next->prev = s->prev;
    m->n_streams--;
    xds_session_close(s->session);
}

static void handle_message(struct mesh_stream *s, struct span message)
{
    struct node *n = s->call->node;
    struct xds_session *session = s->session;
    enum xds_type rejected;
    const char *why = xds_session_on_request(session, message, &rejected);
    n->metrics.xds_rejected += rejected != XDS_TYPES;
    if (rejected != XDS_TYPES && n->state.mesh->logged++ < LOGGED_MAX)
        slog(SLOG_WARN, "an xDS client rejected its configuration", "client=%s reason=%s",
             slog_quote(arena_text(&n->turn, xds_session_client(session)->id)),
             slog_quote(arena_text(&n->turn, xds_session_nack_reason(session, rejected))));
    if (why)
        end_with_error(s, GRPC_INVALID_ARGUMENT, why);
    else
        mesh_schedule_xds_push(n);
}

static void handle_held_messages(struct mesh_stream *s)
{
    /* Move the messages out of s->held first, because handling a message can end the call, which
     * frees that buffer. */
    struct buf held = s->held;
    struct span message, rest = buf_all(&held);
    uint32_t len;
    buf_open(&s->held, held.alloc);
    while (!s->call->ended && span_u32(&rest, &len) && span_take(&rest, len, &message))
        handle_message(s, message);
    buf_close(&held);
}

/* Opens the stream's xDS session; runs once per stream. The request is left pending afterwards, so
 * that the request pipeline can close the stream when its credential expires or is revoked. */
static void open_session(struct call_request *request)
{
    struct mesh_stream *s = request->context;
    struct call *call = s->call;
    struct mesh *m = call->node->state.mesh;
    enum err e = replica_is_stalled(call->node) ? ERR_UNHEALTHY
                                                : call->node->subsystems.hooks->stream_admit(call);
    if (e != ERR_OK) {
        call_refuse(request, e);
        return;
    }
    bool delta = span_starts(span_text(call->method->name), SPAN("Delta"));
    s->session = xds_session_open(m->xds, delta, loop_random(), &session_ops, s);
    s->next = m->streams;
    if (s->next)
        s->next->prev = s;
    m->streams = s;
    m->n_streams++;
    call_mark_long_lived(call);
    call_suspend(request, 0);
    handle_held_messages(s);
}

/* Ends a refused stream. A deleted user gets "permission denied" rather than "invalid token",
 * because a new token would not help. */
static void refused(struct call_request *request, enum err e)
{
    struct call *call = request->call;
    bool deleted = request->user.len && !auth_who(call->node->machine.auth, request->user);
    call_end(call, e == ERR_AUTH_TOKEN && deleted ? ERR_PERMISSION_DENIED : e);
}

static void submit(struct call *call)
{
    static const struct call_ops ops = { .run = open_session,
                                         .refused = refused,
                                         .gone = on_call_gone };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct mesh_stream *s = ARENA_NEW(&call->arena, struct mesh_stream);
    bool strict = call_consistency_needs_read_index(call);
    s->call = call;
    buf_open(&s->held, &call->node->alloc);
    s->request = (struct call_request){ .ops = &ops,
                                        .context = s,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_LOCAL,
                                        .runs_if_corrupt = true };
    call_submit(call, &s->request);
}

void mesh_handle_xds_request(struct call *call, struct span message)
{
    struct node *n = call->node;
    if (call->work == &call->handler && n->subsystems.hooks->regions->may_stream(call))
        submit(call);
    if (call->ended)
        return;
    struct mesh_stream *s = (struct mesh_stream *)call->work;
    if (s->session) {
        handle_message(s, message);
    } else if (s->held.len > (size_t)n->params.request_bytes_max) {
        call_refuse(&s->request, ERR_BODY_TOO_LARGE);
    } else { /* The request is waiting for a read index. */
        buf_u32(&s->held, (uint32_t)message.len);
        buf_span(&s->held, message);
    }
}

void mesh_end_xds_streams(struct node *n)
{
    for (struct mesh_stream *s = n->state.mesh->streams, *next; s; s = next) {
        next = s->next;
        if (!s->call->ended)
            call_refuse(&s->request, ERR_UNHEALTHY);
    }
}

void mesh_streams_reauthorize(struct node *n)
{
    xds_make_sessions_recheck_permissions(n->state.mesh->xds);
    mesh_schedule_xds_push(n);
}

void mesh_visit_xds_client_status(struct node *n, xds_visit *visit, void *context)
{
    for (struct mesh_stream *s = n->state.mesh->streams; s; s = s->next)
        xds_session_visit_usage(s->session, visit, context);
}
