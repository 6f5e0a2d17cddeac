/* feed: pages of changes, as GET /v1/changes sends them to sinks
 * (docs/internals/formats/feed.md). */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    SINKS_MAX = 64,
    FEED_CHANGES_MAX = 4096, /* maximum changes per page */
    FEED_ENVIRONMENTS_MAX = 16,
    FEED_NAME_MAX = 64, /* length of a sink's name */
};

/* Under this prefix, each sink has the keys NAME/runner (attached to a lease) and NAME/status. */
#define FEED_SINKS "confman/sink/"
#define FEED_RUNNER "/runner"
#define FEED_STATUS "/status"
#define FEED_NAME_RULE "a sink's name has 1 to 64 letters, digits, hyphens and underscores"
bool feed_sink_name_is_valid(struct span name);

/* A position in the change history. */
struct feed_cursor {
    int64_t revision;
    /* The number of writes of `revision` that have been read, or 0 if all have been. It is needed
     * because one transaction can span several pages. */
    int64_t part;
    /* The time at which `revision` was written, or 0 if unknown. If the store has a different time
     * for that revision, the store was restored from a backup. */
    int64_t stamp;
};
/* Writes "revision.part.stamp". */
void feed_cursor_format(const struct feed_cursor *c, struct buf *out);
bool feed_cursor_parse(struct span text, struct feed_cursor *out);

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
    struct feed_cursor cursor; /* position after this page; for a snapshot, its revision */
    struct span next;          /* for a snapshot, the start of the next page */
    int64_t compacted;         /* revision up to which the history is compacted */
    int64_t skipped;           /* keys omitted because they are not valid config or flag names */
    bool more;                 /* the next page is available now */
    /* True if reading this page advanced the cursor past at least one write. The status reports of
     * sinks do not count as writes. */
    bool moved;
};

/* To write a page, call feed_write_change for each change and then feed_write_page_trailer. */
void feed_write_change(const struct feed_change *c, struct buf *out);
void feed_write_page_trailer(const struct feed_page *p, struct buf *out);
/* Decodes a page; its spans point into the input. Returns false if it is malformed or
 * incomplete. */
bool feed_decode_page(struct span in, struct arena *arena, struct feed_page *out);
