/* Receives replication streams on the leader, with one subscription for each stream that another
 * region writes.
 *
 * A received record is queued here until the records that it depends on are in the log. Flow
 * control limits the queue. The state machine checks each record again; if it rejects one, all
 * streams restart after their last applied record. core/region/log/relay.h chooses the source of
 * each stream. */
#include "core/region/log/relay.h"
#include "core/reserve/reserve.h"
#include "node/replication/replication_int.h"

enum {
    CREDIT_BYTES = 4 << 20, /* flow-control window per stream; smaller if there are many streams */
    CREDIT_BYTES_MIN = 128 << 10,
    CREDIT_BYTES_ALL = 64 << 20,
    /* Most records proposed but not yet applied, to leave capacity for clients. */
    LOGGED_MAX = 4096,
    LOGGED_BYTES_MAX = 8 << 20,
    LARGE_RECORD_BYTES = 64 << 10,
    RECORD_OVERHEAD_BYTES = 256, /* memory of an applied record, in addition to its encoded size */
};

struct replication_receiver {
    uint32_t group;
    /* `origin` is the stream's writer ID. `last` is UINT64_MAX while that ID is in use, and
     * afterwards the number of the stream's final record. */
    uint64_t origin, last;
    struct remote_region *source;
    uint64_t id;
    /* The received records that are not proposed yet, starting at offset `head`. Each entry has
     * three parts: the cumulative hash of all earlier records, the record's length, and its
     * bytes. */
    struct buf queue;
    size_t head;
    /* `logged` is the number of the last record proposed, and `received` that of the last record
     * received. `chain` is the chain hash of all received records. */
    uint64_t logged, received, chain;
    /* `credit` is the flow-control window; `granted` is how many bytes the source may still
     * send. */
    int64_t credit, granted;
    /* A member that is out of space searches `queue` for emergency writes (core/reserve). The
     * results are kept as record numbers:
     * - `examined`: the last record searched;
     * - `emergency`: the last record with an emergency write;
     * - `access_edit`: the last record with a Vault edit that might revoke access. A client can
     *   repeat such edits indefinitely, so they get the lower priority RESERVE_LOGIN. */
    uint64_t examined, emergency, access_edit;
    struct replication_source relay;
    enum alarm_kind trouble;
    /* A detail for the message of the alarm `trouble`, taken from the record that blocks the
     * stream. Depending on the alarm, it is the record's unknown operation kind, its epoch or its
     * timestamp. */
    uint64_t trouble_number;
    int64_t retry_ms; /* A large record that has to wait is not decoded again until then. */
};

static struct replication_receiver *find_receiver(const struct replication *r, uint32_t group,
                                                  uint64_t origin)
{
    for (size_t i = 0; i < r->intakes.all.n; i++)
        if (r->intakes.all.items[i]->origin == origin && r->intakes.all.items[i]->group == group)
            return r->intakes.all.items[i];
    return NULL;
}

static struct span queued(const struct replication_receiver *in)
{
    return span_from(buf_all(&in->queue), in->head);
}

/* ---- sources ---- */

static void send_subscribe(struct replication *r, const struct replication_receiver *in,
                           int64_t credit)
{
    struct region_frame_subscribe s = { in->group, in->origin, in->received, in->id,
                                        (uint64_t)credit };
    if (in->source)
        region_channel_send_frame(r, &in->source->channel,
                                  &(struct region_frame){ REGION_FRAME_SUBSCRIBE, .subscribe = s });
}

static void switch_source(struct replication *r, struct replication_receiver *in,
                          struct remote_region *x)
{
    if (x == in->source)
        return;
    send_subscribe(r, in, 0);
    in->granted = in->credit - (int64_t)queued(in).len;
    in->source = in->granted > 0 ? x : NULL;
    in->id = ++r->last_id;
    send_subscribe(r, in, in->granted);
}

