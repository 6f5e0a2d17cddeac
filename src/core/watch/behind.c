/* Catches up watchers that are behind the current revision (unsynced watchers). Each of them either
 * waits for buffer space or belongs to a run: a set of watchers that read history together from one
 * position.
 *
 * A run has its own index of watchers. A past change is matched against that index, just as a new
 * change is matched against the index of synced watchers. So history is read once per run, and each
 * watcher costs only the events that it receives. A watcher whose revision is far from a run's
 * position joins another run, or waits until a run is free. */
#include "base/check.h"
#include "core/watch/watch_int.h"

enum {
    /* A lagging watcher joins an existing scan of the history (struct run) if that scan is at most
     * this many revisions behind the watcher. Waiting for the scan to arrive is then cheaper than
     * starting another. */
    JOIN_DISTANCE_MAX = 10000,
    MOVE_MAX = 500, /* The most watchers that one step moves from one watcher index to another. */
    INITIAL_STEP = 128,
    LONG_STEP = 2000, /* changes read per step from a revision that is too large for one step */
    /* If a step yields more events than this, the next step reads less history. */
    STEP_EVENTS_MAX = 4096,
};

/* ---- circular lists, in arrival order ---- */

static void ring_add_key(struct entry **first, struct entry *e)
{
    if (!*first) {
        *first = e->behind_before = e->behind_after = e;
        return;
    }
    e->behind_after = *first;
    e->behind_before = (*first)->behind_before;
    e->behind_before->behind_after = (*first)->behind_before = e;
}

static void ring_remove(struct entry **first, struct entry *e)
{
    if (*first == e)
        *first = e->behind_after == e ? NULL : e->behind_after;
    e->behind_before->behind_after = e->behind_after;
    e->behind_after->behind_before = e->behind_before;
    e->behind_before = e->behind_after = NULL;
}

/* ---- moving watchers between states ---- */

static void wait_begin(struct watch_hub *hub, struct entry *e)
{
    ring_add_key(&hub->turn, e);
    hub->n_waiting++;
}

static void wait_end(struct watch_hub *hub, struct entry *e)
{
    ring_remove(&hub->turn, e);
    hub->n_waiting--;
}

static struct run *run_of(struct watch_hub *hub, const struct entry *e)
{
    return e->public.run ? &hub->runs[e->public.run - 1] : NULL;
}

/* Records that a watcher has had all its events before `revision`. */
static void advance_to(struct watcher *w, int64_t revision)
{
    if (w->next_revision >= revision)
        return;
    w->next_revision = revision;
    w->awaits = false;
}

static void run_leave(struct watch_hub *hub, struct entry *e)
{
    struct run *r = run_of(hub, e);
    advance_to(&e->public, r->next);
    ring_remove(&r->first, e);
    e->public.run = 0;
    if (r->match && e->after == e)
        watch_matcher_remove_watcher_group(r->match, e->group);
}

void watch_add_unsynced_watcher(struct watch_hub *hub, struct entry *e)
{
    e->public.synced = false;
    hub->n_behind++;
    wait_begin(hub, e);
}

void watch_remove_unsynced_watcher(struct watch_hub *hub, struct entry *e)
{
    struct run *r = run_of(hub, e);
    CHECK(hub->n_behind > 0);
    hub->n_behind--;
    if (r)
        run_leave(hub, e);
    else
        wait_end(hub, e);
    index_remove(r ? &r->index : &hub->waiting, e);
}

void watch_pause_catch_up(struct watch_hub *hub, struct watcher *w)
{
    struct entry *e = entry_of(w);
    struct run *r = run_of(hub, e);
    if (!r)
        return;
    run_leave(hub, e);
    e->seq = hub->seq++;
    index_move(&r->index, &hub->waiting, e);
    wait_begin(hub, e);
}

