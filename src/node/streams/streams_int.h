/* streams_int: what the files of this room share. */
#pragma once
#include "api/flagd/flagd.h"
#include "core/watch/watch.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/serve/pipeline.h"
#include "node/streams/catch_up.h"
#include "node/streams/locks.h"
#include "node/streams/streams.h"

struct streams {
    /* watch_stream.c */
    struct watch_hub *hub;
    struct catch_up behind;
    struct etcd_events alike; /* of the past that is being told */
    bool some_end;            /* when it is told */
    struct watch_stream *watches;
    int64_t n_watches;

    struct locks locks;
    struct subscriptions *subscriptions;

    /* deliveries.c */
    VEC(struct gathering *) gatherings;
    uint64_t gathering_id;

    struct loop_timer progress;
    struct prng prng; /* when clients shall come back, and where */
};

/* ---- watch_stream.c ---- */

void watch_stream_open_all(struct node *n); /* the hub is there */
/* The user behind a stream or a wait; empty if it is anonymous or its credential was revoked. As in
 * etcd, a token may time out before the stream ends. *user keeps the name, in the call's arena. */
struct span stream_user(struct call *call, struct span *user);
void watch_stream_judge(struct node *n); /* auth has changed: ends what is not permitted any more */
void watch_stream_deliver(struct node *n, const struct machine_done *d);
/* Ends streams of flags that looked through an environment whose parent has changed. */
void watch_stream_environments(struct node *n, const struct kv_change *changes, size_t count);
void watch_stream_rollouts(struct node *n);  /* tells streams of flags what a rollout has changed */
bool watch_stream_catch_up(struct node *n);  /* true: more to do at once */
void watch_stream_progress(struct node *n);  /* the interval has passed */
void watch_stream_no_leader(struct node *n); /* ends those that need one */
/* Each second: those that go on from a revision that the state does not have. */
void watch_stream_ahead(struct node *n);
/* Whether the state has been the newest since then. */
bool stream_is_older(struct node *n, int64_t since_ms);
void watch_stream_stop_all(struct node *n); /* ends every stream */

/* ---- subscription.c ---- */

enum {
    PUSH_SUBSCRIPTIONS_MAX = 256, /* of one connection */
    PUSH_BURST_MS = 1000,         /* of subscribe-rate, that may come at once */
    PUSH_RETRY_MAX_MS = 60000,    /* who is refused is not sent away for longer */
    PUSH_RECONNECT_MIN_MS = 500,  /* how far apart clients are told to come back, at least */
    PUSH_ENDPOINTS_MAX = 16,
    PUSH_SUMMARIES_MAX = 64, /* different questions of who runs what, asked every second */
};

struct peer_delivered;

void subscription_open(struct node *n);
void subscription_close(struct node *n); /* when all calls are gone */
void subscription_answered(struct node *n, uint64_t from, const struct peer_delivered *d);
void subscription_deliver(struct node *n, const struct kv_change *changes, size_t count);
bool subscription_catch_up(struct node *n);      /* true: more to do at once */
bool subscription_waiting(const struct node *n); /* some are behind, and wait for room */
void subscription_installed(struct node *n);     /* the store is another one */
void subscription_judge(struct node *n); /* auth has changed: ends what is not permitted any more */
void subscription_progress(struct node *n); /* the interval has passed */
void subscription_stop_all(struct node *n); /* all are sent elsewhere */
void subscription_sweep(struct node *n);    /* every second */
void subscription_measure(const struct node *n, struct gauges *g);

/* ---- deliveries.c ---- */

enum { DELIVERIES_WAIT_MS = 1000, DELIVERIES_ASKED_MAX = 100 /* requests under way */ };

void deliveries_frame(struct node *n, uint64_t from, const struct peer_frame *f);
