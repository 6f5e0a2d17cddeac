/* Records which credential a caller presented, and checks later whether it is still valid. Such a
 * record is kept with Vault tokens, signed event stream URLs and provisional writes to the service
 * registry. It keeps them from outliving the credential that they were obtained with. */
#include "node/identity/login_int.h"
#include "core/account/account.h"
#include "node/identity/issuer/issuer_int.h"
#include "node/identity/people/people.h"
#include "wire/oidc/oidc.h"

/* Disabling or enabling a user changes the fingerprint, as a new password does. */
static void hash_password(const struct node *n, struct span user, struct span stored,
                          uint8_t out[TOKEN_HASH])
{
    struct disabled_user d = disabled_user_of(n, user);
    uint64_t salt = (2 * (uint64_t)d.disabled_ms + d.disabled) << 1; /* An ID drops the last bit. */
    token_hash(stored, out);
    for (size_t i = 0; i < sizeof(salt); i++)
        out[i] ^= (uint8_t)(salt >> 8 * (sizeof(salt) - 1 - i));
}

/* Returns a hash of the user's stored password hash, or an empty span if there is none. It changes
 * whenever a password is set, even to the same value, because bcrypt salts its hash. */
static struct span password_fingerprint(struct node *n, struct span user, struct arena *arena)
{
    struct span hash;
    bool no_password;
    if (!auth_user_secret(n->machine.auth, user, &hash, &no_password) || no_password || !hash.len)
        return SPAN_NONE;
    uint8_t *fingerprint = arena_alloc(arena, TOKEN_HASH);
    hash_password(n, user, hash, fingerprint);
    return span_of(fingerprint, TOKEN_HASH);
}

uint64_t credential_password_fingerprint(const struct node *n, struct span user)
{
    struct span hash;
    bool no_password;
    uint8_t digest[TOKEN_HASH];
    uint64_t id = 0;
    if (!auth_user_secret(n->machine.auth, user, &hash, &no_password) || no_password ||
        !span_starts(hash, SPAN("$")))
        return 0;
    hash_password(n, user, hash, digest);
    for (size_t i = 0; i < sizeof(id); i++)
        id = id << 8 | digest[i];
    return id | 1;
}

int64_t credential_verified_token_expiry_ms(struct call *call, struct span token)
{
    int64_t expiry_ms = login_token_expiry_ms(call->node, token);
    /* login_token_expiry_ms adds OIDC_SKEW_S to the expiry of any token that looks like an OIDC
     * JWT, to allow for skew of the issuer's clock. Subtract it again if the token was not in fact
     * verified with an OIDC issuer's key. */
    if (expiry_ms && !call->caller.signing_key && oidc_token_looks_like_jwt(call->node, token))
        expiry_ms -= OIDC_SKEW_S * 1000;
    return expiry_ms;
}

/* ---- recording ---- */

struct bearer_origin credential_describe_for_password_login(struct node *n, struct span user,
                                                            struct arena *arena)
{
    return (struct bearer_origin){ .kind = BEARER_ORIGIN_PASSWORD,
                                   .password = password_fingerprint(n, user, arena) };
}

static struct bearer_origin session_origin(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct bearer_origin o =
        credential_describe_for_password_login(n, principal_name(call->caller.who), &call->arena);
    uint8_t *hash = arena_alloc(&call->arena, TOKEN_HASH);
    struct span letters;
    uint64_t index;
    bool simple = token_parse_simple(token, &letters, &index);
    revoke_compute_token_hash(token, hash);
    o.kind = simple ? BEARER_ORIGIN_SESSION : BEARER_ORIGIN_JWT;
    o.id = span_of(hash, TOKEN_HASH);
    o.ends_ms = credential_verified_token_expiry_ms(call, token);
    o.ends_ms = bearer_sooner(o.ends_ms, token_revocation_time_ms(n, hash));
    return o;
}

struct bearer_origin credential_describe_session(struct call *call, struct span name)
{
    struct bearer_origin o = session_origin(call, name);
    o.kind = BEARER_ORIGIN_SESSION;
    /* Once the session's record is here, that record alone says when the session ends. */
    o.ends_ms = o.ends_ms ? 0 : call->caller.session_ms;
    return o;
}

static int64_t certificate_end_ms(struct node *n, const struct bearer_origin *o)
{
    const struct hooks *hooks = n->subsystems.hooks;
    int64_t end_ms = o->kind == BEARER_ORIGIN_MESH
                         ? hooks->mesh_authenticate_certificate(n, o->id, NULL)
                         : hooks->certificate_end_ms(n, o->id);
    return end_ms > 0 ? end_ms : BEARER_ENDED;
}

