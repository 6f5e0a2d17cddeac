/* TLS session resumption. A resumed handshake neither presents nor verifies the peer's certificate
 * chain. Each ticket therefore records when that chain expires, and is not accepted afterwards. A
 * change of the trusted CAs or the revocations also invalidates tickets: it creates a new TLS
 * context, which cannot decrypt the tickets of the old one.
 *
 * A portable ticket is an exception. Its keys derive from the server's certificate and private key,
 * so it holds after a restart and on every member with that certificate. Whoever has the private
 * key can pose as the server anyway, and must gain nothing else. So a ticket is portable only if it
 * names no client, and only in TLS 1.3, where its secret does not decrypt recorded traffic. */
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include "base/check.h"
#include "io/tls/tls_int.h"

enum { SECRET_BYTES = 32, NAME_BYTES = 16, IV_BYTES = 16, PORTABLE_LIFETIME_S = 24 * 3600 };

/* The first byte of a ticket's name. The rest is random, and gives each ticket its own keys. */
enum ticket_kind { TICKET_LOCAL, TICKET_PORTABLE, TICKET_KINDS };

/* Belongs to its SSL_CTX. */
struct ticket_secrets {
    uint8_t of[TICKET_KINDS][SECRET_BYTES];
};

static void free_secrets(void *parent, void *data, CRYPTO_EX_DATA *all, int index, long n, void *p)
{
    (void)parent, (void)all, (void)index, (void)n, (void)p;
    OPENSSL_clear_free(data, sizeof(struct ticket_secrets));
}

static int secrets_index(void)
{
    static int index = -1; /* contexts are opened by one thread */
    if (index < 0)
        index = SSL_CTX_get_ex_new_index(0, NULL, NULL, NULL, free_secrets);
    CHECK(index >= 0);
    return index;
}

static bool is_portable(const SSL *ssl, SSL_SESSION *session)
{
    return SSL_version(ssl) == TLS1_3_VERSION && !SSL_SESSION_get0_peer(session) &&
           !(SSL_get_verify_mode(ssl) & SSL_VERIFY_FAIL_IF_NO_PEER_CERT);
}

/* Sets the keys of a new ticket, or of one that a client shows. See
 * SSL_CTX_set_tlsext_ticket_key_evp_cb(3) for the results. */
static int set_ticket_keys(SSL *ssl, unsigned char *name, unsigned char *iv, EVP_CIPHER_CTX *cipher,
                           EVP_MAC_CTX *mac, int is_new)
{
    const struct ticket_secrets *s = SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), secrets_index());
    if (is_new) {
        if (RAND_bytes(name, NAME_BYTES) != 1 || RAND_bytes(iv, IV_BYTES) != 1)
            return -1;
        name[0] = is_portable(ssl, SSL_get_session(ssl)) ? TICKET_PORTABLE : TICKET_LOCAL;
    }
    if (name[0] >= TICKET_KINDS)
        return 0;
    uint8_t keys[2 * SECRET_BYTES];
    char digest[] = "SHA256";
    const OSSL_PARAM params[] = {
        OSSL_PARAM_utf8_string(OSSL_MAC_PARAM_DIGEST, digest, sizeof(digest) - 1), OSSL_PARAM_END
    };
    bool good = HMAC(EVP_sha512(), s->of[name[0]], SECRET_BYTES, name, NAME_BYTES, keys, NULL) &&
                EVP_CipherInit_ex(cipher, EVP_aes_256_cbc(), NULL, keys, iv, is_new) == 1 &&
                EVP_MAC_init(mac, keys + SECRET_BYTES, SECRET_BYTES, params) == 1;
    OPENSSL_cleanse(keys, sizeof(keys));
    /* A client of TLS 1.3 uses a ticket only once (RFC 8446 C.4), so it gets a new one. */
    return !good ? -1 : !is_new && SSL_version(ssl) == TLS1_3_VERSION ? 2 : 1;
}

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
    if (is_portable(ssl, SSL_get_session(ssl)))
        SSL_SESSION_set_timeout(SSL_get_session(ssl), PORTABLE_LIFETIME_S);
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

/* A client that resumes does not see the certificate, and would not notice its expiry. */
static bool own_certificate_has_expired(const SSL *ssl)
{
    const X509 *own = SSL_get_certificate(ssl);
    return own && X509_cmp_current_time(X509_get0_notAfter(own)) <= 0;
}

static SSL_TICKET_RETURN read_ticket(SSL *ssl, SSL_SESSION *session, const unsigned char *name,
                                     size_t name_len, SSL_TICKET_STATUS status, void *context)
{
    void *data = NULL;
    size_t len = 0;
    int64_t ends = 0;
    (void)context;
    bool good = (status == SSL_TICKET_SUCCESS || status == SSL_TICKET_SUCCESS_RENEW) && name_len &&
                (name[0] == TICKET_LOCAL || is_portable(ssl, session));
    if (good && SSL_SESSION_get0_ticket_appdata(session, &data, &len) == 1 && len >= sizeof(ends))
        memcpy(&ends, data, sizeof(ends));
    /* Use <=, because OpenSSL too treats a certificate as expired when the time equals notAfter. */
    if (!good || ends <= time(NULL) || own_certificate_has_expired(ssl))
        return SSL_TICKET_RETURN_IGNORE_RENEW; /* forces a full handshake */
    return status == SSL_TICKET_SUCCESS ? SSL_TICKET_RETURN_USE : SSL_TICKET_RETURN_USE_RENEW;
}

