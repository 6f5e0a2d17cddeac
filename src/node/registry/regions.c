/* Discovery across regions: the leader publishes this region's catalog once a second, and every
 * member mirrors the catalogs of the others (core/catalog/regions.h).
 *
 * The results of checks are published, but not their definitions. A region cannot publish while it
 * is joining, is being removed or has a wrong clock. A copy that is older than 3 s is the last
 * choice for failover. Until a joining region has its first copy, lookups that need another region
 * fail with 503 or SERVFAIL. Consistency levels and X-Confman-Age-Ms cover only local instances,
 * and a lookup with health=any does not fail over. */
#include "core/catalog/regions.h"
#include "base/check.h"
#include "base/format.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/registry/registry_int.h"
#include "node/replication/replication.h"

enum {
    STEP_US = 2000, /* time budget per step of loading or publishing */
    UNSETTLED_MS = 120000,
    WRITES_MAX = 1000, /* maximum catalog records published per second */
    /* Round-trip times are rounded to a multiple of this, so that jitter rarely reorders
     * regions. */
    DISTANCE_STEP_US = 10000,
    /* Added to the distance of a region that should get no traffic, so that it sorts last. It
     * exceeds any round-trip time measured in DISTANCE_STEP_US. */
    AVOIDED_DISTANCE = 1000000,
};

struct standing {
    bool was_up, avoided;
};

struct mirror {
    struct standing standing;
    char name[REGION_NAME_MAX + 1];
    struct catalog_mirror of;
    int64_t opened_ms;
};

/* A service that may have changed since it was last published to the other regions. */
struct stale {
    struct tree_node node;
    struct span ns, service;
    uint8_t names[];
};

struct remote {
    struct node *node;
    struct mirror mirrors[REGIONS_MAX];
    struct catalog_region items[REGIONS_MAX];
    /* The other regions' catalogs that queries may use. They are the first `view.n` entries of
     * `mirrors`; later entries are still loading. */
    struct catalog_regions view;
    size_t n_mirrors;
    bool loaded;      /* The first load is complete. */
    bool was_current; /* This member was up to date when it last looked at the region table. */
    char self[REGION_NAME_MAX + 1];
    struct buf loading; /* Key of the next published catalog record to load; empty when done. */
    /* A new leader scans all services to publish them to the other regions. This is the next key to
     * scan; empty when the scan is done. */
    struct buf scanning;
    struct tree stale; /* services to publish to the other regions in the next second */
    struct tree due;   /* services to publish in this second */
    size_t writes;     /* catalog records published in this second */
    bool leads;
    /* True if, at the last tick, this region was still waiting for its first copy of the other
     * regions' catalogs. */
    bool joining;
    struct standing standing;
    int64_t opened_ms, settled_ms;
    struct arena scratch;
    struct loop_timer timer;
};

const struct catalog_regions *registry_remote_catalogs(const struct node *n)
{
    const struct remote *r = n->state.registry->remote;
    return r && r->loaded ? &r->view : NULL;
}

/* Returns the region table, or NULL if this cluster is not one of its regions. */
static const struct region_table *own_table(const struct node *n)
{
    const struct region_table *t =
        n->state.registry->state ? regions_current_table(n->machine.regions) : NULL;
    return t && region_find_index_by_name(t, regions_local_name(n->machine.regions)) >= 0 ? t
                                                                                          : NULL;
}

/* True if this region has not yet received its initial copy of the service catalogs that the other
 * regions publish. Any other region can supply that copy, including the catalogs of regions that
 * are unreachable. */
static bool awaits_first_copy(const struct node *n)
{
    return region_key_awaits_initial_sync(n->machine.region, SPAN(CATALOG_PIECES));
}

bool registry_is_loading_remote_catalogs(const struct node *n)
{
    if (!registry_remote_catalogs(n))
        return own_table(n) != NULL;
    return n->state.registry->remote->joining && awaits_first_copy(n);
}

bool registry_lookup_awaits_remote(const struct node *n, struct span ns, struct span service,
                                   const struct span *tags, size_t n_tags)
{
    return service.len && registry_is_loading_remote_catalogs(n) &&
           !catalog_has_healthy_instance(
               catalog_find_service(registry_get_catalog_if_ready(n), ns, service), tags, n_tags);
}

