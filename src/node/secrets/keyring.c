/* Reads and writes the key archive: permanent copies of encryption keys, kept so that no key is
 * lost in a conflict between regions (core/secret/keyring.h). */
#include <inttypes.h>
#include <stdlib.h>
#include "base/siphash.h"
#include "core/keys/keys.h"
#include "core/region/table/era.h"
#include "core/region/table/table.h"
#include "node/secrets/secret_int.h"
#include "wire/json/json.h"

enum { PUBLISH_MS = 100, PUBLISH_MAX = 8 };
/* The transaction that restores a deleted transit key also removes the key's deletion markers.
 * There is one marker for each home region that deleted the key. We stop adding removals once the
 * transaction has this many operations, so that one operation is left for writing the key
 * itself. */
enum { UNDO_OPS_MAX = TXN_MAX - 1 };

bool secrets_cluster_is_federated(const struct node *n)
{
    return regions_current_table(n->machine.regions) != NULL;
}

bool key_archive_is_enabled(const struct node *n)
{
    return secrets_cluster_is_federated(n) && regions_all_confirmed_version(n->machine.regions);
}

/* True if the cluster is not a region, but has archived encryption keys from a time when it was
 * one. This happens after a restore from an etcd-format backup, which contains the key archive but
 * not the region table. The restored secrets still need those keys. */
static bool has_inherited_keys(const struct node *n)
{
    return !n->machine.regions &&
           kv_count(n->machine.kv, SPAN(KEYRING_KEPT), keys_prefix_end(KEYS_KEYRING)) > 0;
}

static bool keeps_keys(const struct node *n)
{
    return key_archive_is_enabled(n) || has_inherited_keys(n);
}

static struct kv_range_result entries_below(struct node *n, struct span prefix, int64_t limit)
{
    struct kv_range range = { .key = prefix,
                              .range_end = kv_prefix_end(prefix, &n->turn),
                              .limit = limit };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found;
}

/* ---- reading ---- */

uint64_t key_archive_compute_transit_key_id(const struct secret_keys *key)
{
    char why[JSONR_WHY_MAX];
    json_t *settings;
    uint64_t id = keyring_key_fingerprint(key->items);
    if (!key->settings.len || jsonr_read(key->settings, &settings, why) != ERR_OK)
        return id;
    const char *saved = jsonr_get_string(settings, KEY_ARCHIVE_ID_SETTING);
    if (saved[0])
        id = strtoull(saved, NULL, 16);
    json_decref(settings);
    return id;
}

/* True if the deletion marker `marker` belongs to the Vault transit key `key`. Different keys can
 * have had the same name, so this compares `key` with the fingerprints that the marker stores. */
static bool marker_is_of(const struct kv_version *marker, const struct secret_keys *key)
{
    return key->n && (keyring_marker_has_fingerprint(kv_value(marker),
                                                     key_archive_compute_transit_key_id(key)) ||
                      keyring_marker_has_any_version(kv_value(marker), key));
}

static struct kv_range_result deletion_markers(struct node *n, struct span ring_key)
{
    return entries_below(n, keyring_archive_prefix(KEYRING_DELETED, ring_key, &n->turn), 0);
}

/* Returns the deletion markers for the store key `ring_key`, except those for the transit key that
 * is stored there now. That transit key can have a marker although it exists: it was deleted and
 * then restored, and an expelled region sent the deletion's marker only after the restore. */
static struct kv_range_result markers_in_force(struct node *n, struct span ring_key)
{
    struct kv_range_result markers = deletion_markers(n, ring_key);
    struct secret_keys current;
    size_t left = 0;
    if (!markers.n || seal_read_ring(n, ring_key, &current) != ERR_OK)
        return markers;
    for (size_t i = 0; i < markers.n; i++)
        if (!marker_is_of(markers.items[i], &current))
            markers.items[left++] = markers.items[i];
    markers.n = left;
    return markers;
}

static bool was_deleted(const struct kv_range_result *markers, const struct secret_key *k)
{
    uint64_t fingerprint = markers->n ? keyring_key_fingerprint(k) : 0;
    for (size_t i = 0; i < markers->n; i++)
        if (keyring_marker_has_fingerprint(kv_value(markers->items[i]), fingerprint))
            return true;
    return false;
}

/* Removes the versions of deleted transit keys from `kept`, the key rings read from the archive.
 * They can be there if another region's archived copy arrived after the key was deleted. */
