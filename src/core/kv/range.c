#include "base/sort.h"
#include "core/kv/kv_int.h"

enum { LIST_MIN = 16 };

/* What a read gathers, in the arena. */
struct list {
    struct arena *arena;
    const struct kv_version **items;
    size_t n, cap;
};

static void list_add(struct list *l, const struct kv_version *v)
{
    if (l->n == l->cap) {
        size_t cap = l->cap ? l->cap * 2 : LIST_MIN;
        const struct kv_version **items = arena_alloc(l->arena, cap * sizeof(*items));
        if (l->n)
            memcpy(items, l->items, l->n * sizeof(*items));
        l->items = items;
        l->cap = cap;
    }
    l->items[l->n++] = v;
}

static bool has_filter(const struct kv_range *r)
{
    return r->min_mod || r->max_mod || r->min_create || r->max_create;
}

bool kv_range_passes(const struct kv_range *r, const struct kv_version *v)
{
    return !(r->max_mod && v->mod_revision > r->max_mod) &&
           !(r->min_mod && v->mod_revision < r->min_mod) &&
           !(r->max_create && kv_create_revision(v) > r->max_create) &&
           !(r->min_create && kv_create_revision(v) < r->min_create);
}

/* ---- sorting: a heap whose top is what would come last, so that a limit keeps it small ---- */

static int compare_number(int64_t a, int64_t b)
{
    return (a > b) - (a < b);
}

/* Equal ones stay in the order of their keys, in both directions: an order that does not depend on
 * how the sort works. */
static int compare(const struct kv_sorting *s, const struct kv_version *a,
                   const struct kv_version *b)
{
    int c = 0;
    if (s->target == KV_BY_VERSION)
        c = compare_number(kv_version(a), kv_version(b));
    else if (s->target == KV_BY_CREATE)
        c = compare_number(kv_create_revision(a), kv_create_revision(b));
    else if (s->target == KV_BY_MOD)
        c = compare_number(a->mod_revision, b->mod_revision);
    else if (s->target == KV_BY_VALUE)
        c = span_compare(kv_value(a), kv_value(b));
    else
        c = span_compare(kv_key(a), kv_key(b));
    if (s->descend)
        c = -c;
    return c ? c : span_compare(kv_key(a), kv_key(b));
}

static void sift(const struct kv_sorting *s, const struct kv_version **heap, size_t n, size_t i)
{
    for (size_t child; (child = 2 * i + 1) < n; i = child) {
        if (child + 1 < n && compare(s, heap[child], heap[child + 1]) < 0)
            child++;
        if (compare(s, heap[i], heap[child]) >= 0)
            return;
        const struct kv_version *v = heap[i];
        heap[i] = heap[child];
        heap[child] = v;
    }
}

bool kv_sort_step(struct kv_sorting *s, const struct kv_version **items, size_t n, size_t keep,
                  size_t budget)
{
    for (; s->heaped < keep / 2; budget--) {
        if (!budget)
            return true;
        sift(s, items, keep, keep / 2 - ++s->heaped);
    }
    for (; keep && keep + s->passed < n; budget--) {
        if (!budget)
            return true;
        const struct kv_version *v = items[keep + s->passed++];
        if (compare(s, v, items[0]) < 0) {
            items[0] = v;
            sift(s, items, keep, 0);
        }
    }
    for (; s->taken + 1 < keep; budget--) {
        if (!budget)
            return true;
        size_t left = keep - ++s->taken;
        const struct kv_version *v = items[0];
        items[0] = items[left];
        items[left] = v;
        sift(s, items, left, 0);
    }
    return false;
}

/* ---- sorting many keys at once: a merge sort, which has fewer cache misses than the heap ---- */

enum { MERGE_SORT_MIN = 256 };

static uint64_t ascending_rank(int32_t target, const struct kv_version *v)
{
    if (target == KV_BY_VERSION)
        return (uint64_t)kv_version(v);
    if (target == KV_BY_CREATE)
        return (uint64_t)kv_create_revision(v);
    if (target == KV_BY_MOD)
        return (uint64_t)v->mod_revision;
    return sort_rank_of_bytes(kv_value(v));
}

static int values_ascending(const void *a, const void *b)
{
    return span_compare(kv_value(a), kv_value(b));
}

static int values_descending(const void *a, const void *b)
{
    return span_compare(kv_value(b), kv_value(a));
}

