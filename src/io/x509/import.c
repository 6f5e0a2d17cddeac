/* Reads certificates that others have made, and judges a CA that is to be imported. */
#include "base/format.h"
#include "io/x509/x509_int.h"

X509 *x509_load_cert(struct span text)
{
    X509 *cert = x509_decode(text, ASN1_ITEM_rptr(X509));
    if (cert)
        return cert;
    STACK_OF(X509) *all = x509_load_certs(text);
    cert = sk_X509_shift(all);
    sk_X509_pop_free(all, X509_free);
    return cert;
}

static bool is_ca(X509 *cert)
{
    return X509_check_ca(cert) == 1; /* the other positive results are for obsolete forms */
}

bool x509_read_facts(struct span certificate, struct arena *arena, struct x509_facts *out)
{
    X509 *cert = x509_load_cert(certificate);
    *out = (struct x509_facts){ 0 };
    if (!cert)
        return false;
    const ASN1_OCTET_STRING *id = X509_get0_subject_key_id(cert);
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    *out = (struct x509_facts){
        .serial = x509_hex(x509_bytes(X509_get0_serialNumber(cert)), arena),
        .subject = x509_name_text(X509_get_subject_name(cert), arena),
        .issuer = x509_name_text(X509_get_issuer_name(cert), arena),
        .key_id = id ? x509_hex(x509_bytes(id), arena) : SPAN_NONE,
        .public_key = x509_encode(X509_get_X509_PUBKEY(cert), ASN1_ITEM_rptr(X509_PUBKEY), arena),
        .key = x509_key_kind(X509_get0_pubkey(cert)),
        .from_s = x509_seconds(X509_get0_notBefore(cert)),
        .until_s = x509_seconds(X509_get0_notAfter(cert)),
        .is_ca = is_ca(cert),
        .is_self_signed = X509_self_signed(cert, 1) == 1,
    };
    x509_read_names(X509_get_subject_name(cert), names, arena, &out->names, NULL);
    GENERAL_NAMES_free(names);
    X509_free(cert);
    ERR_clear_error();
    return true;
}

bool x509_is_related(struct span chain, struct span trusted)
{
    STACK_OF(X509) *ours = x509_load_certs(chain), *theirs = x509_load_certs(trusted);
    bool related = false;
    for (int i = 0; i < sk_X509_num(ours); i++)
        for (int k = 0; !related && k < sk_X509_num(theirs); k++) {
            X509 *cert = sk_X509_value(ours, i);
            EVP_PKEY *key = X509_get0_pubkey(sk_X509_value(theirs, k));
            related = key && (EVP_PKEY_eq(X509_get0_pubkey(cert), key) == 1 ||
                              X509_verify(cert, key) == 1);
        }
    sk_X509_pop_free(ours, X509_free);
    sk_X509_pop_free(theirs, X509_free);
    ERR_clear_error();
    return related;
}

static const char *blame(X509 *cert, const char *what, struct arena *arena)
{
    return arena_format(arena, "the certificate \"%.*s\" %s",
                        SPAN_ARG(x509_name_text(X509_get_subject_name(cert), arena)), what);
}

/* Returns what is wrong with a certificate that has `depth` CAs below it in the chain, or NULL. */
static const char *find_fault(X509 *cert, int depth, int64_t now_s)
{
    if (!is_ca(cert))
        return "is not a CA; it needs the basic constraint CA:TRUE and the key usage keyCertSign";
    if (!depth && !(X509_get_key_usage(cert) & KU_CRL_SIGN))
        return "may not sign CRLs; it needs the key usage cRLSign";
    if (x509_seconds(X509_get0_notAfter(cert)) <= now_s)
        return "has expired; renew it";
    if (x509_seconds(X509_get0_notBefore(cert)) > now_s)
        return "is not valid yet; check the clocks";
    if (X509_get_pathlen(cert) >= 0 && X509_get_pathlen(cert) < depth)
        return "has a path length that does not permit the CAs below it";
    return NULL;
}

/* Removes and returns the issuer of `below`, or the certificate of `key` if `below` is NULL. */
static X509 *take_next(STACK_OF(X509) * all, X509 *below, const EVP_PKEY *key)
{
    for (int i = 0; i < sk_X509_num(all); i++) {
        X509 *one = sk_X509_value(all, i);
        if (below ? x509_has_signed(one, below) : X509_check_private_key(one, key) == 1) {
            for (int k = sk_X509_num(all) - 1; k > i; k--)
                if (X509_cmp(sk_X509_value(all, k), one) == 0)
                    X509_free(sk_X509_delete(all, k));
            return sk_X509_delete(all, i);
        }
    }
    return NULL;
}

static const char *order_chain(STACK_OF(X509) * all, const EVP_PKEY *key, int64_t now_s,
                               struct arena *arena, struct x509_ca *out)
{
    X509 *cert = take_next(all, NULL, key);
    const char *why = cert ? NULL : "no certificate matches the private key; check both files";
    for (int depth = 0; cert; depth++) {
        const char *fault = find_fault(cert, depth, now_s);
        struct span der = x509_encode(cert, ASN1_ITEM_rptr(X509), arena);
        out->chain = ARENA_JOIN(arena, out->chain, x509_der_to_pem(PEM_STRING_X509, der, arena));
        out->certificate = depth ? out->certificate : out->chain;
        why = fault ? blame(cert, fault, arena) : NULL;
        bool is_last = why || X509_self_signed(cert, 0) == 1;
        X509 *next = is_last ? NULL : take_next(all, cert, NULL);
        if (!is_last && !next && sk_X509_num(all))
            why = blame(
                cert,
                arena_format(arena, "lacks its issuer \"%.*s\"; add the certificate that signed it",
                             SPAN_ARG(x509_name_text(X509_get_issuer_name(cert), arena))),
                arena);
        X509_free(cert);
        cert = next;
    }
    if (!why && sk_X509_num(all))
        return blame(sk_X509_value(all, 0), "is not in the CA's chain; leave it out", arena);
    return why;
}

const char *x509_import_ca(struct span certificates, struct span private_key, int64_t now_s,
                           struct arena *arena, struct x509_ca *out)
{
    size_t n = x509_split_chain(certificates, arena).n;
    *out = (struct x509_ca){ 0 };
    if (n > X509_CHAIN_MAX)
        return arena_format(arena, "a CA's chain has at most %d certificates", X509_CHAIN_MAX);
    STACK_OF(X509) *all = x509_load_certs(certificates);
    EVP_PKEY *key = x509_load_key(private_key);
    const char *why;
    if (!n || n != (size_t)sk_X509_num(all))
        why = "a certificate is missing or malformed; send complete PEM blocks that start with "
              "-----BEGIN CERTIFICATE-----";
    else if (!key && span_contains(private_key, SPAN("ENCRYPTED")))
        why = "the private key is encrypted; decrypt it with `openssl pkey`";
    else if (!key)
        why = "the private key is missing or malformed; send it in PEM";
    else if (!(why = x509_check_strength(key, "the CA's", arena)) &&
             !(why = order_chain(all, key, now_s, arena, out)))
        out->private_key = x509_private_key(key, false, arena);
    sk_X509_pop_free(all, X509_free);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return why;
}
