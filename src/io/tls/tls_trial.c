/* Tests a member's certificate with the listeners' default TLS settings before it is put to use.
 * The test uses no files, so it also works without /proc or a writable directory. */
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include "base/check.h"
#include "io/tls/tls_int.h"

enum { FLIGHTS_MAX = 8 };

static BIO *open_text(struct span text)
{
    BIO *pem = BIO_new_mem_buf(text.len ? (const void *)text.data : "", (int)text.len);
    CHECK(pem != NULL);
    return pem;
}

static int add_to_chain(SSL_CTX *ctx, X509 *cert)
{
    return SSL_CTX_get0_certificate(ctx) ? (int)SSL_CTX_add1_chain_cert(ctx, cert)
                                         : SSL_CTX_use_certificate(ctx, cert);
}

static int add_to_trusted(SSL_CTX *ctx, X509 *cert)
{
    return X509_STORE_add_cert(SSL_CTX_get_cert_store(ctx), cert);
}

static bool load_certificates(SSL_CTX *ctx, struct span text, int (*add)(SSL_CTX *, X509 *))
{
    BIO *pem = open_text(text);
    bool good = true;
    for (X509 *one; good && (one = PEM_read_bio_X509(pem, NULL, NULL, NULL)) != NULL;
         X509_free(one))
        good = add(ctx, one) == 1;
    if (good)
        ERR_clear_error(); /* OpenSSL reports the end of the PEM text as an error */
    BIO_free(pem);
    return good;
}

static bool load_key(SSL_CTX *ctx, struct span text)
{
    BIO *pem = open_text(text);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(pem, NULL, NULL, NULL);
    bool good = key && SSL_CTX_use_PrivateKey(ctx, key) == 1 && SSL_CTX_check_private_key(ctx) == 1;
    EVP_PKEY_free(key);
    BIO_free(pem);
    return good;
}

static enum err shake_hands(struct tls_context contexts[2], char *why)
{
    struct tls *ends[2] = { tls_open(&contexts[0], NULL), tls_open(&contexts[1], NULL) };
    struct alloc heap;
    struct buf wires[2], plain;
    enum err e = ERR_OK;
    bool ended;
    alloc_heap(&heap);
    buf_open(&plain, &heap);
    for (int i = 0; i < 2; i++)
        buf_open(&wires[i], &heap);
    for (int flight = 0; e == ERR_OK && flight < FLIGHTS_MAX; flight++) {
        int i = flight % 2;
        e = tls_feed(ends[i], buf_all(&wires[i]), &plain, &wires[!i], &ended);
        buf_reset(&wires[i]);
        if (e != ERR_OK)
            snprintf(why, TLS_WHY_MAX, "%s", tls_why(ends[i]));
    }
    if (e == ERR_OK && !(tls_ready(ends[0]) && tls_ready(ends[1]))) {
        snprintf(why, TLS_WHY_MAX, "the handshake does not complete");
        e = ERR_IO;
    }
    for (int i = 0; i < 2; i++) {
        tls_close(ends[i]);
        buf_close(&wires[i]);
    }
    buf_close(&plain);
    return e;
}

bool tls_test_handshake_with_cert(struct span member, struct span trusted, char *why)
{
    struct tls_context contexts[2] = { { .o.client = true }, { .o.client = false } };
    bool good = true;
    for (int i = 0; good && i < 2; i++) {
        SSL_CTX *ctx = contexts[i].ctx = tls_new_mutual_context(contexts[i].o.client);
        CHECK(X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(ctx), X509_V_FLAG_NO_CHECK_TIME) == 1);
        good = load_certificates(ctx, member, add_to_chain) && load_key(ctx, member) &&
               load_certificates(ctx, trusted, add_to_trusted);
    }
    if (!good) {
        const char *reason = ERR_reason_error_string(ERR_peek_error());
        snprintf(why, TLS_WHY_MAX, "%s", reason ? reason : "the certificate cannot be loaded");
        ERR_clear_error();
    }
    good = good && shake_hands(contexts, why) == ERR_OK;
    for (int i = 0; i < 2; i++)
        SSL_CTX_free(contexts[i].ctx);
    return good;
}

bool tls_key_types_are_widely_supported(struct span certificates)
{
    BIO *pem = open_text(certificates);
    bool good = true;
    for (X509 *one; good && (one = PEM_read_bio_X509(pem, NULL, NULL, NULL)) != NULL;
         X509_free(one))
        good = X509_get0_pubkey(one) && tls_is_usable_key(X509_get0_pubkey(one));
    ERR_clear_error(); /* OpenSSL reports the end of the PEM text as an error */
    BIO_free(pem);
    return good;
}
