#include "core/watch/watch.h"
#include "base/check.h"
#include "core/watch/watch_int.h"

struct watch_hub *watch_open(struct alloc *alloc)
{
    struct watch_hub *hub = mem_zero(alloc, sizeof(*hub));
    hub->alloc = alloc;
    index_open(&hub->index, alloc);
    index_open(&hub->waiting, alloc);
    for (size_t i = 0; i < RUNS; i++) {
        index_open(&hub->runs[i].index, alloc);
        arena_open(&hub->runs[i].arena, alloc);
    }
    return hub;
}

void watch_allow_deferral(struct watch_hub *hub)
{
    hub->defers_synced = true;
}

void watch_close(struct watch_hub *hub)
{
    if (!hub)
        return;
    index_close(&hub->index);
    index_close(&hub->waiting);
    for (size_t i = 0; i < RUNS; i++) {
        index_close(&hub->runs[i].index);
        arena_close(&hub->runs[i].arena);
    }
    mem_free(hub->alloc, hub, sizeof(*hub));
}

struct watcher *watch_add(struct watch_hub *hub, const struct watch_spec *spec,
                          int64_t revision_now)
{
    struct entry *e = mem_alloc(hub->alloc, sizeof(*e));
    int64_t next = spec->start_revision > 0 ? spec->start_revision : revision_now + 1;
    bool synced = next > revision_now;
    *e = (struct entry){
        .public = { .owner = spec->owner,
                    .id = spec->id,
                    .next_revision = next,
                    .synced = synced,
                    .prev_kv = spec->prev_kv,
                    .no_put = spec->no_put,
                    .no_delete = spec->no_delete,
                    .progress = spec->progress,
                    .fragment = spec->fragment,
                    .awaits = spec->start_revision > revision_now },
        .seq = hub->seq++,
    };
    /* etcd v3rpc/watch.go: no key is the smallest one. */
    index_add(synced ? &hub->index : &hub->waiting, e, spec->key.len ? spec->key : SPAN("\0"),
              spec->range_end);
    hub->n++;
    if (!synced)
        watch_add_unsynced_watcher(hub, e);
    return &e->public;
}

bool watch_is_level(const struct watcher *w, int64_t revision_now)
{
    return w->synced && (!w->awaits || w->next_revision <= revision_now);
}

void watch_range(const struct watcher *w, struct span *key, struct span *range_end)
{
    const struct group *g = ((const struct entry *)(const void *)w)->group;
    *key = group_key(g);
    *range_end = group_range_end(g);
}

void watch_remove(struct watch_hub *hub, struct watcher *w)
{
    struct entry *e = entry_of(w);
    if (w->synced)
        index_remove(&hub->index, e);
    else
        watch_remove_unsynced_watcher(hub, e);
    mem_free(hub->alloc, e, sizeof(*e));
    CHECK(hub->n > 0);
    hub->n--;
}

void watch_stats(const struct watch_hub *hub, struct watch_stats *out)
{
    *out = (struct watch_stats){ hub->n, hub->n_behind, hub->index.n_ranges + hub->waiting.n_ranges,
                                 hub->n_waiting };
    for (size_t i = 0; i < RUNS; i++)
        out->ranges += hub->runs[i].index.n_ranges;
}

static void count_group(struct group *g, void *context)
{
    int64_t *n = context;
    const struct entry *e = g->first;
    do {
        (*n)++;
        e = e->after;
    } while (e != g->first);
}

int64_t watch_count(const struct watch_hub *hub, struct span key)
{
    int64_t n = 0;
    index_find(&hub->index, key, count_group, &n);
    index_find(&hub->waiting, key, count_group, &n);
    for (size_t i = 0; i < RUNS; i++)
        index_find(&hub->runs[i].index, key, count_group, &n);
    return n;
}
