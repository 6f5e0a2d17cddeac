/* Protects the keys that a guarded value will depend on once a draft or a running rollout is
 * published.
 *
 * A change can make a guarded value depend on another key, by adding a reference, prerequisite,
 * shared rule or parent, or by deleting an override. For example, a draft makes the guarded config
 * A refer to B. A's guards also protect B, but only once the draft is published. Until then, three
 * rules protect B:
 * - An approval stores a digest of the new dependencies, and is valid only while the digest
 *   matches.
 * - The publishing transaction fails if a dependency is written concurrently.
 * - Writes to a dependency are refused while a rollout serves the change.
 *
 * Dependencies are tracked separately for each guarded value, because one value may have weaker
 * guards than another.
 *
 * An approval also stores which values the change affects, because that set can change after the
 * review. If someone deletes an override, the change can reach one more guarded value. If someone
 * adds an override, it can hide a part of the change, which leaves a combination of values that
 * nobody has reviewed. */
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/siphash.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"

/* A config, flag or shared rule that a guarded value depends on, as seen from one environment. */
struct dependency {
    enum reference_kind kind;
    struct span environment, name;
    const struct impact_value *reader; /* the guarded value that has this dependency */
    struct span source; /* the store key that holds the value; empty if there is none */
    struct typed_value value;
    bool written; /* true if the draft or rollout itself writes this value */
    /* True if Spring clients will fall back to this config, which belongs to an ancestor
     * environment. That happens if the change removes a property from the overriding config,
     * because Spring merges the two configs property by property. */
    bool uncovered;
    struct dependency *next;
};

/* Everything that the guarded values depend on, before or after the change. */
struct closure {
    struct impact *impact;
    enum impact_side side;
    bool any_guard; /* true to consider all guards, not only those that require approvals */
    struct map by_name;
    struct map flag_targets; /* lists of struct flag_target, by the address of the definition */
    struct dependency *first, *last, *current;
    struct arena *scratch;
};

/* Adds `number` and `bytes` to a digest. No random hash seed is used, because digests are stored
 * and must be reproducible later. */
static uint64_t digest_add(uint64_t digest, uint64_t number, struct span bytes)
{
    return siphash((struct siphash_key){ digest, number }, bytes, SPAN_NONE);
}

static uint64_t name_digest(const struct dependency *d)
{
    return digest_add(digest_add((uintptr_t)d->reader, d->kind, d->environment), 0, d->name);
}

static void add(struct closure *c, struct dependency d)
{
    uint64_t digest = name_digest(&d);
    struct arena *arena = c->impact->arena;
    impact_analysis_consume_cpu_budget(c->impact, IMPACT_LOOKUP_COST + d.name.len);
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

/* Records that c->current, the value being examined, depends on the config, flag or shared rule
 * `name`. If `environment` is empty, the environment of c->current is used. */
static void add_target(struct closure *c, enum reference_kind kind, struct span environment,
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
    struct closure *c = context;
    const struct impact_value *reader = c->current->reader;
    if (r->secret)
        return;
    add_target(c, LINK_CONFIG, r->environment, r->key);
    if (!(reader->spring || c->current->uncovered) || r->environment.len)
        return;
    /* For a Spring client, the reference may resolve in other environments. Add the referenced key
     * in those environments as a dependency too:
     * - in the client's environment, if the referring config holds the properties of a whole
     *   application (such as "shop/");
     * - in both the client's environment and "default", if the client's environment has no
     *   parent. */
    bool alone = reader->environment->levels[c->side] == 1;
    if (alone || impact_key_holds_spring_app_properties(reader->name))
        add_target(c, LINK_CONFIG, reader->environment->name, r->key);
    if (alone)
        add_target(c, LINK_CONFIG, SPAN("default"), r->key);
}

/* A prerequisite or shared rule that a flag or another shared rule refers to. */
struct flag_target {
    enum reference_kind kind;
    struct span name;
    struct flag_target *next;
};

static void push_target(struct closure *c, struct flag_target **list, enum reference_kind kind,
                        const struct fval *name)
{
    struct flag_target *t = ARENA_NEW(c->impact->arena, struct flag_target);
    *t = (struct flag_target){ kind, arena_copy(c->impact->arena, fval_span(name)), *list };
    *list = t;
}

static void push_rules(struct closure *c, struct flag_target **list, const struct fval *v)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        push_rules(c, list, &v->items[i]);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval *x = &v->members[i].value;
        if (span_is(v->members[i].name, "$ref") && x->type == FVAL_TEXT)
            push_target(c, list, LINK_RULE, x);
        else
            push_rules(c, list, x);
    }
}

