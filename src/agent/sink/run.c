/* `confman sink run`: reads pages of changes and writes each to the target, with its position.
 *
 * The position stored at the target is authoritative, and is read again after any failure. Each
 * write is conditional on the expected position, so a second runner does no harm; the lease only
 * avoids duplicate work.
 *
 * A position is "CLUSTER:SCOPE:CURSOR". Without a usable cursor the runner takes a snapshot: it
 * lists the target's content, writes what differs, and deletes the rest. During a snapshot the
 * cursor is "snapshot-RANDOM", so an interrupted snapshot is restarted, without repeating the
 * writes that it has made.
 *
 * A position proves that the sink owns the target's data for that cluster and scope. Without a
 * position, a snapshot needs "overwrite", or evidence that the target holds only copies of this
 * cluster's data.
 *
 * Target operations run on a second thread, so that the lease is renewed while they block. */
#include <inttypes.h>
#include <unistd.h>
#include "agent/sink/sink.h"
#include "base/backoff.h"
#include "base/crc.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/cipher/cipher.h"
#include "io/fetch/fetch.h"
#include "io/process/process.h"
#include "io/thread/thread.h"

enum {
    TICK_MS = 250,
    REPORT_MS = 1000,
    /* Interval for checking that an idle target still stores the expected feed position. */
    CHECK_MS = 1000,
    /* Interval for saving a feed position that has advanced without any changes to write. */
    CHECKPOINT_MS = 5000,
    RETRY_MIN_MS = 100,
    RETRY_MAX_MS = 5000,
    /* After failing for this long, the process releases its lease, so that a standby can take over
     * the sink. */
    YIELD_MS = 60000,
    STOP_MS = 3000, /* time for the target to finish after a signal */
    LARGE_BATCH_PAGES = 8,
    /* Results of one step of the main loop, in addition to the exit statuses and
     * SESSION_COMPACTED. */
    TARGET_FAILED = SESSION_COMPACTED + 1,
    CAUGHT_UP,
};

enum stage { CLOSED, SEEKS_GAPS, SNAPSHOT_BEGINS, SNAPSHOT_COPIES, SNAPSHOT_DELETES, FOLLOWS };

/* Who wrote the feed position found at the target, ordered from least to most closely related to
 * this sink. */
enum origin { NO_POSITION, OTHER_CLUSTER, OTHER_SCOPE, THIS_SINK };

/* Stored in the sink's status key in place of a feed position, while the target's data comes from
 * an earlier cluster that had the same cluster ID. */
#define POSITION_DISOWNED "disowned"

struct runner {
    struct job job;
    target_op *op;
    /* busy: a target operation is running on the worker thread. good: the last one succeeded. */
    bool busy, good;
    struct loop *loop;
    struct worker *worker;
    const struct target_ops *ops;
    struct target target;
    struct session session;
    enum stage stage;
    struct arena arena; /* holds the page of changes that is being written */
    /* The next page of changes. With a backlog, it is read while the previous page is being written
     * to the target. */
    struct feed_page ahead;
    struct arena ahead_arena;
    bool has_ahead, reads_ahead;
    struct feed_cursor cursor;
    struct buf from; /* Page token for the next page of a snapshot or TTL refresh. */
    /* The next entry at the target that may no longer exist in the cluster, and that the snapshot
     * may have to delete. */
    struct sink_entry *orphan;
    /* permitted: reading changes from the server has succeeded. started: the sink has written to
     * the target or caught up with it. */
    bool permitted, started;
    bool resync, waiting, unsaved, unreported;
    int64_t stop_ms, saved_ms, checked_ms, reported_ms, refresh_ms, failing_ms, delay_ms;
};

void sink_set_position(char position[POSITION_MAX], struct span text)
{
    snprintf(position, POSITION_MAX, "%.*s", SPAN_ARG(text));
}

bool target_set_position_error(struct target *t)
{
    return sink_set_error(
        &t->fault, false,
        "the target's position has changed: it lost writes, or another runner wrote");
}

bool target_check_same_cluster(struct target *t, const char *position)
{
    return !position[0] || span_starts(span_text(position), span_text(t->cluster)) ||
           t->settings->overwrite ||
           sink_set_error(&t->fault, true,
                          "the target is filled by another cluster; overwrite takes it over");
}

