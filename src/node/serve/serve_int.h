/* serve_int: what the files of this room keep together. */
#pragma once
#include "api/flagd/flagd.h"
#include "api/gateway/gateway.h"
#include "api/rest/rest.h"
#include "base/map.h"
#include "base/vec.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"
#include "node/config/config.h"
#include "api/etcd/etcd.h"
#include "base/version.h"
#include "core/watch/watch.h"
#include "io/thread/thread.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "node/params/slog.h"
#include "node/serve/download.h"
#include "node/serve/evaluation.h"
#include "node/serve/export_stream.h"
#include "node/serve/hashing.h"
#include "node/serve/long_range.h"
#include "node/serve/pipeline.h"
#include "node/serve/range_stream.h"
#include "node/serve/serve.h"

enum {
    WS_MESSAGE_BYTES = 4096,     /* that a REST WebSocket's peer may send; nothing is asked of it */
    GATE_MESSAGES_MAX = 1000,    /* JSON messages in one body */
    GATE_EXTRA_BYTES = 64 << 10, /* of JSON around the largest message's bytes */
    ACCEPT_PER_TURN = 64,
    DESCRIPTORS_KEPT = 128, /* for files, members and what else is not a client */
};

struct serve {
    struct tls_context *tls;
    VEC(struct listener *) listeners;
    int refusals_told; /* of TLS, since the last sweep */
    int64_t refusals_untold;
    bool accept_paused;              /* no descriptor is left: until the next sweep */
    int64_t connections_max;         /* the parameter, or less when the system allows less */
    struct net *net;
    struct conn *conns; /* all, newest first */
    int64_t conn_count;
    VEC(struct call *) calls; /* all that are not freed yet */
    struct call *calls_gone; /* in this turn */
    VEC(struct call_request *) waiting; /* in call_wait */
    struct map retry_queues;
    VEC(struct hashing *) hashings;
    VEC(struct evaluation *) evaluations;
    VEC(struct long_range *) readings;
    size_t readings_open; /* of them, those that have begun */
    size_t reading_at;    /* whose turn it is */
    VEC(struct export_stream *) exports;
    size_t export_at; /* whose turn it is */
    VEC(struct range_stream *) range_streams;
    size_t range_stream_at;      /* whose turn it is */
    VEC(struct call *) physical; /* compactions waiting for memory to be freed */
    VEC(struct call *) standing; /* keep-alives and watches of health: they end when we stop */
    bool health_told;            /* to the latter: ready or not */
    VEC(struct download *) downloads;
    struct backups *backups;               /* NULL: backup-dir is not set */
    size_t answer_bytes, answer_bytes_max; /* large answers on their way */
    size_t queue_bytes_max;                /* of alloc */
    bool auth_needed;                      /* a listener asks nobody who it is but by it */
    size_t body_bytes_max;                 /* but for files to import */
    char body_limit[200];                  /* in words */
    struct ws_limits ws_limits, gate_ws_limits;
    struct gateway_access access;
    /* The read whose answer is being encoded, and whether a secret was withheld from it. */
    struct call *answering;
    bool secret_withheld;
    bool told_ready;
    struct net_date date;
    int64_t age_ms; /* whose text age is */
    char age[24];
    size_t age_len; /* 0: there is none yet */
};

/* ---- listen.c: where clients come in ---- */

/* What an address answers. */
enum {
    SERVES_GRPC = 1,
    SERVES_HTTP = 2,
    SERVES_SMALL = 4, /* status_pages.c */
};

struct listener {
    struct node *node;
    int fd;
    struct tcp_address address; /* as it was given */
    bool tls, local;            /* local: a unix socket */
    bool both;                  /* TLS and plain: the first byte tells which one a client speaks */
    bool asks;                  /* others reach it, and nothing but auth asks them who they are */
    unsigned serves;
    const struct part *own; /* that has the address to itself; else NULL */
};

bool listen_open_tls(struct node *n); /* false: it is logged why not; so below */
bool listen_open(struct node *n);
void listen_sweep(struct node *n); /* reads certificates that have changed */
/* Logs who could not come in by TLS, and why; some a second, of the others their number. */
void listen_refused(struct node *n, int fd, const char *why);

/* ---- conn.c ---- */

