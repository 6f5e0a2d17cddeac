/* Authenticates a registered issuer's token as the project's key to which its subject is bound. */
#include "base/format.h"
#include "core/project/project.h"
#include "node/identity/issuer/issuer_int.h"

/* ---- from a token to a key ---- */

size_t binding_find(struct node *n, struct span project, struct span issuer, struct span subject,
                    struct binding *out)
{
    struct span prefix = account_place(project_key_account(project, SPAN(""), &n->turn), &n->turn);
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    struct kv_range_result all;
    size_t count = 0;
    if (kv_range(n->machine.kv, &range, &n->turn, &all) != ERR_OK)
        return 0;
    for (size_t i = 0; i < all.n; i++) {
        const struct kv_version *v = all.items[i];
        struct span name = span_from(kv_key(v), SPAN(ACCOUNT_ROOT).len);
        struct project_role role;
        struct account a;
        if (!span_contains(kv_value(v), SPAN("\"subject\"")) ||
            account_read(kv_value(v), &n->turn, &a) != ERR_OK)
            continue;
        const struct account_key *k = account_bound_key(&a);
        if (!k || !span_equal(k->issuer, issuer) || !span_equal(k->subject, subject) ||
            bearer_has_ended(k->expires_ms, loop_wall_ms(n->loop)) ||
            !project_key_of(n->machine.auth, account_user(name, &n->turn), &role) ||
            !span_equal(role.project, project))
            continue;
        *out = (struct binding){ arena_copy(&n->turn, name), *k, v->mod_revision };
        count++;
    }
    return count;
}

/* What a token says of itself, before it is verified. */
struct claimed {
    struct oidc_claims claims;
    uint8_t place;       /* of its issuer, or 0 if none with that URL is registered */
    struct span project; /* empty if no audience names one */
};

/* Several issuers can have one URL, as Kubernetes clusters do. The audience tells them apart. */
static bool read_claimed(struct node *n, struct span token, struct claimed *out)
{
    struct oidc *const *all = n->state.identity->issuers;
    struct jwt_parts parts;
    *out = (struct claimed){ .place = 0 };
    if (!token_looks_like_jwt(token) || jwt_split(token, &n->turn, &parts) != ERR_OK ||
        oidc_parse_claims(parts.claims, SPAN_NONE, SPAN("sub"), NULL, 0, &n->turn, &out->claims) !=
            ERR_OK ||
        !out->claims.issuer.len)
        return false;
    for (size_t i = OIDC_REGISTERED; i < OIDC_TRIALS && all[i] && !out->project.len; i++) {
        if (!span_equal(all[i]->record.url, out->claims.issuer))
            continue;
        struct span prefix = issuer_project_audience(&all[i]->record, SPAN(""), &n->turn);
        out->place = (uint8_t)i;
        for (size_t k = 0; k < out->claims.n_audiences && !out->project.len; k++) {
            struct span audience = out->claims.audiences[k];
            if (span_starts(audience, prefix) &&
                !project_name_error(span_from(audience, prefix.len)))
                out->project = span_from(audience, prefix.len);
        }
    }
    return true;
}

static size_t find_claimed(struct node *n, const struct claimed *c, struct binding *out)
{
    return c->project.len
               ? binding_find(n, c->project, n->state.identity->issuers[c->place]->record.name,
                              c->claims.user, out)
               : 0;
}

static bool find_for_token(struct node *n, struct span token, struct binding *out)
{
    struct claimed c;
    return read_claimed(n, token, &c) && find_claimed(n, &c, out) == 1;
}

struct span binding_claimed_user(struct node *n, struct span token)
{
    struct binding b;
    return find_for_token(n, token, &b) ? account_user(b.account, &n->turn) : SPAN_NONE;
}

/* A token that nothing else could accept counts too, so that its refusal has a reason. */
bool binding_is_meant(struct node *n, struct span token)
{
    bool has_others = oidc_has_configured_issuers(n) || n->state.identity->logins.key;
    struct claimed c;
    if ((has_others && !n->state.identity->issuers[OIDC_REGISTERED]) || !read_claimed(n, token, &c))
        return false;
    return c.project.len || !has_others || (c.place && !oidc_may_be_configured(n, c.claims.issuer));
}

/* ---- authentication ---- */

static void cache_key(struct node *n, struct span token, uint8_t hash[TOKEN_HASH])
{
    login_hash_credential(n, token, hash);
    hash[2] ^= 1; /* The cache also holds the tokens of people. */
}

static int64_t account_revision(struct node *n, struct span user)
{
    struct span name = span_from(user, SPAN(ACCOUNT_USER_PREFIX).len);
    const struct kv_version *v = kv_get(n->machine.kv, account_place(name, &n->turn), 0);
    return v ? v->mod_revision : 0;
}

static void accept_proof(struct call *call, struct span token, const struct proof *p)
{
    call->caller.who = principal_ref(p->who);
    call->caller.signing_key = p->signing_key;
    login_cache_credential_on_conn(call, token, p->until_ms);
}

bool binding_accept_cached(struct call *call, struct span token)
{
    struct node *n = call->node;
    uint8_t hash[TOKEN_HASH];
    if (!n->state.identity->issuers[OIDC_REGISTERED] || !token_looks_like_jwt(token))
        return false;
    cache_key(n, token, hash);
    const struct proof *p =
        token_cache_find(&n->state.identity->logins.seen, hash, loop_now_ms(n->loop));
    if (!p || (int64_t)p->number != account_revision(n, principal_name(p->who)))
        return false;
    accept_proof(call, token, p);
    return true;
}