static int read_ahead(struct runner *r)
{
    struct feed_page *all = &r->ahead, page;
    struct arena *arena = &r->ahead_arena;
    arena_reset(arena);
    int status = session_read_feed_page(&r->session, &r->cursor, NULL, arena, all);
    r->has_ahead = status == EXIT_DONE;
    if (!r->has_ahead || !all->more || !r->ops->large_batches)
        return status;
    size_t size = sizeof(*all->changes);
    all->changes = memcpy(arena_alloc(arena, size * LARGE_BATCH_PAGES * FEED_CHANGES_MAX),
                          all->changes, size * all->n);
    for (int i = 1; i < LARGE_BATCH_PAGES && all->more; i++) {
        if (session_read_feed_page(&r->session, &all->cursor, NULL, arena, &page) != EXIT_DONE)
            break; /* the next read will report the same failure */
        memcpy(all->changes + all->n, page.changes, size * page.n);
        page.changes = all->changes;
        page.n += all->n;
        page.skipped += all->skipped;
        page.moved = page.moved || all->moved;
        *all = page;
    }
    return EXIT_DONE;
}

/* ---- waiting ---- */

static bool no_iteration_work(void *context)
{
    (void)context;
    return false;
}

static void on_signal(void *context, int number)
{
    struct runner *r = context;
    (void)number;
    if (!r->stop_ms)
        r->stop_ms = loop_lasting_ms();
}

static void tick(struct runner *r, int64_t ms)
{
    loop_turn(r->loop, no_iteration_work, r, ms < TICK_MS ? ms : TICK_MS);
    if (session_renew_lease(&r->session) != EXIT_DONE)
        cli_hush(true);
}

static void sleep_ms(struct runner *r, int64_t ms)
{
    for (int64_t end = loop_lasting_ms() + ms; ms > 0 && !r->stop_ms; ms = end - loop_lasting_ms())
        tick(r, ms);
}

static void run_job(struct job *job)
{
    struct runner *r = (struct runner *)job;
    r->good = r->op(&r->target);
    arena_reset(&r->target.scratch);
}

static void job_done(struct job *job)
{
    ((struct runner *)job)->busy = false;
}

static int run_target_op(struct runner *r, target_op *op)
{
    if (!op)
        return EXIT_DONE;
    r->op = op;
    r->busy = true;
    thread_submit(r->worker, &r->job);
    if (r->reads_ahead)
        (void)read_ahead(r);
    r->reads_ahead = false;
    while (r->busy) {
        tick(r, TICK_MS);
        if (r->busy && r->stop_ms && loop_lasting_ms() - r->stop_ms > STOP_MS) {
            session_release_lease(&r->session);
            _exit(EXIT_DONE);
        }
    }
    r->checked_ms = loop_lasting_ms();
    return r->good ? EXIT_DONE : TARGET_FAILED;
}

/* ---- positions and reports ---- */

/* Opens the buffer `out` and writes the start of a feed position, "CLUSTER:SCOPE:". SCOPE is a
 * checksum of the settings that select the data (prefix, environments, flags), because changing
 * them requires a snapshot. */
static void position_write_prefix(const struct runner *r, struct buf *out)
{
    const struct sink_settings *s = r->target.settings;
    uint32_t scope = crc32c(s->flags, s->prefix, strlen(s->prefix));
    for (size_t i = 0; i < s->n_environments; i++)
        scope += crc32c(2, s->environments[i], strlen(s->environments[i]));
    buf_open(out, &cli_heap);
    buf_format(out, "%s%08" PRIx32 ":", r->target.cluster, scope);
}

/* Parses a feed position and returns who wrote it. cursor->revision is set to 0 if the position
 * does not point into this cluster's history. */
static enum origin position_read(const struct runner *r, const char *text,
                                 struct feed_cursor *cursor)
{
    struct span position = span_text(text);
    struct buf ours;
    position_write_prefix(r, &ours);
    enum origin origin = position.len ? OTHER_CLUSTER : NO_POSITION;
    if (position.len >= ours.len && span_starts(position, span_text(r->target.cluster)))
        origin = span_starts(position, buf_all(&ours)) ? THIS_SINK : OTHER_SCOPE;
    if (origin < OTHER_SCOPE || !feed_cursor_read(span_from(position, ours.len), cursor))
        *cursor = (struct feed_cursor){ 0 };
    buf_close(&ours);
    return origin;
}

