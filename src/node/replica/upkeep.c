/* Background maintenance, done in small steps at the end of a loop iteration: compaction, lagging
 * watchers, checkpoints, spare segments, disk and memory checks, and timeouts. */
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"
#include "node/replica/reconfigure.h"
#include <stdlib.h>
#include "base/check.h"
#include "core/keys/keys.h"
#include "io/process/process.h"

enum { CHECKPOINT_RETRY_MS = 5000, CHECKPOINT_PACE_MS = 2 };

enum writer_task {
    MAKE_SPARE,
    BEGIN,
    BEGIN_IN_MEMORY,
    PIECE,
    COMMIT,
    DROP_IN_MEMORY,
    TRIM,
    DROP_OLDER,
    SHRINK,
};

/* A job for the writer thread. Only one runs at a time: a checkpoint step or the allocation of a
 * spare segment. */
struct writer_job {
    struct job job;
    struct node *node;
    enum writer_task what;
    struct buf piece;
    uint64_t index, term, spare, log_from;
    uint64_t spare_to_remove; /* before a checkpoint begins; 0 if none */
    uint64_t freeable_bytes;  /* of the files that a checkpoint at `index` would replace */
    uint32_t spare_bytes;
    bool replaces_spare; /* with a larger one of the same number */
    int64_t took_us;
    enum err err;
};

struct upkeep {
    struct node *node;
    struct machine_save *save; /* NULL if no checkpoint is being written */
    bool all_made;             /* the checkpoint's last piece has been submitted */
    bool aside;                /* the checkpoint goes to memory because the disk is full */
    bool aside_kept;           /* an in-memory checkpoint exists */
    bool writer_busy, trimming;
    /* Value of the log_bytes metric at the newest checkpoint. It starts below zero (wrapping
     * around) by the size of the log that was read at startup, so that this log counts towards the
     * next checkpoint. */
    uint64_t log_bytes_at;
    uint64_t spares_made;
    bool spare_failed; /* the disk had no space for a spare segment */
    /* The last allocation of a spare ended with ERR_DISK_FULL. This stays set during a retry,
     * because a disk quota or a file size limit does not show in the disk's free space. */
    bool spare_refused;
    int64_t retry_ms;  /* earliest time for the next checkpoint */
    bool lacked_space; /* the last checkpoint did not fit on the disk */
    bool reclaim_due;  /* see "freeing disk space" */
    /* credentials_revision of the checkpoint on disk, and of the one that is being written. */
    int64_t credentials_saved, credentials_saving;
    bool credentials_due;
    int64_t begun_ms;
    uint64_t made_bytes; /* checkpoint bytes produced since begun_ms */
    struct loop_timer pace;
    struct writer_job job, trim;
};

/* ---- jobs of the writer thread ---- */

static void writer_run(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    struct storage *s = w->node->state.replica->storage;
    int64_t start_us = loop_clock_us();
    switch (w->what) {
    case MAKE_SPARE:
        w->err = storage_preallocate_segment(s, w->spare, w->spare_bytes);
        break;
    case BEGIN:
        w->err = w->spare_to_remove ? storage_remove_spare_segment(s, w->spare_to_remove) : ERR_OK;
        w->spare_to_remove = 0;
        if (w->err == ERR_OK)
            w->err = storage_checkpoint_begin(s, w->index, w->term);
        break;
    case BEGIN_IN_MEMORY:
        w->err = storage_memory_checkpoint_begin(s, w->index, w->term);
        break;
    case DROP_IN_MEMORY:
        storage_memory_checkpoint_drop(s);
        break;
    case PIECE:
        w->err = storage_checkpoint_write_piece(s, buf_all(&w->piece));
        break;
    case COMMIT:
        w->err = storage_checkpoint_commit(s, &w->log_from);
        break;
    case TRIM:
        w->err = storage_trim_log(s, w->index);
        break;
    case DROP_OLDER:
        w->err = storage_remove_older_checkpoints(s, &w->log_from, &w->freeable_bytes);
        break;
    case SHRINK:
        w->err = storage_shrink_log(s, w->log_from);
        w->freeable_bytes += storage_trimmable_bytes(s, w->index + 1);
        break;
    }
    if (w->err != ERR_OK && w->what >= BEGIN && w->what <= COMMIT)
        storage_checkpoint_cancel(s);
    w->took_us = loop_clock_us() - start_us;
}

