/* Scheduled backups. Each destination has a schedule and a thread of its own, so one that fails or
 * hangs delays neither the others nor checkpoints, and its retries push no older backups out.
 *
 * The leader makes a backup when the newest one at the destination is older than the interval. A
 * folder or bucket is the only record of its backups, so a restart or a new leader needs no other
 * state. A program cannot be asked, so it gets a backup when a member first leads.
 *
 * If the folder shares a disk with the data directory and space is short, old backups are deleted
 * early. If that is not enough, the new backup is skipped. */
#include "node/backup/backup.h"
#include <errno.h>
#include <stdio.h>
#include <unistd.h>
#include "api/http/http.h"
#include "base/check.h"
#include "base/format.h"
#include "io/fetch/fetch.h"
#include "io/file/file.h"
#include "node/backup/folder.h"
#include "node/backup/upload.h"
#include "node/call/download.h"
#include "node/call/pipeline.h"
#include "io/thread/thread.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/secrets/secrets.h"

enum {
    DESTINATIONS = 3,
    BACKUP_SCAN_S = 60, /* maximum time between folder scans; also the retry delay */
    /* Disk space that backups leave free for the log, in addition to the space for a checkpoint. */
    BACKUP_LEAVES_BYTES = 2 * LOG_SEGMENT_BYTES,
};

struct schedule {
    struct job job;
    struct node *node;
    const char *setting;   /* names the destination */
    struct worker *worker; /* NULL after the node has shut down */
    int64_t look_ms, began_ms;
    int64_t newest_s;
    bool busy, failed;
    bool was_blocked; /* the last attempt failed because of why_blocked */
    bool outdated;    /* the seal key has been replaced since the newest upload */
    bool skipped;     /* the last attempt failed for lack of space */
    /* An operator has asked for the next attempt, or for the running one. Such an attempt uploads
     * even if no backup is due, and on a follower too. */
    bool requested, serves_request;
    char failure[STORAGE_WHY_MAX]; /* why the last attempt failed */
    /* The read barrier that must complete before the due backup can start, or 0 if none. */
    uint64_t barrier;
    /* Arguments and results of the running job. */
    struct backup_folder folder; /* `dir` is NULL if the destination is that of `upload` */
    struct backup_upload upload;
    struct buf header;
    uint8_t seal_id[CIPHER_ID]; /* of the seal key that was seen last; zeros before that */
    struct storage_source source;
    int64_t now_s, found_s, interval_s;
    uint64_t wanted_bytes; /* free space needed on the data directory's disk */
    size_t deleted;        /* number of backups deleted to free space */
    enum err err, prune_err;
};

struct backups {
    struct schedule schedules[DESTINATIONS];
    size_t n;
    struct schedule *awaits_checkpoint; /* one at a time; may be NULL */
    struct call_request *request;       /* waits for its uploads; may be NULL */
    atomic_bool folder_is_remote;
    /* The schedule of backup-url comes last, and `n` counts it only while `url` is set. Its thread
     * reads `url`, so a new one has to wait for the end of the running attempt. */
    struct schedule *bucket; /* NULL until there has been a URL */
    char url[PARAM_TEXT_MAX];
    bool url_is_outdated;
};

static bool uploads(const struct params *p)
{
    return p->backup_url[0] || p->backup_command[0];
}

static void submit(struct schedule *b, void (*run)(struct job *), void (*done)(struct job *))
{
    CHECK(b->busy && !b->barrier);
    b->job = (struct job){ .run = run, .done = done };
    thread_submit(b->worker, &b->job);
}

