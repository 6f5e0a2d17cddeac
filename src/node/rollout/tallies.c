/* Every member adds up all outcomes that its region gets, and the leader stores its sums. So a new
 * leader simply goes on, and a lost proposal needs no undoing. The frame is described in
 * docs/internals/formats/rollouts.md. */
#include "core/txn/txn.h"
#include "node/rollout/rollout_int.h"
#include "wire/protobuf/protobuf.h"

enum {
    /* A member remembers between this many reporting processes and twice as many. */
    OUTCOME_PROCESSES = 100000,
    SEQUENCE_WINDOW = 16, /* a report that so many later ones have overtaken counts as a repeat */
    BATCH_BYTES = 256 << 10,
    /* The leader writes less often while a rollout is held, by a factor that grows by one in each
     * of these periods. */
    SLOWER_MS = 5 * 60 * 1000,
    SLOWER_MAX = 10,
    CLEAN_UP_RECORDS = 2 * ROLLOUTS_MAX,
    ID_DIGITS = 16,
};

struct watched_rollout *outcomes_of_rollout(struct node *n, int64_t id)
{
    struct watched_rollout *w = n->state.rollouts->watched;
    while (w && w->id != id)
        w = w->next;
    if (w)
        return w;
    w = mem_zero(&n->alloc, sizeof(*w));
    w->id = id;
    w->next = n->state.rollouts->watched;
    arena_open(&w->arena, &n->alloc);
    return n->state.rollouts->watched = w;
}

static struct span own_key(struct node *n, int64_t id)
{
    return rollout_outcomes_key(regions_local_name(n->machine.regions), id, &n->turn);
}

static struct outcome_tally *load_own(struct node *n, int64_t id)
{
    const struct kv_version *v = kv_get(n->machine.kv, own_key(n, id), 0);
    struct outcome_tally *t = v ? outcome_decode(kv_value(v), &n->alloc) : NULL;
    return t ? t : outcome_tally_open(&n->alloc);
}

static void drop_tally(struct watched_rollout *w)
{
    outcome_tally_close(w->tally);
    w->tally = NULL;
}

/* A cluster that becomes a region begins a new record, and the old one still counts. */
static struct outcome_tally *tally_of(struct node *n, int64_t id)
{
    struct watched_rollout *w = outcomes_of_rollout(n, id);
    bool in_region = regions_local_name(n->machine.regions).len > 0;
    if (w->in_region != in_region)
        drop_tally(w);
    w->in_region = in_region;
    return w->tally ? w->tally : (w->tally = load_own(n, id));
}

void outcomes_forget(struct node *n, const struct rollout_set *except)
{
    for (struct watched_rollout **at = &n->state.rollouts->watched, *w; (w = *at);) {
        if (except && rollout_find_active_by_id(except, w->id)) {
            at = &w->next;
            continue;
        }
        *at = w->next;
        outcome_tally_close(w->tally);
        arena_close(&w->arena);
        mem_free(&n->alloc, w, sizeof(*w));
    }
}

/* The leader's record replaces a follower's tally, which may have missed frames. */
void outcomes_on_key_changed(struct node *n, struct span key)
{
    if (!span_starts(key, keys_prefix(KEYS_OUTCOME)) || replica_is_caught_up_leader(n))
        return;
    for (struct watched_rollout *w = n->state.rollouts->watched; w; w = w->next)
        if (span_equal(key, own_key(n, w->id)))
            drop_tally(w);
}

/* ---- adding ---- */

/* With its bytes reversed, a small whole number is a short varint. */
static void put_double(struct buf *out, double v)
{
    buf_varint(out, __builtin_bswap64(pb_double_bits(v)));
}

static bool read_numbers(struct span *in, uint64_t *out, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (!span_varint(in, &out[i]))
            return false;
    return true;
}

enum { ID, GATE, WAVE, OF_HOST, IS_NEW, BUCKET, APPLICATION, WAVES, N_CELLS, ENTRY_NUMBERS };

void outcomes_encode_entry(const struct outcome_entry *e, const struct report_cell *cells, size_t n,
                           struct buf *out)
{
    const struct outcome_host host = e->host ? *e->host : (struct outcome_host){ .bucket = 0 };
    const uint64_t head[ENTRY_NUMBERS] = {
        [ID] = (uint64_t)e->id,
        [GATE] = e->gate,
        [WAVE] = e->wave,
        [OF_HOST] = e->host != NULL,
        [IS_NEW] = e->host ? host.has_new : e->group == OUTCOME_NEW,
        [BUCKET] = host.bucket,
        [APPLICATION] = host.application,
        [WAVES] = host.waves,
        [N_CELLS] = n,
    };
    for (size_t i = 0; i < ENTRY_NUMBERS; i++)
        buf_varint(out, head[i]);
    for (const struct report_cell *c = cells; c < cells + n; c++) {
        buf_varint(out, c->bucket);
        buf_whole(out, c->cell.count);
        put_double(out, c->cell.sum);
        put_double(out, c->cell.squares);
    }
}

