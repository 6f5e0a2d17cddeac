/* The core thread's side of a network thread: dispatches its events and sends it the commands of
 * each loop iteration. */
#include "base/check.h"
#include "node/net/net_thread.h"

enum { RECORDS_PER_TIME_CHECK = 32 }; /* events between checks of the time budget */

/* ---- pre-parsed requests ---- */

static struct net_preparsed *pop_preparsed(struct net_thread *t, struct net_batch *b)
{
    struct net_preparsed *p = preparsed_request_list_pop(&b->preparsed);
    CHECK(p);
    if (p->next)
        preparsed_request_prefetch(p->next);
    p->thread = t;
    t->net->preparsed_bytes += p->counted;
    t->net->preparsed_count++;
    return p;
}

/* Releases a request that a network thread has parsed. Its memory goes back to that thread with the
 * next batch of commands, which is sent within a second. */
void net_release_preparsed_request(struct net_preparsed *p)
{
    struct net *net = p->thread->net;
    net->preparsed_bytes -= p->counted;
    p->heap.wipes = p->heap.wipes || net->options.alloc->wipes;
    if (net->ended)
        preparsed_request_free(p);
    else
        preparsed_request_list_push(&p->thread->spent, p);
}

/* ---- streams ---- */

static void close_stream(struct net_thread *t, struct net_stream *s)
{
    if (s->finished_place)
        t->finished.items[s->finished_place - 1] = NULL;
    map_remove(&s->conn->streams, s->id);
    t->net->options.events->closed(s);
}

/* Called when a stream's response is complete. If the response is at most
 * NET_EARLY_CLOSE_BYTES_MAX, the core thread closes its side of the stream in this loop iteration,
 * without waiting for EVENT_CLOSED. The network thread tests the same limit, and does not send that
 * event for such a stream. */
void net_core_release_small_stream(struct net_stream *s)
{
    struct net_thread *t = s->conn->thread;
    if (s->written > NET_EARLY_CLOSE_BYTES_MAX || s->finished_place)
        return;
    VEC_PUSH(&t->finished, t->net->options.alloc, s);
    s->finished_place = t->finished.n;
}

static void open_stream(struct net_thread *t, const struct record *r,
                        struct net_preparsed *preparsed)
{
    const struct net_events *events = t->net->options.events;
    struct net_stream *s = events->stream(r->conn);
    s->conn = r->conn;
    s->id = r->stream;
    map_set(&r->conn->streams, s->id, s);
    if (preparsed)
        events->whole(s, preparsed);
    else
        events->head(s, r->head);
}

static void on_gzip_message(struct net_thread *t, struct net_stream *s, struct span message)
{
    const struct net_options *o = &t->net->options;
    struct grpc_reader reader;
    grpc_reader_open(&reader, o->pool);
    enum err e = grpc_inflate(&reader, o->message_bytes_max, &message);
    if (e == ERR_OK)
        o->events->message(s, message, NULL);
    else
        o->events->broken(s, e);
    grpc_reader_close(&reader);
}

static void dispatch_stream_event(struct net_thread *t, const struct record *r)
{
    const struct net_events *events = t->net->options.events;
    struct net_stream *s = map_get(&r->conn->streams, r->stream);
    if (!s)
        return;
    if (r->kind == EVENT_CLOSED) {
        close_stream(t, s);
    } else if (r->kind == EVENT_STREAM_TAKEN) {
        s->taken = r->number;
        t->net->room = true;
    } else if (s->finished || r->conn->dropped) {
        return;
    } else if (r->kind == EVENT_MESSAGE && r->flag) {
        on_gzip_message(t, s, r->data);
    } else if (r->kind == EVENT_MESSAGE) {
        events->message(s, r->data, r->decoded);
    } else if (r->kind == EVENT_END) {
        events->end(s);
    } else if (r->kind == EVENT_DATA) {
        events->data(s, r->data);
    } else {
        events->broken(s, (enum err)r->number);
    }
}

/* ---- connections ---- */

void net_thread_adopt_socket(struct net_thread *t, struct net_conn *c,
                             const struct net_socket *socket)
{
    c->thread = t;
    map_open(&c->streams, t->net->options.pool);
    c->next = t->conns;
    if (c->next)
        c->next->prev = c;
    t->conns = c;
    t->conn_count++;
    struct record *r = net_thread_add_command(c, ORDER_ADOPT);
    struct net_socket *copy = arena_alloc(&t->batches.open->arena, sizeof(*copy));
    *copy = *socket;
    r->conn = c;
    r->socket = copy;
}

void net_thread_release_conn(struct net_conn *c)
{
    struct net_thread *t = c->thread;
    net_thread_add_command(c, ORDER_RELEASE);
    *(c->prev ? &c->prev->next : &t->conns) = c->next;
    if (c->next)
        c->next->prev = c->prev;
    t->conn_count--;
}

static void on_gone(struct net_thread *t, struct net_conn *c)
{
    struct map streams = c->streams;
    map_open(&c->streams, streams.alloc);
    for (size_t i = 0; i < streams.cap; i++)
        if (streams.slots[i].value)
            close_stream(t, streams.slots[i].value);
    map_close(&streams);
    t->net->options.events->gone(c);
}

static void on_bytes_sent(struct net_thread *t, struct net_conn *c, int64_t taken)
{
    c->taken = taken;
    t->net->room = true;
    if (c->awaits_drain && c->taken == c->written) {
        c->awaits_drain = false;
        t->net->options.events->drained(c);
    }
}

