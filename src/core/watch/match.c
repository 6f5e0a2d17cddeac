/* Matches changes to watchers. Changes are looked up by key, and the results are grouped by
 * watcher.
 *
 * Each distinct range gets its own list of changes, so thousands of overlapping ranges would
 * multiply the cost of one large revision. A match therefore defers the ranges that exceed its
 * limit. Their watchers fall behind, and read the changes from history in later steps. */
#include "base/check.h"
#include "core/watch/watch_int.h"

enum {
    FILTERS = 4, /* combinations of no_put and no_delete */
    /* One binary search in the sorted changes costs as much as this many lookups in the watcher
     * index. */
    SEARCH_COST = 20,
    /* A match lists at most HITS_PER_CHANGE hits for each change, plus HITS_EXTRA. One range can
     * never exceed this alone, so every match makes progress. */
    HITS_PER_CHANGE = 4,
    HITS_EXTRA = 100000,
};

bool watch_change_passes_filters(const struct watcher *w, const struct kv_change *c)
{
    return !(c->now->tombstone ? w->no_delete : w->no_put);
}

/* Consecutive changes that match one watched key or range. */
struct hit {
    size_t from, n; /* `from` is an index into the matcher's changes */
    struct hit *next;
};

/* A watched key or range that at least one change matches. Watchers with the same filters (no_put,
 * no_delete) share one list of changes. Each list is built on first use. */
struct touched {
    struct group *group;
    struct hit *first, *last;
    size_t n_hits;
    size_t next_deferred; /* links the deferred ranges; see watch_matcher.deferred */
    const struct kv_change **changes[FILTERS];
    size_t n_changes[FILTERS];
};

struct watch_matcher {
    struct watch_hub *hub; /* NULL if no range may be deferred */
    size_t n_hits;         /* the total of all keys and ranges that are not deferred */
    /* 1 + the place in `touched` of the first deferred range that is still in the index, or 0. */
    size_t deferred;
    size_t n_deferred_watchers;
    struct index *index;
    struct arena *arena;
    const struct kv_change *changes;
    size_t n_changes;
    size_t at;      /* index of the change being matched */
    size_t matches; /* index matches found since the last match_next_run */
    /* Used when reading history. Each stored version that matches a watcher is converted to a
     * change and appended here. `changes` then points to this array. */
    struct kv_change *past;
    size_t cap_past;
    const struct kv *kv;
    const struct kv_version *version;
    struct touched *touched;
    size_t n, cap;
    struct watch_batch *batches;
    size_t n_batches, cap_batches;
};

void *watch_matcher_grow_array(struct arena *arena, void *items, size_t n, size_t *cap, size_t size)
{
    if (n < *cap)
        return items;
    *cap = *cap ? *cap * 2 : 8;
    void *more = arena_alloc(arena, *cap * size);
    if (n)
        memcpy(more, items, n * size);
    return more;
}

static void append_hit(struct watch_matcher *m, struct group *g, size_t from, size_t n)
{
    struct touched *t =
        g->slot < m->n && m->touched[g->slot].group == g ? &m->touched[g->slot] : NULL;
    if (t && t->last->from + t->last->n == from) {
        t->last->n += n;
        t->n_hits += n;
        return;
    }
    struct hit *hit = ARENA_NEW(m->arena, struct hit);
    hit->from = from;
    hit->n = n;
    if (!t) {
        CHECK(m->n < UINT32_MAX);
        m->touched =
            watch_matcher_grow_array(m->arena, m->touched, m->n, &m->cap, sizeof(*m->touched));
        g->slot = (uint32_t)m->n++;
        m->touched[g->slot] = (struct touched){ .group = g, .first = hit };
    } else {
        m->touched[g->slot].last->next = hit;
    }
    m->touched[g->slot].last = hit;
    m->touched[g->slot].n_hits += n;
}

/* Returns false if the hit exceeds the match's limit, so that its range is deferred. */
static bool add_hit(struct watch_matcher *m, struct group *g, size_t from, size_t n)
{
    append_hit(m, g, from, n);
    m->n_hits += n;
    if (!m->hub || g->kind == GROUP_SINGLE ||
        m->n_hits <= HITS_PER_CHANGE * m->n_changes + HITS_EXTRA)
        return true;
    struct touched *t = &m->touched[g->slot];
    m->n_hits -= t->n_hits;
    t->next_deferred = m->deferred;
    m->deferred = g->slot + 1;
    return false;
}

static void defer_watcher(struct watch_matcher *m, struct watcher *w)
{
    m->n_deferred_watchers++;
    if (!w->synced) {
        watch_pause_catch_up(m->hub, w);
        return;
    }
    int64_t revision = m->changes[0].now->mod_revision;
    bool awaits = w->awaits;
    watch_mark_unsynced(m->hub, w, w->next_revision > revision ? w->next_revision : revision);
    w->awaits = awaits && w->next_revision > revision;
}

