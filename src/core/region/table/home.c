/* Determines which region may write a key, from the prefix rules and the moves of each prefix's
 * home region.
 *
 * A move is a replicated operation (REGION_OP_HAND or REGION_OP_HOME). It holds the prefix, the new
 * home region, and a generation number that increases with each move. The highest generation wins,
 * and timestamps break ties.
 *
 * Until all regions have the winning move, it can still be discarded, for example if its region is
 * expelled. An earlier move then takes effect again. Replication would not deliver that move a
 * second time, so superseded moves are kept until all regions have the winner.
 *
 * Anti-entropy also copies the superseded moves. A region that catches up this way skips the
 * records that carried them, and would otherwise never get them. */
#include "base/format.h"
#include "core/region/table/table_int.h"
#include "base/check.h"
#include "core/keys/keys.h"
#include "core/region/outage.h"

/* Returns the rule whose prefix matches the key, or NULL. Prefixes are never nested, so only the
 * last rule that sorts at or before the key can match. */
static const struct region_prefix_rule *rule_in(const struct region_table *t, struct span key)
{
    size_t low = 0, high = t ? t->n_rules : 0;
    while (low < high) { /* count the prefixes that sort at or before the key */
        size_t middle = (low + high) / 2;
        if (span_compare(t->rules[middle].prefix, key) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low && span_starts(key, t->rules[low - 1].prefix) ? &t->rules[low - 1] : NULL;
}

const struct region_prefix_rule *region_find_prefix_rule_for_key(const struct regions *r,
                                                                 struct span key)
{
    return rule_in(regions_current_table(r), key);
}

struct prefix_home *region_find_home_of_prefix(const struct regions *r, struct span prefix)
{
    for (size_t i = 0; i < r->homes.n; i++)
        if (span_equal(home_prefix(&r->homes.items[i]), prefix))
            return &r->homes.items[i];
    return NULL;
}

/* Each move of a prefix's home region gets a number, called its generation. This function returns
 * the generation under which the writer `origin` wrote its replication record `number`. That is the
 * generation of the latest move, up to that record, that made this writer the home. Returns 0 if
 * there is no such move. */
static uint64_t generation_at(const struct regions *r, const struct prefix_home *h, uint64_t origin,
                              uint64_t number)
{
    uint64_t turn = 0;
    for (size_t i = 0; i < r->turns.n; i++) {
        const struct home_generation *t = &r->turns.items[i];
        if (&r->homes.items[t->home] == h && t->origin == origin && t->number <= number &&
            t->turn > turn)
            turn = t->turn;
    }
    return turn;
}

bool region_is_initial_sync_done(const struct regions *r, const struct region_prefix_rule *rule)
{
    const struct prefix_home *h = region_find_home_of_prefix(r, rule->prefix);
    for (size_t i = 0; h && i < r->turns.n; i++)
        if (&r->homes.items[r->turns.items[i].home] == h && r->turns.items[i].turn == 0)
            return true;
    return !region_is_in_replication_group(&r->now.table, rule->founder, rule->group);
}

bool region_must_send_existing_keys(const struct regions *r, const struct region_prefix_rule *rule)
{
    return span_equal(rule->founder, name_of(&r->self)) && !region_is_initial_sync_done(r, rule);
}

/* True if this region is the prefix's new home, but has yet to announce that with REGION_OP_HOME.
 * The region must announce it again whenever its writer id changes, as after a restore. */
static bool must_take_over(const struct regions *r, const struct region_prefix_rule *rule)
{
    const struct prefix_home *h = region_find_home_of_prefix(r, rule->prefix);
    return h && h->turn && span_equal(name_of(&h->region), name_of(&r->self)) &&
           (h->handed || generation_at(r, h, r->origin, UINT64_MAX) < h->turn);
}

struct region_home_status regions_get_home_region_status(const struct regions *r,
                                                         const struct region_prefix_rule *rule)
{
    const struct prefix_home *h = region_find_home_of_prefix(r, rule->prefix);
    if (!h || !h->region.len)
        return (struct region_home_status){ .region = rule->founder };
    return (struct region_home_status){ .region = name_of(h->handed ? &h->from : &h->region),
                                        .handed = h->handed ? name_of(&h->region) : SPAN_NONE,
                                        .turn = h->turn,
                                        .open = true };
}

int64_t region_home_moved_ms(const struct regions *r, struct span prefix)
{
    const struct prefix_home *h = r ? region_find_home_of_prefix(r, prefix) : NULL;
    return h && h->turn ? region_hlc_ms(h->mark.hlc) : 0;
}

/* ---- where a key may be written ---- */

/* Returns how a key is replicated (enum region_kind). The prefix rule decides, unless keys.def
 * overrides it for one of confman's own keys. If the key belongs to one particular region, *own is
 * set to that region's name. */
static uint8_t key_policy(const struct region_prefix_rule *rule, struct span key, struct span *own)
{
    int row = rule->kind == REGION_HOME ? keys_find_reserved_prefix(key) : -1;
    if (row < 0 || keys_rows[row].region == KEYS_REGION_HOME)
        return rule->kind;
    if (keys_rows[row].region == KEYS_REGION_LOCAL)
        return REGION_LOCAL;
    if (keys_rows[row].region == KEYS_REGION_REPLICATED)
        return REGION_REPLICATED;
    *own = span_from(key, keys_rows[row].prefix.len);
    const uint8_t *slash = own->len ? memchr(own->data, '/', own->len) : NULL;
    if (slash)
        own->len = (size_t)(slash - own->data);
    return REGION_HOME;
}

uint32_t region_get_replication_group_of_key(const struct regions *r, struct span key)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    struct span own;
    return rule && !rule->type && key_policy(rule, key, &own) != REGION_LOCAL ? rule->group : 0;
}

uint8_t region_get_crdt_type_of_key(const struct regions *r, struct span key)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    return rule ? rule->type : REGION_TYPE_LAST;
}

