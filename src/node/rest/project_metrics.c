/* Executes the REST calls that set, list and remove a project's metrics. */
#include "api/rest/access/metric.h"
#include "base/check.h"
#include "base/format.h"
#include "core/project/project.h"
#include "core/rollout/rollout.h"
#include "core/txn/txn.h"
#include "node/config/config.h"
#include "node/rest/rest_int.h"

struct metric_call {
    struct call_request request;
    struct call_resource resource;
    struct metric_request *asked;
    struct node *node;
    struct arena *arena;
    const char *detail; /* of a refusal */
};

#define FAIL(c, e, ...) ((c)->detail = arena_format((c)->arena, __VA_ARGS__), (e))

static enum err describe(struct call_request *request)
{
    struct metric_call *c = request->context;
    struct project_role role;
    bool belongs = project_role_of(c->node->machine.auth, request->user, c->asked->project, &role);
    if (request->writes)
        c->resource.verb = belongs && role.kind == PROJECT_OWNER ? CALL_USER : CALL_ADMIN;
    else
        c->resource.verb = belongs ? CALL_USER : CALL_READ;
    c->detail = NULL;
    return ERR_OK;
}

/* Applications learn a metric's kind from the project, so it must last as long as a rollout that
 * watches it. */
static enum err check_unwatched(struct metric_call *c)
{
    const struct rollout_set *set =
        rollout_get_rollouts_still_in_effect(config_get_rollout_index(c->node));
    for (size_t i = 0; i < set->n; i++) {
        const struct rollout *r = set->items[i];
        if (span_equal(r->plan.project, c->asked->project) &&
            rollout_plan_watches(&r->plan, c->asked->metric.name))
            return FAIL(c, ERR_PROJECT_CONFLICT,
                        "rollout %lld watches the metric %.*s; wait for its end, or abort it",
                        (long long)r->id, SPAN_ARG(c->asked->metric.name));
    }
    return ERR_OK;
}

/* Without its metric, a guard's plan could not start any rollout. */
static enum err check_unguarded(struct metric_call *c)
{
    struct kv_range range = { .key = keys_prefix(KEYS_GUARD),
                              .range_end = keys_prefix_end(KEYS_GUARD) };
    struct kv_range_result guards;
    CHECK(kv_range(c->node->machine.kv, &range, c->arena, &guards) == ERR_OK);
    for (size_t i = 0; i < guards.n; i++) {
        struct span name = span_from(kv_key(guards.items[i]), range.key.len);
        struct jdoc *guard;
        struct jdoc_fault fault;
        if (!(span_equal(project_name_of(name), c->asked->project) ||
              span_starts(c->asked->project, name)) ||
            jdoc_read(kv_value(guards.items[i]), c->arena, &guard, &fault) != ERR_OK)
            continue;
        if (rollout_request_watches(jdoc_get(guard, "rollout"), c->asked->metric.name))
            return FAIL(c, ERR_PROJECT_CONFLICT,
                        "the plan of guard %.*s watches the metric %.*s; first take it out "
                        "of that plan",
                        SPAN_ARG(name), SPAN_ARG(c->asked->metric.name));
    }
    return ERR_OK;
}

static enum err check_always(struct metric_call *c, const struct project *p,
                             struct project_metrics all, const struct outcome_metric *m)
{
    size_t others = 0;
    for (uint32_t i = 0; m->environments && i < m->environments->n; i++)
        if (!project_has_environment(c->node->machine.kv, p, m->environments->items[i].text))
            return FAIL(c, ERR_BAD_REQUEST,
                        "always: project %.*s has no environment %.*s; an environment that the "
                        "project has added needs its full name",
                        SPAN_ARG(p->name), SPAN_ARG(m->environments->items[i].text));
    for (size_t i = 0; i < all.n; i++)
        others += all.items[i].always && !span_equal(all.items[i].name, m->name);
    if (m->always && others >= PROJECT_ALWAYS_METRICS_MAX)
        return FAIL(c, ERR_METRICS_TOO_MANY,
                    "at most %d metrics can watch every rollout; name the others with --watch",
                    PROJECT_ALWAYS_METRICS_MAX);
    return ERR_OK;
}

