/* Implements etcd's two ways to recover a cluster: --force-new-cluster, and starting in a directory
 * that `etcdutl snapshot restore` has made.
 *
 * Unlike in etcd, --force-new-cluster gives the cluster a new id. With the old id, a majority of
 * the old members could come back, elect a leader and overwrite this member's log. The new id also
 * tells sinks and other regions that revisions may have been lost. */
#include "node/offline/takeover.h"
#include <stdio.h>
#include <string.h>
#include "base/check.h"
#include "base/vec.h"
#include "core/raft/raft.h"
#include "io/file/file.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
#include "link/peer/peer.h"
#include "node/host/new_cluster.h"
#include "node/offline/etcd_dir.h"
#include "node/offline/snapshot.h"
#include "node/params/slog.h"
#include "wire/json/json.h"

/* This marker file is created by a start with --force-new-cluster, and removed by the next start
 * without the flag. */
#define FORCED_FILE "forced"

struct takeover {
    struct params params;
    struct alloc heap;
    struct arena arena;
    struct machine m;
    VEC(struct log_record) entries; /* the log after the checkpoint */
    struct etcd_dir etcd;
    char next[STORAGE_PATH_MAX]; /* where the new directory is built */
    char why[STORAGE_WHY_MAX];
};

static enum err refuse(struct takeover *t, const char *what)
{
    return storage_format_path_error(ERR_BAD_REQUEST, t->why, t->params.data_dir, what);
}

/* Writes a data directory for a single-member cluster.
 *
 * The member's entry in the membership gets the directory's random ID (its incarnation), so that
 * the member looks as if it had started before. Otherwise its next start would count as the first,
 * and would check --initial-cluster and --join. Those flags still describe the old cluster. */
static enum err write_sole_member(struct takeover *t, uint64_t cluster, uint64_t member,
                                  struct span peer_url)
{
    const struct params *p = &t->params;
    struct buf info, members;
    struct snapshot_restore o = { .dir = t->next,
                                  .cluster = cluster,
                                  .member = member,
                                  .salt = loop_random(),
                                  .incarnation = loop_random() | 1,
                                  .segment_bytes = LOG_SEGMENT_BYTES };
    struct peer_info self = { .name = span_text(p->name),
                              .peer_url = peer_url,
                              .incarnation = o.incarnation };
    struct tcp_address address;
    if (p->advertise_peer[0] && tcp_parse(p->advertise_peer, &address, NULL) != ERR_OK)
        return refuse(t, "--advertise-peer is not host:port");
    if (p->advertise_peer[0])
        self.peer_url = span_text(p->advertise_peer);
    if (self.name.len > PEER_NAME_MAX || self.peer_url.len > PEER_URL_MAX)
        return refuse(t, "--name or the peer address is too long");
    buf_open(&info, &t->heap);
    buf_open(&members, &t->heap);
    peer_info_encode(&self, &info);
    raft_members_encode(&(struct raft_member){ member, RAFT_VOTER, buf_all(&info) }, 1, &members);
    o.members = buf_all(&members);
    enum err e = snapshot_restore(&t->m, &o, t->why);
    buf_close(&members);
    buf_close(&info);
    return e;
}

/* ---- confman's own directory ---- */

static enum err on_piece(void *context, struct span piece, uint32_t crc)
{
    struct takeover *t = context;
    return machine_load_summed(&t->m, piece, crc);
}

static enum err on_checkpoint(void *context, uint64_t index, uint64_t term)
{
    struct takeover *t = context;
    enum err e = machine_load_end(&t->m);
    return e == ERR_OK && (t->m.applied_index != index || t->m.applied_term != term) ? ERR_CORRUPT
                                                                                     : e;
}

