/* net_thread: a network thread, and the batches that it exchanges with the core thread.
 *
 * A network thread serves its sockets through net.h, but its callbacks only record each event in a
 * batch (io_thread_event.c). The core thread receives the batch and runs the server's real
 * callbacks (core_side.c). In the other direction, the core thread's calls to net.h are recorded as
 * ORDER_* commands in a batch (conn.c, stream.c), which the network thread executes (io_thread.c).
 * A batch, with everything that its records point to, belongs to one thread at a time. */
#pragma once
#include "base/pool.h"
#include "base/vec.h"
#include "io/thread/runner.h"
#include "node/net/net_int.h"
#include "node/net/preparse.h"

enum {
    /* A network thread stops reading when more than this many bytes of its events wait for the core
     * thread. Each event counts as RECORD_COST bytes plus its data. */
    NET_BACKLOG_BYTES_MAX = 1 << 20,
    RECORD_COST = 256,
    /* For a response of up to this size, the core thread frees its state of the stream as soon as
     * it has handed the response to the network thread. For a larger response, it keeps that state
     * until the response is sent, so that the memory still counts toward --answer-bytes-max. */
    NET_EARLY_CLOSE_BYTES_MAX = 16 << 10,
};

/* Events that a network thread sends to the core thread. All but the last three correspond to
 * callbacks of struct net_events. */
enum event_kind {
    EVENT_SECURED,
    EVENT_REFUSED,
    EVENT_OVERSIZED,
    EVENT_REQUEST,
    EVENT_INPUT_OVER,
    EVENT_TEXT,
    EVENT_GONE,
    /* The headers of a new stream. If the record's `has_preparsed` is set, the event instead
     * carries the whole request, already parsed by the network thread. */
    EVENT_HEAD,
    EVENT_DATA,
    EVENT_MESSAGE,
    EVENT_BROKEN,
    EVENT_END,
    EVENT_CLOSED,
    /* Reports in `number` how many bytes of the connection's output have been sent so far. */
    EVENT_TAKEN,
    EVENT_STREAM_TAKEN,
    EVENT_RECALLED, /* acknowledges ORDER_RECALL; has no connection */
};

/* Commands from the core thread to a network thread. Each corresponds to a function of net.h. */
enum order_kind {
    ORDER_ADOPT,
    ORDER_TICK,
    ORDER_STOP,
    ORDER_END,
    ORDER_RECALL,
    /* Sends a response. The record's second_flag is set if the network thread must encode the
     * body. */
    ORDER_ANSWER,
    ORDER_BEGIN_CHUNKS,
    ORDER_BEGIN_WEBSOCKET,
    ORDER_FORGET_REQUEST,
    ORDER_TEXT, /* sends a chunk or WebSocket message; `number` is its offset in the batch */
    ORDER_END_TEXTS,
    ORDER_AWAIT_DRAIN,
    /* Checks a connection or stream for a slow reader; `number` is an enum net_eviction. */
    ORDER_CHECK_STALL,
    ORDER_SECRET,
    ORDER_GOAWAY,
    ORDER_HANG_UP,
    ORDER_DROP,
    ORDER_RELEASE,
    ORDER_RESPOND,
    ORDER_WRITE, /* the record's `number` is the data's offset in the batch's buffer */
    ORDER_WRITE_DEFERRED,
    /* Makes the network thread encode and send a gRPC message. Two fields of struct record modify
     * this command: `second_flag` sends the response headers first, and `flag` sends the gRPC
     * status OK afterwards. */
    ORDER_MESSAGE_DEFERRED,
    ORDER_RESET,
    ORDER_GRPC_RESPOND,
    ORDER_GRPC_FINISH,
};

/* An event from a network thread, or a command to one. It stands for a callback or function of
 * net.h, and its fields hold the arguments. */
struct record {
    uint8_t kind;
    bool flag, second_flag;
    /* True if the next request in the batch's `preparsed` list belongs to this record. */
    bool has_preparsed;
    uint32_t stream;
    struct io_thread_conn *thread_conn;
    union {
        struct net_conn *conn; /* the core thread's struct for the connection */
        const struct deferred *deferred;
    };
    int64_t number;
    struct span data;
    size_t n_headers;
    union {
        const struct http_header *headers;
        const struct http_request *request;
        const struct net_head *head;
        struct request *decoded;
        const struct net_socket *socket;
        const struct ws_limits *limits;
        const struct net_status *status;
    };
};

struct net_batch {
    struct mailbox_message letter;
    struct alloc heap;
    struct arena arena;
    struct buf bytes;
    VEC(struct record) records;
    size_t replayed;
    /* Bytes copied into the arena, plus the size of the responses that remain to be encoded. */
    size_t copied;
    /* Flow-control credit for the network thread: the total size of its event batches that the core
     * thread has finished processing. */
    size_t credit;
    const struct net_head *head; /* the last request head copied; reused if the next one is equal */
    /* Pre-parsed requests: new ones travel to the core thread, and used ones back to the network
     * thread. */
    struct preparsed_list preparsed;
    struct net_batch *next_spare;
};

/* The batches that one thread fills, sends to the other thread, and reuses. */
struct net_batches {
    struct net_batch *open; /* the batch being filled; NULL if there is nothing to send */
    struct net_batch *spares;
    int n_spares;
    /* The batches copy one setting from this allocator: whether freed memory is wiped. Nothing is
     * allocated from it. */
    const struct alloc *like;
};

/* Returns the open batch, creating it if needed. */
struct net_batch *net_batches_get_or_create_current(struct net_batches *b);
void net_batch_post_to_mailbox(struct net_batches *b, struct mailbox *to);
void net_batch_recycle(struct net_batches *b, struct net_batch *spent);
void net_batches_close(struct net_batches *b);

