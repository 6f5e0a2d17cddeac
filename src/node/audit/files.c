/* Finds the files of the audit log: the current one, and those that the server or logrotate has
 * left beside it. Both may rotate the same log, so only the files' contents tell their order. */
#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "io/file/file.h"
#include "node/audit/audit_int.h"
#include "wire/jdoc/jdoc.h"

enum { HEAD_BYTES = 32 << 10, YEAR_DIGITS = 4, YEAR_MIN = 1970 };

/* Accepts what follows the log's name in audit.log.1, audit.log-20270131 and audit.log.2.gz. A
 * short number after a hyphen is no date, but more likely another member's log. */
static bool parse_suffix(const char *suffix, struct audit_file *f)
{
    if (!suffix[0] || !strchr(".-_", suffix[0]))
        return false;
    size_t digits = strspn(suffix + 1, "0123456789");
    long number = strtol(suffix + 1, NULL, 10);
    const char *dot = strrchr(suffix, '.');
    f->is_dated = digits >= YEAR_DIGITS && number >= YEAR_MIN;
    f->number = f->is_dated ? 0 : number;
    f->is_compressed = dot && isalpha((unsigned char)dot[1]);
    return f->is_dated || (digits && suffix[0] == '.');
}

static struct span read_first_time(const char *path, size_t n, struct arena *scratch)
{
    struct file *f;
    struct jdoc *line;
    struct jdoc_fault fault;
    if (!n || file_open(path, FILE_CACHED, &f) != ERR_OK)
        return SPAN_NONE;
    void *data = arena_alloc(scratch, n);
    struct span head = span_of(data, file_read(f, 0, data, n) == ERR_OK ? n : 0), time = SPAN_NONE;
    file_close(f);
    while (head.len && !time.len)
        if (jdoc_read(span_cut(&head, '\n'), scratch, &line, &fault) == ERR_OK)
            time = jdoc_get_text(line, "time");
    return time;
}

static void find_place(struct audit_file *f, struct arena *arena)
{
    char changed[RFC3339_BYTES];
    struct stat status = { 0 };
    struct arena scratch;
    (void)stat(f->path, &status);
    size_t n = status.st_size < HEAD_BYTES ? (size_t)status.st_size : HEAD_BYTES;
    arena_open(&scratch, arena->alloc);
    f->begins = arena_copy(arena, read_first_time(f->path, f->is_compressed ? 0 : n, &scratch));
    arena_close(&scratch);
    rfc3339_format((int64_t)status.st_mtime * 1000 + 999, changed);
    f->place = f->begins.len ? f->begins : arena_copy(arena, span_of(changed, sizeof(changed)));
}

static int compare_newest_first(const void *a, const void *b)
{
    const struct audit_file *x = a, *y = b;
    int order = span_compare(y->place, x->place);
    return order ? order : (x->number > y->number) - (x->number < y->number);
}

bool audit_list_files(const char *path, struct arena *arena, struct audit_files *out)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    struct audit_file f = { .path = path, .name = name };
    VEC_PUSH(out, arena->alloc, f);
    DIR *dir = opendir(arena_format(arena, "%.*s.", (int)(name - path), path));
    const struct dirent *entry;
    while (dir && (errno = 0, entry = readdir(dir)) != NULL) {
        const char *suffix = entry->d_name + strnlen(entry->d_name, strlen(name));
        if (!span_starts(span_text(entry->d_name), span_text(name)) || !parse_suffix(suffix, &f))
            continue;
        f.path = arena_format(arena, "%s%s", path, suffix);
        f.name = f.path + (name - path);
        VEC_PUSH(out, arena->alloc, f);
    }
    bool is_complete = dir && !errno;
    if (dir)
        closedir(dir);
    for (size_t i = 0; i < out->n; i++)
        find_place(&out->items[i], arena);
    qsort(out->items + 1, out->n - 1, sizeof(f), compare_newest_first);
    return is_complete;
}
