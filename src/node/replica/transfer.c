/* Sends a checkpoint to a member that needs entries which the leader no longer has. */
#include "node/replica/transfer_int.h"
#include "base/check.h"
#include "node/replica/peer/peers.h"

static void close_sending(struct node *n, struct sending *s)
{
    if (s->phase == SEND_OFFERED || s->phase == SEND_OPEN)
        storage_close_outgoing_checkpoint(&s->source);
    mem_free(&n->alloc, s->chunk, s->chunk ? PEER_CHUNK_MAX : 0);
    n->state.replica->transfer->n_sending -= s->peer != 0;
    *s = (struct sending){ .peer = 0 };
}

void transfer_close(struct node *n)
{
    if (!n->state.replica->transfer)
        return;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        if (n->state.replica->transfer->sending[i].peer)
            close_sending(n, &n->state.replica->transfer->sending[i]);
    transfer_close_receiver(n);
    loop_timer_clear(n->loop, &n->state.replica->transfer->pace);
    mem_free(&n->alloc, n->state.replica->transfer, sizeof(*n->state.replica->transfer));
    n->state.replica->transfer = NULL;
}

/* Reports the result to Raft. index is 0 if the transfer failed. */
static void end_sending(struct node *n, struct sending *s, uint64_t index)
{
    struct raft_event event = { .type = RAFT_SNAPSHOT, .snapshot = { s->peer, index } };
    n->metrics.snapshots_sent += index != 0;
    n->metrics.snapshots_failed += index == 0;
    if (s->busy)
        s->ended = true;
    else
        close_sending(n, s);
    if (transfer_is_installing_snapshot(n))
        return;
    enum err e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
}

static struct sending *sending_to(struct node *n, uint64_t peer)
{
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        if (n->state.replica->transfer->sending[i].peer == peer &&
            !n->state.replica->transfer->sending[i].ended)
            return &n->state.replica->transfer->sending[i];
    return NULL;
}

/* ---- jobs of the writer thread ---- */

static void submit_job(struct node *n, struct sending *s, void (*run)(struct job *),
                       void (*done)(struct job *))
{
    CHECK(!s->busy);
    s->busy = true;
    s->job = (struct transfer_job){ .job = { .run = run, .done = done }, .node = n };
    thread_submit(n->state.replica->writer, &s->job.job);
}

static void open_run(struct job *job)
{
    struct sending *s = (struct sending *)job;
    s->job.err = storage_open_outgoing_checkpoint(s->job.node->state.replica->storage, &s->source);
}

static void want_checkpoint(struct node *n, struct sending *s)
{
    s->phase = SEND_CHECKPOINT;
    node_schedule_immediate_loop_iteration(n);
}

static void open_done(struct job *job)
{
    struct sending *s = (struct sending *)job;
    struct node *n = s->job.node;
    s->busy = false;
    if (s->job.err == ERR_OK)
        s->phase = SEND_OFFERED;
    if (s->ended) {
        close_sending(n, s);
        return;
    }
    if (s->job.err == ERR_NOT_FOUND) {
        want_checkpoint(n, s);
        return;
    }
    if (s->job.err != ERR_OK) {
        end_sending(n, s, 0);
        return;
    }
    /* The entries after the checkpoint must still be in memory. */
    if (raft_term_at(n->state.replica->raft, s->source.offer.index) != s->source.offer.term) {
        storage_close_outgoing_checkpoint(&s->source);
        want_checkpoint(n, s);
        return;
    }
    struct peer_frame f = { .type = PEER_OFFER };
    f.offer.index = s->source.offer.index;
    f.offer.term = s->source.offer.term;
    f.offer.size = s->source.offer.size;
    f.offer.file = s->source.offer.id;
    slog(SLOG_INFO, "offering a checkpoint", "member=%llx index=%llu bytes=%llu",
         (unsigned long long)s->peer, (unsigned long long)f.offer.index,
         (unsigned long long)f.offer.size);
    if (!peers_send(n, s->peer, &f))
        end_sending(n, s, 0);
}