static void drop_deleted(struct node *n, struct span at, struct archived_keyrings *kept)
{
    struct kv_range_result deletions = markers_in_force(n, at);
    size_t rings = 0;
    for (size_t i = 0; i < kept->n; i++) {
        struct secret_keys ring = kept->items[i];
        ring.n = 0;
        for (size_t k = 0; k < kept->items[i].n; k++)
            if (!was_deleted(&deletions, &ring.items[k]))
                ring.items[ring.n++] = ring.items[k];
        if (ring.n)
            kept->items[rings++] = ring;
    }
    kept->n = rings;
}

struct archived_keyrings key_archive_read_keyrings(struct node *n, struct span ring_key)
{
    struct archived_keyrings out = { 0 };
    if (!n->machine.regions && !has_inherited_keys(n))
        return out;
    const struct kv_range_result found[] = {
        entries_below(n, keyring_archive_prefix(KEYRING_KEPT, ring_key, &n->turn), 0),
        entries_below(n, keyring_archive_prefix(KEYRING_NEW, ring_key, &n->turn), 0)
    };
    out.items = ARENA_ARRAY(&n->turn, struct secret_keys, found[0].n + found[1].n + 1);
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < found[k].n; i++)
            out.n += secret_keys_read(kv_value(found[k].items[i]), &n->turn, &out.items[out.n]) ==
                     ERR_OK;
    if (out.n)
        drop_deleted(n, ring_key, &out);
    return out;
}

struct seal_keys {
    struct {
        uint8_t key[CIPHER_KEY], id[CIPHER_ID];
    } * items;
    size_t n;
};

/* Decrypts k with one of the seal keys. */
static bool open_with(struct node *n, const struct seal_keys *all, enum secret_purpose purpose,
                      const struct secret_key *k, uint8_t out[CIPHER_KEY])
{
    for (size_t i = 0; i < all->n; i++)
        if (memcmp(all->items[i].id, k->by, CIPHER_ID) == 0)
            return seal_unwrap_key(n, all->items[i].key,
                                   seal_build_aad(n, purpose, SPAN_NONE, SPAN_NONE, k->number),
                                   k->box, out) == ERR_OK;
    return false;
}

/* Returns this node's seal keys, plus the older seal keys that they have replaced. If `only` is not
 * NULL, returns just the key with that id and its predecessors. The caller must wipe the result. */
static struct seal_keys all_seal_keys(struct node *n, const uint8_t *only)
{
    const struct seal *s = seal_of(n);
    struct archived_keyrings older = key_archive_read_keyrings(n, SPAN(SECRET_SEAL_CONFIG));
    struct seal_keys all = { 0 };
    all.items = arena_zero(&n->turn, (SEAL_KEYS + older.n) * sizeof(*all.items));
    for (size_t i = 0; i < s->n_keys; i++) {
        if (only && memcmp(s->ids[i], only, CIPHER_ID) != 0)
            continue;
        memcpy(all.items[all.n].key, s->keys[i], CIPHER_KEY);
        memcpy(all.items[all.n++].id, s->ids[i], CIPHER_ID);
    }
    for (size_t i = 0; i < older.n;) {
        uint8_t *key = all.items[all.n].key;
        if (!open_with(n, &all, SECRET_OF_SEAL, older.items[i].items, key)) {
            i++;
            continue;
        }
        cipher_id(key, all.items[all.n++].id);
        older.items[i] = older.items[--older.n];
        i = 0; /* Start over: the seal key just found may decrypt one that was skipped. */
    }
    return all;
}

enum err key_archive_find_root_key(struct node *n, const uint8_t *id, uint8_t root[CIPHER_KEY])
{
    struct archived_keyrings kept = key_archive_read_keyrings(n, SPAN(SECRET_SEAL));
    struct seal_keys seals = all_seal_keys(n, NULL);
    bool found = false;
    for (const struct secret_keys *r = kept.items; !found && kept.n; r++, kept.n--)
        for (size_t i = 0; !found && i < r->n; i++)
            found =
                open_with(n, &seals, SECRET_OF_ROOT, &r->items[i], root) && key_has_id(root, id);
    cipher_wipe(seals.items, seals.n * sizeof(*seals.items));
    if (!found)
        cipher_wipe(root, CIPHER_KEY);
    return found ? ERR_OK : ERR_CORRUPT;
}

/* ---- preserving a seal key that lost a write conflict between regions ---- */

/* The functions below recover a root key whose seal key lost a conflict between regions. For
 * example, during a partition one region switches to seal key A, and encrypts a new root key with
 * A. Another region switches to seal key B, which later wins the conflict. The new root key is then
 * unreadable. To make it readable again, A is encrypted with B and stored in the key archive. */

static bool has_seal(const struct seal_keys *all, const uint8_t *id)
{
    for (size_t i = 0; i < all->n; i++)
        if (memcmp(all->items[i].id, id, CIPHER_ID) == 0)
            return true;
    return false;
}

