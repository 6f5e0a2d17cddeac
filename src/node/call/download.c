/* Sends snapshots to clients and backups: opens a recent enough checkpoint and reads it on the
 * checkpoint thread. */
#include "node/call/download.h"
#include "node/call/call_int.h"
#include <stddef.h>
#include "base/check.h"
#include "node/offline/offline.h"

struct download {
    struct job job;
    struct work work;
    struct node *node;
    struct call *call;              /* NULL if the client has disconnected */
    download_source_callback *take; /* set instead of call for an internal consumer */
    uint64_t asked;                 /* applied index at the time of the request */
    enum { DOWN_OPENING, DOWN_CHECKPOINT, DOWN_SENDING, DOWN_ENDED } phase;
    bool busy, open;
    bool etcd; /* the client wants etcd's database format */
    struct storage_source source;
    uint64_t offset, len;
    uint8_t *piece;
    struct export *export;
    struct span made;
    enum err err;
};

static void close_source(struct download *d)
{
    if (d->open && d->etcd)
        export_close(d->export);
    else if (d->open)
        storage_close_outgoing_checkpoint(&d->source);
    d->open = false;
}

static void close_download(struct node *n, struct download *d)
{
    CHECK(!d->busy);
    for (size_t i = 0; i < n->state.serve->downloads.n; i++)
        if (n->state.serve->downloads.items[i] == d)
            n->state.serve->downloads.items[i] =
                n->state.serve->downloads.items[--n->state.serve->downloads.n];
    close_source(d);
    mem_free(&n->alloc, d->piece, d->piece ? DOWNLOAD_PIECE_BYTES : 0);
    mem_free(&n->alloc, d, sizeof(*d));
}

/* Ends the stream normally or aborts it, so that the client cannot mistake a partial snapshot for a
 * complete one. */
static void end_download(struct download *d, enum err e)
{
    struct call *call = d->call;
    d->phase = DOWN_ENDED;
    d->call = NULL;
    if (call)
        call_end_download(call, e);
    if (d->take) {
        d->take(d->node, d->open ? &d->source : NULL);
        d->open = false;
    }
}

static void submit(struct download *d, void (*run)(struct job *), void (*done)(struct job *))
{
    CHECK(!d->busy);
    d->busy = true;
    d->job = (struct job){ .run = run, .done = done };
    thread_submit(replica_checkpoint_thread(d->node), &d->job);
}

/* ---- opening ---- */

static void open_run(struct job *job)
{
    struct download *d = (struct download *)job;
    d->err = d->etcd ? export_open(replica_storage(d->node), &d->export)
                     : storage_open_outgoing_checkpoint(replica_storage(d->node), &d->source);
}

static uint64_t index_of(const struct download *d)
{
    return d->etcd ? export_checkpoint_index(d->export) : d->source.offer.index;
}

static void open_done(struct job *job)
{
    struct download *d = (struct download *)job;
    d->busy = false;
    d->open = d->err == ERR_OK;
    node_schedule_immediate_loop_iteration(d->node);
    if (d->phase == DOWN_ENDED)
        return;
    if (d->open && index_of(d) >= d->asked) {
        d->phase = DOWN_SENDING;
        if (d->take)
            end_download(d, ERR_OK);
        return;
    }
    close_source(d);
    if (d->err == ERR_OK || d->err == ERR_NOT_FOUND)
        d->phase = DOWN_CHECKPOINT;
    else
        end_download(d, d->err);
}

static void open_source(struct download *d)
{
    d->phase = DOWN_OPENING;
    submit(d, open_run, open_done);
}

static bool wants_checkpoint(const struct node *n)
{
    for (size_t i = 0; i < n->state.serve->downloads.n; i++)
        if (n->state.serve->downloads.items[i]->phase == DOWN_CHECKPOINT)
            return true;
    return false;
}

static void checkpoint_made(struct node *n, uint64_t index, bool ok)
{
    for (size_t i = 0; i < n->state.serve->downloads.n; i++) {
        struct download *d = n->state.serve->downloads.items[i];
        if (d->phase != DOWN_CHECKPOINT || (ok && index < d->asked))
            continue;
        if (ok)
            open_source(d);
        else
            end_download(d, ERR_UNHEALTHY);
    }
    node_schedule_immediate_loop_iteration(n);
}

/* ---- sending ---- */

static void piece_run(struct job *job)
{
    struct download *d = (struct download *)job;
    d->err = storage_read_outgoing_checkpoint(&d->source, d->offset, d->piece, d->len);
}

