/* Verifies the tokens of OIDC issuers and maps their claims to users and roles.
 *
 * A claim that a token lacks is requested from the userinfo endpoint. If that takes over 2 s for a
 * bearer token, the endpoint is skipped for a minute. */
#include "node/identity/oidc.h"
#include "node/identity/oidc_int.h"
#include "node/identity/people/people.h"
#include "node/identity/revoke.h"

enum { REFUSALS_MS = 1000, REFUSALS_LOGGED = 3 };
/* Most role updates for one call. Concurrent tokens with equal "iat" can undo each other's. */
enum { ROLE_UPDATES_MAX = 3 };

bool oidc_token_looks_like_jwt(const struct node *n, struct span token)
{
    return (oidc_has_configured_issuers(n) || n->state.identity->issuers[OIDC_REGISTERED]) &&
           token_looks_like_jwt(token);
}

/* Only a few rejections per second are logged as warnings, because any client can send invalid
 * tokens. */
void oidc_refused(struct node *n, struct call *call, enum oidc_fault f, const char *why)
{
    if (call && call->caller.oidc_refusal_counted)
        return;
    if (call)
        call->caller.oidc_refusal_counted = true;
    struct oidc *o = call ? oidc_get_caller_issuer(call) : n->state.identity->oidc;
    int64_t now = loop_now_ms(n->loop);
    if (!o->told_ms || now - o->told_ms >= REFUSALS_MS) {
        o->told_ms = now;
        o->told = 0;
    }
    bool tell = o->told++ < REFUSALS_LOGGED;
    bool login = call && call->caller.by_login;
    n->metrics.oidc_refused++;
    n->metrics.oidc_faults[f]++;
    slog(tell ? SLOG_WARN : SLOG_DEBUG,
         login ? "a login by the issuer is refused" : "a token of the issuer is refused",
         "reason=%s error=%s", oidc_validation_error_name(f), slog_quote(why));
    if (login)
        call->caller.why = arena_text(&call->arena, span_text(why));
}

struct oidc_expected_claims oidc_expected_claims(const struct oidc *o, bool of_login)
{
    return (struct oidc_expected_claims){
        .issuer = o->discovery.issuer,
        .tenants = span_text(o->is.tenants),
        .audiences = span_text(of_login ? o->is.client_id : o->audiences),
        .now_s = loop_wall_ms(o->node->loop) / 1000,
    };
}

/* Returns the user name "oidc:NAME". With several tenants it is "oidc:NAME@TENANT", because names
 * are unique only within a tenant. */
struct span oidc_user_name(const struct oidc *o, const struct oidc_claims *c, struct arena *arena)
{
    bool many = strchr(o->is.tenants, ',') != NULL;
    struct buf b;
    buf_open(&b, arena->alloc);
    if (o->is.name[0])
        buf_format(&b, "oidc-%s:", o->is.name);
    else
        buf_text(&b, OIDC_USER_PREFIX);
    buf_span(&b, c->user);
    if (many)
        buf_u8(&b, '@'), buf_span(&b, c->tenant);
    return arena_take(arena, &b);
}

/* Says which calls may use a cached token. Only SCOPE_ALL implies that the user's roles have been
 * updated from the token. */
enum cache_scope { SCOPE_ALL, SCOPE_OPEN_STREAMS, SCOPE_GRANTS_POSTPONED };

static void cache_key(struct node *n, struct span token, enum cache_scope scope,
                      uint8_t hash[TOKEN_HASH])
{
    login_hash_credential(n, token, hash);
    hash[0] ^= (uint8_t)scope;
}

static bool accept_cached(struct call *call, struct span token, enum cache_scope scope)
{
    struct node *n = call->node;
    uint8_t hash[TOKEN_HASH];
    cache_key(n, token, scope, hash);
    struct proof *p = token_cache_find(&n->state.identity->logins.seen, hash, loop_now_ms(n->loop));
    if (!p || call->caller.by_login)
        return false;
    call->caller.who = principal_ref(p->who);
    call->caller.signing_key = p->signing_key;
    if (scope == SCOPE_ALL)
        login_cache_credential_on_conn(call, token, p->until_ms);
    return true;
}

