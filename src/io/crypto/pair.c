/* Key pairs: Ed25519, ECDSA and RSA. */
#include "io/crypto/crypto.h"
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include "base/check.h"
#include "io/key/key.h"

enum { OUTPUT_MAX = 512 /* bytes for RSA-4096 */, DIGITS_MAX = 1300, COORDINATE_MAX = 66 };

static EVP_PKEY *load_key(const struct crypto_key_type *t, struct span key)
{
    if (key.len < CRYPTO_SEED)
        return NULL;
    if (t->family == CRYPTO_ED25519)
        return EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, key.data, CRYPTO_SEED);
    return d2i_PrivateKey(t->family == CRYPTO_RSA ? EVP_PKEY_RSA : EVP_PKEY_EC, NULL, &key.data,
                          (long)key.len);
}

static bool finish(EVP_PKEY *pkey, EVP_PKEY_CTX *ctx, bool good)
{
    EVP_PKEY_CTX_free(ctx);
    EVP_PKEY_free(pkey);
    ERR_clear_error();
    return good;
}

static bool write_der(EVP_PKEY *pkey, struct buf *out)
{
    uint8_t *der = NULL;
    int len = i2d_PrivateKey(pkey, &der);
    if (len <= 0)
        return false;
    buf_put(out, der, (size_t)len);
    OPENSSL_clear_free(der, (size_t)len);
    return true;
}

static bool write_raw(EVP_PKEY *pkey, int (*get)(const EVP_PKEY *, uint8_t *, size_t *),
                      struct buf *out)
{
    size_t len = CRYPTO_SEED;
    bool good = pkey && get(pkey, buf_room(out, len), &len) == 1;
    out->len += good ? len : 0;
    return good;
}

static bool write_pem(EVP_PKEY *pkey, bool private, struct buf *out)
{
    BIO *bio = BIO_new(BIO_s_secmem());
    char *text;
    bool good =
        pkey && bio &&
        (private ? PEM_write_bio_PrivateKey_traditional(bio, pkey, NULL, NULL, 0, NULL, NULL)
                 : PEM_write_bio_PUBKEY(bio, pkey)) == 1;
    if (good) {
        long len = BIO_get_mem_data(bio, &text);
        buf_put(out, text, (size_t)len);
    }
    BIO_free(bio);
    return finish(pkey, NULL, good);
}

void crypto_generate_key_pair(const struct crypto_key_type *t, struct buf *out)
{
    EVP_PKEY *pkey = t->family == CRYPTO_RSA ? EVP_PKEY_Q_keygen(NULL, NULL, "RSA", t->bytes * 8)
                     : t->family == CRYPTO_ECDSA ? EVP_PKEY_Q_keygen(NULL, NULL, "EC", t->algorithm)
                                                 : EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
    if (t->family == CRYPTO_ED25519)
        CHECK(write_raw(pkey, EVP_PKEY_get_raw_private_key, out) &&
              write_raw(pkey, EVP_PKEY_get_raw_public_key, out));
    else
        CHECK(pkey && write_der(pkey, out));
    EVP_PKEY_free(pkey);
}

bool crypto_export_public_key(const struct crypto_key_type *t, struct span key, struct buf *out)
{
    EVP_PKEY *pkey = load_key(t, key);
    if (t->family != CRYPTO_ED25519)
        return write_pem(pkey, false, out);
    return finish(pkey, NULL, write_raw(pkey, EVP_PKEY_get_raw_public_key, out));
}

bool crypto_export_private_pem(const struct crypto_key_type *t, struct span key, struct buf *out)
{
    return write_pem(load_key(t, key), true, out);
}

struct crypto_pair *crypto_pair_load(struct crypto_pair *p, const struct crypto_key_type *t,
                                     struct span key)
{
    if (p->type != t || !crypto_equal(p->key, key)) {
        crypto_pair_close(p);
        *p = (struct crypto_pair){ t, key, load_key(t, key) };
    }
    return p;
}

void crypto_pair_close(struct crypto_pair *p)
{
    EVP_PKEY_free(p->parsed);
    *p = (struct crypto_pair){ .parsed = NULL };
}

/* ---- signatures ---- */

