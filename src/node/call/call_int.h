/* call_int: declarations shared by the files of node/call. */
#pragma once
#include "api/flagd/flagd.h"
#include "api/gateway/gateway.h"
#include "api/rest/rest.h"
#include "base/map.h"
#include "base/vec.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "api/etcd/etcd.h"
#include "base/version.h"
#include "core/watch/watch.h"
#include "io/thread/thread.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "node/params/slog.h"
#include "node/call/download.h"
#include "node/call/encode.h"
#include "node/call/flagd/evaluation.h"
#include "node/call/rest/export_stream.h"
#include "node/call/etcd/hashing.h"
#include "node/call/etcd/long_range.h"
#include "node/call/pipeline.h"
#include "node/call/etcd/range_stream.h"
#include "base/prng.h"
#include "node/call/call.h"

enum {
    WS_MESSAGE_BYTES = 4096,  /* largest message that a REST WebSocket client may send */
    GATE_MESSAGES_MAX = 1000, /* maximum messages in one request to etcd's JSON API */
    /* Extra bytes allowed in a request to etcd's JSON API, for the JSON syntax around the data. */
    GATE_EXTRA_BYTES = 64 << 10,
    ACCEPT_PER_TURN = 64,
    DESCRIPTORS_KEPT = 128, /* reserved for files, peers and other non-client use */
};

/* The CORS headers, which are added to every HTTP response of a call. */
struct cors {
    size_t n;
    struct http_header headers[GATEWAY_CORS_HEADERS];
};

enum share_order { SHARE_BY_CALLER, SHARE_BY_CREDENTIAL, SHARE_BY_ROUTE, SHARE_ORDERS };
enum { SHARE_QUEUES = 509 }; /* for each order; a hash selects one */

/* Connections whose first postponed calls have the same hash. */
struct share_queue {
    struct conn *first, *last;
    struct share_queue *next;
    bool in_round;
};

/* The state for limiting how long one event loop iteration spends on requests (share.c). */
struct share {
    int64_t ends_us; /* when the time runs out; 0 before the iteration's first request */
    bool spent;      /* the time had run out at the last check */
    unsigned etcd_calls;
    unsigned ran;      /* calls in this iteration */
    bool timers_began; /* a request's timer has fired in this iteration */
    bool backlogged;   /* new calls are postponed, even while the iteration has time left */
    bool grew;         /* this iteration has postponed a call */
    bool accepts_more; /* this iteration has left connections in a listener's backlog */
    /* Since when every iteration has left input unread and has run no postponed call, or 0. */
    int64_t behind_since_us;
    /* For each order, the queues that take turns. The first one is next. */
    struct share_round {
        struct share_queue *first, *last;
        struct share_queue queues[SHARE_QUEUES];
    } rounds[SHARE_ORDERS];
    size_t n_conns, turns;
    /* The connections whose first postponed call waits for the end of the cooldown. n_conns does
     * not count them. */
    struct share_queue cooling;
};

enum { COOLDOWN_CLASSES = 1022 };

/* The pause for costly requests after one of them has run (cooldown.c). */
struct cooldown {
    bool active;
    bool expired; /* its time is over, but it is active until cooldown_end_if_expired */
    struct loop_timer timer;
    /* For each class of requests, the time until which it counts as costly. */
    int64_t costly_until_ms[COOLDOWN_CLASSES];
};

enum { GATEWAY_CACHE_ITEMS = 4 };

/* A cache of the latest messages that streams of etcd's JSON API have sent in this loop iteration,
 * each with its JSON form. */
struct gateway_cache {
    size_t added;
    struct gateway_conversion {
        const struct grpc_method *method; /* NULL if the item is unused */
        struct buf message, line;
    } items[GATEWAY_CACHE_ITEMS];
};

