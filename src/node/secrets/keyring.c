/* Reads and writes the encryption keys that regions keep for good (core/secret/keyring.h). */
#include "core/region/table.h"
#include "node/secrets/secret_int.h"

enum { PUBLISH_MS = 100, PUBLISH_MAX = 8 };

bool keyring_has_regions(const struct node *n)
{
    return regions_current_table(n->machine.regions) != NULL;
}

bool keyring_is_enabled(const struct node *n)
{
    return keyring_has_regions(n) && regions_upgraded(n->machine.regions);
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

struct kept_rings keyring_read(struct node *n, struct span at)
{
    struct kept_rings out = { 0 };
    if (!n->machine.regions)
        return out;
    const struct kv_range_result found[] = {
        entries_below(n, keyring_prefix(KEYRING_KEPT, at, &n->turn), 0),
        entries_below(n, keyring_prefix(KEYRING_NEW, at, &n->turn), 0)
    };
    out.items = ARENA_ARRAY(&n->turn, struct secret_keys, found[0].n + found[1].n + 1);
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < found[k].n; i++)
            out.n += secret_keys_read(kv_value(found[k].items[i]), &n->turn, &out.items[out.n]) ==
                     ERR_OK;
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

/* Returns this node's seal keys and all that they have replaced. The caller wipes them. */
static struct seal_keys all_seal_keys(struct node *n)
{
    const struct seal *s = seal_of(n);
    struct kept_rings older = keyring_read(n, SPAN(SECRET_SEAL_CONFIG));
    struct seal_keys all = { 0 };
    all.items = arena_zero(&n->turn, (SEAL_KEYS + older.n) * sizeof(*all.items));
    for (; all.n < s->n_keys; all.n++) {
        memcpy(all.items[all.n].key, s->keys[all.n], CIPHER_KEY);
        memcpy(all.items[all.n].id, s->ids[all.n], CIPHER_ID);
    }
    for (size_t i = 0; i < older.n;) {
        uint8_t *key = all.items[all.n].key;
        if (!open_with(n, &all, SECRET_OF_SEAL, older.items[i].items, key)) {
            i++;
            continue;
        }
        cipher_id(key, all.items[all.n++].id);
        older.items[i] = older.items[--older.n];
        i = 0; /* this key may open an entry that was skipped */
    }
    return all;
}

enum err keyring_find_root_key(struct node *n, const uint8_t *id, uint8_t root[CIPHER_KEY])
{
    struct kept_rings kept = keyring_read(n, SPAN(SECRET_SEAL));
    struct seal_keys seals = all_seal_keys(n);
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

/* ---- writing ---- */

static void put(struct txn *t, struct span key, struct span value)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_span(&b, value);
    txn_put(t, key, &b);
}

void keyring_keep(struct node *n, struct txn *t, struct span at, const struct secret_keys *keys)
{
    if (!keyring_is_enabled(n) || !keys->n)
        return;
    struct keyring_entry e = keyring_entry(KEYRING_KEPT, at, keys, t->arena);
    put(t, e.name, e.value);
}

void keyring_keep_seal_key(struct node *n, struct txn *t, const uint8_t *old_id,
                           const uint8_t by[CIPHER_KEY])
{
    const struct seal *s = seal_of(n);
    struct secret_key k = { .number = 1, .created_ms = loop_wall_ms(n->loop) };
    struct span aad = seal_build_aad(n, SECRET_OF_SEAL, SPAN_NONE, SPAN_NONE, k.number);
    cipher_id(by, k.by);
    for (size_t i = 0; i < s->n_keys && keyring_is_enabled(n); i++) {
        if (memcmp(s->ids[i], old_id, CIPHER_ID) != 0)
            continue;
        k.box = seal_encrypt(n, by, aad, span_of(s->keys[i], CIPHER_KEY));
        keyring_keep(n, t, SPAN(SECRET_SEAL_CONFIG), &(struct secret_keys){ .items = &k, .n = 1 });
        return;
    }
}

void keyring_destroy(struct node *n, struct txn *t, struct span from, struct span end)
{
    if (keyring_is_enabled(n) && kv_count(n->machine.kv, from, end))
        txn_delete(t, from, end);
}

/* Replicates the keys that the state machine has kept in this region. */
void keyring_publish(struct node *n)
{
    struct secrets *s = n->state.secrets;
    if (!keyring_is_enabled(n) || !replica_is_leader(n) || loop_now_ms(n->loop) < s->publish_ms)
        return;
    s->publish_ms = loop_now_ms(n->loop) + PUBLISH_MS;
    if (region_place(n->machine.regions, SPAN(KEYRING_KEPT)).may != REGION_WRITABLE)
        return;
    struct kv_range_result found = entries_below(n, SPAN(KEYRING_NEW), PUBLISH_MAX);
    for (size_t i = 0; i < found.n; i++) {
        struct span key = kv_key(found.items[i]);
        struct span kept =
            ARENA_JOIN(&n->turn, SPAN(KEYRING_KEPT), span_from(key, strlen(KEYRING_NEW)));
        struct txn t = { .arena = &n->turn };
        txn_if_unchanged(&t, n->machine.kv, key);
        txn_if_unchanged(&t, n->machine.kv, kept);
        if (!secrets_store_get(n, kept))
            put(&t, kept, kv_value(found.items[i]));
        txn_delete(&t, key, SPAN_NONE);
        if (replica_propose_txn(n, &t) != ERR_OK)
            return;
    }
}
