/* Opens a data directory, manages its identity file, and appends to and trims the log. */
#include "node/disk/disk.h"
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/prng.h"
#include "base/vec.h"
#include "io/file/file.h"
#include "node/disk/storage_int.h"

/* ---- paths and errors ---- */

void storage_build_path(const struct storage *s, char out[PATH_BYTES], const char *format,
                        uint64_t number)
{
    int n = snprintf(out, PATH_BYTES, "%s/", s->dir);
    CHECK(n > 0 && n < PATH_BYTES);
    int more = snprintf(out + n, (size_t)(PATH_BYTES - n), "%s", format);
    CHECK(more > 0 && more < PATH_BYTES - n);
    if (number)
        snprintf(out + n + more, (size_t)(PATH_BYTES - n - more), "%016llx",
                 (unsigned long long)number);
}

enum err storage_format_path_error(enum err e, char *why, const char *path, const char *what)
{
    snprintf(why, STORAGE_WHY_MAX, "%.400s: %.500s", path, what);
    return e;
}

enum err storage_format_system_error(enum err e, char *why)
{
    snprintf(why, STORAGE_WHY_MAX, "%.900s", file_why());
    return e;
}

/* ---- identity: magic, format, cluster, member, incarnation, checksum ---- */

enum {
    IDENTITY_MAGIC = 0x49464e43, /* "CNFI" */
    IDENTITY_FORMAT = 2,
    IDENTITY_BYTES = 36,
    IDENTITY_BYTES_1 = 28,     /* format 1 has no incarnation */
    IDENTITY_BYTES_MAX = 4096, /* for any format; the last four bytes are the checksum */
};

static enum err write_identity(struct storage *s, const char *path)
{
    struct buf b;
    struct file *f;
    char part[PATH_BYTES];
    buf_open(&b, s->alloc);
    buf_u32(&b, IDENTITY_MAGIC);
    buf_u32(&b, IDENTITY_FORMAT);
    buf_u64(&b, s->cluster);
    buf_u64(&b, s->member);
    buf_u64(&b, s->incarnation);
    buf_u32(&b, crc32c(0, b.data, b.len));
    storage_build_path(s, part, "identity.part", 0);
    enum err e = file_open(part, FILE_CREATE, &f);
    if (e == ERR_OK) {
        e = file_write(f, 0, buf_all(&b));
        if (e == ERR_OK)
            e = file_sync(f);
        file_close(f);
    }
    if (e == ERR_OK)
        e = file_rename(part, path);
    if (e == ERR_OK)
        e = file_sync_dir(s->dir);
    buf_close(&b);
    return e;
}

/* Sets *lacks if the file has the old format without an incarnation. */
static enum err read_identity(struct storage *s, struct file *f, const char *path, bool *lacks,
                              char *why)
{
    uint8_t bytes[IDENTITY_BYTES_MAX];
    uint64_t size = 0;
    enum err e = file_size(f, &size);
    if (e == ERR_OK && (size < IDENTITY_BYTES_1 || size > IDENTITY_BYTES_MAX))
        return storage_format_path_error(ERR_CORRUPT, why, path,
                                         "has the wrong size; " STORAGE_REPAIR);
    if (e == ERR_OK)
        e = file_read(f, 0, bytes, size);
    if (e != ERR_OK)
        return storage_format_system_error(e, why);
    struct span rest = span_of(bytes, size), end = span_of(bytes + size - 4, 4);
    uint32_t magic = 0, format = 0, crc = 0;
    bool read = span_u32(&rest, &magic) && span_u32(&rest, &format) &&
                span_u64(&rest, &s->cluster) && span_u64(&rest, &s->member) && span_u32(&end, &crc);
    CHECK(read);
    if (magic == IDENTITY_MAGIC && crc == crc32c(0, bytes, size - 4) && format > IDENTITY_FORMAT)
        return storage_format_path_error(ERR_FORMAT, why, path, STORAGE_NEWER);
    bool first = format == 1 && size == IDENTITY_BYTES_1;
    bool whole = first || (format == IDENTITY_FORMAT && size == IDENTITY_BYTES);
    if (magic != IDENTITY_MAGIC || crc != crc32c(0, bytes, size - 4) || !whole)
        return storage_format_path_error(ERR_CORRUPT, why, path, "is damaged; " STORAGE_REPAIR);
    read = first || span_u64(&rest, &s->incarnation);
    CHECK(read);
    *lacks = first;
    return ERR_OK;
}

