/* Finds out which instances may still use an old password.
 *
 * While a rotation waits, the leader of each region asks its members every second, and stores a
 * report when the answers change. Any member can then tell from the reports who is awaited. */
#include "core/region/table/table.h"
#include "link/peer/peer.h"
#include "node/database/database_int.h"
#include "node/replication/replication.h"
#include "node/streams/streams.h"

enum {
    ROUNDS_MAX = 8,          /* rotations that are asked about in one second */
    ROUND_WAIT_MS = 2500,    /* for a member's answer */
    RECONNECT_MS = 15000,    /* in which clients come back to a member that has restarted */
    REPORTS_STALE_MS = 10000 /* a region whose writes lag by this much counts as silent */
};

/* One question to all members. */
struct round {
    uint64_t id; /* 0 if the slot is free */
    int64_t started_ms, published_ms;
    struct buf name, answers;
    uint64_t answered[RAFT_MEMBERS_MAX];
    size_t n_answered;
    bool forgetful;
};

struct proofs {
    struct round rounds[ROUNDS_MAX];
    uint64_t last_id;
    size_t next; /* the index of the rotation that is asked about next */
    int64_t started_ms;
};

struct proofs *proofs_open(struct node *n)
{
    struct proofs *p = mem_zero(&n->alloc, sizeof(*p));
    p->started_ms = loop_now_ms(n->loop);
    for (struct round *r = p->rounds; r < p->rounds + ROUNDS_MAX; r++) {
        buf_open(&r->name, &n->alloc);
        buf_open(&r->answers, &n->alloc);
    }
    return p;
}

void proofs_close(struct node *n, struct proofs *p)
{
    for (struct round *r = p->rounds; r < p->rounds + ROUNDS_MAX; r++) {
        buf_close(&r->name);
        buf_close(&r->answers);
    }
    mem_free(&n->alloc, p, sizeof(*p));
}

/* ---- one member's answer ---- */

struct answer {
    struct node *node;
    int64_t revision; /* the last write of the secret */
    struct buf *out;
};

static enum holder_state judge(const struct delivery_row *row, int64_t revision)
{
    if (row->left)
        return HOLDER_LEFT;
    /* A disconnected client is not told of changes, so secret_due says nothing about it. */
    if (!row->connected && row->revision < revision)
        return HOLDER_GONE;
    if (!row->acks_applied)
        return HOLDER_OLD_SDK;
    if (row->restart.len || row->error.len)
        return row->restart.len ? HOLDER_NEEDS_RESTART : HOLDER_FAILED;
    return !row->revision                    ? HOLDER_SILENT
           : row->revision < row->secret_due ? HOLDER_BEHIND
                                             : HOLDER_RUNS;
}

static void add_instance(void *context, const struct delivery_row *row)
{
    struct answer *a = context;
    if (a->out->len >= ROTATION_ANSWER_MAX)
        return;
    struct holder h = { ARENA_JOIN(&a->node->turn, row->client,
                                   row->instance.len ? SPAN("/") : SPAN_NONE, row->instance),
                        row->user, judge(row, a->revision),
                        row->connected ? INT64_MAX : row->since_ms };
    holder_write(&h, a->out);
}

static void add_member(struct node *n, struct span name, enum holder_state state, struct buf *out)
{
    struct holder h = { .name = ARENA_JOIN(&n->turn, SPAN("member "), name), .state = state };
    holder_write(&h, out);
}

/* Returns false if this member does not have that publication. Sets *forgetful if it may have lost
 * instances in a restart. */
