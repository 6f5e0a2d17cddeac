/* Changes to the region table. Each change builds the complete next table from the current one. */
#include "core/region/table/table_int.h"
#include "base/check.h"

/* ---- log encoding: kind, id, name, addresses, force, prefix, kind, type, webhook, names ---- */

static void write_list(struct buf *out, const struct span *items, size_t n)
{
    buf_varint(out, n);
    for (size_t i = 0; i < n; i++)
        buf_sized(out, items[i]);
}

static bool read_list(struct span *s, struct arena *arena, size_t max, size_t len_max,
                      const struct span **out, size_t *n)
{
    if (!region_decode_item_count(s, max, n))
        return false;
    struct span *items = ARENA_ARRAY(arena, struct span, *n);
    *out = items;
    for (size_t i = 0; i < *n; i++)
        if (!span_sized(s, len_max, &items[i]))
            return false;
    return true;
}

void region_change_encode(const struct region_change *c, struct buf *out)
{
    buf_u8(out, c->kind);
    buf_u64(out, c->id);
    buf_sized(out, c->name);
    write_list(out, c->urls, c->n_urls);
    buf_u8(out, c->force);
    buf_sized(out, c->prefix);
    buf_u8(out, c->rule_kind);
    buf_u8(out, c->rule_type);
    buf_sized(out, c->webhook);
    write_list(out, c->names, c->n_names);
    if (c->upgraded) /* older releases do not read this byte */
        buf_u8(out, 1);
}

enum err region_change_decode(struct span bytes, struct arena *arena, struct region_change *out)
{
    uint8_t force;
    *out = (struct region_change){ 0 };
    bool good =
        span_u8(&bytes, &out->kind) && span_u64(&bytes, &out->id) &&
        span_sized(&bytes, SIZE_MAX, &out->name) &&
        read_list(&bytes, arena, REGION_URLS_MAX, REGION_URL_MAX, &out->urls, &out->n_urls) &&
        span_u8(&bytes, &force) && force <= 1 && span_sized(&bytes, SIZE_MAX, &out->prefix) &&
        span_u8(&bytes, &out->rule_kind) && span_u8(&bytes, &out->rule_type) &&
        out->rule_type < REGION_TYPES && span_sized(&bytes, REGION_URL_MAX, &out->webhook) &&
        read_list(&bytes, arena, REGIONS_MAX, REGION_NAME_MAX, &out->names, &out->n_names);
    out->force = good && force;
    out->upgraded = span_equal(bytes, SPAN("\1"));
    good = good && (out->upgraded || !bytes.len);
    return good && out->kind && out->kind < REGION_CHANGE_KINDS ? ERR_OK : ERR_CORRUPT;
}

/* ---- building the next version of the region table ---- */

/* An editable copy of a table, in an arena, with room for one more item in each array. */
struct draft {
    struct region_table table;
    struct region_info *regions;
    struct region_group *groups;
    struct region_prefix_rule *rules;
    struct region_retired_writer *ended;
};

static void *copy(struct arena *arena, const void *items, size_t n, size_t size, size_t more)
{
    uint8_t *out = arena_zero(arena, (n + more) * size);
    if (n)
        memcpy(out, items, n * size);
    return out;
}

static struct draft draft_of(const struct region_table *t, struct arena *arena)
{
    struct draft d = { .table = *t };
    d.table.epoch++;
    d.table.regions = d.regions = copy(arena, t->regions, t->n_regions, sizeof(*d.regions), 1);
    d.table.groups = d.groups = copy(arena, t->groups, t->n_groups, sizeof(*d.groups), 1);
    d.table.rules = d.rules = copy(arena, t->rules, t->n_rules, sizeof(*d.rules), 1);
    d.table.ended = d.ended =
        copy(arena, t->ended, t->n_ended, sizeof(*d.ended), REGION_ENDED_MAX - t->n_ended);
    return d;
}

static uint32_t all_regions_mask(const struct region_table *t)
{
    return (uint32_t)((UINT64_C(1) << t->n_regions) - 1);
}

