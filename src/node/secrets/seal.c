/* The key hierarchy. The seal key encrypts the root keys ("confman/seal"), and a root key encrypts
 * the keys of each namespace. Only the seal key stays in memory as plaintext. */
#include "core/region/table/era.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/secrets/check.h"
#include "node/secrets/secret_int.h"

/* ---- encrypting and decrypting ---- */

const struct kv_version *secrets_store_get(struct node *n, struct span key)
{
    return kv_get(n->machine.kv, key, 0);
}

int64_t seal_revision_of(const struct kv_version *v)
{
    return v ? v->mod_revision : 0;
}

struct span seal_build_aad(struct node *n, enum secret_purpose purpose, struct span name_space,
                           struct span path, int64_t number)
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    secret_bind(purpose, name_space, path, number, &b);
    struct span out = arena_copy(&n->turn, buf_all(&b));
    buf_close(&b);
    return out;
}

struct span seal_encrypt(struct node *n, const uint8_t *key, struct span binding, struct span plain)
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    cipher_seal(key, binding, plain, &b);
    struct span out = arena_copy(&n->turn, buf_all(&b));
    buf_close(&b);
    return out;
}

enum err seal_unwrap_key(struct node *n, const uint8_t *by, struct span binding, struct span box,
                         uint8_t key[CIPHER_KEY])
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    bool good = cipher_open(by, binding, box, &b) && b.len == CIPHER_KEY;
    if (good)
        memcpy(key, b.data, CIPHER_KEY);
    cipher_wipe(b.data, b.len);
    buf_close(&b);
    return good ? ERR_OK : ERR_CORRUPT;
}

/* ---- looking up keys ---- */

enum err seal_read_ring(struct node *n, struct span at, struct secret_keys *out)
{
    const struct kv_version *v = secrets_store_get(n, at);
    *out = (struct secret_keys){ 0 };
    return v ? secret_keys_read(kv_value(v), &n->turn, out) : ERR_OK;
}

static const struct secret_key *find_key(const struct secret_keys *k, int64_t number)
{
    for (size_t i = 0; i < k->n; i++)
        if (k->items[i].number == number)
            return &k->items[i];
    return NULL;
}

static struct span root_aad(struct node *n, int64_t number)
{
    return seal_build_aad(n, SECRET_OF_ROOT, SPAN_NONE, SPAN_NONE, number);
}

static enum err decrypt_root(struct node *n, const struct secret_key *k, uint8_t root[CIPHER_KEY])
{
    const struct seal *s = seal_of(n);
    for (size_t i = 0; i < s->n_keys; i++)
        if (memcmp(k->by, s->ids[i], CIPHER_ID) == 0)
            return seal_unwrap_key(n, s->keys[i], root_aad(n, k->number), k->box, root);
    return ERR_SEALED;
}

bool seal_is_unsealed(struct node *n)
{
    const struct seal *s = seal_of(n);
    struct secret_keys keys;
    if (!s->n_keys || seal_read_ring(n, SPAN(SECRET_SEAL), &keys) != ERR_OK)
        return false;
    for (size_t i = 0; keys.n && i < s->n_keys; i++)
        if (memcmp(keys.items[keys.n - 1].by, s->ids[i], CIPHER_ID) == 0)
            return true;
    return !keys.n;
}

const uint8_t *seal_find_key(const struct node *n, const uint8_t id[CIPHER_ID])
{
    const struct seal *s = seal_of(n);
    for (size_t i = 0; i < s->n_keys; i++)
        if (memcmp(s->ids[i], id, CIPHER_ID) == 0)
            return s->keys[i];
    return NULL;
}

bool seal_get_key_id(struct node *n, uint8_t id[CIPHER_ID])
{
    struct secret_keys roots;
    if (!seal_is_unsealed(n) || seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK)
        return false;
    memcpy(id, roots.n ? roots.items[roots.n - 1].by : seal_of(n)->ids[0], CIPHER_ID);
    return true;
}

bool key_has_id(const uint8_t key[CIPHER_KEY], const uint8_t *by)
{
    uint8_t id[CIPHER_ID];
    cipher_id(key, id);
    return memcmp(id, by, CIPHER_ID) == 0;
}