/* Authenticates the call as the user, and caches its token at most until the Unix time ends_ms. */
static enum err accept_and_cache(struct call *call, struct span user, enum cache_scope scope,
                                 int64_t ends_ms)
{
    struct node *n = call->node;
    uint8_t hash[TOKEN_HASH];
    int64_t left = ends_ms - loop_wall_ms(n->loop);
    if (scope == SCOPE_ALL && left > confirmation_interval_ms(n))
        left = confirmation_interval_ms(n);
    int64_t until_ms = loop_now_ms(n->loop) + (left < LOGIN_SEEN_MS ? left : LOGIN_SEEN_MS);
    /* The issuer's keys or the user may have changed while the call waited for a role update. */
    if (oidc_signing_key_was_removed_by_issuer(n, call->caller.signing_key) ||
        disabled_user_of(n, user).disabled)
        return ERR_AUTH_TOKEN;
    call->caller.who = principal_new(&n->alloc, user);
    if (call->caller.by_login) /* A login's ID token has not been checked as a bearer token. */
        return ERR_OK;
    cache_key(n, call->caller.said, scope, hash);
    struct proof *p = token_cache_add(&n->state.identity->logins.seen, hash, user, 0, until_ms);
    p->signing_key = call->caller.signing_key;
    if (scope == SCOPE_ALL)
        login_cache_credential_on_conn(call, call->caller.said, until_ms);
    return ERR_OK;
}

/* A verified OIDC token, held while its user is created and the user's roles are updated. */
struct oidc_proof {
    struct oidc_claims claims; /* only the times, the groups and the results of the rules */
    struct auth_goal goal;
    unsigned updates;
    int64_t revision; /* of the issuer's settings */
};

/* True if the user exists and has no role that the goal revokes. */
static bool only_grants(const struct node *n, const struct auth_goal *goal)
{
    return !goal->n_roles_taken && auth_who(n->machine.auth, goal->user);
}

/* True if this member cannot apply an update of roles now. Service discovery must work even then,
 * and it is safe to postpone a grant. */
static bool postpones_grants(const struct node *n)
{
    return cluster_is_leaderless(n) || replica_is_stalled(n);
}

static void on_user_reconciled(struct call *call, enum err e);

/* Authenticates the call if the user's roles agree with its token, or else suspends it for an
 * update. `last` is the result of the previous update. The roles are planned again after each one,
 * because another member may have seen a newer token meanwhile. */
static enum err update_roles(struct call *call, enum err last)
{
    struct node *n = call->node;
    struct oidc_proof *p = call->caller.proof;
    bool no_quorum = cluster_is_leaderless(n) && !call->caller.by_login;
    int64_t ends_ms = oidc_compute_role_changes_from_claims(
        call, &p->claims, last == ERR_OK && !no_quorum, &call->arena, &p->goal);
    ends_ms = bearer_sooner(ends_ms, oidc_plan_groups(call, &p->claims, !p->updates && !no_quorum,
                                                      &call->arena, &p->goal));
    if (postpones_grants(n) && !call->caller.by_login && only_grants(n, &p->goal))
        return accept_and_cache(call, p->goal.user, SCOPE_GRANTS_POSTPONED, ends_ms);
    enum err e = last;
    if (e == ERR_OK && p->updates++ < ROLE_UPDATES_MAX &&
        !auth_start_reconciling(call, &p->goal, RECONCILE_BY_NODE, on_user_reconciled, &e)) {
        call->caller.waits = true;
        return ERR_OK;
    }
    return e == ERR_OK ? accept_and_cache(call, p->goal.user, SCOPE_ALL, ends_ms) : e;
}

static void on_user_reconciled(struct call *call, enum err e)
{
    struct caller *c = &call->caller;
    if (c->proof->revision != oidc_get_caller_issuer(call)->revision) {
        login_retry_authentication(call);
        return;
    }
    c->err = update_roles(call, e);
    c->waits = c->reach != NULL;
    if (!c->waits)
        c->ops->known(call);
}

/* Accepts a verified token for a call that is under way, and so cannot wait for a role update. If
 * the call needs one before its first authentication, the client has to start it again. */
