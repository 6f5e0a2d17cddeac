/* Handles GET /v1/can-i, and decides who may ask about others. */
#include "node/explain/explain.h"
#include "core/account/account.h"
#include "node/explain/explain_int.h"
#include "node/identity/identity.h"
#include "node/vault/explain.h"

static void explain_account(struct can_i_evaluation *x)
{
    struct span *name = ARENA_NEW(x->arena, struct span);
    if (!user_is_disabled(x->node, x->query->user))
        return;
    if (!span_starts(x->query->user, SPAN(ACCOUNT_USER_PREFIX))) {
        *name = x->query->user;
        x->result = (struct can_i_result){
            .decided_by = "account",
            .names = name,
            .n_names = 1,
            .reason = "the user is disabled",
            .remedy = arena_format(x->arena, "as root: confman user enable %.*s", SPAN_ARG(*name)),
        };
        return;
    }
    *name = span_from(x->query->user, sizeof(ACCOUNT_USER_PREFIX) - 1);
    x->result = (struct can_i_result){
        .decided_by = "account",
        .names = name,
        .n_names = 1,
        .reason = "the service account is disabled",
        .remedy =
            arena_format(x->arena, "as root: confman service-account set %.*s --disabled=false",
                         SPAN_ARG(*name)),
    };
}

static bool owns_service(const struct kv *kv, const struct project *p, const struct can_i_query *q,
                         struct arena *arena)
{
    struct project_names all = project_environment_names(kv, p, arena);
    for (size_t i = 0; i < all.n; i++)
        if (span_equal(project_service_namespace(kv, p, all.items[i], arena), q->scope))
            return project_has(p->services, q->resource);
    return false;
}

static bool owns(const struct kv *kv, const struct project *p, const struct can_i_query *q,
                 struct arena *arena)
{
    /* The verb admin on a flag is about the rules that all projects share. */
    if (q->kind == CAN_I_CONFIG || q->kind == CAN_I_LOCK ||
        (q->kind == CAN_I_FLAG && !span_is(q->verb, "admin")))
        return span_equal(project_name_of(q->resource), p->name);
    if (q->kind == CAN_I_SECRET)
        return span_equal(q->scope, p->name);
    if (q->kind == CAN_I_SERVICE)
        return owns_service(kv, p, q, arena);
    return q->kind == CAN_I_PROJECT && span_equal(q->resource, p->name);
}

static bool is_root(const struct call_request *request)
{
    return call_may_access_list_item(request, call_acl_resource_for_key(CALL_ADMIN, SPAN_NONE));
}

bool explain_caller_may_ask(const struct call_request *request, enum project_role_kind least)
{
    struct node *n = request->call->node;
    struct auth_names roles = auth_roles_of(n->machine.auth, request->user);
    struct can_i_query q = *request->call->rest->can_i;
    struct project_role role;
    struct project p;
    if (is_root(request))
        return true;
    /* This excludes can-i, which would tell which policies and tokens exist, and their denials. */
    if (q.kind == CAN_I_VAULT && request->call->rest->route == ROUTE_WHO_CAN) {
        q.scope = vault_explain_namespace(n, &q, &n->turn);
        q.kind = CAN_I_SECRET;
    }
    for (size_t i = 0; i < roles.n; i++)
        if (project_role_parse(roles.items[i], &role) &&
            (role.kind >= least || role.kind == PROJECT_AUDITOR) &&
            project_owns_role(n->machine.kv, roles.items[i], &n->turn) &&
            role.kind <= PROJECT_OWNER && project_load(n->machine.kv, role.project, &n->turn, &p) &&
            owns(n->machine.kv, &p, &q, &n->turn))
            return true;
    return false;
}

static enum err explain(struct can_i_evaluation *x, const char **detail)
{
    const struct can_i_query *q = x->query;
    const struct auth *auth = x->machine->auth;
    bool known = auth_who(auth, q->user) || (!q->user.len && !auth_enabled(auth));
    enum err e = ERR_USER_NOT_FOUND;
    *detail = arena_format(x->arena,
                           "user \"%.*s\" does not exist: see confman user list; a service "
                           "account is service:NAME",
                           SPAN_ARG(q->user));
    if (q->kind == CAN_I_VAULT)
        e = vault_explain_access(x->node, q, known, x->arena, &x->result, detail);
    else if (known)
        e = explain_decide(x, detail);
    if (e == ERR_OK && known) {
        explain_try_userpass(x);
        explain_account(x);
    }
    return e;
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    struct can_i_query q = *call->rest->can_i;
    const char *detail = "only the role root can ask about another user, or a project's owners "
                         "and auditors about what the project owns, except by a Vault path";
    struct http_answer answer;
    /* Refresh what call->rest knows about the node, because the cluster version may have risen
     * while the call waited for the read index. */
    call_prepare_rest(call);
    if (!q.user.len)
        q.user = request->user;
    bool is_own = span_equal(q.user, request->user);
    struct can_i_evaluation x = { .node = call->node,
                                  .arena = &call->arena,
                                  .query = &q,
                                  .caller = call->rest->world,
                                  .hides_roles = !is_own && !is_root(request),
                                  .machine = &call->node->machine };
    bool may_ask = is_own || explain_caller_may_ask(request, PROJECT_OWNER);
    enum err e = may_ask ? explain(&x, &detail) : ERR_PERMISSION_DENIED;
    if (e != ERR_OK) {
        call_refuse_http(call, e, detail);
        return;
    }
    can_i_encode_response(&q, &x.result, x.arena, &answer);
    call_answer_http(call, &answer);
}

void explain_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request =
        (struct call_request){ .ops = call->rest->route == ROUTE_WHO_CAN ? &who_can_ops : &ops,
                               .resources = &any_user,
                               .n_resources = 1,
                               .consistency = CALL_STRICT };
    call_submit(call, request);
}
