/* Throttles bulk writes, such as imports and rollbacks, by pausing between their steps while other
 * clients are active.
 *
 * A request that arrives during a step has to wait until the step ends. Steps must therefore be
 * short, and rare enough that most requests never wait. */
#include "node/config/config_int.h"

/* After another client's request, bulk writes assume for this long that other clients are
 * active. */
enum { BUSY_MS = 250 };

/* True if a bulk write, such as an import, should pause between its steps to leave time for other
 * clients. A single server pauses only if it has had other requests recently. A cluster always
 * pauses: every member has to apply each step, and the leader cannot see whether the others are
 * busy. */
bool throttle_should_pause_bulk_write(struct node *n)
{
    struct pace *p = &n->state.config->pace;
    uint64_t others = n->metrics.calls_begun + n->metrics.dns_questions - p->own;
    if (others > p->others)
        p->busy_ms = loop_now_ms(n->loop) + BUSY_MS;
    p->others = others;
    return !replica_members(n)->alone || loop_now_ms(n->loop) < p->busy_ms;
}

void throttle_exclude_request(struct node *n)
{
    n->state.config->pace.own++;
}

static void wake(void *context)
{
    node_schedule_immediate_loop_iteration(context);
}

void throttle_pause_bulk_write_if_busy(struct node *n, struct loop_timer *rest, int64_t ms)
{
    if (!throttle_should_pause_bulk_write(n))
        return;
    rest->callback = wake;
    rest->context = n;
    loop_timer_set(n->loop, rest, loop_now_ms(n->loop) + ms);
    n->metrics.large_rests++;
}
