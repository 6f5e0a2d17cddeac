/* Recovery at startup: reads the newest checkpoint, then the log segments after it. */
#include <stdio.h>
#include "base/check.h"
#include "node/disk/storage_int.h"

/* A segment file read into memory. */
struct segment_file {
    struct job job; /* must be first, so that a cast recovers this struct */
    char path[PATH_BYTES];
    bool newest;
    size_t most;
    struct alloc heap;
    struct buf bytes;
    enum err err;
    char why[STORAGE_WHY_MAX];
};

struct recovery {
    struct storage *s;
    const struct storage_reader *reader;
    uint64_t index; /* the checkpoint's log index */
    size_t first;   /* the first segment that is read */
    char *why;
    char path[PATH_BYTES];
    struct segment_file *ahead; /* the first n_ahead segments, read while the checkpoint loads */
    size_t n_ahead;
    struct segment_file own; /* buffer for each segment that was not read ahead */
};

static enum err damaged(struct recovery *r, size_t offset, const char *what)
{
    snprintf(
        r->why, STORAGE_WHY_MAX,
        "%.400s: %.200s at byte %zu; removing the file would lose the acknowledged writes that "
        "follow; " STORAGE_REPAIR,
        r->path, what, offset);
    return ERR_CORRUPT;
}

/* Only the newest segment can have had a failed write, so the others may be read from the page
 * cache. */
static void read_file(struct job *job)
{
    struct segment_file *g = (struct segment_file *)job;
    struct file *f;
    uint64_t size = 0;
    buf_reset(&g->bytes);
    g->err = file_open(g->path, g->newest ? FILE_READ : FILE_CACHED, &f);
    if (g->err == ERR_OK) {
        g->err = file_size(f, &size);
        size = size < g->most ? size : g->most;
        if (g->err == ERR_OK)
            g->err = file_read(f, 0, buf_room(&g->bytes, (size_t)size + 1), (size_t)size);
        g->bytes.len = (size_t)size;
        file_close(f);
    }
    if (g->err != ERR_OK)
        storage_format_system_error(g->err, g->why);
}

static void segment_file_open(struct segment_file *g)
{
    alloc_heap(&g->heap);
    buf_open(&g->bytes, &g->heap);
}

/* Reads the first `most` bytes of segment i. */
static void read_segment(const struct storage *s, struct worker *thread, struct segment_file *g,
                         size_t i, size_t most)
{
    storage_build_path(s, g->path, "log-", s->segments.items[i]);
    g->newest = i + 1 == s->segments.n;
    g->most = most;
    storage_run_job_on_thread_or_inline(thread, &g->job, read_file);
}

/* Reads log segments while the checkpoint loads. Small batches are padded, so the log can be far
 * larger than the state; the read-ahead is limited to twice the checkpoint's size. */
static void read_ahead(struct recovery *r, uint64_t checkpoint_bytes)
{
    struct storage *s = r->s;
    size_t left = s->segments.n - r->first,
           most = 2 * (size_t)(checkpoint_bytes / s->segment_bytes);
    if (!r->reader->log_thread || !left || !most)
        return;
    r->n_ahead = left < most ? left : most;
    r->ahead = mem_zero(s->alloc, r->n_ahead * sizeof(*r->ahead));
    for (size_t i = 0; i < r->n_ahead; i++) {
        segment_file_open(&r->ahead[i]);
        read_segment(s, r->reader->log_thread, &r->ahead[i], r->first + i, SIZE_MAX);
    }
}

static enum err check_head(struct recovery *r, const struct log_reader *log, size_t i, size_t size)
{
    struct storage *s = r->s;
    if (log->segment.cluster != s->cluster || log->segment.member != s->member)
        return storage_format_path_error(
            ERR_FOREIGN, r->why, r->path,
            "belongs to another cluster or member; put the right file back");
    bool follows = i == r->first || (log->segment.number == s->writer.segment.number + 1 &&
                                     log->segment.batch_first == s->writer.batch_next &&
                                     log->segment.chain == s->writer.chain);
    if (log->segment.number != s->segments.items[i] || log->segment.size != size)
        return damaged(r, 0, "the head does not fit the file");
    if (!follows) { /* the previous segment ends too early */
        storage_build_path(s, r->path, "log-", s->segments.items[i - 1]);
        return damaged(r, s->offset, "batches are missing");
    }
    return ERR_OK;
}

static enum err replay_records(struct recovery *r, struct span records, size_t offset)
{
    while (records.len) {
        struct log_record record;
        if (log_record_next(&records, &record) != ERR_OK)
            return damaged(r, offset, "a record that no build wrote");
        storage_track_log_record(r->s, &record);
        if (record.type == LOG_ENTRY && record.index <= r->index)
            continue;
        enum err e = r->reader->record(r->reader->context, &record);
        if (e == ERR_FORMAT)
            return storage_format_path_error(e, r->why, r->path, STORAGE_NEWER);
        if (e != ERR_OK)
            return damaged(r, offset, "entries that do not follow one another");
    }
    return ERR_OK;
}

/* Truncates a torn, unacknowledged batch by zeroing its header. The bytes after it contain no valid
 * header of this segment, and the next batch overwrites them. */
static enum err truncate_torn_batch(struct recovery *r, size_t offset)
{
    static const uint8_t zeros[LOG_BLOCK];
    struct file *f;
    enum err e = file_open(r->path, FILE_DSYNC, &f);
    if (e != ERR_OK)
        return storage_format_system_error(e, r->why);
    e = file_write(f, offset, span_of(zeros, sizeof(zeros)));
    file_close(f);
    return e == ERR_OK ? e : storage_format_system_error(e, r->why);
}

