/* Limits the total memory of the send queues of push streams.
 *
 * Once the member's memory use reaches --queue-bytes-max, a stream gets an update only when its
 * queue is empty. That is not enough, because one update can be large. So there is a second limit,
 * on the total size of all queues. Above it, updates wait, and streams whose clients are not
 * reading are aborted. */
#include "node/call/admit.h"
#include "node/call/call_int.h"

/* A stream message is delayed once all send queues together reach a percentage of
 * --queue-bytes-max. The percentage depends on the message:
 * - A new client's initial state waits first, so that new clients cannot delay established ones.
 * - The large, full updates of flagd and xDS wait next, so that they cannot delay watches.
 * - Individual changes wait last. */
enum { INITIAL_STATE_PERCENT = 100, FULL_STATE_PERCENT = 150, CHANGES_PERCENT = 200 };
/* While memory is short, a client must empty its send queue within this time or its stream is
 * aborted, even if the client is still reading. */
enum { STREAM_DRAIN_S = 60 };
/* Limits on the bytes of changes that one event loop iteration may queue. Sending a large change to
 * hundreds of streams at once would otherwise block the core thread long enough to cause an
 * election. Subscriptions have the higher limit because they are cheaper: a revision is copied only
 * once for each of them. */
enum { WATCH_ITERATION_BYTES = 16 << 20, SUBSCRIPTION_ITERATION_BYTES = 128 << 20 };

/* A queue's buffer grows by doubling. If its unused part counted as other memory, each measurement
 * would make room for more queues. */
enum { MEMORY_PER_QUEUED_BYTE = 2 };

/* The accounting of one push stream's send queue. It is not in the call's arena, which many streams
 * never need. */
struct push_queue {
    size_t peak_bytes; /* the most bytes in the queue since it was empty */
    /* Seconds that the queue has had unsent data while the member was short of memory. */
    unsigned undrained_s;
};

/* True if the send queues use at most `percent` of --queue-bytes-max.
 *
 * The queues' size is estimated as all network memory minus non_queue_bytes, the part that serves
 * other purposes. If that part counted too, the streams could stay paused forever, even with empty
 * queues. non_queue_bytes is updated only once per tick, so until the next tick any growth counts
 * as queue memory. */
static bool queues_are_below(const struct serve *s, size_t percent)
{
    return net_memory_used_bytes(s->net) <= s->non_queue_bytes + s->queue_bytes_max * percent / 100;
}

static size_t percent_for(struct call *call)
{
    if (!call_flagd(call) && !(call->method && call->method->kind == GRPC_DISCOVERY))
        return CHANGES_PERCENT;
    return call->begun ? FULL_STATE_PERCENT : INITIAL_STATE_PERCENT;
}

size_t admit_get_stream_queue_limit_bytes(const struct node *n)
{
    const struct serve *s = n->state.serve;
    return net_memory_used_bytes(s->net) < s->queue_bytes_max ? (size_t)n->params.watch_queue_bytes
                                                              : 1;
}

inline bool admit_stream_has_space(struct call *call)
{
    size_t queued = call_queued_bytes(call), limit = admit_get_stream_queue_limit_bytes(call->node);
    if (!call->push) {
        call->push = mem_zero(&call->node->mem.pool.alloc, sizeof(*call->push));
        call->conn->pushes = true;
    }
    if (!queued)
        *call->push = (struct push_queue){ 0 };
    return queued < limit &&
           (limit > 1 || queues_are_below(call->node->state.serve, percent_for(call)));
}

void admit_free_stream(struct call *call)
{
    mem_free(&call->node->mem.pool.alloc, call->push, sizeof(*call->push));
}

inline void admit_charge_stream_bytes(struct call *call, size_t bytes)
{
    struct serve *s = call->node->state.serve;
    *(call_watch(call) ? &s->watch_change_bytes : &s->subscription_change_bytes) += bytes;
}