static void set_state(struct runner *r, const char *state, const char *error)
{
    struct sink_report *report = &r->session.report;
    if (strcmp(report->state, state) == 0 && strcmp(report->error, error) == 0)
        return;
    report->state = state;
    snprintf(report->error, sizeof(report->error), "%s", error);
    r->unreported = true;
    r->reported_ms = 0;
    if (error[0])
        fprintf(stderr, "confman: sink %s: %s\n", r->target.name, error);
    else
        printf("%s at revision %" PRId64 "\n", state, report->revision);
    fflush(stdout);
}

/* Writes the sink's status key. A server that is out of space may reject the write; the sink
 * continues anyway, because catching up lets the server compact its history. */
static void report(struct runner *r, bool now)
{
    if (!r->session.holds || !r->unreported ||
        (!now && loop_lasting_ms() - r->reported_ms < REPORT_MS))
        return;
    r->reported_ms = loop_lasting_ms();
    r->unreported = session_write_status(&r->session) != EXIT_DONE;
}

static void note_position(struct runner *r, bool at_cursor)
{
    memcpy(r->session.report.position, r->target.position, POSITION_MAX);
    if (at_cursor)
        r->session.report.revision = r->cursor.revision - (r->cursor.part > 0);
    r->unreported = true;
}

static int write_batch(struct runner *r, enum sink_phase phase, const struct feed_change *changes,
                       size_t n)
{
    struct target *t = &r->target;
    struct buf position;
    bool at_cursor = phase == PHASE_CHANGES || phase == PHASE_SNAPSHOT_END;
    position_write_prefix(r, &position);
    if (at_cursor)
        feed_cursor_write(&r->cursor, &position);
    else
        buf_format(&position, "snapshot-%016" PRIx64, loop_random());
    t->batch = (struct sink_batch){ .phase = phase, .changes = changes, .n = n };
    sink_set_position(t->batch.position, buf_all(&position));
    buf_close(&position);
    if (run_target_op(r, r->ops->write) != EXIT_DONE)
        return TARGET_FAILED;
    memcpy(t->position, t->batch.position, POSITION_MAX);
    note_position(r, at_cursor);
    r->session.report.changes += (int64_t)n;
    r->saved_ms = loop_lasting_ms();
    r->started = true;
    r->unsaved = false;
    if (t->forgets && at_cursor)
        report(r, true);
    return EXIT_DONE;
}

/* ---- opening ---- */

static void forget_content(struct runner *r)
{
    sink_set_close(&r->target.content);
    sink_set_open(&r->target.content, &r->target.heap);
}

static void close_target(struct runner *r)
{
    if (r->target.connection)
        (void)run_target_op(r, r->ops->close);
    r->target.connection = NULL;
    arena_reset(&r->target.arena);
    forget_content(r);
    r->has_ahead = false;
    r->stage = CLOSED;
}

static int fail_permanently(struct runner *r, const char *why)
{
    sink_set_error(&r->target.fault, true, "%s", why);
    return TARGET_FAILED;
}

/* True if the target was filled by an earlier cluster with the same ID, as happens when a cluster
 * is recreated with the same members. The new cluster has no record of the sink and has not reached
 * the revision stored at the target. The finding is saved in the sink's status key, because the new
 * cluster will eventually reach that revision. */
static bool is_from_earlier_cluster(struct runner *r)
{
    char *recorded = r->session.report.position;
    if (!recorded[0] && r->cursor.revision > r->session.revision)
        sink_set_position(recorded, SPAN(POSITION_DISOWNED));
    return r->target.position[0] && strcmp(recorded, POSITION_DISOWNED) == 0;
}

static int open_target(struct runner *r)
{
    struct target *t = &r->target;
    const struct sink_settings *s = t->settings;
    const char *file = s->secret_file ? s->secret_file : s->password_file;
    char why[CIPHER_WHY_MAX];
    if (file && cipher_text_file(file, t->password, sizeof(t->password), why) != ERR_OK)
        return fail_permanently(r, why);
    t->position[0] = 0;
    snprintf(t->cluster, sizeof(t->cluster), "%016" PRIx64 ":", r->session.cluster);
    if (run_target_op(r, r->ops->open) != EXIT_DONE)
        return TARGET_FAILED;
    if (t->forgets)
        memcpy(t->position, r->session.report.position, POSITION_MAX);
    enum origin origin = position_read(r, t->position, &r->cursor);
    if (!(t->forgets && r->resync) && !target_check_same_cluster(t, t->position))
        return TARGET_FAILED;
    if (!s->overwrite && !t->forgets && is_from_earlier_cluster(r))
        return fail_permanently(r, "the target is filled by another cluster that had the same ID; "
                                   "overwrite takes it over");
    r->stage = SNAPSHOT_BEGINS;
    if (origin == THIS_SINK && r->cursor.revision && !r->resync) {
        note_position(r, true);
        r->stage = t->may_have_gaps ? SEEKS_GAPS : FOLLOWS;
    }
    r->refresh_ms = 0;
    buf_reset(&r->from);
    return EXIT_DONE;
}

