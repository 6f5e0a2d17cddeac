/* Handles GET /v1/can-i. */
#include "node/explain/explain.h"
#include "core/account/account.h"
#include "node/consul/consul.h"
#include "node/explain/explain_int.h"
#include "node/identity/identity.h"
#include "node/vault/vault.h"

static void explain_account(struct can_i_evaluation *x)
{
    struct span *name = ARENA_NEW(x->arena, struct span);
    if (!account_user_is_disabled(x->node, x->query->user))
        return;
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

static enum err explain_action(struct can_i_evaluation *x, const char **detail)
{
    const struct can_i_query *q = x->query;
    enum err e = can_i_resolve_action_to_authorize(x, detail);
    if (e != ERR_OK)
        return e;
    if (auth_enabled(x->node->machine.auth))
        can_i_evaluate_roles(x);
    else
        x->result = (struct can_i_result){ .allowed = true,
                                           .decided_by = "authentication",
                                           .reason = "authentication is disabled" };
    if (x->result.allowed)
        can_i_evaluate_guards_for_action(x);
    if (x->result.allowed && q->kind == CAN_I_CONFIG && span_is(q->verb, "admin"))
        x->result.reason = arena_format(
            x->arena,
            "%s; this is about the schema, which all environments "
            "share: changing it needs admin in one of them, and in those that guard its configs",
            x->result.reason);
    return ERR_OK;
}

/* Below --consul-config-prefix, a Consul key is a read-only view of a config. */
static enum err explain_consul_config(struct can_i_evaluation *x, struct span environment,
                                      struct span key, const char **detail)
{
    struct can_i_query *config = ARENA_NEW(x->arena, struct can_i_query);
    if (!span_is(x->query->verb, "read")) {
        x->result = (struct can_i_result){
            .decided_by = "default",
            .reason = "keys below --consul-config-prefix are configs, which nobody can change "
                      "through Consul's API",
            .remedy = "use confman config set or confman config delete"
        };
        return ERR_OK;
    }
    *detail = "below --consul-config-prefix, ask about one config, as PREFIX/ENVIRONMENT/KEY";
    if (!key.len)
        return ERR_BAD_REQUEST;
    *config = *x->query;
    config->kind = CAN_I_CONFIG;
    config->scope = environment;
    config->resource = key;
    x->query = config;
    return explain_action(x, detail);
}

static enum err explain(struct can_i_evaluation *x, const char **detail)
{
    const struct can_i_query *q = x->query;
    const struct auth *auth = x->node->machine.auth;
    struct span environment, key;
    bool known = auth_who(auth, q->user) || (!q->user.len && !auth_enabled(auth));
    *detail = arena_format(x->arena,
                           "user \"%.*s\" does not exist: see confman user list; a service "
                           "account is service:NAME",
                           SPAN_ARG(q->user));
    if (q->kind == CAN_I_VAULT)
        return vault_explain_access(x->node, q, known, x->arena, &x->result, detail);
    if (!known)
        return ERR_USER_NOT_FOUND;
    if (q->kind == CAN_I_CONSUL &&
        consul_map_key_to_config(x->node, q->resource, &environment, &key))
        return explain_consul_config(x, environment, key, detail);
    return explain_action(x, detail);
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    struct can_i_query q = *call->rest->can_i;
    const char *detail = "only the role root can ask about another user";
    struct http_answer answer;
    /* Refresh what call->rest knows about the node, because the cluster version may have risen
     * while the call waited for the read index. */
    call_prepare_rest(call);
    struct can_i_evaluation x = {
        .node = call->node, .arena = &call->arena, .query = &q, .caller = call->rest->world
    };
    if (!q.user.len)
        q.user = request->user;
    enum err e =
        span_equal(q.user, request->user)
            ? ERR_OK
            : call_authorize_list_item(request, call_acl_resource_for_key(CALL_ADMIN, SPAN_NONE));
    if (e == ERR_OK)
        e = explain(&x, &detail);
    if (e != ERR_OK) {
        call_refuse_http(call, e, detail);
        return;
    }
    explain_account(&x);
    can_i_encode_response(&q, &x.result, x.arena, &answer);
    call_answer_http(call, &answer);
}

void can_i_handle_permission_check_request(struct call *call)
{
    static const struct call_ops ops = { .run = run };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .resources = &any_user, .n_resources = 1, .consistency = CALL_STRICT
    };
    call_submit(call, request);
}
