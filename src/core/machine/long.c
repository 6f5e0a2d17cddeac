/* Applies commands that delete many keys in bounded steps; see long.h. */
#include "core/machine/long.h"
#include "base/check.h"
#include "base/vec.h"
#include "core/keys/keys.h"
#include "core/machine/projects.h"

struct machine_long {
    struct arena arena;
    struct buf bytes; /* a copy of the command, since the log's bytes may move */
    struct command command;
    uint64_t index, term;
    enum { PLANS, BEGINS, WRITES, TIDIES } phase;

    struct kv_txn txn; /* the requested transaction, or the deletion wrapped in one */
    struct kv_op op;
    struct kv_txn_result result;
    struct kv_plan *plan;
    struct kv_run *run;
    int64_t lease; /* the lease being revoked, or 0 */
    struct lease_path *path;
    struct kv_trail *trail;

    bool began;    /* the command has begun a store transaction */
    size_t looked; /* number of changes that classify_changes has processed */
    /* The command's changes by kind: puts, changes to confman's own keys, and deletions of keys
     * that had a lease. */
    VEC(struct kv_change) puts, own, leased;
    size_t tidied; /* how many keys in `leased` have been detached from their leases */
    VEC(size_t) runs;
    struct reply reply;
    struct machine_done done;
};

/* ---- detecting long commands ---- */

static size_t count_deleted(const struct kv *kv, const struct kv_delete *d)
{
    bool open = d->range_end.len == 1 && d->range_end.data[0] == 0;
    if (!d->key.len || !d->range_end.len)
        return 0;
    if (!open)
        return (size_t)kv_count(kv, d->key, d->range_end);
    struct kv_stats stats;
    kv_stats(kv, &stats);
    return (size_t)stats.keys; /* the total number of keys is an upper bound */
}

/* Counts the keys that a transaction may delete. Both branches are counted, since it is not known
 * yet which will run. */
static size_t count_txn(const struct kv *kv, const struct kv_txn *t);

static size_t count_ops(const struct kv *kv, const struct kv_op *ops, size_t n)
{
    size_t keys = 0;
    for (size_t i = 0; i < n; i++)
        keys += ops[i].type == KV_OP_DELETE ? count_deleted(kv, &ops[i].del)
                : ops[i].type == KV_OP_TXN  ? count_txn(kv, ops[i].txn)
                                            : 0;
    return keys;
}

static size_t count_txn(const struct kv *kv, const struct kv_txn *t)
{
    return count_ops(kv, t->success, t->n_success) + count_ops(kv, t->failure, t->n_failure);
}

static size_t count_keys(const struct machine *m, const struct request *r)
{
    if (r->type == REQUEST_DELETE)
        return count_deleted(m->kv, &r->del);
    if (r->type == REQUEST_TXN)
        return count_txn(m->kv, &r->txn);
    if (r->type == REQUEST_LEASE_REVOKE)
        return lease_key_count(m->lease, r->lease.id);
    if (r->type == REQUEST_LEASE_EXPIRE &&
        lease_known_as_of(m->lease, r->expire.id, r->expire.as_of))
        return lease_key_count(m->lease, r->expire.id);
    return 0;
}

/* ---- planning and applying a large delete ---- */

bool machine_bulk_delete_begin(struct machine *m, uint64_t index, uint64_t term,
                               struct span command, const struct request *r)
{
    if (!m->long_keys || count_keys(m, r) < m->long_keys)
        return false;
    struct machine_long *l = mem_zero(m->alloc, sizeof(*l));
    arena_open(&l->arena, m->alloc);
    buf_open(&l->bytes, m->alloc);
    buf_span(&l->bytes, command);
    enum err err = command_decode(buf_all(&l->bytes), &l->arena, &l->command);
    CHECK(err == ERR_OK && !m->at_work);
    l->index = index;
    l->term = term;
    r = &l->command.request;
    l->reply.type = r->type;
    if (r->type == REQUEST_TXN) {
        l->txn = r->txn;
    } else if (r->type == REQUEST_DELETE) {
        l->op = (struct kv_op){ .type = KV_OP_DELETE, .del = r->del };
        l->txn = (struct kv_txn){ .success = &l->op, .n_success = 1 };
    } else {
        l->lease = r->type == REQUEST_LEASE_REVOKE ? r->lease.id : r->expire.id;
    }
    bool counted = r->type == REQUEST_TXN && limit_prefixes(m->limit) > 0;
    l->phase = counted ? PLANS : BEGINS;
    if (counted)
        l->plan = kv_plan_open(m->kv, &l->txn, &l->arena);
    m->at_work = l;
    return true;
}

static void reserve_quota(void *context, struct span key, int64_t keys, int64_t bytes)
{
    limit_hold(context, key, keys, bytes);
}

static bool lease_exists(void *context, int64_t lease)
{
    return lease_known(context, lease);
}

static void begin_writing(struct machine *m, struct machine_long *l)
{
    l->phase = WRITES;
    l->began = true;
    kv_begin_long(m->kv, l->command.now_ms, l->command.request.author);
    if (!l->lease) {
        l->reply.err =
            kv_run_open(m->kv, &l->txn, lease_exists, m->lease, &l->arena, &l->result, &l->run);
        return;
    }
    l->path = lease_path_open(m->lease, l->lease, &l->arena);
    l->trail = kv_trail_open(&l->arena);
    CHECK(l->path != NULL);
}

/* Writes up to `budget` keys. Returns true if there is more to write. */
static bool write_step(struct machine *m, struct machine_long *l, size_t budget)
{
    struct span key;
    if (!l->lease)
        return l->reply.err == ERR_OK && kv_run_step(l->run, budget);
    for (; budget > 0; budget--) {
        if (!lease_path_next(l->path, &key))
            return false;
        kv_trail_delete(m->kv, l->trail, key);
    }
    return true;
}

