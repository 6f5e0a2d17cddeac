/* Saves the status, deadline and note of each TTL check, so that a restart resets none.
 *
 * The file has a line "DEADLINE STATUS ID" for each check, with the deadline in Unix milliseconds.
 * Releases up to 0.3 saved only the failing checks, without deadlines, and named the file after
 * them.
 *
 * After those lines, each note has a line "note ID=NOTE", with both parts percent-encoded. */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>
#include "agent/host/host_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"
#include "cli/user_file.h"

enum { DEADLINE_DIGITS = 15 };

static bool is_ttl_check(const struct agent_registration *e)
{
    return !e->gone && e->is.kind == CONSUL_IS_CHECK && !e->is.check.target.len;
}

/* Formats "STATUS ID\n". The ID is percent-encoded, so a substring search for this text cannot
 * match another check's line. */
static struct span status_line(const struct agent_registration *e, enum catalog_status status,
                               struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_format(&b, "%s ", catalog_status_text(status));
    percent_encode(e->is.id, ":", &b);
    buf_text(&b, "\n");
    return arena_take(arena, &b);
}

static void write_note_label(const struct agent_registration *e, struct buf *out)
{
    buf_text(out, "note ");
    percent_encode(e->is.id, ":", out);
    buf_text(out, "=");
}

static void restore_note(struct agent_registration *e, struct span text, struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    write_note_label(e, &b);
    struct span label = arena_take(arena, &b);
    while (text.len) {
        struct span line = span_cut(&text, '\n');
        if (!span_starts(line, label))
            continue;
        uint8_t *note = ARENA_ARRAY(arena, uint8_t, line.len);
        buf_reset(&e->output);
        buf_span(&e->output, span_of(note, percent_decode(span_from(line, label.len), note)));
    }
}

static const char *file_path(const struct agent *a, struct arena *arena)
{
    return arena_format(arena, "%s.failed", a->saved_path);
}

/* Returns the deadline with which `text` ends, or 0 if it has none. */
static int64_t deadline_before(struct span text)
{
    uint64_t ms = 0;
    if (text.len > DEADLINE_DIGITS && text.data[text.len - 1] == ' ')
        (void)number_digits(span_from(text, text.len - 1 - DEADLINE_DIGITS), &ms);
    return (int64_t)ms;
}

/* After its deadline, a saved status is kept only if it is worse than the initial one. */
static void restore(struct agent_registration *e, struct span text, struct arena *arena)
{
    for (enum catalog_status s = CATALOG_PASSING; s <= CATALOG_CRITICAL; s++) {
        struct span line = status_line(e, s, arena);
        const uint8_t *at = memmem(text.data, text.len, line.data, line.len);
        if (!at)
            continue;
        int64_t left_ms = deadline_before(span_of(text.data, (size_t)(at - text.data))) -
                          loop_wall_ms(e->agent->loop);
        if (left_ms > 0 || s > e->status)
            e->status = s;
        if (e->status == s)
            restore_note(e, text, arena);
        /* More than the whole TTL is left if the clock was set back. */
        if (left_ms > 0 && left_ms < e->is.check.ttl_ms)
            agent_expire_ttl_check_in(e, left_ms);
    }
}

void agent_restore_ttl_checks(struct agent *a, struct arena *arena)
{
    struct span text;
    const char *path = file_path(a, arena);
    if (!agent_read_file(path, arena, &text)) {
        if (errno != ENOENT)
            AGENT_LOG("%s: %s", path, strerror(errno));
        return;
    }
    for (size_t i = 0; i < a->entries.n; i++)
        if (is_ttl_check(a->entries.items[i]))
            restore(a->entries.items[i], text, arena);
}

static bool overwrite(const char *path, struct span text)
{
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool ok = !text.len || write(fd, text.data, text.len) == (ssize_t)text.len;
    ok = ok && ftruncate(fd, (off_t)text.len) == 0;
    return close(fd) == 0 && ok;
}

/* A new status is synced to the disk. Most updates only move a deadline, and waiting for a busy
 * disk each time could delay the agent's heartbeats. They change only digits and the notes at the
 * end, so the file is overwritten in place; a power failure then leaves an earlier deadline. */
void agent_save_ttl_check_statuses(struct agent *a)
{
    struct arena arena;
    struct buf b, notes;
    uint64_t statuses = 1;
    /* Do not save while the agent stops, because it is removing its entries. */
    if (!a->saved_path || a->stopping)
        return;
    arena_open_small(&arena, &cli_heap);
    buf_open(&notes, &cli_heap);
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        if (!is_ttl_check(e))
            continue;
        struct span line = status_line(e, e->status, &arena);
        statuses = hash_bytes(line, statuses);
        buf_format(&b, "%0*lld %.*s", DEADLINE_DIGITS, (long long)e->expires_ms, SPAN_ARG(line));
        if (!e->output.len)
            continue;
        write_note_label(e, &notes);
        percent_encode(buf_all(&e->output), "", &notes);
        buf_text(&notes, "\n");
    }
    buf_span(&b, arena_take(&arena, &notes));
    const char *path = file_path(a, &arena);
    bool ok = (statuses == a->saved_statuses && overwrite(path, buf_all(&b))) ||
              cli_replace_file(path, buf_all(&b));
    if (!ok && statuses != a->unsaved_statuses)
        AGENT_LOG("cannot write %s: %s", path, strerror(errno));
    a->saved_statuses = ok ? statuses : 0;
    a->unsaved_statuses = ok ? 0 : statuses;
    buf_close(&b);
    arena_close(&arena);
}
