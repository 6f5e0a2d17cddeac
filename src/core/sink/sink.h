/* sink: the store's side of sinks: the pages of changes that they read, and each sink's position.
 *
 * A sink is a client (agent/sink). It reads pages of changes and keeps its position in a status
 * key. Pages contain only configs and flags, and references are not resolved, so no secret can
 * reach a sink. This module does no I/O. */
#pragma once
#include "core/kv/kv.h"
#include "wire/feed/feed.h"
#include "wire/jdoc/jdoc.h"

enum {
    SINK_STATUS_BYTES_MAX = 4096,
    /* Soft limits on the size of a page of changes. A page may exceed them to finish its current
     * revision. A revision is split across pages only when the page reaches one of these hard
     * limits:
     * - FEED_CHANGES_MAX changes;
     * - SINK_SPLIT * SINK_PAGE_BYTES bytes;
     * - SINK_SPLIT * SINK_PAGE_WRITES scanned writes. */
    SINK_PAGE_CHANGES = 3840,
    SINK_PAGE_BYTES = 1 << 20,
    SINK_PAGE_WRITES = 20000, /* writes scanned, including those out of scope */
    SINK_SPLIT = 4,
};

/* ---- changes ---- */

struct sink_query {
    struct span scopes[2 * FEED_ENVIRONMENTS_MAX]; /* key prefixes in the store, sorted */
    size_t n_scopes;
    struct span prefix; /* prefix of the config names */
    bool snapshot;
    /* If set, the query lists the names that were deleted after `cursor`, in key order. This works
     * even if the cursor is older than the last compaction, because the store remembers deletions
     * for much longer than other history. */
    bool deletions;
    bool created;              /* look up when each key was created, which doubles the cost */
    struct feed_cursor cursor; /* for a snapshot, holds the revision to read; 0 means the newest */
    struct span from;          /* for a snapshot: the key at which the previous page stopped */
};

/* Adds an environment's configs, and optionally its flags. An empty name means all environments. */
void sink_query_add_environment(struct sink_query *q, struct span environment, bool include_flags,
                                struct arena *arena);
/* Appends a page to out. Returns ERR_COMPACTED if the cursor is not in the stored history. */
enum err sink_encode_change_feed_page(const struct kv *kv, const struct sink_query *q,
                                      struct arena *arena, struct buf *out) MUST_CHECK;

/* ---- status ---- */

struct sink_status {
    struct span name, state;
    struct span runner;        /* empty if no process is running the sink */
    const struct jdoc *report; /* the latest status report of the sink's process */
    int64_t revision, reported_ms;
    int64_t lag_revisions, lag_ms;
    /* Results of comparing the sink's target with the store: entries that were repaired, and
     * entries that exist only in the target. */
    int64_t repaired, extra;
    bool unchecked; /* the sink does not check its target periodically */
    bool lost;      /* the sink has no position, or its position was compacted */
};
struct span sink_build_store_key(struct span sink_name, const char *suffix, struct arena *arena);
/* Lists the first SINKS_MAX sinks by name, and returns their number. */
size_t sink_list_statuses(const struct kv *kv, int64_t now_ms, struct arena *arena,
                          struct sink_status out[SINKS_MAX]);

struct sink_lag_limits {
    int64_t revisions, ms;
};
/* Returns the highest revision that may be compacted, or INT64_MAX if no sink holds compaction
 * back. Sinks that lag by more than the limits are ignored. */
int64_t sink_max_compactable_revision(const struct kv *kv, const struct sink_lag_limits *limits,
                                      int64_t now_ms, struct arena *arena);