struct serve {
    struct share share;
    struct cooldown cooldown;
    struct tls_context *tls;
    bool has_mesh_ca; /* new TLS handshakes ask for a mesh certificate */
    VEC(struct listener *) listeners;
    int refusals_told; /* TLS failures since the last tick */
    int64_t refusals_untold;
    bool accept_paused;      /* accepting resumes at the next tick, or at readiness */
    int64_t connections_max; /* --connections-max, capped by the descriptor limit */
    struct net *net;
    struct conn *conns; /* all connections, newest first */
    int64_t conn_count;
    VEC(struct call *) calls;      /* all calls that are not freed yet */
    VEC(struct call *) calls_gone; /* calls to free at the end of this iteration */
    /* Requests suspended in call_suspend, such as blocking queries. */
    VEC(struct call_request *) waiting;
    struct map retry_queues;
    VEC(struct hashing *) hashings;
    VEC(struct evaluation *) evaluations;
    VEC(struct long_range *) readings;
    size_t readings_open; /* number of large range reads that have started and not yet finished */
    size_t reading_at;    /* round-robin position among the large range reads */
    struct worker *encode_worker; /* NULL until the first costly response */
    VEC(struct export_stream *) exports;
    size_t export_at; /* round-robin position in `exports` */
    VEC(struct range_stream *) range_streams;
    size_t range_stream_at; /* round-robin position in `range_streams` */
    /* Compact calls with etcd's `physical` flag, which wait until the compacted memory is freed. */
    VEC(struct call *) physical;
    /* Long-lived calls, such as lease keep-alives and health watches. They are ended at
     * shutdown. */
    VEC(struct call *) standing;
    bool health_told; /* the readiness last sent to health watchers */
    VEC(struct download *) downloads;
    size_t answer_bytes, answer_bytes_max; /* memory of unsent large responses, and its limit */
    size_t copied_bytes;                   /* the sum of copied_bytes of all calls */
    /* Set when memory for responses runs out. Until this loop time, a large response is aborted if
     * its client has stopped reading. */
    int64_t evict_until_ms;
    struct answer_shares answer_shares;
    size_t queue_bytes_max; /* limit on the memory of all connection queues */
    size_t non_queue_bytes; /* memory outside stream queues; 0 if not measured */
    bool status_is_public;  /* true if --listen-metrics has a non-loopback address */
    /* True if a listener on a non-loopback address has no protection other than authentication.
     * Authentication must then not be disabled. */
    bool auth_needed;
    size_t body_bytes_max; /* request body limit, except for imports */
    struct ws_limits ws_limits, gate_ws_limits;
    /* The bytes of changes that this loop iteration has queued for watches and for
     * subscriptions. */
    size_t watch_change_bytes, subscription_change_bytes;
    struct gateway_access access;
    struct gateway_cache gateway_cache;
    /* `answering` is the call whose REST response is being encoded. A call may read a secret only
     * after it has waited for a read index. If this response needs a secret and the call has not
     * waited yet, `secret_withheld` is set. The call then waits, and repeats its read. */
    struct call *answering;
    bool secret_withheld;
    bool told_ready;
    /* When this member lost its leader, or 0 if it has caught up with a leader since then. */
    int64_t lost_leader_ms;
    /* `checks_only`: validate the listener settings without opening sockets. `awaits_certificate`:
     * the member is not ready, because it is waiting for its certificate. */
    bool checks_only, awaits_certificate;
    int64_t slow_requests; /* slow requests since the last tick */
    struct net_date_header date;
    int64_t age_ms; /* The staleness, in milliseconds, that was last formatted into `age`. */
    char age[24];
    size_t age_len; /* 0 until `age` is first formatted */
};

/* ---- listen.c: client listeners ---- */

/* The protocols that a listener serves. */
enum {
    SERVES_GRPC = 1,
    SERVES_HTTP = 2,
    SERVES_STATUS = 4, /* metrics and health (status/pages.c) */
};

struct listener {
    struct node *node;
    int fd;
    struct tcp_address address; /* as configured */
    bool tls, local;            /* local is true for a unix socket */
    bool both;                  /* accepts TLS and plain text, told apart by the first byte */
    /* True if the listener is not on loopback and requires no client certificates. Such a listener
     * is safe only while authentication is enabled. */
    bool asks;
    unsigned serves;
    const struct subsystem *own; /* the subsystem that owns this listener, or NULL */
};

/* listen_open_tls sets up TLS for the client listeners, and listen_open opens their sockets. On
 * failure, both log the reason and return false. */
bool listen_open_tls(struct node *n);
bool listen_open(struct node *n);
void listen_tick(struct node *n); /* reloads certificates that have changed */
/* Logs a failed TLS handshake. Beyond a few per second, only the count is logged. */
void listen_log_tls_failure(struct node *n, int fd, const char *why);

