/* Executes the REST calls for users, roles and logins that api/rest/access/access.c parses. */
#include "base/check.h"
#include "api/rest/access/access.h"
#include "base/format.h"
#include "base/name.h"
#include "base/text.h"
#include "node/rest/rest_int.h"

static void respond(struct call *call, struct access_facts *f)
{
    struct node *n = call->node;
    struct http_answer out;
    f->auth = n->machine.auth;
    f->secure = call->from->tls;
    f->audited = n->state.audit != NULL;
    f->ttl_ms = login_lifetime_ms(call);
    struct oidc_login_settings o;
    oidc_login_settings(n, &o);
    f->issuer = o.issuer;
    f->client = o.client;
    f->scopes = o.scopes;
    f->login_url = o.login_url;
    f->device = o.device;
    rest_respond_access(call->rest, f, &call->arena, &out);
    call_answer_http(call, &out);
}

/* Completes an OIDC login: if the issuer's token identified the user, starts a confman session. */
static void finish_oidc_login(struct call *call)
{
    const struct caller *c = &call->caller;
    enum err e = c->err;
    if (e == ERR_AUTH_TOKEN)
        e = ERR_OIDC_LOGIN;
    if (e == ERR_OK)
        e = c->who ? login_issue_session_token(call, principal_name(c->who)) : ERR_OIDC_LOGIN;
    if (e != ERR_OK)
        oidc_send_login_error(call, e, c->why);
}

/* For an OIDC session, the response includes the URL that also ends the session at the issuer. */
static void log_out(struct call *call)
{
    struct access_facts f = { .token = SPAN_NONE };
    struct access_request *a = call->rest->access;
    bool his = span_starts(principal_name(call->caller.who), SPAN("oidc:"));
    if (his)
        oidc_build_logout_url(call->node, SPAN_NONE, &call->arena, &a->back);
    f.logout_url = a->back;
    f.not_revoked = login_why_logout_keeps_credential(call);
    if (!login_revoke_callers_token(call))
        respond(call, &f);
}

/* A lagging member may have missed `auth enable`, and would see no reason to revoke the token. */
static void start_logout(struct call *call)
{
    if (auth_enabled(call->node->machine.auth) || !login_request_has_token(call))
        log_out(call);
    else
        call_await_read_index_unauthenticated(call, log_out);
}

/* A lagging member would not find a recent session, and report success without revoking it. */
static void start_backchannel_logout(struct call *call)
{
    call_await_read_index_unauthenticated(call, oidc_handle_backchannel_logout);
}

static void handle_public(struct call *call)
{
    static void (*const ways[])(struct call *) = {
        [ACCESS_LOGOUT] = start_logout,
        [ACCESS_OIDC_START] = oidc_start_browser_login,
        [ACCESS_OIDC_CALLBACK] = oidc_handle_login_callback,
        [ACCESS_OIDC_CODE] = oidc_handle_authorization_code_login,
        [ACCESS_OIDC_DEVICE] = oidc_start_device_login,
        [ACCESS_OIDC_POLL] = oidc_poll_device_login,
        [ACCESS_OIDC_LOGOUT] = oidc_redirect_to_logout,
        [ACCESS_OIDC_BACKCHANNEL] = start_backchannel_logout,
    };
    struct access_facts f = { .token = SPAN_NONE };
    enum access_verb verb = call->rest->access->verb;
    /* Without loaded state, the server would wrongly report that no login is required. */
    if (!cluster_can_serve_reads(call->node))
        call_end(call, ERR_UNHEALTHY);
    else if (call->caller.exchanged)
        finish_oidc_login(call);
    else if (verb < sizeof(ways) / sizeof(ways[0]) && ways[verb])
        ways[verb](call);
    else
        respond(call, &f);
}

static void on_goal_reached(struct call *call, enum err e)
{
    if (e == ERR_PRECONDITION && call->rest->access->goal.role_fingerprint) {
        /* The role has changed, so the request is validated and planned again. */
        access_on_rest_reply(call, &(struct reply){ .type = REQUEST_ROLE_LIST });
        return;
    }
    struct reply done = { .type = REQUEST_NONE, .err = e };
    call_answer(call, &done);
}

