/* Upkeep: what has to be done now and then, in small steps at the turn's end: compaction, watchers
 * that are behind, checkpoints, spare segments, room on disk and in memory, expiry, time-outs. */
#include "node/replica/replica_int.h"
#include "node/replica/peers.h"
#include "node/replica/reconfigure.h"
#include <stdlib.h>
#include "base/check.h"
#include "io/process/process.h"

enum { CHECKPOINT_RETRY_MS = 5000, CHECKPOINT_PACE_MS = 2, DISK_RESERVE_BYTES = 16 << 20 };

enum writer_task { MAKE_SPARE, BEGIN, BEGIN_ASIDE, PIECE, COMMIT, DROP_ASIDE, TRIM };

/* One at a time: either a checkpoint is being written or a spare segment is made. */
struct writer_job {
    struct job job;
    struct node *node;
    enum writer_task what;
    struct buf piece;
    uint64_t index, term, spare, log_from;
    int64_t took_us;
    enum err err;
};

struct upkeep {
    struct node *node;
    struct machine_save *save; /* NULL: no checkpoint is being written */
    bool all_made;             /* its last piece is on the way */
    bool aside;                /* it is written to memory: the disk has no room */
    bool aside_kept;           /* one is there, for those who wanted it */
    bool writer_busy, trimming;
    uint64_t log_bytes_at; /* counter of log bytes at the newest checkpoint; wraps: of before */
    uint64_t spares_made;
    bool spare_failed; /* for want of room */
    int64_t retry_ms;  /* no checkpoint before this */
    int64_t begun_ms;
    uint64_t made_bytes; /* of the checkpoint that is being written, since begun_ms */
    struct loop_timer pace;
    struct writer_job job, trim;
};

/* ---- jobs of the writer thread ---- */

static void writer_run(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    struct storage *s = w->node->state.replica->storage;
    int64_t start = loop_clock_us();
    switch (w->what) {
    case MAKE_SPARE:
        w->err = storage_spare(s, w->spare);
        break;
    case BEGIN:
        w->err = storage_checkpoint_begin(s, w->index, w->term);
        break;
    case BEGIN_ASIDE:
        w->err = storage_aside_begin(s, w->index, w->term);
        break;
    case DROP_ASIDE:
        storage_aside_drop(s);
        break;
    case PIECE:
        w->err = storage_checkpoint_piece(s, buf_all(&w->piece));
        break;
    case COMMIT:
        w->err = storage_checkpoint_commit(s, &w->log_from);
        break;
    case TRIM:
        w->err = storage_trim(s, w->index);
        break;
    }
    if (w->err != ERR_OK && w->what != MAKE_SPARE && w->what != DROP_ASIDE && w->what != TRIM)
        storage_checkpoint_cancel(s);
    w->took_us = loop_clock_us() - start;
}

static void submit(struct node *n, enum writer_task what)
{
    struct upkeep *u = n->state.replica->upkeep;
    CHECK(!u->writer_busy);
    u->writer_busy = true;
    u->job.what = what;
    thread_submit(n->state.replica->writer, &u->job.job);
}

static void trim_done(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    w->node->state.replica->upkeep->trimming = false;
    if (w->err != ERR_OK)
        slog(SLOG_WARN, "old log segments could not be removed", "index=%llu",
             (unsigned long long)w->index);
}

/* Segments are the disk thread's: it gives back those that no checkpoint needs. */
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

static bool wanted(const struct node *n)
{
    return transfer_wants_checkpoint(n) || n->parts.readers->want(n);
}

/* A backup, or a member that is behind, needs a file of the state, not one on this disk. The store
 * takes more memory than what is written of it. */
static bool may_go_aside(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    if (u->job.err != ERR_DISK_FULL || u->aside || n->state.stopping || !wanted(n))
        return false;
    int64_t left = process_memory_left();
    if (left < 0 || (int64_t)n->mem.store->used <= left)
        return true;
    slog(SLOG_WARN, "the disk is full, and there is no memory for a copy of the state",
         "store_bytes=%zu memory_left=%lld", n->mem.store->used, (long long)left);
    return false;
}

static void begin_checkpoint(struct node *n, bool aside);