static bool set_padding(EVP_PKEY_CTX *ctx, const struct crypto_options *o)
{
    int salt = o->salt == CRYPTO_SALT_AUTO   ? RSA_PSS_SALTLEN_AUTO
               : o->salt == CRYPTO_SALT_HASH ? RSA_PSS_SALTLEN_DIGEST
                                             : o->salt;
    if (o->digest && EVP_PKEY_CTX_set_signature_md(ctx, EVP_get_digestbyname(o->digest)) != 1)
        return false;
    return o->pkcs1 || (EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_PKCS1_PSS_PADDING) == 1 &&
                        EVP_PKEY_CTX_set_rsa_pss_saltlen(ctx, salt) == 1);
}

/* If `signs` is true, signs data and writes the signature to sig and *len. Otherwise verifies the
 * signature given there. */
static bool run_ed25519(EVP_PKEY *pkey, struct span data, bool signs, uint8_t *sig, size_t *len)
{
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    CHECK(md != NULL);
    bool good = signs ? EVP_DigestSignInit(md, NULL, NULL, NULL, pkey) == 1 &&
                            EVP_DigestSign(md, sig, len, data.data, data.len) == 1
                      : EVP_DigestVerifyInit(md, NULL, NULL, NULL, pkey) == 1 &&
                            EVP_DigestVerify(md, sig, *len, data.data, data.len) == 1;
    EVP_MD_CTX_free(md);
    return good;
}

static bool sign_or_verify(const struct crypto_pair *p, const struct crypto_options *o,
                           struct span data, bool signs, uint8_t *sig, size_t *len)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    const struct crypto_key_type *t = p->type;
    EVP_PKEY *pkey = p->parsed;
    if (!pkey || t->family == CRYPTO_ED25519)
        return finish(NULL, NULL, pkey && run_ed25519(pkey, data, signs, sig, len));
    if (!o->prehashed) {
        CHECK(EVP_Q_digest(NULL, o->digest, NULL, data.data, data.len, digest, &data.len) == 1);
        data.data = digest;
    }
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new(pkey, NULL);
    bool good = ctx && data.len &&
                (signs ? EVP_PKEY_sign_init(ctx) : EVP_PKEY_verify_init(ctx)) == 1 &&
                (t->family != CRYPTO_RSA || set_padding(ctx, o)) &&
                (signs ? EVP_PKEY_sign(ctx, sig, len, data.data, data.len)
                       : EVP_PKEY_verify(ctx, sig, *len, data.data, data.len)) == 1;
    return finish(NULL, ctx, good);
}

bool crypto_sign(const struct crypto_pair *p, const struct crypto_options *o, struct span data,
                 struct buf *out)
{
    const struct crypto_key_type *t = p->type;
    uint8_t sig[OUTPUT_MAX], flat[2 * COORDINATE_MAX];
    size_t len = sizeof(sig);
    bool flattens = o->flat && t->family == CRYPTO_ECDSA;
    if (!sign_or_verify(p, o, data, true, sig, &len) ||
        (flattens && !key_ec_flat(t->bytes, sig, len, flat)))
        return false;
    buf_span(out, flattens ? span_of(flat, 2 * t->bytes) : span_of(sig, len));
    return true;
}

bool crypto_verify(const struct crypto_pair *p, const struct crypto_options *o, struct span data,
                   struct span signature)
{
    const struct crypto_key_type *t = p->type;
    uint8_t copy[OUTPUT_MAX], *der = NULL;
    bool flat = o->flat && t->family == CRYPTO_ECDSA;
    size_t len = signature.len;
    if (!len || len > sizeof(copy) || (flat && len != 2 * t->bytes))
        return false;
    memcpy(copy, signature.data, len);
    if (flat)
        len = (size_t)key_ec_der(t->bytes, signature, &der);
    bool good = (!flat || der) && sign_or_verify(p, o, data, false, flat ? der : copy, &len);
    OPENSSL_free(der);
    return good;
}

bool crypto_rsa_oaep_encrypt_or_decrypt(const struct crypto_pair *p, bool encrypt, struct span in,
                                        struct buf *out)
{
    EVP_PKEY_CTX *ctx = p->parsed ? EVP_PKEY_CTX_new(p->parsed, NULL) : NULL;
    size_t len = OUTPUT_MAX;
    uint8_t *to = buf_room(out, len);
    in = in.len ? in : SPAN("");
    bool good =
        ctx && (encrypt ? EVP_PKEY_encrypt_init : EVP_PKEY_decrypt_init)(ctx) == 1 &&
        EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_PKCS1_OAEP_PADDING) == 1 &&
        EVP_PKEY_CTX_set_rsa_oaep_md(ctx, EVP_sha256()) == 1 &&
        (encrypt ? EVP_PKEY_encrypt : EVP_PKEY_decrypt)(ctx, to, &len, in.data, in.len) == 1;
    out->len += good ? len : 0;
    return finish(NULL, ctx, good);
}

