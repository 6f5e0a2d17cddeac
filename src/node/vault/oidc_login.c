/* `vault login -method=oidc`: logs in through confman's own single sign-on, and issues a Vault
 * token that has the user's roles and ends with the OIDC session.
 *
 * Nothing is stored between the two requests, so any member can serve the callback. The OAuth state
 * holds a random value, the start time and the redirect URI. The PKCE verifier and the nonce are
 * hashes of the state and of client_nonce, which only the client knows. A changed state or another
 * client therefore cannot redeem the code. The issuer ensures that a code is used only once.
 *
 * Only redirects to the user's own machine are allowed, and a "role" is refused. */
#include "node/vault/vault_int.h"
#include "base/number.h"
#include "base/text.h"

enum { RANDOM_BYTES = 18, LOGIN_MS = 600 * 1000, REDIRECT_MAX = 256, CHECK_DIGITS = 16 };

/* Waits for the issuer's endpoints if necessary. */
static bool check_available(struct vault_work *w)
{
    struct oidc_login_settings settings;
    oidc_login_settings(w->node, &settings);
    if (strcmp(w->mount.type, "oidc") != 0 && strcmp(w->mount.path, VAULT_OIDC_MOUNT) != 0)
        return VAULT_BAD(w, "this mount has the type jwt: log in at a mount of the type oidc");
    if (!settings.issuer.len)
        return VAULT_BAD(w,
                         "single sign-on is not set up: see confman settings set oidc-issuer=URL "
                         "oidc-client-id=ID");
    if (!auth_enabled(w->node->machine.auth))
        return vault_check_err(w, ERR_AUTH_NOT_ENABLED);
    if (settings.login_url.len)
        return true;
    w->waits = oidc_await_discovery(w->call);
    return !w->waits && vault_check_err(w, ERR_OIDC_AWAY);
}

/* True for a URL such as http://localhost:8250/oidc/callback (RFC 8252 7.3). */
static bool is_loopback_url(const char *url)
{
    static const char *const origins[] = { "http://localhost", "http://127.0.0.1", "http://[::1]" };
    const char *rest = NULL;
    for (size_t i = 0; i < sizeof(origins) / sizeof(origins[0]); i++)
        if (span_starts(span_text(url), span_text(origins[i])))
            rest = url + strlen(origins[i]);
    if (!rest || strlen(url) > REDIRECT_MAX)
        return false;
    if (rest[0] == ':')
        rest += 1 + strspn(rest + 1, "0123456789");
    return !rest[0] || rest[0] == '/';
}

/* Derives one of the login's values. `body` is the state without its check digits. */
static const char *derive(struct vault_work *w, const char *purpose, struct span body)
{
    return vault_sha256_hex(w, VAULT_TEXT(w, "%s %s %zu %.*s %s", purpose, w->mount.path, body.len,
                                          SPAN_ARG(body), jsonr_get_string(w->in, "client_nonce")));
}

/* The check digits let a member refuse a wrong client_nonce without using up the code. */
static const char *state_of(struct vault_work *w, struct span body)
{
    return VAULT_TEXT(w, "%.*s.%.*s", CHECK_DIGITS, derive(w, "check", body), SPAN_ARG(body));
}

static struct oidc_authorization authorization_of(struct vault_work *w, struct span body,
                                                  struct span redirect)
{
    return (struct oidc_authorization){ .verifier = span_text(derive(w, "verifier", body)),
                                        .nonce = span_text(derive(w, "nonce", body)),
                                        .url = redirect,
                                        .loopback = true };
}

bool vault_handle_oidc_url_request(struct vault_work *w)
{
    const char *redirect = jsonr_get_string(w->in, "redirect_uri");
    if (!check_available(w))
        return false;
    if (!vault_field_equals(w->in, "role", ""))
        return VAULT_BAD(w, "this login takes no role, because the token gets all roles of your "
                            "user: leave out role=");
    if (!is_loopback_url(redirect))
        return VAULT_BAD(w, "redirect_uri must be an http: URL of localhost, 127.0.0.1 or [::1], "
                            "such as http://localhost:8250/oidc/callback");
    struct span body = span_text(VAULT_TEXT(
        w, "%s.%lld.%s", vault_encode_base64(w, vault_random_bytes(w, RANDOM_BYTES), true),
        (long long)vault_now_ms(w), vault_encode_base64(w, span_text(redirect), true)));
    struct oidc_authorization a = authorization_of(w, body, span_text(redirect));
    struct span url = oidc_build_login_url(w->node, &a, span_text(state_of(w, body)), w->arena);
    return vault_respond_data(w, json_pack("{so}", "auth_url", vault_json_string_from_span(url)));
}