struct bearer_origin credential_describe_call(struct call *call, struct span token)
{
    struct node *n = call->node;
    const struct caller *c = &call->caller;
    struct bearer_origin o = { .kind = BEARER_ORIGIN_KEY };
    struct span name, secret;
    uint64_t index;
    if (!c->who) {
        o.kind = call->from->mesh ? BEARER_ORIGIN_MESH : BEARER_ORIGIN_CERTIFICATE;
        o.id = arena_copy(&call->arena, buf_all(&call->from->certificate));
        o.ends_ms = certificate_end_ms(n, &o);
        o.password = password_fingerprint(n, login_connection_user(call), &call->arena);
    } else if (c->basic) {
        o = credential_describe_for_password_login(n, principal_name(c->who), &call->arena);
    } else if (span_starts(token, SPAN(BEARER_PREFIX))) {
        o.kind = BEARER_ORIGIN_TOKEN;
        o.id = arena_copy(&call->arena, client_token_to_store_key(n, token, &index));
    } else if (binding_is_used(call, SPAN_NONE)) {
        o = binding_describe(call, token);
    } else if (!account_token_split(token, &name, &o.id, &secret)) {
        o = session_origin(call, token);
    }
    return o;
}

/* ---- checking ---- */

static bool account_of(struct node *n, const struct bearer_token *t, struct account *out)
{
    struct span prefix = SPAN(ACCOUNT_USER_PREFIX);
    int64_t revision;
    return span_starts(t->user, prefix) &&
           account_load(n, span_from(t->user, prefix.len), out, &revision) == ERR_OK;
}

/* Returns the service account key that was used to obtain the Vault token `t`, or NULL. Some tokens
 * record no key ID. For such a token, this considers the keys that existed when the token was
 * created, and returns the one that expires last. */
static const struct account_key *key_of(const struct account *a, const struct bearer_token *t)
{
    const struct account_key *best = NULL;
    for (const struct account_key *k = a->keys; k < a->keys + a->n; k++) {
        bool fits = t->origin.id.len ? span_equal(t->origin.id, span_of(k->id, ACCOUNT_ID))
                                     : k->created_ms <= t->created_ms;
        if (fits && (!best || bearer_sooner(best->expires_ms, k->expires_ms) != k->expires_ms))
            best = k;
    }
    return best;
}

struct span credential_get_account_key_id(struct node *n, const struct bearer_token *t)
{
    struct account a;
    const struct account_key *k = account_of(n, t, &a) ? key_of(&a, t) : NULL;
    return k ? arena_copy(&n->turn, span_of(k->id, ACCOUNT_ID)) : SPAN_NONE;
}

/* A Vault token that was obtained with a service account key expires with that key. Returns that
 * expiry time for the token `t`, or 0 if there is none. Returns BEARER_ENDED if the key is gone or
 * the account is disabled. Disabling an account invalidates all its tokens, however they were
 * obtained. */
static int64_t account_end_ms(struct node *n, const struct bearer_token *t)
{
    struct account a;
    bool found = account_of(n, t, &a);
    if (found && a.disabled)
        return BEARER_ENDED;
    if (t->origin.kind != BEARER_ORIGIN_KEY)
        return 0;
    const struct account_key *k = found ? key_of(&a, t) : NULL;
    if (k && k->issuer.len && !kv_get(n->machine.kv, issuer_store_key(k->issuer, &n->turn), 0))
        return BEARER_ENDED;
    return k ? k->expires_ms : BEARER_ENDED;
}

int64_t credential_expiry_ms(struct node *n, const struct bearer_token *t)
{
    const struct bearer_origin *o = &t->origin;
    bool session = o->kind == BEARER_ORIGIN_SESSION || o->kind == BEARER_ORIGIN_JWT;
    /* Changing the user's password invalidates a Vault token that was obtained with a password, a
     * session or a JWT. A token that was obtained with a certificate is affected only if the user
     * had a password when the token was issued. */
    if ((session || o->kind == BEARER_ORIGIN_PASSWORD || o->password.len) &&
        !span_equal(o->password, password_fingerprint(n, t->user, &n->turn)))
        return BEARER_ENDED;
    if (disabled_user_of(n, t->user).disabled)
        return BEARER_ENDED;
    int64_t end_ms = bearer_sooner(o->ends_ms, account_end_ms(n, t));
    if (!session)
        return end_ms;
    return o->id.len == TOKEN_HASH ? bearer_sooner(end_ms, token_revocation_time_ms(n, o->id.data))
                                   : BEARER_ENDED;
}

