/* TLS session resumption. A resumed handshake neither presents nor verifies the peer's certificate
 * chain. Each ticket therefore records when that chain expires, and is not accepted afterwards. A
 * change of the trusted CAs or the revocations also invalidates tickets: it creates a new TLS
 * context, which cannot decrypt the tickets of the old one. */
#include <string.h>
#include <time.h>
#include "io/tls/tls_int.h"

/* Returns the earliest expiry in the peer's certificate chain, or INT64_MAX if there is no
 * chain. */
static int64_t chain_ends_s(const SSL *ssl)
{
    STACK_OF(X509) *chain = SSL_get0_verified_chain(ssl);
    int64_t ends = INT64_MAX;
    for (int i = 0; i < sk_X509_num(chain); i++) {
        struct tm t;
        if (ASN1_TIME_to_tm(X509_get0_notAfter(sk_X509_value(chain, i)), &t) != 1)
            return 0;
        int64_t at = timegm(&t);
        ends = at < ends ? at : ends;
    }
    return ends;
}

/* Allocates a buffer with the chain's intermediate CA certificates in DER form. Its first `offset`
 * bytes are left free for the caller. Returns NULL on failure. The caller frees the buffer with
 * OPENSSL_free. */
static unsigned char *encode_intermediates(const SSL *ssl, size_t offset, size_t *len)
{
    STACK_OF(X509) *chain = SSL_get0_verified_chain(ssl);
    int anchor = sk_X509_num(chain) - 1;
    *len = offset;
    for (int i = 1; i < anchor; i++) {
        int size = i2d_X509(sk_X509_value(chain, i), NULL);
        if (size <= 0)
            return NULL;
        *len += (size_t)size;
    }
    unsigned char *data = OPENSSL_zalloc(*len + 1);
    if (!data)
        return NULL;
    unsigned char *at = data + offset;
    for (int i = 1; i < anchor; i++)
        i2d_X509(sk_X509_value(chain, i), &at);
    return data;
}

void tls_append_peer_intermediate_certs(const SSL *ssl, struct buf *out)
{
    void *data = NULL;
    size_t len = 0;
    if (SSL_session_reused(ssl)) {
        SSL_SESSION_get0_ticket_appdata(SSL_get_session(ssl), &data, &len);
        if (len > sizeof(int64_t))
            buf_span(out, span_from(span_of(data, len), sizeof(int64_t)));
        return;
    }
    data = encode_intermediates(ssl, 0, &len);
    if (data && len)
        buf_put(out, data, len);
    OPENSSL_free(data);
}

/* Called when OpenSSL creates a TLS session ticket. Stores two facts about the client's certificate
 * chain in the ticket: when it expires, and its intermediate CAs. A resumed session is skipped,
 * because it already has this data from its previous ticket. */
static int write_ticket(SSL *ssl, void *context)
{
    (void)context;
    if (SSL_session_reused(ssl))
        return 1;
    int64_t ends = chain_ends_s(ssl);
    size_t len = 0;
    unsigned char *data = encode_intermediates(ssl, sizeof(ends), &len);
    if (!data)
        return 0;
    memcpy(data, &ends, sizeof(ends));
    int stored = SSL_SESSION_set1_ticket_appdata(SSL_get_session(ssl), data, len);
    OPENSSL_free(data);
    return stored;
}

static SSL_TICKET_RETURN read_ticket(SSL *ssl, SSL_SESSION *session, const unsigned char *name,
                                     size_t name_len, SSL_TICKET_STATUS status, void *context)
{
    void *data = NULL;
    size_t len = 0;
    int64_t ends = 0;
    (void)ssl, (void)name, (void)name_len, (void)context;
    bool good = status == SSL_TICKET_SUCCESS || status == SSL_TICKET_SUCCESS_RENEW;
    if (good && SSL_SESSION_get0_ticket_appdata(session, &data, &len) == 1 && len >= sizeof(ends))
        memcpy(&ends, data, sizeof(ends));
    /* Use <=, because OpenSSL too treats a certificate as expired when the time equals notAfter. */
    if (!good || ends <= time(NULL))
        return SSL_TICKET_RETURN_IGNORE_RENEW; /* forces a full handshake */
    return status == SSL_TICKET_SUCCESS ? SSL_TICKET_RETURN_USE : SSL_TICKET_RETURN_USE_RENEW;
}

void tls_enable_session_tickets(SSL_CTX *ctx)
{
    /* Turn off the session cache, so that a session can be resumed only with a ticket. read_ticket
     * checks that the certificate has not expired, which the cache would not do. */
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_session_ticket_cb(ctx, write_ticket, read_ticket, NULL);
}
