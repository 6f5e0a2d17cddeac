/* call: client connections and calls. A call is one request and its response, or a stream of both.
 *
 * A call is handled by a stack of work items (work.h): the handler of its protocol, plus any that
 * higher modules add (hooks.h). They respond through the functions here. This module manages the
 * connection, encodes responses and decides when a call ends. */
#pragma once
#include "api/http/request_id.h"
#include "base/arena.h"
#include "base/buf.h"
#include "io/loop/loop.h"
#include "node/host/host.h"
#include "node/identity/identity.h"
#include "node/net/net.h"
#include "node/replica/replica.h"
#include "node/call/admit.h"
#include "node/call/hooks.h"
#include "node/call/regional.h"
#include "node/call/work.h"
#include "wire/grpc/grpc.h"
#include "wire/http/http.h"

struct conn;
struct flagd_call;
struct gate;
struct http_answer;
struct map;
struct mcp_call;
struct node;
struct subsystem;
struct rest_call;
struct txn;
struct vault_work;
struct watch_batch;

/* The store revision and consistency headers at the time of a read. They are saved for a response
 * that is encoded later, when the store may have changed. */
struct read_point {
    int64_t revision;
    struct http_header headers[REGIONAL_HEADERS_MAX];
    size_t n_headers;
};

extern const struct subsystem connections_subsystem, calls_subsystem;

enum {
    /* As in etcd, a gRPC message may exceed the request size limit by this many bytes. */
    SLACK_BYTES = 512 << 10,
};

/* Identifies the type of call->protocol. Only the protocols whose per-call state is used by other
 * modules have a value of their own. */
enum call_api { CALL_API_OTHER, CALL_API_FLAGD, CALL_API_GATEWAY, CALL_API_MCP, CALL_API_VAULT };

/* The data that is saved at the start of a call for the slow request log. */
struct slow_trace {
    int64_t began_us; /* 0 if the call is not timed */
    uint8_t len;
    uint8_t subject[119]; /* The first bytes of the key (gRPC), or of the method and path (HTTP). */
};

struct call {
    struct node *node;
    struct work handler, *work; /* bottom (protocol handler) and top of the work stack */
    struct waiter waiter;
    struct conn *conn;                /* NULL after a disconnect; a proposal may be pending */
    struct origin *from;              /* the peer of conn; NULL if conn is NULL */
    struct net_stream *stream;        /* points to own_stream; NULL over HTTP/1.1 */
    const struct grpc_method *method; /* NULL for REST and the status pages */
    struct net_stream own_stream;
    struct arena arena; /* holds a REST request and its response */
    struct rest_call *rest;
    /* The request as parsed by a network thread; NULL if the core thread parsed it. If set, `http`
     * and `rest` point into this object's memory. */
    struct net_preparsed *preparsed;
    void *protocol;    /* the protocol's own state, in the call's arena; may be NULL */
    enum call_api api; /* the type of `protocol` */
    /* Cross-region routing state, in the call's arena; NULL unless regions are involved. */
    struct routing_call_state *regional;
    /* The HTTP request. Over HTTP/2 it is a copy in the call's arena, and the request body is
     * collected in `body`. */
    struct http_request http;
    struct buf body;         /* the REST request body, or buffered gRPC messages */
    bool begun;              /* the response headers have been sent */
    bool ended;              /* the response is complete */
    struct push_queue *push; /* NULL unless this is a push stream; see admit_stream.c */
    bool input_over;
    bool asked;    /* a request message has been received */
    bool proposed; /* a write was submitted and may still be committed */
    bool written;  /* one of its writes was applied, and its conditions held */
    bool writes;   /* True if the request is a write, so its refusal goes to the audit log. */
    struct call_nest *nest;   /* NULL unless the handler makes requests of its own */
    struct call_audit *audit; /* private to node/audit; in the arena, and may be NULL */
    bool admitted;            /* True once the call has been counted against the rate limits. */
    /* True if this member has applied every write that was committed before the call arrived. */
    bool current;
    /* Number of outstanding read index requests whose replies the call will ignore. */
    unsigned abandoned_reads;
    bool head_only;      /* the HTTP method is HEAD */
    bool answer_refused; /* already counted in the metric answers_refused */
    /* True if the call is already counted in the metric requests_refused. Health checks set it to
     * stay out of that metric, because their error status is a result and not a refusal. */
    bool refusal_counted;
    /* True if the response is served from this member's local state and reports how stale that
     * state is. */
    bool reports_age;
    uint8_t consistency; /* enum consistency, from gRPC metadata */
    uint16_t cost_class; /* see cooldown.c; 0 until the call is classified */
    bool bounded;        /* the caller accepts state up to staleness_ms old */
    int64_t staleness_ms;
    /* The revision and headers that call_save_read_point has saved for a
     * delayed response, or NULL. */
    const struct read_point *read_point;
    uint32_t place;              /* index in the node's list of all calls */
    uint32_t standing_place;     /* 1-based index in the list of long-lived calls; 0 if absent */
    struct reservation reserved; /* for a large response */
    size_t copied_bytes;         /* bytes of stored values that the pending write copies */
    int64_t retry_ms;            /* delay to suggest before a retry; 0 for none */
    int64_t began_ms;            /* start time of a gRPC call, for metrics */
    struct loop_timer deadline;  /* fires at the gRPC client's timeout */
    const struct cors *cors;     /* in the arena; NULL if the responses need no CORS headers */
    const char *refusal;         /* in the arena: why a raw write is refused, or NULL */
    const char *over_quota;      /* in the arena: the detail of ERR_QUOTA_EXCEEDED, or NULL */
    struct caller caller;
    struct slow_trace slow;
    /* In the arena: X-Confman-Project, and X-Confman-Environment if both are given. */
    struct span selected_project, selected_environment;
    struct span request_id; /* In the arena. Read it with call_request_id. */
};

