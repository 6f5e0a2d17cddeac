/* Key types, digests and authenticated encryption. */
#include "io/crypto/crypto.h"
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/kdf.h>
#include <openssl/rand.h>
#include "base/check.h"

const struct crypto_key_type *crypto_find_key_type(const char *name, int64_t number)
{
    static const struct crypto_key_type types[] = {
        { "aes256-gcm96", 0, CRYPTO_AEAD, "AES-256-GCM", 32 },
        { "ecdsa-p256", 1, CRYPTO_ECDSA, "P-256", 32 },
        { "ed25519", 2, CRYPTO_ED25519, "ed25519", 64 },
        { "rsa-2048", 3, CRYPTO_RSA, "rsa-2048", 256 },
        { "rsa-4096", 4, CRYPTO_RSA, "rsa-4096", 512 },
        { "chacha20-poly1305", 5, CRYPTO_AEAD, "ChaCha20-Poly1305", 32 },
        { "ecdsa-p384", 6, CRYPTO_ECDSA, "P-384", 48 },
        { "ecdsa-p521", 7, CRYPTO_ECDSA, "P-521", 66 },
        { "aes128-gcm96", 8, CRYPTO_AEAD, "AES-128-GCM", 16 },
        { "rsa-3072", 9, CRYPTO_RSA, "rsa-3072", 384 },
        { "hmac", 11, CRYPTO_HMAC, "hmac", 32 },
    };
    for (size_t i = 0; i < sizeof(types) / sizeof(types[0]); i++)
        if (name ? strcmp(types[i].name, name) == 0 : types[i].number == number)
            return &types[i];
    return NULL;
}

const char *crypto_get_openssl_digest_name(const char *name)
{
    static const char *const names[][2] = {
        { "sha1", "SHA1" },         { "sha2-224", "SHA224" },   { "sha2-256", "SHA256" },
        { "sha2-384", "SHA384" },   { "sha2-512", "SHA512" },   { "sha3-224", "SHA3-224" },
        { "sha3-256", "SHA3-256" }, { "sha3-384", "SHA3-384" }, { "sha3-512", "SHA3-512" },
    };
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (strcmp(names[i][0], name) == 0)
            return names[i][1];
    return NULL;
}

void crypto_digest(const char *digest, struct span data, struct buf *out)
{
    size_t len = 0;
    uint8_t *to = buf_room(out, EVP_MAX_MD_SIZE);
    CHECK(EVP_Q_digest(NULL, digest, NULL, data.data, data.len, to, &len) == 1);
    out->len += len;
}

void crypto_hmac(const char *digest, struct span key, struct span data, struct buf *out)
{
    unsigned len = 0;
    CHECK(HMAC(EVP_get_digestbyname(digest), key.data, (int)key.len, data.data, data.len,
               buf_room(out, EVP_MAX_MD_SIZE), &len) != NULL);
    out->len += len;
}

void crypto_derive_key(struct span key, struct span context, uint8_t *out, size_t len)
{
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_id(EVP_PKEY_HKDF, NULL);
    CHECK(ctx && context.len && context.len <= CRYPTO_CONTEXT_MAX);
    CHECK(EVP_PKEY_derive_init(ctx) == 1 && EVP_PKEY_CTX_set_hkdf_md(ctx, EVP_sha256()) == 1 &&
          EVP_PKEY_CTX_set1_hkdf_key(ctx, key.data, (int)key.len) == 1 &&
          EVP_PKEY_CTX_add1_hkdf_info(ctx, context.data, (int)context.len) == 1 &&
          EVP_PKEY_derive(ctx, out, &len) == 1);
    EVP_PKEY_CTX_free(ctx);
}

bool crypto_equal(struct span a, struct span b)
{
    return a.len == b.len && CRYPTO_memcmp(a.data, b.data, a.len) == 0;
}

/* Encrypts and writes the tag, or decrypts and checks it. */
static bool run_aead(const struct crypto_key_type *t, const uint8_t *key, const uint8_t *nonce,
                     struct span associated, struct span in, uint8_t *to, uint8_t *tag, bool seals)
{
    EVP_CIPHER *cipher = EVP_CIPHER_fetch(NULL, t->algorithm, NULL);
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    int n;
    CHECK(cipher && ctx && EVP_CipherInit_ex(ctx, cipher, NULL, key, nonce, seals) == 1);
    bool good = (!associated.len ||
                 EVP_CipherUpdate(ctx, NULL, &n, associated.data, (int)associated.len) == 1) &&
                (!in.len || EVP_CipherUpdate(ctx, to, &n, in.data, (int)in.len) == 1) &&
                (seals || EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, CRYPTO_TAG, tag) == 1) &&
                EVP_CipherFinal_ex(ctx, to + in.len, &n) == 1 &&
                (!seals || EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_GET_TAG, CRYPTO_TAG, tag) == 1);
    EVP_CIPHER_CTX_free(ctx);
    EVP_CIPHER_free(cipher);
    return good;
}

void crypto_aead_encrypt(const struct crypto_key_type *t, const uint8_t *key, const uint8_t *nonce,
                         struct span associated, struct span plain, struct buf *out)
{
    uint8_t *box = buf_room(out, CRYPTO_NONCE + plain.len + CRYPTO_TAG), *to = box + CRYPTO_NONCE;
    if (nonce)
        memcpy(box, nonce, CRYPTO_NONCE);
    else
        CHECK(RAND_bytes(box, CRYPTO_NONCE) == 1);
    CHECK(run_aead(t, key, box, associated, plain, to, to + plain.len, true));
    out->len += CRYPTO_NONCE + plain.len + CRYPTO_TAG;
}

bool crypto_aead_decrypt(const struct crypto_key_type *t, const uint8_t *key,
                         struct span associated, struct span box, struct buf *out)
{
    uint8_t tag[CRYPTO_TAG];
    if (box.len < CRYPTO_NONCE + CRYPTO_TAG)
        return false;
    struct span in = span_of(box.data + CRYPTO_NONCE, box.len - CRYPTO_NONCE - CRYPTO_TAG);
    memcpy(tag, in.data + in.len, CRYPTO_TAG);
    bool good = run_aead(t, key, box.data, associated, in, buf_room(out, in.len + 1), tag, false);
    out->len += good ? in.len : 0;
    return good;
}