static enum err found_federation(struct regions *r, const struct region_change *c, struct draft *d,
                                 const struct regions_callbacks *around)
{
    if (!region_name_is_valid(c->name))
        return ERR_REGION_NAME;
    if (!c->id || !around->cluster_id)
        return ERR_BAD_REQUEST;
    r->origin = r->origin ? r->origin : around->cluster_id;
    region_name_copy_from_span(&r->self, c->name);
    d->table.federation = c->id;
    d->table.upgraded = c->upgraded;
    d->regions[d->table.n_regions++] =
        (struct region_info){ c->name, r->origin, c->urls, c->n_urls };
    d->groups[d->table.n_groups++] = (struct region_group){ 1, 1 };
    d->rules[d->table.n_rules++] = (struct region_prefix_rule){
        .prefix = SPAN("confman/"), .kind = REGION_HOME, .group = 1, .founder = c->name
    };
    return ERR_OK;
}

/* A new region with the same name as a removed one is assumed to replace it. Adds the new region to
 * the removed region's replication groups, unless that region left voluntarily. */
static void inherit_groups(struct draft *d, struct span name)
{
    const struct region_table *t = &d->table;
    const struct region_retired_writer *last = NULL;
    for (const struct region_retired_writer *e = t->ended; e < t->ended + t->n_ended; e++)
        if (span_equal(e->name, name))
            last = e;
    if (!last || last->why == REGION_END_LEFT)
        return;
    for (size_t i = 0; i < t->n_groups; i++)
        for (const struct region_retired_writer *e = t->ended; e <= last; e++)
            if (e->group == t->groups[i].id &&
                writer_ids_are_of_same_region(e->origin, last->origin))
                d->groups[i].regions |= UINT32_C(1) << t->n_regions;
}

/* Adds a region to the table. It joins the first replication group, which has all regions. */
static enum err add_region(const struct regions *r, const struct region_change *c, struct draft *d)
{
    struct region_table *t = &d->table;
    if (!region_name_is_valid(c->name))
        return ERR_REGION_NAME;
    if (region_find_index_by_name(t, c->name) >= 0)
        return ERR_REGION_THERE;
    if (!c->n_urls)
        return ERR_REGION_URLS;
    if (t->n_regions == REGIONS_MAX)
        return ERR_REGION_LIMIT;
    if (t->upgraded)
        inherit_groups(d, c->name);
    d->groups[0].regions |= UINT32_C(1) << t->n_regions;
    d->regions[t->n_regions++] = (struct region_info){ c->name, 0, c->urls, c->n_urls };
    return region_change_skips_sync(r, t) ? ERR_REGION_JOINING : ERR_OK;
}

/* Adds this region to the table again after its removal, in the groups that it was in before. */
static enum err rejoin(const struct regions *r, struct draft *d)
{
    struct region_table *t = &d->table;
    struct span self = name_of(&r->self);
    int was = region_find_index_by_name(&r->former.table, self);
    if (!regions_local_region_removal_reason(r) || was < 0)
        return ERR_REGION_THERE;
    if (t->n_regions == REGIONS_MAX)
        return ERR_REGION_LIMIT;
    for (size_t i = 0; i < t->n_ended; i++)
        for (size_t j = 0; j < t->n_groups; j++)
            if (t->ended[i].group == t->groups[j].id &&
                writer_ids_are_of_same_region(t->ended[i].origin, r->origin))
                d->groups[j].regions |= UINT32_C(1) << t->n_regions;
    d->groups[0].regions |= UINT32_C(1) << t->n_regions;
    d->regions[t->n_regions] = r->former.table.regions[was];
    d->regions[t->n_regions++].origin = r->origin;
    return ERR_OK;
}

/* Removes bit `at` from a region mask, and shifts the higher bits down. */
static uint32_t mask_without(uint32_t regions, int at)
{
    uint32_t below = (UINT32_C(1) << at) - 1;
    return (regions & below) | (regions >> 1 & ~below);
}

