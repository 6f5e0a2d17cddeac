/* crypto: the algorithms of the transit engine, on OpenSSL. Any thread may call them.
 *
 * A key is raw bytes; of Ed25519 the seed and then the public key; of ECDSA and RSA the private key
 * in DER (SEC 1, PKCS #1). Results are appended to out. Digests go by OpenSSL's names. */
#pragma once
#include "base/buf.h"

enum crypto_family { CRYPTO_AEAD, CRYPTO_HMAC, CRYPTO_ED25519, CRYPTO_ECDSA, CRYPTO_RSA };
enum { CRYPTO_NONCE = 12, CRYPTO_TAG = 16, CRYPTO_SEED = 32, CRYPTO_CONTEXT_MAX = 1024 };

struct crypto_type {
    const char *name; /* as Vault calls it */
    int number;       /* in Vault's backups */
    enum crypto_family family;
    const char *algorithm; /* the cipher or the curve */
    size_t bytes;          /* of the key, a coordinate, or the modulus */
};
/* By name, or by number when name is NULL; NULL: there is none. */
const struct crypto_type *crypto_type(const char *name, int64_t number);
const char *crypto_digest_name(const char *name); /* of "sha2-256" and the like, or NULL */

void crypto_digest(const char *digest, struct span data, struct buf *out);
void crypto_hmac(const char *digest, struct span key, struct span data, struct buf *out);
/* HKDF with SHA-256; the context has 1 to CRYPTO_CONTEXT_MAX bytes. */
void crypto_derive(struct span key, struct span context, uint8_t *out, size_t len);
bool crypto_same(struct span a, struct span b); /* in constant time */

/* A box is nonce, ciphertext and tag. nonce NULL: a random one. */
void crypto_seal(const struct crypto_type *t, const uint8_t *key, const uint8_t *nonce,
                 struct span associated, struct span plain, struct buf *out);
bool crypto_open(const struct crypto_type *t, const uint8_t *key, struct span associated,
                 struct span box, struct buf *out);

/* ---- key pairs; false: the key or the input does not fit ---- */

void crypto_generate(const struct crypto_type *t, struct buf *out);
/* Of Ed25519 its 32 bytes, else PEM. */
bool crypto_public(const struct crypto_type *t, struct span key, struct buf *out);
bool crypto_private_pem(const struct crypto_type *t, struct span key, struct buf *out);

enum { CRYPTO_SALT_HASH = -1, CRYPTO_SALT_AUTO = 0 };
struct crypto_options {
    const char *digest; /* NULL: none, for RSA with PKCS #1 v1.5 */
    bool prehashed;
    bool pkcs1; /* RSA: PKCS #1 v1.5 instead of PSS */
    bool flat;  /* ECDSA: two numbers as in JWS, instead of DER */
    int salt;   /* PSS: bytes, or CRYPTO_SALT_... */
};
bool crypto_sign(const struct crypto_type *t, struct span key, const struct crypto_options *o,
                 struct span data, struct buf *out);
bool crypto_verify(const struct crypto_type *t, struct span key, const struct crypto_options *o,
                   struct span data, struct span signature);
/* RSA-OAEP with SHA-256. */
bool crypto_rsa(const struct crypto_type *t, struct span key, bool encrypt, struct span in,
                struct buf *out);

/* An ECDSA or RSA key as decimal numbers: x, y, d; or n, e, d, p, q, dp, dq, qinv. */
enum { CRYPTO_NUMBERS_MAX = 8 };
bool crypto_number(const struct crypto_type *t, struct span key, size_t which, struct buf *out);
bool crypto_from_numbers(const struct crypto_type *t, const char *const *numbers, struct buf *out);
