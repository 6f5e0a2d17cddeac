/* Validates Vault tokens (core/bearer) and deletes the expired ones. */
#include "base/format.h"
#include "core/txn/txn.h"
#include "core/account/account.h"
#include "io/cipher/cipher.h"
#include "node/identity/deleted_users.h"
#include "node/identity/login_int.h"
#include "node/identity/people/people.h"

enum { SCAN_KEYS = 2000 /* tokens examined per tick */, TOKEN_AHEAD_MS_MAX = 3600 * 1000 };

void login_hash_secret(struct span text, uint8_t hash[BEARER_HASH])
{
    cipher_hash(text, hash);
}

static const struct kv_version *stored(struct node *n, struct span root, struct span name)
{
    return kv_get(n->machine.kv, ARENA_JOIN(&n->turn, root, name), 0);
}

static bool is_marked_since(struct node *n, struct span root, struct span name, int64_t revision)
{
    const struct kv_version *marker = stored(n, root, name);
    return marker && marker->mod_revision > revision;
}

/* Returns "auth:approle" or "auth:userpass" if that built-in auth method issued the Vault token,
 * and an empty span otherwise.
 *
 * The span is empty for a token that was obtained with a confman user's password, because no auth
 * method issued it. Disabling an auth method therefore leaves such a token valid, like Vault's root
 * token. */
static struct span built_in_store(const struct bearer_token *t)
{
    if (span_starts(t->role, SPAN(BEARER_ROLES)) ||
        (!t->role.len && span_is(t->path, "auth/approle/login")))
        return SPAN("auth:approle");
    return span_starts(t->role, SPAN("confman/vault/data/auth:userpass/")) ? SPAN("auth:userpass")
                                                                           : SPAN_NONE;
}

/* True if the auth method that issued the token has been disabled or moved since then. */
static bool mount_was_disabled(struct node *n, const struct bearer_token *t, int64_t created)
{
    const struct kv_version *accessor =
        t->mount.len ? stored(n, SPAN(BEARER_MOUNTS), t->mount) : NULL;
    struct span store = accessor ? kv_value(accessor) : built_in_store(t);
    return (t->mount.len && !accessor) ||
           (store.len && is_marked_since(n, SPAN(BEARER_MOUNT_MARKERS), store, created));
}

/* True if a token that was created at the revision `created` is no longer valid because of its
 * user. There are three cases:
 * - The user is disabled, or has been since then.
 * - The user is a service account whose tokens have been revoked since then.
 * - Authentication is enabled, and the user does not exist or has been deleted since then. */
static bool user_was_revoked(struct node *n, struct span user, int64_t created)
{
    const struct auth *auth = n->machine.auth;
    struct disabled_user d = disabled_user_of(n, user);
    if (d.disabled || (d.record && d.record->mod_revision > created))
        return true;
    if (span_starts(user, SPAN(ACCOUNT_USER_PREFIX)) &&
        is_marked_since(n, SPAN(BEARER_ACCOUNT_MARKERS), user, created))
        return true;
    return user.len && auth_enabled(auth) &&
           (!auth_who(auth, user) || user_was_deleted_since(n, user, created));
}

/* True if the token t, stored in the key version v, has expired or its auth mount or user is gone.
 * Its parent tokens are not checked. */
static bool has_expired_itself(struct node *n, const struct kv_version *v,
                               const struct bearer_token *t)
{
    int64_t created = kv_create_revision(v);
    return (t->expires_ms && t->expires_ms <= loop_wall_ms(n->loop)) ||
           mount_was_disabled(n, t, created) || user_was_revoked(n, t->user, created);
}

/* True if the Vault token or any of its ancestors is no longer valid. Also true if the login
 * credential that created the oldest ancestor is no longer valid. */
static bool has_expired(struct node *n, const struct kv_version *v, const struct bearer_token *t)
{
    struct bearer_token above = *t;
    struct span parent;
    bool ended = has_expired_itself(n, v, t);
    for (int i = 0; !ended && (parent = bearer_parent(&above, &n->turn)).len; i++) {
        v = kv_get(n->machine.kv, parent, 0);
        ended = i == CLIENT_TOKEN_GENERATIONS_MAX || !v ||
                bearer_token_read(kv_value(v), &above) != ERR_OK ||
                has_expired_itself(n, v, &above);
    }
    int64_t end_ms = ended ? BEARER_ENDED : credential_expiry_ms(n, &above);
    return bearer_has_ended(end_ms, loop_wall_ms(n->loop));
}

/* True if the token's creation time is far in the future. A token that was issued while the clock
 * was ahead would stay valid for longer than its TTL. Such a token is refused but not deleted,
 * because the current clock may be the wrong one. */
static bool is_from_the_future(const struct node *n, const struct bearer_token *t)
{
    return t->expires_ms && t->created_ms > loop_wall_ms(n->loop) + TOKEN_AHEAD_MS_MAX;
}

