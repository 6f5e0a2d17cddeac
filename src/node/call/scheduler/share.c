/* Limits the time that one event loop iteration spends on requests.
 *
 * Hundreds of costly requests can become ready at once, after one read from a socket or when a read
 * index arrives. Once an iteration has spent SHARE_US on requests, further calls are postponed.
 *
 * A request that is still in its socket cannot overtake anything. So once input piles up, requests
 * are only read and postponed, which is cheap, and reading comes before running them. That gains
 * nothing if running them is about as cheap.
 *
 * Each connection keeps its postponed calls in order, and the connections take turns, one call at a
 * time. Callers take turns too, so that a caller with hundreds of connections does not delay the
 * others. A postponed HTTP request is not authenticated yet, and its host is a poor sign of its
 * user: one application has many hosts, and many users share a proxy. So a connection waits in
 * three queues at once: that of its user or host, of its credential, and of its route. The three
 * orders alternate, and a request overtakes a burst if it differs from it in any of them.
 *
 * After a costly request, similar requests also wait for the end of a cooldown (cooldown.c). */
#include "base/check.h"
#include "node/call/call_int.h"

enum {
    /* The time that one iteration may spend on requests. It is much longer than an iteration with
     * only cheap requests, and longer than the resolution of the coarse clock. */
    SHARE_US = 10000,
    /* The time for postponed calls. It is short, because a request needs several iterations. */
    POSTPONED_US = 2000,
    BEHIND_US = 4000,      /* input has piled up if some stays unread for this long */
    READ_AHEAD_US = 30000, /* reading holds the postponed calls back for at most this long */
    CHEAP_CALLS = 64,      /* calls are cheap if this many fit into the time of one iteration */
    ETCD_CALLS_PER_CLOCK_READ = 32,
};

struct postponed {
    struct postponed *next;
    struct call *call;
    void (*resume)(struct call *call, enum err e);
    enum err e;
    /* While this call is the first postponed call of its connection, the connection waits for its
     * turn in these queues. */
    struct place {
        uint16_t queue;
        struct conn *prev, *next;
    } places[SHARE_ORDERS];
    bool cooling; /* the connection is only in the queue `cooling`, by the links of places[0] */
};

void call_reset_loop_iteration_time_budget(struct node *n)
{
    struct share *s = &n->state.serve->share;
    s->ends_us = 0;
    s->ran = 0;
    s->timers_began = s->spent = s->grew = s->accepts_more = false;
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
           !s->share.spent && !s->share.backlogged && !s->cooldown.active &&
           strcmp(m->name, "Txn") != 0 && strcmp(m->name, "DeleteRange") != 0 &&
           ++s->share.etcd_calls % ETCD_CALLS_PER_CLOCK_READ;
}

static inline bool may_begin_turn(struct call *call, int64_t *began_us)
{
    *began_us = 0;
    if (may_run_untimed(call))
        return true;
    *began_us = loop_coarse_clock_us();
    cooldown_classify_call(call);
    if (call->conn->postponed)
        return false;
    struct share *s = &call->node->state.serve->share;
    return !(is_spent_at(s, *began_us) || s->backlogged || cooldown_delays_call(call)) ||
           call->conn->relay;
}

inline bool call_try_begin_turn(struct call *call, int64_t *began_us)
{
    bool may = may_begin_turn(call, began_us);
    call->node->state.serve->share.ran += may;
    return may;
}

inline void call_end_turn(struct call *call, int64_t began_us)
{
    if (began_us)
        cooldown_start_if_costly(call, loop_coarse_clock_us() - began_us);
}

static struct place *place_of(const struct conn *c, int order)
{
    return &c->postponed->places[order];
}

static void append_conn(struct share_queue *q, struct conn *c, int order)
{
    place_of(c, order)->prev = q->last;
    place_of(c, order)->next = NULL;
    *(q->last ? &place_of(q->last, order)->next : &q->first) = c;
    q->last = c;
}

static void remove_conn(struct share_queue *q, const struct conn *c, int order)
{
    const struct place *p = place_of(c, order);
    *(p->prev ? &place_of(p->prev, order)->next : &q->first) = p->next;
    *(p->next ? &place_of(p->next, order)->prev : &q->last) = p->prev;
}

static void append_queue(struct share_round *r, struct share_queue *q)
{
    q->in_round = true;
    q->next = NULL;
    *(r->first ? &r->last->next : &r->first) = q;
    r->last = q;
}

static struct share_queue *pop_queue(struct share_round *r)
{
    struct share_queue *q = r->first;
    r->first = q->next;
    q->in_round = false;
    return q;
}

/* A queue that was idle goes first. It cannot do so again before the others have had their turn,
 * because it stays in the round until it is found empty (as in RFC 8290 4.2). */
static void join_round(struct share_round *r, struct share_queue *q, bool was_idle)
{
    if (!was_idle || !r->first) {
        append_queue(r, q);
        return;
    }
    q->in_round = true;
    q->next = r->first;
    r->first = q;
}

static void join_turns(struct share *s, struct conn *c)
{
    for (int order = 0; order < SHARE_ORDERS; order++) {
        struct share_queue *q = &s->rounds[order].queues[place_of(c, order)->queue];
        append_conn(q, c, order);
        if (!q->in_round)
            join_round(&s->rounds[order], q, !c->postponed->cooling);
    }
    c->postponed->cooling = false;
    s->n_conns++;
}

static void leave_turns(struct share *s, struct conn *c)
{
    if (c->postponed->cooling) {
        remove_conn(&s->cooling, c, 0);
        return;
    }
    for (int order = 0; order < SHARE_ORDERS; order++)
        remove_conn(&s->rounds[order].queues[place_of(c, order)->queue], c, order);
    s->n_conns--;
}