void secrets_note_regions_in_sync(struct node *n, bool in_sync)
{
    enum { KEYS_ARRIVE_MS = 10000 };
    struct secrets *s = n->state.secrets;
    if (!in_sync)
        s->keys_complete_ms = 0;
    else if (!s->keys_complete_ms)
        s->keys_complete_ms = loop_now_ms(n->loop) + KEYS_ARRIVE_MS;
}

bool secrets_regions_are_in_sync(const struct node *n)
{
    return n->state.secrets->keys_complete_ms != 0;
}

/* A region can have a ciphertext before the key that decrypts it. While it catches up, it copies
 * entries one by one. After a forced move, a key that lost a conflict may exist only in the archive
 * of another region, until that region can replicate it. */
static enum err missing_key_error(const struct node *n)
{
    const struct machine *m = &n->machine;
    uint32_t group = region_get_key_placement(m->regions, SPAN(SECRET_SEAL)).group;
    int64_t complete_ms = n->state.secrets->keys_complete_ms;
    bool was_forced = group && regions_get_key_version_range_index(m->regions, SPAN(SECRET_SEAL));
    bool may_arrive = (group && region_is_catching_up(m->region, group)) ||
                      (was_forced && (!complete_ms || loop_now_ms(n->loop) < complete_ms));
    return may_arrive ? ERR_REGION_JOINING : ERR_CORRUPT;
}

/* Damage looks the same as a key that has yet to arrive, so this logs the latter too. Returns e. */
static enum err warn_if_key_is_awaited(struct node *n, struct span ring_key, enum err e)
{
    enum { WARNING_INTERVAL_MS = 60000 };
    struct secrets *s = n->state.secrets;
    if (e == ERR_REGION_JOINING && loop_now_ms(n->loop) >= s->next_key_warning_ms) {
        s->next_key_warning_ms = loop_now_ms(n->loop) + WARNING_INTERVAL_MS;
        slog(SLOG_WARN, "an encryption key is damaged or has not arrived from another region",
             "key_ring=%s", slog_quote(arena_text(&n->turn, ring_key)));
    }
    return e;
}

enum err seal_get_root_key(struct node *n, const uint8_t *by, uint8_t root[CIPHER_KEY])
{
    struct secret_keys keys;
    enum err e = seal_of(n)->n_keys ? seal_read_ring(n, SPAN(SECRET_SEAL), &keys) : ERR_SEALED;
    if (e != ERR_OK)
        return e;
    for (size_t i = keys.n; i-- > 0;) {
        e = decrypt_root(n, &keys.items[i], root);
        if (e != ERR_OK || !by || key_has_id(root, by))
            return e;
    }
    if (by && key_archive_find_root_key(n, by, root) == ERR_OK)
        return ERR_OK;
    if (key_archive_is_missing_seal_key(n, NULL))
        return ERR_SEALED;
    return keys.n ? warn_if_key_is_awaited(n, SPAN(SECRET_SEAL), missing_key_error(n))
                  : ERR_NOT_FOUND;
}

struct key_ring ring_of_namespace(struct node *n, struct span name)
{
    return (struct key_ring){ secret_seal_key(name, &n->turn), SECRET_OF_NAMESPACE, name };
}

static struct span ring_aad(struct node *n, const struct key_ring *r, int64_t number)
{
    return seal_build_aad(n, r->purpose, r->name, SPAN_NONE, number);
}

/* Decrypts k, a key of the ring. ERR_SEALED takes precedence over ERR_NOT_FOUND for a NULL k. */
static enum err open_key(struct node *n, const struct key_ring *r, const struct secret_key *k,
                         uint8_t key[CIPHER_KEY])
{
    uint8_t root[CIPHER_KEY];
    enum err e = seal_get_root_key(n, k ? k->by : NULL, root);
    if (e == ERR_OK)
        e = k ? seal_unwrap_key(n, root, ring_aad(n, r, k->number), k->box, key) : ERR_NOT_FOUND;
    cipher_wipe(root, sizeof(root));
    return e;
}

