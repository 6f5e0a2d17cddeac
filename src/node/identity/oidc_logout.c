/* OIDC logout. A user who signs out of confman is redirected to the issuer (OpenID Connect
 * RP-Initiated Logout 1.0), and the issuer notifies confman when a user signs out there
 * (Back-Channel Logout 1.0).
 *
 * A back-channel logout does not end a login that is still in progress. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/txn/txn.h"
#include "node/identity/oidc_int.h"

enum {
    /* A session is indexed under a hash of its OIDC subject followed by a hash of the issuer's
     * session ID, so that a back-channel logout can find it. Each hash has this many bytes. */
    NAME_BYTES = 16,
    BATCH_SESSIONS = TXN_MAX / 2,
};

/* ---- session names, derived from the issuer's identifiers ---- */

static struct span hash_name(struct arena *arena, struct span issuer, struct span part)
{
    uint8_t hash[TOKEN_HASH] = { 0 };
    char hex[2 * NAME_BYTES];
    if (part.len)
        token_hash(ARENA_JOIN(arena, issuer, SPAN(" "), part), hash);
    hex_encode(span_of(hash, NAME_BYTES), hex);
    return ARENA_JOIN(arena, span_of(hex, sizeof(hex)), SPAN(":"));
}

void oidc_store_session_id(struct call *call, const struct oidc_claims *c)
{
    struct arena *arena = &call->arena;
    call->caller.session = SPAN_NONE;
    if (call->caller.issuer || !c->subject.len)
        return;
    call->caller.session = ARENA_JOIN(arena, hash_name(arena, c->issuer, c->subject),
                                      hash_name(arena, c->issuer, c->session));
}

/* ---- back-channel logout ---- */

/* Verifies that `token` is a back-channel logout token signed by the OIDC issuer, and reads its
 * claims into `c`. */
static enum oidc_fault read_logout(struct call *call, struct span token, struct oidc_claims *c,
                                   bool *again, const char **why)
{
    struct node *n = call->node;
    struct jwt_parts parts;
    struct oidc_expected_claims wanted = oidc_expected_claims(n->state.identity->oidc, true);
    enum oidc_fault f =
        oidc_verify_signature(n->state.identity->oidc, token, &parts, &wanted.signer, again, why);
    if (f != OIDC_FINE)
        return f;
    if (oidc_parse_claims(parts.claims, SPAN_NONE, SPAN("sub"), NULL, 0, &n->turn, c) != ERR_OK) {
        *why = "its claims cannot be read";
        return OIDC_FORM;
    }
    f = oidc_validate_logout_claims(c, &wanted);
    if (f != OIDC_FINE)
        *why = oidc_validation_error_text(f, c, &wanted, &n->turn);
    return f;
}

/* Builds the search for the sessions to revoke: all sessions of the subject, or only the named one.
 * If the token has a session ID but no subject, all sessions must be scanned. */
static void find_sessions(struct call *call, const struct oidc_claims *c,
                          struct revoke_session_filter *out)
{
    struct arena *arena = &call->arena;
    struct span session = c->session.len ? hash_name(arena, c->issuer, c->session) : SPAN_NONE;
    *out = (struct revoke_session_filter){ 0 };
    if (c->subject.len)
        out->prefix = ARENA_JOIN(arena, hash_name(arena, c->issuer, c->subject), session);
    else
        out->part = session;
}

static void respond_ok(struct call *call)
{
    struct http_answer a = { .status = 200 };
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    call->caller.ops->answer_http(call, &a);
}

/* Revokes one batch of sessions, and responds when none is left. */
void oidc_continue_backchannel_logout(struct call *call)
{
    enum err e = ERR_OK;
    if (!revoke_matching_sessions(call, call->caller.ends, BATCH_SESSIONS, &e))
        respond_ok(call);
    else if (e != ERR_OK)
        call->caller.ops->end(call, e);
}

