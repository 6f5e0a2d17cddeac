/* sink: the store's side of sinks: the changes that they read, and how far each one is.
 *
 * A sink is a client (cli/sink_run.c). It reads pages of changes, and keeps a status key with its
 * position. Only keys below the prefixes of configs and flags enter a page, and references stay as
 * they were written, so no secret can reach a sink. Pure. */
#pragma once
#include "core/kv/kv.h"
#include "wire/feed/feed.h"
#include "wire/jdoc/jdoc.h"

enum {
    SINK_STATUS_BYTES_MAX = 4096,
    /* A page ends with the first whole revision that reaches one of these. A revision is split only
     * at FEED_CHANGES_MAX, or at SINK_SPLIT times the bytes or the writes. */
    SINK_PAGE_CHANGES = 3840,
    SINK_PAGE_BYTES = 1 << 20,
    SINK_PAGE_WRITES = 20000, /* that are looked at */
    SINK_SPLIT = 4,
};

/* ---- changes ---- */

struct sink_query {
    struct span scopes[2 * FEED_ENVIRONMENTS_MAX]; /* prefixes in the store, in order */
    size_t n_scopes;
    struct span prefix; /* of the names of configs */
    bool snapshot;
    bool created;              /* look up when each key was created, which doubles the cost */
    struct feed_cursor cursor; /* snapshot: its revision; 0: the newest */
    struct span from;          /* snapshot: next of the page before */
};

/* Adds an environment's configs, and its flags if wanted; an empty name is all environments. */
void sink_query_add(struct sink_query *q, struct span environment, bool flags, struct arena *arena);
/* Appends a page. ERR_COMPACTED: the cursor is no place in the history that is kept. */
enum err sink_page(const struct kv *kv, const struct sink_query *q, struct arena *arena,
                   struct buf *out) MUST_CHECK;

/* ---- status ---- */

struct sink_status {
    struct span name, state;
    struct span runner;        /* empty: nobody runs it */
    const struct jdoc *report; /* what its runner wrote last */
    int64_t revision, reported_ms;
    int64_t lag_revisions, lag_ms;
    bool lost; /* its position is compacted, or it has none */
};
struct span sink_key(struct span name, const char *suffix, struct arena *arena);
/* The first SINKS_MAX by name; how many. */
size_t sink_list(const struct kv *kv, int64_t now_ms, struct arena *arena,
                 struct sink_status out[SINKS_MAX]);

struct sink_bounds {
    int64_t revisions, ms;
};
/* The highest revision that may be compacted; INT64_MAX: no sink within the bounds needs any. */
int64_t sink_hold(const struct kv *kv, const struct sink_bounds *bounds, int64_t now_ms,
                  struct arena *arena);
