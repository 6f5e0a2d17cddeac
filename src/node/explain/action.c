/* Translates a verb on a resource into the requests that have to be authorized.
 *
 * "write" checks both put and delete. "approve" checks approving a draft and approving waves, and
 * one of them is enough. "override" checks a put through etcd's API. "admin" checks a config's
 * schema, whatever the environment, or a flag's shared rules. Nothing that depends on a particular
 * request is checked, such as values, quotas, running rollouts or ownership. */
#include "api/rest/secret/secret.h"
#include "core/coordinate/coordinate.h"
#include "base/text.h"
#include "core/lock/lock.h"
#include "node/config/config.h"
#include "node/explain/explain_int.h"
#include "node/registry/registry.h"

static struct request *add_request(struct can_i_evaluation *x, struct request r)
{
    CHECK(x->action.n_requests < EXPLAIN_REQUESTS_MAX);
    x->action.requests[x->action.n_requests] = r;
    return &x->action.requests[x->action.n_requests++];
}

static struct request *add_resource(struct can_i_evaluation *x, struct call_resource resource)
{
    return add_request(x, call_resource_to_request(resource));
}

static void add_update(struct can_i_evaluation *x, struct span key)
{
    add_resource(x, call_acl_resource_for_key(CALL_READ, key));
    add_resource(x, call_acl_resource_for_key(CALL_PUT, key));
}

/* True if the verb in the can-i query covers `verb`. The query's verb "write" covers both put and
 * delete. */
static bool includes(const struct can_i_evaluation *x, const char *verb)
{
    return span_is(x->query->verb, verb) ||
           (span_is(x->query->verb, "write") && strcmp(verb, "read") != 0);
}

static enum err plan_rest(struct can_i_evaluation *x, const char *verb, struct request *out,
                          const char **detail)
{
    struct rest_call *c = ARENA_NEW(x->arena, struct rest_call);
    enum err e = can_i_build_sample_request(x->query, verb, x->arena, c, detail);
    c->world = x->caller;
    c->untyped = false; /* The sample value need not fit the type of the config. */
    c->flags = config_get_flag_cache(x->node);
    if (e == ERR_OK)
        e = rest_plan_store_request(c, x->node->machine.kv, x->arena, detail);
    *out = c->request;
    return e;
}

static enum err add_rest(struct can_i_evaluation *x, const char *verb, const char **detail)
{
    return plan_rest(x, verb, add_request(x, (struct request){ 0 }), detail);
}

/* Adds `read` to the requests to authorize.
 *
 * Also sets x->action.scope to the environment that defines the config or flag, since the user
 * needs a grant there. The scope is set only if the caller of can-i may read the queried key.
 * Otherwise, naming a parent environment would reveal that the key exists in it. */
static void add_read(struct can_i_evaluation *x, struct request read)
{
    struct request own =
        call_resource_to_request(call_acl_resource_for_key(CALL_READ, x->action.key));
    struct span name;
    CHECK(read.type == REQUEST_RANGE);
    add_request(x, read);
    if (x->caller->permits(x->caller->context, &own) != ERR_OK)
        return;
    if (x->query->kind == CAN_I_CONFIG)
        config_split_key(read.range.key, &x->action.scope, &name);
    else if (!flagset_key_split(read.range.key, &x->action.scope, &name))
        x->action.scope = x->query->scope;
}