static void submit_job(struct node *n, enum writer_task what)
{
    struct upkeep *u = n->state.replica->upkeep;
    CHECK(!u->writer_busy);
    u->writer_busy = true;
    u->job.what = what;
    thread_submit(n->state.replica->writer, &u->job.job);
}

static void begin_checkpoint(struct node *n, bool aside);

/* ---- freeing disk space ----
 *
 * While the disk is short of space, each periodic check removes the older checkpoint (DROP_OLDER)
 * and then the log that the newest one covers (SHRINK). It then begins a checkpoint if that lets a
 * later check remove more. */

/* Returns the free space that a spare segment needs without making the disk count as full. */
static uint64_t room_for_spare(uint32_t spare_bytes)
{
    return spare_bytes + 2 * (uint64_t)DISK_RESERVE_BYTES;
}

static bool can_begin_job(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    return !u->writer_busy && !u->save && !n->state.stopping && !transfer_is_installing_snapshot(n);
}

static void shrink_log(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (u->job.err != ERR_OK)
        slog(SLOG_WARN, "the older checkpoint could not be removed", "error=%s",
             slog_quote(err_text(u->job.err)));
    if (u->job.err != ERR_OK || n->state.stopping)
        return;
    CHECK(!u->trimming);
    u->trimming = true;
    u->trim.what = SHRINK;
    u->trim.index = n->machine.applied_index;
    u->trim.log_from = u->job.log_from;
    u->trim.freeable_bytes = u->job.freeable_bytes;
    thread_submit(n->state.replica->disk, &u->trim.job);
}

/* The store's memory use is an upper limit on the checkpoint's size. The spare segment is there for
 * deletes and emergencies, so it makes way only for a checkpoint that ends the shortage. */
static void checkpoint_to_free_space(struct node *n, uint64_t freeable_bytes)
{
    struct replica *r = n->state.replica;
    struct upkeep *u = r->upkeep;
    uint64_t size = n->mem.store->used, free_bytes = storage_available_disk_bytes(r->storage);
    if (freeable_bytes < size + SPACE_CHECK_BYTES && !u->lacked_space)
        return;
    if (size > free_bytes) {
        if (!r->spare || r->disk_busy || size > free_bytes + r->spare_bytes ||
            free_bytes + freeable_bytes < size + room_for_spare(0))
            return;
        u->job.spare_to_remove = r->spare;
        r->spare = 0;
        u->spare_failed = r->space.disk_low = true;
    }
    slog(SLOG_WARN, "the disk is short of space: writing a checkpoint to shorten the log",
         "disk_free_bytes=%llu", (unsigned long long)free_bytes);
    begin_checkpoint(n, false);
}

/* ---- trimming the log ---- */

static void trim_done(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    struct node *n = w->node;
    struct upkeep *u = n->state.replica->upkeep;
    u->trimming = false;
    if (w->err != ERR_OK)
        slog(SLOG_WARN, "old log segments could not be removed", "index=%llu",
             (unsigned long long)w->index);
    else if (w->what == SHRINK && w->index && w->index >= w->log_from && can_begin_job(n) &&
             !transfer_is_loading_snapshot(n) && loop_now_ms(n->loop) >= u->retry_ms)
        checkpoint_to_free_space(n, w->freeable_bytes);
}

/* Frees the segments that no checkpoint needs. This runs on the disk thread, which owns the
 * segments. */
