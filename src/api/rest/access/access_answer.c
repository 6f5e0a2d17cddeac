/* Encodes the responses about users, roles and logins. */
#include "api/rest/rest_int.h"
#include "api/rest/access/access.h"
#include "api/rest/access/summary.h"
#include "base/check.h"
#include "base/siphash.h"
#include "core/project/project.h"

int64_t access_version(const struct machine *m, struct span name, bool is_role, struct arena *arena)
{
    struct span service = SPAN(ACCOUNT_USER_PREFIX);
    struct auth_names roles;
    uint64_t hash = is_role ? auth_role_fingerprint(m->auth, name) : 0;
    if (!is_role && auth_user_roles(m->auth, name, arena, &roles) == ERR_OK) {
        const struct kv_version *account =
            span_starts(name, service)
                ? kv_get(m->kv, account_place(span_from(name, service.len), arena), 0)
                : NULL;
        hash = 1 + (account ? account_is_disabled(kv_value(account), arena)
                            : disabled_user_load(m->kv, name).disabled);
        for (size_t i = 0; i < roles.n; i++)
            hash = siphash((struct siphash_key){ hash, 0 }, roles.items[i], SPAN_NONE) | 1;
    }
    return (int64_t)(hash % (UINT64_C(1) << 48)); /* JavaScript's numbers hold that exactly. */
}

static void key_write(struct jsonw *w, const char *name, struct span key)
{
    struct buf b;
    jsonw_name(w, name);
    if (utf8_valid(key)) {
        jsonw_text(w, key);
        return;
    }
    buf_open(&b, w->out->alloc);
    base64_encode(key, false, &b);
    jsonw_object(w);
    jsonw_put_text(w, "base64", buf_all(&b));
    jsonw_object_end(w);
    buf_close(&b);
}

static void permission_write(struct jsonw *w, const struct auth_permission *p, struct arena *arena)
{
    bool known = p->right >= 0 && p->right < AUTH_RIGHTS;
    jsonw_object(w);
    jsonw_put_string(w, "right", known ? access_right_names[p->right] : "unknown");
    if (p->range_end.len && span_equal(p->range_end, kv_prefix_end(p->key, arena))) {
        key_write(w, "prefix", p->key);
    } else {
        key_write(w, "key", p->key);
        if (p->range_end.len)
            key_write(w, "range_end", p->range_end);
    }
    jsonw_object_end(w);
}

static struct auth_permissions permissions_of(const struct auth *auth, struct span role,
                                              struct arena *arena)
{
    struct auth_permissions list;
    return auth_role_permissions(auth, role, arena, &list) == ERR_OK
               ? list
               : (struct auth_permissions){ NULL, 0 };
}

/* Writes each right in exactly one of two lists, so that removing it there revokes it. */
static void rights_write(struct jsonw *w, const char *grants, const char *others,
                         struct auth_permissions list, struct arena *arena)
{
    jsonw_put_array(w, grants);
    const bool *explained = grants_summarize(w, list, arena);
    jsonw_array_end(w);
    jsonw_put_array(w, others);
    for (size_t i = 0; i < list.n; i++)
        if (!explained[i])
            permission_write(w, &list.items[i], arena);
    jsonw_array_end(w);
}

static void permissions_write(struct jsonw *w, struct auth_permissions list, struct arena *arena)
{
    jsonw_put_array(w, "permissions");
    for (size_t i = 0; i < list.n; i++)
        permission_write(w, &list.items[i], arena);
    jsonw_array_end(w);
}

/* Writes all ranges, and the prefixes among them, for what nobody can write back: the caller's own
 * roles, and a project's. */
static void ranges_write(struct jsonw *w, struct auth_permissions list, struct arena *arena)
{
    permissions_write(w, list, arena);
    jsonw_put_array(w, "grants");
    for (size_t i = 0; i < list.n; i++)
        grant_write(w, &list.items[i], arena);
    jsonw_array_end(w);
}

