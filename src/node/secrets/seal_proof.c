/* Computes the proof that two regions have the same seal key: a truncated HMAC-SHA256(key,
 * federation id). */
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include "node/secrets/secret_int.h"

uint64_t secrets_seal_key_fingerprint(struct node *n, uint64_t federation_id)
{
    const struct seal *s = seal_of(n);
    struct secret_keys roots;
    uint8_t id[sizeof(federation_id)], mac[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    uint64_t proof = 0;
    /* Use the seal key that encrypts the newest root key, or else the newest seal key. */
    size_t key = 0;
    if (!s->n_keys || seal_read_ring(n, SPAN(SECRET_SEAL), &roots) != ERR_OK)
        return 0;
    for (size_t i = 0; roots.n && i < s->n_keys; i++)
        if (memcmp(roots.items[roots.n - 1].by, s->ids[i], CIPHER_ID) == 0)
            key = i;
    for (size_t i = 0; i < sizeof(id); i++)
        id[i] = (uint8_t)(federation_id >> 8 * i);
    CHECK(HMAC(EVP_sha256(), s->keys[key], CIPHER_KEY, id, sizeof(id), mac, &len));
    CHECK(span_u64(&(struct span){ mac, len }, &proof));
    return proof;
}
