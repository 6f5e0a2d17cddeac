/* Authorizes an action for a user, and finds the roles that allow it. */
#include "node/config/config.h"
#include "node/explain/explain_int.h"

struct subject {
    const struct machine *machine;
    struct span user;
};

static enum err permits_user(void *context, struct span user, struct request *r)
{
    const struct subject *s = context;
    return authorize_user_against_state_machine(s->machine, user, r);
}

static enum err permits(void *context, struct request *r)
{
    const struct subject *s = context;
    return permits_user(context, s->user, r);
}

bool explain_permits(const struct machine *m, struct span user, struct request r)
{
    return authorize_user_against_state_machine(m, user, &r) == ERR_OK;
}

struct config_callbacks *explain_user_callbacks(struct node *n, const struct machine *m,
                                                struct span user, struct arena *arena)
{
    struct subject *subject = ARENA_NEW(arena, struct subject);
    struct config_callbacks *callbacks = ARENA_NEW(arena, struct config_callbacks);
    *subject = (struct subject){ m, user };
    *callbacks = (struct config_callbacks){ .permits = permits,
                                            .permits_user = permits_user,
                                            .context = subject };
    config_fill_validation_context(n, callbacks);
    callbacks->machine = m;
    return callbacks;
}

static bool has_project_role(const struct can_i_evaluation *x, const struct auth *auth)
{
    const struct can_i_query *q = x->query;
    struct project_role role;
    return auth_has_role(auth, q->user, AUTH_ROOT) ||
           (project_exists(x->machine->kv, q->resource) &&
            project_role_of(auth, q->user, q->resource, &role) &&
            (span_is(q->verb, "read") || role.kind == PROJECT_OWNER));
}

static bool is_allowed(const struct can_i_evaluation *x, const struct machine *m)
{
    const struct explain_action *a = &x->action;
    struct arena scratch;
    if (x->query->kind == CAN_I_PROJECT)
        return has_project_role(x, m->auth);
    CHECK(a->n_requests > 0);
    for (size_t i = 0; i < a->n_requests; i++)
        if (!explain_permits(m, x->query->user, a->requests[i]))
            return false;
    if (!a->on_draft)
        return true;
    arena_open(&scratch, x->arena->alloc);
    enum err e =
        draft_authorize_action_on_key(explain_user_callbacks(x->node, m, x->query->user, &scratch),
                                      m->kv, a->draft, a->key, &scratch);
    arena_close(&scratch);
    return e == ERR_OK;
}

struct machine *explain_open_lone_role(const struct machine *m, struct span user, struct span role,
                                       struct arena *arena)
{
    struct machine *lone = ARENA_NEW(arena, struct machine);
    struct auth_permissions held = { NULL, 0 };
    *lone = *m;
    struct auth *auth = lone->auth = auth_open(arena->alloc);
    bool ok = auth_user_add(auth, AUTH_ROOT, SPAN_NONE, true) == ERR_OK &&
              auth_user_grant(auth, AUTH_ROOT, AUTH_ROOT) == ERR_OK && auth_enable(auth) == ERR_OK;
    CHECK(ok);
    auth_narrow_schemas(auth);
    /* The role root need not exist. If another role does not, the user gets none. */
    ok = auth_user_add(auth, user, SPAN_NONE, true) == ERR_OK &&
         (span_equal(role, AUTH_ROOT) ||
          (auth_role_permissions(m->auth, role, arena, &held) == ERR_OK &&
           auth_role_add(auth, role) == ERR_OK)) &&
         auth_user_grant(auth, user, role) == ERR_OK;
    /* A project's role stores no permissions, so exporting it would lose them. */
    for (size_t i = 0; ok && i < held.n; i++)
        ok = auth_role_grant(auth, role, &held.items[i]) == ERR_OK;
    return lone;
}

static bool role_suffices(const struct can_i_evaluation *x, struct span role)
{
    struct machine *lone = explain_open_lone_role(x->machine, x->query->user, role, x->arena);
    bool suffices = is_allowed(x, lone);
    auth_close(lone->auth);
    return suffices;
}

static const char *grant_command(const struct can_i_evaluation *x)
{
    const struct can_i_query *q = x->query;
    const char *right = span_is(q->verb, "read") ? "read" : "readwrite";
    if (q->kind == CAN_I_CONSUL || q->kind == CAN_I_KEY)
        return arena_format(x->arena, "grant-permission ROLE %s %s%.*s", right,
                            q->kind == CAN_I_KEY ? "" : arena_text(x->arena, keys_prefix(KEYS_KV)),
                            SPAN_ARG(q->resource));
    if (!span_equal(x->action.scope, q->scope) && !span_is(q->verb, "read"))
        return arena_format(
            x->arena,
            "grant ROLE %.*s --environment %.*s --verbs read; the user also needs %.*s in %.*s",
            SPAN_ARG(q->resource), SPAN_ARG(x->action.scope), SPAN_ARG(q->verb),
            SPAN_ARG(q->scope));
    /* Suggest the service name with a trailing slash. Grants match by prefix, so a grant on "web"
     * would also cover "web-admin". */
    if (q->kind == CAN_I_SERVICE)
        return arena_format(x->arena, "grant ROLE %.*s/ --services %.*s --verbs %.*s",
                            SPAN_ARG(q->resource), SPAN_ARG(x->action.scope), SPAN_ARG(q->verb));
    return arena_format(x->arena, "grant ROLE %.*s --%s %.*s --verbs %.*s%s", SPAN_ARG(q->resource),
                        q->kind == CAN_I_SECRET ? "namespace" : "environment",
                        SPAN_ARG(x->action.scope), SPAN_ARG(q->verb),
                        span_is(q->verb, "override") ? ",put" : "");
}

