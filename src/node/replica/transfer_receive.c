/* Receives a checkpoint from the leader, verifies it, and installs it on disk and in memory. */
#include "base/check.h"
#include "node/replica/peer/peers.h"
#include "node/replica/transfer_int.h"
#include <stdio.h>

enum { DISK_FULL_PAUSE_MS = 2000 };

bool transfer_is_installing_snapshot(const struct node *n)
{
    return n->state.replica->transfer &&
           n->state.replica->transfer->receiving.phase >= RECEIVE_DRAINING;
}

bool transfer_has_received_checkpoint(const struct node *n)
{
    return n->state.replica->transfer &&
           n->state.replica->transfer->receiving.phase >= RECEIVE_CHECKING;
}

bool transfer_is_loading_snapshot(const struct node *n)
{
    return n->state.replica->transfer &&
           n->state.replica->transfer->receiving.phase >= RECEIVE_INSTALLING;
}

/* An offer can arrive before this member's own connection to the sender is up. The sender would
 * wait for TRANSFER_QUIET_MS, so every tick retries a reply that was not sent. */
static void flush_reply(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    if (r->reply_to && loop_now_ms(n->loop) >= r->reply_due_ms && peers_connected(n, r->reply_to) &&
        peers_send(n, r->reply_to, &r->reply))
        r->reply_to = 0;
}

static void send_reply(struct node *n, uint64_t to, const struct peer_frame *f, int64_t delay_ms)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    r->reply = *f;
    r->reply_to = to;
    r->reply_due_ms = loop_now_ms(n->loop) + delay_ms;
    flush_reply(n);
}

static void send_installed(struct node *n, uint64_t to, uint64_t index, bool ok)
{
    struct peer_frame f = { .type = PEER_INSTALLED };
    f.installed.index = index;
    f.installed.ok = ok;
    send_reply(n, to, &f, 0);
}

static void send_want(struct node *n, uint64_t offset)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    struct peer_frame f = { .type = PEER_WANT };
    f.want.index = r->offer.index;
    f.want.offset = offset;
    send_reply(n, r->from, &f, 0);
}

static void abort_receive(struct node *n, const char *what, enum err e)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    slog(SLOG_WARN, what, "index=%llu error=%s why=%s", (unsigned long long)r->offer.index,
         slog_quote(err_text(e)), slog_quote(r->why));
    /* The leader offers again as soon as it has the refusal. */
    struct peer_frame refusal = { .type = PEER_INSTALLED, .installed.index = r->offer.index };
    send_reply(n, r->from, &refusal, e == ERR_DISK_FULL ? DISK_FULL_PAUSE_MS : 0);
    r->phase = RECEIVE_NONE;
}

/* ---- staging ---- */

struct chunk_job {
    struct transfer_job job;
    struct storage_offer offer;
    uint64_t offset, file_offset;
    bool begins;
    struct buf bytes;
};

static void chunk_run(struct job *job)
{
    struct chunk_job *c = (struct chunk_job *)job;
    struct storage *s = c->job.node->state.replica->storage;
    if (c->begins)
        c->job.err = storage_begin_incoming_checkpoint(s, &c->offer, &c->file_offset);
    else
        c->job.err = storage_append_incoming_checkpoint(s, c->offset, buf_all(&c->bytes));
    if (c->job.err != ERR_OK && c->job.err != ERR_BAD_REQUEST)
        storage_drop_incoming_checkpoint(s);
}

static void on_chunk_staged(struct node *n, uint64_t offset)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    send_want(n, offset);
    if (offset < r->offer.size)
        return;
    /* A non-follower still has log records to write. */
    if (n->state.replica->update.role != RAFT_FOLLOWER) {
        abort_receive(n, "a checkpoint came while an election is on", ERR_NO_LEADER);
        return;
    }
    r->phase = RECEIVE_DRAINING;
    node_schedule_immediate_loop_iteration(n);
}

