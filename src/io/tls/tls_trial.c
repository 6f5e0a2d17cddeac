/* Tries a member's certificate out before it is used, with the code that the listeners run. */
#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
#include "base/check.h"
#include "io/tls/tls_int.h"

enum { FLIGHTS_MAX = 8 };

struct memory_file {
    int fd;
    char path[32];
};

static bool open_memory_file(struct memory_file *f, struct span text)
{
    f->fd = memfd_create("tls-trial", MFD_CLOEXEC);
    snprintf(f->path, sizeof(f->path), "/proc/self/fd/%d", f->fd);
    return f->fd >= 0 && write(f->fd, text.data, text.len) == (ssize_t)text.len;
}

static enum err shake_hands(struct tls_context *const contexts[2], char *why)
{
    struct tls *ends[2] = { tls_open(contexts[0], NULL), tls_open(contexts[1], NULL) };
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

static enum err try_files(const char *member, const char *trusted, char *why)
{
    struct tls_options o = { .cert_file = member, .key_file = member, .ca_file = trusted };
    struct tls_context *contexts[2] = { 0 };
    enum err e = ERR_OK;
    for (int i = 0; e == ERR_OK && i < 2; i++) {
        o.client = i == 0;
        e = tls_context_open(&o, &contexts[i], why);
        if (e == ERR_OK)
            CHECK(X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(contexts[i]->ctx),
                                              X509_V_FLAG_NO_CHECK_TIME) == 1);
    }
    const char *reason = e == ERR_OK ? NULL : strstr(why, ": ");
    if (reason) /* the file's name means nothing to the reader */
        memmove(why, reason + 2, strlen(reason + 2) + 1);
    if (e == ERR_OK)
        e = shake_hands(contexts, why);
    for (int i = 0; i < 2; i++)
        if (contexts[i])
            tls_context_close(contexts[i]);
    return e;
}

bool tls_try_certificate(struct span member, struct span trusted, char *why)
{
    struct memory_file files[2] = { { .fd = -1 }, { .fd = -1 } };
    bool good = open_memory_file(&files[0], member) && open_memory_file(&files[1], trusted);
    if (!good)
        snprintf(why, TLS_WHY_MAX, "no temporary file can be created: %s", strerror(errno));
    good = good && try_files(files[0].path, files[1].path, why) == ERR_OK;
    for (int i = 0; i < 2; i++)
        if (files[i].fd >= 0)
            close(files[i].fd);
    return good;
}

bool tls_clients_support(struct span certificates)
{
    BIO *pem = BIO_new_mem_buf(certificates.data, (int)certificates.len);
    bool good = pem != NULL;
    for (X509 *one; good && (one = PEM_read_bio_X509(pem, NULL, NULL, NULL)) != NULL;
         X509_free(one))
        good = X509_get0_pubkey(one) && tls_is_usable_key(X509_get0_pubkey(one));
    ERR_clear_error(); /* OpenSSL reports the end of the PEM text as an error */
    BIO_free(pem);
    return good;
}