/* Reads or creates the identity. A new directory gets its identity first, so data without an
 * identity is an error. */
static enum err load_identity(struct storage *s, char *why)
{
    char path[PATH_BYTES];
    struct file *f;
    bool lacks = false;
    storage_build_path(s, path, "identity", 0);
    enum err e = file_open(path, FILE_READ, &f);
    if (e == ERR_NOT_FOUND && s->unfinished)
        return storage_format_path_error(
            ERR_BAD_REQUEST, why, s->dir,
            "a restore into it is not complete; do it again, or wait for it");
    if (e == ERR_NOT_FOUND && (s->segments.n || s->checkpoints.n))
        return storage_format_path_error(
            ERR_CORRUPT, why, path,
            "is missing, but there is a log or a checkpoint; " STORAGE_REPAIR);
    if (e == ERR_NOT_FOUND) {
        e = write_identity(s, path);
        return e == ERR_OK ? e : storage_format_system_error(e, why);
    }
    if (e != ERR_OK)
        return storage_format_system_error(e, why);
    e = read_identity(s, f, path, &lacks, why);
    file_close(f);
    if (e != ERR_OK || !lacks)
        return e;
    e = write_identity(s, path);
    return e == ERR_OK ? e : storage_format_system_error(e, why);
}

/* ---- opening ---- */

static void index_file(void *context, const char *name)
{
    struct storage *s = context;
    char *end;
    struct numbered *list = NULL;
    const char *digits = NULL;
    s->unfinished = s->unfinished || strncmp(name, RESTORE_PREFIX, sizeof(RESTORE_PREFIX) - 1) == 0;
    if (strncmp(name, "log-", 4) == 0) {
        list = &s->segments;
        digits = name + 4;
    } else if (strncmp(name, "spare-", 6) == 0) {
        list = &s->spares;
        digits = name + 6;
    } else if (strncmp(name, "part-", 5) == 0) {
        list = &s->parts;
        digits = name + 5;
    } else if (strncmp(name, "staged-", 7) == 0) {
        list = &s->staged_found;
        digits = name + 7;
    } else if (strncmp(name, "checkpoint-", 11) == 0) {
        list = &s->checkpoints;
        digits = name + 11;
    }
    if (!list || strlen(digits) != 16)
        return;
    uint64_t number = strtoull(digits, &end, 16);
    if (*end || !number)
        return;
    VEC_PUSH(list, s->alloc, number);
    for (size_t i = list->n - 1; i > 0 && list->items[i - 1] > number; i--) {
        list->items[i] = list->items[i - 1];
        list->items[i - 1] = number;
    }
}

static uint32_t smallest_segment_bytes(const struct storage *s)
{
    return s->segment_bytes / SMALL_SEGMENT_DIVISOR;
}

/* Sets *out to the size of a spare or segment, or to 0 if no segment can have its size. */
static enum err read_segment_size(const struct storage *s, const char *path, uint32_t *out)
{
    uint64_t size = 0;
    struct file *f;
    /* FILE_READ would evict the file's pages, which the log is about to overwrite. */
    enum err e = file_open(path, FILE_CACHED, &f);
    if (e != ERR_OK)
        return e;
    e = file_size(f, &size);
    file_close(f);
    *out = 0;
    for (uint32_t bytes = s->segment_bytes; bytes >= smallest_segment_bytes(s); bytes /= 2)
        if (size == bytes)
            *out = bytes;
    return e;
}

/* Keeps one spare and renames it to number 1, so that the numbers that the threads assign next are
 * unused. A directory without a log also keeps a spare of the disk thread for its first segment. */