static uint8_t home_access(const struct regions *r, const struct region_prefix_rule *rule,
                           struct span own, struct region_key_placement *out)
{
    struct region_home_status home = regions_get_home_region_status(r, rule);
    out->home = own.len ? own : home.region;
    if (!own.len && must_take_over(r, rule))
        home.handed = name_of(&r->self);
    if (own.len || !home.handed.len)
        return span_equal(out->home, name_of(&r->self)) ? REGION_WRITABLE : REGION_ELSEWHERE;
    out->home = home.handed;
    return REGION_MOVING;
}

/* True if writes to the prefix are paused, because this region is catching up or the prefix's rule
 * is about to be replaced. */
static bool is_paused(const struct regions *r, const struct region_prefix_rule *rule)
{
    return r->renewing || regions_local_region_is_joining_group(r, rule->group) ||
           span_equal(r->now.table.target.prefix, rule->prefix);
}

/* True if this region may still write the key while it is drained. A drained region's services keep
 * running, so their catalog, their certificates, the region's mesh CA record and its rollout
 * reports must stay current. */
static bool is_published_while_drained(const struct regions *r, struct span key)
{
    if (span_starts(key, keys_prefix(KEYS_ROLLOUT_SEEN)) ||
        span_starts(key, keys_prefix(KEYS_OUTCOME)) ||
        span_starts(key, keys_prefix(KEYS_DATABASE_SEEN)) ||
        (span_starts(key, SPAN("confman/pki/")) && !span_starts(key, keys_prefix(KEYS_PKI_CA)) &&
         !span_starts(key, keys_prefix(KEYS_PKI_ROLE))))
        return r->drained == REGION_DRAIN_EXCEPT_STATUS;
    return span_starts(key, keys_prefix(KEYS_CATALOG)) ||
           span_starts(key, keys_prefix(KEYS_MESH_CA));
}

