/* Makes, encodes and judges keys. New EC keys use OpenSSL's EC_KEY, because in version 3.0 its
 * successor takes many times longer to encode a key than to make it. */
#define OPENSSL_SUPPRESS_DEPRECATED
#include "base/check.h"
#include "base/format.h"
#include "io/x509/x509_int.h"

enum { RSA_BITS_MIN = 2048, RSA_MADE_BITS_MAX = 4096, RSA_BITS_MAX = 8192 };

/* Setting up a curve costs as much as a signature, so keys copy one that is set up once. */
static struct curve {
    int bits, nid;
    EC_GROUP *group;
    EVP_PKEY *parameters;
} curves[] = {
    { .bits = 256, .nid = NID_X9_62_prime256v1 },
    { .bits = 384, .nid = NID_secp384r1 },
    { .bits = 521, .nid = NID_secp521r1 },
};

// clang-format off
ASN1_SEQUENCE(x509_spki) = {
    ASN1_SIMPLE(x509_spki, algorithm, X509_ALGOR),
    ASN1_SIMPLE(x509_spki, bits, ASN1_BIT_STRING),
} ASN1_SEQUENCE_END(x509_spki)

static void set_up_curves(void)
// clang-format on
{
    for (struct curve *c = curves; c < curves + sizeof(curves) / sizeof(*curves); c++) {
        EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, "EC", NULL);
        CHECK(context && EVP_PKEY_paramgen_init(context) == 1 &&
              EVP_PKEY_CTX_set_group_name(context, OBJ_nid2sn(c->nid)) == 1 &&
              EVP_PKEY_paramgen(context, &c->parameters) == 1);
        CHECK((c->group = EC_GROUP_new_by_curve_name(c->nid)) != NULL);
        EVP_PKEY_CTX_free(context);
    }
}

/* Returns the curve that has this size or this identifier, or NULL. */
static const struct curve *find_curve(int bits, int nid)
{
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;
    CHECK(CRYPTO_THREAD_run_once(&once, set_up_curves));
    for (size_t i = 0; i < sizeof(curves) / sizeof(*curves); i++)
        if (curves[i].bits == bits || curves[i].nid == nid)
            return &curves[i];
    return NULL;
}

static EVP_PKEY *make_ec_key(const struct curve *curve)
{
    if (!curve)
        return NULL;
    EC_KEY *ec = EC_KEY_new();
    EVP_PKEY *key = EVP_PKEY_new();
    CHECK(ec && key && EC_KEY_set_group(ec, curve->group) && EC_KEY_generate_key(ec) &&
          EVP_PKEY_assign_EC_KEY(key, ec));
    return key;
}

/* OpenSSL refuses a point that is not on the curve. */
static EVP_PKEY *open_ec_key(const struct curve *curve, struct span point)
{
    EVP_PKEY *key = curve ? EVP_PKEY_dup(curve->parameters) : NULL;
    if (key && EVP_PKEY_set1_encoded_public_key(key, point.data, point.len) == 1)
        return key;
    EVP_PKEY_free(key);
    return NULL;
}

EVP_PKEY *x509_open_public_key(const x509_spki *spki)
{
    struct span bits = x509_bytes(spki->bits);
    const ASN1_TYPE *parameter = spki->algorithm->parameter;
    int type = OBJ_obj2nid(spki->algorithm->algorithm);
    int form = parameter ? parameter->type : V_ASN1_UNDEF;
    if (!bits.len)
        return NULL;
    if (type == NID_ED25519 && form == V_ASN1_UNDEF)
        return EVP_PKEY_new_raw_public_key(type, NULL, bits.data, bits.len);
    if (type == NID_rsaEncryption && form == V_ASN1_NULL)
        return d2i_PublicKey(type, NULL, &bits.data, (long)bits.len);
    /* Clients need only support named curves and uncompressed points (RFC 5480 2.1.1 and 2.2). */
    if (type == NID_X9_62_id_ecPublicKey && form == V_ASN1_OBJECT &&
        bits.data[0] == POINT_CONVERSION_UNCOMPRESSED)
        return open_ec_key(find_curve(0, OBJ_obj2nid(parameter->value.object)), bits);
    return NULL;
}

bool x509_set_public_key(X509 *cert, struct span der)
{
    x509_spki *spki = x509_decode(der, ASN1_ITEM_rptr(x509_spki));
    X509_PUBKEY *key = X509_get_X509_PUBKEY(cert);
    X509_ALGOR *algorithm;
    int len = spki ? spki->bits->length : 0;
    bool good = len &&
                X509_PUBKEY_set0_param(key, NULL, V_ASN1_UNDEF, NULL,
                                       OPENSSL_memdup(spki->bits->data, (size_t)len), len) &&
                X509_PUBKEY_get0_param(NULL, NULL, NULL, &algorithm, key) &&
                X509_ALGOR_copy(algorithm, spki->algorithm);
    ASN1_item_free((ASN1_VALUE *)spki, ASN1_ITEM_rptr(x509_spki));
    return good;
}

