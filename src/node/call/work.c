/* Maintains the stack of work items of a call. */
#include "node/call/work.h"
#include "base/check.h"
#include "node/call/call_int.h"

void call_push_work_item(struct call *call, struct work *w, const struct work_ops *ops)
{
    CHECK(w != call->work && w != &call->handler);
    *w = (struct work){ .ops = ops, .below = call->work };
    call->work = w;
    if (ops->endless)
        call_expect_wait(call);
}

void call_pop_work_item(struct call *call, struct work *w)
{
    struct work **at = &call->work;
    CHECK(w != &call->handler);
    while (*at != w) {
        CHECK(*at != &call->handler);
        at = &(*at)->below;
    }
    *at = w->below;
}

void call_pop_work_items_of_ended_call(struct call *call)
{
    while (call->work != &call->handler) {
        const struct work_ops *ops = call->work->ops;
        struct work *below = call->work->below;
        if (ops->late && call->waiter.waiting)
            /* A proposal is still pending. Keep this work item, so that its `late` callback gets
             * the reply. */
            return;
        if (ops->gone)
            ops->gone(call);
        call->work = below;
    }
}

bool call_runs_until_client_disconnects(const struct call *call)
{
    for (const struct work *w = call->work; w != &call->handler; w = w->below)
        if (w->ops->endless)
            return true;
    return false;
}
