/* Recognizes a data directory that was copied or moved.
 *
 * The file "location" describes itself: its inode, its time of birth, its path and its machine. No
 * tool that copies files can reproduce the first two. A snapshot of a whole disk does, but is then
 * mounted elsewhere, or on another machine.
 *
 * A directory without the file gets it, so deleting the file confirms a move. */
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "base/copy_mark.h"
#include "base/crc.h"
#include "io/file/file.h"
#include "node/disk/disk.h"
#include "node/offline/offline.h"
#include "node/params/slog.h"

#define NUMBERS "%llu %llu %llx "

struct location {
    unsigned long long inode, born_ns, machine; /* the last two are 0 if they are unknown */
    char dir[PATH_MAX];
};

/* Only a machine that systemd has booted has an ID of its own. In a container, the file would come
 * from the image, and change with every upgrade. */
static uint32_t hash_machine_id(void)
{
    char id[32];
    FILE *f = access("/run/systemd/system", F_OK) == 0 ? fopen("/etc/machine-id", "re") : NULL;
    size_t len = f ? fread(id, 1, sizeof(id), f) : 0;
    if (f)
        fclose(f);
    return len == sizeof(id) ? crc32c(0, id, len) : 0;
}

static bool observe(const char *dir, const char *path, struct location *out)
{
    struct statx s;
    if (statx(AT_FDCWD, path, 0, STATX_INO | STATX_BTIME, &s) != 0 || !realpath(dir, out->dir))
        return false;
    out->inode = s.stx_ino;
    out->born_ns = s.stx_mask & STATX_BTIME
                       ? (unsigned long long)s.stx_btime.tv_sec * 1000000000 + s.stx_btime.tv_nsec
                       : 0;
    out->machine = hash_machine_id();
    return true;
}

static bool read_record(const char *path, struct location *out)
{
    char text[PATH_MAX + 80] = "";
    int dir_at = 0;
    FILE *f = fopen(path, "re");
    size_t len = f ? fread(text, 1, sizeof(text) - 1, f) : 0;
    if (f)
        fclose(f);
    if (!len || sscanf(text, NUMBERS "%n", &out->inode, &out->born_ns, &out->machine, &dir_at) != 3)
        return false;
    snprintf(out->dir, sizeof(out->dir), "%.*s", (int)len - dir_at - 1, text + dir_at);
    return true;
}

/* The time of birth is preferred, because some file systems renumber inodes at each mount. */
static bool is_same(const struct location *a, const struct location *b)
{
    return (a->born_ns && b->born_ns ? a->born_ns == b->born_ns : a->inode == b->inode) &&
           (!a->machine || !b->machine || a->machine == b->machine) && strcmp(a->dir, b->dir) == 0;
}

static void format_path(const struct params *p, const char *suffix, char out[STORAGE_PATH_MAX])
{
    snprintf(out, STORAGE_PATH_MAX, "%.480s/" LOCATION_FILE "%s", p->data_dir, suffix);
}

static bool write_record(const struct params *p, const char *path)
{
    char part[STORAGE_PATH_MAX], text[PATH_MAX + 80];
    struct location here;
    struct file *f;
    format_path(p, ".part", part);
    if (file_open(part, FILE_CREATE, &f) != ERR_OK)
        return false;
    bool good = observe(p->data_dir, part, &here);
    if (good)
        snprintf(text, sizeof(text), NUMBERS "%s\n", here.inode, here.born_ns, here.machine,
                 here.dir);
    good = good && file_write(f, 0, span_text(text)) == ERR_OK && file_sync(f) == ERR_OK;
    file_close(f);
    return good && file_rename(part, path) == ERR_OK && file_sync_dir(p->data_dir) == ERR_OK;
}

void data_dir_check_location(struct params *p)
{
    char path[STORAGE_PATH_MAX];
    struct location recorded = { 0 }, here;
    format_path(p, "", path);
    if (!storage_read_cluster_id(p->data_dir))
        (void)unlink(path); /* it has outlived the member that it belonged to */
    p->data_dir_is_copied = observe(p->data_dir, path, &here) &&
                            !(read_record(path, &recorded) && is_same(&recorded, &here));
    if (p->data_dir_is_copied)
        slog(SLOG_WARN, "the data directory was copied or moved", "from=%s advice=%s",
             slog_quote(recorded.dir), slog_quote(COPIED_DIR_ADVICE));
}

void data_dir_record_location(struct params *p)
{
    char path[STORAGE_PATH_MAX];
    format_path(p, "", path);
    if (access(path, F_OK) == 0 || !storage_read_cluster_id(p->data_dir))
        return;
    if (p->data_dir_is_copied)
        slog(SLOG_INFO, "the move of the data directory is confirmed", "data_dir=%s",
             slog_quote(p->data_dir));
    p->data_dir_is_copied = false;
    (void)write_record(p, path); /* after a failure, as on a full disk, the next call tries again */
}
