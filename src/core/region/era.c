/* Records forced moves of a home region, and computes which range of version numbers (era) a prefix
 * uses; see era.h.
 *
 * A forced move is recorded by taking over as the home of a dummy prefix: the real prefix followed
 * by a NUL byte. The existing code for changes of a home region then stores, replicates and undoes
 * that entry. */
#include "core/region/era.h"
#include "core/region/state_int.h"

enum {
    ERA_RANKS = REGIONS_MAX,
    /* Each takeover by a home region moves a prefix to a higher range of version numbers (era.h).
     * To skip ranges that are already used, a home region records dummy takeovers. This is the most
     * that one command records. */
    ERA_TAKEOVERS_MAX = 1000,
    ERA_MAX = 90000000, /* keeps versions below 2^53, so that they are exact in JavaScript */
};

/* Returns the name of the dummy prefix under which forced moves of `prefix` are recorded: `prefix`
 * plus a NUL byte. If there is no room for that byte, returns `prefix` itself, with the effect that
 * every move of its home counts as forced. */
static struct span marker_name(struct span prefix, uint8_t bytes[REGION_PREFIX_MAX])
{
    if (prefix.len >= REGION_PREFIX_MAX)
        return prefix;
    memcpy(bytes, prefix.data, prefix.len);
    bytes[prefix.len] = 0;
    return span_of(bytes, prefix.len + 1);
}

static struct region_op takeover_of(const struct regions *r, struct span name, uint64_t turn,
                                    struct arena *arena)
{
    struct buf body;
    buf_open(&body, arena->alloc);
    buf_sized(&body, name);
    buf_sized(&body, regions_local_name(r));
    buf_varint(&body, turn);
    return (struct region_op){ .kind = REGION_OP_HOME, .body = arena_take(arena, &body) };
}

struct region_op region_build_forced_failover_op(const struct regions *r, struct span prefix,
                                                 struct arena *arena)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    CHECK(regions_all_confirmed_min_cluster_version(r));
    return takeover_of(r, marker_name(prefix, bytes), 1, arena);
}

static uint64_t count_takeovers(const struct regions *r, struct span name)
{
    const struct prefix_home *h = region_find_home_of_prefix(r, name);
    uint64_t n = 0;
    for (size_t i = 0; h && i < r->turns.n; i++)
        n += &r->homes.items[r->turns.items[i].home] == h && r->turns.items[i].turn;
    return n;
}

/* Returns the position of `name` in the sorted list of all present and former region names. If the
 * two sides of a split brain have removed each other, they still compute the same position, whereas
 * their table indexes would differ. */
static uint64_t rank_of(const struct region_table *t, struct span name)
{
    uint64_t rank = 0;
    for (size_t i = 0; i < t->n_regions; i++)
        rank += span_compare(t->regions[i].name, name) < 0;
    for (size_t i = 0; i < t->n_ended; i++) {
        struct span former = t->ended[i].name;
        bool counts = span_compare(former, name) < 0 && region_find_index_by_name(t, former) < 0;
        for (size_t j = 0; counts && j < i; j++)
            counts = !span_equal(t->ended[j].name, former);
        rank += counts;
    }
    return rank % ERA_RANKS;
}

/* Returns the key's sharing rule if only the home region writes the key and all regions support
 * eras (era.h). Otherwise returns NULL. */
static const struct region_prefix_rule *rule_with_eras(const struct regions *r, struct span key)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    if (!rule || rule->kind != REGION_HOME || !regions_all_confirmed_min_cluster_version(r))
        return NULL;
    int row = keys_find_reserved_prefix(key);
    return row < 0 || keys_rows[row].region == KEYS_REGION_HOME ? rule : NULL;
}

/* Returns the era: the index of the range of version numbers that the key's home region uses
 * (era.h). It is computed from three values.
 *
 * The first is the number of home takeovers. It gives a new home a higher era than any earlier home
 * whose writes it has received, because a write always arrives after the takeovers and the region
 * table that its writer knew.
 *
 * The second is the region table's version. It keeps the era rising when an expelled region's
 * takeovers are discarded.
 *
 * The third is the rank of the home's name among all region names. It gives different eras to two
 * homes that do not know of each other. */
