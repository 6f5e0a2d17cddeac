/* Sorted lists of instances, and reference-counted tag sets. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"
#include "base/hash.h"

/* ---- sorted lists of instances ---- */

struct catalog_instance *catalog_instance_new(struct catalog *c, struct catalog_agent *a,
                                              struct catalog_service *s, struct span id)
{
    struct catalog_instance *i = mem_zero(c->alloc, sizeof(*i) + id.len);
    i->agent = a;
    i->service = s;
    i->id_len = (uint32_t)id.len;
    if (id.len)
        memcpy(i->id, id.data, id.len);
    return i;
}

static struct span id_of(const struct catalog_instance *i)
{
    return span_of(i->id, i->id_len);
}

/* Returns the middle index for one step of a binary search, and prefetches both instances that the
 * next step may compare. */
static uint32_t bisect(const struct catalog_list *l, uint32_t low, uint32_t high)
{
    uint32_t middle = (low + high) / 2;
    if (middle + 1 < high) {
        __builtin_prefetch(l->items[(low + middle) / 2]->id);
        __builtin_prefetch(l->items[(middle + 1 + high) / 2]->id);
    }
    return middle;
}

int catalog_compare_by_agent(const struct catalog_instance *a, const struct catalog_instance *b)
{
    int c = a->agent == b->agent ? 0 : span_compare(a->agent->text, b->agent->text);
    return c ? c : span_compare(id_of(a), id_of(b));
}

int catalog_compare_by_id(const struct catalog_instance *a, const struct catalog_instance *b)
{
    int c = span_compare(id_of(a), id_of(b));
    return c || a->service == b->service ? c : span_compare(a->service->key, b->service->key);
}

static int compare_id_and_agent(const struct catalog_instance *i, struct span id, struct span agent)
{
    int c = span_compare(id_of(i), id);
    return c || !agent.len ? c : span_compare(i->agent->text, agent);
}

int catalog_compare_by_id_and_agent(const struct catalog_instance *a,
                                    const struct catalog_instance *b)
{
    return compare_id_and_agent(a, id_of(b), b->agent->text);
}

/* Returns the part of a list sorted by ID that has this ID and, unless `agent` is empty, this
 * agent. */
