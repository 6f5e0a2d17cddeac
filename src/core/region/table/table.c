/* Encodes and decodes the region table (docs/internals/formats/region.md), and looks up entries in
 * it. */
#include "core/region/table/table_int.h"
#include "base/crc.h"

/* Versions of the region table's encoding. Older releases read only TABLE_FORMAT_FIRST, so that
 * format is written until all regions are upgraded. */
enum { TABLE_FORMAT_FIRST = 1, TABLE_FORMAT = 2 };

static void write_rule(const struct region_table *t, const struct region_prefix_rule *rule,
                       struct buf *out)
{
    buf_sized(out, rule->prefix);
    buf_u8(out, rule->kind);
    buf_varint(out, rule->group);
    buf_sized(out, rule->founder);
    buf_u8(out, rule->type);
    buf_sized(out, rule->webhook);
    if (!t->upgraded)
        return;
    buf_varint(out, rule->since);
    buf_sized(out, rule->heir);
    buf_varint(out, rule->previous_group);
}

void region_table_encode(const struct region_table *t, struct buf *out)
{
    buf_u8(out, t->upgraded ? TABLE_FORMAT : TABLE_FORMAT_FIRST);
    buf_u64(out, t->federation);
    buf_varint(out, t->epoch);
    buf_varint(out, t->n_regions);
    for (size_t i = 0; i < t->n_regions; i++) {
        buf_sized(out, t->regions[i].name);
        buf_u64(out, t->regions[i].origin);
        buf_varint(out, t->regions[i].n_urls);
        for (size_t j = 0; j < t->regions[i].n_urls; j++)
            buf_sized(out, t->regions[i].urls[j]);
    }
    buf_varint(out, t->n_groups);
    for (size_t i = 0; i < t->n_groups; i++) {
        buf_varint(out, t->groups[i].id);
        buf_u32(out, t->groups[i].regions);
    }
    buf_varint(out, t->n_rules);
    for (size_t i = 0; i < t->n_rules; i++)
        write_rule(t, &t->rules[i], out);
    if (t->upgraded) {
        buf_varint(out, t->cut);
        buf_u8(out, t->target.prefix.len > 0);
        if (t->target.prefix.len)
            write_rule(t, &t->target, out);
    }
    buf_varint(out, t->n_ended);
    for (size_t i = 0; i < t->n_ended; i++) {
        buf_u64(out, t->ended[i].origin);
        buf_varint(out, t->ended[i].group);
        buf_varint(out, t->ended[i].last);
        buf_u64(out, t->ended[i].chain);
        buf_sized(out, t->ended[i].name);
        buf_u8(out, t->ended[i].why);
        buf_varint(out, t->ended[i].epoch);
        buf_u32(out, t->ended[i].rewinds);
        buf_varint(out, t->ended[i].common);
        buf_u64(out, t->ended[i].common_chain);
    }
    buf_whole(out, t->accepted_ms);
}

/* ---- reading ---- */

bool region_decode_item_count(struct span *s, size_t max, size_t *out)
{
    uint64_t n;
    if (!span_varint(s, &n) || n > max || n > s->len)
        return false;
    *out = (size_t)n;
    return true;
}

static bool read_id(struct span *s, uint32_t *out)
{
    uint64_t id;
    if (!span_varint(s, &id) || id == 0 || id > REGION_GROUPS_MAX)
        return false;
    *out = (uint32_t)id;
    return true;
}