static enum err tidy_spares(struct storage *s)
{
    char path[PATH_BYTES], first[PATH_BYTES];
    uint64_t kept = 0;
    enum err e = ERR_OK;
    for (size_t i = 0; i < s->spares.n && e == ERR_OK; i++) {
        uint32_t bytes = 0;
        uint64_t number = s->spares.items[i];
        bool is_first_segment = !s->segments.n && !s->recycled.n && number & SPARE_OF_DISK_THREAD;
        storage_build_path(s, path, "spare-", number);
        if (!kept || is_first_segment)
            e = read_segment_size(s, path, &bytes);
        if (is_first_segment && bytes == s->segment_bytes) {
            VEC_PUSH(&s->recycled, s->alloc, number);
        } else if (e == ERR_OK && bytes && !kept) {
            kept = number;
            s->spare_found_bytes = bytes;
        } else if (e == ERR_OK) {
            e = file_remove(path);
        }
    }
    storage_build_path(s, path, "spare-", kept);
    storage_build_path(s, first, "spare-", 1);
    if (e == ERR_OK && kept > 1)
        e = file_rename(path, first);
    s->spare_found = kept ? 1 : 0;
    return e;
}

/* Removes the partial files that a crash left behind. */
static enum err tidy_up(struct storage *s)
{
    static const char *const parts[] = { "checkpoint.part", "identity.part" };
    char path[PATH_BYTES];
    enum err e = tidy_spares(s);
    for (size_t i = 0; i < s->parts.n && e == ERR_OK; i++) {
        storage_build_path(s, path, "part-", s->parts.items[i]);
        e = file_remove(path);
    }
    for (size_t i = 0; i < s->staged_found.n && e == ERR_OK; i++) { /* keeps one for resuming */
        storage_build_path(s, path, "staged-", s->staged);
        if (s->staged)
            e = file_remove(path);
        s->staged = s->staged_found.items[i];
    }
    for (size_t i = 0; i < 2 && e == ERR_OK; i++) {
        storage_build_path(s, path, parts[i], 0);
        e = file_remove(path);
        e = e == ERR_NOT_FOUND ? ERR_OK : e;
    }
    /* A killed process may have left directory entries that are not durable yet, and we depend on
     * them. */
    return e == ERR_OK ? file_sync_dir(s->dir) : e;
}

static enum err lock_and_scan(struct storage *s, char *why)
{
    char path[PATH_BYTES];
    storage_build_path(s, path, "LOCK", 0);
    enum err e = file_make_dir(s->dir);
    if (e == ERR_OK)
        e = file_open(path, FILE_LOCK, &s->lock);
    if (e == ERR_LOCKED)
        return storage_format_path_error(e, why, s->dir,
                                         "is in use by another confman; stop that one first");
    if (e == ERR_OK)
        e = file_list(s->dir, index_file, s);
    return e == ERR_OK ? e : storage_format_system_error(e, why);
}

