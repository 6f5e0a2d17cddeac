/* Creates and parses the certificates of the mesh and of members with OpenSSL. */
#include "io/x509/x509.h"
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <strings.h>
#include <time.h>
#include "base/check.h"
#include "base/text.h"
#include "io/tls/tls.h"
#include "io/x509/x509_int.h"

enum { TEXT_MAX = 768, SIGNATURE_MAX = 128 };

/* ---- PEM ---- */

static BIO *reader(struct span pem)
{
    BIO *in = BIO_new_mem_buf(pem.len ? (const void *)pem.data : "", (int)pem.len);
    CHECK(in != NULL);
    return in;
}

/* Without this callback, OpenSSL would prompt on the terminal for the password of an encrypted
 * PEM. */
static int no_password(char *out, int size, int writes, void *context)
{
    (void)writes, (void)context;
    if (size > 0)
        out[0] = 0;
    return -1;
}

static X509 *read_certificate(struct span pem)
{
    BIO *in = reader(pem);
    X509 *cert = PEM_read_bio_X509(in, NULL, no_password, NULL);
    BIO_free(in);
    return cert;
}

EVP_PKEY *x509_load_key(struct span pem)
{
    BIO *in = reader(pem);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(in, NULL, no_password, NULL);
    BIO_free(in);
    return key;
}

struct span x509_take_output(BIO *out, bool good, struct arena *arena)
{
    char *text = NULL;
    long len = good ? BIO_get_mem_data(out, &text) : 0;
    struct span pem = arena_copy(arena, span_of(text, (size_t)len));
    BIO_free(out);
    ERR_clear_error();
    return pem;
}

/* ---- keys and requests ---- */

struct span x509_generate_key(struct arena *arena)
{
    char curve[] = "P-256";
    EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "EC", curve);
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(key && out && PEM_write_bio_PrivateKey(out, key, NULL, NULL, 0, NULL, NULL));
    EVP_PKEY_free(key);
    return x509_take_output(out, true, arena);
}

struct span x509_create_csr(struct span key, struct arena *arena)
{
    EVP_PKEY *own = x509_load_key(key);
    X509_REQ *request = X509_REQ_new();
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(request && out);
    bool good = own && X509_REQ_set_pubkey(request, own) &&
                X509_REQ_sign(request, own, EVP_sha256()) > 0 &&
                PEM_write_bio_X509_REQ(out, request);
    X509_REQ_free(request);
    EVP_PKEY_free(own);
    return x509_take_output(out, good, arena);
}

static bool set_key_from_request(X509 *cert, struct span pem)
{
    char curve[32];
    BIO *in = reader(pem);
    X509_REQ *request = PEM_read_bio_X509_REQ(in, NULL, no_password, NULL);
    EVP_PKEY *key = request ? X509_REQ_get0_pubkey(request) : NULL;
    bool good = key && EVP_PKEY_get_group_name(key, curve, sizeof(curve), NULL) &&
                strcmp(curve, SN_X9_62_prime256v1) == 0 && X509_REQ_verify(request, key) == 1 &&
                X509_set_pubkey(cert, key);
    X509_REQ_free(request);
    BIO_free(in);
    return good;
}

/* ---- certificates ---- */

