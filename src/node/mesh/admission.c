/* Admits services to the mesh: creates their user and role, manages join tokens, and verifies
 * Kubernetes pod tokens. */
#include "base/format.h"
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "io/key/key.h"
#include "node/mesh/mesh_int.h"
#include "wire/jwt/jwt.h"

#define JOIN_PREFIX "cmj_"
enum { JOIN_BYTES = 32, TOKEN_CLEANUP_MS = 10000 };

static struct span encoded(struct span prefix, struct span bytes, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, prefix);
    base64_encode(bytes, true, &b);
    return arena_take(arena, &b);
}

static struct span hashed(struct span prefix, struct span text, struct arena *arena)
{
    uint8_t hash[BEARER_HASH];
    login_hash_secret(text, hash);
    return encoded(prefix, span_of(hash, sizeof(hash)), arena);
}

static void put_token(struct node *n, struct txn *t, struct span key,
                      const struct ca_join_token *join)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    ca_encode_join_token(join, &b);
    txn_require_unchanged(t, n->machine.kv, key);
    txn_put(t, key, &b);
}

static void encode_error_after_admission(enum err e, const char *detail, struct arena *arena,
                                         struct http_answer *out)
{
    const char *text = arena_format(arena,
                                    "the service is admitted, but its join token could not be "
                                    "issued; it is safe to repeat the request: %s",
                                    detail ? detail : err_native_text(e));
    http_build_error(e, text, arena, out);
}

/* Called after the write that creates the service's user. If that write succeeded, the service is
 * admitted to the mesh, even if the next step, issuing its join token, fails. From here on, the
 * call's error responses therefore say that the service has been admitted. */
static void on_user_written(struct call *call, enum err e)
{
    static const struct work_ops admitted = { .problem = encode_error_after_admission };
    if (e == ERR_OK)
        call->handler.ops = &admitted;
    mesh_resume_request_or_refuse_on_error(call, e);
}

/* Creates the role and user for a service that is admitted to the mesh. If the service was admitted
 * before, its role is left alone, because an administrator may have edited it. The role is
 * rewritten only if the request names additional permissions. If this is not the home region, the
 * writes are forwarded there. */
static enum err make_user(struct mesh_call *c)
{
    const struct mesh_rest_request *a = c->req;
    enum err e = ERR_OK;
    if (c->stage++)
        return ERR_OK;
    struct auth_goal *goal = ARENA_NEW(&c->call->arena, struct auth_goal);
    bool keeps_role = auth_who(c->node->machine.auth, a->role.role) && !a->environment.len &&
                      !a->configs.len && !a->secrets.len;
    *goal = keeps_role ? (struct auth_goal){ 0 } : a->role;
    goal->user = a->role.role;
    goal->roles = &a->role.role;
    goal->n_roles = 1;
    enum reconcile_mode mode =
        replica_is_in_config_home_region(c->node) ? RECONCILE_FIRST_WRITE : RECONCILE_BY_NODE;
    c->waits = !auth_start_reconciling(c->call, goal, mode, on_user_written, &e);
    return e;
}

enum err mesh_create_service_join_token(struct mesh_call *c)
{
    struct node *n = c->node;
    const struct mesh_rest_request *a = c->req;
    struct txn t = { .arena = &n->turn };
    if (kv_count(n->machine.kv, keys_prefix(KEYS_MESH_JOIN), keys_prefix_end(KEYS_MESH_JOIN)) >=
        AUTHORITY_JOINS_MAX)
        return http_refuse(&c->detail, ERR_MESH_STATE,
                           "there are already 10000 join tokens: wait for some to expire, and "
                           "create tokens with several uses");
    enum err e = make_user(c);
    if (c->waits || e != ERR_OK)
        return e;
    uint8_t *secret = arena_alloc(&c->arena, JOIN_BYTES);
    cipher_random(secret, JOIN_BYTES);
    struct span token = encoded(SPAN(JOIN_PREFIX), span_of(secret, JOIN_BYTES), &c->arena);
    struct ca_join_token join = { .service =
                                      mesh_format_namespaced_service_name("", a->name, &c->arena),
                                  .uses = a->uses ? a->uses : 1,
                                  .until_s =
                                      mesh_now_s(n) + (a->ttl_s ? a->ttl_s : AUTHORITY_JOIN_S) };
    put_token(n, &t, hashed(keys_prefix(KEYS_MESH_JOIN), token, &n->turn), &join);
    jsonw_put_text(&c->w, "token", token);
    jsonw_put_text(&c->w, "user", a->role.role);
    jsonw_put_number(&c->w, "uses", join.uses);
    jsonw_put_time(&c->w, "expires_at", join.until_s * 1000);
    mesh_commit_txn_and_respond(c, &t);
    return ERR_OK;
}

enum err mesh_delete_service_user(struct mesh_call *c)
{
    struct request r = { .type = REQUEST_USER_DELETE };
    r.auth.user = mesh_format_namespaced_service_name(MESH_USER, c->req->name, &c->call->arena);
    if (c->stage++)
        return ERR_OK;
    if (!auth_who(c->node->machine.auth, r.auth.user))
        return http_refuse(&c->detail, ERR_NOT_FOUND, "the service is not admitted to the mesh");
    c->waits = true;
    call_commit(&c->request, &r);
    return ERR_OK;
}