static void trim(struct node *n, uint64_t from)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (!from || u->trimming)
        return;
    u->trimming = true;
    u->trim.what = TRIM;
    u->trim.index = from;
    thread_submit(n->state.replica->disk, &u->trim.job);
}

/* Returns the revision of the last change to the cluster CA or the seal. */
static int64_t credentials_revision(const struct node *n)
{
    static const enum keys_prefix_id keys[] = { KEYS_CLUSTER_CA, KEYS_SEAL, KEYS_SEAL_CONFIG };
    int64_t revision = 0;
    for (size_t i = 0; i < sizeof(keys) / sizeof(*keys); i++) {
        const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(keys[i]), 0);
        if (v && v->mod_revision > revision)
            revision = v->mod_revision;
    }
    return revision;
}

/* After a restart, a member applies its log only when it hears from a leader. If its certificate
 * has expired, it must renew that first, with the CA and the seal in its checkpoint. */
static bool checkpoint_lacks_credentials(const struct node *n)
{
    const struct replica *r = n->state.replica;
    return n->params.managed_tls_dir[0] && !r->cluster.alone && can_begin_job(n) &&
           !transfer_is_loading_snapshot(n) &&
           credentials_revision(n) != r->upkeep->credentials_saved;
}

static bool checkpoint_requested(const struct node *n)
{
    return transfer_wants_checkpoint(n) || n->subsystems.readers->want(n);
}

/* True if a checkpoint that failed on a full disk can be written to memory instead. A backup or a
 * lagging member only needs a file, wherever it is. The store's memory use is an upper limit on the
 * checkpoint's size. */
static bool can_use_memory(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    if (u->job.err != ERR_DISK_FULL || u->aside || n->state.stopping || !checkpoint_requested(n))
        return false;
    int64_t left = process_available_memory();
    if (left < 0 || (int64_t)n->mem.store->used <= left)
        return true;
    slog(SLOG_WARN, "the disk is full, and there is no memory for a copy of the state",
         "store_bytes=%zu memory_left=%lld", n->mem.store->used, (long long)left);
    return false;
}

static void on_checkpoint_failed(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (!u->aside)
        u->lacked_space = u->job.err == ERR_DISK_FULL;
    if (can_use_memory(n)) {
        machine_save_close(u->save);
        begin_checkpoint(n, true);
        return;
    }
    n->metrics.checkpoints_failed++;
    slog(SLOG_WARN, "checkpoint given up; it is tried again", "error=%s",
         slog_quote(err_text(u->job.err)));
    machine_save_close(u->save);
    u->save = NULL;
    u->retry_ms = loop_now_ms(n->loop) + CHECKPOINT_RETRY_MS;
    transfer_on_checkpoint_written(n, false);
    n->subsystems.readers->made(n, 0, false);
}

static void checkpoint_written(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    n->metrics.checkpoints += !u->aside;
    u->aside_kept = u->aside;
    u->lacked_space = u->aside;
    if (!u->aside)
        u->credentials_saved = u->credentials_saving;
    slog(SLOG_INFO, u->aside ? "checkpoint in memory, as the disk is full" : "checkpoint",
         "index=%llu log_from=%llu", (unsigned long long)u->job.index,
         (unsigned long long)u->job.log_from);
    machine_save_close(u->save);
    u->save = NULL;
    trim(n, u->job.log_from);
    transfer_on_checkpoint_written(n, true);
    n->subsystems.readers->made(n, u->job.index, true);
}

/* Encodes the next piece from the store on this thread, and submits it to the writer thread. */
static void next_piece(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    buf_reset(&u->job.piece);
    if (u->all_made) {
        submit_job(n, COMMIT);
        return;
    }
    u->all_made = !machine_save_step(u->save, CHECKPOINT_STEP_BYTES, &u->job.piece);
    u->made_bytes += u->job.piece.len;
    submit_job(n, PIECE);
}

