/* Records forced failovers of a key prefix's home region. After each one, the prefix's keys take
 * their version numbers from a new range, called an era; see era.h.
 *
 * A failover of the prefix P is recorded by making this region the home of a dummy prefix, P plus a
 * NUL byte. That way, the code for ordinary changes of a home region also stores, replicates and
 * undoes these records.
 *
 * A restored cluster can reuse versions, without an alarm, if no surviving region knows the lost
 * cluster's last table. It cannot pick a range that is certainly unused: ranges follow from the
 * table, which may have changed any number of times. The ranges below 2^31 are too few to derive
 * them from the time or to choose them at random. */
#include "core/region/table/era.h"
#include "core/region/outage.h"
#include "core/region/state_int.h"

enum {
    ERA_RANKS = REGIONS_MAX,
    /* Each forced move of a prefix's home region makes the prefix's key versions jump to a higher
     * range of numbers (era.h). If stored keys already use that range, the home region records
     * extra forced moves, without really moving, until it reaches an unused range. This is the
     * limit on such moves in one command. */
    ERA_TAKEOVERS_MAX = 1000,
    /* Limit on the number of version ranges. It keeps key versions below 2^53, so that they are
     * exact in JavaScript. */
    ERA_MAX = 90000000,
};

/* Returns the dummy prefix under which the forced moves of a prefix's home are counted: `prefix`
 * followed by a NUL byte. Ordinary moves are counted under `prefix` itself.
 *
 * A prefix of the maximum length has no space for the NUL, so it is returned unchanged. Both kinds
 * of move then share one count, and each of its moves is treated as forced. */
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
    CHECK(regions_all_confirmed_version(r));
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

/* Returns the position of `name` in the sorted list of all present and former region names. All
 * regions compute the same position, even if the two sides of a split brain have removed each
 * other. The index in the region table cannot be used, because it would differ between the two
 * sides. */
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

/* Returns the prefix rule of `key` if the key's version numbers jump to a new range after a forced
 * failover (era.h), and otherwise NULL. They do so for a key that only its home region may write,
 * once all regions support this feature. */
static const struct region_prefix_rule *rule_with_eras(const struct regions *r, struct span key)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    if (!rule || rule->kind != REGION_HOME || !regions_all_confirmed_version(r))
        return NULL;
    int row = keys_find_reserved_prefix(key);
    return row < 0 || keys_rows[row].region == KEYS_REGION_HOME ? rule : NULL;
}

/* Returns the key's era: the index of the range from which its home region takes version numbers
 * (era.h). The era is computed from three values:
 * - The number of home takeovers. It gives a new home a higher era than that of any write that it
 *   has received. This relies on the order of replication: a region receives a write only after the
 *   takeovers and the region table that the writer knew of.
 * - The region table's version. It keeps the era rising even when an expelled region's takeovers
 *   are discarded, which lowers the number of takeovers.
 * - The home's position in the sorted region names. It gives the two homes of a split brain
 *   different eras. */
int64_t regions_get_key_version_range_index(const struct regions *r, struct span key)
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
    region_apply_home_region_move(
        s, &op, region_write_replication_record(s, group, region_next_hlc(s), &op, 1, &about));
}

/* Turns on separate ranges of key versions for the prefix's home regions, so that two homes never
 * assign the same number (era.h). The ranges come into use with the first forced move of the home.
 * So if there has been none, this function records a forced move that leaves the home where it
 * is. */
static void start_eras(struct region_state *s, const struct region_prefix_rule *rule,
                       int64_t now_ms)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    if (count_takeovers(s->table, marker_name(rule->prefix, bytes)))
        return;
    write_takeover(s, rule->group, region_build_forced_failover_op(s->table, rule->prefix, &s->out),
                   now_ms);
}

/* True if the region `name` was ever restored from a backup, had its disk rolled back, or was
 * removed by another region. It may then have accepted writes that no other region received. */
static bool may_have_lost_writes(const struct region_table *t, struct span name, uint32_t group)
{
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (e->group == group && span_equal(e->name, name) && e->why != REGION_END_LEFT &&
            e->why != REGION_END_RESTAMPED)
            return true;
    return false;
}

/* If the prefix's home region may have lost writes, moves the prefix's key versions to an unused
 * range (era.h), so that the lost version numbers are not reused.
 *
 * The function only has to enable version ranges for the prefix, because the range itself is
 * derived from the region table's version. That version was raised when the writer ID that lost the
 * writes was retired. So the derived range is a new one. */
