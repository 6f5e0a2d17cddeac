#include "io/tls/tls.h"
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "io/tls/tls_int.h"

struct tls {
    SSL *ssl;
    BIO *in, *out; /* owned by ssl */
    enum tls_name named_by;
    bool nameless; /* no authority vouches for the names in the peer's certificate */
    char why[256];
    char *server; /* see tls_resume */
};

struct tls *tls_open(struct tls_context *c, const char *host)
{
    struct tls *t = calloc(1, sizeof(*t));
    CHECK(t != NULL);
    t->named_by = c->o.named_by;
    t->ssl = SSL_new(c->ctx);
    t->in = BIO_new(BIO_s_mem());
    t->out = BIO_new(BIO_s_mem());
    CHECK(t->ssl && t->in && t->out);
    SSL_set_bio(t->ssl, t->in, t->out);
    if (!c->o.client) {
        t->nameless = !c->o.ca_file;
        if (c->mesh_roots)
            tls_request_mesh_client_cert(c, t->ssl);
        SSL_set_accept_state(t->ssl);
        return t;
    }
    SSL_set_connect_state(t->ssl);
    if (host && !c->o.skip_verify) {
        X509_VERIFY_PARAM *param = SSL_get0_param(t->ssl);
        if (X509_VERIFY_PARAM_set1_ip_asc(param, host) != 1)
            CHECK(X509_VERIFY_PARAM_set1_host(param, host, 0) == 1);
    }
    if (host)
        SSL_set_tlsext_host_name(t->ssl, (uintptr_t)host); /* the macro casts it to void * */
    return t;
}

void tls_resume(struct tls *t, const char *address)
{
    const char *host = SSL_get_servername(t->ssl, TLSEXT_NAMETYPE_host_name);
    CHECK(!t->server && asprintf(&t->server, "%s %s", host ? host : "", address) > 0);
    tls_offer_session(t->ssl, t->server);
}

bool tls_is_resumed(const struct tls *t)
{
    return SSL_session_reused(t->ssl);
}

void tls_close(struct tls *t)
{
    SSL_free(t->ssl);
    free(t->server);
    free(t);
}

static void take_output(struct tls *t, struct buf *wire)
{
    for (size_t waiting; (waiting = BIO_ctrl_pending(t->out)) > 0;) {
        uint8_t *room = buf_room(wire, waiting);
        int n = BIO_read(t->out, room, (int)waiting);
        CHECK(n > 0);
        wire->len += (size_t)n;
    }
}

static enum err broken(struct tls *t, struct buf *wire)
{
    unsigned long code = ERR_peek_last_error();
    long verdict = SSL_get_verify_result(t->ssl);
    char text[160] = "the peer closed in the middle";
    if (code && ERR_reason_error_string(code))
        snprintf(text, sizeof(text), "%s", ERR_reason_error_string(code));
    else if (code)
        ERR_error_string_n(code, text, sizeof(text));
    if (verdict == X509_V_OK)
        snprintf(t->why, sizeof(t->why), "%s", text);
    else
        snprintf(t->why, sizeof(t->why), "%s: %s", text, X509_verify_cert_error_string(verdict));
    ERR_clear_error();
    take_output(t, wire);
    return ERR_IO;
}

static enum err handshake(struct tls *t, struct buf *wire)
{
    if (SSL_is_init_finished(t->ssl))
        return ERR_OK;
    int n = SSL_do_handshake(t->ssl);
    if (n != 1 && SSL_get_error(t->ssl, n) != SSL_ERROR_WANT_READ)
        return broken(t, wire);
    take_output(t, wire);
    return ERR_OK;
}

enum err tls_start(struct tls *t, struct buf *wire)
{
    return SSL_is_server(t->ssl) ? ERR_OK : handshake(t, wire);
}

enum { RECORD_BYTES = 16384, READ_BYTES_MIN = 1024 };

static enum err read_plain(struct tls *t, struct buf *plain, struct buf *wire, bool *ended)
{
    for (;;) {
        /* The last read finds nothing, so it should not make the buffer grow and move. */
        size_t left = plain->cap - plain->len;
        size_t most = left >= READ_BYTES_MIN && left < RECORD_BYTES ? left : RECORD_BYTES;
        uint8_t *room = buf_room(plain, most);
        int n = SSL_read(t->ssl, room, (int)most);
        if (n > 0) {
            plain->len += (size_t)n;
            continue;
        }
        int why = SSL_get_error(t->ssl, n);
        if (why == SSL_ERROR_ZERO_RETURN)
            *ended = true;
        else if (why != SSL_ERROR_WANT_READ)
            return broken(t, wire);
        take_output(t, wire);
        return ERR_OK;
    }
}

enum err tls_feed(struct tls *t, struct span in, struct buf *plain, struct buf *wire, bool *ended)
{
    *ended = false;
    if (in.len)
        CHECK(BIO_write(t->in, in.data, (int)in.len) == (int)in.len);
    ERR_clear_error();
    enum err e = handshake(t, wire);
    if (e != ERR_OK || !SSL_is_init_finished(t->ssl))
        return e;
    return read_plain(t, plain, wire, ended);
}