static bool add_entry(struct node *n, struct span *in)
{
    uint64_t e[ENTRY_NUMBERS], c[4];
    if (!read_numbers(in, e, ENTRY_NUMBERS))
        return false;
    const struct rollout *r = rollout_find_active_by_id(
        rollout_get_active_rollouts(config_get_rollout_index(n)), (int64_t)e[ID]);
    bool known = r && e[GATE] < r->plan.n_gates && r->plan.gates[e[GATE]].kind == ROLLOUT_METRIC;
    struct outcome_tally *t = known ? tally_of(n, r->id) : NULL;
    struct outcome_host host = { (uint32_t)e[BUCKET], (uint32_t)e[APPLICATION], e[WAVES],
                                 e[IS_NEW] != 0 };
    for (uint64_t i = 0; i < e[N_CELLS]; i++) {
        if (!read_numbers(in, c, 4))
            return false;
        struct outcome_cell cell = { (int64_t)c[1], pb_double(__builtin_bswap64(c[2])),
                                     pb_double(__builtin_bswap64(c[3])) };
        if (!t || outcome_check_cell(r->plan.gates[e[GATE]].metric.kind, cell))
            continue;
        if (e[OF_HOST] ? outcome_add_host(t, e[GATE], e[WAVE], host, cell)
                       : outcome_add_users(t, e[GATE], e[WAVE],
                                           e[IS_NEW] ? OUTCOME_NEW : OUTCOME_CONTROL, c[0], cell))
            n->metrics.outcomes_counted += c[1];
    }
    return true;
}

/* Returns false for a repeat. A process's value is its highest sequence number, followed by a bit
 * for that report and for each of those before it. */
static bool note_sequence(struct node *n, uint64_t process, uint64_t sequence)
{
    struct map *now = &n->state.rollouts->processes[0], *older = now + 1;
    void *value = map_get(now, process);
    const uint64_t window = (UINT64_C(1) << SEQUENCE_WINDOW) - 1;
    uint64_t known = (uintptr_t)(value ? value : map_remove(older, process));
    uint64_t last = known >> SEQUENCE_WINDOW, seen = known & window;
    if (sequence > last) {
        seen = sequence - last < SEQUENCE_WINDOW ? seen << (sequence - last) & window : 0;
        last = sequence;
    }
    uint64_t bit = last - sequence < SEQUENCE_WINDOW ? UINT64_C(1) << (last - sequence) : 0;
    if (!value && now->n >= OUTCOME_PROCESSES) {
        map_close(older);
        *older = *now;
        map_open(now, &n->alloc);
    }
    map_set(now, process, (void *)(uintptr_t)(last << SEQUENCE_WINDOW | seen | bit));
    return bit & ~seen;
}

static bool add_report(struct node *n, uint64_t process, uint64_t sequence, struct span entries)
{
    if (process && !note_sequence(n, process, sequence)) {
        n->metrics.outcome_repeats++;
        return false;
    }
    while (entries.len && add_entry(n, &entries))
        continue;
    return true;
}

bool outcomes_send_batch(struct node *n)
{
    struct buf *batch = &n->state.rollouts->batch;
    if (!batch->len)
        return false;
    struct peer_frame f = { .type = PEER_OUTCOMES, .outcomes = { buf_all(batch) } };
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id))
            peers_send(n, id, &f);
    }
    buf_shrink(batch, BATCH_BYTES);
    return true;
}

/* A repeat is passed on too, because the first frame may not have reached every member. */
bool outcomes_add_report(struct node *n, uint64_t process, uint64_t sequence, struct span entries)
{
    struct buf *batch = &n->state.rollouts->batch;
    if (batch->len + entries.len > BATCH_BYTES)
        outcomes_send_batch(n);
    buf_u64(batch, process);
    buf_varint(batch, sequence);
    buf_sized(batch, entries);
    return add_report(n, process, sequence, entries);
}

void outcomes_on_frame(struct node *n, struct span reports)
{
    uint64_t process, sequence;
    struct span entries;
    while (cluster_can_serve_reads(n) && !transfer_is_loading_snapshot(n) &&
           span_u64(&reports, &process) && span_varint(&reports, &sequence) &&
           sequence <= REPORT_SEQUENCE_MAX && span_sized(&reports, PEER_ANSWER_MAX, &entries))
        add_report(n, process, sequence, entries);
}

/* ---- storing ---- */

/* The hosts that read the rollout's configs. An application may be away as a whole, for example
 * just after the cluster has restarted. Its stored hosts then stay. */
struct readers {
    struct map buckets, applications, stored;
};

static bool note_stored(void *context, uint32_t bucket, uint32_t application)
{
    (void)bucket;
    map_set(&((struct readers *)context)->stored, application, context);
    return true;
}