static void choose_source(struct replication *r, struct replication_receiver *in)
{
    const struct region_table *t = region_active_table(r);
    struct region_offer offers[REGIONS_MAX];
    struct remote_region *remotes[REGIONS_MAX];
    int writer = region_find_index_by_writer_id(t, in->origin);
    struct replication_source_candidates c = {
        .hubs = r->n->params.region_hubs,
        .self = region_own_name(r),
        .writer = writer < 0 ? SPAN_NONE : t->regions[writer].name,
        .offers = offers,
        .source = -1,
        .received = in->received,
        .last = in->last,
        .busy = queued(in).len ||
                (in->source && region_conn_has_partial_frame(in->source->channel.line)),
    };
    for (size_t i = 0; i < t->n_regions; i++) {
        struct remote_region *x = remote_region_find(r, t->regions[i].name);
        if (!x)
            continue;
        bool usable =
            x->channel.current && region_sync_may_accept_records_from(r->sync, x->name, in->group);
        c.source = x == in->source ? c.n : c.source;
        remotes[c.n] = x;
        offers[c.n++] =
            (struct region_offer){ x->name,
                                   remote_region_last_applied_record(x, in->group, in->origin),
                                   usable, remote_region_is_alive(r, x) };
    }
    int chosen = replication_source_choose_region(&in->relay, &c, region_now_ms(r));
    switch_source(r, in, chosen < 0 ? NULL : remotes[chosen]);
}

void replication_receivers_on_disconnect(struct replication *r, const struct remote_region *remote)
{
    for (size_t i = 0; i < r->intakes.all.n; i++)
        if (r->intakes.all.items[i]->source == remote)
            r->intakes.all.items[i]->source = NULL;
}

/* ---- the set of streams ---- */

static void add_receiver(struct replication *r, uint32_t group, uint64_t origin, uint64_t last)
{
    const struct machine *m = &r->n->machine;
    uint64_t applied = region_last_applied(r, group, origin);
    if (!origin || origin == regions_local_writer_id(m->regions) || applied >= last ||
        !region_is_in_replication_group(region_active_table(r), region_own_name(r), group))
        return;
    struct replication_receiver *in = mem_alloc(&r->n->alloc, sizeof(*in));
    *in = (struct replication_receiver){ .group = group,
                                         .origin = origin,
                                         .last = last,
                                         .logged = applied,
                                         .received = applied,
                                         .chain =
                                             region_applied_chain_hash(m->region, group, origin) };
    buf_open(&in->queue, &r->n->alloc);
    VEC_PUSH(&r->intakes.all, &r->n->alloc, in);
}

void replication_receivers_free_all(struct replication *r)
{
    for (size_t i = 0; i < r->intakes.all.n; i++) {
        struct replication_receiver *in = r->intakes.all.items[i];
        switch_source(r, in, NULL);
        buf_close(&in->queue);
        mem_free(&r->n->alloc, in, sizeof(*in));
    }
    VEC_CLOSE(&r->intakes.all, &r->n->alloc);
}

static void restart_streams(struct replication *r, const struct region_table *t)
{
    replication_receivers_free_all(r);
    r->intakes.stale = false;
    for (size_t g = 0; g < t->n_groups; g++)
        for (size_t i = 0; i < t->n_regions; i++)
            if (t->groups[g].regions >> i & 1)
                add_receiver(r, t->groups[g].id, t->regions[i].origin, UINT64_MAX);
    for (size_t i = 0; i < t->n_ended; i++)
        add_receiver(r, t->ended[i].group, t->ended[i].origin, t->ended[i].last);
    for (size_t i = 0; i < r->intakes.all.n; i++) {
        int64_t share = CREDIT_BYTES_MIN + CREDIT_BYTES_ALL / (int64_t)r->intakes.all.n;
        r->intakes.all.items[i]->credit = share < CREDIT_BYTES ? share : CREDIT_BYTES;
    }
}

void replication_receivers_tick(struct replication *r)
{
    struct intakes *all = &r->intakes;
    if (!r->term || !region_active_table(r))
        return;
    if (all->stale && !all->proposer.waiter.waiting && region_now_ms(r) >= all->not_before_ms)
        restart_streams(r, region_active_table(r));
    for (size_t i = 0; !all->stale && i < all->all.n; i++)
        choose_source(r, all->all.items[i]);
}

/* ---- incoming frames ---- */

static struct replication_receiver *find_subscription(const struct replication *r,
                                                      const struct remote_region *x, uint64_t id)
{
    for (size_t i = 0; !r->intakes.stale && i < r->intakes.all.n; i++)
        if (r->intakes.all.items[i]->id == id && r->intakes.all.items[i]->source == x)
            return r->intakes.all.items[i];
    return NULL;
}