struct span x509_public_key(const EVP_PKEY *key, struct arena *arena)
{
    uint8_t *bytes = NULL;
    int len = i2d_PUBKEY(key, &bytes);
    struct span der = arena_copy(arena, span_of(bytes, len > 0 ? (size_t)len : 0));
    OPENSSL_free(bytes);
    return der;
}

struct span x509_private_key(const EVP_PKEY *key, bool traditional, struct arena *arena)
{
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(out != NULL);
    if (traditional && EVP_PKEY_get_base_id(key) != EVP_PKEY_ED25519)
        return x509_take_output(
            out, PEM_write_bio_PrivateKey_traditional(out, key, NULL, NULL, 0, NULL, NULL), arena);
    PKCS8_PRIV_KEY_INFO *info = EVP_PKEY2PKCS8(key);
    bool good = info && PEM_write_bio_PKCS8_PRIV_KEY_INFO(out, info);
    PKCS8_PRIV_KEY_INFO_free(info);
    return x509_take_output(out, good, arena);
}

struct cert_key x509_key_kind(const EVP_PKEY *key)
{
    char name[32];
    int type = key ? EVP_PKEY_get_base_id(key) : EVP_PKEY_NONE;
    if (type == EVP_PKEY_ED25519)
        return (struct cert_key){ CERT_KEY_ED25519, 0 };
    if (type == EVP_PKEY_RSA)
        return (struct cert_key){ CERT_KEY_RSA, EVP_PKEY_get_bits(key) };
    if (type == EVP_PKEY_EC && EVP_PKEY_get_group_name(key, name, sizeof(name), NULL) &&
        find_curve(0, OBJ_sn2nid(name)))
        return (struct cert_key){ CERT_KEY_EC, EVP_PKEY_get_bits(key) };
    return (struct cert_key){ CERT_KEY_ANY, 0 };
}

/* With an exponent of 1, anybody can sign. Many clients refuse one that needs more than 31 bits. */
static bool has_usual_exponent(const EVP_PKEY *key)
{
    const BIGNUM *e = RSA_get0_e(EVP_PKEY_get0_RSA(key));
    return BN_is_odd(e) && BN_num_bits(e) > 16 && BN_num_bits(e) < 32;
}

const char *x509_check_strength(const EVP_PKEY *key, const char *whose, struct arena *arena)
{
    static const char advice[] = "use P-256, P-384, P-521, Ed25519, or RSA with 2048 to 8192 bits";
    struct cert_key kind = x509_key_kind(key);
    if (kind.type == CERT_KEY_ANY)
        return arena_format(arena, "%s key is of an unsupported type; %s", whose, advice);
    if (kind.type == CERT_KEY_RSA && (kind.bits < RSA_BITS_MIN || kind.bits > RSA_BITS_MAX))
        return arena_format(arena, "%s RSA key has %d bits; %s", whose, kind.bits, advice);
    if (kind.type == CERT_KEY_RSA && !has_usual_exponent(key))
        return arena_format(arena, "%s RSA key has an unsafe exponent; use 65537", whose);
    return NULL;
}

const EVP_MD *x509_digest_for(const EVP_PKEY *key)
{
    int type = EVP_PKEY_get_base_id(key), bits = EVP_PKEY_get_bits(key);
    if (type == EVP_PKEY_EC && bits > 256)
        return bits > 384 ? EVP_sha512() : EVP_sha384();
    return type == EVP_PKEY_ED25519 ? NULL : EVP_sha256();
}

const char *x509_make_key(struct cert_key kind, bool traditional, struct arena *arena,
                          struct x509_key_pair *out)
{
    EVP_PKEY *key = NULL;
    int rsa_bits = kind.bits ? kind.bits : RSA_BITS_MIN;
    if (kind.type == CERT_KEY_ED25519)
        key = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
    else if (kind.type != CERT_KEY_RSA)
        key = make_ec_key(find_curve(kind.type && kind.bits ? kind.bits : 256, 0));
    else if (rsa_bits >= RSA_BITS_MIN && rsa_bits <= RSA_MADE_BITS_MAX)
        key = EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)rsa_bits);
    if (!key)
        return arena_format(arena,
                            "cannot make a key of %d bits; use 256, 384 or 521 for EC, and 2048 to "
                            "4096 for RSA",
                            kind.bits);
    out->public_key = x509_public_key(key, arena);
    out->private_key = x509_private_key(key, traditional, arena);
    EVP_PKEY_free(key);
    CHECK(out->public_key.len && out->private_key.len);
    return NULL;
}
