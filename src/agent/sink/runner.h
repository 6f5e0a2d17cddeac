/* runner: the state of the process that `confman sink run` starts (run.c). */
#pragma once
#include "agent/sink/sink.h"
#include "base/backoff.h"
#include "io/thread/thread.h"

enum {
    TICK_MS = 250,
    /* A step of the main loop returns an exit status, SESSION_COMPACTED, or one of these values. */
    TARGET_FAILED = SESSION_COMPACTED + 1,
    CAUGHT_UP,
};

enum stage { CLOSED, REPAIRS, SNAPSHOT_BEGINS, SNAPSHOT_COPIES, SNAPSHOT_DELETES, FOLLOWS };

/* Says who wrote the feed position that the target stores. OTHER_SCOPE is a sink of this cluster
 * with other settings. The code compares these values with < and >=, so their order matters. */
enum origin { NO_POSITION, OTHER_CLUSTER, OTHER_SCOPE, THIS_SINK };

/* Stored in the sink's status key in place of a feed position, to record that the target's data
 * came from an earlier cluster. Comparing cluster IDs would not reveal that, because a recreated
 * cluster can get the same ID as the earlier one. */
#define POSITION_DISOWNED "disowned"

struct runner {
    struct job job;
    target_op *op;
    /* busy: a target operation is running on the worker thread. good: the last one succeeded. */
    bool busy, good;
    struct loop *loop;
    struct worker *worker;
    const struct target_ops *ops;
    struct sink_target target;
    struct sink_session session;
    enum stage stage;
    struct arena arena; /* holds the page of changes that is being written */
    /* The next page of changes. With a backlog, it is read while the previous page is being written
     * to the target. */
    struct feed_page ahead;
    struct arena ahead_arena;
    bool has_ahead, reads_ahead;
    struct feed_cursor cursor;
    /* A large transaction is split over several writes to the target. This is the number of changes
     * after `cursor` that have been written so far. */
    int64_t written;
    struct buf from; /* Page token for the next page of a snapshot or TTL refresh. */
    /* A snapshot ends by deleting the target's entries that the cluster does not have. This is the
     * next entry to examine in that pass. */
    struct sink_entry *orphan;
    /* `permitted` is set once the server has allowed the sink to read changes. `started` is set
     * once the sink has written to the target or found it up to date. */
    bool permitted, started;
    bool resync, waiting, unsaved, unreported, report_failed;
    int64_t stop_ms, saved_ms, reported_ms, failing_ms, delay_ms;
    struct sink_schedule checks, comparisons;
    /* True during the read-only comparison that checks whether a repair of the target has
     * worked. */
    bool confirming;
    /* The sink reads its writes back, because an SQL trigger could have altered them. `unconfirmed`
     * is true until they have been read back. `finishing` is true if the sink will exit after that
     * (--until-caught-up). */
    bool unconfirmed, finishing;
    /* The error message if the target still differed from the cluster after a repair. */
    char unrepaired[SINK_WHY_MAX];
    int64_t refresh_ms; /* when the TTLs must next be renewed */
};

/* ---- wait.c ---- */

/* Requires an initialized r->session. The caller closes r->worker and r->loop. */
void runner_open_loop_and_worker(struct runner *r);
/* The next two functions wait at most `ms` for an event, and handle it. An event is a signal, or
 * the end of an operation on the target. */
void runner_poll_events(struct runner *r, int64_t ms);
void runner_poll_and_renew_lease(struct runner *r, int64_t ms);
/* Keeps renewing the lease. Returns early after a stop signal. */
void runner_sleep(struct runner *r, int64_t ms);
/* Reads the changes after r->cursor into r->ahead, and returns an exit status. */
int runner_read_ahead(struct runner *r);
/* Runs `op`, which may be NULL, on the worker thread. Returns EXIT_DONE or TARGET_FAILED. Exits the
 * process if the operation keeps blocking after a stop signal. */
int runner_run_on_worker(struct runner *r, target_op *op);
/* Reports the signal that ended the run, and returns the exit status for it. */
int runner_report_signal(const struct runner *r);