static bool read_state(struct vault_work *w, struct oidc_authorization *out)
{
    const char *state = jsonr_get_string(w->in, "state");
    struct span body = span_text(state);
    struct buf decoded;
    int64_t started_ms;
    span_cut(&body, '.');
    struct span rest = body;
    span_cut(&rest, '.');
    buf_open(&decoded, w->arena->alloc);
    bool valid = number_read(span_cut(&rest, '.'), &started_ms) &&
                 strcmp(state, state_of(w, body)) == 0 && base64_decode(rest, true, &decoded);
    struct span redirect = arena_take(w->arena, &decoded);
    if (!valid || !is_loopback_url(arena_text(w->arena, redirect)))
        return VAULT_BAD(w, "state and client_nonce do not belong to one login: log in again");
    if (started_ms < vault_now_ms(w) - LOGIN_MS)
        return VAULT_BAD(w, "the login was started over %d minutes ago: log in again",
                         LOGIN_MS / 60000);
    *out = authorization_of(w, body, redirect);
    out->code = span_text(jsonr_get_string(w->in, "code"));
    if (!vault_field_equals(w->in, "nonce", "") &&
        !span_is(out->nonce, jsonr_get_string(w->in, "nonce")))
        return VAULT_BAD(w, "nonce does not belong to this login: log in again");
    return out->code.len || VAULT_BAD(w, "the issuer sent no code, so it has refused the login: "
                                         "see the address in the browser, or the issuer's log");
}

struct session {
    /* Names the session's record, as a login token does. It is no credential. */
    struct span name;
    bool stored;
};

static void start_renewing(struct vault_work *w)
{
    const struct session *s = w->state;
    uint64_t index;
    oidc_register_vault_session(
        w->call, s->name, client_token_to_store_key(w->node, span_text(w->new_token), &index));
}

/* The session's record is a write of its own, because regions share it, but not the token. */
static bool log_in(struct vault_work *w, struct session *s)
{
    const struct caller *c = &w->call->caller;
    const char *user = arena_text(w->arena, principal_name(c->who));
    if (!vault_rate_limit_login(w, &(struct bearer_token){ .user = span_text(user) }))
        return false;
    if (!s->stored)
        return vault_check_err(w, oidc_plan_session(w->call, s->name, w->txn)) &&
               vault_write_and_rerun(w, &s->stored);
    struct bearer_origin origin = credential_describe_session(w->call, s->name);
    struct vault_login l = { .role = vault_copy_json(w, NULL),
                             .role_key = "",
                             .meta = vault_copy_json(w, NULL),
                             .user = user,
                             .display = user,
                             .origin = &origin };
    int64_t max_s = vault_mount_ttl_s(&w->mount, false);
    int64_t left_s = (c->session_ms - vault_now_ms(w)) / 1000;
    vault_set_number(l.role, "token_ttl", bearer_sooner(left_s > 0 ? left_s : 1, max_s));
    vault_set_number(l.role, "token_max_ttl",
                     bearer_sooner(max_s, vault_mount_ttl_s(&w->mount, true)));
    vault_set_string(l.meta, "username", user);
    w->on_token_stored = start_renewing;
    return vault_login(w, &l);
}

bool vault_handle_oidc_callback_request(struct vault_work *w)
{
    const struct caller *c = &w->call->caller;
    struct oidc_authorization a;
    if (!w->state) {
        if (!check_available(w) || !read_state(w, &a))
            return false;
        struct session *s = w->state = ARENA_NEW(w->arena, struct session);
        s->name = span_text(vault_encode_hex(w, vault_random_bytes(w, RANDOM_BYTES)));
        w->waits = vault_check_err(w, oidc_start_code_exchange(w->call, &a));
        return false;
    }
    if (c->err == ERR_AUTH_TOKEN || c->err == ERR_OIDC_LOGIN)
        return VAULT_BAD(w, "the login is refused: %s", c->why ? c->why : err_text(c->err));
    return vault_check_err(w, c->err) && log_in(w, w->state);
}
