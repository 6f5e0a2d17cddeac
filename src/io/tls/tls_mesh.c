/* Accepts client certificates from the service mesh's CA in addition to those from the configured
 * CAs. The mesh CA has a separate trust store, so that neither kind of CA can vouch for the other's
 * names. */
#include <openssl/err.h>
#include <openssl/pem.h>
#include "base/check.h"
#include "io/tls/tls_int.h"

static bool claims_mesh(X509 *cert)
{
    char organization[sizeof(TLS_MESH_ORGANIZATION) + 1] = "";
    if (cert)
        X509_NAME_get_text_by_NID(X509_get_issuer_name(cert), NID_organizationName, organization,
                                  sizeof(organization));
    return strcmp(organization, TLS_MESH_ORGANIZATION) == 0;
}

bool tls_mesh_cert_to_pem(X509 *cert, struct buf *out)
{
    char *text;
    if (!claims_mesh(cert))
        return false;
    BIO *pem = BIO_new(BIO_s_mem());
    CHECK(pem != NULL);
    PEM_write_bio_X509(pem, cert);
    long len = BIO_get_mem_data(pem, &text);
    buf_put(out, text, (size_t)len);
    BIO_free(pem);
    return true;
}

static int verify(X509_STORE_CTX *store, void *context)
{
    const struct tls_context *c = context;
    /* Skip OpenSSL's verification in two cases:
     * - The certificate claims a mesh identity. It is verified after the handshake instead.
     * - The listener has no client CA. An ordinary certificate then identifies no user. */
    if (claims_mesh(X509_STORE_CTX_get0_cert(store)) || !c->o.ca_file)
        return 1;
    return X509_verify_cert(store);
}

/* Makes the TLS handshake request a client certificate. The request lists the acceptable CAs, so
 * that browsers do not offer their users' unrelated personal certificates. */
void tls_request_mesh_client_cert(struct tls_context *c, SSL *ssl)
{
    SSL_CTX_set_cert_verify_callback(c->ctx, verify, c);
    STACK_OF(X509_NAME) *names = SSL_dup_CA_list(c->mesh_roots);
    const STACK_OF(X509_NAME) *own = SSL_CTX_get_client_CA_list(c->ctx);
    for (int i = 0; i < sk_X509_NAME_num(own); i++)
        CHECK(sk_X509_NAME_push(names, X509_NAME_dup(sk_X509_NAME_value(own, i))) > 0);
    SSL_set_client_CA_list(ssl, names);
    if (c->o.ca_file)
        return;
    SSL_set_verify(ssl, SSL_VERIFY_PEER, NULL);
    /* Use a separate session ID context, so that the client cannot resume a TLS session in which no
     * client certificate was requested. The client would stay anonymous in such a session. */
    static const unsigned char context[] = "mesh";
    CHECK(SSL_set_session_id_context(ssl, context, sizeof(context)) == 1);
}

void tls_context_request_mesh_client_certs(struct tls_context *c, struct span roots)
{
    sk_X509_NAME_pop_free(c->mesh_roots, X509_NAME_free);
    c->mesh_roots = NULL;
    if (!roots.len)
        return;
    BIO *pem = BIO_new_mem_buf(roots.data, (int)roots.len);
    c->mesh_roots = sk_X509_NAME_new_null();
    CHECK(pem && c->mesh_roots);
    for (X509 *root; (root = PEM_read_bio_X509(pem, NULL, NULL, NULL)) != NULL; X509_free(root))
        CHECK(sk_X509_NAME_push(c->mesh_roots, X509_NAME_dup(X509_get_subject_name(root))) > 0);
    ERR_clear_error(); /* OpenSSL reports the end of the PEM text as an error */
    BIO_free(pem);
}