int64_t regions_get_key_failover_epoch(const struct regions *r, struct span key)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    const struct region_prefix_rule *rule = rule_with_eras(r, key);
    if (!rule || !count_takeovers(r, marker_name(rule->prefix, bytes)))
        return 0;
    const struct region_table *t = &r->now.table;
    uint64_t era = (t->epoch + count_takeovers(r, rule->prefix)) * ERA_RANKS +
                   rank_of(t, regions_get_home_region_status(r, rule).region);
    return era < ERA_MAX ? (int64_t)era : ERA_MAX;
}

static void write_takeover(struct region_state *s, uint32_t group, struct region_op op,
                           int64_t now_ms)
{
    struct region_write_info about = { .time_ms = now_ms };
    region_apply_home_change_op(
        s, &op, region_write_replication_record(s, group, region_next_hlc(s), &op, 1, &about));
}

/* Makes the prefix use a separate range of version numbers for each home region (era.h), by
 * recording a forced move of its home. Does nothing if one is already recorded. */
static void start_eras(struct region_state *s, const struct region_prefix_rule *rule,
                       int64_t now_ms)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    if (count_takeovers(s->table, marker_name(rule->prefix, bytes)))
        return;
    write_takeover(s, rule->group, region_build_forced_failover_op(s->table, rule->prefix, &s->out),
                   now_ms);
}

/* True if the region was ever restored, rolled back or removed. It must then be assumed to have
 * lost writes, because it may have accepted some while it was cut off. */
static bool may_have_lost_writes(const struct region_table *t, struct span name, uint32_t group)
{
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group && span_equal(e->name, name) && e->why != REGION_END_LEFT &&
            e->why != REGION_END_RESTAMPED)
            return true;
    return false;
}

/* Moves the prefix to an unused range of version numbers (era.h) if its home region may have lost
 * writes.
 *
 * start_eras does nothing if the prefix already uses such ranges, but the range is new in that case
 * too. It is computed from the region table's version, which rose when the region that lost data
 * had its writer id retired. */
void failover_epoch_bump_after_data_loss(struct region_state *s,
                                         const struct region_prefix_rule *rule,
                                         struct span earlier_home, int64_t now_ms)
{
    const struct regions *r = s->table;
    struct region_home_status home = regions_get_home_region_status(r, rule);
    if (s->rewind_rules && regions_all_confirmed_min_cluster_version(r) && !r->renewing &&
        rule->kind == REGION_HOME && span_equal(home.region, regions_local_name(r)) &&
        !home.handed.len &&
        (may_have_lost_writes(&r->now.table, home.region, rule->group) ||
         may_have_lost_writes(&r->now.table, earlier_home, rule->group)))
        start_eras(s, rule, now_ms);
}

/* Gives a new version number to `e`, a write that is replicated again after this region's history
 * forked. The number comes from the current range of version numbers (era.h), which neither side of
 * the fork has used. That range is new because it is computed from the region table's version,
 * which rose when this region switched to a new writer id. */
void region_bump_entry_version_after_divergence(struct region_state *s, struct region_entry *e,
                                                int64_t now_ms)
{
    const struct regions *r = s->table;
    const struct region_prefix_rule *rule =
        e->space == REGION_KEY ? rule_with_eras(r, e->key) : NULL;
    if (!rule || !span_equal(regions_get_home_region_status(r, rule).region, regions_local_name(r)))
        return;
    start_eras(s, rule, now_ms);
    if (e->there != THERE_VALUE)
        return;
    struct kv_counts next = kv_counts_next((struct kv_counts){ e->count, e->version },
                                           regions_get_key_failover_epoch(r, e->key));
    e->count = next.number;
    e->version = next.version;
}

/* Two regions may both have acted as the key's home in two cases. First, the home was moved by
 * force and not all regions have confirmed the move, so the old home's writes can still arrive.
 * Second, this region has discarded writes (`voids`): it was expelled or rolled back, and may have
 * kept acting as the home. */
bool region_write_may_be_split_brain(const struct region_state *s, const struct region_entry *e)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    const struct region_prefix_rule *rule = rule_with_eras(s->table, e->key);
    if (!rule)
        return false;
    const struct group *g = &s->groups[rule->group];
    const struct prefix_home *forced =
        region_find_home_of_prefix(s->table, marker_name(rule->prefix, bytes));
    return g->voids ||
           (forced && forced->mark.number > region_vector_get(&g->stable, forced->mark.origin));
}

