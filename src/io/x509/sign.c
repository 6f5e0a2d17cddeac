/* Signs the certificates and CRLs of a CA for projects. */
#include <stdatomic.h>
#include "base/check.h"
#include "base/format.h"
#include "io/x509/x509_int.h"

struct x509_signer {
    atomic_int holders;
    EVP_PKEY *key;
    X509 *cert;
    STACK_OF(X509) * path; /* from `cert` towards its root */
    int cas_below_max;     /* how many CAs may follow `cert`, or INT_MAX */
};

static const char malformed[] = "a name, a URL or a part of the subject cannot be encoded; use "
                                "ASCII without spaces, and two letters for a country";

/* ---- signers ---- */

struct x509_signer *x509_signer_open(struct span chain, struct span private_key)
{
    struct x509_signer *s = OPENSSL_zalloc(sizeof(*s));
    CHECK(s != NULL);
    atomic_init(&s->holders, 1);
    s->key = x509_load_key(private_key);
    s->path = x509_load_certs(chain);
    s->cert = sk_X509_value(s->path, 0);
    s->cas_below_max = INT_MAX;
    for (int i = 0; i < sk_X509_num(s->path); i++) {
        X509 *one = sk_X509_value(s->path, i);
        long limit = X509_get_pathlen(one);
        if (limit >= 0 && limit - i < s->cas_below_max)
            s->cas_below_max = (int)(limit - i);
        /* What follows a root is a cross certificate, which is only for clients of a former CA. */
        while (X509_get_extension_flags(one) & EXFLAG_SS && sk_X509_num(s->path) > i + 1)
            X509_free(sk_X509_pop(s->path));
    }
    if (!s->key || !s->cert || X509_check_private_key(s->cert, s->key) != 1) {
        x509_signer_close(s);
        s = NULL;
    }
    ERR_clear_error();
    return s;
}

struct x509_signer *x509_signer_hold(struct x509_signer *s)
{
    atomic_fetch_add(&s->holders, 1);
    return s;
}

void x509_signer_close(struct x509_signer *s)
{
    if (!s || atomic_fetch_sub(&s->holders, 1) > 1)
        return;
    EVP_PKEY_free(s->key);
    sk_X509_pop_free(s->path, X509_free);
    OPENSSL_free(s);
}

int64_t x509_signer_until_s(const struct x509_signer *s)
{
    return x509_seconds(X509_get0_notAfter(s->cert));
}

/* ---- extensions ---- */

/* Adds the value as an extension if `wanted` is true, and frees it. */
static bool add_value(X509 *cert, int nid, void *value, bool wanted, bool critical)
{
    bool good = !wanted || X509_add1_ext_i2d(cert, nid, value, critical, X509V3_ADD_APPEND) == 1;
    ASN1_item_free(value, ASN1_ITEM_ptr(X509V3_EXT_get_nid(nid)->it));
    return good;
}

static bool add_usages(X509 *cert, const struct cert_profile *p)
{
    static const int purposes[] = {
        NID_undef,          NID_server_auth, NID_client_auth, NID_code_sign,  NID_email_protect,
        NID_ipsecEndSystem, NID_ipsecTunnel, NID_ipsecUser,   NID_time_stamp, NID_OCSP_sign,
    };
    ASN1_BIT_STRING *bits = ASN1_BIT_STRING_new();
    EXTENDED_KEY_USAGE *list = EXTENDED_KEY_USAGE_new();
    CHECK(bits && list);
    for (int i = 0; i < (int)(sizeof(purposes) / sizeof(*purposes)); i++) {
        CHECK(ASN1_BIT_STRING_set_bit(bits, i, (int)(p->key_usage >> i & 1)));
        if (p->ext_key_usage >> i & 1)
            CHECK(sk_ASN1_OBJECT_push(list, OBJ_nid2obj(purposes[i])) > 0);
    }
    CHECK(add_value(cert, NID_key_usage, bits, p->key_usage, true));
    CHECK(add_value(cert, NID_ext_key_usage, list, p->ext_key_usage, false));
    return !p->marks_not_ca ||
           x509_add_extension(cert, NULL, NID_basic_constraints, "critical,CA:FALSE");
}

/* A certificate without a subject must mark its names as critical (RFC 5280 4.2.1.6). */
static bool add_alt_names(X509 *cert, const struct cert_names *names)
{
    GENERAL_NAMES *all = GENERAL_NAMES_new();
    CHECK(all != NULL);
    bool good = x509_write_alt_names(names, all);
    return add_value(cert, NID_subject_alt_name, all, good && sk_GENERAL_NAME_num(all),
                     !X509_NAME_entry_count(X509_get_subject_name(cert))) &&
           good;
}