static void answer_me(struct call *call)
{
    struct access_facts f = { .token = SPAN_NONE };
    struct request r = { .type = REQUEST_AUTH_STATUS };
    enum err e = login_set_request_author(call, &r);
    if (e == ERR_OK && !r.author.len && auth_enabled(call->node->machine.auth))
        e = ERR_USER_EMPTY;
    f.author = r.author;
    if (e != ERR_OK)
        call_end(call, e);
    else
        respond(call, &f);
}

/* The old password has been verified, so the change is made with the node's permissions. */
static void change_own_password(struct call *call)
{
    const struct access_request *a = call->rest->access;
    struct request r = { .type = REQUEST_USER_PASSWORD };
    r.auth.user = a->name;
    r.auth.password = a->password;
    login_start_password_request(call, &r);
}

static void respond_to_oidc_login(struct call *call)
{
    struct access_request *a = call->rest->access;
    struct access_facts f = { .token = a->token };
    if (a->verb == ACCESS_OIDC_CALLBACK) {
        oidc_finish_browser_login(call, a->token);
        return;
    }
    oidc_register_session_for_renewal(call, a->token);
    a->name = principal_name(call->caller.who);
    respond(call, &f);
}

/* Handles two replies in turn: the new session token, and then the write of its scheduled
 * revocation. */
static void on_oidc_reply(struct call *call, const struct reply *reply)
{
    struct node *n = call->node;
    struct access_request *a = call->rest->access;
    int64_t ends = call->caller.session_ms;
    if (reply->type != REQUEST_AUTHENTICATE) {
        respond_to_oidc_login(call);
        return;
    }
    a->token = arena_copy(&call->arena, reply->login.token);
    enum err e = revoke_token_at(call, a->token, ends, login_session_record_end_ms(n, ends));
    if (e != ERR_OK)
        call_end(call, e);
}

static enum err check_roles(const struct auth *auth, const struct auth_goal *g, struct arena *arena,
                            const char **detail)
{
    bool keeps_root = !g->exact && !span_list_contains(g->roles_taken, g->n_roles_taken, AUTH_ROOT);
    for (size_t i = 0; i < g->n_roles; i++) {
        struct auth_permissions unused;
        struct span role = g->roles[i];
        if (span_equal(role, AUTH_ROOT)) {
            keeps_root = true;
        } else if (auth_role_permissions(auth, role, arena, &unused) != ERR_OK) {
            *detail = arena_format(arena, "role %.*s not found; create it first", (int)role.len,
                                   (const char *)role.data);
            return ERR_ROLE_NOT_FOUND;
        }
    }
    *detail = "the user root must keep the role root while authentication is enabled";
    return !keeps_root && auth_enabled(auth) && span_equal(g->user, AUTH_ROOT) ? ERR_AUTH_MGMT
                                                                               : ERR_OK;
}

static enum err check_permissions(const struct auth_goal *g, const char **detail)
{
    for (size_t i = 0; i < g->n_permissions; i++) {
        struct span key = g->permissions[i].key, end = g->permissions[i].range_end;
        *detail = "a permission needs a key, and its range_end must sort after that key";
        if (!key.len || (end.len && !span_equal(end, SPAN("\0")) && span_compare(key, end) >= 0))
            return ERR_AUTH_MGMT;
        *detail = "the key of a permission is longer than 64 KiB";
        if (key.len > AUTH_KEY_MAX || end.len > AUTH_KEY_MAX)
            return ERR_AUTH_LIMIT;
    }
    return ERR_OK;
}

/* A grant creates a missing role, and its response says so. */
static enum err check_role_exists(struct call *call, const char **detail)
{
    struct access_request *a = call->rest->access;
    struct auth_permissions unused;
    if (auth_role_permissions(call->node->machine.auth, a->goal.role, &call->arena, &unused) ==
        ERR_OK)
        return ERR_OK;
    a->creates = a->verb == ACCESS_ROLE_GRANT;
    *detail = NULL;
    return a->verb == ACCESS_ROLE_REVOKE || a->must_exist ? ERR_ROLE_NOT_FOUND : ERR_OK;
}

