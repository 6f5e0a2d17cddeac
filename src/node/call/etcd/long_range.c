/* Executes large ranges and read-only transactions in steps, and sends their responses in
 * pieces. */
#include "node/call/etcd/long_range.h"
#include "node/call/call_int.h"
#include "base/check.h"

/* One range of the request. */
struct range_part {
    struct kv_ranging *work;
    /* The number of key-value pairs whose encoded size has been computed, and the sum of those
     * sizes. */
    size_t measured, size;
    /* The encoded parts of the response that come before and after the key-value pairs. */
    struct span head, tail;
    size_t made; /* key-value pairs encoded so far */
};

struct long_range {
    struct work work;
    struct call *call;
    struct range_part *parts; /* NULL before the read starts */
    size_t n_parts, at;
    bool txn, succeeded;
    bool found; /* the scan and sort are complete */
    bool response_started;
    int64_t revision, since_ms;
};

static void close_parts(struct node *n, struct long_range *x)
{
    CHECK(!x->parts || n->state.serve->readings_open > 0);
    for (size_t i = 0; i < x->n_parts; i++)
        if (x->parts[i].work)
            kv_range_cursor_close(x->parts[i].work);
    mem_free(&n->alloc, x->parts, x->n_parts * sizeof(*x->parts));
    n->state.serve->readings_open -= x->parts != NULL;
    x->parts = NULL;
    x->n_parts = 0;
}

static void free_read(struct node *n, struct long_range *x)
{
    size_t i = 0;
    while (i < n->state.serve->readings.n && n->state.serve->readings.items[i] != x)
        i++;
    CHECK(i < n->state.serve->readings.n);
    n->state.serve->readings.n--;
    for (; i < n->state.serve->readings.n; i++)
        n->state.serve->readings.items[i] = n->state.serve->readings.items[i + 1];
    close_parts(n, x);
    mem_free(&n->alloc, x, sizeof(*x));
}

static void on_call_ended(struct call *call)
{
    free_read(call->node, (struct long_range *)call->work);
}

static const struct work_ops long_range_work = { .gone = on_call_ended };

bool chunked_range_has_started_response(const struct call *call)
{
    const struct long_range *x = (const struct long_range *)call->work;
    return call->work->ops == &long_range_work && x->response_started;
}

/* ---- choosing the requests to read in steps ---- */

static bool is_large(const struct node *n, size_t keys)
{
    return keys > READING_KEYS || (keys > READING_KEYS / 10 && !loop_left(n->loop));
}

/* Returns the ops of the branch that the transaction takes. Returns NULL if any of them is not a
 * range. */
static const struct kv_op *ranges_of(const struct node *n, const struct kv_txn *t, bool *succeeded,
                                     size_t *count)
{
    *succeeded = kv_compares_hold(n->machine.kv, t);
    const struct kv_op *ops = *succeeded ? t->success : t->failure;
    *count = *succeeded ? t->n_success : t->n_failure;
    for (size_t i = 0; i < *count; i++)
        if (ops[i].type != KV_OP_RANGE || ops[i].range.revision < 0)
            return NULL;
    return ops;
}

bool chunked_range_request_is_large(const struct call *call, const struct request *r)
{
    const struct node *n = call->node;
    const struct kv *kv = n->machine.kv;
    size_t count, keys = 0;
    bool succeeded;
    if (!call->method || call_flagd(call) || call->conn->relay || call->method->kind != GRPC_UNARY)
        return false;
    /* Clients can observe whether a read runs in steps. So the caller needs permission before that
     * depends on the size of a range, or on the result of a compare. */
    if (r->type == REQUEST_RANGE)
        return r->range.range_end.len &&
               is_large(n, kv_range_estimate_keys_scanned(kv, &r->range)) &&
               call_reauthorize_kv_request(call, r) == ERR_OK;
    if (r->type != REQUEST_TXN || call_reauthorize_kv_request(call, r) != ERR_OK)
        return false;
    const struct kv_op *ops = ranges_of(n, &r->txn, &succeeded, &count);
    for (size_t i = 0; ops && i < count; i++) {
        size_t cost =
            ops[i].range.range_end.len ? kv_range_estimate_keys_scanned(kv, &ops[i].range) : 1;
        keys = cost > SIZE_MAX - keys ? SIZE_MAX : keys + cost;
    }
    return is_large(n, keys);
}

