/* As etcd txn/txn.go: first every compare, those of inner transactions too, against the state
 * before; then everything that could fail in the branches taken; then the ops. */
#include "core/kv/kv_int.h"

struct run {
    struct kv *kv;
    struct arena *arena;
    bool (*lease_known)(void *context, int64_t lease);
    void *context;
};

/* ---- compares ---- */

static int compare_number(int64_t a, int64_t b)
{
    return (a > b) - (a < b);
}

static bool holds(const struct kv_compare *c, const struct kv_version *v)
{
    int order = 0; /* also for a target nobody knows, as in etcd */
    if (c->target == KV_IF_VERSION)
        order = compare_number(v ? kv_version(v) : 0, c->number);
    else if (c->target == KV_IF_CREATE)
        order = compare_number(v ? kv_create_revision(v) : 0, c->number);
    else if (c->target == KV_IF_MOD)
        order = compare_number(v ? v->mod_revision : 0, c->number);
    else if (c->target == KV_IF_LEASE)
        order = compare_number(v ? kv_lease(v) : 0, c->number);
    else if (c->target == KV_IF_NUMBER)
        order = compare_number(v ? kv_get_cumulative_version_number(v) : 0, c->number);
    else if (c->target == KV_IF_VALUE)
        order = span_compare(v ? kv_value(v) : SPAN_NONE, c->value);
    if (c->result == KV_IF_EQUAL)
        return order == 0;
    if (c->result == KV_IF_GREATER)
        return order > 0;
    if (c->result == KV_IF_LESS)
        return order < 0;
    return c->result != KV_IF_NOT_EQUAL || order != 0;
}

static bool absent_holds(const struct kv_compare *c)
{
    return c->target != KV_IF_VALUE && holds(c, NULL);
}

static bool all_hold_in_history(const struct kv *kv, const struct kv_compare *c,
                                const struct kv_bounds *b, size_t first)
{
    for (size_t i = first; i < kv->history.n; i++) {
        const struct kv_key *key = key_of(kv_queue_at(&kv->history, i));
        if (span_compare(key_span(key), b->begin) < 0 || kv_bounds_past(b, key))
            continue;
        const struct kv_version *v = kv_visible(key, kv_newest(kv));
        if (v && !holds(c, v))
            return false;
    }
    return true;
}

/* Only a key that was written since revision R can fail "mod_revision < R". True if the last
 * `count` versions of the history include all such writes. */
static bool recent_history_decides(const struct kv *kv, const struct kv_compare *c, size_t count)
{
    return c->target == KV_IF_MOD && c->result == KV_IF_LESS && c->number > kv->compact &&
           count < kv->history.n &&
           kv_queue_at(&kv->history, kv->history.n - count - 1)->mod_revision < c->number;
}

/* A compare for an unchanged range costs by the keys in the range or by the writes since the
 * revision, whichever are fewer. Every config write has one for schemas and one for guards. */
static bool compare_one(const struct kv *kv, const struct kv_compare *c)
{
    struct kv_bounds b = kv_bounds(c->key, c->range_end);
    if (b.single) {
        const struct kv_version *v = kv_get(kv, c->key, 0);
        return v ? holds(c, v) : absent_holds(c);
    }
    struct kv_walk w = kv_keys_from(&kv->keys, b.begin, true);
    const struct kv_key *key = kv_walk_key(&w);
    if (!key || kv_bounds_past(&b, key))
        return absent_holds(c);
    for (size_t n = 0; (key = kv_walk_key(&w)) != NULL && !kv_bounds_past(&b, key); n++) {
        if (recent_history_decides(kv, c, n))
            return all_hold_in_history(kv, c, &b, kv->history.n - n);
        if (!holds(c, kv_now(kv, key)))
            return false;
        kv_walk_next(&w);
    }
    return true;
}

bool kv_compares_hold(const struct kv *kv, const struct kv_txn *t)
{
    bool hold = true;
    for (size_t i = 0; hold && i < t->n_compares; i++)
        hold = compare_one(kv, &t->compares[i]);
    return hold;
}

/* Chooses the branches, and makes room for their results. */
static void choose(const struct run *run, const struct kv_txn *t, struct kv_txn_result *out)
{
    out->succeeded = kv_compares_hold(run->kv, t);
    const struct kv_op *ops = out->succeeded ? t->success : t->failure;
    out->n_ops = out->succeeded ? t->n_success : t->n_failure;
    out->ops = ARENA_ARRAY(run->arena, struct kv_op_result, out->n_ops);
    for (size_t i = 0; i < out->n_ops; i++) {
        out->ops[i].type = ops[i].type;
        if (ops[i].type == KV_OP_TXN) {
            out->ops[i].txn = ARENA_NEW(run->arena, struct kv_txn_result);
            choose(run, ops[i].txn, out->ops[i].txn);
        }
    }
}

/* ---- what could fail ---- */

static enum err check_put(const struct run *run, const struct kv_put *put)
{
    enum err e = kv_check_put(put);
    if (e)
        return e;
    /* In this order, unlike a put alone (etcd checkPut). */
    if ((put->ignore_value || put->ignore_lease) && !kv_get(run->kv, put->key, 0))
        return ERR_KEY_NOT_FOUND;
    if (put->lease && !run->lease_known(run->context, put->lease))
        return ERR_LEASE_NOT_FOUND;
    return ERR_OK;
}

static enum err check_range(const struct kv *kv, const struct kv_range *r)
{
    enum err e = kv_check_range(r);
    if (e)
        return e;
    /* Alone, a read below 0 is one of the newest; here etcd compares it (checkRange). */
    if (r->revision < 0 && r->revision < kv->compact)
        return ERR_COMPACTED;
    return kv_check_range_is_readable_at_revision(kv, r);
}

