/* serve: connections of clients, and calls: one request and its answer, or a stream of both.
 *
 * A call is answered by works (work.h): the door that it came in by, and what rooms above serve do
 * for it (doors.h). They write answers by the functions here; who looks after the connection, how
 * an answer becomes bytes, and when a call ends is serve's own. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "io/loop/loop.h"
#include "node/identity/identity.h"
#include "node/net/net.h"
#include "node/replica/replica.h"
#include "node/serve/admit.h"
#include "node/serve/doors.h"
#include "node/serve/regional.h"
#include "node/serve/work.h"
#include "wire/grpc/grpc.h"
#include "wire/http/http.h"

struct conn;
struct flagd_call;
struct gate;
struct http_answer;
struct mcp_call;
struct node;
struct part;
struct reach;
struct rest_call;
struct txn;
struct watch_batch;

extern const struct part connections_part, calls_part;
extern const struct part backups_part; /* after connections_part */

enum {
    SLACK_BYTES = 512 << 10, /* etcd: a gRPC message may be this much over the request limit */
};

struct call {
    struct node *node;
    struct work door, *work; /* work: the topmost */
    struct ticket ticket;
    struct call *next_free;           /* gone in this turn */
    struct conn *conn;                /* NULL: gone; waits only for its proposal */
    struct origin *from;              /* of conn; likewise */
    struct net_stream *stream;        /* own_stream; NULL over HTTP/1.1 */
    const struct grpc_method *method; /* NULL: REST and the small HTTP answers */
    struct flagd_call *flagd;         /* of a method of flagd's; else NULL */
    struct gate *gate;                /* its messages come and go as JSON; NULL: they do not */
    struct net_stream own_stream;
    struct arena arena; /* REST: request and answer */
    struct rest_call *rest;
    struct net_parcel *parcel;   /* has http and rest, if a network thread has read them */
    struct mcp_call *mcp;        /* in the arena: the answer is a tool's result. Else NULL */
    void *protocol;              /* The state of the protocol in door.ops, in the arena. */
    struct vault_work *vault;    /* in the arena; NULL: it came by another door */
    struct secret_work *secret;  /* in the arena; NULL: not of secrets, or not begun */
    struct reach *reach;         /* in the arena; NULL: it waits for no user or role */
    struct regional *regional;   /* in the arena; NULL: regions do not concern it */
    struct http_request http;    /* REST over HTTP/2: in the arena, body while it comes */
    struct buf body;             /* REST: of the request; gRPC: a message that waits for its turn */
    struct watch_stream *watch;
    unsigned changing; /* transactions that it has made (node/rest) */
    bool begun; /* response head is sent */
    bool ended; /* the answer is complete */
    bool input_over;
    bool watches_health;
    bool asked;                 /* a unary call has had its message */
    bool provisional;           /* its write to the registry is not committed yet */
    bool proposed;              /* it has submitted a write, which may still be committed */
    bool writes;                /* It was submitted as a write, so a refusal is audited. */
    bool audited;               /* The audit log has the outcome of its current attempt. */
    bool admitted;              /* call_admit has counted it. */
    bool current;               /* The state has all that was committed before it arrived. */
    unsigned abandoned_reads;   /* Read indexes under way that nobody waits for any more. */
    bool head_only;             /* HEAD */
    bool answer_refused;        /* It is counted in the metric answers_refused. */
    bool tells_age;             /* the answer rests on this member's own state */
    uint8_t consistency;        /* gRPC: enum consistency */
    bool bounded;               /* and may be so old at most: */
    int64_t staleness_ms;
    uint32_t place;             /* in the node's list of all calls */
    uint32_t standing_place;    /* in the node's list of them, from 1; 0: not there */
    size_t answer_bytes;        /* of a large answer, until it is gone */
    int64_t retry_ms;           /* it may be asked again after this; 0: nothing is said */
    int64_t began_ms;           /* gRPC: for metrics */
    struct loop_timer deadline; /* gRPC: of the caller's time-out */
    struct http_header *cors;   /* for every answer over HTTP: in the arena */
    size_t n_cors;
    int64_t looked_ms; /* the leader's answer about a lease; -1: it is not there */
    struct caller caller;
};