bool registry_lacks_catalog_of_region(const struct node *n, struct span name)
{
    const struct region_table *t = own_table(n);
    const struct catalog_regions *all = registry_remote_catalogs(n);
    for (size_t i = 0; t && all && i < t->n_regions; i++) {
        struct span other = t->regions[i].name;
        if ((span_is(name, "*") || span_equal(name, other)) && !span_equal(other, all->self) &&
            !catalog_find_region(all, other))
            return true;
    }
    return false;
}

static int64_t longer(int64_t a_ms, int64_t b_ms)
{
    return a_ms > b_ms ? a_ms : b_ms;
}

int64_t registry_remote_staleness_ms(struct node *n, struct span region)
{
    struct span key = ARENA_JOIN(&n->turn, SPAN(CATALOG_PIECES), region, SPAN("/"));
    uint32_t group = region_get_key_placement(n->machine.regions, key).group;
    return longer(region_staleness_ms(n, region, group), region_catalog_read_only_ms(n, region));
}

struct span registry_datacenter(const struct node *n)
{
    struct span own = regions_local_name(n->machine.regions);
    return own.len ? own : span_text(n->params.datacenter);
}

bool registry_is_name_of_other_region(const struct node *n, struct span name)
{
    const struct regions *r = n->machine.regions;
    return regions_current_table(r) &&
           region_find_index_by_name(regions_current_table(r), name) >= 0 &&
           !span_equal(name, regions_local_name(r));
}

/* ---- publishing ---- */

static int compare_stale(const void *key, const struct tree_node *node)
{
    const struct stale *a = key, *b = (const struct stale *)node;
    int order = span_compare(a->ns, b->ns);
    return order ? order : span_compare(a->service, b->service);
}

static const struct tree_type stale_type = { .compare = compare_stale };

static void mark_stale(struct remote *r, struct span ns, struct span service)
{
    struct stale key = { .ns = ns, .service = service };
    if (!r->leads || !ns.len || !service.len || tree_find(&r->stale, &key))
        return;
    struct stale *s = mem_zero(&r->node->alloc, sizeof(*s) + ns.len + service.len);
    s->ns = span_of(memcpy(s->names, ns.data, ns.len), ns.len);
    s->service = span_of(memcpy(s->names + ns.len, service.data, service.len), service.len);
    tree_insert(&r->stale, s, &s->node);
}

static void free_stale(struct tree_node *node, void *alloc)
{
    struct stale *s = (struct stale *)node;
    mem_free(alloc, s, sizeof(*s) + s->ns.len + s->service.len);
}

/* Publishes one service to the other regions. If that needs any writes, the service is marked as
 * stale again, so that a later pass checks its published copy. That pass repeats any write that was
 * lost. */
static void publish_one(struct remote *r)
{
    struct node *n = r->node;
    struct stale *s = (struct stale *)tree_remove(&r->due, tree_first(&r->due));
    struct catalog_chunk_id of = { r->view.self, s->ns, s->service, 0 };
    struct kv_op *ops;
    size_t count = catalog_build_publish_ops(registry_get_catalog_if_ready(n), n->machine.kv, &of,
                                             &r->scratch, &ops);
    for (size_t i = 0; i < count; i++, r->writes++) {
        struct txn t = { .arena = &r->scratch, .ops = { ops[i] }, .n_ops = 1 };
        if (replica_propose_txn(n, &t) != ERR_OK)
            break;
    }
    if (count)
        mark_stale(r, s->ns, s->service);
    free_stale(&s->node, &n->alloc);
}

bool registry_is_first_publishing(const struct node *n)
{
    enum { FIRST_COPY_MS = 10000 };
    const struct remote *r = n->state.registry->remote;
    const struct region_table *t = own_table(n);
    if (!t || t->n_regions > 1)
        return false;
    return !r || (loop_now_ms(n->loop) - r->opened_ms < FIRST_COPY_MS &&
                  (!r->leads || r->scanning.len || r->stale.root || r->due.root));
}

/* Reads the next page of keys under a prefix. The cursor is empty after the last page. */
static struct kv_page next_page(struct remote *r, struct buf *cursor, struct span prefix,
                                size_t limit)
{
    const struct kv *kv = r->node->machine.kv;
    struct span end = kv_prefix_end(prefix, &r->scratch);
    struct kv_page page;
    CHECK(kv_page(kv, buf_all(cursor), end, kv_revision(kv), limit, &r->scratch, &page) == ERR_OK);
    buf_reset(cursor);
    buf_span(cursor, page.over ? SPAN_NONE : page.next);
    return page;
}

