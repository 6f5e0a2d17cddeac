/* What a live copy holds at one moment: made once, read by any thread, given back by the last.
 *
 * A part is only an array of pointers into a store, which it shares with the part before it. A
 * change therefore copies pointers, and no values. Once most of a store is outdated, the next part
 * gets a new one. */
#include <stdlib.h>
#include "base/hash.h"
#include "libconfman/confman_int.h"
#include "wire/jdoc/jdoc.h"

enum { OUTDATED_BYTES_MIN = 16 << 10 };

struct part_store *part_store_open(void)
{
    struct part_store *s = calloc(1, sizeof(*s));
    CHECK(s != NULL); /* no memory: caught by work_run or client_run */
    s->users = 1;
    alloc_heap(&s->alloc);
    arena_open(&s->arena, &s->alloc);
    return s;
}

void part_store_close(struct part_store *s)
{
    if (!s || --s->users > 0)
        return;
    arena_close(&s->arena);
    free(s);
}

/* Returns a part without entries that shares the store of `old`, which may be NULL. */
static struct part *part_open(const struct part *old, size_t room, int64_t revision)
{
    struct part *p = malloc(sizeof(*p) + room * sizeof(*p->entries));
    CHECK(p != NULL);
    *p = (struct part){ .refs = 1, .revision = revision, .entries = (void *)(p + 1) };
    p->store = old ? old->store : part_store_open();
    if (old) {
        p->store->users++;
        p->bytes = old->bytes;
    }
    return p;
}

void part_close(struct part *p)
{
    if (!p)
        return;
    part_store_close(p->store);
    free(p->slots);
    free(p);
}