/* ---- snapshots ---- */

/* Returns when the target's entries must next be rewritten to renew their TTL. Without a TTL they
 * are rewritten only once per connection, which removes any earlier TTL. */
static int64_t next_refresh_ms(const struct runner *r)
{
    int64_t ttl_s = r->target.settings->ttl_s;
    return ttl_s ? loop_lasting_ms() + ttl_s * 1000 / 3 : INT64_MAX;
}

static struct feed_change deletion_of(const struct runner *r, const struct sink_entry *e)
{
    return (struct feed_change){ .flag = e->flag,
                                 .deleted = true,
                                 .environment = e->environment,
                                 .key = e->key,
                                 .version = e->version,
                                 .revision = r->cursor.revision,
                                 .updated_ms = loop_wall_ms(r->loop) };
}

/* Returns the first entry, starting at e, that is present at the target and is selected by the
 * sink's settings. */
static struct sink_entry *next_covered(const struct runner *r, struct sink_entry *e)
{
    for (; e; e = e->next) {
        struct feed_change c = deletion_of(r, e);
        if (e->present && sink_exports_change(r->target.settings, &c))
            break;
    }
    return e;
}

static int snapshot_page(struct runner *r, struct feed_page *page)
{
    struct span from = buf_all(&r->from);
    arena_reset(&r->arena);
    int status = session_read_feed_page(&r->session, &r->cursor, &from, &r->arena, page);
    if (status == EXIT_DONE) {
        buf_reset(&r->from);
        buf_span(&r->from, page->next);
    }
    return status;
}

static bool is_copy(const struct sink_entry *e, const struct feed_change *c)
{
    return e && e->present && e->version == c->version && e->updated_ms == c->updated_ms;
}

/* Compares the target's listed content with the cluster at the cursor; a cursor at revision 0 is
 * set to the newest revision. Marks the entries that are exact copies, and sets *gaps if the target
 * lacks a config or flag. */
static int compare(struct runner *r, bool *gaps)
{
    const struct sink_set *content = &r->target.content;
    struct feed_page page = { .more = true };
    int64_t unfinished = r->cursor.part ? r->cursor.revision : 0;
    *gaps = false;
    buf_reset(&r->from);
    while (page.more && (content->first || !*gaps)) {
        tick(r, 0);
        int status = r->stop_ms ? EXIT_UNREACHABLE : snapshot_page(r, &page);
        if (status != EXIT_DONE)
            return status;
        if (!r->cursor.revision)
            r->cursor = page.cursor;
        for (size_t i = 0; i < page.n; i++) {
            const struct feed_change *c = &page.changes[i];
            struct sink_entry *e = sink_set_find(content, c);
            if (is_copy(e, c))
                e->verified = true;
            *gaps = *gaps || ((!e || !e->present) && c->revision != unfinished);
        }
    }
    buf_reset(&r->from);
    return EXIT_DONE;
}

static const struct sink_entry *first_unverified(const struct runner *r)
{
    struct sink_entry *e = next_covered(r, r->target.content.first);
    while (e && e->verified)
        e = next_covered(r, e->next);
    return e;
}

/* Fails if a snapshot would replace or delete data that this sink did not write. After a change of
 * the sink's settings, or if the target has lost its feed position, the sink's own data is
 * recognized by its content: it equals what the cluster had at the last known position, or has
 * now. */
