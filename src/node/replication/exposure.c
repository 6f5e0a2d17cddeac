/* Implements what-if-lost: finds the records that only one region is known to have. */
#include "node/replication/replication_int.h"

struct unconfirmed {
    uint32_t group;
    uint64_t origin, next, last;
};

struct unreplicated_writes_query {
    struct arena arena;
    struct region_exposure answer;
    VEC(struct unconfirmed) ranges;
    size_t range; /* index of the range being read */
    VEC(struct region_exposed_write) writes;
    size_t writes_max;
    region_exposure_callback *done; /* NULL if cancelled */
    void *context;
};

/* Returns the highest record number of the writer `origin` that is known to have reached a region
 * other than `lost`. Regions whose history has diverged are ignored, because they have different
 * records under the same numbers. */
static uint64_t highest_elsewhere(const struct replication *r, struct span lost, uint32_t group,
                                  uint64_t origin)
{
    const struct region_table *t = region_active_table(r);
    uint64_t stable = version_vector_get(
                 region_get_stable_version_vector(r->n->machine.region, group), origin),
             most = 0;
    for (size_t i = 0; i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        const struct remote_region *x = remote_region_find(r, name);
        uint64_t has = stable;
        if (span_equal(name, lost) || !region_is_in_replication_group(t, name, group))
            continue;
        if (span_equal(name, region_own_name(r)))
            has = region_last_applied(r, group, origin);
        else if (remote_region_find_replication_progress(x, group) &&
                 !region_sync_get_peer_status(r->sync, name).forked)
            has = remote_region_last_applied_record(x, group, origin);
        most = has > most ? has : most;
    }
    return most;
}

static void count_exposed(struct replication *r, struct unreplicated_writes_query *q,
                          struct span lost, uint32_t group)
{
    bool self = span_equal(lost, region_own_name(r));
    const struct region_group_progress *p =
        remote_region_find_replication_progress(remote_region_find(r, lost), group);
    if (!self && !p) {
        /* The region has not reported its progress since this member started, so its unreplicated
         * writes cannot be counted. */
        q->answer.complete = false;
        return;
    }
    const struct version_vector *has =
        self ? region_applied_version_vector(r->n->machine.region, group) : &p->has;
    for (size_t i = 0; i < has->n; i++) {
        struct region_record_id d = has->items[i];
        struct unconfirmed u = { group, d.origin, highest_elsewhere(r, lost, group, d.origin) + 1,
                                 d.number };
        struct span writer = region_name_for_writer_id(region_active_table(r), d.origin);
        bool writer_has_it = !span_equal(writer, lost) &&
                             region_find_index_by_writer_id(region_active_table(r), d.origin) >= 0;
        if (u.next > u.last || writer_has_it)
            continue;
        q->answer.records += u.last - u.next + 1;
        q->answer.complete &= self;
        if (self)
            VEC_PUSH(&q->ranges, &r->n->alloc, u);
    }
}

struct unreplicated_writes_query *
unreplicated_writes_query_start(struct node *n, struct span region, size_t writes_max,
                                region_exposure_callback *done, void *context)
{
    struct replication *r = n->state.region;
    const struct region_table *t = region_active_table(r);
    struct unreplicated_writes_query *q = mem_alloc(&n->alloc, sizeof(*q));
    *q = (struct unreplicated_writes_query){ .writes_max = writes_max,
                                             .done = done,
                                             .context = context };
    arena_open(&q->arena, &n->alloc);
    q->answer.complete = true;
    q->answer.age_ms = region_ms_since_heartbeat(n, region);
    if (!t || region_find_index_by_name(t, region) < 0)
        q->answer.err = t ? ERR_REGION_UNKNOWN : ERR_REGION_NONE;
    for (size_t i = 0; t && i < t->n_groups; i++)
        if (region_is_in_replication_group(t, region, t->groups[i].id))
            count_exposed(r, q, region, t->groups[i].id);
    VEC_PUSH(&r->inquiries, &n->alloc, q);
    region_schedule_replication_timer(r, 0);
    return q;
}

