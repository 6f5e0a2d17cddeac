/* Creates a data directory for a restore or import. If this is interrupted, the partial directory
 * cannot be mistaken for a complete one. */
#include "node/disk/disk.h"
#include <stdio.h>
#include <string.h>
#include "io/file/file.h"

enum { PATH_BYTES = STORAGE_PATH_MAX, NAME_BYTES = 64 };

/* ---- inspecting the target ---- */

struct found {
    bool identity, unfinished, others, data;
};

static bool has_prefix(const char *name, const char *with)
{
    return strncmp(name, with, strlen(with)) == 0;
}

/* True if the file name is one that a data directory uses. */
static bool is_data(const char *name)
{
    return has_prefix(name, "log-") || has_prefix(name, "checkpoint") ||
           has_prefix(name, "spare-") || has_prefix(name, "part-") || has_prefix(name, "staged-") ||
           has_prefix(name, "identity") || strcmp(name, "LOCK") == 0 ||
           has_prefix(name, RESTORE_SOURCE_FILE);
}

static void classify_file(void *context, const char *name)
{
    struct found *f = context;
    if (strcmp(name, "identity") == 0) /* an identity file marks a complete data directory */
        f->identity = true;
    else if (has_prefix(name, RESTORE_PREFIX))
        f->unfinished = true;
    else if (is_data(name))
        f->data = true;
    /* Ignore lost+found, which exists on a newly created file system. */
    else if (strcmp(name, "lost+found") != 0)
        f->others = true;
}

enum err restore_dir_check_target_is_empty(struct place *p, const char *dir, char *why)
{
    struct found f = { false };
    size_t len = strlen(dir);
    while (len > 1 && dir[len - 1] == '/')
        len--;
    if (len >= PATH_BYTES - NAME_BYTES)
        return storage_format_path_error(ERR_BAD_REQUEST, why, dir, "the path is too long");
    snprintf(p->dir, sizeof(p->dir), "%.*s", (int)len, dir);
    enum err e = file_list(dir, classify_file, &f);
    if (e != ERR_OK && e != ERR_NOT_FOUND)
        return storage_format_system_error(e, why);
    p->inside = e == ERR_OK;
    if (f.identity || f.others || (f.data && !f.unfinished))
        return storage_format_path_error(
            ERR_BAD_REQUEST, why, dir,
            "is not empty; give another --data-dir, or remove what is in it");
    snprintf(p->part, sizeof(p->part), "%.440s%s%s", p->dir, p->inside ? "/" : ".",
             p->inside ? RESTORE_PREFIX "part" : "restore");
    return ERR_OK;
}

/* ---- moving and removing ---- */

struct file_mover {
    const char *from, *to; /* directories; `to` is NULL to remove the files */
    size_t n;
    enum err err;
};

static void move_file(void *context, const char *name)
{
    struct file_mover *s = context;
    char from[PATH_BYTES], to[PATH_BYTES];
    if (!is_data(name) || s->err != ERR_OK ||
        (s->to && (strcmp(name, "identity") == 0 || strcmp(name, "LOCK") == 0)))
        return;
    int n = snprintf(from, sizeof(from), "%s/%s", s->from, name);
    int k = snprintf(to, sizeof(to), "%s/%s", s->to ? s->to : "", name);
    if (n < 0 || n >= PATH_BYTES || k < 0 || k >= PATH_BYTES)
        return;
    s->err = s->to ? file_rename(from, to) : file_remove(from);
    s->n++;
}

/* Moves or removes the data files. Repeats until a listing finds none, because a listing can miss
 * names while others are removed. */
static enum err move_all(const char *from, const char *to)
{
    struct file_mover s = { .from = from, .to = to, .n = 1 };
    while (s.n && s.err == ERR_OK) {
        s.n = 0;
        enum err e = file_list(from, move_file, &s);
        if (e != ERR_OK)
            return e == ERR_NOT_FOUND ? ERR_OK : e;
    }
    return s.err;
}

enum err restore_dir_remove_leftovers(const struct place *p, char *why)
{
    char path[PATH_BYTES];
    struct file *lock;
    snprintf(path, sizeof(path), "%.480s/LOCK", p->part);
    enum err e = file_open(path, FILE_LOCK, &lock);
    if (e == ERR_LOCKED)
        return storage_format_path_error(e, why, p->part,
                                         "another restore is using this directory");
    if (e == ERR_OK) {
        e = move_all(p->part, NULL);
        file_close(lock);
    } else if (e == ERR_NOT_FOUND) { /* no restore was started */
        e = ERR_OK;
    }
    /* Also remove the files that an interrupted restore had already moved into the data
     * directory. */
    if (e == ERR_OK && p->inside)
        e = move_all(p->dir, NULL);
    return e == ERR_OK ? e : storage_format_system_error(e, why);
}