/* True if the checkpoint exceeds checkpoint-bytes-per-second. The limit gives log writes priority
 * on the disk. */
static bool exceeds_rate_limit(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    int64_t ms = loop_now_ms(n->loop) - u->begun_ms;
    return u->made_bytes > (uint64_t)ms * (uint64_t)n->params.checkpoint_bytes_per_second / 1000;
}

/* The rate limit does not apply while shutdown or a checkpoint from the leader is waiting. */
static void next_piece_when_allowed(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    bool urgent = n->state.stopping || transfer_is_installing_snapshot(n);
    if (!urgent && !u->aside && exceeds_rate_limit(n))
        loop_timer_set(n->loop, &u->pace, loop_now_ms(n->loop) + CHECKPOINT_PACE_MS);
    else
        next_piece(n);
}

/* A running checkpoint blocks compaction and the freeing of disk space. A lagging member can use it
 * only while the later entries are still in memory. So when space is short or a member waits, the
 * checkpoint pauses only once per piece. */
static void on_throttle_timer(void *context)
{
    struct node *n = context;
    if (n->state.replica->upkeep->reclaim_due || replica_store_is_nearly_full(n) ||
        transfer_wants_checkpoint(n))
        next_piece(n);
    else
        next_piece_when_allowed(n);
}

static void writer_done(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    struct node *n = w->node;
    struct upkeep *u = n->state.replica->upkeep;
    u->writer_busy = false;
    if (w->what == MAKE_SPARE) {
        u->spare_failed = w->err != ERR_OK;
        u->spare_refused = w->err == ERR_DISK_FULL;
        /* A fast writer could fill the current segment before the next periodic check. */
        n->state.replica->space.disk_low |= u->spare_refused;
        if (w->err == ERR_OK)
            n->state.replica->spare_bytes = w->spare_bytes;
        if (w->err == ERR_OK || w->replaces_spare)
            n->state.replica->spare = w->spare;
        return;
    }
    if (w->what == DROP_IN_MEMORY) {
        u->aside_kept = false;
        return;
    }
    if (w->what == DROP_OLDER) {
        shrink_log(n);
        return;
    }
    histogram_add(&n->metrics.commit_seconds, w->took_us);
    if (w->err != ERR_OK)
        on_checkpoint_failed(n);
    else if (w->what == COMMIT)
        checkpoint_written(n);
    else
        next_piece_when_allowed(n);
}

static void begin_checkpoint(struct node *n, bool aside)
{
    struct upkeep *u = n->state.replica->upkeep;
    u->job.index = n->machine.applied_index;
    u->job.term = n->machine.applied_term;
    u->log_bytes_at = n->metrics.log_bytes;
    u->credentials_saving = credentials_revision(n);
    u->credentials_due = false;
    u->aside = aside;
    u->save = machine_save_open(&n->machine, &n->alloc);
    u->all_made = false;
    u->begun_ms = loop_now_ms(n->loop);
    u->made_bytes = 0;
    if (region_hooks_of(n))
        region_hooks_of(n)->checkpoint(n);
    submit_job(n, aside ? BEGIN_IN_MEMORY : BEGIN);
}

/* True if a checkpoint should begin: one was requested, or enough log was written. The log must
 * also be large relative to the state, or rewriting a large state would dominate disk traffic. The
 * log that was read at startup must be applied first, or the checkpoint would not cover it. */
static bool checkpoint_due(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    uint64_t log = n->metrics.log_bytes - u->log_bytes_at;
    bool much = n->machine.applied_index >= replica_last_index_at_startup(n) &&
                log >= (uint64_t)n->params.checkpoint_log_bytes &&
                log >= n->mem.store->used / 100 * (uint64_t)n->params.checkpoint_log_percent;
    return (much || u->credentials_due || checkpoint_requested(n)) &&
           loop_now_ms(n->loop) >= u->retry_ms && n->machine.applied_index > 0;
}

