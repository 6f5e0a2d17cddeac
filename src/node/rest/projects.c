/* Executes the REST calls about projects, their members and their keys. */
#include "api/rest/access/project.h"
#include "base/format.h"
#include "node/call/rest/project_key.h"
#include "node/identity/holders.h"
#include "node/rest/rest_int.h"

struct project_call {
    struct call_request request;
    struct call_resource resource;
    struct project_request *asked;
    const struct machine *machine;
    struct arena *arena; /* the call's */
    struct project_change change;
    const char *detail; /* of a refusal */
};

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

static enum err fail(struct project_call *c, enum err e, const char *detail)
{
    c->detail = detail;
    return e;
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

static enum err check_group(struct project_call *c, struct span group)
{
    struct auth_names users;
    struct project_role role;
    size_t others = 0;
    if (c->asked->verb == PROJECT_MEMBER_REMOVE)
        return ERR_OK;
    const char *why = oidc_group_error(c->request.call->node, group, c->arena);
    if (why)
        return fail(c, ERR_PROJECT_INVALID, why);
    auth_users(c->machine->auth, c->arena, &users);
    for (size_t i = 0; i < users.n; i++)
        others += auth_is_group(users.items[i]) && !span_equal(users.items[i], group) &&
                  project_role_of(c->machine->auth, users.items[i], c->asked->name, &role);
    return others < PROJECT_GROUPS_MAX ? ERR_OK
                                       : fail(c, ERR_PROJECT_CONFLICT,
                                              "a project has at most 100 groups; remove one first");
}

/* Another project's key cannot be added either. That would change what its application gets, and
 * give a role to whoever can rotate the key. It can be removed if root has given it a role. */
static enum err check_user(struct project_call *c, struct span user)
{
    struct project_role role;
    if (auth_is_group(user))
        return check_group(c, user);
    if (!auth_who(c->machine->auth, user))
        return fail(c, ERR_USER_NOT_FOUND,
                    arena_format(c->arena,
                                 "there is no user %.*s; root adds one with confman user add, and "
                                 "a user of single sign-on exists after the first login",
                                 SPAN_ARG(user)));
    if (project_key_of(c->machine->auth, user, &role) &&
        (c->asked->verb != PROJECT_MEMBER_REMOVE || span_equal(role.project, c->asked->name)))
        return fail(c, ERR_PROJECT_CONFLICT,
                    arena_format(c->arena,
                                 "%.*s is a key of the project %.*s, not a member; only root can "
                                 "change its roles, with confman user grant-role",
                                 SPAN_ARG(user), SPAN_ARG(role.project)));
    return ERR_OK;
}

/* Returns the goal in which the user has no role of the project, except for `role` if given. */
static struct auth_goal *member_goal(struct project_call *c, const struct project_role *role)
{
    struct project_names all = project_roles(&c->change.project, c->arena);
    struct auth_goal *goal = ARENA_NEW(c->arena, struct auth_goal);
    struct span *names = ARENA_ARRAY(c->arena, struct span, all.n + 1);
    names[0] = role ? project_role_name(*role, c->arena) : SPAN_NONE;
    *goal = (struct auth_goal){ .user = c->asked->user,
                                .roles = names,
                                .n_roles = role != NULL,
                                .roles_taken = names + 1,
                                .user_must_exist = !auth_is_group(c->asked->user) };
    for (size_t i = 0; i < all.n; i++)
        if (!span_equal(all.items[i], names[0]))
            names[1 + goal->n_roles_taken++] = all.items[i];
    return goal;
}

static void find_rules(struct project_call *c)
{
    struct oidc_mappings all = oidc_list_mappings(c->request.call->node, c->arena);
    struct project_change *change = &c->change;
    change->rules = ARENA_ARRAY(c->arena, struct project_rule, all.n + 1);
    change->n_rules = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct project_rule *rule = &change->rules[change->n_rules];
        rule->condition = all.items[i].condition;
        change->n_rules += project_role_parse(all.items[i].role, &rule->role) &&
                           span_equal(rule->role.project, c->asked->name);
    }
}

/* Applies the request's fields to the stored project, or to the defaults. */
static enum err merge_fields(struct project_call *c)
{
    struct project *p = &c->change.project;
    const struct jdoc *fields = c->asked->fields;
    const char *why = c->change.creates ? project_parse_new(c->asked->name, fields, c->arena, p)
                                        : project_parse_fields(fields, c->arena, p);
    if (why || (why = project_error(p, c->arena)))
        return fail(c, ERR_PROJECT_INVALID, why);
    if (!c->change.creates)
        return ERR_OK;
    struct project_adoption *a = &c->change.adopted;
    *a = project_find_adopted(c->machine->kv, c->machine->auth, p, c->arena);
    find_rules(c);
    return ERR_OK;
}

