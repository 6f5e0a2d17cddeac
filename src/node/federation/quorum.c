/* consistency=GLOBAL_QUORUM. Between the two rounds of node/region the request runs as one that is
 * forwarded to this very member, so its answer can be held back, whichever door makes it. */
#include "node/federation/federation_int.h"

struct quorum_call {
    struct work work;
    struct region_quorum *rounds;
};

bool quorum_wanted(const struct call *call)
{
    return (call->consistency == CONSISTENCY_GLOBAL ||
            (call->rest && call->rest->consistency == CONSISTENCY_GLOBAL)) &&
           !(call->regional && call->regional->from_here);
}

bool quorum_concerns(const struct request *r)
{
    return r->type == REQUEST_RANGE || r->type == REQUEST_PUT || r->type == REQUEST_DELETE ||
           r->type == REQUEST_TXN ||
           (r->type >= REQUEST_USER_ADD && r->type <= REQUEST_ROLE_REVOKE);
}

static void let_go(struct call *call)
{
    struct quorum_call *q = call->regional->quorum;
    call->node->state.federation->n_forwarded--;
    region_quorum_close(call->node, q->rounds);
}

static void finish(struct regional *x)
{
    let_go(x->call);
    work_end(x->call, &x->quorum->work);
}

static void confirmed(void *context, bool reached)
{
    struct regional *x = context;
    finish(x);
    if (reached)
        forward_finish(x);
    else if (x->reads)
        call_end(x->call, ERR_QUORUM_UNREACHABLE);
    else
        regional_refuse(x->call, ERR_QUORUM_UNKNOWN, "Idempotency-Key: %.*s", TEXT(x->id_key));
}

/* Refusals wait for the majority too: "not found" and "already done" tell of the state. */
static void ran(struct regional *x)
{
    if (x->answer)
        region_quorum_confirm(x->call->node, x->quorum->rounds, confirmed);
    else
        confirmed(x, false);
}

static void caught_up(void *context, bool reached)
{
    struct regional *x = context;
    if (reached) {
        forward_call(x, SPAN_NONE, FORWARD_LONG_MS, ran);
        return;
    }
    finish(x);
    call_end(x->call, ERR_QUORUM_UNREACHABLE);
}

void quorum_begin(struct regional *x)
{
    static const struct work_ops ops = { .gone = let_go };
    struct call *call = x->call;
    struct node *n = call->node;
    const struct region_table *t = regions_table(n->machine.regions);
    if (!t || !x->groups || x->groups & (x->groups - 1)) {
        call_end(call, ERR_QUORUM_KEYS);
        return;
    }
    if (n->state.federation->n_forwarded >= CALLS_MAX) {
        call_end(call, ERR_TOO_MANY_REQUESTS);
        return;
    }
    n->state.federation->n_forwarded++;
    x->quorum = ARENA_NEW(&call->arena, struct quorum_call);
    x->quorum->rounds = region_quorum_open(n, t->groups[__builtin_ctz(x->groups)].id, caught_up, x);
    work_begin(call, &x->quorum->work, &ops);
}