enum err ring_get_key(struct node *n, const struct key_ring *r, int64_t *number,
                      uint8_t key[CIPHER_KEY])
{
    struct secret_keys keys;
    enum err e = seal_read_ring(n, r->at, &keys);
    if (e != ERR_OK)
        return e;
    const struct secret_key *k = *number  ? find_key(&keys, *number)
                                 : keys.n ? &keys.items[keys.n - 1]
                                          : NULL;
    e = open_key(n, r, k, key);
    if (k)
        *number = k->number;
    return e;
}

enum err ring_decrypt(struct node *n, const struct key_ring *r, int64_t number, struct span aad,
                      struct span box, struct buf *out)
{
    uint8_t key[CIPHER_KEY];
    enum err e = ring_get_key(n, r, &number, key);
    bool opened = e == ERR_OK && cipher_open(key, aad, box, out);
    struct archived_keyrings kept =
        opened ? (struct archived_keyrings){ 0 } : key_archive_read_keyrings(n, r->at);
    for (size_t i = 0; i < kept.n && !opened; i++) {
        const struct secret_key *k = find_key(&kept.items[i], number);
        opened = k && open_key(n, r, k, key) == ERR_OK && cipher_open(key, aad, box, out);
    }
    cipher_wipe(key, sizeof(key));
    if (opened)
        return ERR_OK;
    if (key_archive_is_missing_seal_key(n, NULL))
        return ERR_SEALED;
    return e == ERR_OK || e == ERR_NOT_FOUND ? missing_key_error(n) : e;
}

enum err ring_unwrap_key(struct node *n, const struct key_ring *r, int64_t number, struct span aad,
                         struct span box, uint8_t key[CIPHER_KEY])
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    enum err e = warn_if_key_is_awaited(n, r->at, ring_decrypt(n, r, number, aad, box, &b));
    if (e == ERR_OK && b.len != CIPHER_KEY)
        e = ERR_CORRUPT;
    if (e == ERR_OK)
        memcpy(key, b.data, CIPHER_KEY);
    buf_close_wiped(&b);
    return e;
}

/* ---- creating keys ---- */

static void keys_put(struct node *n, struct txn *t, struct span at, const struct secret_keys *keys)
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    secret_keys_write(keys, &b);
    txn_put(t, at, &b);
}

/* Returns a copy of the key list `before`, with spare capacity for `more` keys at the end. */
static struct secret_keys keys_copy(struct node *n, const struct secret_keys *before, size_t more)
{
    struct secret_keys out = { ARENA_ARRAY(&n->turn, struct secret_key, before->n + more),
                               before->n, before->deletable, before->settings };
    if (before->n)
        memcpy(out.items, before->items, before->n * sizeof(*out.items));
    return out;
}

static void keys_add(struct node *n, struct secret_keys *keys, const struct key_ring *r,
                     const uint8_t *key, const uint8_t *by)
{
    struct secret_key *k = &keys->items[keys->n++];
    k->number = keys->n > 1 ? k[-1].number + 1 : 1;
    k->created_ms = loop_wall_ms(n->loop);
    cipher_id(by, k->by);
    k->box = seal_encrypt(n, by, ring_aad(n, r, k->number), span_of(key, CIPHER_KEY));
}

static const struct key_ring roots = { { (const uint8_t *)SECRET_SEAL, sizeof(SECRET_SEAL) - 1 },
                                       SECRET_OF_ROOT,
                                       { NULL, 0 } };

/* Re-encrypts all root keys with the seal key `by`. */
static enum err rewrap_roots(struct node *n, struct secret_keys *keys, const uint8_t by[CIPHER_KEY])
{
    uint8_t root[CIPHER_KEY];
    enum err e = ERR_OK;
    for (size_t i = 0; i < keys->n && e == ERR_OK; i++) {
        struct secret_key *k = &keys->items[i];
        e = decrypt_root(n, k, root);
        if (e != ERR_OK)
            break;
        cipher_id(by, k->by);
        k->box = seal_encrypt(n, by, root_aad(n, k->number), span_of(root, CIPHER_KEY));
    }
    cipher_wipe(root, sizeof(root));
    return e;
}

