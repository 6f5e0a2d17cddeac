/* Timeouts for clients that are slow to send a request, idle, unreachable, or not reading. */
#include "node/net/net_thread.h"

static void time_out(struct transport *t)
{
    net_counter_add(t->on, NET_TIMED_OUT, 1);
    if (t->protocol == PROTOCOL_HTTP1 && !http1_idle(t->http1))
        transport_refuse_http1(t, ERR_HEAD_LATE);
    else
        t->closing = true;
    transport_mark_dirty(t);
}

static void drop(struct transport *t)
{
    net_counter_add(t->on, NET_TIMED_OUT, 1);
    transport_abort(t);
}

/* Pings an idle WebSocket peer. If the peer has not answered the previous ping or our close frame,
 * drops the connection at once, because pending output would not reach the peer. */
static void check_websocket(struct transport *t, int64_t age)
{
    if (age <= t->on->options->params->websocket_ping_interval_ms)
        return;
    if (t->pinged || ws_ending(t->ws)) {
        drop(t);
    } else {
        t->pinged = true;
        t->since_ms = loop_now_ms(t->on->loop);
        ws_ping(t->ws, transport_get_output_buffer(t));
    }
}

/* HTTP/2 keepalive, with the times from etcd's flags (grpc-go's keepalive.ServerParameters). */
static void check_h2(struct transport *t, int64_t age)
{
    const struct params *p = t->on->options->params;
    h2_second(t->h2);
    if (t->pinged && age > p->grpc_keepalive_timeout_ms) {
        drop(t);
    } else if (!t->pinged && p->grpc_keepalive_interval_ms && age > p->grpc_keepalive_interval_ms) {
        t->pinged = true;
        t->since_ms = loop_now_ms(t->on->loop);
        h2_ping(t->h2);
        transport_mark_dirty(t);
    }
}

/* True if the peer's host has stopped acknowledging the data that we sent. An idle connection needs
 * no such check, because TCP keep-alive detects a dead peer there. */
static bool is_unreachable(struct transport *t)
{
    int64_t silence_ms = t->unproven && !t->local ? tcp_silence_ms(t->fd) : 0;
    t->unproven = t->unproven && silence_ms >= 0;
    return silence_ms > t->on->options->params->client_silence_ms;
}

static void check_http1(struct transport *t, int64_t age)
{
    const struct params *p = t->on->options->params;
    if (!t->busy && age > (http1_idle(t->http1) ? p->idle_timeout_ms : p->head_timeout_ms))
        time_out(t);
}

/* Times out a new connection that has sent no request. If input is waiting in the socket, the delay
 * is this busy server's fault, so the connection is kept until the idle timeout. */
static void check_new(struct transport *t, int64_t age)
{
    const struct params *p = t->on->options->params;
    if (age > p->head_timeout_ms && (age > p->idle_timeout_ms || !tcp_has_input(t->fd)))
        time_out(t);
}

static void check_timeouts(struct transport *t, int64_t now)
{
    const struct params *p = t->on->options->params;
    int64_t age = now - t->since_ms;
    if (is_unreachable(t) || (t->closing && age > p->idle_timeout_ms))
        /* The peer is unreachable, or the connection is closing and the peer has not read the
         * remaining output in time. */
        drop(t);
    else if (t->closing)
        return;
    else if (t->protocol == PROTOCOL_NEW)
        check_new(t, age);
    else if (t->protocol == PROTOCOL_HTTP1)
        check_http1(t, age);
    else if (t->protocol == PROTOCOL_HTTP2)
        check_h2(t, age);
    else if (t->protocol == PROTOCOL_WEBSOCKET)
        check_websocket(t, age);
}

void transports_check_timeouts(struct net_loop *l)
{
    int64_t now = loop_now_ms(l->loop);
    lingering_sockets_check_timeouts(l);
    for (struct transport *t = l->transports; t; t = t->next)
        if (!t->gone)
            check_timeouts(t, now);
}

/* ---- clients that do not read ---- */

static bool is_stalled_since(const struct transport *t, uint32_t progress_at)
{
    return t->stall_clock - progress_at >= NET_STALL_S;
}

void net_conn_evict_if_slow_reader(struct net_conn *c, enum net_eviction evict)
{
    struct transport *t = c->transport;
    if (c->thread)
        net_thread_add_command(c, ORDER_CHECK_STALL)->number = evict;
    if (!t || t->gone)
        return;
    /* Try to send now, to find out whether the client has read anything. Waiting for the socket to
     * become writable would not do: the kernel reports that only when much of the buffer is free,
     * which takes a slow reader a long time. */
    t->stall_check_pending = true;
    transport_mark_dirty(t);
    if ((evict && is_stalled_since(t, t->socket_progress_at)) ||
        (evict == NET_EVICT_UNSENT && net_conn_unsent_bytes(c))) {
        net_counter_add(t->on, NET_EVICTED, 1);
        transport_abort(t);
    }
}

void net_stream_evict_if_slow_reader(struct net_stream *s, enum net_eviction evict)
{
    struct transport *t = s->conn->transport;
    if (!t) {
        struct record *r = net_thread_add_command(s->conn, ORDER_CHECK_STALL);
        r->stream = s->id;
        r->number = evict;
        return;
    }
    net_conn_evict_if_slow_reader(s->conn, evict ? NET_EVICT_STALLED : NET_EVICT_NONE);
    /* Decide whether the client has stopped reading this HTTP/2 stream. In two cases the stream is
     * not considered stalled, even if it makes no progress:
     * - The socket itself has unsent output.
     * - The client is reading the backlog of another checked stream on the same connection. */
    size_t unsent = h2_stream_queued(s->h2);
    /* Ask the HTTP/2 layer whether data was sent. An unchanged queue length does not prove a stall,
     * because new updates may have added as many bytes as were sent. */
    bool progressed = h2_stream_take_progress(s->h2);
    if (progressed && s->checked_bytes)
        t->stream_progress_at = t->stall_clock;
    if (progressed || !unsent || unsent != s->checked_bytes || t->out.len)
        s->progress_at = t->stall_clock;
    s->checked_bytes = unsent;
    bool stalled =
        is_stalled_since(t, s->progress_at) && is_stalled_since(t, t->stream_progress_at);
    if ((evict && stalled) || (evict == NET_EVICT_UNSENT && unsent)) {
        net_counter_add(t->on, NET_EVICTED, 1);
        /* etcd's Go client resumes a watch after INTERNAL_ERROR, but gives up after CANCEL. */
        h2_reset(s->h2, H2_INTERNAL);
    }
}