static enum err on_record(void *context, const struct log_record *record)
{
    struct takeover *t = context;
    while (record->type == LOG_TRUNCATE && t->entries.n &&
           t->entries.items[t->entries.n - 1].index >= record->index)
        t->entries.n--;
    if (record->type != LOG_ENTRY)
        return ERR_OK;
    if (record->index != t->m.applied_index + t->entries.n + 1)
        return ERR_CORRUPT;
    struct log_record copy = *record;
    copy.data = arena_copy(&t->arena, record->data);
    VEC_PUSH(&t->entries, &t->heap, copy);
    return ERR_OK;
}

/* Applies the whole log, including entries not known to be committed. They may have been committed,
 * and acknowledged to clients, without this member's knowledge. */
static enum err apply_log(struct takeover *t)
{
    struct arena scratch;
    enum err e = ERR_OK;
    arena_open(&scratch, &t->heap);
    for (size_t i = 0; e == ERR_OK && i < t->entries.n; i++) {
        const struct log_record *r = &t->entries.items[i];
        const struct kv_change *changes;
        struct reply reply;
        size_t count;
        if (r->entry_type == RAFT_COMMAND)
            e = machine_apply(&t->m, r->index, r->term, r->data, 0, &scratch, &reply, &changes,
                              &count);
        else if (r->entry_type == RAFT_MEMBERS)
            machine_members(&t->m, r->index, r->term, r->data);
        else if (r->entry_type == RAFT_EMPTY)
            machine_skip(&t->m, r->index, r->term);
        else
            e = ERR_FORMAT;
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    return e == ERR_OK ? e : refuse(t, "its log has an entry that this release cannot apply");
}

static struct span without_http(struct span url)
{
    size_t len = strlen("http://");
    return span_starts(url, SPAN("http://")) ? span_of(url.data + len, url.len - len) : url;
}

static enum err force_loaded(struct takeover *t, uint64_t cluster, uint64_t self)
{
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct peer_info info = { .peer_url = span_text(t->params.listen_peers) }, stored;
    size_t count = 0;
    if (!t->m.applied_index ||
        raft_members_decode(machine_members_now(&t->m), members, &count) != ERR_OK)
        return refuse(t, "this member has received no data from its cluster; use "
                         "--force-new-cluster on another member, or restore a backup");
    for (size_t i = 0; i < count; i++)
        if (members[i].id == self && peer_info_decode(members[i].info, &stored) == ERR_OK)
            info = stored;
    struct span url = without_http(span_text(t->params.advertise_peer));
    bool moves = url.len && info.peer_url.len && !span_equal(without_http(info.peer_url), url);
    if (count == 1 && members[0].id == self && members[0].votes == RAFT_VOTER && !moves)
        return ERR_OK;
    slog(SLOG_WARN,
         "forcing a new cluster of one member; writes that only the other members have are lost",
         "members_before=%zu revision=%lld", count, (long long)kv_revision(t->m.kv));
    /* A sole member that only changes its address has lost no writes. */
    enum err e = snapshot_bump_revision(&t->m, count > 1 ? RESTORE_BUMP : 0, t->why);
    return e ? e : write_sole_member(t, cluster_id_regenerate(cluster), self, info.peer_url);
}

static enum err force_own_dir(struct takeover *t)
{
    struct storage_options o = { .dir = t->params.data_dir,
                                 .salt = loop_random(),
                                 .incarnation = loop_random() | 1,
                                 .segment_bytes = LOG_SEGMENT_BYTES };
    struct storage_reader reader = { t, on_piece, on_checkpoint, on_record, NULL, NULL };
    struct storage *s;
    enum err e = storage_open(&t->heap, &o, &s, t->why);
    if (e != ERR_OK)
        return e;
    e = storage_recover(s, &reader, t->why);
    if (storage_dropped_log_bytes(s))
        slog(SLOG_WARN,
             "dropped an incomplete write at the end of the log; the new cluster lacks it",
             "dropped_bytes=%llu", (unsigned long long)storage_dropped_log_bytes(s));
    if (e == ERR_OK)
        e = apply_log(t);
    if (e == ERR_OK)
        e = force_loaded(t, storage_cluster_id(s), storage_member_id(s));
    storage_close(s);
    return e;
}

/* ---- etcd's directory ---- */

static const char etcd_refusal[] =
    "is etcd's own data directory, and not a fresh one from `etcdutl snapshot restore`. Convert it "
    "with `confman import etcd`, or start one member alone with --force-new-cluster";

/* Reads etcd's log, and checks that its data directory may be converted.
 *
 * Unless --force-new-cluster is given, the directory must be freshly restored, and etcd must not
 * have run in it. The members of an etcd cluster that has run may have stopped at different
 * revisions. Their converted directories could then not form one cluster. */
static enum err check_etcd_log(void *context, uint64_t index)
{
    struct takeover *t = context;
    enum err e = etcd_dir_read_wal(t->params.data_dir, &t->m, index, true, &t->etcd, t->why);
    bool fresh = !t->etcd.log.has_run && t->etcd.name[0];
    if (!t->params.force_new_cluster && !fresh)
        return refuse(t, etcd_refusal);
    if (e == ERR_OK && t->etcd.dropped)
        slog(SLOG_WARN, "dropping writes that this etcd did not know to be committed, as etcd does",
             "writes=%zu", t->etcd.dropped);
    /* Accept a missing log, because older recovery procedures only copy a snapshot to
     * member/snap/db. */
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

static enum err convert_etcd_dir(struct takeover *t)
{
    char file[STORAGE_PATH_MAX];
    struct params *p = &t->params;
    struct database d = { .path = file, .bare = true, .check = check_etcd_log, .context = t };
    snprintf(file, sizeof(file), "%.480s/member/snap/db", p->data_dir);
    enum err e = database_load_etcd_file(&d, &t->m, t->why);
    if (e != ERR_OK)
        return e == ERR_NOT_FOUND ? refuse(t, etcd_refusal) : e;
    slog(SLOG_INFO, "converting etcd's data directory", "revision=%lld",
         (long long)kv_revision(t->m.kv));
    if (p->force_new_cluster) {
        e = snapshot_bump_revision(&t->m, RESTORE_BUMP, t->why);
        return e ? e
                 : write_sole_member(t, loop_random() | 1, loop_random() >> 1 | 1,
                                     span_text(p->listen_peers));
    }
    snprintf(p->name, sizeof(p->name), "%s", t->etcd.name);
    snprintf(p->initial_cluster, sizeof(p->initial_cluster), "%s", t->etcd.members);
    /* etcdutl has derived this ID from its --initial-cluster-token. */
    snprintf(p->initial_cluster_token, sizeof(p->initial_cluster_token), "etcd %llx",
             (unsigned long long)t->etcd.log.cluster);
    snprintf(p->data_dir, sizeof(p->data_dir), "%s", t->next);
    p->join[0] = 0;
    /* The operator may have chosen the revision with etcdutl's --bump-revision. */
    const struct restore_options options = {
        .silent = true, .has_bump = d.info.bumped && d.info.compact_revision == kv_revision(t->m.kv)
    };
    return snapshot_restore_in_place(&t->m, p, t->etcd.log.cluster, &options, t->why);
}

static void detect_etcd_dir(void *context, const char *name)
{
    bool *found = context;
    *found = *found || strcmp(name, "snap") == 0 || strcmp(name, "wal") == 0;
}

static void detect_forced_file(void *context, const char *name)
{
    bool *found = context;
    *found = *found || strcmp(name, FORCED_FILE) == 0;
}

static bool was_forced(const char *dir)
{
    bool found = false;
    /* Ignore errors, because the directory may not exist yet. */
    (void)!file_list(dir, detect_forced_file, &found);
    return found;
}

/* Creates or removes the marker file that makes --force-new-cluster take effect only once. The flag
 * may be left in the settings by mistake. Without the marker, the next restart would split this
 * member off into a new cluster, and both clusters would accept writes. */
static enum err record_force(const struct params *p, char *why)
{
    char path[STORAGE_PATH_MAX];
    struct file *lock, *f;
    if (was_forced(p->data_dir) == !!p->force_new_cluster)
        return ERR_OK;
    snprintf(path, sizeof(path), "%.480s/LOCK", p->data_dir);
    enum err e = file_open(path, FILE_LOCK, &lock);
    /* Ignore ERR_LOCKED here; the server reports it when it opens the directory. */
    if (e != ERR_OK)
        return e == ERR_LOCKED ? ERR_OK : storage_format_system_error(e, why);
    snprintf(path, sizeof(path), "%.480s/" FORCED_FILE, p->data_dir);
    if (!p->force_new_cluster)
        e = file_remove(path);
    else if ((e = file_open(path, FILE_CREATE, &f)) == ERR_OK)
        file_close(f);
    if (e == ERR_OK)
        e = file_sync_dir(p->data_dir);
    file_close(lock);
    return e == ERR_OK ? e : storage_format_system_error(e, why);
}

static enum err build_replacement(struct takeover *t)
{
    char member[STORAGE_PATH_MAX];
    bool ours = false, of_etcd = false;
    snprintf(member, sizeof(member), "%.480s/member", t->params.data_dir);
    if (storage_check_dir_initialized(t->params.data_dir, &ours) != ERR_OK)
        /* Ignore the error here. The server reports it later, when it opens the directory. */
        return ERR_OK;
    (void)!file_list(member, detect_etcd_dir, &of_etcd);
    if (ours && of_etcd)
        return refuse(t, "has both confman's files and etcd's directory `member`. To start from "
                         "etcd's data, move all other files away; otherwise move `member` away");
    if (of_etcd)
        return convert_etcd_dir(t);
    if (!t->params.force_new_cluster)
        return ERR_OK;
    if (ours && was_forced(t->params.data_dir)) {
        slog(SLOG_WARN, "--force-new-cluster was already carried out, so it drops no members now",
             "advice=%s", slog_quote("to force again, first start once without it"));
        return ERR_OK;
    }
    return ours ? force_own_dir(t)
                : refuse(t, "has no data for --force-new-cluster; check --data-dir, or start "
                            "without that flag to create an empty cluster");
}

static enum err install_replacement(const char *dir, char *why)
{
    char kept[STORAGE_PATH_MAX];
    enum err e = restore_dir_swap_files_into_data_dir(dir, loop_wall_now_ms(), kept, why);
    if (kept[0])
        slog(SLOG_WARN,
             "the data directory now belongs to a new cluster; remove the previous files once all "
             "is well",
             "previous=%s", slog_quote(kept));
    return e;
}

bool data_dir_force_or_convert(const struct params *p)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct takeover *t = mem_zero(&heap, sizeof(*t));
    t->params = *p;
    /* Keep only the first address, because a member has a single peer address. */
    t->params.advertise_peer[strcspn(p->advertise_peer, ",")] = 0;
    alloc_heap(&t->heap);
    jsonr_use(&t->heap); /* applying a region's commands reads JSON */
    arena_open(&t->arena, &t->heap);
    machine_open(&t->m, &t->heap);
    snprintf(t->next, sizeof(t->next), "%.480s/" RESTORE_REPLACEMENT, p->data_dir);
    /* First finish any replacement of the data files that a crash interrupted. */
    enum err e = install_replacement(p->data_dir, t->why);
    if (e == ERR_OK)
        e = build_replacement(t);
    if (e == ERR_OK)
        e = install_replacement(p->data_dir, t->why);
    if (e == ERR_OK)
        e = record_force(p, t->why);
    if (e != ERR_OK)
        slog(SLOG_ERROR, "the data directory cannot be opened", "error=%s", slog_quote(t->why));
    else if (p->force_new_cluster)
        slog(SLOG_WARN, "remove --force-new-cluster before the next start", "data_dir=%s",
             slog_quote(p->data_dir));
    machine_close(&t->m);
    VEC_CLOSE(&t->entries, &t->heap);
    arena_close(&t->arena);
    jsonr_use(NULL);
    mem_free(&heap, t, sizeof(*t));
    return e == ERR_OK;
}
