/* net_thread: a network thread, and the batches between it and the core.
 *
 * The thread is a user of net.h like any other: it records the events of its transports in a batch
 * (far.c), and the core replays them to the real user (near.c). What that user calls is recorded in
 * a batch for the way back (conn.c, stream.c), and replayed on the thread. A batch belongs to one
 * thread at a time, with all that its records point to. */
#pragma once
#include "base/pool.h"
#include "base/vec.h"
#include "io/thread/runner.h"
#include "node/net/net_int.h"
#include "node/net/parcel.h"

enum {
    /* A thread stops reading while the core is this far behind it. A record counts as RECORD_COST
     * bytes beside its data. */
    UNHEARD_BYTES_MAX = 1 << 20,
    RECORD_COST = 256,
    /* The core forgets a stream as soon as it has given an answer up to this size; a larger one
     * stays until it has left, so that it counts toward answer-bytes-max. */
    FORGET_BYTES_MAX = 16 << 10,
};

/* Of struct net_events, but for the last three. */
enum event_kind {
    EVENT_SECURED,
    EVENT_REFUSED,
    EVENT_REQUEST,
    EVENT_INPUT_OVER,
    EVENT_TEXT,
    EVENT_GONE,
    EVENT_HEAD, /* with a parcel: whole */
    EVENT_DATA,
    EVENT_MESSAGE,
    EVENT_BROKEN,
    EVENT_END,
    EVENT_CLOSED,
    EVENT_TAKEN, /* number: how many of the written bytes have left */
    EVENT_STREAM_TAKEN,
    EVENT_RECALLED, /* of no connection: ORDER_RECALL has come */
};

/* The functions of net.h by these names. */
enum order_kind {
    ORDER_ADOPT,
    ORDER_SWEEP,
    ORDER_STOP,
    ORDER_END,
    ORDER_RECALL,
    ORDER_ANSWER, /* with second_flag: deferred */
    ORDER_BEGIN_CHUNKS,
    ORDER_BEGIN_WEBSOCKET,
    ORDER_FORGET_REQUEST,
    ORDER_TEXT, /* its data stands in the batch's bytes, at number */
    ORDER_END_TEXTS,
    ORDER_AWAIT_DRAIN,
    ORDER_SECRET,
    ORDER_HANG_UP,
    ORDER_DROP,
    ORDER_RELEASE,
    ORDER_RESPOND,
    ORDER_WRITE, /* likewise */
    ORDER_WRITE_DEFERRED,
    ORDER_MESSAGE_DEFERRED, /* second_flag: respond; flag: the status OK follows */
    ORDER_RESET,
    ORDER_GRPC_RESPOND,
    ORDER_GRPC_FINISH,
};