/* Each of these returns the protocol's state, or NULL if the call belongs to another protocol. */
static inline struct flagd_call *call_flagd(const struct call *call)
{
    return call->api == CALL_API_FLAGD ? call->protocol : NULL;
}

static inline struct gate *call_gateway(const struct call *call)
{
    return call->api == CALL_API_GATEWAY ? call->protocol : NULL;
}

static inline struct mcp_call *call_mcp(const struct call *call)
{
    return call->api == CALL_API_MCP ? call->protocol : NULL;
}

static inline struct vault_work *call_vault(const struct call *call)
{
    return call->api == CALL_API_VAULT ? call->protocol : NULL;
}

/* Returns the call's stream of watches, or NULL if it has none or has ended. */
static inline struct watch_stream *call_watch(const struct call *call)
{
    struct work *w = call->work;
    while (w && !w->ops->watches)
        w = w->below;
    return (struct watch_stream *)w;
}

/* Marks a call that waits on purpose, such as a blocking query. It stays out of the log of slow
 * requests, and its credential is watched for expiry. */
static inline void call_expect_wait(struct call *call)
{
    call->slow.began_us = 0;
    call->caller.long_lived = true;
}

/* Returns the name of the call's protocol, for the audit log and the server's log. */
static inline const char *call_protocol_name(const struct call *call)
{
    static const char *const grpc_apis[] = {
        [GRPC_ETCD] = "etcd", [GRPC_CONFMAN] = "grpc", [GRPC_FLAGD] = "flagd", [GRPC_XDS] = "xds"
    };
    return call->handler.ops->protocol ? call->handler.ops->protocol
           : call_mcp(call)            ? "mcp"
           : call_gateway(call)        ? "gateway"
           : call_flagd(call)          ? "flagd"
           : call->method              ? grpc_apis[call->method->api]
           : call_vault(call)          ? "vault"
                                       : "rest";
}

/* Returns the reason that the caller gave in a protocol that has one for all requests, or an empty
 * span. */
static inline struct span call_reason(const struct call *call)
{
    return call->handler.ops->reason ? call->handler.ops->reason(call) : SPAN_NONE;
}

/* Returns the caller's request ID, or generates one at the first use. It needs no escaping between
 * quotes, and is valid as long as the call's arena. */
static inline struct span call_request_id(struct call *call)
{
    struct prng *halves = call->node->request_ids;
    if (!call->request_id.len)
        call->request_id = request_id_format(prng_next(&halves[0]), prng_next(&halves[1]),
                                             arena_alloc(&call->arena, REQUEST_ID_DIGITS));
    return call->request_id;
}

/* ---- requests ---- */

/* Authorizes and executes one decoded request of any API. `message` is its encoded form for
 * gRPC. */
void call_dispatch(struct call *call, struct request *r, struct span message);
/* Proposes a write. The call is answered when the write is applied. */
void call_propose(struct call *call, const struct request *r);
/* Answers a dry run (waiter.dry_run) that has passed its checks. `skipped_checks` names the checks
 * that only a real run would make, and `detail` describes the outcome. Both may be NULL. */
