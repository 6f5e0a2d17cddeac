/* One loop iteration of a network thread: executes the core's commands, sends output, and posts
 * events to the core. */
#include "base/check.h"
#include "node/net/net_thread.h"

void io_thread_open(struct io_thread *thread, struct runner *runner, struct loop *loop)
{
    alloc_heap(&thread->heap);
    pool_open(&thread->pool, &thread->heap);
    arena_open(&thread->scratch, &thread->heap);
    thread->runner = runner;
    thread->batches.like = &thread->heap;
    thread->on.options = &thread->net->options;
    thread->on.events = &io_thread_events;
    thread->on.flushed = io_thread_report_sent_bytes;
    thread->on.loop = loop;
    thread->on.alloc = &thread->heap;
    thread->on.pool = &thread->pool.alloc;
    transports_open(&thread->on, &thread->all_used);
}

/* ---- commands from the core ---- */

static void adopt_conn(struct io_thread *f, const struct record *r)
{
    struct io_thread_conn *c = mem_alloc(&f->heap, sizeof(*c));
    *c = (struct io_thread_conn){
        .core = r->conn, .io_thread = f, .next = f->conns, .link = &f->conns
    };
    if (c->next)
        c->next->link = &c->next;
    f->conns = c;
    transport_open(&f->on, &c->local, r->socket);
}

static void release_conn(struct io_thread_conn *c)
{
    CHECK(c->gone);
    *c->link = c->next;
    if (c->next)
        c->next->link = c->link;
    net_release_closed_conn(&c->local);
    mem_free(&c->io_thread->heap, c, sizeof(*c));
}

static struct span bytes_of(const struct net_batch *b, const struct record *r)
{
    return span_of(b->bytes.data + r->number, r->data.len);
}

static void write_deferred(struct io_thread *f, const struct deferred *d, struct buf *out)
{
    d->write(d, &f->scratch, out);
    arena_reset(&f->scratch);
}

static void send_deferred(struct net_stream *s, const struct record *r)
{
    if (r->kind == ORDER_WRITE_DEFERRED) {
        write_deferred(r->thread_conn->io_thread, r->deferred, h2_write_begin(s->h2));
        h2_write_end(s->h2, r->flag);
        transport_mark_dirty(s->conn->transport);
        s->finished = s->finished || r->flag;
        return;
    }
    if (r->second_flag)
        net_grpc_send_headers(s);
    write_deferred(r->thread_conn->io_thread, r->deferred, net_grpc_begin_message(s));
    net_grpc_end_message(s);
    if (r->flag)
        net_grpc_finish(s, &(struct net_status){ .begun = true, .text = "" });
}

static void answer_deferred(struct net_conn *c, const struct record *r)
{
    struct buf body;
    buf_open(&body, &r->thread_conn->io_thread->pool.alloc);
    write_deferred(r->thread_conn->io_thread, r->deferred, &body);
    net_send_http1_response(c, (int)r->number, r->headers, r->n_headers, buf_all(&body), r->flag);
    buf_close(&body);
}

static void run_stream_command(const struct net_batch *b, const struct record *r)
{
    struct h2_stream *h2 = h2_stream_find(r->thread_conn->local.transport->h2, r->stream);
    if (!h2)
        return; /* the peer has reset the stream */
    struct io_thread_stream *s = h2_stream_user(h2);
    if (r->kind == ORDER_WRITE) {
        net_stream_write(&s->local, bytes_of(b, r), r->flag);
        io_thread_add_queued_bytes(s, r->data.len);
    } else if (r->kind == ORDER_WRITE_DEFERRED || r->kind == ORDER_MESSAGE_DEFERRED) {
        send_deferred(&s->local, r);
        /* Add the core thread's estimate of the response's size, not the actual encoded size. The
         * core thread has added that estimate to its own count of queued bytes, and the two
         * threads' counts must agree. */
        io_thread_add_queued_bytes(s, r->deferred->bytes);
    } else if (r->kind == ORDER_CHECK_STALL) {
        net_stream_evict_if_slow_reader(&s->local, (enum net_eviction)r->number);
    } else if (r->kind == ORDER_GRPC_RESPOND) {
        net_grpc_send_headers(&s->local);
    } else if (r->kind == ORDER_GRPC_FINISH) {
        net_grpc_finish(&s->local, r->status);
    } else if (r->kind == ORDER_RESPOND) {
        net_stream_send_headers(&s->local, r->headers, r->n_headers, r->flag);
    } else {
        net_stream_reset(&s->local, r->flag);
    }
    bool ends = r->flag || r->kind == ORDER_GRPC_FINISH || r->kind == ORDER_RESET;
    s->forgotten = s->forgotten || (ends && s->local.written <= NET_EARLY_CLOSE_BYTES_MAX);
}

