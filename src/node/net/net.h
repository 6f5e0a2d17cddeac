/* net: the sockets of clients: TLS, HTTP/1.1, HTTP/2, WebSocket and gRPC's framing.
 *
 * The room above gets whole requests and messages as events, and answers with the functions here.
 * All of this header is for the core thread. The work behind it runs either on that thread too, or
 * on network threads, which exchange batches of events and answers with it. Events of a connection
 * come in the order of its bytes, and answers leave in the order in which they were given. */
#pragma once
#include "api/etcd/etcd.h"
#include "base/deferred.h"
#include "base/map.h"
#include "io/loop/loop.h"
#include "io/tls/tls.h"
#include "node/params/metric.h"
#include "node/params/param.h"
#include "wire/grpc/grpc.h"
#include "wire/http1/http1.h"
#include "wire/websocket/websocket.h"

struct far_conn;
struct net;
struct net_thread;
struct rest_call;
struct transport;

enum { OUTPUT_BYTES = 1 << 20 }; /* of one connection, waiting for its socket; no more is made */

/* A connection, in memory of its user, who reads the first three fields and writes none. */
struct net_conn {
    bool keep_alive, can_stream; /* HTTP/1.1: what the open request allows, as http1.h says */
    bool websocket;
    bool dropped, awaits_drain;
    struct transport *transport;  /* its socket is served by this thread; or: */
    struct net_thread *thread;    /* by that one. Neither: it has no socket */
    struct far_conn *far;         /* what that thread knows it by */
    struct map streams;           /* with a thread: by their ids */
    int64_t written, taken;       /* with a thread: bytes given to it, and that have left there */
    struct net_conn *next, *prev; /* with a thread: its connections */
};

/* A stream of HTTP/2, in memory of its user. */
struct net_stream {
    struct net_conn *conn;
    struct h2_stream *h2; /* NULL: on a network thread */
    uint32_t id;
    bool has_messages; /* of gRPC */
    bool finished;     /* its answer is complete, or its input is broken */
    struct grpc_reader reader;
    size_t message_start;
    size_t finished_place;  /* with a thread: in its list, from 1 */
    int64_t written, taken; /* as of a connection */
};

struct net_head {
    const struct http_request *http;
    bool grpc;
    const struct grpc_method *method; /* NULL: it is not gRPC, or there is no such method */
};

/* A whole REST request that a network thread has read already. The user reads and changes the first
 * four fields, and keeps it until net_parcel_done. */
struct net_parcel {
    struct http_request http;
    enum err err; /* with detail and rest: what rest_call makes of http */
    const char *detail;
    struct rest_call *rest;
    struct net_thread *thread;
    struct net_parcel *next;
    size_t counted; /* in net_memory */
    struct alloc heap;
    struct arena arena;
};
void net_parcel_done(struct net_parcel *p); /* also after net_end */

/* Spans are valid during the call, unless it says otherwise. */
struct net_events {
    /* The TLS handshake is over; before any request. peer: the name in its certificate (buf_sized),
     * then the certificate as DER; or, if it claims to be of the mesh, the unverified PEM alone. */
    void (*secured)(struct net_conn *c, bool mesh, struct span peer);
    void (*refused)(struct net_conn *c, const char *why); /* the handshake failed */
    /* HTTP/1.1. Its spans stay valid until it is answered; no other one comes until then.
     * parcel may be NULL. */
    void (*request)(struct net_conn *c, const struct http_request *r, struct net_parcel *parcel);
    void (*input_over)(struct net_conn *c);             /* HTTP/1.1: the peer has closed its half */
    void (*text)(struct net_conn *c, struct span text); /* a message of a WebSocket */
    void (*drained)(struct net_conn *c);                /* see net_await_drain */
    /* The last event, after closed of all its streams. Its descriptor and its open request stay
     * valid until net_release. */
    void (*gone)(struct net_conn *c);

    struct net_stream *(*stream)(struct net_conn *c); /* memory for a new one, zeroed */
    void (*head)(struct net_stream *s, const struct net_head *head);
    void (*whole)(struct net_stream *s, struct net_parcel *parcel); /* for head, data and end */
    void (*data)(struct net_stream *s, struct span data); /* of a body that is not gRPC */
    /* decoded: what etcd_decode makes of it, if a network thread has done that; else NULL. */
    void (*message)(struct net_stream *s, struct span message, struct request *decoded);
    void (*broken)(struct net_stream *s, enum err e); /* an error of grpc_reader_next */
    void (*end)(struct net_stream *s);                /* the peer sends no more on it */
    void (*closed)(struct net_stream *s);             /* the last event of a stream */
};