/* Returns the prerequisites and shared rules that the flag definition `text` refers to. The result
 * is cached, so each definition is parsed only once, however many environments and guarded values
 * depend on it. */
static const struct flag_target *targets_of_flag(struct closure *c, struct span text)
{
    struct fval definition;
    char why[FLAG_WHY_MAX];
    struct flag_target **list = map_get(&c->flag_targets, (uintptr_t)text.data);
    if (list)
        return *list;
    list = ARENA_NEW(c->impact->arena, struct flag_target *);
    map_set(&c->flag_targets, (uintptr_t)text.data, list);
    if (!flag_might_have_dependencies(text))
        return NULL;
    impact_analysis_consume_cpu_budget(c->impact, IMPACT_FLAG_PARSE_COST * text.len);
    if (fval_read(text, c->scratch, &definition, why) != ERR_OK)
        return NULL;
    push_rules(c, list, &definition);
    struct fval prerequisites = flag_parse_prerequisites(text, c->scratch);
    for (uint32_t i = 0; i < prerequisites.n; i++) {
        const struct fval *flag = fval_find(&prerequisites.items[i], SPAN("flag"));
        if (flag && flag->type == FVAL_TEXT)
            push_target(c, list, LINK_FLAG, flag);
    }
    return *list;
}

static void add_targets(struct closure *c, const struct dependency *d)
{
    struct span text = d->value.value;
    impact_analysis_consume_cpu_budget(c->impact, 2 * text.len);
    if (d->kind == LINK_CONFIG)
        config_for_each_reference(text, d->value.type, c->scratch, on_reference, c);
    else if (text.len)
        for (const struct flag_target *t = targets_of_flag(c, text); t; t = t->next) {
            add_target(c, t->kind, SPAN_NONE, t->name);
            if (t->kind == LINK_RULE)
                add_target(c, LINK_FLAG, SPAN_NONE, segment_stored_name(t->name, c->scratch));
        }
}

static void look_up(struct closure *c, struct dependency *d)
{
    struct impact *m = c->impact;
    const struct kv_txn *txn = c->side == IMPACT_AFTER ? m->txn : NULL;
    const struct impact_environment *reader = d->reader->environment;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_ancestry_after_txn_cached(links_of(m->world), m->kv, txn,
                                                          d->environment, 0, c->scratch, chain);
    impact_analysis_consume_cpu_budget(m, levels * IMPACT_LOOKUP_COST);
    for (size_t i = 0; i < levels && !d->source.len; i++) {
        struct span key =
            impact_build_config_or_flag_store_key(d->kind, chain[i], d->name, c->scratch);
        bool found = config_lookup_after_txn(m->kv, txn, m->seen, key, 0, &d->written, &d->value);
        if (found && d->kind == LINK_RULE)
            found = i < reader->levels[c->side] &&
                    impact_find_shared_targeting_rule(m, reader->chain[c->side][i], c->side,
                                                      d->name, &d->value);
        if (found)
            d->source = arena_copy(m->arena, key);
    }
    if (!d->source.len) {
        d->value = (struct typed_value){ SPAN_NONE, 0 };
        d->written = false;
    }
}

static bool is_guarded(const struct closure *c, const struct impact_value *v)
{
    struct guard_iterator w = { .impact = c->impact, .value = v, .arena = c->scratch };
    while (guard_walk_next(&w))
        if (c->any_guard || w.guard.approvals)
            return true;
    return false;
}

static void add_reader(struct closure *c, const struct impact_value *v)
{
    struct dependency d = {
        .kind = v->kind, .environment = v->environment->name, .name = v->name, .reader = v
    };
    struct span name, uncovered[ENVIRONMENT_LEVELS_MAX];
    if (v->spring && v->source[c->side].len)
        config_split_key(v->source[c->side], &d.environment, &name);
    add(c, d);
    size_t n = c->side == IMPACT_AFTER
                   ? impact_find_spring_fallback_envs(c->impact, v, c->scratch, uncovered)
                   : 0;
    d.uncovered = true;
    for (size_t i = 0; i < n; i++) {
        d.environment = uncovered[i];
        add(c, d);
    }
}

