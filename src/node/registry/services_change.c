/* Plans the service changes of a /v1/txn transaction against the current state. If that state
 * changes before the commit, the transaction fails and is planned again. */
#include "api/rest/rest.h"
#include "api/rest/service/service.h"
#include "base/check.h"
#include "node/registry/registry_int.h"

static void set_error(struct service_change *x, enum err e, const char *detail)
{
    x->err = e;
    x->detail = detail ? detail : err_text(e);
}

/* Completes a registration with the caller's host and validates it. Returns the error text, or
 * NULL. */
static const char *complete_registration(struct call *call, struct service_request *s)
{
    const char *why = NULL;
    if (s->verb == SERVICE_REGISTER && !s->agent.len) {
        s->ns = s->names_ns ? s->ns : registry_default_namespace(call);
        why = rest_fill_in_and_validate_registration(
            s, registry_get_caller_host_ip(call, &call->http), &call->arena);
        why = why ? why : registry_validate_health_checks(call->node, &s->record);
    }
    return why;
}

/* Checks the caller's permission on the instance. This is done even if there is nothing to write,
 * so that an unauthorized caller cannot learn whether the instance exists. */
static enum err permitted(struct call *call, const struct service_request *s)
{
    struct arena *turn = &call->node->turn;
    return call_authorize(call,
                          registry_instance_acl_resource(s->ns, s->name, s->agent, s->id, turn));
}

/* Builds in `out` the transaction that registers an instance. TTL checks start as passing, because
 * a registration counts as a heartbeat. Other checks keep their last result if the instance already
 * had them. */
static enum err plan_register(struct node *n, const struct catalog_write_context *x,
                              const struct service_request *s, bool dry_run, struct txn *out)
{
    const struct catalog_agent *agent = catalog_find_agent(x->catalog, s->ns, s->agent);
    const struct catalog_instance *before = agent ? catalog_find_instance(agent, s->id) : NULL;
    struct catalog_record r = s->record, was = { .n_checks = 0 };
    r.checks = ARENA_ARRAY(x->arena, struct catalog_check, r.n_checks + 1);
    if (before && before->record)
        catalog_read_instance_record(before, x->arena, &was);
    for (size_t i = 0; i < r.n_checks; i++) {
        struct catalog_check *c = &r.checks[i];
        *c = s->record.checks[i];
        c->status = c->ttl_ms ? CATALOG_PASSING : c->initial;
        for (size_t k = 0; k < was.n_checks && !c->ttl_ms; k++)
            if (span_equal(was.checks[k].id, c->id)) {
                c->status = was.checks[k].status;
                c->output = was.checks[k].output;
                c->since_ms = was.checks[k].since_ms;
            }
    }
    for (const struct catalog_check_timer *t = before && !dry_run ? before->ttl : NULL; t;
         t = t->next)
        registry_record_client_heartbeat(n, before, t->at);
    return catalog_build_overwrite_instance_txn(x, s->id, &r, out);
}

static enum err plan_one(struct call *call, const struct service_request *s, struct txn *out)
{
    struct node *n = call->node;
    struct catalog_write_context x = { .catalog = registry_get_catalog_if_ready(n),
                                       .kv = n->machine.kv,
                                       .ns = catalog_escape_name(s->ns, &call->arena),
                                       .agent = s->agent,
                                       .now_ms = loop_wall_ms(n->loop),
                                       .arena = &call->arena };
    if (!x.catalog)
        return ERR_UNHEALTHY;
    registry_record_who_registered_checks(call, s->record.checks, s->record.n_checks);
    if (s->verb == SERVICE_REGISTER)
        return plan_register(n, &x, s, call->rest->change->dry_run || call->waiter.dry_run, out);
    struct catalog_write w = { .op = s->verb == SERVICE_MAINTAIN ? CATALOG_MAINTAIN
                                                                 : CATALOG_DEREGISTER,
                               .ns = s->ns,
                               .agent = s->agent,
                               .id = s->id,
                               .service = s->name,
                               .on = s->on,
                               .text = s->text };
    return catalog_build_write_txn(&x, &w, out);
}

static bool is_duplicate(const struct service_changes *c, size_t at)
{
    const struct service_request *s = c->items[at].ask;
    for (size_t i = 0; i < at; i++) {
        const struct service_request *o = c->items[i].ask;
        if (span_equal(o->id, s->id) && span_equal(o->agent, s->agent) &&
            catalog_compare_ignoring_case(o->ns, s->ns) == 0)
            return true;
    }
    return false;
}

/* The compares and operations collected for the transaction. Collecting stops once there are more
 * than one transaction allows. change_set_build_txn later reports that excess as an error. */
struct plan {
    struct kv_compare *compares;
    struct kv_op *ops;
    size_t n_compares, n_ops;
};

static void add(struct plan *p, const struct txn *t)
{
    if (p->n_ops > KV_OPS_MAX || p->n_compares > KV_OPS_MAX)
        return;
    memcpy(p->compares + p->n_compares, t->compares, t->n_compares * sizeof(*t->compares));
    memcpy(p->ops + p->n_ops, t->ops, t->n_ops * sizeof(*t->ops));
    p->n_compares += t->n_compares;
    p->n_ops += t->n_ops;
}

void services_add_to_change_set(struct call *call)
{
    struct change_set *set = call->rest->change;
    struct service_changes *c = set->services;
    struct plan p = { .n_ops = 0 };
    struct txn t;
    p.compares = ARENA_ARRAY(&call->arena, struct kv_compare, KV_OPS_MAX + TXN_MAX);
    p.ops = ARENA_ARRAY(&call->arena, struct kv_op, KV_OPS_MAX + TXN_MAX);
    for (size_t i = 0; i < c->n && !c->n_errors; i++) {
        struct service_change *x = &c->items[i];
        const char *why = complete_registration(call, x->ask);
        enum err e = why ? ERR_BAD_REQUEST : permitted(call, x->ask);
        if (e == ERR_OK && x->ask->verb == SERVICE_REGISTER &&
            (why = rest_new_instance_error(x->ask, registry_get_catalog_if_ready(call->node))))
            e = ERR_BAD_REQUEST;
        if (e == ERR_OK && is_duplicate(c, i)) {
            why = "this instance is changed twice";
            e = ERR_KEY_DUPLICATE;
        }
        if (e == ERR_OK)
            e = plan_one(call, x->ask, &t);
        if (e == ERR_INSTANCE_NOT_FOUND)
            why = "no instance is registered with this ID";
        x->detail = NULL;
        if (e != ERR_OK) {
            set_error(x, e, why);
            continue;
        }
        x->changes = t.n_ops > 0;
        add(&p, &t);
    }
    set->more = (struct kv_txn){
        .compares = p.compares, .success = p.ops, .n_compares = p.n_compares, .n_success = p.n_ops
    };
}
