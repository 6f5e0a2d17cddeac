/* Authorizes an action for a user, and finds the roles that allow it. */
#include "node/explain/explain_int.h"

struct subject {
    const struct machine *machine;
    struct span user;
};

static enum err permits(void *context, struct request *r)
{
    const struct subject *s = context;
    return authorize_user_against_state_machine(s->machine, s->user, r);
}

static bool is_allowed(const struct can_i_evaluation *x, const struct machine *m)
{
    const struct explain_action *a = &x->action;
    struct subject subject = { m, x->query->user };
    struct config_callbacks callbacks = *x->caller;
    struct arena scratch;
    CHECK(a->n_requests > 0);
    for (size_t i = 0; i < a->n_requests; i++) {
        struct request r = a->requests[i];
        if (permits(&subject, &r) != ERR_OK)
            return false;
    }
    if (!a->on_draft)
        return true;
    callbacks = (struct config_callbacks){ .machine = callbacks.machine,
                                           .links = callbacks.links,
                                           .guards_11 = callbacks.guards_11,
                                           .permits = permits,
                                           .context = &subject };
    arena_open(&scratch, x->arena->alloc);
    enum err e = draft_authorize_action_on_key(&callbacks, m->kv, a->draft, a->key, &scratch);
    arena_close(&scratch);
    return e == ERR_OK;
}

/* Authorizes the action against a temporary user table in which the user has only this role. */
static bool role_suffices(const struct can_i_evaluation *x, struct span role)
{
    struct machine alone = x->node->machine;
    struct span user = x->query->user;
    struct buf saved;
    buf_open(&saved, x->arena->alloc);
    auth_role_export(alone.auth, role, &saved);
    struct auth *auth = alone.auth = auth_open(x->arena->alloc);
    bool suffices = auth_role_import(auth, role, buf_all(&saved)) &&
                    auth_user_add(auth, AUTH_ROOT, SPAN_NONE, true) == ERR_OK &&
                    auth_user_grant(auth, AUTH_ROOT, AUTH_ROOT) == ERR_OK &&
                    auth_user_add(auth, user, SPAN_NONE, true) == ERR_OK &&
                    auth_user_grant(auth, user, role) == ERR_OK && auth_enable(auth) == ERR_OK &&
                    is_allowed(x, &alone);
    auth_close(auth);
    buf_close(&saved);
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

static void explain_denial(struct can_i_evaluation *x, const struct auth_names *roles)
{
    const struct can_i_query *q = x->query;
    struct can_i_result *r = &x->result;
    r->decided_by = "default";
    r->reason = roles->n
                    ? arena_format(x->arena, "none of the user's roles (%s) allows it",
                                   can_i_format_quoted_name_list(roles->items, roles->n, x->arena))
                    : "the user has no role";
    if (!span_equal(x->action.scope, q->scope))
        r->reason = arena_format(x->arena, "the value is inherited from environment %.*s, and %s",
                                 SPAN_ARG(x->action.scope), r->reason);
    if (q->kind == CAN_I_KEY && keys_is_reserved(q->resource))
        r->remedy = "keys under confman/ belong to the server: use the command for this kind of "
                    "resource, or ask root";
    else
        r->remedy = arena_format(x->arena, "as root, for a role of the user: confman role %s",
                                 grant_command(x));
}

void can_i_evaluate_roles(struct can_i_evaluation *evaluation)
{
    const struct auth *auth = evaluation->node->machine.auth;
    struct can_i_result *r = &evaluation->result;
    struct auth_names roles;
    enum err e = auth_user_roles(auth, evaluation->query->user, evaluation->arena, &roles);
    CHECK(e == ERR_OK && auth_enabled(auth));
    r->allowed = is_allowed(evaluation, &evaluation->node->machine);
    if (!r->allowed) {
        explain_denial(evaluation, &roles);
        return;
    }
    bool root = auth_has_role(auth, evaluation->query->user, AUTH_ROOT);
    struct span *names = ARENA_ARRAY(evaluation->arena, struct span, roles.n + 1);
    size_t n = 0;
    for (size_t i = 0; i < roles.n; i++)
        if (root ? span_equal(roles.items[i], AUTH_ROOT)
                 : role_suffices(evaluation, roles.items[i]))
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
