/* Recovery at startup: reads the newest checkpoint, and meanwhile the log segments after it. */
#include <stdio.h>
#include "base/check.h"
#include "node/disk/storage_int.h"

/* Of the log. While its job runs, the calling thread reads the checkpoint, and uses neither this
 * struct nor the storage. */
struct recovery {
    struct job job; /* must be first, so that a cast recovers this struct */
    struct storage *s;
    const struct storage_reader *reader;
    uint64_t index; /* the checkpoint's log index */
    size_t first;   /* the first segment that is read */
    bool torn;      /* the newest segment ends with an incomplete batch */
    struct alloc heap;
    struct buf bytes;      /* of one segment at a time */
    char path[PATH_BYTES]; /* of that segment */
    enum err err;
    char why[STORAGE_WHY_MAX];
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

/* Reads the first `most` bytes of segment i. Only the newest segment can have had a failed write,
 * so the others may be read from the page cache. */
static enum err read_segment(struct recovery *r, size_t i, size_t most)
{
    struct file *f;
    uint64_t size = 0;
    buf_reset(&r->bytes);
    storage_build_path(r->s, r->path, "log-", r->s->segments.items[i]);
    enum err e = file_open(r->path, i + 1 == r->s->segments.n ? FILE_READ : FILE_CACHED, &f);
    if (e != ERR_OK)
        return e;
    e = file_size(f, &size);
    size = size < most ? size : most;
    if (e == ERR_OK)
        e = file_read(f, 0, buf_room(&r->bytes, (size_t)size + 1), (size_t)size);
    r->bytes.len = (size_t)size;
    file_close(f);
    return e;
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
        r->torn = true;
    }
    return e == ERR_TORN || e == ERR_END ? ERR_OK : e;
}

static void replay_log(struct job *job)
{
    struct recovery *r = (struct recovery *)job;
    for (size_t i = r->first; i < r->s->segments.n && r->err == ERR_OK; i++) {
        enum err e = read_segment(r, i, SIZE_MAX);
        r->err = e == ERR_OK ? replay_segment(r, i, buf_all(&r->bytes))
                             : storage_format_system_error(e, r->why);
    }
    buf_shrink(&r->bytes, 0);
}

/* Reads the header of segment i. Returns false if it is invalid; the error is reported when the
 * segment is read in full. */
static bool read_segment_header(struct recovery *r, size_t i, struct log_segment *out)
{
    struct storage *s = r->s;
    bool good = read_segment(r, i, LOG_BLOCK) == ERR_OK &&
                log_segment_decode(buf_all(&r->bytes), out) == ERR_OK;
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
    enum err e = r->torn ? truncate_torn_batch(r, (size_t)s->offset) : ERR_OK;
    if (e != ERR_OK)
        return e;
    e = file_open(r->path, FILE_DSYNC, &s->file);
    return e == ERR_OK ? e : storage_format_system_error(e, r->why);
}

/* Returns the checkpoint's result; that of the log is in r. */
static enum err load_checkpoint_and_log(struct recovery *r, char *why)
{
    struct storage_load l;
    struct worker *thread = r->reader->log_thread;
    enum err e = storage_open_newest_checkpoint(r->s, &l, why);
    if (e == ERR_OK) {
        r->index = l.index;
        skip_covered_segments(r);
        if (thread)
            storage_run_job_on_thread_or_inline(thread, &r->job, replay_log);
        e = checkpoint_read(&l, r->reader, why);
        storage_close_checkpoint(&l);
        if (thread)
            thread_drain(thread);
        else if (e == ERR_OK)
            replay_log(&r->job);
    }
    size_t n = strlen(why);
    if (e == ERR_CORRUPT)
        snprintf(why + n, STORAGE_WHY_MAX - n,
                 "; if there is an older checkpoint, move this file away to start from that one "
                 "and the log; otherwise, " STORAGE_REPAIR);
    return e;
}

uint64_t storage_newest_checkpoint_index(const struct storage *s)
{
    return s->checkpoints.n ? s->checkpoints.items[s->checkpoints.n - 1] : 0;
}

enum err storage_recover(struct storage *s, const struct storage_reader *reader, char *why)
{
    struct recovery r = { .s = s, .reader = reader };
    enum err e = ERR_OK;
    why[0] = 0;
    alloc_heap(&r.heap);
    buf_open(&r.bytes, &r.heap);
    /* A buffer grows in the heap of the thread that began it, and only this thread's is trimmed. */
    (void)buf_room(&r.bytes, LOG_BLOCK);
    if (s->checkpoints.n)
        e = load_checkpoint_and_log(&r, why);
    else
        replay_log(&r.job);
    s->used = s->used || r.index > 0;
    if (e == ERR_OK) { /* no file is changed unless both are good */
        e = r.err == ERR_OK ? open_newest(&r) : r.err;
        memcpy(why, r.why, sizeof(r.why));
    }
    if (e != ERR_OK)
        s->dropped_bytes = 0;
    if (e == ERR_OK && s->last < r.index)
        s->last = r.index;
    if (e != ERR_OK && !why[0])
        storage_format_system_error(e, why);
    buf_close(&r.bytes);
    return e;
}
