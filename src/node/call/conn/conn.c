/* Client connections as calls see them: the listener, the peer's identity and the open call.
 * node/net handles the socket and its protocol. */
#include "node/call/call_int.h"
#include "base/check.h"
#include "io/process/process.h"

/* ---- lifecycle ---- */

static struct conn *conn_open(const struct listener *l, int fd)
{
    struct node *n = l->node;
    struct serve *s = n->state.serve;
    struct conn *c = mem_zero(&n->alloc, sizeof(*c));
    c->node = n;
    c->from.fd = fd;
    buf_open(&c->from.author, &n->alloc);
    buf_open(&c->from.certificate, &n->alloc);
    buf_open(&c->from.mesh_serial, &n->alloc);
    c->next = s->conns;
    if (c->next)
        c->next->prev = c;
    s->conns = c;
    s->conn_count++;
    c->serves = l->serves;
    c->own = l->own;
    c->from.protocol = l->own ? l->own->serves : NULL;
    c->from.local = l->local;
    c->from.asks = l->asks;
    tcp_peer(fd, c->from.peer); /* It cannot be asked for once the client has disconnected. */
    const struct net_socket socket = { .fd = fd,
                                       .tls = l->tls || l->both ? tls_open(s->tls, NULL) : NULL,
                                       .maybe_plain = l->both,
                                       .local = l->local,
                                       .encode_error = l->own ? l->own->problem : NULL };
    net_adopt_socket(s->net, &c->net, &socket);
    return c;
}

void conn_adopt_child_socket(struct node *n, int fd)
{
    const struct listener l = { .node = n,
                                .local = true,
                                .serves = SERVES_GRPC | SERVES_HTTP | SERVES_STATUS };
    conn_open(&l, fd)->from.child = true;
    node_schedule_immediate_loop_iteration(
        n); /* the socket is handed to a network thread at the end of an iteration */
}

static void on_gone(struct net_conn *net)
{
    struct conn *c = conn_of(net);
    struct node *n = c->node;
    *(c->prev ? &c->prev->next : &n->state.serve->conns) = c->next;
    if (c->next)
        c->next->prev = c->prev;
    n->state.serve->conn_count--;
    if (c->call)
        call_on_disconnect(c->call);
    conn_drop_postponed_calls(c);
    net_release_closed_conn(net);
    loop_timer_clear(n->loop, &c->mesh_close);
    buf_close(&c->from.mesh_serial);
    buf_close(&c->from.certificate);
    buf_close(&c->from.author);
    login_clear_conn_cache(&c->from);
    admit_release_conn(c);
    mem_free(&n->alloc, c, sizeof(*c));
}

/* Limits connections so that clients cannot use up the file descriptors that the log needs. */
void conn_compute_max_connections(struct node *n)
{
    int64_t all = tcp_descriptors_max();
    int64_t kept = all / 2 < DESCRIPTORS_KEPT ? all / 2 : DESCRIPTORS_KEPT;
    int64_t wanted = n->params.connections_max + kept;
    process_reserve_descriptors((int)(wanted < all ? wanted : all));
    n->state.serve->connections_max = n->params.connections_max;
    if (wanted <= all)
        return;
    n->state.serve->connections_max = all - kept;
    slog(SLOG_INFO, "fewer connections than connections-max: the system allows fewer descriptors",
         "connections=%lld descriptors=%lld", (long long)n->state.serve->connections_max,
         (long long)all);
}

/* Stops polling the listeners; otherwise clients in the backlog would wake the loop constantly. */
static void pause_accept(struct node *n, bool pause)
{
    if (n->state.serve->accept_paused == pause)
        return;
    n->state.serve->accept_paused = pause;
    for (size_t i = 0; i < n->state.serve->listeners.n; i++)
        loop_change(n->loop, n->state.serve->listeners.items[i]->fd, pause ? 0 : LOOP_READ);
}

void conn_resume_accepting(struct node *n)
{
    pause_accept(n, false);
}

void conn_accept(void *context, int listener, int events)
{
    struct listener *l = context;
    struct node *n = l->node;
    CHECK(events != 0);
    /* A script may wait only for the port. In the backlog, its request is not refused. */
    if (replica_awaits_own_first_version(n)) {
        pause_accept(n, true);
        return;
    }
    for (int i = 0; i < ACCEPT_PER_TURN; i++) {
        int fd = tcp_accept(listener);
        if (fd == -2)
            pause_accept(n, true);
        if (fd < 0)
            return;
        if (net_socket_count(n->state.serve->net) >= n->state.serve->connections_max) {
            n->metrics.connections_refused++;
            tcp_close(fd);
            continue;
        }
        n->metrics.connections_accepted++;
        conn_open(l, fd);
    }
    n->state.serve->share.accepts_more = true;
}