void replication_receiver_on_records_missing(struct replication *r, struct remote_region *remote,
                                             uint64_t subscription_id)
{
    struct replication_receiver *in = find_subscription(r, remote, subscription_id);
    if (!in)
        return;
    switch_source(r, in, NULL);
    replication_source_on_records_missing(&in->relay, region_now_ms(r));
    region_sync_mark_peer_log_unavailable(r->sync, remote->name, in->group);
    r->sync_due = true;
}

void replication_receiver_on_batch(struct replication *r, struct remote_region *remote,
                                   const struct region_frame_batch *b)
{
    struct replication_receiver *in = find_subscription(r, remote, b->id);
    struct span records, record;
    if (!in)
        return;
    if (in->granted <= 0 || b->first != in->received + 1) {
        region_conn_disconnect(remote->channel.line, "it sent a batch that was not asked for");
        return;
    }
    /* A batch may be damaged, or too large if an older release sent it. Requesting it again would
     * return the same batch, so this region must catch up by anti-entropy. */
    bool usable = region_batch_decompress(b, &r->scratch, &records) == ERR_OK &&
                  records.len <= REGION_RECORD_BYTES_MAX;
    if (!usable)
        slog(SLOG_WARN, "a received record is damaged or too large; catching up by comparison",
             "region=%s record=%llu", remote->channel.name, (unsigned long long)b->first);
    if (!usable || b->chain != in->chain) {
        replication_receiver_on_records_missing(r, remote, b->id);
        return;
    }
    in->granted -= (int64_t)records.len;
    replication_source_on_records_received(&in->relay);
    for (; region_batch_next_record(&records, &record); in->received++) {
        buf_u64(&in->queue, in->chain);
        region_batch_append_record(record, &in->queue);
        in->chain = region_add_record_to_chain_hash(in->chain, record);
    }
}

/* ---- proposing records ---- */

static void schedule_restart(struct replication *r)
{
    r->intakes.stale = true;
    r->intakes.not_before_ms = region_now_ms(r) + TICK_MS;
}

static void on_record_applied(struct waiter *t, const struct reply *reply)
{
    struct replication *r = ((struct proposer *)t)->replication;
    /* Remove this record from the count of proposed bytes. Individual sizes are not tracked, so use
     * the mean size of the records in flight. */
    r->intakes.logged_bytes -= r->intakes.logged_bytes / (t->waiting + 1);
    if (reply->err != ERR_OK ||
        (reply->outcome != REGION_APPLIED && reply->outcome != REGION_KNOWN))
        schedule_restart(r);
}

void replication_receivers_open(struct replication *r)
{
    static const struct waiter_ops ops = { .replied = on_record_applied };
    r->intakes.proposer = (struct proposer){ { .ops = &ops }, r };
}

static uint64_t last_logged(const void *context, uint32_t group, uint64_t origin)
{
    const struct replication_receiver *in = find_receiver(context, group, origin);
    return in ? in->logged : region_last_applied(context, group, origin);
}

static bool pause_for(struct replication_receiver *in, enum alarm_kind trouble, uint64_t number)
{
    in->trouble = trouble;
    in->trouble_number = number;
    return false;
}

/* True if there is space to propose records received from other regions.
 *
 * A region that is out of space still accepts records in two cases:
 * - A queued record has an emergency write (core/reserve). That write may depend on records in any
 *   stream, so all records are accepted, up to RESERVE_BYTES in total.
 * - A queued record has a Vault edit that might revoke access. Records are then accepted only
 *   within the lower limits that apply to logins (RESERVE_LOGIN). A client can repeat such edits
 *   without end, and must not use up the space for emergency writes. */
static bool has_space(const struct replication *r)
{
    const struct intakes *all = &r->intakes;
    if (!replica_is_out_of_space(r->n))
        return true;
    bool edits_fit =
        (int64_t)all->reserve_used_bytes < space_reserve_limit_for_write_priority(RESERVE_LOGIN) &&
        replica_has_log_space_for_logins(r->n);
    for (size_t i = 0; i < all->all.n && all->reserve_used_bytes < RESERVE_BYTES; i++) {
        const struct replication_receiver *in = all->all.items[i];
        if (in->emergency > in->logged || (edits_fit && in->access_edit > in->logged))
            return true;
    }
    return false;
}