/* ---- join tokens ---- */

bool mesh_is_join_token(struct span token)
{
    return span_starts(token, SPAN(JOIN_PREFIX));
}

const char *mesh_check_and_consume_join_token(struct mesh_call *c, struct txn *t)
{
    struct node *n = c->node;
    struct span key = hashed(keys_prefix(KEYS_MESH_JOIN), c->req->token, &n->turn);
    struct span request = hashed(SPAN_NONE, c->req->csr, &n->turn);
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    struct ca_join_token join;
    if (!v || !ca_decode_join_token(kv_value(v), &join))
        return "the join token is unknown, or expired over an hour ago";
    if (!span_equal(join.service, mesh_format_namespaced_service_name("", c->req->name, &c->arena)))
        return "the join token is for another service";
    if (mesh_now_s(n) >= join.until_s)
        return "the join token has expired";
    if (span_equal(join.last, request))
        /* Accept a retry with the same CSR without consuming another use of the join token, because
         * the first response may have been lost. */
        return NULL;
    if (!join.uses)
        return "the join token is used up";
    join.uses--;
    join.last = request;
    put_token(n, t, key, &join);
    return NULL;
}

void mesh_delete_expired_join_tokens(struct node *n)
{
    struct txn t = { .arena = &n->turn };
    struct kv_range_result found;
    struct ca_join_token join;
    if (loop_now_ms(n->loop) < n->state.mesh->tokens_ms)
        return;
    mesh_list_store_keys(n, keys_prefix(KEYS_MESH_JOIN), &found);
    for (size_t i = 0; i < found.n && t.n_ops < TXN_MAX; i++)
        if (ca_decode_join_token(kv_value(found.items[i]), &join) &&
            mesh_now_s(n) > join.until_s + AUTHORITY_JOIN_KEPT_S)
            txn_delete(&t, kv_key(found.items[i]), SPAN_NONE);
    if (!t.n_ops || replica_propose_txn(n, &t) != ERR_OK)
        n->state.mesh->tokens_ms = loop_now_ms(n->loop) + TOKEN_CLEANUP_MS;
}

/* ---- Kubernetes projected service account tokens ---- */

/* True if one of the configured Kubernetes public keys has signed the token. The key files are read
 * on every call, so that a new key needs no restart. */
static bool signed_by_kubernetes(struct mesh_call *c, const struct jwt_parts *parts)
{
    struct span files = span_text(c->node->params.mesh_kubernetes_keys);
    bool good = false;
    /* Accept only RS256 and ECDSA signatures. With HMAC, the public key would serve as the secret,
     * so anyone could forge a token. */
    if (!span_is(parts->alg, "RS256") && !span_starts(parts->alg, SPAN("ES")))
        return false;
    while (files.len && !good) {
        char why[KEY_WHY_MAX];
        struct key *key;
        if (key_open(arena_text(&c->arena, parts->alg),
                     arena_text(&c->arena, span_cut(&files, ',')), "", &key, why) != ERR_OK) {
            if (!c->node->state.mesh->logged++)
                slog(SLOG_WARN, "mesh-kubernetes-keys: a key cannot check this token", "error=%s",
                     slog_quote(why));
            continue;
        }
        good = key_verify(key, parts->content, parts->signature);
        key_close(key);
    }
    return good;
}

static bool is_text(const struct jdoc *v, struct span text)
{
    return jdoc_is(v, JDOC_STRING) && span_equal(v->text, text);
}

const char *mesh_check_kubernetes_token(struct mesh_call *c)
{
    struct span domain = c->node->state.mesh->authority.domain;
    struct mesh_name name = c->req->name;
    struct jwt_parts parts;
    struct jdoc *claims;
    struct jdoc_fault error;
    if (jwt_split(c->req->token, &c->arena, &parts) != ERR_OK ||
        jdoc_read(parts.claims, &c->arena, &claims, &error) != ERR_OK ||
        claims->type != JDOC_OBJECT)
        return "the token is neither a join token (cmj_...) nor a Kubernetes token";
    if (!signed_by_kubernetes(c, &parts))
        return "no key of the server's mesh-kubernetes-keys has signed the token";
    if (jwt_expires_s(parts.claims) <= mesh_now_s(c->node))
        return "the token has expired, or has no expiry";
    const struct jdoc *audience = jdoc_get(claims, "aud");
    bool ours = is_text(audience, domain);
    for (uint32_t i = 0; jdoc_is(audience, JDOC_ARRAY) && i < audience->n; i++)
        ours |= is_text(&audience->items[i], domain);
    if (!ours)
        return "the token's audience must be the mesh's domain";
    struct span subject = arena_format_span(&c->arena, "system:serviceaccount:%.*s:%.*s",
                                            SPAN_ARG(name.ns), SPAN_ARG(name.service));
    return is_text(jdoc_get(claims, "sub"), subject)
               ? NULL
               : "the token is for another namespace or service account";
}