bool x509_add_extension(X509 *cert, X509 *signer, int nid, const char *value)
{
    X509V3_CTX context = { 0 };
    X509V3_set_ctx(&context, signer, cert, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
    bool good = extension && X509_add_ext(cert, extension, -1);
    X509_EXTENSION_free(extension);
    return good;
}

static bool add_subject_entry(X509 *cert, int nid, const char *text)
{
    return X509_NAME_add_entry_by_NID(X509_get_subject_name(cert), nid, MBSTRING_ASC,
                                      (const unsigned char *)text, -1, -1, 0);
}

/* Adds the subject and extensions of a mesh CA certificate. An intermediate CA gets name
 * constraints that permit only the mesh's service names. So even if other software trusts the
 * mesh's root, the intermediate cannot issue a valid certificate for any other name. */
static bool describe_authority(X509 *cert, X509 *signer, const struct x509_cert_spec *o)
{
    char name[TEXT_MAX], constraints[TEXT_MAX];
    bool root = o->kind == X509_KIND_ROOT;
    const uint8_t *serial = ASN1_STRING_get0_data(X509_get0_serialNumber(cert));
    snprintf(name, sizeof(name), "%s %02x%02x%02x%02x", root ? "root" : "issuer", serial[0],
             serial[1], serial[2], serial[3]);
    snprintf(constraints, sizeof(constraints), "critical,permitted;URI:%s,permitted;DNS:svc",
             o->domain);
    return add_subject_entry(cert, NID_organizationName, TLS_MESH_ORGANIZATION) &&
           (!o->region || add_subject_entry(cert, NID_organizationalUnitName, o->region)) &&
           add_subject_entry(cert, NID_commonName, name) &&
           x509_add_extension(cert, signer, NID_basic_constraints,
                              root ? "critical,CA:TRUE,pathlen:1" : "critical,CA:TRUE,pathlen:0") &&
           x509_add_extension(cert, signer, NID_key_usage, "critical,keyCertSign,cRLSign") &&
           (root || x509_add_extension(cert, signer, NID_name_constraints, constraints));
}

static bool describe_service(X509 *cert, X509 *signer, const struct x509_cert_spec *o)
{
    char names[TEXT_MAX];
    snprintf(names, sizeof(names), "critical,URI:%s%s%s", o->uri, o->dns ? ",DNS:" : "",
             o->dns ? o->dns : "");
    return x509_add_extension(cert, signer, NID_basic_constraints, "critical,CA:FALSE") &&
           x509_add_extension(cert, signer, NID_key_usage, "critical,digitalSignature") &&
           x509_add_extension(cert, signer, NID_ext_key_usage, "serverAuth,clientAuth") &&
           x509_add_extension(cert, signer, NID_subject_alt_name, names);
}

/* Adds the subject and extensions of the cluster CA. Its path length limit is 1 instead of 0,
 * because a CA rotation adds a cross-signed CA certificate to the chain. */
static bool describe_cluster_ca(X509 *cert, X509 *signer, const struct x509_cert_spec *o)
{
    char name[TEXT_MAX];
    const uint8_t *serial = ASN1_STRING_get0_data(X509_get0_serialNumber(cert));
    (void)o;
    snprintf(name, sizeof(name), "confman cluster CA %02x%02x%02x%02x", serial[0], serial[1],
             serial[2], serial[3]);
    return add_subject_entry(cert, NID_commonName, name) &&
           x509_add_extension(cert, signer, NID_basic_constraints, "critical,CA:TRUE,pathlen:1") &&
           x509_add_extension(cert, signer, NID_key_usage, "critical,keyCertSign,cRLSign");
}

/* Copies the next host of a comma-separated list. Returns false at the end. */
static bool next_host(const char **list, char host[TEXT_MAX])
{
    *list += strspn(*list, ",");
    size_t len = strcspn(*list, ",");
    snprintf(host, TEXT_MAX, "%.*s", (int)len, *list);
    *list += len;
    return len > 0;
}

static bool add_hosts(GENERAL_NAMES *names, const char *hosts)
{
    char host[TEXT_MAX];
    while (next_host(&hosts, host)) {
        ASN1_OCTET_STRING *ip = a2i_IPADDRESS(host);
        int type = ip || strchr(host, ':') ? GEN_IPADD : GEN_DNS;
        GENERAL_NAME *name = a2i_GENERAL_NAME(NULL, NULL, NULL, type, host, 0);
        bool known = false;
        ASN1_OCTET_STRING_free(ip);
        if (!name)
            return false;
        for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
            known = known || GENERAL_NAME_cmp(sk_GENERAL_NAME_value(names, i), name) == 0;
        if (known)
            GENERAL_NAME_free(name);
        else
            CHECK(sk_GENERAL_NAME_push(names, name) > 0);
    }
    return true;
}

static bool describe_member(X509 *cert, X509 *signer, const struct x509_cert_spec *o)
{
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    CHECK(names != NULL);
    bool good = add_hosts(names, o->hosts) && add_hosts(names, "localhost,127.0.0.1,::1") &&
                X509_add1_ext_i2d(cert, NID_subject_alt_name, names, 0, 0) == 1;
    GENERAL_NAMES_free(names);
    return good && add_subject_entry(cert, NID_commonName, TLS_MEMBER_NAME) &&
           x509_add_extension(cert, signer, NID_basic_constraints, "critical,CA:FALSE") &&
           x509_add_extension(cert, signer, NID_key_usage, "critical,digitalSignature") &&
           x509_add_extension(cert, signer, NID_ext_key_usage, "serverAuth,clientAuth");
}

bool x509_set_serial(X509 *cert)
{
    uint8_t serial[X509_SERIAL_DIGITS / 2];
    CHECK(RAND_bytes(serial, sizeof(serial)) == 1);
    /* Makes the serial number positive and avoids a leading zero. */
    serial[0] = (serial[0] & 0x3f) | 0x40;
    return X509_set_version(cert, X509_VERSION_3) &&
           ASN1_STRING_set(X509_get_serialNumber(cert), serial, sizeof(serial));
}

/* Sets the certificate's issuer. The authority key identifier is added only if the signer has a key
 * identifier, which a CA supplied by the operator may lack. */
bool x509_set_issuer(X509 *cert, X509 *signer)
{
    return X509_set_issuer_name(cert, X509_get_subject_name(signer)) &&
           (signer == cert || !X509_get0_subject_key_id(signer) ||
            x509_add_extension(cert, signer, NID_authority_key_identifier, "keyid:always"));
}

static bool describe(X509 *cert, X509 *signer, const struct x509_cert_spec *o)
{
    static bool (*const kinds[])(X509 *, X509 *, const struct x509_cert_spec *) = {
        [X509_KIND_ROOT] = describe_authority,  [X509_KIND_ISSUER] = describe_authority,
        [X509_KIND_SERVICE] = describe_service, [X509_KIND_CLUSTER_CA] = describe_cluster_ca,
        [X509_KIND_MEMBER] = describe_member,
    };
    return x509_set_serial(cert) && ASN1_TIME_set(X509_getm_notBefore(cert), o->from_s) &&
           ASN1_TIME_set(X509_getm_notAfter(cert), o->until_s) &&
           set_key_from_request(cert, o->request) && kinds[o->kind](cert, signer, o) &&
           x509_add_extension(cert, signer, NID_subject_key_identifier, "hash") &&
           x509_set_issuer(cert, signer);
}

struct span x509_issue_cert(const struct x509_cert_spec *order, struct arena *arena)
{
    X509 *cert = X509_new(), *other = read_certificate(order->signer);
    X509 *signer =
        order->kind == X509_KIND_ROOT || order->kind == X509_KIND_CLUSTER_CA ? cert : other;
    EVP_PKEY *key = x509_load_key(order->signer_key);
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(cert && out);
    bool good = signer && key && describe(cert, signer, order) &&
                X509_check_private_key(signer, key) == 1 &&
                X509_sign(cert, key, EVP_sha256()) > 0 && PEM_write_bio_X509(out, cert);
    X509_free(cert);
    X509_free(other);
    EVP_PKEY_free(key);
    return x509_take_output(out, good, arena);
}

int64_t x509_seconds(const ASN1_TIME *time)
{
    struct tm t;
    return ASN1_TIME_to_tm(time, &t) == 1 ? timegm(&t) : 0;
}

bool x509_has_signed(X509 *signer, X509 *cert)
{
    return X509_check_issued(signer, cert) == X509_V_OK &&
           X509_verify(cert, X509_get0_pubkey(signer)) == 1;
}

static bool signed_by_any(X509 *cert, struct span signers)
{
    BIO *in = reader(signers);
    bool good = false;
    for (X509 *one; !good && (one = PEM_read_bio_X509(in, NULL, no_password, NULL)) != NULL;
         X509_free(one))
        good = x509_has_signed(one, cert);
    BIO_free(in);
    return good;
}

struct span x509_bytes(const ASN1_STRING *s)
{
    return span_of(ASN1_STRING_get0_data(s), (size_t)ASN1_STRING_length(s));
}

struct span x509_hex(struct span bytes, struct arena *arena)
{
    char *digits = arena_zero(arena, 2 * bytes.len + 1);
    hex_encode(bytes, digits);
    return span_of(digits, 2 * bytes.len);
}

bool x509_parse_cert(struct span chain, struct span signers, struct arena *arena,
                     struct x509_cert_info *out)
{
    X509 *cert = read_certificate(chain);
    bool good = cert && (!signers.len || signed_by_any(cert, signers));
    *out = (struct x509_cert_info){ 0 };
    if (good) {
        GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
        const GENERAL_NAME *first = sk_GENERAL_NAME_value(names, 0);
        out->serial = x509_hex(x509_bytes(X509_get0_serialNumber(cert)), arena);
        if (first && first->type == GEN_URI)
            out->uri = arena_copy(arena, x509_bytes(first->d.uniformResourceIdentifier));
        out->from_s = x509_seconds(X509_get0_notBefore(cert));
        out->until_s = x509_seconds(X509_get0_notAfter(cert));
        GENERAL_NAMES_free(names);
    }
    X509_free(cert);
    ERR_clear_error();
    return good;
}

/* ---- the cluster CA ---- */

STACK_OF(X509) * x509_load_certs(struct span pem)
{
    STACK_OF(X509) *all = sk_X509_new_null();
    BIO *in = reader(pem);
    CHECK(all != NULL);
    for (X509 *one; (one = PEM_read_bio_X509(in, NULL, no_password, NULL)) != NULL;)
        CHECK(sk_X509_push(all, one) > 0);
    BIO_free(in);
    ERR_clear_error();
    return all;
}

bool x509_cert_is_valid_for_hosts(struct span chain, const char *hosts)
{
    char host[TEXT_MAX];
    X509 *cert = read_certificate(chain);
    bool good = cert != NULL;
    while (good && next_host(&hosts, host))
        good = X509_check_ip_asc(cert, host, 0) == 1 ||
               X509_check_host(cert, host, 0, X509_CHECK_FLAG_NEVER_CHECK_SUBJECT, NULL) == 1;
    X509_free(cert);
    ERR_clear_error();
    return good;
}

static struct span fingerprint_of(const X509 *cert, struct arena *arena)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned len;
    if (!cert || !X509_digest(cert, EVP_sha256(), hash, &len))
        return SPAN_NONE;
    return x509_hex(span_of(hash, len), arena);
}

