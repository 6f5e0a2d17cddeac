/* Ties an approval to the values that its draft brings under a guard.
 *
 * A draft can make a guarded value depend on values that it does not write: through a new
 * reference, prerequisite, shared rule or parent, or by deleting an override. No guard protects
 * those until the draft is published. So an approval stores their digest, and counts only while the
 * digest is the same. Values that the guarded ones already depend on are left out, because a change
 * of those gets its own review. */
#include "base/format.h"
#include "base/siphash.h"
#include "core/config/impact.h"
#include "core/flagset/flagset.h"

/* A config, flag or shared rule as one environment reads it. */
struct dependency {
    enum link_kind kind;
    struct span environment, name;
    struct impact_environment *reader; /* the guarded environment; used for shared rules */
    struct span source;                /* the store key that provides it; empty if it is missing */
    struct found value;
    bool written; /* the draft provides the value */
    struct dependency *next;
};

/* Everything that the guarded values depend on, before or after the draft is published. */
struct closure {
    struct impact *impact;
    enum impact_side side;
    struct map by_name;
    struct dependency *first, *last, *current;
    struct arena *scratch;
};

/* Digests are stored, so the key is fixed. */
static uint64_t digest_add(uint64_t digest, uint64_t number, struct span bytes)
{
    return siphash((struct siphash_key){ digest, number }, bytes, SPAN_NONE);
}

static uint64_t name_digest(const struct dependency *d)
{
    return digest_add(digest_add(0, d->kind, d->environment), 0, d->name);
}

static void add(struct closure *c, struct dependency d)
{
    uint64_t digest = name_digest(&d);
    struct arena *arena = c->impact->arena;
    impact_charge(c->impact, IMPACT_LOOKUP_COST + d.name.len);
    c->impact->over = c->impact->over || c->by_name.n == IMPACT_VALUES_MAX;
    if (c->impact->over || map_get(&c->by_name, digest))
        return;
    struct dependency *added = ARENA_NEW(arena, struct dependency);
    *added = d;
    added->environment = arena_copy(arena, d.environment);
    added->name = arena_copy(arena, d.name);
    map_set(&c->by_name, digest, added);
    *(c->last ? &c->last->next : &c->first) = added;
    c->last = added;
}

/* Adds a dependency of the current value. An empty environment means that of the current value. */
static void add_target(struct closure *c, enum link_kind kind, struct span environment,
                       struct span name)
{
    add(c,
        (struct dependency){ .kind = kind,
                             .environment = environment.len ? environment : c->current->environment,
                             .name = name,
                             .reader = c->current->reader });
}

static void on_reference(void *context, const struct reference *r)
{
    if (!r->secret)
        add_target(context, LINK_CONFIG, r->environment, r->key);
}

static void add_rules(struct closure *c, const struct fval *v)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        add_rules(c, &v->items[i]);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval *x = &v->members[i].value;
        if (span_is(v->members[i].name, "$ref") && x->type == FVAL_TEXT)
            add_target(c, LINK_RULE, SPAN_NONE, fval_span(x));
        else
            add_rules(c, x);
    }
}

static void add_targets(struct closure *c, const struct dependency *d)
{
    struct span text = d->value.value;
    struct fval definition;
    char why[FLAG_WHY_MAX];
    impact_charge(c->impact, 2 * text.len);
    if (d->kind == LINK_CONFIG) {
        config_for_each_reference(text, d->value.type, c->scratch, on_reference, c);
        return;
    }
    if (!link_flag_may_refer(text) || fval_read(text, c->scratch, &definition, why) != ERR_OK)
        return;
    add_rules(c, &definition);
    struct fval list = prerequisites_of(text, c->scratch);
    for (uint32_t i = 0; i < list.n; i++) {
        const struct fval *flag = fval_find(&list.items[i], SPAN("flag"));
        if (flag && flag->type == FVAL_TEXT)
            add_target(c, LINK_FLAG, SPAN_NONE, fval_span(flag));
    }
}

static void look_up(struct closure *c, struct dependency *d)
{
    struct impact *m = c->impact;
    const struct kv_txn *txn = c->side == IMPACT_AFTER ? m->txn : NULL;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_chain_after(m->kv, txn, d->environment, 0, c->scratch, chain);
    impact_charge(m, levels * IMPACT_LOOKUP_COST);
    for (size_t i = 0; i < levels && !d->source.len; i++) {
        struct span key = impact_store_key(d->kind, chain[i], d->name, c->scratch);
        bool found = config_lookup_after_txn(m->kv, txn, NULL, key, 0, &d->written, &d->value);
        if (found && d->kind == LINK_RULE)
            found = i < d->reader->levels[c->side] &&
                    impact_find_rule(m, d->reader->chain[c->side][i], c->side, d->name, &d->value);
        if (found)
            d->source = arena_copy(m->arena, key);
    }
    if (!d->source.len) {
        d->value = (struct found){ SPAN_NONE, 0 };
        d->written = false;
    }
}