static enum err end_origin(struct draft *d, int at, enum writer_retirement_reason why)
{
    struct region_table *t = &d->table;
    for (size_t i = 0; i < t->n_groups; i++) {
        if (!(d->groups[i].regions >> at & 1))
            continue;
        if (t->n_ended == REGION_ENDED_MAX)
            return ERR_REGION_LIMIT;
        d->ended[t->n_ended++] = (struct region_retired_writer){ .origin = t->regions[at].origin,
                                                                 .group = d->groups[i].id,
                                                                 .last = REGION_LAST_OPEN,
                                                                 .name = t->regions[at].name,
                                                                 .why = (uint8_t)why,
                                                                 .epoch = t->epoch };
    }
    return ERR_OK;
}

/* Returns the version of the region table that recorded the region's last failure (a removal,
 * restore from backup or disk rollback), or 0 if it has had none. */
static uint64_t last_failure(const struct region_table *t, struct span name)
{
    for (size_t i = t->n_ended; i-- > 0;)
        if (t->ended[i].why != REGION_END_RESTAMPED && span_equal(t->ended[i].name, name))
            return t->ended[i].epoch;
    return 0;
}

/* Returns a region table version at which `rule` was already in force, or UINT64_MAX if none is
 * known.
 *
 * The table does not store the version that introduced a rule, so it must be inferred. After a rule
 * change, one region (`founder`) resends the prefix's keys. If that region fails, another (`heir`)
 * takes over, and the two fields become equal. Such a failure must have happened after the rule
 * took effect. The table does store the version of each failure, so that version is returned. */
static uint64_t epoch_after_change(const struct region_table *t,
                                   const struct region_prefix_rule *rule)
{
    for (size_t i = t->n_ended; span_equal(rule->heir, rule->founder) && i-- > 0;) {
        const struct region_retired_writer *e = &t->ended[i];
        if (e->group == rule->previous_group && e->why != REGION_END_RESTAMPED &&
            !span_equal(e->name, rule->founder))
            return e->epoch;
    }
    return UINT64_MAX;
}

/* Chooses a region to finish copying a prefix's keys to a new replication group, because the region
 * that was copying them has failed.
 *
 * A candidate must be in both the old and the new group. It also must not have failed in region
 * table version `before` or later. The candidate that has gone longest without a failure wins,
 * because its data is the most likely to be intact.
 *
 * The rule's fallback region, rule->heir, wins ties. It is also the result if there is no
 * candidate. */
static struct span choose_heir(const struct regions *r, const struct region_table *t,
                               const struct region_prefix_rule *rule, uint64_t before)
{
    struct span best = rule->heir;
    for (size_t i = 0; r->restore_rules && rule->heir.len && i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        uint64_t failed = last_failure(t, name);
        if (!span_equal(name, rule->founder) &&
            region_is_in_replication_group(t, name, rule->group) &&
            region_is_in_replication_group(t, name, rule->previous_group) &&
            (failed < before || (failed == before && span_equal(name, rule->heir)))) {
            best = name;
            before = failed;
        }
    }
    return best;
}

/* Reassigns the work of the removed region `name`. If it was responsible for sending a prefix's
 * existing keys to the other regions, a fallback region takes over. If it had started to change a
 * prefix rule, that change is cancelled. */
static void replace_founder(const struct regions *r, struct draft *d, struct span name)
{
    for (struct region_prefix_rule *rule = d->rules; rule < d->rules + d->table.n_rules; rule++)
        if (rule->heir.len && span_equal(rule->founder, name))
            rule->founder = rule->heir = choose_heir(r, &d->table, rule, UINT64_MAX);
    if (span_equal(d->table.target.founder, name))
        d->table.target = (struct region_prefix_rule){ 0 };
}