/* ---- conn.c ---- */

struct conn {
    struct net_conn net; /* must be the first field */
    struct node *node;
    struct conn *next, *prev;
    struct origin from;
    unsigned serves;             /* SERVES_ bits of the listener */
    const struct subsystem *own; /* the subsystem that owns the listener, or NULL */
    int64_t mesh_until_ms;       /* Unix time at which the mesh certificate is verified again */
    /* Closes the connection after its mesh certificate was revoked. */
    struct loop_timer mesh_close;
    /* NULL unless the call was forwarded by another region, in which case there is no socket. */
    struct forwarded_call *relay;
    struct buf relayed; /* the response message of a relayed gRPC call */
    struct call *call;  /* the open call of an HTTP/1.1 or WebSocket connection */
    /* Handles WebSocket messages. If NULL, they are ignored. */
    void (*on_text)(struct call *call, struct span text);
    uint8_t client_version;      /* 1-based index in metrics.clients; 0 if not reported */
    bool pushes;                 /* True once the connection has carried a push stream. */
    struct reservation reserved; /* HTTP/1.1: for the responses of ended calls */
    /* queue of this connection's calls that are postponed to a later event loop iteration */
    struct postponed *postponed, *last_postponed;
};

static inline struct conn *conn_of(struct net_conn *net)
{
    return (struct conn *)net;
}

extern const struct net_events conn_events;
void conn_accept(void *context, int listener, int events);
void conn_compute_max_connections(struct node *n); /* computes connections_max */
void conn_resume_accepting(struct node *n);
void conn_tick(struct node *n);
/* Closes an HTTP/1.1 connection if the client has shut down its sending side during a long-lived
 * call, such as a watch. Such a call ends only when the connection closes. */
void conn_close_if_half_closed_and_waiting(struct conn *c);
void conn_stop_all(struct node *n); /* stops accepting new requests */

/* ---- share.c ---- */

/* Returns false if the call must wait: this event loop iteration has used up its time for requests,
 * other requests are waiting, or a cooldown applies. Sets *began_us in either case. After running
 * the call, pass that time to call_end_turn. */
bool call_try_begin_turn(struct call *call, int64_t *began_us);
/* Starts a cooldown if the call has run for long. It may have ended. */
void call_end_turn(struct call *call, int64_t began_us);
/* Queues the call behind its connection's other postponed calls. When it is the call's turn, calls
 * resume(call, e), unless the call has ended by then. */
void call_enqueue_for_fair_scheduling(struct call *call,
                                      void (*resume)(struct call *call, enum err e), enum err e);
/* Call this from a timer's callback. If this event loop iteration has used up its time for timers,
 * it sets the timer to fire again in 1 ms and returns true. */
bool call_postpone_timer_if_loop_is_busy(struct node *n, struct loop_timer *expired_timer);
/* Calls call_route_http_request, now or after the call has been postponed. */
void call_route_or_postpone(struct call *call, const struct http_request *r);
bool call_resume_postponed_calls_step(struct node *n); /* returns true if more work is ready */
void call_reset_loop_iteration_time_budget(
    struct node *n); /* called at the end of each iteration */
/* Empties the connection's queue of postponed calls, which must already be disconnected. */
void conn_drop_postponed_calls(struct conn *c);

/* ---- cooldown.c ---- */

/* What tells requests apart, besides their user or host. */
struct request_hashes {
    uint64_t credential, route;
};
struct request_hashes cooldown_classify_http_request(struct call *call,
                                                     const struct http_request *r);
/* Gives the call a class unless it has one. This must precede the call's turn, because an ended
 * call no longer has a user. */
void cooldown_classify_call(struct call *call);
/* True during a cooldown, if the call's class was recently costly. */
bool cooldown_delays_call(const struct call *call);
/* Marks the call's class if ran_us makes it costly. Returns true if that starts a cooldown. */
bool cooldown_start_if_costly(const struct call *call, int64_t ran_us);
/* Returns true if it has ended the cooldown. Call this right before the postponed calls take their
 * turns, so that no other request can start the next cooldown first. */
bool cooldown_end_if_expired(struct node *n);