bool chunked_range_reply_is_large(const struct call *call, const struct reply *reply)
{
    return call->method && !call_flagd(call) && !call->rest && !call->conn->relay &&
           reply->err == ERR_OK && reply->type == REQUEST_RANGE && reply->range.n > 1 &&
           admit_estimate_reply_size(reply) > READING_BYTES;
}

/* ---- scanning ---- */

/* Starts a scan for each range of the request. For a transaction, first evaluates its compares to
 * choose the success or failure branch. Starts no scan unless that branch consists of ranges
 * alone. */
static enum err open_parts(struct long_range *x, const struct request *r)
{
    struct node *n = x->call->node;
    const struct kv_op one = { .type = KV_OP_RANGE, .range = r->range }, *ops = &one;
    size_t count = 1;
    enum err e = call_reauthorize_kv_request(x->call, r);
    if (e == ERR_OK)
        e = machine_check_read_is_available(&n->machine, r);
    if (e != ERR_OK)
        return e;
    x->txn = r->type == REQUEST_TXN;
    if (x->txn)
        ops = ranges_of(n, &r->txn, &x->succeeded, &count);
    if (!ops || !count)
        return ERR_OK;
    CHECK(!x->parts);
    x->parts = mem_zero(&n->alloc, count * sizeof(*x->parts));
    x->n_parts = count;
    x->revision = kv_revision(n->machine.kv);
    x->since_ms = loop_now_ms(n->loop);
    n->state.serve->readings_open++;
    for (size_t i = 0; e == ERR_OK && i < count; i++) {
        e = kv_range_cursor_open(n->machine.kv, &ops[i].range, &n->alloc, &x->parts[i].work);
        n->metrics.ranges++;
    }
    n->metrics.txns += x->txn && count > 1;
    return e;
}

/* True if a new large read must wait until a pending compaction has freed the compacted versions. A
 * compaction cannot free them while a large read runs, so a steady flow of large reads could delay
 * it forever.
 *
 * If the compaction is held up by something other than large reads, waiting would not help, so the
 * read starts at once. */
static bool has_to_wait(const struct node *n)
{
    struct kv_stats stats;
    int64_t oldest_ms = INT64_MAX;
    for (size_t i = 0; i < n->state.serve->readings.n; i++)
        if (n->state.serve->readings.items[i]->parts &&
            n->state.serve->readings.items[i]->since_ms < oldest_ms)
            oldest_ms = n->state.serve->readings.items[i]->since_ms;
    if (n->state.serve->readings_open && loop_now_ms(n->loop) - oldest_ms < READING_PIN_MS)
        return false;
    kv_stats(n->machine.kv, &stats);
    return stats.pending > 0 && (!stats.pinned || n->state.serve->readings_open);
}

/* Adds the encoded size of the next batch of key-value pairs to p->size. Returns true if more pairs
 * remain. */
static bool measure(struct long_range *x, struct range_part *p, enum err *e)
{
    const struct kv_range_result *r = kv_range_cursor_result(p->work);
    /* Key-value pairs beyond the request's limit have been dropped, but their size was already
     * counted. Count again from the start. */
    if (p->measured > r->n)
        p->measured = p->size = 0;
    size_t left = r->n - p->measured;
    size_t n = left < READING_STEP_KEYS ? left : READING_STEP_KEYS;
    p->size += etcd_kvs_encoded_size(r->items + p->measured, n, r->keys_only);
    p->measured += n;
    *e = n ? admit_reserve_memory(x->call, n * sizeof(*r->items)) : ERR_OK;
    return n < left;
}

/* Runs one scan step. Returns true if the scan is not finished. */
static bool scan_step(struct long_range *x, enum err *e)
{
    CHECK(!x->found && x->at < x->n_parts);
    struct range_part *p = &x->parts[x->at];
    bool more = kv_range_cursor_step(p->work, READING_STEP_KEYS);
    /* If the results are still being sorted and the request's limit cuts some off, do not add up
     * the response's size yet. Only the sorted order shows which key-value pairs remain. */
    if (more && p->measured > kv_range_cursor_result(p->work)->n)
        return true;
    more = measure(x, p, e) || more;
    x->at += !more;
    return x->at < x->n_parts;
}

