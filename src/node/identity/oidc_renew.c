/* Renews OIDC sessions for as long as the issuer agrees. Shortly before a session expires, its
 * refresh token is exchanged for a new token (RFC 6749 6). A user who was disabled at the issuer or
 * lost a role gets no acceptable token, so the session expires.
 *
 * Refresh tokens exist only in the memory of the member where the user logged in. If that member
 * restarts, the session expires at its current deadline and the user logs in again. */
#include "base/check.h"
#include "core/config/change/share.h"
#include "core/txn/txn.h"
#include "node/identity/oidc_int.h"
#include "node/identity/revoke.h"

enum {
    MIN_DELAY_MS = 1000,
    STORE_RETRY_MS = 5000,
    RETRY_MS = 10000, /* retry delay if the issuer has a new key, or its response is not usable */
};

struct oidc_session {
    struct oidc_exchange x; /* must be first, because the exchange is cast to this struct */
    struct node *node;
    struct buf token, refresh, user;
    struct buf vault_key; /* the store key of the login's Vault token, if it got one */
    /* The session expires at `ends_ms`, and its next renewal is due at `due_ms`. Both are Unix
     * times. */
    int64_t ends_ms, due_ms;
    /* When to check again whether `ends_ms` has been written to the store; 0 if no such write is
     * pending. */
    int64_t store_again_ms;
    int failures;          /* renewals in a row that have failed */
    uint32_t client_epoch; /* the issuer's, at the login */
    bool busy;
    bool is_public; /* the refresh token is sent without the client secret */
};

static void session_free(struct oidc_session *s)
{
    struct node *n = s->node;
    CHECK(!s->busy);
    buf_close_wiped(&s->token);
    buf_close_wiped(&s->refresh);
    buf_close(&s->user);
    buf_close(&s->vault_key);
    mem_free(&n->alloc, s, sizeof(*s));
}

/* Schedules the session's renewal for the moment when the issuer's token expires. The session lasts
 * OIDC_SKEW_S longer, which leaves time to complete the renewal. */
static void set_due(struct oidc_session *s)
{
    int64_t soonest = loop_wall_ms(s->node->loop) + MIN_DELAY_MS;
    s->due_ms = s->ends_ms - OIDC_SKEW_S * 1000;
    s->due_ms = s->due_ms > soonest ? s->due_ms : soonest;
}

void oidc_free_sessions(struct oidc *o)
{
    for (size_t i = 0; i < o->sessions.n; i++)
        session_free(o->sessions.items[i]);
    VEC_CLOSE(&o->sessions, &o->node->alloc);
}

static bool share_is_used_up(const struct oidc *o, struct span user)
{
    size_t own = 0;
    for (size_t i = 0; i < o->sessions.n; i++)
        own += span_equal(buf_all(&o->sessions.items[i]->user), user);
    return user_has_reached_fair_share(own, o->sessions.n, OIDC_SESSIONS_MAX);
}

static void register_session(struct call *call, struct span token, struct span vault_key)
{
    struct node *n = call->node;
    const struct caller *c = &call->caller;
    struct oidc *o = n->state.identity->oidc;
    struct span user = principal_name(c->who);
    slog(SLOG_INFO, "logged in by the issuer", "user=%s",
         slog_quote(arena_text(&call->arena, user)));
    bool is_signed = n->state.identity->logins.key && !vault_key.len;
    bool is_outdated = !o || c->client_epoch != o->client_epoch;
    if (is_outdated || !c->refresh.len || n->params.oidc_session_ttl || is_signed ||
        share_is_used_up(o, user))
        return;
    struct oidc_session *s = mem_zero(&n->alloc, sizeof(*s));
    s->node = n;
    s->client_epoch = c->client_epoch;
    s->ends_ms = c->session_ms;
    s->is_public = c->public_grant;
    set_due(s);
    buf_open(&s->token, &n->alloc);
    buf_open(&s->refresh, &n->alloc);
    buf_open(&s->user, &n->alloc);
    buf_open(&s->vault_key, &n->alloc);
    buf_span(&s->vault_key, vault_key);
    buf_span(&s->token, token);
    buf_span(&s->refresh, c->refresh);
    buf_span(&s->user, user);
    VEC_PUSH(&o->sessions, &n->alloc, s);
}

void oidc_register_session_for_renewal(struct call *call, struct span token)
{
    register_session(call, token, SPAN_NONE);
}

void oidc_register_vault_session(struct call *call, struct span name, struct span token_key)
{
    register_session(call, name, token_key);
}

/* Proposes that the session's Vault token expires at the session's stored deadline. It must not
 * expire later, or it could outlive the session's record. Returns false if nothing changes. */
static bool extend_vault_token(struct oidc_session *s, int64_t stored_ms)
{
    struct node *n = s->node;
    struct span key = buf_all(&s->vault_key);
    struct txn t = { .arena = &n->turn };
    struct bearer_token token;
    struct buf b;
    if (!key.len || stored_ms <= 0 || client_token_load_if_valid(n, key, &token) != ERR_OK ||
        token.expires_ms >= bearer_sooner(stored_ms, token.max_ms))
        return false;
    token.expires_ms = bearer_sooner(stored_ms, token.max_ms);
    buf_open(&b, n->turn.alloc);
    bearer_token_write(&token, &b);
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_put(&t, key, &b);
    enum err e = replica_propose_txn(n, &t);
    if (e != ERR_OK)
        slog(SLOG_WARN, "cannot store the renewal of a Vault token; retrying", "error=%s",
             slog_quote(err_text(e)));
    return true;
}