/* ---- value_copies.c ---- */

/* Reserves the bytes that a write copies with ignore_value. Fails with ERR_TXN_COPIES_TOO_MUCH or
 * ERR_TOO_MANY_REQUESTS. */
enum err value_copies_admit(struct call *call, const struct request *r) MUST_CHECK;
/* Ends the reservation, if there is one, when the write has its outcome or the call is freed. */
void value_copies_release(struct call *call);

/* ---- conn/mesh.c ---- */

/* Sets the connection's user from the certificate that net_events.secured reports. Returns false if
 * it claims to be a mesh certificate but is not valid. */
bool conn_authenticate_cert(struct conn *c, bool mesh, struct span peer);
void conn_close_all_with_invalid_mesh_certs(
    struct node *n); /* drops connections with an invalid mesh certificate */

/* ---- conn/http2.c: HTTP/2 stream events ---- */

struct net_stream *call_on_h2_stream_open(struct net_conn *c);
void call_on_h2_headers(struct net_stream *s, const struct net_head *head);
void call_on_preparsed_request(struct net_stream *s, struct net_preparsed *preparsed);
void call_on_h2_data(struct net_stream *s, struct span data);
void call_on_grpc_message(struct net_stream *s, struct span message, struct request *decoded);
void call_on_h2_stream_error(struct net_stream *s, enum err e);
void call_on_h2_half_close(struct net_stream *s);
void call_on_h2_stream_closed(struct net_stream *s);

/* ---- call.c: the lifecycle of calls ---- */

void call_free_ended(struct node *n); /* frees the calls that ended in this iteration */
void call_on_authenticated(
    struct call *call); /* Resumes the input that was buffered during authentication. */
void call_end_download(struct call *call, enum err e);
/* True if the call requires a leader and there has been none for too long. */
bool call_lacks_leader(const struct call *call);
void call_end_leaderless(struct node *n);
/* Fails all linearizable blocking queries with ERR_UNHEALTHY. Call it when this member no longer
 * keeps up with the Raft log. The queries would otherwise keep waiting, although their results may
 * have changed. */
void call_end_strict_blocking_queries(struct node *n);
/* Responds to the Compact requests with etcd's `physical` flag, which wait until the compacted
 * versions have been freed. */
void call_finish_compactions(struct node *n);
void call_on_disconnect(
    struct call *call); /* Called when the call's connection or stream has closed. */
void call_notify_health_watchers(
    struct node *n);                /* Sends a change of readiness to health watchers. */
void call_stop_all(struct node *n); /* ends all long-lived calls */

/* Makes the response to a physical compaction wait until the compacted memory has been freed. */
void call_await_physical_compaction(struct call *call);
/* Passes a reply to the work item on top of the call's stack. */
void call_deliver_reply(struct call *call, const struct reply *reply);
/* Answers an authorized read of the store from the current state. */
void call_read_now(struct call *call, const struct request *r, struct span message);
/* Answers REQUEST_LEASE_LOOK with the remaining time that the leader has reported, or with the
 * lease's full TTL if ttl_ms is -1. */
void call_read_lease(struct call *call, const struct request *r, int64_t ttl_ms);

/* ---- admit.c ---- */

/* Checks the rate limits of a user and of the key prefixes. Unlike admit_key_access, it does not
 * check for overload. */
enum err admit_check_rate_limit(struct call *call, struct span user, const struct span *keys,
                                size_t n_keys) MUST_CHECK;
/* Applies the per-prefix rate limits for r's keys to a call that is already admitted. Skips the
 * limits that were already charged for the request `counted`, which may be NULL. */
enum err admit_more_keys(struct call *call, const struct request *counted,
                         const struct request *r) MUST_CHECK;
/* True if this member's current permissions deny the request, whose author must be set. */
bool admit_will_be_denied(struct node *n, const struct request *r);

/* ---- dispatch.c ---- */

/* Buffers a gRPC message if its call has to wait for a read index first, and returns true in that
 * case. The message is handled after the wait. `is_first_message` marks the call's first message,
 * which starts the wait. */
bool call_buffer_message_until_read_index(struct call *call, struct span message,
                                          bool is_first_message);