void watch_mark_unsynced(struct watch_hub *hub, struct watcher *w, int64_t next_revision)
{
    struct entry *e = entry_of(w);
    CHECK(next_revision > 0);
    if (w->synced) {
        e->seq = hub->seq++;
        index_move(&hub->index, &hub->waiting, e);
        watch_add_unsynced_watcher(hub, e);
    }
    watch_pause_catch_up(hub, w);
    w->next_revision = next_revision;
    w->awaits = false;
}

/* Marks a watcher as synced. It has received every event up to revision `now`. */
static void mark_synced(struct watch_hub *hub, struct entry *e, int64_t now)
{
    struct run *r = run_of(hub, e);
    CHECK(!e->public.synced && hub->n_behind > 0);
    hub->n_behind--;
    if (r)
        run_leave(hub, e);
    else
        wait_end(hub, e);
    e->seq = hub->seq++;
    index_move(r ? &r->index : &hub->waiting, &hub->index, e);
    e->public.synced = true;
    advance_to(&e->public, now + 1);
}

struct watcher *watch_next_unsynced(struct watch_hub *hub)
{
    struct entry *e = hub->turn;
    if (!e)
        return NULL;
    hub->turn = e->behind_after;
    return &e->public;
}

int64_t watch_count_pending_revisions(const struct watch_hub *hub, int64_t revision_now)
{
    int64_t sum = 0;
    for (size_t i = 0; i <= RUNS; i++) {
        const struct entry *first = i ? hub->runs[i - 1].first : hub->turn, *e = first;
        int64_t next = i ? hub->runs[i - 1].next : 0;
        for (; e; e = e->behind_after == first ? NULL : e->behind_after) {
            int64_t from = e->public.next_revision < next ? next : e->public.next_revision;
            sum += from <= revision_now ? revision_now - from + 1 : 0;
        }
    }
    return sum;
}

/* ---- catching up one watcher ---- */

/* Reads the changes after the cursor. If a single key is watched, reads only that key's changes. */
static size_t read_history(const struct kv *kv, const struct group *g, struct kv_cursor *cursor,
                           struct kv_change *out, size_t max)
{
    return g->kind == GROUP_SINGLE ? kv_history_key(kv, group_key(g), cursor, out, max)
                                   : kv_history(kv, cursor, out, max);
}

struct past {
    struct kv_change *items;
    size_t n, cap;
};

/* Reads up to WATCH_CATCH_UP_MAX changes, starting at `revision`, without splitting a revision. The
 * first revision is read in full even if it exceeds the limit. Returns true if more changes
 * follow. */
static bool read_revisions(const struct kv *kv, const struct group *g, int64_t revision,
                           struct arena *arena, struct past *past)
{
    struct kv_cursor cursor = { .revision = revision };
    struct kv_change next;
    *past = (struct past){ ARENA_ARRAY(arena, struct kv_change, WATCH_CATCH_UP_MAX), 0,
                           WATCH_CATCH_UP_MAX };
    past->n = read_history(kv, g, &cursor, past->items, past->cap);
    if (past->n < past->cap || !read_history(kv, g, &cursor, &next, 1))
        return false;
    int64_t last = past->items[past->n - 1].now->mod_revision;
    if (next.now->mod_revision != last)
        return true;
    if (past->items[0].now->mod_revision != last) {
        while (past->items[past->n - 1].now->mod_revision == last)
            past->n--;
        return true;
    }
    bool more = true;
    for (; more && next.now->mod_revision == last;
         more = read_history(kv, g, &cursor, &next, 1) == 1) {
        past->items =
            watch_matcher_grow_array(arena, past->items, past->n, &past->cap, sizeof(*past->items));
        past->items[past->n++] = next;
    }
    return more;
}

