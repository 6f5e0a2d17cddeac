/* Tokens of Vault's clients (core/bearer): which of them count. */
#include "core/txn/txn.h"
#include "io/cipher/cipher.h"
#include "node/identity/login_int.h"

enum { SWEEP_KEYS = 2000 /* tokens looked at in one sweep */ };

void login_secret_hash(struct span text, uint8_t hash[BEARER_HASH])
{
    cipher_hash(text, hash);
}

static bool mount_is_gone(struct node *n, struct span accessor)
{
    struct span root = SPAN(BEARER_MOUNTS);
    uint8_t *key = arena_alloc(&n->turn, root.len + accessor.len);
    memcpy(key, root.data, root.len);
    memcpy(key + root.len, accessor.data, accessor.len);
    return !kv_get(n->machine.kv, span_of(key, root.len + accessor.len), 0);
}

/* Also when its user is gone: the sweep takes it away, so that it is not good again for whoever
 * gets that name later. Where nobody is asked who it is, there need be no such user. */
static bool has_ended_alone(struct node *n, const struct bearer_token *t)
{
    const struct auth *auth = n->machine.auth;
    return (t->expires_ms && t->expires_ms <= loop_wall_ms(n->loop)) ||
           (t->mount.len && mount_is_gone(n, t->mount)) ||
           (t->user.len && auth_enabled(auth) && !auth_who(auth, t->user));
}

/* A token ends with the one that made it, and that one's maker, and so on. */
static bool has_ended(struct node *n, const struct bearer_token *t)
{
    struct bearer_token above = *t;
    struct span parent;
    bool ended = has_ended_alone(n, t);
    for (int i = 0; !ended && (parent = bearer_parent(&above, &n->turn)).len; i++) {
        const struct kv_version *v = kv_get(n->machine.kv, parent, 0);
        ended = i == CLIENT_TOKEN_GENERATIONS_MAX || !v ||
                bearer_token_read(kv_value(v), &above) != ERR_OK || has_ended_alone(n, &above);
    }
    return ended;
}

enum err client_token_at(struct node *n, struct span key, struct bearer_token *out)
{
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    enum err e = v ? bearer_token_read(kv_value(v), out) : ERR_AUTH_TOKEN;
    if (e == ERR_OK && has_ended(n, out))
        e = ERR_AUTH_TOKEN;
    return e;
}

/* The key of what was shown; "": it is no token of this kind. */
struct span client_token_key(struct node *n, struct span text, uint64_t *index)
{
    uint8_t hash[BEARER_HASH];
    struct span hashed;
    if (!bearer_text(text, &hashed, index))
        return SPAN_NONE;
    login_secret_hash(hashed, hash);
    return bearer_token_key(hash, &n->turn);
}

int client_token_generations(struct node *n, const struct bearer_token *t)
{
    struct bearer_token above = *t;
    struct span parent;
    int count = 0;
    while (count <= CLIENT_TOKEN_GENERATIONS_MAX &&
           (parent = bearer_parent(&above, &n->turn)).len) {
        const struct kv_version *v = kv_get(n->machine.kv, parent, 0);
        if (!v || bearer_token_read(kv_value(v), &above) != ERR_OK)
            break;
        count++;
    }
    return count;
}

enum err client_token_prove(struct node *n, struct span text, struct span *user, uint64_t *index)
{
    struct bearer_token t;
    struct span key = client_token_key(n, text, index);
    enum err e = key.len ? client_token_at(n, key, &t) : ERR_AUTH_TOKEN;
    /* Policies, networks and uses are enforced by the Vault API alone. */
    if (e == ERR_OK && (t.chosen || t.networks.len || t.uses))
        e = ERR_AUTH_TOKEN;
    if (e == ERR_OK)
        *user = t.user;
    return e == ERR_OK ? ERR_OK : ERR_AUTH_TOKEN;
}

static void remove_tokens(struct node *n, struct txn *txn)
{
    if (txn->n_ops && pump_write(n, txn) == ERR_OK)
        n->metrics.vault_tokens_ended += txn->n_compares;
    txn->n_ops = txn->n_compares = 0;
}

void client_tokens_sweep(struct node *n)
{
    struct span root = SPAN(BEARER_TOKENS);
    struct kv_page page;
    struct txn txn = { .arena = &n->turn };
    struct bearer_token t;
    if (!replica_leads(n) || !cluster_has_state(n))
        return;
    struct buf *at = &n->state.identity->clients_swept;
    struct span from = at->len ? buf_all(at) : root;
    if (kv_page(n->machine.kv, from, kv_prefix_end(root, &n->turn), kv_revision(n->machine.kv),
                SWEEP_KEYS, &n->turn, &page) != ERR_OK)
        return;
    for (size_t i = 0; i < page.n; i++) {
        if (bearer_token_read(kv_value(page.items[i]), &t) != ERR_OK || !has_ended(n, &t))
            continue;
        struct span key = kv_key(page.items[i]), own = bearer_cubbyhole(key, &n->turn);
        txn_if(&txn, key, page.items[i]->mod_revision);
        txn_delete(&txn, key, SPAN_NONE);
        txn_delete(&txn, own, kv_prefix_end(own, &n->turn));
        if (txn.n_ops + 2 > TXN_MAX)
            remove_tokens(n, &txn);
    }
    remove_tokens(n, &txn);
    buf_reset(at);
    if (!page.over)
        buf_span(at, page.next);
}