/* These two authorize and admit an operation on the store, whose author must be set. */
enum err call_authorize_op(struct call *call, const struct request *r) MUST_CHECK;
enum err call_admit_op(struct call *call, const struct request *r) MUST_CHECK;
bool call_is_denial(enum err e); /* True for the errors that a newer grant could remove. */
/* Renews a lease for a caller that is already authorized. */
void call_renew_lease(struct call *call, int64_t lease);

/* ---- filtered_list.c ---- */

/* Handles a REST list that was denied. If the list supports filtering and the caller may read some
 * of its keys, replaces the reply with those keys and sets call->rest->filter. */
void call_filter_list_by_permission(struct call *call, const struct request *r, struct arena *arena,
                                    struct reply *reply);

/* ---- pipeline.c ---- */

/* True if this member can handle an unseal request. Unsealing needs no permission, so after a crash
 * the request does not wait until the member's users and roles are up to date.
 *
 * Such a wait could deadlock. The member needs the leader to catch up. But if its certificate has
 * expired, it cannot reach the leader until it is unsealed. */
bool member_can_handle_unseal_request(const struct node *n);
/* Like call_submit, for an operation that has passed the earlier steps in call_dispatch and is
 * about to be proposed. The pipeline gets the reply, and runs the request only after a conflict. */
void call_submit_at_commit(struct call *call, struct call_request *request);
/* Returns a request that only waits. It is not admitted, because the work after the wait is. */
struct call_request call_describe_wait(const struct call_ops *ops,
                                       enum call_consistency consistency);
/* Waits for a read index at the given consistency and then calls `resume`. For calls that do not
 * use a struct call_request. */
void call_await_read_index(struct call *call, enum call_consistency consistency,
                           void (*resume)(struct call *call));
/* Fills in and submits a request that only waits for a read index. ops->run must authorize the
 * caller. */
void call_submit_request_to_await_read_index(struct call *call, struct call_request *request,
                                             const struct call_ops *ops);
/* Authorizes the requests that are suspended in call_suspend again, and refuses those that have
 * lost their credential or permissions. */
void call_reauthorize_suspended_requests(struct node *n);
/* Called when a call is answered with an error. Writes an audit record if the call is a write. */
void call_audit_refusal(struct call *call, enum err e);
/* If the call was forwarded by another region, saves the call's first error, so that the forwarding
 * region can write it to its audit log. */
void call_save_forwarded_error_for_audit(struct call *call, enum err e);

/* ---- status/pages.c: /metrics, /health/..., /version ---- */

/* Builds the response for a status page. Returns false if the path is not a status page. */
bool status_page_respond(struct node *n, const struct http_request *r, struct arena *arena,
                         struct http_answer *out);
bool status_is_ready(const struct node *n, const char **why);
void status_track_leader_loss(struct node *n); /* called in every event loop iteration */

/* ---- health.c: /health, /livez, /readyz ---- */

/* Answers a request for a health endpoint. Returns false for any other path. */
bool health_page_respond(struct call *call, const struct http_request *r);

struct call *call_new(struct conn *c);

static inline bool call_can_stream(const struct call *call)
{
    return call->stream || call->conn->net.can_stream;
}

/* ---- protocol handlers ---- */

extern const struct work_ops call_http_ops, call_grpc_ops, call_gateway_ops;
void call_send_grpc_reply(struct call *call, const struct reply *reply);
/* Passes the reply to a network thread for encoding. Returns false if the caller has to encode it
 * instead. */
bool call_try_encode_reply_on_network_thread(struct call *call, const struct reply *reply);

void call_execute_after_read_index(struct call *call, enum err e);
/* Continues a follower's LeaseTimeToLive request with the leader's response. */
void call_on_lease_ttl_reply_from_leader(struct call *call, enum err e, int64_t ttl_ms);
/* Rebuilds the request of a call that has waited, using the current state and the caller's current
 * identity. */
enum err call_rebuild_request_after_wait(struct call *call, struct request *r) MUST_CHECK;
/* Aborts an incomplete response by resetting the stream or closing the connection. */
void call_abort_response(struct call *call);
void call_cleanup(struct call *call); /* releases everything except the call's memory */
/* Counts the error `e` in the metrics, unless an error was already counted for this call. Sending
 * an error response counts it automatically. Call this beforehand only if `e` is more precise than
 * the response's status. */