static enum err remove_region(const struct regions *r, const struct region_change *c,
                              struct span name, struct draft *d)
{
    struct region_table *t = &d->table;
    int at = region_find_index_by_name(t, name);
    bool self = span_equal(name, name_of(&r->self)), expel = c->kind == REGION_CHANGE_EXPEL;
    if (at < 0)
        return ERR_REGION_UNKNOWN;
    if (self && (r->drained != REGION_DRAIN_ALL || c->n_names || t->n_regions == 1))
        return ERR_REGION_SELF;
    for (size_t i = 0; i < t->n_rules && !c->force && !expel; i++) {
        struct region_home_status home = regions_get_home_region_status(r, &t->rules[i]);
        if (t->rules[i].kind == REGION_HOME &&
            (span_equal(home.region, name) || span_equal(home.handed, name)))
            return ERR_REGION_HOME;
    }
    /* Refuse to remove a region that has the last copy of some prefix. This code runs when the
     * command is applied, so all members must reach the same result, and members of an older
     * release lack the check. It therefore runs here only once all regions are upgraded. Until
     * then, only the leader makes the check. */
    if (t->upgraded && !c->force && region_find_prefix_losing_last_replica(t, UINT32_C(1) << at, 0))
        return ERR_REGION_LAST_COPY;
    replace_founder(r, d, name);
    enum err err = end_origin(d, at,
                              self    ? REGION_END_LEFT
                              : expel ? REGION_END_EXPELLED
                                      : REGION_END_REMOVED);
    for (size_t i = 0; i < t->n_groups; i++)
        d->groups[i].regions = mask_without(d->groups[i].regions, at);
    t->n_regions--;
    memmove(d->regions + at, d->regions + at + 1,
            (t->n_regions - (size_t)at) * sizeof(*d->regions));
    return err;
}

/* Removes regions from the table.
 *
 * A majority of the regions must remain, so that the two sides of a network partition cannot remove
 * each other. Exactly half is enough if that half includes the table's first region. This check is
 * skipped with `force`, and for a region that removes itself. */
static enum err remove_regions(const struct regions *r, const struct region_change *c,
                               struct draft *d)
{
    const struct region_table *was = &r->now.table;
    struct span returning = region_rejoining_name(r);
    /* A region that was removed earlier may be in the middle of rejoining, and may have gone down
     * again since. Cancel that attempt by retiring the writer id that the region proposed. If the
     * region is still alive, it will try again. */
    if (returning.len && was->n_ended < REGION_ENDED_MAX) {
        d->ended[d->table.n_ended++] = (struct region_retired_writer){ .origin = r->proposer,
                                                                       .group = 1,
                                                                       .name = returning,
                                                                       .why = REGION_END_EXPELLED,
                                                                       .epoch = d->table.epoch };
        if (span_equal(c->name, returning))
            return ERR_OK;
    }
    enum err err = remove_region(r, c, c->name, d);
    for (size_t i = 0; i < c->n_names && !err; i++)
        err = remove_region(r, c, c->names[i], d);
    if (err || c->force || span_equal(c->name, name_of(&r->self)))
        return err;
    size_t weight =
        2 * d->table.n_regions + (region_find_index_by_name(&d->table, was->regions[0].name) >= 0);
    return weight > was->n_regions ? ERR_OK : ERR_REGION_MINORITY;
}

/* If this region is still resending a prefix's keys after a rule change, passes that job to a
 * fallback region. This is needed after a restore or a disk rollback, because our copy of the keys
 * may be outdated. If the prefix has no fallback region, this region keeps the job. */
static void hand_over_copies(const struct regions *r, struct draft *d)
{
    for (struct region_prefix_rule *rule = d->rules; rule < d->rules + d->table.n_rules; rule++) {
        if (!region_must_send_existing_keys(r, rule))
            continue;
        struct span heir = choose_heir(r, &d->table, rule, epoch_after_change(&d->table, rule));
        if (region_is_in_replication_group(&d->table, heir, rule->group))
            rule->founder = rule->heir = heir;
        else if (r->restore_rules && heir.len)
            /* No other region can send the prefix's existing keys, so this region must send its own
             * copy, which may be outdated. The rule records that by naming the same region as the
             * sender (`founder`) and as its fallback (`heir`). */
            rule->heir = rule->founder;
    }
}

