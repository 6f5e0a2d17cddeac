/* What a transaction would write, before it does: for whoever bounds that. */
#include "core/kv/kv_int.h"

/* Consecutive keys that the plan has counted as deleted. Runs do not overlap. */
struct deleted_run {
    struct tree_node node;
    struct span first, last;
};

struct kv_plan {
    const struct kv *kv;
    const struct kv_op **ops; /* of the branches taken, in order */
    size_t n, at;
    struct tree deleted; /* Deletions may overlap, and a key must count only once. */
    /* A run starts at the start of a deletion or after the end of one, so there are at most 2n. */
    struct deleted_run *runs;
    size_t n_runs;
    bool in_run;         /* the previous key of the walk ends the last run */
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

static int compare_run(const void *key, const struct tree_node *node)
{
    const struct deleted_run *run = (const struct deleted_run *)node;
    const struct span *k = key;
    return span_compare(*k, run->first) < 0 ? -1 : span_compare(*k, run->last) > 0;
}

static const struct tree_type RUNS = { .compare = compare_run };

/* Returns false if an earlier operation deletes the key too. */
static bool mark_deleted(struct kv_plan *p, struct span key)
{
    if (tree_find(&p->deleted, &key)) {
        p->in_run = false;
        return false;
    }
    if (!p->in_run) {
        CHECK(p->n_runs < 2 * p->n);
        p->runs[p->n_runs].first = key;
        tree_insert(&p->deleted, &key, &p->runs[p->n_runs++].node);
    }
    p->runs[p->n_runs - 1].last = key;
    p->in_run = true;
    return true;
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
        if (mark_deleted(p, key_span(key)))
            visit(context, key_span(key), -1, -size_of(kv_now(p->kv, key)));
    }
    p->walking = p->in_run = false;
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
    p->deleted.type = &RUNS;
    p->runs = ARENA_ARRAY(arena, struct deleted_run, 2 * p->n);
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