/* Moves the watchers of deferred ranges out of the index. This must follow each search of the
 * index, because the index cannot change during a search. */
static void remove_deferred_ranges(struct watch_matcher *m)
{
    while (m->deferred) {
        struct touched *t = &m->touched[m->deferred - 1];
        struct group *g = t->group;
        m->deferred = t->next_deferred;
        t->group = NULL;
        for (bool last = false; !last;) { /* the group is freed with its last watcher */
            last = g->first->after == g->first;
            defer_watcher(m, &g->first->public);
        }
    }
}

static void on_group_matched(struct group *g, void *context)
{
    struct watch_matcher *m = context;
    if (m->at == m->n_changes) {
        m->changes = m->past = watch_matcher_grow_array(m->arena, m->past, m->n_changes,
                                                        &m->cap_past, sizeof(*m->past));
        m->past[m->n_changes++] = kv_change_of(m->kv, m->version);
    }
    m->matches++;
    (void)add_hit(m, g, m->at, 1);
}

/* Builds the list of t's changes that pass the watcher's filters. Watchers may share such a list
 * only if they have the same key range and the same filters. The reason is that encoders identify a
 * batch of events by the address of its list. */
static void list_changes(struct watch_matcher *m, struct touched *t, const struct watcher *w,
                         size_t filter)
{
    size_t passing = t->n_hits;
    for (const struct hit *h = t->first; h && filter; h = h->next)
        for (size_t i = h->from; i < h->from + h->n; i++)
            passing -= !watch_change_passes_filters(w, &m->changes[i]);
    t->changes[filter] = ARENA_ARRAY(m->arena, const struct kv_change *, passing ? passing : 1);
    for (const struct hit *h = t->first; h; h = h->next)
        for (size_t i = h->from; i < h->from + h->n; i++)
            if (watch_change_passes_filters(w, &m->changes[i]))
                t->changes[filter][t->n_changes[filter]++] = &m->changes[i];
}

/* Returns how many of the changes precede the watcher's start revision; usually none. */
static size_t before_start(const struct watcher *w, const struct kv_change **changes, size_t n)
{
    size_t i = 0;
    while (i < n && changes[i]->now->mod_revision < w->next_revision)
        i++;
    return i;
}

static void emit(struct watch_matcher *m, struct touched *t, int64_t revision)
{
    struct entry *e = t->group->first;
    do {
        struct watcher *w = &e->public;
        e = e->after;
        if (w->next_revision > revision)
            continue;
        size_t filter = (size_t)w->no_put + 2 * (size_t)w->no_delete;
        if (!t->changes[filter])
            list_changes(m, t, w, filter);
        size_t from = before_start(w, t->changes[filter], t->n_changes[filter]);
        if (from == t->n_changes[filter])
            continue;
        m->batches = watch_matcher_grow_array(m->arena, m->batches, m->n_batches, &m->cap_batches,
                                              sizeof(*m->batches));
        m->batches[m->n_batches++] =
            (struct watch_batch){ w, t->changes[filter] + from, t->n_changes[filter] - from };
        w->next_revision = revision + 1;
        w->awaits = false;
    } while (e != t->group->first);
}

static uint64_t seq_of(const struct watch_batch *b)
{
    return entry_of(b->watcher)->seq;
}

static size_t run_length(const struct watch_batch *b, size_t n)
{
    size_t i = 1;
    while (i < n && seq_of(&b[i - 1]) < seq_of(&b[i]))
        i++;
    return i < n ? i : n;
}

/* Sorts the event batches by watcher, with a natural merge sort. The batches of each watched key or
 * range are already in order. */
static void sort(struct watch_matcher *m)
{
    if (run_length(m->batches, m->n_batches) == m->n_batches)
        return;
    struct watch_batch *from = m->batches;
    struct watch_batch *to = ARENA_ARRAY(m->arena, struct watch_batch, m->n_batches);
    for (size_t runs = 0; runs != 1;) {
        runs = 0;
        for (size_t at = 0; at < m->n_batches; runs++) {
            size_t a = at, a_end = a + run_length(from + a, m->n_batches - a);
            size_t b = a_end, b_end = b + run_length(from + b, m->n_batches - b);
            for (; at < b_end; at++)
                to[at] = b == b_end || (a < a_end && seq_of(&from[a]) < seq_of(&from[b]))
                             ? from[a++]
                             : from[b++];
        }
        struct watch_batch *swap = from;
        from = to;
        to = swap;
    }
    m->batches = from;
}

struct watch_matcher *watch_matcher_open(struct watch_hub *hub, struct index *x,
                                         struct arena *arena)
{
    struct watch_matcher *m = ARENA_NEW(arena, struct watch_matcher);
    m->hub = x != &hub->index || hub->defers_synced ? hub : NULL;
    m->index = x;
    m->arena = arena;
    return m;
}