static bool add_access_urls(X509 *cert, const struct cert_list *urls)
{
    AUTHORITY_INFO_ACCESS *all = AUTHORITY_INFO_ACCESS_new();
    struct cert_list ocsp = urls[CERT_URL_OCSP], issuers = urls[CERT_URL_ISSUER];
    bool good = true;
    for (size_t i = 0; good && i < ocsp.n + issuers.n; i++) {
        ACCESS_DESCRIPTION *one = ACCESS_DESCRIPTION_new();
        CHECK(all && one && sk_ACCESS_DESCRIPTION_push(all, one) > 0);
        one->method = OBJ_nid2obj(i < ocsp.n ? NID_ad_OCSP : NID_ad_ca_issuers);
        GENERAL_NAME_free(one->location);
        one->location =
            x509_new_name(CERT_URI, i < ocsp.n ? ocsp.items[i] : issuers.items[i - ocsp.n]);
        good = one->location != NULL;
    }
    return add_value(cert, NID_info_access, all, good && ocsp.n + issuers.n, false) && good;
}

static bool add_crl_urls(X509 *cert, struct cert_list urls)
{
    CRL_DIST_POINTS *all = CRL_DIST_POINTS_new();
    bool good = true;
    for (size_t i = 0; good && i < urls.n; i++) {
        DIST_POINT *one = DIST_POINT_new();
        CHECK(all && one && sk_DIST_POINT_push(all, one) > 0);
        CHECK((one->distpoint = DIST_POINT_NAME_new()) != NULL);
        one->distpoint->type = 0; /* a full name */
        CHECK((one->distpoint->name.fullname = GENERAL_NAMES_new()) != NULL);
        good = x509_write_alt_names(&(struct cert_names){ .of[CERT_URI] = { &urls.items[i], 1 } },
                                    one->distpoint->name.fullname);
    }
    return add_value(cert, NID_crl_distribution_points, all, good && urls.n, false) && good;
}

static bool add_name_constraints(X509 *cert, struct cert_list domains)
{
    NAME_CONSTRAINTS *all = NAME_CONSTRAINTS_new();
    bool good = true;
    CHECK(all && (all->permittedSubtrees = sk_GENERAL_SUBTREE_new_null()) != NULL);
    for (size_t i = 0; good && i < domains.n; i++) {
        GENERAL_SUBTREE *one = GENERAL_SUBTREE_new();
        CHECK(one && sk_GENERAL_SUBTREE_push(all->permittedSubtrees, one) > 0);
        GENERAL_NAME_free(one->base);
        good = (one->base = x509_new_name(CERT_DNS, domains.items[i])) != NULL;
    }
    return add_value(cert, NID_name_constraints, all, good && domains.n, true) && good;
}

/* `cas_below` is INT_MAX for no limit. */
static bool add_ca_extensions(X509 *cert, int cas_below)
{
    char limit[64] = "critical,CA:TRUE";
    if (cas_below < INT_MAX)
        snprintf(limit, sizeof(limit), "critical,CA:TRUE,pathlen:%d", cas_below);
    return x509_add_extension(cert, NULL, NID_basic_constraints, limit) &&
           x509_add_extension(cert, NULL, NID_key_usage, "critical,keyCertSign,cRLSign");
}

/* ---- certificates ---- */

static bool describe(X509 *cert, const struct cert_profile *p, struct span key, int cas_below)
{
    return x509_set_serial(cert) && ASN1_TIME_set(X509_getm_notBefore(cert), p->from_s) &&
           ASN1_TIME_set(X509_getm_notAfter(cert), p->until_s) && x509_set_public_key(cert, key) &&
           x509_write_subject(p, X509_get_subject_name(cert)) &&
           (p->is_ca ? add_ca_extensions(cert, cas_below) &&
                           add_name_constraints(cert, p->permitted_domains)
                     : add_usages(cert, p)) &&
           x509_add_extension(cert, NULL, NID_subject_key_identifier, "hash") &&
           add_alt_names(cert, &p->names) && add_access_urls(cert, p->urls) &&
           add_crl_urls(cert, p->urls[CERT_URL_CRL]);
}

static const char *explain_constraints(X509 *ca, struct arena *arena)
{
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(out != NULL);
    X509_EXTENSION *rules = X509_get_ext(ca, X509_get_ext_by_NID(ca, NID_name_constraints, -1));
    char *text =
        arena_text(arena, x509_take_output(out, X509V3_EXT_print(out, rules, 0, 0), arena));
    char *end = text;
    for (const char *c = text; *c; c++)
        if (*c > ' ' || c[1] > ' ')
            *end++ = *c > ' ' ? *c : ' ';
    return arena_format(arena, "a name is outside the name constraints of the CA \"%.*s\" (%.*s)",
                        SPAN_ARG(x509_name_text(X509_get_subject_name(ca), arena)),
                        (int)(end - text), text);
}

