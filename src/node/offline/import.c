/* `confman import etcd`: creates a data directory with the complete contents of an etcd cluster.
 *
 * An import from a running etcd saves a temporary snapshot in the data directory DIR, or as
 * DIR.etcd if that does not exist yet. It fails if the source's HashKV differs from that of the
 * result. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/check.h"
#include "node/offline/etcd_dir.h"
#include "node/node.h"
#include "node/params/param.h"
#include "node/disk/disk.h"
#include "node/offline/snapshot.h"

enum { ARGS_MAX = 64 };

static const char usage[] = "usage: confman import etcd (--from-endpoint HOST:PORT | "
                            "--from-snapshot FILE | --from-data-dir "
                            "DIR) --data-dir DIR [--name NAME --initial-cluster NAME=HOST:PORT,... "
                            "--initial-cluster-token TEXT]; see confman import --help";

struct import {
    struct alloc heap;
    struct machine m;
    struct params params;
    const struct import_source *source;
    const char *endpoint, *snapshot, *data_dir; /* the source; exactly one is set */
    struct restore_options words;
    bool bumped;                  /* the source was restored with --bump-revision */
    uint64_t cluster;             /* the source's ID if it is a confman cluster, or 0 */
    char *source_words[ARGS_MAX]; /* options for the client */
    int n_source;
    char endpoint_word[1024];    /* --endpoint=... */
    char file[STORAGE_PATH_MAX]; /* path of the database file */
    char why[STORAGE_WHY_MAX];
};

static int print_error(int status, const char *why)
{
    fprintf(stderr, "confman import: %s\n", why);
    return status;
}

static enum err path_error(struct import *i, enum err e, const char *path, const char *what)
{
    snprintf(i->why, sizeof(i->why), "%.400s: %.500s", path, what);
    return e;
}

/* ---- arguments ---- */

static bool is_option(const char *word, const char *name, const char **value)
{
    size_t n = strlen(name);
    if (strncmp(word, name, n) != 0 || (word[n] != 0 && word[n] != '='))
        return false;
    *value = word[n] ? word + n + 1 : NULL;
    return true;
}

/* Parses the arguments. --source-x becomes the client's --x, and unrecognized options are server
 * parameters. */
static bool parse_args(struct import *i, int argc, char **argv)
{
    const struct {
        const char *name, **value;
    } own[] = { { "--from-endpoint", &i->endpoint },
                { "--from-snapshot", &i->snapshot },
                { "--from-data-dir", &i->data_dir } };
    char *rest[ARGS_MAX];
    int n = 0;
    if (argc > ARGS_MAX || snapshot_parse_options(&argc, argv, &i->words, i->why) != ERR_OK)
        return false;
    for (int at = 0; at < argc; at++) {
        const char *value = NULL;
        size_t k = 0;
        while (k < 3 && !is_option(argv[at], own[k].name, &value))
            k++;
        if (k < 3 && !value && at + 1 == argc)
            return false;
        if (k < 3) {
            *own[k].value = value ? value : argv[++at];
        } else if (strncmp(argv[at], "--source-", 9) == 0) {
            argv[at] += 7;
            memcpy(argv[at], "--", 2);
            i->source_words[i->n_source++] = argv[at];
            if (!strchr(argv[at], '=') && at + 1 < argc && argv[at + 1][0] != '-')
                i->source_words[i->n_source++] = argv[++at];
        } else {
            rest[n++] = argv[at];
        }
    }
    if (param_read(&i->params, n, rest, i->why) != ERR_OK)
        return false;
    if (i->endpoint)
        snprintf(i->endpoint_word, sizeof(i->endpoint_word), "--endpoint=%s", i->endpoint);
    return (i->endpoint != NULL) + (i->snapshot != NULL) + (i->data_dir != NULL) == 1;
}

/* ---- locating the database ---- */

static bool set_file_path(struct import *i, const char *path, const char *end)
{
    int n = snprintf(i->file, sizeof(i->file), "%s%s", path, end);
    return n > 0 && (size_t)n < sizeof(i->file);
}

/* Builds the client's arguments for connecting to the source. Returns their number. */
static int build_client_args(struct import *i, char *words[ARGS_MAX + 1])
{
    memcpy(words, i->source_words, sizeof(i->source_words));
    words[i->n_source] = i->endpoint_word;
    return i->n_source + 1;
}

static int download_snapshot(struct import *i, bool inside)
{
    char *words[ARGS_MAX + 1];
    if (!set_file_path(i, i->params.data_dir, inside ? "/" RESTORE_SOURCE_FILE : ".etcd"))
        return print_error(2, "the path is too long");
    int n = build_client_args(i, words);
    return i->source->snapshot(n, words, i->file);
}

