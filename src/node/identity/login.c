/* Authenticates requests from their headers, and caches the results.
 *
 * A signed token names its cluster and its user's salted password hash. Another region or a
 * restored cluster accepts it only if the user still has that hash, so users without a password
 * must log in again there. Tokens that another system signs lack these claims, and are checked by
 * their auth revision. After a restart, both of these kinds are refused if any user or role has
 * changed since their issue. */
#include "node/identity/login_int.h"
#include "api/rest/access/access.h"
#include <openssl/evp.h>
#include "base/check.h"
#include "base/crc.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/identity/issuer/issuer_int.h"
#include "node/identity/revoke.h"
#include "node/identity/ticket.h"
#include "wire/jwt/jwt.h"
#include "wire/oidc/oidc.h"

#define REVOKED_LAST_MS (366LL * 24 * 3600 * 1000)
/* Set in a request's auth revision so that later changes to users or roles do not make the request
 * stale; see revision_for. */
#define NEVER_OUT_OF_DATE (UINT64_C(1) << 63)

void login_hash_credential(struct node *n, struct span said, uint8_t out[TOKEN_HASH])
{
    unsigned len;
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    CHECK(md && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1);
    CHECK(EVP_DigestUpdate(md, n->state.identity->logins.salt,
                           sizeof(n->state.identity->logins.salt)) == 1);
    CHECK(EVP_DigestUpdate(md, said.data, said.len) == 1);
    CHECK(EVP_DigestFinal_ex(md, out, &len) == 1 && len == TOKEN_HASH);
    EVP_MD_CTX_free(md);
}

/* ---- tokens ---- */

static void wait_at_most(struct call *call, int64_t wait_ms)
{
    struct node *n = call->node;
    struct logins *l = &n->state.identity->logins;
    if (l->waiting.n >= LOGIN_WAIT_MAX)
        return;
    call->caller.waits = true;
    call->caller.until_ms = loop_now_ms(n->loop) + wait_ms;
    VEC_PUSH(&l->waiting, &n->alloc, call);
}

static bool may_lag(const struct node *n)
{
    return replica_leader_id(n) && !read_barrier_is_unnecessary(n);
}

/* Makes the call wait, once, until this member has caught up with the leader. */
static void catch_up(struct call *call, int64_t wait_ms)
{
    if (call->caller.fence || replica_members(call->node)->alone)
        return;
    call->caller.fence = read_barrier_begin(call->node);
    wait_at_most(call, wait_ms);
}

/* Another member may have issued the token at a log index that this member has not applied yet, so
 * the call waits for that index, as in etcd. */
static enum err reject_unknown_token(struct call *call, uint64_t index)
{
    const struct node *n = call->node;
    call->caller.index = index > n->machine.applied_index && !replica_members(n)->alone ? index : 0;
    return ERR_AUTH_TOKEN;
}

/* Reports "unavailable" instead of "invalid" if the credential may be in entries that this member
 * has not applied. That is the case if the member knows of such entries, or if the leader's
 * messages arrive, but too slowly to catch up in time. The client then tries another member, and
 * keeps its credential. */
static enum err unavailable_if_behind(const struct call *call, enum err e)
{
    const struct caller *c = &call->caller;
    struct node *n = call->node;
    if (c->waits || (e != ERR_AUTH_TOKEN && e != ERR_AUTH_FAILED))
        return e;
    bool missed = c->fence ? !read_barrier_has_passed(n, c->fence) : c->index > 0;
    uint64_t lag = replica_count_unapplied_entries(n);
    bool behind = lag && c->index <= n->machine.applied_index + lag;
    if (!missed)
        return e;
    bool slow_link = c->fence && replica_is_caught_up(n);
    return behind || slow_link || replica_is_stalled(n) ? ERR_UNHEALTHY : e;
}

static enum err accept_cached(struct call *call, struct span said, const struct proof *p,
                              uint64_t revision)
{
    call->caller.who = principal_ref(p->who);
    call->caller.revision = revision;
    call->caller.signing_key = p->signing_key;
    login_cache_credential_on_conn(call, said, p->until_ms);
    return ERR_OK;
}

static enum err authenticate_simple(struct call *call, struct span said)
{
    struct node *n = call->node;
    struct span letters;
    uint64_t index;
    uint8_t hash[TOKEN_HASH];
    int64_t now = loop_now_ms(n->loop);
    if (!token_parse_simple(said, &letters, &index))
        return ERR_AUTH_TOKEN;
    token_hash(letters, hash);
    struct proof *p = token_cache_find(&n->state.identity->logins.simple, hash, now);
    if (p && p->number == index) {
        token_reset_idle_timeout_on_all_members(n, p);
        return accept_cached(call, said, p, auth_revision(n->machine.auth));
    }
    return reject_unknown_token(call, index);
}

static bool has_own_signature(struct node *n, struct span said, struct jwt_parts *parts)
{
    struct key *key = n->state.identity->logins.key;
    return key && jwt_split(said, &n->turn, parts) == ERR_OK &&
           span_is(parts->alg, key_method(key)) &&
           key_verify(key, parts->content, parts->signature);
}

