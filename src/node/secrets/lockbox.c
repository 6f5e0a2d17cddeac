/* Encrypts the mesh's private keys with a dedicated key ring, which clients cannot use through any
 * API. */
#include "node/secrets/secret_int.h"

static struct key_ring mesh_ring(void)
{
    return (struct key_ring){ .at = SPAN(SECRET_MESH "authority"),
                              .purpose = SECRET_OF_MESH,
                              .name = SPAN("authority") };
}

bool secrets_ensure_ca_wrapping_key(struct call *call, enum err *e)
{
    struct key_ring ring = mesh_ring();
    if (seal_ensure_root_key(call, e))
        return true;
    if (*e != ERR_OK || secrets_store_get(call->node, ring.at))
        return false;
    *e = ring_add_key(call, &ring, true, SPAN_NONE);
    return *e == ERR_OK;
}

enum err secrets_encrypt_ca_key(struct node *n, struct span bound, struct span plain,
                                struct buf *out)
{
    struct key_ring ring = mesh_ring();
    uint8_t key[CIPHER_KEY];
    int64_t number = 0;
    enum err e = ring_get_key(n, &ring, &number, key);
    if (e == ERR_OK)
        cipher_seal(key, bound, plain, out);
    cipher_wipe(key, sizeof(key));
    return e == ERR_NOT_FOUND ? ERR_CORRUPT : e;
}

static bool try_keys(struct node *n, const struct secret_keys *keys, struct span bound,
                     struct span box, struct buf *out)
{
    struct key_ring ring = mesh_ring();
    uint8_t root[CIPHER_KEY], key[CIPHER_KEY];
    bool opened = false, has_root = false;
    for (size_t i = keys->n; !opened && i-- > 0;) {
        const struct secret_key *k = &keys->items[i];
        struct span aad = seal_build_aad(n, ring.purpose, ring.name, SPAN_NONE, k->number);
        if (!has_root || !key_has_id(root, k->by))
            has_root = seal_get_root_key(n, k->by, root) == ERR_OK;
        opened = has_root && seal_unwrap_key(n, root, aad, k->box, key) == ERR_OK &&
                 cipher_open(key, bound, box, out);
    }
    cipher_wipe(root, sizeof(root));
    cipher_wipe(key, sizeof(key));
    return opened;
}

/* Decrypts the CA's private key. The ciphertext does not record which encryption key was used, so
 * this tries each key of the key ring and of the key archive (core/secret/keyring.h). */
enum err secrets_decrypt_ca_key(struct node *n, struct span bound, struct span box, struct buf *out)
{
    struct key_ring ring = mesh_ring();
    struct secret_keys keys;
    enum err e = ring_decrypt(n, &ring, 1, bound, box, out);
    if (e == ERR_OK ||
        (seal_read_ring(n, ring.at, &keys) == ERR_OK && try_keys(n, &keys, bound, box, out)))
        return ERR_OK;
    struct archived_keyrings kept = key_archive_read_keyrings(n, ring.at);
    for (size_t i = 0; i < kept.n; i++)
        if (try_keys(n, &kept.items[i], bound, box, out))
            return ERR_OK;
    return e;
}

enum seal_source seal_export_key_for_join(struct node *n, uint8_t key[CIPHER_KEY])
{
    const struct seal *s = seal_of(n);
    struct secret_seal config;
    struct secret_keys roots;
    CHECK(s->n_keys);
    if (seal_read_config(n, &config) != ERR_NOT_FOUND)
        return config.type == SECRET_SEAL_SHAMIR ? SEAL_SOURCE_SHARES : SEAL_SOURCE_EXTERNAL;
    if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK || !roots.n ||
        memcmp(roots.items[roots.n - 1].by, s->ids[0], CIPHER_ID) != 0)
        return SEAL_SOURCE_REPLACED_FILE;
    memcpy(key, s->keys[0], CIPHER_KEY);
    return SEAL_SOURCE_FILE;
}
