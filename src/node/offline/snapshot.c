/* Reads a backup file and restores it into a new data directory. */
#include "node/offline/snapshot.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/buf.h"
#include "base/check.h"
#include "core/raft/raft.h"
#include "io/file/file.h"
#include "node/disk/disk.h"
#include "node/offline/database.h"

enum { STEP_BYTES = 256 << 10, REHEARSAL_SEGMENT_BYTES = 1 << 20 };

/* ---- reading ---- */

enum err snapshot_read(const char *file, struct machine *m, struct snapshot_info *out, char *why)
{
    struct storage_load l;
    struct span piece;
    enum err e = storage_open_checkpoint_file(&l, file, why);
    if (e == ERR_CORRUPT)
        return storage_format_path_error(
            e, why, file, "is damaged, or is not a backup; use a file from confman snapshot save");
    if (e != ERR_OK)
        return e;
    while ((e = storage_read_checkpoint_piece(&l, &piece, why)) == ERR_OK) {
        e = machine_load(m, piece);
        if (e != ERR_OK)
            break;
    }
    if (e == ERR_END) {
        e = machine_load_end(m);
        if (e == ERR_OK && (m->applied_index != l.index || m->applied_term != l.term))
            e = ERR_CORRUPT;
    }
    *out = (struct snapshot_info){ l.cluster, l.member, l.size, l.pieces };
    storage_close_checkpoint(&l);
    if (e == ERR_FORMAT)
        return storage_format_path_error(e, why, file,
                                         "was written by a newer version of confman; use that one");
    return e == ERR_CORRUPT ? storage_format_path_error(
                                  e, why, file, "is damaged or truncated; take another snapshot")
                            : e;
}

static enum err read_any(struct database d, struct machine *m, struct snapshot_info *out, char *why)
{
    const char *file = d.path;
    if (!database_file_has_etcd_format(file))
        return snapshot_read(file, m, out, why);
    enum err e = database_load_etcd_file(&d, m, why);
    *out = (struct snapshot_info){ .cluster = d.info.cluster, .size_bytes = d.size_bytes };
    return e;
}

enum err snapshot_read_any(const char *file, struct machine *m, bool skip_hash,
                           struct snapshot_info *out, char *why)
{
    return read_any((struct database){ .path = file, .skip_hash = skip_hash }, m, out, why);
}

/* ---- restoring ---- */

enum err snapshot_bump_revision(struct machine *m, int64_t revisions, char *why)
{
    machine_prepare_restore(m);
    enum err e = revisions ? kv_skip(m->kv, revisions) : ERR_OK;
    if (e != ERR_OK)
        snprintf(why, STORAGE_WHY_MAX, "--bump-revision: no revision can be as high as %lld + %lld",
                 (long long)kv_revision(m->kv), (long long)revisions);
    return e;
}

static enum err write_state(struct storage *s, struct machine *m)
{
    struct buf piece;
    uint64_t log_from;
    bool more = true;
    struct machine_save *save = machine_save_open(m, m->alloc);
    buf_open(&piece, m->alloc);
    enum err e = storage_checkpoint_begin(s, m->applied_index, m->applied_term);
    while (e == ERR_OK && more) {
        buf_reset(&piece);
        more = machine_save_step(save, STEP_BYTES, &piece);
        e = storage_checkpoint_write_piece(s, buf_all(&piece));
    }
    if (e == ERR_OK)
        e = storage_checkpoint_commit(s, &log_from);
    buf_close(&piece);
    machine_save_close(save);
    return e;
}

/* Starts the log after the checkpoint, with the checkpoint's term. Raft rejects a snapshot whose
 * term is newer than the hard state's. */
static enum err write_log(struct storage *s, struct machine *m)
{
    struct buf records;
    bool used;
    struct log_record r = { .type = LOG_HARD_STATE, .term = m->applied_term };
    buf_open(&records, m->alloc);
    log_batch_record(&records, &r);
    enum err e = storage_append(s, buf_all(&records), m->applied_index, 0, &used);
    buf_close(&records);
    return e;
}

static enum err accept_piece(void *context, struct span piece, uint32_t crc)
{
    (void)context, (void)piece, (void)crc;
    return ERR_OK;
}

static enum err check_index(void *context, uint64_t index, uint64_t term)
{
    const struct machine *m = context;
    return index == m->applied_index && term == m->applied_term ? ERR_OK : ERR_CORRUPT;
}

static enum err reject_record(void *context, const struct log_record *r)
{
    (void)context, (void)r;
    return ERR_CORRUPT;
}

