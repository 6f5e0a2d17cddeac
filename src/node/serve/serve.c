/* The parts of a node that clients speak to: connections, and calls on them. */
#include "node/serve/serve_int.h"
#include <unistd.h>
#include "node/replica/replica.h"

bool conn_sent(const struct node *n)
{
    return n->state.serve->sent_in_turn > 0;
}

int64_t conn_count(const struct node *n)
{
    return n->state.serve->conn_count;
}

bool listen_has_port(const struct node *n, uint16_t port)
{
    const struct serve *s = n->state.serve;
    for (size_t i = 0; i < s->listeners.n; i++)
        if (tcp_port(s->listeners.items[i]->fd) == port)
            return true;
    return false;
}

static bool calls_step(struct node *n)
{
    if (n->state.serve->physical.n) {
        struct kv_stats stats;
        kv_stats(n->machine.kv, &stats);
        if (stats.pending == 0)
            call_physical_settle(n);
    }
    bool more = range_stream_turn(n);
    more = export_stream_turn(n) || more;
    return hashing_turn(n) || more;
}

static bool calls_turn(struct node *n)
{
    call_health_settle(n);
    bool more = long_range_turn(n);
    return evaluation_turn(n) || more;
}

static void calls_dropped(struct node *n)
{
    hashing_stop_all(n);
    long_range_stop_all(n);
}

static void calls_sweep(struct node *n)
{
    if (cluster_leaderless(n))
        call_no_leader(n);
}

static void calls_measure(struct node *n, struct gauges *g)
{
    g->calls = (double)n->state.serve->call_count;
    g->answer_bytes = (double)n->state.serve->answer_bytes;
    g->answer_bytes_max = (double)n->state.serve->answer_bytes_max;
}

const struct part calls_part = { .name = "calls",
                                 .dropped = calls_dropped,
                                 .step = calls_step,
                                 .turn = calls_turn,
                                 .sweep = calls_sweep,
                                 .stop = call_stop_all,
                                 .measure = calls_measure,
                                 .readers = &downloads };

static int64_t answer_bound(const struct params *p)
{
    return p->answer_bytes_max ? p->answer_bytes_max
                               : sysconf(_SC_PHYS_PAGES) / 4 * sysconf(_SC_PAGESIZE);
}

static int64_t queue_bound(const struct params *p)
{
    return p->queue_bytes_max ? p->queue_bytes_max
                              : sysconf(_SC_PHYS_PAGES) / 8 * sysconf(_SC_PAGESIZE);
}

static void open_limits(struct node *n)
{
    const struct params *p = &n->params;
    /* As large as a gRPC message may be, in base64, and what stands around it. */
    size_t gate = ((size_t)p->request_bytes_max + SLACK_BYTES) / 3 * 4 + GATE_EXTRA_BYTES;
    h2_limits_default(&n->state.serve->h2_limits);
    n->state.serve->h2_limits.streams_max = (uint32_t)p->streams_max;
    n->state.serve->h2_limits.ping_gap_ms = p->grpc_keepalive_min_time_ms;
    n->state.serve->http1_limits = (struct http1_limits){ .head_bytes_max = 64 << 10,
                                                          .headers_max = 100,
                                                          .body_bytes_max = gate,
                                                          .large = &n->state.serve->large };
    n->state.serve->ws_limits.message_bytes_max = WS_MESSAGE_BYTES;
    n->state.serve->gate_ws_limits.message_bytes_max = gate;
    n->state.serve->answer_bytes_max = (size_t)answer_bound(p);
    n->state.serve->queue_bytes_max = (size_t)queue_bound(p);
    n->state.serve->large = (struct http1_large){ .path = REST_LARGE_PATH,
                                                  .body_bytes_max = REST_LARGE_BYTES_MAX,
                                                  .used = &n->alloc.used,
                                                  .used_max = n->state.serve->queue_bytes_max };
    conn_limit(n);
}

static bool connections_open(struct node *n)
{
    struct serve *s = n->state.serve = mem_zero(&n->alloc, sizeof(*s));
    s->dirty_end = &s->dirty;
    buf_open(&s->output_spare, &n->alloc);
    s->read_buffer = mem_alloc(&n->alloc, READ_BYTES);
    s->access = (struct gateway_access){ n->params.cors, n->params.host_whitelist };
    open_limits(n);
    return listen_open_tls(n);
}

static void connections_close(struct node *n)
{
    struct serve *s = n->state.serve;
    call_turn(n);
    download_close(n);
    if (s->tls)
        tls_context_close(s->tls);
    buf_close(&s->output_spare);
    mem_free(&n->alloc, s->read_buffer, READ_BYTES);
    VEC_CLOSE(&s->range_streams, &n->alloc);
    VEC_CLOSE(&s->exports, &n->alloc);
    VEC_CLOSE(&s->hashings, &n->alloc);
    VEC_CLOSE(&s->readings, &n->alloc);
    VEC_CLOSE(&s->evaluations, &n->alloc);
    VEC_CLOSE(&s->physical, &n->alloc);
    VEC_CLOSE(&s->standing, &n->alloc);
    VEC_CLOSE(&s->listeners, &n->alloc);
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.serve = NULL;
}

static void connections_end(struct node *n)
{
    listen_close(n);
    conn_close_all(n);
    handshakes_end(n);
}

static bool connections_turn(struct node *n)
{
    conn_turn(n);
    call_turn(n);
    return false;
}

static void connections_sweep(struct node *n)
{
    conn_sweep(n);
    listen_sweep(n);
    n->state.room = true; /* memory may have come back */
}

static void connections_measure(struct node *n, struct gauges *g)
{
    g->connections = (double)n->state.serve->conn_count;
    g->certificate_end_seconds =
        n->state.serve->tls ? (double)tls_context_ends_s(n->state.serve->tls) : 0;
    g->queue_bytes_max = (double)n->state.serve->queue_bytes_max;
    g->pool_kept_bytes = (double)n->mem.pool.kept_bytes;
}

const struct part connections_part = { .name = "connections",
                                       .open = connections_open,
                                       .begin = listen_open,
                                       .end = connections_end,
                                       .close = connections_close,
                                       .turn = connections_turn,
                                       .sweep = connections_sweep,
                                       .stop = conn_stop_all,
                                       .measure = connections_measure };