struct region_key_placement region_get_key_placement(const struct regions *r, struct span key)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    struct span own = SPAN_NONE;
    struct region_key_placement out = { .kind = rule ? key_policy(rule, key, &own) : REGION_LOCAL };
    if (out.kind == REGION_LOCAL)
        return out;
    out.group = rule->group;
    out.rule = rule->prefix;
    const struct region_group *g = region_group_find(&r->now.table, rule->group);
    int self = region_find_index_by_name(&r->now.table, name_of(&r->self));
    if (self < 0 || !(g->regions >> self & 1))
        out.may = REGION_ABSENT;
    else if (out.kind == REGION_HOME)
        out.may = home_access(r, rule, own, &out);
    /* If another region started replicating this prefix, the prefix is read-only here until we have
     * received the keys that already existed in that region. */
    else if (!span_equal(rule->founder, name_of(&r->self)) && !region_is_initial_sync_done(r, rule))
        out.may = REGION_JOINING;
    if (out.may == REGION_WRITABLE && is_paused(r, rule))
        out.may = REGION_JOINING;
    if (out.may == REGION_WRITABLE && r->drained &&
        (r->drained == REGION_DRAIN_ALL || !is_published_while_drained(r, key)))
        out.may = REGION_DRAINED;
    return out;
}

struct span region_find_given_up_prefix(const struct regions *r, struct span key,
                                        struct span range_end)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, key);
    bool given_up =
        rule && rule->kind == REGION_HOME && rule->previous_group &&
        region_is_in_replication_group(&r->now.table, name_of(&r->self), rule->previous_group) &&
        !region_is_in_replication_group(&r->now.table, name_of(&r->self), rule->group);
    return given_up && region_range_ends_within(range_end, rule->prefix) ? rule->prefix : SPAN_NONE;
}

const char *region_explain_absent_key(const struct regions *r, struct span key, struct arena *arena)
{
    const struct region_table *t = &r->now.table;
    struct region_key_placement place = region_get_key_placement(r, key);
    const char *names = "", *text = err_text(ERR_REGION_ABSENT);
    for (size_t i = 0; i < t->n_regions; i++)
        if (region_is_in_replication_group(t, t->regions[i].name, place.group))
            names = arena_format(arena, "%s%s%.*s", names, names[0] ? ", " : "",
                                 SPAN_ARG(t->regions[i].name));
    if (names[0])
        return arena_format(arena, "%s (%.*s is kept in: %s)", text, SPAN_ARG(place.rule), names);
    return arena_format(arena, "%s (all regions that kept %.*s were removed)", text,
                        SPAN_ARG(place.rule));
}

bool region_proposed_table_replicates_key(const struct regions *r, struct span key,
                                          bool *shared_by_this_region)
{
    const struct region_prefix_rule *rule = rule_in(regions_proposed_table(r), key);
    struct span own;
    *shared_by_this_region = rule && !rule->type && span_equal(rule->founder, name_of(&r->self));
    return rule && key_policy(rule, key, &own) != REGION_LOCAL;
}

uint64_t regions_count_home_moves(const struct regions *r, struct span key, uint64_t writer_id,
                                  uint64_t record_number)
{
    const struct region_prefix_rule *rule =
        r && r->turns.n ? region_find_prefix_rule_for_key(r, key) : NULL;
    const struct prefix_home *h = rule ? region_find_home_of_prefix(r, rule->prefix) : NULL;
    struct span own = SPAN_NONE;
    if (!h || key_policy(rule, key, &own) != REGION_HOME || own.len)
        return 0;
    return generation_at(r, h, writer_id, record_number);
}

/* ---- applying changes of home regions ---- */

static bool read_body(struct span body, struct prefix_home *out, struct span *prefix,
                      struct span *region)
{
    return span_sized(&body, REGION_PREFIX_MAX, prefix) && prefix->len &&
           span_sized(&body, REGION_NAME_MAX, region) && region_name_is_valid(*region) &&
           span_varint(&body, &out->turn) && !body.len;
}

static int mark_compare(const struct region_record_stamp *a, const struct region_record_stamp *b)
{
    if (a->hlc != b->hlc)
        return a->hlc < b->hlc ? -1 : 1;
    if (a->origin != b->origin)
        return a->origin < b->origin ? -1 : 1;
    return (a->number > b->number) - (a->number < b->number);
}