/* Collects everything that the guarded values depend on, directly or indirectly. The caller must
 * first set c->impact, c->side and c->any_guard, and must close the map c->by_name afterwards. */
static void build_closure(struct closure *c)
{
    struct impact *m = c->impact;
    struct arena scratch;
    arena_open(&scratch, m->arena->alloc);
    c->scratch = &scratch;
    map_open(&c->by_name, m->arena->alloc);
    map_open(&c->flag_targets, m->arena->alloc);
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        if (is_guarded(c, v))
            add_reader(c, v);
        arena_reset(c->scratch);
    }
    for (c->current = c->first; c->current && !m->over; c->current = c->current->next) {
        look_up(c, c->current);
        add_targets(c, c->current);
        arena_reset(c->scratch);
    }
    map_close(&c->flag_targets);
    c->scratch = NULL;
    arena_close(&scratch);
}

static bool is_new(const struct closure *before, const struct dependency *d)
{
    const struct dependency *old = map_get(&before->by_name, name_digest(d));
    return !d->written && !(old && span_equal(old->source, d->source));
}

/* ---- approvals ---- */

/* Returns a digest of the dependencies that are new after the change. A dependency also counts as
 * new if its value comes from a different store key than before. Values that the change itself
 * writes are left out. The dependencies are sorted by name first, because members may find them in
 * different orders.
 *
 * If an earlier scheduled draft will change the values first, today's say nothing about what is
 * new. Then all dependencies count. */
static uint64_t digest_of_new(const struct closure *before, const struct closure *after)
{
    struct arena *arena = after->impact->arena;
    struct change_set added = { 0 };
    uint64_t digest = 0;
    for (const struct dependency *d = after->first; d; d = d->next) {
        /* A "$ref" to a shared segment adds no other segment, as in the digests of release 0.4. */
        struct span name = d->name;
        bool optional = d->uncovered || (d->kind == LINK_FLAG && segment_strip_suffix(&name));
        bool counts = after->impact->ignore_values ? !d->written : is_new(before, d);
        if (!counts || (optional && !d->source.len))
            continue;
        struct span place =
            impact_build_config_or_flag_store_key(d->kind, d->environment, SPAN_NONE, arena);
        *change_set_add_item(&added, arena) =
            (struct change){ .key = ARENA_JOIN(arena, place, SPAN("/"), d->name),
                             .value = d->value.value,
                             .type = d->value.type,
                             .deletes = !d->source.len };
    }
    change_set_sort_by_key(&added, arena);
    for (size_t i = 0; i < added.n; i++) {
        const struct change *x = &added.items[i];
        if (i && span_equal(x->key, x[-1].key))
            continue; /* hash a dependency once, even if several guarded values share it */
        digest = digest_add(digest_add(digest, x->deletes, x->key), x->type, x->value);
    }
    return digest;
}

/* Returns a copy of the change set, for computing a digest of its dependencies. The copy differs in
 * two ways:
 * - It omits the items that change nothing. A rollout omits them too, and a rollout and its draft
 *   must get the same digest.
 * - It has no callbacks for external sources such as Vault, so that this member's settings cannot
 *   affect the digest. */
static struct change_set effective_changes(const struct change_set *c, const struct kv *kv,
                                           struct arena *arena)
{
    struct config_callbacks *callbacks = ARENA_NEW(arena, struct config_callbacks);
    struct change_set changed = { .world = callbacks, .ignores_values = c->ignores_values };
    callbacks->links = c->world->links;
    for (size_t i = 0; i < c->n; i++) {
        if (c->ignores_values || !change_is_applied(&c->items[i], kv))
            *change_set_add_item(&changed, arena) = c->items[i];
    }
    return changed;
}

/* A draft's approval lists the values that the draft affects, up to this many. If there are more,
 * it stores only one digest of all the values that need approvals. Any change to that set of values
 * then makes the approval outdated. */
enum { REACHED_LISTED_MAX = 1000 };

struct reached {
    struct span *names; /* names of the affected environments */
    uint64_t *values;   /* for each affected value, a hash of its kind, environment and name */
    uint64_t *places;   /* for each value, the digest of its environment's name */
    size_t n, n_values;
    uint64_t digest; /* order-independent digest of `values` */
    bool over;
};

static uint64_t value_id(enum reference_kind kind, struct span environment, struct span name)
{
    return digest_add(digest_add(0, kind, environment), 0, name);
}