void watch_matcher_find_past(struct watch_matcher *m, const struct kv *kv,
                             const struct kv_version *v)
{
    m->at = m->n_changes;
    m->kv = kv;
    m->version = v;
    index_find(m->index, kv_key(v), on_group_matched, m);
    remove_deferred_ranges(m);
}

void watch_matcher_remove_watcher_group(struct watch_matcher *m, const struct group *g)
{
    if (g->slot >= m->n || m->touched[g->slot].group != g)
        return;
    m->touched[g->slot].group = NULL;
    m->n_hits -= m->touched[g->slot].n_hits;
}

void watch_matcher_build_event_batches(struct watch_matcher *m, int64_t revision,
                                       struct watch_batch **out, size_t *n_out)
{
    for (size_t i = 0; i < m->n; i++)
        if (m->touched[i].group)
            emit(m, &m->touched[i], revision);
    sort(m);
    *out = m->batches;
    *n_out = m->n_batches;
}

/* ---- matching many changes at once, as runs of ascending keys ---- */

struct runs {
    struct watch_matcher *match;
    const struct kv_change *changes;
    size_t n;
    const size_t *starts;
    size_t n_starts;
};

/* Returns the index of the first change in [low, high) whose key is at least `key`. */
static size_t find_change(const struct runs *r, size_t low, size_t high, struct span key)
{
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (span_compare(kv_key(r->changes[middle].now), key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void match_group_in_runs(struct group *g, void *context)
{
    struct runs *r = context;
    for (size_t i = 0; i < r->n_starts; i++) {
        size_t end = i + 1 < r->n_starts ? r->starts[i + 1] : r->n;
        size_t from = find_change(r, r->starts[i], end, group_key(g));
        if (g->kind == GROUP_RANGE)
            end = find_change(r, from, end, group_range_end(g));
        else if (g->kind == GROUP_SINGLE)
            end = from + (from < end && group_covers(g, kv_key(r->changes[from].now)));
        if (from < end && !add_hit(r->match, g, from, end - from))
            return;
    }
}

/* Finds the run of changes with ascending keys that starts at m->at. If the run is long enough,
 * matches each watched key or range against it by binary search. When many watched ranges overlap,
 * this is faster than an index lookup for each changed key. */
static void match_next_run(struct watch_matcher *m)
{
    size_t end = m->at + 1;
    while (end < m->n_changes &&
           span_compare(kv_key(m->changes[end - 1].now), kv_key(m->changes[end].now)) < 0)
        end++;
    m->matches = 0;
    if (end - m->at < SEARCH_COST)
        return;
    index_each(m->index, match_group_in_runs, &(struct runs){ m, m->changes, end, &m->at, 1 });
    remove_deferred_ranges(m);
    m->at = end;
}

size_t watch_match_changes(struct watch_hub *hub, const struct kv_change *changes, size_t n,
                           struct arena *arena, struct watch_batch **out, size_t *n_out)
{
    struct watch_matcher *m = watch_matcher_open(hub, &hub->index, arena);
    int64_t revision = n ? changes[0].now->mod_revision : 0;
    if (hub->n == hub->n_behind)
        n = 0; /* there are no synced watchers */
    size_t search_cost = SEARCH_COST * (hub->index.n_singles + (size_t)hub->index.n_ranges);
    m->changes = changes;
    m->n_changes = n;
    while (m->at < n) {
        CHECK(changes[m->at].now->mod_revision == revision);
        index_find(m->index, kv_key(changes[m->at].now), on_group_matched, m);
        remove_deferred_ranges(m);
        m->at++;
        if (m->matches > search_cost)
            match_next_run(m);
    }
    watch_matcher_build_event_batches(m, revision, out, n_out);
    return m->n_deferred_watchers;
}

size_t watch_match_sorted_changes(struct watch_hub *hub, const struct kv_change *changes, size_t n,
                                  const size_t *runs, size_t n_runs, struct arena *arena,
                                  struct watch_batch **out, size_t *n_out)
{
    size_t groups = hub->index.n_singles + (size_t)hub->index.n_ranges;
    if (!n_runs || n_runs > n / SEARCH_COST / (groups + 1))
        return watch_match_changes(hub, changes, n, arena, out, n_out);
    struct runs r = { watch_matcher_open(hub, &hub->index, arena), changes, n, runs, n_runs };
    r.match->changes = changes;
    r.match->n_changes = n;
    index_each(&hub->index, match_group_in_runs, &r);
    remove_deferred_ranges(r.match);
    watch_matcher_build_event_batches(r.match, changes[0].now->mod_revision, out, n_out);
    return r.match->n_deferred_watchers;
}