bool upkeep_has_disk_work(const struct node *n)
{
    return n->state.replica->upkeep->writer_busy || n->state.replica->upkeep->save ||
           n->state.replica->upkeep->trimming;
}

/* A leader counts on the preallocated log of other members when their disks are full (space.c), and
 * does not know its size. So only a member without others has small segments. */
static uint32_t wanted_spare_bytes(const struct replica *r)
{
    return r->cluster.alone ? r->next_segment_bytes : r->segment_bytes;
}

/* A spare that is too small is replaced, but not while the disk thread may be using it. */
static bool needs_spare(const struct replica *r)
{
    return !r->spare || (r->spare_bytes < wanted_spare_bytes(r) && !r->disk_busy);
}

static void make_spare(struct node *n)
{
    struct replica *r = n->state.replica;
    struct upkeep *u = r->upkeep;
    u->job.replaces_spare = r->spare != 0;
    u->job.spare = r->spare ? r->spare : ++u->spares_made;
    u->job.spare_bytes = wanted_spare_bytes(r);
    r->spare = 0;
    submit_job(n, MAKE_SPARE);
}

static void start_next_job(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (!can_begin_job(n))
        return;
    if (needs_spare(n->state.replica) && !u->spare_failed) {
        make_spare(n);
    } else if (u->reclaim_due && !u->trimming) {
        u->reclaim_due = false;
        submit_job(n, DROP_OLDER);
    } else if (checkpoint_due(n)) {
        begin_checkpoint(n, false);
    } else if (u->aside_kept && !n->subsystems.readers->count(n)) {
        /* Transfers that still send the in-memory checkpoint have their own file descriptors. */
        submit_job(n, DROP_IN_MEMORY);
    }
}

void upkeep_write_final_checkpoint(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    thread_drain(n->state.replica->writer);
    if (!u->save && !transfer_is_loading_snapshot(n) && n->machine.applied_index > 0 &&
        n->metrics.log_bytes != u->log_bytes_at)
        begin_checkpoint(n, false);
    if (u->save && !u->writer_busy) { /* the checkpoint was throttled */
        loop_timer_clear(n->loop, &u->pace);
        next_piece(n);
    }
    while (u->writer_busy)
        thread_drain(n->state.replica->writer);
    thread_drain(n->state.replica->disk);
}

/* ---- once per loop iteration ---- */

/* Stays true while compaction waits for other threads to release key versions, even if a reader
 * pins an old revision meanwhile. Otherwise a series of readers could starve compaction. */
bool upkeep_will_free_versions(const struct node *n)
{
    return n->state.replica->recalling || transfer_is_installing_snapshot(n) ||
           kv_compact_due(n->machine.kv);
}

static bool compact_step(struct node *n)
{
    if (!kv_compact_due(n->machine.kv))
        return false;
    n->state.replica->recalling = !subsystems_try_release_versions(n);
    return !n->state.replica->recalling && kv_compact_step(n->machine.kv, COMPACT_STEP);
}

bool upkeep_step(struct node *n)
{
    bool more = n->state.again;
    n->state.again = false;
    transfer_advance_snapshots(n);
    n->subsystems.readers->iteration(n);
    if (transfer_is_loading_snapshot(n)) {
        n->state.replica->recalling = false;
        return false;
    }
    more = compact_step(n) || more;
    more = lease_free_step(n->machine.lease, COMPACT_STEP) || more;
    more = subsystems_run_background_step(n) || more;
    n->state.room = false;
    arena_reset(&n->apply);
    start_next_job(n);
    return more;
}

/* ---- timers ---- */

void upkeep_tick(struct node *n)
{
    compactor_tick(n);
    proposer_expire_requests(n);
    cluster_tick(n);
    n->state.replica->level_news = true;
    leasing_propose_ttl_checkpoints(n);
    digest_broadcast(n);
    transfer_tick(n);
    peers_record_round_trips(n);
}

