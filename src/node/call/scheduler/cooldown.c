/* Lets cheap requests finish between costly ones.
 *
 * A request can block the core thread for hundreds of milliseconds and still be within its budget.
 * Other requests, and Raft's heartbeats, need several event loop iterations each. If every
 * iteration ran a costly request, they would take seconds and the leader would lose its quorum.
 *
 * So a costly request is followed by a short cooldown, during which share.c postpones requests
 * of every class that was recently costly. A class is one client's requests to one route. */
#include "base/hash.h"
#include "node/call/call_int.h"

enum {
    COSTLY_US = 40000,       /* a request is costly if it runs this long without a pause */
    COSTLY_CLASS_MS = 10000, /* how long its class then counts as costly */
    COOLDOWN_DIVISOR = 8,    /* a cooldown lasts this fraction of the request's run time */
    COOLDOWN_MS_MAX = 100,
};

/* Returns the first two segments of a path, such as "/v1/config". */
static struct span route_prefix(struct span path)
{
    size_t len = 0;
    for (int slashes = 0; len < path.len; len++)
        if (path.data[len] == '/' && ++slashes == 3)
            break;
    return span_of(path.data, len);
}

static bool carries_credential(struct span name)
{
    return span_is(name, "authorization") || span_is(name, "x-consul-token") ||
           span_is(name, "x-vault-token");
}

static uint16_t class_of_hash(uint64_t hash)
{
    return (uint16_t)(1 + hash % (COOLDOWN_CLASSES - 1));
}

/* An HTTP request is classified before it is authenticated, so its unverified credential stands in
 * for its user. A client that keeps changing these headers escapes the cooldown; only a rate limit
 * restrains it. */
struct request_hashes cooldown_classify_http_request(struct call *call,
                                                     const struct http_request *r)
{
    struct request_hashes h = { .route =
                                    hash_bytes(route_prefix(r->path), hash_bytes(r->method, 0)) };
    for (size_t i = 0; i < r->header_count; i++)
        if (carries_credential(r->headers[i].name))
            h.credential = hash_bytes(r->headers[i].value, h.credential);
    call->cost_class = class_of_hash(call_hash_user_or_host(call) + h.credential + h.route);
    return h;
}

inline void cooldown_classify_call(struct call *call)
{
    if (call->cost_class)
        return;
    uint64_t method = call->method ? (uint64_t)call->method->number : 0;
    call->cost_class = class_of_hash(call_hash_user_or_host(call) + method);
}

bool cooldown_delays_call(const struct call *call)
{
    const struct cooldown *c = &call->node->state.serve->cooldown;
    return c->active && c->costly_until_ms[call->cost_class] > loop_now_ms(call->node->loop);
}

static void on_timer(void *context)
{
    struct node *n = context;
    n->state.serve->cooldown.expired = true;
    node_schedule_immediate_loop_iteration(n);
}

bool cooldown_end_if_expired(struct node *n)
{
    struct cooldown *c = &n->state.serve->cooldown;
    if (!c->expired)
        return false;
    c->active = c->expired = false;
    return true;
}

bool cooldown_start_if_costly(const struct call *call, int64_t ran_us)
{
    if (ran_us < COSTLY_US)
        return false;
    struct node *n = call->node;
    struct cooldown *c = &n->state.serve->cooldown;
    /* The loop's own time is from before the request ran. */
    int64_t now_ms = loop_clock_us() / 1000, ms = ran_us / 1000 / COOLDOWN_DIVISOR;
    c->costly_until_ms[call->cost_class] = now_ms + COSTLY_CLASS_MS;
    /* Never extend a cooldown, or requests of ever new classes could starve the waiting ones. */
    if (c->active)
        return false;
    c->active = true;
    c->timer.callback = on_timer;
    c->timer.context = n;
    loop_timer_set(n->loop, &c->timer, now_ms + (ms < COOLDOWN_MS_MAX ? ms : COOLDOWN_MS_MAX));
    return true;
}