static enum err build_config(struct can_i_evaluation *x, const char **detail)
{
    const struct can_i_query *q = x->query;
    struct explain_action *a = &x->action;
    struct request read;
    if (span_is(q->verb, "admin") && q->kind == CAN_I_CONFIG)
        return add_rest(x, "admin", detail);
    enum err e = plan_rest(x, "read", &read, detail); /* also validates the names */
    if (e != ERR_OK)
        return e;
    a->key = (q->kind == CAN_I_FLAG ? flagset_key : config_build_store_key)(x->arena, q->scope,
                                                                            q->resource);
    a->draft = span_is(q->verb, "propose")   ? DRAFT_PROPOSE
               : span_is(q->verb, "approve") ? DRAFT_APPROVE
                                             : DRAFT_PUBLISH;
    a->on_draft = a->draft != DRAFT_PUBLISH || span_is(q->verb, "publish");
    if (a->on_draft) /* The user also needs permission to write the draft's own record. */
        add_update(x, draft_key(x->arena, 1, ""));
    if (span_is(q->verb, "admin")) {
        a->key = ARENA_JOIN(x->arena, keys_prefix(KEYS_FLAGSET), q->scope);
        add_update(x, a->key);
    }
    if (includes(x, "read"))
        add_read(x, read);
    if (span_is(q->verb, "override"))
        add_resource(x, call_acl_resource_for_key(CALL_PUT, a->key))->plain = true;
    if (includes(x, "put"))
        e = add_rest(x, "put", detail);
    return e == ERR_OK && includes(x, "delete") ? add_rest(x, "delete", detail) : e;
}

static void build_secret(struct can_i_evaluation *x)
{
    const struct can_i_query *q = x->query;
    struct secret_ask request = { .verb = span_is(q->verb, "admin") ? SECRET_ROTATE : SECRET_GET,
                                  .name_space = q->scope,
                                  .path = q->resource };
    struct request *read = add_request(x, (struct request){ 0 });
    rest_build_secret_request(&request, x->arena, read);
    if (!span_is(q->verb, "reveal"))
        add_resource(x, call_acl_resource_for_key(CALL_PUT, read->range.key));
}

/* Lists the permissions needed to read or change a service.
 *
 * A change is checked as a write to a dummy instance whose host and ID are "-". An instance has
 * three keys: record, health and maintenance. A real write compares each key before it writes it,
 * so a change needs both read and write permission on all three. */
static void build_service(struct can_i_evaluation *x)
{
    const struct can_i_query *q = x->query;
    if (includes(x, "read")) {
        add_resource(x, registry_acl_resource_for_lookup(q->scope, q->resource, x->arena));
        return;
    }
    struct span record =
        registry_instance_acl_resource(q->scope, q->resource, SPAN("-"), SPAN("-"), x->arena).key;
    struct span instance = span_from(record, keys_prefix(KEYS_SERVICE).len);
    add_update(x, record);
    add_update(x, ARENA_JOIN(x->arena, keys_prefix(KEYS_HEALTH), instance));
    add_update(x, ARENA_JOIN(x->arena, keys_prefix(KEYS_MAINTENANCE), instance));
}

static void build_key(struct can_i_evaluation *x, struct span key, bool raw)
{
    if (includes(x, "read"))
        add_resource(x, call_acl_resource_for_key(CALL_READ, key))->plain = raw;
    if (includes(x, "put"))
        add_resource(x, call_acl_resource_for_key(CALL_PUT, key))->plain = raw;
    if (includes(x, "delete"))
        add_resource(x, call_acl_resource_for_key(CALL_DELETE, key))->plain = raw;
}

/* The resource is PROJECT/NAME. */
static void build_lock(struct can_i_evaluation *x)
{
    struct lock_name lock = { .name = x->query->resource, .environment = x->query->scope };
    lock.project = span_cut(&lock.name, '/');
    add_resource(x, call_acl_resource_for_key(includes(x, "read") ? CALL_READ : CALL_PUT,
                                              lock_queue(lock, x->arena)));
}

enum err can_i_resolve_action_to_authorize(struct can_i_evaluation *evaluation, const char **detail)
{
    const struct can_i_query *q = evaluation->query;
    CHECK(q->kind != CAN_I_VAULT);
    evaluation->action.scope = q->scope;
    if (q->kind == CAN_I_CONFIG || q->kind == CAN_I_FLAG)
        return build_config(evaluation, detail);
    if (q->kind == CAN_I_SECRET)
        build_secret(evaluation);
    else if (q->kind == CAN_I_SERVICE)
        build_service(evaluation);
    else if (q->kind == CAN_I_LOCK)
        build_lock(evaluation);
    else if (q->kind == CAN_I_CONSUL)
        build_key(evaluation, consul_kv_build_store_key(q->resource, evaluation->arena), false);
    else if (q->kind == CAN_I_KEY)
        build_key(evaluation, q->resource, true);
    return ERR_OK;
}