static void stored_role_write(struct jsonw *w, const struct machine *m, struct span role,
                              bool as_ranges, struct arena *arena)
{
    struct auth_permissions list = permissions_of(m->auth, role, arena);
    jsonw_put_number_if_set(w, "version", access_version(m, role, true, arena));
    if (!as_ranges) {
        rights_write(w, "grants", "permissions", list, arena);
        return;
    }
    jsonw_put_raw(w, "grants", SPAN("[]"));
    permissions_write(w, list, arena);
}

/* Writes the name, and the project if the role is a project's. Only then it returns true. */
static bool role_name_write(struct jsonw *w, const struct machine *m, struct span role,
                            struct arena *arena, struct project_role *of)
{
    bool derived = project_owns_role(m->kv, role, arena) && project_role_parse(role, of);
    jsonw_put_text(w, "name", role);
    if (derived)
        jsonw_put_text(w, "project", of->project);
    return derived;
}

/* The list of all roles leaves out derived permissions, which take 25 kB for each project. */
static void listed_role_write(struct jsonw *w, const struct machine *m, struct span role,
                              struct arena *arena)
{
    struct project_role of;
    jsonw_object(w);
    if (role_name_write(w, m, role, arena, &of))
        ranges_write(w, (struct auth_permissions){ NULL, 0 }, arena);
    else
        stored_role_write(w, m, role, false, arena);
    jsonw_object_end(w);
}

static void summary_write(struct jsonw *w, const struct auth *auth, struct span role,
                          const struct project_role *of, struct arena *arena)
{
    static const char *const descriptions[PROJECT_ROLE_KINDS] = {
        [PROJECT_VIEWER] = "It reads the project's configs, flags and services.",
        [PROJECT_AUDITOR] = "It reads what a viewer does, the project's part of the audit log, and "
                            "who has access.",
        [PROJECT_DEVELOPER] = "It changes the project's data in environments without review, and "
                              "reads and proposes in the others.",
        [PROJECT_APPROVER] = "It changes all of the project's data, subject to review, and "
                             "approves and publishes drafts.",
        [PROJECT_OWNER] =
            "It does all that an approver does, and manages members, keys and schemas.",
        [PROJECT_CI] = "It changes configs and flags in environments without review, and proposes "
                       "and publishes in the others. It never approves.",
        [PROJECT_APP] = "In one environment, it reads configs, flags and secrets, and registers "
                        "and looks up services.",
    };
    if (of)
        jsonw_put_string(w, "description", descriptions[of->kind]);
    else
        rights_write(w, "summary", "other_permissions", permissions_of(auth, role, arena), arena);
}

static void requested_role_write(struct jsonw *w, const struct auth *auth,
                                 const struct rest_call *call, struct arena *arena)
{
    const struct access_request *a = call->access;
    struct project_role of;
    jsonw_object(w);
    bool derived = role_name_write(w, call->world->machine, a->name, arena, &of);
    jsonw_put_bool_if_set(w, "created", a->creates);
    const char *warning = a->revoked ? access_revocation_warning(a, auth, arena) : NULL;
    if (warning)
        jsonw_put_string(w, "warning", warning);
    if (derived)
        ranges_write(w, permissions_of(auth, a->name, arena), arena);
    else
        stored_role_write(w, call->world->machine, a->name, a->ranges, arena);
    if (a->summary)
        summary_write(w, auth, a->name, derived ? &of : NULL, arena);
    jsonw_object_end(w);
}

static void roles_of(struct jsonw *w, const struct auth *auth, struct span user,
                     struct arena *arena)
{
    struct auth_names roles = { NULL, 0 };
    bool ok = auth_user_roles(auth, user, arena, &roles) == ERR_OK;
    jsonw_put_array(w, "roles");
    for (size_t i = 0; ok && i < roles.n; i++)
        jsonw_text(w, roles.items[i]);
    jsonw_array_end(w);
}