/* Marks the next page of services for publishing to the other regions. A new leader does not know
 * which published copies are outdated. It therefore scans all services that this region has
 * published, and then all that are registered. */
static void scan_some(struct remote *r)
{
    bool pieces = span_starts(buf_all(&r->scanning), SPAN(CATALOG_PIECES));
    struct span prefix = pieces ? SPAN(CATALOG_PIECES) : SPAN(CATALOG_SERVICES);
    struct kv_page page = next_page(r, &r->scanning, prefix, REGISTRY_STEP);
    for (size_t i = 0; i < page.n; i++) {
        struct span key = kv_key(page.items[i]);
        struct catalog_chunk_id piece;
        struct catalog_key_parts place;
        if (catalog_parse_exported_service_key(key, &piece) &&
            span_equal(piece.region, r->view.self))
            mark_stale(r, piece.ns, piece.service);
        else if (catalog_parse_key(key, CATALOG_SERVICES, &place))
            mark_stale(r, place.ns, place.service);
    }
    if (pieces && page.over)
        buf_text(&r->scanning, CATALOG_SERVICES);
}

/* ---- mirroring ---- */

static void apply_piece(struct remote *r, size_t first_mirror, const struct kv_version *before,
                        const struct kv_version *now)
{
    struct catalog_chunk_id p;
    if (!catalog_parse_exported_service_key(kv_key(now), &p))
        return;
    if (span_equal(p.region, r->view.self))
        mark_stale(r, p.ns, p.service);
    for (size_t i = first_mirror; i < r->n_mirrors; i++) {
        struct catalog_mirror *m = &r->mirrors[i].of;
        if (!span_is(p.region, r->mirrors[i].name))
            continue;
        catalog_mirror_apply_change(m, &p, before ? kv_value(before) : SPAN_NONE, kv_value(now),
                                    now->mod_revision, &r->scratch);
        subsystems_on_catalog_changed(r->node, m->catalog);
    }
}

static void rank(struct remote *r);

static void load_some(struct remote *r)
{
    struct kv_page page = next_page(r, &r->loading, SPAN(CATALOG_PIECES), 1);
    if (page.n)
        apply_piece(r, r->view.n, NULL, page.items[0]);
    if (page.over) {
        r->loaded = true;
        r->view.n = r->n_mirrors;
        rank(r);
        r->view.loaded_revision = kv_revision(r->node->machine.kv);
        service_feeds_mark_all_dirty(r->node);
    }
}

static void run_step(void *context)
{
    struct remote *r = context;
    struct node *n = r->node;
    loop_spend(n->loop, STEP_US);
    do {
        if (r->loading.len)
            load_some(r);
        else if (r->scanning.len)
            scan_some(r);
        else if (r->due.root && r->writes < WRITES_MAX && replica_is_caught_up_leader(n) &&
                 registry_get_catalog_if_ready(n))
            publish_one(r);
        else
            return;
        arena_reset(&r->scratch);
    } while (loop_left(n->loop));
    loop_timer_set(n->loop, &r->timer, loop_now_ms(n->loop) + 1);
}

/* Updates `s` with a region's current health. Returns true if service lookups should avoid the
 * region, because it is neither up nor degraded. */
static bool update_avoided(struct remote *r, enum region_health health, struct standing *s)
{
    int64_t now = loop_now_ms(r->node->loop);
    bool up = health <= REGION_IS_DEGRADED, before = s->avoided;
    s->avoided = !up;
    if (s->was_up && s->avoided != before)
        r->settled_ms = now + UNSETTLED_MS;
    s->was_up = s->was_up || up;
    r->view.unsettled = now < r->settled_ms;
    return s->avoided;
}

/* Returns how stale our copy `m` of a region's catalog may be. If the staleness is unknown, returns
 * a lower bound: the time since we created the copy. */
static int64_t age_of_copy_ms(const struct remote *r, const struct mirror *m)
{
    int64_t ms = registry_remote_staleness_ms(r->node, span_text(m->name));
    return ms == REGION_NEVER_MS ? loop_now_ms(r->node->loop) - m->opened_ms : ms;
}

