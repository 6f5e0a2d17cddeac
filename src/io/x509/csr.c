/* Makes and reads certificate signing requests (RFC 2986). */
#include "base/check.h"
#include "base/format.h"
#include "io/x509/x509_int.h"

/* OpenSSL's X509_REQ, but with x509_spki for its key. */
typedef struct {
    ASN1_ENCODING encoding; /* the bytes that were signed */
    ASN1_INTEGER *version;
    X509_NAME *subject;
    x509_spki *key;
    STACK_OF(X509_ATTRIBUTE) * attributes;
} csr_info;

typedef struct {
    csr_info *info;
    X509_ALGOR *algorithm;
    ASN1_BIT_STRING *signature;
} csr_signed;

// clang-format off
ASN1_SEQUENCE_enc(csr_info, encoding, NULL) = {
    ASN1_SIMPLE(csr_info, version, ASN1_INTEGER),
    ASN1_SIMPLE(csr_info, subject, X509_NAME),
    ASN1_SIMPLE(csr_info, key, x509_spki),
    ASN1_IMP_SET_OF_OPT(csr_info, attributes, X509_ATTRIBUTE, 0),
} static_ASN1_SEQUENCE_END_ref(csr_info, csr_info)

ASN1_SEQUENCE(csr_signed) = {
    ASN1_SIMPLE(csr_signed, info, csr_info),
    ASN1_SIMPLE(csr_signed, algorithm, X509_ALGOR),
    ASN1_SIMPLE(csr_signed, signature, ASN1_BIT_STRING),
} static_ASN1_SEQUENCE_END(csr_signed)

/* Returns the DER of the first request in a PEM text, or else the input. */
static struct span find_request(struct span text, struct arena *arena)
// clang-format on
{
    struct span label, der;
    for (struct span rest = text; x509_next_block(&rest, arena, &label, &der);)
        if (span_is(label, PEM_STRING_X509_REQ) || span_is(label, PEM_STRING_X509_REQ_OLD))
            return der;
    return text;
}

/* Returns false if the extensions are malformed, or have two lists of names. */
static bool find_alt_names(const csr_info *info, GENERAL_NAMES **out)
{
    int at = X509at_get_attr_by_NID(info->attributes, NID_ext_req, -1), found = 0;
    if (at < 0)
        return true;
    X509_EXTENSIONS *all = ASN1_TYPE_unpack_sequence(
        ASN1_ITEM_rptr(X509_EXTENSIONS),
        X509_ATTRIBUTE_get0_type(X509at_get_attr(info->attributes, at), 0));
    if (all)
        *out = X509V3_get_d2i(all, NID_subject_alt_name, &found, NULL);
    sk_X509_EXTENSION_pop_free(all, X509_EXTENSION_free);
    return (*out || found == -1) && X509at_get_attr_by_NID(info->attributes, NID_ext_req, at) < 0;
}

static const char *read_names(const csr_info *info, struct arena *arena, struct x509_csr *out)
{
    GENERAL_NAMES *names = NULL;
    const char *why = NULL;
    if (!find_alt_names(info, &names))
        why = "the CSR's extensions are malformed; make a new CSR";
    else if (!x509_read_names(info->subject, names, arena, &out->names, out->subject))
        why = "the CSR has an unsupported name; use at most one common name, and only DNS names, "
              "IP addresses, URIs and e-mail addresses as alternative names";
    else if (X509_NAME_get_index_by_NID(info->subject, NID_serialNumber, -1) >= 0)
        why = "the CSR's subject has a serial number, which is not supported; remove it";
    GENERAL_NAMES_free(names);
    return why;
}

/* SHA-1 is good enough to show that the sender has the key, and Windows' certreq still uses it.
 * Ed25519 and RSA-PSS have no digest in their identifier. */
static const char *check_signature(const csr_signed *csr, EVP_PKEY *key)
{
    int digest;
    if (!OBJ_find_sigid_algs(OBJ_obj2nid(csr->algorithm->algorithm), &digest, NULL) ||
        (digest != NID_undef && digest != NID_sha1 && digest != NID_sha256 &&
         digest != NID_sha384 && digest != NID_sha512))
        return "the CSR is signed with an unsupported algorithm; use SHA-256";
    if (ASN1_item_verify(ASN1_ITEM_rptr(csr_info), csr->algorithm, csr->signature, csr->info,
                         key) != 1)
        return "the CSR's signature does not match its key; make a new CSR";
    return NULL;
}

const char *x509_read_csr(struct span text, struct arena *arena, struct x509_csr *out)
{
    *out = (struct x509_csr){ 0 };
    if (text.len > X509_CSR_BYTES_MAX)
        return arena_format(arena, "the CSR has more than %d bytes; ask for fewer names",
                            X509_CSR_BYTES_MAX);
    csr_signed *csr = x509_decode(find_request(text, arena), ASN1_ITEM_rptr(csr_signed));
    EVP_PKEY *key = csr ? x509_open_public_key(csr->info->key) : NULL;
    const char *why = csr ? x509_check_strength(key, "the CSR's", arena)
                          : "the CSR is malformed; send a complete PEM block that starts with "
                            "-----BEGIN CERTIFICATE REQUEST-----";
    if (!why && !(why = check_signature(csr, key)) && !(why = read_names(csr->info, arena, out))) {
        out->key = x509_key_kind(key);
        out->public_key = x509_encode(csr->info->key, ASN1_ITEM_rptr(x509_spki), arena);
    }
    EVP_PKEY_free(key);
    ASN1_item_free((ASN1_VALUE *)csr, ASN1_ITEM_rptr(csr_signed));
    ERR_clear_error();
    return why;
}

struct span x509_make_csr(struct span private_key, const struct cert_profile *profile,
                          struct arena *arena)
{
    EVP_PKEY *key = x509_load_key(private_key);
    X509_REQ *csr = X509_REQ_new();
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    X509_EXTENSIONS *extensions = NULL;
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(csr && names && out);
    bool good = key && x509_write_subject(profile, X509_REQ_get_subject_name(csr)) &&
                x509_write_alt_names(&profile->names, names);
    if (good && sk_GENERAL_NAME_num(names))
        good = X509V3_add1_i2d(&extensions, NID_subject_alt_name, names, 0, 0) == 1 &&
               X509_REQ_add_extensions(csr, extensions);
    good = good && X509_REQ_set_pubkey(csr, key) &&
           X509_REQ_sign(csr, key, x509_digest_for(key)) > 0 && PEM_write_bio_X509_REQ(out, csr);
    sk_X509_EXTENSION_pop_free(extensions, X509_EXTENSION_free);
    GENERAL_NAMES_free(names);
    X509_REQ_free(csr);
    EVP_PKEY_free(key);
    return x509_take_output(out, good, arena);
}
