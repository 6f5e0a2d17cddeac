/* watch: who wants to hear of which keys. Finds for a change the watchers that match, no others.
 *
 * A watcher is synced (it has heard of everything up to the store's newest revision, and
 * watch_match_changes finds it) or behind. Single keys stand in a hash, ranges in an interval tree,
 * so a change costs by the watchers that match it. The owner (a stream) decides how much it may
 * queue: when full, it says watch_mark_unsynced, and nobody else notices.
 *
 * Who is behind waits until its owner has room. Then a watcher of a range reads history together
 * with others (watch_resume_catch_up, watch_read_history_step): it is read once for all of them.
 * One of a single key reads what that key has (watch_catch_up_one_watcher).
 *
 * Pure. Watchers belong to the hub; pointers are valid until watch_remove. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/span.h"
#include "core/kv/kv.h"

struct watch_hub;

struct watcher {
    void *owner;           /* the stream; given at watch_add, not touched here */
    int64_t id;            /* the owner's name for it */
    int64_t next_revision; /* nothing before this is to be delivered */
    bool synced : 1, prev_kv : 1, no_put : 1, no_delete : 1, progress : 1, fragment : 1;
    bool awaits : 1; /* it was asked to begin at a revision that had not come then */
    bool spoke : 1;  /* for the owner: it heard something since the last interval of progress */
    bool progress_due : 1; /* For the owner: its progress notification has not been sent yet. */
    uint8_t run;           /* private to core/watch, as is the rest */
    void *link[2];         /* for the owner's own lists; not touched here */
    /* the rest is private to core/watch */
};

struct watch_spec {
    struct span key, range_end; /* as in etcd: "" is from "\0"; range_end "\0" is from key on */
    int64_t start_revision;     /* <= 0: from now; may lie in the future */
    int64_t id;
    bool prev_kv, no_put, no_delete, progress, fragment;
    void *owner;
};

struct watch_hub *watch_open(struct alloc *alloc);
void watch_close(struct watch_hub *hub); /* with all watchers */
/* Lets a match mark synced watchers as unsynced if too many distinct ranges cover the same changes.
 * The hub's owner must then serve them from history. Reads of history defer ranges in every hub. */
void watch_allow_deferral(struct watch_hub *hub);

/* revision_now is the store's newest. A start in the past makes it behind, else synced. The key is
 * copied. key >= range_end (empty range) is refused by the caller before. */
struct watcher *watch_add(struct watch_hub *hub, const struct watch_spec *spec,
                          int64_t revision_now);
void watch_remove(struct watch_hub *hub, struct watcher *w);
/* Whether "you have heard of everything up to revision_now" is true for it, and may be said: before
 * the revision that it is to begin with has come, it hears nothing at all (etcd #20221). */
bool watch_is_level(const struct watcher *w, int64_t revision_now);
/* What it watches, as in struct watch_spec; valid until another function is called for it. */
void watch_range(const struct watcher *w, struct span *key, struct span *range_end);

struct watch_stats {
    int64_t watchers, behind, ranges;
    int64_t waiting; /* of those behind: the others read together */
};
void watch_stats(const struct watch_hub *hub, struct watch_stats *out);
/* How many watch this key. */
int64_t watch_count(const struct watch_hub *hub, struct span key);
/* Revisions that those which are behind have yet to look at, in all. Costs as many as they are. */
int64_t watch_count_pending_revisions(const struct watch_hub *hub, int64_t revision_now);

/* What one watcher is to hear of one revision (or, when catching up, of several: in order). */
struct watch_batch {
    struct watcher *watcher;
    const struct kv_change **changes; /* in order; filters already applied; never empty */
    size_t n;
};

/* For the changes of one revision: a batch for every synced watcher that matches and whose
 * next_revision has come; moves its next_revision on. In the arena. Order of batches: by when the
 * watchers were added. Returns the number of deferred watchers (watch_allow_deferral). */
size_t watch_match_changes(struct watch_hub *hub, const struct kv_change *changes, size_t n,
                           struct arena *arena, struct watch_batch **out, size_t *n_out);

/* The same for very many changes. Their keys rise from each of the runs (places in changes, the
 * first is 0) to the next, so what a watcher is to hear is searched for, when that costs less. */
size_t watch_match_sorted_changes(struct watch_hub *hub, const struct kv_change *changes, size_t n,
                                  const size_t *runs, size_t n_runs, struct arena *arena,
                                  struct watch_batch **out, size_t *n_out);

/* The owner has no room: from next_revision on, w has heard nothing, and waits. */
void watch_mark_unsynced(struct watch_hub *hub, struct watcher *w, int64_t next_revision);

/* Those that wait, in a ring, each in turn; NULL when none does. */
struct watcher *watch_next_unsynced(struct watch_hub *hub);

enum { WATCH_CATCH_UP_MAX = 1000 }; /* history entries looked at in one step */

/* Reads history on for one watcher that is behind, looking at no more than WATCH_CATCH_UP_MAX
 * entries. Fills changes (arena) with what matches, whole revisions only. When nothing is left, w
 * becomes synced. *compacted is set (and nothing else happens) when next_revision is before the
 * store's compact revision. Works by key's own versions for a single key. */
void watch_catch_up_one_watcher(struct watch_hub *hub, const struct kv *kv, struct watcher *w,
                                struct arena *arena, struct watch_batch *out, bool *compacted);

bool watch_is_on_key_range(const struct watcher *w);

/* A range that waits reads on, together with others; false: all runs are elsewhere, and it is to be
 * tried again when watch_read_history_step has been called. */
bool watch_resume_catch_up(struct watch_hub *hub, struct watcher *w);
/* It reads no further now. What watch_read_history_step has given last counts as heard. */
void watch_pause_catch_up(struct watch_hub *hub, struct watcher *w);

/* The store is another one: nothing is known of its versions any more. */
void watch_on_store_replaced(struct watch_hub *hub);

struct watch_news {
    struct watch_batch *batches; /* to be told; or watch_mark_unsynced is */
    struct watcher **synced;     /* have heard of everything, and are synced now */
    struct watcher **compacted;  /* cannot hear of everything any more; they wait */
    size_t n, n_synced, n_compacted;
};

/* Nobody is behind, and there is nothing to tidy: the calls above and below have nothing to do. */
bool watch_has_no_catch_up_work(const struct watch_hub *hub);
/* One step of one run, each in turn: about WATCH_CATCH_UP_MAX history entries, or as many watchers
 * moved, less when many hear of them. In the arena. False: nobody reads. */
bool watch_read_history_step(struct watch_hub *hub, const struct kv *kv, struct arena *arena,
                             struct watch_news *news);