static void chunk_done(struct job *job)
{
    struct chunk_job *c = (struct chunk_job *)job;
    struct node *n = c->job.node;
    struct receiving *r = &n->state.replica->transfer->receiving;
    uint64_t offset = c->begins ? c->file_offset : c->offset + c->bytes.len;
    bool mine = r->phase == RECEIVE_STAGING && c->offer.id == r->offer.id &&
                c->offer.index == r->offer.index;
    enum err e = c->job.err;
    r->chunks--;
    buf_close(&c->bytes);
    mem_free(&n->alloc, c, sizeof(*c));
    if (mine)
        r->did_not_fit = e == ERR_DISK_FULL;
    if (mine && e == ERR_OK)
        on_chunk_staged(n, offset);
    else if (mine)
        abort_receive(n, "a checkpoint cannot be stored", e);
}

static struct chunk_job *new_chunk_job(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    struct chunk_job *c = mem_zero(&n->alloc, sizeof(*c));
    c->job = (struct transfer_job){ .job = { .run = chunk_run, .done = chunk_done }, .node = n };
    c->offer = r->offer;
    buf_open(&c->bytes, &n->alloc);
    r->chunks++;
    return c;
}

/* True if a download would be wasted; sets `why`. A waiting batch must be stored first, and a
 * staged checkpoint would take its space. The free space is trusted only after a failed download,
 * because a file system may compress, or have blocks reserved for this user. */
static bool lacks_space_for_offer(struct node *n)
{
    struct replica *replica = n->state.replica;
    struct receiving *r = &replica->transfer->receiving;
    bool blocked = replica->space.log_blocked;
    uint64_t needed_bytes = r->offer.size + (blocked ? replica->segment_bytes : 0);
    if (!blocked &&
        (!r->did_not_fit || storage_available_disk_bytes(replica->storage) >= needed_bytes))
        return false;
    snprintf(r->why, sizeof(r->why), "it needs %llu MiB of free disk space",
             (unsigned long long)(needed_bytes >> 20) + 1);
    return true;
}

void transfer_receive_snapshot_offer(struct node *n, uint64_t from, const struct peer_offer *f)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    if (r->phase >= RECEIVE_DRAINING)
        return;
    if (!raft_wants(n->state.replica->raft, f->index, f->term)) {
        send_installed(n, from, f->index, n->machine.applied_index >= f->index);
        return;
    }
    r->phase = RECEIVE_STAGING;
    r->from = from;
    r->reply_to = 0;
    r->offer = (struct storage_offer){ f->index, f->term, f->size, f->file };
    r->heard_ms = loop_now_ms(n->loop);
    r->why[0] = 0;
    if (lacks_space_for_offer(n)) {
        abort_receive(n, "there is no room to install a checkpoint", ERR_DISK_FULL);
        return;
    }
    slog(SLOG_INFO, "receiving a checkpoint", "from=%llx index=%llu bytes=%llu",
         (unsigned long long)from, (unsigned long long)f->index, (unsigned long long)f->size);
    struct chunk_job *c = new_chunk_job(n);
    c->begins = true;
    thread_submit(n->state.replica->writer, &c->job.job);
}

void transfer_receive_snapshot_chunk(struct node *n, uint64_t from, const struct peer_chunk *f)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    size_t most = TRANSFER_AHEAD_BYTES / PEER_CHUNK_MAX + 2;
    if (r->phase != RECEIVE_STAGING || from != r->from || f->index != r->offer.index ||
        r->chunks > most)
        return;
    r->heard_ms = loop_now_ms(n->loop);
    n->metrics.snapshot_bytes_received += f->bytes.len;
    struct chunk_job *c = new_chunk_job(n);
    c->offset = f->offset;
    buf_span(&c->bytes, f->bytes);
    thread_submit(n->state.replica->writer, &c->job.job);
}

/* ---- checking, installing, loading ---- */

