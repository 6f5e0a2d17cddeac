/* feed: pages of changes, as GET /v1/changes sends them to sinks (docs/formats/feed.md). */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    SINKS_MAX = 64,
    FEED_CHANGES_MAX = 4096, /* in one page */
    FEED_ENVIRONMENTS_MAX = 16,
    FEED_NAME_MAX = 64, /* of a sink */
};

/* Below this prefix each sink has NAME/runner, on a lease, and NAME/status. */
#define FEED_SINKS "confman/sink/"
#define FEED_RUNNER "/runner"
#define FEED_STATUS "/status"
#define FEED_NAME_RULE "a sink's name has 1 to 64 letters, digits, hyphens and underscores"
bool feed_name_good(struct span name);

/* A place in the history. */
struct feed_cursor {
    int64_t revision;
    int64_t part;  /* so many writes of that revision are read; 0: all */
    int64_t stamp; /* when it was written, which tells a restored store apart; 0: unknown */
};
void feed_cursor_write(const struct feed_cursor *c, struct buf *out); /* "revision.part.stamp" */
bool feed_cursor_read(struct span text, struct feed_cursor *out);

enum feed_type { FEED_BYTES, FEED_STRING, FEED_NUMBER, FEED_BOOLEAN, FEED_JSON, FEED_TYPES };

struct feed_change {
    bool flag, deleted;
    uint8_t type; /* enum feed_type */
    struct span environment, key, value, author, reason;
    int64_t revision, version, updated_ms, created_ms;
};

struct feed_page {
    struct feed_change *changes;
    size_t n;
    struct feed_cursor cursor; /* behind this page; of a snapshot, its revision */
    struct span next;          /* snapshot: where the next page begins */
    int64_t compacted;         /* the revision up to which the history is gone */
    int64_t skipped;           /* keys whose names no config or flag can have */
    bool more;                 /* the next page is ready */
    bool moved;                /* the cursor passed writes other than the sinks' own status */
};

/* A page is its changes, then its end. */
void feed_write_change(const struct feed_change *c, struct buf *out);
void feed_write_end(const struct feed_page *p, struct buf *out);
/* Spans point into the input. False: it is not a whole page. */
bool feed_read(struct span in, struct arena *arena, struct feed_page *out);