void unreplicated_writes_cancel_query(struct node *n, struct unreplicated_writes_query *q)
{
    q->done = NULL;
    region_schedule_replication_timer(n->state.region, 0);
}

static struct span key_of(const struct region_op *op)
{
    if (op->kind == REGION_OP_PUT || op->kind == REGION_OP_DELETE)
        return op->put.key;
    if (op->kind == REGION_OP_PART)
        return crdt_get_key_from_part_name(op->auth.name);
    return op->kind == REGION_OP_USER || op->kind == REGION_OP_ROLE ? op->auth.name : SPAN_NONE;
}

/* Adds the record's writes to the list. Returns false if the list is full. */
static bool list_record(struct replication *r, struct unreplicated_writes_query *q,
                        const struct unconfirmed *u, const struct region_record *rec)
{
    for (size_t i = 0; i < rec->n_ops; i++) {
        const struct region_op *op = &rec->ops[i];
        struct span key = key_of(op);
        if (!key.len || region_is_revocation_marker(key) ||
            (i && op->kind == REGION_OP_PART && span_equal(key, key_of(op - 1))))
            continue;
        if (q->writes.n == q->writes_max)
            return false;
        struct region_exposed_write w = { .kind = op->kind,
                                          .key = arena_copy(&q->arena, key),
                                          .author = arena_copy(&q->arena, rec->author),
                                          .time_ms = rec->time_ms,
                                          .version = op->kind == REGION_OP_PUT ? op->put.number : 0,
                                          .group = u->group,
                                          .origin = u->origin,
                                          .number = rec->number };
        VEC_PUSH(&q->writes, &r->n->alloc, w);
    }
    return true;
}

/* Reads the next block of replication records from the on-disk outbox, and adds their writes to the
 * list of unreplicated writes. */
static void list_next_block(struct replication *r, struct unreplicated_writes_query *q)
{
    struct unconfirmed *u = &q->ranges.items[q->range];
    struct region_record_id from = { u->origin, u->next };
    struct span records = SPAN_NONE, bytes;
    struct region_record rec;
    size_t n;
    enum spool_read got = replication_outbox_read_records(&r->outbox, u->group, from, &records, &n);
    if (got == SPOOL_LOADING)
        return;
    if (got == SPOOL_MISSING) {
        q->answer.complete = false;
        u->next = replication_outbox_next_record_number(&r->outbox, u->group, from);
    }
    for (; u->next <= u->last && region_batch_next_record(&records, &bytes); u->next++) {
        arena_reset(&r->arena);
        if (region_record_decode(bytes, &r->arena, &rec) != ERR_OK || !list_record(r, q, u, &rec)) {
            q->answer.complete = false;
            u->next = u->last;
        }
    }
    q->range += !u->next || u->next > u->last;
    region_schedule_replication_timer(r, 0);
}

static void inquiry_free(struct replication *r, struct unreplicated_writes_query *q)
{
    arena_close(&q->arena);
    VEC_CLOSE(&q->ranges, &r->n->alloc);
    VEC_CLOSE(&q->writes, &r->n->alloc);
    mem_free(&r->n->alloc, q, sizeof(*q));
}

void unreplicated_writes_run_queries_step(struct replication *r)
{
    for (size_t i = r->inquiries.n; i-- > 0;) {
        struct unreplicated_writes_query *q = r->inquiries.items[i];
        if (q->done && q->range < q->ranges.n) {
            list_next_block(r, q);
            continue;
        }
        r->inquiries.items[i] = r->inquiries.items[--r->inquiries.n];
        q->answer.writes = q->writes.items;
        q->answer.n_writes = q->writes.n;
        if (q->done)
            q->done(q->context, &q->answer);
        inquiry_free(r, q);
    }
}

void unreplicated_writes_free_all_queries(struct replication *r)
{
    for (size_t i = 0; i < r->inquiries.n; i++)
        inquiry_free(r, r->inquiries.items[i]);
    VEC_CLOSE(&r->inquiries, &r->n->alloc);
}