static void finish_attempt(struct schedule *b)
{
    struct node *n = b->node;
    int64_t wait_s = n->params.backup_interval_s;
    CHECK(b->busy && !b->barrier);
    b->busy = false;
    cipher_wipe(b->upload.envelope.key, sizeof(b->upload.envelope.key));
    if (b->folder.cancelled)
        return; /* It was for the previous backup-url. */
    b->failed = b->err != ERR_OK;
    b->skipped = b->err == ERR_DISK_FULL;
    if (!b->failed)
        wait_s -= b->now_s - b->newest_s;
    b->look_ms = b->began_ms + 1000 * (wait_s < BACKUP_SCAN_S ? wait_s : BACKUP_SCAN_S);
    n->metrics.backups_failed += b->failed;
    if (b->failed)
        slog(SLOG_ERROR, "the backup failed and will be retried", "check=%s error=%s", b->setting,
             slog_quote(b->folder.why));
    snprintf(b->failure, sizeof(b->failure), "%s", b->failed ? b->folder.why : "");
    b->serves_request = false;
    if (n->state.backups->request)
        call_resume(n->state.backups->request);
}

static void fail_attempt(struct schedule *b, const char *why)
{
    b->err = ERR_UNHEALTHY;
    snprintf(b->folder.why, sizeof(b->folder.why), "%s", why);
    finish_attempt(b);
}

static void write_run(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    b->err = backup_folder_create_backup(&b->folder, &b->source, b->now_s);
    storage_close_outgoing_checkpoint(&b->source);
}

static void write_done(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    if (b->err == ERR_OK) {
        b->newest_s = b->now_s;
        b->node->metrics.backups++;
        slog(SLOG_INFO, "wrote and verified a backup", "file=%s", slog_quote(b->folder.path));
    }
    finish_attempt(b);
}

static void upload_run(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    b->err = backup_upload_send(&b->upload, &b->source);
    storage_close_outgoing_checkpoint(&b->source);
    bool prunes = b->err == ERR_OK && b->upload.url && b->folder.keep != SIZE_MAX;
    b->prune_err = prunes ? backup_upload_prune(&b->upload, b->folder.keep, b->interval_s) : ERR_OK;
}

static void upload_done(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    char name[BACKUP_NAME_BYTES];
    if (b->err == ERR_OK) {
        b->newest_s = b->now_s;
        b->outdated = false;
        b->node->metrics.backup_uploads++;
        backup_name_format(b->upload.name, BACKUP_SUFFIX, name);
        slog(SLOG_INFO, "uploaded a backup", "to=%s file=%s", b->setting, name);
    }
    if (b->prune_err != ERR_OK)
        slog(SLOG_WARN, "old backups cannot be deleted from the bucket", "error=%s",
             slog_quote(b->folder.why));
    finish_attempt(b);
}

static bool encrypts(const struct schedule *b)
{
    return !b->folder.dir && !b->node->params.backup_unencrypted;
}

/* Returns why this member cannot make the backup now, or NULL. */
static const char *why_blocked(const struct schedule *b)
{
    if (b->node->params.data_dir_is_copied)
        return COPIED_DIR ". " COPIED_DIR_ADVICE;
    if (!encrypts(b) || seal_is_unsealed(b->node))
        return NULL;
    return seal_is_unconfigured(b->node)
               ? "uploads are encrypted with the seal key, and there is none. Set up a seal "
                 "(docs/secrets/seal.md), or allow plain backups with backup-unencrypted"
               : "this member is sealed, so it cannot encrypt the backup";
}

static uint64_t series_of(const struct node *n)
{
    return backup_name_series(n->header.cluster_id, n->machine.usage_since_ms);
}

/* A new seal key makes an upload due, so that the current key opens the newest backup. */
static void follow_seal_key(struct schedule *b)
{
    static const uint8_t none[CIPHER_ID];
    uint8_t id[CIPHER_ID];
    if (!encrypts(b) || !seal_get_key_id(b->node, id) || memcmp(id, b->seal_id, sizeof(id)) == 0)
        return;
    b->outdated = memcmp(b->seal_id, none, sizeof(none)) != 0;
    b->look_ms = 0;
    memcpy(b->seal_id, id, sizeof(id));
}

static void create_key(struct schedule *b)
{
    follow_seal_key(b);
    cipher_random(b->upload.envelope.key, sizeof(b->upload.envelope.key));
    buf_reset(&b->header);
    b->upload.envelope.name = b->upload.name;
    envelope_write_header(&b->upload.envelope,
                          secrets_wrap_backup_key(b->node, b->upload.envelope.key), &b->header);
    b->upload.header = buf_all(&b->header);
}