enum err tls_write(struct tls *t, struct span plain, struct buf *wire)
{
    CHECK(SSL_is_init_finished(t->ssl));
    ERR_clear_error();
    (void)buf_room(wire, plain.len + (plain.len / SSL3_RT_MAX_PLAIN_LENGTH + 1) * 32);
    /* Each SSL_write makes one record. It is taken at once, because the BIO keeps its largest size
     * for as long as the connection lasts, and no limit counts that memory. */
    while (plain.len) {
        int most = plain.len > (1 << 20) ? 1 << 20 : (int)plain.len;
        int n = SSL_write(t->ssl, plain.data, most);
        if (n <= 0)
            return broken(t, wire);
        plain = span_from(plain, (size_t)n);
        take_output(t, wire);
    }
    return ERR_OK;
}

void tls_goodbye(struct tls *t, struct buf *wire)
{
    if (SSL_is_init_finished(t->ssl))
        SSL_shutdown(t->ssl);
    ERR_clear_error();
    take_output(t, wire);
}

bool tls_ready(const struct tls *t)
{
    return SSL_is_init_finished(t->ssl);
}

bool tls_is_h2(const struct tls *t)
{
    const unsigned char *name;
    unsigned len;
    SSL_get0_alpn_selected(t->ssl, &name, &len);
    return len == 2 && memcmp(name, "h2", 2) == 0;
}

const char *tls_why(const struct tls *t)
{
    return t->why;
}

/* "root" and "root", a zero byte, "@evil" are two names. */
static void tell_name(const unsigned char *text, int len, struct buf *out)
{
    if (len > 0 && len <= TLS_NAME_MAX && !memchr(text, 0, (size_t)len))
        buf_put(out, text, (size_t)len);
}

static void common_name(const X509 *cert, struct buf *out)
{
    const X509_NAME *subject = X509_get_subject_name(cert);
    int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    unsigned char *text = NULL;
    if (at < 0)
        return;
    const ASN1_STRING *name = X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at));
    int len = ASN1_STRING_to_UTF8(&text, name);
    tell_name(text, len, out);
    OPENSSL_free(text);
}

/* All three kinds are IA5Strings (RFC 5280 4.2.1.6): ASCII. */
static void alternative_name(X509 *cert, int kind, struct buf *out)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    const ASN1_IA5STRING *one = NULL;
    int found = 0;
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        int type;
        const void *value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(names, i), &type);
        if (type == kind) {
            one = value;
            found++;
        }
    }
    const unsigned char *text = one ? ASN1_STRING_get0_data(one) : NULL;
    int len = one ? ASN1_STRING_length(one) : 0, ascii = 0;
    while (ascii < len && text[ascii] < 0x80)
        ascii++;
    if (found == 1 && ascii == len)
        tell_name(text, len, out);
    GENERAL_NAMES_free(names);
}

bool tls_peer_mesh(const struct tls *t, struct buf *out)
{
    return tls_mesh_cert_to_pem(SSL_get0_peer_certificate(t->ssl), out);
}

void tls_peer_certificate(const struct tls *t, struct buf *out)
{
    X509 *cert = SSL_get0_peer_certificate(t->ssl);
    unsigned char *der = NULL;
    int len = cert ? i2d_X509(cert, &der) : 0;
    if (len > 0)
        buf_put(out, der, (size_t)len);
    OPENSSL_free(der);
    tls_append_peer_intermediate_certs(t->ssl, out);
}

void tls_append_server_certificate(const struct tls *t, struct buf *out)
{
    X509 *cert = sk_X509_value(SSL_get_peer_cert_chain(t->ssl), 0);
    BIO *pem = cert ? BIO_new(BIO_s_mem()) : NULL;
    char *text = NULL;
    long len = pem && PEM_write_bio_X509(pem, cert) == 1 ? BIO_get_mem_data(pem, &text) : 0;
    if (len > 0)
        buf_put(out, text, (size_t)len);
    BIO_free(pem);
}

void tls_peer_name(const struct tls *t, struct buf *out)
{
    static const int kinds[TLS_NAMES] = {
        [TLS_NAME_URI] = GEN_URI, [TLS_NAME_DNS] = GEN_DNS, [TLS_NAME_EMAIL] = GEN_EMAIL
    };
    X509 *cert = t->nameless ? NULL : SSL_get0_peer_certificate(t->ssl);
    size_t start = out->len;
    if (!cert)
        return;
    common_name(cert, out);
    bool member = span_is(span_from(buf_all(out), start), TLS_MEMBER_NAME);
    if (member || t->named_by != TLS_NAME_CN)
        out->len = start;
    if (!member && t->named_by != TLS_NAME_CN)
        alternative_name(cert, kinds[t->named_by], out);
}
