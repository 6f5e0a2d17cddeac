/* `confman sink run`: writes each page of the change feed to the target, with its feed position. A
 * process that runs this command is called a runner.
 *
 * The position stored at the target is authoritative, and is read again after any failure. Each
 * write is conditional on the expected position, so a second runner for the same sink does no harm.
 * The sink's lease only avoids duplicate work.
 *
 * A position is "CLUSTER:SCOPE:CURSOR": the cluster's ID, a checksum of the settings that select
 * the data, and the place in the feed. If a transaction must be split over several writes, "+N"
 * after the cursor says that the next N changes have been written too.
 *
 * Without a usable cursor the runner takes a snapshot: it lists the target's content, writes what
 * differs, and deletes the rest. During a snapshot the cursor is "snapshot-RANDOM". A runner that
 * finds such a cursor starts the snapshot again, but does not repeat the writes that were already
 * made.
 *
 * A target can lose data and still have its position. The runner therefore compares the target with
 * the cluster at the cursor's revision: after each connect, when a table or topic was replaced, and
 * periodically. It writes what is missing or wrong, and deletes nothing.
 *
 * A snapshot must not destroy another writer's data. If the target has a position, an entry belongs
 * to the sink if its name exists in the cluster, or was deleted there after that position. Without
 * a position, a snapshot needs the setting "overwrite", or evidence that the target has only this
 * cluster's data.
 *
 * Target operations run on a second thread, so that the lease is renewed while they block. */
#include <inttypes.h>
#include <unistd.h>
#include "agent/sink/runner.h"
#include "base/backoff.h"
#include "base/copy_mark.h"
#include "base/format.h"
#include "base/number.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/process/process.h"
#include "io/thread/thread.h"

enum {
    REPORT_MS = 1000,
    /* Interval for checking that the target still stores the expected feed position. */
    CHECK_MS = 1000,
    /* These factors limit the load on the target. If a position check or a full comparison takes
     * time T, the next one waits at least the factor times T. */
    CHECK_PAUSE_FACTOR = 20,
    COMPARE_PAUSE_FACTOR = 100,
    /* Maximum number of retries of one write when the target keeps asking for a pause. */
    PAUSED_WRITES_MAX = 10,
    /* Interval for saving a feed position that has advanced without any changes to write. */
    CHECKPOINT_MS = 5000,
    RETRY_MIN_MS = 100,
    RETRY_MAX_MS = 5000,
    /* After failing for this long, the process releases its lease, so that a standby can take over
     * the sink. */
    YIELD_MS = 60000,
};

/* ---- positions and reports ---- */

/* Parses a feed position into r->cursor and r->written, and returns who wrote it. If the position
 * is invalid or comes from another cluster, the cursor is set to revision 0. */
