/* Executes the REST calls about projects, and passes on those about their members and keys. */
#include "base/format.h"
#include "core/config/sharing.h"
#include "node/call/rest/project_key.h"
#include "node/rest/projects_int.h"

static struct project_view view_of(const struct project_call *c)
{
    struct call_resource admin = { .verb = CALL_ADMIN };
    struct project_role key;
    if (!call_application_key(c->request.call, &key))
        key = (struct project_role){ 0 };
    return (struct project_view){ .kv = c->machine->kv,
                                  .auth = c->machine->auth,
                                  .caller = c->request.user,
                                  .sees_all = call_may_access_list_item(&c->request, admin),
                                  .key = key,
                                  .journal = c->machine->journal,
                                  .now_ms = loop_wall_ms(c->request.call->node->loop),
                                  .cors = span_text(c->request.call->node->params.cors) };
}

/* ---- projects ---- */

static enum err list_projects(struct project_call *c)
{
    struct call *call = c->request.call;
    struct kv_range_result all = project_list(c->machine->kv, c->arena);
    const struct kv_version **readable =
        ARENA_ARRAY(c->arena, const struct kv_version *, all.n + 1);
    struct kv_range_result shown = { .items = readable };
    struct project_view view = view_of(c);
    struct http_answer a;
    for (size_t i = 0; i < all.n; i++)
        if (call_may_access_list_item(&c->request,
                                      call_acl_resource_for_key(CALL_READ, kv_key(all.items[i]))))
            readable[shown.n++] = all.items[i];
    project_answer_list(call->rest, &view, &shown, c->arena, &a);
    call_answer_http(call, &a);
    return ERR_OK;
}

static enum err get_project(struct project_call *c)
{
    struct project_view view = view_of(c);
    struct http_answer a;
    project_answer_one(&view, &c->change.project, c->arena, &a);
    call_answer_http(c->request.call, &a);
    return ERR_OK;
}

/* Applies the request's fields to the stored project, or to the defaults. */
static enum err merge_fields(struct project_call *c)
{
    struct project *p = &c->change.project;
    const struct jdoc *fields = c->asked->fields;
    const char *why = c->change.creates ? project_parse_new(c->asked->name, fields, c->arena, p)
                                        : project_parse_fields(fields, c->arena, p);
    if (why || (why = project_error(p, c->arena)))
        return project_call_fail(c, ERR_PROJECT_INVALID, why);
    /* A new project needs the name of each role. */
    p->has_auditor |= c->change.creates || project_add_auditor(p, c->machine->auth, c->arena);
    if (!c->change.creates)
        return ERR_OK;
    struct project_adoption *a = &c->change.adopted;
    *a = project_find_adopted(c->machine->kv, c->machine->auth, p, c->arena);
    project_find_rules(c);
    return ERR_OK;
}

static enum err check_preconditions(struct project_call *c)
{
    const struct rest_call *rest = c->request.call->rest;
    const struct kv_version *v =
        kv_get(c->machine->kv, project_record_key(c->asked->name, c->arena), 0);
    if (v && rest->create_only)
        return project_call_fail(c, ERR_PRECONDITION,
                                 "the project exists already; change it with confman project set");
    if (!v && rest->must_exist)
        return ERR_PROJECT_NOT_FOUND;
    if (rest->has_version && rest->version != (v ? kv_get_cumulative_version_number(v) : 0))
        return project_call_fail(c, ERR_PRECONDITION,
                                 "the project has another version; read it again");
    return ERR_OK;
}

static void answer_put(struct project_call *c)
{
    struct project_view view = view_of(c);
    struct http_answer a;
    project_answer_put(c->request.call->rest, &view, &c->change, c->arena, &a);
    call_answer_http(c->request.call, &a);
}

/* New environments and the guard obey the same rules as those that are written by hand. */
static bool passes_config_rules(struct project_call *c, struct request *r)
{
    struct call *call = c->request.call;
    struct rest_call *rest = call->rest;
    bool dry_run = rest->dry_run;
    rest->request = *r;
    rest->dry_run = false;
    bool passes = call_validate_write(call);
    rest->dry_run = dry_run;
    r->txn = rest->request.txn;
    return passes;
}

static enum err put_project(struct project_call *c)
{
    struct project_change *change = &c->change;
    struct project_role owner = { .project = c->asked->name, .kind = PROJECT_OWNER };
    enum err e = check_preconditions(c);
    if (e == ERR_OK)
        e = merge_fields(c);
    if (e == ERR_OK && c->asked->user.len)
        e = project_check_member(c, c->asked->user);
    if (e != ERR_OK)
        return e;
    e = project_plan_put(c->machine->kv, c->machine->auth, &change->project, c->arena,
                         &change->plan);
    if (e != ERR_OK)
        return project_call_fail(c, e, change->plan.detail);
    const char *loss = project_describe_loss(c->machine->kv, &change->project, c->arena);
    change->warning = change->creates ? change->adopted.warning : loss;
    if (loss && !c->asked->forced && !c->request.call->rest->dry_run)
        return project_call_fail(c, ERR_PROJECT_CONFLICT,
                                 arena_format(c->arena,
                                              "%s. A list replaces the old one; if you mean this, "
                                              "give --force or ?force=true",
                                              loss));
    struct request r = { .type = REQUEST_TXN, .txn = change->plan.txn };
    if (!passes_config_rules(c, &r))
        return ERR_OK;
    struct auth_goal *goal = c->asked->user.len ? project_member_goal(c, &owner) : NULL;
    if (goal) /* A goal is planned before the record is written, so it must add the role itself. */
        goal->role = goal->roles[0];
    r.goal = goal;
    if (c->request.call->rest->dry_run)
        answer_put(c);
    else
        call_commit(&c->request, &r);
    return ERR_OK;
}