/* ---- loading ---- */

static enum err check_index(void *context, uint64_t index)
{
    struct import *i = context;
    struct etcd_dir dir;
    return etcd_dir_read_wal(i->data_dir, &i->m, index, false, &dir, i->why);
}

static enum err load(struct import *i)
{
    struct database d = {
        .path = i->file, .bare = i->data_dir != NULL, .skip_hash = i->words.skip_hash, .context = i
    };
    if (i->data_dir)
        d.check = check_index;
    enum err e = database_load_etcd_file(&d, &i->m, i->why);
    i->bumped = d.info.bumped;
    i->cluster = d.info.cluster;
    /* An import moves a cluster, whose watchers must be able to resume. A file that confman wrote
     * is a backup, though. */
    i->words.has_bump |= !i->words.marks && !i->cluster;
    return e == ERR_LOCKED ? path_error(i, e, i->file,
                                        "is in use: stop that etcd first, or import with "
                                        "--from-endpoint")
                           : e;
}

/* ---- reporting the result ---- */

/* Compares HashKV with the source's and returns an exit status. A compaction on the source since
 * the snapshot changes its hash, so the comparison is skipped then. */
static int compare_hash(struct import *i, uint32_t hash)
{
    char *words[ARGS_MAX + 1];
    uint32_t theirs;
    int64_t compacted;
    int n = build_client_args(i, words);
    int status = i->source->hash(n, words, kv_revision(i->m.kv), &theirs, &compacted);
    int64_t ours = kv_compact_revision(i->m.kv);
    if (status != 0 || compacted != ours || i->bumped) {
        printf("HashKV     %u; not compared: the source %s\n", hash,
               status              ? "did not answer"
               : compacted != ours ? "has been compacted since"
                                   : "was restored with --bump-revision, and hashes its mark too");
        return 0;
    }
    if (theirs != hash) {
        snprintf(i->why, sizeof(i->why), "HashKV is %u here and %u there: not all is the same",
                 hash, theirs);
        return print_error(1, i->why);
    }
    printf("HashKV     %u, the same as the source's\n", hash);
    return 0;
}

static int print_summary(struct import *i)
{
    struct kv_stats stats;
    uint32_t hash = 0;
    kv_stats(i->m.kv, &stats);
    enum err e = kv_hash(i->m.kv, 0, &hash);
    CHECK(e == ERR_OK);
    printf("revision   %lld, compacted at %lld\nkeys       %lld, %lld versions\nleases     %lld\n"
           "auth       %s\n",
           (long long)kv_revision(i->m.kv), (long long)kv_compact_revision(i->m.kv),
           (long long)stats.keys, (long long)stats.versions, (long long)lease_count(i->m.lease),
           auth_enabled(i->m.auth) ? "enabled" : "disabled");
    if (i->endpoint)
        return compare_hash(i, hash);
    printf("HashKV     %u\n", hash);
    return 0;
}

static int import(struct import *i)
{
    struct place place;
    int status = 0;
    if (restore_dir_check_target_is_empty(&place, i->params.data_dir, i->why) != ERR_OK)
        return print_error(1, i->why);
    bool fits = i->endpoint   ? true
                : i->snapshot ? set_file_path(i, i->snapshot, "")
                              : set_file_path(i, i->data_dir, "/member/snap/db");
    if (!fits)
        return print_error(2, "the path is too long");
    if (i->endpoint)
        status = download_snapshot(i, place.inside);
    if (status == 0 && load(i) != ERR_OK)
        status = print_error(1, i->why);
    if (i->endpoint && i->file[0])
        unlink(i->file); /* removes our download */
    if (status == 0)
        status = print_summary(i);
    if (status == 0 &&
        snapshot_restore_in_place(&i->m, &i->params, i->cluster, &i->words, i->why) != ERR_OK)
        status = print_error(1, i->why);
    return status;
}

int node_import(int argc, char **argv, const struct import_source *source)
{
    static struct import i;
    i.source = source;
    alloc_heap(&i.heap);
    if (!parse_args(&i, argc, argv))
        return print_error(2, i.why[0] ? i.why : usage);
    machine_open(&i.m, &i.heap);
    int status = import(&i);
    machine_close(&i.m);
    CHECK(i.heap.used == 0);
    if (fflush(stdout) != 0)
        return print_error(1, "standard output cannot be written");
    return status;
}