static enum err with_storage(struct machine *m, const struct snapshot_restore *o, const char *dir,
                             enum err (*work)(struct storage *s, struct machine *m), char *why)
{
    struct storage_options options = { .dir = dir,
                                       .cluster = o->cluster,
                                       .member = o->member,
                                       .salt = o->salt,
                                       .incarnation = o->incarnation,
                                       .segment_bytes = o->segment_bytes };
    struct storage_reader reader = { m, accept_piece, check_index, reject_record, NULL, NULL };
    struct storage *s;
    enum err e = storage_open(m->alloc, &options, &s, why);
    if (e != ERR_OK)
        return e;
    e = storage_recover(s, &reader, why);
    if (e == ERR_OK) {
        e = work(s, m);
        if (e != ERR_OK)
            storage_format_system_error(e, why);
    }
    storage_close(s);
    return e;
}

enum err snapshot_restore(struct machine *m, const struct snapshot_restore *o, char *why)
{
    struct place place;
    CHECK(m->applied_index > 0 && o->members.len > 0);
    enum err e = restore_dir_check_target_is_empty(&place, o->dir, why);
    if (e == ERR_OK)
        e = restore_dir_remove_leftovers(&place, why);
    if (e != ERR_OK)
        return e;
    buf_reset(&m->members); /* the old members are not part of the new cluster */
    /* The audit journal records a restore when it holds another cluster's id. A backup from a
     * cluster's first second has no id there yet, so give it one that differs from the new
     * cluster's. Any other id is XORed with the new one. Otherwise a backup from the restored
     * cluster's first second would pass for a backup of the original cluster. */
    uint64_t original = journal_get_cluster_id(m->journal);
    if (original != o->cluster)
        journal_set_cluster_id(m->journal, original ? original ^ o->cluster : ~o->cluster);
    buf_span(&m->members, o->members);
    e = with_storage(m, o, place.part, write_state, why);
    if (e == ERR_OK)
        e = with_storage(m, o, place.part, write_log, why);
    return e == ERR_OK ? restore_dir_promote(&place, why) : e;
}

/* ---- rehearsing a restore ---- */

static enum err restore_and_reload(struct machine *m, const char *dir, char *why)
{
    char path[STORAGE_PATH_MAX];
    struct snapshot_info info;
    struct buf members;
    struct snapshot_restore o = { .dir = dir,
                                  .cluster = 1,
                                  .member = 1,
                                  .incarnation = 1,
                                  .segment_bytes = REHEARSAL_SEGMENT_BYTES };
    buf_open(&members, m->alloc);
    raft_members_encode(&(struct raft_member){ .id = 1, .votes = RAFT_VOTER }, 1, &members);
    o.members = buf_all(&members);
    enum err e = snapshot_restore(m, &o, why);
    buf_close(&members);
    if (e != ERR_OK)
        return e;
    snprintf(path, sizeof(path), "%.440s/checkpoint-%016llx", dir,
             (unsigned long long)m->applied_index);
    machine_reset(m);
    return snapshot_read(path, m, &info, why);
}

enum err snapshot_rehearse_restore(const char *file, struct machine *m, char *why)
{
    char dir[STORAGE_PATH_MAX], part[STORAGE_PATH_MAX], reason[STORAGE_WHY_MAX];
    const char *base = getenv("TMPDIR");
    struct snapshot_info info;
    /* `bare` omits the note that a file without a checksum is accepted; it is refused below. */
    enum err e = read_any((struct database){ .path = file, .bare = true }, m, &info, why);
    if (e != ERR_OK)
        return e;
    if (!info.pieces && info.size_bytes % BBOLT_PAGE_BYTES != DATABASE_HASH_BYTES)
        return storage_format_path_error(
            ERR_CORRUPT, why, file,
            "has no checksum, so it is truncated or was copied from a data directory; take "
            "another snapshot");
    snprintf(dir, sizeof(dir), "%.400s/confman-verify-XXXXXX", base && base[0] ? base : "/tmp");
    if (mkdtemp(dir)) {
        e = restore_and_reload(m, dir, reason);
        snprintf(part, sizeof(part), "%.440s/" RESTORE_PREFIX "part", dir);
        (void)!storage_remove_data_dir(part); /* exists only after a failure */
        if (storage_remove_data_dir(dir) != ERR_OK && e == ERR_OK)
            e = storage_format_system_error(ERR_IO, reason);
    } else {
        e = storage_format_path_error(ERR_IO, reason, dir, strerror(errno));
    }
    if (e != ERR_OK)
        snprintf(why, STORAGE_WHY_MAX, "%.300s: the trial restore below TMPDIR failed: %.600s",
                 file, reason);
    return e;
}