struct conn {
    struct net_conn net; /* first */
    struct node *node;
    struct conn *next, *prev;
    struct origin from;
    unsigned serves;        /* SERVES_ bits of where it came in */
    const struct part *own; /* that has this address to itself; else NULL */
    int64_t mesh_until_ms;  /* when a mesh certificate is checked again; since 1970 */
    struct relay *relay;    /* it has no socket: relay.c. Else NULL */
    struct buf relayed;     /* of a relay: the message of its answer */
    struct call *call;      /* HTTP/1.1 and WebSocket: the one that is open */
    void (*on_text)(struct call *call, struct span text); /* of a WebSocket; NULL: ignored */
    uint8_t client_version; /* a place in metrics.clients, from 1; 0: it has not said */
    size_t answer_bytes;    /* HTTP/1.1: of large answers, until all is sent */
};

static inline struct conn *conn_of(struct net_conn *net)
{
    return (struct conn *)net;
}

extern const struct net_events conn_events;
void conn_accept(void *context, int listener, int events);
void conn_limit(struct node *n); /* how many there may be */
void conn_sweep(struct node *n);
void conn_stop_all(struct node *n); /* no new requests */

/* ---- conn_mesh.c ---- */

/* Names the caller by what net_events.secured tells. False: it claims to be of the mesh, and its
 * certificate is not valid. */
bool conn_certify(struct conn *c, bool mesh, struct span peer);
void conn_sweep_mesh(struct node *n); /* drops those whose certificate is no longer valid */

/* ---- call_grpc.c: the events of streams ---- */

struct net_stream *call_on_stream(struct net_conn *c);
void call_on_head(struct net_stream *s, const struct net_head *head);
void call_on_whole(struct net_stream *s, struct net_parcel *parcel);
void call_on_data(struct net_stream *s, struct span data);
void call_on_message(struct net_stream *s, struct span message, struct request *decoded);
void call_on_broken(struct net_stream *s, enum err e);
void call_on_end(struct net_stream *s);
void call_on_closed(struct net_stream *s);

/* ---- call.c: one request and its answer, or one stream of both ---- */

void call_turn(struct node *n);     /* frees those that are gone */
void call_known(struct call *call); /* who asks is: what came meanwhile goes on */
void call_download_end(struct call *call, enum err e);
/* It needs a leader, and there has been none for too long. */
bool call_lacks_leader(const struct call *call);
void call_no_leader(struct node *n);
void call_physical_settle(struct node *n); /* memory is freed */
void call_gone(struct call *call);         /* its connection or stream is no more */
void call_health_settle(struct node *n);   /* tells a change to those who watch it */
void call_stop_all(struct node *n);        /* ends those that would stand for ever */

/* A compaction is answered only when its memory is free. */
void call_physical_begin(struct call *call);
/* Answers an authorized read of the store from the current state. */
void call_read_now(struct call *call, const struct request *r, struct span message);

/* ---- admit.c ---- */

/* As admit_keys, without the check for overload. */
enum err admit_rate(struct call *call, struct span user, const struct span *keys,
                    size_t n_keys) MUST_CHECK;

/* ---- pipeline.c ---- */

/* Passes the read barrier for a call that is no call_request, and then calls resume. */
void call_catch_up(struct call *call, enum call_consistency consistency,
                   void (*resume)(struct call *call));
/* Refuses the requests in call_wait whose credential or permissions are gone. */
void call_reauthorize_waiting(struct node *n);
/* The call is being answered with an error. If it is a write, the audit log gets a line. */
void call_audit_refusal(struct call *call, enum err e);

/* ---- status_pages.c: /metrics, /health/..., /version ---- */

/* False: not one of its paths. */
bool status_page_answer(struct node *n, const struct http_request *r, struct arena *arena,
                        struct http_answer *out);
bool status_ready(const struct node *n, const char **why);

/* ---- health.c: /health, /livez, /readyz ---- */

/* False: not one of its paths. */
bool health_page(struct call *call, const struct http_request *r);

struct call *call_new(struct conn *c);

static inline bool call_can_stream(const struct call *call)
{
    return call->stream || call->conn->net.can_stream;
}

/* ---- doors ---- */

extern const struct work_ops call_http_door, call_grpc_door, call_gate_door;
void call_answer_method(struct call *call, const struct reply *reply);
bool call_reply_deferred(struct call *call, const struct reply *reply); /* false: it is not sent */

/* What the message that was kept in body asks, as the state and who asks are now. */
enum err call_held(struct call *call, struct request *r) MUST_CHECK;
/* Its answer is not whole, and nothing more comes of it. */
void call_break_off(struct call *call);
void call_settle(struct call *call); /* lets go of everything but the memory */
void call_count_refusal(struct node *n, enum err e);
void call_write_text(struct call *call, struct span text); /* as it is */
void call_end_texts(struct call *call); /* the end of a stream of texts, by our wish */
/* A whole request that is not gRPC. */
void call_open_rest(struct call *call, const struct http_request *r);
void call_too_large(struct call *call);      /* ends it: its body is */
/* A call of a method begins, whatever carries it: metrics, metadata, what its kind needs. What it
 * is refused with is for the caller to tell. */
