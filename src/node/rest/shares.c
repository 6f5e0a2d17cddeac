/* Executes the REST calls about what projects share. */
#include "api/rest/access/share.h"
#include "base/format.h"
#include "node/config/config.h"
#include "node/rest/rest_int.h"

struct share_call {
    struct call_request request;
    struct call_resource resource;
    const struct share_request *asked;
    bool changes;
    struct share_plan plan;
};

/* The state machine checks the owner again when it applies the change. */
static enum err describe(struct call_request *request)
{
    struct share_call *c = request->context;
    struct project_role role;
    bool owns = project_role_of(request->call->node->machine.auth, request->user,
                                c->asked->share.owner, &role) &&
                role.kind == PROJECT_OWNER;
    c->resource.verb = !c->changes ? CALL_READ : owns ? CALL_USER : CALL_ADMIN;
    c->plan.detail = NULL;
    return ERR_OK;
}

static void answer(const struct share_call *c)
{
    struct call *call = c->request.call;
    const struct kv *kv = call->node->machine.kv;
    struct http_answer a;
    if (c->changes)
        share_answer_done(call->rest, kv, c->plan.warning, &call->arena, &a);
    else
        share_answer_list(kv, c->asked->share.owner, &call->arena, &a);
    call_answer_http(call, &a);
}

static enum err plan(struct share_call *c)
{
    struct call *call = c->request.call;
    const struct machine *m = &call->node->machine;
    const struct share *s = &c->asked->share;
    struct config_callbacks world = { .machine = m };
    if (!project_exists(m->kv, s->owner))
        return ERR_PROJECT_NOT_FOUND;
    if (!c->changes)
        return ERR_OK;
    config_fill_validation_context(call->node, &world);
    return call->rest->deletes
               ? sharing_plan_end(&world, m->kv, s, c->asked->forced, &call->arena, &c->plan)
               : sharing_plan_give(&world, m->kv, s, &call->arena, &c->plan);
}

static void run(struct call_request *request)
{
    struct share_call *c = request->context;
    enum err e = plan(c);
    if (e != ERR_OK)
        call_refuse(request, e);
    else if (c->plan.txn.n_success)
        call_commit(request, &(struct request){ .type = REQUEST_TXN, .txn = c->plan.txn });
    else
        answer(c);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    answer(request->context);
}

static void refused(struct call_request *request, enum err e)
{
    struct share_call *c = request->context;
    const char *detail = c->plan.detail;
    if (e == ERR_PERMISSION_DENIED)
        detail =
            arena_format(&request->call->arena,
                         c->changes ? "permission denied: only an owner of project %.*s can "
                                      "change what it shares; ask one"
                                    : "permission denied: you are not a member of a project %.*s",
                         SPAN_ARG(c->asked->share.owner));
    if (detail)
        call_refuse_http(request->call, e, detail);
    else
        call_end(request->call, e);
}

void shares_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused
    };
    struct share_call *c = ARENA_NEW(&call->arena, struct share_call);
    c->asked = call->rest->share;
    c->changes = c->asked->share.name.len > 0;
    c->resource.key = project_record_key(c->asked->share.owner, &call->arena);
    bool strict = c->changes || call_consistency_needs_read_index(call);
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = c->changes };
    call_submit(call, &c->request);
}
