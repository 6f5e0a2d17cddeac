/* Reads and verifies a checkpoint file: the header, the pieces and the end block. */
#include <stdio.h>
#include "base/check.h"
#include "node/disk/storage_int.h"

enum err checkpoint_format_corruption_error(const struct storage_load *l, uint64_t offset,
                                            char *why)
{
    snprintf(why, STORAGE_WHY_MAX, "%.400s: damaged at byte %llu", l->path,
             (unsigned long long)offset);
    return ERR_CORRUPT;
}

static enum err damaged(const struct storage_load *l, char *why)
{
    return checkpoint_format_corruption_error(l, l->offset, why);
}

static enum err read_bytes(struct storage_load *l, void *out, size_t len, char *why)
{
    if (l->size - l->offset < len)
        return damaged(l, why);
    enum err e = file_read(l->file, l->offset, out, len);
    if (e != ERR_OK)
        return storage_format_system_error(e, why);
    l->offset += len;
    return ERR_OK;
}

static enum err read_head(struct storage_load *l, char *why)
{
    uint8_t bytes[CHECKPOINT_HEAD];
    uint32_t magic = 0, format = 0, crc = 0;
    enum err e = read_bytes(l, bytes, CHECKPOINT_HEAD, why);
    if (e != ERR_OK)
        return e;
    struct span rest = span_of(bytes, CHECKPOINT_HEAD);
    bool read = span_u32(&rest, &magic) && span_u32(&rest, &format) &&
                span_u64(&rest, &l->cluster) && span_u64(&rest, &l->member) &&
                span_u64(&rest, &l->index) && span_u64(&rest, &l->term) && span_u32(&rest, &crc);
    CHECK(read);
    l->offset = 0;
    if (magic != CHECKPOINT_HEAD_MAGIC || crc != crc32c(0, bytes, CHECKPOINT_HEAD - 4))
        return damaged(l, why);
    l->offset = CHECKPOINT_HEAD;
    if (format != CHECKPOINT_FORMAT)
        return storage_format_path_error(ERR_FORMAT, why, l->path, STORAGE_NEWER);
    return l->index ? ERR_OK : damaged(l, why);
}

/* Takes ownership of the file, even on error. */
static enum err begin_load(struct storage_load *l, const char *path, struct file *file, char *why)
{
    *l = (struct storage_load){ .file = file };
    snprintf(l->path, sizeof(l->path), "%s", path);
    alloc_heap(&l->alloc);
    buf_open(&l->piece, &l->alloc);
    enum err e = file_size(l->file, &l->size);
    e = e == ERR_OK ? read_head(l, why) : storage_format_system_error(e, why);
    if (e != ERR_OK)
        storage_close_checkpoint(l);
    return e;
}

enum err storage_open_checkpoint_file(struct storage_load *l, const char *path, char *why)
{
    struct file *file;
    why[0] = 0;
    if (strlen(path) >= STORAGE_PATH_MAX)
        return storage_format_path_error(ERR_BAD_REQUEST, why, path, "the path is too long");
    enum err e = file_open(path, FILE_READ, &file);
    return e == ERR_OK ? begin_load(l, path, file, why) : storage_format_system_error(e, why);
}

enum err storage_load_outgoing_checkpoint(struct storage_load *l,
                                          const struct storage_source *source, char *why)
{
    struct file *file;
    enum err e = file_share(source->file, &file);
    return e == ERR_OK ? begin_load(l, "the newest checkpoint", file, why)
                       : storage_format_system_error(e, why);
}

void storage_rewind_checkpoint(struct storage_load *l)
{
    l->offset = CHECKPOINT_HEAD;
    l->pieces = l->bytes = 0;
}

void storage_close_checkpoint(struct storage_load *l)
{
    file_close(l->file);
    buf_close(&l->piece);
    CHECK(l->alloc.used == 0);
}

static enum err read_end(struct storage_load *l, const uint8_t head[CHECKPOINT_PIECE], char *why)
{
    uint8_t all[CHECKPOINT_END];
    uint32_t crc = 0, magic = 0;
    uint64_t pieces = 0, bytes = 0;
    memcpy(all, head, CHECKPOINT_PIECE);
    enum err e = read_bytes(l, all + CHECKPOINT_PIECE, CHECKPOINT_END - CHECKPOINT_PIECE, why);
    if (e != ERR_OK)
        return e;
    struct span s = span_of(all, CHECKPOINT_END);
    bool read =
        span_u32(&s, &magic) && span_u32(&s, &crc) && span_u64(&s, &pieces) && span_u64(&s, &bytes);
    CHECK(read);
    bool whole = crc == crc32c(0, all + 8, CHECKPOINT_END - 8) && pieces == l->pieces &&
                 bytes == l->bytes && l->offset == l->size;
    return whole ? ERR_END : damaged(l, why);
}

enum err checkpoint_read_next_piece(struct storage_load *l, struct buf *out, char *why)
{
    uint8_t head[CHECKPOINT_PIECE];
    uint32_t magic = 0, crc = 0, size = 0, number = 0;
    enum err e = read_bytes(l, head, CHECKPOINT_PIECE, why);
    if (e != ERR_OK)
        return e;
    struct span rest = span_of(head, CHECKPOINT_PIECE);
    bool read = span_u32(&rest, &magic) && span_u32(&rest, &crc) && span_u32(&rest, &size) &&
                span_u32(&rest, &number);
    CHECK(read);
    if (magic == CHECKPOINT_END_MAGIC)
        return read_end(l, head, why);
    if (magic != CHECKPOINT_PIECE_MAGIC || number != l->pieces || size > l->size - l->offset ||
        size > STORAGE_PIECE_MAX)
        return damaged(l, why);
    uint8_t *piece = buf_room(out, size);
    e = read_bytes(l, piece, size, why);
    if (e != ERR_OK)
        return e;
    if (crc != crc32c(crc32c(0, head + 8, 8), piece, size))
        return damaged(l, why);
    out->len += size;
    l->pieces++;
    l->bytes += size;
    return ERR_OK;
}

enum err storage_read_checkpoint_piece(struct storage_load *l, struct span *piece, char *why)
{
    buf_reset(&l->piece);
    enum err e = checkpoint_read_next_piece(l, &l->piece, why);
    *piece = buf_all(&l->piece);
    return e;
}

enum err storage_open_newest_checkpoint(struct storage *s, struct storage_load *l, char *why)
{
    char path[PATH_BYTES];
    uint64_t index;
    struct file *file;
    why[0] = 0;
    enum err e = checkpoint_open_newest_file(s, path, &index, &file);
    if (!index)
        return storage_format_path_error(ERR_NOT_FOUND, why, s->dir, "there is no checkpoint");
    e = e == ERR_OK ? begin_load(l, path, file, why) : storage_format_system_error(e, why);
    if (e != ERR_OK)
        return e;
    if (l->cluster != s->cluster || l->member != s->member)
        e = storage_format_path_error(
            ERR_FOREIGN, why, path,
            "belongs to another cluster or member; put the right file back");
    else if (l->index != index)
        e = damaged(l, why);
    if (e != ERR_OK)
        storage_close_checkpoint(l);
    return e;
}
