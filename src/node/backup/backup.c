/* Scheduled backups. The leader writes a backup when the newest one in its folder is older than the
 * backup interval. The folder is the only record of past backups, so a restart or a new leader
 * needs no other state.
 *
 * Backups run on their own thread, so that a hanging network mount cannot delay checkpoints. If the
 * folder shares a disk with the data directory and space is short, old backups are deleted early.
 * If that is not enough, the new backup is skipped. */
#include "node/backup/backup.h"
#include <stdio.h>
#include "base/check.h"
#include "io/file/file.h"
#include "node/backup/folder.h"
#include "node/call/download.h"
#include "io/thread/thread.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"

enum {
    BACKUP_SCAN_S = 60, /* maximum time between folder scans; also the retry delay */
    /* Disk space that backups leave free for the log, in addition to the space for a checkpoint. */
    BACKUP_LEAVES_BYTES = 2 * LOG_SEGMENT_BYTES,
};

struct backups {
    struct job job;
    struct node *node;
    struct worker *worker; /* NULL after the node has shut down */
    int64_t look_ms, began_ms;
    int64_t newest_s;
    bool busy, failed;
    bool skipped; /* the last attempt failed for lack of space */
    /* The read barrier that must complete before the due backup can start, or 0 if none. */
    uint64_t barrier;
    /* Arguments and results of the running job. */
    struct backup_folder folder;
    struct storage_source source;
    int64_t now_s, found_s, interval_s;
    uint64_t wanted_bytes; /* free space needed on the data directory's disk */
    size_t deleted;        /* number of backups deleted to free space */
    enum err err;
};

static void submit(struct backups *b, void (*run)(struct job *), void (*done)(struct job *))
{
    CHECK(b->busy && !b->barrier);
    b->job = (struct job){ .run = run, .done = done };
    thread_submit(b->worker, &b->job);
}

static void finish_attempt(struct backups *b)
{
    struct node *n = b->node;
    int64_t wait_s = n->params.backup_interval_s;
    CHECK(b->busy && !b->barrier);
    b->busy = false;
    b->failed = b->err != ERR_OK;
    b->skipped = b->err == ERR_DISK_FULL;
    if (!b->failed)
        wait_s -= b->now_s - b->newest_s;
    b->look_ms = b->began_ms + 1000 * (wait_s < BACKUP_SCAN_S ? wait_s : BACKUP_SCAN_S);
    n->metrics.backups_failed += b->failed;
    if (b->failed)
        slog(SLOG_ERROR, "the backup failed and will be retried; check backup-dir", "error=%s",
             slog_quote(b->folder.why));
}

static void write_run(struct job *job)
{
    struct backups *b = (struct backups *)job;
    b->err = backup_folder_create_backup(&b->folder, &b->source, b->now_s);
    storage_close_outgoing_checkpoint(&b->source);
}

static void write_done(struct job *job)
{
    struct backups *b = (struct backups *)job;
    if (b->err == ERR_OK) {
        b->newest_s = b->now_s;
        b->node->metrics.backups++;
        slog(SLOG_INFO, "wrote and verified a backup", "file=%s", slog_quote(b->folder.path));
    }
    finish_attempt(b);
}

static void on_checkpoint(struct node *n, struct storage_source *source)
{
    struct backups *b = n->state.backups;
    if (source && b->worker) {
        b->source = *source;
        submit(b, write_run, write_done);
    } else if (source) {
        storage_close_outgoing_checkpoint(source);
    } else if (b->worker) {
        b->err = ERR_UNHEALTHY;
        snprintf(b->folder.why, sizeof(b->folder.why), "no checkpoint could be made or read");
        finish_attempt(b);
    }
}

static void log_deletions(struct backups *b)
{
    if (b->deleted)
        slog(SLOG_WARN,
             "the disk is short of space: deleted the oldest backups early; enlarge the disk, "
             "lower backup-keep, or move backup-dir to another disk",
             "deleted=%zu backup_dir=%s", b->deleted, slog_quote(b->folder.dir));
    b->deleted = 0;
}

static void scan_run(struct job *job)
{
    struct backups *b = (struct backups *)job;
    b->err = backup_folder_find_newest(&b->folder, b->now_s, &b->found_s);
    if (b->err == ERR_OK && b->now_s - b->found_s >= b->interval_s)
        b->err = backup_folder_free_up_space(&b->folder, b->now_s, b->wanted_bytes,
                                             b->folder.keep != SIZE_MAX, &b->deleted);
}

static void scan_done(struct job *job)
{
    struct backups *b = (struct backups *)job;
    log_deletions(b);
    b->newest_s = b->found_s;
    if (b->err == ERR_OK && b->now_s - b->newest_s >= b->interval_s) {
        b->barrier = read_barrier_begin(b->node);
        node_schedule_immediate_loop_iteration(b->node);
    } else {
        finish_attempt(b);
    }
}

/* Starts the pending backup once a read index confirms that this member's state is current. A
 * leader may be stalled or deposed without knowing it, and its old state must not become the newest
 * backup. */