/* Appends a record. The pointer is valid until the next one is added. */
static inline struct record *batch_add_record(struct net_batch *b, unsigned kind)
{
    VEC_RESERVE(&b->records, &b->heap, b->records.n + 1);
    struct record *r = &b->records.items[b->records.n++];
    *r = (struct record){ .kind = (uint8_t)kind };
    return r;
}

static inline size_t batch_flow_control_cost(const struct net_batch *b)
{
    return b->records.n * RECORD_COST + b->copied;
}

static inline size_t batch_bytes(const struct net_batch *b)
{
    return b ? b->bytes.len + b->copied : 0;
}

struct span net_batch_copy_bytes_into_arena(struct net_batch *b, struct span s);
const char *net_batch_copy_string(struct net_batch *b, const char *text);
const struct http_header *net_batch_copy_headers(struct net_batch *b,
                                                 const struct http_header *headers, size_t n);
const struct net_head *net_batch_copy_request_head(struct net_batch *b,
                                                   const struct net_head *head);

/* The state of a network thread. The core accesses only its atomic fields. */
struct io_thread {
    struct net_loop on; /* must be first, so that a transport can find its thread */
    struct net *net;
    struct runner *runner;
    struct alloc heap;
    struct pool pool;
    struct arena scratch; /* for encoding one deferred response */
    struct net_batches batches;
    struct preparsed_list spares;
    struct io_thread_conn *conns; /* connections that are not released yet */
    /* Size (batch_flow_control_cost) of the events that the core has yet to process. */
    size_t unprocessed_bytes;
    size_t all_used; /* the node's total memory use as of the last iteration */
    bool ending;
    _Atomic size_t used;
    _Atomic size_t unobeyed; /* bytes of commands that the thread has not run yet */
    _Atomic uint64_t pauses;
};

/* The core thread's state for one network thread. */
struct net_thread {
    struct net *net;
    struct io_thread *io_thread;
    struct runner *runner;
    struct net_batches batches;
    struct net_conn *conns;
    int64_t conn_count;
    /* True if the network thread has been given responses to encode, and has not yet been asked to
     * confirm that it has finished them (ORDER_RECALL). */
    bool lent;
    /* Number of ORDER_RECALL commands that the network thread has not acknowledged. An
     * acknowledgement proves that the thread has encoded the responses handed to it earlier. */
    int recalls;
    size_t credit; /* flow-control credit not yet sent to the network thread */
    /* Finished pre-parsed requests that have not yet been returned to the network thread. */
    struct preparsed_list spent;
    /* Streams to close at the end of this loop iteration; an entry is NULL if its stream is closed
     * already. */
    VEC(struct net_stream *) finished;
};

struct net {
    struct net_options options;
    struct net_loop own; /* the core thread's transports, used if there are no network threads */
    struct net_thread *threads;
    int n_threads;
    int64_t adopted;
    /* These two flags track whether the network threads have sent output. `room` is true if one has
     * reported doing so since the last net_flush. `sent` is the value that `room` had at that
     * flush. */
    bool room, sent;
    bool ended;
    size_t threads_used, preparsed_bytes;
    uint64_t preparsed_count, deferreds;
    _Atomic size_t all_used;
};

/* ---- core_side.c ---- */

void net_thread_start(struct net_thread *t, struct net *net, int tls_thread_count);
void net_thread_adopt_socket(struct net_thread *t, struct net_conn *c,
                             const struct net_socket *socket);
void net_thread_flush_commands(struct net_thread *t);
/* Drops the network thread's connections without waiting for the thread. */
void net_thread_abort_all_conns(struct net_thread *t);
void net_thread_join(
    struct net_thread *t); /* call after net_thread_abort_all_conns for all threads */
void net_thread_free(struct net_thread *t);
void net_thread_release_conn(struct net_conn *c);
void net_core_release_small_stream(struct net_stream *s); /* called when the response is complete */

static inline struct record *net_thread_add_command(struct net_conn *c, enum order_kind kind)
{
    struct record *r =
        batch_add_record(net_batches_get_or_create_current(&c->thread->batches), kind);
    r->thread_conn = c->thread_conn;
    return r;
}

/* Returns the last queued command if it has this kind and stream, so that the caller can extend it.
 * Otherwise returns NULL. */
static inline struct record *net_thread_match_last_command(struct net_stream *s,
                                                           enum order_kind kind)
{
    struct net_batch *b = net_batches_get_or_create_current(&s->conn->thread->batches);
    struct record *r = b->records.n ? &b->records.items[b->records.n - 1] : NULL;
    return r && r->kind == kind && r->stream == s->id && r->thread_conn == s->conn->thread_conn
               ? r
               : NULL;
}

/* ---- io_thread.c, io_thread_event.c ---- */

struct io_thread_stream {
    struct net_stream local; /* must be first, so that a cast recovers this struct */
    const struct grpc_method *method;
    bool forgotten; /* the core thread has closed the stream and needs no more events */
    /* List of streams with written bytes not yet reported as sent. */
    struct io_thread_stream *next, **link;
};

struct io_thread_conn {
    struct net_conn local; /* must be first, so that a cast recovers this struct */
    struct net_conn *core;
    struct io_thread *io_thread;
    struct io_thread_conn *next, **link;
    struct io_thread_stream *unreported;
    bool gone;
};

extern const struct net_events io_thread_events;
void io_thread_open(struct io_thread *thread, struct runner *runner, struct loop *loop);
enum runner_next io_thread_run_loop_iteration(struct io_thread *thread);
void io_thread_add_queued_bytes(struct io_thread_stream *s, size_t bytes);
void io_thread_report_sent_bytes(
    struct net_conn *local); /* reports to the core how many bytes have been sent */