static enum err read_jwt(struct node *n, struct span said, struct jwt_claims *claims)
{
    struct jwt_parts parts;
    int64_t now_s = loop_wall_ms(n->loop) / 1000;
    if (!has_own_signature(n, said, &parts))
        return ERR_AUTH_TOKEN;
    enum err e = jwt_claims_read(parts.claims, &n->turn, claims);
    if (e != ERR_OK || !claims->user.len || claims->user.len > PRINCIPAL_MAX ||
        (claims->expires_s && claims->expires_s <= now_s) || claims->not_before_s > now_s)
        return ERR_AUTH_TOKEN;
    return ERR_OK;
}

/* Includes the region's name, because clusters with the same settings have the same ID. */
uint64_t login_issuer_id(const struct node *n)
{
    struct span region = regions_local_name(n->machine.regions);
    return n->header.cluster_id ^ (region.len ? crc32c(0, region.data, region.len) : 0);
}

/* Tokens from before the cluster became a region have the plain cluster ID. */
static bool is_issued_here(const struct node *n, const struct jwt_claims *claims)
{
    return claims->cluster == login_issuer_id(n) || claims->cluster == n->header.cluster_id;
}

/* Finds the auth revision of this cluster at which a signed token was valid;
 * login_user_is_unchanged covers the changes after it. Returns false if the token does not match
 * the user's password.
 *
 * Auth revisions differ between regions, and a restore sets them back. A token from another cluster
 * is therefore checked by its password ID alone, and refused if it has none. */
static bool find_local_revision(struct node *n, const struct jwt_claims *claims, uint64_t *out)
{
    const struct logins *l = &n->state.identity->logins;
    uint64_t now = auth_revision(n->machine.auth);
    bool own = is_issued_here(n, claims);
    /* Outside regions, a cluster that cannot sign leaves passwords to the issuer of its tokens. */
    bool only_verifies = !key_can_sign(l->key) && !regions_local_name(n->machine.regions).len;
    if (!claims->cluster || only_verifies) {
        *out = claims->revision;
        return true;
    }
    *out = own && claims->revision < now ? claims->revision : now;
    /* The password ID stands in for the changes that this member has no record of. Hashes are
     * salted, so it differs after a password change or a re-creation of the user. */
    if (claims->password_id && *out >= l->disabled_revision && *out < l->ages.since)
        *out = l->ages.since;
    return (own || claims->password_id) &&
           claims->password_id == credential_password_fingerprint(n, claims->user);
}

static enum err authenticate_jwt(struct call *call, struct span said, bool may_wait)
{
    struct node *n = call->node;
    struct jwt_claims claims;
    uint8_t hash[TOKEN_HASH];
    int64_t now = loop_now_ms(n->loop);
    login_hash_credential(n, said, hash);
    struct proof *p = token_cache_find(&n->state.identity->logins.seen, hash, now);
    if (!p) {
        enum err e = read_jwt(n, said, &claims);
        if (e != ERR_OK)
            return e;
        uint64_t revision;
        if (!find_local_revision(n, &claims, &revision)) {
            /* The password may be newer than this member's, unless the token is known to be old. */
            bool old =
                is_issued_here(n, &claims) && claims.revision <= auth_revision(n->machine.auth);
            if (may_wait && !old)
                catch_up(call, REQUEST_TIMEOUT_MS);
            return ERR_AUTH_TOKEN;
        }
        int64_t left =
            claims.expires_s ? claims.expires_s * 1000 - loop_wall_ms(n->loop) : LOGIN_SEEN_MS;
        token_cache_add(&n->state.identity->logins.seen, hash, claims.user, revision,
                        now + (left < LOGIN_SEEN_MS ? left : LOGIN_SEEN_MS));
        p = token_cache_find(&n->state.identity->logins.seen, hash, now - 1);
    }
    return p ? accept_cached(call, said, p, p->number) : ERR_AUTH_TOKEN;
}

/* ---- HTTP Basic authentication (RFC 7617) ---- */

static enum err authenticate_password(struct call *call, struct span said, struct span user,
                                      struct span password)
{
    struct node *n = call->node;
    uint8_t hash[TOKEN_HASH];
    int64_t now = loop_now_ms(n->loop);
    login_hash_credential(n, said, hash);
    struct proof *p = token_cache_find(&n->state.identity->logins.passwords, hash, now);
    bool use_cache = p && p->number == credential_password_fingerprint(n, principal_name(p->who));
    enum err e = login_throttle_basic_credential(call, user, password, &use_cache);
    login_clear_conn_cache(call->from); /* Guesses against that cache are not throttled. */
    if (e != ERR_OK)
        return e;
    if (p && use_cache) {
        p->until_ms = now + LOGIN_SEEN_MS;
        return accept_cached(call, said, p, auth_revision(n->machine.auth));
    }
    /* The password may have just been set on another member. */
    if (may_lag(n))
        catch_up(call, LOGIN_CATCH_UP_MS);
    return call->caller.waits ? ERR_AUTH_FAILED : login_check_password(call, user, password);
}