static enum err check_preconditions(struct project_call *c)
{
    const struct rest_call *rest = c->request.call->rest;
    const struct kv_version *v =
        kv_get(c->machine->kv, project_record_key(c->asked->name, c->arena), 0);
    if (v && rest->create_only)
        return fail(c, ERR_PRECONDITION,
                    "the project exists already; change it with confman project set");
    if (!v && rest->must_exist)
        return ERR_PROJECT_NOT_FOUND;
    if (rest->has_version && rest->version != (v ? kv_get_cumulative_version_number(v) : 0))
        return fail(c, ERR_PRECONDITION, "the project has another version; read it again");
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
        e = check_user(c, c->asked->user);
    if (e != ERR_OK)
        return e;
    e = project_plan_put(c->machine->kv, c->machine->auth, &change->project, c->arena,
                         &change->plan);
    if (e != ERR_OK)
        return fail(c, e, change->plan.detail);
    const char *loss = project_describe_loss(c->machine->kv, &change->project, c->arena);
    change->warning = change->creates ? change->adopted.warning : loss;
    if (loss && !c->asked->forced && !c->request.call->rest->dry_run)
        return fail(c, ERR_PROJECT_CONFLICT,
                    arena_format(c->arena,
                                 "%s. A list replaces the old one; if you mean this, "
                                 "give --force or ?force=true",
                                 loss));
    struct request r = { .type = REQUEST_TXN, .txn = change->plan.txn };
    if (!passes_config_rules(c, &r))
        return ERR_OK;
    struct auth_goal *goal = c->asked->user.len ? member_goal(c, &owner) : NULL;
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
    e = project_plan_delete(c->machine->kv, c->machine->auth, c->asked->name, c->arena, plan);
    if (e != ERR_OK)
        return fail(c, e, plan->detail);
    call_commit(&c->request, &(struct request){ .type = REQUEST_TXN, .txn = plan->txn });
    return ERR_OK;
}

/* ---- members and keys ---- */

/* Each login gives or takes the roles that a rule names, which would undo the change. */
static enum err check_not_mapped(struct project_call *c, const struct auth_goal *goal)
{
    if (!span_starts(goal->user, SPAN("oidc:")))
        return ERR_OK;
    find_rules(c);
    for (size_t i = 0; i < c->change.n_rules; i++) {
        struct span role = project_role_name(c->change.rules[i].role, c->arena);
        bool wanted = goal->n_roles && span_equal(goal->roles[0], role);
        if (wanted != auth_has_own_role(c->machine->auth, goal->user, role))
            return fail(
                c, ERR_PROJECT_CONFLICT,
                arena_format(c->arena,
                             "single sign-on gives the role %.*s to those with %.*s; change "
                             "that at the issuer",
                             SPAN_ARG(role), SPAN_ARG(c->change.rules[i].condition)));
    }
    return ERR_OK;
}

static enum err change_member(struct project_call *c)
{
    const struct project_request *asked = c->asked;
    struct project_role held;
    bool removes = asked->verb == PROJECT_MEMBER_REMOVE;
    if (removes && !project_own_role_of(c->machine->auth, asked->user, asked->name, &held))
        return fail(c, ERR_NOT_FOUND,
                    arena_format(c->arena,
                                 project_role_of(c->machine->auth, asked->user, asked->name, &held)
                                     ? "%.*s is a member only through a group; remove the group, "
                                       "or remove the user from it at the issuer"
                                     : "%.*s is not a member of the project",
                                 SPAN_ARG(asked->user)));
    struct request r = { .type = REQUEST_AUTH_UPDATE,
                         .goal = member_goal(c, removes ? NULL : &asked->role) };
    enum err e = check_user(c, asked->user);
    if (e == ERR_OK)
        e = check_not_mapped(c, r.goal);
    if (e == ERR_OK)
        call_commit(&c->request, &r);
    return e;
}