void tls_enable_session_tickets(SSL_CTX *ctx)
{
    /* Turn off the session cache, so that a session can be resumed only with a ticket. read_ticket
     * checks that the certificate has not expired, which the cache would not do. */
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_session_ticket_cb(ctx, write_ticket, read_ticket, NULL);
    /* Without a new key exchange, the ticket's secret would decrypt the resumed connection. */
    SSL_CTX_clear_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX);
    struct ticket_secrets *s = OPENSSL_malloc(sizeof(*s));
    CHECK(s && RAND_priv_bytes((unsigned char *)s, sizeof(*s)) == 1);
    CHECK(SSL_CTX_set_ex_data(ctx, secrets_index(), s) == 1);
    CHECK(SSL_CTX_set_tlsext_ticket_key_evp_cb(ctx, set_ticket_keys) == 1);
}

void tls_derive_portable_ticket_secret(SSL_CTX *ctx)
{
    struct ticket_secrets *s = SSL_CTX_get_ex_data(ctx, secrets_index());
    unsigned char *key = NULL, *cert = NULL;
    int key_len = i2d_PrivateKey(SSL_CTX_get0_privatekey(ctx), &key);
    int cert_len = i2d_X509(SSL_CTX_get0_certificate(ctx), &cert);
    /* A key that cannot be exported leaves the random secret in place. */
    if (key_len > 0 && cert_len > 0)
        CHECK(
            HMAC(EVP_sha256(), key, key_len, cert, (size_t)cert_len, s->of[TICKET_PORTABLE], NULL));
    OPENSSL_clear_free(key, key_len > 0 ? (size_t)key_len : 0);
    OPENSSL_free(cert);
    ERR_clear_error();
}

/* ---- the client's side ---- */

enum { SESSIONS_MAX = 32 };

/* The last session with each server. They belong to their SSL_CTX. */
struct sessions {
    struct session {
        char *server;
        SSL_SESSION *last;
        int64_t ends_s; /* when the server's certificate chain expires */
    } all[SESSIONS_MAX];
    size_t added;
};

static CRYPTO_ONCE sessions_once = CRYPTO_ONCE_STATIC_INIT;
static int sessions_index;

static void forget_session(struct session *s)
{
    free(s->server);
    SSL_SESSION_free(s->last);
    *s = (struct session){ .server = NULL };
}

static void free_sessions(void *parent, void *data, CRYPTO_EX_DATA *all, int index, long n, void *p)
{
    struct sessions *sessions = data;
    (void)parent, (void)all, (void)index, (void)n, (void)p;
    for (size_t i = 0; sessions && i < SESSIONS_MAX; i++)
        forget_session(&sessions->all[i]);
    free(sessions);
}

static void make_sessions_index(void)
{
    sessions_index = SSL_CTX_get_ex_new_index(0, NULL, NULL, NULL, free_sessions);
}

/* Returns the place for the connection's server, which may be taken from the oldest one. */
static struct session *find_session(const SSL *ssl)
{
    struct sessions *sessions = SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), sessions_index);
    const char *server = SSL_get_app_data(ssl);
    for (size_t i = 0; i < SESSIONS_MAX; i++)
        if (sessions->all[i].server && strcmp(sessions->all[i].server, server) == 0)
            return &sessions->all[i];
    struct session *s = &sessions->all[sessions->added++ % SESSIONS_MAX];
    forget_session(s);
    s->server = strdup(server);
    CHECK(s->server != NULL);
    return s;
}

/* Connections and the context exchange only copies, because OpenSSL invalidates the session of a
 * connection that breaks. */
static int keep_session(SSL *ssl, SSL_SESSION *session)
{
    struct session *s = SSL_get_app_data(ssl) ? find_session(ssl) : NULL;
    /* A resumed session has no chain, so it may only replace the one that it comes from. */
    if (!s ||
        (SSL_session_reused(ssl) && (!s->last || X509_cmp(SSL_SESSION_get0_peer(s->last),
                                                          SSL_SESSION_get0_peer(session)) != 0)))
        return 0;
    if (!SSL_session_reused(ssl))
        s->ends_s = chain_ends_s(ssl);
    SSL_SESSION_free(s->last);
    s->last = SSL_SESSION_dup(session);
    return 0;
}

void tls_offer_session(SSL *ssl, char *server)
{
    SSL_CTX *ctx = SSL_get_SSL_CTX(ssl);
    CHECK(CRYPTO_THREAD_run_once(&sessions_once, make_sessions_index) && sessions_index >= 0);
    if (!SSL_CTX_get_ex_data(ctx, sessions_index)) {
        struct sessions *sessions = calloc(1, sizeof(*sessions));
        CHECK(sessions && SSL_CTX_set_ex_data(ctx, sessions_index, sessions) == 1);
        SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_CLIENT | SSL_SESS_CACHE_NO_INTERNAL);
        SSL_CTX_sess_set_new_cb(ctx, keep_session);
    }
    CHECK(SSL_set_app_data(ssl, server) == 1);
    const struct session *s = find_session(ssl);
    SSL_SESSION *copy = s->last && s->ends_s > time(NULL) ? SSL_SESSION_dup(s->last) : NULL;
    CHECK(!copy || SSL_set_session(ssl, copy) == 1);
    SSL_SESSION_free(copy);
}
