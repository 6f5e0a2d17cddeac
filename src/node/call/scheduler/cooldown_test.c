/* Tests that a cooldown delays only recently costly classes, and cannot delay them forever. */
#include "base/test.h"
#include "node/call/call_int.h"
#include <stdlib.h>
#include <unistd.h>

enum { CHEAP_US = 1000, COSTLY_US = 40000, VERY_COSTLY_US = 5000000 };

static struct node *open_node(void)
{
    struct node *n = calloc(1, sizeof(*n));
    alloc_heap(&n->alloc);
    n->loop = loop_open(&n->alloc);
    n->state.serve = calloc(1, sizeof(*n->state.serve));
    return n;
}

static void close_node(struct node *n)
{
    loop_timer_clear(n->loop, &n->state.serve->cooldown.timer);
    loop_close(n->loop);
    free(n->state.serve);
    free(n);
}

static void fire_timer(struct node *n)
{
    struct loop_timer *timer = &n->state.serve->cooldown.timer;
    loop_timer_clear(n->loop, timer);
    timer->callback(timer->context);
}

TEST(cooldown_delays_only_costly_classes)
{
    struct node *n = open_node();
    const struct call costly = { .node = n, .cost_class = 1 };
    const struct call cheap = { .node = n, .cost_class = 2 };
    EXPECT(!cooldown_start_if_costly(&cheap, CHEAP_US));
    EXPECT(cooldown_start_if_costly(&costly, COSTLY_US));
    EXPECT(cooldown_delays_call(&costly) && !cooldown_delays_call(&cheap));
    close_node(n);
}

TEST(cooldown_is_neither_extended_nor_restarted_before_postponed_calls_run)
{
    struct node *n = open_node();
    const struct loop_timer *timer = &n->state.serve->cooldown.timer;
    const struct call first = { .node = n, .cost_class = 1 };
    const struct call second = { .node = n, .cost_class = 2 };
    EXPECT(cooldown_start_if_costly(&first, COSTLY_US));
    int64_t ends_ms = timer->at_ms;
    EXPECT(!cooldown_start_if_costly(&second, VERY_COSTLY_US) && timer->at_ms == ends_ms);
    EXPECT(cooldown_delays_call(&second) && !cooldown_end_if_expired(n));

    fire_timer(n);
    EXPECT(!cooldown_start_if_costly(&second, VERY_COSTLY_US));
    EXPECT(cooldown_end_if_expired(n));
    EXPECT(!cooldown_delays_call(&first) && !cooldown_delays_call(&second));
    close_node(n);
}

enum { USERS = 2, CALLS_PER_USER = 3, CALLS = USERS * CALLS_PER_USER };

static uint16_t resumed_classes[CALLS];
static size_t n_resumed;

static void run_for_long(struct call *call, enum err e)
{
    enum { CLOCK_RESOLUTION_US = 10000 };
    (void)e;
    resumed_classes[n_resumed++] = call->cost_class;
    usleep(COSTLY_US + CLOCK_RESOLUTION_US);
}

TEST(cooldown_lets_users_with_costly_calls_take_turns)
{
    struct node *n = open_node();
    struct serve *s = n->state.serve;
    struct span users[USERS] = { SPAN("ann"), SPAN("bob") };
    struct conn *conns = calloc(CALLS, sizeof(*conns));
    struct call *calls = calloc(CALLS, sizeof(*calls));
    s->net = net_open(&(struct net_options){
        .loop = n->loop, .alloc = &n->alloc, .pool = &n->alloc, .params = &n->params });
    for (size_t i = 0; i < CALLS; i++) {
        conns[i].node = calls[i].node = n;
        calls[i].conn = &conns[i];
        calls[i].caller.owner = &users[i / CALLS_PER_USER];
        calls[i].cost_class = (uint16_t)(1 + i / CALLS_PER_USER);
        (void)cooldown_start_if_costly(&calls[i], COSTLY_US);
        call_enqueue_for_fair_scheduling(&calls[i], run_for_long, ERR_OK);
    }
    for (n_resumed = 0; n_resumed < CALLS;) {
        if (!call_resume_postponed_calls_step(n))
            fire_timer(n);
        call_reset_loop_iteration_time_budget(n);
    }
    for (size_t i = 1; i < CALLS; i++)
        EXPECT(resumed_classes[i] != resumed_classes[i - 1]);
    net_shut_down(s->net);
    net_close(s->net);
    free(calls);
    free(conns);
    close_node(n);
}

static size_t calls_in_time;

static void use_up_time(struct call *call, enum err e)
{
    (void)e;
    call->node->state.serve->share.ends_us = INT64_MAX;
    loop_spend(call->node->loop, ++n_resumed < calls_in_time ? VERY_COSTLY_US : 0);
}

/* Returns true if new calls would be postponed after one step with so many calls in its time. */
static bool stays_backlogged(size_t in_time)
{
    enum { WAITING = 200 };
    struct node *n = open_node();
    struct serve *s = n->state.serve;
    struct span user = SPAN("ann");
    struct conn conn = { .node = n };
    struct call *calls = calloc(WAITING, sizeof(*calls));
    s->net = net_open(&(struct net_options){
        .loop = n->loop, .alloc = &n->alloc, .pool = &n->alloc, .params = &n->params });
    for (size_t i = 0; i < WAITING; i++) {
        calls[i].node = n;
        calls[i].conn = &conn;
        calls[i].caller.owner = &user;
        calls[i].cost_class = (uint16_t)(1 + i); /* so that a cooldown delays no other call */
        call_enqueue_for_fair_scheduling(&calls[i], use_up_time, ERR_OK);
    }
    n_resumed = 0;
    calls_in_time = in_time;
    (void)call_resume_postponed_calls_step(n);
    bool backlogged = s->share.backlogged;
    while (conn.postponed)
        (void)call_resume_postponed_calls_step(n);
    net_shut_down(s->net);
    net_close(s->net);
    free(calls);
    close_node(n);
    return backlogged;
}

TEST(share_postpones_new_calls_only_behind_costly_ones)
{
    EXPECT(stays_backlogged(2));
    EXPECT(!stays_backlogged(100));
}
