/* Brings a user or role to its desired state with one atomic command. A cluster below
 * MACHINE_LEVEL_AUTH_UPDATE lacks that command, and gets the changes one by one. Two such
 * requests for one user or role would undo each other's steps, so on one member they take turns. */
#include "base/check.h"
#include "node/identity/login_int.h"

enum { TURN_POLL_MS = 5 };

struct reach {
    const struct auth_goal *goal;
    enum reconcile_mode mode;
    bool partial;     /* more writes of the same request follow the pending proposal */
    bool atomic;      /* the pending proposal is the whole change */
    bool home_is_old; /* the home region has refused the atomic command */
    unsigned steps;
    void (*done)(struct call *call, enum err e);
    struct reach *older; /* the next entry of identity.reconciling */
    struct loop_timer pause;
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
    return call->caller.reach && call->caller.reach->partial;
}

static bool waits_for_turn(const struct reach *r)
{
    for (const struct reach *o = r->older; o; o = o->older)
        if (span_equal(o->goal->user, r->goal->user) && span_equal(o->goal->role, r->goal->role))
            return true;
    return false;
}

/* Proposes the next command, or pauses. Returns true if none is needed or an error occurred, with
 * the result in *e. */
static bool step(struct call *call, enum err *e)
{
    struct node *n = call->node;
    struct reach *r = call->caller.reach;
    struct auth_changes changes;
    *e = auth_goal_plan(n->machine.auth, r->goal, &n->turn, &changes);
    if (!changes.n)
        return true;
    r->atomic = n->machine.level >= MACHINE_LEVEL_AUTH_UPDATE && !r->home_is_old;
    r->partial = r->mode != RECONCILE_LAST_WRITE || (!r->atomic && changes.n > 1);
    if (waits_for_turn(r))
        loop_timer_set(n->loop, &r->pause, loop_now_ms(n->loop) + TURN_POLL_MS);
    else if (++r->steps > RECONCILE_STEPS_MAX)
        *e = ERR_TOO_MANY_REQUESTS;
    else if (r->atomic)
        *e = propose(call, (struct request){ .type = REQUEST_AUTH_UPDATE, .goal = r->goal });
    else
        *e = propose(call, request_for_auth_change(&changes.items[0]));
    return *e != ERR_OK;
}

void auth_stop_reconciling(struct call *call)
{
    struct reach *r = call->caller.reach;
    if (!r)
        return;
    struct reach **at = &call->node->state.identity->reconciling;
    while (*at && *at != r)
        at = &(*at)->older;
    if (*at)
        *at = r->older;
    loop_timer_clear(call->node->loop, &r->pause);
    call->caller.reach = NULL;
}

static void finish(struct call *call, enum err e)
{
    void (*done)(struct call *, enum err) = call->caller.reach->done;
    auth_stop_reconciling(call);
    done(call, e);
}

static void on_pause_over(void *call)
{
    enum err e;
    if (step(call, &e))
        finish(call, e);
}

bool auth_start_reconciling(struct call *call, const struct auth_goal *goal,
                            enum reconcile_mode mode, void (*done)(struct call *call, enum err e),
                            enum err *e)
{
    struct node *n = call->node;
    CHECK(!call->caller.reach);
    call->caller.reach = ARENA_NEW(&call->arena, struct reach);
    *call->caller.reach = (struct reach){ .goal = goal, .mode = mode, .done = done };
    call->caller.reach->pause = (struct loop_timer){ .callback = on_pause_over, .context = call };
    /* Logins take no turns: many arrive at once for one user, nearly always with the same roles. */
    if (n->machine.level < MACHINE_LEVEL_AUTH_UPDATE && mode != RECONCILE_BY_NODE &&
        !call->waiter.dry_run) {
        call->caller.reach->older = n->state.identity->reconciling;
        n->state.identity->reconciling = call->caller.reach;
    }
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
    struct reach *r = call->caller.reach;
    enum err e = reply->err;
    bool unsupported = r->atomic && (e == ERR_FORMAT || e == ERR_LEVEL);
    r->home_is_old |= unsupported;
    bool continues = unsupported || lost_race(e) || (e == ERR_OK && !r->atomic);
    if (!continues || step(call, &e))
        finish(call, e);
}
