/* Brings a user or role to its desired state with one atomic command. */
#include "base/check.h"
#include "node/identity/login_int.h"

struct reach {
    const struct auth_goal *goal;
    enum reconcile_mode mode;
    unsigned steps;
    void (*done)(struct call *call, enum err e);
};

/* The node's own change is no write of the request: a login makes it before the request is routed.
 * It therefore skips the pipeline, which would forward or end the request. */
static enum err propose(struct call *call, struct request r)
{
    struct node *n = call->node;
    bool by_node = call->caller.reach->mode == RECONCILE_BY_NODE;
    enum err e = ERR_OK;
    if (by_node)
        r.author = SPAN("login"), r.auth_revision = REQUEST_BY_NODE;
    else
        e = login_set_request_author(call, &r);
    if (e != ERR_OK)
        return e;
    if (!by_node || (call->waiter.dry_run && !login_is_pending(call)))
        call->caller.ops->propose(call, &r);
    else if (!(n->machine.regions && n->subsystems.hooks->regions->delegate(call, &r)))
        e = replica_propose(n, &r, &call->waiter, 0);
    return e;
}

bool auth_reconcile_is_partial(const struct call *call)
{
    return call->caller.reach && call->caller.reach->mode != RECONCILE_LAST_WRITE;
}

/* Proposes the command. Returns true if none is needed or it failed, with the result in *e. */
static bool step(struct call *call, enum err *e)
{
    struct node *n = call->node;
    struct reach *r = call->caller.reach;
    struct auth_changes changes;
    *e = auth_goal_plan(n->machine.auth, r->goal, &n->turn, &changes);
    if (!changes.n)
        return true;
    if (++r->steps > RECONCILE_STEPS_MAX)
        *e = ERR_TOO_MANY_REQUESTS;
    else
        *e = propose(call, (struct request){ .type = REQUEST_AUTH_UPDATE, .goal = r->goal });
    return *e != ERR_OK;
}

void auth_stop_reconciling(struct call *call)
{
    call->caller.reach = NULL;
}

static void finish(struct call *call, enum err e)
{
    void (*done)(struct call *, enum err) = call->caller.reach->done;
    auth_stop_reconciling(call);
    done(call, e);
}

bool auth_start_reconciling(struct call *call, const struct auth_goal *goal,
                            enum reconcile_mode mode, void (*done)(struct call *call, enum err e),
                            enum err *e)
{
    CHECK(!call->caller.reach);
    call->caller.reach = ARENA_NEW(&call->arena, struct reach);
    *call->caller.reach = (struct reach){ .goal = goal, .mode = mode, .done = done };
    bool over = step(call, e);
    if (over)
        auth_stop_reconciling(call);
    return over;
}

/* True if the error only means that a concurrent change came first. The next step takes it into
 * account. */
static bool lost_race(enum err e)
{
    return e == ERR_USER_EXISTS || e == ERR_ROLE_EXISTS || e == ERR_ROLE_NOT_GRANTED ||
           e == ERR_PERMISSION_NOT_GRANTED || e == ERR_AUTH_OLD_REVISION;
}

void auth_reconcile_on_reply(struct call *call, const struct reply *reply)
{
    /* A home region that runs a release before 0.3 cannot decode the command. */
    enum err e = reply->err == ERR_FORMAT ? ERR_LEVEL : reply->err;
    if (!lost_race(e) || step(call, &e))
        finish(call, e);
}