static void user_write(struct jsonw *w, const struct machine *m, struct span user, bool created,
                       struct arena *arena)
{
    const struct auth *auth = m->auth;
    struct span hash;
    bool no_password;
    jsonw_object(w);
    jsonw_put_text(w, "name", user);
    if (auth_user_secret(auth, user, &hash, &no_password) && no_password)
        jsonw_put_bool(w, "no_password", true);
    jsonw_put_bool_if_set(w, "disabled", disabled_user_load(m->kv, user).disabled);
    jsonw_put_bool_if_set(w, "created", created);
    jsonw_put_number_if_set(w, "version", access_version(m, user, false, arena));
    roles_of(w, auth, user, arena);
    jsonw_object_end(w);
}

static void list_write(struct jsonw *w, const struct rest_call *call, const struct auth *auth,
                       bool users, struct arena *arena)
{
    struct rest_page_window *window = rest_page_key_range_open(call, arena);
    struct auth_names names;
    if (users)
        auth_users(auth, arena, &names);
    else
        auth_roles(auth, arena, &names);
    for (size_t i = 0; window && i < names.n; i++)
        rest_page_key_range_add_key(window, names.items[i]);
    jsonw_object(w);
    jsonw_put_array(w, users ? "users" : "roles");
    for (size_t i = 0; i < names.n; i++) {
        if (!rest_key_is_within_current_page(window, names.items[i]))
            continue;
        if (users)
            user_write(w, call->world->machine, names.items[i], false, arena);
        else
            listed_role_write(w, call->world->machine, names.items[i], arena);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

/* The caller, with all roles and what they permit. */
static void me_write(struct jsonw *w, const struct machine *m, const struct access_facts *f,
                     struct arena *arena)
{
    struct auth_names roles = auth_roles_of(f->auth, f->author);
    jsonw_object(w);
    jsonw_put_bool(w, "authentication", auth_enabled(f->auth));
    jsonw_name(w, "user");
    if (f->author.len)
        jsonw_text(w, f->author);
    else
        jsonw_raw(w, SPAN("null"));
    jsonw_put_bool(w, "admin",
                   !auth_enabled(f->auth) || auth_has_role(f->auth, f->author, AUTH_ROOT));
    jsonw_put_bool(w, "audited", f->audited);
    jsonw_put_array(w, "roles");
    for (size_t i = 0; i < roles.n; i++) {
        struct project_role of;
        jsonw_object(w);
        role_name_write(w, m, roles.items[i], arena, &of);
        ranges_write(w, permissions_of(f->auth, roles.items[i], arena), arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void issuer_write(struct jsonw *w, const struct access_facts *f)
{
    jsonw_object(w);
    jsonw_put_text(w, "type", SPAN("oidc"));
    jsonw_put_text(w, "url", SPAN("/v1/login/oidc"));
    jsonw_put_text(w, "issuer", f->issuer);
    jsonw_put_text(w, "client_id", f->client);
    jsonw_put_text(w, "scopes", f->scopes);
    jsonw_put_text_if_set(w, "login_url", f->login_url);
    jsonw_put_bool(w, "device", f->device);
    jsonw_object_end(w);
}

static void logins_write(struct jsonw *w, const struct access_facts *f)
{
    jsonw_object(w);
    jsonw_put_bool(w, "required", auth_enabled(f->auth));
    jsonw_put_array(w, "methods");
    jsonw_object(w);
    jsonw_put_text(w, "type", SPAN("password"));
    jsonw_object_end(w);
    if (f->issuer.len)
        issuer_write(w, f);
    jsonw_array_end(w);
    jsonw_object_end(w);
}

/* HttpOnly: no script reads it; Strict: no page of another site has it sent (RFC 6265bis). Browsers
 * tell ports of one host apart for everything but cookies (RFC 6265 8.5), so it is for the paths
 * where it is looked at, and a server on another port is told it only there. Releases of level 4
 * set it for all paths: such a one ends with the session, too. */
void rest_set_session_cookies(struct span token, bool secure, struct arena *arena,
                              struct http_answer *out)
{
    static const char *const paths[] = { "/v1", "/ofrep", "/" };
    for (size_t i = 0; i < (token.len ? 2 : 3); i++) {
        struct buf b;
        buf_open(&b, arena->alloc);
        buf_text(&b, REST_SESSION_COOKIE "=");
        buf_span(&b, token);
        buf_format(&b, "; Path=%s; HttpOnly; SameSite=Strict%s%s", paths[i],
                   secure ? "; Secure" : "", token.len ? "" : "; Max-Age=0");
        http_answer_add_header(out, "set-cookie", arena_take(arena, &b));
    }
}

static void session_write(struct jsonw *w, const struct access_request *a,
                          const struct access_facts *f)
{
    jsonw_object(w);
    jsonw_put_text(w, "user", a->name);
    if (!a->cookie)
        jsonw_put_text(w, "token", f->token);
    jsonw_put_number(w, "ttl_s", f->ttl_ms / 1000);
    jsonw_object_end(w);
}

static void done_write(struct jsonw *w, const char *what)
{
    jsonw_object(w);
    jsonw_put_bool(w, what, true);
    jsonw_object_end(w);
}

static void logout_write(struct jsonw *w, const struct access_facts *f)
{
    jsonw_object(w);
    jsonw_put_bool(w, "logged_out", !f->not_revoked);
    if (f->not_revoked)
        jsonw_put_string(w, "detail", f->not_revoked);
    jsonw_put_text_if_set(w, "issuer_logout_url", f->logout_url);
    jsonw_object_end(w);
}

void rest_respond_access(const struct rest_call *call, const struct access_facts *f,
                         struct arena *arena, struct http_answer *out)
{
    const struct access_request *a = call->access;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    switch (a->verb) {
    case ACCESS_ME:
        me_write(&w, call->world->machine, f, arena);
        break;
    case ACCESS_LOGINS:
        logins_write(&w, f);
        break;
    case ACCESS_LOGIN:
    case ACCESS_OIDC_CODE:
    case ACCESS_OIDC_POLL:
        session_write(&w, a, f);
        break;
    case ACCESS_OIDC_START: /* those are sent elsewhere, or answered by the node */
    case ACCESS_OIDC_CALLBACK:
    case ACCESS_OIDC_DEVICE:
    case ACCESS_OIDC_LOGOUT:
    case ACCESS_OIDC_BACKCHANNEL:
        UNREACHABLE("a login by an issuer has no body");
    case ACCESS_LOGOUT:
        logout_write(&w, f);
        break;
    case ACCESS_USERS:
    case ACCESS_ROLES:
        list_write(&w, call, f->auth, a->verb == ACCESS_USERS, arena);
        break;
    case ACCESS_USER:
    case ACCESS_USER_SET:
        user_write(&w, call->world->machine, a->name, a->creates, arena);
        break;
    case ACCESS_USER_PASSWORD:
    case ACCESS_USER_OWN_PASSWORD:
        done_write(&w, "changed");
        break;
    case ACCESS_ACCOUNTS: /* see rest_respond_accounts */
    case ACCESS_ACCOUNT:
        UNREACHABLE("service accounts are answered from their records");
    case ACCESS_ACCOUNT_KEY:
        jsonw_object(&w);
        jsonw_put_string(&w, "key", a->key);
        jsonw_put_number_if_set(&w, "expires_at_ms", a->expires_ms);
        jsonw_object_end(&w);
        break;
    case ACCESS_ACCOUNT_SET:
        user_write(&w, call->world->machine, a->goal.user, false, arena);
        break;
    case ACCESS_ACCOUNT_DROP:
    case ACCESS_ACCOUNT_DELETE:
    case ACCESS_DELETE:
        done_write(&w, "deleted");
        break;
    case ACCESS_ROLE:
    case ACCESS_ROLE_SET:
    case ACCESS_ROLE_GRANT:
    case ACCESS_ROLE_REVOKE:
        requested_role_write(&w, f->auth, call, arena);
        break;
    }
    http_answer_set_body(out, 200, "application/json", &b, arena);
    http_answer_add_header(out, "cache-control", SPAN("no-store"));
    if (a->verb == ACCESS_LOGOUT || (a->verb == ACCESS_LOGIN && a->cookie))
        rest_set_session_cookies(f->token, f->secure, arena, out);
}
