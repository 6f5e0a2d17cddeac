/* Executes the REST calls that disable or enable a user. */
#include "api/rest/access/access.h"
#include "base/format.h"
#include "core/txn/txn.h"
#include "node/call/rest/project_key.h"
#include "node/rest/rest_int.h"

static const char *why_not(const struct call *call)
{
    const struct access_request *a = call->rest->access;
    if (span_equal(a->name, AUTH_ROOT))
        return "the user root cannot be disabled; change its password instead";
    /* The user root may have no password, so this is what keeps one administrator. */
    if (a->disabled && span_equal(a->name, call_user_name(call)))
        return "you cannot disable yourself; ask another administrator";
    if (span_starts(a->name, SPAN(ACCOUNT_USER_PREFIX)))
        return "this is a service account; use confman service-account set --disabled instead";
    return auth_is_group(a->name) ? "a group cannot be disabled; revoke its roles instead" : NULL;
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    const struct machine *m = &call->node->machine;
    struct access_request *a = call->rest->access;
    struct disabled_user d = disabled_user_load(m->kv, a->name);
    struct txn *t = ARENA_NEW(&call->arena, struct txn);
    struct span key = ARENA_JOIN(&call->arena, keys_prefix(KEYS_DISABLED), a->name);
    struct buf value;
    d.disabled = a->disabled;
    /* The time never repeats, because it makes the user's old credentials differ from new ones. */
    int64_t now_ms = loop_wall_ms(call->node->loop);
    if (d.disabled)
        d.disabled_ms = now_ms > d.disabled_ms ? now_ms : d.disabled_ms + 1;
    t->arena = &call->arena;
    buf_open(&value, call->arena.alloc);
    disabled_user_write(d, &value);
    txn_require_unchanged(t, m->kv, key);
    txn_put(t, key, &value);
    struct request r = txn_to_request(t, false);
    if (a->goal.exact || a->goal.n_roles || a->goal.n_roles_taken || !a->must_exist)
        r.goal = &a->goal;
    call_commit(request, &r);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    call_detach_request_without_response(request);
    call_answer(request->call, &(struct reply){ .type = REQUEST_NONE });
}

bool users_change_disabled(struct call *call)
{
    static const struct call_ops ops = { .run = run, .committed = committed };
    static const struct call_resource admin = { .verb = CALL_ADMIN };
    const struct access_request *a = call->rest->access;
    if (a->verb != ACCESS_USER_SET || a->keeps_disabled)
        return false;
    if (!span_starts(a->name, SPAN(ACCOUNT_USER_PREFIX)) &&
        a->disabled == disabled_user_load(call->node->machine.kv, a->name).disabled)
        return false;
    const char *why = why_not(call);
    if (why) {
        call_refuse_http(call, ERR_BAD_REQUEST, why);
        return true;
    }
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &admin,
                                      .n_resources = 1,
                                      .consistency = CALL_LOCAL,
                                      .writes = true };
    call_submit(call, request);
    return true;
}
