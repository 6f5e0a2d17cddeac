/* Recognizes an etcd database file, verifies its checksum and loads it into a state machine. */
#include "node/offline/database.h"
#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>
#include "base/check.h"
#include "io/file/file.h"
#include "io/mapped/mapped.h"
#include "node/disk/disk.h"

enum {
    STEP_VERSIONS = 10000,
    PROGRESS_VERSIONS = 1000000,
    SECTOR = 512, /* a database file's size is a multiple of this, not counting a checksum */
    HASH_BYTES = DATABASE_HASH_BYTES,
    MAGIC_AT = 16, /* the magic follows the 16-byte page header (bbolt db.go) */
    MAGIC = 0xed0cdaed,
};

static bool magic_at(struct file *f, uint64_t at)
{
    uint8_t bytes[4];
    uint32_t magic;
    if (file_read(f, at, bytes, sizeof(bytes)) != ERR_OK)
        return false;
    struct span rest = span_of(bytes, sizeof(bytes));
    return span_u32(&rest, &magic) && magic == MAGIC;
}

/* Looks for bbolt's magic number in both of the file's meta pages, because a crash may have damaged
 * either one. */
bool database_file_has_etcd_format(const char *path)
{
    uint64_t size = 0;
    struct file *f;
    if (file_open(path, FILE_READ, &f) != ERR_OK)
        return false;
    bool is = file_size(f, &size) == ERR_OK && size >= 2 * BBOLT_PAGE_BYTES &&
              (magic_at(f, MAGIC_AT) || magic_at(f, BBOLT_PAGE_BYTES + MAGIC_AT));
    file_close(f);
    return is;
}

/* etcd's clients append the database's SHA-256 (etcd client/v3/snapshot/v3_snapshot.go). */
static enum err check_hash(const struct database *d, struct span *file, char *why)
{
    uint8_t hash[HASH_BYTES];
    if (file->len % SECTOR != HASH_BYTES)
        return ERR_OK;
    file->len -= HASH_BYTES;
    CHECK(EVP_Digest(file->data, file->len, hash, NULL, EVP_sha256(), NULL) == 1);
    return d->skip_hash || memcmp(hash, file->data + file->len, HASH_BYTES) == 0
               ? ERR_OK
               : storage_format_path_error(ERR_CORRUPT, why, d->path,
                                           "its checksum is wrong; take another snapshot");
}

static bool has_own_keys(const struct machine *m)
{
    return kv_has_keys(m->kv, SPAN("confman/"), SPAN("confman0"));
}

/* Decides whether to accept a file without a checksum. A copy of etcd's member/snap/db never has
 * one, and is accepted. A backup should have one, and is refused. The file is taken to be a backup
 * if it contains confman's reserved keys, or if its size is not a multiple of SECTOR. */
static enum err check_missing_hash(const struct database *d, const struct machine *m, char *why)
{
    if (!d->skip_hash && (d->size_bytes % SECTOR || has_own_keys(m)))
        return storage_format_path_error(
            ERR_CORRUPT, why, d->path,
            "has no checksum, so it may be damaged; use another backup, or confman "
            "snapshot restore --skip-hash-check");
    fprintf(stderr, "%s: has no checksum, so it is read without that check\n", d->path);
    return ERR_OK;
}

static enum err load_all(struct etcdfile *f)
{
    int64_t reported = 0;
    enum err e;
    while ((e = etcdfile_load(f, STEP_VERSIONS)) == ERR_OK) {
        if (f->info.versions - reported < PROGRESS_VERSIONS)
            continue;
        reported = f->info.versions;
        fprintf(stderr, "loaded %lld versions, up to revision %lld\n", (long long)reported,
                (long long)f->revision);
    }
    if (e == ERR_END && f->info.leases_missing)
        fprintf(stderr,
                "keys are attached to %llu leases that this etcd no longer has; they get leases "
                "that do not expire\n",
                (unsigned long long)f->info.leases_missing);
    return e == ERR_END ? ERR_OK : e;
}

/* The warning omits smaller effects. Finished drafts count as expired, and a critical instance
 * stays registered until it is written again. Shared keys may get other version numbers. */
static void warn_of_omitted_data(const char *path)
{
    fprintf(
        stderr,
        "warning: %s was last written by etcd, or by confman 0.4 or earlier, so it lacks the "
        "types of configs (they come back as strings), authors, times, history before the last "
        "compaction, quotas, the timeline, running rollouts and the membership of regions. With "
        "authentication, unpublished drafts must be proposed again\n",
        path);
}

/* Loads confman's whole state if the file has it, and otherwise what etcd would find there. */
static enum err load_contents(struct etcdfile *f, struct span file, struct machine *m)
{
    enum err e = etcdfile_open(f, file, m, m->alloc);
    if (e != ERR_OK)
        return e;
    e = etcdfile_load_state(f);
    if (e == ERR_CORRUPT) {
        etcdfile_close(f);
        machine_reset(m);
        if ((e = etcdfile_open(f, file, m, m->alloc)) != ERR_OK)
            return e;
        e = ERR_NOT_FOUND;
    }
    if (e == ERR_NOT_FOUND)
        e = load_all(f);
    etcdfile_close(f);
    return e;
}

static enum err load(struct database *d, struct span file, struct machine *m, char *why)
{
    struct etcdfile f;
    enum err e = load_contents(&f, file, m);
    if (e != ERR_OK)
        return storage_format_path_error(
            e, why, d->path,
            e == ERR_FORMAT ? "has a newer database format than this version supports"
                            : "is no database of etcd's, or is damaged");
    d->info = f.info;
    if (!f.info.cluster && has_own_keys(m))
        warn_of_omitted_data(d->path);
    machine_prepare_restore(m);
    /* etcdutl's --bump-revision has raised the revision in etcd's buckets only. */
    if (f.info.compact_revision > kv_revision(m->kv) &&
        kv_skip(m->kv, f.info.compact_revision - kv_revision(m->kv)) != ERR_OK)
        return storage_format_path_error(ERR_CORRUPT, why, d->path, "has too high a revision");
    return d->check ? d->check(d->context, f.info.index) : ERR_OK;
}

enum err database_load_etcd_file(struct database *d, struct machine *m, char *why)
{
    struct span whole, file;
    enum err e = mapped_open(d->path, &whole, why);
    if (e == ERR_LOCKED)
        return storage_format_path_error(
            e, why, d->path, "is in use: stop that etcd first, or take a snapshot of it");
    if (e != ERR_OK)
        return e;
    file = whole;
    d->size_bytes = whole.len;
    e = check_hash(d, &file, why);
    if (e == ERR_OK)
        e = load(d, file, m, why);
    if (e == ERR_OK && !d->bare && file.len == whole.len)
        e = check_missing_hash(d, m, why);
    mapped_close(whole);
    return e;
}
