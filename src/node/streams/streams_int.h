/* streams_int: declarations shared by the files of node/streams. */
#pragma once
#include "api/flagd/flagd.h"
#include "core/watch/watch.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"
#include "node/streams/catch_up.h"
#include "node/streams/locks.h"
#include "node/streams/streams.h"

/* A periodic progress notification that waits for space in its call's send queue. */
struct delayed_progress {
    struct call *call;
    void (*send)(void *context);
    void *context;
    size_t place; /* 1-based index in streams.delayed; 0 if it is not waiting */
};

struct streams {
    /* Epoch of the region table against which the streams were last checked. */
    uint64_t region_epoch;

    /* State of the watch streams (watch_stream.c). */
    struct watch_hub *hub;
    struct watcher_catch_up behind;
    /* Cache of encoded events, shared by the watchers that receive the same history. */
    struct etcd_events alike;
    /* The cache that rest_watch_encode_events and call_send_event_using_encoding_cache use to
     * encode an event only once for many watchers. Its keys are memory addresses, of key versions
     * in the store or of event texts. It is emptied after each round of events. */
    struct map rest_events;
    /* True if a stream is marked to be ended once the current round of events has been sent. */
    bool some_end;
    struct watch_stream *watches;
    int64_t n_watches;
    /* The next watch stream to check for flags whose schedule has started or ended, or NULL. */
    struct watch_stream *schedule_cursor;

    struct locks locks;
    struct watch_hub *project_locks; /* the keys for which calls of /v1/locks wait */
    struct subscriptions *subscriptions;

    /* The /v1/deliveries requests that wait for other members (deliveries.c). */
    VEC(struct gathering *) gatherings;
    uint64_t gathering_id;

    struct loop_timer progress;
    VEC(struct delayed_progress *) delayed;
    struct prng prng; /* randomizes reconnect delays and endpoints */
};

/* ---- streams.c ---- */

/* Sends a progress notification by calling d->send, either now or as soon as the call's queue has
 * space. If `d` is already waiting, it is not queued again. */
void stream_send_progress(struct delayed_progress *d);
void stream_cancel_progress_notification(struct delayed_progress *d);

/* ---- watch_stream.c ---- */

void watch_stream_init(struct node *n); /* call after the watch hub has been created */
/* Returns the name of the user who opened a long-lived call. Returns an empty span if the call is
 * anonymous, its credential was revoked or its user is blocked. The idle timeout of an etcd simple
 * token is not treated as a revocation. The name is cached in *cached_user, in the call's arena. */
struct span stream_get_user(struct call *call, struct span *cached_user);
/* Called when the cluster's authentication is switched off. Ends the stream if its listener
 * requires authentication. If the stream stayed open, its client's access could no longer be
 * revoked or restricted. */
void stream_end_if_auth_is_required(struct call *call);
/* Ends the watches that are no longer permitted after an auth change. */
void watch_stream_reauthorize(struct node *n);
void watch_stream_deliver_changes(struct node *n, const struct machine_done *d);
/* Ends the flag streams that inherit from an environment whose parent has changed. */
void watch_stream_on_env_change(struct node *n, const struct kv_change *changes, size_t count);
/* Sends to flag streams the changes caused by rollouts and by region-local flag overrides. */
void watch_stream_send_rollout_changes(struct node *n, const struct kv_change *own, size_t n_own);
/* Called every second. Notifies flag streams of the schedules that have started or ended. */
void watch_stream_send_schedule_changes(struct node *n);
/* Notifies more flag streams of schedules that have started or ended, within a time budget. Returns
 * true if streams remain. */
bool watch_stream_check_schedules_step(struct node *n);
/* Sends history to lagging watchers. Returns true if more work is ready. */
bool watch_stream_catch_up(struct node *n);
/* Sends the periodic progress notifications to idle watchers. */
void watch_stream_notify_progress(struct node *n);
void watch_stream_end_on_leader_loss(struct node *n); /* ends the streams that require a leader */
/* Called every second. Ends the streams that resume from a revision newer than the store's. */
void watch_stream_end_if_ahead_of_store(struct node *n);
/* True if this member has applied everything that was committed when read_barrier_begin returned
 * `barrier`. Comparing with the commit index in the leader's last heartbeat would not be enough:
 * the heartbeat may have been delayed, so its index may be outdated. */
bool stream_member_has_caught_up(struct node *n, uint64_t barrier);
void watch_stream_stop_all(struct node *n, enum err e); /* ends every stream */
/* If only other regions store the key, returns a message that names them, or else NULL. */
const char *key_explain_if_absent(struct node *n, struct span key);
/* Ends the watches on keys that are replicated among other regions but not to this one. */
void watch_stream_end_absent(struct node *n);

/* ---- project_locks.c ---- */

void project_locks_on_keys_changed(struct node *n, const struct machine_done *d);

/* ---- subscription.c ---- */

enum {
    PUSH_SUBSCRIPTIONS_MAX = 256, /* per connection */
    /* Sets the burst size of the rate limit on new streams. For example, with a --subscribe-rate of
     * 500 per second, 1000 ms allows a burst of 500 streams. */
    PUSH_BURST_MS = 1000,
    PUSH_RETRY_MAX_MS = 60000,   /* longest retry delay for a refused client */
    PUSH_RECONNECT_MIN_MS = 500, /* clients' reconnects are spread over at least this long */
    PUSH_ENDPOINTS_MAX = 16,
    /* Limit on distinct /v1/deliveries queries that clients subscribe to; each is run every
     * second. */
    PUSH_SUMMARIES_MAX = 64,
};

struct peer_delivered;

void subscription_open(struct node *n);
void subscription_on_settings_changed(struct node *n, const struct params *before);
void subscription_close(struct node *n); /* all calls must have ended */
void delivery_summary_on_peer_reply(struct node *n, uint64_t from, const struct peer_delivered *d);
void subscription_deliver_changes(struct node *n, const struct kv_change *changes, size_t count);
/* Sends history to lagging subscriptions. Returns true if more work is ready. */
bool subscriptions_catch_up_step(struct node *n);
/* True if any lagging subscription waits for space in its send queue. */
bool subscriptions_await_space(const struct node *n);
/* Called after a checkpoint has replaced the state. */
void subscription_on_state_replaced(struct node *n);
/* Ends the subscriptions that are no longer permitted after an auth change. */
void subscription_reauthorize(struct node *n);
/* Sends the periodic progress notifications to idle subscriptions. */
void subscription_notify_progress(struct node *n);
/* Ends the streams with subscriptions to configs, flags or drafts, if this region has been
 * removed. */
void subscription_end_absent(struct node *n);
void subscription_stop_all(struct node *n, enum err e); /* redirects all clients to other members */
void subscription_tick(struct node *n);                 /* every second */
void subscription_collect_gauges(const struct node *n, struct gauges *g);

/* ---- subscription_sse.c ---- */

void sse_on_forwarded_post(struct node *n, uint64_t from, const struct peer_stream_post *post);
void sse_on_forward_result(struct node *n, uint64_t from, const struct peer_stream_result *result);

/* ---- deliveries.c ---- */

/* DELIVERIES_REQUESTS_MAX limits concurrent requests to /v1/deliveries. */
enum { DELIVERIES_WAIT_MS = 1000, DELIVERIES_REQUESTS_MAX = 100 };

void deliveries_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f);