/* ---- events ---- */

static void on_refused(struct net_conn *net, const char *why)
{
    struct conn *c = conn_of(net);
    c->node->metrics.tls_handshakes_failed++;
    listen_log_tls_failure(c->node, c->from.fd, why);
}

static void on_secured(struct net_conn *net, bool mesh, struct span peer)
{
    if (conn_authenticate_cert(conn_of(net), mesh, peer))
        return;
    on_refused(net, "its certificate is not from this mesh's authority, has expired or is revoked");
    net_abort_conn(net);
}

static void on_request(struct net_conn *net, const struct http_request *r,
                       struct net_preparsed *preparsed)
{
    struct conn *c = conn_of(net);
    c->call = call_new(c);
    c->call->preparsed = preparsed;
    call_route_or_postpone(c->call, r);
}

/* The request has been answered, so its call exists only for the audit record. */
static void on_oversized(struct net_conn *net, const struct http_request *head,
                         struct span request_id)
{
    struct call *call = call_new(conn_of(net));
    call->request_id = request_id;
    call_prepare_early_refusal(call, head);
    call_audit_oversized(call);
    call_on_disconnect(call);
}

void conn_close_if_half_closed_and_waiting(struct conn *c)
{
    const struct call *call = c->call;
    if (!call || !call->input_over ||
        !(call->standing_place || call_runs_until_client_disconnects(call)))
        return;
    if (c->from.tls)
        net_close_after_flush(&c->net);
    else
        net_abort_conn(&c->net);
}

/* The client has half-closed. It may still want its response, but a call that only ends on
 * disconnect must end now. */
static void on_input_over(struct net_conn *net)
{
    struct conn *c = conn_of(net);
    if (c->call)
        c->call->input_over = true;
    conn_close_if_half_closed_and_waiting(c);
}

static void on_text(struct net_conn *net, struct span text)
{
    struct conn *c = conn_of(net);
    if (c->call && c->on_text)
        c->on_text(c->call, text);
}

static void on_drained(struct net_conn *net)
{
    admit_release_conn(conn_of(net));
}

/* Looks up the keys of pipelined reads together, so that their cache misses overlap. */
static void on_preview(struct net_conn *net, const struct span *payloads, size_t count)
{
    const struct node *n = conn_of(net)->node;
    struct span keys[KV_PREFETCH_KEYS_MAX];
    size_t n_keys = 0;
    if (transfer_is_loading_snapshot(n))
        return;
    for (size_t i = 0; i < count; i++) {
        keys[n_keys] = etcd_peek_read_key(payloads[i]);
        n_keys += keys[n_keys].len > 0;
        if (n_keys == KV_PREFETCH_KEYS_MAX || (n_keys && i + 1 == count)) {
            if (n_keys == 1)
                kv_prefetch_for_get(n->machine.kv, keys[0]);
            else
                kv_prefetch_for_gets(n->machine.kv, keys, n_keys);
            n_keys = 0;
        }
    }
}

const struct net_events conn_events = { .secured = on_secured,
                                        .refused = on_refused,
                                        .oversized = on_oversized,
                                        .request = on_request,
                                        .input_over = on_input_over,
                                        .text = on_text,
                                        .drained = on_drained,
                                        .gone = on_gone,
                                        .stream = call_on_h2_stream_open,
                                        .head = call_on_h2_headers,
                                        .whole = call_on_preparsed_request,
                                        .data = call_on_h2_data,
                                        .message = call_on_grpc_message,
                                        .preview = on_preview,
                                        .broken = call_on_h2_stream_error,
                                        .end = call_on_h2_half_close,
                                        .closed = call_on_h2_stream_closed };

/* ---- all connections ---- */

void conn_mark_sensitive(struct conn *c)
{
    net_conn_enable_buffer_wiping(&c->net);
}

void conn_tick(struct node *n)
{
    conn_resume_accepting(n);
    conn_close_all_with_invalid_mesh_certs(n);
    admit_check_unread_responses(n);
    admit_abort_slow_streams(n);
    net_tick(n->state.serve->net);
}

void conn_each_socket(struct node *n, size_t most, void (*visit)(void *context, int fd),
                      void *context)
{
    for (struct conn *c = n->state.serve->conns; c && most; c = c->next, most--)
        if (!c->from.local)
            visit(context, c->from.fd);
}

void conn_stop_all(struct node *n)
{
    net_stop_accepting_requests(n->state.serve->net);
}

void conn_close_all(struct node *n)
{
    net_shut_down(n->state.serve->net);
    call_free_ended(n);
}