void call_answer_dry_run(struct call *call, const char *skipped_checks, const char *detail);
/* Gives call->rest the callbacks, limits and time that it needs from the node. */
void call_prepare_rest(struct call *call);
/* Validates a REST write and may rewrite its request. Returns false if the call has been answered
 * instead (a refusal or a dry run). */
bool call_validate_write(struct call *call);
/* Validates a raw write, which changes store keys directly as an etcd Put does, before it is
 * proposed. It checks what the state machine cannot: access to the server's own records,
 * guards (ERR_GUARD_RAW), and the rules for configs and flags. A refusal is written to the audit
 * log. *r is replaced if the write must keep a config's type.
 *
 * If a concurrent write could invalidate these checks, `*fence` is set to extra compares that must
 * be proposed with the write. They are valid for this event loop iteration. */
enum err call_check_raw_write(struct call *call, const struct request **r,
                              const struct request_fence **fence) MUST_CHECK;
/* Marks a call that may stay open indefinitely, so that it is ended when the node stops. */
void call_mark_long_lived(struct call *call);
/* call_hold keeps the call allocated during an asynchronous operation. call_release_hold drops that
 * reference and returns false if the call has ended meanwhile. */
void call_hold(struct call *call);
bool call_release_hold(struct call *call);

/* True if this member's state is within the call's staleness limit. */
bool call_is_within_max_staleness(struct call *call);

/* ---- responses ---- */

/* Passes the reply to the call's protocol handler, bypassing any work stacked on top of it. */
void call_answer(struct call *call, const struct reply *reply);
void call_fail(struct call *call, enum err e);
void call_end(struct call *call, enum err e); /* ends the call with the status for e */
/* Ends a gRPC call with this status. Must be called at most once. */
void call_finish(struct call *call, int code, const char *text);
void call_answer_http(struct call *call, const struct http_answer *a);
/* Lets every page read the response. The handler must check the request's origin itself. */
void call_allow_any_origin(struct call *call);
/* Responds with the error in the protocol's format. `detail` may be NULL. For
 * ERR_METHOD_NOT_ALLOWED it lists the allowed methods, and also becomes the Allow header. */
void call_refuse_http(struct call *call, enum err e, const char *detail);
/* Lets the call's ERR_QUOTA_EXCEEDED name this quota, which may be NULL. */
void call_note_exceeded_quota(struct call *call, const struct limit *l);
/* To send a gRPC message, encode it into the buffer from call_message_begin, then call
 * call_message_end. */
struct buf *call_message_begin(struct call *call);
void call_message_end(struct call *call);
/* Call this before call_message_end if the message may be a large response in etcd's JSON API.
 *
 * If it is one, this returns true, a worker thread converts the message to JSON, and the call ends
 * later. Do not call call_message_end or call_end then. Otherwise this returns false and does
 * nothing. */
bool call_try_finish_large_gateway_response(struct call *call);
/* Returns an arena for a response that a network thread will encode later. The arena is valid for
 * this loop iteration. Returns NULL if the core thread has to encode the response itself. */
struct arena *call_get_arena_for_deferred_encoding(struct call *call);
/* Sends a deferred message, which must be allocated from call_get_arena_for_deferred_encoding. */
void call_send_grpc_with_deferred_encoding(struct call *call, const struct deferred *message);
/* Sends one part of a streamed response. This function never ends the call, because its caller may
 * be iterating over streams. It can fail only in confman's gRPC API, if the text does not match the
 * method's response message type. */
enum err call_send_text(struct call *call, struct span text);
/* Like call_send_text, for an event that is sent to many streams. The event is encoded as a gRPC
 * message only once: the message is allocated in `arena`, and `cache` maps the address of `text` to
 * it. */
enum err call_send_event_using_encoding_cache(struct call *call, struct span text,
                                              struct map *cache, struct arena *arena);
bool call_is_websocket(const struct call *call);
/* Sends head and tail as one WebSocket message. */
void call_send_websocket_text(struct call *call, struct span head, struct span tail);
size_t call_queued_bytes(const struct call *call); /* bytes queued but not yet sent to the client */
/* Marks a connection as carrying secrets. Shared buffers are wiped at the end of the iteration, and
 * from now on the connection's own buffers are wiped when freed. */