static void piece_done(struct job *job)
{
    struct download *d = (struct download *)job;
    d->busy = false;
    node_schedule_immediate_loop_iteration(d->node);
    if (d->phase == DOWN_ENDED)
        return;
    if (d->err != ERR_OK) {
        end_download(d, d->err);
        return;
    }
    d->offset += d->len;
    call_send_text(d->call, span_of(d->piece, d->len));
}

static void step_run(struct job *job)
{
    struct download *d = (struct download *)job;
    d->err = export_next_chunk(d->export, &d->made);
}

static void step_done(struct job *job)
{
    struct download *d = (struct download *)job;
    d->busy = false;
    node_schedule_immediate_loop_iteration(d->node);
    if (d->phase == DOWN_ENDED)
        return;
    uint64_t left = export_bytes_left(d->export) + d->made.len;
    while (d->err == ERR_OK && d->made.len) {
        struct span blob = d->made;
        if (blob.len > DOWNLOAD_BLOB_BYTES)
            blob.len = DOWNLOAD_BLOB_BYTES;
        d->made = span_from(d->made, blob.len);
        left -= blob.len;
        etcd_snapshot(ETCD_STORAGE_VERSION, left, blob, call_message_begin(d->call));
        call_message_end(d->call);
    }
    if (d->err != ERR_OK)
        end_download(d, d->err == ERR_END ? ERR_OK : d->err);
}

static void send_next_piece(struct download *d)
{
    if (d->busy || call_queued_bytes(d->call) >= OUTPUT_BYTES / 2)
        return;
    if (d->etcd) {
        submit(d, step_run, step_done);
        return;
    }
    uint64_t left = d->source.offer.size - d->offset;
    if (left == 0) {
        end_download(d, ERR_OK);
        return;
    }
    if (!d->piece)
        d->piece = mem_alloc(&d->node->alloc, DOWNLOAD_PIECE_BYTES);
    d->len = left < DOWNLOAD_PIECE_BYTES ? left : DOWNLOAD_PIECE_BYTES;
    submit(d, piece_run, piece_done);
}

/* ---- lifecycle ---- */

static size_t count_etcd_exports(const struct node *n)
{
    size_t count = 0;
    for (size_t i = 0; i < n->state.serve->downloads.n; i++)
        count += n->state.serve->downloads.items[i]->etcd;
    return count;
}

static void on_call_ended(struct call *call)
{
    struct download *d = (struct download *)((char *)call->work - offsetof(struct download, work));
    d->call = NULL;
    d->phase = DOWN_ENDED;
    node_schedule_immediate_loop_iteration(call->node);
}

static const struct work_ops download_work = { .gone = on_call_ended, .stateless = true };

static struct download *open_download(struct node *n)
{
    struct download *d = mem_zero(&n->alloc, sizeof(*d));
    d->node = n;
    d->asked = n->machine.applied_index;
    VEC_PUSH(&n->state.serve->downloads, &n->alloc, d);
    return d;
}

void download_open_checkpoint(struct node *n, download_source_callback *take)
{
    struct download *d = open_download(n);
    d->take = take;
    open_source(d);
}

bool download_begin(struct node *n, struct call *call)
{
    if (call->method && count_etcd_exports(n) >= EXPORTS_MAX)
        return false;
    if (n->state.serve->downloads.n >= DOWNLOADS_MAX || n->machine.applied_index == 0)
        return false;
    struct download *d = open_download(n);
    d->call = call;
    call_push_work_item(call, &d->work, &download_work);
    d->etcd = call->method != NULL;
    n->metrics.downloads++;
    audit_event(call, "snapshot", NULL, NULL, 0, ERR_OK);
    open_source(d);
    return true;
}

static void advance_downloads(struct node *n)
{
    for (size_t i = n->state.serve->downloads.n; i-- > 0;) {
        struct download *d = n->state.serve->downloads.items[i];
        if (d->phase == DOWN_SENDING)
            send_next_piece(d);
        if (d->phase == DOWN_ENDED && !d->busy)
            close_download(n, d);
    }
}

static bool busy(const struct node *n)
{
    for (size_t i = 0; i < n->state.serve->downloads.n; i++)
        if (n->state.serve->downloads.items[i]->busy)
            return true;
    return false;
}

static size_t count(const struct node *n)
{
    return n->state.serve->downloads.n;
}

const struct checkpoint_readers downloads = { .iteration = advance_downloads,
                                              .want = wants_checkpoint,
                                              .made = checkpoint_made,
                                              .busy = busy,
                                              .count = count };

void download_close(struct node *n)
{
    while (n->state.serve->downloads.n)
        close_download(n, n->state.serve->downloads.items[0]);
    VEC_CLOSE(&n->state.serve->downloads, &n->alloc);
}