void oidc_handle_backchannel_logout(struct call *call)
{
    struct node *n = call->node;
    struct oidc *o = n->state.identity->oidc;
    struct oidc_claims c;
    struct span token = SPAN_NONE;
    const char *why = "the form has no logout_token";
    bool found = false, again = false;
    if (!o || (!o->discovery.issuer.len && !oidc_wait_for_issuer_keys(call))) {
        call->caller.ops->refuse_http(call, o ? ERR_OIDC_AWAY : ERR_NOT_FOUND, NULL);
        return;
    }
    if (call->caller.waits)
        return;
    enum err e = http_query(call->http.body, "logout_token", &call->arena, &token, &found);
    enum oidc_fault f =
        e == ERR_OK && found ? read_logout(call, token, &c, &again, &why) : OIDC_FORM;
    if (again && oidc_wait_for_issuer_keys(call))
        return;
    if (f != OIDC_FINE) {
        oidc_refused(n, NULL, f, why);
        call->caller.ops->refuse_http(call, ERR_BAD_REQUEST, why);
        return;
    }
    call->caller.ends = ARENA_NEW(&call->arena, struct revoke_session_filter);
    find_sessions(call, &c, call->caller.ends);
    n->metrics.oidc_logouts++;
    if (!revoke_sessions_of_other_regions(call, call->caller.ends))
        oidc_continue_backchannel_logout(call);
}

/* ---- RP-initiated logout ---- */

/* The cookie that holds the ID token from the user's login. The logout redirect passes this token
 * to the issuer, which would otherwise ask the user to confirm. Keeping it in a cookie lets any
 * member build the redirect. The cookie is sent only to the logout path. */
#define HINT_COOKIE "confman_hint"
enum { HINT_MAX = 3800 }; /* limit on the token's length; browsers drop cookies above 4,096 bytes */

void oidc_add_logout_hint_cookie(struct call *call, bool secure, struct http_answer *out)
{
    struct span token = call->caller.said;
    const struct oidc *o = call->node->state.identity->oidc;
    if (!o || !o->discovery.logout_url.len || token.len > HINT_MAX)
        return;
    http_answer_add_header(
        out, "set-cookie",
        ARENA_JOIN(&call->arena, span_text(HINT_COOKIE "="), token,
                   span_text("; Path=" OIDC_LOGOUT_PATH "; HttpOnly; SameSite=Strict"),
                   span_text(secure ? "; Secure" : "")));
}

void oidc_build_logout_url(struct node *n, struct span id_token_hint, struct arena *arena,
                           struct span *out)
{
    const struct oidc *o = n->state.identity->oidc;
    struct span base = o ? o->discovery.logout_url : SPAN_NONE;
    const char *back = n->params.oidc_logout_url;
    struct buf b;
    *out = SPAN_NONE;
    if (!base.len)
        return;
    buf_open(&b, arena->alloc);
    buf_span(&b, base);
    buf_text(&b, memchr(base.data, '?', base.len) ? "&client_id=" : "?client_id=");
    percent_encode(span_text(n->params.oidc_client_id), "~", &b);
    if (id_token_hint.len)
        oidc_append_param(&b, "id_token_hint", id_token_hint);
    if (back[0])
        oidc_append_param(&b, "post_logout_redirect_uri", span_text(back));
    *out = arena_take(arena, &b);
}

void oidc_redirect_to_logout(struct call *call)
{
    struct http_answer a = { .status = 302 };
    struct span hint = SPAN_NONE, to;
    const struct oidc *o = call->node->state.identity->oidc;
    if (o && !o->discovery.issuer.len && oidc_wait_for_issuer_keys(call))
        return;
    (void)login_find_cookie(&call->http, HINT_COOKIE "=", &hint);
    oidc_build_logout_url(call->node, hint, &call->arena, &to);
    http_answer_add_header(&a, "location", to.len ? to : SPAN("/ui/"));
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    http_answer_add_header(&a, "set-cookie",
                           SPAN(HINT_COOKIE "=; Path=" OIDC_LOGOUT_PATH "; Max-Age=0"));
    call->caller.ops->answer_http(call, &a);
}
