/* Assigns client connections to threads, and implements the operations that affect all
 * connections. */
#include <time.h>
#include "base/check.h"
#include "base/format.h"
#include "io/process/process.h"
#include "node/net/net_thread.h"

enum { THREADS_FROM_PROCESSORS = 4, THREADS_DEFAULT_MAX = 8 };

/* Returns the number of network threads. They increase the total CPU time, so by default they are
 * used only if there are spare processors. */
static int thread_count(const struct params *p, int processors)
{
    if (p->network_threads >= 0)
        return (int)p->network_threads;
    if (processors < THREADS_FROM_PROCESSORS)
        return 0;
    return processors / 2 < THREADS_DEFAULT_MAX ? processors / 2 : THREADS_DEFAULT_MAX;
}

struct net *net_open(const struct net_options *o)
{
    struct net *net = mem_zero(o->alloc, sizeof(*net));
    int processors = process_cpu_count();
    net->options = *o;
    net->n_threads = thread_count(o->params, processors);
    net->own = (struct net_loop){ .options = &net->options,
                                  .events = o->events,
                                  .loop = o->loop,
                                  .alloc = o->alloc,
                                  .pool = o->pool,
                                  .handshakers_wanted = processors - 1 };
    transports_open(&net->own, &o->alloc->used);
    net->threads = mem_zero(o->alloc, (size_t)net->n_threads * sizeof(*net->threads));
    for (int i = 0; i < net->n_threads; i++)
        net_thread_start(&net->threads[i], net, (processors - 1) / net->n_threads);
    return net;
}

void net_close(struct net *net)
{
    CHECK(net->ended && net->preparsed_bytes == 0);
    for (int i = 0; i < net->n_threads; i++)
        net_thread_free(&net->threads[i]);
    mem_free(net->options.alloc, net->threads, (size_t)net->n_threads * sizeof(*net->threads));
    mem_free(net->options.alloc, net, sizeof(*net));
}

void net_set_request_limits(struct net *net, size_t body_bytes_max, size_t message_bytes_max)
{
    net->options.body_bytes_max = body_bytes_max;
    net->options.message_bytes_max = message_bytes_max;
}

const char *net_state_body_limit(const struct net_options *o, struct arena *arena)
{
    size_t message_bytes_max = o->message_bytes_max;
    return arena_format(arena,
                        "a request may have at most %zu bytes (request-bytes-max plus overhead), "
                        "and an imported file %zu MiB",
                        message_bytes_max, o->large.body_bytes_max >> 20);
}

const char *net_explain_body_limit(const struct net *net, struct arena *arena)
{
    return net_state_body_limit(&net->options, arena);
}

void net_adopt_socket(struct net *net, struct net_conn *c, const struct net_socket *socket)
{
    CHECK(!net->ended);
    net->adopted++;
    if (!net->n_threads) {
        transport_open(&net->own, c, socket);
        return;
    }
    struct net_thread *least = net->threads;
    for (int i = 1; i < net->n_threads; i++)
        if (net->threads[i].conn_count < least->conn_count)
            least = &net->threads[i];
    net_thread_adopt_socket(least, c, socket);
}

bool net_has_unread_input(const struct net *net)
{
    return net->own.behind;
}

bool net_flush(struct net *net)
{
    net->own.behind = false;
    if (net->ended)
        return false;
    if (!net->n_threads)
        return transports_flush(&net->own);
    bool more = false;
    net->threads_used = 0;
    for (int i = 0; i < net->n_threads; i++) {
        net_thread_flush_commands(&net->threads[i]);
        net->threads_used += atomic_load(&net->threads[i].io_thread->unobeyed);
        net->threads_used += atomic_load(&net->threads[i].io_thread->used);
    }
    /* Request another flush if commands are still queued. Flushing one network thread can close a
     * stream, which can queue a response for a thread that was flushed earlier in the loop
     * above. */
    for (int i = 0; i < net->n_threads; i++)
        more = more || net->threads[i].batches.open;
    atomic_store_explicit(&net->all_used, net_memory_used_bytes(net), memory_order_relaxed);
    net->sent = net->room;
    net->room = false;
    return more;
}

bool net_did_last_flush_send_data(const struct net *net)
{
    return net->sent || net->own.sent_in_turn;
}

static void command_all_threads(struct net *net, enum order_kind kind)
{
    for (int i = 0; i < net->n_threads && !net->ended; i++)
        batch_add_record(net_batches_get_or_create_current(&net->threads[i].batches), kind);
}

void net_tick(struct net *net)
{
    transports_check_timeouts(&net->own);
    command_all_threads(net, ORDER_TICK);
}

void net_stop_accepting_requests(struct net *net)
{
    transports_stop_accepting_requests(&net->own);
    command_all_threads(net, ORDER_STOP);
}

void net_shut_down(struct net *net)
{
    if (net->ended)
        return;
    transports_abort_all(&net->own);
    transports_close(&net->own);
    for (int i = 0; i < net->n_threads; i++)
        net_thread_abort_all_conns(&net->threads[i]);
    for (int i = 0; i < net->n_threads; i++)
        net_thread_join(&net->threads[i]);
    net->ended = true;
}

/* ---- metrics ---- */

static uint64_t sum(const struct net *net, enum net_counter which)
{
    uint64_t all = net_counter_get(&net->own, which);
    for (int i = 0; i < net->n_threads; i++)
        all += net_counter_get(&net->threads[i].io_thread->on, which);
    return all;
}

int64_t net_socket_count(const struct net *net)
{
    return net->adopted - (int64_t)sum(net, NET_CLOSED);
}

size_t net_memory_used_bytes(const struct net *net)
{
    size_t all = net->options.alloc->used + net->threads_used + net->preparsed_bytes;
    for (int i = 0; i < net->n_threads; i++)
        all += batch_bytes(net->threads[i].batches.open);
    return all;
}

void net_collect_metrics(const struct net *net, struct metrics *m, struct gauges *g)
{
    m->received_bytes = sum(net, NET_RECEIVED_BYTES);
    m->sent_bytes = sum(net, NET_SENT_BYTES);
    m->protocol_errors = sum(net, NET_PROTOCOL_ERRORS);
    m->connections_timed_out = sum(net, NET_TIMED_OUT);
    m->answers_aborted = sum(net, NET_EVICTED);
    m->network_rest_requests = net->preparsed_count;
    m->network_encoded = net->deferreds;
    m->network_pauses = 0;
    for (int i = 0; i < net->n_threads; i++)
        m->network_pauses += atomic_load(&net->threads[i].io_thread->pauses);
    g->network_threads = net->n_threads;
    g->memory_bytes = (double)net_memory_used_bytes(net);
}

struct http_header net_date_header(struct net_date_header *kept, int64_t wall_ms)
{
    struct tm utc;
    time_t now = (time_t)(wall_ms / 1000);
    if (now != kept->s) {
        gmtime_r(&now, &utc);
        strftime(kept->text, sizeof(kept->text), "%a, %d %b %Y %H:%M:%S GMT", &utc);
        kept->s = now;
    }
    return (struct http_header){ SPAN("date"), span_text(kept->text) };
}
