/* Lists a project's environments, adds and removes its own ones, and removes those that expire. */
#include "api/rest/access/own_environment.h"
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/project/own.h"
#include "core/rollout/rollout.h"
#include "node/config/config.h"
#include "node/rest/rest_int.h"

enum { REMOVALS_PER_TICK = 50 };

struct environment_call {
    struct call_request request;
    struct call_resource resource;
    struct project project;
    struct own_environment environment;
    struct own_environment_plan plan;
};

/* The fence makes a concurrent write of the environment start again, so that it leaves nothing. */
static struct request as_server(struct kv_txn txn, bool removes)
{
    static const struct request_fence fence = { .puts = true };
    return (struct request){ .type = REQUEST_TXN,
                             .txn = txn,
                             .fence = removes ? &fence : NULL,
                             .auth_revision = REQUEST_BY_NODE };
}

/* A rollout would write its values into the removed environment when it ends. */
static int64_t find_rollout(struct node *n, struct span environment)
{
    const struct rollout_set *all = rollout_get_active_rollouts(config_get_rollout_index(n));
    for (size_t i = 0; i < all->n; i++)
        for (size_t k = 0; k < all->items[i]->plan.n_changes; k++) {
            struct span in, name;
            rollout_parse_key_environment_and_name(all->items[i]->plan.changes[k].key, &in, &name);
            if (span_equal(in, environment))
                return all->items[i]->id;
        }
    return 0;
}

static enum err plan_removal(struct node *n, const struct own_environment *e, bool forced,
                             struct arena *arena, struct own_environment_plan *out)
{
    int64_t rollout = find_rollout(n, e->name);
    if (!rollout)
        return own_environment_plan_remove(n->machine.kv, n->machine.auth, e, forced, arena, out);
    out->detail =
        arena_format(arena, "rollout %lld runs in %.*s; end it first with confman rollout abort",
                     (long long)rollout, SPAN_ARG(e->short_name));
    return ERR_PROJECT_CONFLICT;
}

/* ---- calls ---- */

static enum project_role_kind role_of_caller(const struct environment_call *c)
{
    struct project_role role;
    if (call_may_access_list_item(&c->request, (struct call_resource){ .verb = CALL_ADMIN }))
        return PROJECT_OWNER;
    const struct auth *auth = c->request.call->node->machine.auth;
    return project_role_of(auth, c->request.user, c->project.name, &role) ? role.kind
                                                                          : PROJECT_VIEWER;
}

static enum err plan_add(struct environment_call *c)
{
    struct call *call = c->request.call;
    const struct machine *m = &call->node->machine;
    const struct own_environment_request *asked = call->rest->own_environment;
    c->environment = (struct own_environment){
        .project = asked->project,
        .short_name = asked->name,
        .parent = asked->parent,
        .created_by = arena_copy(&call->arena, c->request.user),
        .expires_ms = asked->ttl_s ? loop_wall_ms(call->node->loop) + asked->ttl_s * 1000 : 0,
        .personal = asked->personal
    };
    return own_environment_plan_add(m->kv, m->auth, &c->project, role_of_caller(c), &c->environment,
                                    &call->arena, &c->plan);
}

static enum err plan_remove(struct environment_call *c)
{
    struct call *call = c->request.call;
    struct arena *arena = &call->arena;
    const struct kv *kv = call->node->machine.kv;
    const struct own_environment_request *asked = call->rest->own_environment;
    struct span name =
        own_environment_resolve(kv, asked->project, c->request.user, asked->name, arena);
    if (project_has(c->project.environments, name)) {
        c->plan.detail = arena_format(arena,
                                      "%.*s is shared with other projects; root takes it out of "
                                      "this one with confman project set --environments",
                                      SPAN_ARG(name));
        return ERR_PROJECT_CONFLICT;
    }
    if (!own_environment_load(kv, name, arena, &c->environment) ||
        !span_equal(c->environment.project, asked->project)) {
        c->plan.detail = "the project has no such environment; see confman environment list";
        return ERR_NOT_FOUND;
    }
    c->plan.detail =
        own_environment_removal_denial(&c->environment, c->request.user, role_of_caller(c), arena);
    return c->plan.detail
               ? ERR_PERMISSION_DENIED
               : plan_removal(call->node, &c->environment, asked->forced, arena, &c->plan);
}