static void run_conn_command(const struct net_batch *b, const struct record *r)
{
    struct net_conn *c = &r->thread_conn->local;
    if (r->kind == ORDER_ANSWER && r->second_flag) {
        answer_deferred(c, r);
    } else if (r->kind == ORDER_ANSWER) {
        net_send_http1_response(c, (int)r->number, r->headers, r->n_headers, r->data, r->flag);
    } else if (r->kind == ORDER_TEXT) {
        net_send_chunk_or_ws_message(c, bytes_of(b, r), SPAN_NONE);
        c->written += (int64_t)r->data.len;
    } else if (r->kind == ORDER_BEGIN_CHUNKS) {
        net_begin_chunked_response(c, r->headers, r->n_headers);
    } else if (r->kind == ORDER_BEGIN_WEBSOCKET) {
        net_begin_websocket(c, r->data, r->limits);
    } else if (r->kind == ORDER_FORGET_REQUEST) {
        net_free_websocket_upgrade_request(c);
    } else if (r->kind == ORDER_END_TEXTS) {
        net_end_streaming_response(c, r->flag);
    } else if (r->kind == ORDER_AWAIT_DRAIN) {
        c->written++;
        transport_mark_dirty(c->transport);
    } else if (r->kind == ORDER_CHECK_STALL) {
        net_conn_evict_if_slow_reader(c, (enum net_eviction)r->number);
    } else if (r->kind == ORDER_GOAWAY) {
        net_send_goaway(c);
    } else if (r->kind == ORDER_HANG_UP) {
        net_close_after_flush(c);
    } else {
        CHECK(r->kind == ORDER_DROP);
        net_abort_conn(c);
    }
}

static void on_tick(struct io_thread *f)
{
    transports_check_timeouts(&f->on);
    pool_trim(&f->pool);
    preparsed_request_list_free(&f->spares);
}

static void run_command(struct io_thread *f, const struct net_batch *b, const struct record *r)
{
    if (r->kind == ORDER_ADOPT)
        adopt_conn(f, r);
    else if (r->kind == ORDER_TICK)
        on_tick(f);
    else if (r->kind == ORDER_STOP)
        transports_stop_accepting_requests(&f->on);
    else if (r->kind == ORDER_END)
        f->ending = true;
    else if (r->kind == ORDER_RECALL)
        batch_add_record(net_batches_get_or_create_current(&f->batches), EVENT_RECALLED);
    else if (r->kind == ORDER_RELEASE)
        release_conn(r->thread_conn);
    else if (r->kind == ORDER_SECRET)
        net_conn_enable_buffer_wiping(&r->thread_conn->local);
    else if (r->thread_conn->gone)
        /* The core thread sent this command before it learned that the connection is closed. */
        return;
    else if (r->stream)
        run_stream_command(b, r);
    else
        run_conn_command(b, r);
}

static void publish_memory_use(struct io_thread *f)
{
    size_t before = atomic_load_explicit(&f->used, memory_order_relaxed);
    size_t all = atomic_load_explicit(&f->net->all_used, memory_order_relaxed);
    atomic_store_explicit(&f->used, f->heap.used, memory_order_relaxed);
    f->all_used = (all > before ? all - before : 0) + f->heap.used;
}

static void run_commands(struct io_thread *f)
{
    struct mailbox *from = runner_get_mailbox_to_thread(f->runner);
    for (struct net_batch *b; (b = (struct net_batch *)mailbox_peek(from)) != NULL;) {
        f->heap.wipes = f->pool.alloc.wipes = b->heap.wipes;
        for (size_t i = 0; i < b->records.n && !f->ending; i++)
            run_command(f, b, &b->records.items[i]);
        preparsed_request_list_recycle(&f->spares, &b->preparsed);
        CHECK(f->unprocessed_bytes >= b->credit);
        f->unprocessed_bytes -= b->credit;
        /* Publish this thread's memory use before subtracting the batch from `unobeyed`, the size
         * of the pending commands. The core thread adds the two numbers, and the opposite order
         * would briefly make the sum too low. */
        publish_memory_use(f);
        atomic_fetch_sub(&f->unobeyed, batch_bytes(b));
        mailbox_pop(from);
        net_batch_recycle(&f->batches, b);
    }
}

/* ---- the loop ---- */

static void post_events(struct io_thread *f)
{
    if (!f->batches.open)
        return;
    bool read_on = f->unprocessed_bytes <= NET_BACKLOG_BYTES_MAX;
    f->unprocessed_bytes += batch_flow_control_cost(f->batches.open);
    if (read_on && f->unprocessed_bytes > NET_BACKLOG_BYTES_MAX)
        atomic_fetch_add(&f->pauses, 1);
    net_batch_post_to_mailbox(&f->batches, runner_get_mailbox_from_thread(f->runner));
}

static void shut_down(struct io_thread *f)
{
    transports_abort_all(&f->on);
    while (f->conns)
        release_conn(f->conns);
    transports_close(&f->on);
    net_batches_close(&f->batches);
    preparsed_request_list_free(&f->spares);
    arena_close(&f->scratch);
    pool_close(&f->pool);
    CHECK(f->heap.used == 0);
}

static bool exchange(struct io_thread *f)
{
    post_events(f); /* lets the core start on the input right away */
    run_commands(f);
    if (f->ending)
        return false;
    bool more = transports_flush(&f->on);
    publish_memory_use(f);
    post_events(f);
    return more;
}

enum runner_next io_thread_run_loop_iteration(struct io_thread *thread)
{
    bool more = exchange(thread);
    while (!thread->ending && thread->unprocessed_bytes > NET_BACKLOG_BYTES_MAX &&
           runner_wait_for_message(thread->runner))
        more = exchange(thread);
    if (thread->ending) {
        shut_down(thread);
        return RUNNER_END;
    }
    return more ? RUNNER_AGAIN : RUNNER_WAIT;
}