static enum err renew(const struct regions *r, const struct region_change *c, struct draft *d,
                      int64_t now_ms)
{
    int at = region_find_index_by_name(&d->table, name_of(&r->self));
    if (!r->renewing || r->reissuing)
        return ERR_REGION_THERE;
    if (c->force && r->renewing != REGION_END_RESTAMPED)
        hand_over_copies(r, d);
    enum err err = end_origin(d, at, r->renewing);
    d->regions[at].origin = region_generate_writer_id(r, now_ms);
    return err;
}

/* When a writer ID is retired, the regions agree on its last valid record. That record can become
 * unobtainable, if the only region that had it loses it or leaves. The regions must then agree on a
 * new last record. This function cancels the agreement for each retired writer whose last record
 * this region lacks. */
static enum err reopen_ended_origins(const struct regions *r, struct draft *d,
                                     const struct regions_callbacks *around)
{
    enum err err = ERR_REGION_THERE;
    for (struct region_retired_writer *e = d->ended; e < d->ended + d->table.n_ended; e++)
        if (region_is_in_replication_group(&d->table, name_of(&r->self), e->group) &&
            around->last(around->context, e->group, e->origin) < e->last) {
            e->last = REGION_LAST_OPEN;
            err = ERR_OK;
        }
    return err;
}

static enum err accept_clock(const struct region_change *c, struct draft *d)
{
    if (c->id >> 47)
        return ERR_BAD_REQUEST;
    if ((int64_t)c->id <= d->table.accepted_ms)
        return ERR_REGION_THERE;
    d->table.accepted_ms = (int64_t)c->id;
    return ERR_OK;
}

static enum err upgrade(struct draft *d)
{
    if (d->table.upgraded)
        return ERR_REGION_THERE;
    d->table.upgraded = true;
    return ERR_OK;
}

static enum err named_regions(const struct region_table *t, const struct region_change *c,
                              uint32_t *mask)
{
    *mask = c->n_names ? 0 : all_regions_mask(t);
    for (size_t i = 0; i < c->n_names; i++) {
        int at = region_find_index_by_name(t, c->names[i]);
        if (at < 0)
            return ERR_REGION_UNKNOWN;
        *mask |= UINT32_C(1) << at;
    }
    return ERR_OK;
}

/* True if a region that belonged to `group` has been removed and is not back. If that region or a
 * replacement joins later, it is put into this group again. */
static bool awaits_removed_region(const struct region_table *t, uint32_t group)
{
    for (size_t i = 0; t->upgraded && group > 1 && i < t->n_ended; i++)
        if (t->ended[i].group == group && region_find_index_by_name(t, t->ended[i].name) < 0)
            return true;
    return false;
}

/* Finds the group of exactly the named regions, creating it if necessary. */
static enum err find_or_add_group(const struct regions *r, const struct region_change *c,
                                  struct draft *d, uint32_t *id)
{
    struct region_table *t = &d->table;
    uint32_t regions, last = 0;
    enum err err = named_regions(t, c, &regions);
    if (err)
        return err;
    if (!(regions >> region_find_index_by_name(t, name_of(&r->self)) & 1))
        return ERR_REGION_ABSENT;
    for (size_t i = 0; i < t->n_groups; i++) {
        *id = last = d->groups[i].id;
        if (d->groups[i].regions == regions && (c->n_names == 0) == (last == 1) &&
            !awaits_removed_region(t, last))
            return ERR_OK;
    }
    if (last == REGION_GROUPS_MAX)
        return ERR_REGION_LIMIT;
    *id = last + 1;
    d->groups[t->n_groups++] = (struct region_group){ *id, regions };
    return ERR_OK;
}

/* ---- changing the rule of a shared prefix: see reshare.c ---- */

static bool is_alone_in_group(const struct region_table *t, const struct region_prefix_rule *rule)
{
    for (size_t i = 0; i < t->n_rules; i++)
        if (t->rules[i].group == rule->group && &t->rules[i] != rule)
            return false;
    return true;
}

static enum err check_changeable(const struct region_table *t,
                                 const struct region_prefix_rule *rule)
{
    if (!rule)
        return ERR_REGION_RULE;
    if (span_equal(rule->prefix, SPAN("confman/")))
        return ERR_REGION_INSIDE;
    if (!t->upgraded)
        return ERR_LEVEL;
    return t->target.prefix.len ? ERR_REGION_PENDING : ERR_OK;
}