struct saved_failover_epoch failover_epoch_save_before_rule_change(const struct region_state *s,
                                                                   struct arena *arena)
{
    struct span prefix = state_table(s)->target.prefix;
    if (!s->failover_rules || !prefix.len || !regions_get_key_failover_epoch(s->table, prefix))
        return (struct saved_failover_epoch){ 0 };
    return (struct saved_failover_epoch){ arena_copy(arena, prefix),
                                          count_takeovers(s->table, prefix) };
}

/* Keeps a prefix's version numbers rising after its sharing rule was replaced. The range of version
 * numbers (era.h) depends on how often the prefix's home was taken over, and a new rule resets that
 * count to 0. To restore the count, the region that shares the prefix records `saved.takeovers`
 * dummy takeovers before its first write. They look like real takeovers, so regions on older
 * releases apply them too. */
void failover_epoch_carry_over_after_rule_change(struct region_state *s,
                                                 struct saved_failover_epoch saved, int64_t now_ms)
{
    const struct regions *r = s->table;
    const struct region_prefix_rule *rule =
        saved.prefix.len ? rule_with_eras(r, saved.prefix) : NULL;
    if (!rule || !region_must_send_initial_sync(r, rule) || r->renewing ||
        regions_local_region_is_joining_group(r, rule->group))
        return;
    for (uint64_t turn = 1; turn <= saved.takeovers; turn++)
        write_takeover(s, rule->group, takeover_of(r, rule->prefix, turn, &s->out), now_ms);
    start_eras(s, rule, now_ms);
}

struct version_search {
    struct span prefix;
    int64_t highest;
};

static bool note_version(void *context, struct span key, const struct kv_version *v)
{
    struct version_search *x = context;
    if (!span_starts(key, x->prefix))
        return false;
    if (v && kv_version(v) > x->highest)
        x->highest = kv_version(v);
    return true;
}

/* Moves the prefix to a range of version numbers (era.h) above every version that its keys already
 * have. Otherwise two home regions could both increment such a version and produce the same number.
 * The range depends on the count of home takeovers, which is lost while a prefix has no home
 * region. So this scans for the highest version, and records dummy takeovers until the range is
 * above it. */
void failover_epoch_raise_above_existing_versions(struct region_state *s,
                                                  const struct region_prefix_rule *rule,
                                                  int64_t now_ms)
{
    const struct regions *r = s->table;
    struct version_search x = { .prefix = rule->prefix };
    if (s->era_rules && rule->since)
        kv_scan(s->kv, rule->prefix, 0, note_version, &x);
    int64_t used = x.highest / KV_ERA_VERSIONS;
    if (!used)
        return;
    start_eras(s, rule, now_ms);
    for (int i = 0;
         i < ERA_TAKEOVERS_MAX && regions_get_key_failover_epoch(r, rule->prefix) <= used; i++)
        write_takeover(
            s, rule->group,
            takeover_of(r, rule->prefix, regions_get_home_region_status(r, rule).turn + 1, &s->out),
            now_ms);
}

void failover_epoch_bump_for_new_prefixes(struct region_state *s, int64_t now_ms)
{
    const struct regions *r = s->table;
    const struct region_table *t = state_table(s);
    for (size_t i = 0; s->era_rules && !r->renewing && i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (rule->kind != REGION_HOME || !region_must_send_initial_sync(r, rule) ||
            regions_local_region_is_joining_group(r, rule->group) ||
            regions_get_key_failover_epoch(r, rule->prefix) ||
            !span_equal(regions_get_home_region_status(r, rule).region, regions_local_name(r)))
            continue;
        /* `founder` is the region that sends the prefix's existing keys to the others, and `heir`
         * is its fallback. If they are equal, this region has taken over from a failed region. That
         * region may still be writing, so start a separate range of version numbers, as after a
         * forced move of the home. */
        if (span_equal(rule->heir, rule->founder))
            start_eras(s, rule, now_ms);
        failover_epoch_raise_above_existing_versions(s, rule, now_ms);
    }
}
