/* Executes a range request in steps. While the store is pinned, keys and the versions up to the
 * read revision do not move, so each step can resume at the key where the last one stopped. */
#include "core/kv/kv_int.h"

struct kv_ranging {
    struct kv *kv;
    struct alloc *alloc;
    struct kv_range range; /* a copy of the request, whose spans point into `bytes` */
    struct buf bytes;
    struct kv_range_plan plan;
    const struct kv_key *next; /* NULL once the scan is finished */
    /* True if result.count, the number of keys in the range, was computed in advance, so that the
     * scan need not count them. */
    bool counted;
    VEC(const struct kv_version *) found;
    struct kv_range_result result;
};

static const struct kv_key *first_key(const struct kv_ranging *x)
{
    const struct kv_keys *keys = &x->kv->keys;
    const struct kv_bounds *b = &x->plan.bounds;
    struct kv_walk w = kv_keys_from(keys, b->begin, false);
    size_t n = (size_t)x->result.count;
    /* A descending range with a limit needs only the last keys, so start there. */
    if (x->plan.early && x->plan.sorting.descend && n > x->plan.most)
        w = kv_keys_select(keys, kv_keys_rank(keys, b->begin) + n - x->plan.most);
    return kv_walk_key(&w);
}

static void copy_range(struct kv_ranging *x, const struct kv_range *r)
{
    x->range = *r;
    buf_open(&x->bytes, x->alloc);
    buf_span(&x->bytes, r->key);
    buf_span(&x->bytes, r->range_end);
    x->range.key = span_of(x->bytes.data, r->key.len);
    x->range.range_end = span_of(x->bytes.data + r->key.len, r->range_end.len);
}

enum err kv_range_cursor_open(struct kv *kv, const struct kv_range *r, struct alloc *alloc,
                              struct kv_ranging **out)
{
    enum err e = kv_check_range(r);
    if (!e)
        e = kv_check_range_is_readable_at_revision(kv, r);
    if (e)
        return e;
    struct kv_ranging *x = mem_zero(alloc, sizeof(*x));
    x->kv = kv;
    x->alloc = alloc;
    copy_range(x, r);
    x->plan = kv_range_plan(kv, &x->range);
    x->result.keys_only = r->keys_only;
    const struct kv_bounds *b = &x->plan.bounds;
    if (x->plan.newest && !b->single) {
        size_t low = kv_keys_rank(&kv->keys, b->begin);
        size_t high = b->open ? kv_keys_live(&kv->keys) : kv_keys_rank(&kv->keys, b->end);
        x->result.count = high > low ? (int64_t)(high - low) : 0;
        x->counted = true;
    }
    if (!x->counted || (x->result.count && !r->count_only))
        x->next = first_key(x);
    kv->pins++;
    *out = x;
    return ERR_OK;
}

static bool is_past(const struct kv_ranging *x, const struct kv_key *key)
{
    const struct kv_bounds *b = &x->plan.bounds;
    return b->single ? !span_equal(key_span(key), b->begin) : kv_bounds_past(b, key);
}

static void visit_key(struct kv_ranging *x, const struct kv_key *key)
{
    const struct kv_version *v = kv_visible(key, x->plan.revision);
    if (!v)
        return;
    x->result.count += !x->counted;
    if (!x->range.count_only && x->found.n < x->plan.most && kv_range_passes(&x->range, v))
        VEC_PUSH(&x->found, x->alloc, v);
}

static void walk(struct kv_ranging *x, size_t *budget)
{
    struct kv_walk w = kv_keys_from(&x->kv->keys, key_span(x->next), false);
    for (; (x->next = kv_walk_key(&w)) != NULL && *budget; kv_walk_next(&w), --*budget) {
        if (is_past(x, x->next) || (x->counted && x->found.n == x->plan.most)) {
            x->next = NULL;
            return;
        }
        visit_key(x, x->next);
    }
}

/* Scans or sorts about `budget` keys, and returns true if work remains. One call does either
 * scanning or sorting, but not both. So after a call that scans, the caller finds the newly scanned
 * keys at the end of the result. */
bool kv_range_cursor_step(struct kv_ranging *x, size_t budget)
{
    if (x->next) {
        walk(x, &budget);
        x->result.items = x->found.items;
        x->result.n = x->found.n;
        if (x->next || x->plan.sorts)
            return true;
    }
    kv_range_found(&x->range, &x->plan, x->found.n, &x->result);
    return x->plan.sorts &&
           kv_sort_step(&x->plan.sorting, x->found.items, x->found.n, x->result.n, budget);
}

const struct kv_range_result *kv_range_cursor_result(const struct kv_ranging *x)
{
    return &x->result;
}

void kv_range_cursor_close(struct kv_ranging *x)
{
    CHECK(x->kv->pins > 0);
    x->kv->pins--;
    VEC_CLOSE(&x->found, x->alloc);
    buf_close(&x->bytes);
    mem_free(x->alloc, x, sizeof(*x));
}

size_t kv_range_estimate_keys_scanned(const struct kv *kv, const struct kv_range *r)
{
    struct kv_range_plan p = kv_range_plan(kv, r);
    if (p.bounds.single || (p.newest && r->count_only))
        return 1;
    if (!p.newest)
        return SIZE_MAX;
    size_t low = kv_keys_rank(&kv->keys, p.bounds.begin);
    size_t high = p.bounds.open ? kv_keys_live(&kv->keys) : kv_keys_rank(&kv->keys, p.bounds.end);
    size_t all = high > low ? high - low : 0;
    return all < p.most ? all : p.most;
}
