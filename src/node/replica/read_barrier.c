/* Implements read barriers (called fences in this file), which many waiters share. A barrier has
 * passed once this member has applied everything that was committed before it was requested.
 * Barriers are numbered, and one read index request is in flight at a time. */
#include "base/check.h"
#include "node/replica/replica_int.h"

static void on_read_index(struct waiter *t, enum err e)
{
    struct fences *f = (struct fences *)t;
    CHECK(f->passed < f->requested);
    if (e == ERR_OK)
        f->passed = f->requested;
    /* The read index request failed. As long as `wanted` exceeds `passed`, it is sent again. Allow
     * that in two cases: after a timeout, because streams are still waiting, and if a newer barrier
     * has begun meanwhile. Otherwise lower `wanted`, which gives up on the pending barriers. */
    else if (e != ERR_TIMEOUT && f->wanted <= f->requested)
        f->wanted = f->passed;
    node_schedule_immediate_loop_iteration(f->node);
}

uint64_t read_barrier_begin(struct node *n)
{
    struct fences *f = &n->state.replica->fences;
    f->wanted = f->requested + 1;
    if (!f->waiter.waiting)
        n->state.replica->has_new_work = true;
    return f->wanted;
}

bool read_barrier_has_passed(const struct node *n, uint64_t barrier)
{
    return n->state.replica->fences.passed >= barrier && !transfer_is_loading_snapshot(n);
}

bool read_barrier_is_unnecessary(const struct node *n)
{
    return replica_is_leader(n) && replica_is_caught_up_leader(n) &&
           !replica_count_unapplied_entries(n);
}

void read_barrier_send_read_index_request(struct node *n)
{
    static const struct waiter_ops ops = { .read = on_read_index };
    struct fences *f = &n->state.replica->fences;
    if (f->wanted <= f->passed || f->waiter.waiting)
        return;
    f->waiter.ops = &ops;
    f->node = n;
    f->requested++;
    forward_await_read_index(n, &f->waiter, 0);
}