static enum err check_taken(const struct run *run, const struct kv_txn *t,
                            const struct kv_txn_result *taken)
{
    const struct kv_op *ops = taken->succeeded ? t->success : t->failure;
    enum err e = ERR_OK;
    for (size_t i = 0; !e && i < taken->n_ops; i++) {
        switch (ops[i].type) {
        case KV_OP_RANGE:
            e = check_range(run->kv, &ops[i].range);
            break;
        case KV_OP_PUT:
            e = check_put(run, &ops[i].put);
            break;
        case KV_OP_DELETE:
            e = kv_check_delete(&ops[i].del);
            break;
        case KV_OP_TXN:
            e = check_taken(run, ops[i].txn, taken->ops[i].txn);
            break;
        case KV_OP_NONE:
            e = ERR_KEY_NOT_FOUND;
            break;
        }
    }
    return e;
}

/* ---- doing it ---- */

static void run_op(const struct run *run, const struct kv_op *op, struct kv_op_result *o)
{
    enum err e = ERR_OK;
    if (op->type == KV_OP_RANGE)
        e = kv_range(run->kv, &op->range, run->arena, &o->range);
    else if (op->type == KV_OP_PUT)
        kv_put_checked(run->kv, &op->put, &o->put);
    else if (op->type == KV_OP_DELETE)
        e = kv_delete(run->kv, &op->del, run->arena, &o->del);
    CHECK(e == ERR_OK);
    o->revision = kv_newest(run->kv);
}

static void run_taken(const struct run *run, const struct kv_txn *t, struct kv_txn_result *out)
{
    const struct kv_op *ops = out->succeeded ? t->success : t->failure;
    for (size_t i = 0; i < out->n_ops; i++) {
        if (ops[i].type == KV_OP_TXN)
            run_taken(run, ops[i].txn, out->ops[i].txn); /* its inner header stays at 0, as in
                                                          * etcd */
        else
            run_op(run, &ops[i], &out->ops[i]);
    }
}

enum err kv_txn(struct kv *kv, const struct kv_txn *txn,
                bool (*lease_known)(void *context, int64_t lease), void *context,
                struct arena *arena, struct kv_txn_result *out)
{
    CHECK(kv->writing);
    struct run run = { kv, arena, lease_known, context };
    choose(&run, txn, out);
    enum err e = check_taken(&run, txn, out);
    if (!e)
        run_taken(&run, txn, out);
    return e;
}

enum err kv_txn_check(struct kv *kv, const struct kv_txn *txn,
                      bool (*lease_known)(void *context, int64_t lease), void *context,
                      struct arena *arena)
{
    struct run run = { kv, arena, lease_known, context };
    struct kv_txn_result result;
    choose(&run, txn, &result);
    return check_taken(&run, txn, &result);
}

enum err kv_txn_read(struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                     struct kv_txn_result *out)
{
    CHECK(!kv->writing && !kv_txn_writes(txn));
    struct run run = { .kv = kv, .arena = arena };
    choose(&run, txn, out);
    enum err e = check_taken(&run, txn, out);
    if (!e)
        run_taken(&run, txn, out);
    return e;
}

/* ---- in steps ---- */

struct step {
    const struct kv_op *op;
    struct kv_op_result *out;
};

struct kv_run {
    struct run run;
    VEC(struct step) steps; /* what the branches taken do, in order; in the arena */
    size_t at;
    bool burying; /* the step at hand is a deletion that has begun */
    struct kv_burial burial;
};

static size_t count_steps(const struct kv_txn_result *taken)
{
    size_t n = 0;
    for (size_t i = 0; i < taken->n_ops; i++)
        n += taken->ops[i].type == KV_OP_TXN ? count_steps(taken->ops[i].txn) : 1;
    return n;
}

static void list_steps(struct kv_run *r, const struct kv_txn *t, const struct kv_txn_result *taken)
{
    const struct kv_op *ops = taken->succeeded ? t->success : t->failure;
    for (size_t i = 0; i < taken->n_ops; i++) {
        if (ops[i].type == KV_OP_TXN)
            list_steps(r, ops[i].txn, taken->ops[i].txn);
        else
            r->steps.items[r->steps.n++] = (struct step){ &ops[i], &taken->ops[i] };
    }
}

enum err kv_run_open(struct kv *kv, const struct kv_txn *txn,
                     bool (*lease_known)(void *context, int64_t lease), void *context,
                     struct arena *arena, struct kv_txn_result *out, struct kv_run **run)
{
    CHECK(kv->writing);
    struct kv_run *r = ARENA_NEW(arena, struct kv_run);
    r->run = (struct run){ kv, arena, lease_known, context };
    choose(&r->run, txn, out);
    enum err e = check_taken(&r->run, txn, out);
    if (e)
        return e;
    r->steps.items = ARENA_ARRAY(arena, struct step, count_steps(out));
    list_steps(r, txn, out);
    *run = r;
    return ERR_OK;
}

bool kv_run_step(struct kv_run *r, size_t budget)
{
    struct kv *kv = r->run.kv;
    CHECK(kv->writing && budget > 0);
    for (; r->at < r->steps.n && budget > 0; r->at++) {
        struct step *s = &r->steps.items[r->at];
        if (s->op->type != KV_OP_DELETE || !s->op->del.range_end.len) {
            run_op(&r->run, s->op, s->out);
            budget--;
            continue;
        }
        if (!r->burying)
            kv_burial_begin(kv, &s->op->del, r->run.arena, &s->out->del, &r->burial);
        r->burying = kv_burial_step(kv, &r->burial, &budget);
        if (r->burying)
            return true;
        s->out->revision = kv_newest(kv);
    }
    return r->at < r->steps.n;
}
