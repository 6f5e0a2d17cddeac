/* Reads the write-ahead log in an etcd data directory. */
#include "node/offline/etcd_dir.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "api/etcd/etcd.h"
#include "base/vec.h"
#include "io/file/file.h"
#include "io/mapped/mapped.h"
#include "node/disk/disk.h"
#include "wire/jdoc/jdoc.h"

struct reader {
    struct etcd_dir *out;
    struct arena arena;
    VEC(const char *) files;
    const struct machine *m;         /* the state loaded from etcd's database */
    uint64_t index;                  /* the database's applied index */
    VEC(struct etcdfile_entry) tail; /* Log entries after the applied index that can change data. */
    bool unusable; /* a member entry cannot be parsed, or the member list is too long */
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

/* Appends a member to r->out->members as NAME=URL, using its first peer URL. `json` is the JSON
 * form of etcd's membership.Member. */
static void add_member(void *context, uint64_t id, struct span json)
{
    struct reader *r = context;
    struct jdoc *member = NULL;
    struct jdoc_fault error;
    const struct jdoc *urls = jdoc_read(json, &r->arena, &member, &error) == ERR_OK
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

static void add_entry(void *context, struct etcdfile_entry entry)
{
    struct reader *r = context;
    while (r->tail.n && r->tail.items[r->tail.n - 1].index >= entry.index)
        r->tail.n--;
    if (!entry.field || entry.index <= r->index)
        return;
    entry.request = arena_copy(&r->arena, entry.request);
    VEC_PUSH(&r->tail, r->arena.alloc, entry);
}

/* Decodes a delete, transaction, lease grant or lease revocation, the requests that can turn out to
 * be no-ops. Returns false for any other entry, or an invalid one. */
static bool decode(const struct etcdfile_entry *e, struct arena *arena, struct request *out)
{
    static const char *const paths[] = {
        [ETCDFILE_DELETE] = "/etcdserverpb.KV/DeleteRange",
        [ETCDFILE_TXN] = "/etcdserverpb.KV/Txn",
        [ETCDFILE_LEASE_GRANT] = "/etcdserverpb.Lease/LeaseGrant",
        [ETCDFILE_LEASE_REVOKE] = "/etcdserverpb.Lease/LeaseRevoke",
    };
    const char *path = e->field <= ETCDFILE_LEASE_REVOKE ? paths[e->field] : NULL;
    return path &&
           etcd_decode(grpc_method_find(span_text(path)), e->request, arena, out) == ERR_OK &&
           request_check(out, arena) == ERR_OK;
}

static bool deletes_nothing(const struct kv *kv, const struct kv_delete *d, struct arena *arena)
{
    struct kv_range range = { .key = d->key, .range_end = d->range_end, .count_only = true };
    struct kv_range_result found;
    return kv_range(kv, &range, arena, &found) == ERR_OK && found.count == 0;
}

static bool writes_nothing(const struct kv *kv, const struct kv_txn *t, struct arena *arena)
{
    bool holds = kv_compares_hold(kv, t);
    const struct kv_op *ops = holds ? t->success : t->failure;
    for (size_t i = 0; i < (holds ? t->n_success : t->n_failure); i++)
        if (ops[i].type == KV_OP_PUT ||
            (ops[i].type == KV_OP_DELETE && !deletes_nothing(kv, &ops[i].del, arena)) ||
            (ops[i].type == KV_OP_TXN && !writes_nothing(kv, ops[i].txn, arena)))
            return false;
    return true;
}

static bool is_revoked_later(const struct reader *r, size_t at, int64_t lease, struct arena *arena)
{
    struct request later;
    for (size_t i = at + 1; i < r->tail.n; i++)
        if (r->tail.items[i].field == ETCDFILE_LEASE_REVOKE &&
            decode(&r->tail.items[i], arena, &later) && later.lease.id == lease)
            return true;
    return false;
}

/* True if applying the log entry at position `at` would leave the database unchanged. Such an entry
 * does not count as a change that the database is missing.
 *
 * This matters for etcd 3.4, which advances the database's applied index only when a key or a user
 * changes. Even if the database is up to date, the log can therefore have entries after that index,
 * all of them without effect. */
static bool has_no_effect(const struct reader *r, size_t at, struct arena *arena)
{
    struct request q;
    uint32_t field = r->tail.items[at].field;
    if (field == ETCDFILE_AUTH_ENABLE || field == ETCDFILE_AUTH_DISABLE)
        return auth_enabled(r->m->auth) == (field == ETCDFILE_AUTH_ENABLE);
    if (!decode(&r->tail.items[at], arena, &q))
        return false;
    if (q.type == REQUEST_DELETE)
        return deletes_nothing(r->m->kv, &q.del, arena);
    if (q.type == REQUEST_TXN)
        return writes_nothing(r->m->kv, &q.txn, arena);
    bool exists = lease_known(r->m->lease, q.lease.id);
    return q.type == REQUEST_LEASE_REVOKE ? !exists
                                          : exists || is_revoked_later(r, at, q.lease.id, arena);
}

/* Returns the index of the first entry in etcd's write-ahead log whose change is missing from the
 * database, or 0 if there is none. */
static uint64_t find_missing_change(struct reader *r, bool drop_uncommitted)
{
    struct arena scratch;
    uint64_t missing = 0;
    arena_open(&scratch, r->arena.alloc);
    for (size_t i = 0; !missing && i < r->tail.n; i++) {
        arena_reset(&scratch);
        if (has_no_effect(r, i, &scratch))
            continue;
        if (drop_uncommitted && r->tail.items[i].index > r->out->log.commit)
            r->out->dropped++;
        else
            missing = r->tail.items[i].index;
    }
    arena_close(&scratch);
    return missing;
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
            storage_format_path_error(e, why, path, "is not an etcd log, or is damaged");
    }
    arena_close(&scratch);
    return e;
}

enum err etcd_dir_read_wal(const char *dir, const struct machine *m, uint64_t index,
                           bool drop_uncommitted, struct etcd_dir *out, char *why)
{
    char wal[STORAGE_PATH_MAX];
    struct alloc heap;
    struct reader r = { .out = out, .m = m, .index = index };
    *out = (struct etcd_dir){ .log = {
                                  .on_member = add_member, .on_entry = add_entry, .context = &r } };
    alloc_heap(&heap);
    arena_open(&r.arena, &heap);
    snprintf(wal, sizeof(wal), "%.480s/member/wal", dir);
    enum err e = file_list(wal, add_file, &r);
    if (e != ERR_OK)
        storage_format_path_error(
            e, why, wal,
            "is missing or cannot be read; to import only a database file, use --from-snapshot");
    else if (r.files.n)
        e = read_files(&r, wal, why);
    uint64_t missing = e == ERR_OK ? find_missing_change(&r, drop_uncommitted) : 0;
    if (missing) {
        snprintf(
            why, STORAGE_WHY_MAX,
            "%.400s: its log has changes from entry %llu on that are not in its database, which "
            "ends at %llu. Start etcd itself on this directory, with etcd's --force-new-cluster if "
            "its quorum is lost for good, and run `etcdctl snapshot save FILE`. Then stop etcd, "
            "run `etcdutl snapshot restore FILE --data-dir NEW` (etcdctl in etcd 3.4), and repeat "
            "this command with NEW in place of this directory",
            dir, (unsigned long long)missing, (unsigned long long)index);
        e = ERR_BAD_REQUEST;
    }
    if (r.unusable)
        out->members[0] = out->name[0] = 0;
    out->log.on_member = NULL;
    out->log.on_entry = NULL;
    out->log.context = NULL;
    VEC_CLOSE(&r.tail, &heap);
    VEC_CLOSE(&r.files, &heap);
    arena_close(&r.arena);
    return e;
}
