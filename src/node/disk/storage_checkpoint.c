/* Writes checkpoints. A file has a header, pieces and an end block, each with a checksum, and is
 * renamed into place after it is synced. */
#include "base/check.h"
#include "node/disk/storage_int.h"

static enum err append_bytes(struct storage *s, struct span bytes)
{
    enum err e = file_write(s->part, s->part_offset, bytes);
    uint64_t before = s->part_offset;
    s->part_offset += bytes.len;
    uint64_t step = s->sync_bytes < SYNC_STEP_BYTES ? s->sync_bytes : SYNC_STEP_BYTES;
    if (e == ERR_OK && before / step != s->part_offset / step)
        e = file_sync(s->part);
    return e;
}

/* Wraps a caller's array as a buf. The writer thread must not allocate, because the allocator
 * belongs to the disk thread. */
static struct buf in_place(uint8_t *room, size_t size)
{
    return (struct buf){ .data = room, .cap = size };
}

void checkpoint_encode_header(const struct storage *s, uint64_t index, uint64_t term,
                              uint8_t room[CHECKPOINT_HEAD])
{
    struct buf b = in_place(room, CHECKPOINT_HEAD);
    buf_u32(&b, CHECKPOINT_HEAD_MAGIC);
    buf_u32(&b, CHECKPOINT_FORMAT);
    buf_u64(&b, s->cluster);
    buf_u64(&b, s->member);
    buf_u64(&b, index);
    buf_u64(&b, term);
    buf_u32(&b, crc32c(0, b.data, b.len));
    CHECK(b.len == CHECKPOINT_HEAD);
}

static enum err begin_checkpoint(struct storage *s, uint64_t index, uint64_t term, bool aside)
{
    char path[PATH_BYTES];
    uint8_t room[CHECKPOINT_HEAD];
    CHECK(!s->part && index > 0);
    s->part_aside = aside;
    storage_build_path(s, path, "checkpoint.part", 0);
    enum err e = file_open(path, aside ? FILE_MEMORY : FILE_CREATE, &s->part);
    if (e != ERR_OK) {
        s->part = NULL;
        return e;
    }
    s->part_index = index;
    s->part_offset = s->part_blocks = s->part_bytes = 0;
    checkpoint_encode_header(s, index, term, room);
    return append_bytes(s, span_of(room, sizeof(room)));
}

enum err storage_checkpoint_begin(struct storage *s, uint64_t index, uint64_t term)
{
    return begin_checkpoint(s, index, term, false);
}

enum err storage_memory_checkpoint_begin(struct storage *s, uint64_t index, uint64_t term)
{
    storage_memory_checkpoint_drop(s);
    return begin_checkpoint(s, index, term, true);
}

void storage_memory_checkpoint_drop(struct storage *s)
{
    if (s->aside)
        file_close(s->aside);
    s->aside = NULL;
}

enum err storage_checkpoint_write_piece(struct storage *s, struct span piece)
{
    uint8_t room[CHECKPOINT_PIECE];
    struct buf b = in_place(room, sizeof(room));
    CHECK(s->part && piece.len > 0 && piece.len <= STORAGE_PIECE_MAX);
    buf_u32(&b, CHECKPOINT_PIECE_MAGIC);
    buf_u32(&b, 0);
    buf_u32(&b, (uint32_t)piece.len);
    buf_u32(&b, (uint32_t)s->part_blocks);
    CHECK(b.len == CHECKPOINT_PIECE);
    b.len = 4;
    buf_u32(&b, crc32c(crc32c(0, room + 8, 8), piece.data, piece.len));
    s->part_blocks++;
    s->part_bytes += piece.len;
    enum err e = append_bytes(s, span_of(room, CHECKPOINT_PIECE));
    return e == ERR_OK ? append_bytes(s, piece) : e;
}

/* Removes all but the newest `kept` checkpoints. A failed removal is left to the next start. */
static enum err remove_oldest(struct storage *s, size_t kept)
{
    char path[PATH_BYTES];
    struct numbered *c = &s->checkpoints;
    enum err e = ERR_OK;
    while (c->n > kept) {
        storage_build_path(s, path, "checkpoint-", c->items[0]);
        enum err removed = file_remove(path);
        if (removed != ERR_OK && removed != ERR_NOT_FOUND)
            e = removed;
        c->n--;
        memmove(c->items, c->items + 1, c->n * sizeof(uint64_t));
    }
    return e;
}