static bool has_rings(struct node *n)
{
    const struct span rings[] = { SPAN(SECRET_SEAL "/"), SPAN(SECRET_TRANSIT), SPAN(SECRET_MESH) };
    for (size_t i = 0; i < sizeof(rings) / sizeof(*rings); i++)
        if (kv_count(n->machine.kv, rings[i], kv_prefix_end(rings[i], &n->turn)))
            return true;
    return false;
}

enum err seal_put_root_keys(struct node *n, struct txn *t, const uint8_t by[CIPHER_KEY])
{
    struct secret_keys before, keys;
    uint8_t root[CIPHER_KEY];
    enum err e = seal_read_ring(n, roots.at, &before);
    if (e != ERR_OK)
        return e;
    keys = keys_copy(n, &before, 1);
    if (keys.n) {
        e = seal_of(n)->n_keys ? rewrap_roots(n, &keys, by) : ERR_SEALED;
    } else if (has_rings(n)) {
        e = ERR_CORRUPT; /* their root key was deleted, and a new one would hide that */
    } else {
        cipher_random(root, sizeof(root));
        keys_add(n, &keys, &roots, root, by);
        cipher_wipe(root, sizeof(root));
    }
    if (e != ERR_OK)
        return e;
    if (before.n)
        key_archive_add_old_seal_key(n, t, before.items[before.n - 1].by, by);
    txn_require_unchanged(t, n->machine.kv, roots.at);
    keys_put(n, t, roots.at, &keys);
    return ERR_OK;
}

void seal_commit_txn(struct call *call, const struct txn *t, bool by_node)
{
    struct request r = txn_to_request(t, by_node);
    call_commit((struct call_request *)call->work, &r);
}

/* With regions, the change also writes kept keys, for which the caller needs no permission. */
void seal_commit_change(struct call *call, const struct txn *t)
{
    seal_commit_txn(call, t, key_archive_is_enabled(call->node));
}

/* With regions, a new key file takes effect only with a rotation. Another write could come before
 * the other regions have the file, and would seal them. */
static bool may_follow_key_file(const struct call *call)
{
    const struct secret_ask *a = call->rest ? call->rest->secret : NULL;
    return !secrets_cluster_is_federated(call->node) ||
           (replica_is_in_config_home_region(call->node) && a && a->verb == SECRET_ROTATE);
}

bool seal_has_new_key_file(struct node *n)
{
    struct secret_keys keys;
    return seal_read_ring(n, roots.at, &keys) == ERR_OK && keys.n && !seal_find_config(n) &&
           memcmp(keys.items[keys.n - 1].by, seal_of(n)->ids[0], CIPHER_ID) != 0;
}

/* A seal that is configured in the store changes only on request (seal_init). A file seal follows
 * the key file, so the root keys are re-encrypted here when the file has a new key. */
bool seal_ensure_root_key(struct call *call, enum err *e)
{
    struct node *n = call->node;
    const struct seal *s = seal_of(n);
    struct txn t = { .arena = &n->turn };
    uint8_t root[CIPHER_KEY];
    *e = seal_get_root_key(n, NULL, root);
    cipher_wipe(root, sizeof(root));
    bool missing = *e == ERR_NOT_FOUND;
    if (!missing && (*e != ERR_OK || !may_follow_key_file(call) || !seal_has_new_key_file(n)))
        return false;
    *e = seal_put_root_keys(n, &t, s->keys[0]);
    if (*e != ERR_OK)
        return false;
    if (!missing)
        seal_add_replicated_config_to_txn(n, &t, s->ids[0], SPAN_NONE);
    seal_commit_txn(call, &t, true);
    return true;
}