/* ---- what is asked ---- */

/* One decoded request of any door; message: its bytes, if it is gRPC's. */
void call_take(struct call *call, struct request *r, struct span message);
/* A write goes on its way; the call is answered when it is applied. */
void call_propose(struct call *call, const struct request *r);
/* Writes as who asks, or as the node itself; the call hears of it by its reply, or is ended. */
void call_write(struct call *call, const struct txn *t, bool by_node);
void call_lend(struct call *call); /* fills in what its rest_call needs of the node */
/* False: what it would write must not be, and was refused. Its request may have become another. */
bool call_check(struct call *call);
/* It may stand for ever: ends when the node stops. */
void call_stand(struct call *call);
/* Its memory stays until something has come that it waits for. call_back: it has; false: nobody is
 * there any more to be told. */
void call_hold(struct call *call);
bool call_back(struct call *call);

/* Of one that is bounded: whether the state here is as new as it wants. */
bool call_fresh(struct call *call);

/* ---- how it is answered ---- */

/* Its door answers, whatever else is at work for it. */
void call_answer(struct call *call, const struct reply *reply);
void call_fail(struct call *call, enum err e);
void call_end(struct call *call, enum err e); /* status and end */
void call_finish(struct call *call, int code, const char *text); /* its gRPC status, once */
void call_answer_http(struct call *call, const struct http_answer *a);
void call_refuse_http(struct call *call, enum err e, const char *detail);
/* gRPC: one message, written where begin says, then sent by end. */
struct buf *call_message_begin(struct call *call);
void call_message_end(struct call *call);
/* Memory for what a deferred answer is made of, beside versions of the store; for this turn. NULL:
 * the core has to encode the answer. */
struct arena *call_outbound(struct call *call);
void call_message_deferred(struct call *call, const struct deferred *d); /* in that memory */
void call_text(struct call *call, struct span text); /* SSE block or WebSocket message */
bool call_is_websocket(const struct call *call);
void call_websocket_text(struct call *call, struct span head, struct span tail); /* one message */
size_t call_queued(const struct call *call); /* bytes that its client has not taken */
/* A secret comes or goes through it: at the turn's end the buffers that it shares are wiped, and
 * from now on its own when they are given back. */
void conn_secret(struct conn *c);

/* For doors over HTTP of other rooms: what the native one does. */
void call_rest_known(struct call *call);
void call_read(struct call *call, enum err e);
void call_answer_rest(struct call *call, const struct reply *reply);

/* Streams of flagd's doors: the first message, once; and changes. When there is too much to tell,
 * call->flagd->over is set, and the call has to be ended. */
void call_flagd_ready(struct call *call);
void call_flagd_events(struct call *call, const struct watch_batch *batch);

/* ---- the node's ---- */

void ready_turn(struct node *n); /* tells, once, that we serve */
/* Serves the socket of a child process, which acts as root; takes over the descriptor. */
void conn_adopt(struct node *n, int fd);
/* The TCP sockets of the newest connections. */
void conn_each_socket(struct node *n, size_t most, void (*visit)(void *context, int fd),
                      void *context);
int64_t conn_count(const struct node *n);
bool conn_sent(const struct node *n);                      /* something, in this turn */
void conn_close_all(struct node *n);                       /* at once */
void listen_close(struct node *n);                         /* no more come in */
/* When a client certificate expires; 0: --client-crl-file revokes it. */
int64_t listen_certificate_end_ms(struct node *n, struct span der);
/* The mesh's authority has changed: TLS listeners ask for certificates of these roots (PEM), and
 * connections that showed one are judged again. */
void listen_trust_mesh(struct node *n, struct span roots);
bool listen_has_port(const struct node *n, uint16_t port); /* some address of clients has it */