size_t part_place(const struct part *p, struct span name)
{
    size_t low = 0, high = p->n;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(*p->entries[mid].name, name) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static void append(struct part *p, union part_entry entry, size_t bytes)
{
    p->entries[p->n++] = entry;
    p->bytes += bytes;
    p->store->bytes += bytes;
}

/* Appends the entries of `old` from *next up to a name, or up to the end if it is NULL. If `old`
 * has that name, its entry is passed over and returned. */
static const union part_entry *keep_until(struct part *p, const struct part *old, size_t *next,
                                          const struct span *name)
{
    if (!old)
        return NULL;
    size_t at = name ? part_place(old, *name) : old->n;
    memcpy(p->entries + p->n, old->entries + *next, (at - *next) * sizeof(*p->entries));
    p->n += at - *next;
    bool found = at < old->n && span_equal(*old->entries[at].name, *name);
    *next = at + found;
    return found ? &old->entries[at] : NULL;
}

static bool is_mostly_outdated(const struct part *p)
{
    return p->store->bytes > 2 * p->bytes + OUTDATED_BYTES_MIN;
}

/* ---- configs ---- */

static int by_name(const void *a, const void *b)
{
    return span_compare(*((const union part_entry *)a)->name, *((const union part_entry *)b)->name);
}

struct item item_copy(const struct item *item, struct arena *arena)
{
    struct item to = *item;
    struct span *texts[] = { &to.key,        &to.value, &to.environment, &to.updated_at,
                             &to.updated_by, &to.json,  &to.unresolved };
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        *texts[i] = arena_copy(arena, *texts[i]);
    return to;
}

static size_t item_bytes(const struct item *item)
{
    return sizeof(*item) + item->value.len + item->json.len;
}

static void put_item(struct part *p, const struct item *item)
{
    struct item *copy = ARENA_NEW(&p->store->arena, struct item);
    *copy = item_copy(item, &p->store->arena);
    append(p, (union part_entry){ .item = copy }, item_bytes(copy));
}

static void sort_unique(struct part *p)
{
    size_t kept = 0;
    qsort(p->entries, p->n, sizeof(*p->entries), by_name);
    for (size_t i = 0; i < p->n; i++)
        if (!kept || !span_equal(*p->entries[i].name, *p->entries[kept - 1].name))
            p->entries[kept++] = p->entries[i];
    p->n = kept;
}

struct part *part_configs(const struct item *items, size_t n, int64_t revision)
{
    struct part *p = part_open(NULL, n, revision);
    for (size_t i = 0; i < n; i++)
        put_item(p, &items[i]);
    sort_unique(p);
    return p;
}

struct part *part_change_configs(const struct part *old, const struct item *const *changes,
                                 size_t n, int64_t revision)
{
    struct part *p = part_open(old, (old ? old->n : 0) + n, revision);
    size_t next = 0;
    for (size_t i = 0; i < n; i++) {
        const union part_entry *replaced = keep_until(p, old, &next, &changes[i]->key);
        p->bytes -= replaced ? item_bytes(replaced->item) : 0;
        if (changes[i]->version)
            put_item(p, changes[i]);
    }
    keep_until(p, old, &next, NULL);
    if (!is_mostly_outdated(p))
        return p;
    struct part *fresh = part_open(NULL, p->n, revision);
    for (size_t i = 0; i < p->n; i++)
        put_item(fresh, p->entries[i].item);
    part_close(p);
    return fresh;
}

struct item *part_items(const struct part *p, size_t from, size_t to)
{
    struct item *items = malloc((to - from + 1) * sizeof(*items));
    for (size_t i = from; items && i < to; i++)
        items[i - from] = *p->entries[i].item;
    return items;
}

/* ---- flags ---- */

/* The slots of `same`, which may be NULL, are for the same names. */
static void index_flags(struct part *p, const struct part *same)
{
    size_t slots = 8;
    while (slots < 2 * p->n)
        slots *= 2;
    p->slots_mask = slots - 1;
    p->slots = same ? malloc(slots * sizeof(*p->slots)) : calloc(slots, sizeof(*p->slots));
    CHECK(p->slots != NULL);
    if (same)
        memcpy(p->slots, same->slots, slots * sizeof(*p->slots));
    for (size_t i = 0; !same && i < p->n; i++) {
        size_t at = (size_t)p->entries[i].flag->hash & p->slots_mask;
        while (p->slots[at])
            at = (at + 1) & p->slots_mask;
        p->slots[at] = (uint32_t)i + 1;
    }
}

long part_flag(const struct part *p, struct span name)
{
    size_t at = (size_t)hash_bytes(name, 0) & p->slots_mask;
    for (; p->slots[at]; at = (at + 1) & p->slots_mask)
        if (span_equal(*p->entries[p->slots[at] - 1].name, name))
            return (long)p->slots[at] - 1;
    return -1;
}

/* Each segment is parsed alone, because together they may exceed the limits of fval_read. */
static const struct fval *shared_rules(struct part_store *p)
{
    struct jdoc *root;
    struct jdoc_fault fault;
    char why[FLAG_WHY_MAX];
    if (!p->shared.len || jdoc_read(p->shared, &p->arena, &root, &fault) != ERR_OK)
        return NULL;
    const struct jdoc *rules = jdoc_get_typed(root, "$evaluators", JDOC_OBJECT);
    if (!rules)
        return NULL;
    struct fval_member *members = ARENA_ARRAY(&p->arena, struct fval_member, rules->n + 1);
    struct fval *v = ARENA_NEW(&p->arena, struct fval);
    *v = (struct fval){ .type = FVAL_OBJECT, .members = members };
    for (uint32_t i = 0; i < rules->n; i++) {
        struct fval_member *m = &members[v->n];
        m->name = rules->items[i].name;
        m->raw = jdoc_serialize(&rules->items[i], &p->arena);
        v->n += fval_read(m->raw, &p->arena, &m->value, why) == ERR_OK;
    }
    return v;
}

static struct part *open_flags(size_t room, struct span shared, int64_t revision)
{
    struct part *p = part_open(NULL, room, revision);
    struct part_store *s = p->store;
    s->shared = arena_copy(&s->arena, shared);
    s->rules = shared_rules_open(shared_rules(s), &s->arena);
    p->bytes = s->bytes = shared.len;
    return p;
}

static size_t flag_bytes(const struct known *known)
{
    return sizeof(struct part_flag) + known->name.len + known->json.len;
}

static void put_flag(struct part *p, const struct known *known)
{
    char why[FLAG_WHY_MAX];
    struct arena *arena = &p->store->arena;
    struct part_flag *f = ARENA_NEW(arena, struct part_flag);
    f->known = (struct known){ arena_copy(arena, known->name), arena_copy(arena, known->json) };
    f->hash = hash_bytes(known->name, 0);
    if (flag_compile(f->known.name, f->known.json, p->store->rules, arena, &f->flag, why) != ERR_OK)
        f->flag = NULL; /* an error of that flag alone */
    append(p, (union part_entry){ .flag = f }, flag_bytes(known));
}

struct part *part_flags(const struct known *known, size_t n, struct span shared, int64_t revision)
{
    struct part *p = open_flags(n, shared, revision);
    for (size_t i = 0; i < n; i++)
        if (known[i].json.data)
            put_flag(p, &known[i]);
    sort_unique(p);
    index_flags(p, NULL);
    return p;
}

struct part *part_change_flags(const struct part *old, const struct known *changes, size_t n,
                               int64_t revision)
{
    struct part *p = part_open(old, old->n + n, revision);
    size_t next = 0;
    bool same_names = true;
    for (size_t i = 0; i < n; i++) {
        const union part_entry *replaced = keep_until(p, old, &next, &changes[i].name);
        p->bytes -= replaced ? flag_bytes(&replaced->flag->known) : 0;
        if (changes[i].json.data && p->n + old->n - next < FLAGS_MAX)
            put_flag(p, &changes[i]);
        same_names = same_names && replaced && changes[i].json.data;
    }
    keep_until(p, old, &next, NULL);
    if (is_mostly_outdated(p)) {
        struct part *fresh = open_flags(p->n, p->store->shared, revision);
        for (size_t i = 0; i < p->n; i++)
            put_flag(fresh, &p->entries[i].flag->known);
        part_close(p);
        p = fresh;
    }
    index_flags(p, same_names ? old : NULL);
    return p;
}
