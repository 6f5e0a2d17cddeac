/* Authenticates callers by the API keys of service accounts (core/account). */
#include "node/identity/account.h"
#include <string.h>
#include "base/check.h"
#include "base/format.h"
#include "core/account/consul_token.h"
#include "core/keys/keys.h"
#include "core/region/region.h"
#include "core/txn/txn.h"
#include "node/identity/login_int.h"

enum err account_load(struct node *n, struct span name, struct account *out, int64_t *revision)
{
    const struct kv_version *v = kv_get(n->machine.kv, account_place(name, &n->turn), 0);
    *revision = v ? v->mod_revision : 0;
    *out = (struct account){ .n = 0 };
    return v ? account_read(kv_value(v), &n->turn, out) : ERR_NOT_FOUND;
}

/* Release 0.4 kept the keys of an account whose user was deleted. They would work again for a new
 * user of that name. Only public keys have no user. */
bool accounts_migrate(struct node *n, struct txn *t)
{
    const struct kv *kv = n->machine.kv;
    struct kv_range all = { .key = keys_prefix(KEYS_ACCOUNT),
                            .range_end = keys_prefix_end(KEYS_ACCOUNT) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &all, t->arena, &found);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < found.n && t->n_ops < TXN_MAX; i++) {
        struct span key = kv_key(found.items[i]);
        struct account a;
        if (auth_who(n->machine.auth, account_user(span_from(key, all.key.len), t->arena))) {
            account_migrate_cors(n, found.items[i], t);
            continue;
        }
        if (account_read(kv_value(found.items[i]), t->arena, &a) == ERR_OK && account_is_public(&a))
            continue;
        txn_require_unchanged(t, kv, key);
        txn_delete(t, key, SPAN_NONE);
    }
    return t->n_ops > 0;
}

/* ---- authentication ---- */

bool account_token_has_key_prefix(struct span token)
{
    return span_starts(token, SPAN(ACCOUNT_TOKEN_PREFIX));
}

/* Returns the account key that the token matches, or NULL if the token is invalid. */
static const struct account_key *key_of(struct node *n, struct span token, struct account *a,
                                        struct span *name)
{
    struct span id, secret;
    uint8_t hash[ACCOUNT_HASH];
    int64_t revision;
    if (!account_token_split(token, name, &id, &secret) ||
        account_load(n, *name, a, &revision) != ERR_OK)
        return NULL;
    token_hash(secret, hash);
    return account_find(a, id, hash, loop_wall_ms(n->loop));
}

bool account_key_is_valid(struct node *n, struct span token)
{
    struct account a;
    struct span name;
    return key_of(n, token, &a, &name) != NULL;
}

int64_t account_key_expiry_ms(struct call *call)
{
    struct node *n = call->node;
    struct verified_key *verified = &call->caller.verified;
    struct span token = call->caller.said, name, id, secret;
    if (!account_token_split(token, &name, &id, &secret))
        return BEARER_ENDED;
    const struct kv_version *v = kv_get(n->machine.kv, account_place(name, &n->turn), 0);
    if (!v)
        return BEARER_ENDED;
    struct verified_key current = { .account_revision = v->mod_revision };
    token_hash(token, current.token_hash);
    if (current.account_revision == verified->account_revision &&
        memcmp(current.token_hash, verified->token_hash, TOKEN_HASH) == 0)
        return verified->expires_ms;
    struct account a;
    const struct account_key *key = key_of(n, token, &a, &name);
    if (!key)
        return BEARER_ENDED;
    current.expires_ms = key->expires_ms;
    *verified = current;
    return key->expires_ms;
}

/* The holder of an imported Consul token can derive its key, but gets no other API with it. */
static bool fits_listener(const struct call *call, struct span name, const struct account_key *key)
{
    bool imported = span_starts(name, SPAN(CONSUL_TOKEN_ACCOUNTS)) &&
                    span_is(span_of(key->id, ACCOUNT_ID), CONSUL_TOKEN_KEY_ID);
    const struct work_ops *api = call->handler.ops;
    return !imported || (api && api->protocol && strcmp(api->protocol, "consul") == 0);
}

/* True if the account stored at `place` had this key when the region was removed. A newer key may
 * belong to a recreated account, and must not get the roles of the deleted one. */
static bool predates_removal(struct node *n, struct span place, const struct account_key *key)
{
    const struct kv *kv = n->machine.kv;
    const struct kv_version *removal = kv_get(kv, MACHINE_REJOIN_KEY, 0);
    if (!removal)
        return false;
    int64_t oldest = kv_compact_revision(kv);
    const struct kv_version *v =
        kv_get(kv, place, removal->mod_revision > oldest ? removal->mod_revision : oldest);
    struct account then = { .n = 0 };
    return v && v->mod_revision <= removal->mod_revision &&
           account_read(kv_value(v), &n->turn, &then) == ERR_OK &&
           account_find(&then, span_of(key->id, ACCOUNT_ID), key->hash, loop_wall_ms(n->loop));
}

/* A region that rejoins has kept the accounts from before its removal, with their roles. */
bool account_awaits_roles(struct node *n, struct span name, const struct account_key *key)
{
    const struct region_state *s = n->machine.region;
    if (!region_key_awaits_initial_sync(s, SPAN(ACCOUNT_ROOT)))
        return false;
    struct span place = account_place(name, &n->turn);
    return region_get_key_replication_metadata(s, place).number && !predates_removal(n, place, key);
}

enum err account_authenticate(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct account a;
    struct span name;
    int64_t wall_ms = loop_wall_ms(n->loop);
    const struct account_key *key = key_of(n, token, &a, &name);
    if (!key || !fits_listener(call, name, key)) {
        n->metrics.accounts_refused += !call->caller.key_refusal_counted;
        call->caller.key_refusal_counted = true;
        return ERR_AUTH_TOKEN;
    }
    if (account_awaits_roles(n, name, key))
        return ERR_REGION_JOINING;
    call->caller.who = principal_new(&n->alloc, account_user(name, &n->turn));
    int64_t left = key->expires_ms ? key->expires_ms - wall_ms : LOGIN_TRUST_MS;
    login_cache_credential_on_conn(call, token, loop_now_ms(n->loop) + left);
    return ERR_OK;
}

bool account_user_has_no_credential(struct node *n, struct span user)
{
    struct span prefix = SPAN(ACCOUNT_USER_PREFIX);
    struct account a;
    int64_t revision;
    if (!span_starts(user, prefix) || n->params.client_cert_auth ||
        credential_password_fingerprint(n, user) ||
        account_load(n, span_from(user, prefix.len), &a, &revision) != ERR_OK)
        return false;
    for (size_t i = 0; i < a.n; i++)
        if (!bearer_has_ended(a.keys[i].expires_ms, loop_wall_ms(n->loop)))
            return false;
    return true;
}

bool account_user_is_disabled(struct node *n, struct span user)
{
    const struct span prefix = SPAN(ACCOUNT_USER_PREFIX), root = SPAN(ACCOUNT_ROOT);
    uint8_t key[sizeof(ACCOUNT_ROOT) + ACCOUNT_NAME_MAX];
    if (!span_starts(user, prefix) || !auth_enabled(n->machine.auth))
        return false;
    struct span name = span_from(user, prefix.len);
    if (!account_name_good(name))
        return false;
    memcpy(key, root.data, root.len);
    memcpy(key + root.len, name.data, name.len);
    const struct kv_version *v = kv_get(n->machine.kv, span_of(key, root.len + name.len), 0);
    return v && account_is_disabled(kv_value(v), &n->turn);
}
