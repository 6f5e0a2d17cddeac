/* crypto: the algorithms of the transit engine, built on OpenSSL. All functions are thread-safe.
 *
 * A symmetric key is raw bytes. An Ed25519 key is the seed followed by the public key. An ECDSA or
 * RSA key is the private key in DER (SEC 1, PKCS #1). Results are appended to `out`. Digests are
 * identified by their OpenSSL names. */
#pragma once
#include "base/buf.h"

enum crypto_family { CRYPTO_AEAD, CRYPTO_HMAC, CRYPTO_ED25519, CRYPTO_ECDSA, CRYPTO_RSA };
enum { CRYPTO_NONCE = 12, CRYPTO_TAG = 16, CRYPTO_SEED = 32, CRYPTO_CONTEXT_MAX = 1024 };

struct crypto_key_type {
    const char *name; /* Vault's name for the type */
    int number;       /* the type's number in Vault's backups */
    enum crypto_family family;
    const char *algorithm; /* OpenSSL's name of the cipher or the curve */
    size_t bytes;          /* size of the key, of an ECDSA coordinate, or of the RSA modulus */
};
/* Looks up a key type by name, or by number if name is NULL. Returns NULL if there is no such
 * type. */
const struct crypto_key_type *crypto_find_key_type(const char *name, int64_t number);
/* Maps Vault's names such as "sha2-256" to OpenSSL's; NULL if unknown. */
const char *crypto_get_openssl_digest_name(const char *name);

void crypto_digest(const char *digest, struct span data, struct buf *out);
void crypto_hmac(const char *digest, struct span key, struct span data, struct buf *out);
/* Derives a key of len bytes by HKDF with SHA-256. The context must have 1 to CRYPTO_CONTEXT_MAX
 * bytes. */
void crypto_derive_key(struct span key, struct span context, uint8_t *out, size_t len);
bool crypto_equal(struct span a, struct span b); /* constant-time comparison */

/* Encrypts with an AEAD cipher, and appends nonce, ciphertext and tag to out. If nonce is NULL, a
 * random nonce is used. */
void crypto_aead_encrypt(const struct crypto_key_type *t, const uint8_t *key, const uint8_t *nonce,
                         struct span associated, struct span plain, struct buf *out);
bool crypto_aead_decrypt(const struct crypto_key_type *t, const uint8_t *key,
                         struct span associated, struct span ciphertext, struct buf *out);

/* ---- key pairs; these return false if the key or the input is invalid ---- */

void crypto_generate_key_pair(const struct crypto_key_type *t, struct buf *out);
/* Writes the public key: 32 raw bytes for Ed25519, otherwise PEM. */
bool crypto_export_public_key(const struct crypto_key_type *t, struct span key, struct buf *out);
bool crypto_export_private_pem(const struct crypto_key_type *t, struct span key, struct buf *out);

enum { CRYPTO_SALT_HASH = -1, CRYPTO_SALT_AUTO = 0 };
struct crypto_options {
    const char *digest; /* The digest's OpenSSL name; may be NULL for RSA with PKCS #1 v1.5. */
    bool prehashed;
    bool pkcs1; /* RSA: PKCS #1 v1.5 instead of PSS */
    bool flat;  /* ECDSA: r and s concatenated as in JWS, instead of DER */
    int salt;   /* PSS: salt length in bytes, or CRYPTO_SALT_... */
};
/* A parsed key pair. Parsing costs several times as much as a signature, so a batch keeps one.
 * It starts zeroed, and belongs to one thread. */
struct crypto_pair {
    const struct crypto_key_type *type;
    struct span key;
    struct evp_pkey_st *parsed; /* NULL if the key is invalid */
};
/* Makes p hold this key, unless it already does, and returns p. `key` must outlive its use. */
struct crypto_pair *crypto_pair_load(struct crypto_pair *p, const struct crypto_key_type *t,
                                     struct span key);
void crypto_pair_close(struct crypto_pair *p);
bool crypto_sign(const struct crypto_pair *p, const struct crypto_options *o, struct span data,
                 struct buf *out);
bool crypto_verify(const struct crypto_pair *p, const struct crypto_options *o, struct span data,
                   struct span signature);
/* Encrypts or decrypts with RSA-OAEP and SHA-256. */
bool crypto_rsa_oaep_encrypt_or_decrypt(const struct crypto_pair *p, bool encrypt, struct span in,
                                        struct buf *out);

/* The next two functions convert between a private key and its components as decimal numbers: x, y,
 * d for ECDSA; n, e, d, p, q, dp, dq, qinv for RSA. */
enum { CRYPTO_NUMBERS_MAX = 8 };
/* Copies the template `pattern` to `out`, replacing each # with the next component of the RSA or
 * elliptic curve key. */
bool crypto_expand_key_template(const struct crypto_key_type *t, struct span key,
                                const char *pattern, struct buf *out);
bool crypto_key_from_components(const struct crypto_key_type *t,
                                const char *const *decimal_components, struct buf *out);
