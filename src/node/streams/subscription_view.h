/* subscription_view: subscriptions to configs, flags and drafts, and the views that they share. */
#pragma once
#include "api/rest/push/push.h"
#include "core/rollout/rollout.h"
#include "node/streams/subscription_int.h"

/* A view: the watchers and encoded changes that all subscribers to the same set of keys (scope)
 * share. It owns the scope while it has subscribers. */
struct view {
    struct delivery_scope *scope; /* holds a reference */
    struct watcher *watchers[PUSH_RANGES_MAX + 1];
    size_t n_watchers;
    struct subscription *first;
    /* The most recently encoded batch of history, cached for the view's other lagging subscribers.
     * It is valid only during the catch-up step whose number is `past_step`. */
    struct view_history *past;
    uint64_t past_step;
    int64_t told; /* the last revision delivered to the view */
};

/* A batch of history, encoded once for all subscribers of a view. */
struct view_history {
    const struct kv_change **changes;
    size_t n;
    /* The encoded message of each revision, at the index of the revision's first change. It is
     * empty if there is nothing to send. */
    struct span *texts;
};

struct subscription {
    struct push_stream *stream;
    struct view *view;
    struct subscription *next, *prev; /* list of the view's subscriptions */
    struct subscription *sibling;     /* list of the stream's subscriptions */
    int64_t id;
    int64_t seen; /* the client has everything up to this revision */
    /* If the client resumed from a revision that this member does not have: the read barrier that
     * shows whether the member merely lags or the store was restored. Otherwise 0. */
    uint64_t ahead_barrier;
    /* The watcher that replays history; NULL if the subscription gets live changes. */
    struct watcher *behind;
    /* Where the client's acknowledgements are recorded; NULL if the client has no name. */
    struct delivery_sub *known;
    /* The revision that the client resumed from, if its labels (and so its rollout values) may have
     * changed since; else 0. */
    int64_t relabeled;
    bool wants_secrets; /* the client is notified of changed secrets */
    /* These fields of the subscribe message are stored right after this struct. */
    struct span reads, named_secrets;
    /* NULL unless the subscription uses the `resolve` option. */
    struct resolved_subscriber *resolved;
    bool waves; /* while it lags, the subscription also reads the history of rollouts */
};

/* A watcher's id says whether its owner is a view or a lagging subscription. */
enum { OF_VIEW, OF_SUBSCRIPTION };

/* ---- subscription.c ---- */

void subscription_add_view_watchers(struct node *n, struct view *v);
void subscription_remove_view_watchers(struct node *n, struct view *v);
/* Removes the history watcher, so that the view serves the subscription live. */
void subscription_stop_history_replay(struct subscription *u);
void subscription_drop(struct subscription *u);
enum err subscription_check_permission(struct push_stream *s, const struct delivery_scope *scope);

/* ---- subscription_send.c ---- */

void subscription_init_catch_up(struct subscriptions *p);
/* Starts a message that will carry values, in the shared buffer. Writes the message type, the
 * subscription id and, if the cluster is a region, the session token. */
struct buf *subscription_begin_message(struct subscription *u, enum push_server_type type);
void subscription_resume(struct subscription *u, const struct push_message *m);
/* Called every second. If a client's revision is newer than the store's, as after a restore, tells
 * the client to read everything again. */
void subscription_reset_if_ahead_of_store(struct node *n);
