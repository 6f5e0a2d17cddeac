/* Finds, reads, locks and replaces the CLI's per-user files, such as the contexts file. */
#include "cli/user_file.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "io/file/file.h"

enum { LOCK_PAUSE_MS = 10 };

void user_file_resolve_path(struct user_file *f, const char *name, const char *override_env_var)
{
    const char *named = getenv(override_env_var), *base = getenv("XDG_CONFIG_HOME"),
               *home = getenv("HOME");
    char path[PATH_MAX] = "";
    int n = 0;
    if (named && named[0])
        n = snprintf(path, sizeof(path), "%s", named);
    else if (base && base[0])
        n = snprintf(path, sizeof(path), "%s/confman/%s", base, name);
    else if (home && home[0])
        n = snprintf(path, sizeof(path), "%s/.config/confman/%s", home, name);
    f->lock = NULL;
    if (n >= PATH_MAX)
        f->path[0] = 0;
    /* Resolve symlinks, so that saving replaces the link's target and not the link. */
    else if (!realpath(path, f->path))
        memcpy(f->path, path, sizeof(path));
}

int user_file_read(const struct user_file *f, struct arena *arena, struct span *text)
{
    struct stat s;
    *text = SPAN_NONE;
    /* Treat any stat error as a missing file. A service may run with HOME set to another user's
     * directory, which the service has no permission to enter. */
    if (stat(f->path, &s) != 0)
        return EXIT_DONE;
    FILE *in = fopen(f->path, "re");
    if (!in)
        return cli_error(EXIT_REFUSED, "%s cannot be read: %s", f->path, strerror(errno));
    /* Get the size from the open file, because the path may have been replaced since stat. */
    bool ok = fstat(fileno(in), &s) == 0 && s.st_size <= USER_FILE_BYTES_MAX;
    if (ok) {
        uint8_t *bytes = arena_alloc(arena, (size_t)s.st_size + 1);
        *text = span_of(bytes, fread(bytes, 1, (size_t)s.st_size, in));
        ok = !ferror(in);
    }
    fclose(in);
    return ok ? EXIT_DONE
              : cli_error(EXIT_REFUSED, "%s is not a readable file of at most %d bytes", f->path,
                          USER_FILE_BYTES_MAX);
}

/* Creates the parent directories. Errors are ignored, because opening the lock file reports
 * them. */
static void make_parents(const char *path)
{
    char parent[PATH_MAX];
    for (const char *slash = path; (slash = strchr(slash + 1, '/')) != NULL;) {
        snprintf(parent, sizeof(parent), "%.*s", (int)(slash - path), path);
        (void)mkdir(parent, 0700);
    }
}

int user_file_lock(struct user_file *f)
{
    char path[PATH_MAX + 8];
    CHECK(!f->lock);
    if (!f->path[0])
        return cli_error(EXIT_REFUSED, "there is no directory for contexts and logins; set HOME "
                                       "or XDG_CONFIG_HOME");
    if (dry_run_is_active())
        return dry_run_print("whether the file can be written");
    make_parents(f->path);
    snprintf(path, sizeof(path), "%s.lock", f->path);
    for (int waited_ms = 0; waited_ms < USER_FILE_LOCK_WAIT_S * 1000; waited_ms += LOCK_PAUSE_MS) {
        struct file *lock;
        enum err e = file_open(path, FILE_LOCK, &lock);
        if (e == ERR_OK) {
            f->lock = lock;
            return EXIT_DONE;
        }
        if (e != ERR_LOCKED)
            return cli_error(EXIT_REFUSED, "%s cannot be written: %s", f->path, file_why());
        nanosleep(&(struct timespec){ .tv_nsec = LOCK_PAUSE_MS * 1000000L }, NULL);
    }
    return cli_error(EXIT_REFUSED, "another confman command holds %s; end it and try again", path);
}

void user_file_unlock(struct user_file *f)
{
    if (f->lock)
        file_close(f->lock);
    f->lock = NULL;
}

int user_file_write(const struct user_file *f, struct span text)
{
    CHECK(f->lock);
    if (text.len > USER_FILE_BYTES_MAX)
        return cli_error(EXIT_REFUSED, "%s would exceed %d bytes; remove unused entries", f->path,
                         USER_FILE_BYTES_MAX);
    return cli_replace_file(f->path, text)
               ? EXIT_DONE
               : cli_error(EXIT_REFUSED, "%s cannot be written: %s", f->path, strerror(errno));
}

bool cli_replace_file(const char *path, struct span text)
{
    char fresh[PATH_MAX + 8];
    struct file *file = NULL;
    struct stat s;
    CHECK(!dry_run_is_active());
    if (stat(path, &s) == 0 && !S_ISREG(s.st_mode)) { /* never replace /dev/null or a pipe */
        errno = EINVAL;
        return false;
    }
    snprintf(fresh, sizeof(fresh), "%s.XXXXXX", path);
    int fd = mkostemp(fresh, O_CLOEXEC);
    if (fd < 0)
        return false;
    close(fd); /* mkostemp was needed only to reserve the name */
    bool ok = file_open(fresh, FILE_DSYNC, &file) == ERR_OK &&
              file_write(file, 0, text) == ERR_OK && rename(fresh, path) == 0;
    int error = errno;
    if (file)
        file_close(file);
    if (!ok)
        (void)unlink(fresh);
    errno = error;
    return ok;
}
