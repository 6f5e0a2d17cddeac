#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "io/x509/x509_int.h"

enum { NOW = 1800000000, HOUR = 3600 };
#define LIST(...)                                                                                  \
    ((struct cert_list){ (const struct span[]){ __VA_ARGS__ },                                     \
                         sizeof((const struct span[]){ __VA_ARGS__ }) / sizeof(struct span) })

static struct alloc heap;
static struct arena arena;
static struct x509_signer *signers[8];
static size_t n_signers;

static void release(void)
{
    while (n_signers)
        x509_signer_close(signers[--n_signers]);
    arena_close(&arena);
}

#define CASE(name)                                                                                 \
    static void name##_body(void);                                                                 \
    TEST(name)                                                                                     \
    {                                                                                              \
        alloc_heap(&heap);                                                                         \
        arena_open(&arena, &heap);                                                                 \
        name##_body();                                                                             \
        release();                                                                                 \
    }                                                                                              \
    static void name##_body(void)

static bool says(const char *why, const char *part)
{
    return why && strstr(why, part);
}

static struct x509_key_pair new_key(enum cert_key_type type, int bits)
{
    struct x509_key_pair key;
    CHECK(!x509_make_key((struct cert_key){ type, bits }, false, &arena, &key));
    return key;
}

static struct cert_profile ca_profile(const char *name, int path_length)
{
    return (struct cert_profile){ .names.common_name = span_text(name),
                                  .from_s = NOW - HOUR,
                                  .until_s = NOW + 100 * HOUR,
                                  .is_ca = true,
                                  .path_length = path_length };
}

struct ca {
    struct span certificate, chain, key;
    struct x509_signer *signer;
};

static struct ca new_ca(const struct ca *parent, struct cert_profile p, struct x509_key_pair key)
{
    struct x509_issued made;
    CHECK(!(parent ? x509_sign_cert(parent->signer, &p, key.public_key, &arena, &made)
                   : x509_sign_root(key.private_key, &p, SPAN_NONE, &arena, &made)));
    struct span chain = ARENA_JOIN(&arena, made.certificate, parent ? parent->chain : SPAN_NONE);
    signers[n_signers] = x509_signer_open(chain, key.private_key);
    CHECK(signers[n_signers] != NULL);
    return (struct ca){ made.certificate, chain, key.private_key, signers[n_signers++] };
}

static struct ca new_root(const char *name, int path_length)
{
    return new_ca(NULL, ca_profile(name, path_length), new_key(CERT_KEY_EC, 0));
}

static const char *issue(const struct ca *ca, const char *host, struct x509_issued *out)
{
    struct cert_profile p = { .names.of[CERT_DNS] = LIST(span_text(host)),
                              .from_s = NOW - 30,
                              .until_s = NOW + HOUR,
                              .key_usage = 1,
                              .ext_key_usage = 2 };
    return x509_sign_cert(ca->signer, &p, new_key(CERT_KEY_EC, 0).public_key, &arena, out);
}

/* Returns what a strict TLS client makes of a server's certificate. */
static int verify(struct span leaf, struct span chain, struct span root, struct span crl)
{
    STACK_OF(X509) *shown = x509_load_certs(chain), *trusted = x509_load_certs(root);
    STACK_OF(X509_CRL) *lists = sk_X509_CRL_new_null();
    X509 *cert = x509_load_cert(leaf);
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    CHECK(X509_STORE_CTX_init(context, NULL, cert, shown));
    if (crl.len)
        sk_X509_CRL_push(lists,
                         x509_decode(x509_pem_to_der(crl, &arena), ASN1_ITEM_rptr(X509_CRL)));
    X509_STORE_CTX_set0_trusted_stack(context, trusted);
    X509_STORE_CTX_set0_crls(context, lists);
    X509_STORE_CTX_set_time(context, 0, NOW);
    X509_STORE_CTX_set_flags(context,
                             X509_V_FLAG_X509_STRICT | (crl.len ? X509_V_FLAG_CRL_CHECK : 0));
    X509_STORE_CTX_set_purpose(context, X509_PURPOSE_SSL_SERVER);
    int error = X509_verify_cert(context) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(context);
    X509_STORE_CTX_free(context);
    X509_free(cert);
    sk_X509_CRL_pop_free(lists, X509_CRL_free);
    sk_X509_pop_free(shown, X509_free);
    sk_X509_pop_free(trusted, X509_free);
    return error;
}

