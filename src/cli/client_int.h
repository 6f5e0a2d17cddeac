/* client_int: the connection state that client.c and client_http.c share. */
#pragma once
#include "cli/client.h"
#include "io/tcp/tcp.h"
#include "wire/grpc/grpc.h"

enum { PATH_BYTES = 128 };

struct client {
    char endpoint[TCP_ADDRESS_MAX];
    char authority[TCP_ADDRESS_MAX]; /* the endpoint's host and port */
    int fd;
    struct tls_context *tls_context;
    struct tls *tls;
    struct h2 *h2;
    struct client **owner; /* the context of h2, which may move to another client */
    bool speaks_http2;     /* valid HTTP/2 has arrived */
    /* `heard` is true once any data has arrived. `wants_tls` is true if the server sent TLS data on
     * a plaintext connection. */
    bool heard, wants_tls;
    struct h2_stream *stream;
    struct grpc_reader reader;
    struct buf in, wire, plain, text, given;
    const struct options *options;
    struct buf
        transport;       /* what a client must have in common with this one to use its connection */
    struct buf settings; /* likewise, for a client_borrow that reuses the client; empty if opened */
    struct buf token;
    bool proven;       /* true once client_log_in has run */
    struct span rest;  /* the part of `in` that is not yet parsed */
    int code;          /* grpc-status; -1: none yet */
    bool over;         /* the call has ended */
    bool whole;        /* the server ended the response normally */
    enum err expected; /* The error whose message is suppressed (client_expect), or ERR_OK. */
    bool came;
    bool logging_in;
    bool resumes;        /* the caller can resume this stream at another member */
    bool was_accepted;   /* a login or a call has succeeded, so the credential was valid */
    bool sent_write;     /* The last REST request was sent, and is neither a GET nor a dry run. */
    int http;            /* status; 0: none yet */
    char request_id[64]; /* the request ID in the HTTP response; empty if it has none */
    const char *untried; /* the endpoints that follow this one */
    bool uses_login;     /* the token is that of a stored login */
    bool tries_basic;    /* the token is the password itself, to save the round trip of a login */
    bool uses_password;  /* this client has obtained the token with a password */
    /* True if the client may log in again when the server rejects its token. This requires that the
     * token was obtained with a password (uses_password), and that the server has accepted the
     * token before. */
    bool may_renew;
    /* A copy of the gRPC call. It is kept until the first response arrives, so that the call can be
     * sent again to another member. */
    struct {
        char path[PATH_BYTES];
        struct buf messages;
        bool kept, complete;
    } sent;
};

bool client_flush(struct client *c); /* false if the connection is broken */
int client_poll(struct client *c, bool for_ever);
void client_clear_response(struct client *c);
size_t client_add_header(struct http_header *headers, size_t n, const char *name,
                         struct span value);
bool client_leave_silent_member(struct client *c);
/* Logs in again and reconnects, after the server has rejected a token that it accepted earlier.
 * Returns true if the request should be repeated, which happens at most once per request. */
bool client_renew_token(struct client *c);
/* Call this after status 401. Returns true if the request carried the password in place of a token,
 * and should be repeated: the login then explains the refusal. */
bool client_give_up_basic(struct client *c);
/* Reports an incomplete response. `may_write` is false if the request is known to be a read. */
int client_report_cut_off(const struct client *c, bool may_write);
/* Replaces c's connection with that of `next`, which it frees. */
void client_take_connection(struct client *c, struct client *next);

/* ---- client_idle.c ---- */

/* Takes over the kept connection if it leads to c->endpoint with the same TLS options. */
bool client_adopt_idle(struct client *c);
void client_remember_login(const struct client *c);
/* Gives a borrowed client the token that its user and password have obtained before, if any. */
bool client_reuse_login(struct client *c);