/* ---- responding ---- */

static size_t size_of(const struct long_range *x)
{
    size_t size = 0;
    for (size_t i = 0; i < x->n_parts; i++)
        size += x->parts[i].size;
    return size;
}

/* Sends the response in one piece, because it turned out small or its format cannot be split. */
static void answer_whole(struct long_range *x)
{
    struct node *n = x->call->node;
    struct reply reply = { .type = REQUEST_RANGE, .revision = x->revision };
    struct kv_op_result *ops = ARENA_ARRAY(&n->apply, struct kv_op_result, x->n_parts);
    for (size_t i = 0; i < x->n_parts; i++)
        ops[i] = (struct kv_op_result){ .type = KV_OP_RANGE,
                                        .revision = x->revision,
                                        .range = *kv_range_cursor_result(x->parts[i].work) };
    if (x->txn)
        reply.type = REQUEST_TXN;
    if (x->txn)
        reply.txn = (struct kv_txn_result){ x->succeeded, ops, x->n_parts };
    else
        reply.range = ops[0].range;
    /* Remove the read's work item before answering, because the call may outlive the read. That
     * happens if a worker thread has to convert a large response to JSON. */
    call_pop_work_item(x->call, &x->work);
    call_answer(x->call, &reply);
    free_read(n, x);
}

static struct span move_to_arena(struct long_range *x, struct buf *b)
{
    struct span out = arena_copy(&x->call->arena, buf_all(b));
    buf_reset(b);
    return out;
}

/* Starts the response. A gRPC message begins with its length, so the sizes of all parts are added
 * up first. */
static void begin_message(struct long_range *x)
{
    struct call *call = x->call;
    struct node *n = call->node;
    struct buf b;
    size_t size = 0;
    buf_open(&b, &n->alloc);
    for (size_t i = 0; i < x->n_parts; i++) {
        struct range_part *p = &x->parts[i];
        const struct kv_range_result *r = kv_range_cursor_result(p->work);
        if (x->txn && i == 0)
            etcd_encode_txn_header(&n->header, x->revision, x->succeeded, &b);
        if (x->txn)
            etcd_encode_txn_range_header(x->revision, r, p->size, &b);
        else
            etcd_encode_range_header(&n->header, x->revision, &b);
        p->head = move_to_arena(x, &b);
        etcd_encode_range_trailer(r, &b);
        p->tail = move_to_arena(x, &b);
        size += p->head.len + p->size + p->tail.len;
    }
    CHECK(!x->response_started);
    x->response_started = true;
    n->metrics.methods[call->method->number].sent++;
    if (!call_gateway(call)) {
        if (!call->begun)
            net_grpc_send_headers(call->stream);
        call->begun = true;
        grpc_message_head(&b, size);
        net_stream_write(call->stream, buf_all(&b), false);
    }
    buf_close(&b);
}

static void put(struct long_range *x, enum gateway_part part, struct span bytes)
{
    struct call *call = x->call;
    if (call_gateway(call)) {
        buf_span(call_gateway_message_begin(call), bytes);
        call_gateway_send_piece(call, part);
    } else {
        net_stream_write(call->stream, bytes, false);
    }
}

static void put_pairs(struct long_range *x, struct range_part *p, const struct kv_range_result *r)
{
    size_t first = p->made, bytes = 0;
    for (; p->made < r->n && p->made - first < READING_STEP_KEYS && bytes < READING_STEP_BYTES;
         p->made++)
        bytes += r->keys_only ? 0 : r->items[p->made]->value_size;
    const struct etcd_range_piece piece = { .items = r->items + first,
                                            .n = p->made - first,
                                            .keys_only = r->keys_only };
    struct arena *outbound = call_get_arena_for_deferred_encoding(x->call);
    if (outbound) {
        bytes = admit_estimate_pairs_size(piece.items, piece.n, piece.keys_only);
        net_stream_write_deferred(x->call->stream, etcd_defer_kvs_encoding(&piece, bytes, outbound),
                                  false);
        return;
    }
    struct buf b;
    buf_open(&b, &x->call->node->alloc);
    etcd_encode_kvs(piece.items, piece.n, piece.keys_only, &b);
    put(x, first ? GATEWAY_MORE_PAIRS : GATEWAY_PAIRS, buf_all(&b));
    buf_close(&b);
}