static bool may_propose(struct replication *r, struct replication_receiver *in, uint64_t chain,
                        const struct region_record *rec)
{
    struct region_received_record a = {
        .group = in->group,
        .origin = in->origin,
        .chain = chain,
        .record = rec,
        .wall_ms = loop_wall_ms(r->n->loop),
        .proposed = r->intakes.proposer.waiter.waiting ? last_logged : NULL,
        .context = r,
    };
    switch (region_record_must_wait(r->n->machine.region, &a)) {
    case REGION_PROPOSE:
        return has_space(r) || pause_for(in, TROUBLE_NO_SPACE, 0);
    case REGION_WAIT_RELEASE:
        return pause_for(in, TROUBLE_RELEASE, rec->unknown);
    case REGION_WAIT_EPOCH:
        return pause_for(in, TROUBLE_EPOCH, rec->epoch);
    case REGION_WAIT_CLOCK:
        return pause_for(in, TROUBLE_CLOCK_AHEAD, rec->hlc);
    case REGION_RESUBSCRIBE:
        schedule_restart(r);
        break;
    case REGION_WAIT:
        break;
    }
    return false;
}

static bool read_queued_record(struct replication *r, struct span *rest, struct region_command *c,
                               struct region_record *rec)
{
    arena_reset(&r->arena);
    return span_u64(rest, &c->chain) && region_batch_next_record(rest, &c->bytes) &&
           region_record_decode(c->bytes, &r->arena, rec) == ERR_OK;
}

static enum reserve_class class_of_op(struct replication *r, const struct region_op *op)
{
    switch (op->kind) {
    case REGION_OP_PUT:
        return space_reserve_put_priority(r->n->machine.kv, op->put.key, op->put.value, &r->arena);
    case REGION_OP_DELETE:
        return deleting_key_might_revoke_access(op->put.key) ? RESERVE_EMERGENCY : RESERVE_NONE;
    case REGION_OP_USER:
    case REGION_OP_ROLE:
    /* A change of the home region may use the space reserve, like an emergency write. This region
     * forwards its own emergency writes to the home region, so it must always know which region
     * that is. */
    case REGION_OP_HAND:
    case REGION_OP_HOME:
        return RESERVE_EMERGENCY;
    default:
        return RESERVE_NONE;
    }
}

static void find_emergencies(struct replication *r, struct replication_receiver *in)
{
    struct span rest = queued(in), skipped;
    struct region_command c;
    struct region_record rec;
    if (in->examined >= in->received)
        return;
    for (uint64_t number = in->logged + 1; number <= in->examined; number++)
        if (!span_u64(&rest, &c.chain) || !region_batch_next_record(&rest, &skipped))
            return;
    while (read_queued_record(r, &rest, &c, &rec))
        for (size_t i = 0; i < rec.n_ops && in->emergency != rec.number; i++) {
            enum reserve_class class = class_of_op(r, &rec.ops[i]);
            if (class == RESERVE_EMERGENCY)
                in->emergency = rec.number;
            else if (class == RESERVE_LOGIN)
                in->access_edit = rec.number;
        }
    in->examined = in->received;
}

static bool propose_next(struct replication *r, struct replication_receiver *in)
{
    struct region_command c = { .kind = REGION_DO_RECORD,
                                .group = in->group,
                                .origin = in->origin };
    struct span rest = queued(in);
    struct region_record rec;
    if (region_now_ms(r) < in->retry_ms)
        return false;
    in->trouble = TROUBLE_NONE;
    bool is_readable = read_queued_record(r, &rest, &c, &rec);
    in->retry_ms = c.bytes.len > LARGE_RECORD_BYTES ? region_now_ms(r) + TICK_MS : 0;
    if (!is_readable || rec.number != in->logged + 1) {
        /* The next record is of no use. Fall back to anti-entropy, which compares data with the
         * source region and does not need the record. */
        if (in->source)
            region_sync_mark_peer_log_unavailable(r->sync, in->source->name, in->group);
        return pause_for(in, TROUBLE_DAMAGED, 0);
    }
    if (!may_propose(r, in, c.chain, &rec) ||
        region_propose_command(r, &c, &r->intakes.proposer.waiter) != ERR_OK)
        return false;
    int64_t delay_ms = loop_wall_ms(r->n->loop) - region_hlc_ms(rec.hlc);
    histogram_add(&r->n->metrics.region_delay_seconds, delay_ms > 0 ? delay_ms * 1000 : 0);
    r->intakes.logged_bytes += c.bytes.len;
    if (replica_is_out_of_space(r->n))
        r->intakes.reserve_used_bytes += c.bytes.len + RECORD_OVERHEAD_BYTES;
    CHECK(in->logged < in->received);
    in->head = in->queue.len - rest.len;
    in->logged++;
    in->retry_ms = 0;
    return true;
}