static int check_ownership(struct runner *r)
{
    struct target *t = &r->target;
    const char *last = t->position[0] ? t->position : r->session.report.position;
    enum origin origin = position_read(r, last, &r->cursor);
    if (t->settings->overwrite || (origin == THIS_SINK && t->position[0]))
        return EXIT_DONE;
    const struct feed_cursor cursors[] = { r->cursor, { 0 } };
    for (size_t i = !r->cursor.revision; i < 2; i++) {
        bool gaps;
        r->cursor = cursors[i];
        int status = origin >= OTHER_SCOPE && first_unverified(r) ? compare(r, &gaps) : EXIT_DONE;
        if (status != EXIT_DONE && status != SESSION_COMPACTED)
            return status;
    }
    const struct sink_entry *e = first_unverified(r);
    if (!e)
        return EXIT_DONE;
    sink_set_error(
        &t->fault, true,
        "the target has configs or flags that this sink can no longer verify or did not "
        "write, such as %.256s in environment %.50s; overwrite replaces them, and confman "
        "import reads them",
        arena_text(&r->arena, e->key), arena_text(&r->arena, e->environment));
    return TARGET_FAILED;
}

static int list_target(struct runner *r)
{
    forget_content(r);
    return run_target_op(r, r->ops->list);
}

/* Starts copying a snapshot of the cursor's revision (0 means the newest) to the target. This fails
 * if another sink process has written to the target since its content was listed. */
static int start_copying(struct runner *r)
{
    r->refresh_ms = next_covered(r, r->target.content.first) ? 0 : next_refresh_ms(r);
    r->has_ahead = false;
    r->stage = SNAPSHOT_COPIES;
    buf_reset(&r->from);
    return write_batch(r, PHASE_SNAPSHOT_BEGIN, NULL, 0);
}

/* Starts a snapshot if the target lacks data, since a table or topic can be lost while the stored
 * feed position survives. The snapshot is taken at that position, so that later changes still
 * arrive one by one. */
static int check_for_gaps(struct runner *r)
{
    bool gaps = false;
    int status = list_target(r);
    if (status == EXIT_DONE)
        status = compare(r, &gaps);
    if (status != EXIT_DONE)
        return status;
    if (!gaps) {
        forget_content(r);
        r->stage = FOLLOWS;
        return EXIT_DONE;
    }
    puts("the target has lost configs or flags; taking a snapshot");
    r->cursor.part = 0;
    return start_copying(r);
}

/* Starts a snapshot. A webhook receiver that stores no feed position may hold another cluster's
 * data, and an empty snapshot would make it delete all of that data. A new sink with nothing to
 * send therefore skips the snapshot. */
static int begin_snapshot(struct runner *r)
{
    struct target *t = &r->target;
    bool wanted = !t->forgets || t->position[0] || t->settings->overwrite || r->resync;
    int status = list_target(r);
    if (status == EXIT_DONE)
        status = check_ownership(r);
    r->cursor = (struct feed_cursor){ 0 };
    if (status == EXIT_DONE && !wanted)
        status = compare(r, &wanted);
    if (status != EXIT_DONE)
        return status;
    if (wanted)
        return start_copying(r);
    r->stage = FOLLOWS;
    return write_batch(r, PHASE_CHANGES, NULL, 0);
}

static int copy_page(struct runner *r)
{
    struct feed_page page;
    size_t n = 0;
    bool first = !r->from.len;
    int status = snapshot_page(r, &page);
    if (status != EXIT_DONE)
        return status;
    if (first) {
        r->cursor = page.cursor;
        note_position(r, true);
        if (!r->failing_ms)
            set_state(r, "snapshot", "");
        report(r, true);
    }
    for (size_t i = 0; i < page.n; i++) {
        const struct feed_change *c = &page.changes[i];
        struct sink_entry *e = sink_set_find(&r->target.content, c);
        if (r->resync || !is_copy(e, c))
            page.changes[n++] = *c;
        if (e)
            e->present = false; /* entries still marked present at the end are deleted */
    }
    if (!page.more) {
        r->stage = SNAPSHOT_DELETES;
        r->orphan = r->target.content.first;
    }
    r->session.report.skipped += page.skipped;
    status = n ? write_batch(r, PHASE_SNAPSHOT, page.changes, n) : EXIT_DONE;
    if (status == EXIT_DONE && n)
        set_state(r, "snapshot", "");
    return status;
}