struct span x509_fingerprint(struct span chain, struct arena *arena)
{
    X509 *cert = read_certificate(chain);
    struct span digits = fingerprint_of(cert, arena);
    X509_free(cert);
    ERR_clear_error();
    return digits;
}

/* Returns the certificates of a PEM text that have this fingerprint, or all of them if
 * `fingerprint` is NULL. */
static struct span select_certs(struct span pem, const struct span *fingerprint,
                                struct arena *arena)
{
    STACK_OF(X509) *all = x509_load_certs(pem);
    BIO *out = BIO_new(BIO_s_mem());
    bool good = true;
    CHECK(out != NULL);
    for (int i = 0; i < sk_X509_num(all); i++)
        if (!fingerprint || span_equal(fingerprint_of(sk_X509_value(all, i), arena), *fingerprint))
            good = good && PEM_write_bio_X509(out, sk_X509_value(all, i));
    sk_X509_pop_free(all, X509_free);
    return x509_take_output(out, good, arena);
}

struct span x509_extract_certs(struct span pem, struct arena *arena)
{
    return select_certs(pem, NULL, arena);
}

struct span x509_find_cert(struct span pem, struct span fingerprint, struct arena *arena)
{
    return select_certs(pem, &fingerprint, arena);
}

static bool describe_cross(X509 *cert, X509 *ca, X509 *signer)
{
    int key_id = X509_get_ext_by_NID(ca, NID_subject_key_identifier, -1);
    return x509_set_serial(cert) && X509_set_subject_name(cert, X509_get_subject_name(ca)) &&
           X509_set_pubkey(cert, X509_get0_pubkey(ca)) &&
           X509_set1_notBefore(cert, X509_get0_notBefore(signer)) &&
           X509_set1_notAfter(cert, X509_get0_notAfter(ca)) &&
           x509_add_extension(cert, signer, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
           x509_add_extension(cert, signer, NID_key_usage, "critical,keyCertSign,cRLSign") &&
           (key_id < 0 || X509_add_ext(cert, X509_get_ext(ca, key_id), -1)) &&
           x509_set_issuer(cert, signer);
}

struct span x509_cross_sign(struct span ca, struct span signer, struct span signer_key,
                            struct arena *arena)
{
    X509 *cert = X509_new(), *subject = read_certificate(ca), *issuer = read_certificate(signer);
    EVP_PKEY *key = x509_load_key(signer_key);
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(cert && out);
    bool good = subject && issuer && key && describe_cross(cert, subject, issuer) &&
                X509_sign(cert, key, EVP_sha256()) > 0 && PEM_write_bio_X509(out, cert);
    X509_free(cert);
    X509_free(subject);
    X509_free(issuer);
    EVP_PKEY_free(key);
    return x509_take_output(out, good, arena);
}

bool x509_is_pathlen_zero_intermediate(struct span chain)
{
    STACK_OF(X509) *all = x509_load_certs(chain);
    bool needs = sk_X509_num(all) > 0 && X509_get_pathlen(sk_X509_value(all, 0)) == 0;
    for (int i = 0; needs && i < sk_X509_num(all); i++)
        needs = !(X509_get_extension_flags(sk_X509_value(all, i)) & EXFLAG_SS);
    sk_X509_pop_free(all, X509_free);
    ERR_clear_error();
    return needs;
}

static int verify_member(struct span certificate, struct span chain, struct span trusted,
                         unsigned long flags)
{
    static const int purposes[] = { X509_PURPOSE_SSL_SERVER, X509_PURPOSE_SSL_CLIENT };
    STACK_OF(X509) *shown = x509_load_certs(chain), *anchors = x509_load_certs(trusted);
    X509 *cert = read_certificate(certificate);
    int error = cert ? X509_V_OK : X509_V_ERR_UNSPECIFIED;
    for (size_t i = 0; !error && i < sizeof(purposes) / sizeof(*purposes); i++) {
        X509_STORE_CTX *context = X509_STORE_CTX_new();
        CHECK(context && X509_STORE_CTX_init(context, NULL, cert, shown));
        X509_STORE_CTX_set0_trusted_stack(context, anchors);
        X509_STORE_CTX_set_flags(context, flags);
        X509_STORE_CTX_set_purpose(context, purposes[i]);
        if (X509_verify_cert(context) != 1)
            error = X509_STORE_CTX_get_error(context);
        X509_STORE_CTX_free(context);
    }
    X509_free(cert);
    sk_X509_pop_free(shown, X509_free);
    sk_X509_pop_free(anchors, X509_free);
    ERR_clear_error();
    return error;
}

const char *x509_verify_member_cert(struct span certificate, struct span chain, struct span trusted)
{
    int error = verify_member(certificate, chain, trusted, X509_V_FLAG_PARTIAL_CHAIN);
    return error ? X509_verify_cert_error_string(error) : NULL;
}

const char *x509_verify_member_chain_to_root(struct span certificate, struct span ca)
{
    int error = verify_member(certificate, ca, ca, 0);
    if (error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT)
        return x509_verify_member_cert(certificate, ca, ca);
    return error ? X509_verify_cert_error_string(error) : NULL;
}

/* ---- name constraints (RFC 5280, section 4.2.1.10) ---- */

static bool domain_contains(const ASN1_STRING *outer, const ASN1_STRING *inner)
{
    int extra = inner->length - outer->length;
    if (extra < 0 || !outer->length)
        return extra >= 0;
    const char *suffix = (const char *)inner->data + extra;
    return strncasecmp(suffix, (const char *)outer->data, (size_t)outer->length) == 0 &&
           (!extra || suffix[0] == '.' || suffix[-1] == '.');
}

/* True if the IP network `outer` contains `inner`. Each is encoded as an address followed by a
 * mask. */
static bool network_contains(const ASN1_STRING *outer, const ASN1_STRING *inner)
{
    int n = outer->length / 2;
    if (outer->length != inner->length)
        return false;
    for (int i = 0; i < n; i++)
        if (outer->data[n + i] & (~inner->data[n + i] | (outer->data[i] ^ inner->data[i])))
            return false;
    return true;
}

static bool subtrees_contain(const STACK_OF(GENERAL_SUBTREE) * list, GENERAL_NAME *inner)
{
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(list); i++) {
        GENERAL_NAME *outer = sk_GENERAL_SUBTREE_value(list, i)->base;
        if (outer->type != inner->type)
            continue;
        if (GENERAL_NAME_cmp(outer, inner) == 0 ||
            (outer->type == GEN_DNS && domain_contains(outer->d.dNSName, inner->d.dNSName)) ||
            (outer->type == GEN_IPADD && network_contains(outer->d.ip, inner->d.ip)))
            return true;
    }
    return false;
}