static void run(struct call_request *request)
{
    struct environment_call *c = request->context;
    struct call *call = request->call;
    const struct machine *m = &call->node->machine;
    struct http_answer a;
    c->plan.detail = NULL;
    if (!project_load(m->kv, call->rest->own_environment->project, &call->arena, &c->project)) {
        call_refuse(request, ERR_PROJECT_NOT_FOUND);
        return;
    }
    if (!request->writes) {
        own_environment_answer_list(m->kv, &c->project, &call->arena, &a);
        call_answer_http(call, &a);
        return;
    }
    enum err e = call->rest->deletes ? plan_remove(c) : plan_add(c);
    struct request r = as_server(c->plan.txn, call->rest->deletes);
    if (e == ERR_OK)
        call_commit(request, &r);
    else
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct environment_call *c = request->context;
    struct call *call = request->call;
    struct http_answer a;
    (void)reply;
    if (call->rest->deletes) {
        struct jsonw *w = http_begin_json_response(&call->arena);
        jsonw_put_bool(w, "deleted", true);
        http_finish_json_response(w, 200, &call->arena, &a);
    } else {
        own_environment_answer_added(call->node->machine.kv, &c->project, c->environment.name,
                                     !c->plan.renews, &call->arena, &a);
    }
    call_answer_http(call, &a);
}

static void refused(struct call_request *request, enum err e)
{
    struct environment_call *c = request->context;
    struct call *call = request->call;
    if (e == ERR_PERMISSION_DENIED && !c->plan.detail)
        c->plan.detail =
            arena_format(&call->arena, "permission denied: you are not a member of a project %.*s",
                         SPAN_ARG(call->rest->own_environment->project));
    if (c->plan.detail)
        call_refuse_http(call, e, c->plan.detail);
    else
        call_end(call, e);
}

void own_environments_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .committed = committed, .refused = refused };
    struct environment_call *c = ARENA_NEW(&call->arena, struct environment_call);
    bool writes = !http_method_in_list("GET, HEAD", call->http.method);
    c->resource = call_acl_resource_for_key(
        CALL_READ, project_record_key(call->rest->own_environment->project, &call->arena));
    c->request =
        (struct call_request){ .ops = &ops,
                               .context = c,
                               .resources = &c->resource,
                               .n_resources = 1,
                               .consistency = writes || call_consistency_needs_read_index(call)
                                                  ? CALL_STRICT
                                                  : CALL_AVAILABLE,
                               .writes = writes };
    call_submit(call, &c->request);
}

/* ---- expiry ---- */

struct sweep {
    struct node *node;
    const struct kv_version *expired[REMOVALS_PER_TICK];
    size_t n;
};

static bool note_if_expired(void *context, struct span key, const struct kv_version *v)
{
    struct sweep *s = context;
    if (!span_starts(key, keys_prefix(KEYS_ENV_OWN)))
        return false;
    int64_t ms = v ? own_environment_expiry_ms(v) : 0;
    if (ms && ms <= loop_wall_ms(s->node->loop))
        s->expired[s->n++] = v;
    return s->n < REMOVALS_PER_TICK;
}

static void remove_expired(struct node *n, const struct kv_version *record)
{
    struct own_environment e;
    struct own_environment_plan plan;
    if (!own_environment_parse(record, &n->turn, &e) ||
        plan_removal(n, &e, true, &n->turn, &plan) != ERR_OK)
        return;
    struct request r = as_server(plan.txn, true);
    r.author = SPAN("expiry");
    if (replica_propose(n, &r, NULL, 0) != ERR_OK)
        return;
    n->subsystems.hooks->audit_write(n, &r, "expiry");
    slog(SLOG_INFO, "removing an expired environment", "environment=%.*s", SPAN_ARG(e.name));
}

static void tick(struct node *n)
{
    struct sweep s = { .node = n };
    if (!replica_is_home_region_leader(n) || !replica_is_caught_up_leader(n) ||
        !replica_clock_is_trusted(n))
        return;
    kv_scan(n->machine.kv, keys_prefix(KEYS_ENV_OWN), 0, note_if_expired, &s);
    for (size_t i = 0; i < s.n; i++)
        remove_expired(n, s.expired[i]);
}

static void measure(struct node *n, struct gauges *g)
{
    g->own_environments =
        (double)kv_count(n->machine.kv, keys_prefix(KEYS_ENV_OWN), keys_prefix_end(KEYS_ENV_OWN));
}

const struct subsystem own_environments_subsystem = { .name = "own_environments",
                                                      .tick = tick,
                                                      .measure = measure };