static struct span format_id(uint64_t id, struct arena *arena)
{
    return arena_format_span(arena, "%016llx", (unsigned long long)id);
}

/* Adds to `out` the configs and flags whose changes need approvals, and everything that they will
 * depend on once the draft is published. */
static void index_guarded(const struct closure *after, struct map *out)
{
    for (struct dependency *d = after->first; d; d = d->next) {
        map_set(out, value_id(d->kind, d->environment, d->name), d);
        map_set(out, value_id(d->reader->kind, d->reader->environment->name, d->reader->name), d);
    }
}

/* Returns the configs and flags that the changes affect, directly or indirectly, and their
 * environments. If `guarded` is not NULL, it returns only those in that map. */
static struct reached find_reached(const struct impact *m, const struct map *guarded,
                                   struct arena *arena)
{
    struct map found;
    map_open(&found, arena->alloc);
    struct reached out = { .names = ARENA_ARRAY(arena, struct span, m->n + 1),
                           .values = ARENA_ARRAY(arena, uint64_t, m->n + 1),
                           .places = ARENA_ARRAY(arena, uint64_t, m->n + 1),
                           .over = m->over };
    for (const struct impact_value *v = m->values; v; v = v->next) {
        uint64_t id = value_id(v->kind, v->environment->name, v->name);
        if (!(v->change || v->direct) || (guarded && !map_get(guarded, id)))
            continue;
        out.values[out.n_values] = id;
        out.digest += id;
        id = digest_add(0, 0, v->environment->name);
        out.places[out.n_values++] = id;
        if (!map_get(&found, id))
            out.names[out.n++] = arena_copy(arena, v->environment->name);
        map_set(&found, id, v->environment);
    }
    map_close(&found);
    return out;
}

/* What an approval stores about a draft, and is later compared with. */
struct approval_scope {
    struct span digest; /* digest of the new dependencies; empty if a limit was exceeded */
    struct reached all;
    struct reached guarded; /* the values that need approvals, and those that they depend on */
};

/* Computes what an approval of the changes in `c` covers. If the cluster has no guards, there are
 * no dependencies to protect. The analysis is then skipped, unless `needs_all` is set. */
static struct approval_scope find_scope(const struct change_set *c, const struct kv *kv,
                                        bool needs_all, struct arena *arena)
{
    struct arena kept;
    struct closure sides[2];
    struct map guarded;
    arena_open(&kept, arena->alloc);
    map_open(&guarded, arena->alloc);
    struct change_set changed = effective_changes(c, kv, &kept);
    bool has_guards = config_count_schemas_or_guards(kv, KEYS_GUARD, &kept) > 0;
    if (!has_guards && !needs_all)
        changed.n = 0;
    struct impact *m = impact_compute_for_change_set(&changed, kv, &kept);
    struct approval_scope out = { .all = find_reached(m, NULL, arena) };
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        sides[side] = (struct closure){ .impact = m, .side = side };
        build_closure(&sides[side]);
    }
    if (!m->over || !has_guards)
        out.digest = format_id(digest_of_new(&sides[IMPACT_BEFORE], &sides[IMPACT_AFTER]), arena);
    index_guarded(&sides[IMPACT_AFTER], &guarded);
    out.guarded = find_reached(m, &guarded, arena);
    map_close(&sides[IMPACT_BEFORE].by_name);
    map_close(&sides[IMPACT_AFTER].by_name);
    map_close(&guarded);
    arena_close(&kept);
    return out;
}

/* Writes the JSON field "groups", which is stored with a draft's approval. For each environment,
 * the field lists the IDs of the guarded values that the draft affects there.
 *
 * approval_is_split uses the field to detect this case: a reviewer approved changing A and B
 * together, but the draft would now change only A. */
static void write_groups(struct jsonw *w, const struct reached *guarded, struct arena *arena)
{
    jsonw_put_array(w, "groups");
    for (size_t i = 0; i < guarded->n; i++) {
        uint64_t place = digest_add(0, 0, guarded->names[i]);
        jsonw_array(w);
        for (size_t k = 0; k < guarded->n_values; k++)
            if (guarded->places[k] == place)
                jsonw_text(w, format_id(guarded->values[k], arena));
        jsonw_array_end(w);
    }
    jsonw_array_end(w);
}