static void dispatch_event(struct net_thread *t, struct net_batch *b, const struct record *r)
{
    const struct net_events *events = t->net->options.events;
    struct net_conn *c = r->conn;
    struct net_preparsed *preparsed = r->has_preparsed ? pop_preparsed(t, b) : NULL;
    if (c)
        c->thread_conn = r->thread_conn;
    if (preparsed && c->dropped)
        net_release_preparsed_request(preparsed);
    switch ((enum event_kind)r->kind) {
    case EVENT_RECALLED:
        t->recalls--;
        return;
    case EVENT_SECURED:
        events->secured(c, r->flag, r->data);
        return;
    case EVENT_REFUSED:
        events->refused(c, (const char *)r->data.data);
        return;
    case EVENT_OVERSIZED:
        events->oversized(c, r->request, r->data);
        return;
    case EVENT_REQUEST:
        c->keep_alive = r->flag;
        c->can_stream = r->second_flag;
        if (!c->dropped)
            events->request(c, r->request, preparsed);
        return;
    case EVENT_INPUT_OVER:
        events->input_over(c);
        return;
    case EVENT_TEXT:
        if (!c->dropped)
            events->text(c, r->data);
        return;
    case EVENT_GONE:
        on_gone(t, c);
        return;
    case EVENT_TAKEN:
        on_bytes_sent(t, c, r->number);
        return;
    case EVENT_HEAD:
        if (!c->dropped)
            open_stream(t, r, preparsed);
        return;
    case EVENT_DATA:
    case EVENT_MESSAGE:
    case EVENT_BROKEN:
    case EVENT_END:
    case EVENT_CLOSED:
    case EVENT_STREAM_TAKEN:
        dispatch_stream_event(t, r);
        return;
    }
}

/* ---- batches ---- */

static bool is_out_of_time(struct net *net)
{
    net->own.behind = !loop_left(net->options.loop);
    return net->own.behind;
}

/* Dispatches the events from a network thread, within the same time budget per loop iteration as a
 * server without network threads. The remaining events wait for the next iteration. */
static void on_mail(void *context)
{
    struct net_thread *t = context;
    struct mailbox *from = runner_get_mailbox_from_thread(t->runner);
    for (struct net_batch *b; (b = (struct net_batch *)mailbox_peek(from)) != NULL;) {
        while (b->replayed < b->records.n) {
            dispatch_event(t, b, &b->records.items[b->replayed++]);
            if (b->replayed % RECORDS_PER_TIME_CHECK == 0 && is_out_of_time(t->net))
                return;
        }
        mailbox_pop(from);
        t->credit += batch_flow_control_cost(b);
        net_batch_recycle(&t->batches, b);
        if (is_out_of_time(t->net))
            return;
    }
}

static void post_commands(struct net_thread *t)
{
    net_batches_get_or_create_current(&t->batches)->credit = t->credit;
    t->batches.open->preparsed = t->spent;
    t->credit = 0;
    t->spent = (struct preparsed_list){ 0 };
    atomic_fetch_add(&t->io_thread->unobeyed, batch_bytes(t->batches.open));
    net_batch_post_to_mailbox(&t->batches, runner_get_mailbox_to_thread(t->runner));
}

void net_thread_flush_commands(struct net_thread *t)
{
    for (size_t i = 0; i < t->finished.n; i++)
        if (t->finished.items[i])
            close_stream(t, t->finished.items[i]);
    t->finished.n = 0;
    if (t->batches.open || t->credit >= NET_BACKLOG_BYTES_MAX / 4)
        post_commands(t);
}

/* ---- opening and closing ---- */

static void on_open(void *context, struct runner *runner, struct loop *loop)
{
    io_thread_open(((struct net_thread *)context)->io_thread, runner, loop);
}

static enum runner_next on_iteration(void *context)
{
    return io_thread_run_loop_iteration(((struct net_thread *)context)->io_thread);
}

void net_thread_start(struct net_thread *t, struct net *net, int handshakers)
{
    static const struct runner_ops ops = { .open = on_open, .turn = on_iteration, .mail = on_mail };
    const struct net_options *o = &net->options;
    t->net = net;
    t->batches.like = o->alloc;
    t->io_thread = mem_zero(o->alloc, sizeof(*t->io_thread));
    t->io_thread->net = net;
    t->io_thread->on.handshakers_wanted = handshakers;
    t->runner = runner_start_thread(o->alloc, o->loop, "confman-net", &ops, t);
}

void net_thread_abort_all_conns(struct net_thread *t)
{
    /* The network thread ignores all commands after ORDER_END. */
    batch_add_record(net_batches_get_or_create_current(&t->batches), ORDER_END);
    while (t->conns)
        on_gone(t, t->conns);
}

void net_thread_join(struct net_thread *t)
{
    struct mailbox *from = runner_get_mailbox_from_thread(t->runner);
    post_commands(t);
    runner_join_thread(t->runner);
    for (struct net_batch *b; (b = (struct net_batch *)mailbox_peek(from)) != NULL;) {
        mailbox_pop(from);
        net_batch_recycle(&t->batches, b);
    }
    runner_close(t->runner);
    net_batches_close(&t->batches);
    VEC_CLOSE(&t->finished, t->net->options.alloc);
}

void net_thread_free(struct net_thread *t)
{
    mem_free(t->net->options.alloc, t->io_thread, sizeof(*t->io_thread));
}