static void open_source(struct node *n, struct sending *s)
{
    s->phase = SEND_OPENING;
    submit_job(n, s, open_run, open_done);
}

static void read_run(struct job *job)
{
    struct sending *s = (struct sending *)job;
    s->job.err = storage_read_outgoing_checkpoint(&s->source, s->sent, s->chunk, s->read_len);
}

static void read_next_chunk(struct node *n, struct sending *s);

static void read_done(struct job *job)
{
    struct sending *s = (struct sending *)job;
    struct node *n = s->job.node;
    s->busy = false;
    if (s->ended) {
        close_sending(n, s);
        return;
    }
    struct peer_frame f = { .type = PEER_CHUNK };
    f.chunk.index = s->source.offer.index;
    f.chunk.offset = s->sent;
    f.chunk.bytes = span_of(s->chunk, s->read_len);
    if (s->job.err != ERR_OK || !peers_send(n, s->peer, &f)) {
        end_sending(n, s, 0);
        return;
    }
    n->metrics.snapshot_bytes_sent += s->read_len;
    s->sent += s->read_len;
    read_next_chunk(n, s);
}

/* Limits the transfer to snapshot-bytes-per-second, so that client writes keep priority. Returns
 * true if the sender must pause. */
static bool throttle(struct node *n, const struct sending *s)
{
    int64_t ms = loop_now_ms(n->loop) - s->begun_ms;
    uint64_t may = (uint64_t)ms * (uint64_t)n->params.snapshot_bytes_per_second / 1000;
    if (s->sent - s->begun <= may)
        return false;
    if (!n->state.replica->transfer->pace.place)
        loop_timer_set(n->loop, &n->state.replica->transfer->pace, loop_now_ms(n->loop) + PACE_MS);
    return true;
}

static void on_throttle_timer(void *context)
{
    struct node *n = context;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct sending *s = &n->state.replica->transfer->sending[i];
        if (s->peer && s->phase == SEND_OPEN && !s->ended)
            read_next_chunk(n, s);
    }
}

static void read_next_chunk(struct node *n, struct sending *s)
{
    uint64_t left = s->source.offer.size - s->sent;
    if (s->busy || left == 0 || s->sent - s->asked >= TRANSFER_AHEAD_BYTES || throttle(n, s))
        return;
    if (!s->chunk)
        s->chunk = mem_alloc(&n->alloc, PEER_CHUNK_MAX);
    s->read_len = left < PEER_CHUNK_MAX ? left : PEER_CHUNK_MAX;
    submit_job(n, s, read_run, read_done);
}

/* ---- events ---- */

void transfer_start_sending_snapshot(struct node *n, uint64_t peer)
{
    /* A re-elected leader requests a transfer that may still run. Its result answers both. */
    if (sending_to(n, peer))
        return;
    struct sending *s = sending_to(n, 0);
    if (!s)
        return; /* all slots are still closing; Raft will retry */
    *s = (struct sending){ .peer = peer, .phase = SEND_WAITING };
    n->state.replica->transfer->n_sending++;
    node_schedule_immediate_loop_iteration(n);
}

/* Starts the waiting transfers whose peers are connected. */
static void start_waiting(struct node *n)
{
    if (transfer_is_installing_snapshot(n)) /* the storage is being replaced */
        return;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct sending *s = &n->state.replica->transfer->sending[i];
        if (!s->peer || s->phase != SEND_WAITING || !peers_connected(n, s->peer))
            continue;
        s->heard_ms = loop_now_ms(n->loop);
        open_source(n, s);
    }
}

bool transfer_wants_checkpoint(const struct node *n)
{
    const struct transfer *t = n->state.replica->transfer;
    for (size_t i = 0; t && t->n_sending && i < RAFT_MEMBERS_MAX; i++) {
        const struct sending *s = &t->sending[i];
        if (s->peer && s->phase == SEND_CHECKPOINT && !s->ended)
            return true;
    }
    return false;
}