/* Sends the next piece of the response. The last piece ends the call. */
static void send_next_piece(struct long_range *x)
{
    CHECK(x->response_started && x->at < x->n_parts);
    struct range_part *p = &x->parts[x->at];
    const struct kv_range_result *r = kv_range_cursor_result(p->work);
    if (!p->made)
        put(x, GATEWAY_HEAD, p->head);
    if (r->n)
        put_pairs(x, p, r);
    if (p->made < r->n)
        return;
    put(x, GATEWAY_TAIL, p->tail);
    if (++x->at == x->n_parts)
        call_end(x->call, ERR_OK);
}

static bool may_encode_more(const struct long_range *x)
{
    return call_queued_bytes(x->call) < READING_QUEUE_BYTES ||
           loop_now_ms(x->call->node->loop) - x->since_ms > READING_PIN_MS;
}

/* ---- steps ---- */

static void start_read(struct long_range *x)
{
    struct call *call = x->call;
    struct node *n = call->node;
    struct request r;
    struct reply reply;
    enum err e = call_rebuild_request_after_wait(call, &r);
    if (e == ERR_OK)
        e = open_parts(x, &r);
    if (e != ERR_OK) {
        call_fail(call, e);
    } else if (!x->parts) {
        replica_read_local(n, &r, &n->apply, &reply);
        call_answer(call, &reply);
    }
}

static void found(struct long_range *x)
{
    struct call *call = x->call;
    size_t size = size_of(x);
    x->found = true;
    x->at = 0;
    if (size <= READING_BYTES || (x->txn && call_gateway(call))) {
        answer_whole(x);
        return;
    }
    enum err e = admit_reserve_memory(call, size);
    if (e == ERR_OK)
        begin_message(x);
    else
        call_fail(call, e);
}

/* Runs the next step of the read, and may free x. Returns false if the read has to wait, either
 * before it can start or for space in the send queue. */
static bool step(struct long_range *x)
{
    struct node *n = x->call->node;
    enum err e = ERR_OK;
    if (x->parts ? x->found && !may_encode_more(x) : has_to_wait(n))
        return false;
    n->metrics.reading_steps++;
    if (!x->parts) {
        start_read(x);
    } else if (x->found) {
        send_next_piece(x);
    } else {
        bool more = scan_step(x, &e);
        if (e != ERR_OK)
            call_fail(x->call, e);
        else if (!more)
            found(x);
    }
    return true;
}

void chunked_range_begin(struct call *call, struct span message)
{
    struct node *n = call->node;
    struct long_range *x = mem_zero(&n->alloc, sizeof(*x));
    if (message.data != call->body.data) {
        buf_reset(&call->body);
        buf_span(&call->body, message);
    }
    x->call = call;
    call_push_work_item(call, &x->work, &long_range_work);
    VEC_PUSH(&n->state.serve->readings, &n->alloc, x);
    n->metrics.readings++;
    node_schedule_immediate_loop_iteration(n);
}

bool chunked_range_read_step(struct node *n)
{
    bool any = false;
    size_t idle = 0;
    if (!n->state.serve->readings.n)
        return false;
    loop_spend(n->loop, READING_US);
    while (idle < n->state.serve->readings.n && (!any || loop_left(n->loop))) {
        bool goes_on = step(n->state.serve->readings
                                .items[n->state.serve->reading_at++ % n->state.serve->readings.n]);
        arena_reset(&n->apply);
        any = any || goes_on;
        idle = goes_on ? 0 : idle + 1;
    }
    return any;
}

void chunked_range_abort_all_reads(struct node *n)
{
    while (n->state.serve->readings.n)
        call_fail(n->state.serve->readings.items[0]->call, ERR_LEADER_FAILED);
}