/* True if `ring` has a copy of the root key `root`, and that copy is encrypted with one of the keys
 * in `seals`. */
static bool has_root(const struct secret_keys *ring, const struct seal_keys *seals,
                     const struct secret_key *root)
{
    for (const struct secret_key *k = ring->items; k < ring->items + ring->n; k++)
        if (k->number == root->number && k->created_ms == root->created_ms &&
            has_seal(seals, k->by))
            return true;
    return false;
}

static bool is_reachable(const struct archived_keyrings *kept, const struct seal_keys *seals,
                         const struct secret_key *root)
{
    bool found = has_seal(seals, root->by);
    for (size_t i = 0; !found && i < kept->n; i++)
        found = has_root(&kept->items[i], seals, root);
    return found;
}

bool key_archive_is_missing_seal_key(struct node *n, const uint8_t *id)
{
    struct secret_keys roots;
    bool missing = false, helps = !id;
    struct archived_keyrings kept = key_archive_read_keyrings(n, SPAN(SECRET_SEAL));
    if (!kept.n || !seal_is_unsealed(n) || seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK ||
        !roots.n)
        return false;
    struct seal_keys seals = all_seal_keys(n, roots.items[roots.n - 1].by);
    for (const struct secret_keys *r = kept.items; r < kept.items + kept.n; r++)
        for (const struct secret_key *k = r->items; k < r->items + r->n; k++) {
            missing = missing || (!is_reachable(&kept, &seals, k) && !has_root(&roots, &seals, k));
            helps = helps || memcmp(k->by, id, CIPHER_ID) == 0;
        }
    struct archived_keyrings older = key_archive_read_keyrings(n, SPAN(SECRET_SEAL_CONFIG));
    for (size_t i = 0; !helps && i < older.n; i++)
        helps = memcmp(older.items[i].items[0].by, id, CIPHER_ID) == 0;
    helps = helps && !(id && has_seal(&seals, id));
    cipher_wipe(seals.items, seals.n * sizeof(*seals.items));
    return missing && helps;
}

/* ---- writing ---- */

static void put(struct txn *t, struct span key, struct span value)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_span(&b, value);
    txn_put(t, key, &b);
}

void key_archive_add_encryption_keys_to_txn(struct node *n, struct txn *t, struct span ring_key,
                                            const struct secret_keys *keys)
{
    if (!keeps_keys(n) || !keys->n)
        return;
    struct keyring_entry e = keyring_encode_archive_entry(KEYRING_KEPT, ring_key, keys, t->arena);
    put(t, e.name, e.value);
}

static void keep_seal_key(struct node *n, struct txn *t, const uint8_t old[CIPHER_KEY],
                          const uint8_t by[CIPHER_KEY])
{
    struct secret_key k = { .number = 1, .created_ms = loop_wall_ms(n->loop) };
    struct span aad = seal_build_aad(n, SECRET_OF_SEAL, SPAN_NONE, SPAN_NONE, k.number);
    cipher_id(by, k.by);
    k.box = seal_encrypt(n, by, aad, span_of(old, CIPHER_KEY));
    key_archive_add_encryption_keys_to_txn(n, t, SPAN(SECRET_SEAL_CONFIG),
                                           &(struct secret_keys){ .items = &k, .n = 1 });
}

/* Returns this node's seal key with that id, or NULL. */
static const uint8_t *find_seal_key(const struct node *n, const uint8_t *id)
{
    const struct seal *s = seal_of(n);
    for (size_t i = 0; i < s->n_keys; i++)
        if (memcmp(s->ids[i], id, CIPHER_ID) == 0)
            return s->keys[i];
    return NULL;
}

void key_archive_add_old_seal_key(struct node *n, struct txn *t, const uint8_t *old_id,
                                  const uint8_t by[CIPHER_KEY])
{
    const uint8_t *old = find_seal_key(n, old_id);
    if (old && keeps_keys(n) && !key_has_id(by, old_id))
        keep_seal_key(n, t, old, by);
}

enum err key_archive_add_losing_seal(struct node *n, const uint8_t key[CIPHER_KEY])
{
    struct txn t = { .arena = &n->turn };
    struct secret_keys roots;
    uint8_t id[CIPHER_ID];
    cipher_id(key, id);
    if (!key_archive_is_enabled(n) || !key_archive_is_missing_seal_key(n, id) ||
        seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK)
        return ERR_NOT_FOUND;
    if (region_get_key_placement(n->machine.regions, SPAN(KEYRING_KEPT)).may != REGION_WRITABLE)
        return ERR_REGION_JOINING;
    const uint8_t *current = find_seal_key(n, roots.items[roots.n - 1].by);
    CHECK(current);
    txn_require_unchanged(&t, n->machine.kv, SPAN(SECRET_SEAL));
    keep_seal_key(n, &t, key, current);
    return replica_propose_txn(n, &t);
}

