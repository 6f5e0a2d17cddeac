/* net: client sockets: TLS, HTTP/1.1, HTTP/2, WebSocket and gRPC framing.
 *
 * The caller receives requests and messages as events and responds with the functions here. This
 * whole header is for the core thread. The I/O runs either on that thread or on network threads,
 * which exchange batches of events and commands with it. A connection's events arrive in wire
 * order, and responses are sent in the order of the calls. */
#pragma once
#include "api/etcd/etcd.h"
#include "api/http/http.h"
#include "base/deferred.h"
#include "base/map.h"
#include "io/loop/loop.h"
#include "io/tls/tls.h"
#include "node/params/metric.h"
#include "node/params/param.h"
#include "wire/grpc/grpc.h"
#include "wire/http1/http1.h"
#include "wire/websocket/websocket.h"

struct io_thread_conn;
struct net;
struct net_thread;
struct rest_call;
struct transport;

enum { OUTPUT_BYTES = 1 << 20 }; /* limit on one connection's unsent output */

/* A connection. The caller allocates it, may read the first three fields, and must write none. */
struct net_conn {
    bool keep_alive, can_stream; /* HTTP/1.1: what the current request allows (see http1.h) */
    bool websocket;
    bool dropped, awaits_drain;
    struct transport *transport; /* set if this thread owns the socket */
    /* The network thread that owns the socket, or NULL. If `transport` is NULL too, the connection
     * has no socket. */
    struct net_thread *thread;
    struct io_thread_conn *thread_conn; /* the network thread's handle for the connection */
    struct map streams;                 /* the HTTP/2 streams by id; only with a network thread */
    /* Bytes passed to the network thread, and bytes that it has sent; only with a network
     * thread. */
    int64_t written, taken;
    struct net_conn *next, *prev; /* list of the connections of one network thread */
};

/* An HTTP/2 stream. The caller allocates it. */
struct net_stream {
    struct net_conn *conn;
    struct h2_stream *h2; /* NULL if a network thread owns the stream */
    uint32_t id;
    bool has_messages; /* the body consists of gRPC messages */
    bool finished;     /* the response is complete, or the input is malformed */
    struct grpc_reader reader;
    size_t message_start;
    /* One-based position in the network thread's list of streams to close; 0 if not listed. */
    size_t finished_place;
    int64_t written, taken; /* bytes passed to the network thread, and bytes that it has sent */
    /* These fields detect a client that has stopped reading the stream. `checked_bytes` is the
     * number of unsent bytes at the last check. `progress_at` is the last time that the stream was
     * not stalled, in seconds on the connection's `stall_clock`. */
    size_t checked_bytes;
    uint32_t progress_at;
};

struct net_head {
    const struct http_request *http;
    bool grpc;
    const struct grpc_method *method; /* NULL if the request is not gRPC or the method is unknown */
};

/* A complete REST request that a network thread has already parsed. The caller may use and change
 * the first four fields, and owns the struct until net_release_preparsed_request. */
struct net_preparsed {
    struct http_request http;
    /* This field, `detail` and `rest` hold the results of parsing the request with
     * rest_parse_request. */
    enum err err;
    const char *detail;
    struct rest_call *rest;
    struct net_thread *thread;
    struct net_preparsed *next;
    size_t counted; /* bytes counted in net_memory_used_bytes */
    struct alloc heap;
    struct arena arena;
};
void net_release_preparsed_request(struct net_preparsed *p); /* may be called after net_shut_down */

enum { NET_PREVIEW_MAX = 64 };

/* Callbacks for network events. Spans are valid only during the call unless noted otherwise. */
struct net_events {
    /* Called when the TLS handshake is complete, before any request. `peer` holds the client's
     * certificate in one of two forms:
     * - Normally: the certificate's name with a length prefix (buf_sized), then its DER.
     * - If `mesh` is set: only the PEM of a mesh certificate, which is not verified yet. */
    void (*secured)(struct net_conn *c, bool mesh, struct span peer);
    void (*refused)(struct net_conn *c, const char *why); /* the TLS handshake failed */
    /* An HTTP/1.1 request was refused for the size of its body, and has been answered already. */
    void (*oversized)(struct net_conn *c, const struct http_request *head, struct span request_id);
    /* Delivers an HTTP/1.1 request. Its spans stay valid, and no other request is delivered, until
     * it is answered. The last argument is the pre-parsed form of the request, or NULL. */
    void (*request)(struct net_conn *c, const struct http_request *r,
                    struct net_preparsed *preparsed);
    void (*input_over)(struct net_conn *c);             /* HTTP/1.1: the peer has half-closed */
    void (*text)(struct net_conn *c, struct span text); /* a WebSocket message */
    void (*drained)(
        struct net_conn *c); /* all output is sent, as net_notify_when_output_drained requested */
    /* Called last for a connection, after the `closed` callback of all its streams. The descriptor
     * and the current request stay valid until net_release_closed_conn. */
    void (*gone)(struct net_conn *c);