/* Gives the same result as kv_sort_step. The list must be in key order. */
static void sort_list(struct kv_sorting *s, struct list *l, size_t keep)
{
    if (s->target == KV_BY_KEY) {
        CHECK(s->descend);
        for (size_t i = 0; i < l->n / 2; i++) {
            const struct kv_version *v = l->items[i];
            l->items[i] = l->items[l->n - 1 - i];
            l->items[l->n - 1 - i] = v;
        }
        return;
    }
    if (keep < MERGE_SORT_MIN || keep < l->n / 64) { /* The heap is small enough to be faster. */
        (void)kv_sort_step(s, l->items, l->n, keep, SIZE_MAX);
        return;
    }
    size_t bytes = (l->n + l->n / 2) * sizeof(struct sort_entry);
    struct sort_entry *all = mem_alloc(l->arena->alloc, bytes);
    for (size_t i = 0; i < l->n; i++) {
        uint64_t rank = ascending_rank(s->target, l->items[i]);
        all[i] = (struct sort_entry){ s->descend ? ~rank : rank, l->items[i] };
    }
    sort_compare_fn *by_value = s->descend ? values_descending : values_ascending;
    sort_by_rank(all, l->n, s->target == KV_BY_VALUE ? by_value : NULL, all + l->n);
    for (size_t i = 0; i < keep; i++)
        l->items[i] = all[i].item;
    mem_free(l->arena->alloc, all, bytes);
}

/* ---- the three ways through a range ---- */

/* Neither a limit nor an order changes anything. */
static void one_key(const struct kv *kv, const struct kv_range *r, struct arena *arena,
                    struct kv_range_result *out)
{
    const struct kv_key *key = kv_index_get(&kv->index, r->key);
    int64_t revision = r->revision > 0 ? r->revision : kv_newest(kv);
    const struct kv_version *v = key ? kv_visible(key, revision) : NULL;
    out->count = v != NULL;
    if (!v || r->count_only || !kv_range_passes(r, v))
        return;
    out->items = arena_alloc(arena, sizeof(*out->items));
    out->items[out->n++] = v;
}

/* Live keys alone, counted without a look at them; most: how many are wanted. */
static void newest_keys(const struct kv *kv, const struct kv_range *r, const struct kv_bounds *b,
                        size_t most, struct list *l, int64_t *count)
{
    size_t low = kv_keys_rank(&kv->keys, b->begin);
    size_t high = b->open ? kv_keys_live(&kv->keys) : kv_keys_rank(&kv->keys, b->end);
    *count = high > low ? (int64_t)(high - low) : 0;
    if (r->count_only || *count == 0)
        return;
    size_t n = high - low < most ? high - low : most;
    bool from_end = r->target == KV_BY_KEY && r->order == KV_ORDER_DESCEND;
    struct kv_walk w = kv_keys_select(&kv->keys, from_end ? high - n : low);
    for (; n > 0; n--, kv_walk_next(&w)) {
        const struct kv_version *v = kv_now(kv, kv_walk_key(&w));
        if (kv_range_passes(r, v))
            list_add(l, v);
    }
}

static void past_keys(const struct kv *kv, const struct kv_range *r, const struct kv_bounds *b,
                      int64_t revision, size_t most, struct list *l, int64_t *count)
{
    struct kv_walk w = kv_keys_from(&kv->keys, b->begin, false);
    const struct kv_key *key;
    *count = 0;
    for (; (key = kv_walk_key(&w)) != NULL && !kv_bounds_past(b, key); kv_walk_next(&w)) {
        const struct kv_version *v = kv_visible(key, revision);
        *count += v != NULL;
        if (r->page && (size_t)*count > most)
            return;
        if (v && !r->count_only && l->n < most && kv_range_passes(r, v))
            list_add(l, v);
    }
}

struct kv_range_plan kv_range_plan(const struct kv *kv, const struct kv_range *r)
{
    size_t limit = r->limit > 0 ? (size_t)r->limit : SIZE_MAX;
    struct kv_range_plan p = {
        .revision = r->revision > 0 ? r->revision : kv_newest(kv),
        .limit = limit,
        .bounds = kv_bounds(r->key, r->range_end),
        .sorting = { .target = r->target, .descend = r->order == KV_ORDER_DESCEND },
    };
    bool by_key = r->target == KV_BY_KEY;
    p.newest = p.revision == kv_newest(kv);
    p.sorts = !by_key || p.sorting.descend;
    /* A limit ends the walk early when what comes first in it comes first in the answer. */
    p.early = by_key && !has_filter(r) && (p.newest || !p.sorting.descend);
    /* With a target but no order etcd takes the limit, and one more, before it sorts. */
    bool unordered = r->order == KV_ORDER_NONE && !has_filter(r) && limit < SIZE_MAX;
    p.most = p.early ? limit : unordered ? limit + 1 : SIZE_MAX;
    return p;
}