static bool log_has_space(const struct replication *r)
{
    unsigned logged = r->intakes.proposer.waiter.waiting;
    return !r->intakes.stale && logged < LOGGED_MAX && logged <= r->n->params.pending_max / 4 &&
           r->intakes.logged_bytes < LOGGED_BYTES_MAX;
}

static void give_credit(struct replication *r, struct replication_receiver *in)
{
    CHECK(in->head <= in->queue.len);
    if (in->head > in->queue.len / 2) {
        buf_consume(&in->queue, in->head);
        in->head = 0;
    }
    if (!in->queue.len)
        buf_shrink(&in->queue, SPOOL_BLOCK_BYTES);
    int64_t more = in->credit - (int64_t)queued(in).len - in->granted;
    if (!in->source || more < in->credit / 4)
        return;
    in->granted += more;
    region_channel_send_frame(
        r, &in->source->channel,
        &(struct region_frame){ REGION_FRAME_CREDIT, .credit = { in->id, (uint64_t)more } });
}

static bool propose_queued(struct replication *r, struct replication_receiver *in)
{
    uint64_t before = in->logged;
    while (queued(in).len && log_has_space(r) && propose_next(r, in))
        continue;
    if (in->logged > before)
        give_credit(r, in);
    return in->logged > before;
}

/* Proposes the queued records of all streams. It loops until no stream makes progress, because a
 * record of one stream may unblock another stream. */
void replication_receivers_propose_records(struct replication *r)
{
    struct intakes *all = &r->intakes;
    bool full = replica_is_out_of_space(r->n);
    if (!full)
        all->reserve_used_bytes = 0;
    for (size_t i = 0; full && i < all->all.n; i++)
        find_emergencies(r, all->all.items[i]);
    for (bool moved = true; moved && log_has_space(r); all->first++) {
        moved = false;
        for (size_t i = 0; i < all->all.n; i++)
            moved |= propose_queued(r, all->all.items[(all->first + i) % all->all.n]);
    }
}

/* ---- alarms and metrics ---- */

static void raise_stream_alarm(struct replication *r, const struct replication_receiver *in)
{
    struct span name = region_name_for_writer_id(region_active_table(r), in->origin);
    unsigned long long number = in->trouble_number;
    char what[DETAIL_BYTES] = "cannot be read";
    if (in->trouble == TROUBLE_RELEASE)
        snprintf(what, sizeof(what), "has a change of kind %llu, which is not known here", number);
    else if (in->trouble == TROUBLE_EPOCH)
        snprintf(what, sizeof(what), "needs epoch %llu of the region table", number);
    else if (in->trouble == TROUBLE_NO_SPACE)
        snprintf(what, sizeof(what), "finds no space");
    else if (in->trouble == TROUBLE_CLOCK_AHEAD)
        snprintf(what, sizeof(what), "has a timestamp %lld s ahead of the local clock",
                 (long long)(region_hlc_ms(number) - loop_wall_ms(r->n->loop)) / 1000);
    region_alarms_raise(r, in->trouble, name, "The stream of %.*s is paused: record %llu %s",
                        SPAN_ARG(name), (unsigned long long)in->logged + 1, what);
}

void replication_receivers_raise_alarms(struct replication *r)
{
    for (size_t i = 0; i < r->intakes.all.n; i++)
        if (r->intakes.all.items[i]->trouble)
            raise_stream_alarm(r, r->intakes.all.items[i]);
}

size_t replication_receivers_queued_bytes(const struct replication *r)
{
    size_t bytes = r->intakes.logged_bytes;
    for (size_t i = 0; i < r->intakes.all.n; i++)
        bytes += queued(r->intakes.all.items[i]).len;
    return bytes;
}

int64_t replication_newest_future_ms(struct replication *r)
{
    uint64_t newest = 0;
    for (size_t i = 0; i < r->intakes.all.n; i++) {
        const struct replication_receiver *in = r->intakes.all.items[i];
        struct span rest = queued(in);
        struct region_command c;
        struct region_record rec;
        while (in->trouble == TROUBLE_CLOCK_AHEAD && read_queued_record(r, &rest, &c, &rec))
            newest = rec.hlc > newest ? rec.hlc : newest;
    }
    return region_hlc_ms(newest);
}
