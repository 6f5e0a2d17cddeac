/* Stores numbered entries in blocks within segment files, using a worker thread; see spool.h. */
#include "node/replication/spool.h"
#include <stdio.h>
#include "base/check.h"
#include "base/crc.h"
#include "io/file/file.h"
#include "io/thread/thread.h"

enum { HEAD_BYTES = 32, PATH_BYTES = SPOOL_DIR_MAX + SPOOL_NAME_MAX + 24, WHY_BYTES = 256 };

enum block_state { BLOCK_OPEN, BLOCK_WRITING, BLOCK_STORED, BLOCK_LOADING, BLOCK_LOST };

struct block {
    uint64_t first, segment, offset;
    /* `count` is the number of entries. Truncating the spool can lower it, but `size` and `crc`
     * still describe the whole block as it was written. */
    uint32_t count, size, crc;
    enum block_state state;
    int64_t wall_ms;
    struct buf entries; /* empty if the entries are only on disk */
};

struct segment_file {
    struct file *file;
    uint64_t segment;
};

struct spool {
    struct spool_dir *dir;
    char name[SPOOL_NAME_MAX];
    size_t width;
    VEC(struct block) blocks; /* sorted by number; blocks before `head` were dropped */
    size_t head;
    uint64_t bytes;
    /* `oldest` is the number of the oldest segment file. The next block is written at `offset` in
     * the file numbered `segment`. */
    uint64_t oldest, segment, offset;
    /* Ring buffer: the first entry number of each cached block. */
    uint64_t cached[SPOOL_CACHED_BLOCKS];
    size_t cached_at;
    bool unsynced;
    struct segment_file writing, reading; /* used only by the worker thread */
};

enum job_kind { JOB_WRITE, JOB_READ, JOB_SYNC, JOB_REMOVE };

struct spool_job {
    struct job job;
    struct spool *spool;
    enum job_kind kind;
    uint64_t first, segment, offset;
    struct buf bytes;
    char why[WHY_BYTES]; /* the error, or empty on success */
};

/* ---- on the worker thread ---- */

static void path_of(const struct spool *s, uint64_t segment, char *out)
{
    snprintf(out, PATH_BYTES, "%s/%s.%llu", s->dir->path, s->name, (unsigned long long)segment);
}

static void segment_close(struct segment_file *f)
{
    if (f->file)
        file_close(f->file);
    *f = (struct segment_file){ 0 };
}

static enum err segment_open(const struct spool *s, struct segment_file *f, uint64_t segment,
                             enum file_mode mode)
{
    char path[PATH_BYTES];
    struct file *file;
    segment_close(f);
    path_of(s, segment, path);
    enum err e = file_open(path, mode, &file);
    if (e == ERR_OK)
        *f = (struct segment_file){ file, segment };
    return e;
}

static enum err sync_written(struct spool *s)
{
    if (!s->writing.file)
        return ERR_OK;
    enum err e = file_sync(s->writing.file);
    return e == ERR_OK ? file_sync_dir(s->dir->path) : e;
}

static enum err write_block(struct spool *s, const struct spool_job *j)
{
    enum err e = ERR_OK;
    if (s->writing.segment != j->segment) {
        e = sync_written(s);
        segment_close(&s->writing);
        if (e == ERR_OK)
            e = file_make_dir(s->dir->path);
        if (e == ERR_OK)
            e = segment_open(s, &s->writing, j->segment, FILE_CREATE);
    }
    return e == ERR_OK ? file_write(s->writing.file, j->offset, buf_all(&j->bytes)) : e;
}

static enum err read_block(const struct spool *s, struct segment_file *f, struct spool_job *j)
{
    enum err e = ERR_OK;
    if (f->segment != j->segment)
        e = segment_open(s, f, j->segment, FILE_READ);
    if (e != ERR_OK)
        return e;
    return file_read(f->file, j->offset + HEAD_BYTES, j->bytes.data, j->bytes.len);
}

