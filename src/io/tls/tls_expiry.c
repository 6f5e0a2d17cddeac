/* Finds when a context's certificates, and those of the CAs that it trusts, expire. */
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <time.h>
#include "io/tls/tls_int.h"

static int64_t end_of(const X509 *cert)
{
    struct tm t;
    return cert && ASN1_TIME_to_tm(X509_get0_notAfter(cert), &t) == 1 ? timegm(&t) : 0;
}

static int64_t earlier(int64_t a, int64_t b)
{
    return a && (!b || a < b) ? a : b;
}

/* True if `all` has a certificate with the same subject and key as `ca` that expires later.
 * Verification then uses that certificate instead of `ca`. */
static bool is_renewed(STACK_OF(X509_OBJECT) * all, X509 *ca)
{
    for (int i = 0; i < sk_X509_OBJECT_num(all); i++) {
        X509 *other = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i));
        if (other && X509_subject_name_cmp(other, ca) == 0 && end_of(other) > end_of(ca) &&
            EVP_PKEY_eq(X509_get0_pubkey(other), X509_get0_pubkey(ca)) == 1)
            return true;
    }
    return false;
}

static bool has_signed(X509 *ca, X509 *cert)
{
    return cert && X509_check_issued(ca, cert) == X509_V_OK &&
           X509_verify(cert, X509_get0_pubkey(ca)) == 1;
}

/* Returns the earliest expiry time among the trusted CAs, because a client or member may depend on
 * any of them.
 *
 * A CA that has already expired is assumed to be unused and is ignored, unless it signed our own
 * certificate chain. If that leaves no CA at all, the result is the earliest expiry time among the
 * ignored ones. */
static int64_t find_ca_end(SSL_CTX *ctx, X509 *chain_top)
{
    STACK_OF(X509_OBJECT) *all = X509_STORE_get0_objects(SSL_CTX_get_cert_store(ctx));
    int64_t needed = 0, leftover = 0;
    for (int i = 0; i < sk_X509_OBJECT_num(all); i++) {
        X509 *ca = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(all, i));
        if (!ca || is_renewed(all, ca))
            continue;
        if (X509_cmp_current_time(X509_get0_notAfter(ca)) > 0 || has_signed(ca, chain_top))
            needed = earlier(needed, end_of(ca));
        else
            leftover = earlier(leftover, end_of(ca));
    }
    return needed ? needed : leftover;
}

void tls_context_compute_expiry(struct tls_context *c)
{
    STACK_OF(X509) *chain = NULL;
    X509 *top = SSL_CTX_get0_certificate(c->ctx);
    c->end_s = end_of(top);
    SSL_CTX_get0_chain_certs(c->ctx, &chain);
    for (int i = 0; i < sk_X509_num(chain); i++) {
        top = sk_X509_value(chain, i);
        c->end_s = earlier(c->end_s, end_of(top));
    }
    c->ca_end_s = c->o.ca_file ? find_ca_end(c->ctx, top) : 0;
    ERR_clear_error();
}

int64_t tls_context_cert_expiry_s(const struct tls_context *c)
{
    return c ? c->end_s : 0;
}

int64_t tls_context_ca_expiry_s(const struct tls_context *c)
{
    return c ? c->ca_end_s : 0;
}