static enum err authenticate_basic(struct call *call, struct span said)
{
    struct buf plain;
    buf_open(&plain, &call->node->alloc);
    bool ok = base64_decode(said, false, &plain);
    const uint8_t *colon = ok && plain.len ? memchr(plain.data, ':', plain.len) : NULL;
    enum err e = ERR_AUTH_FAILED;
    if (colon) {
        size_t len = (size_t)(colon - plain.data);
        e = authenticate_password(call, said, span_of(plain.data, len),
                                  span_of(colon + 1, plain.len - len - 1));
    }
    buf_close_wiped(&plain);
    return e;
}

void login_on_password_checked(struct call *call, struct span user, enum err e, bool cache_on_conn)
{
    struct node *n = call->node;
    struct caller *c = &call->caller;
    uint8_t hash[TOKEN_HASH];
    int64_t until_ms = loop_now_ms(n->loop) + LOGIN_SEEN_MS;
    c->waits = false;
    c->err = unavailable_if_behind(call, e);
    /* The saved credential (`said`) is empty when an API checks the password of a user that it
     * stores itself; such a result must not be cached. */
    if (e == ERR_OK && c->said.len) {
        uint64_t id = credential_password_fingerprint(n, user);
        login_hash_credential(n, c->said, hash);
        if (id)
            token_cache_add(&n->state.identity->logins.passwords, hash, user, id, until_ms);
        c->who = principal_new(&n->alloc, user);
        c->revision = auth_revision(n->machine.auth);
        if (cache_on_conn)
            login_cache_credential_on_conn(call, c->said, until_ms);
    }
    call->caller.ops->known(call);
}

/* ---- the kinds of credentials ---- */

/* Rejects a Vault token or OIDC session that has ended. If a renewal may be missing from this
 * member's state, the member catches up first, and is unavailable if it cannot. Vault's API needs
 * no such wait, because it checks the token again after a read index. */
static enum err reject_unless_renewed(struct call *call, struct span token, bool may_wait)
{
    struct node *n = call->node;
    uint64_t barrier = call->caller.fence;
    if (!may_wait || call_vault(call) || (barrier && read_barrier_has_passed(n, barrier)) ||
        !credential_may_have_been_renewed(n, token))
        return ERR_AUTH_TOKEN;
    catch_up(call, LOGIN_CATCH_UP_MS);
    return ERR_UNHEALTHY;
}

/* A Vault token is never cached, so that a revocation takes effect at once. */
static enum err authenticate_vault_token(struct call *call, struct span said, bool may_wait)
{
    struct node *n = call->node;
    struct span user;
    uint64_t index;
    if (client_token_authenticate(n, said, &user, &index) == ERR_OK) {
        call->caller.who = principal_new(&n->alloc, user);
        return ERR_OK;
    }
    enum err e = reject_unless_renewed(call, said, may_wait);
    return e == ERR_AUTH_TOKEN ? reject_unknown_token(call, index) : e;
}

/* True if this cluster is becoming a region, and has not received the service accounts yet. */
static bool awaits_accounts(const struct node *n)
{
    if (!cluster_can_serve_reads(n))
        return false;
    if (!regions_current_table(n->machine.regions))
        return cluster_awaits_region(n);
    return region_check_configs_complete(n->machine.region) == ERR_REGION_JOINING;
}

/* An unknown service account key may have just been created on another member. */
static enum err authenticate_account_key(struct call *call, struct span said, bool may_wait)
{
    struct node *n = call->node;
    if (may_wait && may_lag(n) && !account_key_is_valid(n, said))
        catch_up(call, LOGIN_CATCH_UP_MS);
    if (call->caller.waits)
        return ERR_AUTH_TOKEN;
    enum err e = account_authenticate(call, said);
    return e == ERR_AUTH_TOKEN && may_wait && awaits_accounts(n) ? ERR_REGION_JOINING : e;
}

/* The token's issuer or key may have just been added on another member. */
static enum err authenticate_bound_token(struct call *call, struct span said, bool may_wait)
{
    if (may_wait && may_lag(call->node) && !binding_claimed_user(call->node, said).len)
        catch_up(call, LOGIN_CATCH_UP_MS);
    return call->caller.waits ? ERR_AUTH_TOKEN : binding_authenticate(call, said, may_wait);
}

static enum err authenticate_login_token(struct call *call, struct span said, bool may_wait)
{
    const struct caller *c = &call->caller;
    bool ours = call->node->state.identity->logins.key != NULL;
    if (!oidc_has_configured_issuers(call->node) || !token_looks_like_jwt(said))
        return ours ? authenticate_jwt(call, said, may_wait) : authenticate_simple(call, said);
    if (ours && !c->exchanged && authenticate_jwt(call, said, may_wait) == ERR_OK)
        return ERR_OK;
    return c->waits ? ERR_AUTH_TOKEN : oidc_authenticate(call, said, may_wait);
}

