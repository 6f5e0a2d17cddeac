/* TLS session resumption. A resumed handshake neither presents nor verifies the peer's certificate
 * chain, so each ticket records when that chain expires and is not accepted afterwards. Other
 * changes (trusted CAs, revocations) create a new context, which cannot decrypt the old context's
 * tickets. */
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

/* Stores the chain's expiry in a new ticket. A resumed session keeps the expiry from its own
 * ticket. */
static int write_ticket(SSL *ssl, void *context)
{
    (void)context;
    if (SSL_session_reused(ssl))
        return 1;
    int64_t ends = chain_ends_s(ssl);
    return SSL_SESSION_set1_ticket_appdata(SSL_get_session(ssl), &ends, sizeof(ends));
}

static SSL_TICKET_RETURN read_ticket(SSL *ssl, SSL_SESSION *session, const unsigned char *name,
                                     size_t name_len, SSL_TICKET_STATUS status, void *context)
{
    void *data = NULL;
    size_t len = 0;
    int64_t ends = 0;
    (void)ssl, (void)name, (void)name_len, (void)context;
    bool good = status == SSL_TICKET_SUCCESS || status == SSL_TICKET_SUCCESS_RENEW;
    if (good && SSL_SESSION_get0_ticket_appdata(session, &data, &len) == 1 && len == sizeof(ends))
        memcpy(&ends, data, sizeof(ends));
    if (!good || ends <= time(NULL)) /* OpenSSL refuses a certificate from its notAfter on. */
        return SSL_TICKET_RETURN_IGNORE_RENEW; /* forces a full handshake */
    return status == SSL_TICKET_SUCCESS ? SSL_TICKET_RETURN_USE : SSL_TICKET_RETURN_USE_RENEW;
}

void tls_resume_open(SSL_CTX *ctx)
{
    /* Disables the session cache, so that sessions resume only by tickets, whose certificate expiry
     * is checked. */
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_session_ticket_cb(ctx, write_ticket, read_ticket, NULL);
}