/* A backup must not need one seal key for its header, and another for its secrets. */
static bool seal_has_changed(const struct schedule *b)
{
    uint8_t id[CIPHER_ID];
    return !seal_get_key_id(b->node, id) || memcmp(id, b->seal_id, sizeof(id)) != 0;
}

static void on_checkpoint(struct node *n, struct storage_source *source)
{
    struct schedule *b = n->state.backups->awaits_checkpoint;
    n->state.backups->awaits_checkpoint = NULL;
    if (source && !b->folder.cancelled && !n->state.stopping &&
        !(encrypts(b) && seal_has_changed(b))) {
        b->source = *source;
        submit(b, b->folder.dir ? write_run : upload_run, b->folder.dir ? write_done : upload_done);
        return;
    }
    if (source)
        storage_close_outgoing_checkpoint(source);
    if (b->worker && !n->state.stopping)
        fail_attempt(b, source ? "the seal has changed" : "no checkpoint could be made or read");
}

static void log_deletions(struct schedule *b)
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
    struct schedule *b = (struct schedule *)job;
    if (!b->folder.dir) {
        b->err = b->upload.url ? backup_upload_find_newest(&b->upload, &b->found_s) : ERR_OK;
        return;
    }
    b->err = backup_folder_find_newest(&b->folder, b->now_s, &b->found_s);
    if (b->err == ERR_OK && b->now_s - b->found_s >= b->interval_s)
        b->err = backup_folder_free_up_space(&b->folder, b->now_s, b->wanted_bytes,
                                             b->folder.keep != SIZE_MAX, &b->deleted);
}

static void scan_done(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    log_deletions(b);
    b->newest_s = b->found_s;
    bool due = b->serves_request || b->outdated || b->now_s - b->newest_s >= b->interval_s;
    if (b->err == ERR_OK && due) {
        b->barrier = read_barrier_begin(b->node);
        node_schedule_immediate_loop_iteration(b->node);
    } else {
        finish_attempt(b);
    }
}

/* Starts the pending backup once a read index confirms that this member's state is current. A
 * leader may be stalled or deposed without knowing it, and its old state must not become the newest
 * backup. */
static void begin_when_current(struct schedule *b)
{
    struct node *n = b->node;
    CHECK(b->busy);
    if (!replica_is_leader(n) && !b->serves_request) {
        b->barrier = 0;
        b->busy = false;
    } else if (!n->state.backups->awaits_checkpoint && read_barrier_has_passed(n, b->barrier)) {
        b->barrier = 0;
        b->was_blocked = why_blocked(b) != NULL;
        if (b->was_blocked) {
            fail_attempt(b, why_blocked(b));
            return;
        }
        b->upload.name.cluster = series_of(n);
        if (encrypts(b))
            create_key(b);
        n->state.backups->awaits_checkpoint = b;
        download_open_checkpoint(n, on_checkpoint);
    }
}

static struct schedule *add_schedule(struct node *n, const char *setting)
{
    struct schedule *b = &n->state.backups->schedules[n->state.backups->n++];
    b->node = n;
    b->setting = setting;
    b->folder.data_dir = b->upload.data_dir = n->params.data_dir;
    b->folder.cluster = n->header.cluster_id;
    b->upload.cancelled = &b->folder.cancelled;
    b->upload.why = b->folder.why;
    buf_open(&b->header, &n->alloc);
    b->worker = thread_open(&n->alloc, n->loop, "confman-backup", THREAD_BACKGROUND);
    return b;
}

/* Nothing that was known about the previous bucket holds for the new one. */
static void follow_url(struct node *n)
{
    struct backups *all = n->state.backups;
    if (all->bucket && all->bucket->busy)
        return;
    struct schedule *b = all->bucket = all->bucket ? all->bucket : add_schedule(n, "backup-url");
    b->upload.url = memcpy(all->url, n->params.backup_url, sizeof(all->url));
    all->url_is_outdated = false;
    all->n = (size_t)(b - all->schedules) + (all->url[0] != 0);
    b->folder.cancelled = b->failed = b->skipped = b->was_blocked = b->serves_request = false;
    b->look_ms = b->newest_s = 0;
    b->outdated = false;
    b->requested = all->request != NULL;
    if (all->request)
        call_resume(all->request);
}

