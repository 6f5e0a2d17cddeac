/* Loads --geo-map and --geo-database, and reloads them on a thread when either changes. An invalid
 * map leaves the previous one in effect.
 *
 * The database needs the fields country.iso_code and continent.code. A map is invalid if a line is
 * malformed, or a network has two different lists of regions. */
#include "core/geo/geo.h"
#include <stdio.h>
#include "io/charset/charset.h"
#include "io/file/file.h"
#include "io/geoip/geoip.h"
#include "node/dns/geo_learn.h"

enum {
    GEO_FILE_BYTES_MAX = 512 << 20,
    /* Limits how often new round-trip measurements cause the GeoDNS map to be recompiled. If a
     * compilation took time T, the next one waits for T times this factor. */
    RELEARN_PAUSE_FACTOR = 50,
};

struct loaded {
    struct alloc heap;
    struct geo *map;
};

struct geo_files {
    struct job job;
    struct node *node;
    struct worker *worker;
    /* The loader thread owns `next` while a load is running. */
    struct loaded slots[2], *now, *next;
    /* Hashes of the file metadata of --geo-map and --geo-database, used to detect changes. `seen`
     * is from the last tick, and `tried` from the last attempt to load the files. */
    uint64_t seen, tried;
    /* `learned` is true if new client round-trip times have arrived since the GeoDNS map was last
     * compiled. */
    bool busy, learned;
    int64_t began_ms, relearn_ms;
    struct geo_client_rtts learner;
    const char *file; /* the file that the last error message refers to */
    char why[GEO_WHY_MAX];
};

const struct geo *dns_get_geo_map(const struct node *n)
{
    const struct geo_files *g = n->state.geo;
    return g ? g->now->map : NULL;
}

static bool fail(struct geo_files *g, const char *why)
{
    snprintf(g->why, sizeof(g->why), "%s", why);
    return false;
}

static bool read_file(struct geo_files *g, const char *path, struct buf *out)
{
    struct file *f;
    uint64_t size = 0;
    g->file = path;
    buf_reset(out);
    if (file_open(path, FILE_READ, &f) != ERR_OK)
        return fail(g, file_why());
    bool good = file_size(f, &size) == ERR_OK && size <= GEO_FILE_BYTES_MAX &&
                file_read(f, 0, buf_room(out, size), size) == ERR_OK;
    file_close(f);
    out->len = good ? size : 0;
    return good || fail(g, size > GEO_FILE_BYTES_MAX ? "it is larger than 512 MiB" : file_why());
}

static bool add_network(void *map, const uint8_t address[16], unsigned bits, const char *country,
                        const char *continent)
{
    struct geo_network n = { .bits = (uint8_t)bits };
    memcpy(n.bytes, address, sizeof(n.bytes));
    return geo_add_network_from_geoip_database(map, &n, country, continent);
}

static bool compile(struct geo_files *g, struct buf *bytes, struct arena *arena)
{
    const struct params *p = &g->node->params;
    struct span text;
    if (!read_file(g, p->geo_map, bytes))
        return false;
    const char *why = charset_decode(buf_all(bytes), NULL, arena, &text);
    if (why)
        return fail(g, why);
    struct geo *map = g->next->map = geo_routing_map_open(&g->next->heap, text, g->why);
    if (!map || (p->geo_database[0] && !read_file(g, p->geo_database, bytes)))
        return false;
    if (!geo_add_client_rtts_to_routing_map(&g->learner, map, &g->next->heap))
        return fail(g, "there are too many measured networks");
    if (!p->geo_database[0] && geo_needs_geoip_database(map))
        return fail(g, "countries and continents need geo-database");
    if (p->geo_database[0] &&
        (why = geoip_visit_networks(buf_all(bytes), add_network, map)) != NULL)
        return fail(g, why);
    return geo_compile_map(map) || fail(g, "there are too many networks");
}

static void unload(struct loaded *l)
{
    if (l->map)
        geo_routing_map_close(l->map);
    l->map = NULL;
}

static void load(struct job *job)
{
    struct geo_files *g = (struct geo_files *)job;
    struct buf bytes;
    struct arena arena;
    buf_open(&bytes, &g->next->heap);
    arena_open(&arena, &g->next->heap);
    if (!compile(g, &bytes, &arena))
        unload(g->next);
    buf_close(&bytes);
    arena_close(&arena);
}

static void on_loaded(struct job *job)
{
    struct geo_files *g = (struct geo_files *)job;
    struct loaded *old = g->now;
    int64_t now = loop_now_ms(g->node->loop);
    g->relearn_ms = g->busy ? now + (now - g->began_ms) * RELEARN_PAUSE_FACTOR : 0;
    g->busy = false;
    if (!g->next->map) {
        g->node->metrics.geo_refused++;
        slog(SLOG_ERROR, "the map for GeoDNS is refused", "file=%s error=%s", slog_quote(g->file),
             slog_quote(g->why));
        return;
    }
    g->now = g->next;
    g->next = old;
    unload(old);
    slog(SLOG_INFO, "loaded the GeoDNS map", "bytes=%zu", g->now->heap.used);
}

static uint64_t version_of(const struct params *p)
{
    return geoip_hash_file_metadata(p->geo_map) ^ geoip_hash_file_metadata(p->geo_database);
}

/* A file is read only after it has been unchanged for a second, to avoid reading it in the middle
 * of a copy. */
static void tick(struct node *n)
{
    struct geo_files *g = n->state.geo;
    if (!g || g->busy)
        return;
    uint64_t before = g->seen;
    g->seen = version_of(&n->params);
    if (geo_is_rtt_learning_enabled(g->now->map) && geo_client_rtts_sample_and_publish(&g->learner))
        g->learned = true;
    bool due = g->seen != g->tried || (g->learned && loop_now_ms(n->loop) >= g->relearn_ms);
    if (g->seen != before || !due)
        return;
    g->learned = false;
    g->began_ms = loop_now_ms(n->loop);
    g->tried = g->seen;
    g->busy = true;
    thread_submit(g->worker, &g->job);
}

static bool open(struct node *n)
{
    if (!n->params.geo_map[0] && n->params.geo_database[0])
        slog(SLOG_ERROR, "geo-database needs geo-map", "file=%s",
             slog_quote(n->params.geo_database));
    if (!n->params.geo_map[0])
        return !n->params.geo_database[0];
    struct geo_files *g = n->state.geo = mem_zero(&n->alloc, sizeof(*g));
    *g = (struct geo_files){ .job = { .run = load, .done = on_loaded },
                             .node = n,
                             .now = &g->slots[0],
                             .next = &g->slots[1],
                             .tried = version_of(&n->params) };
    g->worker = thread_pool_open(&n->alloc, n->loop, "geo", THREAD_BACKGROUND, 1);
    alloc_heap(&g->now->heap);
    alloc_heap(&g->next->heap);
    geo_client_rtts_open(&g->learner, n);
    load(&g->job);
    on_loaded(&g->job);
    return g->now->map != NULL;
}

static void end(struct node *n)
{
    struct geo_files *g = n->state.geo;
    if (!g)
        return;
    thread_close(g->worker);
    geo_client_rtts_close(&g->learner);
    unload(g->now);
    unload(g->next);
    mem_free(&n->alloc, g, sizeof(*g));
    n->state.geo = NULL;
}

const struct subsystem geo_subsystem = {
    .name = "geo", .open = open, .end = end, .close = end, .tick = tick
};