void version_range_advance_on_loss(struct region_state *s, const struct region_prefix_rule *rule,
                                   struct span earlier_home, int64_t now_ms)
{
    const struct regions *r = s->table;
    struct region_home_status home = regions_get_home_region_status(r, rule);
    if (s->features.disk_rollback && regions_all_confirmed_version(r) && !r->renewing &&
        rule->kind == REGION_HOME && span_equal(home.region, regions_local_name(r)) &&
        !home.handed.len &&
        (may_have_lost_writes(&r->now.table, home.region, rule->group) ||
         may_have_lost_writes(&r->now.table, earlier_home, rule->group)))
        start_eras(s, rule, now_ms);
}

/* Gives the write `e` a new key version before it is sent to the other regions again. This region's
 * history has forked from theirs, for example after a disk rollback. So the version number that `e`
 * had may also have been used in their history.
 *
 * The new number comes from a range that neither history has used (era.h). The range is derived
 * from the region table's version, and that version rose when this region recovered. */
void region_assign_version_after_fork(struct region_state *s, struct region_entry *e,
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
                                           regions_get_key_version_range_index(r, e->key));
    e->count = next.number;
    e->version = next.version;
}

/* True if two regions may both have acted as the home region of e's key, and so both have written
 * it. There are two cases:
 * - The home was moved by force, and not all regions have confirmed the move. The old home's writes
 *   can then still arrive.
 * - This region holds writes that replication has discarded (`voids`). It was expelled or rolled
 *   back, and may have kept acting as the home. */
bool region_key_may_have_two_homes(const struct region_state *s, const struct region_entry *e)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    const struct region_prefix_rule *rule = rule_with_eras(s->table, e->key);
    if (!rule)
        return false;
    const struct group *g = &s->groups[rule->group];
    const struct prefix_home *forced =
        region_find_home_of_prefix(s->table, marker_name(rule->prefix, bytes));
    return g->voids ||
           (forced && forced->mark.number > version_vector_get(&g->stable, forced->mark.origin));
}

uint64_t region_unconfirmed_forced_move(const struct region_state *s, uint32_t group,
                                        uint64_t writer_id, const struct version_vector *reported)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    uint64_t newest = 0;
    const struct region_table *t = state_table(s);
    const struct version_vector *seen =
        region_writer_last_known_version_vector(s, group, writer_id);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++) {
        const struct prefix_home *forced =
            rule->group == group
                ? region_find_home_of_prefix(s->table, marker_name(rule->prefix, bytes))
                : NULL;
        struct region_record_stamp move = forced ? forced->mark : (struct region_record_stamp){ 0 };
        if (move.origin != writer_id && move.hlc > newest &&
            move.number > version_vector_get(&s->groups[group].stable, move.origin) &&
            move.number > version_vector_get(seen, move.origin) &&
            (!reported || move.number > version_vector_get(reported, move.origin)))
            newest = move.hlc;
    }
    return newest;
}

struct saved_failover_epoch version_range_save(const struct region_state *s, struct arena *arena)
{
    struct span prefix = state_table(s)->target.prefix;
    if (!s->features.failover || !prefix.len ||
        !regions_get_key_version_range_index(s->table, prefix))
        return (struct saved_failover_epoch){ 0 };
    return (struct saved_failover_epoch){ arena_copy(arena, prefix),
                                          count_takeovers(s->table, prefix) };
}

/* Keeps a prefix's key versions rising after its prefix rule changes.
 *
 * The range of version numbers depends on how often the home region has moved (era.h), and a rule
 * change resets that count to 0. So before its first write, the region that sends the prefix's
 * existing keys restores the count. It records `saved.takeovers` moves that do not really happen.
 * They look like real moves, so older releases apply them too. */
