/* streams: long-lived calls that receive changes: watches of every API, subscriptions, Lock and
 * Election. It also reports which clients run which revision (/v1/deliveries).
 *
 * A watch stream has its own watchers. Subscribers to the same scope over /v1/subscribe
 * (docs/configs/push.md) share a view: its keys are watched once, each change is matched and
 * encoded once, and a subscriber costs only a copy into its connection. A client whose queue is
 * full, or that resumes from an old revision, is served from history until it has caught up. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"
#include "core/delivery/delivery.h"

struct call;
struct node;
struct subsystem;
struct request;

extern const struct subsystem streams_subsystem;

/* ---- watch_stream.c: the watchers of one call, in any API ---- */

struct watch_stream;
void watch_stream_open(struct call *call);
/* Handles a watch request. auth_result is the result of authenticating the caller. A refused watch
 * gets an error response, and the stream's other watches continue. */
void watch_stream_handle_request(struct watch_stream *s, const struct request *r,
                                 enum err auth_result);
bool watch_stream_has_request(const struct watch_stream *s); /* true once a request has arrived */
void watch_handle_rest(struct call *call); /* opens /v1/watch or OFREP's event stream */

/* ---- locks.c: Lock and Election ---- */

/* Handles the Lock and Election requests that write: the types from REQUEST_LOCK to
 * REQUEST_RESIGN. */
void locks_handle_write_request(struct call *call, const struct request *r);
/* Handles REQUEST_LEADER and REQUEST_OBSERVE, once the state is recent enough to read. */
void locks_handle_leader_query(struct call *call, const struct request *r);

/* ---- project_locks.c: /v1/locks ---- */

void project_locks_handle_rest(struct call *call);

/* ---- subscription.c: /v1/subscribe ---- */

/* Limits new streams of any kind to --subscribe-rate per second. Returns ERR_SUBSCRIBE_RATE with
 * the delay in call->retry_ms; refused clients get staggered delays. */
enum err subscription_check_stream_rate(struct call *call) MUST_CHECK;
void subscription_handle_rest(struct call *call); /* opens a stream of subscriptions */
/* Handles and answers a client message for an SSE stream, which arrives as a separate request. */
void subscription_handle_sse_post(struct call *call);

/* ---- deliveries.c: /v1/deliveries, which config revision each client has applied ---- */

void deliveries_handle_rest(struct call *call);

/* ---- document.c: /v1/document ---- */

void document_handle_rest_download(struct call *call);

/* ---- pollers.c ---- */

struct http_answer;
/* Records the client of a REST call that has read configs with X-Confman-Client. */
void polling_clients_record_config_read(struct call *call, const struct http_answer *answer);

/* ---- queries for other modules ---- */

/* Returns the table of the clients that have read configs here without subscribing. */
struct delivery_table *subscription_get_poller_table(const struct node *n);
/* Returns the table of this member's clients and the revisions that they have acknowledged. */
struct delivery_table *subscription_get_delivery_table(const struct node *n);
struct kv_version;
/* Visits the subscriptions on this member that use a secret, also those of disconnected clients. */
void secret_visit_subscribers(struct node *n, const struct kv_version *secret,
                              void (*visit)(void *context, const struct delivery_row *row),
                              void *context);
/* Returns the number of watch-stream watchers on a key. */
int64_t streams_count_key_watchers(const struct node *n, struct span key);
/* True if some watchers are lagging because their connection's queue is full. */
bool streams_have_lagging_watchers(const struct node *n);