/* Returns a remedy that a project's owner can apply, or NULL. Only members learn that a project
 * exists. */
static const char *project_remedy(const struct can_i_evaluation *x)
{
    const struct can_i_query *q = x->query;
    struct project_role role;
    struct span name = q->kind == CAN_I_PROJECT  ? q->resource
                       : q->kind == CAN_I_SECRET ? q->scope
                       : q->kind <= CAN_I_FLAG || q->kind == CAN_I_LOCK
                           ? project_name_of(q->resource)
                           : SPAN_NONE;
    bool is_member = project_exists(x->machine->kv, name) &&
                     project_role_of(x->machine->auth, q->user, name, &role) &&
                     role.kind <= PROJECT_OWNER;
    if (!is_member && q->kind != CAN_I_PROJECT)
        return NULL;
    if (is_member && role.kind == PROJECT_DEVELOPER && q->kind <= CAN_I_FLAG &&
        (span_is(q->verb, "put") || span_is(q->verb, "delete") || span_is(q->verb, "write")))
        return "add --draft to the command to propose the change, and have it approved";
    role = (struct project_role){ .project = name };
    for (; role.kind <= PROJECT_OWNER; role.kind++)
        if (is_member ? role_suffices(x, project_role_name(role, x->arena))
                      : span_is(q->verb, "read") || role.kind == PROJECT_OWNER)
            return arena_format(x->arena,
                                "as an owner: confman project member add %.*s USER --as %s",
                                SPAN_ARG(name), project_role_words[role.kind]);
    return NULL;
}

static void explain_no(struct can_i_evaluation *x, const struct auth_names *roles)
{
    const struct can_i_query *q = x->query;
    struct can_i_result *r = &x->result;
    r->decided_by = "default";
    if (x->hides_roles)
        r->reason = "no role of the user allows it";
    else if (!roles->n)
        r->reason = "the user has no role";
    else
        r->reason = arena_format(x->arena, "none of the user's roles (%s) allows it",
                                 can_i_format_quoted_name_list(roles->items, roles->n, x->arena));
    if (!span_equal(x->action.scope, q->scope))
        r->reason = arena_format(x->arena, "the value is inherited from environment %.*s, and %s",
                                 SPAN_ARG(x->action.scope), r->reason);
    r->remedy = project_remedy(x);
    if (r->remedy)
        return;
    if (q->kind == CAN_I_LOCK)
        r->remedy = "ask an owner of the project for a role, or for the environment's key";
    else if (q->kind == CAN_I_KEY && keys_is_reserved(q->resource))
        r->remedy = "keys under confman/ belong to the server: use the command for this kind of "
                    "resource, or ask root";
    else
        r->remedy = arena_format(x->arena, "as root, for a role of the user: confman role %s",
                                 grant_command(x));
}

void can_i_evaluate_roles(struct can_i_evaluation *evaluation)
{
    const struct auth *auth = evaluation->machine->auth;
    struct can_i_result *r = &evaluation->result;
    struct auth_names roles = auth_roles_of(auth, evaluation->query->user);
    CHECK(auth_who(auth, evaluation->query->user) && auth_enabled(auth));
    r->allowed = is_allowed(evaluation, evaluation->machine);
    if (!r->allowed) {
        if (!evaluation->only_yes)
            explain_no(evaluation, &roles);
        return;
    }
    bool root = auth_has_role(auth, evaluation->query->user, AUTH_ROOT);
    struct span *names = ARENA_ARRAY(evaluation->arena, struct span, roles.n + 1);
    size_t n = 0;
    for (size_t i = 0; i < roles.n; i++)
        if (root ? span_equal(roles.items[i], AUTH_ROOT)
                 : roles.n == 1 || role_suffices(evaluation, roles.items[i]))
            names[n++] = roles.items[i];
    r->decided_by = roles.n ? "role" : "default";
    r->names = n ? names : roles.items;
    r->n_names = n ? n : roles.n;
    const char *list = can_i_format_quoted_name_list(r->names, r->n_names, evaluation->arena);
    if (!roles.n)
        r->reason = "every user is allowed to do this";
    else if (n == 1)
        r->reason = arena_format(evaluation->arena, "role %s allows it", list);
    else
        r->reason =
            arena_format(evaluation->arena, "roles %s %s allow it", list, n ? "each" : "together");
}