/* may_wait must be true for a Basic credential, because its password check makes the call wait. */
static enum err authenticate(struct call *call, struct span said, bool may_wait)
{
    struct caller *c = &call->caller;
    if (!c->basic && span_starts(said, SPAN(BEARER_PREFIX)))
        return authenticate_vault_token(call, said, may_wait);
    if (!c->exchanged && login_authenticate_from_conn_cache(call, said))
        return ERR_OK;
    if (c->basic)
        return authenticate_basic(call, said);
    if (account_token_has_key_prefix(said))
        return authenticate_account_key(call, said, may_wait);
    if (token_is_revoked(call->node, said))
        return reject_unless_renewed(call, said, may_wait);
    if (!c->exchanged && binding_accept_cached(call, said))
        return ERR_OK;
    if (!c->exchanged && binding_is_meant(call->node, said))
        return authenticate_bound_token(call, said, may_wait);
    return authenticate_login_token(call, said, may_wait);
}

/* True if the connection's mesh certificate is still valid. It is verified again only after the
 * mesh CA has changed. */
static bool mesh_cert_is_valid(struct call *call)
{
    struct origin *from = call->from;
    if (from->mesh_changed && call->node->subsystems.hooks->mesh_authenticate_certificate(
                                  call->node, buf_all(&from->certificate), NULL) > 0)
        from->mesh_changed = false;
    return !from->mesh_changed && !login_mesh_cert_is_expired_or_revoked(call);
}

void login_on_mesh_ca_changed(struct node *n)
{
    token_cache_clear(&n->state.identity->logins.certificates);
    /* A stream may use a Vault token or URL ticket that came from a revoked certificate. */
    n->state.identity->logins.look = true;
}

/* Auth is disabled on this member, but may have been enabled through another one. A login token
 * shows whether it is newer than this member's state; other credentials do not. Returns true if the
 * call now waits for this member to catch up. */
static bool await_auth_enable(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct span letters;
    struct jwt_claims claims;
    uint64_t index;
    if (n->state.identity->logins.key) {
        if (!read_barrier_is_unnecessary(n) && read_jwt(n, token, &claims) == ERR_OK &&
            is_issued_here(n, &claims) && claims.revision >= auth_revision(n->machine.auth))
            catch_up(call, REQUEST_TIMEOUT_MS);
    } else if (token_parse_simple(token, &letters, &index) && index > n->machine.applied_index) {
        call->caller.index = index;
        wait_at_most(call, REQUEST_TIMEOUT_MS);
    }
    /* Vault's API checks its tokens after a read index, and needs no second one. */
    bool vault_token = !call_vault(call) && span_starts(token, SPAN(BEARER_PREFIX));
    /* A stalled member would delay every lookup by the whole timeout, and still not catch up. */
    if (!call->caller.waits && may_lag(n) && !replica_is_stalled(n) &&
        (call->caller.basic || vault_token || account_token_has_key_prefix(token) ||
         oidc_token_looks_like_jwt(n, token)))
        catch_up(call, LOGIN_CATCH_UP_MS);
    if (call->caller.waits)
        call->caller.said = arena_copy(&call->arena, token);
    return call->caller.waits;
}

static void save_credential(struct call *call, struct span credential, bool unary)
{
    /* Most unary gRPC calls allocate nothing else, and a block is wiped whole when it is freed. */
    if (unary && !call->arena.block)
        arena_open_sized(&call->arena, call->arena.alloc, credential.len + 1);
    call->caller.said = arena_copy(&call->arena, credential);
}

/* Without authentication, only such a call has no use for its credential. In the other APIs, a
 * project's key still selects an environment. */
static bool is_unary_etcd_call(const struct call *call)
{
    return call->method && call->method->api == GRPC_ETCD && grpc_method_is_unary(call->method);
}

static void note_session_request(struct call *call, const struct http_request *head)
{
    struct span said;
    if (!call->method || strcmp(call->method->name, "Authenticate") == 0)
        call->caller.wants_session =
            http_header_find(head, "x-confman-login", &said) && span_is(said, "session");
}

void login_authenticate_from_headers(struct call *call, const struct http_request *head)
{
    struct caller *c = &call->caller;
    struct node *n = call->node;
    struct span said;
    bool enabled = auth_enabled(n->machine.auth);
    bool unary = call->method && grpc_method_is_unary(call->method);
    bool look = !enabled && !replica_members(n)->alone;
    c->certificate =
        !call_gateway(call); /* as in etcd, certificates do not count through the JSON gateway */
    if (!enabled && is_unary_etcd_call(call) && !look)
        return;
    note_session_request(call, head);
    if (!login_find_credential(call, head, &said, &c->basic)) {
        if (enabled && !url_ticket_authenticate(call, head) && !mesh_cert_is_valid(call))
            c->err = ERR_AUTH_TOKEN;
        return;
    }
    if (look && await_auth_enable(call, said))
        return;
    if (enabled || !is_unary_etcd_call(call) || c->basic)
        save_credential(call, said, unary);
    if (!enabled)
        return;
    c->err = authenticate(call, said, true);
    if (c->err != ERR_OK && c->index && !c->waits)
        wait_at_most(call, REQUEST_TIMEOUT_MS);
    c->err = unavailable_if_behind(call, c->err);
}