static bool on_iteration(struct node *n)
{
    struct backups *all = n->state.backups;
    if (all && all->url_is_outdated && !n->state.stopping)
        follow_url(n);
    for (size_t i = 0; all && i < all->n && !n->state.stopping; i++)
        if (all->schedules[i].barrier)
            begin_when_current(&all->schedules[i]);
    return false;
}

static void trim_run(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    /* Ignore failure: if too little space is freed, the member reports its full disk anyway. */
    (void)!backup_folder_free_up_space(&b->folder, b->now_s, b->wanted_bytes, true, &b->deleted);
}

static void upkeep_done(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    CHECK(b->busy);
    log_deletions(b);
    b->busy = false;
}

/* A bucket is asked only when a backup may be due, because each request costs money. */
static bool may_be_due(const struct schedule *b, int64_t now_s)
{
    if (!b->folder.dir && !replica_cluster_version_is_settled(b->node))
        return false;
    return b->folder.dir || b->failed || b->outdated || b->newest_s > now_s ||
           now_s - b->newest_s >= b->node->params.backup_interval_s;
}

/* Starts a backup if one is due, or deletes old backups if disk space is short. Followers also
 * delete backups, because they may have some from their time as leader, and need the space as the
 * store grows.
 *
 * To estimate the disk space needed, it assumes that the next checkpoint or backup is no larger
 * than the store in memory. */
static void tick_schedule(struct schedule *b)
{
    struct node *n = b->node;
    int64_t now_s = loop_wall_ms(n->loop) / 1000;
    uint64_t size = n->mem.store->used, member_bytes = size + BACKUP_LEAVES_BYTES;
    if (replica_is_caught_up_leader(n))
        follow_seal_key(b);
    if (b->was_blocked && !why_blocked(b)) {
        b->was_blocked = false;
        b->look_ms = 0;
    }
    /* Do not back up a new region that is still waiting for its data. The empty backup would
     * postpone the next one by a whole interval. */
    bool scans = b->requested || (replica_is_caught_up_leader(n) && !cluster_awaits_region(n) &&
                                  loop_now_ms(n->loop) >= b->look_ms && may_be_due(b, now_s));
    if (!scans && (!b->folder.dir || n->params.data_dir_is_copied ||
                   file_free_bytes(n->params.data_dir) >= member_bytes))
        return;
    b->busy = true;
    b->serves_request = b->requested;
    b->requested = false;
    b->began_ms = loop_now_ms(n->loop);
    b->now_s = now_s;
    if (n->params.data_dir_is_copied) { /* the folder and the bucket may be the original's */
        b->was_blocked = true;
        fail_attempt(b, why_blocked(b));
        return;
    }
    b->upload.name = (struct backup_name){ series_of(n), now_s };
    b->upload.reserved_bytes = member_bytes;
    /* Keep the known time of the newest backup in case the folder scan fails. A successful scan
     * overwrites found_s. */
    b->found_s = b->upload.command && b->newest_s > now_s ? 0 : b->newest_s;
    b->interval_s = n->params.backup_interval_s;
    b->wanted_bytes = member_bytes + (scans ? size : 0);
    /* Do not delete older backups to enforce --backup-keep if the new backup cannot be trusted. Its
     * timestamp may be wrong while the clock is in doubt, and its data may be wrong during the
     * CORRUPT alarm. The new backup is still written. */
    bool prunes = replica_clock_is_trusted(n) && !alarm_any(&n->machine.alarms, ALARM_CORRUPT);
    b->folder.keep = prunes ? (size_t)n->params.backup_keep : SIZE_MAX;
    submit(b, scans ? scan_run : trim_run, scans ? scan_done : upkeep_done);
}

