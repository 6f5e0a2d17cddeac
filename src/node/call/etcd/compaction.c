/* Physical compactions, which are answered once their memory is freed. */
#include "node/call/call_int.h"

struct compaction {
    struct work work;
    int64_t revision;
};

static void on_compacted(struct call *call, const struct reply *reply)
{
    struct compaction *c = (struct compaction *)call->work;
    if (reply->err != ERR_OK) {
        call_pop_work_item(call, &c->work);
        call_answer(call, reply);
        return;
    }
    c->revision = reply->revision;
    VEC_PUSH(&call->node->state.serve->physical, &call->node->alloc, call);
}

static void compaction_gone(struct call *call)
{
    struct node *n = call->node;
    size_t kept = 0;
    for (size_t i = 0; i < n->state.serve->physical.n; i++)
        if (n->state.serve->physical.items[i] != call)
            n->state.serve->physical.items[kept++] = n->state.serve->physical.items[i];
    n->state.serve->physical.n = kept;
}

static const struct work_ops compaction = { .replied = on_compacted, .gone = compaction_gone };

void call_await_physical_compaction(struct call *call)
{
    call_push_work_item(call, &ARENA_NEW(&call->arena, struct compaction)->work, &compaction);
}

void call_finish_compactions(struct node *n)
{
    while (n->state.serve->physical.n) {
        struct call *call = n->state.serve->physical.items[--n->state.serve->physical.n];
        struct compaction *c = (struct compaction *)call->work;
        struct reply reply = { .type = REQUEST_COMPACT, .revision = c->revision };
        call_pop_work_item(call, &c->work);
        call_answer(call, &reply);
    }
}