static enum err check_user_exists(struct call *call, const char **detail)
{
    struct access_request *a = call->rest->access;
    struct auth_names unused;
    *detail = NULL;
    if (a->verb != ACCESS_USER_SET)
        return ERR_OK;
    if (auth_is_group(a->name) && a->goal.n_roles &&
        (*detail = oidc_group_error(call->node, a->name, &call->arena)))
        return ERR_BAD_REQUEST;
    /* A user who was deleted while disabled can still be enabled. */
    if (!a->must_exist || (!a->keeps_disabled && !a->disabled && !a->goal.n_roles &&
                           disabled_user_load(call->node->machine.kv, a->name).disabled))
        return ERR_OK;
    enum err e = auth_user_roles(call->node->machine.auth, a->name, &call->arena, &unused);
    /* A person's first login would create the user, so disabling must not wait for that. */
    a->creates = e != ERR_OK && a->disabled && oidc_is_user_name(call->node, a->name);
    a->must_exist = !a->creates;
    return a->creates ? ERR_OK : e;
}

static enum err check_new_name(struct call *call, const char **detail)
{
    const struct access_request *a = call->rest->access;
    const struct auth *auth = call->node->machine.auth;
    bool is_new = a->goal.role.len ? !auth_role_exists(auth, a->name)
                                   : a->verb == ACCESS_USER_SET && !auth_who(auth, a->name);
    *detail = is_new && !a->must_exist ? name_error(a->name) : NULL;
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

static enum err check_revocation(struct call *call, const char **detail)
{
    const struct access_request *a = call->rest->access;
    const struct auth *auth = call->node->machine.auth;
    struct span user =
        a->verb == ACCESS_ACCOUNT_SET ? account_user(a->name, &call->arena) : a->name;
    if (a->verb == ACCESS_ROLE_REVOKE || a->goal.n_taken)
        return access_check_revocation(a, auth, &call->arena, detail);
    for (size_t i = 0; i < a->goal.n_roles_taken; i++) {
        struct span role = a->goal.roles_taken[i];
        if (auth_has_own_role(auth, user, role))
            continue;
        *detail =
            arena_format(&call->arena, "nothing was revoked: %.*s %s the role %.*s%s",
                         SPAN_ARG(user), auth_has_role(auth, user, role) ? "has" : "does not have",
                         SPAN_ARG(role), auth_has_role(auth, user, role) ? " through a group" : "");
        return ERR_ROLE_NOT_GRANTED;
    }
    return ERR_OK;
}

/* A body that was read before a revocation would undo it. The state machine checks a role again. */
static enum err check_version(struct call *call, const char **detail)
{
    const struct machine *m = &call->node->machine;
    struct access_request *a = call->rest->access;
    bool is_role = a->verb == ACCESS_ROLE_SET;
    struct span name =
        a->verb == ACCESS_ACCOUNT_SET ? account_user(a->name, &call->arena) : a->name;
    if (!a->version)
        return ERR_OK;
    *detail = "it has been changed or deleted since this version; read it again, and repeat the "
              "change";
    if (a->version != access_version(m, name, is_role, &call->arena))
        return ERR_PRECONDITION;
    if (!is_role)
        return ERR_OK;
    a->goal.role_fingerprint = auth_role_fingerprint(m->auth, name);
    return access_check_removed_verbs(a, m->auth, &call->arena, detail);
}

/* Validates the change of a user, role or account once the caller is authorized, to give a more
 * precise message than the state machine can. Returns true if it was refused. */
static bool refuse_invalid_goal(struct call *call, const struct reply *reply)
{
    const struct auth_goal *g = &call->rest->access->goal;
    const char *detail;
    struct http_answer out;
    if (reply->type != REQUEST_USER_LIST && reply->type != REQUEST_ROLE_LIST)
        return false;
    enum err e = check_permissions(g, &detail);
    if (e == ERR_OK && !g->role.len && (g->exact || call->rest->access->partial))
        e = check_roles(call->node->machine.auth, g, &call->arena, &detail);
    if (e == ERR_OK && g->role.len)
        e = check_role_exists(call, &detail);
    if (e == ERR_OK)
        e = check_new_name(call, &detail);
    if (e == ERR_OK)
        e = check_user_exists(call, &detail);
    if (e == ERR_OK)
        e = check_revocation(call, &detail);
    if (e == ERR_OK)
        e = check_version(call, &detail);
    if (e == ERR_OK)
        return false;
    http_build_error(e, detail, &call->arena, &out);
    call_answer_http(call, &out);
    return true;
}

static bool changes_user_or_role(enum access_verb verb)
{
    return verb == ACCESS_USER_SET || verb >= ACCESS_ROLE_SET;
}

/* A revocation removes the implied permissions that the role's other grants do not need, so it
 * requires that the role is unchanged. The last attempt does not, or a stream of other changes
 * could prevent the revocation. That attempt can still only remove permissions. */
static void plan_revocation(struct call *call)
{
    const struct machine *m = &call->node->machine;
    struct access_request *a = call->rest->access;
    bool depends_on_role = access_plan_revocation(a, m->auth, &call->arena);
    bool is_last = !call_may_retry(call, ++a->attempts, &a->first_attempt_ms);
    a->goal.role_fingerprint =
        depends_on_role && !is_last ? auth_role_fingerprint(m->auth, a->name) : 0;
}

/* Starts to change a user or role. Returns true if that is already over, with the result in *e. */
static bool start_change(struct call *call, enum err *e)
{
    struct access_request *a = call->rest->access;
    if (users_change_disabled(call))
        return false;
    if (a->verb == ACCESS_ROLE_REVOKE)
        plan_revocation(call);
    if (a->verb == ACCESS_USER_SET)
        a->goal.user_must_exist = a->must_exist;
    if (a->verb == ACCESS_ROLE_SET && a->must_exist && !a->goal.n_taken)
        access_require_existing_role(&a->goal);
    if (!auth_start_reconciling(call, &a->goal, RECONCILE_LAST_WRITE, on_goal_reached, e))
        return false;
    if (*e == ERR_OK)
        audit_log_write_without_change(call, NULL, 0);
    return true;
}

static void finish(struct call *call, const struct reply *reply)
{
    const struct access_request *a = call->rest->access;
    struct access_facts f = { .token = SPAN_NONE };
    if (a->verb >= ACCESS_OIDC_START && a->verb <= ACCESS_OIDC_BACKCHANNEL) {
        (a->verb == ACCESS_OIDC_BACKCHANNEL ? oidc_continue_backchannel_logout(call)
                                            : on_oidc_reply(call, reply));
        return;
    }
    if (a->verb == ACCESS_LOGIN && a->cookie)
        login_end_replaced_session(call);
    if (a->verb == ACCESS_LOGIN)
        f.token = reply->login.token;
    if (a->verb == ACCESS_LOGOUT)
        f.logout_url = a->back;
    respond(call, &f);
}

void access_on_rest_reply(struct call *call, const struct reply *reply)
{
    const struct access_request *a = call->rest->access;
    if (reply->err != ERR_OK) {
        call_answer_rest(call, reply);
        return;
    }
    bool changes = changes_user_or_role(a->verb);
    if (a->verb == ACCESS_ME) {
        answer_me(call);
        return;
    }
    if (a->verb == ACCESS_USER_OWN_PASSWORD && reply->type == REQUEST_AUTHENTICATE) {
        change_own_password(call);
        return;
    }
    if (refuse_invalid_goal(call, reply))
        return;
    enum err e = ERR_OK;
    bool of_accounts = a->verb >= ACCESS_ACCOUNTS && a->verb <= ACCESS_ACCOUNT_DELETE;
    if (of_accounts && reply->type == REQUEST_RANGE) {
        struct http_answer out;
        rest_respond_accounts(call->rest, &reply->range, &call->arena, &out);
        call_answer_http(call, &out);
        return;
    }
    if (of_accounts && !service_accounts_handle_step_reply(call, reply))
        return;
    if (changes && reply->type != REQUEST_NONE && !start_change(call, &e))
        return;
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    finish(call, reply);
}

/* A request that needs no authorization has no request to the store. */
void access_handle_rest(struct call *call)
{
    call->caller.wants_session |= call->rest->access->cookie;
    if (call->rest->request.type == REQUEST_NONE)
        handle_public(call);
    else
        call_send_rest_to_store(call);
}