static void on_tick(struct node *n)
{
    struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < all->n && !n->state.stopping; i++)
        if (!all->schedules[i].busy)
            tick_schedule(&all->schedules[i]);
}

/* ---- an upload on request ---- */

static void refuse_upload(struct call_request *request, const char *detail)
{
    request->context = arena_text(&request->call->arena, span_text(detail));
    call_refuse(request, ERR_BACKUP_FAILED);
}

static void answer_upload(struct call_request *request, const struct backups *all)
{
    struct call *call = request->call;
    struct http_answer answer;
    char name[BACKUP_NAME_BYTES];
    struct jsonw *w = http_begin_json_response(&call->arena);
    for (const struct schedule *b = all->schedules; b < all->schedules + all->n; b++) {
        if (b->folder.dir)
            continue;
        backup_name_format((struct backup_name){ series_of(b->node), b->newest_s }, BACKUP_SUFFIX,
                           name);
        jsonw_put_string(w, b->upload.url ? "bucket_file" : "command_file", name);
    }
    http_finish_json_response(w, 200, &call->arena, &answer);
    call_audit_no_op_write(request);
    call_detach_request_without_response(request);
    call_answer_http(call, &answer);
}

static void run_upload(struct call_request *request)
{
    struct backups *all = request->call->node->state.backups;
    const struct schedule *failed = NULL;
    bool waits = all && all->url_is_outdated;
    if (!all || !uploads(&request->call->node->params)) {
        refuse_upload(request, !node_is_copy(request->call->node)
                                   ? "this member has neither backup-url nor backup-command"
                                   : "a test copy uploads nothing");
        return;
    }
    if (all->request && all->request != request) {
        refuse_upload(request, "another upload was requested, and has not finished");
        return;
    }
    for (struct schedule *b = all->schedules; b < all->schedules + all->n; b++) {
        b->requested = b->requested || (!all->request && !b->folder.dir);
        waits = waits || b->requested || b->serves_request;
        failed = b->failed && !b->folder.dir ? b : failed;
    }
    all->request = request;
    if (waits)
        call_suspend(request, 0);
    else if (failed)
        refuse_upload(request, arena_format(&request->call->arena, "%s: %s", failed->setting,
                                            failed->failure));
    else
        answer_upload(request, all);
}

static void upload_refused(struct call_request *request, enum err e)
{
    call_detach_request_without_response(request);
    call_refuse_http(request->call, e, request->context);
}

static void upload_gone(struct call_request *request)
{
    struct backups *all = request->call->node->state.backups;
    if (all && all->request == request)
        all->request = NULL;
}

void backups_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run_upload,
                                         .refused = upload_refused,
                                         .gone = upload_gone };
    static const struct call_resource root = { .verb = CALL_ADMIN };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &root,
                                      .n_resources = 1,
                                      .consistency = CALL_STRICT,
                                      .writes = true };
    call_submit(call, request);
}

/* ---- the overdue alarm ---- */

/* True if the leader should raise the alarm for overdue backups. Both of these must hold:
 * - This member's last attempt has failed or hung. A new leader therefore tries a backup before it
 *   raises the alarm.
 * - The newest backup is older than two intervals. This is not required if the disk is too full for
 *   a backup, because waiting would not help, nor if an upload has failed. */
static bool is_overdue(const struct schedule *b)
{
    const struct node *n = b->node;
    int64_t interval_s = n->params.backup_interval_s;
    bool hangs = b->busy && loop_now_ms(n->loop) - b->began_ms > 1000 * interval_s;
    bool at_once = b->skipped || (b->failed && !b->folder.dir);
    return replica_is_leader(n) && (b->failed || hangs) &&
           (at_once || loop_wall_ms(n->loop) / 1000 - b->newest_s > 2 * interval_s);
}

static void measure(struct node *n, struct gauges *g)
{
    const struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < all->n; i++) {
        const struct schedule *b = &all->schedules[i];
        if (!i || (double)b->newest_s < g->backup_newest_seconds)
            g->backup_newest_seconds = (double)b->newest_s;
        if (is_overdue(b))
            g->backup_overdue = 1;
    }
}

