/* Single sign-on for the web UI: the authorization code flow with PKCE (RFC 6749 4.1, RFC 7636,
 * OpenID Connect Core 3.1). The state, nonce and verifier are kept in a browser cookie, one per
 * login. The server therefore stores nothing, any member can handle the callback, and several tabs
 * can log in at once. */
#include "api/rest/access/access.h"
#include "base/format.h"
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "node/identity/oidc_int.h"

#define LOGIN_COOKIE "confman_login"
#define CALLBACK_PATH "/v1/login/callback"
enum {
    RANDOM_BYTES = 32,
    COOKIE_SECONDS = 600,
    /* This many characters of the OAuth state parameter go into the login cookie's name. */
    COOKIE_LETTERS = 8,
    COOKIES_MAX = 8, /* pending logins per browser; older cookies are deleted */
};

void oidc_login_settings(const struct node *n, struct oidc_login_settings *out)
{
    const struct oidc *o = n->state.identity->oidc;
    *out = (struct oidc_login_settings){ .issuer = SPAN_NONE };
    if (!o || !n->params.oidc_client_id[0])
        return;
    out->issuer = span_text(n->params.oidc_issuer);
    out->client = span_text(n->params.oidc_client_id);
    out->scopes = o->discovery.issuer.len ? o->scopes : span_text(n->params.oidc_scopes);
    out->login_url = o->discovery.login_url;
    out->device = o->discovery.device_url.len > 0;
}

/* ---- redirect to the issuer ---- */

static struct span encode(struct span bytes, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    base64_encode(bytes, true, &b);
    return arena_take(arena, &b);
}

static struct span random_text(struct arena *arena)
{
    uint8_t bytes[RANDOM_BYTES];
    cipher_random(bytes, sizeof(bytes));
    return encode(span_of(bytes, sizeof(bytes)), arena);
}

/* Returns the redirect URI. The code exchange must send exactly the same string. */
static struct span redirect_uri(struct call *call)
{
    const char *told = call->node->params.oidc_redirect_url;
    if (told[0])
        return span_text(told);
    return ARENA_JOIN(&call->arena, span_text(call->from->tls ? "https://" : "http://"),
                      call->http.authority, span_text(CALLBACK_PATH));
}

static bool is_secure(const struct call *call)
{
    return call->from->tls || strncmp(call->node->params.oidc_redirect_url, "https:", 6) == 0;
}

static void redirect(struct call *call, struct span to, struct http_answer *a)
{
    a->status = 302;
    http_answer_add_header(a, "location", to);
    http_answer_add_header(a, "cache-control", SPAN("no-store"));
    call->caller.ops->answer_http(call, a);
}

static struct span code_challenge(struct span verifier, struct arena *arena)
{
    uint8_t hash[TOKEN_HASH];
    token_hash(verifier, hash);
    return encode(span_of(hash, sizeof(hash)), arena);
}

static void cookie_header(struct call *call, struct span name, struct span value,
                          struct http_answer *a)
{
    struct buf b;
    buf_open(&b, call->arena.alloc);
    buf_span(&b, name);
    buf_u8(&b, '=');
    buf_span(&b, value);
    /* SameSite=Lax, because the cookie must be sent when the issuer redirects the browser back. */
    buf_format(&b, "; Path=/v1/login; HttpOnly; SameSite=Lax; Max-Age=%d%s",
               value.len ? COOKIE_SECONDS : 0, is_secure(call) ? "; Secure" : "");
    http_answer_add_header(a, "set-cookie", arena_take(&call->arena, &b));
}

static struct span cookie_name(struct call *call, struct span state)
{
    state.len = state.len < COOKIE_LETTERS ? state.len : COOKIE_LETTERS;
    return ARENA_JOIN(&call->arena, SPAN(LOGIN_COOKIE "_"), state);
}

/* Deletes the oldest cookies of abandoned logins. Browsers send the oldest cookies first (RFC 6265
 * 5.4). */
