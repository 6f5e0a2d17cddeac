/* Defines the two client-facing subsystems: connections, and the calls on them. */
#include "node/call/call_int.h"
#include <stdio.h>
#include <unistd.h>
#include "node/replica/replica.h"

/* Limits on the request line and headers of HTTP/1.1. */
enum { REQUEST_HEAD_BYTES_MAX = 64 << 10, REQUEST_HEADERS_MAX = 100 };

bool conn_any_bytes_sent_this_loop_iteration(const struct node *n)
{
    return net_did_last_flush_send_data(n->state.serve->net);
}

int64_t conn_count(const struct node *n)
{
    return n->state.serve->conn_count;
}

int64_t conn_count_max(const struct node *n)
{
    return n->state.serve->connections_max;
}

bool listen_is_port_used_by_client_listener(const struct node *n, uint16_t port)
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
            call_finish_compactions(n);
    }
    bool more = range_stream_run(n);
    more = export_streams_send_step(n) || more;
    return hashing_run(n) || more;
}

static bool calls_run(struct node *n)
{
    status_track_leader_loss(n);
    /* A gRPC health watch is a long-lived call. If the list of long-lived calls (`standing`) is
     * empty, there is no watcher to notify. */
    if (n->state.serve->standing.n)
        call_notify_health_watchers(n);
    bool more = call_resume_postponed_calls_step(n);
    more = chunked_range_read_step(n) || more;
    return bulk_flag_eval_step(n) || more;
}

static void calls_dropped(struct node *n)
{
    hashing_stop_all(n);
    chunked_range_abort_all_reads(n);
    call_abort_all(n);
}

static void calls_tick(struct node *n)
{
    if (cluster_is_leaderless(n))
        call_end_leaderless(n);
    if (replica_is_stalled(n))
        call_end_strict_blocking_queries(n);
    if (!n->subsystems.loading)
        login_recheck_streams_if_due(n, n->state.serve->calls.items, n->state.serve->calls.n);
    slow_log_report_omitted(n);
}

static void calls_on_settings_changed(struct node *n, const struct params *before)
{
    login_end_streams_of_old_issuer(n, before, n->state.serve->calls.items,
                                    n->state.serve->calls.n);
}

static void calls_measure(struct node *n, struct gauges *g)
{
    g->calls = (double)n->state.serve->calls.n;
    g->answer_bytes = (double)n->state.serve->answer_bytes;
    g->answer_bytes_max = (double)n->state.serve->answer_bytes_max;
}

const struct subsystem calls_subsystem = { .name = "calls",
                                           .dropped = calls_dropped,
                                           .settings = calls_on_settings_changed,
                                           .runs_while_loading = true,
                                           .reauthorize = call_reauthorize_suspended_requests,
                                           .step = calls_step,
                                           .iteration = calls_run,
                                           .tick = calls_tick,
                                           .stop = call_stop_all,
                                           .measure = calls_measure,
                                           .readers = &downloads };

static int64_t response_memory_limit(const struct params *p)
{
    return p->answer_bytes_max ? p->answer_bytes_max
                               : sysconf(_SC_PHYS_PAGES) / 4 * sysconf(_SC_PAGESIZE);
}

static int64_t queue_memory_limit(const struct params *p)
{
    return p->queue_bytes_max ? p->queue_bytes_max
                              : sysconf(_SC_PHYS_PAGES) / 8 * sysconf(_SC_PAGESIZE);
}

static void set_request_limits(struct node *n)
{
    struct serve *s = n->state.serve;
    size_t message_bytes_max = (size_t)n->params.request_bytes_max + SLACK_BYTES;
    /* The limit for HTTP bodies must fit a request to etcd's JSON API: the largest gRPC message in
     * base64, plus the JSON around it. */
    s->body_bytes_max = message_bytes_max / 3 * 4 + GATE_EXTRA_BYTES;
    s->gate_ws_limits.message_bytes_max = s->body_bytes_max;
    net_set_request_limits(s->net, s->body_bytes_max, message_bytes_max);
}

static void connections_on_settings_changed(struct node *n, const struct params *before)
{
    (void)before;
    set_request_limits(n);
}

static void open_limits(struct node *n)
{
    const struct params *p = &n->params;
    struct serve *s = n->state.serve;
    s->ws_limits.message_bytes_max = WS_MESSAGE_BYTES;
    s->answer_bytes_max = (size_t)response_memory_limit(p);
    s->queue_bytes_max = (size_t)queue_memory_limit(p);
    conn_compute_max_connections(n);
}

