/* Recognizes the calls of a project's application key. */
#include "node/call/rest/project_key.h"
#include "core/account/account.h"
#include "node/call/call_int.h"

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
    return user.len && project_key_of(n->machine.auth, user, out) && out->kind == PROJECT_APP;
}
