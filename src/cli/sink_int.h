/* sink_int: what the files of `confman sink` share: the target, and the session with the server. */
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
    char position[POSITION_MAX]; /* behind it */
};

struct target {
    const struct sink_settings *settings;
    const char *name;
    char password[PASSWORD_MAX]; /* or a webhook's secret */
    struct alloc heap;
    struct arena arena, scratch; /* until it is closed; of one operation */
    struct sink_fault fault;
    void *connection;
    char position[POSITION_MAX];    /* as the target has it; "": none */
    bool forgets;                   /* it keeps no position, so the server's status key does */
    char cluster[CLUSTER_TEXT_MAX]; /* how the positions of this cluster begin */
    bool may_have_gaps;      /* set by open: data can be missing although the position is there */
    bool definitions;        /* PostgreSQL: feature_flags has that column */
    int64_t asked_ms;        /* Redis: when the sentinels were last asked */
    struct sink_batch batch; /* for write and refresh */
    struct sink_set content; /* list fills it in */
};

/* They block, and run on a thread of their own. After a failure only close is called. */
typedef bool target_op(struct target *t);
struct target_ops {
    target_op *open; /* checks that it can hold the data, and reads the position */
    /* The batch and its position together, or nothing; nothing if the position has changed. */
    target_op *write;
    /* These may be NULL: */
    target_op *list;
    target_op *check;   /* while nothing changes: whether it still has the position */
    target_op *refresh; /* stores the batch again before it expires, and tells nobody */
    target_op *close;   /* only when there is a connection */
    bool large_batches; /* a commit is slow, so a backlog is written several pages at a time */
};
extern const struct target_ops postgres_target, redis_target, kafka_target, webhook_target;

void position_set(char position[POSITION_MAX], struct span text);
bool target_moved(struct target *t); /* false: says that its position is not the expected one */
/* False, with the fault set, if another cluster wrote the position and overwrite is off. */
bool target_may_use(struct target *t, const char *position);
/* For imports, too. */
struct redis *redis_open_url(const struct sink_url *url, const char *password, const char *ca_file,
                             int64_t timeout_s, struct alloc *alloc, struct sink_fault *fault);

/* ---- the server ---- */

struct sink_report {
    const char *state;
    char position[POSITION_MAX], error[SINK_WHY_MAX];
    int64_t revision; /* compaction waits here */
    int64_t changes, retries, snapshots, skipped;
};

struct session {
    struct options options;
    const struct sink_settings *settings;
    const char *name, *runner, *shown; /* shown: the target's address */
    char *endpoints;                   /* the next to try is first */
    struct client *client;
    struct arena arena; /* of one call */
    uint64_t cluster;
    int64_t revision; /* of the cluster, at the last transaction */
    int64_t lease, renewed_ms;
    bool holds; /* the runner key is on that lease */
    struct sink_report report;
};

/* Exit statuses, and: the cursor is no longer in the server's history. */
enum { SESSION_COMPACTED = 100 };
/* Takes the lease unless somebody has it; then reads the last report. */
int session_acquire(struct session *s);
int session_renew(struct session *s); /* if it is due */
int session_report(struct session *s);
void session_release(struct session *s);
/* The page after a cursor; or, with from, of the snapshot at it (revision 0: the newest). */
int session_page(struct session *s, const struct feed_cursor *cursor, const struct span *from,
                 struct arena *arena, struct feed_page *out);

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena);