enum err client_token_load_if_valid(struct node *n, struct span key, struct bearer_token *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    enum err e = v ? bearer_token_read(kv_value(v), out) : ERR_AUTH_TOKEN;
    if (e == ERR_OK && (has_expired(n, v, out) || is_from_the_future(n, out) ||
                        !credential_client_cert_is_still_trusted(n, &out->origin)))
        e = ERR_AUTH_TOKEN;
    return e;
}

struct span client_token_to_store_key(struct node *n, struct span vault_token,
                                      uint64_t *creation_log_index)
{
    uint8_t hash[BEARER_HASH];
    struct span hashed;
    if (!bearer_text(vault_token, &hashed, creation_log_index))
        return SPAN_NONE;
    login_hash_secret(hashed, hash);
    return bearer_token_key(hash, &n->turn);
}

int64_t client_token_expiry_ms(struct node *n, struct span key)
{
    struct bearer_token t;
    int64_t end_ms = 0;
    for (int i = 0; i <= CLIENT_TOKEN_GENERATIONS_MAX; i++) {
        const struct kv_version *v = kv_get(n->machine.kv, key, 0);
        if (!v || bearer_token_read(kv_value(v), &t) != ERR_OK)
            break;
        end_ms = bearer_sooner(end_ms, t.expires_ms);
        key = bearer_parent(&t, &n->turn);
        if (!key.len)
            return bearer_sooner(end_ms, credential_expiry_ms(n, &t));
    }
    return end_ms;
}

/* Replaces the token *t with its oldest ancestor, and returns the number of parent links
 * followed. */
static int find_first_ancestor(struct node *n, struct bearer_token *t)
{
    struct span parent;
    int count = 0;
    while (count <= CLIENT_TOKEN_GENERATIONS_MAX && (parent = bearer_parent(t, &n->turn)).len) {
        const struct kv_version *v = kv_get(n->machine.kv, parent, 0);
        if (!v || bearer_token_read(kv_value(v), t) != ERR_OK)
            break;
        count++;
    }
    return count;
}

int client_token_count_ancestors(struct node *n, const struct bearer_token *t)
{
    struct bearer_token first = *t;
    return find_first_ancestor(n, &first);
}

bool client_token_works_outside_vault(struct node *n, struct span key, struct bearer_token *out)
{
    /* Reject a token that is restricted by policies, source networks or a use count, because only
     * the Vault API enforces these restrictions. Also reject a token that is still bound by the
     * "deny" of a role that its user has lost. */
    return key.len && client_token_load_if_valid(n, key, out) == ERR_OK && !out->chosen &&
           !out->networks.len && !out->uses && !n->subsystems.hooks->vault_token_has_deny(n, out);
}

enum err client_token_authenticate(struct node *n, struct span text, struct span *user,
                                   uint64_t *index)
{
    struct bearer_token t;
    if (!client_token_works_outside_vault(n, client_token_to_store_key(n, text, index), &t))
        return ERR_AUTH_TOKEN;
    *user = t.user;
    return ERR_OK;
}

/* Guesses the origin of an old Vault token, and stores it in `t`. The origin is the credential with
 * which the token was obtained. Tokens from before cluster version 10 do not record it.
 *
 * Returns false if `t` is left unchanged. That is the case, for example, for AppRole logins and for
 * orphan tokens that an administrator created. */
static bool infer_origin(struct node *n, struct bearer_token *t)
{
    const struct auth *auth = n->machine.auth;
    bool created = span_starts(t->path, SPAN(BEARER_MADE));
    if (t->origin.kind != BEARER_ORIGIN_UNKNOWN || !t->user.len || !auth_enabled(auth) ||
        bearer_parent(t, &n->turn).len)
        return false;
    if (created ? auth_has_role(auth, t->user, AUTH_ROOT)
                : !span_is(t->path, "auth/userpass/login"))
        return false;
    t->origin = credential_describe_for_password_login(n, t->user, &n->turn);
    if (created && span_starts(t->user, SPAN(ACCOUNT_USER_PREFIX))) {
        t->origin = (struct bearer_origin){ .kind = BEARER_ORIGIN_KEY };
    } else if (!t->origin.password.len) {
        /* The user has no password, so this Vault token must have been obtained with a client
         * certificate or through OIDC. It is unknown which credential that was and when it expires,
         * so let the Vault token live for at most the default TTL from now. */
        t->origin.kind = BEARER_ORIGIN_NONE;
        t->origin.ends_ms = loop_wall_ms(n->loop) + BEARER_TTL_DEFAULT_S * 1000LL;
    }
    if (t->origin.ends_ms)
        t->expires_ms = bearer_sooner(t->expires_ms, t->origin.ends_ms);
    t->extended = true;
    return true;
}