CASE(x509_every_kind_of_key_signs_and_is_signed)
{
    static const struct cert_key kinds[] = {
        { CERT_KEY_EC, 256 },   { CERT_KEY_EC, 384 },    { CERT_KEY_EC, 521 },
        { CERT_KEY_RSA, 2048 }, { CERT_KEY_ED25519, 0 },
    };
    struct cert_profile p = {
        .names = { SPAN("a.example.com"),
                   { LIST(SPAN("a.example.com")), LIST(SPAN("a@example.com")),
                     LIST(SPAN("10.0.0.1"), SPAN("fd00::1")), LIST(SPAN("spiffe://x/a,b")) } },
        .subject = { [CERT_COUNTRY] = LIST(SPAN("DE")), [CERT_OU] = LIST(SPAN("Zoë")) },
        .urls = { LIST(SPAN("http://x/ca")), LIST(SPAN("http://x/crl")), LIST(SPAN("http://o")) },
        .from_s = NOW - 1,
        .until_s = NOW + HOUR,
        .key_usage = 1,
        .ext_key_usage = 2,
    };
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++) {
        struct x509_key_pair key = new_key(kinds[i].type, kinds[i].bits);
        struct ca root = new_ca(NULL, ca_profile("root", -1), key);
        struct x509_csr csr;
        struct x509_issued leaf;
        struct x509_facts f;
        struct x509_ca ca;
        EXPECT(!x509_import_ca(root.chain, root.key, NOW, &arena, &ca));
        EXPECT(!x509_read_csr(x509_make_csr(key.private_key, &p, &arena), &arena, &csr));
        EXPECT(csr.key.type == kinds[i].type && csr.key.bits == kinds[i].bits);
        EXPECT(span_equal(csr.public_key, key.public_key));
        EXPECT(span_is(csr.subject[CERT_OU].items[0], "Zoë"));
        p.names = csr.names;
        EXPECT(!x509_sign_cert(root.signer, &p, csr.public_key, &arena, &leaf));
        EXPECT(verify(leaf.certificate, SPAN_NONE, root.chain, SPAN_NONE) == X509_V_OK);
        EXPECT(x509_read_facts(leaf.der, &arena, &f) && !f.is_ca && !f.is_self_signed);
        EXPECT(span_equal(f.public_key, key.public_key) && span_equal(f.serial, leaf.serial));
        EXPECT(span_is(f.subject, "CN=a.example.com,OU=Zoë,C=DE") && span_is(f.issuer, "CN=root"));
        EXPECT(span_is(f.names.of[CERT_IP].items[1], "fd00::1") && f.until_s == NOW + HOUR);
        EXPECT(span_is(f.names.of[CERT_URI].items[0], "spiffe://x/a,b"));
        EXPECT(span_contains(leaf.der, SPAN("http://x/crl")));
        EXPECT(span_contains(leaf.der, SPAN(CERT_PKI_COMMENT)));
    }
}

