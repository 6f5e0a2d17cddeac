/* net_int: the transports of one event loop, which is the core's or a network thread's.
 *
 * transport.c: a socket's life, reading, TLS, sending. protocol.c: bytes to events. timeout.c,
 * handshake.c, linger.c. None of them knows which thread it runs on: see net_thread.h for that. */
#pragma once
#include <stdatomic.h>
#include "io/tcp/tcp.h"
#include "io/thread/thread.h"
#include "node/net/net.h"

enum {
    READ_BYTES = 256 << 10, /* shared buffer of one read */
    SMALL_BYTES = 64 << 10, /* sent in any turn; connections with more take turns, */
    SEND_US = 2000,         /* for so long in each turn of the loop */
    INPUT_BYTES = 1 << 20,  /* of one connection, come but not yet eaten; no more is read */
    HANDSHAKE_THREADS_MAX = 8,
};

/* The loop's thread writes them, and the core reads them. */
enum net_counter {
    NET_RECEIVED_BYTES,
    NET_SENT_BYTES,
    NET_PROTOCOL_ERRORS,
    NET_TIMED_OUT,
    NET_CLOSED, /* descriptors */
    NET_COUNTERS,
};

struct net_loop {
    const struct net_options *options;
    const struct net_events *events;
    struct loop *loop;
    struct alloc *alloc, *pool;
    struct transport *transports;         /* all, newest first */
    struct transport *dirty, **dirty_end; /* with something to do at the turn's end */
    void (*flushed)(struct net_conn *c);  /* after each try to send; may be NULL */
    size_t sent_in_turn;                  /* bytes, at this turn's end */
    bool again;                           /* the next turn has work */
    bool secrets_came;                    /* in this turn */
    uint8_t *read_buffer;                 /* of one read, of whichever connection */
    struct buf output_spare;              /* lent to the connection that is being written to */
    struct http1_limits http1;
    struct http1_large large;
    struct lingering *lingering;
    struct worker *handshakers[HANDSHAKE_THREADS_MAX];
    int n_handshakers, handshakers_wanted;
    _Atomic uint64_t counters[NET_COUNTERS];
};

static inline uint64_t net_counted(const struct net_loop *l, enum net_counter which)
{
    return atomic_load_explicit(&l->counters[which], memory_order_relaxed);
}

static inline void net_count(struct net_loop *l, enum net_counter which, uint64_t n)
{
    atomic_store_explicit(&l->counters[which], net_counted(l, which) + n, memory_order_relaxed);
}

enum protocol { PROTOCOL_NEW, PROTOCOL_HTTP1, PROTOCOL_HTTP2, PROTOCOL_WEBSOCKET };

struct transport {
    struct net_loop *on;
    struct net_conn *conn;
    struct transport *next, *prev, *dirty_next;
    int fd;
    int events; /* that the loop watches for */
    enum protocol protocol;
    bool dirty, closing, gone; /* closing: when all is sent; gone: at the turn's end */
    bool local;                /* a unix socket */
    bool maybe_plain;          /* nothing has come yet, and the address speaks both */
    bool busy;                 /* HTTP/1.1: a request is open */
    bool heard_all;            /* HTTP/1.1: the peer sends no more, and waits for its answers */
    bool said_all;             /* we have ended it, not the peer */
    bool secured, said_goodbye;
    bool secret;   /* a secret came or went through it: what it sends from is wiped */
    bool large;    /* more waits to be sent than goes in one turn */
    bool pinged;   /* HTTP/2, WebSocket: since it was last heard */
    bool unproven; /* something was sent that may not have arrived */
    /* Accepted, last request ended; HTTP/2, WebSocket: last heard, pinged, told to end. */
    int64_t since_ms;
    struct tls *tls;             /* NULL: plain */
    struct handshake *handshake; /* a thread is using tls */
    struct h2 *h2;
    struct http1 *http1;
    struct ws *ws;
    struct buf in;  /* came in but not yet eaten */
    struct buf out; /* made but not yet taken by the socket, behind what is sent: */
    size_t out_sent;
    struct buf plain; /* TLS: made but not yet encrypted */
};

/* ---- transport.c ---- */

/* The caller has set options, events, loop, the allocators and handshakers_wanted. used: the memory
 * that bounds large bodies. */
void transports_open(struct net_loop *l, const size_t *used);
bool transports_turn(struct net_loop *l); /* true: there is more to do at once */
void transports_stop(struct net_loop *l);
void transports_end(struct net_loop *l);   /* each one is gone on return */
void transports_close(struct net_loop *l); /* after each one is freed */

void transport_open(struct net_loop *l, struct net_conn *c, const struct net_socket *socket);
void transport_free(struct transport *t); /* after its event gone */
void transport_drop(struct transport *t);
void transport_handshaken(struct transport *t, enum err e, struct span clear, struct span wire,
                          bool ended);

/* It has something to do at the turn's end. */
static inline void transport_touch(struct transport *t)
{
    if (t->dirty)
        return;
    t->dirty = true;
    t->dirty_next = NULL;
    *t->on->dirty_end = t;
    t->on->dirty_end = &t->dirty_next;
}

static inline size_t transport_queued(const struct transport *t)
{
    return t->out.len - t->out_sent + t->plain.len;
}

/* Where the protocols write. */
static inline struct buf *transport_output(struct transport *t)
{
    transport_touch(t);
    return t->tls ? &t->plain : &t->out;
}

/* ---- protocol.c ---- */

void protocol_feed(struct transport *t, struct span in);
void protocol_feed_rest(struct transport *t); /* what waited for an answer to be complete */
void protocol_heard(struct transport *t);     /* the peer lives */
void protocol_refuse_http1(struct transport *t, enum err e);
void protocol_begin_websocket(struct transport *t, const struct ws_limits *limits);

/* ---- timeout.c ---- */

void transports_sweep(struct net_loop *l);

/* ---- handshake.c ---- */

/* Takes the TLS state until transport_handshaken is called with what these bytes gave. */
void handshake_feed(struct transport *t, struct span in);
void handshake_abandon(struct transport *t); /* it goes; its TLS state is freed later */
void handshakes_end(struct net_loop *l);

/* ---- linger.c ---- */

void linger_take(struct net_loop *l, int fd);
void linger_sweep(struct net_loop *l);
void linger_close(struct net_loop *l);
void socket_close(struct net_loop *l, int fd); /* at once */