static void delete_oldest_cookies(struct call *call, struct http_answer *a)
{
    static const char prefix[] = LOGIN_COOKIE "_";
    struct span names[COOKIES_MAX], header;
    size_t n = 0;
    if (!http_header_find(&call->http, "cookie", &header))
        return;
    while (header.len && n < COOKIES_MAX) {
        const uint8_t *at = memmem(header.data, header.len, prefix, sizeof(prefix) - 1);
        header = at ? span_from(header, (size_t)(at - header.data)) : SPAN_NONE;
        const uint8_t *end = header.len ? memchr(header.data, '=', header.len) : NULL;
        if (!end)
            break;
        names[n++] = span_of(header.data, (size_t)(end - header.data));
        header = span_from(header, names[n - 1].len);
    }
    for (size_t i = 0; n == COOKIES_MAX && i < COOKIES_MAX / 2; i++)
        cookie_header(call, names[i], SPAN_NONE, a);
}

/* The login cookie must be set on the host of the redirect URI. If the browser used another host
 * name, this function redirects it once to that host and returns true. */
static bool redirect_to_callback_host(struct call *call)
{
    struct span there = span_text(call->node->params.oidc_redirect_url), value;
    const uint8_t *host = there.len ? memmem(there.data, there.len, "://", 3) : NULL;
    const uint8_t *path =
        host ? memmem(there.data, there.len, CALLBACK_PATH, sizeof(CALLBACK_PATH) - 1) : NULL;
    struct http_answer a = { .status = 302 };
    bool moved = false;
    if (!path || http_query(call->http.query, "moved", &call->arena, &value, &moved) != ERR_OK ||
        moved || span_equal(span_of(host + 3, (size_t)(path - host) - 3), call->http.authority))
        return false;
    struct span base = span_of(there.data, (size_t)(path - there.data));
    redirect(call, ARENA_JOIN(&call->arena, base, SPAN("/v1/login/oidc?moved=1")), &a);
    return true;
}

struct span oidc_build_login_url(const struct node *n, const struct oidc_authorization *a,
                                 struct span state, struct arena *arena)
{
    struct oidc_login_settings f;
    struct buf to;
    oidc_login_settings(n, &f);
    buf_open(&to, arena->alloc);
    buf_span(&to, f.login_url);
    buf_text(&to, memchr(f.login_url.data, '?', f.login_url.len) ? "&response_type=code"
                                                                 : "?response_type=code");
    oidc_append_param(&to, "client_id", f.client);
    oidc_append_param(&to, "redirect_uri", a->url);
    oidc_append_param(&to, "scope", f.scopes);
    oidc_append_param(&to, "state", state);
    oidc_append_param(&to, "nonce", a->nonce);
    oidc_append_param(&to, "code_challenge", code_challenge(a->verifier, arena));
    oidc_append_param(&to, "code_challenge_method", SPAN("S256"));
    return arena_take(arena, &to);
}

static void redirect_to_issuer(struct call *call)
{
    struct arena *arena = &call->arena;
    struct span state = random_text(arena);
    struct span nonce = ARENA_JOIN(arena, SPAN(OIDC_WEB_NONCE_PREFIX), random_text(arena));
    struct span verifier = random_text(arena);
    struct oidc_authorization login = { .verifier = verifier,
                                        .nonce = nonce,
                                        .url = redirect_uri(call) };
    struct http_answer a = { .status = 302 };
    struct span cookie = ARENA_JOIN(arena, state, SPAN("."), nonce, SPAN("."), verifier);
    cookie_header(call, cookie_name(call, state), cookie, &a);
    delete_oldest_cookies(call, &a);
    redirect(call, oidc_build_login_url(call->node, &login, state, arena), &a);
}

void oidc_start_browser_login(struct call *call)
{
    struct oidc_login_settings f;
    oidc_login_settings(call->node, &f);
    if (!f.issuer.len) {
        oidc_send_login_error(call, ERR_NOT_FOUND, "no issuer of logins is set: see oidc-issuer");
        return;
    }
    if (f.login_url.len && !redirect_to_callback_host(call)) {
        login_end_replaced_session(call); /* The callback comes without the cookie. */
        redirect_to_issuer(call);
    } else if (!f.login_url.len && !oidc_wait_for_issuer_keys(call)) {
        oidc_send_login_error(call, ERR_OIDC_AWAY, call->node->state.identity->oidc->why);
    }
}

