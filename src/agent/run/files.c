/* Writes all files of `confman run` together, each under a temporary name first.
 *
 * If one file cannot be written, none is replaced, and the change is retried. A symbolic link is
 * replaced, and a device or pipe is refused. The file of a deleted config is removed only if this
 * or an earlier run wrote it (is_ours).
 *
 * A file keeps its owner and mode, unless options set them. A file that is a mount point cannot be
 * replaced, so it is overwritten. */
#include "agent/run/files.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <libgen.h>
#include <pwd.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include "base/check.h"
#include "base/format.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/file/file.h"
#include "io/process/process.h"

enum { PRIVATE_MODE = 0600, PUBLIC_MODE = 0644, NS_PER_MS = 1000000 };
#define SAME_MODE ((mode_t)(-1))
#define SAME_USER ((uid_t)(-1))
#define SAME_GROUP ((gid_t)(-1))

struct output {
    const char *path;
    mode_t mode; /* these three are those of the options */
    uid_t user;
    gid_t group;
    struct stat before;      /* of the file that was last found at the path; st_mode is 0 if none */
    bool warned;             /* of a secret that everybody can read */
    struct timespec written; /* the modification time of this process's last write, or 0 */
};

struct files {
    struct output items[3 * OPTIONS_LIST_MAX + CERTIFICATE_FILES];
    size_t n, n_rendered;
};

struct rendered_file {
    const char *path;
    enum file_kind kind;
    struct span value;
};

void files_add(struct buf *list, const char *path, enum file_kind kind, struct span value)
{
    buf_put(list, path, strlen(path) + 1);
    buf_u8(list, (uint8_t)kind);
    buf_sized(list, value);
}

static bool next_file(struct span *rest, struct rendered_file *out)
{
    if (!rest->len)
        return false;
    out->path = (const char *)rest->data;
    size_t n = strlen(out->path) + 1;
    out->kind = (enum file_kind)rest->data[n];
    *rest = span_from(*rest, n + 1);
    CHECK(span_sized(rest, rest->len, &out->value));
    return true;
}

int files_refuse_disk(const char *path)
{
    return cli_error(EXIT_USAGE,
                     "run: %s is not on a file system in memory (tmpfs, such as "
                     "/run or /dev/shm): a secret would stay on the disk",
                     path);
}

static struct output plain_output(const char *path)
{
    return (
        struct output){ .path = path, .mode = SAME_MODE, .user = SAME_USER, .group = SAME_GROUP };
}

static struct output *find_output(struct files *files, struct span path)
{
    for (size_t i = 0; i < files->n; i++)
        if (span_is(path, files->items[i].path))
            return &files->items[i];
    return NULL;
}

/* ---- options ---- */

static bool is_template(const struct options *o, const struct stat *file, struct arena *arena)
{
    const struct option_list *list = option_list(o, "template");
    struct stat s;
    for (int i = 0; i < list->n; i++)
        if (stat(arena_text(arena, span_of(list->items[i], strcspn(list->items[i], "="))), &s) ==
                0 &&
            s.st_dev == file->st_dev && s.st_ino == file->st_ino)
            return true;
    return false;
}

static int add_output(struct files *files, const struct options *o, const char *path,
                      struct arena *arena)
{
    static const char *const reserved[] = { "cache-file", "cache-key-file" };
    struct stat s;
    for (size_t i = 0; i < sizeof(reserved) / sizeof(reserved[0]); i++)
        if (strcmp(path, option_text_or(o, reserved[i], "")) == 0)
            return cli_error(EXIT_USAGE, "run: %s is also the --%s; name another file", path,
                             reserved[i]);
    if (find_output(files, span_text(path)))
        return cli_error(EXIT_USAGE, "run: %s is named twice; give each value its own file", path);
    files->items[files->n++] = plain_output(path);
    if (stat(path, &s) != 0 || S_ISDIR(s.st_mode))
        return EXIT_DONE;
    /* Files are replaced by renaming, which would remove a device or a pipe. */
    if (!S_ISREG(s.st_mode))
        return cli_error(EXIT_USAGE, "run: %s is a device, pipe or socket; name a regular file",
                         path);
    return is_template(o, &s, arena)
               ? cli_error(EXIT_USAGE, "run: %s is also a template; name another file", path)
               : EXIT_DONE;
}

/* Returns the file that a value of this option names, or NULL. */
static const char *path_in(const char *option, const char *value)
{
    bool secret = strcmp(option, "secret") == 0;
    const char *from = secret ? strrchr(value, '#') : value;
    const char *equals = from ? strchr(from, '=') : NULL;
    return equals && (!secret || strchr(equals, '/')) ? equals + 1 : NULL;
}

