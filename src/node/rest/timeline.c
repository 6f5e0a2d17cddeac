/* GET /v1/timeline: looks through the state in steps, a little in each turn for all who ask. */
#include <stddef.h>
#include "base/check.h"
#include "node/rest/rest_int.h"

enum {
    STEP_US = 300,   /* in each turn, for all of them */
    ASKED_MAX = 100, /* at a time, on one member */
};

struct look {
    struct work work;
    struct call *call;
    struct timeline *timeline;
    struct request who; /* asks whether a key may be read */
};

struct looks {
    VEC(struct look *) items;
    size_t turn;
};

static bool may(void *context, struct span key)
{
    struct look *x = context;
    x->who.range.key = key;
    return machine_permits(&x->call->node->machine, &x->who) == ERR_OK;
}

static void close_look(struct look *x)
{
    struct node *n = x->call->node;
    struct looks *all = n->state.looks;
    for (size_t i = 0; i < all->items.n; i++)
        if (all->items.items[i] == x)
            all->items.items[i] = all->items.items[--all->items.n];
    timeline_close(x->timeline);
    mem_free(&n->alloc, x, sizeof(*x));
}

static void gone(struct call *call)
{
    close_look((struct look *)call->work);
}

static const struct work_ops look_work = { .gone = gone };

static void begin(struct call *call)
{
    struct node *n = call->node;
    struct request who = { .type = REQUEST_TXN }; /* of nothing: whoever is known may */
    enum err e = cluster_has_state(n) ? login_of(call, &who) : ERR_UNHEALTHY;
    if (e == ERR_OK)
        e = machine_permits(&n->machine, &who);
    if (e == ERR_OK && n->state.looks->items.n >= ASKED_MAX)
        e = ERR_TOO_MANY_REQUESTS;
    if (e != ERR_OK) {
        call_refuse_http(call, e, NULL);
        return;
    }
    struct look *x = mem_zero(&n->alloc, sizeof(*x));
    x->call = call;
    x->who = (struct request){ .type = REQUEST_RANGE, .auth_revision = who.auth_revision };
    x->who.author = arena_copy(&call->arena, who.author);
    x->timeline = timeline_open(&n->alloc, call->rest->timeline);
    work_begin(call, &x->work, &look_work);
    VEC_PUSH(&n->state.looks->items, &n->alloc, x);
    parts_again(n);
}

/* Users, roles and the like are for those who may read the audit log. */
static void answer(struct look *x)
{
    struct call *call = x->call;
    struct node *n = call->node;
    struct http_answer a;
    /* A user that was deleted during the scan gets an error instead of a shortened timeline. */
    struct request who = x->who;
    who.type = REQUEST_STATUS; /* Any user may ask for that. */
    enum err e = machine_permits(&n->machine, &who);
    if (may(x, keys_prefix(KEYS_AUDIT)))
        timeline_journal(x->timeline, n->machine.journal);
    rest_timeline(call->rest->timeline, x->timeline, &call->arena, &a);
    call->tells_age = true;
    work_end(call, &x->work);
    close_look(x);
    if (e == ERR_OK)
        call_answer_http(call, &a);
    else
        call_refuse_http(call, e, NULL);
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
            answer(x);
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