/* ---- the callback ---- */

/* Splits the cookie into state, nonce and verifier. Returns false unless it has exactly three
 * fields. */
static bool split_cookie(struct span cookie, struct span words[3])
{
    for (int i = 0; i < 3; i++) {
        const uint8_t *dot = cookie.len ? memchr(cookie.data, '.', cookie.len) : NULL;
        size_t len = dot ? (size_t)(dot - cookie.data) : cookie.len;
        if (!len || (dot == NULL) != (i == 2))
            return false;
        words[i] = span_of(cookie.data, len);
        cookie = span_from(cookie, len + (dot != NULL));
    }
    return true;
}

/* Finds the login cookie that matches the callback's OAuth state parameter. Returns false if there
 * is none. */
static bool find_login(struct call *call, struct span words[3])
{
    struct span state = SPAN_NONE, cookie;
    bool has_state = false;
    if (http_query(call->http.query, "state", &call->arena, &state, &has_state) != ERR_OK ||
        !has_state || !state.len)
        return false;
    struct span name = ARENA_JOIN(&call->arena, cookie_name(call, state), SPAN("="));
    return login_find_cookie(&call->http, (const char *)name.data, &cookie) &&
           split_cookie(cookie, words) && span_equal(state, words[0]);
}

/* Formats the error that the issuer returned instead of a code (RFC 6749 4.1.2.1), for the user and
 * the log. */
static const char *issuer_error(struct call *call)
{
    static const char *const names[] = { "error", "error_description" };
    struct buf b;
    buf_open(&b, call->arena.alloc);
    buf_text(&b, "the issuer says:");
    for (size_t i = 0; i < 2; i++) {
        struct span value = SPAN_NONE;
        bool has = false;
        if (http_query(call->http.query, names[i], &call->arena, &value, &has) == ERR_OK && has)
            buf_format(&b, " %.*s", (int)(value.len < 500 ? value.len : 500),
                       (const char *)value.data);
    }
    return arena_take_text(&call->arena, &b);
}

void oidc_handle_login_callback(struct call *call)
{
    struct node *n = call->node;
    const struct oidc *o = n->state.identity->oidc;
    struct span code = SPAN_NONE, words[3];
    bool has_code = false;
    const char *detail = NULL;
    if (!o) {
        oidc_send_login_error(call, ERR_NOT_FOUND, "no issuer of logins is set: see oidc-issuer");
        return;
    }
    bool known = o->discovery.token_url.len;
    if (!known && oidc_wait_for_issuer_keys(call))
        return; /* this node has just started and has not run discovery yet */
    enum err e = known ? ERR_OK : ERR_OIDC_AWAY;
    if (e == ERR_OK)
        e = http_query(call->http.query, "code", &call->arena, &code, &has_code);
    if (e == ERR_OK && !find_login(call, words))
        e = ERR_OIDC_STATE;
    if (e == ERR_OK && !has_code) {
        e = ERR_OIDC_LOGIN;
        call->caller.by_login = true;
        oidc_refused(n, call, OIDC_DENIED, issuer_error(call));
        detail = call->caller.why;
    }
    if (e == ERR_OK) {
        struct oidc_authorization back = { code, words[2], words[1], redirect_uri(call), false };
        e = oidc_start_code_exchange(call, &back);
    }
    if (e != ERR_OK)
        oidc_send_login_error(call, e, detail);
}

/* Sets the web UI's session cookie and deletes the login cookie. */
void oidc_finish_browser_login(struct call *call, struct span token)
{
    struct http_answer a = { .status = 302 };
    struct span words[3];
    call->node->metrics.oidc_logins++;
    oidc_register_session_for_renewal(call, token);
    oidc_add_logout_hint_cookie(call, is_secure(call), &a);
    if (find_login(call, words))
        cookie_header(call, cookie_name(call, words[0]), SPAN_NONE, &a);
    rest_set_session_cookies(token, is_secure(call), &call->arena, &a);
    redirect(call, SPAN("/ui/"), &a);
}