CASE(x509_private_keys_have_two_forms)
{
    struct x509_key_pair key;
    struct cert_profile empty = { 0 };
    EXPECT(span_starts(new_key(CERT_KEY_ANY, 0).private_key, SPAN("-----BEGIN PRIVATE KEY")));
    EXPECT(!x509_make_key((struct cert_key){ CERT_KEY_EC, 0 }, true, &arena, &key));
    EXPECT(span_starts(key.private_key, SPAN("-----BEGIN EC PRIVATE KEY")));
    EXPECT(x509_make_csr(key.private_key, &empty, &arena).len);
    EXPECT(!x509_make_key((struct cert_key){ CERT_KEY_RSA, 0 }, true, &arena, &key));
    EXPECT(span_starts(key.private_key, SPAN("-----BEGIN RSA PRIVATE KEY")));
    EXPECT(says(x509_make_key((struct cert_key){ CERT_KEY_RSA, 1024 }, 0, &arena, &key), "1024"));
    EXPECT(says(x509_make_key((struct cert_key){ CERT_KEY_EC, 224 }, 0, &arena, &key), "224"));
}

static struct span replace(struct span text, int c, const char *with)
{
    struct span out = SPAN_NONE;
    for (size_t i = 0; i < text.len; i++)
        out = ARENA_JOIN(&arena, out,
                         text.data[i] == c ? span_text(with) : span_of(text.data + i, 1));
    return out;
}

CASE(x509_csr_is_read_as_people_save_it)
{
    struct x509_key_pair key = new_key(CERT_KEY_EC, 0);
    struct cert_profile p = { .names.common_name = SPAN("a") };
    struct span pem = x509_make_csr(key.private_key, &p, &arena);
    struct span der = x509_pem_to_der(pem, &arena);
    struct x509_csr csr;
    const struct span forms[] = {
        der,
        x509_der_to_pem("NEW CERTIFICATE REQUEST", der, &arena),
        ARENA_JOIN(&arena, SPAN("\xef\xbb\xbf"), replace(pem, '\n', "\r\n")),
        ARENA_JOIN(&arena, SPAN("My request:\n"), key.private_key, pem),
        replace(pem, '\n', "\n    "),
        replace(pem, '\n', ""),
    };
    for (size_t i = 0; i < sizeof(forms) / sizeof(*forms); i++)
        EXPECT(!x509_read_csr(forms[i], &arena, &csr) && span_is(csr.names.common_name, "a"));
    EXPECT(says(x509_read_csr(SPAN_NONE, &arena, &csr), "malformed"));
    EXPECT(says(x509_read_csr(key.private_key, &arena, &csr), "malformed"));
    EXPECT(says(x509_read_csr(ARENA_JOIN(&arena, der, SPAN("x")), &arena, &csr), "malformed"));
    for (size_t i = 0; i < der.len; i++) {
        uint8_t *changed = (uint8_t *)arena_text(&arena, der);
        changed[i] ^= 0x10;
        EXPECT(x509_read_csr(span_of(changed, der.len), &arena, &csr));
        EXPECT(x509_read_csr(span_of(der.data, i), &arena, &csr));
    }
    struct span huge = span_of(arena_zero(&arena, X509_CSR_BYTES_MAX + 1), X509_CSR_BYTES_MAX + 1);
    EXPECT(says(x509_read_csr(huge, &arena, &csr), "more than 65536 bytes"));
}

/* Reads a CSR that has one extension. Frees the key. */
static const char *read_foreign(EVP_PKEY *key, const EVP_MD *digest, int nid, const char *value)
{
    struct x509_csr csr;
    X509_REQ *request = X509_REQ_new();
    X509_EXTENSIONS *all = sk_X509_EXTENSION_new_null();
    sk_X509_EXTENSION_push(all, X509V3_EXT_conf_nid(NULL, NULL, nid, value));
    CHECK(X509_REQ_add_extensions(request, all) && X509_REQ_set_pubkey(request, key) &&
          X509_REQ_sign(request, key, digest) > 0);
    struct span der = x509_encode(request, ASN1_ITEM_rptr(X509_REQ), &arena);
    sk_X509_EXTENSION_pop_free(all, X509_EXTENSION_free);
    X509_REQ_free(request);
    EVP_PKEY_free(key);
    return x509_read_csr(der, &arena, &csr);
}