static bool write_answer(struct node *n, const struct proofs *p, struct span name,
                         int64_t published_ms, struct buf *out, bool *forgetful)
{
    struct rotation r;
    struct span name_space, path;
    struct secret *s = ARENA_NEW(&n->turn, struct secret);
    if (!cluster_can_serve_reads(n) || transfer_is_loading_snapshot(n) ||
        !rotation_load(n, name, &r) || r.published_ms != published_ms ||
        !rotation_get_secret(&r, &name_space, &path))
        return false;
    const struct kv_version *v = secrets_store_get(n, secret_store_key(name_space, path, &n->turn));
    if (!v || secret_read(kv_value(v), s) != ERR_OK)
        return false;
    int64_t uptime_ms = loop_now_ms(n->loop) - p->started_ms;
    bool restarted = loop_wall_ms(n->loop) - uptime_ms > s->created_ms;
    /* It has lost its disconnected instances, so it waits as long as it would have for them. */
    if (restarted && (uptime_ms < n->params.deliveries_keep_ms || uptime_ms < RECONNECT_MS)) {
        *forgetful = true;
        add_member(n, span_text(n->params.name), HOLDER_STARTING, out);
    }
    secret_visit_subscribers(n, v, add_instance, &(struct answer){ n, v->mod_revision, out });
    if (out->len >= ROTATION_ANSWER_MAX)
        add_member(n, span_text(n->params.name), HOLDER_TOO_MANY, out);
    return true;
}

/* ---- the leader's rounds ---- */

static struct span own_report_key(struct node *n, struct span rotation)
{
    return rotation_report_key(regions_local_name(n->machine.regions), rotation, &n->turn);
}

static void propose(struct node *n, const struct txn *t)
{
    enum err e = replica_propose_txn(n, t);
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "cannot store the report of a rotation", "error=%s", err_code(e));
}

static bool has_answered(const struct round *r, uint64_t member)
{
    for (size_t i = 0; i < r->n_answered; i++)
        if (r->answered[i] == member)
            return true;
    return false;
}

static void finish_round(struct node *n, struct round *r)
{
    const struct cluster *cluster = replica_members(n);
    struct span key = own_report_key(n, buf_all(&r->name));
    const struct kv_version *stored = kv_get(n->machine.kv, key, 0);
    struct span previous = stored ? kv_value(stored) : SPAN_NONE;
    struct txn t = { .arena = &n->turn };
    struct holders answers;
    struct buf report;
    r->id = 0;
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (!has_answered(r, m->id)) {
            add_member(n, m->info.name, HOLDER_NO_ANSWER, &r->answers);
            r->forgetful = true;
        }
    CHECK(holders_read(buf_all(&r->answers), &n->turn, &answers));
    buf_open(&report, &n->alloc);
    rotation_report_write(r->published_ms, answers, previous, r->forgetful, &n->turn, &report);
    bool changed = !span_equal(buf_all(&report), previous);
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_put(&t, key, &report);
    if (changed && replica_is_leader(n))
        propose(n, &t);
    buf_shrink(&r->answers, ROTATION_REPORT_MAX);
}

static void start_round(struct node *n, struct proofs *p, struct round *r,
                        const struct rotation *of)
{
    const struct cluster *cluster = replica_members(n);
    r->id = ++p->last_id;
    r->started_ms = loop_now_ms(n->loop);
    r->published_ms = of->published_ms;
    r->n_answered = 0;
    r->forgetful = false;
    buf_reset(&r->name);
    buf_span(&r->name, of->name);
    struct peer_frame f = { .type = PEER_HOLDERS_ASK,
                            .holders_ask = { r->id, of->name, of->published_ms } };
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (m->id != n->header.member_id && peers_connected(n, m->id))
            peers_send(n, m->id, &f);
    if (write_answer(n, p, of->name, of->published_ms, &r->answers, &r->forgetful))
        r->answered[r->n_answered++] = n->header.member_id;
    if (r->n_answered == cluster->n)
        finish_round(n, r);
}

/* Returns a free slot, or NULL if there is none or the rotation is being asked about. */
static struct round *find_slot(struct proofs *p, struct span name)
{
    struct round *slot = NULL;
    for (struct round *r = p->rounds; r < p->rounds + ROUNDS_MAX; r++) {
        if (r->id && span_equal(buf_all(&r->name), name))
            return NULL;
        slot = r->id ? slot : r;
    }
    return slot;
}

static void delete_unused_reports(struct node *n)
{
    struct span prefix = own_report_key(n, SPAN_NONE);
    struct kv_range_result found = database_list_keys(n, prefix);
    struct txn t = { .arena = &n->turn };
    struct rotation r;
    for (size_t i = 0; i < found.n && t.n_ops < TXN_MAX; i++)
        if (!rotation_load(n, span_from(kv_key(found.items[i]), prefix.len), &r))
            txn_delete(&t, kv_key(found.items[i]), SPAN_NONE);
    if (t.n_ops)
        propose(n, &t);
}