void version_range_restore(struct region_state *s, struct saved_failover_epoch saved,
                           int64_t now_ms)
{
    const struct regions *r = s->table;
    const struct region_prefix_rule *rule =
        saved.prefix.len ? rule_with_eras(r, saved.prefix) : NULL;
    if (!rule || !region_must_send_existing_keys(r, rule) || r->renewing ||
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

/* Makes the prefix take its key versions from a range above all its stored versions. Otherwise, in
 * a split brain, both home regions could increment the same version and get the same number.
 *
 * The range is derived from the number of times that the home region has moved (era.h). That count
 * is lost while a prefix has no home. So this function raises the count, by recording moves that
 * did not really happen, until the range is high enough. */
void version_range_skip_used(struct region_state *s, const struct region_prefix_rule *rule,
                             int64_t now_ms)
{
    const struct regions *r = s->table;
    struct version_search x = { .prefix = rule->prefix };
    if (s->features.unique_key_versions && rule->since)
        kv_scan(s->kv, rule->prefix, 0, note_version, &x);
    int64_t used = x.highest / KV_ERA_VERSIONS;
    if (!used)
        return;
    start_eras(s, rule, now_ms);
    for (int i = 0;
         i < ERA_TAKEOVERS_MAX && regions_get_key_version_range_index(r, rule->prefix) <= used; i++)
        write_takeover(
            s, rule->group,
            takeover_of(r, rule->prefix, regions_get_home_region_status(r, rule).turn + 1, &s->out),
            now_ms);
}

void version_range_init_shared(struct region_state *s, int64_t now_ms)
{
    const struct regions *r = s->table;
    const struct region_table *t = state_table(s);
    for (size_t i = 0; s->features.unique_key_versions && !r->renewing && i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (rule->kind != REGION_HOME || !region_must_send_existing_keys(r, rule) ||
            regions_local_region_is_joining_group(r, rule->group) ||
            regions_get_key_version_range_index(r, rule->prefix) ||
            !span_equal(regions_get_home_region_status(r, rule).region, regions_local_name(r)))
            continue;
        /* We are sending the prefix's existing keys to the other regions. If `heir` equals
         * `founder`, we have taken over that job from a region that failed. That region may still
         * be accepting writes. Switch to our own range of key versions, so that the two regions
         * never assign the same version number. */
        if (span_equal(rule->heir, rule->founder))
            start_eras(s, rule, now_ms);
        version_range_skip_used(s, rule, now_ms);
    }
}

/* True if the operator's latest forced move made `rival` the home, and only an automatic tie-break
 * by this region has kept `rival` from winning.
 *
 * Of two competing homes, the one with the higher count of home moves wins. A region breaks a tie
 * by recording a dummy move to itself, which adds one to its count. After an earlier tie-break, our
 * count can therefore equal that of `rival`, although it would otherwise be lower. */
static bool has_overtaken_forced_move(const struct regions *r, struct home_generation rival)
{
    uint8_t bytes[REGION_PREFIX_MAX];
    const struct prefix_home *h = &r->homes.items[rival.home];
    const struct prefix_home *forced =
        region_find_home_of_prefix(r, marker_name(home_prefix(h), bytes));
    uint64_t earlier =
        regions_count_home_moves(r, home_prefix(h), h->mark.origin, h->mark.number - 1);
    return forced && forced->mark.origin == rival.origin && forced->mark.number == rival.number &&
           earlier && earlier + 1 == h->turn;
}

/* Builds the operation that breaks a tie between this region and `rival`. There is a tie if both
 * became the home of a prefix and have the same count of home moves. If the operator's latest
 * forced move chose the rival, the operation hands the prefix over to the rival. Otherwise this
 * region takes the prefix over again. Either operation adds one move, which ends the tie. */
static struct region_op build_tie_break(struct region_state *s, struct home_generation rival)
{
    const struct regions *r = s->table;
    struct region_home_move move = { .kind = REGION_MOVE_HAND,
                                     .prefix = home_prefix(&r->homes.items[rival.home]),
                                     .to = region_name_for_writer_id(&r->now.table, rival.origin) };
    uint32_t group;
    bool is_takeover;
    buf_reset(&s->scratch);
    if (has_overtaken_forced_move(r, rival) &&
        regions_build_op_to_change_home_region(r, &move, &is_takeover, &group, &s->scratch) ==
            ERR_OK)
        return (struct region_op){ .kind = REGION_OP_HAND,
                                   .body = arena_copy(&s->out, buf_all(&s->scratch)) };
    return takeover_of(r, move.prefix, rival.turn + 1, &s->out);
}

/* Breaks the tie if this region and another one have both become a prefix's home, and both have
 * counted the same number of home moves. This region records one more move. Its new writes then win
 * over writes that arrive late from the other home, and get version numbers from a higher range.
 *
 * Without this, timestamps would decide between the two homes' writes. A late write could replace
 * ours and lower the key's version, and our next write would then reuse a version number.
 *
 * The extra move can still win against a planned move by the losing region, or against a third
 * forced move with the first count. The operator must then move the home again. */
void region_resolve_takeovers(struct region_state *s, int64_t now_ms)
{
    const struct regions *r = s->table;
    for (size_t i = 0; s->features.breaks_home_ties && i < r->turns.n; i++) {
        struct home_generation rival = r->turns.items[i];
        const struct prefix_home *h = &r->homes.items[rival.home];
        if (!rival.turn || rival.turn != h->turn || rival.origin == r->origin ||
            !span_equal(name_of(&h->region), regions_local_name(r)))
            continue;
        const struct region_prefix_rule *rule = rule_with_eras(r, home_prefix(h));
        if (rule && span_equal(rule->prefix, home_prefix(h)) &&
            region_get_key_placement(r, rule->prefix).may == REGION_WRITABLE &&
            !span_equal(region_name_for_writer_id(&r->now.table, rival.origin),
                        regions_local_name(r)))
            write_takeover(s, rule->group, build_tie_break(s, rival), now_ms);
    }
}