inline bool admit_stream_is_within_iteration_budget(const struct call *call)
{
    const struct serve *s = call->node->state.serve;
    return call_watch(call) ? s->watch_change_bytes < WATCH_ITERATION_BYTES
                            : s->subscription_change_bytes < SUBSCRIPTION_ITERATION_BYTES;
}

bool admit_reset_stream_iteration_budget(struct node *n)
{
    struct serve *s = n->state.serve;
    bool paused = s->watch_change_bytes >= WATCH_ITERATION_BYTES ||
                  s->subscription_change_bytes >= SUBSCRIPTION_ITERATION_BYTES;
    s->watch_change_bytes = s->subscription_change_bytes = 0;
    return paused;
}

bool admit_stream_has_drained(struct call *call)
{
    return call_queued_bytes(call) <= (size_t)call->node->params.watch_queue_bytes / 2 &&
           admit_stream_has_space(call) && admit_stream_is_within_iteration_budget(call);
}

bool admit_has_space_for_new_stream(const struct node *n)
{
    return queues_are_below(n->state.serve, INITIAL_STATE_PERCENT);
}

/* Returns the number of bytes that are queued for this call alone. The count from
 * net_stream_unsent_bytes can include the connection's output buffer. That buffer is subtracted
 * here, because all streams of an HTTP/2 connection share it. */
static size_t own_queued_bytes(const struct call *call)
{
    size_t queued = call_queued_bytes(call);
    if (queued < OUTPUT_BYTES || !call->stream)
        return queued;
    size_t shared = net_conn_unsent_bytes(&call->conn->net);
    return queued - (shared >= OUTPUT_BYTES ? shared : 0);
}

inline void admit_record_stream_send_queue_size(struct call *call)
{
    size_t queued = own_queued_bytes(call);
    if (queued > call->push->peak_bytes)
        call->push->peak_bytes = queued;
}

/* Returns the memory that a push stream's send queue holds. A queue releases no memory until it is
 * completely empty, so the result is the peak size that the queue has reached, not its current
 * size. The queue may still hold that memory after its call has ended. */
static size_t held_by_call(const struct call *call)
{
    return call->push && call->conn && own_queued_bytes(call) ? call->push->peak_bytes : 0;
}

/* Returns the unsent bytes that push streams have moved from their own queues to their connection's
 * output buffer. */
static size_t held_by_conn(const struct conn *c)
{
    return c->pushes && !(c->call && c->call->push) ? net_conn_unsent_bytes(&c->net) : 0;
}

static size_t held_by_all(const struct serve *s)
{
    size_t held = 0;
    for (const struct conn *c = s->conns; c; c = c->next)
        held += held_by_conn(c);
    for (size_t i = 0; i < s->calls.n; i++)
        held += held_by_call(s->calls.items[i]);
    return held * MEMORY_PER_QUEUED_BYTE;
}

static void abort_unread_streams(struct serve *s)
{
    for (struct conn *c = s->conns; c; c = c->next)
        if (held_by_conn(c))
            net_conn_evict_if_slow_reader(&c->net, NET_EVICT_STALLED);
    for (size_t i = 0; i < s->calls.n; i++) {
        struct call *call = s->calls.items[i];
        if (!held_by_call(call))
            continue;
        enum net_eviction evict =
            ++call->push->undrained_s > STREAM_DRAIN_S ? NET_EVICT_UNSENT : NET_EVICT_STALLED;
        if (call->stream)
            net_stream_evict_if_slow_reader(call->stream, evict);
        else
            net_conn_evict_if_slow_reader(&call->conn->net, evict);
    }
}

void admit_abort_slow_streams(struct node *n)
{
    struct serve *s = n->state.serve;
    size_t used = net_memory_used_bytes(s->net);
    if (used < s->queue_bytes_max) {
        s->non_queue_bytes = 0;
        return;
    }
    size_t held = held_by_all(s);
    s->non_queue_bytes = used > held ? used - held : 0;
    if (held >= s->queue_bytes_max)
        abort_unread_streams(s);
}
