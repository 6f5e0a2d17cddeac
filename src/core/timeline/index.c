/* Keeps the entries in a sorted list of sorted blocks; see index.h. */
#include "core/timeline/index.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/vec.h"
#include "core/arrival/arrival.h"
#include "core/config/change/draft_outline.h"
#include "core/keys/keys.h"
#include "core/project/project.h"

enum {
    BLOCK_ENTRIES = 127, /* so that a block fits into 4 KiB */
    STEP_COST = 2048,    /* in writes of configs */
    DERIVING_COST = 32,
    LOOKS_MAX = 1 << 16,
    SWEEPS_PER_TICK = 32,
    SWEEPS_PER_BLOCK = 2, /* so that the sweep is faster than the growth */
};
_Static_assert(EVENT_KINDS < 255, "a kind must fit into its tag");

struct block {
    size_t n; /* never 0 */
    struct index_entry items[BLOCK_ENTRIES];
};

struct timeline_index {
    struct alloc *alloc;
    struct arena scratch;
    struct draft_outlines *outlines;
    VEC(struct block *) blocks;
    size_t n;
    size_t row;             /* the prefix that the scan is in; KEYS_COUNT once it is complete */
    struct buf scanned;     /* where it goes on within that prefix */
    struct kv_cursor next;  /* the first write that is missing; its revision is 0 if none is */
    size_t sweeps;          /* how many blocks the sweep may look at now */
    size_t unswept;         /* the blocks at the start that it has yet to look at */
    int64_t swept_revision; /* the compact revision when the sweep last began */
};

struct timeline_index *timeline_index_open(struct alloc *alloc)
{
    struct timeline_index *x = mem_zero(alloc, sizeof(*x));
    x->alloc = alloc;
    arena_open(&x->scratch, alloc);
    buf_open(&x->scanned, alloc);
    x->outlines = draft_outlines_open(alloc);
    return x;
}

void timeline_index_reset(struct timeline_index *x)
{
    for (size_t i = 0; i < x->blocks.n; i++)
        mem_free(x->alloc, x->blocks.items[i], sizeof(struct block));
    VEC_CLOSE(&x->blocks, x->alloc);
    buf_reset(&x->scanned);
    draft_outlines_clear(x->outlines);
    x->n = x->row = x->unswept = 0;
    x->next.revision = 0;
}

void timeline_index_close(struct timeline_index *x)
{
    timeline_index_reset(x);
    arena_close(&x->scratch);
    buf_close(&x->scanned);
    draft_outlines_close(x->outlines);
    mem_free(x->alloc, x, sizeof(*x));
}

size_t timeline_index_count(const struct timeline_index *x)
{
    return x->n;
}

struct draft_outlines *timeline_index_outlines(const struct timeline_index *x)
{
    return x->outlines;
}

/* ---- the order ---- */

static bool is_before(const struct index_entry *a, const struct index_entry *b)
{
    if (a->at_ms != b->at_ms)
        return a->at_ms < b->at_ms;
    if (a->revision != b->revision)
        return a->revision < b->revision;
    return a->sub != b->sub ? a->sub > b->sub : a->key < b->key;
}

/* Returns the last block that begins at or before `e`, or else the first one. */
static size_t find_block(const struct timeline_index *x, const struct index_entry *e)
{
    size_t low = 0, high = x->blocks.n - 1;
    if (!is_before(e, x->blocks.items[high]->items))
        return high;
    while (high - low > 1) {
        size_t middle = low + (high - low) / 2;
        *(is_before(e, x->blocks.items[middle]->items) ? &high : &low) = middle;
    }
    return low;
}