static int set_mode(struct output *out, const char *text, struct arena *arena)
{
    (void)arena;
    unsigned long mode = strtoul(text, NULL, 8);
    if (strlen(text) < 3 || text[strspn(text, "01234567")] || mode > 0777)
        return cli_error(
            EXIT_USAGE, "run: --file-mode wants an octal mode up to 0777, such as 0640, not \"%s\"",
            text);
    out->mode = (mode_t)mode;
    return EXIT_DONE;
}

static bool parse_id(const char *text, uint32_t *id)
{
    int64_t n;
    if (!options_number(text, &n) || n < 0 || n >= UINT32_MAX)
        return false;
    *id = (uint32_t)n;
    return true;
}

static int set_owner(struct output *out, const char *text, struct arena *arena)
{
    const char *user = arena_text(arena, span_of(text, strcspn(text, ":")));
    const char *group = strchr(text, ':') ? strchr(text, ':') + 1 : NULL;
    const struct passwd *u = user[0] ? getpwnam(user) : NULL;
    out->user = u ? u->pw_uid : SAME_USER;
    if (!u && (user[0] || !group) && !parse_id(user, &out->user))
        return cli_error(EXIT_USAGE, "run: --file-owner: there is no user \"%s\"", user);
    const struct group *g = group ? getgrnam(group) : NULL;
    out->group = g ? g->gr_gid : SAME_GROUP;
    if (!g && group && !parse_id(group, &out->group))
        return cli_error(EXIT_USAGE, "run: --file-owner: there is no group \"%s\"", group);
    /* A trial shows at the start what a file that is written later would meet. */
    int fd = memfd_create("confman", MFD_CLOEXEC);
    int error = fd >= 0 && fchown(fd, out->user, out->group) != 0 ? errno : 0;
    if (fd >= 0)
        close(fd);
    return error ? cli_error(EXIT_USAGE,
                             "run: files cannot be given to %s: %s; run as root, or give only "
                             ":GROUP with one of your own groups",
                             text, strerror(error))
                 : EXIT_DONE;
}

/* Applies the values without a path first, so that those with one override them. */
static int apply_option(struct files *files, const struct options *o, const char *option,
                        int (*set)(struct output *, const char *, struct arena *),
                        struct arena *arena)
{
    const struct option_list *list = option_list(o, option);
    int status = EXIT_DONE;
    if (list->n && !files->n)
        return cli_error(EXIT_USAGE, "run: --%s needs a file of --file, --secret or --template",
                         option);
    for (int i = 0; i < list->n; i++)
        for (size_t k = 0; k < files->n && status == EXIT_DONE; k++)
            if (!strchr(list->items[i], '='))
                status = set(&files->items[k], list->items[i], arena);
    for (int i = 0; i < list->n && status == EXIT_DONE; i++) {
        const char *equals = strrchr(list->items[i], '=');
        if (!equals)
            continue;
        struct span path = span_of(list->items[i], (size_t)(equals - list->items[i]));
        struct output *out = find_output(files, path);
        status = out ? set(out, equals + 1, arena)
                     : cli_error(EXIT_USAGE,
                                 "run: --%s names %.*s, which no --file, --secret or --template "
                                 "writes; spell the path in the same way",
                                 option, SPAN_ARG(path));
    }
    return status;
}

int files_read_options(const struct options *o, struct arena *arena, struct files **out)
{
    static const char *const options[] = { "file", "secret", "template" };
    struct files *files = *out = ARENA_NEW(arena, struct files);
    int status = EXIT_DONE;
    for (size_t i = 0; i < sizeof(options) / sizeof(options[0]); i++) {
        const struct option_list *list = option_list(o, options[i]);
        for (int k = 0; k < list->n && status == EXIT_DONE; k++) {
            const char *path = path_in(options[i], list->items[k]);
            if (path)
                status = add_output(files, o, path, arena);
        }
    }
    files->n_rendered = files->n;
    const char *dir = option_text(o, "certificate-dir");
    for (int i = 0; dir && i < CERTIFICATE_FILES && status == EXIT_DONE; i++)
        status =
            add_output(files, o, arena_format(arena, "%s/%s", dir, certificate_files[i]), arena);
    if (status == EXIT_DONE && !o->command && !files->n)
        return cli_error(EXIT_USAGE, "run: wants a program after --, or files to write; see "
                                     "confman run --help");
    if (status == EXIT_DONE)
        status = apply_option(files, o, "file-mode", set_mode, arena);
    return status == EXIT_DONE ? apply_option(files, o, "file-owner", set_owner, arena) : status;
}

size_t files_count(const struct files *files)
{
    return files->n_rendered;
}

/* ---- writing ---- */

static const char *temporary_name(const char *path, struct arena *arena)
{
    return arena_format(arena, "%s.confman-new", path);
}

