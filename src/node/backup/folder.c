/* Lists, writes, verifies and prunes the backup files in one folder. */
#include "node/backup/folder.h"
#include <libgen.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/vfs.h>
#include "base/vec.h"
#include "io/file/file.h"
#include "node/backup/name.h"

#define PARTIAL_SUFFIX ".part"

enum { COPY_BYTES = 256 << 10 };

static void path_of(const struct backup_folder *f, int64_t at_s, const char *suffix,
                    char out[STORAGE_PATH_MAX])
{
    char name[BACKUP_NAME_BYTES];
    backup_name_format((struct backup_name){ f->cluster, at_s }, suffix, name);
    snprintf(out, STORAGE_PATH_MAX, "%s/%s", f->dir, name);
}

/* ---- existing backups ---- */

struct listing {
    const struct backup_folder *folder;
    const char *suffix;
    int64_t until_s;
    struct alloc alloc;
    VEC(int64_t) times;
};

/* Adds the time in a backup's file name to the listing. A file that is dated in the future is
 * ignored, so that a wrong clock can neither delay new backups nor cause good ones to be
 * deleted. */
static void collect_backup_time(void *context, const char *name)
{
    struct listing *l = context;
    struct backup_name found;
    if (backup_name_parse(name, l->suffix, &found) && found.cluster == l->folder->cluster &&
        found.at_s <= l->until_s)
        VEC_PUSH(&l->times, &l->alloc, found.at_s);
}

static int newest_first(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x < y) - (x > y);
}

/* Lists the files, newest first. The caller closes l->times, also after an error. */
static enum err list_files(struct listing *l)
{
    alloc_heap(&l->alloc);
    enum err e = file_list(l->folder->dir, collect_backup_time, l);
    if (l->times.n)
        qsort(l->times.items, l->times.n, sizeof(*l->times.items), newest_first);
    return e;
}

/* Deletes all but the newest `keep` files with the given suffix. */
static enum err prune(struct backup_folder *f, const char *suffix, int64_t until_s, size_t keep,
                      int64_t *newest_s)
{
    struct listing l = { .folder = f, .suffix = suffix, .until_s = until_s };
    char path[STORAGE_PATH_MAX];
    enum err e = list_files(&l);
    if (newest_s && e == ERR_OK)
        *newest_s = l.times.n ? l.times.items[0] : 0;
    for (size_t i = keep; i < l.times.n && e == ERR_OK; i++) {
        path_of(f, l.times.items[i], suffix, path);
        e = file_remove(path);
    }
    VEC_CLOSE(&l.times, &l.alloc);
    return e == ERR_OK ? e : storage_format_system_error(e, f->why);
}

enum err backup_folder_find_newest(struct backup_folder *f, int64_t now_s, int64_t *out)
{
    if (strlen(f->dir) + BACKUP_NAME_BYTES >= STORAGE_PATH_MAX)
        return storage_format_path_error(ERR_BAD_REQUEST, f->why, "backup-dir",
                                         "is too long a path");
    enum err e = file_make_dir(f->dir);
    return e == ERR_OK ? prune(f, BACKUP_SUFFIX, now_s, SIZE_MAX, out)
                       : storage_format_system_error(e, f->why);
}

bool backup_folder_is_remote(const struct backup_folder *f)
{
    static const uint32_t remote[] = { NFS_SUPER_MAGIC,  CIFS_SUPER_MAGIC, SMB2_SUPER_MAGIC,
                                       CEPH_SUPER_MAGIC, FUSE_SUPER_MAGIC, AFS_FS_MAGIC };
    char copy[STORAGE_PATH_MAX], *path = copy;
    struct statfs found = { 0 };
    snprintf(copy, sizeof(copy), "%s", f->dir);
    while (statfs(path, &found) != 0 && strlen(path) > 1)
        path = dirname(path);
    for (size_t i = 0; i < sizeof(remote) / sizeof(*remote); i++)
        if ((uint32_t)found.f_type == remote[i])
            return true;
    return false;
}

/* ---- deleting backups when the data directory needs the disk space ---- */

static uint64_t size_of(const char *path)
{
    struct file *file;
    uint64_t size = 0;
    if (file_open(path, FILE_CACHED, &file) != ERR_OK)
        return 0;
    enum err e = file_size(file, &size);
    file_close(file);
    return e == ERR_OK ? size : 0;
}