int64_t key_archive_count_entries(struct node *n)
{
    return kv_count(n->machine.kv, SPAN(KEYRING_KEPT), keys_prefix_end(KEYS_KEYRING));
}

void key_archive_delete_range_in_txn(struct node *n, struct txn *t, struct span from,
                                     struct span end)
{
    if (keeps_keys(n) && kv_count(n->machine.kv, from, end))
        txn_delete(t, from, end);
}

/* Adds to `t` a marker that lists the fingerprints of a deleted transit key's versions. If archived
 * copies of those versions arrive later from another region, they are ignored. Such copies can
 * exist only after a forced move of the home region, so no marker is written if there has never
 * been one. */
void key_archive_add_deletion_marker(struct node *n, struct txn *t, struct span ring_key)
{
    struct secret_keys ring;
    struct buf b;
    if (!regions_get_key_version_range_index(n->machine.regions, ring_key) ||
        seal_read_ring(n, ring_key, &ring) != ERR_OK || !ring.n)
        return;
    struct archived_keyrings kept = key_archive_read_keyrings(n, ring_key);
    buf_open(&b, t->arena->alloc);
    for (size_t i = 0; i <= kept.n; i++) {
        const struct secret_keys *keys = i < kept.n ? &kept.items[i] : &ring;
        for (size_t k = 0; k < keys->n; k++)
            buf_u64(&b, keyring_key_fingerprint(&keys->items[k]));
    }
    if (key_archive_compute_transit_key_id(&ring) != keyring_key_fingerprint(ring.items))
        buf_u64(&b, key_archive_compute_transit_key_id(&ring));
    uint64_t hash = siphash((struct siphash_key){ 0, 0 }, buf_all(&b), SPAN_NONE);
    struct span id = arena_format_span(t->arena, "%016" PRIx64, hash);
    txn_put(t,
            ARENA_JOIN(t->arena, keyring_archive_prefix(KEYRING_DELETED, ring_key, t->arena), id),
            &b);
}

void key_archive_remove_deletion_markers(struct node *n, struct txn *t, struct span ring_key,
                                         struct span restored)
{
    struct kv_range_result markers = deletion_markers(n, ring_key);
    struct secret_keys key, current;
    if (secret_keys_read(restored, &n->turn, &key) != ERR_OK)
        return;
    if (seal_read_ring(n, ring_key, &current) != ERR_OK)
        current.n = 0;
    /* Remove the deletion markers of two transit keys:
     * - The restored key, so that its archived versions become usable again.
     * - `current`, the key that the restore overwrites. Its markers have been ignored so far,
     *   because the key is in the store. If they were kept, they would take effect once the key is
     *   overwritten. */
    for (size_t i = 0; i < markers.n && t->n_ops < UNDO_OPS_MAX; i++)
        if (marker_is_of(markers.items[i], &key) || marker_is_of(markers.items[i], &current))
            txn_delete(t, arena_copy(t->arena, kv_key(markers.items[i])), SPAN_NONE);
}

/* Moves newly saved encryption keys from the region-local prefix KEYRING_NEW to the key archive,
 * which is replicated to the other regions. */
void key_archive_replicate_new_keys(struct node *n)
{
    struct secrets *s = n->state.secrets;
    if (!key_archive_is_enabled(n) || !replica_is_leader(n) || loop_now_ms(n->loop) < s->publish_ms)
        return;
    s->publish_ms = loop_now_ms(n->loop) + PUBLISH_MS;
    if (region_get_key_placement(n->machine.regions, SPAN(KEYRING_KEPT)).may != REGION_WRITABLE)
        return;
    struct kv_range_result found = entries_below(n, SPAN(KEYRING_NEW), PUBLISH_MAX);
    for (size_t i = 0; i < found.n; i++) {
        struct span key = kv_key(found.items[i]);
        struct span kept =
            ARENA_JOIN(&n->turn, SPAN(KEYRING_KEPT), span_from(key, strlen(KEYRING_NEW)));
        struct txn t = { .arena = &n->turn };
        txn_require_unchanged(&t, n->machine.kv, key);
        txn_require_unchanged(&t, n->machine.kv, kept);
        if (!secrets_store_get(n, kept))
            put(&t, kept, kv_value(found.items[i]));
        txn_delete(&t, key, SPAN_NONE);
        if (replica_propose_txn(n, &t) != ERR_OK)
            return;
    }
}