enum err write_private_file(const char *path, struct span data)
{
    struct arena arena;
    struct file *f;
    arena_open(&arena, &cli_heap);
    const char *temporary = temporary_name(path, &arena);
    unlink(temporary); /* an existing file could have another owner or mode */
    enum err e = file_open(temporary, FILE_CREATE, &f);
    if (e == ERR_OK) {
        e = file_write(f, 0, data);
        e = e == ERR_OK ? file_sync(f) : e;
        file_close(f);
    }
    if (e == ERR_OK)
        e = file_rename(temporary, path);
    if (e != ERR_OK)
        unlink(temporary);
    arena_close(&arena);
    return e;
}

/* A written file is marked, so that a later run can tell it from one that came with the program.
 * The mark is the part of the modification time below a millisecond. Unlike an extended attribute,
 * it works on every tmpfs, and neither an edited file nor a copy keeps it. */
static long mark_of(const struct stat *s)
{
    return 1 + (long)(s->st_ino % (NS_PER_MS - 1));
}

static void mark_file(struct output *out, int fd)
{
    struct stat s;
    if (fstat(fd, &s) != 0)
        return;
    struct timespec times[] = { s.st_atim, s.st_mtim };
    times[1].tv_nsec += mark_of(&s) - times[1].tv_nsec % NS_PER_MS;
    if (futimens(fd, times) != 0 || fstat(fd, &s) == 0)
        out->written = s.st_mtim;
}

/* A private file of our own user needs no mark, because earlier releases wrote none. Of the others,
 * on a file system with coarse times, only this process's own writes are recognized. */
static bool is_ours(const struct output *out, const struct stat *s)
{
    return S_ISREG(s->st_mode) &&
           ((s->st_uid == geteuid() && (s->st_mode & 0777) == PRIVATE_MODE) ||
            s->st_mtim.tv_nsec % NS_PER_MS == mark_of(s) ||
            (out->written.tv_sec && s->st_mtim.tv_sec == out->written.tv_sec &&
             s->st_mtim.tv_nsec == out->written.tv_nsec));
}

/* Anybody can plant a file in a folder such as /dev/shm, and must not become the owner that way. */
static void note_existing_file(struct output *out, struct arena *arena)
{
    struct stat file, folder;
    if (lstat(out->path, &file) != 0 || !S_ISREG(file.st_mode) ||
        stat(dirname(arena_text(arena, span_text(out->path))), &folder) != 0)
        return;
    if (!(folder.st_mode & S_IWOTH) || file.st_uid == geteuid() || file.st_uid == folder.st_uid)
        out->before = file;
}

/* Returns the name of the call that failed, or NULL. Only root can keep another user's ownership.
 * Without --file-mode, a secret is closed to all but the owner and the file's former group. */
static const char *set_access(const struct output *out, int fd, bool secret)
{
    const struct stat *before = &out->before;
    mode_t mode = before->st_mode ? before->st_mode & 0777 : PRIVATE_MODE;
    struct stat s;
    if (before->st_mode && fchown(fd, before->st_uid, before->st_gid) != 0 &&
        fchown(fd, SAME_USER, before->st_gid) != 0 && secret && out->group == SAME_GROUP)
        mode &= ~(mode_t)S_IRWXG;
    if ((out->user != SAME_USER || out->group != SAME_GROUP) &&
        fchown(fd, out->user, out->group) != 0)
        return "chown";
    mode = out->mode != SAME_MODE ? out->mode : secret ? mode & ~(mode_t)S_IRWXO : mode;
    return fstat(fd, &s) == 0 && ((s.st_mode & 0777) == mode || fchmod(fd, mode) == 0) ? NULL
                                                                                       : "chmod";
}

/* Gives the file at `path` its access, and then its content. The folder may belong to the file's
 * owner, who must not be able to redirect the writing with a link. So a temporary file is created
 * exclusively, and changed only through its descriptor. */
static int write_file(struct output *out, const char *path, int flags,
                      const struct rendered_file *f)
{
    struct span rest = f->value;
    int fd = open(path, O_WRONLY | O_NOFOLLOW | O_CLOEXEC | flags, PRIVATE_MODE);
    const char *failed = fd < 0 ? "open" : set_access(out, fd, f->kind == KIND_SECRET);
    while (!failed && rest.len) {
        ssize_t n = write(fd, rest.data, rest.len);
        if (n >= 0)
            rest = span_from(rest, (size_t)n);
        else if (errno != EINTR)
            failed = "write";
    }
    if (!failed && ftruncate(fd, (off_t)f->value.len) != 0)
        failed = "truncate";
    int status = failed ? cli_error(EXIT_REFUSED, "run: %s %s: %s", failed, path, strerror(errno))
                        : EXIT_DONE;
    if (!failed)
        mark_file(out, fd);
    if (fd >= 0)
        close(fd);
    return status;
}

