/* Binds an issuer's subject to a new key of a project. */
#include "base/format.h"
#include "node/identity/issuer/issuer.h"
#include "node/rest/projects_int.h"

/* Whoever may add keys only for a preview must not capture a workload of the project. */
static bool may_bind(struct project_call *c)
{
    struct project_role role;
    return call_may_access_list_item(&c->request, (struct call_resource){ .verb = CALL_ADMIN }) ||
           (project_role_of(c->machine->auth, c->request.user, c->asked->name, &role) &&
            role.kind == PROJECT_OWNER);
}

static enum err check_new_binding(struct project_call *c)
{
    struct project_request *asked = c->asked;
    struct issuer issuer;
    struct binding other;
    if (!may_bind(c))
        return ERR_PERMISSION_DENIED;
    if (!issuer_parse_record(kv_get(c->machine->kv, issuer_store_key(asked->issuer, c->arena), 0),
                             c->arena, &issuer))
        return project_call_fail(c, ERR_PROJECT_INVALID,
                                 arena_format(c->arena,
                                              "there is no issuer %.*s; see confman issuer list, "
                                              "or ask root to run confman issuer add",
                                              SPAN_ARG(asked->issuer)));
    asked->audience = issuer_project_audience(&issuer, asked->name, c->arena);
    if (!binding_find(c->request.call->node, asked->name, asked->issuer, asked->subject, &other))
        return ERR_OK;
    size_t skipped = project_key_account(asked->name, SPAN(""), c->arena).len;
    return project_call_fail(c, ERR_PROJECT_CONFLICT,
                             arena_format(c->arena,
                                          "this subject is bound to the key %.*s already; remove "
                                          "that key, or give the workload another subject",
                                          SPAN_ARG(span_from(other.account, skipped))));
}

/* A rotation would hide who has chosen the subject, and so can act as the key. */
enum err project_check_binding(struct project_call *c, const struct account *a)
{
    if (c->asked->verb == PROJECT_KEY_ROTATE && account_bound_key(a))
        return project_call_fail(c, ERR_PROJECT_INVALID,
                                 arena_format(c->arena,
                                              "the key %.*s is bound to a subject, and has no "
                                              "secret to rotate; remove it, and add another",
                                              SPAN_ARG(c->asked->key)));
    return c->asked->subject.len ? check_new_binding(c) : ERR_OK;
}

/* Nobody learns the new key's secret, so only the subject's tokens can use the key. */
void project_bind_new_key(struct project_call *c, struct account *a)
{
    if (!c->asked->subject.len)
        return;
    a->keys[a->n - 1].issuer = c->asked->issuer;
    a->keys[a->n - 1].subject = c->asked->subject;
    mem_wipe(c->asked->account.key, sizeof(c->asked->account.key));
}