struct bearer_origin client_token_origin(struct node *n, const struct bearer_token *vault_token)
{
    struct bearer_token first = *vault_token;
    find_first_ancestor(n, &first);
    /* Tokens from before cluster version 10 do not record which credential was used to log in. The
     * leader fills that in periodically, but may not have reached this token, so infer it here. */
    infer_origin(n, &first);
    if (first.origin.kind == BEARER_ORIGIN_KEY && !first.origin.id.len)
        first.origin.id = credential_get_account_key_id(n, &first);
    return first.origin;
}

static void on_swept(struct waiter *waiter, const struct reply *reply)
{
    struct token_sweep *sweep = (struct token_sweep *)waiter;
    bool succeeded = reply->err == ERR_OK && reply->txn.succeeded;
    size_t deletes = 0;
    for (size_t i = 0; succeeded && i < reply->txn.n_ops; i++)
        deletes += reply->txn.ops[i].type == KV_OP_DELETE;
    /* Each token takes two deletes: its record and its cubbyhole. */
    sweep->node->metrics.vault_tokens_ended += deletes / 2;
    sweep->failed |= !succeeded;
}

/* Proposes the collected token deletions and updates, and empties txn. Returns false if the
 * proposal was not accepted. */
static bool flush(struct node *n, struct txn *txn)
{
    static const struct waiter_ops ops = { .replied = on_swept };
    struct token_sweep *sweep = &n->state.identity->token_sweep;
    if (!txn->n_ops)
        return true;
    bool accepted = replica_propose_txn(n, txn) == ERR_OK;
    sweep->waiter.ops = &ops;
    sweep->node = n;
    sweep->failed |= !accepted;
    if (accepted)
        replica_await_last_proposal(n, &sweep->waiter);
    txn->n_ops = txn->n_compares = 0;
    return accepted;
}

/* True if an ancestor of the token has expired but is still stored. The token must then not be
 * deleted yet, because a renewal of that ancestor may be about to commit, which would make the
 * token valid again. The transaction that deletes the ancestor has a compare that detects such a
 * renewal. The one that deletes the token has none, so it must come later. */
static bool awaits_deletion_of_ancestor(struct node *n, struct bearer_token t)
{
    for (int i = 0; i < CLIENT_TOKEN_GENERATIONS_MAX; i++) {
        struct span parent = bearer_parent(&t, &n->turn);
        const struct kv_version *v = parent.len ? kv_get(n->machine.kv, parent, 0) : NULL;
        if (!v || bearer_token_read(kv_value(v), &t) != ERR_OK)
            return false;
        if (t.expires_ms && t.expires_ms <= loop_wall_ms(n->loop))
            return true;
    }
    return false;
}

static void clean_up_token(struct node *n, const struct kv_version *v, struct txn *txn)
{
    struct span key = kv_key(v);
    struct bearer_token t;
    if (bearer_token_read(kv_value(v), &t) != ERR_OK)
        return;
    if (has_expired(n, v, &t)) {
        if (!has_expired_itself(n, v, &t) && awaits_deletion_of_ancestor(n, t))
            return;
        struct span own = bearer_cubbyhole(key, &n->turn);
        txn_require_mod_revision(txn, key, v->mod_revision);
        txn_delete(txn, key, SPAN_NONE);
        txn_delete(txn, own, kv_prefix_end(own, &n->turn));
        return;
    }
    bool inferred = infer_origin(n, &t);
    if (n->subsystems.hooks->vault_record_user_roles(n, &t, &n->turn) || inferred) {
        struct buf b;
        buf_open(&b, n->turn.alloc);
        bearer_token_write(&t, &b);
        txn_require_mod_revision(txn, key, v->mod_revision);
        txn_put(txn, key, &b);
    }
}

void client_tokens_delete_expired(struct node *n)
{
    struct identity *identity = n->state.identity;
    struct buf *at = &identity->clients_swept;
    struct span root = SPAN(BEARER_TOKENS);
    struct kv_page page;
    struct txn txn = { .arena = &n->turn };
    if (!replica_is_leader(n) || !cluster_can_serve_reads(n) || !replica_clock_is_trusted(n) ||
        identity->token_sweep.waiter.waiting)
        return;
    if (!at->len) { /* The previous scan has ended, and all its writes have an outcome. */
        if (!identity->token_sweep.failed)
            identity->clients_swept_revision = identity->clients_sweep_revision;
        identity->token_sweep.failed = false;
        identity->clients_sweep_revision = kv_revision(n->machine.kv);
    }
    if (kv_page(n->machine.kv, at->len ? buf_all(at) : root, kv_prefix_end(root, &n->turn),
                kv_revision(n->machine.kv), SCAN_KEYS, &n->turn, &page) != ERR_OK)
        return;
    for (size_t i = 0; i < page.n; i++) {
        clean_up_token(n, page.items[i], &txn);
        if ((txn.n_ops + 2 > TXN_MAX || i + 1 == page.n) && !flush(n, &txn))
            return; /* the next tick scans the same page of tokens again */
    }
    buf_reset(at);
    if (!page.over)
        buf_span(at, page.next);
}
