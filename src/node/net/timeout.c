/* Timeouts for clients that are slow to send a request, idle, or unreachable. */
#include "node/net/net_int.h"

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

/* Pings a quiet peer. A peer that answers neither a ping nor our close frame is dropped, because
 * pending output would not reach it. */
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
    else if (t->protocol == PROTOCOL_NEW && age > p->head_timeout_ms)
        time_out(t);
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
