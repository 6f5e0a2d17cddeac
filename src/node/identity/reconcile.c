/* Reconciles a user or role with its desired state, one auth command at a time. */
#include "base/check.h"
#include "node/identity/login_int.h"

/* A hash that bcrypt never produces, so no password matches it. The user can still log in by other
 * means, and can be given a password later. */
#define NO_PASSWORD SPAN("*")

struct reach {
    const struct auth_goal *goal;
    bool by_node;
    unsigned steps;
    void (*done)(struct call *call, enum err e);
};

static const enum request_type types[] = {
    [AUTH_CHANGE_USER_ADD] = REQUEST_USER_ADD,
    [AUTH_CHANGE_USER_GRANT] = REQUEST_USER_GRANT,
    [AUTH_CHANGE_USER_REVOKE] = REQUEST_USER_REVOKE,
    [AUTH_CHANGE_ROLE_ADD] = REQUEST_ROLE_ADD,
    [AUTH_CHANGE_ROLE_GRANT] = REQUEST_ROLE_GRANT,
    [AUTH_CHANGE_ROLE_REVOKE] = REQUEST_ROLE_REVOKE,
};

static enum err propose(struct call *call, const struct auth_change *c)
{
    struct node *n = call->node;
    struct request r = { .type = types[c->type] };
    enum err e = ERR_OK;
    if (call->reach->by_node)
        r.author = SPAN("login"), r.auth_revision = REQUEST_BY_NODE;
    else
        e = login_set_request_author(call, &r);
    r.auth.user = c->user;
    r.auth.role = c->role;
    r.auth.hash = c->type == AUTH_CHANGE_USER_ADD ? NO_PASSWORD : SPAN_NONE;
    r.auth.permission = c->permission;
    r.auth.has_permission = c->type == AUTH_CHANGE_ROLE_GRANT;
    if (e == ERR_OK && call->waiter.dry_run && !login_is_pending(call))
        call->caller.ops->propose(call, &r);
    else if (e == ERR_OK &&
             !(n->machine.regions && n->subsystems.hooks->regions->delegate(call, &r)))
        e = replica_propose(n, &r, &call->waiter, 0);
    return e;
}

/* Proposes the next auth command that brings the user or role closer to its desired state. Returns
 * true if none is left or an error occurred, with the result in *e. */
static bool step(struct call *call, enum err *e)
{
    struct auth_change change;
    struct reach *r = call->reach;
    auth_goal_next(call->node->machine.auth, r->goal, &change);
    *e = ERR_OK;
    if (change.type == AUTH_CHANGE_NONE)
        return true;
    *e = ++r->steps > RECONCILE_STEPS_MAX ? ERR_TOO_MANY_REQUESTS : propose(call, &change);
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
    enum err e = lost_race(reply->err) ? ERR_OK : reply->err;
    if (e == ERR_OK && !step(call, &e))
        return;
    void (*done)(struct call *, enum err) = call->reach->done;
    call->reach = NULL;
    done(call, e);
}