/* ---- key components as decimal numbers ---- */

static const char *const ec_numbers[] = { "qx", "qy", "priv" };
static const char *const rsa_numbers[CRYPTO_NUMBERS_MAX] = { "n",
                                                             "e",
                                                             "d",
                                                             "rsa-factor1",
                                                             "rsa-factor2",
                                                             "rsa-exponent1",
                                                             "rsa-exponent2",
                                                             "rsa-coefficient1" };

static bool write_component(EVP_PKEY *pkey, const char *name, struct buf *out)
{
    BIGNUM *number = NULL;
    bool good = EVP_PKEY_get_bn_param(pkey, name, &number) == 1;
    if (good) {
        char *text = BN_bn2dec(number);
        CHECK(text != NULL);
        buf_text(out, text);
        OPENSSL_clear_free(text, strlen(text));
    }
    BN_clear_free(number);
    return good;
}

bool crypto_expand_key_template(const struct crypto_key_type *t, struct span key,
                                const char *pattern, struct buf *out)
{
    const char *const *names = t->family == CRYPTO_RSA ? rsa_numbers : ec_numbers;
    EVP_PKEY *pkey = load_key(t, key);
    bool good = pkey != NULL;
    for (; good && *pattern; pattern++)
        if (*pattern == '#')
            good = write_component(pkey, *names++, out);
        else
            buf_u8(out, (uint8_t)*pattern);
    return finish(pkey, NULL, good);
}

static OSSL_PARAM *params_of(const struct crypto_key_type *t, BIGNUM *const *n)
{
    uint8_t point[1 + 2 * COORDINATE_MAX] = { 4 };
    OSSL_PARAM_BLD *bld = OSSL_PARAM_BLD_new();
    bool good = bld != NULL;
    for (size_t i = 0; good && t->family == CRYPTO_RSA && i < CRYPTO_NUMBERS_MAX; i++)
        good = BN_num_bytes(n[0]) == (int)t->bytes &&
               OSSL_PARAM_BLD_push_BN(bld, rsa_numbers[i], n[i]) == 1;
    if (good && t->family == CRYPTO_ECDSA)
        good = BN_bn2binpad(n[0], point + 1, (int)t->bytes) > 0 &&
               BN_bn2binpad(n[1], point + 1 + t->bytes, (int)t->bytes) > 0 &&
               OSSL_PARAM_BLD_push_utf8_string(bld, "group", t->algorithm, 0) == 1 &&
               OSSL_PARAM_BLD_push_octet_string(bld, "pub", point, 1 + 2 * t->bytes) == 1 &&
               OSSL_PARAM_BLD_push_BN(bld, "priv", n[2]) == 1;
    OSSL_PARAM *params = good ? OSSL_PARAM_BLD_to_param(bld) : NULL;
    OSSL_PARAM_BLD_free(bld);
    return params;
}

bool crypto_key_from_components(const struct crypto_key_type *t,
                                const char *const *decimal_components, struct buf *out)
{
    bool rsa = t->family == CRYPTO_RSA, good = true;
    BIGNUM *n[CRYPTO_NUMBERS_MAX] = { 0 };
    EVP_PKEY *pkey = NULL;
    for (size_t i = 0; good && i < (rsa ? CRYPTO_NUMBERS_MAX : 3); i++) {
        size_t digits = strspn(decimal_components[i], "0123456789");
        n[i] = BN_secure_new();
        good = digits <= DIGITS_MAX && !decimal_components[i][digits] &&
               BN_dec2bn(&n[i], decimal_components[i]) > 0;
    }
    OSSL_PARAM *params = good ? params_of(t, n) : NULL;
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_from_name(NULL, rsa ? "RSA" : "EC", NULL);
    good = params && ctx && EVP_PKEY_fromdata_init(ctx) == 1 &&
           EVP_PKEY_fromdata(ctx, &pkey, EVP_PKEY_KEYPAIR, params) == 1 && write_der(pkey, out);
    OSSL_PARAM_free(params);
    for (size_t i = 0; i < CRYPTO_NUMBERS_MAX; i++)
        BN_clear_free(n[i]);
    return finish(pkey, ctx, good);
}