static bool begin_when_current(struct node *n)
{
    struct backups *b = n->state.backups;
    if (!b || !b->barrier || n->state.stopping)
        return false;
    CHECK(b->busy);
    if (!replica_is_leader(n)) {
        b->barrier = 0;
        b->busy = false;
    } else if (read_barrier_has_passed(n, b->barrier)) {
        b->barrier = 0;
        download_open_checkpoint(n, on_checkpoint);
    }
    return false;
}

static void trim_run(struct job *job)
{
    struct backups *b = (struct backups *)job;
    /* Ignore failure: if too little space is freed, the member reports its full disk anyway. */
    (void)!backup_folder_free_up_space(&b->folder, b->now_s, b->wanted_bytes, true, &b->deleted);
}

static void trim_done(struct job *job)
{
    struct backups *b = (struct backups *)job;
    CHECK(b->busy);
    log_deletions(b);
    b->busy = false;
}

/* Starts a backup if one is due, or deletes old backups if disk space is short. Followers also
 * delete backups, because they may have some from their time as leader, and need the space as the
 * store grows.
 *
 * To estimate the disk space needed, it assumes that the next checkpoint or backup is no larger
 * than the store in memory. */
static void backups_tick(struct node *n)
{
    struct backups *b = n->state.backups;
    if (!b || b->busy || n->state.stopping)
        return;
    uint64_t size = n->mem.store->used, member_bytes = size + BACKUP_LEAVES_BYTES;
    /* Do not back up a new region that is still waiting for its data. The empty backup would
     * postpone the next one by a whole interval. */
    bool scans = replica_is_caught_up_leader(n) && !cluster_awaits_region(n) &&
                 loop_now_ms(n->loop) >= b->look_ms;
    if (!scans && file_free_bytes(n->params.data_dir) >= member_bytes)
        return;
    b->busy = true;
    b->began_ms = loop_now_ms(n->loop);
    b->now_s = loop_wall_ms(n->loop) / 1000;
    /* Keep the known time of the newest backup in case the folder scan fails. A successful scan
     * overwrites found_s. */
    b->found_s = b->newest_s;
    b->interval_s = n->params.backup_interval_s;
    b->wanted_bytes = member_bytes + (scans ? size : 0);
    /* Do not delete older backups to enforce --backup-keep if the new backup cannot be trusted. Its
     * timestamp may be wrong while the clock is in doubt, and its data may be wrong during the
     * CORRUPT alarm. The new backup is still written. */
    bool prunes = replica_clock_is_trusted(n) && !alarm_any(&n->machine.alarms, ALARM_CORRUPT);
    b->folder.keep = prunes ? (size_t)n->params.backup_keep : SIZE_MAX;
    submit(b, scans ? scan_run : trim_run, scans ? scan_done : trim_done);
}

/* ---- the overdue alarm ---- */

/* True if the leader should raise the alarm for overdue backups. Both of these must hold:
 * - This member's last attempt has failed or hung. A new leader therefore tries a backup before it
 *   raises the alarm.
 * - The newest backup is older than two intervals. This is not required if the disk is too full for
 *   a backup, because waiting would not help. */
static bool is_overdue(const struct backups *b)
{
    const struct node *n = b->node;
    int64_t interval_s = n->params.backup_interval_s;
    bool hangs = b->busy && loop_now_ms(n->loop) - b->began_ms > 1000 * interval_s;
    return replica_is_leader(n) && (b->failed || hangs) &&
           (b->skipped || loop_wall_ms(n->loop) / 1000 - b->newest_s > 2 * interval_s);
}

static void measure(struct node *n, struct gauges *g)
{
    const struct backups *b = n->state.backups;
    g->backup_newest_seconds = b ? (double)b->newest_s : 0;
    g->backup_overdue = b && is_overdue(b);
}

static void health(struct node *n, struct buf *out)
{
    const struct backups *b = n->state.backups;
    if (b && is_overdue(b))
        buf_text(out, "backup: overdue; check backup-dir and this member's log\n");
}

/* ---- lifecycle ---- */

static bool start_backups(struct node *n)
{
    if (!n->params.backup_dir[0] || node_is_copy(n))
        return true;
    struct backups *b = n->state.backups = mem_zero(&n->alloc, sizeof(*b));
    b->node = n;
    b->folder.dir = n->params.backup_dir;
    b->folder.data_dir = n->params.data_dir;
    b->folder.cluster = n->header.cluster_id;
    b->worker = thread_open(&n->alloc, n->loop, "confman-backup", THREAD_BACKGROUND);
    return true;
}

static void end_backups(struct node *n)
{
    struct backups *b = n->state.backups;
    if (!b || !b->worker)
        return;
    b->folder.cancelled = true;
    thread_close(b->worker);
    b->worker = NULL;
}

static void close_backups(struct node *n)
{
    if (n->state.backups)
        mem_free(&n->alloc, n->state.backups, sizeof(struct backups));
}

const struct subsystem backups_subsystem = { .name = "backups",
                                             .begin = start_backups,
                                             .end = end_backups,
                                             .close = close_backups,
                                             .iteration = begin_when_current,
                                             .tick = backups_tick,
                                             .measure = measure,
                                             .health = health };