bool draft_write_impact_json_for_approval(struct jsonw *w, const struct change_set *c,
                                          const struct kv *kv, struct arena *arena)
{
    struct approval_scope scope = find_scope(c, kv, true, arena);
    struct reached all = scope.all, guarded = scope.guarded;
    if (!scope.digest.len)
        return false;
    jsonw_put_text(w, "dependencies", scope.digest);
    jsonw_put_array(w, "reached");
    for (size_t i = 0; i < all.n; i++)
        jsonw_text(w, all.names[i]);
    /* Append the affected values as an object, after the names of the environments. */
    jsonw_object(w);
    if (all.n_values > REACHED_LISTED_MAX) {
        jsonw_put_text(w, "digest", format_id(guarded.digest, arena));
    } else {
        jsonw_put_array(w, "values");
        for (size_t i = 0; i < all.n_values; i++)
            jsonw_text(w, format_id(all.values[i], arena));
        jsonw_array_end(w);
        write_groups(w, &guarded, arena);
    }
    jsonw_object_end(w);
    jsonw_array_end(w);
    return true;
}

bool draft_json_array_contains(const struct jdoc *list, struct span name)
{
    for (uint32_t i = 0; jdoc_is(list, JDOC_ARRAY) && i < list->n; i++)
        if (list->items[i].type == JDOC_STRING && span_equal(list->items[i].text, name))
            return true;
    return false;
}

static bool covers_values(const struct jdoc *approved, const struct reached *guarded,
                          struct arena *arena)
{
    const struct jdoc *list = jdoc_member(approved, SPAN("values"));
    if (!jdoc_is(list, JDOC_ARRAY))
        return span_equal(jdoc_get_text(approved, "digest"), format_id(guarded->digest, arena));
    struct map ids;
    bool covers = true;
    map_open(&ids, arena->alloc);
    for (uint32_t i = 0; i < list->n; i++)
        map_set(&ids, digest_add(0, 0, list->items[i].text), &ids);
    for (size_t i = 0; i < guarded->n_values && covers; i++)
        covers = map_get(&ids, digest_add(0, 0, format_id(guarded->values[i], arena))) != NULL;
    map_close(&ids);
    return covers;
}

static bool approval_covers(const struct jdoc *reached, const struct reached *guarded,
                            struct arena *arena)
{
    bool covers = !guarded->over;
    if (jdoc_is(reached, JDOC_ARRAY) && reached->n &&
        reached->items[reached->n - 1].type == JDOC_OBJECT)
        return covers && covers_values(&reached->items[reached->n - 1], guarded, arena);
    /* An approval stored by an older release lists only environments, not single values. */
    for (size_t i = 0; i < guarded->n && covers; i++)
        covers = draft_json_array_contains(reached, guarded->names[i]);
    return covers;
}

/* True if the draft would now make only a part of the change that was approved for an environment's
 * guarded values. For example, a reviewer approved changing A and B together, but a new override
 * now hides the change to B. Nobody has reviewed changing A alone.
 *
 * `reached` lists the values that the draft affected when it was approved. `all` lists the values
 * that it affects now. */
static bool approval_is_split(const struct jdoc *reached, const struct reached *all,
                              struct arena *arena)
{
    const struct jdoc *last =
        jdoc_is(reached, JDOC_ARRAY) && reached->n ? &reached->items[reached->n - 1] : NULL;
    const struct jdoc *groups =
        jdoc_is(last, JDOC_OBJECT) ? jdoc_get_typed(last, "groups", JDOC_ARRAY) : NULL;
    struct map ids;
    bool split = false;
    if (!groups || !groups->n)
        return false;
    map_open(&ids, arena->alloc);
    for (size_t i = 0; i < all->n_values; i++)
        map_set(&ids, digest_add(0, 0, format_id(all->values[i], arena)), &ids);
    for (uint32_t i = 0; i < groups->n && !split; i++) {
        const struct jdoc *group = &groups->items[i];
        uint32_t kept = 0;
        for (uint32_t k = 0; group->type == JDOC_ARRAY && k < group->n; k++)
            kept += map_get(&ids, digest_add(0, 0, group->items[k].text)) != NULL;
        split = kept && kept < group->n;
    }
    map_close(&ids);
    return split;
}