static void health(struct node *n, struct buf *out)
{
    const struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < all->n; i++)
        if (is_overdue(&all->schedules[i]))
            buf_format(out, "backup: overdue; check %s and this member's log\n",
                       all->schedules[i].setting);
}

struct span backups_explain_overdue(const struct node *n, struct arena *arena, int64_t *newest_s)
{
    const struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < all->n; i++) {
        const struct schedule *b = &all->schedules[i];
        if (!is_overdue(b))
            continue;
        *newest_s = b->newest_s;
        return arena_format_span(arena, "%s: %s", b->setting,
                                 b->failed ? b->failure : "the backup has not finished");
    }
    return SPAN("");
}

bool backups_leave_member(const struct node *n)
{
    return uploads(&n->params) || (n->state.backups && n->state.backups->folder_is_remote);
}

/* ---- lifecycle ---- */

static bool check_settings(struct node *n, const struct params *p, char *why)
{
    struct s3 s = { .url = p->backup_url };
    (void)n;
    return !p->backup_url[0] || s3_validate(&s) ||
           param_reject(why, "backup-url cannot be used: %s", s.why);
}

static bool open_backups(struct node *n)
{
    char why[PARAM_WHY_MAX];
    const char *error = n->params.backup_url[0] ? fetch_load() : NULL;
    return (!error && check_settings(n, &n->params, why)) ||
           slog_failure("backups cannot be set up", error ? error : why);
}

static void on_settings_changed(struct node *n, const struct params *before)
{
    struct backups *all = n->state.backups;
    if (!all)
        return;
    for (size_t i = 0; i < all->n && before->backup_interval_s != n->params.backup_interval_s; i++)
        all->schedules[i].look_ms = 0;
    if (strcmp(before->backup_url, n->params.backup_url) == 0)
        return;
    all->url_is_outdated = true;
    if (all->bucket)
        all->bucket->folder.cancelled = true;
    node_schedule_immediate_loop_iteration(n);
}

static void probe_run(struct job *job)
{
    struct schedule *b = (struct schedule *)job;
    b->node->state.backups->folder_is_remote = backup_folder_is_remote(&b->folder);
}

static bool start_backups(struct node *n)
{
    const struct params *p = &n->params;
    if (node_is_copy(n))
        return true;
    if (p->backup_command[0] && access(p->backup_command, X_OK) != 0)
        return slog_failure("backup-command must be the path of a program, without arguments",
                            strerror(errno));
    n->state.backups = mem_zero(&n->alloc, sizeof(struct backups));
    if (p->backup_dir[0]) {
        struct schedule *b = add_schedule(n, "backup-dir");
        b->folder.dir = p->backup_dir;
        b->busy = true;
        b->began_ms = loop_now_ms(n->loop);
        submit(b, probe_run, upkeep_done);
    }
    if (p->backup_command[0])
        add_schedule(n, "backup-command")->upload.command = p->backup_command;
    if (p->backup_url[0])
        follow_url(n);
    return true;
}

static void end_backups(struct node *n)
{
    struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < DESTINATIONS; i++) {
        struct schedule *b = &all->schedules[i];
        b->folder.cancelled = true;
        if (b->worker)
            thread_close(b->worker);
        b->worker = NULL;
        cipher_wipe(b->upload.envelope.key, sizeof(b->upload.envelope.key));
    }
}

static void close_backups(struct node *n)
{
    struct backups *all = n->state.backups;
    for (size_t i = 0; all && i < DESTINATIONS && all->schedules[i].node; i++)
        buf_close(&all->schedules[i].header);
    if (all)
        mem_free(&n->alloc, all, sizeof(*all));
    n->state.backups = NULL;
}

const struct subsystem backups_subsystem = { .name = "backups",
                                             .open = open_backups,
                                             .check_settings = check_settings,
                                             .settings = on_settings_changed,
                                             .begin = start_backups,
                                             .end = end_backups,
                                             .close = close_backups,
                                             .iteration = on_iteration,
                                             .tick = on_tick,
                                             .measure = measure,
                                             .health = health };
