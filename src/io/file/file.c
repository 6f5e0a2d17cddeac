#include "io/file/file.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include "base/check.h"

enum { NAME_MAX_BYTES = 512 };

struct file {
    int fd;
    char path[NAME_MAX_BYTES];
};

static _Thread_local char why[NAME_MAX_BYTES + 128];

const char *file_why(void)
{
    return why;
}

static enum err failed(const char *what, const char *path)
{
    int error = errno;
    snprintf(why, sizeof(why), "%s %s: %s", what, path, strerror(error));
    return error == ENOSPC || error == EDQUOT || error == EFBIG ? ERR_DISK_FULL
           : error == ENOENT                                    ? ERR_NOT_FOUND
           : error == EWOULDBLOCK                               ? ERR_LOCKED
                                                                : ERR_IO;
}

static enum err sync_input(int fd, const char *path)
{
    struct stat s;
    if (fstat(fd, &s) == 0 && S_ISFIFO(s.st_mode)) {
        snprintf(why, sizeof(why), "%s is a pipe; save it to a file first", path);
        return ERR_IO;
    }
    return fdatasync(fd) == 0 ? ERR_OK : failed("sync", path);
}

/* A process that was killed, or whose sync failed, may have left bytes in the kernel's cache that
 * are not on disk, and the kernel would never write those of a failed sync. Nothing may be built on
 * them: sync what can be, and let the cache forget the rest. */
static enum err settle(int fd, const char *path)
{
    enum err e = sync_input(fd, path);
    if (e != ERR_OK)
        return e;
    int error = posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    errno = error;
    return error ? failed("forget the cache of", path) : ERR_OK;
}

static struct file *handle(int fd, const char *path)
{
    struct file *f = malloc(sizeof(*f));
    CHECK(f != NULL);
    f->fd = fd;
    snprintf(f->path, sizeof(f->path), "%s", path);
    return f;
}

/* A device such as /dev/null is everybody's. */
static bool lock(int fd)
{
    struct stat s;
    return (fstat(fd, &s) == 0 && S_ISCHR(s.st_mode)) || flock(fd, LOCK_EX | LOCK_NB) == 0;
}

enum err file_open(const char *path, enum file_mode mode, struct file **out)
{
    static const int flags[] = { [FILE_READ] = O_RDONLY,
                                 [FILE_CREATE] = O_RDWR | O_CREAT | O_TRUNC,
                                 [FILE_DSYNC] = O_RDWR | O_DSYNC,
                                 [FILE_LOCK] = O_RDWR | O_CREAT,
                                 [FILE_CACHED] = O_RDONLY };
    int fd = mode == FILE_MEMORY ? memfd_create("confman", MFD_CLOEXEC)
                                 : open(path, flags[mode] | O_CLOEXEC, 0600);
    if (fd < 0)
        return failed("open", path);
    enum err e = ERR_OK;
    if (mode == FILE_LOCK && !lock(fd))
        e = failed("lock", path);
    if (mode == FILE_READ)
        e = settle(fd, path);
    if (mode == FILE_CACHED) /* somebody may have copied it here */
        e = sync_input(fd, path);
    if (mode == FILE_READ || mode == FILE_CACHED)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_SEQUENTIAL);
    if (e != ERR_OK) {
        close(fd);
        return e;
    }
    *out = handle(fd, path);
    return ERR_OK;
}

enum err file_share(struct file *f, struct file **out)
{
    int fd = fcntl(f->fd, F_DUPFD_CLOEXEC, 0);
    if (fd < 0)
        return failed("open again", f->path);
    *out = handle(fd, f->path);
    return ERR_OK;
}

void file_close(struct file *f)
{
    close(f->fd);
    free(f);
}

bool file_is_at(const struct file *f, const char *path)
{
    struct stat opened, named;
    return fstat(f->fd, &opened) == 0 && stat(path, &named) == 0 && opened.st_dev == named.st_dev &&
           opened.st_ino == named.st_ino;
}