int files_write_as(struct files *files, const char *name, const char *path, bool is_private,
                   struct span value)
{
    const struct output *named = files ? find_output(files, span_text(name)) : NULL;
    struct output out = named ? *named : plain_output(name);
    if (out.mode == SAME_MODE && !is_private)
        out.mode = PUBLIC_MODE;
    unlink(path);
    return write_file(&out, path, O_CREAT | O_EXCL | O_DSYNC,
                      &(struct rendered_file){ path, KIND_PLAIN, value });
}

/* Linux tells this from version 5.8. */
static bool is_mounted_file(const char *path)
{
    struct statx s;
    return statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_TYPE, &s) == 0 && S_ISREG(s.stx_mode) &&
           (s.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

static void remove_ours(const struct output *out)
{
    struct stat s;
    if (lstat(out->path, &s) != 0)
        return;
    if (!is_ours(out, &s))
        cli_error(EXIT_DONE, "run: %s is not deleted because confman run did not write it",
                  out->path);
    else if ((is_mounted_file(out->path) ? truncate(out->path, 0) : unlink(out->path)) != 0)
        cli_error(EXIT_DONE, "run: %s cannot be deleted: %s", out->path, strerror(errno));
}

static int replace(const char *temporary, const char *path)
{
    if (rename(temporary, path) == 0)
        return EXIT_DONE;
    return cli_error(EXIT_REFUSED, "run: %s cannot be replaced: %s%s", path, strerror(errno),
                     errno == EBUSY ? "; mount its folder instead of the file" : "");
}

/* Values from the cache were rendered when other file systems may have been mounted. */
static int check_secret_file(struct output *out)
{
    if (!process_in_memory(out->path))
        return files_refuse_disk(out->path);
    if (out->mode != SAME_MODE && (out->mode & S_IRWXO) && !out->warned)
        cli_error(EXIT_DONE,
                  "run: %s contains a secret, and mode %04o opens it to every user; use "
                  "--file-owner with mode 0640 or 0600",
                  out->path, (unsigned)out->mode);
    out->warned = true;
    return EXIT_DONE;
}

enum write_step { STEP_CHECK, STEP_WRITE, STEP_RENAME, STEP_DISCARD };

static int step_mounted_file(enum write_step step, struct output *out,
                             const struct rendered_file *f)
{
    if (step == STEP_WRITE && faccessat(AT_FDCWD, f->path, W_OK, AT_EACCESS) != 0)
        return cli_error(EXIT_REFUSED, "run: %s cannot be written: %s", f->path, strerror(errno));
    return step == STEP_RENAME ? write_file(out, f->path, 0, f) : EXIT_DONE;
}

static int step_file(enum write_step step, struct output *out, const struct rendered_file *f,
                     struct arena *arena)
{
    const char *temporary = temporary_name(f->path, arena);
    struct stat s;
    if (step == STEP_CHECK) {
        note_existing_file(out, arena);
        return f->kind == KIND_SECRET ? check_secret_file(out) : EXIT_DONE;
    }
    if (f->kind == KIND_REMOVED) {
        if (step == STEP_RENAME)
            remove_ours(out);
        return EXIT_DONE;
    }
    if (is_mounted_file(f->path))
        return step_mounted_file(step, out, f);
    if (step == STEP_RENAME)
        return replace(temporary, f->path);
    unlink(temporary);
    if (step == STEP_DISCARD)
        return EXIT_DONE;
    if (f->kind == KIND_SECRET && !process_in_memory(temporary))
        return files_refuse_disk(temporary);
    int status = write_file(out, temporary, O_CREAT | O_EXCL, f);
    /* Renaming onto a directory fails, which must be known before another file is replaced. */
    if (status == EXIT_DONE && lstat(f->path, &s) == 0 && S_ISDIR(s.st_mode))
        status = replace(temporary, f->path);
    return status;
}

static int step_all_files(struct files *files, const struct rendered_output *r,
                          enum write_step step)
{
    struct span lists[] = { buf_all(&r->files), buf_all(&r->expanded) };
    struct rendered_file f;
    struct arena arena;
    int status = EXIT_DONE;
    arena_open(&arena, &cli_heap);
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++)
        while (status == EXIT_DONE && next_file(&lists[i], &f)) {
            struct output *out = find_output(files, span_text(f.path));
            /* The options do not show the path of a key that contains "=". */
            struct output plain = plain_output(f.path);
            status = step_file(step, out ? out : &plain, &f, &arena);
        }
    arena_close(&arena);
    return status;
}

int files_write(struct files *files, const struct rendered_output *r)
{
    int status = EXIT_DONE;
    for (enum write_step step = STEP_CHECK; step <= STEP_RENAME && status == EXIT_DONE; step++)
        status = step_all_files(files, r, step);
    if (status != EXIT_DONE)
        step_all_files(files, r, STEP_DISCARD);
    return status;
}
