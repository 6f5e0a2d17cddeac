/* GET /v1/timeline: looks through the state in steps, a little in each turn for all who ask. */
#include <stddef.h>
#include "base/check.h"
#include "node/rest/rest_int.h"

enum {
    STEP_US = 300,   /* in each turn, for all of them */
    ASKED_MAX = 100, /* at a time, on one member */
};

struct look {
    struct call_request request;
    struct timeline *timeline; /* NULL: the scan has not begun. */
};

struct looks {
    VEC(struct look *) items;
    size_t turn;
};

static bool may(void *context, struct span key)
{
    const struct look *x = context;
    return call_allows(&x->request, call_key(CALL_READ, key));
}

static void gone(struct call_request *request)
{
    struct look *x = request->context;
    struct looks *all = request->call->node->state.looks;
    for (size_t i = 0; i < all->items.n; i++)
        if (all->items.items[i] == x)
            all->items.items[i] = all->items.items[--all->items.n];
    if (x->timeline)
        timeline_close(x->timeline);
}

/* Users, roles and the like are for those who may read the audit log. */
static void answer(struct look *x)
{
    struct call *call = x->request.call;
    struct http_answer a;
    if (may(x, keys_prefix(KEYS_AUDIT)))
        timeline_journal(x->timeline, call->node->machine.journal);
    rest_timeline(call->rest->timeline, x->timeline, &call->arena, &a);
    call->tells_age = true;
    call_leave(&x->request);
    call_answer_http(call, &a);
}

/* Runs to begin the scan, and again when it is complete. */
static void run(struct call_request *request)
{
    struct look *x = request->context;
    struct node *n = request->call->node;
    if (x->timeline) {
        answer(x);
    } else if (n->state.looks->items.n >= ASKED_MAX) {
        call_refuse(request, ERR_TOO_MANY_REQUESTS);
    } else {
        x->timeline = timeline_open(&n->alloc, request->call->rest->timeline);
        VEC_PUSH(&n->state.looks->items, &n->alloc, x);
        parts_again(n);
    }
}

static void refused(struct call_request *request, enum err e)
{
    call_leave(request);
    call_end(request->call, e);
}

static void begin(struct call *call)
{
    static const struct call_ops ops = { .run = run, .refused = refused, .gone = gone };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct look *x = ARENA_NEW(&call->arena, struct look);
    x->request = (struct call_request){ .ops = &ops,
                                        .context = x,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = CALL_LOCAL };
    call_submit(call, &x->request);
}

static bool step(struct node *n)
{
    struct looks *all = n->state.looks;
    if (!all->items.n)
        return false;
    loop_spend(n->loop, STEP_US);
    do {
        struct look *x = all->items.items[all->turn++ % all->items.n];
        const struct timeline_sight sight = { .may = may, .context = x, .why = change_log_of };
        bool more = timeline_step(x->timeline, n->machine.kv, &sight, &n->apply);
        arena_reset(&n->apply);
        if (!more)
            call_resume(&x->request);
    } while (all->items.n && loop_left(n->loop));
    return all->items.n > 0;
}

static bool open(struct node *n)
{
    n->state.looks = mem_zero(&n->alloc, sizeof(*n->state.looks));
    return true;
}

static void close(struct node *n)
{
    struct looks *all = n->state.looks;
    CHECK(!all->items.n);
    VEC_CLOSE(&all->items, &n->alloc);
    mem_free(&n->alloc, all, sizeof(*all));
}

const struct part timeline_part = { .name = "timeline",
                                    .open = open,
                                    .close = close,
                                    .step = step,
                                    .rest = begin,
                                    .rest_kind = REST_TIMELINE };