/* Like OpenSSL's clients, this takes the common name for a host only if there is no DNS name. */
static const char *check_constraints(const struct x509_signer *s, X509 *cert, bool common_is_host,
                                     struct arena *arena)
{
    for (int i = 0; i < sk_X509_num(s->path); i++) {
        X509 *ca = sk_X509_value(s->path, i);
        NAME_CONSTRAINTS *rules = X509_get_ext_d2i(ca, NID_name_constraints, NULL, NULL);
        /* X509_check_purpose parses the names that NAME_CONSTRAINTS_check looks at. */
        bool good =
            !rules || (X509_check_purpose(cert, -1, 0) == 1 &&
                       NAME_CONSTRAINTS_check(cert, rules) == X509_V_OK &&
                       (!common_is_host || NAME_CONSTRAINTS_check_CN(cert, rules) == X509_V_OK));
        NAME_CONSTRAINTS_free(rules);
        if (!good)
            return explain_constraints(ca, arena);
    }
    return NULL;
}

/* Frees the certificate. `described` is false if filling it in has failed. */
static const char *sign(const struct x509_signer *s, X509 *cert, bool described,
                        bool common_is_host, struct arena *arena, struct x509_issued *out)
{
    const char *why = described && x509_set_issuer(cert, s->cert) &&
                              X509_sign(cert, s->key, x509_digest_for(s->key)) > 0
                          ? check_constraints(s, cert, common_is_host, arena)
                          : malformed;
    if (!why) {
        out->der = x509_encode(cert, ASN1_ITEM_rptr(X509), arena);
        out->certificate = x509_der_to_pem(PEM_STRING_X509, out->der, arena);
        out->serial = x509_hex(x509_bytes(X509_get0_serialNumber(cert)), arena);
    }
    X509_free(cert);
    ERR_clear_error();
    return why;
}

static const char *check_profile(const struct cert_profile *p)
{
    if (p->is_ca && !p->names.common_name.len)
        return "a CA needs a common name";
    return p->until_s <= p->from_s ? "the certificate would expire before it is valid" : NULL;
}

const char *x509_sign_cert(const struct x509_signer *s, const struct cert_profile *p,
                           struct span public_key, struct arena *arena, struct x509_issued *out)
{
    int most = s->cas_below_max == INT_MAX ? INT_MAX : s->cas_below_max - 1;
    if (check_profile(p))
        return check_profile(p);
    if (p->until_s > x509_signer_until_s(s))
        return "the certificate would outlive its CA; ask for a shorter lifetime, or replace the "
               "CA";
    if (p->is_ca && most < 0)
        return "the CA's path length does not permit it to sign another CA";
    if (p->is_ca && p->path_length > most)
        return arena_format(arena, "the CA permits a path length of at most %d", most);
    X509 *cert = X509_new();
    CHECK(cert && x509_add_extension(cert, NULL, NID_netscape_comment, CERT_PKI_COMMENT));
    return sign(s, cert, describe(cert, p, public_key, p->path_length < 0 ? most : p->path_length),
                !p->is_ca && !p->names.of[CERT_DNS].n, arena, out);
}

static void keep_name_constraints(X509 *cert, struct span former)
{
    STACK_OF(X509) *path = x509_load_certs(former);
    for (int i = 0; i < sk_X509_num(path); i++) {
        X509 *ca = sk_X509_value(path, i);
        int at = X509_get_ext_by_NID(ca, NID_name_constraints, -1);
        if (at >= 0 && X509_get_ext_by_NID(cert, NID_name_constraints, -1) < 0)
            CHECK(X509_add_ext(cert, X509_get_ext(ca, at), -1));
    }
    sk_X509_pop_free(path, X509_free);
}

const char *x509_sign_root(struct span private_key, const struct cert_profile *profile,
                           struct span former, struct arena *arena, struct x509_issued *out)
{
    struct cert_profile p = *profile;
    p.is_ca = true;
    if (check_profile(&p))
        return check_profile(&p);
    struct x509_signer self = { .key = x509_load_key(private_key), .cert = X509_new() };
    CHECK(self.cert != NULL);
    bool good = self.key && describe(self.cert, &p, x509_public_key(self.key, arena),
                                     p.path_length < 0 ? INT_MAX : p.path_length);
    if (former.len)
        keep_name_constraints(self.cert, former);
    const char *why = sign(&self, self.cert, good, false, arena, out);
    EVP_PKEY_free(self.key);
    return self.key ? why : "the private key is malformed";
}

