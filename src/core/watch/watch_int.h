/* watch_int: declarations shared by the files of this folder. */
#pragma once
#include "core/watch/index.h"
#include "core/watch/watch.h"

/* A set of unsynced watchers that read history together, continuing at revision `next`. All of them
 * have received the events before `next`. A watcher can be further ahead, as its own next_revision
 * shows. */
struct run {
    struct index index;
    struct entry *first; /* circular list of the watchers; NULL if this struct is unused */
    int64_t next;
    /* Number of history entries to read per step. It is lowered if each entry matches many
     * watchers. */
    size_t look;
    /* NULL unless we are reading a revision that has too many changes for one step. It then
     * collects the watchers' events from step to step, and no other watcher can join this `struct
     * run` until the revision has been delivered. The fields below are also used only during such a
     * read. */
    struct watch_matcher *match;
    struct kv_cursor cursor; /* where to continue reading */
    /* The store's compaction revision when `cursor` started. It is used to detect a compaction
     * between two steps of the read. */
    int64_t compact;
    /* Memory for reading a revision that is too large for one catch-up step. It is freed in the
     * step after that revision's events are delivered. */
    struct arena arena;
};

enum { RUNS = 4 };

/* Each watcher is in exactly one index: `index` if it is synced, `waiting` if it waits to read
 * history, or the index of a struct run while it reads history. */
struct watch_hub {
    struct alloc *alloc;
    struct index index; /* synced watchers */
    /* Unsynced watchers that are waiting for their turn to read history. Each has its own position,
     * next_revision. In contrast, watchers that are already reading history do so in groups (struct
     * run) that share a position. */
    struct index waiting;
    struct entry *turn; /* the next watcher to serve in the circular list of waiting ones */
    struct run runs[RUNS];
    size_t next_run;
    /* `n` is the number of watchers. `n_behind` is how many of them are unsynced. `n_waiting` is
     * how many unsynced watchers are waiting to read history. */
    int64_t n, n_behind, n_waiting;
    uint64_t seq;
    bool defers_synced; /* see watch_allow_deferral */
    bool keeps;         /* true if an unused element of `runs` may still hold memory to free */
};

/* Converts a watcher to the entry that contains it as its first member. */
static inline struct entry *entry_of(struct watcher *w)
{
    return (struct entry *)(void *)w;
}

/* ---- behind.c ---- */

/* Adds a new unsynced watcher, which must already be in the waiting index. */
void watch_add_unsynced_watcher(struct watch_hub *hub, struct entry *e);
/* Removes an unsynced watcher permanently. */
void watch_remove_unsynced_watcher(struct watch_hub *hub, struct entry *e);

/* ---- match.c ---- */

/* Finds the watchers in an index that match a sequence of changes, and groups the changes into one
 * batch per watcher. */
struct watch_matcher;
/* Makes room for one more item in an arena array, doubling its capacity if needed. */
void *watch_matcher_grow_array(struct arena *arena, void *items, size_t n, size_t *cap,
                               size_t size);
struct watch_matcher *watch_matcher_open(struct watch_hub *hub, struct index *x,
                                         struct arena *arena);
/* Finds the watchers of a past change. */
void watch_matcher_find_past(struct watch_matcher *m, const struct kv *kv,
                             const struct kv_version *v);
/* Call when the last watcher of a key or range has been removed. */
void watch_matcher_remove_watcher_group(struct watch_matcher *m, const struct group *g);
void watch_matcher_build_event_batches(struct watch_matcher *m, int64_t revision,
                                       struct watch_batch **out, size_t *n_out);
/* True if the change passes the watcher's filters. */
bool watch_change_passes_filters(const struct watcher *w, const struct kv_change *c);
