/* Sends the records that other regions subscribe to, and answers their anti-entropy requests. */
#include "node/replication/replication_int.h"

enum {
    SUBSCRIPTIONS_MAX = 4096,     /* subscriptions per connection */
    CREDIT_BYTES_MAX = 64 << 20,  /* flow-control credit beyond this is ignored */
    QUEUED_BYTES_MAX = 256 << 10, /* limit on unsent bytes, so that heartbeats are not delayed */
    BATCHES_PER_ITERATION = 8,    /* per subscription and loop iteration */
    SOURCE_US = 3000,             /* time per event loop iteration for serving anti-entropy */
};

_Static_assert((int)REGION_RECORD_BYTES_MAX <= REGION_FRAME_RECORDS_MAX,
               "a record fits into a batch");

static void add_credit(struct replication_sender *s, uint64_t credit)
{
    s->credit +=
        credit < REGION_FRAME_RECORDS_MAX * 2 ? (int64_t)credit : REGION_FRAME_RECORDS_MAX * 2;
    if (s->credit > CREDIT_BYTES_MAX)
        s->credit = CREDIT_BYTES_MAX;
}

static struct replication_sender *find_subscription(const struct region_channel *c, uint64_t id)
{
    for (size_t i = 0; i < c->supplies.n; i++)
        if (c->supplies.items[i].id == id)
            return &c->supplies.items[i];
    return NULL;
}

static void subscribe(struct replication *r, struct region_channel *c,
                      const struct region_frame_subscribe *f)
{
    struct replication_sender *old = find_subscription(c, f->id);
    if (old)
        *old = c->supplies.items[--c->supplies.n];
    if (!f->credit)
        return;
    if (c->supplies.n == SUBSCRIPTIONS_MAX || f->group > UINT32_MAX) {
        region_conn_disconnect(c->line, "it subscribed to too many streams");
        return;
    }
    struct replication_sender s = { f->id, f->origin, f->number, (uint32_t)f->group, 0, 0 };
    add_credit(&s, f->credit);
    VEC_PUSH(&c->supplies, &r->n->alloc, s);
}

void replication_sender_dispatch(struct replication *r, struct region_channel *c,
                                 const struct region_frame *f)
{
    if (f->type == REGION_FRAME_SUBSCRIBE) {
        subscribe(r, c, &f->subscribe);
    } else if (f->type == REGION_FRAME_CREDIT) {
        struct replication_sender *s = find_subscription(c, f->credit.id);
        if (s)
            add_credit(s, f->credit.credit);
    } else {
        if (!c->source)
            c->source = anti_entropy_server_open(r->sync, span_text(c->name));
        anti_entropy_server_on_request(c->source, f->question.bytes, region_now_ms(r));
        c->source_due = true;
    }
}

static enum spool_read send_batch(struct replication *r, struct region_channel *c,
                                  struct replication_sender *s)
{
    struct region_frame f = { REGION_FRAME_BATCH, .batch = { .id = s->id, .first = s->sent + 1 } };
    struct region_record_id last = { s->origin, s->sent }, next = { s->origin, s->sent + 1 };
    struct span records;
    size_t count;
    enum spool_read got =
        replication_outbox_read_records(&r->outbox, s->group, next, &records, &count);
    if (got != SPOOL_READY)
        return got;
    /* An oversized record can exist only if it was written below cluster version 10. */
    if (records.len > REGION_RECORD_BYTES_MAX) {
        slog(SLOG_WARN, "a record is too large to send; the region will catch up by comparison",
             "region=%s record=%llu bytes=%zu", c->name, (unsigned long long)next.number,
             records.len);
        return SPOOL_MISSING;
    }
    if (!replication_outbox_get_chain_hash(&r->outbox, r->n->machine.region, s->group, last,
                                           &f.batch.chain))
        return SPOOL_MISSING;
    region_batch_compress(records, &f.batch, &r->scratch);
    region_channel_send_frame(r, c, &f);
    s->sent += count;
    s->credit -= (int64_t)records.len;
    s->sent_ms = region_now_ms(r);
    r->n->metrics.region_records_sent += count;
    return SPOOL_READY;
}

/* Sends the batches of records that are due. A record normally waits for its batch, but is sent at
 * once if the stream was idle or a GLOBAL_QUORUM request is waiting. Returns false if the next
 * record is no longer in the outbox. */
static bool send_due_batches(struct replication *r, struct region_channel *c,
                             struct replication_sender *s)
{
    uint64_t last = region_last_applied(r, s->group, s->origin);
    if (last <= s->sent || s->credit <= 0)
        return true;
    if (last - s->sent < BATCH_RECORDS && region_now_ms(r) < s->sent_ms + BATCH_MS &&
        !r->quorums.n) {
        region_schedule_replication_timer(r, s->sent_ms + BATCH_MS - region_now_ms(r));
        return true;
    }
    if (!region_channel_is_trusted(r, c) ||
        !region_sync_may_send_records_to(r->sync, span_text(c->name), s->group))
        return true;
    for (int i = 0; s->sent < last && s->credit > 0; i++) {
        if (i == BATCHES_PER_ITERATION || region_conn_queued_bytes(c->line) > QUEUED_BYTES_MAX) {
            region_schedule_replication_timer(r, i ? 0 : BATCH_MS);
            break;
        }
        enum spool_read got = send_batch(r, c, s);
        if (got != SPOOL_READY)
            return got == SPOOL_LOADING;
    }
    return true;
}

static void step_comparison(struct replication *r, struct region_channel *c)
{
    buf_reset(&r->scratch);
    loop_spend(r->n->loop, SOURCE_US);
    do
        c->source_due = anti_entropy_continue_reply(c->source, region_now_ms(r), &r->scratch);
    while (c->source_due && !r->scratch.len && loop_left(r->n->loop));
    if (r->scratch.len)
        region_channel_send_frame(
            r, c, &(struct region_frame){ REGION_FRAME_REPLY, .reply = { buf_all(&r->scratch) } });
    if (c->source_due)
        region_schedule_replication_timer(r, 0);
}

void replication_sender_send_due_batches(struct replication *r, struct region_channel *c)
{
    for (size_t i = c->supplies.n; i-- > 0;) {
        struct replication_sender *s = &c->supplies.items[i];
        if (send_due_batches(r, c, s))
            continue;
        region_channel_send_frame(r, c,
                                  &(struct region_frame){ REGION_FRAME_GONE, .gone = { s->id } });
        *s = c->supplies.items[--c->supplies.n];
    }
    if (c->source && c->source_due)
        step_comparison(r, c);
}

void replication_sender_close(struct replication *r, struct region_channel *c)
{
    VEC_CLOSE(&c->supplies, &r->n->alloc);
    if (c->source)
        anti_entropy_server_close(c->source);
    c->source = NULL;
}