static bool needs_approvals(struct impact *m, const struct impact_value *v, struct arena *scratch)
{
    struct guard_walk w = { .impact = m, .value = v, .arena = scratch };
    while (guard_walk_next(&w))
        if (w.guard.approvals)
            return true;
    return false;
}

static void build_closure(struct closure *c)
{
    struct impact *m = c->impact;
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        if (needs_approvals(m, v, c->scratch))
            add(c, (struct dependency){ .kind = v->kind,
                                        .environment = v->environment->name,
                                        .name = v->name,
                                        .reader = v->environment });
        arena_reset(c->scratch);
    }
    for (c->current = c->first; c->current && !m->over; c->current = c->current->next) {
        look_up(c, c->current);
        add_targets(c, c->current);
        arena_reset(c->scratch);
    }
}

/* The order of the dependencies differs between members, so they are sorted by name. */
static uint64_t digest_of_new(const struct closure *before, const struct closure *after)
{
    struct arena *arena = after->impact->arena;
    struct change_set added = { 0 };
    uint64_t digest = 0;
    for (const struct dependency *d = after->first; d; d = d->next) {
        const struct dependency *old = map_get(&before->by_name, name_digest(d));
        if (d->written || (old && span_equal(old->source, d->source)))
            continue;
        struct span place = impact_store_key(d->kind, d->environment, SPAN_NONE, arena);
        *change_set_add_item(&added, arena) =
            (struct change){ .key = ARENA_JOIN(arena, place, SPAN("/"), d->name),
                             .value = d->value.value,
                             .type = d->value.type,
                             .deletes = !d->source.len };
    }
    change_set_sort_by_key(&added, arena);
    for (size_t i = 0; i < added.n; i++) {
        const struct change *x = &added.items[i];
        digest = digest_add(digest_add(digest, x->deletes, x->key), x->type, x->value);
    }
    return digest;
}

/* A rollout leaves out the items that change nothing, and must get the same digest. The external
 * sources of a member are left out for the same reason. */
static struct change_set effective_changes(const struct change_set *c, const struct kv *kv,
                                           struct arena *arena)
{
    struct config_callbacks *world = ARENA_NEW(arena, struct config_callbacks);
    struct change_set changed = { .world = world };
    world->links = c->world->links;
    for (size_t i = 0; i < c->n; i++) {
        const struct change *x = &c->items[i];
        const struct kv_version *v = kv_get(kv, x->key, 0);
        bool same = x->deletes ? !v : v && v->type == x->type && span_equal(kv_value(v), x->value);
        if (!same)
            *change_set_add_item(&changed, arena) = *x;
    }
    return changed;
}

struct span draft_dependencies_digest(const struct change_set *c, const struct kv *kv,
                                      struct arena *arena)
{
    struct arena kept, scratch;
    struct closure sides[2];
    arena_open(&kept, arena->alloc);
    arena_open(&scratch, arena->alloc);
    struct change_set changed = effective_changes(c, kv, &kept);
    if (!config_rule_count(kv, KEYS_GUARD, &kept))
        changed.n = 0;
    struct impact *m = impact_of_changes(&changed, kv, &kept);
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        sides[side] = (struct closure){ .impact = m, .side = side, .scratch = &scratch };
        map_open(&sides[side].by_name, arena->alloc);
        build_closure(&sides[side]);
    }
    struct span text = SPAN_NONE;
    if (!m->over)
        text = arena_format_span(
            arena, "%016llx",
            (unsigned long long)digest_of_new(&sides[IMPACT_BEFORE], &sides[IMPACT_AFTER]));
    map_close(&sides[IMPACT_BEFORE].by_name);
    map_close(&sides[IMPACT_AFTER].by_name);
    arena_close(&scratch);
    arena_close(&kept);
    return text;
}

bool draft_mark_outdated_approvals(const struct change_set *c, const struct kv *kv,
                                   const struct draft *d, struct arena *arena)
{
    struct span digest = SPAN_NONE;
    bool computed = false, any = false;
    for (size_t i = 0; i < d->n_events; i++) {
        struct draft_event *v = &d->events[i];
        if (!v->dependencies.len || v->edit != kv_version(d->record) || d->state == DRAFT_PUBLISHED)
            continue;
        if (!computed)
            digest = draft_dependencies_digest(c, kv, arena);
        computed = true;
        v->outdated = !span_equal(v->dependencies, digest);
        any = any || v->outdated;
    }
    return any;
}
