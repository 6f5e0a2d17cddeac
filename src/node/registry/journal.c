/* The journal file of provisional writes. For its format, see docs/internals/formats/disk.md.
 *
 * New entries are appended in batches that end at a block boundary, so a torn write cannot damage
 * an acknowledged batch. After a merge, the file is rewritten with the unmerged entries, or removed
 * if there are none. */
#include <stdio.h>
#include "base/check.h"
#include "base/crc.h"
#include "io/file/file.h"
#include "node/registry/partition.h"

enum { BLOCK = 4096, HEAD = 16, SLACK = 4 << 20, PATH_BYTES = PARAM_TEXT_MAX + 32 };

static struct registry_journal *journal_of(struct node *n)
{
    return &n->state.registry->partition->journal;
}

static void path_of(const struct node *n, const char *suffix, char out[PATH_BYTES])
{
    snprintf(out, PATH_BYTES, "%s/provisional%s", n->params.data_dir, suffix);
}

static uint32_t checksum(const struct node *n, const uint8_t *batch, size_t entries_bytes)
{
    return crc32c((uint32_t)n->header.cluster_id, batch + 4, HEAD - 4 + entries_bytes);
}

static size_t padded(size_t size)
{
    return (size + BLOCK - 1) / BLOCK * BLOCK;
}

/* ---- reading ---- */

/* Loads one checksummed batch of uncommitted registry writes from the start of `in`, the unread
 * part of the journal file. Returns the batch's size including padding, or 0 if it cannot be
 * loaded. */
static size_t load_batch(struct node *n, struct span in)
{
    const uint8_t *batch = in.data;
    /* Read the clock directly. The loop's cached time dates from before startup read the Raft log,
     * so it would understate the age of the journal's entries. */
    struct loop_clocks clocks = loop_read_clocks(n->loop);
    uint64_t written_ms, now = (uint64_t)clocks.system_ms;
    uint32_t crc, size;
    struct span entries;
    if (!span_u32(&in, &crc) || !span_u32(&in, &size) || !span_u64(&in, &written_ms) ||
        !span_take(&in, size, &entries) || crc != checksum(n, batch, size))
        return 0;
    int64_t since_ms = now > written_ms ? (int64_t)(now - written_ms) : 0;
    enum err e = provisional_decode_pending(registry_get_provisional_writes_at(n, clocks), entries,
                                            since_ms, true);
    return e == ERR_OK ? padded(HEAD + size) : 0;
}

static void load(struct node *n, struct span all)
{
    size_t damaged = 0;
    for (size_t at = 0, size; at < all.len; at += size ? size : BLOCK) {
        size = load_batch(n, span_from(all, at));
        damaged += !size;
    }
    slog(damaged ? SLOG_WARN : SLOG_INFO, "read the journal of provisional registry writes",
         "entries=%zu damaged_blocks=%zu",
         provisional_get_stats(registry_get_provisional_writes(n))->entries, damaged);
    /* Make the next write replace the journal file instead of appending, because the file may end
     * in a partly written batch. The file is replaced whenever `merges` differs from the real
     * number of merges, so set it to an impossible value. */
    journal_of(n)->merges = UINT64_MAX;
}

bool registry_journal_load(struct node *n)
{
    struct buf *all = &journal_of(n)->batch;
    char path[PATH_BYTES];
    struct file *f;
    uint64_t size = 0;
    path_of(n, "", path);
    enum err e = file_open(path, FILE_READ, &f);
    if (e == ERR_NOT_FOUND)
        return true;
    if (e == ERR_OK) {
        e = file_size(f, &size);
        if (e == ERR_OK)
            e = file_read(f, 0, buf_room(all, size), size);
        file_close(f);
    }
    if (e == ERR_OK)
        load(n, span_of(all->data, size));
    else
        slog(SLOG_ERROR, "the data directory cannot be used", "error=%s", slog_quote(file_why()));
    buf_shrink(all, 0);
    return e == ERR_OK;
}

/* ---- writing, on the journal's thread ---- */

static enum err write_batch(const char *path, uint64_t offset, struct span batch)
{
    struct file *f;
    enum err e = file_open(path, offset ? FILE_DSYNC : FILE_CREATE, &f);
    if (e != ERR_OK)
        return e;
    e = file_write(f, offset, batch);
    if (e == ERR_OK && !offset)
        e = file_sync(f);
    file_close(f);
    return e;
}