static enum err accept_without_update(struct call *call, const struct oidc_claims *c)
{
    struct node *n = call->node;
    struct auth_goal goal = { .user = oidc_user_name(oidc_get_caller_issuer(call), c, &n->turn) };
    if (!call->caller.was_authenticated) {
        oidc_compute_role_changes_from_claims(call, c, false, &n->turn, &goal);
        oidc_plan_groups(call, c, false, &n->turn, &goal);
        if (goal.n_roles || !only_grants(n, &goal))
            return ERR_UNHEALTHY;
    }
    return accept_and_cache(call, goal.user, SCOPE_OPEN_STREAMS,
                            (c->expires_s + OIDC_SKEW_S) * 1000);
}

static bool *copy_rule_results(struct call *call, const bool *results)
{
    size_t count = oidc_get_caller_issuer(call)->n_rules;
    return memcpy(ARENA_ARRAY(&call->arena, bool, count + 1), results, count * sizeof(bool));
}

/* Accepts a verified token: reconciles its user's roles, and then continues the call as that
 * user. */
static enum err accept_user(struct call *call, const struct oidc_claims *c, struct span token,
                            bool may_wait)
{
    struct node *n = call->node;
    struct caller *caller = &call->caller;
    const char *why =
        disabled_user_refusal(n, oidc_user_name(oidc_get_caller_issuer(call), c, &n->turn),
                              caller->by_login ? 0 : c->issued_s);
    if (why) {
        oidc_refused(n, call, OIDC_USER, why);
        return ERR_AUTH_TOKEN;
    }
    n->metrics.oidc_tokens++;
    if (!caller->said.len)
        caller->said = arena_copy(&call->arena, token);
    if (!may_wait)
        return accept_without_update(call, c);
    caller->proof = ARENA_NEW(&call->arena, struct oidc_proof);
    *caller->proof = (struct oidc_proof){
        .claims = { .groups = c->groups,
                    .issued_s = c->issued_s,
                    .expires_s = c->expires_s,
                    .matched = copy_rule_results(call, c->matched),
                    .there = copy_rule_results(call, c->there),
                    .from_userinfo = copy_rule_results(call, c->from_userinfo) },
        .goal.user = oidc_user_name(oidc_get_caller_issuer(call), c, &call->arena),
        .revision = oidc_get_caller_issuer(call)->revision,
    };
    int64_t ttl_ms = n->params.oidc_session_ttl * 1000;
    caller->session_ms =
        ttl_ms ? loop_wall_ms(n->loop) + ttl_ms : (c->expires_s + OIDC_SKEW_S) * 1000;
    oidc_store_session_id(call, c);
    return update_roles(call, ERR_OK);
}

static enum err verify_claims(struct call *call, struct span claims, struct span signer,
                              struct span token, bool may_wait)
{
    struct node *n = call->node;
    struct oidc *o = oidc_get_caller_issuer(call);
    const struct caller *caller = &call->caller;
    struct oidc_claims c;
    struct oidc_expected_claims wanted = oidc_expected_claims(o, caller->by_login);
    wanted.nonce = caller->nonce;
    wanted.signer = signer;
    if (oidc_parse_claims(claims, caller->info, span_text(o->is.user_claim), o->rules, o->n_rules,
                          &n->turn, &c) != ERR_OK) {
        oidc_refused(n, call, OIDC_FORM, "its claims cannot be read");
        return ERR_AUTH_TOKEN;
    }
    if (!caller->by_login && span_starts(c.nonce, SPAN(OIDC_WEB_NONCE_PREFIX))) {
        oidc_refused(n, call, OIDC_KIND, "it belongs to a login to the web UI");
        return ERR_AUTH_TOKEN;
    }
    oidc_match_requirements(claims, caller->info, span_text(o->is.require), &c);
    oidc_read_groups(o, claims, caller->info, may_wait ? &call->arena : &n->turn, &c);
    enum oidc_fault fault = oidc_validate_claims(&c, &wanted);
    bool more =
        (fault == OIDC_FINE || fault == OIDC_USER || fault == OIDC_CLAIM) && c.lacks && may_wait;
    if (more && !caller->by_login && oidc_request_userinfo(call, token))
        return ERR_OK;
    if (fault != OIDC_FINE) {
        oidc_refused(n, call, fault, oidc_validation_error_text(fault, &c, &wanted, &n->turn));
        return ERR_AUTH_TOKEN;
    }
    return accept_user(call, &c, token, may_wait);
}