enum err call_begin(struct call *call, const struct http_request *head) MUST_CHECK;
/* One request message of it. decoded: NULL, or what etcd_decode makes of it. */
void call_message(struct call *call, struct span message, struct request *decoded);
/* An answer's own headers and those that every one over HTTP has, in room for CALL_HEADERS_MAX. */
enum { CALL_HEADERS_MAX = 24 + REGIONAL_HEADERS_MAX };
size_t call_headers(struct call *call, const struct http_header *own, size_t n,
                    struct http_header *out);
/* The head of an answer that comes in pieces; over HTTP/1.1, call_can_stream was asked. */
void call_begin_texts(struct call *call, const struct http_header *own, size_t n);
/* False: it was refused. on_text may be NULL. */
bool call_begin_websocket(struct call *call, const struct http_request *r,
                          const struct ws_limits *limits, const char *protocol,
                          void (*on_text)(struct call *call, struct span text));
void call_refuse_protocol(struct call *call); /* 426: a stream needs HTTP/1.1 */

/* ---- call_loading.c: calls while a checkpoint replaces the state ---- */

bool call_needs_state(const struct grpc_method *method);
/* Answers an HTTP request with "unavailable" if a checkpoint is being loaded. True if it did. */
bool call_refuse_if_loading(struct call *call, const struct http_request *r);
/* Ends every open call that could still read the state. */
void call_abort_all(struct node *n);

/* ---- relay.c ---- */

void relay_answer(struct call *call, const struct http_answer *a);
void relay_finish(struct call *call, int code, const char *text);

/* ---- call_age.c ---- */

/* The age, region and session of an answer: at most REGIONAL_HEADERS_MAX; how many. */
size_t call_state_headers(struct call *call, struct http_header *out);
/* In a region, the id of a server-sent event names the region. Sends that beginning, and returns
 * the rest of the event. */
struct span call_event_id(struct call *call, struct span event);
/* Takes the level and the session from a gRPC call's metadata. */
enum err call_consistency(struct call *call, const struct http_request *head) MUST_CHECK;
struct span call_age(struct node *n); /* in ms, as text; good until the next turn */
/* By whose state a read is answered, when the caller bounds its age; and whether the answer tells
 * it. ERR_NO_LEADER: ours is older, and there is nobody to ask. */
enum err call_judge_age(struct call *call, struct request *r) MUST_CHECK;

/* ---- call_check.c: what a write over REST must hold ---- */

/* True: the reply is not for the caller: what was judged by has changed, and it is done anew. */
bool call_again(struct call *call, const struct reply *reply);

/* ---- call_gate.c: the JSON door ---- */

void call_open_gate(struct call *call, const struct http_request *r);
struct buf *call_gate_begin(struct call *call); /* as call_message_begin */
void call_gate_end(struct call *call);          /* as call_message_end */
/* The same for a message to Range that comes in parts. */
void call_gate_part(struct call *call, enum gateway_part part);
void call_gate_finish(struct call *call, int code, const char *text);
/* What it waited for has come: takes the next message, or ends. */
void call_gate_go_on(struct call *call);
void call_gate_free(struct call *call);

/* ---- call_own_api.c ---- */

bool call_is_own(const struct call *call); /* of confman's own gRPC services */
void call_own_head(struct call *call, const struct http_request *head);
void call_own_message(struct call *call, struct span message); /* the one of a call */
void call_own_answer(struct call *call, const struct http_answer *a);
void call_own_text(struct call *call, struct span json); /* a message of a stream */

/* ---- call_flagd.c ---- */

void call_flagd_message(struct call *call, struct span message); /* the one of a call */
void call_flagd_answer(struct call *call);                       /* it may be read */

/* ---- call_own.c: what the node knows itself ---- */

void call_answer_own(struct call *call, const struct request *r);
void call_answer_health(struct call *call, const struct request *r);
void call_count_begin(struct call *call, const struct http_request *head); /* of gRPC: metrics */
void call_count_end(struct call *call, int code);
void call_change_members(struct call *call, const struct request *r);

/* ---- assistant.c: the door for assistants ---- */

/* True: *ask is what the native door is asked; false: the message is answered. */
bool assistant_asks(struct call *call, const struct http_request *r, struct http_request *ask);
/* The native door's answer, as the tool's result: in the call's arena. */
const struct http_answer *assistant_told(struct call *call, const struct http_answer *said);