/* Schedules `target` to replace the prefix rule `rule`. Fails unless this region has all keys of
 * the prefix, because it must resend them to the other regions under the new rule. */
static enum err set_target(const struct regions *r, struct draft *d,
                           const struct region_prefix_rule *rule, struct region_prefix_rule target)
{
    target.founder = name_of(&r->self);
    if (region_group_find(&d->table, rule->group)->regions &&
        !region_is_in_replication_group(&d->table, target.founder, rule->group))
        return ERR_REGION_ABSENT;
    if (!region_is_initial_sync_done(r, rule) ||
        regions_local_region_is_joining_group(r, rule->group))
        return ERR_REGION_JOINING;
    d->table.target = target;
    return ERR_OK;
}

static bool only_adds_regions(const struct region_table *t, const struct region_change *c,
                              const struct region_prefix_rule *rule)
{
    uint32_t was = region_group_find(t, rule->group)->regions, regions;
    return c->rule_kind == rule->kind && named_regions(t, c, &regions) == ERR_OK &&
           regions != was && !(was & ~regions);
}

bool region_change_expands_old_group(const struct region_table *t, const struct region_change *c)
{
    const struct region_prefix_rule *rule =
        c->kind == REGION_CHANGE_RULE && c->n_names ? region_get_prefix_rule(t, c->prefix) : NULL;
    for (size_t i = 0; rule && i < t->n_rules; i++)
        if (t->rules[i].previous_group == rule->group)
            return only_adds_regions(t, c, rule);
    return false;
}

bool region_change_skips_sync(const struct regions *r, const struct region_table *next)
{
    const struct region_table *t = &r->now.table;
    for (size_t i = 0; r->restore_rules && i < t->n_rules; i++) {
        const struct region_prefix_rule *rule = &t->rules[i];
        if (!rule->previous_group ||
            !region_is_in_replication_group(t, name_of(&r->self), rule->group) ||
            region_is_initial_sync_done(r, rule))
            continue;
        for (const struct region_info *x = next->regions; x < next->regions + next->n_regions;
             x++) {
            bool rejoins = x->origin && region_find_index_by_name(t, x->name) < 0;
            if (!rejoins && !region_is_in_replication_group(t, x->name, rule->group) &&
                region_is_in_replication_group(next, x->name, rule->group) &&
                region_is_in_replication_group(next, x->name, rule->previous_group))
                return true;
        }
    }
    return false;
}

static enum err change_rule(const struct regions *r, const struct region_change *c, struct draft *d,
                            const struct region_prefix_rule *rule)
{
    struct region_table *t = &d->table;
    struct region_group *was = d->groups + (region_group_find(t, rule->group) - t->groups);
    struct region_prefix_rule target = *rule;
    bool same_policy = c->rule_kind == rule->kind;
    uint32_t regions;
    enum err err = check_changeable(t, rule);
    if (err || (err = named_regions(t, c, &regions)))
        return err;
    if (c->rule_type != rule->type || (!c->force && !only_adds_regions(t, c, rule)))
        return ERR_REGION_INSIDE;
    target.kind = c->rule_kind;
    target.webhook = c->webhook.len ? c->webhook : rule->webhook;
    /* The prefix is being shared with more regions. If no other prefix uses its replication group,
     * just add those regions to the group. */
    if (!c->force && !c->webhook.len && is_alone_in_group(t, rule)) {
        was->regions = regions;
        return region_change_skips_sync(r, t) ? ERR_REGION_JOINING : ERR_OK;
    }
    if (was->regions && !(was->regions & regions))
        return ERR_REGION_LAST_COPY;
    if (was->regions && same_policy && rule->kind == REGION_HOME &&
        region_get_key_placement(r, rule->prefix).may == REGION_ELSEWHERE)
        return ERR_REGION_HOME;
    err = find_or_add_group(r, c, d, &target.group);
    return err ? err : set_target(r, d, rule, target);
}