static int delete_orphans(struct runner *r)
{
    size_t n = 0;
    arena_reset(&r->arena);
    struct feed_change *changes = ARENA_ARRAY(&r->arena, struct feed_change, FEED_CHANGES_MAX);
    for (; n < FEED_CHANGES_MAX && (r->orphan = next_covered(r, r->orphan)) != NULL; n++) {
        changes[n] = deletion_of(r, r->orphan);
        r->orphan = r->orphan->next;
    }
    int status = write_batch(r, r->orphan ? PHASE_SNAPSHOT : PHASE_SNAPSHOT_END, changes, n);
    if (status == EXIT_DONE && !r->orphan) {
        forget_content(r);
        r->session.report.snapshots++;
        r->resync = false;
        r->stage = FOLLOWS;
    }
    return status;
}

/* ---- following the change feed ---- */

static bool refresh_due(const struct runner *r)
{
    return r->ops->refresh && !r->cursor.part &&
           (r->from.len || loop_lasting_ms() >= r->refresh_ms);
}

/* Rewrites one page of entries at the target to renew their TTL. The page is read at the revision
 * that the sink has reached, so it is exactly what the target should contain. */
static int refresh_page(struct runner *r)
{
    struct feed_page page;
    bool first = !r->from.len;
    int status = snapshot_page(r, &page);
    if (status != EXIT_DONE)
        return status;
    if (first)
        r->refresh_ms = next_refresh_ms(r);
    r->target.batch = (struct sink_batch){ .changes = page.changes, .n = page.n };
    return page.n ? run_target_op(r, r->ops->refresh) : EXIT_DONE;
}

static struct feed_page use_read_ahead(struct runner *r)
{
    struct feed_page page = r->ahead;
    struct arena spare = r->arena;
    r->arena = r->ahead_arena;
    r->ahead_arena = spare;
    r->has_ahead = false;
    r->reads_ahead = page.more && page.n;
    r->cursor = page.cursor;
    r->unsaved = r->unsaved || page.moved || page.compacted > r->session.report.revision;
    return page;
}

static int follow(struct runner *r)
{
    bool once = option_flag(&r->session.options, "until-caught-up");
    int64_t now_ms = loop_lasting_ms();
    int status = r->has_ahead ? EXIT_DONE : read_ahead(r);
    if (status != EXIT_DONE)
        return status;
    struct feed_page page = use_read_ahead(r);
    if (page.n || (r->unsaved && (once || now_ms - r->saved_ms >= CHECKPOINT_MS)))
        status = write_batch(r, PHASE_CHANGES, page.changes, page.n);
    else if (now_ms - r->checked_ms >= CHECK_MS)
        status = run_target_op(r, r->ops->check);
    if (status == EXIT_DONE && refresh_due(r))
        status = refresh_page(r);
    if (status != EXIT_DONE)
        return status;
    r->session.report.skipped += page.skipped;
    r->failing_ms = r->delay_ms = 0;
    r->started = true;
    set_state(r, "running", "");
    if (page.more || r->from.len)
        return EXIT_DONE;
    if (once)
        return CAUGHT_UP;
    report(r, false);
    sleep_ms(r, now_ms + r->target.settings->interval_ms - loop_lasting_ms());
    return EXIT_DONE;
}

/* ---- the main loop ---- */

/* Acquires the lease that makes this process the sink's active runner. It first tries a read, so
 * that a sink without read permission fails before it touches the target. */
static int acquire(struct runner *r)
{
    struct feed_page page;
    close_target(r);
    r->unreported = false;
    int status = r->permitted ? EXIT_DONE
                              : session_read_feed_page(&r->session, &r->cursor, &SPAN("\xff"),
                                                       &r->arena, &page);
    r->permitted = status == EXIT_DONE;
    if (r->permitted)
        status = session_acquire_lease(&r->session);
    if (status != EXIT_DONE)
        return status;
    if (!r->session.holds && !r->waiting)
        puts("standing by: another runner has the lease");
    fflush(stdout);
    r->waiting = !r->session.holds;
    sleep_ms(r, r->waiting ? TICK_MS : 0);
    return EXIT_DONE;
}

static int step(struct runner *r)
{
    static int (*const stages[])(struct runner *) = { open_target, check_for_gaps, begin_snapshot,
                                                      copy_page,   delete_orphans, follow };
    loop_turn(r->loop, no_iteration_work, r, 0);
    int status = session_renew_lease(&r->session);
    if (status == EXIT_DONE)
        status = r->session.holds ? stages[r->stage](r) : acquire(r);
    if (status == SESSION_COMPACTED) {
        puts("the position is no longer in the server's history; taking a snapshot");
        r->stage = SNAPSHOT_BEGINS;
        return EXIT_DONE;
    }
    return status;
}

