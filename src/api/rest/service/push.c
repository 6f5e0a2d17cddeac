/* Encodes the messages of a service subscription: first all healthy instances, then those that are
 * added, removed or changed. */
#include "api/rest/rest_int.h"
#include "api/rest/service/service.h"
#include "base/check.h"
#include "base/hash.h"

enum { ZONES_LISTED_MAX = 64 };
enum change_kind { INSTANCE_SAME, INSTANCE_ADDED, INSTANCE_CHANGED };

struct instance_change {
    struct span json;
    enum change_kind kind;
};

static int compare(const struct sent_instance *a, const struct sent_instance *b)
{
    int c = span_compare(a->agent, b->agent);
    return c ? c : span_compare(a->id, b->id);
}

static struct span encode_instance(const struct catalog_instance *i, struct span region,
                                   struct arena *arena)
{
    struct arena parsed;
    struct jsonw w;
    struct buf b;
    arena_open(&parsed, arena->alloc);
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    service_write_instance_json(&w, i, region, &parsed);
    jsonw_object_end(&w);
    arena_close(&parsed);
    return arena_take(arena, &b);
}

/* Covers all that service_write_instance_json reads, apart from the instance's key and region. */
static uint64_t hash_inputs(const struct catalog_instance *i)
{
    uint64_t state = 2u * catalog_instance_status(i) + catalog_instance_has_uncommitted_writes(i);
    uint64_t hash = hash_bytes(kv_value(i->record), state);
    return i->health ? hash_bytes(kv_value(i->health), hash) : hash;
}

/* Compares the service's healthy instances with those last sent to the subscriber, and returns how
 * many are new or changed. Both lists are in catalog order. */
static size_t diff_instances(const struct catalog_service *s, struct span region,
                             const struct service_sent_state *before, struct arena *scratch,
                             struct arena *arena, struct service_sent_state *now,
                             struct instance_change *lines)
{
    size_t n = s ? s->instances.n : 0, at = 0, n_changes = 0;
    now->items = ARENA_ARRAY(arena, struct sent_instance, n + 1);
    now->n = 0;
    for (size_t i = 0; i < n; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        if (!one->record || catalog_instance_status(one) > CATALOG_WARNING)
            continue;
        struct instance_change *line = &lines[now->n];
        struct sent_instance *l = &now->items[now->n++];
        *l = (struct sent_instance){ .agent = arena_copy(arena, one->agent->text),
                                     .id = arena_copy(arena, catalog_instance_id(one)),
                                     .inputs = hash_inputs(one) };
        while (before && at < before->n && compare(&before->items[at], l) < 0)
            at++;
        bool was = before && at < before->n && compare(&before->items[at], l) == 0;
        if (was && before->items[at].inputs == l->inputs) {
            l->hash = before->items[at].hash;
        } else {
            line->json = encode_instance(one, region, scratch);
            l->hash = hash_bytes(line->json, 1);
        }
        line->kind = !was                                ? INSTANCE_ADDED
                     : before->items[at].hash != l->hash ? INSTANCE_CHANGED
                                                         : INSTANCE_SAME;
        n_changes += line->kind != INSTANCE_SAME;
    }
    return n_changes;
}

/* ---- unhealthy instances per zone, from which clients compute each zone's healthy share ---- */

struct unhealthy_zone {
    struct span name;
    int64_t n;
};

static size_t count_unhealthy(const struct catalog_service *s, struct arena *scratch,
                              struct unhealthy_zone zones[ZONES_LISTED_MAX])
{
    size_t n = 0;
    for (size_t i = 0; s && i < s->instances.n; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        struct catalog_record r;
        size_t at = 0;
        if (!one->record || catalog_instance_status(one) <= CATALOG_WARNING)
            continue;
        catalog_read_instance_record(one, scratch, &r);
        while (at < n && !span_equal(zones[at].name, r.zone))
            at++;
        if (at == n && n < ZONES_LISTED_MAX)
            zones[n++] = (struct unhealthy_zone){ r.zone, 0 };
        if (at < n)
            zones[at].n++;
    }
    return n;
}