static enum err unshare(const struct regions *r, const struct region_change *c, struct draft *d)
{
    const struct region_prefix_rule *rule = region_get_prefix_rule(&d->table, c->prefix);
    enum err err = check_changeable(&d->table, rule);
    return err ? err
               : set_target(r, d, rule,
                            (struct region_prefix_rule){ .prefix = rule->prefix, .group = 1 });
}

static enum err switch_to_target(const struct region_change *c, struct draft *d)
{
    struct region_table *t = &d->table;
    struct region_prefix_rule target = t->target;
    if (!target.prefix.len)
        return ERR_REGION_NOTHING;
    size_t at = (size_t)(region_get_prefix_rule(t, target.prefix) - t->rules);
    target.since = t->cut = c->id > t->cut ? c->id : t->cut + 1;
    target.previous_group = t->rules[at].group;
    target.heir = SPAN_NONE;
    for (const struct region_info *x = t->regions; x < t->regions + t->n_regions; x++)
        if (!span_equal(x->name, target.founder) &&
            region_is_in_replication_group(t, x->name, target.group) &&
            region_is_in_replication_group(t, x->name, t->rules[at].group))
            target.heir = x->name;
    d->rules[at] = target;
    if (target.kind == REGION_LOCAL)
        memmove(d->rules + at, d->rules + at + 1, (--t->n_rules - at) * sizeof(*d->rules));
    t->target = (struct region_prefix_rule){ 0 };
    return ERR_OK;
}

/* ---- applying a change ---- */

static bool is_valid_rule(const struct region_change *c)
{
    return c->prefix.len && c->prefix.len <= REGION_PREFIX_MAX &&
           (c->rule_kind == REGION_REPLICATED || (c->rule_kind == REGION_HOME && !c->rule_type)) &&
           (!c->webhook.len || c->rule_type == REGION_TYPE_SIBLINGS);
}

/* Adds a rule for a key prefix. Prefixes cannot be nested, so that a key has one rule. */
static enum err add_rule(const struct regions *r, const struct region_change *c, struct draft *d)
{
    struct region_table *t = &d->table;
    size_t at = 0;
    if (!is_valid_rule(c))
        return ERR_BAD_REQUEST;
    if (t->upgraded && (c->n_names || c->force) && region_get_prefix_rule(t, c->prefix))
        return change_rule(r, c, d, region_get_prefix_rule(t, c->prefix));
    for (size_t i = 0; i < t->n_rules; i++) {
        if (span_equal(c->prefix, d->rules[i].prefix) && c->rule_type == d->rules[i].type &&
            !c->n_names && !span_equal(c->webhook, d->rules[i].webhook)) {
            d->rules[i].webhook = c->webhook;
            return ERR_OK;
        }
        if (span_starts(c->prefix, d->rules[i].prefix) ||
            span_starts(d->rules[i].prefix, c->prefix))
            return ERR_REGION_INSIDE;
        at += span_compare(d->rules[i].prefix, c->prefix) < 0;
    }
    if (t->n_rules == REGION_RULES_MAX)
        return ERR_REGION_LIMIT;
    uint32_t id;
    enum err err = find_or_add_group(r, c, d, &id);
    if (err)
        return err;
    memmove(d->rules + at + 1, d->rules + at, (t->n_rules++ - at) * sizeof(*d->rules));
    d->rules[at] = (struct region_prefix_rule){ .prefix = c->prefix,
                                                .kind = c->rule_kind,
                                                .group = id,
                                                .founder = name_of(&r->self),
                                                .type = c->rule_type,
                                                .webhook = c->webhook,
                                                .since = t->cut };
    return ERR_OK;
}

static enum err urls(const struct region_change *c, struct draft *d)
{
    int at = region_find_index_by_name(&d->table, c->name);
    if (at < 0)
        return ERR_REGION_UNKNOWN;
    if (!c->n_urls)
        return ERR_REGION_URLS;
    d->regions[at].urls = c->urls;
    d->regions[at].n_urls = c->n_urls;
    return ERR_OK;
}