enum err storage_check_dir_initialized(const char *dir, bool *out)
{
    char path[PATH_BYTES];
    struct file *f;
    int n = snprintf(path, PATH_BYTES, "%s/identity", dir);
    if (n < 0 || n >= PATH_BYTES)
        return ERR_BAD_REQUEST;
    enum err e = file_open(path, FILE_READ, &f);
    *out = e == ERR_OK;
    if (e == ERR_OK)
        file_close(f);
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

uint64_t storage_read_cluster_id(const char *dir)
{
    char path[PATH_BYTES], why[STORAGE_WHY_MAX];
    struct storage s = { 0 };
    struct file *f;
    bool lacks;
    int n = snprintf(path, PATH_BYTES, "%s/identity", dir);
    if (n < 0 || n >= PATH_BYTES || file_open(path, FILE_READ, &f) != ERR_OK)
        return 0;
    enum err e = read_identity(&s, f, path, &lacks, why);
    file_close(f);
    return e == ERR_OK ? s.cluster : 0;
}

enum err storage_open(struct alloc *alloc, const struct storage_options *o, struct storage **out,
                      char *why)
{
    if (strlen(o->dir) >= PATH_BYTES - 64)
        return storage_format_path_error(ERR_BAD_REQUEST, why, o->dir, "the path is too long");
    struct storage *s = mem_zero(alloc, sizeof(*s));
    s->alloc = alloc;
    snprintf(s->dir, sizeof(s->dir), "%s", o->dir);
    s->cluster = o->cluster;
    s->member = o->member;
    s->incarnation = o->incarnation;
    CHECK(o->incarnation != 0);
    s->salts.state = o->salt;
    s->segment_bytes = o->segment_bytes;
    s->starts_small = o->starts_small;
    s->sync_bytes = o->segment_bytes / SYNCS_OF_A_SEGMENT;
    buf_open(&s->batch, alloc);
    enum err e = lock_and_scan(s, why);
    if (e == ERR_OK)
        e = load_identity(s, why);
    if (e == ERR_OK) {
        e = tidy_up(s);
        if (e != ERR_OK)
            storage_format_system_error(e, why);
    }
    if (e != ERR_OK) {
        storage_close(s);
        return e;
    }
    VEC_RESERVE(&s->checkpoints, alloc, s->checkpoints.n + 1);
    *out = s;
    return ERR_OK;
}

void storage_close(struct storage *s)
{
    if (s->file)
        file_close(s->file);
    if (s->part)
        file_close(s->part);
    if (s->stage)
        file_close(s->stage);
    storage_memory_checkpoint_drop(s);
    if (s->lock)
        file_close(s->lock);
    buf_close(&s->batch);
    VEC_CLOSE(&s->segments, s->alloc);
    VEC_CLOSE(&s->firsts, s->alloc);
    VEC_CLOSE(&s->recycled, s->alloc);
    VEC_CLOSE(&s->spares, s->alloc);
    VEC_CLOSE(&s->parts, s->alloc);
    VEC_CLOSE(&s->staged_found, s->alloc);
    VEC_CLOSE(&s->checkpoints, s->alloc);
    mem_free(s->alloc, s, sizeof(*s));
}

uint64_t storage_cluster_id(const struct storage *s)
{
    return s->cluster;
}

uint64_t storage_member_id(const struct storage *s)
{
    return s->member;
}

uint64_t storage_leftover_spare_segment(const struct storage *s)
{
    return s->spare_found;
}

uint32_t storage_leftover_spare_bytes(const struct storage *s)
{
    return s->spare_found_bytes;
}

uint64_t storage_dropped_log_bytes(const struct storage *s)
{
    return s->dropped_bytes;
}

uint64_t storage_available_disk_bytes(const struct storage *s)
{
    return file_free_bytes(s->dir);
}

/* ---- appending ---- */

/* A small log has two segments of the smallest size, and then doubles with each. */
uint32_t storage_next_segment_bytes(const struct storage *s)
{
    const struct log_segment *newest = &s->writer.segment;
    if (!s->file)
        return s->starts_small ? smallest_segment_bytes(s) : s->segment_bytes;
    if (newest->size >= s->segment_bytes / 2)
        return s->segment_bytes;
    return newest->number == 1 ? newest->size : 2 * newest->size;
}

uint32_t storage_newest_segment_bytes(const struct storage *s)
{
    return s->file ? s->writer.segment.size : 0;
}

uint32_t storage_unused_segment_bytes(const struct storage *s)
{
    return s->file ? (uint32_t)(s->writer.segment.size - s->offset) : 0;
}

enum err storage_preallocate_segment(struct storage *s, uint64_t number, uint32_t bytes)
{
    static const uint8_t zeros[64 << 10];
    char part[PATH_BYTES], path[PATH_BYTES];
    struct file *f;
    storage_build_path(s, part, "part-", number); /* the two threads use different numbers */
    storage_build_path(s, path, "spare-", number);
    enum err e = file_open(part, FILE_CREATE, &f);
    if (e != ERR_OK)
        return e;
    bool in_background = !(number & SPARE_OF_DISK_THREAD);
    for (uint64_t at = 0; at < bytes && e == ERR_OK; at += sizeof(zeros)) {
        e = file_write(f, at,
                       span_of(zeros, bytes - at < sizeof(zeros) ? bytes - at : sizeof(zeros)));
        if (e == ERR_OK && in_background && at && at % SYNC_STEP_BYTES == 0)
            e = file_sync(f);
    }
    if (e == ERR_OK)
        e = file_sync(f);
    file_close(f);
    if (e == ERR_OK)
        e = file_rename(part, path);
    if (e == ERR_OK)
        return file_sync_dir(s->dir);
    enum err removed = file_remove(part); /* a partial file only wastes space */
    return removed == ERR_IO ? removed : e;
}

/* Turns a spare file into the next segment. The header is durable before the rename. Returns
 * ERR_DISK_FULL only if nothing has changed yet. */
static enum err begin_segment(struct storage *s, uint64_t spare, uint32_t bytes)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    struct file *f;
    struct log_writer next = s->writer;
    next.segment = (struct log_segment){ .number = s->writer.segment.number + 1,
                                         .salt = prng_next(&s->salts),
                                         .cluster = s->cluster,
                                         .member = s->member,
                                         .index_first = s->last + 1,
                                         .batch_first = s->writer.batch_next,
                                         .chain = s->writer.chain,
                                         .size = bytes };
    storage_build_path(s, from, "spare-", spare);
    storage_build_path(s, to, "log-", next.segment.number);
    enum err e = file_open(from, FILE_DSYNC, &f);
    if (e != ERR_OK)
        return e;
    buf_reset(&s->batch);
    log_segment_encode(&next.segment, &s->batch);
    e = file_write(f, 0, buf_all(&s->batch));
    if (e == ERR_OK && (file_rename(from, to) != ERR_OK || file_sync_dir(s->dir) != ERR_OK))
        e = ERR_IO;
    if (e != ERR_OK) {
        file_close(f);
        return e;
    }
    if (s->file)
        file_close(s->file);
    s->file = f;
    s->writer = next;
    s->offset = LOG_BLOCK;
    VEC_PUSH(&s->segments, s->alloc, next.segment.number);
    VEC_PUSH(&s->firsts, s->alloc, next.segment.index_first);
    return ERR_OK;
}