void kv_range_found(const struct kv_range *r, const struct kv_range_plan *p, size_t found,
                    struct kv_range_result *out)
{
    size_t all = p->early ? (size_t)out->count : found;
    out->more = !r->count_only && all > p->limit;
    out->n = found < p->limit ? found : p->limit;
}

enum err kv_range(const struct kv *kv, const struct kv_range *r, struct arena *arena,
                  struct kv_range_result *out)
{
    enum err e = kv_check_range(r);
    if (!e)
        e = kv_check_range_is_readable_at_revision(kv, r);
    if (e)
        return e;
    *out = (struct kv_range_result){ .keys_only = r->keys_only };
    kv_note_read_at(kv, r->key, r->range_end, r->revision);
    if (r->range_end.len == 0) {
        one_key(kv, r, arena, out);
        return ERR_OK;
    }
    struct kv_range_plan p = kv_range_plan(kv, r);
    struct list l = { .arena = arena };
    if (p.newest)
        newest_keys(kv, r, &p.bounds, p.most, &l, &out->count);
    else
        past_keys(kv, r, &p.bounds, p.revision, p.most, &l, &out->count);
    kv_range_found(r, &p, l.n, out);
    out->items = l.items;
    if (p.sorts)
        sort_list(&p.sorting, &l, out->n);
    return ERR_OK;
}

/* What is to be read at that revision is known to be there, but for single keys below the compact
 * revision. */
static enum err page(const struct kv *kv, struct span key, struct span range_end, int64_t revision,
                     size_t limit, struct arena *arena, struct kv_page *out)
{
    struct kv_bounds b = kv_bounds(key, range_end);
    struct list l = { .arena = arena };
    const struct kv_key *at = NULL;
    if (b.single) {
        const struct kv_version *v;
        enum err e = kv_get_from_retained_history(kv, key, revision, &v);
        if (e)
            return e;
        if (v)
            list_add(&l, v);
    } else {
        struct kv_walk w = kv_keys_from(&kv->keys, b.begin, false);
        size_t looked = 0;
        for (; (at = kv_walk_key(&w)) != NULL && !kv_bounds_past(&b, at); kv_walk_next(&w)) {
            if (l.n == limit || looked++ == KV_PAGE_LOOK_MAX)
                break;
            if (revision < kv->compact && !kv_key_has_history_at(kv, at, revision))
                return ERR_COMPACTED;
            const struct kv_version *v = kv_visible(at, revision);
            if (v)
                list_add(&l, v);
        }
        out->over = !at || kv_bounds_past(&b, at);
        kv_note_read_at(kv, key, out->over ? range_end : key_span(at), revision);
    }
    out->items = l.items;
    out->n = l.n;
    out->next = out->over ? SPAN_NONE : arena_copy(arena, key_span(at));
    return ERR_OK;
}

enum err kv_page(const struct kv *kv, struct span key, struct span range_end, int64_t revision,
                 size_t limit, struct arena *arena, struct kv_page *out)
{
    CHECK(revision > 0 && limit > 0);
    *out = (struct kv_page){ .over = true };
    enum err e = kv_check_revision(kv, revision);
    return e ? e : page(kv, key, range_end, revision, limit, arena, out);
}

enum err kv_page_kept(const struct kv *kv, struct span key, struct span range_end, int64_t revision,
                      size_t limit, struct arena *arena, struct kv_page *out)
{
    CHECK(revision > 0 && limit > 0);
    *out = (struct kv_page){ .over = true };
    enum err e = kv_check_revision_retained(kv, key, range_end, revision);
    return e ? e : page(kv, key, range_end, revision, limit, arena, out);
}

struct span kv_prefix_end(struct span prefix, struct arena *arena)
{
    while (prefix.len && prefix.data[prefix.len - 1] == 0xff)
        prefix.len--;
    if (!prefix.len)
        return SPAN("\0"); /* nothing comes after them: from the key on */
    uint8_t *end = arena_alloc(arena, prefix.len);
    memcpy(end, prefix.data, prefix.len);
    end[prefix.len - 1]++;
    return span_of(end, prefix.len);
}

int64_t kv_count(const struct kv *kv, struct span key, struct span range_end)
{
    kv_note_read(kv, key, range_end);
    return (int64_t)(kv_keys_rank(&kv->keys, range_end) - kv_keys_rank(&kv->keys, key));
}

bool kv_has_keys(const struct kv *kv, struct span key, struct span range_end)
{
    struct kv_walk w = kv_keys_from(&kv->keys, key, true);
    const struct kv_key *first = kv_walk_key(&w);
    bool has = first && span_compare(key_span(first), range_end) < 0;
    /* The answer holds for as long as that one key lives. */
    kv_note_read(kv, has ? key_span(first) : key, has ? SPAN_NONE : range_end);
    return has;
}