/* Sorts the key changes made since the last call into lists: puts, changes to confman's own keys,
 * and deletions of keys with a lease. This is done after each step, while the changes are still in
 * the CPU cache. */
static void classify_changes(struct machine *m, struct machine_long *l)
{
    struct machine_done *d = &l->done;
    bool counted = limit_prefixes(m->limit) > 0;
    kv_changes_yet(m->kv, &d->changes, &d->n_changes);
    for (; l->looked < d->n_changes; l->looked++) {
        const struct kv_change *c = &d->changes[l->looked];
        struct span key = kv_key(c->now);
        if (l->looked == 0 || span_compare(kv_key(c[-1].now), key) >= 0)
            VEC_PUSH(&l->runs, m->alloc, l->looked);
        if (keys_is_reserved(key))
            VEC_PUSH(&l->own, m->alloc, *c);
        if (counted)
            limit_hold(m->limit, key, !c->now->tombstone - (c->replaced != NULL),
                       version_size_bytes(c->now->tombstone ? NULL : c->now) -
                           version_size_bytes(c->replaced));
        if (!c->now->tombstone)
            VEC_PUSH(&l->puts, m->alloc, *c);
        else if (c->replaced && kv_lease(c->replaced) &&
                 !l->lease) /* revoking a lease already detaches all of its keys */
            VEC_PUSH(&l->leased, m->alloc, *c);
    }
}

/* Commits the command, which makes it visible to all readers. */
static void commit_command(struct machine *m, struct machine_long *l)
{
    struct machine_done *d = &l->done;
    if (l->began)
        kv_end(m->kv, &d->changes, &d->n_changes);
    limit_change_held(m->limit);
    for (size_t i = 0; i < l->puts.n; i++)
        apply_update_key_lease(m, &l->command.request, &l->puts.items[i]);
    if (l->lease)
        lease_drop(m->lease, l->lease);
    if (l->reply.type == REQUEST_TXN)
        l->reply.txn = l->result;
    else if (l->reply.type == REQUEST_DELETE)
        l->reply.del = l->result.ops[0].del;
    machine_follow_projects(m, &l->command, l->own.items, l->own.n, false);
    usage_follow(m->usage, m->kv, l->own.items, l->own.n);
    apply_add_receipt(m, &l->command, &l->reply, d->n_changes);
    apply_finish_command(m, l->index, l->term, buf_all(&l->bytes), &l->reply);
    d->reply = &l->reply;
    d->puts = l->puts.items;
    d->n_puts = l->puts.n;
    d->own = l->own.items;
    d->n_own = l->own.n;
    d->runs = l->runs.items;
    d->n_runs = l->runs.n;
    l->phase = TIDIES;
}

const struct machine_done *machine_bulk_delete_step(struct machine *m, size_t budget)
{
    struct machine_long *l = m->at_work;
    CHECK(l && l->phase != TIDIES && budget > 0);
    bool more;
    if (l->phase == PLANS) {
        more = kv_plan_step(l->plan, reserve_quota, m->limit, budget);
        if (!more)
            l->reply.err = limit_admit_held(m->limit);
        if (more || l->reply.err == ERR_OK) {
            l->phase = more ? PLANS : BEGINS;
            return NULL;
        }
    } else {
        if (l->phase == BEGINS)
            begin_writing(m, l);
        else
            kv_resume(m->kv);
        more = write_step(m, l, budget);
        classify_changes(m, l);
        if (more) {
            kv_pause(m->kv);
            return NULL;
        }
    }
    commit_command(m, l);
    return &l->done;
}

/* ---- cleanup after the commit ---- */

bool machine_key_still_has_lease(const struct machine *m, int64_t lease, struct span key)
{
    const struct machine_long *l = m->at_work;
    if (!l || l->phase != TIDIES)
        return true;
    const struct kv_version *v = kv_get(m->kv, key, 0);
    return v && kv_lease(v) && (!lease || kv_lease(v) == lease);
}

bool machine_bulk_delete_cleanup_step(struct machine *m, size_t budget)
{
    struct machine_long *l = m->at_work;
    CHECK(l && l->phase == TIDIES);
    for (; l->tidied < l->leased.n; l->tidied++, budget--) {
        const struct kv_change *c = &l->leased.items[l->tidied];
        int64_t lease = kv_lease(c->replaced);
        if (budget == 0)
            return true;
        const struct kv_version *now = l->puts.n ? kv_get(m->kv, kv_key(c->now), 0) : NULL;
        /* Detach the deleted key from its lease, unless a later operation put the key again with
         * that lease. */
        if (!now || kv_lease(now) != lease)
            lease_detach(m->lease, lease, kv_key(c->now));
    }
    if (l->began)
        kv_let_go(m->kv);
    machine_free_bulk_delete_state(m);
    return false;
}

void machine_free_bulk_delete_state(struct machine *m)
{
    struct machine_long *l = m->at_work;
    if (!l)
        return;
    VEC_CLOSE(&l->puts, m->alloc);
    VEC_CLOSE(&l->own, m->alloc);
    VEC_CLOSE(&l->leased, m->alloc);
    VEC_CLOSE(&l->runs, m->alloc);
    buf_close(&l->bytes);
    arena_close(&l->arena);
    mem_free(m->alloc, l, sizeof(*l));
    m->at_work = NULL;
}

bool machine_is_bulk_delete_running(const struct machine *m)
{
    return m->at_work != NULL;
}