static bool subtrees_have_type(const STACK_OF(GENERAL_SUBTREE) * list, int type)
{
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(list); i++)
        if (sk_GENERAL_SUBTREE_value(list, i)->base->type == type)
            return true;
    return false;
}

/* True if the name constraints `after` may reject a name that `before` allows. Constraints apply
 * per type of name (DNS, URI and so on). A type without any permitted subtree is unrestricted, so
 * adding the first subtree of a type narrows the constraints. */
static bool is_narrower(const NAME_CONSTRAINTS *before, const NAME_CONSTRAINTS *after)
{
    const STACK_OF(GENERAL_SUBTREE) *was = before->permittedSubtrees;
    const STACK_OF(GENERAL_SUBTREE) *now = after->permittedSubtrees;
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(now); i++)
        if (!subtrees_have_type(was, sk_GENERAL_SUBTREE_value(now, i)->base->type))
            return true;
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(was); i++) {
        GENERAL_NAME *name = sk_GENERAL_SUBTREE_value(was, i)->base;
        if (subtrees_have_type(now, name->type) && !subtrees_contain(now, name))
            return true;
    }
    for (int i = 0; i < sk_GENERAL_SUBTREE_num(after->excludedSubtrees); i++)
        if (!subtrees_contain(before->excludedSubtrees,
                              sk_GENERAL_SUBTREE_value(after->excludedSubtrees, i)->base))
            return true;
    return false;
}