static enum err plan_new_key(struct project_call *c, struct auth_goal *goal, struct account *a,
                             bool has_account)
{
    const struct project_request *asked = c->asked;
    size_t n;
    if (asked->role.kind == PROJECT_PUBLIC && !machine_supports(c->machine, FEATURE_0_5))
        return ERR_LEVEL;
    if (asked->role.kind != PROJECT_CI &&
        !project_has(c->change.project.environments, asked->role.environment))
        return fail(c, ERR_PROJECT_INVALID,
                    arena_format(c->arena, "%.*s is not one of the project's environments",
                                 SPAN_ARG(asked->role.environment)));
    if (has_account || auth_who(c->machine->auth, goal->user))
        return fail(c, ERR_PROJECT_CONFLICT,
                    arena_format(c->arena,
                                 "the key %.*s exists already; rotate it, or give the new one "
                                 "another name",
                                 SPAN_ARG(asked->key)));
    project_list_keys(c->machine->kv, c->machine->auth, asked->name, c->arena, &n);
    if (n >= PROJECT_KEYS_MAX)
        return fail(c, ERR_PROJECT_CONFLICT, "a project has at most 100 keys; remove one first");
    if (asked->role.kind == PROJECT_PUBLIC) {
        a->public_environment = asked->role.environment;
        a->origins = asked->origins;
        return ERR_OK;
    }
    struct span *role = ARENA_NEW(c->arena, struct span);
    *role = project_role_name(asked->role, c->arena);
    goal->roles = role;
    goal->n_roles = 1;
    return ERR_OK;
}

/* Finds the key that the request names, and gives it the origins of a PROJECT_KEY_SET. */
static enum err find_key(struct project_call *c, struct span user, struct account *a,
                         bool has_account)
{
    struct project_role role = { .kind = PROJECT_PUBLIC, .environment = a->public_environment };
    if (!has_account || (!account_is_public(a) && !project_key_of(c->machine->auth, user, &role)))
        return fail(c, ERR_NOT_FOUND,
                    arena_format(c->arena, "the project has no key %.*s", SPAN_ARG(c->asked->key)));
    c->asked->role.kind = role.kind;
    c->asked->role.environment = arena_copy(c->arena, role.environment);
    if (c->asked->verb == PROJECT_KEY_SET && !account_is_public(a))
        return fail(c, ERR_PROJECT_INVALID,
                    "only a public key has origins; create one with confman project key add "
                    "--public");
    if (c->asked->verb == PROJECT_KEY_SET)
        a->origins = c->asked->origins;
    c->asked->origins =
        (struct auth_names){ ARENA_ARRAY(c->arena, struct span, a->origins.n + 1), a->origins.n };
    for (size_t i = 0; i < a->origins.n; i++)
        c->asked->origins.items[i] = arena_copy(c->arena, a->origins.items[i]);
    return ERR_OK;
}

static enum err change_key(struct project_call *c)
{
    struct node *n = c->request.call->node;
    struct project_request *asked = c->asked;
    struct auth_goal *goal = ARENA_NEW(c->arena, struct auth_goal);
    struct account a;
    int64_t revision;
    enum err e = account_load_for_change(n, asked->account.name, &a, &revision);
    if (e != ERR_OK && e != ERR_NOT_FOUND)
        return e;
    goal->user = account_user(asked->account.name, c->arena);
    goal->deletes_user = asked->verb == PROJECT_KEY_REMOVE;
    e = asked->verb == PROJECT_KEY_ADD ? plan_new_key(c, goal, &a, e == ERR_OK)
                                       : find_key(c, goal->user, &a, e == ERR_OK);
    if (e == ERR_OK && asked->verb <= PROJECT_KEY_ROTATE)
        e = account_add_key(n, c->request.user, &asked->account, &a);
    if (e == ERR_OK)
        account_commit(&c->request, &asked->account, &a, revision,
                       account_is_public(&a) ? NULL : goal);
    return e;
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
    c->resource.verb = asked->verb == PROJECT_GET               ? CALL_READ
                       : asked->verb == PROJECT_LIST || manages ? CALL_USER
                                                                : CALL_ADMIN;
    return ERR_OK;
}

static void run(struct call_request *request)
{
    static enum err (*const verbs[])(struct project_call *) = {
        [PROJECT_LIST] = list_projects,       [PROJECT_GET] = get_project,
        [PROJECT_PUT] = put_project,          [PROJECT_DELETE] = delete_project,
        [PROJECT_MEMBER_SET] = change_member, [PROJECT_MEMBER_REMOVE] = change_member,
        [PROJECT_KEY_ADD] = change_key,       [PROJECT_KEY_ROTATE] = change_key,
        [PROJECT_KEY_SET] = change_key,       [PROJECT_KEY_REMOVE] = change_key,
    };
    struct project_call *c = request->context;
    enum project_verb verb = c->asked->verb;
    c->change.creates = !project_load(c->machine->kv, c->asked->name, c->arena, &c->change.project);
    enum err e = ERR_PROJECT_NOT_FOUND;
    if (!c->change.creates || verb == PROJECT_LIST || verb == PROJECT_PUT)
        e = verbs[verb](c);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct project_call *c = request->context;
    struct http_answer a;
    (void)reply;
    if (c->asked->verb == PROJECT_PUT) {
        answer_put(c);
        return;
    }
    project_answer_done(c->asked, c->arena, &a);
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