static void back_off(struct runner *r)
{
    r->delay_ms = backoff_next_delay_ms(r->delay_ms, RETRY_MIN_MS, RETRY_MAX_MS);
    sleep_ms(r, r->delay_ms / 2 + (int64_t)(loop_random() % (uint64_t)(r->delay_ms / 2)));
}

static void target_failed(struct runner *r)
{
    r->session.report.retries++;
    set_state(r, "failing", r->target.fault.why);
    if (!r->reported_ms)
        report(r, true);
    close_target(r);
    if (!r->failing_ms) {
        r->failing_ms = loop_lasting_ms();
    } else if (loop_lasting_ms() - r->failing_ms > YIELD_MS) {
        session_release_lease(&r->session);
        r->failing_ms = 0;
    }
}

/* The main loop. A sink started by a user exits at once on a permanent error. A sink started by a
 * cluster member keeps retrying, and reports the error in its status. */
static int run(struct runner *r)
{
    bool typed = strcmp(r->session.endpoints, CLIENT_PARENT) != 0;
    bool once = option_flag(&r->session.options, "until-caught-up");
    while (!r->stop_ms) {
        int status = step(r);
        bool gives_up = typed && (!r->started || once);
        if (status == CAUGHT_UP) {
            printf("caught up at revision %" PRId64 "\n", r->cursor.revision);
            break;
        }
        if (status == TARGET_FAILED && gives_up && (r->target.fault.refused || once)) {
            cli_hush(false);
            return cli_complain(r->target.fault.refused ? EXIT_REFUSED : EXIT_UNREACHABLE,
                                "sink %s: %s", r->target.name, r->target.fault.why);
        }
        if (status == TARGET_FAILED)
            target_failed(r);
        else if (status != EXIT_DONE && gives_up && !r->waiting &&
                 (status != EXIT_UNREACHABLE || !r->permitted))
            return status;
        /* Suppresses further error messages while the server is failing, so that an outage is
         * reported only once. */
        cli_hush(status != EXIT_DONE && status != TARGET_FAILED);
        if (status != EXIT_DONE)
            back_off(r);
    }
    return EXIT_DONE;
}

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena)
{
    static const struct target_ops *const targets[] = { &postgres_target, &redis_target,
                                                        &kafka_target, &webhook_target };
    struct runner *r = ARENA_NEW(arena, struct runner);
    struct target *t = &r->target;
    char host[64] = "";
    (void)gethostname(host, sizeof(host) - 1);
    r->job = (struct job){ .run = run_job, .done = job_done };
    r->ops = targets[settings->type];
    r->resync = option_flag(o, "resync");
    r->session = (struct session){
        .options = *o,
        .settings = settings,
        .name = o->args[1],
        .runner = option_text_or(o, "runner", arena_format(arena, "%s:%d", host, getpid())),
        .shown = sink_url_format_redacted(&settings->url, arena),
        .endpoints = arena_text(arena, span_text(o->endpoint)),
    };
    r->session.options.quiet = true;
    *t = (struct target){ .settings = settings, .name = o->args[1] };
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    arena_open(&t->scratch, &t->heap);
    sink_set_open(&t->content, &t->heap);
    arena_open(&r->session.arena, &cli_heap);
    arena_open(&r->arena, &cli_heap);
    arena_open(&r->ahead_arena, &cli_heap);
    buf_open(&r->from, &cli_heap);
    process_keep_memory();
    fetch_prepare();
    r->loop = loop_open(&cli_heap);
    loop_on_signal(r->loop, on_signal, r);
    bool beside_server = strcmp(r->session.endpoints, CLIENT_PARENT) == 0;
    r->worker = thread_open(&cli_heap, r->loop, "confman-sink",
                            beside_server ? THREAD_BACKGROUND : THREAD_NORMAL);

    int status = run(r);

    if (r->started)
        report(r, true);
    session_release_lease(&r->session);
    close_target(r);
    thread_close(r->worker);
    loop_close(r->loop);
    if (r->session.client)
        client_close(r->session.client);
    buf_close(&r->from);
    arena_close(&r->arena);
    arena_close(&r->ahead_arena);
    arena_close(&r->session.arena);
    sink_set_close(&t->content);
    arena_close(&t->scratch);
    arena_close(&t->arena);
    return status;
}