static void drop_empty_queues(struct share_round *r)
{
    struct share_queue *q = r->first;
    r->first = NULL;
    for (struct share_queue *next; q; q = next) {
        next = q->next;
        q->in_round = false;
        if (q->first)
            append_queue(r, q);
    }
}

/* Moves the call's queues to the end of every round. Its turn has done so in only one, and the
 * others would put the same caller first again after each cooldown. */
static void let_others_go_first(struct share *s, const struct postponed *p)
{
    for (int order = 0; order < SHARE_ORDERS; order++) {
        struct share_round *r = &s->rounds[order];
        struct share_queue *q = &r->queues[p->places[order].queue], **at = &r->first;
        CHECK(q->in_round);
        if (q == r->last)
            continue;
        while (*at != q)
            at = &(*at)->next;
        *at = q->next;
        append_queue(r, q);
    }
}

/* The connections were set aside in the order of their turns, and return in that order. */
static void requeue_after_cooldown(struct share *s)
{
    for (int order = 0; order < SHARE_ORDERS; order++)
        drop_empty_queues(&s->rounds[order]);
    while (s->cooling.first) {
        struct conn *c = s->cooling.first;
        leave_turns(s, c);
        join_turns(s, c);
    }
}

static struct conn *next_conn(struct share *s)
{
    CHECK(s->n_conns > 0);
    struct share_round *r = &s->rounds[s->turns % SHARE_ORDERS];
    struct share_queue *q = pop_queue(r);
    while (!q->first)
        q = pop_queue(r);
    append_queue(r, q);
    return q->first;
}

static void postpone(struct call *call, void (*resume)(struct call *call, enum err e), enum err e,
                     struct request_hashes h)
{
    struct node *n = call->node;
    struct conn *c = call->conn;
    struct share *s = &n->state.serve->share;
    struct postponed *p = mem_alloc(&n->alloc, sizeof(*p));
    *p = (struct postponed){ .call = call, .resume = resume, .e = e };
    p->places[SHARE_BY_CALLER].queue = (uint16_t)(call_hash_user_or_host(call) % SHARE_QUEUES);
    p->places[SHARE_BY_CREDENTIAL].queue = (uint16_t)(h.credential % SHARE_QUEUES);
    p->places[SHARE_BY_ROUTE].queue = (uint16_t)(h.route % SHARE_QUEUES);
    s->grew = true;
    call_hold(call);
    *(c->postponed ? &c->last_postponed->next : &c->postponed) = p;
    c->last_postponed = p;
    if (c->postponed == p)
        join_turns(s, c);
    node_schedule_immediate_loop_iteration(n);
}

/* The call is authenticated, so its user stands for its credential, and its class for its route. */
void call_enqueue_for_fair_scheduling(struct call *call,
                                      void (*resume)(struct call *call, enum err e), enum err e)
{
    cooldown_classify_call(call);
    postpone(call, resume, e,
             (struct request_hashes){ call_hash_user_or_host(call), call->cost_class });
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
        append_conn(&s->cooling, c, 0);
        return;
    }
    struct postponed p = pop_postponed(c);
    s->turns++;
    s->ran++;
    if (c->postponed)
        join_turns(s, c);
    if (!call_release_hold(p.call))
        return;
    int64_t began_us = loop_coarse_clock_us();
    p.resume(p.call, p.e);
    if (cooldown_start_if_costly(p.call, loop_coarse_clock_us() - began_us))
        let_others_go_first(s, &p);
    conn_close_if_half_closed_and_waiting(c);
}

/* Returns for how long the iterations have left input unread, or -1 if this one has read all, or
 * has run cheap calls. */
static int64_t time_behind_us(struct serve *serve)
{
    struct share *s = &serve->share;
    if (s->ran >= CHEAP_CALLS || (!s->accepts_more && !net_has_unread_input(serve->net))) {
        s->behind_since_us = 0;
        return -1;
    }
    int64_t now_us = loop_clock_us();
    if (!s->behind_since_us)
        s->behind_since_us = now_us;
    return now_us - s->behind_since_us;
}

bool call_resume_postponed_calls_step(struct node *n)
{
    struct share *s = &n->state.serve->share;
    int64_t behind_us = time_behind_us(n->state.serve);
    bool requests_arrive = behind_us >= 0 && (s->grew || s->accepts_more);
    s->backlogged = s->n_conns && requests_arrive && behind_us < READ_AHEAD_US;
    if (s->backlogged)
        return true;
    if (cooldown_end_if_expired(n))
        requeue_after_cooldown(s);
    s->backlogged = behind_us >= BEHIND_US;
    if (!s->n_conns)
        return false;
    /* Start a new time budget for the postponed calls, so that new requests cannot starve them. */
    begin_share(s);
    loop_spend(n->loop, requests_arrive ? SHARE_US : POSTPONED_US);
    /* Cheap calls go on, or steady clients would refill the queues before they ever get empty. */
    s->ran = 0;
    do
        take_turn(s, next_conn(s));
    while (s->n_conns && (s->ran >= CHEAP_CALLS || loop_left(n->loop)) &&
           !call_event_loop_budget_is_spent(n));
    s->backlogged = (s->backlogged || s->n_conns) && s->ran < CHEAP_CALLS;
    s->behind_since_us = 0;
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
    struct request_hashes hashes = cooldown_classify_http_request(call, r);
    if (call_try_begin_turn(call, &began_us)) {
        call_route_http_request(call, r);
        call_end_turn(call, began_us);
        return;
    }
    call->http = *r;
    call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &unrouted);
    postpone(call, route_http, ERR_OK, hashes);
}
