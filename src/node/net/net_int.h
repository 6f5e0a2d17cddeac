/* net_int: the transports (client sockets) of one event loop, on the core thread or a network
 * thread.
 *
 * transport.c does socket I/O and TLS, and protocol.c turns bytes into events; see also timeout.c,
 * handshake.c and linger.c. None of them knows which thread it runs on; net_thread.h handles
 * that. */
#pragma once
#include <stdatomic.h>
#include "io/tcp/tcp.h"
#include "io/thread/thread.h"
#include "node/net/net.h"

enum {
    READ_BYTES = 256 << 10, /* size of the shared read buffer */
    /* A connection with at most this much output sends it regardless of the time budget SEND_US. */
    SMALL_BYTES = 64 << 10,
    /* Time budget per loop iteration for connections with more than SMALL_BYTES of output. */
    SEND_US = 2000,
    INPUT_BYTES = 1 << 20, /* limit on one connection's unparsed input */
    HANDSHAKE_THREADS_MAX = 8,
};

/* Network statistics. Each thread that serves sockets updates its own counters, and the core thread
 * reads them. */
enum net_counter {
    NET_RECEIVED_BYTES,
    NET_SENT_BYTES,
    NET_PROTOCOL_ERRORS,
    NET_TIMED_OUT,
    NET_EVICTED, /* connections and streams closed because of unread output */
    NET_CLOSED,  /* closed sockets */
    NET_COUNTERS,
};

struct net_loop {
    const struct net_options *options;
    const struct net_events *events;
    struct loop *loop;
    struct alloc *alloc, *pool;
    struct transport *transports; /* all transports, newest first */
    /* List of transports that need processing at the end of this loop iteration. */
    struct transport *dirty, **dirty_end;
    void (*flushed)(struct net_conn *c); /* called after each send attempt; may be NULL */
    size_t sent_in_turn;                 /* bytes sent by the last transports_flush */
    bool again;                          /* the next iteration has work */
    bool behind;                         /* this loop iteration has used up its time for input */
    bool secrets_came;                   /* a connection carried a secret in this loop iteration */
    uint8_t *read_buffer;                /* shared by all connections */
    struct buf output_spare; /* shared output buffer, used by one connection at a time */
    struct http1_limits http1;
    struct http1_large large;
    struct lingering *lingering;
    struct worker *handshakers;
    int handshakers_wanted;
    _Atomic uint64_t counters[NET_COUNTERS];
};

const char *net_state_body_limit(const struct net_options *o, struct arena *arena);

static inline uint64_t net_counter_get(const struct net_loop *l, enum net_counter which)
{
    return atomic_load_explicit(&l->counters[which], memory_order_relaxed);
}

static inline void net_counter_add(struct net_loop *l, enum net_counter which, uint64_t n)
{
    atomic_store_explicit(&l->counters[which], net_counter_get(l, which) + n, memory_order_relaxed);
}

enum protocol { PROTOCOL_NEW, PROTOCOL_HTTP1, PROTOCOL_HTTP2, PROTOCOL_WEBSOCKET };