enum err storage_remove_older_checkpoints(struct storage *s, uint64_t *log_from,
                                          uint64_t *kept_bytes)
{
    char path[PATH_BYTES];
    struct file *f;
    *log_from = *kept_bytes = 0;
    if (!s->checkpoints.n)
        return ERR_OK;
    uint64_t newest = s->checkpoints.items[s->checkpoints.n - 1];
    storage_build_path(s, path, "checkpoint-", newest);
    enum err e = file_open(path, FILE_READ, &f);
    if (e != ERR_OK)
        return e;
    e = file_size(f, kept_bytes);
    file_close(f);
    /* The sync that should have made the newest one durable may have failed. */
    if (e == ERR_OK)
        e = file_sync_dir(s->dir);
    if (e == ERR_OK)
        e = remove_oldest(s, 1);
    if (e == ERR_OK)
        *log_from = newest + 1;
    return e;
}

/* Registers the new checkpoint and removes old ones, with one directory sync for both. If only the
 * removals reach the disk, the previous checkpoint and the log after it remain. */
static enum err prune_checkpoints(struct storage *s, uint64_t *log_from)
{
    struct numbered *c = &s->checkpoints;
    if (c->n == 0 || c->items[c->n - 1] != s->part_index) {
        CHECK(c->n < c->cap);
        c->items[c->n++] = s->part_index;
    }
    enum err e = remove_oldest(s, STORAGE_CHECKPOINTS);
    /* The new checkpoint supersedes the staged one. */
    if (!s->stage || s->offer.index <= s->part_index)
        storage_drop_incoming_checkpoint(s);
    /* A single checkpoint has no older one to fall back on, so the whole log is kept. */
    *log_from = c->n == STORAGE_CHECKPOINTS ? c->items[0] + 1 : 0;
    enum err synced = file_sync_dir(s->dir);
    return e == ERR_OK ? synced : e;
}

enum err storage_checkpoint_commit(struct storage *s, uint64_t *log_from)
{
    char part[PATH_BYTES], path[PATH_BYTES];
    uint8_t room[CHECKPOINT_END];
    struct buf b = in_place(room, sizeof(room));
    buf_u32(&b, CHECKPOINT_END_MAGIC);
    buf_u32(&b, 0);
    buf_u64(&b, s->part_blocks);
    buf_u64(&b, s->part_bytes);
    CHECK(s->part && b.len == CHECKPOINT_END);
    b.len = 4;
    buf_u32(&b, crc32c(0, room + 8, CHECKPOINT_END - 8));
    enum err e = append_bytes(s, span_of(room, CHECKPOINT_END));
    if (e == ERR_OK)
        e = file_sync(s->part);
    if (e != ERR_OK)
        return e;
    if (s->part_aside) {
        s->aside = s->part;
        s->aside_index = s->part_index;
        s->part = NULL;
        *log_from = 0;
        return ERR_OK;
    }
    file_close(s->part);
    s->part = NULL;
    storage_memory_checkpoint_drop(s);
    storage_build_path(s, part, "checkpoint.part", 0);
    storage_build_path(s, path, "checkpoint-", s->part_index);
    e = file_rename(part, path);
    return e == ERR_OK ? prune_checkpoints(s, log_from) : e;
}

void storage_checkpoint_cancel(struct storage *s)
{
    char path[PATH_BYTES];
    if (s->part)
        file_close(s->part);
    s->part = NULL;
    if (s->part_aside)
        return;
    storage_build_path(s, path, "checkpoint.part", 0);
    if (file_remove(path) != ERR_OK)
        return; /* storage_open removes it */
}

enum err checkpoint_open_newest_file(struct storage *s, char path[PATH_BYTES], uint64_t *index,
                                     struct file **out)
{
    const struct numbered *c = &s->checkpoints;
    *index = c->n ? c->items[c->n - 1] : 0;
    if (s->aside && s->aside_index >= *index) {
        *index = s->aside_index;
        storage_build_path(s, path, "checkpoint in memory", 0);
        return file_share(s->aside, out);
    }
    if (!*index)
        return ERR_NOT_FOUND;
    storage_build_path(s, path, "checkpoint-", *index);
    return file_open(path, FILE_CACHED, out);
}
