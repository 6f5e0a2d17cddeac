/* ADS streams. Requests and changes only mark work; a push then walks all streams, a few
 * milliseconds a turn. Changes that come faster than pushes are sent together. */
#include "node/mesh/mesh_int.h"

enum {
    PUSH_GAP_MS = 10, /* between the starts of two pushes */
    PUSH_TURN_US = 4000,
    PUSH_QUEUED_MAX = 1 << 20, /* bytes that a client has not read; beyond, it gets nothing */
    LOGGED_MAX = 10,           /* rejections a second */
    GRPC_INVALID_ARGUMENT = 3,
};

struct mesh_stream {
    struct work work;
    struct call *call;
    struct mesh_stream *next, *prev;
    struct xds_session *session;
    struct span user;
};

static struct request asker(const struct mesh_stream *s)
{
    return (struct request){ .type = REQUEST_TXN,
                             .author = s->user,
                             .auth_revision =
                                 s->user.len ? auth_revision(s->call->node->machine.auth) : 0 };
}

static void send(void *context, struct span message)
{
    struct call *call = ((struct mesh_stream *)context)->call;
    buf_span(call_message_begin(call), message);
    call_message_end(call);
    call->node->metrics.xds_responses++;
    call->node->metrics.xds_bytes += message.len;
}

/* Whoever may register a service may also run its sidecar, and report its callers. */
static bool may(void *context, struct mesh_name name, bool rules)
{
    const struct mesh_stream *s = context;
    struct node *n = s->call->node;
    struct request who = asker(s);
    if (!auth_enabled(n->machine.auth))
        return true;
    if (!rules)
        return mesh_may_see(n, &who, name);
    struct span key =
        catalog_key(CATALOG_SERVICES, name.ns, name.service, SPAN_NONE, SPAN_NONE, &n->turn);
    return auth_may(n->machine.auth, who.author, who.auth_revision, AUTH_WRITE, key, SPAN_NONE) ==
           ERR_OK;
}

static const struct xds_session_ops session_ops = { .send = send, .may = may };

/* ---- pushing ---- */

static void push(void *context)
{
    struct node *n = context;
    struct mesh *m = n->state.mesh;
    struct xds_world world = { .kv = n->machine.kv,
                               .catalog = discovery_catalog(n),
                               .domain = m->authority.domain,
                               .regions = discovery_regions(n),
                               .resolve = mesh_resolve,
                               .context = n };
    int64_t began_us = loop_clock_us();
    if (!cluster_has_state(n) || !mesh_knows_instances(n))
        return; /* the sweep tries again */
    if (!m->cursor) {
        m->cursor = m->streams;
        m->pushed_ms = loop_now_ms(n->loop);
        m->due = false;
    }
    while (m->cursor && loop_clock_us() - began_us < PUSH_TURN_US) {
        if (call_queued(m->cursor->call) < PUSH_QUEUED_MAX)
            xds_session_sync(m->cursor->session, &world);
        m->cursor = m->cursor->next;
    }
    if (m->cursor || m->due)
        loop_timer_set(n->loop, &m->push, loop_now_ms(n->loop) + 1);
}

void mesh_push_soon(struct node *n)
{
    struct mesh *m = n->state.mesh;
    m->due = true;
    if (m->push.place || !m->streams)
        return;
    m->push = (struct loop_timer){ .callback = push, .context = n };
    loop_timer_set(n->loop, &m->push, m->pushed_ms + PUSH_GAP_MS);
}

/* ---- streams ---- */

static void gone(struct call *call)
{
    struct mesh_stream *s = (struct mesh_stream *)call->work;
    struct mesh *m = call->node->state.mesh;
    if (m->cursor == s)
        m->cursor = s->next;
    *(s->prev ? &s->prev->next : &m->streams) = s->next;
    if (s->next)
        s->next->prev = s->prev;
    m->n_streams--;
    xds_session_close(s->session);
}

static const struct work_ops stream_ops = { .gone = gone, .endless = true };

static enum err begin(struct call *call)
{
    struct node *n = call->node;
    struct mesh *m = n->state.mesh;
    struct request who = { .type = REQUEST_TXN };
    enum err e = cluster_has_state(n) ? login_of(call, &who) : ERR_UNHEALTHY;
    if (e == ERR_OK)
        e = machine_permits(&n->machine, &who);
    if (e == ERR_OK)
        e = n->parts.doors->stream_admit(call);
    if (e != ERR_OK)
        return e;
    struct mesh_stream *s = ARENA_NEW(&call->arena, struct mesh_stream);
    bool delta = span_starts(span_text(call->method->name), SPAN("Delta"));
    *s = (struct mesh_stream){ .call = call, .next = m->streams };
    if (who.auth_revision)
        s->user = arena_copy(&call->arena, who.author);
    s->session = xds_session_open(m->xds, delta, loop_random(), &session_ops, s);
    if (s->next)
        s->next->prev = s;
    m->streams = s;
    m->n_streams++;
    work_begin(call, &s->work, &stream_ops);
    call_stand(call);
    return ERR_OK;
}

void mesh_xds_message(struct call *call, struct span message)
{
    struct node *n = call->node;
    enum xds_type rejected;
    enum err e = call->work == &call->door ? begin(call) : ERR_OK;
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    struct xds_session *session = ((struct mesh_stream *)call->work)->session;
    const char *why = xds_session_take(session, message, &rejected);
    n->metrics.xds_rejected += rejected != XDS_TYPES;
    if (rejected != XDS_TYPES && n->state.mesh->logged++ < LOGGED_MAX)
        slog(SLOG_WARN, "an xDS client rejected its configuration", "client=%s reason=%s",
             slog_quote(arena_text(&n->turn, xds_session_client(session)->id)),
             slog_quote(arena_text(&n->turn, xds_session_reason(session, rejected))));
    if (why)
        call_finish(call, GRPC_INVALID_ARGUMENT, why);
    else
        mesh_push_soon(n);
}

void mesh_streams_judge(struct node *n)
{
    struct mesh *m = n->state.mesh;
    for (struct mesh_stream *s = m->streams, *next; s; s = next) {
        struct request who = asker(s);
        enum err e =
            login_lost(s->call, s->user) ? ERR_AUTH_TOKEN : machine_permits(&n->machine, &who);
        next = s->next;
        if (e != ERR_OK)
            call_end(s->call, e);
    }
    xds_touch_rights(m->xds);
    mesh_push_soon(n);
}

void mesh_streams_facts(struct node *n, xds_visit *visit, void *context)
{
    for (struct mesh_stream *s = n->state.mesh->streams; s; s = s->next)
        xds_session_facts(s->session, visit, context);
}
