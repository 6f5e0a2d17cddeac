/* sink_int: declarations shared by the files of `confman sink`: the target system, and the session
 * with the server. */
#pragma once
#include "cli/cli_int.h"
#include "io/loop/loop.h"
#include "io/sink/sink.h"
#include "link/sink/sink.h"

enum { POSITION_MAX = 128, CLUSTER_TEXT_MAX = 18, PASSWORD_MAX = 1024 };

/* ---- the target ---- */

enum sink_phase { PHASE_CHANGES, PHASE_SNAPSHOT_BEGIN, PHASE_SNAPSHOT, PHASE_SNAPSHOT_END };

struct sink_batch {
    enum sink_phase phase;
    const struct feed_change *changes;
    size_t n;
    char position[POSITION_MAX]; /* the position after this batch */
};

struct target {
    const struct sink_settings *settings;
    const char *name;
    char password[PASSWORD_MAX]; /* password, or a webhook's signing secret */
    struct alloc heap;
    struct arena arena, scratch; /* reset when the target is closed; after each operation */
    struct sink_fault fault;
    void *connection;
    char position[POSITION_MAX]; /* the position stored at the target; "" if none */
    bool forgets; /* the target stores no position, so the server's status key holds it */
    char cluster[CLUSTER_TEXT_MAX]; /* prefix of the positions that this cluster writes */
    bool may_have_gaps;      /* set by open if data may be missing although a position exists */
    bool definitions;        /* PostgreSQL: feature_flags has the column "definition" */
    int64_t asked_ms;        /* Redis: when the sentinels were last queried */
    struct sink_batch batch; /* input of write and refresh */
    struct sink_set content; /* output of list */
};

/* Target operations block, and run on a worker thread. After a failure only close is called. */
typedef bool target_op(struct target *t);
struct target_ops {
    target_op *open; /* checks that the target can hold the data, and reads the position */
    /* Writes the batch and its position atomically. Writes nothing if the target's position has
     * changed. */
    target_op *write;
    /* The following operations may be NULL: */
    target_op *list;
    target_op *check;   /* while idle, verifies that the target still has the position */
    target_op *refresh; /* rewrites the batch before it expires, without notifying subscribers */
    target_op *close;   /* called only if there is a connection */
    bool large_batches; /* commits are slow, so a backlog is written several pages at a time */
};
extern const struct target_ops postgres_target, redis_target, kafka_target, webhook_target;

void position_set(char position[POSITION_MAX], struct span text);
/* Records that the position is not the expected one; returns false. */
bool target_fail_position_changed(struct target *t);
/* Returns false and records an error if another cluster wrote the position and overwrite is off. */
bool target_check_cluster(struct target *t, const char *position);
/* Connects to the Redis at a URL. Imports use this function too. */
struct redis *redis_open_url(const struct sink_url *url, const char *password, const char *ca_file,
                             int64_t timeout_s, struct alloc *alloc, struct sink_fault *fault);

/* ---- the server ---- */

struct sink_report {
    const char *state;
    char position[POSITION_MAX], error[SINK_WHY_MAX];
    int64_t revision; /* the server does not compact past this revision */
    int64_t changes, retries, snapshots, skipped;
};

struct session {
    struct options options;
    const struct sink_settings *settings;
    const char *name, *runner, *shown; /* shown: the target's address, for display */
    char *endpoints;                   /* comma-separated; the first is tried next */
    struct client *client;
    struct arena arena; /* reset for each call */
    uint64_t cluster;
    int64_t revision; /* the cluster's revision at the last transaction */
    int64_t lease, renewed_ms;
    bool holds; /* the runner key is attached to this session's lease */
    struct sink_report report;
};

/* Returned in addition to exit statuses: the cursor is no longer in the server's history. */
enum { SESSION_COMPACTED = 100 };
/* Acquires the runner lease unless another runner holds it, then reads the last status report. */
int session_acquire(struct session *s);
int session_renew(struct session *s); /* renews the lease if a renewal is due */
int session_report(struct session *s);
void session_release(struct session *s);
/* Reads the page of changes after the cursor. If `from` is given, reads a page of the snapshot at
 * the cursor instead (revision 0 means the newest). */
int session_page(struct session *s, const struct feed_cursor *cursor, const struct span *from,
                 struct arena *arena, struct feed_page *out);

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena);
