/* Runs on a network thread and records the events of its transports in a batch for the core. */
#include "base/check.h"
#include "node/net/net_thread.h"

static struct net_batch *batch_of(struct net_conn *local)
{
    return net_batches_get_or_create_current(&((struct io_thread_conn *)local)->io_thread->batches);
}

/* Parses a REST request on this network thread, and adds it to the batch of events for the core
 * thread. Returns false if the core thread must parse it instead. One socket read can hold
 * thousands of requests, so parsing stops once the batch reaches its size limit. */
static bool add_preparsed(struct net_conn *local, const struct http_request *r, bool copy)
{
    struct net_batch *b = batch_of(local);
    struct preparsed_list *spares = &((struct io_thread_conn *)local)->io_thread->spares;
    struct net_preparsed *p =
        b->copied < NET_BACKLOG_BYTES_MAX
            ? preparse_rest_request_on_network_thread(spares, r, copy, b->heap.wipes)
            : NULL;
    if (!p)
        return false;
    b->copied += p->counted;
    preparsed_request_list_push(&b->preparsed, p);
    return true;
}

static struct record *add_event(struct net_conn *local, enum event_kind kind)
{
    struct record *r = batch_add_record(batch_of(local), kind);
    r->thread_conn = (struct io_thread_conn *)local;
    r->conn = r->thread_conn->core;
    return r;
}

static struct record *add_stream_event(struct net_stream *s, enum event_kind kind)
{
    struct record *r = add_event(s->conn, kind);
    r->stream = s->id;
    return r;
}

/* ---- connections ---- */

static void on_secured(struct net_conn *c, bool mesh, struct span peer)
{
    struct record *r = add_event(c, EVENT_SECURED);
    r->flag = mesh;
    r->data = net_batch_copy_bytes_into_arena(batch_of(c), peer);
}

static void on_refused(struct net_conn *c, const char *why)
{
    add_event(c, EVENT_REFUSED)->data = span_text(net_batch_copy_string(batch_of(c), why));
}

static void on_oversized(struct net_conn *c, const struct http_request *head,
                         struct span request_id)
{
    struct record *r = add_event(c, EVENT_OVERSIZED);
    struct net_batch *b = batch_of(c);
    struct http_request *copy = ARENA_NEW(&b->arena, struct http_request);
    *copy = http_request_copy(head, &b->arena, &b->copied);
    r->request = copy;
    r->data = net_batch_copy_bytes_into_arena(b, request_id);
}

/* Passes an HTTP/1.1 request to the core thread without copying its bytes. They stay valid in the
 * parser until the core thread has answered or released the connection. */
static void on_request(struct net_conn *c, const struct http_request *request,
                       struct net_preparsed *none)
{
    CHECK(!none);
    struct record *r = add_event(c, EVENT_REQUEST);
    struct http_request *copy = arena_alloc(&batch_of(c)->arena, sizeof(*copy));
    *copy = *request;
    r->request = copy;
    r->has_preparsed = add_preparsed(c, request, false);
    r->flag = c->keep_alive;
    r->second_flag = c->can_stream;
}

static void on_input_over(struct net_conn *c)
{
    add_event(c, EVENT_INPUT_OVER);
}

static void on_text(struct net_conn *c, struct span text)
{
    add_event(c, EVENT_TEXT)->data = net_batch_copy_bytes_into_arena(batch_of(c), text);
}

static void on_gone(struct net_conn *c)
{
    ((struct io_thread_conn *)c)->gone = true;
    add_event(c, EVENT_GONE);
}

/* ---- streams ---- */

static struct net_stream *on_stream(struct net_conn *c)
{
    struct io_thread_stream *s = mem_zero(c->transport->on->pool, sizeof(*s));
    return &s->local;
}

static void on_head(struct net_stream *s, const struct net_head *head)
{
    s->id = h2_stream_id(s->h2);
    /* Leave decompression to the core thread. The data from one socket read could inflate to
     * hundreds of megabytes, which would all be queued in the batch of events for that thread. */
    s->reader.keeps_gzip = true;
    ((struct io_thread_stream *)s)->method = head->method;
    add_stream_event(s, EVENT_HEAD)->head = net_batch_copy_request_head(batch_of(s->conn), head);
}

static void on_data(struct net_stream *s, struct span data)
{
    add_stream_event(s, EVENT_DATA)->data =
        net_batch_copy_bytes_into_arena(batch_of(s->conn), data);
}

/* Passes a gRPC message to the core thread. A message that cannot be decoded is passed on as raw
 * bytes, and the core thread rejects it. */
