/* Implements KV.RangeStream: sends a range page by page, as fast as the client reads. */
#include "node/call/etcd/range_stream.h"
#include "node/call/call_int.h"
#include "base/check.h"

struct range_stream {
    struct work work;
    struct call *call;
    struct buf key, range_end; /* the range that remains to be read */
    int64_t revision, newest; /* revision being read; store revision at the start, for the header */
    int64_t sent, limit;      /* limit is INT64_MAX if there is none */
    int64_t counted;          /* keys beyond the limit, counted but not sent */
    int64_t total;            /* -1 while unknown */
    bool keys_only;
};

static void on_call_ended(struct call *call)
{
    struct range_stream *s = (struct range_stream *)call->work;
    struct node *n = call->node;
    for (size_t i = 0; i < n->state.serve->range_streams.n; i++)
        if (n->state.serve->range_streams.items[i] == s)
            n->state.serve->range_streams.items[i] =
                n->state.serve->range_streams.items[--n->state.serve->range_streams.n];
    buf_close(&s->key);
    buf_close(&s->range_end);
    mem_free(&n->alloc, s, sizeof(*s));
}

static const struct work_ops range_stream_work = { .gone = on_call_ended };

static void send_piece(struct range_stream *s, struct kv_page *page, bool last)
{
    struct node *n = s->call->node;
    struct etcd_range_piece piece = { .items = page->items,
                                      .n = page->n,
                                      .keys_only = s->keys_only,
                                      .last = last,
                                      .revision = s->newest };
    if (last) {
        piece.count = s->total >= 0 ? s->total : s->sent + s->counted;
        piece.more = piece.count > s->sent;
    }
    struct arena *outbound = call_get_arena_for_deferred_encoding(s->call);
    if (outbound) {
        size_t bytes = admit_estimate_pairs_size(piece.items, piece.n, piece.keys_only);
        call_send_grpc_with_deferred_encoding(
            s->call, etcd_defer_range_chunk_encoding(&n->header, &piece, bytes, outbound));
    } else {
        etcd_range_piece(&n->header, &piece, &n->apply, call_message_begin(s->call));
        call_message_end(s->call);
    }
    n->metrics.range_stream_pieces++;
    if (last)
        call_end(s->call, ERR_OK); /* closes the stream */
}

/* Truncates the page to what fits in one message, but keeps at least one pair. */
static void truncate_page(const struct range_stream *s, struct kv_page *page)
{
    size_t bytes = 0, i = 0;
    for (; i < page->n; i++) {
        const struct kv_version *v = page->items[i];
        bytes += kv_key(v).len + (s->keys_only ? 0 : kv_value(v).len);
        if (i > 0 && bytes > RANGE_STREAM_BYTES)
            break;
    }
    if (i == page->n)
        return;
    page->next = kv_key(page->items[i]);
    page->n = i;
    page->over = false;
}

/* Sends one page of pairs or, once the limit is reached, counts one page of the remaining keys. */
static void process_next_page(struct range_stream *s)
{
    struct node *n = s->call->node;
    int64_t left = s->limit - s->sent;
    struct kv_page page;
    bool counting = left == 0;
    size_t most = counting || left > RANGE_STREAM_KEYS ? RANGE_STREAM_KEYS : (size_t)left;
    enum err e = kv_page(n->machine.kv, buf_all(&s->key), buf_all(&s->range_end), s->revision, most,
                         &n->apply, &page);
    if (e == ERR_OK)
        e = request_barred(&n->machine.alarms, &(struct request){ .type = REQUEST_RANGE });
    if (e != ERR_OK) {
        call_end(s->call, e);
        return;
    }
    if (counting) {
        s->counted += (int64_t)page.n;
        page.n = 0;
    } else {
        truncate_page(s, &page);
    }
    s->sent += (int64_t)page.n;
    bool last = page.over || (s->sent == s->limit && s->total >= 0);
    buf_reset(&s->key);
    buf_span(&s->key, page.next);
    if (page.n || last)
        send_piece(s, &page, last);
}