static uint64_t hash_unhealthy(const struct unhealthy_zone *zones, size_t n)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < n; i++)
        hash += hash_bytes(zones[i].name, (uint64_t)zones[i].n);
    return hash;
}

static void write_unhealthy(struct jsonw *w, const struct unhealthy_zone *zones, size_t n)
{
    jsonw_put_object(w, "out");
    for (size_t i = 0; i < n; i++) {
        jsonw_key(w, zones[i].name);
        jsonw_number(w, zones[i].n);
    }
    jsonw_object_end(w);
}

static void write_changes(struct jsonw *w, const char *name, enum change_kind kind,
                          const struct instance_change *lines, size_t n)
{
    jsonw_put_array(w, name);
    for (size_t i = 0; i < n; i++)
        if (lines[i].kind == kind)
            jsonw_raw(w, lines[i].json);
    jsonw_array_end(w);
}

/* Counts the instances that were sent to the subscriber earlier but have since disappeared. Also
 * writes their keys to `w`, unless it is NULL. */
static size_t write_gone(struct jsonw *w, const char *prefix, struct span ns, struct span service,
                         const struct service_sent_state *before,
                         const struct service_sent_state *now, struct arena *scratch)
{
    size_t at = 0, gone = 0;
    for (size_t i = 0; before && i < before->n; i++) {
        const struct sent_instance *l = &before->items[i];
        while (at < now->n && compare(&now->items[at], l) < 0)
            at++;
        if (at < now->n && compare(&now->items[at], l) == 0)
            continue;
        gone++;
        if (w)
            jsonw_text(
                w, catalog_build_instance_store_key(prefix, ns, service, l->agent, l->id, scratch));
    }
    return gone;
}

bool push_encode_service_update_json(const struct catalog *c, const struct service_topic *t,
                                     int64_t revision, const struct service_sent_state *before,
                                     struct arena *scratch, struct arena *arena,
                                     struct service_sent_state *now, struct buf *out)
{
    const struct catalog_region *other =
        catalog_find_failover_region(c, t->regions, t->ns, t->service, NULL, 0);
    struct span region = other ? other->name : SPAN_NONE;
    now->region = other ? hash_bytes(region, 1) : 0;
    if (before && before->region != now->region)
        /* The instances now come from a different region, so send the full list instead of a
         * diff. */
        before = NULL;
    const struct catalog_service *s =
        catalog_find_service(other ? other->catalog : c, t->ns, t->service);
    struct instance_change *lines =
        ARENA_ARRAY(scratch, struct instance_change, (s ? s->instances.n : 0) + 1);
    struct span ns = catalog_escape_name(t->ns, scratch),
                key = catalog_escape_name(t->service, scratch);
    struct unhealthy_zone out_zones[ZONES_LISTED_MAX];
    struct jsonw w;
    size_t n_out = count_unhealthy(s, scratch, out_zones);
    size_t n_changes = diff_instances(s, region, before, scratch, arena, now, lines);
    now->out = hash_unhealthy(out_zones, n_out);
    n_changes += write_gone(NULL, "", ns, key, before, now, scratch);
    n_changes += before && before->out != now->out;
    /* Send nothing if the watched service is unchanged. A subscription to all services (an empty
     * name) always gets a message. */
    if (before && !n_changes && t->service.len)
        return false;
    buf_format(out, "\"revision\":%lld,\"service\":", (long long)revision);
    jsonw_open(&w, out);
    jsonw_text(&w, t->service);
    jsonw_put_bool(&w, "full", !before);
    write_changes(&w, "up", INSTANCE_ADDED, lines, now->n);
    jsonw_put_array(&w, "down");
    write_gone(&w, service_region_id_prefix(region, scratch), ns, key, before, now, scratch);
    jsonw_array_end(&w);
    write_changes(&w, "changed", INSTANCE_CHANGED, lines, now->n);
    write_unhealthy(&w, out_zones, n_out);
    buf_text(out, "}");
    return true;
}
