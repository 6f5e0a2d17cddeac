/* sink: declarations shared by the files of `confman sink`: the target system, and the session
 * with the server. */
#pragma once
#include "cli/options.h"
#include "io/loop/loop.h"
#include "io/sink/sink.h"
#include "link/sink/sink.h"

enum { POSITION_MAX = 128, CLUSTER_TEXT_MAX = 18, PASSWORD_MAX = 1024 };

/* ---- the target: the external system that the sink writes to ---- */

enum sink_phase { PHASE_CHANGES, PHASE_SNAPSHOT_BEGIN, PHASE_SNAPSHOT, PHASE_SNAPSHOT_END };

struct sink_batch {
    enum sink_phase phase;
    const struct feed_change *changes;
    size_t n;
    /* The change feed position to store at the target together with this batch. */
    char position[POSITION_MAX];
};

struct target {
    const struct sink_settings *settings;
    const char *name;
    char password[PASSWORD_MAX]; /* password, or a webhook's signing secret */
    struct alloc heap;
    /* arena is reset when the target is closed, scratch after each operation. */
    struct arena arena, scratch;
    struct sink_fault fault;
    void *connection;
    /* The change feed position that is stored at the target; "" if there is none. */
    char position[POSITION_MAX];
    /* The target cannot store the feed position, so the sink's status key on the server holds
     * it. */
    bool forgets;
    /* This cluster's ID and a colon, with which all of its feed positions start. */
    char cluster[CLUSTER_TEXT_MAX];
    /* Set by the open operation if the target may have lost data although it still has a feed
     * position. */
    bool may_have_gaps;
    /* PostgreSQL only: true if the table feature_flags has the column "definition". */
    bool definitions;
    int64_t asked_ms;        /* Redis: when the sentinels were last queried */
    struct sink_batch batch; /* The input of the write and refresh operations. */
    /* The target's configs and flags, as returned by the list operation. */
    struct sink_set content;
};

/* Target operations block, and run on a worker thread. After a failure only close is called. */
typedef bool target_op(struct target *t);
struct target_ops {
    /* Connects, checks that the target can hold the data, and reads the stored feed position. */
    target_op *open;
    /* Writes the batch and its feed position atomically. Writes nothing if the position stored at
     * the target is no longer the expected one. */
    target_op *write;
    /* The following operations may be NULL: */
    target_op *list;
    /* Called while the sink is idle, to verify that the target still stores the expected feed
     * position. */
    target_op *check;
    /* Rewrites the batch's entries before their TTL runs out, without notifying the target's
     * subscribers. */
    target_op *refresh;
    target_op *close; /* called only if there is a connection */
    /* The target's commits are slow, so several pages of a backlog are written in one batch. */
    bool large_batches;
};
extern const struct target_ops postgres_target, redis_target, kafka_target, webhook_target;

void sink_set_position(char position[POSITION_MAX], struct span text);
/* Records the error that the feed position stored at the target is not the expected one. Returns
 * false. */
bool target_set_position_error(struct target *t);
/* Returns false and records an error if another cluster wrote the given feed position and the
 * "overwrite" setting is off. */
bool target_check_same_cluster(struct target *t, const char *position);
/* Connects to the Redis server at a URL. `confman import` uses this function too. */
struct redis *redis_open_url(const struct sink_url *url, const char *password, const char *ca_file,
                             int64_t timeout_s, struct alloc *alloc, struct sink_fault *fault);

/* ---- the session with the confman server ---- */

struct sink_report {
    const char *state;
    char position[POSITION_MAX], error[SINK_WHY_MAX];
    /* The last revision written to the target; the server does not compact past it. */
    int64_t revision;
    int64_t changes, retries, snapshots, skipped;
};

struct session {
    struct options options;
    const struct sink_settings *settings;
    /* `shown` is the target's URL without credentials, for display. */
    const char *name, *runner, *shown;
    char *endpoints; /* Comma-separated server addresses; the first is tried next. */
    struct client *client;
    struct arena arena; /* reset for each request to the server */
    uint64_t cluster;
    int64_t revision; /* the cluster's revision at the last transaction */
    int64_t lease, renewed_ms;
    /* True while this process holds the lease that makes it the sink's only active runner. */
    bool holds;
    struct sink_report report;
};

/* A result in addition to the exit statuses: the changes after the cursor have been compacted. */
enum { SESSION_COMPACTED = 100 };
/* Tries to become the sink's active runner by attaching its runner key to a new lease. On success,
 * reads the sink's last status report. */
int session_acquire_lease(struct session *s);
int session_renew_lease(struct session *s); /* renews the lease if a renewal is due */
int session_write_status(struct session *s);
void session_release_lease(struct session *s);
/* Reads the next page of changes after the cursor. If `from` is not NULL, reads a page of the
 * snapshot at the cursor's revision instead (0 means the newest), starting at that page token. */
int session_read_feed_page(struct session *s, const struct feed_cursor *cursor,
                           const struct span *from, struct arena *arena, struct feed_page *out);

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena);
