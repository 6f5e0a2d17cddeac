/* Serves lagging watchers from history, within a time budget per event loop iteration. */
#include "node/streams/catch_up.h"
#include "core/keys/keys.h"
#include "core/region/table/table.h"
#include "node/host/host.h"

enum {
    CATCH_UP_US = 2000,      /* time budget per loop iteration */
    EXAMINED_PER_PASS = 256, /* waiting watchers examined per pass */
};

static bool starts_in_range(struct span prefix, struct span key, struct span end)
{
    return span_compare(key, prefix) < 0 &&
           (span_equal(end, SPAN("\0")) || span_compare(prefix, end) < 0);
}

static bool watches_shared_keys(const struct regions *regions, const struct watcher *w)
{
    const struct region_table *t = regions_current_table(regions);
    struct span key, end;
    watch_range(w, &key, &end);
    for (size_t i = 0; t && i < t->n_rules; i++)
        if (starts_in_range(t->rules[i].prefix, key, end))
            return true;
    for (size_t i = 0; keys_is_reserved(key) && i < KEYS_COUNT; i++)
        if (keys_rows[i].region != KEYS_REGION_LOCAL &&
            starts_in_range(keys_rows[i].prefix, key, end))
            return true;
    return region_get_key_placement(regions, key).kind != REGION_LOCAL;
}

int64_t watcher_rejoin_compact_revision(const struct node *n, const struct watcher *w)
{
    const struct machine *m = &n->machine;
    const struct kv_version *v = m->regions ? kv_get(m->kv, MACHINE_REJOIN_KEY, 0) : NULL;
    return v && w->next_revision < v->mod_revision && watches_shared_keys(m->regions, w)
               ? v->mod_revision
               : 0;
}

/* Sends a watcher of a single key its missed events. Unlike range watchers, it does not share a
 * history read. */
static void read_single_key(struct node *n, struct watcher_catch_up *c, struct watcher *w)
{
    struct watch_batch batch;
    bool compacted;
    watch_catch_up_one_watcher(c->hub, n->machine.kv, w, &n->apply, &batch, &compacted);
    bool synced = w->synced;
    if (batch.n)
        c->tell(n, &batch);
    if (compacted)
        c->lost(n, w);
    else if (synced && w->synced)
        c->level(n, w);
    c->told(n);
    arena_reset(&n->apply);
}

/* Resumes the waiting watchers that have queue space. Returns true if some waiting watchers have
 * not been examined yet. */
static bool resume_waiting(struct node *n, struct watcher_catch_up *c)
{
    struct watch_stats stats;
    watch_stats(c->hub, &stats);
    if (n->state.room)
        c->idle = 0;
    for (int i = 0; i < EXAMINED_PER_PASS && c->idle < (size_t)stats.waiting; i++) {
        struct watcher *w = watch_next_unsynced(c->hub);
        if (!w)
            return false;
        c->idle++;
        if (!c->has_room(w))
            continue;
        if (watcher_rejoin_compact_revision(n, w)) {
            c->idle = 0;
            c->lost(n, w);
            c->told(n);
            arena_reset(&n->apply);
            continue;
        }
        if (watch_is_on_key_range(w) && !watch_resume_catch_up(c->hub, w))
            continue;
        c->idle = 0;
        if (watch_is_on_key_range(w))
            continue;
        read_single_key(n, c, w);
        if (!loop_left(n->loop))
            return true;
    }
    return c->idle < (size_t)stats.waiting;
}

static bool read_ranges(struct node *n, struct watcher_catch_up *c)
{
    struct watch_news events;
    if (!watch_read_history_step(c->hub, n->machine.kv, &n->apply, &events))
        return false;
    for (size_t i = 0; i < events.n; i++)
        c->tell(n, &events.batches[i]);
    for (size_t i = 0; i < events.n_synced; i++)
        c->level(n, events.synced[i]);
    for (size_t i = 0; i < events.n_compacted; i++)
        c->lost(n, events.compacted[i]);
    c->told(n);
    arena_reset(&n->apply);
    /* Retry all waiting watchers. Range watchers share a limited number of history scans, and this
     * step may have freed one. */
    c->idle = 0;
    return true;
}

bool catch_up_lagging_watchers_step(struct node *n, struct watcher_catch_up *c)
{
    bool more;
    if (watch_has_no_catch_up_work(c->hub))
        return false;
    loop_spend(n->loop, CATCH_UP_US);
    do {
        more = resume_waiting(n, c);
        more = read_ranges(n, c) || more;
    } while (more && loop_left(n->loop));
    return more;
}
