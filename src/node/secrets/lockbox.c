/* Encrypts the mesh's private keys with a dedicated key ring, which no API can address. */
#include "node/secrets/secret_int.h"

static struct ring mesh_ring(void)
{
    return (struct ring){ .at = SPAN(SECRET_MESH "authority"),
                          .purpose = SECRET_OF_MESH,
                          .name = SPAN("authority") };
}

bool lockbox_ensure_key(struct call *call, enum err *e)
{
    struct ring ring = mesh_ring();
    if (seal_ensure_root_key(call, e))
        return true;
    if (*e != ERR_OK || secrets_store_get(call->node, ring.at))
        return false;
    *e = ring_add_key(call, &ring, true);
    return *e == ERR_OK;
}

static enum err encrypt_or_decrypt(struct node *n, bool seals, struct span bound, struct span in,
                                   struct buf *out)
{
    struct ring ring = mesh_ring();
    uint8_t key[CIPHER_KEY];
    int64_t number = 1;
    enum err e = ring_get_key(n, &ring, &number, key);
    if (e == ERR_OK && seals)
        cipher_seal(key, bound, in, out);
    else if (e == ERR_NOT_FOUND || (e == ERR_OK && !cipher_open(key, bound, in, out)))
        e = ERR_CORRUPT;
    cipher_wipe(key, sizeof(key));
    return e;
}

enum err lockbox_encrypt(struct node *n, struct span bound, struct span plain, struct buf *out)
{
    return encrypt_or_decrypt(n, true, bound, plain, out);
}

enum err lockbox_decrypt(struct node *n, struct span bound, struct span box, struct buf *out)
{
    return encrypt_or_decrypt(n, false, bound, box, out);
}