void login_identify_refused_caller(struct call *call)
{
    struct caller *c = &call->caller;
    const struct http_request *head = &call->http;
    struct span said;
    if (!cluster_can_serve_reads(call->node) || !auth_enabled(call->node->machine.auth))
        return;
    bool found = http_header_find(head, "x-vault-token", &said) ||
                 http_header_find(head, "x-consul-token", &said) ||
                 login_find_credential(call, head, &said, &c->basic);
    /* Verifying an OIDC token can require a wait for its issuer or for a role update. */
    if (found && !c->basic && !oidc_token_looks_like_jwt(call->node, said))
        c->err = authenticate(call, said, false);
    CHECK(!c->waits);
}

bool login_is_pending(const struct call *call)
{
    return call->caller.waits;
}

/* As in etcd, a stream's credential is checked again for each of its messages. */
static void reauthenticate(struct call *call)
{
    struct caller *c = &call->caller;
    bool stream = call_watch(call) || (call->method && !grpc_method_is_unary(call->method));
    if (!c->said.len || c->waits || !(stream || (!c->who && c->err == ERR_OK)))
        return;
    /* This check cannot wait, so it cannot repeat a step that failed, such as a role update. */
    if (c->err != ERR_OK && c->err != ERR_AUTH_TOKEN)
        return;
    /* Checking a password would suspend the call and then start it again. So a verified password
     * stays valid, and one that arrived while authentication was disabled is ignored. */
    if (c->basic)
        return;
    uint64_t valid_revision = c->revision;
    c->was_authenticated |= c->who != NULL;
    principal_unref(c->who);
    c->who = NULL;
    c->revision = 0;
    c->err = authenticate(call, c->said, false);
    /* Watches can outlive an expired token, and need its revision to notice a later revocation. */
    if (c->err != ERR_OK)
        c->revision = valid_revision;
    if (c->err == ERR_AUTH_TOKEN && c->was_authenticated &&
        credential_may_have_been_renewed(call->node, c->said) &&
        login_credential_is_revoked(call, SPAN_NONE))
        c->err = login_get_error_for_invalid_credential(call);
}

struct span login_connection_user(const struct call *call)
{
    bool counts =
        call->caller.certificate && (call->node->params.client_cert_auth || call->from->mesh);
    if (call->from->child)
        return AUTH_ROOT;
    return counts || call->from->relayed ? buf_all(&call->from->author) : SPAN_NONE;
}

enum err login_check_body_size(const struct call *call, size_t bytes)
{
    const struct caller *c = &call->caller;
    bool small = bytes <= LOGIN_UNPROVEN_BYTES_MAX;
    if (small || !auth_enabled(call->node->machine.auth) || c->who)
        return ERR_OK;
    if (c->err != ERR_OK)
        return c->err;
    return login_connection_user(call).len ? ERR_OK : ERR_USER_EMPTY;
}

bool login_user_is_unchanged(const struct call *call, struct span user)
{
    const struct caller *c = &call->caller;
    return !c->revision ||
           password_is_unchanged_since(&call->node->state.identity->logins.ages, user, c->revision);
}

/* True if the request must be rejected because this region may have missed a revocation of
 * permissions in the region that manages the users. Requests of administrators are exempt. */
static bool is_distrusted(const struct node *n, const struct request *r)
{
    return r->author.len && r->type != REQUEST_AUTHENTICATE && r->type != REQUEST_HEALTH &&
           n->subsystems.hooks->regions->distrusts(n) &&
           auth_admin(n->machine.auth, r->author, auth_revision(n->machine.auth)) != ERR_OK;
}

/* Returns the auth revision for a request. Its top bit is set, which puts it beyond any real
 * revision, so a change to another user or role does not fail the request. Every check, including
 * the one at apply time, uses the user's permissions at that moment. The lower bits keep the real
 * revision, which login_check_forwarded_author needs. */
static uint64_t revision_for(const struct call *call)
{
    return auth_revision(call->node->machine.auth) | NEVER_OUT_OF_DATE;
}

/* Rejects a forwarded write only if its author is known to have changed since the request's auth
 * revision. A revision from before this leader started is accepted: the follower has checked the
 * credential against up-to-date state, but may have recorded the revision before it caught up. */
enum err login_check_forwarded_author(struct node *n, const struct request *r)
{
    bool revoked = r->auth_revision >= NEVER_OUT_OF_DATE &&
                   password_changed_after_auth_revision(&n->state.identity->logins.ages, r->author,
                                                        r->auth_revision - NEVER_OUT_OF_DATE);
    return revoked ? ERR_AUTH_TOKEN : ERR_OK;
}

/* True if the credential of a forwarded request was revoked here, which the forwarding region may
 * not know yet. Only an up-to-date member of the home region can check this: any other may lack a
 * new key or password. */
