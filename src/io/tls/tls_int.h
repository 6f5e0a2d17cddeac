/* tls_int: what the files of tls share. */
#pragma once
#include <openssl/ssl.h>
#include <sys/stat.h>
#include "io/tls/tls.h"

enum { TLS_FILES = 4 };

struct tls_context {
    SSL_CTX *ctx;                     /* connections hold on to the one that they began with */
    struct tls_options o;             /* our own copies */
    STACK_OF(X509_NAME) * mesh_roots; /* NULL: there is no mesh */
    int64_t end_s, ca_end_s;
    bool outdated; /* the files have changed, and cannot be used */
    /* When the files were read; zeros: there is none. */
    struct stamp {
        struct timespec changed;
        ino_t inode;
        off_t size;
    } stamps[TLS_FILES];
};

void tls_context_compute_expiry(struct tls_context *c); /* sets end_s and ca_end_s */
/* of a server's new connection */
void tls_request_mesh_client_cert(struct tls_context *c, SSL *ssl);
bool tls_mesh_cert_to_pem(X509 *cert, struct buf *out); /* false: it is not of the mesh */
bool tls_is_usable_key(const EVP_PKEY *key);
/* A context with the default settings that verifies its peer. It has no certificates or CAs yet. */
SSL_CTX *tls_new_mutual_context(bool client);
/* a server's: which sessions may be taken up again */
void tls_enable_session_tickets(SSL_CTX *ctx);
/* The client's side of tls_resume. `server` must live as long as the connection. */
void tls_offer_session(SSL *ssl, char *server);
/* Call this once the server's context has its certificate and key. */
void tls_derive_portable_ticket_secret(SSL_CTX *ctx);
/* Appends, as DER, the CAs between the peer's certificate and the trust anchor. */
void tls_append_peer_intermediate_certs(const SSL *ssl, struct buf *out);

/* A text of OpenSSL's last error; ERR_BAD_REQUEST. */
enum err tls_refuse(const char *what, const char *which, char *why);