CASE(x509_csr_with_a_weak_key_or_odd_names_is_refused)
{
    const EVP_MD *sha = EVP_sha256();
    int san = NID_subject_alt_name;
    struct span rsa = new_key(CERT_KEY_RSA, 0).private_key;
    EXPECT(says(read_foreign(EVP_RSA_gen(1024), sha, san, "DNS:a"), "has 1024 bits"));
    EXPECT(says(read_foreign(EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-224"), sha, san, "DNS:a"),
                "unsupported type"));
    EXPECT(says(read_foreign(EVP_PKEY_Q_keygen(NULL, NULL, "EC", "secp256k1"), sha, san, "DNS:a"),
                "unsupported type"));
    EXPECT(says(read_foreign(x509_load_key(rsa), EVP_md5(), san, "DNS:a"), "use SHA-256"));
    EXPECT(says(read_foreign(x509_load_key(rsa), sha, san, "DNS:a,otherName:1.2.3;UTF8:x"),
                "unsupported name"));
    EVP_PKEY *small = NULL;
    EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, "RSA", NULL);
    unsigned three = 3;
    OSSL_PARAM exponent[] = { OSSL_PARAM_uint("e", &three), OSSL_PARAM_END };
    CHECK(EVP_PKEY_keygen_init(context) == 1 && EVP_PKEY_CTX_set_params(context, exponent) == 1 &&
          EVP_PKEY_keygen(context, &small) == 1);
    EVP_PKEY_CTX_free(context);
    EXPECT(says(read_foreign(small, sha, san, "DNS:a"), "unsafe exponent"));
    EXPECT(!read_foreign(x509_load_key(rsa), sha, NID_basic_constraints, "CA:TRUE"));
}

CASE(x509_the_chain_limits_what_is_signed)
{
    struct cert_profile p = ca_profile("root", 1);
    p.permitted_domains = LIST(SPAN("example.com"));
    struct ca root = new_ca(NULL, p, new_key(CERT_KEY_EC, 0));
    struct ca sub = new_ca(&root, ca_profile("sub", -1), new_key(CERT_KEY_EC, 0));
    struct span key = new_key(CERT_KEY_EC, 0).public_key;
    struct x509_issued leaf;
    EXPECT(!issue(&sub, "a.example.com", &leaf));
    EXPECT(verify(leaf.certificate, sub.chain, root.chain, SPAN_NONE) == X509_V_OK);
    EXPECT(says(issue(&sub, "badexample.com", &leaf), "\"CN=root\" (Permitted: DNS:example.com)"));
    EXPECT(says(issue(&sub, "a b", &leaf), "cannot be encoded"));
    p = ca_profile("other.org", 1);
    EXPECT(says(x509_sign_cert(sub.signer, &p, key, &arena, &leaf), "does not permit"));
    EXPECT(says(x509_sign_cert(root.signer, &p, key, &arena, &leaf), "at most 0"));
    p.is_ca = false;
    EXPECT(says(x509_sign_cert(sub.signer, &p, key, &arena, &leaf), "name constraints"));
    p.until_s++;
    EXPECT(says(x509_sign_cert(sub.signer, &p, key, &arena, &leaf), "outlive"));
    EXPECT(!x509_signer_open(sub.chain, root.key));
}

CASE(x509_cross_certificate_serves_clients_of_the_former_root)
{
    struct ca former = new_root("root", -1), closed = new_root("closed", 0);
    struct x509_issued cross, leaf;
    for (int same_name = 0; same_name < 2; same_name++) {
        struct ca next = new_root(same_name ? "root" : "next", -1);
        EXPECT(!x509_sign_cross(former.signer, next.certificate, &arena, &cross));
        EXPECT(!issue(&next, "a", &leaf));
        EXPECT(verify(leaf.certificate, SPAN_NONE, former.chain, SPAN_NONE) != X509_V_OK);
        EXPECT(verify(leaf.certificate, cross.certificate, former.chain, SPAN_NONE) == X509_V_OK);
        EXPECT(verify(leaf.certificate, cross.certificate, next.chain, SPAN_NONE) == X509_V_OK);
        EXPECT(says(x509_sign_cross(closed.signer, next.chain, &arena, &cross), "path length"));
    }
}