static bool forwarded_credential_is_revoked(struct call *call, struct span user)
{
    struct node *n = call->node;
    return call->from && call->from->forwarded_credential.len &&
           (call->current || read_barrier_is_unnecessary(n)) &&
           replica_is_in_config_home_region(n) &&
           credential_id_is_revoked(n, user, call->from->forwarded_credential,
                                    loop_wall_ms(n->loop));
}

static enum err check_author(struct node *n, const struct request *r)
{
    /* A disabled user's tokens are invalid, but it can also have a certificate or a password. */
    if (r->type != REQUEST_AUTHENTICATE && r->type != REQUEST_HEALTH &&
        (user_is_disabled(n, r->author) || auth_is_group(r->author)))
        return ERR_PERMISSION_DENIED;
    return n->machine.regions && is_distrusted(n, r) ? ERR_REGION_DISTRUST : ERR_OK;
}

bool login_user_is_blocked(struct node *n, struct span user)
{
    const struct request r = { .type = REQUEST_RANGE, .author = user };
    return auth_enabled(n->machine.auth) && check_author(n, &r) != ERR_OK;
}

/* With auth disabled, a request has an author only if the connection already supplies one. */
static enum err set_author_without_auth(struct call *call, struct request *r)
{
    struct node *n = call->node;
    r->author = buf_all(&call->from->author);
    bool required = call->from->asks || cluster_lacks_required_auth(n);
    if (!required || r->type == REQUEST_AUTH_STATUS || r->type == REQUEST_HEALTH)
        return ERR_OK;
    /* A member without its complete state may not know yet that authentication is enabled. */
    return cluster_can_serve_reads(n) ? ERR_OPEN_ADDRESS : ERR_UNHEALTHY;
}

enum err login_set_request_author(struct call *call, struct request *r)
{
    struct node *n = call->node;
    struct caller *c = &call->caller;
    r->auth_revision = 0;
    if (!auth_enabled(n->machine.auth))
        return set_author_without_auth(call, r);
    reauthenticate(call);
    r->author = c->who ? principal_name(c->who) : SPAN_NONE;
    if (c->err == ERR_OK && !login_user_is_unchanged(call, r->author))
        c->err = ERR_AUTH_TOKEN;
    if (c->err == ERR_OK && c->page)
        c->err = account_check_page(call, r->author);
    /* As in etcd, an invalid credential fails only requests that need permissions. */
    if (c->err != ERR_OK && r->type != REQUEST_AUTHENTICATE && r->type != REQUEST_HEALTH) {
        n->metrics.tokens_refused += !c->token_refusal_counted;
        c->token_refusal_counted = true;
        return c->err;
    }
    if (!c->who && c->err == ERR_OK)
        r->author = login_connection_user(call);
    if (forwarded_credential_is_revoked(call, r->author))
        return ERR_AUTH_TOKEN;
    /* This request cancels a stuck membership change. Without a quorum no read index would arrive,
     * so the credential is not rechecked. */
    if (reconfigure_undoes_pending(n, r) && read_barrier_is_unnecessary(n))
        c->confirmed = true;
    if (r->author.len)
        r->auth_revision = c->granted ? REQUEST_BY_NODE : revision_for(call);
    return r->author.len ? check_author(n, r) : login_reconnect_for_mesh_cert(call, r);
}

void login_set_identity(struct call *call, struct span name, bool granted)
{
    struct caller *c = &call->caller;
    struct principal *before = c->who;
    name.len = name.len < PRINCIPAL_MAX ? name.len : PRINCIPAL_MAX;
    c->who = principal_new(&call->node->alloc, name);
    c->err = ERR_OK;
    c->revision = 0;
    c->granted = granted;
    principal_unref(before);
}

/* Returns at least the idle time, because another member may have seen a later use. */
static int64_t simple_token_left_ms(struct node *n, struct span letters)
{
    struct logins *l = &n->state.identity->logins;
    int64_t now_ms = loop_now_ms(n->loop);
    uint8_t hash[TOKEN_HASH];
    token_hash(letters, hash);
    const struct proof *p = token_cache_find(&l->simple, hash, now_ms);
    return p && p->until_ms - now_ms > l->ttl_ms ? p->until_ms - now_ms : l->ttl_ms;
}

/* A signed token without an expiry is treated as expiring after REVOKED_LAST_MS (a year), since
 * users and roles will change sooner than that. */
int64_t login_token_expiry_ms(struct node *n, struct span said)
{
    struct span letters;
    struct jwt_parts parts;
    uint64_t index;
    int64_t now = loop_wall_ms(n->loop);
    if (token_parse_simple(said, &letters, &index))
        return now + simple_token_left_ms(n, letters);
    if (span_starts(said, SPAN(BEARER_PREFIX)) || account_token_has_key_prefix(said) ||
        jwt_split(said, &n->turn, &parts) != ERR_OK)
        return 0;
    int64_t end_s = jwt_expires_s(parts.claims), last_s = (now + REVOKED_LAST_MS) / 1000;
    int64_t skew_s = oidc_token_looks_like_jwt(n, said) ? OIDC_SKEW_S : 0;
    return (end_s && end_s + skew_s < last_s ? end_s + skew_s : last_s) * 1000;
}

