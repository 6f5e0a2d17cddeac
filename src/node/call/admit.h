/* admit: admission control. It checks the rate limits of users and prefixes (core/limit), the
 * backlog of proposals, and the memory of unsent responses. Requests that keep a cluster alive are
 * never refused here: lease renewals, health, status, membership and operator settings. */
#pragma once
#include "base/err.h"
#include "base/map.h"
#include "core/machine/machine.h"

struct call;
struct conn;
struct node;

enum {
    ANSWER_SMALL_BYTES = 64 << 10,      /* responses up to this size are not counted */
    ANSWER_MODEST_BYTES = 1 << 20,      /* responses up to this size may exceed a caller's share */
    ANSWER_SHARE_MS = 60000,            /* how long a caller stays limited to half of the memory */
    ONE_RESPONSE_BYTES_MAX = INT32_MAX, /* etcd sends no more than this either */
};

/* The response memory of each caller. A caller may use all of it until another caller is refused,
 * and is then limited to half. Callers are identified by a hash that is never 0. */
struct answer_shares {
    struct map bytes; /* from a caller to its reserved bytes, stored in the pointer */
    uint64_t heavy;   /* the caller that holds more than half, or 0 */
    int64_t abort_ms; /* the loop time from which its excess is aborted, or 0 */
    uint64_t limited; /* the caller that was `heavy` when another one was last refused */
    int64_t limited_until_ms;
};

/* The memory that a call or a connection holds for responses until they are sent. */
struct reservation {
    size_t bytes;
    uint64_t owner; /* the caller that it counts against */
};

/* Returns ERR_RATE_LIMITED, with the delay before a retry in call->retry_ms, or
 * ERR_TOO_MANY_REQUESTS if the node is overloaded. */
enum err admit_request(struct call *call, const struct request *r) MUST_CHECK;
/* Like admit_request, but takes the user's name and the accessed keys instead of a request. */
enum err admit_key_access(struct call *call, struct span user, const struct span *keys,
                          size_t n_keys) MUST_CHECK;

/* Reserves memory for a reply before it is encoded; the bytes count until they are sent. Returns
 * ERR_ANSWER_TOO_LARGE or ERR_ANSWERS_FULL on failure. The request's write takes effect
 * regardless. */
enum err admit_response(struct call *call, const struct reply *reply) MUST_CHECK;
/* Increments the metric answers_refused for a response that is too large, at most once per call. */
void admit_count_refusal(struct call *call);
/* Reserves more bytes for a response that is built incrementally or is already encoded. Returns the
 * same errors as admit_response. */
enum err admit_reserve_memory(struct call *call, size_t bytes) MUST_CHECK;
/* Called every second. If a response was recently refused for lack of memory, aborts the responses
 * that hold memory and whose clients have stopped reading or exceed their share. */
void admit_check_unread_responses(struct node *n);
/* Returns a response size that fits into the free memory now. */
size_t admit_safe_response_size(const struct call *call);
/* These two estimate the encoded size, in bytes, of key-value pairs and of a reply. */
size_t admit_estimate_pairs_size(const struct kv_version *const *items, size_t n, bool keys_only);
size_t admit_estimate_reply_size(const struct reply *reply);
/* Releases a call's reserved bytes at once. */
void admit_cancel_reservation(struct call *call);
/* Releases a call's reserved bytes. Over HTTP/1.1 they move to the connection until it drains. */
void admit_release_call(struct call *call);
/* Releases the reserved bytes of a connection that has drained. */
void admit_release_conn(struct conn *c);

/* ---- admit_stream.c: the send queues of push streams ---- */

/* Returns the number of unsent bytes at which a stream is paused. It drops to 1 when all
 * connections together exceed their memory budget. */
size_t admit_get_stream_queue_limit_bytes(const struct node *n);
/* True if the stream may be sent an update now. Every push stream must call this before it builds
 * one, and try again later if the result is false. */
bool admit_stream_has_space(struct call *call);
/* Frees call->push, which admit_stream_has_space has made. */
void admit_free_stream(struct call *call);
/* Like admit_stream_has_space, but also needs the queue to be half empty, so that a lagging stream
 * does not pause and resume for every message. Includes admit_stream_is_within_iteration_budget. */
bool admit_stream_has_drained(struct call *call);
/* Counts the changes queued for a watch or subscription against this loop iteration's limit. */
void admit_charge_stream_bytes(struct call *call, size_t bytes);
/* False once streams of the call's kind have reached that limit. The stream then catches up in a
 * later iteration. */
bool admit_stream_is_within_iteration_budget(const struct call *call);
/* Call at the end of each event loop iteration. Returns true if streams were paused because the
 * iteration had queued too much, and can now continue. */
bool admit_reset_stream_iteration_budget(struct node *n);
/* True if there is memory to send a new client its initial state. */
bool admit_has_space_for_new_stream(const struct node *n);
/* Records the size of a push stream's queue, after a message was added to it. */
void admit_record_stream_send_queue_size(struct call *call);
/* Called every second. Measures the queues, and aborts unread streams if they hold too much. */
void admit_abort_slow_streams(struct node *n);