bool region_name_is_valid(struct span name)
{
    if (!name.len || name.len > REGION_NAME_MAX || name.data[0] == '-' ||
        name.data[name.len - 1] == '-')
        return false;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        if (!(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') && c != '-')
            return false;
    }
    return true;
}

static bool read_urls(struct span *s, struct arena *arena, struct region_info *out)
{
    if (!region_decode_item_count(s, REGION_URLS_MAX, &out->n_urls))
        return false;
    struct span *urls = ARENA_ARRAY(arena, struct span, out->n_urls);
    out->urls = urls;
    for (size_t i = 0; i < out->n_urls; i++) {
        if (!span_sized(s, REGION_URL_MAX, &urls[i]))
            return false;
        urls[i] = arena_copy(arena, urls[i]);
    }
    return true;
}

static bool read_regions(struct span *s, struct arena *arena, struct region_table *out)
{
    size_t n;
    if (!region_decode_item_count(s, REGIONS_MAX, &n))
        return false;
    struct region_info *items = ARENA_ARRAY(arena, struct region_info, n);
    out->regions = items;
    for (size_t i = 0; i < n; i++) {
        struct region_info *r = &items[i];
        if (!span_sized(s, REGION_NAME_MAX, &r->name) || !region_name_is_valid(r->name) ||
            !span_u64(s, &r->origin) || !read_urls(s, arena, r) ||
            region_find_index_by_name(out, r->name) >= 0 ||
            (r->origin && region_find_index_by_writer_id(out, r->origin) >= 0))
            return false;
        r->name = arena_copy(arena, r->name);
        out->n_regions = i + 1;
    }
    return true;
}

static bool read_groups(struct span *s, struct arena *arena, struct region_table *out)
{
    size_t n;
    uint32_t before = 0;
    uint64_t all = (UINT64_C(1) << out->n_regions) - 1;
    if (!region_decode_item_count(s, REGION_GROUPS_MAX, &n))
        return false;
    struct region_group *items = ARENA_ARRAY(arena, struct region_group, n);
    out->groups = items;
    for (size_t i = 0; i < n; i++) {
        if (!read_id(s, &items[i].id) || !span_u32(s, &items[i].regions) || items[i].id <= before ||
            (items[i].regions & ~all))
            return false;
        before = items[i].id;
    }
    out->n_groups = n;
    return true;
}

/* Decodes the fields that a prefix rule has if it replaced an earlier rule. They are the time of
 * the change, the fallback region for resending the keys, and the previous replication group. */
static bool read_replacement(struct span *s, struct region_prefix_rule *r)
{
    uint64_t group;
    if (!span_varint(s, &r->since) || !span_sized(s, REGION_NAME_MAX, &r->heir) ||
        (r->heir.len && !region_name_is_valid(r->heir)) || !span_varint(s, &group))
        return false;
    r->previous_group = (uint32_t)group;
    return group <= REGION_GROUPS_MAX;
}

static bool read_rule(struct span *s, struct arena *arena, const struct region_table *t,
                      struct region_prefix_rule *r)
{
    *r = (struct region_prefix_rule){ 0 };
    if (!span_sized(s, REGION_PREFIX_MAX, &r->prefix) || !r->prefix.len || !span_u8(s, &r->kind) ||
        r->kind > REGION_REPLICATED || !read_id(s, &r->group) || !region_group_find(t, r->group) ||
        !span_sized(s, REGION_NAME_MAX, &r->founder) || !region_name_is_valid(r->founder) ||
        !span_u8(s, &r->type) || r->type >= REGION_TYPES ||
        !span_sized(s, REGION_URL_MAX, &r->webhook))
        return false;
    if (t->upgraded && !read_replacement(s, r))
        return false;
    r->webhook = arena_copy(arena, r->webhook);
    r->prefix = arena_copy(arena, r->prefix);
    r->founder = arena_copy(arena, r->founder);
    r->heir = arena_copy(arena, r->heir);
    return true;
}

static bool read_target(struct span *s, struct arena *arena, struct region_table *out)
{
    uint8_t present;
    if (!span_varint(s, &out->cut) || !span_u8(s, &present) || present > 1)
        return false;
    return !present || (read_rule(s, arena, out, &out->target) &&
                        region_get_prefix_rule(out, out->target.prefix));
}

static bool read_rules(struct span *s, struct arena *arena, struct region_table *out)
{
    size_t n;
    if (!region_decode_item_count(s, REGION_RULES_MAX, &n))
        return false;
    struct region_prefix_rule *items = ARENA_ARRAY(arena, struct region_prefix_rule, n);
    out->rules = items;
    for (size_t i = 0; i < n; i++) {
        struct region_prefix_rule *r = &items[i];
        if (!read_rule(s, arena, out, r) || r->kind == REGION_LOCAL)
            return false;
        if (i && span_compare(items[i - 1].prefix, r->prefix) >= 0)
            return false;
    }
    out->n_rules = n;
    return !out->upgraded || read_target(s, arena, out);
}

static bool read_ended(struct span *s, struct arena *arena, struct region_table *out)
{
    size_t n;
    if (!region_decode_item_count(s, REGION_ENDED_MAX, &n))
        return false;
    struct region_retired_writer *items = ARENA_ARRAY(arena, struct region_retired_writer, n);
    out->ended = items;
    out->n_ended = n;
    for (struct region_retired_writer *e = items; e < items + n; e++) {
        if (!span_u64(s, &e->origin) || !read_id(s, &e->group) || !span_varint(s, &e->last) ||
            !span_u64(s, &e->chain) || !span_sized(s, REGION_NAME_MAX, &e->name) ||
            !span_u8(s, &e->why) || !e->why || e->why >= REGION_ENDS ||
            !span_varint(s, &e->epoch) || !span_u32(s, &e->rewinds) ||
            !span_varint(s, &e->common) || !span_u64(s, &e->common_chain))
            return false;
        e->name = arena_copy(arena, e->name);
    }
    return true;
}

enum err region_table_decode(struct span bytes, struct arena *arena, struct region_table *out)
{
    uint8_t format;
    *out = (struct region_table){ 0 };
    if (!span_u8(&bytes, &format) || !format)
        return ERR_CORRUPT;
    if (format > TABLE_FORMAT)
        return ERR_FORMAT;
    out->upgraded = format > TABLE_FORMAT_FIRST;
    bool good = span_u64(&bytes, &out->federation) && span_varint(&bytes, &out->epoch) &&
                read_regions(&bytes, arena, out) && read_groups(&bytes, arena, out) &&
                read_rules(&bytes, arena, out) && read_ended(&bytes, arena, out) &&
                span_whole(&bytes, &out->accepted_ms);
    return good && !bytes.len && out->federation && out->epoch ? ERR_OK : ERR_CORRUPT;
}

/* ---- lookups ---- */

int region_find_index_by_name(const struct region_table *t, struct span name)
{
    for (size_t i = 0; i < t->n_regions; i++)
        if (span_equal(t->regions[i].name, name))
            return (int)i;
    return -1;
}

int region_find_index_by_writer_id(const struct region_table *t, uint64_t writer_id)
{
    for (size_t i = 0; writer_id && i < t->n_regions; i++)
        if (t->regions[i].origin == writer_id)
            return (int)i;
    return -1;
}

const struct region_prefix_rule *region_get_prefix_rule(const struct region_table *t,
                                                        struct span prefix)
{
    for (size_t i = 0; i < t->n_rules; i++)
        if (span_equal(t->rules[i].prefix, prefix))
            return &t->rules[i];
    return NULL;
}

const struct region_group *region_group_find(const struct region_table *t, uint32_t id)
{
    for (size_t i = 0; i < t->n_groups; i++)
        if (t->groups[i].id == id)
            return &t->groups[i];
    return NULL;
}

bool region_is_in_replication_group(const struct region_table *t, struct span name, uint32_t group)
{
    int at = region_find_index_by_name(t, name);
    const struct region_group *g = region_group_find(t, group);
    return at >= 0 && g && g->regions >> at & 1;
}

const struct region_prefix_rule *
region_find_prefix_losing_last_replica(const struct region_table *t, uint32_t leaving_mask,
                                       uint32_t unready_mask)
{
    for (size_t i = 0; i < t->n_rules; i++) {
        uint32_t holders = region_group_find(t, t->rules[i].group)->regions;
        if (holders & leaving_mask && !(holders & ~(leaving_mask | unready_mask)))
            return &t->rules[i];
    }
    return NULL;
}

const struct region_retired_writer *
region_find_retired_writer_id(const struct region_table *t, uint32_t group, uint64_t writer_id)
{
    for (size_t i = 0; i < t->n_ended; i++)
        if (t->ended[i].origin == writer_id && (!group || t->ended[i].group == group))
            return &t->ended[i];
    return NULL;
}

struct span region_name_for_writer_id(const struct region_table *t, uint64_t writer_id)
{
    int at = region_find_index_by_writer_id(t, writer_id);
    const struct region_retired_writer *e =
        at < 0 ? region_find_retired_writer_id(t, 0, writer_id) : NULL;
    return at >= 0 ? t->regions[at].name : e ? e->name : SPAN_NONE;
}

const char *region_merge_policy_name(enum region_merge_policy type)
{
    static const char *const names[REGION_TYPES] = {
        "replicated", "counter", "bounded-counter", "set", "siblings", "first-writer", "max", "min",
    };
    return names[type];
}

const char *region_failover_mode_name(enum region_failover_mode mode)
{
    static const char *const names[REGION_FAILOVER_MODES] = { "", "unfenced", "manual",
                                                              "automatic" };
    return names[mode];
}

enum region_failover_mode region_failover_mode_of(struct span name)
{
    enum region_failover_mode mode = REGION_FAILOVER_AUTOMATIC;
    while (mode && !span_is(name, region_failover_mode_name(mode)))
        mode--;
    return mode;
}