void call_count_refusal(struct call *call, enum err e);
void call_write_text(struct call *call, struct span text); /* sends the text unmodified */
void call_end_text_stream(struct call *call); /* ends a text stream from the server side */
/* Routes a complete HTTP request that is not gRPC. */
void call_route_http_request(struct call *call, const struct http_request *r);
void call_reject_oversized(struct call *call, const struct http_request *r);
/* Audits an HTTP request that is refused for its size before it is authenticated. */
void call_audit_oversized(struct call *call);
/* Prepares a call that is refused before it reaches its API's handler. The refusal then uses that
 * API's error format, and the audit log shows that API's name. */
void call_prepare_early_refusal(struct call *call, const struct http_request *r);
/* Returns the function that encodes errors for the API at `path` on the client listeners. Any
 * thread may call this. */
http_error_encoder *call_find_error_encoder(const void *node, struct span path);
/* Starts a method call over any transport: counts it, reads its metadata and sets up its kind of
 * stream. The caller must report a returned error to the client. */
enum err call_begin_grpc_method(struct call *call, const struct http_request *head) MUST_CHECK;
/* Handles one request message. `decoded` is the result of etcd_decode, or NULL if the message is
 * not decoded yet. */
void call_handle_grpc_message(struct call *call, struct span message, struct request *decoded);
enum { CALL_HEADERS_MAX = 25 + REGIONAL_HEADERS_MAX };
/* Copies the `n` headers in `own` to `out`, adds the headers that all responses share, and returns
 * the total. `out` must hold CALL_HEADERS_MAX entries. */
size_t call_build_headers(struct call *call, const struct http_header *own, size_t n,
                          struct http_header *out);
/* Sends the headers of a streamed response. The caller must have checked call_can_stream. */
void call_begin_text_stream(struct call *call, const struct http_header *own, size_t n);
/* Returns false if the upgrade was refused. on_text may be NULL. */
bool call_begin_websocket(struct call *call, const struct http_request *r,
                          const struct ws_limits *limits, const char *protocol,
                          void (*on_text)(struct call *call, struct span text));
void call_refuse_http10_stream(struct call *call); /* responds with 426: streams need HTTP/1.1 */

/* ---- loading.c: calls while a checkpoint replaces the state ---- */

bool call_is_refused_while_loading(const struct grpc_method *method);
/* Answers an HTTP request with "unavailable" if a checkpoint is being loaded. True if it did. */
bool call_refuse_if_loading_checkpoint(struct call *call, const struct http_request *r);
/* Ends every open call that could still read the state. */
void call_abort_all(struct node *n);

/* ---- relay.c ---- */

void call_relay_http_response(struct call *call, const struct http_answer *a);
void call_relay_grpc_status(struct call *call, int code, const char *text);

/* ---- read consistency and the age of this member's state ---- */

/* Writes the response headers that report the state's staleness, the region and the session token.
 * Returns their number, at most REGIONAL_HEADERS_MAX. */
size_t call_build_consistency_headers(struct call *call, struct http_header *out);
/* Saves the store's current revision and the consistency headers in call->read_point, for a
 * response that is sent later. */
void call_save_read_point(struct call *call);
/* If this cluster is a region, the ID of a server-sent event must start with the region's name.
 * This function then sends "id: REGION:" and returns the part of `event` after its "id: ".
 * Otherwise it returns `event` unchanged. */
struct span call_send_region_name_as_sse_id_prefix(struct call *call, struct span event);
/* Reads the consistency level and the cross-region session token from a gRPC call's metadata. */
enum err call_parse_consistency(struct call *call, const struct http_request *head) MUST_CHECK;
/* Returns the age of this member's state in ms, as text that is valid for this iteration. */
struct span call_format_staleness_ms(struct node *n);
/* Decides from the call's consistency level and staleness limit whether a read is served locally,
 * and whether the response reports its age. Returns ERR_NO_LEADER if the local state is too old and
 * there is no leader. */
enum err call_apply_read_consistency_level(struct call *call, struct request *r) MUST_CHECK;

/* ---- rest/: the REST API ---- */

/* Completes call->rest->request from the current state. Returns false if it has refused the
 * call. */