enum err file_size(struct file *f, uint64_t *out)
{
    struct stat s;
    if (fstat(f->fd, &s) != 0)
        return failed("stat", f->path);
    *out = (uint64_t)s.st_size;
    return ERR_OK;
}

enum err file_read(struct file *f, uint64_t offset, void *data, size_t len)
{
    uint8_t *p = data;
    while (len) {
        ssize_t n = pread(f->fd, p, len, (off_t)offset);
        if (n < 0 && errno == EINTR)
            continue;
        if (n == 0)
            errno = EIO; /* shorter than it was said to be */
        if (n <= 0)
            return failed("read", f->path);
        p += n;
        len -= (size_t)n;
        offset += (uint64_t)n;
    }
    return ERR_OK;
}

enum err file_write(struct file *f, uint64_t offset, struct span data)
{
    while (data.len) {
        ssize_t n = pwrite(f->fd, data.data, data.len, (off_t)offset);
        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return failed("write", f->path);
        data = span_from(data, (size_t)n);
        offset += (uint64_t)n;
    }
    return ERR_OK;
}

enum err file_sync(struct file *f)
{
    return fdatasync(f->fd) == 0 ? ERR_OK : failed("sync", f->path);
}

enum err file_sync_dir(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0)
        return failed("open", path);
    enum err e = fsync(fd) == 0 ? ERR_OK : failed("sync", path);
    close(fd);
    return e;
}

/* The length of the path of the directory that it is in; 0: it names none. */
static size_t parent_len(const char *path)
{
    size_t n = strlen(path);
    while (n > 1 && path[n - 1] == '/')
        n--;
    while (n > 0 && path[n - 1] != '/')
        n--;
    while (n > 1 && path[n - 1] == '/')
        n--;
    return n;
}

enum err file_make_dir(const char *path)
{
    char parent[NAME_MAX_BYTES];
    size_t above = parent_len(path);
    if (strlen(path) + 4 > sizeof(parent)) {
        struct stat there;
        errno = ENAMETOOLONG;
        return stat(path, &there) == 0 ? ERR_OK : failed("make directory", path);
    }
    bool made = mkdir(path, 0700) == 0;
    if (!made && errno == ENOENT && above) {
        snprintf(parent, sizeof(parent), "%.*s", (int)above, path);
        enum err e = file_make_dir(parent);
        if (e != ERR_OK)
            return e;
        made = mkdir(path, 0700) == 0;
    }
    if (!made && errno != EEXIST)
        return failed("make directory", path);
    snprintf(parent, sizeof(parent), "%s/..", path);
    enum err e = file_sync_dir(parent);
    /* One that was there may stand where we may not look, and most likely is on disk for long; or
     * the power failed between mkdir and this. */
    return made ? e : ERR_OK;
}

enum err file_rename(const char *from, const char *to)
{
    return rename(from, to) == 0 ? ERR_OK : failed("rename", from);
}

enum err file_remove(const char *path)
{
    return remove(path) == 0 ? ERR_OK : failed("remove", path);
}

enum err file_list(const char *path, void (*each)(void *, const char *), void *context)
{
    DIR *dir = opendir(path);
    if (!dir)
        return failed("open", path);
    struct dirent *entry;
    while (errno = 0, (entry = readdir(dir)) != NULL)
        if (entry->d_name[0] != '.')
            each(context, entry->d_name);
    enum err e = errno ? failed("list", path) : ERR_OK;
    closedir(dir);
    return e;
}

uint64_t file_free_bytes(const char *path)
{
    struct statvfs s;
    if (statvfs(path, &s) != 0)
        return 0;
    return (uint64_t)s.f_bavail * s.f_frsize;
}

bool file_same_file_system(const char *a, const char *b)
{
    struct stat x, y;
    return stat(a, &x) == 0 && stat(b, &y) == 0 && x.st_dev == y.st_dev;
}
