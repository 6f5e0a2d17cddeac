/* Finds prepared queries in the store, fills in templates, and selects instances and regions. */
#include "core/prepared/prepared.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "wire/jdoc/jdoc.h"

enum { ID_BYTES = 36 };

/* ---- records ---- */

struct span prepared_query_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(PREPARED_KEYS), catalog_escape_name(name, arena), SPAN("/"));
}

bool prepared_query_text_is_uuid(struct span text)
{
    for (size_t i = 0; i < text.len; i++)
        if (i == 8 || i == 13 || i == 18 || i == 23 ? text.data[i] != '-'
                                                    : hex_digit_value(text.data[i]) < 0)
            return false;
    return text.len == ID_BYTES;
}

void prepared_query_list(const struct kv *kv, struct arena *arena, struct kv_range_result *out)
{
    struct kv_range all = { .key = SPAN(PREPARED_KEYS),
                            .range_end = kv_prefix_end(SPAN(PREPARED_KEYS), arena),
                            .limit = PREPARED_QUERIES_MAX };
    CHECK(kv_range(kv, &all, arena, out) == ERR_OK); /* Reading the current revision cannot fail. */
}

static struct prepared_texts read_texts(const struct jdoc *object, const char *name,
                                        struct arena *arena)
{
    const struct jdoc *list = jdoc_get_typed(object, name, JDOC_ARRAY);
    size_t n = list ? list->n : 0;
    struct span *items = ARENA_ARRAY(arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = list->items[i].text;
    return (struct prepared_texts){ items, n };
}

static struct prepared_pairs read_pairs(const struct jdoc *object, const char *name,
                                        struct arena *arena)
{
    const struct jdoc *map = jdoc_get_typed(object, name, JDOC_OBJECT);
    size_t n = map ? map->n : 0;
    struct catalog_pair *items = ARENA_ARRAY(arena, struct catalog_pair, n + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = (struct catalog_pair){ map->items[i].name, map->items[i].text };
    return (struct prepared_pairs){ items, n };
}

bool prepared_query_decode(const struct kv_version *record, struct arena *arena,
                           struct prepared_query *out)
{
    struct jdoc_fault error;
    struct jdoc *doc;
    int64_t ttl_ms;
    if (record->value_size > 2 * PREPARED_BYTES_MAX ||
        jdoc_read(kv_value(record), arena, &doc, &error) != ERR_OK)
        return false;
    const struct jdoc *service = jdoc_get(doc, "Service"), *template = jdoc_get(doc, "Template");
    const struct jdoc *failover = jdoc_get(service, "Failover");
    *out =
        (struct prepared_query){ .id = jdoc_get_text(doc, "ID"),
                                 .name = jdoc_get_text(doc, "Name"),
                                 .is_template = jdoc_get_text(template, "Type").len > 0,
                                 .removes_empty_tags = jdoc_get_bool(template, "RemoveEmptyTags"),
                                 .service = jdoc_get_text(service, "Service"),
                                 .only_passing = jdoc_get_bool(service, "OnlyPassing"),
                                 .tags = read_texts(service, "Tags", arena),
                                 .node_meta = read_pairs(service, "NodeMeta", arena),
                                 .service_meta = read_pairs(service, "ServiceMeta", arena),
                                 .nearest = jdoc_get_uint(failover, "NearestN", 0),
                                 .datacenters = read_texts(failover, "Datacenters", arena),
                                 .ttl = jdoc_get_text(jdoc_get(doc, "DNS"), "TTL"),
                                 .created = kv_create_revision(record),
                                 .modified = record->mod_revision };
    if (out->ttl.len && duration_parse_ms(out->ttl, DURATION_GO, &ttl_ms))
        out->ttl_s = ttl_ms / 1000 < INT32_MAX ? (uint32_t)(ttl_ms / 1000) : INT32_MAX;
    return prepared_query_text_is_uuid(out->id) &&
           span_equal(prepared_query_key(out->name, arena), kv_key(record));
}

bool prepared_query_find_by_id(const struct kv *kv, struct span id, struct arena *arena,
                               struct prepared_query *out)
{
    struct kv_range_result all;
    if (!prepared_query_text_is_uuid(id))
        return false;
    struct span front =
        ARENA_JOIN(arena, SPAN(PREPARED_VALUE_FRONT), catalog_escape_name(id, arena));
    prepared_query_list(kv, arena, &all);
    for (size_t i = 0; i < all.n; i++)
        if (span_starts(kv_value(all.items[i]), front) &&
            prepared_query_decode(all.items[i], arena, out))
            return true;
    return false;
}

/* ---- templates ---- */

static const char *const variables[] = { "${name.full}", "${name.prefix}", "${name.suffix}" };
enum { VARIABLES = sizeof(variables) / sizeof(*variables) };

/* Returns the index of the template variable that the text starts with, or VARIABLES if there is
 * none. */
static size_t variable_at(struct span text)
{
    size_t i = 0;
    while (i < VARIABLES && !span_starts(text, span_text(variables[i])))
        i++;
    return i;
}

bool prepared_query_has_only_known_variables(struct span text)
{
    for (; text.len; text = span_from(text, 1))
        if (span_starts(text, SPAN("$${")) ||
            (span_starts(text, SPAN("${")) && variable_at(text) == VARIABLES))
            return false;
    return true;
}

static struct span fill(struct span text, const struct span values[VARIABLES], struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    while (text.len) {
        size_t i = variable_at(text);
        buf_span(&b, i < VARIABLES ? values[i] : span_of(text.data, 1));
        text = span_from(text, i < VARIABLES ? span_text(variables[i]).len : 1);
    }
    return arena_take(arena, &b);
}

static void fill_texts(struct prepared_texts *list, const struct span values[VARIABLES],
                       bool removes_empty, struct arena *arena)
{
    struct span *items = ARENA_ARRAY(arena, struct span, list->n + 1);
    size_t n = 0;
    for (size_t i = 0; i < list->n; i++) {
        items[n] = fill(list->items[i], values, arena);
        n += items[n].len || !removes_empty;
    }
    *list = (struct prepared_texts){ items, n };
}

static void fill_pairs(struct prepared_pairs *list, const struct span values[VARIABLES],
                       struct arena *arena)
{
    struct catalog_pair *items = ARENA_ARRAY(arena, struct catalog_pair, list->n + 1);
    for (size_t i = 0; i < list->n; i++)
        items[i] =
            (struct catalog_pair){ list->items[i].name, fill(list->items[i].value, values, arena) };
    list->items = items;
}

static void fill_template(struct prepared_query *q, struct span name, struct arena *arena)
{
    const struct span values[VARIABLES] = { name, q->name, span_from(name, q->name.len) };
    q->service = fill(q->service, values, arena);
    fill_texts(&q->tags, values, q->removes_empty_tags, arena);
    fill_texts(&q->datacenters, values, false, arena);
    fill_pairs(&q->node_meta, values, arena);
    fill_pairs(&q->service_meta, values, arena);
}

bool prepared_query_resolve(const struct kv *kv, struct span name, struct arena *arena,
                            struct prepared_query *out)
{
    if (!name.len || name.len > PREPARED_NAME_MAX)
        return false;
    /* A template cannot be run by ID, because its variables are filled in from the requested
     * name. */
    if (prepared_query_text_is_uuid(name))
        return prepared_query_find_by_id(kv, name, arena, out) && !out->is_template;
    for (size_t len = name.len + 1; len-- > 0;) {
        const struct kv_version *v =
            kv_get(kv, prepared_query_key(span_of(name.data, len), arena), 0);
        if (!v || !prepared_query_decode(v, arena, out) || (len < name.len && !out->is_template))
            continue;
        if (out->is_template)
            fill_template(out, name, arena);
        return true;
    }
    return false;
}

/* ---- instances and regions ---- */

static bool has_pairs(const struct catalog_record *r, struct prepared_pairs wanted)
{
    for (size_t i = 0; i < wanted.n; i++) {
        size_t k = 0;
        while (k < r->n_meta && !span_equal(r->meta[k].name, wanted.items[i].name))
            k++;
        if (k == r->n_meta || !span_equal(r->meta[k].value, wanted.items[i].value))
            return false;
    }
    return true;
}

static bool matches_node(const struct prepared_query *q, const struct catalog_agent *a,
                         struct map *nodes, struct arena *scratch)
{
    static const bool results[] = { false, true };
    const bool *known = map_get(nodes, (uintptr_t)a);
    struct catalog_record r;
    if (known)
        return *known;
    catalog_read_agent_record(a, scratch, &r);
    bool matches = has_pairs(&r, q->node_meta);
    if (a->itself && a->instances.n != 1)
        map_set(nodes, (uintptr_t)a, (void *)(uintptr_t)&results[matches]);
    return matches;
}

bool prepared_query_matches_instance(const struct prepared_query *q,
                                     const struct catalog_instance *i, struct map *nodes,
                                     struct arena *scratch)
{
    struct catalog_record own = { .n_meta = 0 };
    if (catalog_instance_status(i) > (q->only_passing ? CATALOG_PASSING : CATALOG_WARNING))
        return false;
    for (size_t k = 0; k < q->tags.n; k++) {
        bool forbidden = span_starts(q->tags.items[k], SPAN("!"));
        if (catalog_instance_has_tag(i, span_from(q->tags.items[k], forbidden)) == forbidden)
            return false;
    }
    arena_reset(scratch);
    if (q->service_meta.n)
        catalog_read_instance_record(i, scratch, &own);
    return has_pairs(&own, q->service_meta) &&
           (!q->node_meta.n || matches_node(q, i->agent, nodes, scratch));
}

static void try_catalog(const struct prepared_query *q, const struct catalog *c,
                        struct arena *scratch, struct prepared_result *out)
{
    const struct catalog_service *s = catalog_find_service(c, SPAN(CATALOG_NS), q->service);
    struct map nodes;
    map_open(&nodes, scratch->alloc);
    for (uint32_t i = 0; s && i < s->instances.n && !out->service; i++, out->scanned++)
        if (prepared_query_matches_instance(q, s->instances.items[i], &nodes, scratch))
            out->service = s;
    map_close(&nodes);
}

/* Returns the region at this position of the failover list. Returns NULL if the region is unknown
 * or appears earlier in the list. */
static const struct catalog_region *candidate(const struct prepared_query *q,
                                              const struct catalog_regions *regions, size_t nearest,
                                              size_t at)
{
    if (at < nearest)
        return &regions->items[at];
    const struct span *name = &q->datacenters.items[at - nearest];
    const struct catalog_region *r = catalog_find_region(regions, *name);
    for (const struct span *before = q->datacenters.items; r && before < name; before++)
        if (catalog_find_region(regions, *before) == r)
            return NULL;
    return r && r >= regions->items + nearest ? r : NULL;
}

struct prepared_result prepared_query_choose_region(const struct prepared_query *q,
                                                    const struct catalog *local,
                                                    const struct catalog_regions *regions,
                                                    struct arena *scratch)
{
    struct prepared_result out = { .region = NULL };
    try_catalog(q, local, scratch, &out);
    if (!regions || !regions->n)
        return out;
    size_t nearest = (uint64_t)q->nearest < regions->n ? (size_t)q->nearest : regions->n;
    size_t n = nearest + q->datacenters.n;
    for (size_t at = 0; at < 2 * n && !out.service; at++) {
        const struct catalog_region *r = candidate(q, regions, nearest, at < n ? at : at - n);
        if (!r || (r->avoided || r->age_ms > CATALOG_AWAY_MS) != (at >= n))
            continue;
        out.region = r;
        out.failovers++;
        if (r->catalog)
            try_catalog(q, r->catalog, scratch, &out);
        else
            out.skipped = true;
    }
    return out;
}