static bool is_reader(void *context, uint32_t bucket, uint32_t application)
{
    const struct readers *x = context;
    return map_get(&x->buckets, bucket) ||
           (map_get(&x->stored, application) && !map_get(&x->applications, application));
}

static void keep_readers(struct node *n, struct outcome_tally *t, struct outcome_tally *stored,
                         const struct rollout_census *census)
{
    struct readers x;
    map_open(&x.buckets, &n->alloc);
    map_open(&x.applications, &n->alloc);
    map_open(&x.stored, &n->alloc);
    for (const struct rollout_client *c = census->clients; c < census->clients + census->n; c++)
        if (c->flags & ROLLOUT_IS_UNIT) {
            map_set(&x.buckets, c->place.bucket, &x);
            map_set(&x.applications, c->application, &x);
        }
    outcome_keep_hosts(stored, note_stored, &x);
    outcome_keep_hosts(t, is_reader, &x);
    map_close(&x.buckets);
    map_close(&x.applications);
    map_close(&x.stored);
}

/* Adds to `own` what the gates will see once it is stored. Returns true if that is harm. */
static bool add_points(struct node *n, const struct rollout *r, struct outcome_tally *own)
{
    struct outcome_tally *sum =
        rollout_load_other_outcomes(n->machine.kv, r->id, own_key(n, r->id), &n->turn);
    bool breaks = false;
    outcome_merge(sum, own);
    for (size_t i = 0; i < r->plan.n_gates; i++) {
        struct outcome_judgement j;
        if (r->plan.gates[i].kind != ROLLOUT_METRIC)
            continue;
        struct outcome_question q = rollout_outcome_question(
            &r->plan, i, rollout_last_comparing_wave(&r->plan, r->state.n_waves));
        outcome_judge(sum, &q, &j);
        if (replica_is_in_config_home_region(n))
            outcome_add_point(own, &q, &j, loop_wall_ms(n->loop));
        breaks |= j.verdict == OUTCOME_BREAKS;
    }
    outcome_tally_close(sum);
    return breaks;
}

static bool write_own(struct node *n, const struct txn *t)
{
    struct request r = txn_to_request(t, true);
    r.author = SPAN("rollout");
    return replica_dry_run(n, &r) == ERR_OK && replica_propose(n, &r, NULL, 0) == ERR_OK;
}

static int64_t write_interval_ms(struct node *n, const struct rollout *r)
{
    int64_t slower = 1 + rollout_stalled_ms(&r->state, loop_wall_ms(n->loop)) / SLOWER_MS;
    return n->params.outcome_interval_ms * 2 / 5 * (slower < SLOWER_MAX ? slower : SLOWER_MAX);
}

void outcomes_store(struct node *n, const struct rollout *r, const struct rollout_census *census,
                    bool ends)
{
    if (!rollout_count_metrics(&r->plan))
        return;
    struct watched_rollout *w = outcomes_of_rollout(n, r->id);
    struct outcome_tally *stored = load_own(n, r->id), *t = ends ? stored : tally_of(n, r->id);
    int64_t now_ms = loop_now_ms(n->loop), progress = outcome_progress(stored);
    int64_t intervals = (now_ms - w->written_ms) / write_interval_ms(n, r);
    if (!ends && rollout_plan_has_change_of_kind(&r->plan, false))
        keep_readers(n, t, stored, census);
    /* Harm is stored at once, but only when it appears: a lost home region cannot roll back. */
    bool harm = add_points(n, r, t), urgent = ends || (harm && !w->showed_harm);
    w->showed_harm = harm;
    if (urgent ? outcome_progress(t) > progress
               : outcome_is_worth_writing(t, progress, intervals)) {
        struct txn txn = { .arena = &n->turn };
        struct buf value;
        buf_open(&value, &n->alloc);
        outcome_encode(t, &value);
        txn_put(&txn, own_key(n, r->id), &value);
        n->metrics.outcome_writes += write_own(n, &txn);
        w->written_ms = now_ms;
    }
    outcome_tally_close(stored);
}

/* Finished rollouts are removed oldest first, so only the first records can have lost theirs. */
void outcomes_delete_old_records(struct node *n)
{
    struct kv_range range = { .key = own_key(n, 0),
                              .range_end = own_key(n, INT64_MAX),
                              .limit = CLEAN_UP_RECORDS };
    struct kv_range_result found;
    struct txn t = { .arena = &n->turn };
    bool any = false;
    CHECK(kv_range(n->machine.kv, &range, &n->turn, &found) == ERR_OK);
    for (size_t i = 0; i < found.n; i++) {
        struct span key = kv_key(found.items[i]), id = span_from(key, range.key.len - ID_DIGITS);
        if (kv_get(n->machine.kv, ARENA_JOIN(&n->turn, keys_prefix(KEYS_ROLLOUT_STATE), id), 0))
            continue;
        txn_delete(&t, key, SPAN_NONE);
        any = true;
    }
    if (any)
        write_own(n, &t);
}