void proofs_tick(struct node *n, struct proofs *p)
{
    for (struct round *r = p->rounds; r < p->rounds + ROUNDS_MAX; r++)
        if (r->id && loop_now_ms(n->loop) - r->started_ms >= ROUND_WAIT_MS)
            finish_round(n, r);
    if (!replica_is_caught_up_leader(n))
        return;
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS "secret/"));
    for (size_t i = 0, started = 0; i < found.n && started < ROUNDS_MAX; i++) {
        struct rotation r;
        struct round *slot;
        if (rotation_read(kv_value(found.items[p->next++ % found.n]), &r) &&
            r.phase == ROTATION_WAITING && (slot = find_slot(p, r.name))) {
            start_round(n, p, slot, &r);
            started++;
        }
    }
    delete_unused_reports(n);
}

static void on_answer(struct node *n, struct proofs *p, uint64_t from, const struct peer_holders *a)
{
    struct holders checked;
    for (struct round *r = p->rounds; r < p->rounds + ROUNDS_MAX; r++) {
        if (!r->id || r->id != a->id || has_answered(r, from) ||
            r->n_answered == RAFT_MEMBERS_MAX || !holders_read(a->holders, &n->turn, &checked))
            continue;
        r->answered[r->n_answered++] = from;
        r->forgetful |= a->forgetful;
        buf_span(&r->answers, a->holders);
        if (r->n_answered >= replica_members(n)->n && !transfer_is_loading_snapshot(n))
            finish_round(n, r);
    }
}

bool proofs_handle_frame(struct node *n, struct proofs *p, uint64_t from,
                         const struct peer_frame *f)
{
    if (f->type == PEER_HOLDERS)
        on_answer(n, p, from, &f->holders);
    if (f->type != PEER_HOLDERS_ASK)
        return f->type == PEER_HOLDERS;
    struct peer_frame reply = { .type = PEER_HOLDERS, .holders = { .id = f->holders_ask.id } };
    struct buf b;
    buf_open(&b, &n->alloc);
    if (write_answer(n, p, f->holders_ask.rotation, f->holders_ask.published_ms, &b,
                     &reply.holders.forgetful)) {
        reply.holders.holders = buf_all(&b);
        peers_send(n, from, &reply);
    }
    buf_close(&b);
    return true;
}

/* ---- reading the reports ---- */

static void add_region(struct node *n, const struct rotation *r, struct span region,
                       struct buf *out)
{
    const struct kv_version *v =
        kv_get(n->machine.kv, rotation_report_key(region, r->name, &n->turn), 0);
    uint32_t group = region_get_key_placement(n->machine.regions, SPAN(DATABASE_ROTATIONS)).group;
    bool silent = !span_equal(region, regions_local_name(n->machine.regions)) &&
                  (region_ms_since_heartbeat(n, region) > REGION_AWAY_MS ||
                   region_staleness_ms(n, region, group) > REPORTS_STALE_MS);
    struct holder whole = { .name = region.len ? ARENA_JOIN(&n->turn, SPAN("region "), region)
                                               : SPAN("the cluster"),
                            .state = silent ? HOLDER_NO_ANSWER : HOLDER_ASKED };
    struct holders listed;
    if (silent || !v || !rotation_report_read(kv_value(v), r->published_ms, &n->turn, &listed))
        listed = (struct holders){ &whole, 1 };
    for (size_t i = 0; i < listed.n; i++)
        holder_write(&listed.items[i], out);
}

struct holders rotation_list_holders(struct node *n, const struct rotation *r)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct span name_space, path;
    struct holders all = { 0 };
    struct buf b;
    if (r->phase != ROTATION_WAITING || !rotation_get_secret(r, &name_space, &path))
        return all;
    buf_open(&b, &n->alloc);
    if (!t || !t->n_regions)
        add_region(n, r, regions_local_name(n->machine.regions), &b);
    for (size_t i = 0; t && i < t->n_regions; i++)
        add_region(n, r, t->regions[i].name, &b);
    CHECK(holders_read(arena_take(&n->turn, &b), &n->turn, &all));
    return all;
}
