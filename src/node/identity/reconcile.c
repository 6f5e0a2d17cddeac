/* Reconciles a user or role with its desired state, one auth command at a time.
 *
 * Two requests for the same user or role would undo each other's steps. On one member they
 * therefore run in turn. Across members, a request whose step was undone pauses for a random time,
 * so that the other can finish. */
#include "base/backoff.h"
#include "base/check.h"
#include "base/hash.h"
#include "node/identity/login_int.h"

/* A hash that bcrypt never produces, so no password matches it. The user can still log in by other
 * means, and can be given a password later. */
#define NO_PASSWORD SPAN("*")

enum { TURN_POLL_MS = 5, BACKOFF_FIRST_MS = 50, BACKOFF_MAX_MS = 2000 };

struct proposed_step {
    uint64_t hash;
    struct proposed_step *next;
};

struct reach {
    const struct auth_goal *goal;
    bool by_node;
    unsigned steps;
    void (*done)(struct call *call, enum err e);
    struct reach *older;            /* the next entry of identity.reconciling */
    struct proposed_step *proposed; /* the steps since the last backoff */
    int64_t backoff_ms;
    struct loop_timer pause;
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

static bool waits_for_turn(const struct reach *r)
{
    for (const struct reach *o = r->older; o; o = o->older)
        if (span_equal(o->goal->user, r->goal->user) && span_equal(o->goal->role, r->goal->role))
            return true;
    return false;
}

/* Records a step. Returns false if it was proposed before, so another request has undone it. */
static bool record_step(struct call *call, const struct auth_change *c)
{
    struct reach *r = call->reach;
    uint64_t hash = hash_bytes(c->role, c->type);
    hash = hash_bytes(c->permission.range_end, hash_bytes(c->permission.key, hash));
    for (const struct proposed_step *s = r->proposed; s; s = s->next)
        if (s->hash == hash)
            return false;
    struct proposed_step *s = ARENA_NEW(&call->arena, struct proposed_step);
    *s = (struct proposed_step){ hash, r->proposed };
    r->proposed = s;
    return true;
}

static void pause_for(struct call *call, int64_t ms)
{
    struct loop *loop = call->node->loop;
    loop_timer_set(loop, &call->reach->pause, loop_now_ms(loop) + ms);
}

/* Proposes the next auth command that brings the user or role closer to its desired state, or
 * pauses. Returns true if none is left or an error occurred, with the result in *e. */
static bool step(struct call *call, enum err *e)
{
    struct auth_change change;
    struct reach *r = call->reach;
    auth_goal_next(call->node->machine.auth, r->goal, &change);
    *e = ERR_OK;
    if (change.type == AUTH_CHANGE_NONE)
        return true;
    if (waits_for_turn(r)) {
        pause_for(call, TURN_POLL_MS);
    } else if (!record_step(call, &change)) {
        r->proposed = NULL;
        r->backoff_ms = backoff_next_delay_ms(r->backoff_ms, BACKOFF_FIRST_MS, BACKOFF_MAX_MS);
        pause_for(call, 1 + (int64_t)(loop_random() % (uint64_t)r->backoff_ms));
    } else {
        *e = ++r->steps > RECONCILE_STEPS_MAX ? ERR_TOO_MANY_REQUESTS : propose(call, &change);
    }
    return *e != ERR_OK;
}

void auth_stop_reconciling(struct call *call)
{
    struct reach *r = call->reach, **at = &call->node->state.identity->reconciling;
    if (!r)
        return;
    while (*at && *at != r)
        at = &(*at)->older;
    if (*at)
        *at = r->older;
    loop_timer_clear(call->node->loop, &r->pause);
    call->reach = NULL;
}

/* Takes the next step unless `e` is an error, and resumes the call after the last one. */
static void advance(struct call *call, enum err e)
{
    void (*done)(struct call *, enum err) = call->reach->done;
    if (e == ERR_OK && !step(call, &e))
        return;
    auth_stop_reconciling(call);
    done(call, e);
}

static void on_pause_over(void *call)
{
    advance(call, ERR_OK);
}

bool auth_start_reconciling(struct call *call, const struct auth_goal *goal, bool by_node,
                            void (*done)(struct call *call, enum err e), enum err *e)
{
    struct identity *identity = call->node->state.identity;
    CHECK(!call->reach);
    call->reach = ARENA_NEW(&call->arena, struct reach);
    *call->reach = (struct reach){ .goal = goal,
                                   .by_node = by_node,
                                   .done = done,
                                   .pause = { .callback = on_pause_over, .context = call } };
    /* Logins take no turns: many arrive at once for one user, nearly always with the same roles. */
    if (!by_node && !call->waiter.dry_run) {
        call->reach->older = identity->reconciling;
        identity->reconciling = call->reach;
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
    advance(call, lost_race(reply->err) ? ERR_OK : reply->err);
}