/* A range that is not sorted by key must be read completely before anything is sent. */
static void send_sorted(struct range_stream *s, const struct request *r)
{
    struct node *n = s->call->node;
    struct reply reply;
    struct kv_range now = r->range; /* the cost is known only for the current revision */
    now.revision = 0;
    if (kv_range_estimate_keys_scanned(n->machine.kv, &now) > RANGE_STREAM_SORTED) {
        call_end(s->call, ERR_STREAM_SORT);
        return;
    }
    replica_read_local(n, r, &n->apply, &reply);
    if (reply.err != ERR_OK) {
        call_end(s->call, reply.err);
        return;
    }
    s->total = reply.range.count;
    for (bool last = false; !last;) {
        struct kv_page page = { .items = reply.range.items + s->sent,
                                .n = reply.range.n - (size_t)s->sent,
                                .over = true };
        truncate_page(s, &page);
        s->sent += (int64_t)page.n;
        last = page.over;
        send_piece(s, &page, last);
    }
}

void range_stream_begin(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    int64_t newest = kv_revision(n->machine.kv);
    struct request count = *r;
    struct reply reply;
    count.range.count_only = true;
    enum err e = call_reauthorize_kv_request(call, r);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    if (n->state.serve->range_streams.n >= (size_t)n->params.range_streams_max) {
        n->metrics.range_streams_refused++;
        call_end(call, ERR_TOO_MANY_REQUESTS);
        return;
    }
    n->metrics.range_streams++;
    bool now = r->range.revision <= 0 || r->range.revision == newest;
    struct range_stream *s = mem_zero(&n->alloc, sizeof(*s));
    s->call = call;
    s->revision = now ? newest : r->range.revision;
    s->newest = newest;
    s->limit = r->range.limit > 0 ? r->range.limit : INT64_MAX;
    s->total = -1;
    s->keys_only = r->range.keys_only;
    buf_open(&s->key, &n->alloc);
    buf_open(&s->range_end, &n->alloc);
    buf_span(&s->key, r->range.key);
    buf_span(&s->range_end, r->range.range_end);
    call_push_work_item(call, &s->work, &range_stream_work);
    VEC_PUSH(&n->state.serve->range_streams, &n->alloc, s);
    if (r->range.target != KV_BY_KEY && !r->range.count_only) {
        send_sorted(s, r);
        return;
    }
    if (r->range.count_only || now) { /* counting is cheap at the current revision */
        replica_read_local(n, &count, &n->apply, &reply);
        s->total = reply.err == ERR_OK ? reply.range.count : -1;
        if (reply.err != ERR_OK) {
            call_end(call, reply.err);
            return;
        }
        if (r->range.count_only) {
            struct kv_page none = { .n = 0 };
            s->sent = s->total; /* so that the response does not report more keys */
            send_piece(s, &none, true);
            return;
        }
    }
    process_next_page(s);
}

static bool has_queue_space(const struct range_stream *s)
{
    return call_queued_bytes(s->call) < RANGE_STREAM_QUEUE_BYTES;
}

bool range_stream_run(struct node *n)
{
    bool more = false;
    int pieces = 0;
    size_t count = n->state.serve->range_streams.n;
    if (count)
        loop_spend(n->loop, RANGE_STREAM_US);
    for (size_t i = 0; i < count && (pieces == 0 || loop_left(n->loop)); i++) {
        if (!n->state.serve->range_streams.n) /* a stream that ends leaves the list */
            break;
        struct range_stream *s =
            n->state.serve->range_streams
                .items[n->state.serve->range_stream_at++ % n->state.serve->range_streams.n];
        if (!has_queue_space(s))
            continue;
        process_next_page(s);
        arena_reset(&n->apply);
        pieces++;
        more = true;
    }
    return more;
}
