/* subscription_view: subscriptions to configs, flags and drafts, and the views that they share. */
#pragma once
#include "api/rest/push/push.h"
#include "core/rollout/rollout.h"
#include "node/streams/subscription_int.h"

/* A view holds the watchers and encoded changes for one set of keys, called its scope. All
 * subscribers to that scope share the view. While there are any, the scope's `owner` points to
 * it. */
struct view {
    /* The subscribed keys; the view holds a counted reference to the scope. */
    struct delivery_scope *scope;
    struct watcher *watchers[PUSH_RANGES_MAX + 2];
    size_t n_watchers;
    struct subscription *first;
    /* Caches the last encoded batch of history, so that the view's lagging subscribers can share
     * it. It is valid only during catch-up step number `past_step`. */
    struct view_history *past;
    uint64_t past_step;
    struct large_message *large; /* the messages that are being prepared for the view */
    int64_t delivered_revision;  /* the last revision delivered to the view */
    int64_t noted_ms;            /* see subscription_note_uncounted_view */
};

/* A batch of history, encoded once for all subscribers of a view. */
struct view_history {
    const struct kv_change **changes;
    size_t n;
    /* The encoded messages, one for each revision. A revision's message is texts[i], where i is the
     * index of its first change in `changes`. The message is empty if there is nothing to send. */
    struct span *texts;
    size_t n_encoded; /* `texts` covers this many of the changes */
};

struct subscription {
    struct push_stream *stream;
    struct view *view;
    struct subscription *next, *prev; /* list of the view's subscriptions */
    struct subscription *sibling;     /* next subscription of the same stream */
    int64_t id;
    int64_t seen; /* the client has everything up to this revision */
    /* Normally 0. If the client resumed from a revision that this member does not have, this is the
     * read barrier that the member waits for in order to catch up. If the revision is still missing
     * after the barrier, the store must have been restored from a backup. */
    uint64_t ahead_barrier;
    /* The watcher that replays history; NULL if the subscription gets live changes. */
    struct watcher *behind;
    /* If set, the replay is paused until this message has been sent. */
    struct large_message *awaited;
    /* Where the client's acknowledgements are recorded; NULL if the client has no name. */
    struct delivery_sub *known;
    /* A resuming client's labels may have changed since its last connection, so rollouts may now
     * give it different values. If those values have to be checked, this is the revision that the
     * client resumed from. Otherwise it is 0. */
    int64_t relabeled;
    bool wants_secrets; /* the client is notified of changed secrets */
    /* Copies of the subscribe message's fields "reads" and "uses_secrets". Their bytes follow this
     * struct in the same allocation. */
    struct span reads, named_secrets;
    /* NULL unless the subscription uses the `resolve` option. */
    struct resolved_subscriber *resolved;
    bool waves; /* true if catching up must also replay past changes to rollouts */
};

/* Values of a watcher's id. They say whether the watcher belongs to a view or to a lagging
 * subscription. */
enum { OF_VIEW, OF_SUBSCRIPTION };

/* ---- subscription.c ---- */

void subscription_add_view_watchers(struct node *n, struct view *v);
void subscription_remove_view_watchers(struct node *n, struct view *v);
/* Removes the history watcher, so that the view serves the subscription live. */
void subscription_stop_history_replay(struct subscription *u);
void subscription_drop(struct subscription *u);
enum err subscription_check_permission(struct push_stream *s, const struct delivery_scope *scope);
void subscription_send_denial(struct push_stream *s, int64_t id, enum err e,
                              const struct delivery_scope *scope);

/* ---- subscription_usage.c ---- */

/* Records that the view's flags are evaluated without counts, unless that was done lately. */
void subscription_note_uncounted_view(struct node *n, struct view *v);
void subscriptions_note_uncounted(struct node *n); /* called every second */

/* ---- subscription_send.c ---- */

void subscriptions_init_catch_up_callbacks(struct subscriptions *subscriptions);
/* Starts a message that will carry values, in the shared buffer. Writes the message type, the
 * subscription id and, if the cluster is a region, the session token. */
struct buf *subscription_begin_message(struct subscription *subscription,
                                       enum push_server_type type);
/* Sends the body of a "changes" message. If it was computed for the subscriber's rollout waves,
 * `is_own` records that this subscriber must acknowledge `revision`. */
void subscription_send_changes(struct subscription *u, int64_t revision, struct span body,
                               bool is_own);
/* Resumes the subscription from the revision that the client has. */
void subscription_resume_at(struct subscription *subscription, const struct push_message *m);
/* Called every second. If a client's revision is newer than the store's, as after a restore, tells
 * the client to read everything again. */
void subscriptions_resync_ahead(struct node *n);