/* An event or an order. Its fields are the arguments of the function that it stands for. */
struct record {
    uint8_t kind;
    bool flag, second_flag;
    bool has_parcel; /* the next one of its batch */
    uint32_t stream;
    struct far_conn *far;
    union {
        struct net_conn *conn; /* the core's */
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

struct batch {
    struct letter letter;
    struct alloc heap;
    struct arena arena;
    struct buf bytes;
    VEC(struct record) records;
    size_t replayed;
    size_t copied;               /* bytes, into the arena; and those that are deferred */
    size_t credit;               /* to the thread: the cost of batches that the core has heard */
    const struct net_head *head; /* the newest one in it; the next is often the same */
    struct parcels parcels;      /* of its events; to the thread: those that are done with */
    struct batch *next_spare;
};

/* One thread's end of the exchange. */
struct batches {
    struct batch *open; /* being filled; NULL: there is nothing to send */
    struct batch *spares;
    int n_spares;
    const struct alloc *like; /* batches are wiped if it wipes */
};

struct batch *batch_open(struct batches *b); /* the open one, made if there is none */
void batch_post(struct batches *b, struct mailbox *to);
void batch_recycle(struct batches *b, struct batch *spent);
void batches_close(struct batches *b);

/* Valid until the next one is added. */
static inline struct record *batch_add(struct batch *b, unsigned kind)
{
    VEC_RESERVE(&b->records, &b->heap, b->records.n + 1);
    struct record *r = &b->records.items[b->records.n++];
    *r = (struct record){ .kind = (uint8_t)kind };
    return r;
}

static inline size_t batch_cost(const struct batch *b)
{
    return b->records.n * RECORD_COST + b->copied;
}

static inline size_t batch_bytes(const struct batch *b)
{
    return b ? b->bytes.len + b->copied : 0;
}

struct span batch_copy(struct batch *b, struct span s);
const char *batch_text(struct batch *b, const char *text);
const struct http_header *batch_headers(struct batch *b, const struct http_header *headers,
                                        size_t n);
const struct net_head *batch_head(struct batch *b, const struct net_head *head);

/* The thread's side. Of it the core touches only what is atomic. */
struct far {
    struct net_loop on; /* first: a transport finds its thread by it */
    struct net *net;
    struct runner *runner;
    struct alloc heap;
    struct pool pool;
    struct arena scratch; /* of one deferred */
    struct batches batches;
    struct parcels spares;
    struct far_conn *conns; /* until they are released */
    size_t unheard;         /* cost of what was posted and not credited yet */
    size_t all_used;        /* net_memory, as of the last turn */
    bool ending;
    _Atomic size_t used;
    _Atomic size_t unobeyed; /* bytes of orders on their way to it */
    _Atomic uint64_t pauses;
};

/* The core's side. */
struct net_thread {
    struct net *net;
    struct far *far;
    struct runner *runner;
    struct batches batches;
    struct net_conn *conns;
    int64_t conn_count;
    bool lent;                         /* deferreds, since the last ORDER_RECALL */
    int recalls;                       /* unanswered */
    size_t credit;                     /* not yet sent */
    struct parcels spent;              /* likewise */
    VEC(struct net_stream *) finished; /* in this turn, and to be forgotten; NULL: closed */
};

struct net {
    struct net_options options;
    struct net_loop own; /* used if there are no threads */
    struct net_thread *threads;
    int n_threads;
    int64_t adopted;
    bool room, sent; /* a thread has said that bytes left; as of the last turn */
    bool ended;
    size_t threads_used, parcel_bytes;
    uint64_t parcels, deferreds;
    _Atomic size_t all_used;
};

/* ---- near.c ---- */

void near_open(struct net_thread *t, struct net *net, int handshakers);
void near_adopt(struct net_thread *t, struct net_conn *c, const struct net_socket *socket);
void near_turn(struct net_thread *t);
void near_drop_all(struct net_thread *t); /* its connections are gone, without waiting for it */
void near_end(struct net_thread *t);      /* after near_drop_all of all threads */
void near_close(struct net_thread *t);
void near_release(struct net_conn *c);
void near_finish(struct net_stream *s); /* its answer is complete */

static inline struct record *near_order(struct net_conn *c, enum order_kind kind)
{
    struct record *r = batch_add(batch_open(&c->thread->batches), kind);
    r->far = c->far;
    return r;
}

/* The order before, if it is of that kind and stream. */
static inline struct record *near_last(struct net_stream *s, enum order_kind kind)
{
    struct batch *b = batch_open(&s->conn->thread->batches);
    struct record *r = b->records.n ? &b->records.items[b->records.n - 1] : NULL;
    return r && r->kind == kind && r->stream == s->id && r->far == s->conn->far ? r : NULL;
}

/* ---- far.c, far_event.c ---- */

struct far_stream {
    struct net_stream local; /* first */
    const struct grpc_method *method;
    bool forgotten;                  /* by the core, which needs no more events of it */
    struct far_stream *next, **link; /* of those whose written bytes have not all been reported */
};

struct far_conn {
    struct net_conn local; /* first */
    struct net_conn *core;
    struct far *far;
    struct far_conn *next, **link;
    struct far_stream *unreported;
    bool gone;
};

extern const struct net_events far_events;
void far_open(struct far *f, struct runner *runner, struct loop *loop);
enum runner_next far_turn(struct far *f);
void far_wrote(struct far_stream *s, size_t bytes);
void far_report(struct net_conn *local); /* how much of what was written has left */