/* Sorts the regions in r->view. Regions that should get traffic come before those that should be
 * avoided, and within each of these groups the nearest comes first. Regions that are silent or
 * cannot publish their catalog come last. */
static void rank(struct remote *r)
{
    struct catalog_region items[REGIONS_MAX];
    int64_t distances[REGIONS_MAX];
    bool moved = false;
    enum region_health own = region_health_status(r->node, r->view.self).health;
    r->view.avoided = update_avoided(r, own, &r->standing);
    r->view.degraded = own == REGION_IS_DEGRADED;
    for (size_t i = 0; i < r->view.n; i++) {
        struct span name = span_text(r->mirrors[i].name);
        enum region_health health = region_health_status(r->node, name).health;
        int64_t silence = region_ms_since_heartbeat(r->node, name);
        int64_t age = longer(silence, age_of_copy_ms(r, &r->mirrors[i]));
        /* `away` is how long the other region has been silent, or how long its catalog has been
         * read-only, whichever is longer. Replication lag is left out, because our own region may
         * be the cause of the lag. */
        int64_t away = longer(silence, region_catalog_read_only_ms(r->node, name));
        int64_t distance =
            away > CATALOG_AWAY_MS ? away : region_round_trip_us(r->node, name) / DISTANCE_STEP_US;
        bool avoided = update_avoided(r, health, &r->mirrors[i].standing);
        distance += avoided || away > CATALOG_AWAY_MS ? AVOIDED_DISTANCE : 0;
        size_t at = i;
        for (; at > 0 && distances[at - 1] > distance; at--) {
            items[at] = items[at - 1];
            distances[at] = distances[at - 1];
        }
        items[at] = (struct catalog_region){ name, r->mirrors[i].of.catalog, age, avoided,
                                             health == REGION_IS_DEGRADED };
        distances[at] = distance;
    }
    for (size_t i = 0; i < r->view.n; i++) {
        moved = moved || r->items[i].catalog != items[i].catalog;
        r->items[i] = items[i];
    }
    if (moved)
        service_feeds_mark_all_dirty(r->node);
}

/* ---- lifecycle ---- */

static void close_mirrors(struct node *n)
{
    struct remote *r = n->state.registry->remote;
    if (!r)
        return;
    loop_timer_clear(n->loop, &r->timer);
    for (size_t i = 0; i < r->n_mirrors; i++)
        catalog_remote_region_mirror_close(&r->mirrors[i].of);
    tree_walk(&r->stale, free_stale, &n->alloc);
    tree_walk(&r->due, free_stale, &n->alloc);
    buf_close(&r->loading);
    buf_close(&r->scanning);
    arena_close(&r->scratch);
    mem_free(&n->alloc, r, sizeof(*r));
    n->state.registry->remote = NULL;
}

static void open_mirrors(struct node *n, struct span self)
{
    CHECK(!n->state.registry->remote && self.len <= REGION_NAME_MAX);
    struct remote *r = n->state.registry->remote = mem_zero(&n->alloc, sizeof(*r));
    r->node = n;
    r->opened_ms = loop_now_ms(n->loop);
    r->view.self = span_of(memcpy(r->self, self.data, self.len), self.len);
    r->view.items = r->items;
    r->stale.type = r->due.type = &stale_type;
    r->timer = (struct loop_timer){ .callback = run_step, .context = r };
    arena_open(&r->scratch, &n->alloc);
    buf_open(&r->scanning, &n->alloc);
    buf_open(&r->loading, &n->alloc);
}

/* True if region `x` was once removed from the federation, and has not published its services since
 * it rejoined. Its stored catalog may then list instances that were deregistered long ago, because
 * no other region can update that catalog. */
static bool predates_removal(struct node *n, const struct region_table *t,
                             const struct region_info *x)
{
    struct span prefix = ARENA_JOIN(&n->turn, SPAN(CATALOG_PIECES), x->name, SPAN("/"));
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (span_equal(e->name, x->name) && e->why <= REGION_END_EXPELLED)
            return !region_has_published_services(n, x) &&
                   kv_count(n->machine.kv, prefix, kv_prefix_end(prefix, &n->turn));
    return false;
}

