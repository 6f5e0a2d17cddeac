/* Transfers a checkpoint file between nodes: reads it on the sender, and stages and installs it on
 * the receiver. */
#include "base/check.h"
#include "node/disk/storage_int.h"

/* ---- sending ---- */

/* The file's tail holds the state machine's last piece, which has a checksum of all earlier ones,
 * and the end block. The checksums of the header and the tail form the offer's id. */
enum { TAIL_BYTES = 64 };

static enum err fill_offer(struct storage_source *source)
{
    uint8_t head[CHECKPOINT_HEAD], tail[TAIL_BYTES];
    struct storage_offer *o = &source->offer;
    uint32_t skipped;
    if (o->size < CHECKPOINT_HEAD + CHECKPOINT_END)
        return ERR_CORRUPT;
    size_t len = o->size < TAIL_BYTES ? (size_t)o->size : TAIL_BYTES;
    enum err e = file_read(source->file, 0, head, CHECKPOINT_HEAD);
    if (e == ERR_OK)
        e = file_read(source->file, o->size - len, tail, len);
    if (e != ERR_OK)
        return e;
    struct span rest = span_from(span_of(head, CHECKPOINT_HEAD), CHECKPOINT_HEAD - 4 - 16);
    bool read =
        span_u64(&rest, &o->index) && span_u64(&rest, &o->term) && span_u32(&rest, &skipped);
    CHECK(read);
    o->id = (uint64_t)crc32c(0, head, CHECKPOINT_HEAD) << 32 | crc32c(0, tail, len);
    o->id += o->id == 0;
    return o->index ? ERR_OK : ERR_CORRUPT;
}

enum err storage_open_outgoing_checkpoint(struct storage *s, struct storage_source *out)
{
    char path[PATH_BYTES];
    uint64_t index;
    enum err e = checkpoint_open_newest_file(s, path, &index, &out->file);
    if (e != ERR_OK)
        return e;
    e = file_size(out->file, &out->offer.size);
    if (e == ERR_OK)
        e = fill_offer(out);
    if (e != ERR_OK)
        file_close(out->file);
    return e;
}

enum err storage_read_outgoing_checkpoint(const struct storage_source *source, uint64_t offset,
                                          void *out, size_t len)
{
    CHECK(offset <= source->offer.size && len <= source->offer.size - offset);
    return file_read(source->file, offset, out, len);
}

void storage_close_outgoing_checkpoint(struct storage_source *source)
{
    file_close(source->file);
    source->file = NULL;
}

/* ---- staging ---- */

static void close_stage(struct storage *s)
{
    if (s->stage)
        file_close(s->stage);
    s->stage = NULL;
    s->stage_offset = 0;
}

void storage_drop_incoming_checkpoint(struct storage *s)
{
    char path[PATH_BYTES];
    close_stage(s);
    if (!s->staged)
        return;
    storage_build_path(s, path, "staged-", s->staged);
    s->staged = 0;
    if (file_remove(path) != ERR_OK)
        return; /* the next start finds the file again */
}

/* Resumes at the last offset that an earlier process has certainly synced. That process wrote past
 * a sync boundary only after the previous sync had returned. */
static enum err resume(struct storage *s, const char *path)
{
    uint64_t size = 0;
    enum err e = file_open(path, FILE_DSYNC, &s->stage);
    if (e != ERR_OK) {
        s->stage = NULL;
        return e;
    }
    e = file_size(s->stage, &size);
    uint64_t synced = size / s->sync_bytes;
    s->stage_offset = synced ? (synced - 1) * s->sync_bytes : 0;
    if (e == ERR_OK && size > s->offer.size)
        e = ERR_NOT_FOUND; /* a different file */
    return e;
}

static enum err start_over(struct storage *s, const char *path)
{
    storage_drop_incoming_checkpoint(s);
    enum err e = file_open(path, FILE_CREATE, &s->stage);
    if (e != ERR_OK) {
        s->stage = NULL;
        return e;
    }
    s->staged = s->offer.id;
    return file_sync_dir(s->dir);
}

static bool same_offer(const struct storage_offer *a, const struct storage_offer *b)
{
    return a->index == b->index && a->term == b->term && a->size == b->size && a->id == b->id;
}

enum err storage_begin_incoming_checkpoint(struct storage *s, const struct storage_offer *o,
                                           uint64_t *offset)
{
    char path[PATH_BYTES];
    *offset = 0;
    if (!o->index || !o->term || !o->id || o->size < CHECKPOINT_HEAD + CHECKPOINT_END)
        return ERR_BAD_REQUEST;
    enum err e = ERR_OK;
    if (!s->stage || !same_offer(&s->offer, o)) {
        close_stage(s);
        s->offer = *o;
        storage_build_path(s, path, "staged-", o->id);
        e = s->staged == o->id ? resume(s, path) : ERR_NOT_FOUND;
        if (e == ERR_NOT_FOUND)
            e = start_over(s, path);
    }
    *offset = s->stage_offset;
    if (e != ERR_OK)
        close_stage(s);
    return e;
}

