/* Limits the time that one event loop iteration spends on requests.
 *
 * Hundreds of costly requests can become ready at once, after one read from a socket or when a read
 * index arrives. Once an iteration has spent SHARE_US on requests, further calls are postponed.
 *
 * Each connection keeps its postponed calls in order, and the connections take turns, one call at a
 * time. Callers take turns too, so that a caller with hundreds of connections does not delay the
 * others. A caller is a user, or a host if the call is not authenticated yet.
 *
 * After a costly request, similar requests also wait for the end of a cooldown (cooldown.c). */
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
    /* The queue of the user or host that made this call. While this call is the first postponed
     * call of its connection, the connection waits for its turn in this queue. */
    struct share_queue *queue;
    bool cooling; /* the connection is in the queue `cooling` instead */
};

void call_reset_loop_iteration_time_budget(struct node *n)
{
    n->state.serve->share.ends_us = 0;
    n->state.serve->share.timers_began = false;
    n->state.serve->share.spent = false;
}

static void begin_share(struct share *s)
{
    s->ends_us = loop_coarse_clock_us() + SHARE_US;
    s->spent = false;
}

static bool is_spent_at(struct share *s, int64_t now_us)
{
    if (!s->ends_us)
        s->ends_us = now_us + SHARE_US;
    s->spent = now_us > s->ends_us;
    return s->spent;
}

bool call_event_loop_budget_is_spent(struct node *n)
{
    return is_spent_at(&n->state.serve->share, loop_coarse_clock_us());
}

/* While nothing waits, only every 32nd etcd call reads the clock, which saves time on the hot path.
 * Transactions and deletions can be costly, so they are always timed. So are reads of more than one
 * key, by call_read_now. */
static bool may_run_untimed(const struct call *call)
{
    struct serve *s = call->node->state.serve;
    const struct grpc_method *m = call->method;
    return m && m->api == GRPC_ETCD && !call_gateway(call) && !call->conn->postponed &&
           !s->share.spent && !s->cooldown.active && strcmp(m->name, "Txn") != 0 &&
           strcmp(m->name, "DeleteRange") != 0 && ++s->share.etcd_calls % ETCD_CALLS_PER_CLOCK_READ;
}

inline bool call_try_begin_turn(struct call *call, int64_t *began_us)
{
    *began_us = 0;
    if (may_run_untimed(call))
        return true;
    *began_us = loop_coarse_clock_us();
    cooldown_classify_call(call);
    if (call->conn->postponed)
        return false;
    return !(is_spent_at(&call->node->state.serve->share, *began_us) ||
             cooldown_delays_call(call)) ||
           call->conn->relay;
}

inline bool call_end_turn(struct call *call, int64_t began_us)
{
    return began_us && cooldown_start_if_costly(call, loop_coarse_clock_us() - began_us);
}

static struct share_queue *queue_of(struct share *s, const struct conn *c)
{
    return c->postponed->cooling ? &s->cooling : c->postponed->queue;
}

static void join_turns(struct share *s, struct conn *c)
{
    struct share_queue *q = queue_of(s, c);
    c->next_turn = NULL;
    *(q->first ? &q->last->next_turn : &q->first) = c;
    q->last = c;
    s->n_conns += !c->postponed->cooling;
}

static void leave_turns(struct share *s, struct conn *c)
{
    struct share_queue *q = queue_of(s, c);
    struct conn *before = NULL;
    for (struct conn *at = q->first; at != c; at = at->next_turn)
        before = at;
    *(before ? &before->next_turn : &q->first) = c->next_turn;
    if (q->last == c)
        q->last = before;
    s->n_conns -= !c->postponed->cooling;
}

static void requeue_after_cooldown(struct share *s)
{
    s->current_queue = s->costly_queue;
    while (s->cooling.first) {
        struct conn *c = s->cooling.first;
        leave_turns(s, c);
        c->postponed->cooling = false;
        join_turns(s, c);
    }
}

static struct conn *next_conn(struct share *s)
{
    CHECK(s->n_conns > 0);
    do
        s->current_queue = (s->current_queue + 1) % SHARE_QUEUES;
    while (!s->queues[s->current_queue].first);
    return s->queues[s->current_queue].first;
}

void call_enqueue_for_fair_scheduling(struct call *call,
                                      void (*resume)(struct call *call, enum err e), enum err e)
{
    struct node *n = call->node;
    struct conn *c = call->conn;
    struct share *s = &n->state.serve->share;
    struct postponed *p = mem_alloc(&n->alloc, sizeof(*p));
    *p = (struct postponed){ .call = call, .resume = resume, .e = e };
    p->queue = &s->queues[call_hash_user_or_host(call) % SHARE_QUEUES];
    cooldown_classify_call(call);
    call_hold(call);
    *(c->postponed ? &c->last_postponed->next : &c->postponed) = p;
    c->last_postponed = p;
    if (c->postponed == p)
        join_turns(s, c);
    node_schedule_immediate_loop_iteration(n);
}

bool call_postpone_timer_if_loop_is_busy(struct node *n, struct loop_timer *expired_timer)
{
    struct share *s = &n->state.serve->share;
    /* Give this iteration's timers their own time budget. New requests are handled first, and could
     * otherwise leave no time for the timers. */
    if (!s->timers_began) {
        s->timers_began = true;
        begin_share(s);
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

/* Resumes the connection's first postponed call, or sets the connection aside until the cooldown is
 * over. */
static void take_turn(struct share *s, struct conn *c)
{
    leave_turns(s, c);
    if (cooldown_delays_call(c->postponed->call)) {
        c->postponed->cooling = true;
        join_turns(s, c);
        return;
    }
    struct postponed p = pop_postponed(c);
    if (c->postponed)
        join_turns(s, c);
    if (!call_release_hold(p.call))
        return;
    int64_t began_us = loop_coarse_clock_us();
    p.resume(p.call, p.e);
    if (call_end_turn(p.call, began_us))
        s->costly_queue = s->current_queue;
    conn_close_if_half_closed_and_waiting(c);
}

bool call_resume_postponed_calls_step(struct node *n)
{
    struct share *s = &n->state.serve->share;
    if (cooldown_end_if_expired(n))
        requeue_after_cooldown(s);
    if (!s->n_conns)
        return false;
    /* Start a new time budget for the postponed calls, so that new requests cannot starve them. */
    begin_share(s);
    do
        take_turn(s, next_conn(s));
    while (s->n_conns && !call_event_loop_budget_is_spent(n));
    return true; /* The calls may have queued proposals or reads for the next iteration. */
}

void conn_drop_postponed_calls(struct conn *c)
{
    if (c->postponed)
        leave_turns(&c->node->state.serve->share, c);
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
    int64_t began_us;
    cooldown_classify_http_request(call, r);
    if (call_try_begin_turn(call, &began_us)) {
        call_route_http_request(call, r);
        call_end_turn(call, began_us);
        return;
    }
    call->http = *r;
    call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &unrouted);
    call_enqueue_for_fair_scheduling(call, route_http, ERR_OK);
}