/* A missing spare is allocated even if that leaves the disk full, because only preallocated log
 * counts for deletes and emergency writes (space.c). While the log is blocked, the disk thread
 * needs that space itself. A spare that is too small gives its space back when it is replaced. */
static bool should_retry_spare(const struct replica *r, uint64_t free_bytes)
{
    if (!r->spare && !r->space.log_blocked)
        return free_bytes > (uint64_t)wanted_spare_bytes(r) + SPACE_CHECK_BYTES;
    return free_bytes + (r->spare ? r->spare_bytes : 0) > room_for_spare(wanted_spare_bytes(r));
}

static void on_space_timer(void *context)
{
    struct node *n = context;
    struct upkeep *u = n->state.replica->upkeep;
    const struct replica *r = n->state.replica;
    uint64_t free_bytes = storage_available_disk_bytes(r->storage);
    uint64_t needed_bytes = room_for_spare(wanted_spare_bytes(r));
    if (u->spare_failed && !u->writer_busy && !u->save && should_retry_spare(r, free_bytes))
        u->spare_failed = false; /* the next iteration retries */
    u->reclaim_due = free_bytes <= needed_bytes || u->lacked_space;
    u->credentials_due =
        free_bytes > needed_bytes + n->mem.store->used && checkpoint_lacks_credentials(n);
    bool has_spare = r->spare && r->spare_bytes >= wanted_spare_bytes(r);
    store_space_update_usage(n, u->spare_failed || (u->spare_refused && !has_spare));
    n->state.replica->disk_job.may_retry = true;
    proposer_process_pending(n); /* a batch may be waiting for disk space */
    loop_timer_set(n->loop, &n->state.replica->space_timer, loop_now_ms(n->loop) + SPACE_CHECK_MS);
}

static void init_timer(struct node *n, struct loop_timer *t, void (*callback)(void *),
                       int64_t in_ms)
{
    *t = (struct loop_timer){ .callback = callback, .context = n };
    if (in_ms >= 0)
        loop_timer_set(n->loop, t, loop_now_ms(n->loop) + in_ms);
}

void upkeep_open(struct node *n)
{
    struct upkeep *u = mem_zero(&n->alloc, sizeof(*u));
    n->state.replica->upkeep = u;
    u->node = n;
    u->job = (struct writer_job){ .job = { .run = writer_run, .done = writer_done }, .node = n };
    u->trim = (struct writer_job){ .job = { .run = writer_run, .done = trim_done }, .node = n };
    u->pace = (struct loop_timer){ .callback = on_throttle_timer, .context = n };
    buf_open(&u->job.piece, &n->alloc);
    u->log_bytes_at = 0 - n->state.replica->log_bytes_read;
    u->credentials_saved = credentials_revision(n);
    struct replica *r = n->state.replica;
    r->next_segment_bytes = storage_next_segment_bytes(r->storage);
    r->spare = storage_leftover_spare_segment(r->storage);
    r->spare_bytes = r->spare ? storage_leftover_spare_bytes(r->storage)
                              : storage_newest_segment_bytes(r->storage);
    r->space.unused_segment_bytes = storage_unused_segment_bytes(r->storage);
    u->spares_made = r->spare;
    init_timer(n, &n->state.replica->lease_timer, leasing_on_timer, -1);
    init_timer(n, &n->state.replica->raft_timer, proposer_on_raft_timer, -1);
    init_timer(n, &n->state.replica->commit_timer, proposer_on_commit_timer, -1);
    init_timer(n, &n->state.replica->space_timer, on_space_timer, SPACE_CHECK_MS);
    init_timer(n, &n->state.replica->reconfigure_timer, reconfigure_wake_event_loop, -1);
}

void upkeep_close(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    loop_timer_clear(n->loop, &u->pace);
    if (u->save)
        machine_save_close(u->save);
    buf_close(&u->job.piece);
    mem_free(&n->alloc, u, sizeof(*u));
}