static enum err replay_segment(struct recovery *r, size_t i, struct span bytes)
{
    struct storage *s = r->s;
    struct log_reader log;
    struct span records;
    bool last = i + 1 == s->segments.n;
    enum err e = log_reader_open(&log, bytes);
    if (e == ERR_FORMAT)
        return storage_format_path_error(e, r->why, r->path, STORAGE_NEWER);
    if (e != ERR_OK)
        return damaged(r, 0, "the head is damaged");
    e = check_head(r, &log, i, bytes.len);
    VEC_PUSH(&s->firsts, s->alloc, log.segment.index_first);
    while (e == ERR_OK) {
        size_t offset = log.offset;
        e = log_reader_batch(&log, &records);
        if (e == ERR_OK)
            e = replay_records(r, records, offset);
    }
    s->writer = (struct log_writer){ log.segment, log.batch_next, log.chain };
    s->offset = log.offset;
    if (e == ERR_CORRUPT)
        return r->why[0] ? e : damaged(r, log.offset, "a damaged batch");
    if (e == ERR_TORN && last) {
        s->dropped_bytes = log_reader_torn_bytes(&log);
        return truncate_torn_batch(r, log.offset);
    }
    return e == ERR_TORN || e == ERR_END ? ERR_OK : e;
}

static enum err recover_segment(struct recovery *r, size_t i)
{
    struct segment_file *g = i - r->first < r->n_ahead ? &r->ahead[i - r->first] : &r->own;
    if (g == &r->own)
        read_segment(r->s, NULL, g, i, SIZE_MAX);
    memcpy(r->path, g->path, sizeof(r->path));
    if (g->err != ERR_OK) {
        snprintf(r->why, STORAGE_WHY_MAX, "%s", g->why);
        return g->err;
    }
    enum err e = replay_segment(r, i, buf_all(&g->bytes));
    if (g != &r->own)
        buf_shrink(&g->bytes, 0);
    return e;
}

/* Reads the header of segment i. Returns false if it is invalid; the error is reported when the
 * segment is read in full. */
static bool read_segment_header(struct recovery *r, size_t i, struct log_segment *out)
{
    struct storage *s = r->s;
    read_segment(s, NULL, &r->own, i, LOG_BLOCK);
    bool good = r->own.err == ERR_OK && log_segment_decode(buf_all(&r->own.bytes), out) == ERR_OK;
    return good && out->cluster == s->cluster && out->member == s->member &&
           out->number == s->segments.items[0] + i;
}

/* Skips the segments that the newest checkpoint covers and that are kept only for the older one.
 * The last two are always read, because the newest may be empty and then lacks the hard state. */
static void skip_covered_segments(struct recovery *r)
{
    struct storage *s = r->s;
    struct log_segment head, next;
    if (s->segments.n < 3 || !read_segment_header(r, 0, &head))
        return;
    while (r->first + 2 < s->segments.n && read_segment_header(r, r->first + 1, &next) &&
           next.index_first <= r->index) {
        VEC_PUSH(&s->firsts, s->alloc, head.index_first);
        head = next;
        r->first++;
    }
}

static enum err open_newest(struct recovery *r)
{
    struct storage *s = r->s;
    if (!s->segments.n) {
        s->writer = (struct log_writer){ .batch_next = 1 };
        return ERR_OK;
    }
    enum err e = file_open(r->path, FILE_DSYNC, &s->file);
    return e == ERR_OK ? e : storage_format_system_error(e, r->why);
}

static enum err load_checkpoint(struct recovery *r)
{
    struct storage_load l;
    enum err e = storage_open_newest_checkpoint(r->s, &l, r->why);
    if (e == ERR_OK) {
        r->index = l.index;
        skip_covered_segments(r);
        read_ahead(r, l.size);
        e = checkpoint_read(&l, r->reader, r->why);
        storage_close_checkpoint(&l);
    }
    if (r->n_ahead)
        thread_drain(r->reader->log_thread);
    size_t n = strlen(r->why);
    if (e == ERR_CORRUPT)
        snprintf(r->why + n, STORAGE_WHY_MAX - n,
                 "; if there is an older checkpoint, move this file away to start from that one "
                 "and the log; otherwise, " STORAGE_REPAIR);
    return e;
}

enum err storage_recover(struct storage *s, const struct storage_reader *reader, char *why)
{
    struct recovery r = { .s = s, .reader = reader, .why = why };
    why[0] = 0;
    segment_file_open(&r.own);
    enum err e = s->checkpoints.n ? load_checkpoint(&r) : ERR_OK;
    for (size_t i = r.first; i < s->segments.n && e == ERR_OK; i++)
        e = recover_segment(&r, i);
    s->used = s->used || r.index > 0;
    if (e == ERR_OK && s->last < r.index)
        s->last = r.index;
    if (e == ERR_OK)
        e = open_newest(&r);
    if (e != ERR_OK && !why[0])
        storage_format_system_error(e, why);
    for (size_t i = 0; i < r.n_ahead; i++)
        buf_close(&r.ahead[i].bytes);
    mem_free(s->alloc, r.ahead, r.n_ahead * sizeof(*r.ahead));
    buf_close(&r.own.bytes);
    return e;
}
