/* Writes all files of `confman run` together, each under a temporary name first.
 *
 * If one file cannot be written, none is replaced, and the change is retried. A symbolic link is
 * replaced, and a device or pipe is refused. The file of a deleted config is removed only if this
 * or an earlier run wrote it (is_ours). */
#include "agent/run/files.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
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

enum { PRIVATE_MODE = 0600, NS_PER_MS = 1000000 };
#define SAME_USER ((uid_t)(-1))
#define SAME_GROUP ((gid_t)(-1))

struct output {
    const char *path;
    mode_t mode;
    uid_t user;
    gid_t group;
    bool warned;             /* of a secret that everybody can read */
    struct timespec written; /* the modification time of this process's last write, or 0 */
};

struct files {
    struct output items[3 * OPTIONS_LIST_MAX];
    size_t n;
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
    return (struct output){
        .path = path, .mode = PRIVATE_MODE, .user = SAME_USER, .group = SAME_GROUP
    };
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
                      bool templated, struct arena *arena)
{
    static const char *const reserved[] = { "cache-file", "cache-key-file" };
    struct stat s;
    for (size_t i = 0; i < sizeof(reserved) / sizeof(reserved[0]); i++)
        if (strcmp(path, option_text_or(o, reserved[i], "")) == 0)
            return cli_error(EXIT_USAGE, "run: %s is also the --%s; name another file", path,
                             reserved[i]);
    if (templated && find_output(files, span_text(path)))
        return cli_error(EXIT_USAGE, "run: %s is named twice; give each template its own file",
                         path);
    if (find_output(files, span_text(path))) /* earlier releases accept this */
        return cli_error(EXIT_DONE, "run: %s is named twice, and gets only one of the values",
                         path);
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
                status = add_output(files, o, path, strcmp(options[i], "template") == 0, arena);
        }
    }
    if (status == EXIT_DONE && !o->command && !files->n)
        return cli_error(EXIT_USAGE, "run: wants a program after --, or files to write; see "
                                     "confman run --help");
    if (status == EXIT_DONE)
        status = apply_option(files, o, "file-mode", set_mode, arena);
    return status == EXIT_DONE ? apply_option(files, o, "file-owner", set_owner, arena) : status;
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

/* The folder may belong to the file's future owner, who must not be able to redirect the writing
 * with a link. So the file is created exclusively, and changed only through its descriptor. */
static int write_temporary(struct output *out, const char *temporary, struct span value)
{
    unlink(temporary);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, PRIVATE_MODE);
    const char *failed = fd < 0 ? "open" : NULL;
    while (!failed && value.len) {
        ssize_t n = write(fd, value.data, value.len);
        if (n >= 0)
            value = span_from(value, (size_t)n);
        else if (errno != EINTR)
            failed = "write";
    }
    if (!failed)
        mark_file(out, fd);
    if (!failed && (out->user != SAME_USER || out->group != SAME_GROUP) &&
        fchown(fd, out->user, out->group) != 0)
        failed = "chown";
    if (!failed && out->mode != PRIVATE_MODE && fchmod(fd, out->mode) != 0)
        failed = "chmod";
    int status = failed
                     ? cli_error(EXIT_REFUSED, "run: %s %s: %s", failed, temporary, strerror(errno))
                     : EXIT_DONE;
    if (fd >= 0)
        close(fd);
    return status;
}

static void remove_ours(const struct output *out)
{
    struct stat s;
    if (lstat(out->path, &s) != 0)
        return;
    if (!is_ours(out, &s))
        cli_error(EXIT_DONE, "run: %s is not deleted because confman run did not write it",
                  out->path);
    else if (file_remove(out->path) != ERR_OK)
        cli_error(EXIT_DONE, "run: %s", file_why());
}

static int replace(const char *temporary, const char *path)
{
    return file_rename(temporary, path) == ERR_OK ? EXIT_DONE
                                                  : cli_error(EXIT_REFUSED, "run: %s", file_why());
}

/* Values from the cache were rendered when other file systems may have been mounted. */
static int check_secret_file(struct output *out)
{
    if (!process_in_memory(out->path))
        return files_refuse_disk(out->path);
    if ((out->mode & S_IRWXO) && !out->warned)
        cli_error(EXIT_DONE,
                  "run: %s contains a secret, and mode %04o opens it to every user; use "
                  "--file-owner with mode 0640 or 0600",
                  out->path, (unsigned)out->mode);
    out->warned = true;
    return EXIT_DONE;
}

enum write_step { STEP_CHECK, STEP_WRITE, STEP_RENAME, STEP_DISCARD };

static int step_file(enum write_step step, struct output *out, const struct rendered_file *f,
                     const char *temporary)
{
    struct stat s;
    if (f->kind == KIND_REMOVED) {
        if (step == STEP_RENAME)
            remove_ours(out);
        return EXIT_DONE;
    }
    if (step == STEP_CHECK)
        return f->kind == KIND_SECRET ? check_secret_file(out) : EXIT_DONE;
    if (step == STEP_DISCARD) {
        unlink(temporary);
        return EXIT_DONE;
    }
    if (step == STEP_RENAME) /* it is gone if the same path was given twice */
        return lstat(temporary, &s) == 0 ? replace(temporary, f->path) : EXIT_DONE;
    int status = write_temporary(out, temporary, f->value);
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
            status = step_file(step, out ? out : &plain, &f, temporary_name(f.path, &arena));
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