void watch_catch_up_one_watcher(struct watch_hub *hub, const struct kv *kv, struct watcher *w,
                                struct arena *arena, struct watch_batch *out, bool *compacted)
{
    CHECK(!w->synced && w->next_revision > 0);
    watch_pause_catch_up(hub, w);
    const struct group *g = entry_of(w)->group;
    int64_t now = kv_revision(kv);
    *out = (struct watch_batch){ .watcher = w };
    *compacted = w->next_revision < kv_compact_revision(kv);
    if (*compacted)
        return;
    struct past past = { 0 };
    bool more = w->next_revision <= now && read_revisions(kv, g, w->next_revision, arena, &past);
    out->changes = ARENA_ARRAY(arena, const struct kv_change *, past.n);
    for (size_t i = 0; i < past.n; i++) {
        const struct kv_change *c = &past.items[i];
        CHECK(c->now->mod_revision >= w->next_revision);
        if (watch_change_passes_filters(w, c) && group_covers(g, kv_key(c->now)))
            out->changes[out->n++] = c;
    }
    if (more) {
        w->next_revision = past.items[past.n - 1].now->mod_revision + 1;
        return;
    }
    mark_synced(hub, entry_of(w), now);
}

/* ---- catching up sets of watchers that read history together ---- */

static void reset_run_match(struct watch_hub *hub, struct run *r)
{
    arena_close(&r->arena);
    arena_open(&r->arena, hub->alloc);
    r->match = NULL;
}

void watch_on_store_replaced(struct watch_hub *hub)
{
    for (size_t i = 0; i < RUNS; i++)
        reset_run_match(hub, &hub->runs[i]);
}

static struct run *nearest_run(struct watch_hub *hub, int64_t revision, struct run **free)
{
    struct run *best = NULL;
    *free = NULL;
    for (size_t i = 0; i < RUNS; i++) {
        struct run *r = &hub->runs[i];
        if (!r->first)
            *free = r;
        else if (!r->match && r->next <= revision && (!best || r->next > best->next))
            best = r;
    }
    return best;
}

bool watch_resume_catch_up(struct watch_hub *hub, struct watcher *w)
{
    struct entry *e = entry_of(w);
    struct run *free, *r = nearest_run(hub, w->next_revision, &free);
    CHECK(!w->synced && !w->run && watch_is_on_key_range(w));
    if (free && (!r || w->next_revision - r->next > JOIN_DISTANCE_MAX)) {
        r = free;
        reset_run_match(hub, r);
        r->next = w->next_revision;
        r->look = INITIAL_STEP;
    }
    if (!r)
        return false;
    wait_end(hub, e);
    e->seq = hub->seq++;
    index_move(&hub->waiting, &r->index, e);
    ring_add_key(&r->first, e);
    w->run = (uint8_t)(r - hub->runs + 1);
    return true;
}

bool watch_is_on_key_range(const struct watcher *w)
{
    return ((const struct entry *)(const void *)w)->group->kind != GROUP_SINGLE;
}

/* Call when the history that the watchers in `r` were reading has been compacted. Removes up to
 * MOVE_MAX of them from `r`. A watcher that still needs a compacted revision is reported in
 * events->compacted. The others go back to the waiting list. */
static void evict_from_run(struct watch_hub *hub, struct run *r, int64_t compact,
                           struct watch_news *events)
{
    for (size_t i = 0; i < MOVE_MAX && r->first; i++) {
        struct watcher *w = &r->first->public;
        watch_pause_catch_up(hub, w);
        if (w->next_revision < compact)
            events->compacted[events->n_compacted++] = w;
    }
}

static void sync_run(struct watch_hub *hub, struct run *r, int64_t now, struct watch_news *events)
{
    for (size_t i = 0; i < MOVE_MAX && r->first; i++) {
        struct watcher *w = &r->first->public;
        mark_synced(hub, r->first, now);
        events->synced[events->n_synced++] = w;
    }
}

/* Matches the next LONG_STEP changes of one very large revision against the watchers in `r`. A
 * compaction between two steps invalidates the matches collected so far, so the revision is then
 * read again from its start. */