static bool has_mirror(const struct remote *r, struct span name)
{
    for (size_t i = 0; i < r->n_mirrors; i++)
        if (span_is(name, r->mirrors[i].name))
            return true;
    return false;
}

/* Updates the local copies (mirrors) of other regions' catalogs to match the region table. Closes
 * the mirrors of removed regions, and starts to load those of added regions. The others stay in
 * use. The caller must call rank() afterwards.
 *
 * For a region that has just rejoined, loading waits until the region has republished its services.
 * This member skips the wait if it has just started or was lagging, because it then cannot tell
 * when the region rejoined. */
static void follow_table(struct remote *r, const struct region_table *t)
{
    struct node *n = r->node;
    size_t before = r->n_mirrors, kept = 0;
    for (size_t i = 0; i < before; i++)
        if (region_find_index_by_name(t, span_text(r->mirrors[i].name)) >= 0)
            r->mirrors[kept++] = r->mirrors[i];
        else
            catalog_remote_region_mirror_close(&r->mirrors[i].of);
    r->view.n = r->n_mirrors = kept;
    for (const struct region_info *x = t->regions; x < t->regions + t->n_regions; x++) {
        if (span_equal(x->name, r->view.self) || has_mirror(r, x->name) ||
            (r->was_current && predates_removal(n, t, x)))
            continue;
        struct mirror *m = &r->mirrors[r->n_mirrors++];
        *m = (struct mirror){ .opened_ms = loop_now_ms(n->loop) };
        memcpy(m->name, x->name.data, x->name.len);
        catalog_remote_region_mirror_open(&m->of, &n->state.registry->alloc);
    }
    r->was_current = replica_staleness_ms(n) <= CATALOG_AWAY_MS;
    /* Start loading the remote catalogs even if regions were only removed. Subscribers and blocking
     * queries are notified of a removal when that loading finishes. */
    if (!r->loaded || kept < before || kept < r->n_mirrors)
        buf_text(&r->loading, CATALOG_PIECES);
}

static void tick(struct node *n)
{
    struct registry *d = n->state.registry;
    const struct region_table *t = own_table(n);
    if (!t) {
        close_mirrors(n);
        return;
    }
    if (!d->remote)
        open_mirrors(n, regions_local_name(n->machine.regions));
    struct remote *r = d->remote;
    if (!r->loading.len)
        follow_table(r, t);
    r->joining = awaits_first_copy(n);
    rank(r);
    if (r->leads != replica_is_caught_up_leader(n)) {
        r->leads = !r->leads;
        buf_reset(&r->scanning);
        buf_text(&r->scanning, r->leads ? CATALOG_PIECES : "");
    }
    if (!r->due.root) {
        r->due = r->stale;
        r->stale.root = NULL;
    }
    r->writes = 0;
    loop_timer_set(n->loop, &r->timer, loop_now_ms(n->loop));
}

bool registry_load_remote_catalogs_step(struct node *n)
{
    enum { PIECES_MAX = 16 };
    if (!n->state.registry->remote && !n->state.stopping)
        tick(n);
    struct remote *r = n->state.registry->remote;
    for (int i = 0; r && r->loading.len && i < PIECES_MAX; i++) {
        load_some(r);
        arena_reset(&r->scratch);
    }
    return !registry_is_loading_remote_catalogs(n);
}

static void mark_touched(struct node *n, const struct catalog *c)
{
    struct remote *r = n->state.registry->remote;
    const struct catalog_invalidated_query *touched;
    if (!r || c != n->state.registry->catalog)
        return;
    size_t count = catalog_get_blocking_queries_to_wake(c, &touched);
    for (size_t i = 0; i < count; i++)
        mark_stale(r, touched[i].ns, touched[i].service);
}

static void changed(struct node *n, const struct machine_done *d)
{
    struct remote *r = n->state.registry->remote;
    mark_touched(n, n->state.registry->catalog);
    for (size_t i = 0; r && i < d->n_own; i++) {
        apply_piece(r, 0, d->own[i].replaced, d->own[i].now);
        arena_reset(&r->scratch);
    }
}

const struct subsystem remote_catalogs_subsystem = { .name = "remote catalogs",
                                                     .end = close_mirrors,
                                                     .dropped = close_mirrors,
                                                     .changed = changed,
                                                     .catalog = mark_touched,
                                                     .ours_alone = true,
                                                     .tick = tick };
