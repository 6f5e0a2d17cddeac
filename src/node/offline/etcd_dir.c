/* Reads the write-ahead log in an etcd data directory. */
#include "node/offline/etcd_dir.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/vec.h"
#include "io/file/file.h"
#include "io/mapped/mapped.h"
#include "node/disk/disk.h"
#include "wire/jdoc/jdoc.h"

struct reader {
    struct etcd_dir *out;
    struct arena arena;
    VEC(const char *) files;
    bool unusable; /* a member is not understood, or the list is too long */
};

static void add_file(void *context, const char *name)
{
    struct reader *r = context;
    size_t len = strlen(name);
    if (len >= 4 && strcmp(name + len - 4, ".wal") == 0)
        VEC_PUSH(&r->files, r->arena.alloc, arena_text(&r->arena, span_text(name)));
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* `json` is etcd's membership.Member. Only a member's first peer URL is used. */
static void add_member(void *context, uint64_t id, struct span json)
{
    struct reader *r = context;
    struct jdoc *member = NULL;
    struct jdoc_fault fault;
    const struct jdoc *urls = jdoc_read(json, &r->arena, &member, &fault) == ERR_OK
                                  ? jdoc_get_typed(member, "peerURLs", JDOC_ARRAY)
                                  : NULL;
    if (!urls || !urls->n) {
        r->unusable = true;
        return;
    }
    struct span name = jdoc_get_text(member, "name");
    size_t used = strlen(r->out->members), left = sizeof(r->out->members) - used;
    int n = snprintf(r->out->members + used, left, "%s%.*s=%.*s", used ? "," : "", SPAN_ARG(name),
                     SPAN_ARG(urls->items[0].text));
    r->unusable = r->unusable || n < 0 || (size_t)n >= left;
    if (id == r->out->log.member)
        snprintf(r->out->name, sizeof(r->out->name), "%.*s", SPAN_ARG(name));
}

static enum err read_files(struct reader *r, const char *wal, char *why)
{
    struct arena scratch;
    enum err e = ERR_OK;
    arena_open(&scratch, r->arena.alloc);
    qsort(r->files.items, r->files.n, sizeof(*r->files.items), by_name);
    for (size_t i = 0; e == ERR_OK && i < r->files.n; i++) {
        char path[STORAGE_PATH_MAX];
        struct span bytes;
        snprintf(path, sizeof(path), "%.400s/%.80s", wal, r->files.items[i]);
        e = mapped_open(path, &bytes, why);
        if (e != ERR_OK)
            break;
        e = etcdfile_log(&r->out->log, bytes, &scratch);
        mapped_close(bytes);
        if (e != ERR_OK)
            restore_dir_format_path_error(e, why, path, "is no log of etcd's, or damaged");
    }
    arena_close(&scratch);
    return e;
}

enum err etcd_dir_read_log(const char *dir, uint64_t index, struct etcd_dir *out, char *why)
{
    char wal[STORAGE_PATH_MAX];
    struct alloc heap;
    struct reader r = { .out = out };
    *out = (struct etcd_dir){ .log = { .after = index, .on_member = add_member, .context = &r } };
    alloc_heap(&heap);
    arena_open(&r.arena, &heap);
    snprintf(wal, sizeof(wal), "%.480s/member/wal", dir);
    enum err e = file_list(wal, add_file, &r);
    if (e != ERR_OK)
        restore_dir_format_path_error(e, why, wal,
                                      "is not there or cannot be read; of a database alone, "
                                      "--from-snapshot takes the file");
    else if (r.files.n)
        e = read_files(&r, wal, why);
    if (e == ERR_OK && out->log.beyond) {
        snprintf(
            why, STORAGE_WHY_MAX,
            "%.400s: its log has changes from entry %llu on that are not in its database, which "
            "ends at %llu. Start etcd itself on this directory, with etcd's --force-new-cluster if "
            "its quorum is lost for good, and run `etcdctl snapshot save FILE`. Then stop etcd, "
            "run "
            "`etcdutl snapshot restore FILE --data-dir NEW` (etcdctl in etcd 3.4), and repeat this "
            "command with NEW in place of this directory",
            dir, (unsigned long long)out->log.beyond, (unsigned long long)index);
        e = ERR_BAD_REQUEST;
    }
    if (r.unusable)
        out->members[0] = out->name[0] = 0;
    out->log.on_member = NULL;
    out->log.context = NULL;
    VEC_CLOSE(&r.files, &heap);
    arena_close(&r.arena);
    return e;
}