static struct catalog_list range_with_id(const struct catalog_list *l, struct span id,
                                         struct span agent)
{
    uint32_t low = 0, high = l->n;
    while (low < high) {
        uint32_t middle = bisect(l, low, high);
        if (compare_id_and_agent(l->items[middle], id, agent) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    while (high < l->n && compare_id_and_agent(l->items[high], id, agent) == 0)
        high++;
    return (struct catalog_list){ .items = high > low ? l->items + low : NULL, .n = high - low };
}

struct catalog_list catalog_service_instances_with_id(const struct catalog_service *s,
                                                      struct span id, struct span agent)
{
    return range_with_id(&s->by_id, id, agent);
}

size_t catalog_find_instances_by_id(const struct catalog_agent *a, struct span id,
                                    const struct catalog_instance *const **out)
{
    struct catalog_list found = range_with_id(&a->instances, id, SPAN_NONE);
    *out = (const struct catalog_instance *const *)found.items;
    return found.n;
}

/* Returns the first index whose item is not less than i. Checks the end first, because instances
 * often arrive in order. */
static uint32_t lower_bound(const struct catalog_list *l, const struct catalog_instance *i,
                            catalog_order *order)
{
    uint32_t low = 0, high = l->n;
    if (l->n && order(l->items[l->n - 1], i) < 0)
        return l->n;
    while (low < high) {
        uint32_t middle = bisect(l, low, high);
        if (order(l->items[middle], i) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool catalog_has_neighbors_tags(const struct catalog_instance *i)
{
    const struct catalog_list *l = &i->service->instances;
    uint32_t at = lower_bound(l, i, catalog_compare_by_agent);
    CHECK(at < l->n && l->items[at] == i);
    for (uint32_t k = at ? at - 1 : 0; k <= at + 1 && k < l->n; k++)
        if (k != at && l->items[k]->record && l->items[k]->tags == i->tags)
            return true;
    return false;
}

/* Moves the items to a new array with free slots at both ends. An insertion or removal can then
 * shift whichever side of the list is shorter. */
static void reallocate(struct catalog_list *l, struct alloc *alloc)
{
    struct catalog_list to = { .n = l->n, .cap = l->n + l->n / 2 + 1, .front = l->n / 4 };
    to.items = mem_alloc(alloc, to.cap * sizeof(*to.items));
    to.items += to.front;
    if (l->n)
        memcpy(to.items, l->items, l->n * sizeof(*l->items));
    catalog_list_close(l, alloc);
    *l = to;
}

void catalog_list_add(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                      catalog_order *order)
{
    uint32_t at = lower_bound(l, i, order);
    CHECK(at == l->n || l->items[at] != i);
    /* Make room by shifting the items before or after the new one, whichever are fewer. A list of
     * fewer than four items has no free slots at the front, so it always shifts the later items. */
    bool shift_front = l->n >= 4 && at < l->n / 2;
    if (shift_front ? !l->front : l->front + l->n == l->cap)
        reallocate(l, alloc);
    if (shift_front) {
        l->items--;
        l->front--;
        memmove(l->items, l->items + 1, at * sizeof(*l->items));
    } else {
        memmove(l->items + at + 1, l->items + at, (l->n - at) * sizeof(*l->items));
    }
    l->items[at] = i;
    l->n++;
}

void catalog_list_remove(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                         catalog_order *order)
{
    uint32_t at = lower_bound(l, i, order);
    CHECK(at < l->n && l->items[at] == i);
    l->n--;
    if (at < l->n / 2) {
        memmove(l->items + 1, l->items, at * sizeof(*l->items));
        l->items++;
        l->front++;
    } else {
        memmove(l->items + at, l->items + at + 1, (l->n - at) * sizeof(*l->items));
    }
    if (l->n == 0)
        catalog_list_close(l, alloc);
    else if (l->n < l->cap / 4)
        reallocate(l, alloc);
}

void catalog_list_close(struct catalog_list *l, struct alloc *alloc)
{
    if (l->cap)
        mem_free(alloc, l->items - l->front, l->cap * sizeof(*l->items));
    *l = (struct catalog_list){ .items = NULL };
}

/* ---- tag sets are shared, because the instances of a service usually have the same tags ---- */

static uint64_t hash_of(const struct span *tags, size_t n)
{
    uint64_t hash = n;
    for (size_t i = 0; i < n; i++)
        hash = hash_bytes(tags[i], hash);
    return hash;
}

static bool tags_equal(const struct catalog_tags *t, uint64_t hash, const struct span *tags,
                       size_t n)
{
    bool equal = t->hash == hash && t->n == n;
    for (size_t i = 0; equal && i < n; i++)
        equal = span_equal(t->items[i], tags[i]);
    return equal;
}

static size_t size_of(const struct span *tags, size_t n)
{
    size_t size = sizeof(struct catalog_tags) + n * sizeof(*tags);
    for (size_t i = 0; i < n; i++)
        size += tags[i].len;
    return size;
}

static void grow(struct catalog *c)
{
    size_t cap = c->cap_tags ? c->cap_tags * 2 : 64;
    struct catalog_tags **slots = mem_zero(c->alloc, cap * sizeof(struct catalog_tags *));
    for (size_t i = 0; i < c->cap_tags; i++)
        for (struct catalog_tags *t = c->tags[i], *next; t; t = next) {
            next = t->next;
            t->next = slots[t->hash & (cap - 1)];
            slots[t->hash & (cap - 1)] = t;
        }
    mem_free(c->alloc, c->tags, c->cap_tags * sizeof(struct catalog_tags *));
    c->tags = slots;
    c->cap_tags = cap;
}

struct catalog_tags *catalog_intern_tags(struct catalog *c, const struct span *tags, size_t n)
{
    uint64_t hash = hash_of(tags, n);
    if (c->n_tags >= c->cap_tags)
        grow(c);
    struct catalog_tags **slot = &c->tags[hash & (c->cap_tags - 1)], *t = *slot;
    while (t && !tags_equal(t, hash, tags, n))
        t = t->next;
    if (!t) {
        t = mem_alloc(c->alloc, size_of(tags, n));
        *t = (struct catalog_tags){ .n = (uint32_t)n, .hash = hash, .next = *slot };
        uint8_t *at = (uint8_t *)(t->items + n);
        for (size_t i = 0; i < n; i++) {
            t->items[i] = span_of(at, tags[i].len);
            if (tags[i].len)
                memcpy(at, tags[i].data, tags[i].len);
            at += tags[i].len;
        }
        *slot = t;
        c->n_tags++;
    }
    t->refs++;
    return t;
}

void catalog_tags_release(struct catalog *c, const struct catalog_tags *tags)
{
    struct catalog_tags **at = &c->tags[tags->hash & (c->cap_tags - 1)];
    while (*at != tags)
        at = &(*at)->next;
    struct catalog_tags *t = *at;
    CHECK(t->refs > 0);
    if (--t->refs)
        return;
    *at = t->next;
    c->n_tags--;
    mem_free(c->alloc, t, size_of(t->items, t->n));
}

void catalog_tags_close(struct catalog *c)
{
    CHECK(c->n_tags == 0);
    mem_free(c->alloc, c->tags, c->cap_tags * sizeof(struct catalog_tags *));
    c->tags = NULL;
    c->cap_tags = 0;
}