struct net_options {
    struct loop *loop;
    struct alloc *alloc, *pool; /* pool: for what lives as long as one request */
    const struct params *params;
    const struct net_events *events;
    struct h2_limits h2;
    struct http1_limits http1;
    struct http1_large large; /* without used */
    size_t message_bytes_max;
    const char *body_limit; /* how long a body may be, in words */
};

/* ---- net.c ---- */

struct net *net_open(const struct net_options *o);
void net_close(struct net *net); /* after net_end */

struct net_socket {
    int fd;
    struct tls *tls;  /* NULL: plain */
    bool maybe_plain; /* the first byte tells whether the peer speaks TLS */
    bool local;       /* a unix socket */
};
void net_adopt(struct net *net, struct net_conn *c, const struct net_socket *socket);

/* At a turn's end: sends what was answered, closes what is done. True: there is more to do. */
bool net_turn(struct net *net);
bool net_sent(const struct net *net); /* that turn has seen bytes leave, so there is more room */
void net_sweep(struct net *net);      /* each second: time-outs */
void net_stop(struct net *net);       /* no new requests */
void net_end(struct net *net);        /* all connections are gone on return, and all threads */

int64_t net_sockets(const struct net *net); /* open descriptors, lingering ones too */
size_t net_memory(const struct net *net);   /* of alloc and of the network threads */
void net_measure(const struct net *net, struct metrics *m, struct gauges *g);

/* The "date" of answers over HTTP (RFC 9110 6.6.1). */
struct net_date {
    int64_t s;
    char text[32];
};
struct http_header net_date(struct net_date *kept, int64_t wall_ms);

/* ---- conn.c: a connection; HTTP/1.1 and WebSocket ---- */

/* Answers the open request; without keep the connection ends after it. */
void net_answer(struct net_conn *c, int status, const struct http_header *headers, size_t n,
                struct span body, bool keep);
/* Answers it with 200 in pieces, or makes a WebSocket of it: accept is what ws_accept wrote. */
void net_begin_chunks(struct net_conn *c, const struct http_header *headers, size_t n);
void net_begin_websocket(struct net_conn *c, struct span accept, const struct ws_limits *limits);
void net_forget_request(struct net_conn *c); /* of a WebSocket: frees its first request */
void net_text(struct net_conn *c, struct span head, struct span tail); /* a chunk or a message */
void net_end_texts(struct net_conn *c, bool leaving);                  /* leaving: we stop */

size_t net_queued(const struct net_conn *c); /* bytes of texts that its socket has not taken */
void net_await_drain(struct net_conn *c);    /* drained comes when all answers so far have left */
/* A secret passes through it: the buffers that it shares are wiped at the turn's end, and its own
 * whenever they are given back. */
void net_secret(struct net_conn *c);
void net_hang_up(struct net_conn *c); /* ends it when what is answered has left */
void net_drop(struct net_conn *c);    /* ends it at once; no further request comes */
void net_release(struct net_conn *c); /* after gone: its memory may be freed */

/* ---- loan.c: answers that a connection's network thread encodes ----
 *
 * The deferred stands in memory of net_outbound, with all that it points to, but for what the user
 * keeps unchanged until net_recall returns true. */

struct arena *net_outbound(struct net_conn *c); /* of a connection with a thread; for this turn */
void net_answer_deferred(struct net_conn *c, int status, const struct http_header *headers,
                         size_t n, const struct deferred *body, bool keep);
void net_write_deferred(struct net_stream *s, const struct deferred *data, bool end);
/* A message of gRPC; respond: after net_grpc_respond. */
void net_message_deferred(struct net_stream *s, bool respond, const struct deferred *message);
/* True: all deferreds so far have been written or dropped. Else a turn comes when they are. */
bool net_recall(struct net *net);

/* ---- stream.c: as the functions of http2.h and grpc.h ---- */

void net_respond(struct net_stream *s, const struct http_header *headers, size_t n, bool end);
void net_write(struct net_stream *s, struct span data, bool end);
void net_reset(struct net_stream *s);
size_t net_stream_queued(const struct net_stream *s);

void net_grpc_respond(struct net_stream *s);
/* One message: write it into the buffer, with no other function of this header in between. */
struct buf *net_message_begin(struct net_stream *s);
void net_message_end(struct net_stream *s);

struct net_status {
    bool begun; /* net_grpc_respond was called */
    int code;
    const char *text;
    int64_t retry_ms;
    const struct http_header *more;
    size_t n_more;
};
/* A peer that is still sending is told to stop (RFC 9113 8.1). */
void net_grpc_finish(struct net_stream *s, const struct net_status *status);