/* The freed space is computed by adding up the sizes of the deleted files. It is not measured
 * again, because some file systems report freed space only after a delay. */
enum err backup_folder_free_up_space(struct backup_folder *f, int64_t now_s, uint64_t wanted_bytes,
                                     bool may_delete, size_t *deleted)
{
    struct listing l = { .folder = f, .suffix = BACKUP_SUFFIX, .until_s = now_s };
    char path[STORAGE_PATH_MAX];
    if (file_free_bytes(f->data_dir) >= wanted_bytes || !file_same_file_system(f->dir, f->data_dir))
        return ERR_OK;
    enum err e = prune(f, PARTIAL_SUFFIX, now_s, 0, NULL);
    if (e != ERR_OK)
        return e;
    uint64_t free_bytes = file_free_bytes(f->data_dir);
    e = list_files(&l);
    while (e == ERR_OK && may_delete && l.times.n > 1 && free_bytes < wanted_bytes) {
        path_of(f, l.times.items[--l.times.n], BACKUP_SUFFIX, path);
        free_bytes += size_of(path);
        e = file_remove(path);
        *deleted += e == ERR_OK;
    }
    VEC_CLOSE(&l.times, &l.alloc);
    if (e != ERR_OK)
        return storage_format_system_error(e, f->why);
    if (free_bytes >= wanted_bytes)
        return ERR_OK;
    snprintf(f->why, sizeof(f->why),
             "the data directory's disk has %llu MiB free, but a backup there needs %llu MiB so "
             "that the member keeps enough; free space, or move backup-dir to another disk",
             (unsigned long long)(free_bytes >> 20), (unsigned long long)(wanted_bytes >> 20) + 1);
    return ERR_DISK_FULL;
}

/* ---- adding a backup ---- */

static enum err copy(struct backup_folder *f, const struct storage_source *source, const char *path)
{
    uint8_t piece[COPY_BYTES];
    struct file *to;
    enum err e = file_open(path, FILE_CREATE, &to);
    if (e != ERR_OK)
        return storage_format_system_error(e, f->why);
    for (uint64_t at = 0; at < source->offer.size && e == ERR_OK; at += COPY_BYTES) {
        size_t len = source->offer.size - at < COPY_BYTES ? source->offer.size - at : COPY_BYTES;
        e = f->cancelled ? ERR_STOPPED : storage_read_outgoing_checkpoint(source, at, piece, len);
        if (e == ERR_OK)
            e = file_write(to, at, span_of(piece, len));
    }
    if (e == ERR_OK)
        e = file_sync(to);
    file_close(to);
    return e == ERR_OK ? e : storage_format_system_error(e, f->why);
}

enum err backup_verify_and_close(struct storage_load *l, const atomic_bool *cancelled, char *why)
{
    struct span piece;
    enum err e = ERR_OK;
    while (e == ERR_OK)
        e = *cancelled ? ERR_STOPPED : storage_read_checkpoint_piece(l, &piece, why);
    storage_close_checkpoint(l);
    return e == ERR_END ? ERR_OK : e;
}

enum err backup_folder_create_backup(struct backup_folder *f, const struct storage_source *source,
                                     int64_t now_s)
{
    char part[STORAGE_PATH_MAX];
    struct storage_load l;
    path_of(f, now_s, PARTIAL_SUFFIX, part);
    path_of(f, now_s, BACKUP_SUFFIX, f->path);
    enum err e = prune(f, PARTIAL_SUFFIX, now_s, 0, NULL); /* leftovers of a killed process */
    if (e == ERR_OK)
        e = copy(f, source, part);
    /* This reads the copy back from the disk, bypassing the page cache (see FILE_READ). */
    if (e == ERR_OK && (e = storage_open_checkpoint_file(&l, part, f->why)) == ERR_OK)
        e = backup_verify_and_close(&l, &f->cancelled, f->why);
    if (e != ERR_OK) {
        enum err left = file_remove(part);
        (void)left; /* ignore errors: the next attempt removes the file */
        return e;
    }
    e = file_rename(part, f->path);
    if (e == ERR_OK)
        e = file_sync_dir(f->dir);
    return e == ERR_OK ? prune(f, BACKUP_SUFFIX, now_s, f->keep, NULL)
                       : storage_format_system_error(e, f->why);
}