    struct net_stream *(*stream)(struct net_conn *c); /* allocates a zeroed struct net_stream */
    void (*head)(struct net_stream *s, const struct net_head *head);
    /* Delivers a complete HTTP/2 request that a network thread has already parsed. The `head`,
     * `data` and `end` callbacks are not called for such a request. */
    void (*whole)(struct net_stream *s, struct net_preparsed *preparsed);
    void (*data)(struct net_stream *s, struct span data); /* body bytes of a non-gRPC request */
    /* Delivers a gRPC message. decoded is the result of etcd_decode if a network thread has run it,
     * else NULL. */
    void (*message)(struct net_stream *s, struct span message, struct request *decoded);
    /* The gRPC framing is malformed; e says how. */
    void (*broken)(struct net_stream *s, enum err e);
    void (*end)(struct net_stream *s);    /* the peer has finished sending */
    void (*closed)(struct net_stream *s); /* the last event of a stream */
    /* Optional. Announces the unvalidated payloads of DATA frames that have arrived together. */
    void (*preview)(struct net_conn *c, const struct span *payloads, size_t n);
};

struct net_options {
    struct loop *loop;
    struct alloc *alloc, *pool; /* pool is for allocations that live as long as one request */
    const struct params *params;
    const struct net_events *events;
    struct h2_limits h2;
    struct http1_limits http1;
    struct http1_large large; /* limits for large request bodies; its `used` field is ignored */
    _Atomic size_t body_bytes_max, message_bytes_max; /* see net_set_request_limits */
    /* Returns the error encoder of the API at a path. Network threads call it with `context`. */
    http_error_encoder *(*find_error_encoder)(const void *context, struct span path);
    const void *context;
};

/* ---- net.c ---- */

struct net *net_open(const struct net_options *o);
void net_close(struct net *net); /* call after net_shut_down */
/* Limits the bodies of HTTP/1.1 and the messages of gRPC, also on open connections. */
void net_set_request_limits(struct net *net, size_t body_bytes_max, size_t message_bytes_max);
/* Returns the text for ERR_BODY_TOO_LARGE. */
const char *net_explain_body_limit(const struct net *net, struct arena *arena);

struct net_socket {
    int fd;
    struct tls *tls;  /* NULL without TLS */
    bool maybe_plain; /* detect from the first byte whether the peer uses TLS */
    bool local;       /* a unix socket */
    /* Set if the listener serves a single API with its own error format. */
    http_error_encoder *encode_error;
};
void net_adopt_socket(struct net *net, struct net_conn *c, const struct net_socket *socket);

/* Sends the queued responses and closes finished connections, at the end of a loop iteration.
 * Returns true if more work is ready. */
bool net_flush(struct net *net);
/* True if output was sent recently: either by the last net_flush itself, or by a network thread
 * that reported it between the last two flushes. */
bool net_did_last_flush_send_data(const struct net *net);
/* True if the core thread has used up this loop iteration's time for input, so more may wait. */
bool net_has_unread_input(const struct net *net);
void net_tick(struct net *net);                    /* called every second; enforces timeouts */
void net_stop_accepting_requests(struct net *net); /* stops accepting new requests */
void net_shut_down(struct net *net); /* closes all connections and joins all threads */

/* Returns the number of open sockets, including those in a lingering close (linger.c). */
int64_t net_socket_count(const struct net *net);
/* Bytes used by the node's allocator and the network threads. */
size_t net_memory_used_bytes(const struct net *net);
void net_collect_metrics(const struct net *net, struct metrics *m, struct gauges *g);

/* A cache for the Date header of HTTP responses (RFC 9110 6.6.1). */
struct net_date_header {
    int64_t s;
    char text[32];
};
struct http_header net_date_header(struct net_date_header *cache, int64_t wall_ms);

/* ---- conn.c: connections, HTTP/1.1 and WebSocket ---- */

/* Answers the current HTTP/1.1 request. If keep_open is false, the connection is closed
 * afterwards. */
void net_send_http1_response(struct net_conn *c, int status, const struct http_header *headers,
                             size_t n, struct span body, bool keep_open);
/* These two functions answer the current request: the first with a chunked 200 response, the second
 * with a WebSocket upgrade. `accept` is the output of ws_accept. */