bool credential_expired_since_sync(struct node *n, int64_t expiry_ms)
{
    int64_t now_ms = loop_wall_ms(n->loop);
    return expiry_ms > BEARER_ENDED && expiry_ms <= now_ms && !replica_members(n)->alone &&
           now_ms - expiry_ms < replica_staleness_ms(n);
}

bool credential_may_have_been_renewed(struct node *n, struct span token)
{
    uint64_t index;
    int64_t expiry_ms = span_starts(token, SPAN(BEARER_PREFIX))
                            ? client_token_expiry_ms(n, client_token_to_store_key(n, token, &index))
                            : token_revoked_from_ms(n, token);
    return credential_expired_since_sync(n, expiry_ms);
}

/* Parsing and verifying a certificate is slow, so a positive result is cached for
 * LOGIN_TRUST_MS. */
bool credential_client_cert_is_still_trusted(struct node *n, const struct bearer_origin *o)
{
    struct tokens *seen = &n->state.identity->logins.certificates;
    int64_t now_ms = loop_now_ms(n->loop);
    uint8_t hash[TOKEN_HASH];
    if (o->kind != BEARER_ORIGIN_MESH && o->kind != BEARER_ORIGIN_CERTIFICATE)
        return true;
    token_hash(o->id, hash);
    if (token_cache_find(seen, hash, now_ms))
        return true;
    if (certificate_end_ms(n, o) == BEARER_ENDED)
        return false;
    token_cache_add(seen, hash, SPAN("-"), 0, now_ms + LOGIN_TRUST_MS);
    return true;
}

/* ---- references to credentials, for writes that are authorized again later ---- */

/* Encodes an ID of the caller's credential (a struct bearer_origin), for checking later whether the
 * credential was revoked. The check works only until the credential expires (ends_ms). After that,
 * the cluster forgets or refuses the credential anyway. */
struct span credential_encode_id(struct call *call)
{
    struct node *n = call->node;
    const struct caller *c = &call->caller;
    struct buf bytes;
    if (!auth_enabled(n->machine.auth) ||
        (!c->who && (call->from->relayed || call->from->child || !call->from->certificate.len)))
        return SPAN_NONE;
    struct bearer_token t = { .user = principal_name(c->who),
                              .origin = credential_describe_call(call, c->said) };
    if (!c->who)
        /* The caller used a client certificate. Do not tie the credential to the user's password,
         * because changing the password must not revoke it. */
        t.origin.password = SPAN_NONE;
    else if (t.origin.kind == BEARER_ORIGIN_TOKEN)
        t.origin.ends_ms = client_token_expiry_ms(n, t.origin.id);
    else
        t.origin.ends_ms = t.origin.kind == BEARER_ORIGIN_KEY ? account_end_ms(n, &t) : 0;
    buf_open(&bytes, call->arena.alloc);
    bearer_origin_write(&t.origin, &bytes);
    return arena_take(&call->arena, &bytes);
}

struct span credential_id_for_forwarding(struct call *call)
{
    const struct caller *c = &call->caller;
    if (call->from->relayed)
        return call->from->forwarded_credential;
    bool is_vault_token = !c->basic && span_starts(c->said, SPAN(BEARER_PREFIX));
    return !c->who || is_vault_token ? SPAN_NONE : credential_encode_id(call);
}

bool credential_id_is_revoked(struct node *n, struct span user, struct span reference,
                              int64_t presented_at_ms)
{
    struct bearer_token t = { .user = user };
    if (!reference.len)
        return false;
    if (!bearer_origin_read(&reference, &t.origin))
        return true;
    bool expired = t.origin.ends_ms && t.origin.ends_ms <= loop_wall_ms(n->loop);
    if (t.origin.kind == BEARER_ORIGIN_TOKEN)
        return !expired && client_token_load_if_valid(n, t.origin.id, &t) != ERR_OK;
    t.origin.ends_ms = 0;
    int64_t end_ms = credential_expiry_ms(n, &t);
    if (end_ms == BEARER_ENDED || !credential_client_cert_is_still_trusted(n, &t.origin))
        return !expired;
    return end_ms && end_ms <= presented_at_ms;
}