static enum err remove_segment(struct spool *s, uint64_t segment)
{
    char path[PATH_BYTES];
    if (s->writing.segment == segment)
        segment_close(&s->writing);
    if (s->reading.segment == segment)
        segment_close(&s->reading);
    path_of(s, segment, path);
    enum err e = file_remove(path);
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

static void job_run(struct job *job)
{
    struct spool_job *j = (struct spool_job *)job;
    enum err e = j->kind == JOB_WRITE  ? write_block(j->spool, j)
                 : j->kind == JOB_READ ? read_block(j->spool, &j->spool->reading, j)
                 : j->kind == JOB_SYNC ? sync_written(j->spool)
                                       : remove_segment(j->spool, j->segment);
    if (e != ERR_OK)
        snprintf(j->why, sizeof(j->why), "%s: %s", err_code(e), file_why());
}

/* ---- the index ---- */

/* Returns the index of the first block whose last entry is at or after `number`. */
static size_t index_of(const struct spool *s, uint64_t number)
{
    size_t low = s->head, high = s->blocks.n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (s->blocks.items[middle].first + s->blocks.items[middle].count <= number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct block *block_with(const struct spool *s, uint64_t number)
{
    size_t at = index_of(s, number);
    return at < s->blocks.n && s->blocks.items[at].first <= number ? &s->blocks.items[at] : NULL;
}

static struct block *newest(const struct spool *s)
{
    return s->blocks.n > s->head ? &s->blocks.items[s->blocks.n - 1] : NULL;
}

static void unload(struct spool *s, struct block *b)
{
    buf_close(&b->entries);
    buf_open(&b->entries, s->dir->alloc);
}

static void cache(struct spool *s, struct block *b)
{
    struct block *old = block_with(s, s->cached[s->cached_at]);
    if (old && old->state == BLOCK_STORED)
        unload(s, old);
    b->state = BLOCK_STORED;
    s->cached[s->cached_at] = b->first;
    s->cached_at = (s->cached_at + 1) % SPOOL_CACHED_BLOCKS;
}

static void cut_index(struct spool *s, uint64_t last)
{
    struct block *b;
    while ((b = newest(s)) != NULL && b->first > last) {
        CHECK(s->bytes >= b->size);
        s->bytes -= b->size;
        buf_close(&b->entries);
        s->blocks.n--;
    }
    if (b && b->first + b->count - 1 > last)
        b->count = (uint32_t)(last - b->first + 1);
}

static void next_segment(struct spool *s)
{
    s->segment += s->offset != 0;
    s->offset = 0;
}

/* ---- jobs ---- */

static void block_done(struct spool *s, struct block *b, struct spool_job *j)
{
    if (j->kind == JOB_READ && !j->why[0] && crc32c(0, j->bytes.data, j->bytes.len) != b->crc)
        snprintf(j->why, sizeof(j->why), "a block of %s has a wrong checksum", s->name);
    if (j->why[0]) {
        unload(s, b);
        b->state = BLOCK_LOST;
        return;
    }
    if (j->kind == JOB_READ) {
        struct buf empty = b->entries;
        b->entries = j->bytes;
        j->bytes = empty;
    }
    cache(s, b);
}

static void job_done(struct job *job)
{
    struct spool_job *j = (struct spool_job *)job;
    struct spool *s = j->spool;
    struct spool_dir *d = s->dir;
    struct block *b = block_with(s, j->first);
    CHECK(d->jobs > 0);
    CHECK(j->kind != JOB_WRITE || d->backlog_bytes >= j->bytes.len);
    d->jobs--;
    if (j->kind == JOB_WRITE)
        d->backlog_bytes -= j->bytes.len;
    if (b && b->segment == j->segment && b->offset == j->offset)
        block_done(s, b, j);
    if (j->why[0]) {
        next_segment(s);
        d->failed(d->context, j->why);
    }
    if (j->kind == JOB_READ)
        d->loaded(d->context);
    buf_close(&j->bytes);
    mem_free(d->alloc, j, sizeof(*j));
}

static struct spool_job *job_for(struct spool *s, enum job_kind kind, const struct block *b)
{
    struct spool_job *j = mem_alloc(s->dir->alloc, sizeof(*j));
    *j = (struct spool_job){ .job = { .run = job_run, .done = job_done },
                             .spool = s,
                             .kind = kind,
                             .first = b->first,
                             .segment = b->segment,
                             .offset = b->offset };
    buf_open(&j->bytes, s->dir->alloc);
    s->dir->jobs++;
    return j;
}

static void store(struct spool *s, struct block *b)
{
    CHECK(b->state == BLOCK_OPEN);
    if (s->offset >= SPOOL_SEGMENT_BYTES)
        next_segment(s);
    b->segment = s->segment;
    if (b->count && s->dir->backlog_bytes > SPOOL_BACKLOG_BYTES_MAX) {
        unload(s, b);
        b->state = BLOCK_LOST;
        s->dir->failed(s->dir->context, "the disk does not keep up");
        return;
    }
    b->offset = s->offset;
    b->state = BLOCK_WRITING;
    b->crc = b->size ? crc32c(0, b->entries.data, b->size) : 0;
    struct spool_job *j = job_for(s, JOB_WRITE, b);
    buf_u64(&j->bytes, b->first);
    buf_u64(&j->bytes, (uint64_t)b->wall_ms);
    buf_u32(&j->bytes, b->count);
    buf_u32(&j->bytes, b->size);
    buf_u32(&j->bytes, b->crc);
    buf_u32(&j->bytes, crc32c(0, j->bytes.data, j->bytes.len));
    buf_span(&j->bytes, buf_all(&b->entries));
    s->offset += j->bytes.len;
    s->dir->backlog_bytes += j->bytes.len;
    s->unsynced = true;
    thread_submit(s->dir->worker, &j->job);
}

static void store_open_block(struct spool *s)
{
    struct block *b = newest(s);
    if (b && b->state == BLOCK_OPEN)
        store(s, b);
}

static void remove_unused_segments(struct spool *s)
{
    const struct block *b = newest(s) ? &s->blocks.items[s->head] : NULL;
    bool none_stored = !b || b->state == BLOCK_OPEN;
    if (none_stored)
        next_segment(s);
    for (uint64_t needed = none_stored ? s->segment : b->segment; s->oldest < needed; s->oldest++)
        thread_submit(s->dir->worker,
                      &job_for(s, JOB_REMOVE, &(struct block){ .segment = s->oldest })->job);
}

/* ---- opening and closing ---- */

struct spool *spool_open(struct spool_dir *dir, const char *name, size_t fixed_entry_size)
{
    struct spool *s = mem_alloc(dir->alloc, sizeof(*s));
    *s = (struct spool){ .dir = dir, .width = fixed_entry_size, .oldest = 1, .segment = 1 };
    snprintf(s->name, sizeof(s->name), "%s", name);
    return s;
}

void spool_close(struct spool *s)
{
    CHECK(s->dir->jobs == 0);
    cut_index(s, 0);
    CHECK(s->bytes == 0);
    segment_close(&s->writing);
    segment_close(&s->reading);
    VEC_CLOSE(&s->blocks, s->dir->alloc);
    mem_free(s->dir->alloc, s, sizeof(*s));
}

static bool read_head(const struct spool *s, struct file *f, uint64_t size, struct block *b)
{
    uint8_t head[HEAD_BYTES] = { 0 };
    struct span in = span_of(head, sizeof(head));
    uint64_t wall = 0;
    uint32_t crc;
    if (size - b->offset < HEAD_BYTES || file_read(f, b->offset, head, HEAD_BYTES) != ERR_OK)
        return false;
    bool complete = span_u64(&in, &b->first) && span_u64(&in, &wall) && span_u32(&in, &b->count) &&
                    span_u32(&in, &b->size) && span_u32(&in, &b->crc) && span_u32(&in, &crc);
    b->wall_ms = (int64_t)wall;
    return complete && crc == crc32c(0, head, HEAD_BYTES - sizeof(crc)) && b->first &&
           b->size <= size - b->offset - HEAD_BYTES && b->count * s->width <= b->size;
}

void spool_recover_segment(struct spool *s, uint64_t segment)
{
    struct segment_file f = { 0 };
    struct block b = { .segment = segment, .state = BLOCK_STORED };
    uint64_t size = 0;
    if (s->oldest == s->segment)
        s->oldest = segment;
    s->segment = segment + 1;
    buf_open(&b.entries, s->dir->alloc);
    if (segment_open(s, &f, segment, FILE_READ) != ERR_OK || file_size(f.file, &size) != ERR_OK)
        s->dir->failed(s->dir->context, file_why());
    for (; read_head(s, f.file, size, &b); b.offset += HEAD_BYTES + b.size) {
        cut_index(s, b.first - 1);
        if (b.count) {
            VEC_PUSH(&s->blocks, s->dir->alloc, b);
            s->bytes += b.size;
        }
    }
    segment_close(&f);
}

/* ---- writing ---- */

/* Drops the entries after `last`. Segment files are append-only, so the entries cannot be cut off
 * on disk. Instead this appends an empty block numbered `last` + 1. After a restart, that block
 * tells spool_recover_segment to drop them again. */
void spool_truncate(struct spool *s, uint64_t last)
{
    if (last >= spool_last_entry_number(s))
        return;
    store_open_block(s);
    cut_index(s, last);
    store(s, &(struct block){ .first = last + 1 });
    remove_unused_segments(s);
}

void spool_append(struct spool *s, uint64_t number, struct span entry, int64_t wall_ms)
{
    CHECK(number && (!s->width || entry.len == s->width));
    spool_truncate(s, number - 1);
    struct block *b = newest(s);
    if (!b || b->state != BLOCK_OPEN || b->first + b->count != number ||
        b->size + entry.len + sizeof(uint32_t) > SPOOL_BLOCK_BYTES) {
        store_open_block(s);
        VEC_PUSH(&s->blocks, s->dir->alloc, ((struct block){ .first = number }));
        b = &s->blocks.items[s->blocks.n - 1];
        buf_open(&b->entries, s->dir->alloc);
    }
    if (s->width)
        buf_span(&b->entries, entry);
    else
        buf_sized(&b->entries, entry);
    s->bytes += b->entries.len - b->size;
    b->size = (uint32_t)b->entries.len;
    b->count++;
    b->wall_ms = wall_ms;
}

void spool_sync_to_disk(struct spool *s)
{
    store_open_block(s);
    if (s->unsynced)
        thread_submit(s->dir->worker, &job_for(s, JOB_SYNC, &(struct block){ 0 })->job);
    s->unsynced = false;
}

void spool_drop_oldest_block(struct spool *s)
{
    CHECK(s->head < s->blocks.n);
    struct block *b = &s->blocks.items[s->head++];
    CHECK(s->bytes >= b->size);
    s->bytes -= b->size;
    buf_close(&b->entries);
    if (s->head * 2 >= s->blocks.n) {
        s->blocks.n -= s->head;
        memmove(s->blocks.items, s->blocks.items + s->head, s->blocks.n * sizeof(*b));
        s->head = 0;
    }
    remove_unused_segments(s);
}

/* ---- reading ---- */

static struct spool_job *read_job(struct spool *s, struct block *b)
{
    CHECK(b->state == BLOCK_STORED || b->state == BLOCK_LOADING);
    struct spool_job *j = job_for(s, JOB_READ, b);
    buf_room(&j->bytes, b->size);
    j->bytes.len = b->size;
    b->state = BLOCK_LOADING;
    return j;
}

static void load(struct spool *s, struct block *b)
{
    if (b && b->state == BLOCK_STORED && !b->entries.len)
        thread_submit(s->dir->worker, &read_job(s, b)->job);
}

void spool_load_block_synchronously(struct spool *s, uint64_t number)
{
    struct block *b = block_with(s, number);
    struct segment_file f = { 0 };
    if (!b || b->state == BLOCK_LOST || b->entries.len)
        return;
    struct spool_job *j = read_job(s, b);
    if (read_block(s, &f, j) != ERR_OK)
        snprintf(j->why, sizeof(j->why), "cannot read: %s", file_why());
    segment_close(&f);
    job_done(&j->job);
}

static struct span skip(const struct spool *s, struct span entries, size_t count)
{
    struct span entry;
    if (s->width)
        return span_from(entries, count * s->width);
    while (count && span_sized(&entries, entries.len, &entry))
        count--;
    return entries;
}

enum spool_read spool_read(struct spool *s, uint64_t number, struct span *entries, size_t *count)
{
    struct block *b = block_with(s, number);
    if (!b || b->state == BLOCK_LOST)
        return SPOOL_MISSING;
    load(s, b);
    /* Prefetch the next block, because most readers are sequential. */
    load(s, block_with(s, b->first + b->count));
    if (b->state == BLOCK_LOADING)
        return SPOOL_LOADING;
    *count = b->first + b->count - number;
    *entries = skip(s, buf_all(&b->entries), number - b->first);
    entries->len -= skip(s, *entries, *count).len;
    return SPOOL_READY;
}

uint64_t spool_last_entry_number(const struct spool *s)
{
    const struct block *b = newest(s);
    return b ? b->first + b->count - 1 : 0;
}

uint64_t spool_first_entry_number_after(const struct spool *s, uint64_t after)
{
    for (size_t at = index_of(s, after + 1); at < s->blocks.n; at++)
        if (s->blocks.items[at].state != BLOCK_LOST)
            return s->blocks.items[at].first > after ? s->blocks.items[at].first : after + 1;
    return 0;
}

uint64_t spool_bytes(const struct spool *s)
{
    return s->bytes;
}

bool spool_get_oldest_block(const struct spool *s, uint64_t *last_entry_number,
                            int64_t *appended_ms)
{
    if (!newest(s))
        return false;
    const struct block *b = &s->blocks.items[s->head];
    *last_entry_number = b->first + b->count - 1;
    *appended_ms = b->wall_ms;
    return true;
}