static enum err delete_project(struct project_call *c)
{
    struct project_plan *plan = &c->change.plan;
    enum err e = check_preconditions(c);
    if (e != ERR_OK)
        return e;
    struct config_callbacks world = { .machine = c->machine };
    config_fill_validation_context(c->request.call->node, &world);
    e = sharing_plan_deletion(&world, c->machine->kv, c->asked->name, c->arena, plan);
    if (e != ERR_OK)
        return project_call_fail(c, e, plan->detail);
    call_commit(&c->request, &(struct request){ .type = REQUEST_TXN, .txn = plan->txn });
    return ERR_OK;
}

/* ---- the pipeline's callbacks ---- */

/* The state machine checks an owner again when it applies a change of users or roles. */
static enum err describe(struct call_request *request)
{
    struct project_call *c = request->context;
    const struct project_request *asked = c->asked;
    struct project_role role;
    bool manages = asked->verb >= PROJECT_MEMBER_SET &&
                   project_role_of(c->machine->auth, request->user, asked->name, &role) &&
                   role.kind == PROJECT_OWNER;
    if (asked->verb >= PROJECT_KEY_ADD && asked->verb <= PROJECT_KEY_REMOVE)
        manages |= project_key_is_of_preview(c);
    c->resource.verb = asked->verb == PROJECT_GET               ? CALL_READ
                       : asked->verb == PROJECT_LIST || manages ? CALL_USER
                                                                : CALL_ADMIN;
    return ERR_OK;
}

static void run(struct call_request *request)
{
    static enum err (*const verbs[])(struct project_call *) = {
        [PROJECT_LIST] = list_projects,
        [PROJECT_GET] = get_project,
        [PROJECT_PUT] = put_project,
        [PROJECT_DELETE] = delete_project,
        [PROJECT_MEMBER_SET] = project_change_member,
        [PROJECT_MEMBER_REMOVE] = project_change_member,
        [PROJECT_KEY_ADD] = project_change_key,
        [PROJECT_KEY_ROTATE] = project_change_key,
        [PROJECT_KEY_SET] = project_change_key,
        [PROJECT_KEY_REMOVE] = project_change_key,
    };
    struct project_call *c = request->context;
    enum project_verb verb = c->asked->verb;
    c->makes_room = false;
    c->change.creates = !project_load(c->machine->kv, c->asked->name, c->arena, &c->change.project);
    enum err e = ERR_PROJECT_NOT_FOUND;
    if (!c->change.creates || verb == PROJECT_LIST || verb == PROJECT_PUT)
        e = verb >= PROJECT_KEY_ADD ? project_check_git_key(c) : ERR_OK;
    if (e == ERR_OK)
        e = verbs[verb](c);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct project_call *c = request->context;
    struct http_answer a;
    (void)reply;
    if (c->makes_room) {
        call_resume(request);
        return;
    }
    if (c->asked->verb == PROJECT_PUT) {
        answer_put(c);
        return;
    }
    struct project_view view = view_of(c);
    project_answer_done(&view, c->asked, c->arena, &a);
    call_answer_http(request->call, &a);
}

static void refused(struct call_request *request, enum err e)
{
    struct project_call *c = request->context;
    enum project_verb verb = c->asked->verb;
    if (e == ERR_PERMISSION_DENIED)
        c->detail = arena_format(c->arena,
                                 verb == PROJECT_GET ? "permission denied: you are not a member "
                                                       "of a project %.*s"
                                 : verb >= PROJECT_MEMBER_SET
                                     ? "permission denied: managing members and keys needs the "
                                       "role owner in the project %.*s"
                                     : "permission denied: only root can create, change or "
                                       "delete the project %.*s",
                                 SPAN_ARG(c->asked->name));
    if (e == ERR_PERMISSION_DENIED && verb >= PROJECT_KEY_ADD)
        c->detail = arena_format(c->arena,
                                 "%s, except for the keys of a short-lived environment or of your "
                                 "personal one",
                                 c->detail);
    if (c->detail)
        call_refuse_http(request->call, e, c->detail);
    else
        call_end(request->call, e);
}

void projects_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused
    };
    struct project_call *c = ARENA_NEW(&call->arena, struct project_call);
    c->asked = call->rest->project;
    c->machine = &call->node->machine;
    c->arena = &call->arena;
    c->resource.key = project_record_key(c->asked->name, c->arena);
    bool changes = c->asked->verb >= PROJECT_PUT;
    bool strict = changes || call_consistency_needs_read_index(call);
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = changes && !call->rest->dry_run };
    call_submit(call, &c->request);
}