static enum err ensure_segment_space(struct storage *s, size_t size, uint64_t spare, bool *used)
{
    if (s->file && s->offset + size <= s->writer.segment.size)
        return ERR_OK;
    if (s->recycled.n) {
        enum err e = begin_segment(s, s->recycled.items[s->recycled.n - 1], s->segment_bytes);
        s->recycled.n -= e == ERR_OK;
        return e;
    }
    char path[PATH_BYTES];
    uint32_t bytes = 0;
    storage_build_path(s, path, "spare-", spare);
    enum err e = spare ? read_segment_size(s, path, &bytes) : ERR_OK;
    bool given = LOG_BLOCK + size <= bytes;
    if (e == ERR_OK && !given) { /* no spare is ready, or it is too small: create one now */
        spare = SPARE_OF_DISK_THREAD | (s->writer.segment.number + 1);
        bytes = storage_next_segment_bytes(s);
        while (LOG_BLOCK + size > bytes)
            bytes *= 2;
        e = storage_preallocate_segment(s, spare, bytes);
    }
    if (e == ERR_OK)
        e = begin_segment(s, spare, bytes);
    *used = given && e == ERR_OK;
    return e;
}

uint64_t storage_data_dir_id(const struct storage *s)
{
    return s->incarnation;
}

bool storage_is_new(const struct storage *s)
{
    return !s->used;
}

void storage_track_log_record(struct storage *s, const struct log_record *r)
{
    s->used = true;
    switch (r->type) {
    case LOG_ENTRY:
        s->last = r->index;
        return;
    case LOG_HARD_STATE:
        s->term = r->term;
        s->vote = r->vote;
        return;
    case LOG_COMMIT:
        return;
    case LOG_TRUNCATE:
        s->last = r->index - 1;
        return;
    }
    UNREACHABLE("a known record type");
}

