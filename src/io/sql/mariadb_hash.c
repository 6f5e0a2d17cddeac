/* The password hashes of MariaDB's authentication plugins. MariaDB logs statements as it gets them,
 * and its client library computes no hash for the caller. */
#include <openssl/evp.h>
#include <openssl/sha.h>
#include "io/sql/sql_int.h"

enum { ED25519_BYTES = 32, ED25519_BASE64_UNPADDED = 43 };

static const char *native_hash(struct sql_session *s)
{
    uint8_t once[SHA_DIGEST_LENGTH], twice[SHA_DIGEST_LENGTH];
    const char *hash = "*";
    if (!SHA1(s->job.password.data, s->job.password.len, once) || !SHA1(once, sizeof(once), twice))
        return NULL;
    for (size_t i = 0; i < sizeof(twice); i++)
        hash = arena_format(&s->arena, "%s%02X", hash, twice[i]);
    return hash;
}

/* The plugin stores the public key whose seed is the password. OpenSSL takes only a seed of 32
 * bytes, which is the length of the passwords that the server makes. */
static const char *ed25519_hash(struct sql_session *s)
{
    uint8_t key[ED25519_BYTES], text[2 * ED25519_BYTES];
    size_t len = sizeof(key);
    EVP_PKEY *pair = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, s->job.password.data,
                                                  s->job.password.len);
    bool good = pair && EVP_PKEY_get_raw_public_key(pair, key, &len) == 1;
    EVP_PKEY_free(pair);
    if (!good)
        return NULL;
    EVP_EncodeBlock(text, key, sizeof(key));
    return arena_text(&s->arena, span_of(text, ED25519_BASE64_UNPADDED));
}

const char *sql_hash_for_mariadb(struct sql_session *s, struct span plugin)
{
    return span_is(plugin, "mysql_native_password") ? native_hash(s)
           : span_is(plugin, "ed25519")             ? ed25519_hash(s)
                                                    : NULL;
}
