/* Decides a question about access for can-i and who-can. The native API is asked first. If it
 * refuses, the other APIs that reach the same data are asked. */
#include "core/secret/secret.h"
#include "node/consul/consul.h"
#include "node/explain/explain_int.h"
#include "node/vault/explain.h"

/* Turns a "yes" into a "no" if a Vault policy denies what the roles allow. */
static void apply_deny_rules(struct can_i_evaluation *x)
{
    const struct can_i_query *q = x->query;
    struct secret_access access = { SECRET_GET, q->resource, .raw = q->kind == CAN_I_KEY };
    if (q->kind == CAN_I_SECRET)
        access.key = x->action.requests[0].range.key;
    if (q->kind == CAN_I_SECRET || q->kind == CAN_I_KEY)
        vault_explain_deny(x->node, x->machine->auth, q->user, &access, x->arena, &x->result);
}

static enum err explain_native(struct can_i_evaluation *x, const char **detail)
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
    if (x->result.allowed && auth_enabled(x->node->machine.auth))
        apply_deny_rules(x);
    if (x->result.allowed)
        can_i_evaluate_guards_for_action(x);
    if (x->result.allowed && q->kind == CAN_I_CONFIG && span_is(q->verb, "admin"))
        x->result.reason = arena_format(x->arena,
                                        "%s; this is about the schema, which all environments "
                                        "share, so changing it needs admin in all of them",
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
    return explain_native(x, detail);
}

/* etcd's API can write the key of a config or flag. That needs no permission to read it, and only a
 * guard with refuse_raw applies. */
static void try_raw_write(struct can_i_evaluation *x)
{
    struct can_i_query q = { x->query->user, x->query->verb, CAN_I_KEY, x->action.key, SPAN_NONE };
    struct can_i_evaluation raw = { .node = x->node,
                                    .arena = x->arena,
                                    .query = &q,
                                    .caller = x->caller,
                                    .machine = x->machine,
                                    .only_yes = true };
    const char *unused;
    if (span_is(q.verb, "admin") && x->query->kind == CAN_I_FLAG)
        q.verb = SPAN("put");
    if (!span_is(q.verb, "put") && !span_is(q.verb, "delete") && !span_is(q.verb, "write"))
        return;
    if (explain_native(&raw, &unused) != ERR_OK || !raw.result.allowed)
        return;
    raw.result.api = "etcd";
    raw.result.reason =
        arena_format(x->arena, "only as a raw write through etcd's API: %s", raw.result.reason);
    if (can_i_is_guarded(&x->result))
        raw.result.reason =
            arena_format(x->arena, "%s. Otherwise, %s", raw.result.reason, x->result.reason);
    x->result = raw.result;
}

static bool is_served_by_vault(const struct can_i_query *q)
{
    return q->kind == CAN_I_SECRET || q->kind == CAN_I_VAULT;
}

void explain_try_userpass(struct can_i_evaluation *x)
{
    struct bearer_token token;
    if (!x->result.allowed && is_served_by_vault(x->query) &&
        vault_preview_userpass(x->node, x->query->user, x->arena, &token) &&
        vault_explain_token(x->node, x->query, &token, x->arena, &x->result))
        x->result.reason =
            arena_format(x->arena, "after a login at auth/userpass, %s", x->result.reason);
}

/* Only root learns that a project does not exist. Others get the same "no" as any non-member. */
static bool is_about_missing_project(const struct can_i_evaluation *x)
{
    struct request admin = call_resource_to_request((struct call_resource){ .verb = CALL_ADMIN });
    return x->query->kind == CAN_I_PROJECT && !project_exists(x->machine->kv, x->query->resource) &&
           x->caller->permits(x->caller->context, &admin) == ERR_OK;
}

enum err explain_decide(struct can_i_evaluation *x, const char **detail)
{
    const struct can_i_query *q = x->query;
    struct bearer_token own = { .user = q->user };
    struct span environment, key;
    if (is_about_missing_project(x)) {
        *detail = NULL;
        return ERR_PROJECT_NOT_FOUND;
    }
    if (q->kind == CAN_I_CONSUL && !x->vault_only &&
        consul_map_key_to_config(x->node, q->resource, &environment, &key))
        return explain_consul_config(x, environment, key, detail);
    if (q->kind != CAN_I_VAULT && !x->vault_only) {
        enum err e = explain_native(x, detail);
        if (e != ERR_OK || x->result.allowed)
            return e;
        if (q->kind == CAN_I_CONFIG || q->kind == CAN_I_FLAG)
            try_raw_write(x);
    }
    if (is_served_by_vault(q))
        vault_explain_token(x->node, q, x->token ? x->token : &own, x->arena, &x->result);
    return ERR_OK;
}