enum err storage_append(struct storage *s, struct span records, uint64_t last, uint64_t spare,
                        bool *used)
{
    /* Reserves space for the batch header and a hard state record before the caller's records. */
    size_t size = (LOG_BLOCK + records.len + LOG_BLOCK) / LOG_BLOCK * LOG_BLOCK;
    CHECK(LOG_BLOCK + size <= s->segment_bytes);
    *used = false;
    enum err e = ensure_segment_space(s, size, spare, used);
    if (e != ERR_OK)
        return e;
    buf_reset(&s->batch);
    log_batch_begin(&s->writer, &s->batch);
    /* The older segment with the hard state may be trimmed. */
    if (s->offset == LOG_BLOCK && s->term) {
        struct log_record r = { .type = LOG_HARD_STATE, .term = s->term, .vote = s->vote };
        log_batch_record(&s->batch, &r);
    }
    buf_span(&s->batch, records);
    /* Parse the records while they are in the CPU cache. A failed write ends the use of the log, so
     * it does not matter that they are tracked before they are durable. */
    while (records.len) {
        struct log_record r;
        enum err known = log_record_next(&records, &r);
        CHECK(known == ERR_OK);
        storage_track_log_record(s, &r);
    }
    CHECK(s->last == last);
    log_batch_end(&s->writer, &s->batch, 0);
    e = file_write(s->file, s->offset, buf_all(&s->batch));
    /* The segment is preallocated, so even a "disk full" error here means that the disk is
     * unreliable. */
    if (e != ERR_OK)
        return ERR_IO;
    s->offset += s->batch.len;
    buf_shrink(&s->batch, BATCH_KEEP);
    return ERR_OK;
}

/* Recycles or removes the oldest segment. The directory is synced before the next segment is
 * touched, so a crash leaves no gap in the log. Only segments of the full size are recycled. */
static enum err release_oldest_segment(struct storage *s)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    uint64_t spare = SPARE_OF_DISK_THREAD | s->segments.items[0];
    uint32_t bytes = 0;
    storage_build_path(s, from, "log-", s->segments.items[0]);
    storage_build_path(s, to, "spare-", spare);
    enum err e = read_segment_size(s, from, &bytes);
    bool again = s->recycled.n < RECYCLED_MAX && bytes == s->segment_bytes;
    if (e == ERR_OK)
        e = again ? file_rename(from, to) : file_remove(from);
    if (e == ERR_OK && again)
        VEC_PUSH(&s->recycled, s->alloc, spare);
    if (e != ERR_OK && e != ERR_NOT_FOUND) /* already gone if the last sync failed */
        return e;
    e = file_sync_dir(s->dir);
    if (e != ERR_OK)
        return e;
    s->segments.n--;
    s->firsts.n--;
    memmove(s->segments.items, s->segments.items + 1, s->segments.n * sizeof(uint64_t));
    memmove(s->firsts.items, s->firsts.items + 1, s->firsts.n * sizeof(uint64_t));
    return ERR_OK;
}

/* True if trimming at index frees segment i, provided that it frees the older ones. */
static bool is_trimmable(const struct storage *s, size_t i, uint64_t index)
{
    /* While the newest segment is empty, the hard state is only in the previous one. */
    size_t kept = s->offset > LOG_BLOCK ? 1 : 2;
    /* Segment i ends where i + 1 begins. */
    return s->segments.n > i + kept && s->firsts.items[i + 1] <= index;
}

enum err storage_trim_log(struct storage *s, uint64_t index)
{
    enum err e = ERR_OK;
    CHECK(index <= s->last + 1);
    while (e == ERR_OK && is_trimmable(s, 0, index))
        e = release_oldest_segment(s);
    return e;
}

enum err storage_remove_spare_segment(struct storage *s, uint64_t number)
{
    char path[PATH_BYTES];
    storage_build_path(s, path, "spare-", number);
    return file_remove(path);
}

enum err storage_shrink_log(struct storage *s, uint64_t index)
{
    enum err e = storage_trim_log(s, index);
    while (e == ERR_OK && s->recycled.n) /* a failed removal is left to the next start */
        e = storage_remove_spare_segment(s, s->recycled.items[--s->recycled.n]);
    return e;
}

uint64_t storage_trimmable_bytes(const struct storage *s, uint64_t index)
{
    char path[PATH_BYTES];
    uint64_t sum = 0;
    for (size_t i = 0; is_trimmable(s, i, index); i++) {
        uint32_t bytes = 0;
        storage_build_path(s, path, "log-", s->segments.items[i]);
        if (read_segment_size(s, path, &bytes) == ERR_OK)
            sum += bytes;
    }
    return sum;
}