enum err storage_append_incoming_checkpoint(struct storage *s, uint64_t offset, struct span bytes)
{
    if (!s->stage || offset != s->stage_offset || bytes.len > s->offer.size - offset)
        return ERR_BAD_REQUEST;
    enum err e = file_write(s->stage, offset, bytes);
    if (e != ERR_OK)
        return e;
    s->stage_offset += bytes.len;
    bool due = offset / s->sync_bytes != s->stage_offset / s->sync_bytes;
    return due ? file_sync(s->stage) : ERR_OK;
}

enum err storage_open_incoming_checkpoint(struct storage *s, struct storage_load *l, char *why)
{
    char path[PATH_BYTES];
    storage_build_path(s, path, "staged-", s->offer.id);
    if (!s->stage || s->stage_offset != s->offer.size)
        return storage_format_path_error(ERR_BAD_REQUEST, why, path, "is not all there");
    enum err e = storage_open_checkpoint_file(l, path, why); /* also syncs any cached data */
    if (e != ERR_OK)
        return e;
    if (l->cluster != s->cluster)
        e = storage_format_path_error(ERR_FOREIGN, why, path, "belongs to another cluster");
    else if (l->index != s->offer.index || l->term != s->offer.term || l->size != s->offer.size)
        e = storage_format_path_error(ERR_CORRUPT, why, path, "is not what was offered");
    if (e != ERR_OK)
        storage_close_checkpoint(l);
    return e;
}

/* ---- installing ---- */

/* Step 1: rewrites the header with this node's ids. */
static enum err rewrite_header(struct storage *s, const struct storage_offer *o)
{
    uint8_t head[CHECKPOINT_HEAD];
    const struct numbered *c = &s->checkpoints;
    CHECK(s->stage && !s->part && same_offer(&s->offer, o) && s->stage_offset == o->size);
    CHECK(c->n == 0 || c->items[c->n - 1] < o->index);
    checkpoint_encode_header(s, o->index, o->term, head);
    enum err e = file_write(s->stage, 0, span_of(head, sizeof(head)));
    return e == ERR_OK ? file_sync(s->stage) : e;
}

/* Step 2: truncates the log and raises the term before the checkpoint is renamed. A restart that
 * finds the checkpoint must not find conflicting entries after it, or an older term. */
static enum err truncate_log(struct storage *s, const struct storage_offer *o)
{
    struct buf records;
    bool used;
    uint64_t last = s->last;
    buf_open(&records, s->alloc);
    if (last >= o->index) {
        struct log_record r = { .type = LOG_TRUNCATE, .index = o->index };
        log_batch_record(&records, &r);
        last = o->index - 1;
    }
    if (s->term < o->term) {
        struct log_record r = { .type = LOG_HARD_STATE, .term = o->term };
        log_batch_record(&records, &r);
    }
    enum err e = records.len ? storage_append(s, buf_all(&records), last, 0, &used) : ERR_OK;
    buf_close(&records);
    return e;
}

/* Removes the older checkpoints, which the log no longer reaches back to. */
static enum err remove_older_checkpoints(struct storage *s)
{
    char path[PATH_BYTES];
    struct numbered *c = &s->checkpoints;
    enum err e = ERR_OK;
    for (size_t i = 0; i < c->n && e == ERR_OK; i++) {
        storage_build_path(s, path, "checkpoint-", c->items[i]);
        e = file_remove(path);
    }
    CHECK(c->cap > 0);
    c->items[0] = s->offer.index;
    c->n = 1;
    return e == ERR_OK ? file_sync_dir(s->dir) : e;
}

/* Step 3: renames the staged file to a checkpoint. */
static enum err publish(struct storage *s, const struct storage_offer *o)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    CHECK(s->stage && !s->part && same_offer(&s->offer, o));
    storage_build_path(s, from, "staged-", o->id);
    storage_build_path(s, to, "checkpoint-", o->index);
    if (file_rename(from, to) != ERR_OK || file_sync_dir(s->dir) != ERR_OK)
        return ERR_IO;
    close_stage(s);
    storage_memory_checkpoint_drop(s);
    s->staged = 0;
    return remove_older_checkpoints(s) == ERR_OK ? ERR_OK : ERR_IO;
}

/* Step 4: trims the old log. The old state is gone from disk by now, so no error may claim that
 * nothing has changed. */
static enum err continue_log(struct storage *s, const struct storage_offer *o)
{
    s->last = o->index;
    return storage_trim_log(s, s->last + 1) == ERR_OK ? ERR_OK : ERR_IO;
}

const struct storage_install_step storage_install_steps[STORAGE_INSTALL_STEPS] = {
    { .run = rewrite_header },
    { .run = truncate_log, .on_disk_thread = true },
    { .run = publish },
    { .run = continue_log, .on_disk_thread = true },
};