bool x509_narrows_constraints(struct span ca, struct span reissued)
{
    static const NAME_CONSTRAINTS none;
    X509 *a = read_certificate(ca), *b = read_certificate(reissued);
    bool narrows = false;
    if (a && b && X509_subject_name_cmp(a, b) == 0 &&
        EVP_PKEY_eq(X509_get0_pubkey(a), X509_get0_pubkey(b)) == 1) {
        NAME_CONSTRAINTS *before = X509_get_ext_d2i(a, NID_name_constraints, NULL, NULL);
        NAME_CONSTRAINTS *after = X509_get_ext_d2i(b, NID_name_constraints, NULL, NULL);
        narrows = after && is_narrower(before ? before : &none, after);
        NAME_CONSTRAINTS_free(before);
        NAME_CONSTRAINTS_free(after);
    }
    X509_free(a);
    X509_free(b);
    ERR_clear_error();
    return narrows;
}

/* ---- revocation lists ---- */

bool x509_add_revoked(X509_CRL *list, const char *digits, ASN1_TIME *at)
{
    BIGNUM *number = NULL;
    ASN1_INTEGER *serial = BN_hex2bn(&number, digits) ? BN_to_ASN1_INTEGER(number, NULL) : NULL;
    X509_REVOKED *entry = X509_REVOKED_new();
    bool good = serial && entry && X509_REVOKED_set_serialNumber(entry, serial) &&
                X509_REVOKED_set_revocationDate(entry, at) && X509_CRL_add0_revoked(list, entry);
    if (!good)
        X509_REVOKED_free(entry);
    ASN1_INTEGER_free(serial);
    BN_free(number);
    return good;
}