static enum err build_draft(struct regions *r, const struct region_change *c, struct draft *d,
                            const struct regions_callbacks *around)
{
    switch ((enum region_change_kind)c->kind) {
    case REGION_CHANGE_FOUND:
        return found_federation(r, c, d, around);
    case REGION_CHANGE_ADD:
        return add_region(r, c, d);
    case REGION_CHANGE_ACCEPT:
        return accept_clock(c, d);
    case REGION_CHANGE_REJOIN:
        return rejoin(r, d);
    case REGION_CHANGE_RENEW:
        return renew(r, c, d, around->now_ms);
    case REGION_CHANGE_RECOUNT:
        return reopen_ended_origins(r, d, around);
    case REGION_CHANGE_EXPEL:
    case REGION_CHANGE_REMOVE:
        return remove_regions(r, c, d);
    case REGION_CHANGE_RULE:
        return add_rule(r, c, d);
    case REGION_CHANGE_URLS:
        return urls(c, d);
    case REGION_CHANGE_UPGRADE:
        return upgrade(d);
    case REGION_CHANGE_UNSHARE:
        return unshare(r, c, d);
    case REGION_CHANGE_SWITCH:
        return switch_to_target(c, d);
    case REGION_CHANGE_WITHDRAW:
        d->table.target = (struct region_prefix_rule){ 0 };
        return ERR_OK;
    case REGION_CHANGE_KINDS:
    default:
        return ERR_BAD_REQUEST;
    }
}

/* True if the new region table `t`, which removes a region R, may replace the pending
 * proposal. It may in two cases:
 * - The pending proposal is ours. It may be stuck waiting for R's confirmation.
 * - The pending proposal comes from R. */
static bool replaces_proposal(const struct regions *r, const struct region_table *t)
{
    return r->proposer == r->origin || region_find_retired_writer_id(t, 0, r->proposer);
}

enum err regions_dry_run_add_region(const struct regions *r, const struct region_change *c,
                                    struct arena *arena, struct region_table *out)
{
    if (regions_local_region_removal_reason(r))
        return ERR_REGION_ABSENT;
    if (r->next.table.epoch)
        return ERR_REGION_PENDING;
    struct draft d = draft_of(&r->now.table, arena);
    enum err err = add_region(r, c, &d);
    *out = d.table;
    return err;
}

enum err regions_dry_run_prefix_rule_change(const struct regions *r, const struct region_change *c,
                                            struct arena *arena)
{
    CHECK(r->now.table.epoch &&
          (c->kind == REGION_CHANGE_RULE || c->kind == REGION_CHANGE_UNSHARE));
    if (regions_local_region_removal_reason(r))
        return ERR_REGION_ABSENT;
    if (r->next.table.epoch)
        return ERR_REGION_PENDING;
    struct draft d = draft_of(&r->now.table, arena);
    return c->kind == REGION_CHANGE_RULE ? add_rule(r, c, &d) : unshare(r, c, &d);
}

enum err regions_apply_table_change(struct regions *r, const struct region_change *c,
                                    struct arena *arena, const struct regions_callbacks *around)
{
    bool founds = c->kind == REGION_CHANGE_FOUND;
    if (c->kind == REGION_CHANGE_WITHDRAW &&
        (r->next.table.epoch || !r->now.table.target.prefix.len))
        return region_table_withdraw_proposal(r);
    if (!r->now.table.epoch && !founds)
        return ERR_REGION_NONE;
    if (r->now.table.epoch && founds)
        return ERR_REGION_THERE;
    if (regions_local_region_removal_reason(r) && c->kind != REGION_CHANGE_REJOIN)
        return ERR_REGION_ABSENT;
    if (r->next.table.epoch && c->kind != REGION_CHANGE_REMOVE && c->kind != REGION_CHANGE_EXPEL)
        return ERR_REGION_PENDING;
    struct draft d = draft_of(&r->now.table, arena);
    enum err err = build_draft(r, c, &d, around);
    if (err == ERR_OK && r->next.table.epoch && !replaces_proposal(r, &d.table))
        return ERR_REGION_PENDING;
    if (err == ERR_OK)
        region_table_propose(r, &d.table, arena, around);
    return err;
}