static void submit_job(struct node *n, struct worker *w, void (*run)(struct job *),
                       void (*done)(struct job *))
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    r->job = (struct transfer_job){ .job = { .run = run, .done = done }, .node = n };
    thread_submit(w, &r->job.job);
}

static struct receiving *receiving_of(struct job *job)
{
    return &((struct transfer_job *)job)->node->state.replica->transfer->receiving;
}

static void check_run(struct job *job)
{
    struct receiving *r = receiving_of(job);
    struct storage *s = r->job.node->state.replica->storage;
    struct span piece;
    enum err e = storage_open_incoming_checkpoint(s, &r->load, r->why);
    if (e == ERR_OK) {
        while ((e = storage_read_checkpoint_piece(&r->load, &piece, r->why)) == ERR_OK)
            if (r->load.pieces == 1 && (e = machine_load_check(piece)) != ERR_OK)
                break; /* written by a newer leader: keep the current state */
        storage_close_checkpoint(&r->load);
    }
    r->job.err = e == ERR_END ? ERR_OK : e;
    if (r->job.err != ERR_OK)
        storage_drop_incoming_checkpoint(s);
}

static void install_run(struct job *job)
{
    struct receiving *r = receiving_of(job);
    r->job.err =
        storage_install_steps[r->install_step].run(r->job.node->state.replica->storage, &r->offer);
}

static void die(struct node *n, const char *what, enum err e)
{
    slog(SLOG_ERROR, what, "index=%llu error=%s why=%s",
         (unsigned long long)n->state.replica->transfer->receiving.offer.index,
         slog_quote(err_text(e)), slog_quote(n->state.replica->transfer->receiving.why));
    loop_die();
}

static void finish_install(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct raft_event event = { .type = RAFT_INSTALLED };
    event.installed.index = r->offer.index;
    event.installed.term = r->offer.term;
    event.installed.members = members;
    enum err e = machine_load_end(&r->machine);
    machine_close(&n->machine);
    n->machine = r->machine;
    r->machine = (struct machine){ 0 };
    if (e == ERR_OK)
        e = raft_members_decode(machine_members_now(&n->machine), members,
                                &event.installed.n_members);
    if (e == ERR_OK && n->machine.applied_index != r->offer.index)
        e = ERR_CORRUPT;
    if (e != ERR_OK)
        die(n, "the checkpoint that was received is whole, but is none", e);
    r->phase = RECEIVE_NONE;
    n->state.replica->records_last = r->offer.index;
    n->metrics.snapshots_received++;
    e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
    slog(SLOG_INFO, "installed a checkpoint", "index=%llu revision=%lld",
         (unsigned long long)r->offer.index, (long long)kv_revision(n->machine.kv));
    send_installed(n, r->from, r->offer.index, true);
    proposer_on_checkpoint_installed(n);
}

static void piece_run(struct job *job)
{
    struct receiving *r = receiving_of(job);
    r->job.err = storage_read_checkpoint_piece(&r->load, &r->piece, r->why);
}

static void piece_done(struct job *job)
{
    struct receiving *r = receiving_of(job);
    struct node *n = r->job.node;
    if (r->job.err == ERR_END) {
        storage_close_checkpoint(&r->load);
        finish_install(n);
        return;
    }
    enum err e = r->job.err == ERR_OK ? machine_load(&r->machine, r->piece) : r->job.err;
    if (e != ERR_OK)
        die(n, "the checkpoint that was received cannot be loaded; it is tried again at the start",
            e);
    submit_job(n, n->state.replica->writer, piece_run, piece_done);
}

static void load_run(struct job *job)
{
    struct receiving *r = receiving_of(job);
    r->job.err =
        storage_open_newest_checkpoint(r->job.node->state.replica->storage, &r->load, r->why);
    if (r->job.err == ERR_OK)
        r->job.err = storage_read_checkpoint_piece(&r->load, &r->piece, r->why);
}