static enum err move_up(const struct place *p)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    enum err e = move_all(p->part, p->dir);
    if (e == ERR_OK)
        e = file_sync_dir(p->dir);
    snprintf(from, sizeof(from), "%.480s/identity", p->part);
    snprintf(to, sizeof(to), "%.480s/identity", p->dir);
    if (e == ERR_OK)
        e = file_rename(from, to);
    if (e == ERR_OK)
        e = file_sync_dir(p->dir);
    return e == ERR_OK ? storage_remove_data_dir(p->part) : e;
}

enum err restore_dir_promote(const struct place *p, char *why)
{
    char parent[PATH_BYTES];
    enum err e;
    if (p->inside) {
        e = move_up(p);
    } else {
        snprintf(parent, sizeof(parent), "%.480s/..", p->dir);
        e = file_rename(p->part, p->dir);
        if (e == ERR_OK)
            e = file_sync_dir(parent);
    }
    return e == ERR_OK ? e : storage_format_system_error(e, why);
}

/* ---- replacing the contents of a data directory ---- */

static enum err move_if_present(const char *from_dir, const char *to_dir, const char *name)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    snprintf(from, sizeof(from), "%.480s/%.20s", from_dir, name);
    snprintf(to, sizeof(to), "%.480s/%.20s", to_dir, name);
    enum err e = file_rename(from, to);
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

static enum err set_aside(const char *dir, int64_t now_ms, char *kept)
{
    static const char *const others[] = { "outbox", "member", "identity" };
    char part[PATH_BYTES];
    snprintf(part, sizeof(part), "%.480s/previous.part", dir);
    snprintf(kept, PATH_BYTES, "%.480s/previous-%lld", dir, (long long)now_ms);
    enum err e = file_make_dir(part);
    if (e == ERR_OK)
        e = move_all(dir, part);
    for (size_t i = 0; e == ERR_OK && i < sizeof(others) / sizeof(*others); i++)
        e = move_if_present(dir, part, others[i]);
    if (e == ERR_OK)
        e = file_sync_dir(part);
    if (e == ERR_OK)
        e = file_rename(part, kept);
    return e == ERR_OK ? file_sync_dir(dir) : e;
}

static bool is_complete(const char *dir)
{
    bool complete = false;
    return storage_check_dir_initialized(dir, &complete) == ERR_OK && complete;
}

static void ignore_file(void *context, const char *name)
{
    (void)context, (void)name;
}

/* Replaces the data files in `dir` with those in its RESTORE_REPLACEMENT subdirectory. It moves the
 * old files aside, adds ".ready" to the subdirectory's name, and then moves the new files into
 * `dir`. After a crash, the files in `dir` are new if the subdirectory has that suffix, and old if
 * it does not. */
enum err restore_dir_swap_files_into_data_dir(const char *dir, int64_t now_ms, char *kept,
                                              char *why)
{
    char next[PATH_BYTES], path[PATH_BYTES];
    struct place p = { .inside = true };
    struct file *lock;
    kept[0] = 0;
    snprintf(p.dir, sizeof(p.dir), "%.480s", dir);
    snprintf(p.part, sizeof(p.part), "%.480s/" RESTORE_REPLACEMENT ".ready", dir);
    snprintf(next, sizeof(next), "%.480s/" RESTORE_REPLACEMENT, dir);
    bool waiting = is_complete(next);
    if (!waiting && file_list(p.part, ignore_file, NULL) != ERR_OK)
        return ERR_OK;
    snprintf(path, sizeof(path), "%.480s/LOCK", dir);
    enum err e = file_open(path, FILE_LOCK, &lock);
    if (e != ERR_OK)
        return storage_format_system_error(e, why);
    if (waiting && (e = set_aside(dir, now_ms, kept)) == ERR_OK)
        e = file_rename(next, p.part);
    if (e == ERR_OK)
        e = file_sync_dir(dir);
    if (e == ERR_OK && is_complete(p.part))
        e = move_up(&p);
    else if (e == ERR_OK)
        e = storage_remove_data_dir(p.part);
    if (e != ERR_OK) {
        kept[0] = 0;
        storage_format_system_error(e, why);
    }
    file_close(lock);
    return e;
}

enum err storage_remove_data_dir(const char *dir)
{
    enum err e = move_all(dir, NULL);
    return e == ERR_OK ? file_remove(dir) : e;
}