static void give_up(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (may_go_aside(n)) {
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
    transfer_checkpoint_done(n, false);
    n->parts.readers->made(n, 0, false);
}

static void checkpoint_written(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    n->metrics.checkpoints += !u->aside;
    u->aside_kept = u->aside;
    slog(SLOG_INFO, u->aside ? "checkpoint in memory, as the disk is full" : "checkpoint",
         "index=%llu log_from=%llu", (unsigned long long)u->job.index,
         (unsigned long long)u->job.log_from);
    machine_save_close(u->save);
    u->save = NULL;
    trim(n, u->job.log_from);
    transfer_checkpoint_done(n, true);
    n->parts.readers->made(n, u->job.index, true);
}

/* The next piece is made on this thread, from the store, and written on the other. */
static void next_piece(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    buf_reset(&u->job.piece);
    if (u->all_made) {
        submit(n, COMMIT);
        return;
    }
    u->all_made = !machine_save_step(u->save, CHECKPOINT_STEP_BYTES, &u->job.piece);
    u->made_bytes += u->job.piece.len;
    submit(n, PIECE);
}

static void on_pace(void *context)
{
    next_piece(context);
}

/* The log has the disk first: a checkpoint is written no faster than it is told to. */
static bool too_fast(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    int64_t ms = loop_now_ms(n->loop) - u->begun_ms;
    return u->made_bytes > (uint64_t)ms * (uint64_t)n->params.checkpoint_bytes_per_second / 1000;
}

static void writer_done(struct job *job)
{
    struct writer_job *w = (struct writer_job *)job;
    struct node *n = w->node;
    struct upkeep *u = n->state.replica->upkeep;
    u->writer_busy = false;
    if (w->what == MAKE_SPARE) {
        u->spare_failed = w->err != ERR_OK;
        if (w->err == ERR_OK)
            n->state.replica->spare = w->spare;
        return;
    }
    if (w->what == DROP_ASIDE) {
        u->aside_kept = false;
        return;
    }
    histogram_add(&n->metrics.commit_seconds, w->took_us);
    if (w->err != ERR_OK)
        give_up(n);
    else if (w->what == COMMIT)
        checkpoint_written(n);
    else if (!n->state.stopping && !u->aside && too_fast(n))
        loop_timer_set(n->loop, &u->pace, loop_now_ms(n->loop) + CHECKPOINT_PACE_MS);
    else
        next_piece(n);
}

static void begin_checkpoint(struct node *n, bool aside)
{
    struct upkeep *u = n->state.replica->upkeep;
    u->job.index = n->machine.applied_index;
    u->job.term = n->machine.applied_term;
    u->log_bytes_at = n->metrics.log_bytes;
    u->aside = aside;
    u->save = machine_save_open(&n->machine, &n->alloc);
    u->all_made = false;
    u->begun_ms = loop_now_ms(n->loop);
    u->made_bytes = 0;
    if (region_hooks_of(n))
        region_hooks_of(n)->checkpoint(n);
    submit(n, aside ? BEGIN_ASIDE : BEGIN);
}

/* A large state is not written anew for little log: that would be most of what the disk does. */
static bool checkpoint_due(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    uint64_t log = n->metrics.log_bytes - u->log_bytes_at;
    bool much = log >= (uint64_t)n->params.checkpoint_log_bytes &&
                log >= n->mem.store->used / 100 * (uint64_t)n->params.checkpoint_log_percent;
    return (much || wanted(n)) && loop_now_ms(n->loop) >= u->retry_ms &&
           n->machine.applied_index > 0;
}

bool upkeep_writes(const struct node *n)
{
    return n->state.replica->upkeep->writer_busy || n->state.replica->upkeep->save ||
           n->state.replica->upkeep->trimming;
}

static void use_writer(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    if (u->writer_busy || u->save || n->state.stopping || transfer_installing(n))
        return;
    if (!n->state.replica->spare && !u->spare_failed) {
        u->job.spare = ++u->spares_made;
        submit(n, MAKE_SPARE);
    } else if (checkpoint_due(n)) {
        begin_checkpoint(n, false);
    } else if (u->aside_kept && !n->parts.readers->count(n)) { /* who sends it has it open */
        submit(n, DROP_ASIDE);
    }
}

void upkeep_checkpoint_last(struct node *n)
{
    struct upkeep *u = n->state.replica->upkeep;
    thread_drain(n->state.replica->writer);
    if (!u->save && !transfer_loading(n) && n->machine.applied_index > 0 &&
        n->metrics.log_bytes != u->log_bytes_at)
        begin_checkpoint(n, false);
    if (u->save && !u->writer_busy) { /* it was waiting for its time */
        loop_timer_clear(n->loop, &u->pace);
        next_piece(n);
    }
    while (u->writer_busy)
        thread_drain(n->state.replica->writer);
    thread_drain(n->state.replica->disk);
}

/* ---- the turn ---- */

/* Also if a pin has come while the step waited: else pins in a row could keep it out for good. */
bool upkeep_frees(const struct node *n)
{
    return n->state.replica->recalling || transfer_installing(n) || kv_compact_due(n->machine.kv);
}

static bool compact_step(struct node *n)
{
    if (!kv_compact_due(n->machine.kv))
        return false;
    n->state.replica->recalling = !parts_recall(n);
    return !n->state.replica->recalling && kv_compact_step(n->machine.kv, COMPACT_STEP);
}

bool upkeep_turn(struct node *n)
{
    bool more = n->state.again;
    n->state.again = false;
    transfer_turn(n);
    n->parts.readers->turn(n);
    if (transfer_loading(n)) {
        n->state.replica->recalling = false;
        return false;
    }
    more = compact_step(n) || more;
    more = lease_free_step(n->machine.lease, COMPACT_STEP) || more;
    more = parts_step(n) || more;
    n->state.room = false;
    arena_reset(&n->apply);
    use_writer(n);
    return more;
}

/* ---- timers ---- */

void upkeep_sweep(struct node *n)
{
    compactor_sweep(n);
    pump_sweep(n);
    cluster_sweep(n);
    n->state.replica->level_news = true;
    leasing_sweep(n);
    digest_sweep(n);
    transfer_sweep(n);
    peers_measure(n);
}

/* Full is: no room for the log to go on, or the store at its bound. It ends some way below. */
static bool is_full(const struct node *n)
{
    const struct upkeep *u = n->state.replica->upkeep;
    int64_t bound = n->state.replica->store_bytes_max -
                    (n->state.replica->nospace ? n->state.replica->store_bytes_max / 20 : 0);
    uint64_t reserve = DISK_RESERVE_BYTES * (n->state.replica->nospace ? 2 : 1);
    return (int64_t)n->mem.store->used > bound || u->spare_failed ||
           storage_free_bytes(n->state.replica->storage) < reserve;
}

static void on_space(void *context)
{
    struct node *n = context;
    struct upkeep *u = n->state.replica->upkeep;
    if (u->spare_failed && !u->writer_busy && !u->save &&
        storage_free_bytes(n->state.replica->storage) >
            LOG_SEGMENT_BYTES + 2 * (uint64_t)DISK_RESERVE_BYTES)
        u->spare_failed = false; /* the next turn tries again */
    bool full = is_full(n);
    if (full && !n->state.replica->nospace)
        slog(SLOG_ERROR,
             "no space: writes are refused until there is room; free disk or delete "
             "keys and compact",
             "store_bytes=%zu store_bytes_max=%lld disk_free_bytes=%llu", n->mem.store->used,
             (long long)n->state.replica->store_bytes_max,
             (unsigned long long)storage_free_bytes(n->state.replica->storage));
    if (!full && n->state.replica->nospace)
        slog(SLOG_INFO, "there is space again: writes are taken", "store_bytes=%zu",
             n->mem.store->used);
    n->state.replica->nospace = full;
    pump_turn(n); /* a batch may be waiting for room */
    loop_timer_set(n->loop, &n->state.replica->space_timer, loop_now_ms(n->loop) + SPACE_CHECK_MS);
}

static void start(struct node *n, struct loop_timer *t, void (*callback)(void *), int64_t in_ms)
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
    u->pace = (struct loop_timer){ .callback = on_pace, .context = n };
    buf_open(&u->job.piece, &n->alloc);
    u->log_bytes_at = 0 - n->state.replica->log_bytes_read;
    n->state.replica->spare = storage_spare_found(n->state.replica->storage);
    u->spares_made = n->state.replica->spare;
    start(n, &n->state.replica->lease_timer, leasing_on_timer, -1);
    start(n, &n->state.replica->raft_timer, pump_timeout, -1);
    start(n, &n->state.replica->space_timer, on_space, SPACE_CHECK_MS);
    start(n, &n->state.replica->reconfigure_timer, reconfigure_on_timer, -1);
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