/* The CRL uses the issuer's validity dates, so that a host with a slow clock does not reject a new
 * CRL as not yet valid. */
struct span x509_create_crl(struct span issuer, struct span key, const struct span *serials,
                            size_t n, int64_t number, struct arena *arena)
{
    X509 *signer = read_certificate(issuer);
    EVP_PKEY *own = x509_load_key(key);
    X509_CRL *list = X509_CRL_new();
    ASN1_INTEGER *count = ASN1_INTEGER_new();
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(list && count && out);
    bool good = signer && own && X509_CRL_set_version(list, X509_CRL_VERSION_2) &&
                X509_CRL_set_issuer_name(list, X509_get_subject_name(signer)) &&
                X509_CRL_set1_lastUpdate(list, X509_get0_notBefore(signer)) &&
                X509_CRL_set1_nextUpdate(list, X509_get0_notAfter(signer)) &&
                ASN1_INTEGER_set_int64(count, number) &&
                X509_CRL_add1_ext_i2d(list, NID_crl_number, count, 0, 0) == 1;
    for (size_t i = 0; good && i < n; i++)
        good = x509_add_revoked(list, arena_text(arena, serials[i]), X509_getm_notBefore(signer));
    good = good && X509_CRL_sort(list) && X509_CRL_sign(list, own, EVP_sha256()) > 0 &&
           PEM_write_bio_X509_CRL(out, list);
    ASN1_INTEGER_free(count);
    X509_CRL_free(list);
    X509_free(signer);
    EVP_PKEY_free(own);
    return x509_take_output(out, good, arena);
}

/* ---- signatures ---- */

struct span x509_sign(struct span key, struct span data, struct arena *arena)
{
    EVP_PKEY *own = x509_load_key(key);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    size_t len = SIGNATURE_MAX;
    uint8_t *out = arena_alloc(arena, len);
    bool good = own && context && EVP_DigestSignInit(context, NULL, EVP_sha256(), NULL, own) == 1 &&
                EVP_DigestSign(context, out, &len, data.data, data.len) == 1;
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(own);
    ERR_clear_error();
    return span_of(out, good ? len : 0);
}

bool x509_verify_signature(struct span chain, struct span data, struct span signature)
{
    X509 *cert = read_certificate(chain);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool good =
        cert && context && signature.len &&
        EVP_DigestVerifyInit(context, NULL, EVP_sha256(), NULL, X509_get0_pubkey(cert)) == 1 &&
        EVP_DigestVerify(context, signature.data, signature.len, data.data, data.len) == 1;
    EVP_MD_CTX_free(context);
    X509_free(cert);
    ERR_clear_error();
    return good;
}