/* True if a token that this member refuses may still give access. A stream can outlive its token,
 * and other members can accept a token that this one has forgotten, for example in a restart. */
static bool may_still_be_in_use(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct jwt_parts parts;
    struct span letters;
    uint64_t index;
    uint8_t hash[TOKEN_HASH];
    revoke_compute_token_hash(token, hash);
    /* A session that has only reached its end would work again if the clock is set back. */
    if (!auth_enabled(n->machine.auth) || token_revocation_time_ms(n, hash) == BEARER_ENDED)
        return false;
    if (token_parse_simple(token, &letters, &index))
        return !replica_members(n)->alone || regions_current_table(n->machine.regions) ||
               index <= n->machine.applied_index;
    return has_own_signature(n, token, &parts) || oidc_has_valid_signature(call, token);
}

const char *login_why_logout_keeps_credential(struct call *call)
{
    struct span said;
    bool basic;
    if (!login_find_credential(call, &call->http, &said, &basic) || basic)
        return NULL;
    if (account_token_has_key_prefix(said))
        return "a logout does not revoke the key of a service account: use "
               "`confman service-account key revoke`";
    if (span_starts(said, SPAN(BEARER_PREFIX)))
        return "a logout does not revoke a Vault token: use `vault token revoke`";
    return NULL;
}

/* Returns the whole lifetime of a JWT that expires at end_ms, or 0 if it is unknown. */
static int64_t token_lifetime_ms(struct node *n, struct span token, int64_t end_ms)
{
    struct jwt_parts parts;
    int64_t issued_s =
        jwt_split(token, &n->turn, &parts) == ERR_OK ? jwt_issued_s(parts.claims) : 0;
    int64_t ms = issued_s > 0 && issued_s < end_ms / 1000 ? end_ms - issued_s * 1000 : 0;
    return ms < REVOKED_LAST_MS ? ms : REVOKED_LAST_MS;
}

bool login_request_has_token(struct call *call)
{
    struct span token;
    bool basic;
    return login_find_credential(call, &call->http, &token, &basic) && !basic;
}

bool login_revoke_callers_token(struct call *call)
{
    struct node *n = call->node;
    struct span said;
    bool basic, verified = call->caller.who;
    /* The token cannot be verified here, but other members may accept it. */
    if (call->caller.err == ERR_OIDC_AWAY) {
        call->caller.ops->end(call, ERR_OIDC_AWAY);
        return true;
    }
    if (!login_find_credential(call, &call->http, &said, &basic) || basic ||
        (!verified && !may_still_be_in_use(call, said)))
        return false;
    /* Anyone can make up such tokens, so they get only a small share of the records. */
    if (!verified && revocations_count(n) >= BEARER_REVOKED_MAX / 16) {
        call->caller.ops->end(call, ERR_REVOKED_FULL);
        return true;
    }
    int64_t end_ms = login_token_expiry_ms(n, said);
    if (!end_ms)
        return false;
    /* The clock may be ahead, so assume that the token has its whole lifetime left. */
    int64_t latest_ms = loop_wall_ms(n->loop) + token_lifetime_ms(n, said, end_ms);
    end_ms = end_ms > latest_ms ? end_ms : latest_ms;
    /* The record must last until the streams have been rechecked, even if the token has expired. */
    int64_t rechecked_ms = loop_wall_ms(n->loop) + LOGIN_RECHECK_MS;
    enum err e =
        revoke_token_now(call, said, verified || end_ms > rechecked_ms ? end_ms : rechecked_ms);
    if (e != ERR_OK)
        call->caller.ops->end(call, e);
    return true;
}

void login_end_replaced_session(struct call *call)
{
    struct node *n = call->node;
    struct span cookie, letters;
    struct jwt_parts parts;
    uint64_t index;
    if (!login_find_cookie(&call->http, REST_SESSION_COOKIE "=", &cookie) ||
        !gateway_same_place(&call->http, call->from->tls) || token_is_revoked(n, cookie))
        return;
    /* Anyone can make up a simple token, but only a user completes a login by password. */
    bool genuine = call->caller.who || call->rest->access->verb == ACCESS_LOGIN;
    if (token_parse_simple(cookie, &letters, &index) ? genuine
                                                     : has_own_signature(n, cookie, &parts))
        revoke_token_in_background(n, cookie, login_token_expiry_ms(n, cookie));
}

/* ---- waiting for tokens that this node has not applied yet ---- */

void login_retry_authentication(struct call *call)
{
    struct caller *c = &call->caller;
    c->waits = false;
    c->index = 0;
    c->until_ms = 0;
    oidc_stop_waiting_for_keys(call);
    bool needed = c->said.len && (c->exchanged || auth_enabled(call->node->machine.auth));
    c->err = needed ? unavailable_if_behind(call, authenticate(call, c->said, true)) : ERR_OK;
    if (!c->waits)
        call->caller.ops->known(call);
}

void login_on_code_exchanged(struct call *call, struct span token)
{
    struct caller *c = &call->caller;
    c->exchanged = true;
    c->said = token;
    if (token.len) {
        login_retry_authentication(call);
        return;
    }
    c->waits = false;
    c->err = ERR_OIDC_LOGIN;
    call->caller.ops->known(call);
}

