/* Brings a user or role to its desired state with one atomic command. A cluster below
 * MACHINE_LEVEL_AUTH_UPDATE lacks that command, and gets the changes one by one. */
#include "base/check.h"
#include "node/identity/login_int.h"

struct reach {
    const struct auth_goal *goal;
    bool by_node;
    bool atomic;      /* the pending proposal is the whole change */
    bool home_is_old; /* the home region has refused the atomic command */
    unsigned steps;
    void (*done)(struct call *call, enum err e);
};

static enum err propose(struct call *call, struct request r)
{
    struct node *n = call->node;
    enum err e = ERR_OK;
    if (call->reach->by_node)
        r.author = SPAN("login"), r.auth_revision = REQUEST_BY_NODE;
    else
        e = login_set_request_author(call, &r);
    if (e == ERR_OK && call->waiter.dry_run && !login_is_pending(call))
        call->caller.ops->propose(call, &r);
    else if (e == ERR_OK &&
             !(n->machine.regions && n->subsystems.hooks->regions->delegate(call, &r)))
        e = replica_propose(n, &r, &call->waiter, 0);
    return e;
}

/* Proposes the next command. Returns true if none is needed or an error occurred, with the result
 * in *e. */
static bool step(struct call *call, enum err *e)
{
    struct node *n = call->node;
    struct reach *r = call->reach;
    struct auth_changes changes;
    *e = auth_goal_plan(n->machine.auth, r->goal, &n->turn, &changes);
    if (!changes.n)
        return true;
    r->atomic = n->machine.level >= MACHINE_LEVEL_AUTH_UPDATE && !r->home_is_old;
    if (++r->steps > RECONCILE_STEPS_MAX)
        *e = ERR_TOO_MANY_REQUESTS;
    else if (r->atomic)
        *e = propose(call, (struct request){ .type = REQUEST_AUTH_UPDATE, .goal = r->goal });
    else
        *e = propose(call, request_for_auth_change(&changes.items[0]));
    return *e != ERR_OK;
}

bool auth_start_reconciling(struct call *call, const struct auth_goal *goal, bool by_node,
                            void (*done)(struct call *call, enum err e), enum err *e)
{
    CHECK(!call->reach);
    call->reach = ARENA_NEW(&call->arena, struct reach);
    *call->reach = (struct reach){ .goal = goal, .by_node = by_node, .done = done };
    bool over = step(call, e);
    if (over)
        call->reach = NULL;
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
    struct reach *r = call->reach;
    enum err e = reply->err;
    bool unsupported = r->atomic && (e == ERR_FORMAT || e == ERR_LEVEL);
    r->home_is_old |= unsupported;
    bool continues = unsupported || lost_race(e) || (e == ERR_OK && !r->atomic);
    if (continues && !step(call, &e))
        return;
    call->reach = NULL;
    r->done(call, e);
}