static size_t count_before(const struct block *b, const struct index_entry *e)
{
    size_t low = 0, high = b->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (is_before(&b->items[middle], e))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct block *add_block(struct timeline_index *x, size_t at)
{
    struct block *b = mem_alloc(x->alloc, sizeof(*b));
    b->n = 0;
    VEC_PUSH(&x->blocks, x->alloc, b);
    memmove(x->blocks.items + at + 1, x->blocks.items + at, (x->blocks.n - 1 - at) * sizeof(b));
    x->sweeps += SWEEPS_PER_BLOCK;
    x->unswept += at < x->unswept;
    return x->blocks.items[at] = b;
}

/* Returns false if the entry is there already. */
static bool insert(struct timeline_index *x, struct index_entry e)
{
    size_t i = x->blocks.n ? find_block(x, &e) : 0;
    struct block *b = x->blocks.n ? x->blocks.items[i] : add_block(x, 0);
    size_t at = count_before(b, &e);
    if (at < b->n && !is_before(&e, &b->items[at]))
        return false;
    if (b->n == BLOCK_ENTRIES) {
        /* The writes of a revision all come at one place. Moving what follows that place to the
         * next block, and not half of the entries, leaves full blocks behind. */
        struct block *next = i + 1 < x->blocks.n ? x->blocks.items[i + 1] : NULL;
        next = next && next->n < BLOCK_ENTRIES ? next : add_block(x, i + 1);
        size_t room = BLOCK_ENTRIES - next->n, moved = b->n - at < room ? b->n - at : room;
        memmove(next->items + moved, next->items, next->n * sizeof(e));
        b->n -= moved;
        memcpy(next->items, b->items + b->n, moved * sizeof(e));
        next->n += moved;
        if (!moved)
            b = next, at = 0;
    }
    memmove(b->items + at + 1, b->items + at, (b->n++ - at) * sizeof(e));
    b->items[at] = e;
    x->n++;
    return true;
}

/* ---- tags ---- */

static struct index_entry tags_of_names(struct span project, struct span scope, struct span folder,
                                        struct span name)
{
#define TAG(text, bits) ((hash_bytes(text, 0) % ((1u << bits) - 1) + 1) & ((1u << bits) - 1))
    return (struct index_entry){ .project = TAG(project, 10),
                                 .scope = TAG(scope, 6),
                                 .folder = TAG(folder, 8),
                                 .name = TAG(name, 12) };
#undef TAG
}

void timeline_filter_set(struct index_filter *f, struct span project, struct span scope,
                         struct span prefix, struct span name)
{
    struct span folder = project_name_of(prefix);
    f->tags = tags_of_names(project, scope, folder, name);
    f->tags.project = project.len ? f->tags.project : 0;
    f->tags.scope = scope.len ? f->tags.scope : 0;
    f->tags.folder = folder.len ? f->tags.folder : 0;
    f->tags.name = name.len ? f->tags.name : 0;
}

static bool matches(const struct index_filter *f, const struct index_entry *e)
{
#define MATCHES(tag) (!f->tags.tag || !e->tag || f->tags.tag == e->tag)
    return MATCHES(name) && MATCHES(project) && MATCHES(folder) && MATCHES(scope) &&
           (!e->kind || f->kinds[e->kind]);
#undef MATCHES
}

/* Adds the tags of one object of the event. `all` is all zero before the first. */
static void merge_tags(struct index_entry *all, const struct event *e, const struct event *object)
{
    char number[NUMBER_TEXT_MAX];
    struct span name =
        e->is_of_set ? span_of(number, number_text((double)e->number, number)) : e->object;
    struct index_entry one =
        tags_of_names(object->project, timeline_scope_of(e), project_name_of(object->object), name);
    one.kind = (event_first_of_kind(e->kind) + 1) & 255;
    *all = all->kind ? *all : one;
    all->project = all->project == one.project ? all->project : 0;
    all->scope = all->scope == one.scope ? all->scope : 0;
    all->folder = all->folder == one.folder ? all->folder : 0;
}

/* The events of one write have the same name, and the same word for their kind. */
static struct index_entry tags_of(const struct event *events, size_t n)
{
    struct index_entry all = { 0 };
    struct event object;
    for (const struct event *e = events; n && e < events + n; e++) {
        if (!e->is_of_set)
            merge_tags(&all, e, e);
        for (size_t i = 0; e->is_of_set && i < e->keys.n; i++)
            if (event_subject_of_key(e->keys.items[i], &object))
                merge_tags(&all, e, &object);
    }
    return all;
}

/* ---- adding writes ---- */

/* Adds the log's entries from its end, up to one that an earlier write has added. */
static void add_log(struct timeline_index *x, uint64_t key, struct events log)
{
    for (size_t end = log.n, start; end; end = start) {
        for (start = end - 1; start && log.items[start - 1].at_ms == log.items[start].at_ms;)
            start--;
        struct index_entry e = tags_of(log.items + start, end - start);
        e.at_ms = log.items[start].at_ms;
        e.key = key;
        if (!insert(x, e))
            return;
    }
}

/* Returns what it has cost. */
static size_t add_write(struct timeline_index *x, const struct kv *kv, const struct kv_version *v)
{
    struct span key = kv_key(v);
    if (!event_key_has_events(key))
        return 1;
    struct event subject;
    struct events events = { &subject, 1 }, log = events_outline_log(kv, v, &x->scratch);
    bool is_object = event_subject_of_key(key, &subject), is_entry = true;
    bool is_costly = !is_object && event_is_costly(kv, v, &x->scratch);
    if (is_costly) {
        events.n = 0;
    } else if (!is_object) {
        events = events_of_past_write(kv, v, &x->scratch);
        /* A write that regions have stored twice has its events once the first is compacted. */
        is_entry = events.n || (v->stamped && !v->tombstone &&
                                !span_starts(key, keys_prefix(KEYS_ROLLOUT_STATE)));
    }
    struct index_entry e = tags_of(events.items, events.n);
    if (is_costly)
        e.kind = (event_first_of_kind(EVENT_DRAFT_PROPOSED) + 1) & 255;
    e.at_ms = arrival_ms(kv, v->mod_revision, kv_updated_ms(v));
    e.revision = v->mod_revision;
    e.key = kv_key_id(kv, key);
    e.sub =
        (kv_sub_revision(v) < INDEX_SUB_MAX ? kv_sub_revision(v) : INDEX_SUB_MAX) & INDEX_SUB_MAX;
    if (is_entry)
        insert(x, e);
    add_log(x, e.key, log);
    arena_reset(&x->scratch);
    return is_object && !log.n ? 1 : DERIVING_COST;
}

static void scan(struct timeline_index *x, const struct kv *kv)
{
    while (x->row < KEYS_COUNT && !event_key_has_events(keys_rows[x->row].prefix))
        x->row++;
    if (x->row == KEYS_COUNT)
        return;
    struct arena arena;
    struct kv_written page;
    size_t i = 0;
    arena_open(&arena, x->alloc);
    kv_written(kv, x->scanned.len ? buf_all(&x->scanned) : keys_rows[x->row].prefix,
               keys_prefix_end((enum keys_prefix_id)x->row), INT64_MIN, INT64_MAX, &arena, &page);
    for (size_t cost = 0, n; i < page.n && cost < STEP_COST; i += n) {
        for (n = 1;
             i + n < page.n && kv_same_key(page.items[i + n].version, page.items[i].version);)
            n++;
        for (size_t k = i + n; k-- > i;) /* oldest first */
            cost += add_write(x, kv, page.items[k].version);
    }
    buf_reset(&x->scanned);
    if (i < page.n || !page.over)
        buf_span(&x->scanned, i < page.n ? kv_key(page.items[i].version) : page.next);
    else
        x->row++;
    arena_close(&arena);
}

void timeline_index_note(struct timeline_index *x, const struct kv_change *changes, size_t n)
{
    for (size_t i = 0; i < n && !x->next.revision; i++)
        if (event_key_has_events(kv_key(changes[i].now)))
            x->next = (struct kv_cursor){ changes[i].now->mod_revision, 0 };
}

static void follow(struct timeline_index *x, const struct kv *kv)
{
    enum { BATCH = 32 };
    const struct kv_version *writes[BATCH];
    if (x->next.revision < kv_compact_revision(kv)) /* Only a scan finds what was missed. */
        timeline_index_reset(x);
    for (size_t cost = 0; x->next.revision && cost < STEP_COST;) {
        size_t n = kv_past(kv, &x->next, writes, BATCH);
        for (size_t i = 0; i < n; i++)
            cost += add_write(x, kv, writes[i]);
        x->next.revision = n == BATCH ? x->next.revision : 0;
    }
}

/* ---- sweeping ---- */

const struct kv_version *timeline_index_write(const struct kv *kv, const struct index_entry *e)
{
    enum { WRITES_MAX = 4 }; /* of one key in one revision that are told apart */
    const struct kv_version *v[WRITES_MAX];
    struct span key = kv_key_by_id(kv, e->key);
    for (size_t i = 0, n = key.len ? kv_versions(kv, key, e->revision, v, WRITES_MAX) : 0; i < n;
         i++)
        if (v[i]->mod_revision == e->revision &&
            (kv_sub_revision(v[i]) == e->sub || e->sub == INDEX_SUB_MAX))
            return v[i];
    return NULL;
}

static bool log_has(const struct kv *kv, const struct kv_version *v, int64_t at_ms,
                    struct arena *arena)
{
    struct events log = events_outline_log(kv, v, arena);
    while (log.n && log.items[log.n - 1].at_ms != at_ms)
        log.n--;
    arena_reset(arena);
    return log.n;
}

static bool is_alive(struct timeline_index *x, const struct kv *kv, const struct index_entry *e)
{
    if (e->revision)
        return e->revision > kv_compact_revision(kv) || timeline_index_write(kv, e);
    struct span key = kv_key_by_id(kv, e->key);
    const struct kv_version *oldest = key.len ? event_oldest_write(kv, key) : NULL;
    return oldest && (e->at_ms >= kv_updated_ms(oldest) ||
                      log_has(kv, kv_get(kv, key, 0), e->at_ms, &x->scratch) ||
                      log_has(kv, oldest, e->at_ms, &x->scratch));
}

/* Removes the dead entries of one block, and joins it with the next one if both fit. */
static void sweep(struct timeline_index *x, const struct kv *kv, size_t i)
{
    struct block *b = x->blocks.items[i];
    struct block *next = i + 1 < x->blocks.n ? x->blocks.items[i + 1] : NULL;
    size_t kept = 0;
    for (size_t k = 0; k < b->n; k++)
        if (is_alive(x, kv, &b->items[k]))
            b->items[kept++] = b->items[k];
    x->n -= b->n - kept;
    b->n = kept;
    if (next && kept + next->n <= BLOCK_ENTRIES) {
        memcpy(b->items + kept, next->items, next->n * sizeof(*b->items));
        b->n += next->n;
        i++;
    } else if (kept) {
        return;
    }
    mem_free(x->alloc, x->blocks.items[i], sizeof(*b));
    memmove(x->blocks.items + i, x->blocks.items + i + 1, (--x->blocks.n - i) * sizeof(b));
}

void timeline_index_tick(struct timeline_index *x)
{
    x->sweeps += SWEEPS_PER_TICK;
}

bool timeline_index_step(struct timeline_index *x, const struct kv *kv)
{
    if (x->next.revision)
        follow(x, kv);
    if (x->row < KEYS_COUNT)
        scan(x, kv);
    if (!x->unswept && x->swept_revision != kv_compact_revision(kv)) {
        x->swept_revision = kv_compact_revision(kv);
        x->unswept = x->blocks.n;
    }
    x->sweeps = x->unswept && x->row == KEYS_COUNT ? x->sweeps : 0;
    if (x->sweeps) {
        x->sweeps--;
        sweep(x, kv, --x->unswept);
    }
    return x->next.revision || x->row < KEYS_COUNT || x->sweeps;
}

/* ---- reading ---- */

bool timeline_index_has(const struct timeline_index *x, int64_t revision)
{
    return x->row == KEYS_COUNT && (!x->next.revision || x->next.revision > revision);
}

bool timeline_index_list(const struct timeline_index *x, const struct index_filter *f,
                         struct index_entry *from, struct index_entry *out, size_t *n)
{
    size_t max = *n, looks = 0;
    *n = 0;
    if (!x->blocks.n)
        return false;
    size_t i = find_block(x, from);
    for (size_t at = count_before(x->blocks.items[i], from);; at = x->blocks.items[--i]->n) {
        for (const struct index_entry *e = x->blocks.items[i]->items + at; at--;) {
            if ((--e)->at_ms < f->since_ms)
                return false;
            if (matches(f, e))
                out[(*n)++] = *e;
            if (*n == max || ++looks == LOOKS_MAX) {
                *from = *e;
                return true;
            }
        }
        if (!i)
            return false;
    }
}
