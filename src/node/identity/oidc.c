/* Verifies the tokens of OIDC issuers and maps their claims to users and roles. */
#include "node/identity/oidc.h"
#include "node/identity/oidc_int.h"
#include "node/identity/revoke.h"

enum { REFUSALS_MS = 1000, REFUSALS_LOGGED = 3, VOUCH_MORE_MS = 300 * 1000 };

bool oidc_token_looks_like_jwt(const struct node *n, struct span token)
{
    return (n->state.identity->oidc || n->state.identity->issuers[1]) && token.len > 2 &&
           memcmp(token.data, "ey", 2) == 0;
}

/* Only a few rejections per second are logged as warnings, because any client can send invalid
 * tokens. */
void oidc_refused(struct node *n, struct call *call, enum oidc_fault f, const char *why)
{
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
         "reason=%s error=%s", oidc_fault_name(f), slog_quote(why));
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
static struct span build_user_name(const struct oidc *o, const struct oidc_claims *c,
                                   struct arena *arena)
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

/* The pending cache entry for a verified OIDC token, held while its user is created and the user's
 * roles are updated. */
struct oidc_proof {
    struct auth_goal goal;
    uint8_t hash[TOKEN_HASH];
    int64_t until_ms;
};

_Static_assert((int)OIDC_RULES_MAX <= (int)AUTH_GOAL_ITEMS_MAX,
               "a goal lists a role for each rule");

/* Computes the user's desired roles: grants the existing roles that the claims map to, and revokes
 * the other roles that claims could grant. The root role always counts as existing.
 *
 * A token may lack a claim altogether; issuers omit claims for some clients, and for users who have
 * no value for them. Such a token revokes the claim's roles only if no other token that granted the
 * user roles is still valid. A login through the web UI always receives all claims. */
static void make_goal(struct call *call, const struct oidc_claims *c, struct auth_goal *out)
{
    struct node *n = call->node;
    struct arena *arena = &call->arena;
    const struct oidc *o = oidc_get_caller_issuer(call);
    struct span *roles = ARENA_ARRAY(arena, struct span, o->n_rules + 1);
    struct span *taken = ARENA_ARRAY(arena, struct span, o->n_rules + 1);
    struct auth_permissions unused;
    *out = (struct auth_goal){ .user = build_user_name(o, c, arena),
                               .roles = roles,
                               .roles_taken = taken };
    int64_t now = loop_wall_ms(n->loop), until = oidc_get_roles_expiry_ms(n, out->user);
    bool vouched = !call->caller.by_login && until > now, any = false;
    for (size_t i = 0; i < o->n_rules; i++) {
        struct span role = o->rules[i].role;
        enum err e = auth_role_permissions(n->machine.auth, role, &n->turn, &unused);
        if (c->matched[i] && (e == ERR_OK || span_equal(role, AUTH_ROOT)))
            roles[out->n_roles++] = role;
        else if (c->there[i] || !vouched)
            taken[out->n_roles_taken++] = role;
        any = any || c->matched[i];
    }
    int64_t ends = (c->expires_s + OIDC_SKEW_S) * 1000;
    /* Records a later expiry than needed, to avoid a write for each of a client's many tokens. */
    if (any && ends > until)
        oidc_set_roles_expiry_ms(n, out->user, ends + VOUCH_MORE_MS);
}

static void cache_user(struct call *call, const struct oidc_proof *p)
{
    struct node *n = call->node;
    token_cache_add(&n->state.identity->logins.seen, p->hash, p->goal.user, 0, p->until_ms);
    call->caller.who = principal_new(&n->alloc, p->goal.user);
    login_cache_credential_on_conn(call, call->caller.said, p->until_ms);
}

static void on_user_reconciled(struct call *call, enum err e)
{
    struct caller *c = &call->caller;
    c->waits = false;
    c->err = e;
    if (e == ERR_OK)
        cache_user(call, c->proof);
    call->caller.ops->known(call);
}

/* Accepts a verified token: reconciles its user's roles, and then continues the call as that
 * user. */