CASE(x509_crl_revokes_only_its_serials)
{
    struct ca root = new_root("root", -1);
    struct x509_issued a, b;
    EXPECT(!issue(&root, "a", &a) && !issue(&root, "b", &b));
    struct x509_revoked revoked = { a.serial, NOW - 5 };
    struct x509_crl_spec spec = { &revoked, 1, 7, NOW - 5, NOW + HOUR };
    struct span crl = x509_sign_crl(root.signer, &spec, &arena);
    EXPECT(verify(a.certificate, SPAN_NONE, root.chain, crl) == X509_V_ERR_CERT_REVOKED);
    EXPECT(verify(b.certificate, SPAN_NONE, root.chain, crl) == X509_V_OK);
    revoked.serial = SPAN("12:34");
    EXPECT(!x509_sign_crl(root.signer, &spec, &arena).len);
}

CASE(x509_import_orders_and_judges_a_ca)
{
    struct ca root = new_root("root", -1), other = new_root("other", -1);
    struct ca sub = new_ca(&root, ca_profile("sub", -1), new_key(CERT_KEY_EC, 0));
    struct span bundle = replace(ARENA_JOIN(&arena, root.chain, sub.key, sub.chain), '\n', "\r\n");
    struct x509_ca ca;
    EXPECT(!x509_import_ca(bundle, bundle, NOW, &arena, &ca));
    EXPECT(span_equal(ca.chain, sub.chain) && span_equal(ca.certificate, sub.certificate));
    EXPECT(span_equal(ca.private_key, sub.key) && x509_split_chain(ca.chain, &arena).n == 2);
    EXPECT(says(x509_import_ca(sub.chain, other.key, NOW, &arena, &ca), "no certificate matches"));
    EXPECT(says(x509_import_ca(sub.chain, root.key, NOW, &arena, &ca), "\"CN=sub\" is not in"));
    EXPECT(says(x509_import_ca(sub.chain, sub.key, NOW + 100 * HOUR, &arena, &ca), "expired"));
    EXPECT(says(x509_import_ca(sub.key, sub.key, NOW, &arena, &ca), "certificate is missing"));
    struct span sealed = x509_der_to_pem("ENCRYPTED PRIVATE KEY", SPAN("sealed"), &arena);
    EXPECT(says(x509_import_ca(sub.chain, sealed, NOW, &arena, &ca), "is encrypted"));
    struct cert_profile p = ca_profile("leaf", 0);
    p.is_ca = false;
    struct ca leaf = new_ca(&root, p, new_key(CERT_KEY_EC, 0));
    EXPECT(says(x509_import_ca(leaf.chain, leaf.key, NOW, &arena, &ca), "is not a CA"));
    for (bundle = root.chain; x509_split_chain(bundle, &arena).n <= X509_CHAIN_MAX;)
        bundle = ARENA_JOIN(&arena, bundle, root.chain);
    EXPECT(says(x509_import_ca(bundle, root.key, NOW, &arena, &ca), "at most 10"));
}

CASE(x509_relation_is_by_key_or_signature)
{
    struct x509_key_pair key = new_key(CERT_KEY_EC, 0);
    struct ca root = new_ca(NULL, ca_profile("root", -1), key), namesake = new_root("root", -1);
    struct ca renamed = new_ca(&namesake, ca_profile("renamed", -1), key);
    struct ca sub = new_ca(&root, ca_profile("sub", -1), new_key(CERT_KEY_EC, 0));
    EXPECT(x509_is_related(sub.certificate, root.chain));
    EXPECT(x509_is_related(renamed.certificate, root.chain));
    EXPECT(!x509_is_related(namesake.chain, root.chain) && !x509_is_related(sub.chain, SPAN_NONE));
}