static enum err plan_set(struct metric_call *c, const struct project *p, struct span key,
                         struct txn *t)
{
    struct project_metrics all = project_list_metrics(c->node->machine.kv, p->name, c->arena);
    struct outcome_metric *m = &c->asked->metric;
    const struct outcome_metric *old = project_find_metric(all, m->name);
    struct buf value;
    struct jsonw w = { .out = &value };
    if (!old && all.n >= PROJECT_METRICS_MAX)
        return ERR_METRICS_TOO_MANY;
    const struct kv_version *stored = old ? kv_get(c->node->machine.kv, key, 0) : NULL;
    c->detail = metric_apply_fields(
        c->asked, stored ? arena_copy(c->arena, kv_value(stored)) : SPAN(""), c->arena);
    if (c->detail)
        return ERR_BAD_REQUEST;
    enum err e = jdoc_get(c->asked->fields, "always") ? check_always(c, p, all, m) : ERR_OK;
    if (e == ERR_OK && old && old->kind != m->kind)
        e = check_unwatched(c);
    if (e != ERR_OK)
        return e;
    buf_open(&value, &c->node->alloc);
    jsonw_object(&w);
    outcome_metric_write_json(&w, m);
    jsonw_object_end(&w);
    txn_put(t, key, &value);
    return ERR_OK;
}

static enum err plan_removal(struct metric_call *c, struct span key, struct txn *t)
{
    if (!kv_get(c->node->machine.kv, key, 0))
        return FAIL(c, ERR_METRIC_NOT_FOUND, "project %.*s has no metric %.*s",
                    SPAN_ARG(c->asked->project), SPAN_ARG(c->asked->metric.name));
    txn_require_unchanged(t, c->node->machine.kv, key);
    txn_delete(t, key, SPAN_NONE);
    enum err e = check_unwatched(c);
    return e == ERR_OK ? check_unguarded(c) : e;
}

static enum err execute(struct metric_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    struct call *call = c->request.call;
    struct txn t = { .arena = c->arena };
    struct project p;
    if (!project_load(kv, c->asked->project, c->arena, &p))
        return ERR_PROJECT_NOT_FOUND;
    if (!c->request.writes) {
        struct http_answer a;
        metric_answer_list(project_list_metrics(kv, p.name, c->arena), c->arena, &a);
        call_answer_http(call, &a);
        return ERR_OK;
    }
    struct span key = project_metric_key(p.name, c->asked->metric.name, c->arena);
    enum err e = call->rest->deletes ? plan_removal(c, key, &t) : plan_set(c, &p, key, &t);
    if (e != ERR_OK)
        return e;
    txn_require_unchanged(&t, kv, c->resource.key);
    txn_require_no_put_in_prefix(&t, kv, project_metric_key(p.name, SPAN_NONE, c->arena));
    /* An owner has no permission on the key, so the server writes it. */
    struct request r = txn_to_request(&t, true);
    call_commit(&c->request, &r);
    return ERR_OK;
}

static void run(struct call_request *request)
{
    enum err e = execute(request->context);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct http_answer a;
    (void)reply;
    metric_answer_done(request->call->rest, &request->call->arena, &a);
    call_answer_http(request->call, &a);
}

static void refused(struct call_request *request, enum err e)
{
    struct metric_call *c = request->context;
    if (e == ERR_PERMISSION_DENIED)
        c->detail = arena_format(
            c->arena,
            request->writes
                ? "permission denied: only an owner of project %.*s manages its metrics; ask one"
                : "permission denied: you are not a member of a project %.*s",
            SPAN_ARG(c->asked->project));
    if (c->detail)
        call_refuse_http(request->call, e, c->detail);
    else
        call_end(request->call, e);
}

void project_metrics_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused
    };
    struct metric_call *c = ARENA_NEW(&call->arena, struct metric_call);
    c->asked = call->rest->metric;
    c->node = call->node;
    c->arena = &call->arena;
    c->resource.key = project_record_key(c->asked->project, c->arena);
    bool writes = c->asked->metric.name.len > 0;
    bool strict = writes || call_consistency_needs_read_index(call);
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes };
    call_submit(call, &c->request);
}