void transfer_on_checkpoint_written(struct node *n, bool ok)
{
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct sending *s = &n->state.replica->transfer->sending[i];
        if (!s->peer || s->phase != SEND_CHECKPOINT || s->ended)
            continue;
        s->heard_ms = loop_now_ms(n->loop);
        if (!ok)
            end_sending(n, s, 0);
        else if (peers_connected(n, s->peer))
            open_source(n, s);
        else /* also at shutdown, when the job that opens the file would never report back */
            s->phase = SEND_WAITING;
    }
}

static void on_want(struct node *n, uint64_t from, const struct peer_want *f)
{
    struct sending *s = sending_to(n, from);
    if (!s || (s->phase != SEND_OFFERED && s->phase != SEND_OPEN) ||
        f->index != s->source.offer.index || f->offset > s->source.offer.size)
        return;
    s->heard_ms = loop_now_ms(n->loop);
    if (s->phase == SEND_OFFERED) {
        s->phase = SEND_OPEN;
        s->sent = s->begun = f->offset;
        s->begun_ms = loop_now_ms(n->loop);
    }
    if (f->offset > s->sent)
        return;
    s->asked = f->offset;
    read_next_chunk(n, s);
}

static void on_installed(struct node *n, uint64_t from, const struct peer_installed *f)
{
    struct sending *s = sending_to(n, from);
    if (!s || (s->phase != SEND_OFFERED && s->phase != SEND_OPEN) ||
        f->index != s->source.offer.index)
        return;
    slog(SLOG_INFO, f->ok ? "a member has installed a checkpoint" : "a member could not use it",
         "member=%llx index=%llu", (unsigned long long)from, (unsigned long long)f->index);
    end_sending(n, s, f->ok ? f->index : 0);
}

void transfer_on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_OFFER)
        transfer_receive_snapshot_offer(n, from, &f->offer);
    else if (f->type == PEER_CHUNK)
        transfer_receive_snapshot_chunk(n, from, &f->chunk);
    else if (f->type == PEER_WANT)
        on_want(n, from, &f->want);
    else if (f->type == PEER_INSTALLED)
        on_installed(n, from, &f->installed);
}

void transfer_on_peer_lost(struct node *n, uint64_t peer)
{
    struct sending *s = sending_to(n, peer);
    if (s && s->phase != SEND_CHECKPOINT && s->phase != SEND_WAITING)
        end_sending(n, s, 0);
    transfer_receiver_on_peer_lost(n, peer);
}

bool transfer_has_send_jobs(const struct node *n)
{
    bool busy = false;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        busy = busy || n->state.replica->transfer->sending[i].busy;
    return busy;
}

void transfer_open(struct node *n)
{
    n->state.replica->transfer = mem_zero(&n->alloc, sizeof(*n->state.replica->transfer));
    n->state.replica->transfer->pace =
        (struct loop_timer){ .callback = on_throttle_timer, .context = n };
}

bool transfer_has_pending_jobs(const struct node *n)
{
    const struct receiving *r = &n->state.replica->transfer->receiving;
    return r->chunks > 0 || r->phase >= RECEIVE_CHECKING || transfer_has_send_jobs(n);
}

void transfer_advance_snapshots(struct node *n)
{
    if (n->state.replica->transfer->n_sending)
        start_waiting(n);
    transfer_advance_receiver(n);
}

void transfer_tick(struct node *n)
{
    int64_t now = loop_now_ms(n->loop);
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct sending *s = &n->state.replica->transfer->sending[i];
        bool quiet = now - s->heard_ms > TRANSFER_QUIET_MS && s->phase != SEND_CHECKPOINT &&
                     s->phase != SEND_WAITING;
        if (!s->peer || s->ended)
            continue;
        if (quiet || n->state.replica->update.role != RAFT_LEADER ||
            !cluster_find_member(n, s->peer))
            end_sending(n, s, 0);
    }
    transfer_receiver_on_tick(n);
}