bool oidc_verify_refreshed_token(struct node *n, struct span token, struct span info,
                                 struct span user, int64_t *ends_ms, bool *needs_keys)
{
    struct oidc *o = n->state.identity->oidc;
    struct jwt_parts parts;
    struct oidc_claims c;
    struct oidc_expected_claims wanted = oidc_expected_claims(o, true);
    const char *why;
    if (oidc_verify_signature(o, token, &parts, &wanted.signer, needs_keys, &why) != OIDC_FINE ||
        !oidc_is_login_token_type(parts.type) ||
        oidc_parse_claims(parts.claims, info, span_text(o->is.user_claim), o->rules, o->n_rules,
                          &n->turn, &c) != ERR_OK)
        return false;
    oidc_match_requirements(parts.claims, info, span_text(o->is.require), &c);
    if (oidc_validate_claims(&c, &wanted) != OIDC_FINE ||
        !span_equal(oidc_user_name(o, &c, &n->turn), user))
        return false;
    for (size_t i = 0; i < o->n_rules; i++) {
        bool given = false;
        for (size_t k = 0; k < o->n_rules; k++)
            given = given || (c.matched[k] && span_equal(o->rules[k].role, o->rules[i].role));
        /* The user has a role that the refreshed token no longer grants. The renewal fails, because
         * only a new login can revoke the role. */
        if (!given && auth_has_own_role(n->machine.auth, user, o->rules[i].role))
            return false;
    }
    *ends_ms = (c.expires_s + OIDC_SKEW_S) * 1000;
    oidc_read_groups(o, parts.claims, info, &n->turn, &c);
    return oidc_confirm_renewal(o, &c, user);
}

bool oidc_has_valid_signature(struct call *call, struct span token)
{
    struct jwt_parts parts;
    struct span signer;
    const char *why;
    bool again;
    if (!oidc_has_configured_issuers(call->node) || !token_looks_like_jwt(token))
        return false;
    oidc_select_issuer(call, token);
    return oidc_verify_signature(oidc_get_caller_issuer(call), token, &parts, &signer, &again,
                                 &why) == OIDC_FINE;
}

/* Returns the error for a token that no known key verifies. It may still be valid if this member
 * has none of the issuer's keys. confman's own tokens name no issuer, and stay invalid. */
static enum err unverified_token_error(struct call *call, const struct jwt_parts *parts)
{
    struct oidc_claims c;
    bool undecided = !oidc_has_current_keys(oidc_get_caller_issuer(call)) &&
                     oidc_parse_claims(parts->claims, SPAN_NONE, SPAN("sub"), NULL, 0,
                                       &call->node->turn, &c) == ERR_OK &&
                     c.issuer.len;
    return undecided ? oidc_explain_missing_keys(call) : ERR_AUTH_TOKEN;
}

enum err oidc_authenticate(struct call *call, struct span token, bool may_wait)
{
    struct node *n = call->node;
    struct jwt_parts parts;
    struct span signer;
    const char *why;
    bool again;
    if (accept_cached(call, token, SCOPE_ALL) ||
        (call->caller.was_authenticated && accept_cached(call, token, SCOPE_OPEN_STREAMS)) ||
        (postpones_grants(n) && accept_cached(call, token, SCOPE_GRANTS_POSTPONED)))
        return ERR_OK;
    oidc_select_issuer(call, token);
    enum oidc_fault fault =
        oidc_verify_caller_signature(call, token, &parts, &signer, &again, &why);
    if (fault == OIDC_FINE && oidc_is_login_token_type(parts.type))
        return verify_claims(call, parts.claims, signer, token, may_wait);
    if (fault == OIDC_FINE) {
        fault = OIDC_KIND;
        why = "it is of a kind that proves nobody";
    }
    if (again && !may_wait)
        return ERR_AUTH_TOKEN;
    /* Waits once for the issuer's keys to be fetched again. If they do not verify the token either,
     * it is rejected. */
    if (again && oidc_wait_for_issuer_keys(call)) {
        if (!call->caller.said.len)
            call->caller.said = arena_copy(&call->arena, token);
        return ERR_OK;
    }
    oidc_refused(n, call, fault, why);
    return again ? unverified_token_error(call, &parts) : ERR_AUTH_TOKEN;
}