static void open_net(struct node *n)
{
    struct serve *s = n->state.serve;
    struct net_options o = {
        .loop = n->loop,
        .alloc = &n->alloc,
        .pool = &n->mem.pool.alloc,
        .params = &n->params,
        .events = &conn_events,
        .http1 = { .head_bytes_max = REQUEST_HEAD_BYTES_MAX, .headers_max = REQUEST_HEADERS_MAX },
        .large = { .takes = rest_takes_large_body,
                   .body_bytes_max = REST_LARGE_BYTES_MAX,
                   .used_max = s->queue_bytes_max },
        .find_error_encoder = call_find_error_encoder,
        .context = n,
    };
    h2_limits_default(&o.h2);
    o.h2.streams_max = (uint32_t)n->params.streams_max;
    o.h2.ping_gap_ms = n->params.grpc_keepalive_min_time_ms;
    s->net = net_open(&o);
}

static bool connections_open(struct node *n)
{
    struct serve *s = n->state.serve = mem_zero(&n->alloc, sizeof(*s));
    s->access = (struct gateway_access){ n->params.cors, n->params.host_whitelist };
    n->request_ids[0].state = loop_random();
    n->request_ids[1].state = loop_random();
    map_open(&s->retry_queues, &n->alloc);
    map_open(&s->answer_shares.bytes, &n->alloc);
    open_limits(n);
    open_net(n);
    set_request_limits(n);
    return listen_open_tls(n);
}

static void connections_close(struct node *n)
{
    struct serve *s = n->state.serve;
    loop_timer_clear(n->loop, &s->cooldown.timer);
    call_free_ended(n);
    call_gateway_clear_cache(n);
    download_close(n);
    if (s->tls)
        tls_context_close(s->tls);
    net_close(s->net);
    VEC_CLOSE(&s->range_streams, &n->alloc);
    VEC_CLOSE(&s->exports, &n->alloc);
    VEC_CLOSE(&s->hashings, &n->alloc);
    VEC_CLOSE(&s->readings, &n->alloc);
    VEC_CLOSE(&s->evaluations, &n->alloc);
    VEC_CLOSE(&s->physical, &n->alloc);
    map_close(&s->retry_queues);
    map_close(&s->answer_shares.bytes);
    VEC_CLOSE(&s->waiting, &n->alloc);
    VEC_CLOSE(&s->calls, &n->alloc);
    VEC_CLOSE(&s->calls_gone, &n->alloc);
    VEC_CLOSE(&s->standing, &n->alloc);
    VEC_CLOSE(&s->listeners, &n->alloc);
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.serve = NULL;
}

static void connections_end(struct node *n)
{
    listen_close(n);
    conn_close_all(n);
    call_stop_encoder_threads(n);
}

static bool connections_run(struct node *n)
{
    bool more = net_flush(n->state.serve->net);
    n->state.room = n->state.room || conn_any_bytes_sent_this_loop_iteration(n);
    if (admit_reset_stream_iteration_budget(n))
        more = n->state.room = true;
    call_free_ended(n);
    call_gateway_clear_cache(n);
    call_reset_loop_iteration_time_budget(n);
    return more;
}

static bool connections_recall(struct node *n)
{
    return net_threads_have_finished_encoding(n->state.serve->net);
}

static void connections_tick(struct node *n)
{
    conn_tick(n);
    listen_tick(n);
    /* Let calls that wait for send buffer space try again, since memory may have been freed. */
    n->state.room = true;
}

static void connections_measure(struct node *n, struct gauges *g)
{
    net_collect_metrics(n->state.serve->net, &n->metrics, g);
    g->connections = (double)n->state.serve->conn_count;
    listen_measure_certificates(n, g);
    g->queue_bytes_max = (double)n->state.serve->queue_bytes_max;
    g->pool_kept_bytes = (double)n->mem.pool.kept_bytes;
}

const struct subsystem connections_subsystem = { .name = "connections",
                                                 .open = connections_open,
                                                 .begin = listen_open,
                                                 .end = connections_end,
                                                 .close = connections_close,
                                                 .settings = connections_on_settings_changed,
                                                 .runs_while_loading = true,
                                                 .iteration = connections_run,
                                                 .recall = connections_recall,
                                                 .tick = connections_tick,
                                                 .stop = conn_stop_all,
                                                 .measure = connections_measure };