static bool describe_cross(X509 *cert, X509 *ca, const struct x509_signer *s)
{
    static const int kept[] = { NID_basic_constraints, NID_key_usage, NID_ext_key_usage,
                                NID_name_constraints, NID_subject_key_identifier };
    X509 *first =
        ASN1_TIME_compare(X509_get0_notAfter(ca), X509_get0_notAfter(s->cert)) < 0 ? ca : s->cert;
    for (size_t i = 0; i < sizeof(kept) / sizeof(*kept); i++) {
        int at = X509_get_ext_by_NID(ca, kept[i], -1);
        CHECK(at < 0 || X509_add_ext(cert, X509_get_ext(ca, at), -1));
    }
    return x509_set_serial(cert) && X509_set_subject_name(cert, X509_get_subject_name(ca)) &&
           X509_set_pubkey(cert, X509_get0_pubkey(ca)) &&
           X509_set1_notBefore(cert, X509_get0_notBefore(ca)) &&
           X509_set1_notAfter(cert, X509_get0_notAfter(first));
}

const char *x509_sign_cross(const struct x509_signer *s, struct span ca, struct arena *arena,
                            struct x509_issued *out)
{
    if (s->cas_below_max < 1)
        return "the CA's path length does not permit it to sign another CA";
    X509 *cert = X509_new(), *subject = x509_load_cert(ca);
    CHECK(cert && x509_add_extension(cert, NULL, NID_netscape_comment, CERT_PKI_COMMENT));
    const char *why = sign(s, cert, subject && describe_cross(cert, subject, s), false, arena, out);
    X509_free(subject);
    return subject ? why : "the new CA's certificate is malformed";
}

/* ---- revocation lists ---- */

struct span x509_sign_crl(const struct x509_signer *s, const struct x509_crl_spec *spec,
                          struct arena *arena)
{
    X509_CRL *list = X509_CRL_new();
    ASN1_INTEGER *number = ASN1_INTEGER_new();
    ASN1_TIME *time = ASN1_TIME_new();
    AUTHORITY_KEYID id = { .keyid = ASN1_OCTET_STRING_dup(X509_get0_subject_key_id(s->cert)) };
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(list && number && time && out);
    bool good =
        X509_CRL_set_version(list, X509_CRL_VERSION_2) &&
        X509_CRL_set_issuer_name(list, X509_get_subject_name(s->cert)) &&
        ASN1_TIME_set(time, spec->from_s) && X509_CRL_set1_lastUpdate(list, time) &&
        ASN1_TIME_set(time, spec->next_update_s) && X509_CRL_set1_nextUpdate(list, time) &&
        (!id.keyid || X509_CRL_add1_ext_i2d(list, NID_authority_key_identifier, &id, 0, 0) == 1) &&
        ASN1_INTEGER_set_int64(number, spec->number) &&
        X509_CRL_add1_ext_i2d(list, NID_crl_number, number, 0, 0) == 1;
    for (size_t i = 0; good && i < spec->n; i++) {
        const char *serial = arena_text(arena, spec->revoked[i].serial);
        good = !serial[strspn(serial, "0123456789abcdef")] &&
               ASN1_TIME_set(time, spec->revoked[i].at_s) && x509_add_revoked(list, serial, time);
    }
    good = good && X509_CRL_sort(list) &&
           X509_CRL_sign(list, s->key, x509_digest_for(s->key)) > 0 &&
           PEM_write_bio_X509_CRL(out, list);
    ASN1_OCTET_STRING_free(id.keyid);
    ASN1_TIME_free(time);
    ASN1_INTEGER_free(number);
    X509_CRL_free(list);
    return x509_take_output(out, good, arena);
}

bool x509_crls_list(struct span crls, struct span serial, struct arena *arena)
{
    struct span label, der;
    bool found = false;
    while (!found && x509_next_block(&crls, arena, &label, &der)) {
        X509_CRL *list = x509_decode(der, ASN1_ITEM_rptr(X509_CRL));
        const STACK_OF(X509_REVOKED) *all = list ? X509_CRL_get_REVOKED(list) : NULL;
        for (int i = 0; !found && i < sk_X509_REVOKED_num(all); i++) {
            const ASN1_INTEGER *one = X509_REVOKED_get0_serialNumber(sk_X509_REVOKED_value(all, i));
            found = span_equal(x509_hex(x509_bytes(one), arena), serial);
        }
        X509_CRL_free(list);
    }
    return found;
}