/* Proposes the session's deadline unless it is already stored. The write can be refused or lost, so
 * this is repeated until the deadline is stored. */
static void store_deadline(struct oidc_session *s)
{
    struct node *n = s->node;
    int64_t stored_ms = token_revoked_from_ms(n, buf_all(&s->token));
    s->store_again_ms =
        extend_vault_token(s, stored_ms) ? loop_wall_ms(n->loop) + STORE_RETRY_MS : 0;
    if (stored_ms <= 0 || stored_ms >= s->ends_ms)
        return;
    s->store_again_ms = loop_wall_ms(n->loop) + STORE_RETRY_MS;
    token_postpone_revocation(n, buf_all(&s->token), s->ends_ms,
                              login_session_record_end_ms(n, s->ends_ms));
}

static void retry_later(struct oidc_session *s)
{
    struct fetch_retry retry = fetch_retry_policy(&s->x.job.fetch, s->failures++);
    s->due_ms = loop_wall_ms(s->node->loop) + (retry.temporary ? retry.pause_ms : RETRY_MS);
}

/* Extends the session with the refreshed token. Returns false if the session can no longer be
 * renewed. */
static bool apply_refresh(struct oidc_session *s)
{
    struct node *n = s->node;
    struct span refresh = s->x.answer.refresh;
    int64_t ends_ms;
    bool needs_keys = false;
    /* Store the new refresh token, because the previous one may now be invalid. */
    if (refresh.len) {
        buf_close_wiped(&s->refresh);
        buf_open(&s->refresh, &n->alloc);
        buf_span(&s->refresh, refresh);
    }
    bool valid = oidc_verify_refreshed_token(n, s->x.answer.token, s->x.info, buf_all(&s->user),
                                             &ends_ms, &needs_keys);
    /* If the last request has failed, it asked for the claims that the token lacks. */
    if (!valid && (needs_keys || fetch_retry_policy(&s->x.job.fetch, 0).temporary)) {
        n->state.identity->oidc->due |= needs_keys;
        retry_later(s);
        return true;
    }
    if (!valid || ends_ms < s->ends_ms)
        return false;
    s->ends_ms = ends_ms;
    s->failures = 0;
    set_due(s);
    store_deadline(s);
    return true;
}

static void on_refreshed(struct oidc_exchange *x)
{
    struct oidc_session *s = (struct oidc_session *)x;
    bool refused = x->fault != OIDC_FINE && x->job.fetch.status / 100 == 4 &&
                   !fetch_retry_policy(&x->job.fetch, 0).temporary;
    CHECK(s->busy);
    s->busy = false;
    if (x->fault != OIDC_FINE)
        retry_later(s);
    if (refused || (x->fault == OIDC_FINE && !apply_refresh(s)))
        s->due_ms = INT64_MAX; /* stop renewing; the session expires at its deadline */
    if (refused)
        slog(SLOG_INFO, "the issuer refused to renew a session", "user=%s error=%s",
             slog_quote(arena_text(&x->arena, buf_all(&s->user))), slog_quote(x->why));
    oidc_free_token_exchange(x);
}

static void renew(struct oidc_session *s)
{
    CHECK(!s->busy);
    oidc_init_token_exchange(&s->x, s->node, &s->is_public, on_refreshed);
    buf_text(&s->x.wanted, "grant_type=refresh_token");
    oidc_append_param(&s->x.wanted, "refresh_token", buf_all(&s->refresh));
    s->busy = s->x.is_scheduled = true;
    oidc_send_token_request(&s->x);
}

/* True if the session was logged out, has expired, or was idle for so long that its token was
 * dropped. */
static bool is_over(struct oidc_session *s, int64_t wall_ms)
{
    struct node *n = s->node;
    struct span letters;
    uint64_t index;
    uint8_t hash[TOKEN_HASH];
    struct bearer_token token;
    if (s->vault_key.len)
        return client_token_load_if_valid(n, buf_all(&s->vault_key), &token) != ERR_OK;
    if (wall_ms >= s->ends_ms || !token_parse_simple(buf_all(&s->token), &letters, &index) ||
        token_is_revoked(n, buf_all(&s->token)))
        return true;
    token_hash(letters, hash);
    return !token_cache_find(&n->state.identity->logins.simple, hash, loop_now_ms(n->loop));
}

void oidc_renew_due_sessions(struct oidc *o)
{
    int64_t wall_ms = loop_wall_ms(o->node->loop);
    for (size_t i = o->sessions.n; i > 0; i--) {
        struct oidc_session *s = o->sessions.items[i - 1];
        if (s->busy)
            continue;
        if (s->client_epoch != o->client_epoch || o->node->params.oidc_session_ttl ||
            is_over(s, wall_ms)) {
            o->sessions.items[i - 1] = o->sessions.items[--o->sessions.n];
            session_free(s);
        } else if (wall_ms >= s->due_ms && !o->node->state.stopping) {
            renew(s);
        } else if (s->store_again_ms && wall_ms >= s->store_again_ms) {
            store_deadline(s);
        }
    }
}
