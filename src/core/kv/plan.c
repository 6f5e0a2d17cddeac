/* What a transaction would write, before it does: for whoever bounds that. */
#include "core/kv/kv_int.h"

struct kv_plan {
    const struct kv *kv;
    const struct kv_op **ops; /* of the branches taken, in order */
    size_t n, at;
    struct kv_bounds *deleted; /* by the ops before: deletions may overlap, puts may not */
    size_t n_deleted;
    struct kv_walk walk; /* of the deletion at hand */
    bool walking;
};

static int64_t size_of(const struct kv_version *v)
{
    return v ? (int64_t)kv_key(v).len + v->value_size : 0;
}

static void plan_put(const struct kv_plan *p, const struct kv_put *put, kv_plan_visit *visit,
                     void *context)
{
    const struct kv_version *was = kv_get(p->kv, put->key, 0);
    int64_t value = (int64_t)put->value.len;
    if (put->ignore_value)
        value = was ? was->value_size : 0;
    visit(context, put->key, !was, (int64_t)put->key.len + value - size_of(was));
}

static bool within(const struct kv_bounds *b, const struct kv_key *key)
{
    int order = span_compare(key_span(key), b->begin);
    return b->single ? order == 0 : order >= 0 && !kv_bounds_past(b, key);
}

static bool gone(const struct kv_plan *p, const struct kv_key *key)
{
    for (size_t i = 0; i < p->n_deleted; i++)
        if (within(&p->deleted[i], key))
            return true;
    return false;
}

/* True: there is more to do. */
static bool plan_delete(struct kv_plan *p, const struct kv_delete *del, kv_plan_visit *visit,
                        void *context, size_t *budget)
{
    struct kv_bounds b = kv_bounds(del->key, del->range_end);
    const struct kv_key *key;
    if (!p->walking)
        p->walk = kv_keys_from(&p->kv->keys, b.begin, true);
    p->walking = true;
    for (; (key = kv_walk_key(&p->walk)) != NULL && within(&b, key); kv_walk_next(&p->walk)) {
        if (*budget == 0)
            return true;
        --*budget;
        if (!gone(p, key))
            visit(context, key_span(key), -1, -size_of(kv_now(p->kv, key)));
    }
    p->walking = false;
    p->deleted[p->n_deleted++] = b;
    return false;
}

/* As many ops as it may have to list, whichever branches are taken. */
static size_t most(const struct kv_txn *t)
{
    size_t n = t->n_success + t->n_failure;
    for (size_t i = 0; i < t->n_success; i++)
        n += t->success[i].type == KV_OP_TXN ? most(t->success[i].txn) : 0;
    for (size_t i = 0; i < t->n_failure; i++)
        n += t->failure[i].type == KV_OP_TXN ? most(t->failure[i].txn) : 0;
    return n;
}

static void list(struct kv_plan *p, const struct kv_txn *t)
{
    bool holds = kv_compares_hold(p->kv, t);
    const struct kv_op *ops = holds ? t->success : t->failure;
    size_t n = holds ? t->n_success : t->n_failure;
    for (size_t i = 0; i < n; i++) {
        if (ops[i].type == KV_OP_TXN)
            list(p, ops[i].txn);
        else
            p->ops[p->n++] = &ops[i];
    }
}

struct kv_plan *kv_plan_open(const struct kv *kv, const struct kv_txn *txn, struct arena *arena)
{
    struct kv_plan *p = ARENA_NEW(arena, struct kv_plan);
    p->kv = kv;
    p->ops = ARENA_ARRAY(arena, const struct kv_op *, most(txn));
    list(p, txn);
    p->deleted = ARENA_ARRAY(arena, struct kv_bounds, p->n);
    return p;
}

bool kv_plan_step(struct kv_plan *p, kv_plan_visit *visit, void *context, size_t budget)
{
    for (; p->at < p->n; p->at++) {
        const struct kv_op *op = p->ops[p->at];
        if (op->type == KV_OP_PUT)
            plan_put(p, &op->put, visit, context);
        else if (op->type == KV_OP_DELETE && plan_delete(p, &op->del, visit, context, &budget))
            return true;
    }
    return false;
}

void kv_txn_plan(const struct kv *kv, const struct kv_txn *txn, struct arena *arena,
                 kv_plan_visit *visit, void *context)
{
    bool more = kv_plan_step(kv_plan_open(kv, txn, arena), visit, context, SIZE_MAX);
    CHECK(!more);
}