bool draft_mark_outdated_approvals(const struct change_set *c, const struct kv *kv,
                                   const struct draft *d, struct arena *arena)
{
    struct approval_scope now = { 0 };
    bool computed = false, any = false;
    for (size_t i = 0; i < d->n_events; i++) {
        struct draft_event *v = &d->events[i];
        if (!v->dependencies.len || v->edit != kv_version(d->record) || d->state == DRAFT_PUBLISHED)
            continue;
        if (!computed) {
            /* A rollout's changes lack those that had no effect at its start. */
            struct change_set all = d->restores ? draft_stored_changes(c, d, arena) : *c;
            now = find_scope(&all, kv, false, arena);
        }
        computed = true;
        v->outdated = !span_equal(v->dependencies, now.digest) ||
                      (v->reached && !approval_covers(v->reached, &now.guarded, arena)) ||
                      (now.guarded.n_values && approval_is_split(v->reached, &now.all, arena));
        any = any || v->outdated;
    }
    return any;
}

void impact_collect_guard_inputs(struct impact *m)
{
    struct closure after = { .impact = m, .side = IMPACT_AFTER };
    CHECK(m->seen);
    build_closure(&after);
    map_close(&after.by_name);
}

/* ---- running rollouts ---- */

struct staged_search {
    struct impact *write;
    struct map names; /* the names of all configs that the write may affect */
    struct map rules; /* the shared rules that the write changes, by environment and name */
    /* The result of the search: true if the write may affect a value that a rollout is serving.
     * That is, such a value may depend on a config in `names` or on a shared rule in `rules`. */
    bool named;
    staged_reader_callback *visit;
    void *context;
};

static uint64_t rule_hash(struct span environment, struct span name)
{
    return hash_bytes(name, hash_bytes(environment, 0));
}

static void index_write(struct staged_search *s)
{
    for (struct impact_value *v = s->write->values; v; v = v->next)
        if (v->kind == LINK_CONFIG)
            map_set(&s->names, hash_bytes(v->name, 0), v);
        else if (v->kind == LINK_RULE &&
                 !span_equal(v->stored[IMPACT_BEFORE].value, v->stored[IMPACT_AFTER].value))
            map_set(&s->rules, rule_hash(v->environment->name, v->name), v);
}

static void on_staged_reference(void *context, const struct reference *r)
{
    struct staged_search *s = context;
    s->named = s->named || map_get(&s->names, hash_bytes(r->key, 0));
}

/* A quick test of whether a rollout's new values (`staged`) may depend on the write. If it returns
 * false, they certainly do not.
 *
 * It does not follow chains of references, but checks only what the new values refer to directly.
 * That is enough, because s->names also lists the configs that the write affects indirectly. */
static bool may_depend_on_write(struct staged_search *s, const struct kv_txn *staged,
                                struct arena *arena)
{
    s->named = false;
    for (size_t i = 0; i < staged->n_success && !s->named; i++) {
        const struct kv_op *op = &staged->success[i];
        struct span environment, name;
        if (op->type == KV_OP_DELETE) {
            rollout_parse_key_environment_and_name(op->del.key, &environment, &name);
            s->named = map_get(&s->names, hash_bytes(name, 0)) != NULL;
        } else if (span_starts(op->put.key, keys_prefix(KEYS_FLAG))) {
            s->named = s->rules.n && flag_might_have_dependencies(op->put.value);
        } else {
            /* Check whether the write affects a config that the rollout's new value depends on. The
             * value depends on:
             * - the configs that it refers to;
             * - the configs of the same name in ancestor environments, because Spring clients get
             *   from them any property that the new value lacks. */
            rollout_parse_key_environment_and_name(op->put.key, &environment, &name);
            s->named = map_get(&s->names, hash_bytes(name, 0)) != NULL;
            config_for_each_reference(op->put.value, op->put.type, arena, on_staged_reference, s);
        }
    }
    return s->named;
}

bool rollout_build_commit_txn(const struct rollout *r, const struct kv *kv, struct arena *arena,
                              struct kv_txn *out)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, r->plan.n_changes + 1);
    *out = (struct kv_txn){ .success = ops, .n_success = r->plan.n_changes };
    for (const struct rollout_change *x = r->plan.changes; x < r->plan.changes + out->n_success;
         x++) {
        struct keys_buffer buffer;
        const struct kv_version *v =
            kv_get(kv, rollout_build_staged_value_key(r->id, false, x->key, &buffer), 0);
        if (x->deletes)
            *ops++ = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = x->key } };
        else if (v)
            *ops++ =
                (struct kv_op){ .type = KV_OP_PUT,
                                .put = { .key = x->key, .value = kv_value(v), .type = v->type } };
        else
            return false;
    }
    return true;
}

