/* What a subscription to a service tells: all its instances that can be called, then what comes,
 * goes and changes. */
#include "api/rest/rest_int.h"
#include "base/check.h"
#include "base/hash.h"

enum { ZONES_TOLD_MAX = 64 };
enum news { NEWS_NONE, NEWS_UP, NEWS_CHANGED };

struct line {
    const struct catalog_instance *instance;
    enum news news;
};

static int compare(const struct service_line *a, const struct service_line *b)
{
    int c = span_compare(a->agent, b->agent);
    return c ? c : span_compare(a->id, b->id);
}

static void write_one(const struct catalog_instance *i, struct span region, struct arena *arena,
                      struct jsonw *w)
{
    jsonw_object(w);
    service_instance_write(w, i, region, arena);
    jsonw_object_end(w);
}

static uint64_t hash_of(const struct catalog_instance *i, struct arena *scratch)
{
    struct jsonw w;
    struct buf b;
    buf_open(&b, scratch->alloc);
    jsonw_open(&w, &b);
    write_one(i, SPAN_NONE, scratch, &w);
    uint64_t hash = hash_bytes(buf_all(&b), 1);
    buf_close(&b);
    return hash;
}

/* Both lists are in one order, the catalog's. */
static size_t look(const struct catalog_service *s, const struct service_told *before,
                   struct arena *scratch, struct arena *arena, struct service_told *now,
                   struct line *lines)
{
    size_t n = s ? s->instances.n : 0, at = 0, news = 0;
    now->items = ARENA_ARRAY(arena, struct service_line, n + 1);
    now->n = 0;
    for (size_t i = 0; i < n; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        if (!one->record || catalog_status_of(one) > CATALOG_WARNING)
            continue;
        struct service_line *l = &now->items[now->n];
        *l = (struct service_line){ arena_copy(arena, one->agent->text),
                                    arena_copy(arena, catalog_id(one)), hash_of(one, scratch) };
        while (before && at < before->n && compare(&before->items[at], l) < 0)
            at++;
        bool was = before && at < before->n && compare(&before->items[at], l) == 0;
        enum news is = !was                                 ? NEWS_UP
                       : before->items[at].hash != l->hash ? NEWS_CHANGED
                                                            : NEWS_NONE;
        lines[now->n++] = (struct line){ one, is };
        news += is != NEWS_NONE;
    }
    return news;
}

/* ---- who knows how many its zone has can judge how many of them are well ---- */

struct out_zone {
    struct span name;
    int64_t n;
};

static size_t count_out(const struct catalog_service *s, struct arena *scratch,
                        struct out_zone zones[ZONES_TOLD_MAX])
{
    size_t n = 0;
    for (size_t i = 0; s && i < s->instances.n; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        struct catalog_record r;
        size_t at = 0;
        if (!one->record || catalog_status_of(one) <= CATALOG_WARNING)
            continue;
        catalog_read(one, scratch, &r);
        while (at < n && !span_equal(zones[at].name, r.zone))
            at++;
        if (at == n && n < ZONES_TOLD_MAX)
            zones[n++] = (struct out_zone){ r.zone, 0 };
        if (at < n)
            zones[at].n++;
    }
    return n;
}

static uint64_t hash_out(const struct out_zone *zones, size_t n)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < n; i++)
        hash += hash_bytes(zones[i].name, (uint64_t)zones[i].n);
    return hash;
}

static void write_out(struct jsonw *w, const struct out_zone *zones, size_t n)
{
    jsonw_put_object(w, "out");
    for (size_t i = 0; i < n; i++) {
        jsonw_key(w, zones[i].name);
        jsonw_number(w, zones[i].n);
    }
    jsonw_object_end(w);
}

static void write_news(struct jsonw *w, const char *name, enum news news, const struct line *lines,
                       size_t n, struct span region, struct arena *scratch)
{
    jsonw_put_array(w, name);
    for (size_t i = 0; i < n; i++)
        if (lines[i].news == news)
            write_one(lines[i].instance, region, scratch, w);
    jsonw_array_end(w);
}

/* Those that were told and are not there any more; how many. */
static size_t write_gone(struct jsonw *w, const char *prefix, struct span ns, struct span service,
                         const struct service_told *before, const struct service_told *now,
                         struct arena *scratch)
{
    size_t at = 0, gone = 0;
    for (size_t i = 0; before && i < before->n; i++) {
        const struct service_line *l = &before->items[i];
        while (at < now->n && compare(&now->items[at], l) < 0)
            at++;
        if (at < now->n && compare(&now->items[at], l) == 0)
            continue;
        gone++;
        if (w)
            jsonw_text(w, catalog_key(prefix, ns, service, l->agent, l->id, scratch));
    }
    return gone;
}

bool rest_push_service(const struct catalog *c, const struct service_topic *t, int64_t revision,
                       const struct service_told *before, struct arena *scratch,
                       struct arena *arena, struct service_told *now, struct buf *out)
{
    const struct catalog_region *other =
        catalog_failover(c, t->regions, t->ns, t->service, NULL, 0);
    struct span region = other ? other->name : SPAN_NONE;
    now->region = other ? hash_bytes(region, 1) : 0;
    if (before && before->region != now->region)
        before = NULL; /* another region's instances replace all that were told */
    const struct catalog_service *s =
        catalog_service(other ? other->catalog : c, t->ns, t->service);
    struct line *lines = ARENA_ARRAY(scratch, struct line, (s ? s->instances.n : 0) + 1);
    struct span ns = catalog_name_key(t->ns, scratch), key = catalog_name_key(t->service, scratch);
    struct out_zone out_zones[ZONES_TOLD_MAX];
    struct jsonw w;
    size_t n_out = count_out(s, scratch, out_zones);
    size_t news = look(s, before, scratch, arena, now, lines);
    now->out = hash_out(out_zones, n_out);
    news += write_gone(NULL, "", ns, key, before, now, scratch);
    news += before && before->out != now->out;
    if (before && !news && t->service.len) /* of all services only that something has changed */
        return false;
    buf_format(out, "\"revision\":%lld,\"service\":", (long long)revision);
    jsonw_open(&w, out);
    jsonw_text(&w, t->service);
    jsonw_put_bool(&w, "full", !before);
    write_news(&w, "up", NEWS_UP, lines, now->n, region, scratch);
    jsonw_put_array(&w, "down");
    write_gone(&w, service_id_prefix(region, scratch), ns, key, before, now, scratch);
    jsonw_array_end(&w);
    write_news(&w, "changed", NEWS_CHANGED, lines, now->n, region, scratch);
    write_out(&w, out_zones, n_out);
    buf_text(out, "}");
    return true;
}