static enum err refuse(struct call *call, enum oidc_fault fault, const char *why)
{
    oidc_refused(call->node, call, fault, why);
    call->caller.why = arena_format(&call->arena, "the token of the issuer %.*s is refused: %s",
                                    SPAN_ARG(oidc_get_caller_issuer(call)->record.name), why);
    return ERR_AUTH_TOKEN;
}

static enum err accept_subject(struct call *call, struct span token, const struct claimed *c)
{
    struct node *n = call->node;
    struct binding b;
    uint8_t hash[TOKEN_HASH];
    size_t count = find_claimed(n, c, &b);
    if (count != 1)
        return refuse(call, OIDC_USER,
                      arena_format(&n->turn,
                                   "the project %.*s has %s for the subject %.*s; ask an owner to "
                                   "run confman project key %s",
                                   SPAN_ARG(c->project), count ? "several keys" : "no key",
                                   SPAN_ARG(c->claims.user),
                                   count ? "remove" : "add with --issuer and --subject"));
    struct span user = account_user(b.account, &n->turn);
    if (account_user_is_disabled(n, user))
        return refuse(call, OIDC_USER, "its key is disabled; ask root to enable it");
    if (account_awaits_roles(n, b.account, &b.key))
        return ERR_REGION_JOINING;
    int64_t left_ms = bearer_sooner((c->claims.expires_s + OIDC_SKEW_S) * 1000, b.key.expires_ms) -
                      loop_wall_ms(n->loop);
    cache_key(n, token, hash);
    struct proof *p =
        token_cache_add(&n->state.identity->logins.seen, hash, user, (uint64_t)b.revision,
                        loop_now_ms(n->loop) + (left_ms < LOGIN_SEEN_MS ? left_ms : LOGIN_SEEN_MS));
    p->signing_key = call->caller.signing_key;
    n->metrics.oidc_tokens++;
    accept_proof(call, token, p);
    return ERR_OK;
}

static enum err check_claims(struct call *call, struct span token, const struct claimed *c,
                             struct span signer)
{
    struct node *n = call->node;
    const struct issuer *issuer = &oidc_get_caller_issuer(call)->record;
    struct oidc_expected_claims wanted = {
        .issuer = issuer->url,
        .audiences = issuer_project_audience(issuer, c->project.len ? c->project : SPAN("PROJECT"),
                                             &n->turn),
        .signer = signer,
        .now_s = loop_wall_ms(n->loop) / 1000,
    };
    enum oidc_fault fault = oidc_validate_claims(&c->claims, &wanted);
    if (fault != OIDC_FINE)
        return refuse(call, fault,
                      oidc_validation_error_text(fault, &c->claims, &wanted, &n->turn));
    return accept_subject(call, token, c);
}

enum err binding_authenticate(struct call *call, struct span token, bool may_wait)
{
    struct claimed c;
    struct jwt_parts parts;
    struct span signer;
    const char *why;
    bool again;
    if (!read_claimed(call->node, token, &c) || !c.place) {
        call->caller.why = "the token's issuer is not registered; ask root to run confman issuer "
                           "add with the URL in the token's claim iss";
        return ERR_AUTH_TOKEN;
    }
    call->caller.issuer = c.place;
    enum oidc_fault fault =
        oidc_verify_caller_signature(call, token, &parts, &signer, &again, &why);
    if (fault == OIDC_FINE)
        return oidc_is_login_token_type(parts.type)
                   ? check_claims(call, token, &c, signer)
                   : refuse(call, OIDC_KIND, "its type cannot be used to log in");
    if (again && may_wait && oidc_wait_for_issuer_keys(call)) {
        if (!call->caller.said.len)
            call->caller.said = arena_copy(&call->arena, token);
        return ERR_OK;
    }
    enum err e = refuse(call, fault, why);
    return again && may_wait && !oidc_has_current_keys(oidc_get_caller_issuer(call))
               ? oidc_explain_missing_keys(call)
               : e;
}

/* ---- after authentication ---- */

bool binding_is_used(const struct call *call, struct span user)
{
    return call->caller.signing_key &&
           span_starts(user.len ? user : principal_name(call->caller.who),
                       SPAN(ACCOUNT_USER_PREFIX));
}

/* Every stream is rechecked periodically, so the token is parsed only if the key has changed. */
int64_t binding_expiry_ms(struct call *call, struct span user)
{
    struct node *n = call->node;
    struct verified_key *verified = &call->caller.verified;
    struct binding b;
    user = user.len ? user : principal_name(call->caller.who);
    if (verified->account_revision && verified->account_revision == account_revision(n, user))
        return verified->binding_expires_ms;
    if (!find_for_token(n, call->caller.said, &b) ||
        !span_equal(user, account_user(b.account, &n->turn)) || account_user_is_disabled(n, user))
        return BEARER_ENDED;
    verified->account_revision = b.revision;
    verified->binding_expires_ms = b.key.expires_ms;
    return b.key.expires_ms;
}

struct bearer_origin binding_describe(struct call *call, struct span token)
{
    struct bearer_origin o = { .kind = BEARER_ORIGIN_KEY, .ends_ms = BEARER_ENDED };
    struct binding b;
    if (find_for_token(call->node, token, &b)) {
        o.id = arena_copy(&call->arena, span_of(b.key.id, ACCOUNT_ID));
        o.ends_ms = login_token_expiry_ms(call->node, token);
    }
    return o;
}