static void read_large_revision(struct watch_hub *hub, struct run *r, const struct kv *kv,
                                struct arena *arena, struct watch_news *events)
{
    const struct kv_version **past = ARENA_ARRAY(arena, const struct kv_version *, LONG_STEP);
    hub->keeps = true;
    if (!r->match || r->compact != kv_compact_revision(kv)) {
        reset_run_match(hub, r);
        r->match = watch_matcher_open(hub, &r->index, &r->arena);
        r->cursor = (struct kv_cursor){ .revision = r->next };
        r->compact = kv_compact_revision(kv);
    }
    size_t n = kv_past(kv, &r->cursor, past, LONG_STEP), i = 0;
    for (; i < n && past[i]->mod_revision == r->next; i++)
        watch_matcher_find_past(r->match, kv, past[i]);
    if (n && i == n)
        return;
    struct watch_matcher *m = r->match;
    r->match = NULL;
    watch_matcher_build_event_batches(m, r->next, &events->batches, &events->n);
    r->next++;
}

/* Reads the next changes from history for the lagging watchers in `r`, and puts their events into
 * `events`. A step reads up to r->look changes, and delivers only whole revisions. If one revision
 * alone has more changes than that, it is read over several steps. */
static void read_step(struct watch_hub *hub, struct run *r, const struct kv *kv,
                      struct arena *arena, struct watch_news *events)
{
    struct kv_cursor cursor = { .revision = r->next };
    const struct kv_version **past = ARENA_ARRAY(arena, const struct kv_version *, r->look + 1);
    struct watch_matcher *m = watch_matcher_open(hub, &r->index, arena);
    size_t n = kv_past(kv, &cursor, past, r->look + 1), whole = n;
    int64_t next = kv_revision(kv) + 1;
    if (n > r->look) {
        next = past[n - 1]->mod_revision;
        while (whole && past[whole - 1]->mod_revision == next)
            whole--;
    }
    if (n && !whole) {
        read_large_revision(hub, r, kv, arena, events);
        return;
    }
    for (size_t i = 0; i < whole; i++)
        watch_matcher_find_past(m, kv, past[i]);
    r->next = next;
    watch_matcher_build_event_batches(m, next - 1, &events->batches, &events->n);
    size_t n_events = events->n;
    for (size_t i = 0; i < events->n; i++)
        n_events += events->batches[i].n;
    if (n_events > STEP_EVENTS_MAX)
        r->look = (r->look + 1) / 2;
    else if (n_events < STEP_EVENTS_MAX / 4 && r->look < WATCH_CATCH_UP_MAX)
        r->look *= 2;
}

bool watch_has_no_catch_up_work(const struct watch_hub *hub)
{
    return !hub->n_behind && !hub->keeps;
}

bool watch_read_history_step(struct watch_hub *hub, const struct kv *kv, struct arena *arena,
                             struct watch_news *news)
{
    struct run *r = NULL;
    *news = (struct watch_news){ .n = 0 };
    hub->keeps = false;
    for (size_t i = 0; i < RUNS; i++) {
        if (hub->runs[i].arena.block && (!hub->runs[i].match || !hub->runs[i].first))
            reset_run_match(hub, &hub->runs[i]);
        hub->keeps = hub->keeps || hub->runs[i].arena.block;
    }
    for (size_t i = 0; i < RUNS && !r; i++) {
        struct run *next = &hub->runs[hub->next_run++ % RUNS];
        r = next->first ? next : NULL;
    }
    if (!r)
        return false;
    if (r->next < kv_compact_revision(kv)) {
        news->compacted = ARENA_ARRAY(arena, struct watcher *, MOVE_MAX);
        evict_from_run(hub, r, kv_compact_revision(kv), news);
    } else if (r->next > kv_revision(kv)) {
        news->synced = ARENA_ARRAY(arena, struct watcher *, MOVE_MAX);
        sync_run(hub, r, kv_revision(kv), news);
    } else {
        if (r->match)
            read_large_revision(hub, r, kv, arena, news);
        else
            read_step(hub, r, kv, arena, news);
    }
    return true;
}