static enum origin position_read(struct runner *r, const char *text)
{
    struct span position = span_of(text, strcspn(text, "+"));
    struct feed_cursor *cursor = &r->cursor;
    struct buf ours;
    sink_format_feed_position_prefix(&r->target, &ours);
    enum origin origin = position.len ? OTHER_CLUSTER : NO_POSITION;
    if (position.len >= ours.len && span_starts(position, span_text(r->target.cluster)))
        origin = span_starts(position, buf_all(&ours)) ? THIS_SINK : OTHER_SCOPE;
    if (origin < OTHER_SCOPE || !feed_cursor_parse(span_from(position, ours.len), cursor))
        *cursor = (struct feed_cursor){ 0 };
    if (!text[position.len] || !number_read(span_text(text + position.len + 1), &r->written))
        r->written = 0;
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

/* Writes the sink's status key. Only the first of several consecutive failures is logged.
 *
 * The sink keeps running if the write fails. The cause may be a full store, and automatic
 * compaction cannot free space until lagging sinks have caught up. If the sink stopped, the store
 * would stay full. */
static void report(struct runner *r, bool now)
{
    if (!r->session.holds || !r->unreported ||
        (!now && loop_lasting_ms() - r->reported_ms < REPORT_MS))
        return;
    r->reported_ms = loop_lasting_ms();
    bool muted = cli_mute_errors(cli_errors_are_muted() || r->report_failed);
    r->unreported = r->report_failed =
        sink_session_publish_status_to_cluster(&r->session) != EXIT_DONE;
    cli_mute_errors(muted);
}

static void note_position(struct runner *r, bool at_cursor)
{
    memcpy(r->session.report.position, r->target.position, POSITION_MAX);
    if (at_cursor)
        r->session.report.revision = r->cursor.revision - (r->cursor.part > 0);
    r->unreported = true;
}

static bool is_interrupted(const struct runner *r)
{
    return r->stop_ms || !r->session.holds;
}

/* Writes the current batch. If the target asks for a pause, waits and sends the batch again without
 * reconnecting. A reconnect would restart a running snapshot from the beginning, so a rate-limited
 * target might never receive the whole snapshot. */
static int write_with_pauses(struct runner *r)
{
    for (int pauses = 0; runner_run_on_worker(r, r->ops->write) != EXIT_DONE; pauses++) {
        if (!r->target.retry_after_ms || pauses == PAUSED_WRITES_MAX)
            return TARGET_FAILED;
        r->session.report.retries++;
        set_state(r, "failing", r->target.error.why);
        report(r, false);
        runner_sleep(r, r->target.retry_after_ms);
        if (is_interrupted(r))
            return EXIT_UNREACHABLE;
    }
    return EXIT_DONE;
}

static int write_batch(struct runner *r, enum sink_phase phase, const struct feed_change *changes,
                       size_t n)
{
    struct sink_target *t = &r->target;
    struct buf position;
    bool at_cursor = phase == PHASE_CHANGES || phase == PHASE_SNAPSHOT_END;
    sink_format_feed_position_prefix(&r->target, &position);
    if (at_cursor)
        feed_cursor_format(&r->cursor, &position);
    else
        buf_format(&position, "snapshot-%016" PRIx64, loop_random());
    if (at_cursor && r->written)
        buf_format(&position, "+%" PRId64, r->written);
    t->batch = (struct sink_batch){ .phase = phase, .changes = changes, .n = n };
    r->unconfirmed |= n && r->ops->may_alter_writes;
    sink_copy_feed_position(t->batch.position, buf_all(&position));
    buf_close(&position);
    int status = write_with_pauses(r);
    if (status != EXIT_DONE)
        return status;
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

/* Records that the first n changes of a page have been written; changes[n] must exist. r->cursor
 * moves to the last completely written revision. If the next revision is partly written, r->written
 * counts its written changes. */
static void advance_within_page(struct runner *r, const struct feed_change *changes, size_t n)
{
    size_t whole = n;
    while (whole && changes[whole - 1].revision == changes[n].revision)
        whole--;
    if (whole) {
        r->cursor = (struct feed_cursor){ .revision = changes[whole - 1].revision,
                                          .stamp = changes[whole - 1].updated_ms };
        r->written = 0;
    }
    r->written += (int64_t)(n - whole);
}

/* Writes one page of the change feed to the sink's target, in several batches if it is too large
 * for one. When the sink follows ongoing changes (PHASE_CHANGES), its feed position r->cursor
 * advances with each batch, up to page.cursor. */
static int write_page(struct runner *r, enum sink_phase phase, struct feed_page page)
{
    struct sink_target *t = &r->target;
    for (;;) {
        const struct feed_cursor cursor = r->cursor;
        int64_t written = r->written;
        t->batch = (struct sink_batch){ .phase = phase, .changes = page.changes, .n = page.n };
        size_t n = r->ops->fit ? r->ops->fit(t) : page.n;
        if (phase == PHASE_CHANGES && n < page.n) {
            advance_within_page(r, page.changes, n);
        } else if (phase == PHASE_CHANGES) {
            r->cursor = page.cursor;
            r->written = 0;
            r->reads_ahead = page.more && n;
        }
        int status = write_batch(r, phase, page.changes, n);
        if (status == EXIT_DONE && n == page.n)
            return EXIT_DONE;
        if (status == EXIT_DONE) {
            page.changes += n;
            page.n -= n;
        } else {
            r->cursor = cursor;
            r->written = written;
            r->has_ahead = false;
        }
        if (status != EXIT_DONE && !t->shrunk)
            return status;
        if (is_interrupted(r))
            return EXIT_UNREACHABLE;
    }
}

/* ---- opening ---- */

static void forget_content(struct runner *r)
{
    sink_entries_close(&r->target.content);
    sink_entries_open(&r->target.content, &r->target.heap);
}

static void close_target(struct runner *r)
{
    if (r->target.connection)
        (void)runner_run_on_worker(r, r->ops->close);
    r->target.connection = NULL;
    arena_reset(&r->target.arena);
    forget_content(r);
    r->has_ahead = r->confirming = r->finishing = false;
    r->unrepaired[0] = 0;
    r->stage = CLOSED;
}

static int fail_permanently(struct runner *r, const char *why)
{
    sink_set_error(&r->target.error, true, "%s", why);
    return TARGET_FAILED;
}

/* True if the target's data came from an earlier cluster with the same ID. Recreating a cluster
 * with the same members reuses the ID.
 *
 * We detect this when the cluster has no saved position for the sink, and yet the target's revision
 * is ahead of the cluster's. The cluster's revision will eventually catch up and hide that
 * evidence, so the result is saved in the sink's status key. */
static bool is_from_earlier_cluster(struct runner *r)
{
    char *recorded = r->session.report.position;
    if (!recorded[0] && r->cursor.revision > r->session.revision)
        sink_copy_feed_position(recorded, SPAN(POSITION_DISOWNED));
    return r->target.position[0] && strcmp(recorded, POSITION_DISOWNED) == 0;
}

static int open_target(struct runner *r)
{
    struct sink_target *t = &r->target;
    const struct sink_settings *s = t->settings;
    if ((uint32_t)r->session.cluster == COPY_MARK)
        return fail_permanently(r, "this cluster is a test copy, which runs no sinks");
    if (!sink_target_read_password(t))
        return TARGET_FAILED;
    t->position[0] = 0;
    snprintf(t->cluster, sizeof(t->cluster), "%016" PRIx64 ":", r->session.cluster);
    if (runner_run_on_worker(r, r->ops->open) != EXIT_DONE)
        return TARGET_FAILED;
    if (t->forgets)
        memcpy(t->position, r->session.report.position, POSITION_MAX);
    enum origin origin = position_read(r, t->position);
    if (!(t->forgets && r->resync) && !sink_target_check_owner(t, t->position))
        return TARGET_FAILED;
    if (!s->overwrite && !t->forgets && is_from_earlier_cluster(r))
        return fail_permanently(r, "the target is filled by another cluster that had the same ID; "
                                   "overwrite takes it over");
    r->stage = SNAPSHOT_BEGINS;
    if (origin == THIS_SINK && r->cursor.revision && !r->resync) {
        note_position(r, true);
        r->stage = FOLLOWS;
    }
    r->refresh_ms = 0;
    t->replaced = true;
    buf_reset(&r->from);
    return EXIT_DONE;
}

/* ---- snapshots ---- */

/* Returns when the sink must next rewrite the target's keys to renew their TTL. A rewrite publishes
 * nothing, and also restores evicted keys.
 *
 * Returns INT64_MAX if no TTL is configured. In that case the sink rewrites the keys just once,
 * after it connects, to remove any TTL that earlier settings left on them. */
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

static int snapshot_page(struct runner *r, struct feed_page *page)
{
    struct span from = buf_all(&r->from);
    arena_reset(&r->arena);
    int status = sink_session_read_feed_page(&r->session, &r->cursor, &from, &r->arena, page);
    if (status == EXIT_DONE) {
        buf_reset(&r->from);
        buf_span(&r->from, page->next);
    }
    return status;
}

/* Compares the target with the cluster's state at the revision of r->cursor (0 means the newest).
 * - Sets `verified` on each config or flag at the target that matches the cluster's copy. With
 *   `any_version`, it is enough that the cluster has one of the same name.
 * - Sets *gaps if the cluster has a config or flag that the target lacks. */
static int compare(struct runner *r, bool any_version, bool *gaps)
{
    const struct sink_entries *content = &r->target.content;
    struct feed_page page = { .more = true };
    *gaps = false;
    buf_reset(&r->from);
    while (page.more && (content->first || !*gaps)) {
        runner_poll_and_renew_lease(r, 0);
        int status = r->stop_ms ? EXIT_UNREACHABLE : snapshot_page(r, &page);
        if (status != EXIT_DONE)
            return status;
        if (!r->cursor.revision)
            r->cursor = page.cursor;
        for (size_t i = 0; i < page.n; i++) {
            const struct feed_change *c = &page.changes[i];
            struct sink_entry *e = sink_entries_find(content, c);
            if (e && (any_version || sink_target_entry_matches_change(&r->target, e, c)))
                e->verified = true;
            *gaps = *gaps || !e || !e->present;
        }
    }
    buf_reset(&r->from);
    return EXIT_DONE;
}

/* Finds the target's configs and flags that the cluster has deleted since `position`, and marks
 * them `verified`. A snapshot may delete marked entries, just as the sink would have done by
 * following the feed.
 *
 * The cluster may be unable to list its deletions, for example after a disk rollback. The sink then
 * marks every entry that has a version and is not newer than `position`, on the assumption that it
 * wrote them itself. The exception is if the last comparison found entries that the cluster does
 * not know, because another application may own those. */
static int mark_deleted(struct runner *r, const struct feed_cursor *position)
{
    struct feed_page page = { .more = true };
    struct span from = SPAN("");
    int status = EXIT_DONE;
    while (status == EXIT_DONE && page.more) {
        runner_poll_and_renew_lease(r, 0);
        arena_reset(&r->arena);
        status = r->stop_ms ? EXIT_UNREACHABLE
                            : sink_read_keys_deleted_since_cursor(&r->session, position, from,
                                                                  &r->arena, &page);
        for (size_t i = 0; status == EXIT_DONE && i < page.n; i++) {
            struct sink_entry *e = sink_entries_find(&r->target.content, &page.changes[i]);
            if (e)
                e->verified = true;
        }
        if (status == EXIT_DONE)
            from = arena_copy(&r->target.content.arena, page.next);
    }
    if (status != SESSION_COMPACTED)
        return status;
    for (struct sink_entry *e = r->target.content.first; e; e = e->next)
        if (!r->session.report.extra && e->version &&
            (!position->stamp || e->updated_ms <= position->stamp))
            e->verified = true;
    return EXIT_DONE;
}

/* Fails if a snapshot (a full copy) would overwrite or delete data that this sink did not write.
 *
 * Normally the feed position stored at the target shows who wrote the data. That does not work if
 * the position is lost or the sink's settings have changed. Each value at the target must then
 * match the cluster's current value, or the cluster's value at the sink's last known position. */
static int check_ownership(struct runner *r)
{
    struct sink_target *t = &r->target;
    const char *last = t->position[0] ? t->position : r->session.report.position;
    enum origin origin = position_read(r, last);
    bool has_position = origin == THIS_SINK && t->position[0];
    if (t->settings->overwrite || (has_position && r->resync))
        return EXIT_DONE;
    const struct feed_cursor cursors[] = { r->cursor, { 0 } };
    for (size_t i = has_position || !r->cursor.revision; i < 2; i++) {
        bool gaps;
        r->cursor = cursors[i];
        int status = origin >= OTHER_SCOPE && sink_find_first_entry_of_unknown_origin(t)
                         ? compare(r, has_position, &gaps)
                         : EXIT_DONE;
        if (status != EXIT_DONE && (status != SESSION_COMPACTED || i == 1))
            return status;
    }
    int status = has_position && sink_find_first_entry_of_unknown_origin(t)
                     ? mark_deleted(r, &cursors[0])
                     : EXIT_DONE;
    const struct sink_entry *e = sink_find_first_entry_of_unknown_origin(t);
    if (status != EXIT_DONE || !e)
        return status;
    sink_set_error(
        &t->error, true,
        "the target has configs or flags that this sink can no longer verify or did not "
        "write, such as %.256s in environment %.50s; overwrite replaces them, and confman "
        "import reads them",
        arena_text(&r->arena, e->key), arena_text(&r->arena, e->environment));
    return TARGET_FAILED;
}

static int list_target(struct runner *r)
{
    forget_content(r);
    return runner_run_on_worker(r, r->ops->list);
}

/* Starts a full copy of the cluster's data to the target, at the revision r->cursor (0 means the
 * newest). Fails if another sink process has written to the target since this process listed the
 * target's entries. */
static int start_copying(struct runner *r)
{
    r->refresh_ms =
        sink_find_next_entry_in_scope(&r->target, r->target.content.first) ? 0 : next_refresh_ms(r);
    r->has_ahead = false;
    r->stage = SNAPSHOT_COPIES;
    buf_reset(&r->from);
    return write_batch(r, PHASE_SNAPSHOT_BEGIN, NULL, 0);
}

/* Starts a snapshot (a full copy) of the cluster's data.
 *
 * An empty snapshot makes a webhook receiver delete all of its data. To prevent accidents, an empty
 * snapshot is not sent in two cases:
 * - The sink is new, and its receiver does not store a feed position. We then cannot tell whether
 *   the receiver holds another cluster's data. `overwrite` or --resync sends the snapshot anyway.
 * - The sink's scope was changed to one that matches nothing. This is an error unless `overwrite`
 *   is set. */
static int begin_snapshot(struct runner *r)
{
    struct sink_target *t = &r->target;
    bool new_scope = !r->ops->list && position_read(r, t->position) == OTHER_SCOPE;
    bool wanted =
        t->settings->overwrite || (!new_scope && (!t->forgets || t->position[0] || r->resync));
    int status = list_target(r);
    if (status == EXIT_DONE)
        status = check_ownership(r);
    r->cursor = (struct feed_cursor){ 0 };
    r->written = 0;
    if (status == EXIT_DONE && !wanted)
        status = compare(r, false, &wanted);
    if (status != EXIT_DONE)
        return status;
    if (wanted)
        return start_copying(r);
    if (new_scope)
        return fail_permanently(r, "the new environments, prefix and flags match nothing; correct "
                                   "them, or set overwrite to delete all of the receiver's data");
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
        struct sink_entry *e = sink_entries_find(&r->target.content, c);
        if (r->resync || !sink_entry_is_up_to_date(&r->target, e, c))
            page.changes[n++] = *c;
        if (e)
            /* The cluster has this config or flag, so take it off the list of entries to delete.
             * After the last page, the entries that are still marked `present` exist only at the
             * target, and are deleted. */
            e->present = false;
    }
    if (!page.more) {
        r->stage = SNAPSHOT_DELETES;
        r->orphan = r->target.content.first;
    }
    r->session.report.skipped += page.skipped;
    page.n = n;
    status = n ? write_page(r, PHASE_SNAPSHOT, page) : EXIT_DONE;
    if (status == EXIT_DONE && n)
        set_state(r, "snapshot", "");
    return status;
}

static void schedule_comparison(struct runner *r, int64_t start_ms)
{
    int64_t check_s = r->target.settings->check_s;
    int64_t now_ms = loop_lasting_ms();
    if (check_s < 0)
        sink_schedule_next_task_run(&r->comparisons, start_ms, now_ms, COMPARE_DEFAULT_S * 1000,
                                    COMPARE_PAUSE_FACTOR);
    else
        r->comparisons.due_ms = check_s ? now_ms + check_s * 1000 : INT64_MAX;
    r->session.report.repairing = 0;
    r->target.replaced = false;
}

static int delete_orphans(struct runner *r)
{
    size_t n = 0;
    arena_reset(&r->arena);
    struct feed_change *changes = ARENA_ARRAY(&r->arena, struct feed_change, FEED_CHANGES_MAX);
    for (; n < FEED_CHANGES_MAX &&
           (r->orphan = sink_find_next_entry_in_scope(&r->target, r->orphan)) != NULL;
         n++) {
        changes[n] = deletion_of(r, r->orphan);
        r->orphan = r->orphan->next;
    }
    int status = write_batch(r, r->orphan ? PHASE_SNAPSHOT : PHASE_SNAPSHOT_END, changes, n);
    if (status == EXIT_DONE && !r->orphan) {
        forget_content(r);
        r->session.report.snapshots++;
        r->session.report.extra = 0;
        schedule_comparison(r, loop_lasting_ms());
        r->resync = false;
        r->stage = FOLLOWS;
    }
    return status;
}

/* ---- comparing the target with the cluster ---- */

/* True if it is time to compare the target with the cluster. A target that is marked
 * `incomparable`, for example because it is too large, is normally skipped. But it is still
 * compared if a repair was interrupted, because that repair must be finished. The repair's own
 * writes may be what made the target too large. */
static bool comparison_due(const struct runner *r)
{
    return r->ops->list && (!r->target.incomparable || r->session.report.repairing) &&
           !r->cursor.part && !r->from.len &&
           (r->target.replaced || loop_lasting_ms() >= r->comparisons.due_ms);
}

/* Writes those entries of a snapshot page that are missing or wrong at the target. */
static int repair_page(struct runner *r, struct feed_page *page, bool *repaired)
{
    size_t n = 0;
    for (size_t i = 0; i < page->n; i++) {
        struct sink_entry *e = sink_entries_find(&r->target.content, &page->changes[i]);
        if (!sink_entry_is_up_to_date(&r->target, e, &page->changes[i]))
            page->changes[n++] = page->changes[i];
        if (e)
            /* The cluster has this entry too, so clear its mark. An entry that is still marked
             * `present` after the last page exists only at the target. */
            e->present = false;
    }
    if (n && r->confirming)
        snprintf(r->unrepaired, sizeof(r->unrepaired),
                 "%.*s in environment %.*s still differs after a repair; look for a trigger, a "
                 "rule or another writer that changes the sink's rows",
                 SPAN_ARG(page->changes[0].key), SPAN_ARG(page->changes[0].environment));
    if (!n || r->confirming)
        return EXIT_DONE;
    if (!*repaired) {
        puts("the target has missing or changed configs or flags; taking a snapshot of them");
        if (!r->failing_ms && !r->session.report.error[0])
            set_state(r, "snapshot", "");
        r->session.report.repairing = r->unreported = true;
        report(r, true);
    }
    *repaired = true;
    int status = write_batch(r, PHASE_CHANGES, page->changes, n);
    r->session.report.repaired += status == EXIT_DONE ? (int64_t)n : 0;
    return status;
}

/* Rewrites the entries that are missing or wrong at the target. Entries that only the target has
 * are counted but not deleted, because another application may own them.
 *
 * The values are read at the sink's current feed position, so that later changes still arrive in
 * order. The position does not move, so an interrupted repair can simply be repeated. */
static int repair(struct runner *r)
{
    struct feed_page page = { .more = true };
    int64_t start_ms = loop_lasting_ms(), extra = 0;
    bool repaired = false;
    r->unrepaired[0] = 0;
    int status = list_target(r);
    while (status == EXIT_DONE && page.more) {
        runner_poll_and_renew_lease(r, 0);
        status = is_interrupted(r) ? EXIT_UNREACHABLE : snapshot_page(r, &page);
        if (status == EXIT_DONE)
            status = repair_page(r, &page, &repaired);
    }
    buf_reset(&r->from);
    r->confirming = status == EXIT_DONE && repaired && r->ops->may_alter_writes;
    if (status != EXIT_DONE)
        return status;
    for (struct sink_entry *e = r->target.content.first; e; e = e->next)
        extra += sink_entry_exists_and_is_in_scope(&r->target, e);
    r->unreported |= extra != r->session.report.extra || r->session.report.repairing;
    r->session.report.extra = extra;
    r->session.report.snapshots += repaired;
    forget_content(r);
    schedule_comparison(r, repaired ? loop_lasting_ms() : start_ms);
    r->unconfirmed = r->confirming;
    r->stage = r->confirming ? REPAIRS : FOLLOWS;
    return EXIT_DONE;
}

static int check_target(struct runner *r)
{
    int64_t start_ms = loop_lasting_ms();
    if (start_ms < r->checks.due_ms)
        return EXIT_DONE;
    int status = runner_run_on_worker(r, r->ops->check);
    sink_schedule_next_task_run(&r->checks, start_ms, loop_lasting_ms(), CHECK_MS,
                                status == EXIT_DONE ? CHECK_PAUSE_FACTOR : 0);
    bool unchecked = r->target.incomparable || r->target.forgets || !r->target.settings->check_s;
    r->unreported |= unchecked != r->session.report.unchecked;
    r->session.report.unchecked = unchecked;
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
    return page.n ? runner_run_on_worker(r, r->ops->refresh) : EXIT_DONE;
}

static struct feed_page use_read_ahead(struct runner *r)
{
    struct feed_page page = r->ahead;
    struct arena spare = r->arena;
    r->arena = r->ahead_arena;
    r->ahead_arena = spare;
    r->has_ahead = false;
    r->unsaved = r->unsaved || page.moved || page.compacted > r->session.report.revision;
    return page;
}

/* Writes a page of changes to the target, skipping those that were already written. If nothing is
 * left to write, it only advances the feed position. That position is saved at the target every
 * CHECKPOINT_MS, or at once if `save_now` is set. */
static int write_changes(struct runner *r, struct feed_page page, bool save_now)
{
    size_t skipped = (uint64_t)r->written < page.n ? (size_t)r->written : page.n;
    page.changes += skipped;
    page.n -= skipped;
    if (page.n)
        return write_page(r, PHASE_CHANGES, page);
    r->cursor = page.cursor;
    r->written = page.more ? r->written - (int64_t)skipped : 0;
    if (r->unsaved && (save_now || loop_lasting_ms() - r->saved_ms >= CHECKPOINT_MS))
        return write_batch(r, PHASE_CHANGES, NULL, 0);
    return EXIT_DONE;
}

/* Stops a sink that runs with --until-caught-up. If the target may have altered some writes, as an
 * SQL trigger can, the sink first compares the target with the cluster. */
static int finish(struct runner *r)
{
    r->finishing = true;
    if (r->unconfirmed) {
        r->stage = REPAIRS;
        return EXIT_DONE;
    }
    set_state(r, r->unrepaired[0] ? "failing" : "running", r->unrepaired);
    return r->unrepaired[0] ? fail_permanently(r, r->unrepaired) : CAUGHT_UP;
}

static int follow(struct runner *r)
{
    bool once = option_flag(&r->session.options, "until-caught-up");
    int64_t now_ms = loop_lasting_ms();
    if (r->finishing)
        return finish(r);
    if (comparison_due(r)) {
        r->stage = REPAIRS;
        return EXIT_DONE;
    }
    int status = r->has_ahead ? EXIT_DONE : runner_read_ahead(r);
    if (status != EXIT_DONE)
        return status;
    struct feed_page page = use_read_ahead(r);
    status = write_changes(r, page, once);
    if (status == EXIT_DONE)
        status = check_target(r);
    if (status == EXIT_DONE && refresh_due(r))
        status = refresh_page(r);
    if (status != EXIT_DONE)
        return status;
    r->session.report.skipped += page.skipped;
    r->failing_ms = r->delay_ms = 0;
    r->started = true;
    if (r->target.replaced && comparison_due(r))
        return EXIT_DONE;
    set_state(r, r->unrepaired[0] ? "failing" : "running", r->unrepaired);
    report(r, false);
    if (page.more || r->from.len)
        return EXIT_DONE;
    if (once)
        return finish(r);
    runner_sleep(r, now_ms + r->target.settings->interval_ms - loop_lasting_ms());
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
                              : sink_session_read_feed_page(&r->session, &r->cursor, &SPAN("\xff"),
                                                            &r->arena, &page);
    r->permitted = status == EXIT_DONE;
    if (r->permitted)
        status = sink_session_acquire_lease(&r->session);
    if (status != EXIT_DONE)
        return status;
    if (!r->session.holds && !r->waiting)
        puts("standing by: another runner has the lease");
    fflush(stdout);
    r->waiting = !r->session.holds;
    runner_sleep(r, r->waiting ? TICK_MS : 0);
    return EXIT_DONE;
}

static int step(struct runner *r)
{
    static int (*const stages[])(struct runner *) = { open_target, repair,         begin_snapshot,
                                                      copy_page,   delete_orphans, follow };
    runner_poll_events(r, 0);
    int status = sink_session_renew_lease(&r->session);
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
    runner_sleep(r, r->target.retry_after_ms + r->delay_ms / 2 +
                        (int64_t)(loop_random() % (uint64_t)(r->delay_ms / 2)));
    r->target.retry_after_ms = 0;
}

static void target_failed(struct runner *r)
{
    r->session.report.retries++;
    set_state(r, "failing", r->target.error.why);
    if (!r->reported_ms)
        report(r, true);
    close_target(r);
    /* After YIELD_MS of failures, release the lease so that a standby process can take over. Keep
     * it if the target has asked for a pause, because the standby would not know to wait. */
    if (!r->failing_ms || r->target.retry_after_ms) {
        r->failing_ms = loop_lasting_ms();
    } else if (loop_lasting_ms() - r->failing_ms > YIELD_MS) {
        sink_session_release_lease(&r->session);
        r->failing_ms = 0;
    }
}

static bool is_permanent_server_error(const struct runner *r, int status)
{
    return status != EXIT_DONE && !r->waiting && !r->stop_ms &&
           (status != EXIT_UNREACHABLE || !r->permitted);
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
            return EXIT_DONE;
        }
        if (status == TARGET_FAILED && gives_up && (r->target.error.refused || once)) {
            cli_mute_errors(false);
            return cli_error(r->target.error.refused ? EXIT_REFUSED : EXIT_UNREACHABLE,
                             "sink %s: %s", r->target.name, r->target.error.why);
        }
        if (status == TARGET_FAILED)
            target_failed(r);
        else if (gives_up && is_permanent_server_error(r, status))
            return status;
        if (status == EXIT_REFUSED && r->session.holds) {
            set_state(r, "failing",
                      "the server refuses the runner's requests; check its log, role and quotas");
            report(r, false);
        }
        /* Suppresses further error messages while the server is failing, so that an outage is
         * reported only once. */
        cli_mute_errors(status != EXIT_DONE && status != TARGET_FAILED);
        if (status != EXIT_DONE)
            back_off(r);
    }
    return runner_report_signal(r);
}

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena)
{
    struct runner *r = ARENA_NEW(arena, struct runner);
    char host[64] = "";
    (void)gethostname(host, sizeof(host) - 1);
    r->ops = sink_target_get_ops(settings);
    r->resync = option_flag(o, "resync");
    sink_session_init(&r->session, o, settings, arena);
    r->session.runner = option_text_or(o, "runner", arena_format(arena, "%s:%d", host, getpid()));
    sink_target_init(&r->target, settings, o->args[1]);
    arena_open(&r->arena, &cli_heap);
    arena_open(&r->ahead_arena, &cli_heap);
    buf_open(&r->from, &cli_heap);
    process_keep_memory();
    runner_open_loop_and_worker(r);

    int status = run(r);

    if (r->started)
        report(r, true);
    sink_session_release_lease(&r->session);
    close_target(r);
    thread_close(r->worker);
    loop_close(r->loop);
    buf_close(&r->from);
    arena_close(&r->arena);
    arena_close(&r->ahead_arena);
    sink_session_free(&r->session);
    sink_target_free(&r->target);
    return status;
}