static void begin_load(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    subsystems_on_state_machine_unloaded(n);
    large_delete_abort(n, ERR_LEADER_FAILED);
    bool recalled = subsystems_try_release_versions(
        n); /* done in transfer_advance_receiver, and nothing was pinned since */
    CHECK(recalled);
    machine_reset(&n->machine);
    machine_open(&r->machine, n->machine.alloc);
    r->machine.long_keys = n->machine.long_keys;
    r->phase = RECEIVE_LOADING;
    submit_job(n, n->state.replica->writer, load_run, piece_done);
}

static void install_done(struct job *job);

static void submit_install_step(struct node *n)
{
    struct replica *replica = n->state.replica;
    bool on_disk = storage_install_steps[replica->transfer->receiving.install_step].on_disk_thread;
    submit_job(n, on_disk ? replica->disk : replica->writer, install_run, install_done);
}

static void install_done(struct job *job)
{
    struct receiving *r = receiving_of(job);
    struct node *n = r->job.node;
    if (r->job.err == ERR_DISK_FULL) {
        abort_receive(n, "there is no room to install a checkpoint", r->job.err);
        return;
    }
    if (r->job.err != ERR_OK)
        die(n, "installing a checkpoint failed; look at the disk, then start again", r->job.err);
    if (++r->install_step < STORAGE_INSTALL_STEPS)
        submit_install_step(n);
    else
        begin_load(n);
}

static void check_done(struct job *job)
{
    struct receiving *r = receiving_of(job);
    struct node *n = r->job.node;
    if (r->job.err != ERR_OK) {
        abort_receive(n, "the checkpoint that was received is not whole", r->job.err);
        return;
    }
    r->phase = RECEIVE_INSTALLING;
    r->install_step = 0;
    slog(SLOG_INFO, "loading a checkpoint; requests are refused until it is installed",
         "index=%llu", (unsigned long long)r->offer.index);
    submit_install_step(n);
}

/* ---- periodic work ---- */

void transfer_advance_receiver(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    /* A batch that waits for disk space must reach the log before the log is replaced. That can
     * take long, and a draining member ignores Raft's messages, so let the leader offer again. */
    if (r->phase == RECEIVE_DRAINING && !n->state.replica->disk_busy &&
        n->state.replica->disk_job.waiting)
        abort_receive(n, "there is no room to install a checkpoint", ERR_DISK_FULL);
    if (r->phase != RECEIVE_DRAINING || n->state.replica->disk_busy ||
        n->state.replica->records.len || r->chunks || upkeep_has_disk_work(n) ||
        transfer_has_send_jobs(n) || !subsystems_try_release_versions(n))
        return;
    if (n->state.replica->update.role != RAFT_FOLLOWER ||
        !raft_wants(n->state.replica->raft, r->offer.index, r->offer.term)) {
        abort_receive(n, "a checkpoint is not needed any more", ERR_OK);
        return;
    }
    subsystems_cache_gauges(n);
    r->phase = RECEIVE_CHECKING;
    submit_job(n, n->state.replica->writer, check_run, check_done);
}

void transfer_receiver_on_tick(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    if (r->phase == RECEIVE_STAGING && loop_now_ms(n->loop) - r->heard_ms > TRANSFER_QUIET_MS)
        r->phase = RECEIVE_NONE; /* the staged bytes stay on disk for a resume */
    if (r->phase == RECEIVE_NONE && r->reply.type == PEER_WANT)
        r->reply_to = 0;
    flush_reply(n);
}

void transfer_receiver_on_peer_lost(struct node *n, uint64_t peer)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    if (r->phase == RECEIVE_STAGING && r->from == peer)
        r->phase = RECEIVE_NONE;
}

void transfer_close_receiver(struct node *n)
{
    struct receiving *r = &n->state.replica->transfer->receiving;
    CHECK(r->chunks == 0);
    if (r->phase != RECEIVE_LOADING)
        return;
    storage_close_checkpoint(&r->load);
    machine_close(&r->machine);
}