enum err seal_rotate_root_key(struct call *call)
{
    struct node *n = call->node;
    const struct seal *s = seal_of(n);
    struct secret_keys before, keys;
    struct txn t = { .arena = &n->turn };
    uint8_t root[CIPHER_KEY];
    enum err e = seal_get_root_key(n, NULL, root);
    if (e == ERR_OK)
        e = seal_read_ring(n, roots.at, &before);
    if (e == ERR_OK && before.n >= SECRET_KEYS_MAX)
        e = ERR_SECRET_FULL;
    if (e == ERR_OK) {
        size_t by = 0;
        while (memcmp(s->ids[by], before.items[before.n - 1].by, CIPHER_ID) != 0)
            by++; /* a match exists, because seal_get_root_key has just used that key */
        keys = keys_copy(n, &before, 1);
        cipher_random(root, sizeof(root));
        keys_add(n, &keys, &roots, root, s->keys[by]);
        txn_require_unchanged(&t, n->machine.kv, roots.at);
        keys_put(n, &t, roots.at, &keys);
        seal_commit_txn(call, &t, false);
    }
    cipher_wipe(root, sizeof(root));
    return e;
}

/* No API rotates the ring of the CAs, so it gets a new key after each root key rotation. */
static void rotate_ca_ring(struct node *n, const struct key_ring *r, struct secret_keys *keys,
                           const uint8_t root[CIPHER_KEY])
{
    uint8_t key[CIPHER_KEY];
    bool full = keys->n >= SECRET_KEYS_MAX;
    if (full || !machine_regions_have_version(&n->machine)) {
        slog(SLOG_WARN, "the key that encrypts CA keys was not rotated", "reason=%s",
             slog_quote(full ? "too many versions" : "the upgrade is not complete"));
        return;
    }
    cipher_random(key, sizeof(key));
    keys_add(n, keys, r, key, root);
    cipher_wipe(key, sizeof(key));
}

enum err ring_rewrap(struct node *n, const struct key_ring *r, const struct secret_keys *before,
                     struct buf *out)
{
    uint8_t newest[CIPHER_KEY], root[CIPHER_KEY], key[CIPHER_KEY];
    struct secret_keys keys = keys_copy(n, before, 1);
    enum err e = seal_get_root_key(n, NULL, newest);
    for (size_t i = 0; i < keys.n && e == ERR_OK; i++) {
        struct secret_key *k = &keys.items[i];
        struct span bound = ring_aad(n, r, k->number);
        e = seal_get_root_key(n, k->by, root);
        if (e == ERR_OK)
            e = seal_unwrap_key(n, root, bound, k->box, key);
        if (e != ERR_OK)
            break;
        cipher_id(newest, k->by);
        k->box = seal_encrypt(n, newest, bound, span_of(key, CIPHER_KEY));
    }
    if (e == ERR_OK && r->purpose == SECRET_OF_MESH)
        rotate_ca_ring(n, r, &keys, newest);
    cipher_wipe(newest, sizeof(newest));
    cipher_wipe(root, sizeof(root));
    cipher_wipe(key, sizeof(key));
    if (e == ERR_OK)
        secret_keys_write(&keys, out);
    return e;
}

enum err ring_add_key(struct call *call, const struct key_ring *r, bool by_node,
                      struct span mount_key)
{
    struct node *n = call->node;
    struct secret_keys keys, out;
    struct txn t = { .arena = &n->turn };
    uint8_t root[CIPHER_KEY], key[CIPHER_KEY];
    enum err e = seal_read_ring(n, r->at, &keys);
    if (r->purpose == SECRET_OF_NAMESPACE && secrets_namespace_lacks_keyring(n, r->name))
        e = ERR_CORRUPT; /* a new key would hide the deletion, and reuse a deleted key's number */
    if (e == ERR_OK && keys.n == SECRET_KEYS_MAX)
        e = ERR_SECRET_FULL;
    if (e == ERR_OK)
        e = seal_get_root_key(n, NULL, root);
    if (e == ERR_OK) {
        out = keys_copy(n, &keys, 1);
        cipher_random(key, sizeof(key));
        keys_add(n, &out, r, key, root);
        cipher_wipe(key, sizeof(key));
        txn_require_unchanged(&t, n->machine.kv,
                              SPAN(SECRET_SEAL)); /* fails if the root keys have changed */
        txn_require_unchanged(&t, n->machine.kv, r->at);
        if (mount_key.len)
            txn_require_unchanged(&t, n->machine.kv, mount_key);
        keys_put(n, &t, r->at, &out);
        seal_commit_txn(call, &t, by_node);
    }
    cipher_wipe(root, sizeof(root));
    return e;
}