static bool still_waits(const struct call *call)
{
    const struct caller *c = &call->caller;
    struct node *n = call->node;
    bool there = c->for_keys ? !oidc_is_fetching_keys(call)
                 : c->fence  ? read_barrier_has_passed(n, c->fence)
                             : c->index <= n->machine.applied_index;
    /* A member that is stalled for lack of space would not catch up before the timeout. */
    bool futile = !c->for_keys && replica_is_stalled(n) && replica_is_out_of_disk_or_memory(n);
    return !there && !futile && c->until_ms > loop_now_ms(n->loop);
}

bool login_resume_waiting_calls(struct node *n)
{
    bool some = false;
    struct logins *l = &n->state.identity->logins;
    for (size_t i = l->waiting.n; i > 0; i--) {
        struct call *call = l->waiting.items[i - 1];
        if (still_waits(call))
            continue;
        l->waiting.items[i - 1] = l->waiting.items[--l->waiting.n];
        login_retry_authentication(call);
        some = true;
        if (i > l->waiting.n) /* other calls may have left the list meanwhile */
            i = l->waiting.n + 1;
    }
    return some;
}

void login_on_auth_applied(struct node *n, const struct reply *reply)
{
    struct logins *l = &n->state.identity->logins;
    if (reply->type == REQUEST_AUTHENTICATE) {
        login_cache_newly_issued_token(n, reply);
        return;
    }
    l->generation++;
    if (reply->type == REQUEST_USER_PASSWORD || reply->type == REQUEST_USER_DELETE)
        password_revisions_record_change(&l->ages, reply->login.user,
                                         auth_revision(n->machine.auth));
    if (reply->type == REQUEST_USER_PASSWORD)
        l->changed = reply->login.user;
    if (reply->type == REQUEST_USER_DELETE || reply->type == REQUEST_USER_PASSWORD)
        token_cache_remove_user(&l->simple, reply->login.user);
    if (reply->type == REQUEST_AUTH_DISABLE) {
        login_clear_caches(n);
        l->disabled_revision = auth_revision(n->machine.auth);
    }
    subsystems_recheck_permissions(n);
    /* A deleted user's watches have now ended with "permission denied". Revoke the credentials of
     * its streams too, or they would get the permissions of a later user with the same name. */
    if (reply->type == REQUEST_USER_DELETE) {
        l->changed = reply->login.user;
        subsystems_recheck_permissions(n);
    }
    l->changed = SPAN_NONE;
}

void login_clear_caches(struct node *n)
{
    n->state.identity->logins.generation++;
    token_cache_clear(&n->state.identity->logins.simple);
    token_cache_clear(&n->state.identity->logins.seen);
    password_revisions_reset(&n->state.identity->logins.ages, auth_revision(n->machine.auth));
}

static bool is_revocable(const struct call *call)
{
    const struct caller *c = &call->caller;
    return auth_enabled(call->node->machine.auth) && c->err == ERR_OK && !c->exchanged &&
           (c->who || (call->from && call->from->mesh));
}

bool login_needs_credential_recheck(const struct call *call)
{
    return !call->caller.confirmed && !replica_members(call->node)->alone && is_revocable(call);
}

enum err login_recheck_credential(struct call *call)
{
    struct caller *c = &call->caller;
    if (!is_revocable(call))
        return c->lost ? c->err : ERR_OK;
    if (c->who ? login_user_is_unchanged(call, principal_name(c->who)) &&
                     !login_credential_is_revoked(call, SPAN_NONE)
               : mesh_cert_is_valid(call))
        return ERR_OK;
    c->lost = true;
    c->err = login_get_error_for_invalid_credential(call);
    return c->err;
}

void login_tick(struct node *n)
{
    struct logins *l = &n->state.identity->logins;
    int64_t now_ms = loop_now_ms(n->loop);
    token_cache_remove_expired(&l->simple, now_ms, l->ttl_ms);
    token_cache_remove_expired(&l->seen, now_ms, LOGIN_SEEN_MS);
    token_cache_remove_expired(&l->passwords, now_ms, LOGIN_SEEN_MS);
    token_cache_remove_expired(&l->certificates, now_ms, LOGIN_SEEN_MS);
    oidc_tick(n);
}

void login_on_call_end(struct call *call)
{
    struct caller *c = &call->caller;
    struct logins *l = &call->node->state.identity->logins;
    size_t kept = 0;
    for (size_t i = 0; c->waits && i < l->waiting.n; i++)
        if (l->waiting.items[i] != call)
            l->waiting.items[kept++] = l->waiting.items[i];
    if (c->waits)
        l->waiting.n = kept;
    oidc_stop_waiting_for_keys(call);
    auth_stop_reconciling(call);
    if (c->login)
        login_cancel_password_check(c->login);
    if (c->code)
        oidc_abandon_code_exchange(c->code);
    principal_unref(c->who);
    *c = (struct caller){ .ops = c->ops };
}
