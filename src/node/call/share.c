/* Limits the time that one event loop iteration spends on requests.
 *
 * One read from a socket, or one read index, can release hundreds of costly requests. Once an
 * iteration has spent its share on them, further calls are postponed. Each connection keeps its
 * postponed calls in order, and the connections take turns, one call at a time. */
#include "base/check.h"
#include "node/call/call_int.h"

enum {
    /* The time that one iteration may spend on requests. It is much longer than an iteration with
     * only cheap requests, and longer than the resolution of the coarse clock. */
    SHARE_US = 10000,
    ETCD_CALLS_PER_CLOCK_READ = 32,
};

struct postponed {
    struct postponed *next;
    struct call *call;
    void (*resume)(struct call *call, enum err e);
    enum err e;
};

void call_reset_loop_iteration_time_budget(struct node *n)
{
    n->state.serve->share.ends_us = 0;
    n->state.serve->share.timers_began = false;
    n->state.serve->share.spent = false;
}

static void begin_share(struct node *n)
{
    n->state.serve->share.ends_us = loop_coarse_clock_us() + SHARE_US;
    n->state.serve->share.spent = false;
}

bool call_event_loop_budget_is_spent(struct node *n)
{
    struct share *s = &n->state.serve->share;
    if (!s->ends_us)
        begin_share(n);
    else if (!s->spent)
        s->spent = loop_coarse_clock_us() > s->ends_us;
    return s->spent;
}

/* Only every 32nd etcd request reads the clock, and the others reuse the last result. These
 * requests are the hot path, and large etcd reads already run in short steps (long_range.c). */
inline bool call_must_yield_to_event_loop(struct call *call)
{
    struct node *n = call->node;
    struct share *s = &n->state.serve->share;
    if (call->conn->postponed)
        return true;
    if (call->method && call->method->api == GRPC_ETCD &&
        ++s->etcd_calls % ETCD_CALLS_PER_CLOCK_READ)
        return s->spent && !call->conn->relay;
    return call_event_loop_budget_is_spent(n) && !call->conn->relay;
}

static void join_turns(struct share *s, struct conn *c)
{
    c->next_turn = NULL;
    *(s->first ? &s->last->next_turn : &s->first) = c;
    s->last = c;
}

void call_postpone_behind_other_calls_on_conn(struct call *call,
                                              void (*resume)(struct call *call, enum err e),
                                              enum err e)
{
    struct node *n = call->node;
    struct conn *c = call->conn;
    struct postponed *p = mem_alloc(&n->alloc, sizeof(*p));
    *p = (struct postponed){ .call = call, .resume = resume, .e = e };
    call_hold(call);
    if (!c->postponed)
        join_turns(&n->state.serve->share, c);
    *(c->postponed ? &c->last_postponed->next : &c->postponed) = p;
    c->last_postponed = p;
    node_request_loop_iteration(n);
}

bool call_postpone_timer_if_loop_is_busy(struct node *n, struct loop_timer *expired_timer)
{
    struct share *s = &n->state.serve->share;
    /* Give this iteration's timers their own time budget. New requests are handled first, and could
     * otherwise leave no time for the timers. */
    if (!s->timers_began) {
        s->timers_began = true;
        begin_share(n);
        return false;
    }
    if (!call_event_loop_budget_is_spent(n))
        return false;
    loop_timer_set(n->loop, expired_timer, loop_now_ms(n->loop) + 1);
    return true;
}

static struct postponed pop_postponed(struct conn *c)
{
    struct postponed p = *c->postponed;
    mem_free(&c->node->alloc, c->postponed, sizeof(p));
    c->postponed = p.next;
    return p;
}

bool call_resume_postponed_calls_step(struct node *n)
{
    struct share *s = &n->state.serve->share;
    if (!s->first)
        return false;
    /* Start a new time budget for the postponed calls, so that new requests cannot starve them. */
    begin_share(n);
    do {
        struct conn *c = s->first;
        struct postponed p = pop_postponed(c);
        s->first = c->next_turn;
        if (c->postponed)
            join_turns(s, c);
        if (!call_release_hold(p.call))
            continue;
        p.resume(p.call, p.e);
        conn_close_if_half_closed_and_waiting(c);
    } while (s->first && !call_event_loop_budget_is_spent(n));
    return true; /* The calls may have queued proposals or reads for the next iteration. */
}

void conn_drop_postponed_calls(struct conn *c)
{
    struct share *s = &c->node->state.serve->share;
    struct conn *before = NULL;
    if (!c->postponed)
        return;
    for (struct conn *at = s->first; at != c; at = at->next_turn)
        before = at;
    *(before ? &before->next_turn : &s->first) = c->next_turn;
    if (s->last == c)
        s->last = before;
    while (c->postponed) {
        bool open = call_release_hold(pop_postponed(c).call);
        CHECK(!open);
    }
}

static void route_http(struct call *call, enum err e)
{
    CHECK(e == ERR_OK);
    call_pop_work_item(call, call->work);
    call_route_http_request(call, &call->http);
}

void call_route_or_postpone(struct call *call, const struct http_request *r)
{
    /* Mark a postponed call as stateless, so that loading a checkpoint does not abort it. The call
     * may be a liveness probe, which needs no store. A call that does need the store is refused
     * when it is routed, if the checkpoint is still loading. */
    static const struct work_ops unrouted = { .stateless = true };
    if (!call_must_yield_to_event_loop(call)) {
        call_route_http_request(call, r);
        return;
    }
    call->http = *r;
    call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &unrouted);
    call_postpone_behind_other_calls_on_conn(call, route_http, ERR_OK);
}
