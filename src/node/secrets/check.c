/* Detects two problems with secrets: a joining machine whose seal settings cannot unseal the
 * cluster's keys, and a namespace that has encrypted secrets but whose encryption keys were
 * deleted. */
#include "node/secrets/check.h"
#include "base/text.h"
#include "node/secrets/secret_int.h"

struct span seal_encode_for_join(struct node *n)
{
    const struct kv_version *config = seal_find_config(n);
    struct secret_keys roots;
    struct buf b;
    if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK || !roots.n)
        return SPAN_NONE;
    struct span id = span_of(roots.items[roots.n - 1].by, CIPHER_ID);
    buf_open(&b, &n->alloc);
    base64_encode(config ? ARENA_JOIN(&n->turn, id, kv_value(config)) : id, false, &b);
    return arena_take(&n->turn, &b);
}

static const char *try_key_service(struct node *n, const struct secret_seal *config)
{
    if (!seal_type_is_configured(&n->params, config->type))
        return config->type == SECRET_SEAL_KMS ? "it needs " KMS_SETTINGS
                                               : "it needs the seal-transit settings";
    struct seal_job *j = transit_decrypt_and_wait(n, config);
    bool matches = key_has_id(j->key, config->id);
    cipher_wipe(j->key, sizeof(j->key));
    if (j->err != ERR_OK)
        return j->why;
    return matches ? NULL : "the key service returned another key";
}

const char *seal_test_unseal_before_joining_cluster(struct node *n, struct span seal_info)
{
    const struct seal *s = seal_of(n);
    struct secret_seal config;
    struct buf b;
    buf_open(&b, &n->alloc);
    bool decoded = base64_decode(seal_info, false, &b);
    struct span all = arena_take(&n->turn, &b);
    if (!decoded || all.len < CIPHER_ID)
        return "its description cannot be decoded";
    for (size_t i = 0; i < s->n_keys; i++)
        if (memcmp(s->ids[i], all.data, CIPHER_ID) == 0)
            return NULL;
    if (all.len == CIPHER_ID)
        return "seal-key-file must have the cluster's current seal key; copy it from a member";
    if (secret_seal_read(span_from(all, CIPHER_ID), &config) != ERR_OK)
        return "its settings cannot be decoded";
    return config.type == SECRET_SEAL_SHAMIR ? NULL : try_key_service(n, &config);
}

bool seal_is_waiting_for_transit_or_kms(struct node *n)
{
    struct secret_seal config;
    return !seal_is_unsealed(n) && seal_read_config(n, &config) == ERR_OK &&
           seal_type_is_configured(&n->params, config.type);
}

const char *seal_type_without_recovery_key(struct node *n)
{
    struct secret_seal config;
    if (seal_read_config(n, &config) != ERR_OK || config.type == SECRET_SEAL_SHAMIR ||
        config.has_recovery_key)
        return NULL;
    return config.type == SECRET_SEAL_KMS ? "kms" : "transit";
}

static bool is_current_key_id(struct node *n, struct span hex)
{
    uint8_t given[CIPHER_ID], id[CIPHER_ID];
    return hex.len == 2 * sizeof(given) && hex_decode(hex, given) && seal_get_key_id(n, id) &&
           memcmp(given, id, sizeof(id)) == 0;
}

bool seal_key_lacks_copy(struct node *n)
{
    const struct kv_version *copy = secrets_store_get(n, SPAN(SECRET_SEAL_COPY));
    return seal_is_unsealed(n) && !seal_find_config(n) &&
           !(copy && is_current_key_id(n, kv_value(copy)));
}

enum err seal_confirm_copy(struct call *call, struct span key_id, const char **detail)
{
    struct txn t = { .arena = &call->node->turn };
    struct buf value;
    enum err e = seal_authorize_change(call);
    if (e != ERR_OK)
        return e;
    if (!is_current_key_id(call->node, key_id)) {
        *detail = "this is not the cluster's current seal key; copy the key from a member again";
        return ERR_BAD_REQUEST;
    }
    buf_open(&value, &call->node->alloc);
    buf_span(&value, key_id);
    txn_put(&t, SPAN(SECRET_SEAL_COPY), &value);
    seal_commit_txn(call, &t, false);
    return ERR_OK;
}

/* Returns the first key with the prefix at or after `from`, or NULL. */
static const struct kv_version *find_first(struct node *n, struct span from, struct span prefix)
{
    struct kv_range range = { .key = from,
                              .range_end = kv_prefix_end(prefix, &n->turn),
                              .limit = 1 };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found.n ? found.items[0] : NULL;
}

bool secrets_namespace_lacks_keyring(struct node *n, struct span name)
{
    struct span at = secret_seal_key(name, &n->turn);
    struct secret s;
    if (secrets_store_get(n, at) || key_archive_read_keyrings(n, at).n)
        return false;
    struct span prefix = ARENA_JOIN(&n->turn, SPAN(SECRET_ROOT), name, SPAN("/"));
    for (const struct kv_version *v = find_first(n, prefix, prefix); v;
         v = find_first(n, ARENA_JOIN(&n->turn, kv_key(v), SPAN("\0")), prefix)) {
        if (secret_read(kv_value(v), &s) != ERR_OK)
            continue;
        for (size_t k = 0; k < s.n; k++)
            if (!s.versions[k].destroyed)
                return true;
    }
    return false;
}

struct span secrets_find_missing_keyring(struct node *n)
{
    const struct span root = SPAN(SECRET_ROOT);
    struct span from = root;
    for (int i = 0; i < SECRET_NAMESPACES_MAX; i++) {
        const struct kv_version *next = find_first(n, from, root);
        if (!next)
            break;
        struct span key = kv_key(next), name = span_from(key, root.len);
        const uint8_t *slash = name.len ? memchr(name.data, '/', name.len) : NULL;
        if (!slash) {
            from = ARENA_JOIN(&n->turn, key, span_of("", 1));
            continue;
        }
        name.len = (size_t)(slash - name.data);
        if (secrets_namespace_lacks_keyring(n, name))
            return secret_seal_key(name, &n->turn);
        from = kv_prefix_end(span_of(key.data, root.len + name.len + 1), &n->turn);
    }
    return SPAN_NONE;
}