struct transport {
    struct net_loop *on;
    struct net_conn *conn;
    struct transport *next, *prev, *dirty_next;
    /* Set if the listener serves a single API with its own error format. */
    http_error_encoder *encode_error;
    int fd;
    int events; /* the poll events that are registered */
    enum protocol protocol;
    /* `closing`: close the socket once all output is sent. `gone`: close it at the end of the loop
     * iteration. */
    bool dirty, closing, gone;
    bool local;       /* a unix socket */
    bool maybe_plain; /* true until the first input, if the listener accepts TLS and plaintext */
    bool busy;        /* HTTP/1.1: a request is being served */
    bool peer_half_closed; /* HTTP/1.1: the peer has half-closed and awaits its responses */
    bool closed_by_server; /* true if the server, not the peer, started the close */
    bool secured, said_goodbye;
    bool secret; /* carried a secret, so its output buffers are wiped */
    bool large;  /* true if the output is too large to send in one loop iteration */
    bool pinged; /* HTTP/2, WebSocket: a ping is unanswered */
    /* Data was written that the peer's TCP stack may not have acknowledged yet. While this is set,
     * the socket is checked for an unreachable peer. */
    bool unproven;
    /* Set once a second by the check for slow readers. The next attempt to send clears it and
     * advances `stall_clock` by one second. */
    bool stall_check_pending;
    bool socket_full; /* the last attempt to send would have blocked */
    /* A clock, in seconds, for timing out clients that do not read. It advances only when this
     * thread tries to send, and then by at most one second. If the thread is paused, the clock thus
     * stops too, and the pause does not count against the client. */
    uint32_t stall_clock;
    /* Two times on `stall_clock`, used to detect a client that does not read:
     * - socket_progress_at: when the socket last accepted data, or had nothing to send.
     * - stream_progress_at: when data was last sent on any HTTP/2 stream that is subject to this
     *   check. */
    uint32_t socket_progress_at, stream_progress_at;
    /* When the current timeout period began. For HTTP/1.1 that is the accept or the end of the last
     * request; for HTTP/2 and WebSocket, the last input, ping or close frame. */
    int64_t since_ms;
    struct tls *tls;             /* NULL without TLS */
    struct handshake *handshake; /* set while a handshake thread uses tls */
    struct h2 *h2;
    struct http1 *http1;
    struct ws *ws;
    struct buf in;  /* input that is not parsed yet */
    struct buf out; /* output; the first out_sent bytes have been sent */
    size_t out_sent;
    struct buf plain; /* TLS: output that is not encrypted yet */
};

/* ---- transport.c ---- */

/* The caller must have set l's options, events, loop, allocators and handshakers_wanted.
 * memory_used points to the memory counter that limits large request bodies. */
void transports_open(struct net_loop *l, const size_t *memory_used);
bool transports_flush(struct net_loop *l); /* returns true if more work is ready */
void transports_stop_accepting_requests(struct net_loop *l);
void transports_abort_all(
    struct net_loop *l); /* Closes every connection and runs its `gone` callback. */
void transports_close(struct net_loop *l); /* call after all transports are freed */

void transport_open(struct net_loop *l, struct net_conn *c, const struct net_socket *socket);
void transport_free(struct transport *t); /* call after the connection's `gone` callback */
void transport_abort(struct transport *t);
void transport_on_tls_handshake_progress(struct transport *t, enum err e, struct span plaintext,
                                         struct span to_send, bool ended);

/* Queues the transport for processing at the end of the loop iteration. */
static inline void transport_mark_dirty(struct transport *t)
{
    if (t->dirty)
        return;
    t->dirty = true;
    t->dirty_next = NULL;
    *t->on->dirty_end = t;
    t->on->dirty_end = &t->dirty_next;
}

static inline size_t transport_unsent_bytes(const struct transport *t)
{
    return t->out.len - t->out_sent + t->plain.len;
}

/* Returns the buffer that the protocols write their output to. */
static inline struct buf *transport_get_output_buffer(struct transport *t)
{
    transport_mark_dirty(t);
    return t->tls ? &t->plain : &t->out;
}

/* ---- protocol.c ---- */

void transport_parse_input(struct transport *t, struct span in);
/* Parses pipelined input that was buffered until the previous request was answered. */
void transport_parse_buffered_input(struct transport *t);
void transport_restart_keepalive_timeout(struct transport *t); /* restarts the keepalive timeout */
void transport_refuse_http1(struct transport *t, enum err e);
void transport_begin_websocket(struct transport *t, const struct ws_limits *limits);

/* ---- timeout.c ---- */

void transports_check_timeouts(struct net_loop *l);

/* ---- handshake.c ---- */

/* Passes the bytes and the TLS state to a handshake thread, which returns the result through
 * transport_on_tls_handshake_progress. */
void tls_handshake_pass_input_to_worker(struct transport *t, struct span in);
void tls_handshake_abandon(struct transport *t); /* the TLS state is freed when the job returns */
void tls_handshake_open_thread_pool(struct net_loop *l);
void tls_handshake_stop_thread_pool(struct net_loop *l);

/* ---- linger.c ---- */

void socket_start_lingering_close(struct net_loop *l, int fd);
void lingering_sockets_check_timeouts(struct net_loop *l);
void lingering_sockets_close_all(struct net_loop *l);
void socket_close(struct net_loop *l, int fd); /* closes without lingering */
