/* Tests that a cooldown delays only recently costly classes, and cannot delay them forever. */
#include "base/test.h"
#include "node/call/call_int.h"
#include <stdlib.h>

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