static enum err store(const struct registry_journal *j)
{
    char path[PATH_BYTES], part[PATH_BYTES];
    path_of(j->node, "", path);
    path_of(j->node, ".new", part);
    if (j->size)
        return write_batch(path, j->size, buf_all(&j->batch));
    enum err e = j->batch.len ? write_batch(part, 0, buf_all(&j->batch)) : file_remove(path);
    if (e == ERR_OK && j->batch.len)
        e = file_rename(part, path);
    if (e == ERR_NOT_FOUND && !j->batch.len)
        return ERR_OK;
    return e == ERR_OK ? file_sync_dir(j->node->params.data_dir) : e;
}

static void run(struct job *job)
{
    struct registry_journal *j = (struct registry_journal *)job;
    j->err = store(j);
    if (j->err != ERR_OK)
        snprintf(j->why, sizeof(j->why), "%s", file_why());
}

/* ---- on the loop ---- */

static void link_wait(struct journal_wait **list, struct journal_wait *w)
{
    CHECK(!w->back);
    w->next = *list;
    w->back = list;
    if (w->next)
        w->next->back = &w->next;
    *list = w;
}

void registry_journal_cancel_wait(struct journal_wait *w)
{
    if (!w->back)
        return;
    CHECK(*w->back == w);
    *w->back = w->next;
    if (w->next)
        w->next->back = w->back;
    w->back = NULL;
}

static void done(struct job *job)
{
    struct registry_journal *j = (struct registry_journal *)job;
    struct journal_wait *due = NULL;
    CHECK(j->busy);
    for (struct journal_wait *w = j->waits, *next; w; w = next) {
        next = w->next;
        if (w->number <= j->newest) {
            registry_journal_cancel_wait(w);
            link_wait(&due, w);
        }
    }
    if (j->err != ERR_OK && due)
        slog(SLOG_ERROR, "provisional registry writes cannot be stored", "error=%s",
             slog_quote(j->why));
    /* Do not iterate with a saved next pointer, because a callback may remove other entries. */
    for (struct journal_wait *w; (w = due) != NULL;) {
        registry_journal_cancel_wait(w);
        w->stored(w, j->err);
    }
    j->size += j->batch.len;
    j->failed = j->err != ERR_OK;
    if (j->failed)
        j->merges = UINT64_MAX;
    j->busy = false;
    buf_shrink(&j->batch, BLOCK);
    registry_journal_start_flush(j->node);
}

static void make_batch(struct node *n, uint64_t after, struct buf *out)
{
    CHECK(out->len == 0); /* The header is patched at fixed offsets. */
    struct loop_clocks now = loop_read_clocks(n->loop);
    buf_u64(out, 0);
    buf_u64(out, (uint64_t)now.system_ms);
    provisional_encode_pending(registry_get_provisional_writes_at(n, now), after, SIZE_MAX, out);
    size_t end = out->len;
    memset(buf_room(out, BLOCK), 0, BLOCK);
    out->len = 4;
    buf_u32(out, (uint32_t)(end - HEAD));
    out->len = 0;
    buf_u32(out, checksum(n, out->data, end - HEAD));
    out->len = padded(end);
}

void registry_journal_start_flush(struct node *n)
{
    struct registry_journal *j = journal_of(n);
    const struct provisional_stats *s = provisional_get_stats(registry_get_provisional_writes(n));
    if (j->busy || j->ended || j->failed || (j->newest == s->newest && j->merges == s->merges))
        return;
    if (j->merges != s->merges || j->size > 2 * s->bytes + SLACK)
        j->size = 0;
    if (s->entries)
        make_batch(n, j->size ? j->newest : 0, &j->batch);
    CHECK(j->size % BLOCK == 0);
    j->newest = s->newest;
    j->merges = s->merges;
    j->busy = true;
    j->job = (struct job){ .run = run, .done = done };
    thread_submit(j->worker, &j->job);
}

void registry_journal_await(struct node *n, struct journal_wait *w)
{
    w->number = provisional_get_stats(registry_get_provisional_writes(n))->newest;
    link_wait(&journal_of(n)->waits, w);
    registry_journal_start_flush(n);
}

void registry_journal_stop(struct node *n)
{
    struct registry_journal *j = journal_of(n);
    thread_close(j->worker);
    j->worker = NULL;
    j->ended = true;
}