static enum err accept_user(struct call *call, const struct oidc_claims *c, struct span token,
                            bool may_wait)
{
    struct node *n = call->node;
    struct caller *caller = &call->caller;
    int64_t wall_ms = loop_wall_ms(n->loop);
    struct oidc_proof *p = ARENA_NEW(&call->arena, struct oidc_proof);
    int64_t left = (c->expires_s + OIDC_SKEW_S) * 1000 - wall_ms;
    enum err e = ERR_OK;
    p->until_ms = loop_now_ms(n->loop) + (left < LOGIN_SEEN_MS ? left : LOGIN_SEEN_MS);
    login_hash_credential(n, token, p->hash);
    make_goal(call, c, &p->goal);
    caller->proof = p;
    int64_t ttl_ms = n->params.oidc_session_ttl * 1000;
    caller->session_ms = ttl_ms ? wall_ms + ttl_ms : wall_ms + left;
    oidc_set_session_name(call, c);
    n->metrics.oidc_tokens++;
    if (may_wait && !caller->said.len)
        caller->said = arena_copy(&call->arena, token);
    if (may_wait &&
        !auth_start_reconciling(call, &p->goal, RECONCILE_BY_NODE, on_user_reconciled, &e)) {
        caller->waits = true;
        return ERR_OK;
    }
    if (e == ERR_OK)
        cache_user(call, p);
    return e;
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
    enum oidc_fault fault = oidc_validate_claims(&c, &wanted);
    bool more = (fault == OIDC_FINE || fault == OIDC_USER) && c.lacks && may_wait;
    if (more && !caller->by_login && oidc_request_userinfo(call, token))
        return ERR_OK;
    if (fault != OIDC_FINE) {
        oidc_refused(n, call, fault, oidc_fault_text(fault, &c, &wanted, &n->turn));
        return ERR_AUTH_TOKEN;
    }
    return accept_user(call, &c, token, may_wait);
}

bool oidc_verify_refreshed_token(struct node *n, struct span token, struct span info,
                                 struct span user, int64_t *ends_ms)
{
    struct oidc *o = n->state.identity->oidc;
    struct jwt_parts parts;
    struct oidc_claims c;
    struct oidc_expected_claims wanted = oidc_expected_claims(o, true);
    const char *why;
    bool again;
    if (oidc_verify_signature(o, token, &parts, &wanted.signer, &again, &why) != OIDC_FINE ||
        !oidc_is_login_token_type(parts.type) ||
        oidc_parse_claims(parts.claims, info, span_text(o->is.user_claim), o->rules, o->n_rules,
                          &n->turn, &c) != ERR_OK ||
        oidc_validate_claims(&c, &wanted) != OIDC_FINE ||
        !span_equal(build_user_name(o, &c, &n->turn), user))
        return false;
    for (size_t i = 0; i < o->n_rules; i++) {
        bool given = false;
        for (size_t k = 0; k < o->n_rules; k++)
            given = given || (c.matched[k] && span_equal(o->rules[k].role, o->rules[i].role));
        /* The user has a role that the refreshed token no longer grants. The renewal fails, because
         * only a new login can revoke the role. */
        if (!given && auth_has_role(n->machine.auth, user, o->rules[i].role))
            return false;
    }
    *ends_ms = (c.expires_s + OIDC_SKEW_S) * 1000;
    return true;
}

bool oidc_has_valid_signature(struct call *call, struct span token)
{
    struct jwt_parts parts;
    struct span signer;
    const char *why;
    bool again;
    if (!oidc_token_looks_like_jwt(call->node, token))
        return false;
    oidc_select_issuer(call, token);
    return oidc_verify_signature(oidc_get_caller_issuer(call), token, &parts, &signer, &again,
                                 &why) == OIDC_FINE;
}

enum err oidc_authenticate(struct call *call, struct span token, bool may_wait)
{
    struct node *n = call->node;
    struct jwt_parts parts;
    uint8_t hash[TOKEN_HASH];
    struct span signer;
    const char *why;
    bool again;
    login_hash_credential(n, token, hash);
    struct proof *p = token_cache_find(&n->state.identity->logins.seen, hash, loop_now_ms(n->loop));
    if (p && !call->caller.by_login) {
        call->caller.who = principal_ref(p->who);
        login_cache_credential_on_conn(call, token, p->until_ms);
        return ERR_OK;
    }
    oidc_select_issuer(call, token);
    enum oidc_fault fault =
        oidc_verify_signature(oidc_get_caller_issuer(call), token, &parts, &signer, &again, &why);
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
    if (again && oidc_wait_for_issuer(call)) {
        if (!call->caller.said.len)
            call->caller.said = arena_copy(&call->arena, token);
        return ERR_OK;
    }
    oidc_refused(n, call, fault, why);
    return ERR_AUTH_TOKEN;
}