static void on_message(struct net_stream *s, struct span message, struct request *decoded)
{
    const struct grpc_method *method = ((struct io_thread_stream *)s)->method;
    struct net_batch *b = batch_of(s->conn);
    struct record *r = add_stream_event(s, EVENT_MESSAGE);
    r->data = net_batch_copy_bytes_into_arena(b, message);
    r->flag = s->reader.gzip;
    if (r->flag || method->api != GRPC_ETCD || method->kind == GRPC_REFLECTION)
        return;
    size_t before = b->heap.used;
    decoded = arena_alloc(&b->arena, sizeof(*decoded));
    if (etcd_decode(method, r->data, &b->arena, decoded) == ERR_OK)
        r->decoded = decoded;
    b->copied += b->heap.used - before;
}

static void on_broken(struct net_stream *s, enum err e)
{
    add_stream_event(s, EVENT_BROKEN)->number = e;
}

static bool is_stream_event(const struct record *r, const struct net_stream *s,
                            enum event_kind kind)
{
    return r->kind == kind && r->stream == s->id && &r->thread_conn->local == s->conn;
}

/* Replaces a stream's EVENT_HEAD and EVENT_DATA with one pre-parsed request. This works if they are
 * the last events in the batch, as they are when the request arrived in one read. Returns false
 * otherwise, or if the request cannot be pre-parsed. */
static bool merge_into_preparsed(struct net_stream *s)
{
    struct net_batch *b = batch_of(s->conn);
    size_t n = b->records.n;
    struct span body = SPAN_NONE;
    if (n && is_stream_event(&b->records.items[n - 1], s, EVENT_DATA))
        body = b->records.items[--n].data;
    struct record *r = n ? &b->records.items[n - 1] : NULL;
    if (!r || !is_stream_event(r, s, EVENT_HEAD) || r->head->grpc)
        return false;
    struct http_request whole = *r->head->http;
    whole.body = body;
    if (!add_preparsed(s->conn, &whole, true))
        return false;
    r->has_preparsed = true;
    b->records.n = n;
    return true;
}

static void on_end(struct net_stream *s)
{
    if (!s->finished && (s->has_messages || !merge_into_preparsed(s)))
        add_stream_event(s, EVENT_END);
}

static void unlist(struct io_thread_stream *s)
{
    *s->link = s->next;
    if (s->next)
        s->next->link = s->link;
    s->link = NULL;
}

static void on_closed(struct net_stream *local)
{
    struct io_thread_stream *s = (struct io_thread_stream *)local;
    if (s->link)
        unlist(s);
    if (!s->forgotten)
        add_stream_event(local, EVENT_CLOSED);
    mem_free(local->conn->transport->on->pool, s, sizeof(*s));
}

const struct net_events io_thread_events = { .secured = on_secured,
                                             .refused = on_refused,
                                             .oversized = on_oversized,
                                             .request = on_request,
                                             .input_over = on_input_over,
                                             .text = on_text,
                                             .gone = on_gone,
                                             .stream = on_stream,
                                             .head = on_head,
                                             .data = on_data,
                                             .message = on_message,
                                             .broken = on_broken,
                                             .end = on_end,
                                             .closed = on_closed };

/* ---- back-pressure ---- */

/* The core thread computes a connection's unsent output as the bytes that it has written minus the
 * bytes that the network thread has reported as sent. The result includes both the bytes that are
 * still in a batch and those queued on the network thread. */

void io_thread_add_queued_bytes(struct io_thread_stream *s, size_t bytes)
{
    struct io_thread_conn *c = (struct io_thread_conn *)s->local.conn;
    s->local.written += (int64_t)bytes;
    if (s->link)
        return;
    s->link = &c->unreported;
    s->next = c->unreported;
    if (s->next)
        s->next->link = &s->next;
    c->unreported = s;
}

void io_thread_report_sent_bytes(struct net_conn *c)
{
    for (struct io_thread_stream *s = ((struct io_thread_conn *)c)->unreported, *next; s;
         s = next) {
        int64_t taken = s->local.written - (int64_t)h2_stream_queued(s->local.h2);
        next = s->next;
        if (taken != s->local.taken && !s->local.finished)
            add_stream_event(&s->local, EVENT_STREAM_TAKEN)->number = s->local.taken = taken;
        if (taken == s->local.written || s->local.finished)
            unlist(s);
    }
    /* Report how many bytes were sent, so that the core thread can compute how many are unsent.
     *
     * A connection that carries only HTTP/2 streams or complete HTTP/1.1 responses does not count
     * its output, so its `c->written` is 0. To send fewer events to the core thread, such a
     * connection reports its unsent bytes only in two cases:
     * - The output buffer is full.
     * - The socket is full. The client is then not reading, so its unsent bytes must count against
     *   the memory limit of streams. */
    size_t queued = net_conn_unsent_bytes(c);
    bool reports = c->written || queued >= OUTPUT_BYTES || c->transport->socket_full;
    int64_t taken = c->written - (int64_t)(reports ? queued : 0);
    if (taken != c->taken)
        add_event(c, EVENT_TAKEN)->number = c->taken = taken;
}