/* True if the write being validated changes `d`, a config or shared rule that a running rollout's
 * new values (`staged`) depend on. It also counts as a change if `d` will come from another
 * environment, for example because an override is deleted. */
static bool write_changes(const struct staged_search *s, const struct kv_txn *staged,
                          const struct dependency *d, struct arena *scratch)
{
    const struct impact *m = s->write;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    /* A dependency that is not a config is a shared rule or a prerequisite flag. Only shared rules
     * are checked, because a guarded rollout cannot add a prerequisite flag. */
    if (d->kind != LINK_CONFIG)
        return d->kind == LINK_RULE && map_get(&s->rules, rule_hash(d->environment, d->name));
    size_t levels = environment_ancestry_after_txn_cached(links_of(m->world), m->kv, m->txn,
                                                          d->environment, 0, scratch, chain);
    for (size_t i = 0; i < levels; i++) {
        struct span key = config_build_store_key(scratch, chain[i], d->name);
        struct typed_value value;
        bool is_staged, written = false;
        bool found = config_lookup_after_txn(m->kv, staged, NULL, key, 0, &is_staged, &value);
        if (!is_staged)
            found = config_lookup_after_txn(m->kv, m->txn, NULL, key, 0, &written, &value);
        if (found)
            return written || !span_equal(key, d->source);
    }
    return d->source.len > 0;
}

static void search_rollout(struct staged_search *s, const struct rollout *r, struct arena *arena)
{
    struct kv_txn staged;
    struct closure sides[2];
    struct arena scratch;
    struct impact m = { .world = s->write->world,
                        .kv = s->write->kv,
                        .txn = &staged,
                        .arena = arena,
                        .ignore_values = true };
    if (!rollout_build_commit_txn(r, m.kv, arena, &staged) ||
        !may_depend_on_write(s, &staged, arena))
        return;
    m.work = s->write->work;
    impact_find_values_affected_by_txn(&m, 0, staged.n_success);
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        sides[side] = (struct closure){ .impact = &m, .side = side, .any_guard = true };
        build_closure(&sides[side]);
    }
    arena_open(&scratch, arena->alloc);
    for (const struct dependency *d = sides[IMPACT_AFTER].first; d && !m.over; d = d->next) {
        if (is_new(&sides[IMPACT_BEFORE], d) && write_changes(s, &staged, d, &scratch))
            s->visit(s->context, r, &m, d->reader);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
    map_close(&sides[IMPACT_BEFORE].by_name);
    map_close(&sides[IMPACT_AFTER].by_name);
    s->write->work = m.work;
    s->write->over = m.over;
}

void impact_visit_staged_changes(struct impact *write_impact, staged_reader_callback *visit,
                                 void *context)
{
    struct staged_search s = { .write = write_impact, .visit = visit, .context = context };
    struct arena arena;
    CHECK(write_impact->ignore_values);
    if (!write_impact->rollouts || !write_impact->rollouts->n)
        return;
    map_open(&s.names, write_impact->arena->alloc);
    map_open(&s.rules, write_impact->arena->alloc);
    arena_open(&arena, write_impact->arena->alloc);
    index_write(&s);
    for (size_t i = 0;
         i < write_impact->rollouts->n && (s.names.n || s.rules.n) && !write_impact->over; i++) {
        search_rollout(&s, write_impact->rollouts->items[i], &arena);
        arena_reset(&arena);
    }
    arena_close(&arena);
    map_close(&s.names);
    map_close(&s.rules);
}

bool impact_may_include_active_rollouts(struct impact *write)
{
    struct staged_search s = { .write = write };
    struct arena arena;
    bool named = false;
    map_open(&s.names, write->arena->alloc);
    map_open(&s.rules, write->arena->alloc);
    arena_open(&arena, write->arena->alloc);
    index_write(&s);
    for (size_t i = 0; i < write->rollouts->n && s.names.n && !named; i++) {
        struct kv_txn staged;
        named = rollout_build_commit_txn(write->rollouts->items[i], write->kv, &arena, &staged) &&
                may_depend_on_write(&s, &staged, &arena);
        arena_reset(&arena);
    }
    arena_close(&arena);
    map_close(&s.names);
    map_close(&s.rules);
    return named;
}