void conn_mark_sensitive(struct conn *c);
/* Identifies the call's user or, if there is none, its host. The lowest bit is always set. */
uint64_t call_hash_user_or_host(const struct call *call);

/* ---- the REST API; node/server/routes.c lists its handlers ---- */

/* Authenticates a REST request, and then calls call_dispatch_rest. */
void call_accept_rest(struct call *call, const struct http_request *r);
/* Translates an MCP tool call into a REST request, and processes it as such. */
void call_handle_mcp_request(struct call *call, const struct http_request *r);
/* Parses call->http into call->rest, and starts the route's handler. */
void call_dispatch_rest(struct call *call);
/* Lets a handler take the steps of its work through other routes, with all their checks. Such a
 * step replaces call->rest, and its response goes to the handler instead of the client. */
struct call_nest {
    /* Set while a step runs. When it is called, the step's work items are gone. */
    void (*answered)(struct call *call, const struct http_answer *a);
    void (*gone)(struct call *call); /* The call has ended. */
    bool relays; /* The handler's refusal is that of a step, which is already complete. */
};
/* Starts such a step in this region. The handler must have no work item on the call. */
void call_dispatch_nested_rest(struct call *call, const struct http_request *r, bool dry_run);
void call_send_rest_to_store(struct call *call); /* dispatches call->rest->request */
void call_answer_rest(struct call *call, const struct reply *reply);
/* Checks the caller's permissions for call->rest->request. Returns false if the call has been
 * refused.
 *
 * The store normally makes this check. A handler must call this function if it bypasses the store,
 * or if it sends the response headers first. */
bool call_authorize_rest(struct call *call);
/* Starts an event stream as the response: a gRPC stream, a WebSocket or server-sent events. on_text
 * receives WebSocket messages and may be NULL. Returns false if the call has been refused. */
bool call_begin_events(struct call *call, void (*on_text)(struct call *call, struct span text));
void call_free_upgrade_request(struct call *call); /* frees call->http of an open WebSocket */
void snapshot_handle_rest(struct call *call);

/* These functions write to a flagd stream, and send only what `user` may read.
 * - call_flagd_send_ready sends the current flag definitions on a sync stream. On an event stream,
 *   it sends the initial messages once.
 * - call_flagd_send_changes reports changed flags.
 *
 * The caller must end the call if they set flagd_call.error. */
void call_flagd_send_ready(struct call *call, struct span user);
void call_flagd_send_changes(struct call *call, struct span user, const struct watch_batch *batch);
/* Records that the client of a stream evaluates flags without counts. Call it each second. */
void call_flagd_note_uncounted(struct call *call, struct span user);
struct flagset_period;
/* Notifies a flagd client of the flags whose schedule started or ended during the period `elapsed`.
 * If `elapsed` is NULL, all flags are reported as changed. */
void call_flagd_send_names(struct call *call, struct span user,
                           const struct flagset_period *elapsed);

/* ---- node-wide operations ---- */

void ready_announce_once(struct node *n); /* logs readiness and notifies systemd */
/* Serves requests from a child process's socket as the user root. Takes ownership of the
 * descriptor. */
void conn_adopt_child_socket(struct node *n, int fd);
/* Calls `visit` with the TCP socket of each client connection, newest first, up to a limit of
 * `most` connections. */
void conn_each_socket(struct node *n, size_t most, void (*visit)(void *context, int fd),
                      void *context);
int64_t conn_count(const struct node *n);
int64_t conn_count_max(const struct node *n);
/* true if any bytes were sent in this loop iteration */
bool conn_any_bytes_sent_this_loop_iteration(const struct node *n);
void conn_close_all(struct node *n); /* discards unsent output */
void listen_close(struct node *n);   /* stops accepting connections */
/* Returns the expiry time of a client certificate, or 0 if --client-crl-file revokes it. */
int64_t conn_get_client_cert_expiry_ms(struct node *n, struct span der);
/* Called when the mesh CA changes. TLS listeners then request certificates issued by these roots
 * (PEM), and connections with a mesh certificate are verified again. */
void listen_set_mesh_ca_roots(struct node *n, struct span roots);
/* Sets the expiry gauges for all certificates, including those for peer connections. */
void listen_measure_certificates(const struct node *n, struct gauges *g);
bool listen_is_port_used_by_client_listener(
    const struct node *n, uint16_t port); /* true if a client listener uses port */