struct prefix_home *region_find_or_add_home_of_prefix(struct regions *r, struct span prefix)
{
    struct prefix_home *h = region_find_home_of_prefix(r, prefix);
    if (h)
        return h;
    uint8_t *copy = mem_zero(r->alloc, prefix.len);
    memcpy(copy, prefix.data, prefix.len);
    VEC_PUSH(&r->homes, r->alloc,
             ((struct prefix_home){ .prefix = copy, .prefix_len = prefix.len }));
    return &r->homes.items[r->homes.n - 1];
}

void region_add_home_move_to_history(struct regions *r, struct span prefix,
                                     struct home_generation generation)
{
    const struct prefix_home *h = region_find_or_add_home_of_prefix(r, prefix);
    generation.home = (size_t)(h - r->homes.items);
    for (size_t i = 0; i < r->turns.n; i++) {
        const struct home_generation *was = &r->turns.items[i];
        if (was->home == generation.home && was->turn == generation.turn &&
            was->origin == generation.origin)
            return;
    }
    VEC_PUSH(&r->turns, r->alloc, generation);
}

static int move_compare(const struct prefix_home *a, const struct prefix_home *b)
{
    if (a->turn != b->turn)
        return a->turn < b->turn ? -1 : 1;
    return mark_compare(&a->mark, &b->mark);
}

static void keep_superseded(struct regions *r, const struct prefix_home *move)
{
    if (!r->keeps_superseded || !move->region.len)
        return;
    for (size_t i = 0; i < r->superseded.n; i++)
        if (r->superseded.items[i].prefix == move->prefix &&
            !move_compare(&r->superseded.items[i], move))
            return;
    VEC_PUSH(&r->superseded, r->alloc, *move);
}

static void drop_superseded(struct regions *r, const struct prefix_home *h)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->superseded.n; i++)
        if (r->superseded.items[i].prefix != h->prefix)
            r->superseded.items[kept++] = r->superseded.items[i];
    r->superseded.n = kept;
}

/* Replaces the prefix's current home region assignment `h` with the newest assignment that it
 * superseded. Clears `h` if there is none. */
static void restore_superseded(struct regions *r, struct prefix_home *h)
{
    struct prefix_home *newest = NULL;
    for (size_t i = 0; i < r->superseded.n; i++) {
        struct prefix_home *move = &r->superseded.items[i];
        if (move->prefix == h->prefix && (!newest || move_compare(move, newest) > 0))
            newest = move;
    }
    if (!newest) {
        *h = (struct prefix_home){ .prefix = h->prefix, .prefix_len = h->prefix_len };
        return;
    }
    *h = *newest;
    *newest = r->superseded.items[--r->superseded.n];
}

void region_prune_superseded_home_moves(struct regions *r, uint32_t group,
                                        const struct version_vector *stable)
{
    for (size_t i = 0; i < r->homes.n && r->superseded.n; i++) {
        const struct prefix_home *h = &r->homes.items[i];
        if (h->mark.number <= version_vector_get(stable, h->mark.origin) &&
            region_prefix_is_in_replication_group(r, h, group))
            drop_superseded(r, h);
    }
}

void region_update_prefix_home_if_newer(struct regions *r, struct span prefix,
                                        const struct prefix_home *home)
{
    struct prefix_home *h = region_find_or_add_home_of_prefix(r, prefix), next = *home;
    int order = move_compare(&next, h);
    next.prefix = h->prefix;
    next.prefix_len = h->prefix_len;
    if (order)
        keep_superseded(r, order > 0 ? h : &next);
    if (order <= 0)
        return;
    *h = next;
    r->version++;
}

bool region_prefix_is_in_replication_group(const struct regions *r, const struct prefix_home *home,
                                           uint32_t group)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, home_prefix(home));
    return !group || (rule && rule->group == group);
}

