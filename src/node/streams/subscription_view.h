/* subscription_view: subscriptions to configs, flags and drafts, and the views that they share. */
#pragma once
#include "core/rollout/rollout.h"
#include "node/streams/subscription_int.h"

/* The owner of a scope as long as somebody subscribes to it. */
struct view {
    struct delivery_scope *scope; /* held */
    struct watcher *watchers[PUSH_RANGES_MAX + 1];
    size_t n_watchers;
    struct subscription *first;
    struct view_past
        *past; /* what was told last of history; there as long as p->step is past_step */
    uint64_t past_step;
    int64_t told; /* the revision that it has heard of last */
};

/* Changes of the past, as all of a view hear them. */
struct view_past {
    const struct kv_change **changes;
    size_t n;
    struct span *texts; /* by the first change of each revision; .data NULL: nothing is told */
};

struct subscription {
    struct push_stream *stream;
    struct view *view;
    struct subscription *next, *prev; /* of the view */
    struct subscription *sibling;     /* of the stream */
    int64_t id;
    int64_t seen;               /* nothing up to there is told */
    int64_t ahead_ms;           /* since when that is newer than the state; 0: it is not */
    struct watcher *behind;     /* NULL: it hears with the view */
    struct delivery_sub *known; /* NULL: its client has no name */
    int64_t relabeled;          /* it has read this revision, maybe under other labels; or 0 */
    bool waves;                 /* behind: it reads the history of rollouts, too */
};

enum { OF_VIEW, OF_SUBSCRIPTION }; /* a watcher's id */

/* ---- subscription.c ---- */

void subscription_watch(struct node *n, struct view *v);
void subscription_unwatch(struct node *n, struct view *v);
void subscription_level(struct subscription *u); /* it is not behind any more */
void subscription_drop(struct subscription *u);
enum err subscription_permitted(struct push_stream *s, const struct delivery_scope *scope);

/* ---- subscription_tell.c ---- */

void subscription_past_open(struct subscriptions *p);
void subscription_resume(struct subscription *u, const struct push_message *m);
void subscription_look_ahead(struct node *n); /* each second */
