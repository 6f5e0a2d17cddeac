/* streams: calls that stand and hear of changes: watches of every door, subscriptions, Lock and
 * Election; and who runs what (/v1/deliveries).
 *
 * A watch stream has watchers of its own behind one call. All who subscribe to the same over
 * /v1/subscribe (docs/push.md) share a view: its keys are watched once, a change is matched and
 * turned into text once, and each subscriber costs a copy of it into its connection. Whoever has no
 * room for more, or comes back with an old revision, is served from history until it is level. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"

struct call;
struct node;
struct part;
struct request;

extern const struct part streams_part;

/* ---- watch_stream.c: the watchers of one call, of any door ---- */

struct watch_stream;
struct watch_stream *watch_stream_open(struct call *call);
/* e: what proving the caller has come to; a watch that is refused is told so, the others go on. */
void watch_stream_request(struct watch_stream *s, const struct request *r, enum err e);
bool watch_stream_asked(const struct watch_stream *s); /* whether any request has come */

/* ---- locks.c: Lock and Election ---- */

void locks_begin(struct call *call, const struct request *r); /* LOCK to RESIGN */
/* LEADER and OBSERVE: the state is new enough to be read. */
void locks_read(struct call *call, const struct request *r);

/* ---- subscription.c: /v1/subscribe ---- */

/* Whether one more stream may begin now, of any kind. ERR_SUBSCRIBE_RATE: then call->retry_ms says
 * when: at most subscribe-rate begin in a second, and others are told different times. */
enum err subscription_admit(struct call *call) MUST_CHECK;
/* The answer's head is sent: welcomes, and takes what the query asks. */
void subscription_begin(struct call *call);
/* A WebSocket's request is not needed any more: keeps what proves the caller, and little else. */
void subscription_stands(struct call *call);
void subscription_message(struct call *call, struct span text); /* a WebSocket's */
/* A message for a stream of server-sent events, by itself; answers it. */
void subscription_say(struct call *call);

/* ---- deliveries.c: /v1/deliveries: who runs what, as all members know it ---- */

void deliveries_begin(struct call *call);

/* ---- what others ask ---- */

struct delivery_table *subscription_table(const struct node *n); /* this member's clients */
int64_t streams_watchers(const struct node *n, struct span key); /* of watch streams */
bool streams_wait_for_room(const struct node *n); /* some are behind, and their connections full */
