/* Recognizes the calls of a project's application key. */
#include "node/call/rest/project_key.h"
#include "api/rest/short_names.h"
#include "core/account/account.h"
#include "node/call/call_int.h"
#include "node/identity/issuer/issuer.h"

struct span call_user_name(const struct call *call)
{
    return call->caller.who ? principal_name(call->caller.who) : login_connection_user(call);
}

bool call_application_key(const struct call *call, struct project_role *out)
{
    struct node *n = call->node;
    struct span user = call_user_name(call), account, id, secret;
    /* Without authentication no key is verified, but an application must get the same environment
     * as with it. */
    if (!auth_enabled(n->machine.auth) &&
        account_token_split(call->caller.said, &account, &id, &secret))
        user = account_user(account, &n->turn);
    else if (!auth_enabled(n->machine.auth) && login_is_oidc_token(n, call->caller.said))
        user = binding_claimed_user(n, call->caller.said);
    return user.len && project_key_of(n->machine.auth, user, out) && out->kind == PROJECT_APP;
}

bool call_selected_project(const struct call *call, struct project_role *out)
{
    if (call_application_key(call, out))
        return true;
    *out = (struct project_role){ call->selected_project, PROJECT_APP, call->selected_environment };
    return out->project.len > 0;
}

/* A CI key selects no prefix, but it uses the short names of its project too. */
static struct short_names names_of(const struct call *call)
{
    struct short_names names = { call->node->machine.kv, SPAN_NONE, call_user_name(call) };
    struct project_role key;
    if (call_selected_project(call, &key) ||
        project_key_of(call->node->machine.auth, names.user, &key))
        names.project = key.project;
    return names;
}

struct span call_expand_environment(const struct call *call, struct span name, struct arena *arena)
{
    struct short_names names = names_of(call);
    return own_environment_resolve(names.kv, names.project, names.user, name, arena);
}

/* The header of the environment is dropped, because the query now carries it to every route. */
static bool read_selection(struct call *call)
{
    struct span project, environment;
    if (!http_header_find(&call->http, "x-confman-project", &project) ||
        project_name_error(project))
        return false;
    call->selected_project = arena_copy(&call->arena, project);
    if (!http_header_find(&call->http, "x-confman-environment", &environment) ||
        !environment_name_is_valid(environment))
        return false;
    call->selected_environment =
        arena_copy(&call->arena, call_expand_environment(call, environment, &call->arena));
    short_names_drop_header(&call->http, &call->arena);
    return true;
}

bool call_complete_request(struct call *call)
{
    struct project_role key;
    bool changed = !call_application_key(call, &key) && read_selection(call);
    struct short_names names = names_of(call);
    if (names.project.len)
        changed |= short_names_expand_request(&names, &call->http, &call->arena);
    if (names.project.len && call_selected_project(call, &key))
        changed |= rest_key_complete_query(&key, &call->http, &call->arena);
    return changed;
}