void net_begin_chunked_response(struct net_conn *c, const struct http_header *headers, size_t n);
void net_begin_websocket(struct net_conn *c, struct span accept, const struct ws_limits *limits);
/* Frees the HTTP request that was upgraded to a WebSocket. */
void net_free_websocket_upgrade_request(struct net_conn *c);
/* Sends `first_part` followed by `second_part`, as HTTP chunks or as one WebSocket message. */
void net_send_chunk_or_ws_message(struct net_conn *c, struct span first_part,
                                  struct span second_part);
/* Ends a chunked response, or sends a WebSocket close frame ("going away" if shutting_down is
 * true). */
void net_end_streaming_response(struct net_conn *c, bool shutting_down);

size_t net_conn_unsent_bytes(const struct net_conn *c); /* bytes not yet written to the socket */
/* Requests a call of the `drained` callback once all output so far is sent. */
void net_notify_when_output_drained(struct net_conn *c);
/* Marks the connection as carrying a secret. The buffers that all connections share are then wiped
 * at the end of the loop iteration, and the connection's own buffers whenever they are released. */
void net_conn_enable_buffer_wiping(struct net_conn *c);
void net_close_after_flush(struct net_conn *c);
/* Sends GOAWAY, so that an HTTP/2 client reconnects for new requests. Open streams continue. Has no
 * effect on other protocols. */
void net_send_goaway(struct net_conn *c);
void net_abort_conn(struct net_conn *c); /* closes at once; no further request is delivered */
/* Call after the connection's `gone` callback; then c may be freed. */
void net_release_closed_conn(struct net_conn *c);

/* ---- timeout.c: clients that do not read ---- */

enum { NET_STALL_S = 10 };

enum net_eviction {
    NET_EVICT_NONE,
    NET_EVICT_STALLED, /* if the client has read nothing for NET_STALL_S */
    NET_EVICT_UNSENT,  /* close the client if any output is unsent */
};

/* Close the connection, or reset the stream, if the client does not read its output. `evict`
 * selects how strict the test is. Both functions must be called once a second. */
void net_conn_evict_if_slow_reader(struct net_conn *c, enum net_eviction evict);
void net_stream_evict_if_slow_reader(struct net_stream *s, enum net_eviction evict);

/* ---- deferred.c: responses that a connection's network thread encodes ----
 *
 * Allocate the struct deferred, and the data that it points to, from
 * net_get_arena_for_deferred_encoding. It may also point to other memory that the caller leaves
 * unchanged until net_threads_have_finished_encoding returns true. */

/* Returns the arena for responses that a network thread will encode (deferred responses). It is
 * valid for this loop iteration. The connection must belong to a network thread. */
struct arena *net_get_arena_for_deferred_encoding(struct net_conn *c);
void net_send_deferred_http1_response(struct net_conn *c, int status,
                                      const struct http_header *headers, size_t n,
                                      const struct deferred *body, bool keep_open);
void net_stream_write_deferred(struct net_stream *s, const struct deferred *data, bool end);
/* Sends a gRPC message. If send_headers is true, the response headers are sent first. */
void net_grpc_send_deferred_message(struct net_stream *s, bool send_headers,
                                    const struct deferred *message);
/* Returns true if the network threads have encoded or dropped all responses handed to them so far.
 * Otherwise returns false, and the event loop is woken once they have. */
bool net_threads_have_finished_encoding(struct net *net);

/* ---- stream.c: responses on an HTTP/2 stream ---- */

void net_stream_send_headers(struct net_stream *s, const struct http_header *headers, size_t n,
                             bool end);
void net_stream_write(struct net_stream *s, struct span data, bool end);
/* Resets the HTTP/2 stream, with the code CANCEL if `cancel` is set and INTERNAL_ERROR
 * otherwise. */
void net_stream_reset(struct net_stream *s, bool cancel);
size_t net_stream_unsent_bytes(const struct net_stream *s);

void net_grpc_send_headers(struct net_stream *s);
/* To send one gRPC message, write it to the returned buffer and call net_grpc_end_message. Call no
 * other function of this header in between. */
struct buf *net_grpc_begin_message(struct net_stream *s);
void net_grpc_end_message(struct net_stream *s);

struct net_status {
    bool begun; /* the response headers have been sent */
    int code;
    const char *text;
    int64_t retry_ms;
    const struct http_header *more;
    size_t n_more;
};
/* Sends the gRPC status. A peer that is still sending is asked to stop (RFC 9113 8.1). */
void net_grpc_finish(struct net_stream *s, const struct net_status *status);