static bool is_after_record(const struct regions *r, const struct prefix_home *move, uint32_t group,
                            uint64_t writer_id, uint64_t record_number)
{
    return move->mark.origin == writer_id && move->mark.number > record_number &&
           region_prefix_is_in_replication_group(r, move, group);
}

void region_undo_home_moves_after_record(struct regions *r, uint32_t group, uint64_t writer_id,
                                         uint64_t record_number)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->superseded.n; i++)
        if (!is_after_record(r, &r->superseded.items[i], group, writer_id, record_number))
            r->superseded.items[kept++] = r->superseded.items[i];
    r->superseded.n = kept;
    for (size_t i = 0; i < r->homes.n; i++)
        if (is_after_record(r, &r->homes.items[i], group, writer_id, record_number))
            restore_superseded(r, &r->homes.items[i]);
    kept = 0;
    for (size_t i = 0; i < r->turns.n; i++) {
        struct home_generation t = r->turns.items[i];
        if (t.origin != writer_id || t.number <= record_number ||
            !region_prefix_is_in_replication_group(r, &r->homes.items[t.home], group))
            r->turns.items[kept++] = t;
    }
    r->turns.n = kept;
}

void region_clear_changed_homes(struct regions *r, const struct region_table *t)
{
    for (size_t i = 0; i < r->homes.n; i++) {
        struct prefix_home *h = &r->homes.items[i];
        const struct region_prefix_rule *was = region_find_prefix_rule_for_key(r, home_prefix(h)),
                                        *rule = rule_in(t, home_prefix(h));
        size_t kept = 0;
        if (was && rule && was->since == rule->since)
            continue;
        drop_superseded(r, h);
        *h = (struct prefix_home){ .prefix = h->prefix, .prefix_len = h->prefix_len };
        for (size_t j = 0; j < r->turns.n; j++)
            if (r->turns.items[j].home != i)
                r->turns.items[kept++] = r->turns.items[j];
        r->turns.n = kept;
    }
}

bool region_home_move_is_outdated(const struct regions *r, struct span body, uint32_t group,
                                  uint64_t hlc)
{
    struct span prefix;
    if (!r->now.table.cut || !span_sized(&body, REGION_PREFIX_MAX, &prefix))
        return false;
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, prefix);
    return !rule || rule->group != group || hlc <= rule->since;
}

static enum err apply_home_op(struct regions *r, struct span body, struct region_record_stamp mark,
                              bool handed)
{
    struct prefix_home entry = { .mark = mark, .handed = handed };
    struct span prefix, region;
    if (!read_body(body, &entry, &prefix, &region))
        return ERR_CORRUPT;
    region_name_copy_from_span(
        &entry.from, handed ? region_name_for_writer_id(&r->now.table, mark.origin) : SPAN_NONE);
    region_name_copy_from_span(&entry.region, region);
    if (!handed)
        region_add_home_move_to_history(
            r, prefix, (struct home_generation){ 0, entry.turn, mark.origin, mark.number });
    region_update_prefix_home_if_newer(r, prefix, &entry);
    return ERR_OK;
}

enum err regions_apply_home_region_handover(struct regions *r, struct span body,
                                            struct region_record_stamp stamp)
{
    return apply_home_op(r, body, stamp, true);
}

enum err regions_apply_home_region_takeover(struct regions *r, struct span body,
                                            struct region_record_stamp stamp)
{
    return apply_home_op(r, body, stamp, false);
}

/* ---- validating and encoding moves of home regions ---- */

static const struct region_prefix_rule *rule_find(const struct regions *r, struct span prefix)
{
    const struct region_prefix_rule *rule = region_find_prefix_rule_for_key(r, prefix);
    return rule && span_equal(rule->prefix, prefix) ? rule : NULL;
}

static enum err validate_handover(const struct regions *r, const struct region_prefix_rule *rule,
                                  struct span to)
{
    const struct region_table *t = &r->now.table;
    struct region_home_status home = regions_get_home_region_status(r, rule);
    int at = region_find_index_by_name(t, to);
    if (at < 0)
        return ERR_REGION_UNKNOWN;
    if (!(region_group_find(t, rule->group)->regions >> at & 1))
        return ERR_REGION_ABSENT;
    if (home.handed.len || region_must_send_existing_keys(r, rule))
        return ERR_REGION_MOVING;
    if (!span_equal(home.region, name_of(&r->self)))
        return ERR_REGION_ELSEWHERE;
    return span_equal(to, home.region) ? ERR_REGION_THERE : ERR_OK;
}

