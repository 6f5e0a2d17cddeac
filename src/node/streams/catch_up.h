/* catch_up: sends past events to the lagging watchers of one watch hub, within a time budget per
 * event loop iteration.
 *
 * A watcher reads history while its send queue has space, and otherwise waits for the queue to
 * drain. Watchers of key ranges share a single read of the history. A callback may remove the
 * watcher that it is called for, but no other. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "core/watch/watch.h"

struct node;

struct watcher_catch_up {
    struct watch_hub *hub;
    /* The number of waiting watchers in a row that were tried and could not resume. When it reaches
     * the total number of waiting watchers, we stop trying for now. */
    size_t idle;
    bool (*has_room)(const struct watcher *w); /* true if the watcher can resume */
    void (*tell)(struct node *n, const struct watch_batch *batch);
    void (*level)(struct node *n, struct watcher *w); /* the watcher has caught up */
    /* Called when the history that the watcher needs has been compacted. */
    void (*lost)(struct node *n, struct watcher *w);
    /* Called after each round of deliveries, when it is safe to end streams. */
    void (*told)(struct node *n);
};

/* A region that is removed and rejoins the federation deletes its shared keys and copies them
 * again. No client made those changes, so the history of shared keys before the rejoin is treated
 * as compacted. Returns the revision of the rejoin if the watcher needs that history, and otherwise
 * 0. */
int64_t watcher_rejoin_compact_revision(const struct node *n, const struct watcher *w);

/* Sends history to lagging watchers until the time budget is used up. Returns true if more work is
 * ready. */
bool catch_up_lagging_watchers_step(struct node *n, struct watcher_catch_up *c);