bool call_plan_rest(struct call *call);
/* Submits a REST write that is one operation on the store. */
void call_submit_rest_write(struct call *call);
/* Two of the functions of struct config_callbacks. Their context is the call. */
enum err call_permits(void *context, struct request *r) MUST_CHECK;
struct config_callbacks call_raw_validation_callbacks(struct call *call);
bool call_has_provider(void *context, struct span name);

/* ---- retry.c ---- */

/* Retries a write whose compare failed, or refuses it. By now this member has applied the
 * conflicting write, so the retry is planned from newer state. The first retry usually succeeds, so
 * it runs at once. Later ones wait in a queue. */
void retry_after_conflict(struct call_request *request);
void retry_on_committed(struct call_request *request);
/* Removes the request from its queue, if it is in one, and lets the next one retry. */
void retry_leave_queue(struct call_request *request);

/* ---- raw_write.c ---- */

/* True if the raw write that is being proposed bypasses a guard with the "override" permission. */
bool call_overrides_guard(const struct call *call);

/* ---- etcd/gateway.c: the JSON gateway ---- */

void call_start_json_gateway(struct call *call, const struct http_request *r);
/* Returns the buffer for the next protobuf response. */
struct buf *call_gateway_message_begin(struct call *call);
/* Converts the buffered protobuf response to JSON. */
void call_gateway_message_end(struct call *call);
/* Converts one piece of a large Range response to JSON, and sends or buffers it. */
void call_gateway_send_piece(struct call *call, enum gateway_part part);
/* Ends the call with a gRPC status. `detail` is a further header, unless its name is empty. */
void call_gateway_finish(struct call *call, int code, const char *text, struct http_header detail);
/* Continues after a wait: dispatches the next message or ends the call. */
void call_gateway_resume(struct call *call);
void call_gateway_clear_cache(struct node *n);
void call_gateway_free(struct call *call);

/* ---- rest/native.c ---- */

/* True if the call belongs to confman's native gRPC services. */
bool call_is_native_grpc(const struct call *call);
void call_native_grpc_on_headers(struct call *call, const struct http_request *head);
/* Handles the call's single request message. */
void call_native_grpc_on_message(struct call *call, struct span message);
void call_native_grpc_respond(struct call *call, const struct http_answer *a);
/* sends one message of a stream */
enum err call_native_grpc_send_json(struct call *call, struct span json) MUST_CHECK;

/* ---- flagd/flagd.c ---- */

/* Handles the call's single request message. */
void call_flagd_on_request(struct call *call, struct span message);
void call_flagd_respond(struct call *call); /* responds once the read is authorized */

/* ---- etcd/local.c: requests answered from the node's runtime state ---- */

void call_answer_locally(struct call *call, const struct request *r);
void call_answer_health(struct call *call, const struct request *r);
/* These two update the gRPC metrics at the start and end of a call. */
void call_record_start_metrics(struct call *call, const struct http_request *head);
void call_record_end_metrics(struct call *call, int code);
void call_change_members(struct call *call, const struct request *r);

/* ---- assistant.c: the MCP endpoint ---- */

/* Wraps a REST response as the tool's result, allocated in the call's arena. */
const struct http_answer *call_wrap_as_mcp_result(struct call *call,
                                                  const struct http_answer *rest_response);

/* ---- slow_log.c ---- */

/* These two start timing a call once its request line or its method is known. */
void slow_log_begin_http(struct call *call, const struct http_request *r);
void slow_log_begin_grpc(struct call *call);
void slow_log_record_request_key(struct call *call, const struct request *r);
/* Logs the call if it was slow. `status` is a gRPC code or an HTTP status. Calling it again for the
 * same call has no effect. */
void slow_log_record_call_if_slow(struct call *call, int status);
void slow_log_report_omitted(struct node *n);

/* ---- dry_run.c ---- */

/* If the call is a dry run that its handler does not support, answers it without running the
 * handler, which could change state. Returns true if it answered. r is the gRPC request, or NULL to
 * use call->rest. */
bool call_answer_unchecked_dry_run(struct call *call, const struct request *r);
/* For a dry run, checks a write instead of proposing it. Either answers the call or returns an
 * error. */
enum err call_check_write_without_proposing(struct call *call, const struct request *r) MUST_CHECK;