static enum err validate_move(const struct regions *r, const struct region_prefix_rule *rule,
                              const struct region_home_move *m)
{
    struct region_home_status home = regions_get_home_region_status(r, rule);
    struct span self = name_of(&r->self);
    if (is_paused(r, rule))
        return ERR_REGION_JOINING;
    switch ((enum region_move_kind)m->kind) {
    case REGION_MOVE_HAND:
        return validate_handover(r, rule, m->to);
    case REGION_MOVE_FORCE:
        return span_equal(home.region, self) && !home.handed.len ? ERR_REGION_THERE : ERR_OK;
    case REGION_MOVE_TAKE:
        return must_take_over(r, rule) ? ERR_OK : ERR_REGION_ELSEWHERE;
    case REGION_MOVE_OPEN:
        return region_must_send_existing_keys(r, rule) ? ERR_OK : ERR_REGION_THERE;
    case REGION_MOVE_KINDS:
    default:
        return ERR_BAD_REQUEST;
    }
}

enum err regions_build_op_to_change_home_region(const struct regions *r,
                                                const struct region_home_move *m, bool *home,
                                                uint32_t *group, struct buf *body)
{
    const struct region_prefix_rule *rule = rule_find(r, m->prefix);
    if (!regions_current_table(r))
        return ERR_REGION_NONE;
    if (!rule || (rule->kind != REGION_HOME && m->kind != REGION_MOVE_OPEN))
        return ERR_REGION_RULE;
    int self = region_find_index_by_name(&r->now.table, name_of(&r->self));
    *group = rule->group;
    if (self < 0 || !(region_group_find(&r->now.table, rule->group)->regions >> self & 1))
        return ERR_REGION_ABSENT;
    enum err err = validate_move(r, rule, m);
    if (err)
        return err;
    struct region_home_status now = regions_get_home_region_status(r, rule);
    bool rises = m->kind == REGION_MOVE_HAND || m->kind == REGION_MOVE_FORCE;
    *home = m->kind != REGION_MOVE_HAND;
    buf_sized(body, rule->prefix);
    buf_sized(body, *home ? name_of(&r->self) : m->to);
    buf_varint(body, m->kind == REGION_MOVE_OPEN ? 0 : now.turn + rises);
    return ERR_OK;
}

bool regions_find_next_home_move_to_propose(const struct regions *r, struct region_home_move *out)
{
    const struct region_table *t = regions_current_table(r);
    for (size_t i = 0; t && i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (!region_is_in_replication_group(t, name_of(&r->self), rule->group) ||
            regions_local_region_is_joining_group(r, rule->group) ||
            span_equal(t->target.prefix, rule->prefix))
            continue;
        *out = (struct region_home_move){ .prefix = rule->prefix };
        out->kind = must_take_over(r, rule) ? REGION_MOVE_TAKE : REGION_MOVE_OPEN;
        if (out->kind == REGION_MOVE_TAKE || region_must_send_existing_keys(r, rule))
            return true;
    }
    return false;
}

void region_home_move_encode(const struct region_home_move *m, struct buf *out)
{
    buf_u8(out, m->kind);
    buf_sized(out, m->prefix);
    buf_sized(out, m->to);
}

enum err region_home_move_decode(struct span bytes, struct region_home_move *out)
{
    bool good = span_u8(&bytes, &out->kind) && out->kind && out->kind < REGION_MOVE_KINDS &&
                span_sized(&bytes, REGION_PREFIX_MAX, &out->prefix) &&
                span_sized(&bytes, REGION_NAME_MAX, &out->to) && !bytes.len;
    return good ? ERR_OK : ERR_CORRUPT;
}
