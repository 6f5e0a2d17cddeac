/* Checks that the shared rules and prerequisites of flags exist after an apply. The server's dry
 * run does not check this, because the server accepts a flag whose dependencies do not exist
 * yet. */
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/flag/flag.h"
#include "core/flagset/switch.h"
#include "core/project/project.h"

/* State for looking up flags and shared rules, either as the cluster has them now or, if `after` is
 * set, as they will be once the directory is applied. */
struct view {
    struct directory_command *run;
    struct arena *arena;
    bool after;
    bool uncertain; /* the last search needed an object that could not be read */
    int steps;      /* remaining step budget of the search for a prerequisite cycle */
};

/* What a flag depends on: a shared rule, or a variant of a prerequisite flag. */
struct target {
    bool is_flag;
    struct span name, variant;
};

/* ---- looking up objects, including those outside the directory ---- */

/* Returns an object's value in the view `v`. The result is empty if the object does not exist or
 * could not be read. In the second case v->uncertain is set. */
static struct span find_value(struct view *v, const struct object_kind *kind, struct span name)
{
    const struct directory_command *r = v->run;
    const struct managed_object *x = directory_objects_find(&r->desired, kind, name);
    if (x || directory_manages_object(r, kind, name)) {
        x = v->after ? x : directory_objects_find(&r->current, kind, name);
    } else if (kind == KIND(ENVIRONMENT) && directory_objects_find(&r->environments, kind, name)) {
        x = directory_objects_find(&r->environments, kind, name);
    } else {
        x = directory_fetch_object_cached(v->run, kind, name);
        v->uncertain |= !x || x->revision < 0;
    }
    return x ? x->value : SPAN_NONE;
}

static struct span find_parent(struct view *v, struct span environment)
{
    struct span record = find_value(v, KIND(ENVIRONMENT), environment);
    return record.len ? environment_parse_parent(record, v->arena) : SPAN_NONE;
}

static struct span find_own_flag(struct view *v, struct span environment, struct span name)
{
    return find_value(v, KIND(FLAG), ARENA_JOIN(v->arena, environment, SPAN("/"), name));
}

static const struct jdoc *find_flag(struct view *v, struct span at, struct span name)
{
    for (int i = 0; at.len && i < ENVIRONMENT_LEVELS_MAX; i++, at = find_parent(v, at)) {
        struct span definition = find_own_flag(v, at, name);
        if (definition.len)
            return directory_parse_json(definition, v->arena);
    }
    return NULL;
}

/* ---- one reference ---- */

bool directory_flag_has_variant(const struct jdoc *flag, struct span variant)
{
    const struct jdoc *variants = jdoc_get_typed(flag, "variants", JDOC_OBJECT);
    return variants ? jdoc_member(variants, variant) != NULL
                    : flag && (span_is(variant, "on") || span_is(variant, "off"));
}

/* Of the segments that cannot be read, only a project's is likely to exist outside the files. */
static bool has_segment(struct view *v, struct span environment, struct span name)
{
    bool uncertain = v->uncertain;
    struct span value =
        find_value(v, KIND(SEGMENT), ARENA_JOIN(v->arena, environment, SPAN("/"), name));
    v->uncertain = project_name_of(name).len ? v->uncertain : uncertain;
    return value.len;
}

static bool has_target(struct view *v, struct span at, struct target t)
{
    if (t.is_flag)
        return directory_flag_has_variant(find_flag(v, at, t.name), t.variant);
    for (int i = 0; at.len && i < ENVIRONMENT_LEVELS_MAX; i++, at = find_parent(v, at)) {
        const struct jdoc *all =
            directory_parse_json(find_value(v, KIND(SHARED_RULES), at), v->arena);
        const struct jdoc *rules = jdoc_get_typed(all, "$evaluators", JDOC_OBJECT);
        if ((rules && jdoc_member(rules, t.name)) || has_segment(v, at, t.name))
            return true;
    }
    return false;
}

/* True if a flag in the environment `at` can find its dependency `t`, a shared rule or a
 * prerequisite flag.
 *
 * A child environment that inherits the flag looks up `t` among its own rules and flags. So `t` may
 * be missing from `at` itself, as long as `at` has child environments and each of them can find
 * `t`. */
static bool is_provided(struct view *v, struct span at, struct target t, int depth)
{
    const struct directory_objects *lists[] = { &v->run->desired, &v->run->environments };
    bool has_child = false;
    if (has_target(v, at, t))
        return true;
    for (size_t k = 0; k < 2 && depth < ENVIRONMENT_LEVELS_MAX; k++)
        for (size_t i = 0; i < lists[k]->n && lists[k]->items[i].kind == KIND(ENVIRONMENT); i++) {
            struct span child = lists[k]->items[i].name;
            if ((k && directory_objects_find(lists[0], KIND(ENVIRONMENT), child)) ||
                !span_equal(find_parent(v, child), at))
                continue;
            if (!is_provided(v, child, t, depth + 1))
                return false;
            has_child = true;
        }
    return has_child;
}

static const char *quote(struct span name, struct arena *arena)
{
    const struct jdoc text = { .type = JDOC_STRING, .text = name };
    return arena_text(arena, jdoc_serialize(&text, arena));
}

static const char *describe_missing(struct target t, struct arena *arena)
{
    if (t.is_flag)
        return arena_format(arena, "there is no flag %s with the variant %s", quote(t.name, arena),
                            quote(t.variant, arena));
    return arena_format(arena, "there is no shared rule %s", quote(t.name, arena));
}

/* Reports an error if the flag `x` refers to a shared targeting rule or prerequisite flag `t` that
 * will not exist after `confman apply`. There is no error if `x` is unchanged and `t` was already
 * missing. */
static void check_target(struct view *v, const struct managed_object *x, const struct jdoc *node,
                         struct target t)
{
    struct directory_command *r = v->run;
    struct view before = { .run = r, .arena = v->arena };
    struct span environment;
    struct buf pointer;
    (void)directory_split_env_and_name(x->kind, x->name, &environment);
    v->uncertain = false;
    if (is_provided(v, environment, t, 0) ||
        (!x->change && !is_provided(&before, environment, t, 0)))
        return;
    const char *missing = describe_missing(t, v->arena);
    if (v->uncertain) {
        directory_warn(
            r, arena_format(v->arena,
                            "%s: %s, unless it is in a part of the cluster that was not read",
                            directory_object_label(x->kind, x->name, v->arena), missing));
        return;
    }
    buf_open(&pointer, &cli_heap);
    jdoc_pointer(node, &pointer);
    directory_report_error(r, x,
                           (struct directory_error){ missing, arena_take(v->arena, &pointer) });
}

/* ---- one flag ---- */

static void check_rule(struct view *v, const struct managed_object *x, const struct jdoc *rule)
{
    bool is_operation = jdoc_is(rule, JDOC_OBJECT) && rule->n == 1;
    if (is_operation && span_is(rule->items[0].name, "$ref")) {
        if (rule->items[0].type == JDOC_STRING)
            check_target(v, x, rule->items, (struct target){ .name = rule->items[0].text });
    } else if (is_operation ? !span_is(rule->items[0].name, "preserve")
                            : jdoc_is(rule, JDOC_ARRAY)) {
        for (uint32_t i = 0; i < rule->n; i++)
            check_rule(v, x, &rule->items[i]);
    }
}

static bool is_too_deep(struct view *v, struct span environment, const struct jdoc *flag, int depth)
{
    const struct jdoc *list = jdoc_get_typed(flag, "prerequisites", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n && v->steps-- > 0; i++)
        if (depth >= FLAG_CHAIN_MAX ||
            is_too_deep(v, environment,
                        find_flag(v, environment, jdoc_get_text(&list->items[i], "flag")),
                        depth + 1))
            return true;
    return false;
}

static void check_flag(struct view *v, const struct managed_object *x)
{
    struct span environment;
    arena_reset(v->arena);
    const struct jdoc *flag = directory_parse_json(x->value, v->arena);
    const struct jdoc *list = jdoc_get_typed(flag, "prerequisites", JDOC_ARRAY);
    check_rule(v, x, jdoc_get(flag, "targeting"));
    for (uint32_t i = 0; list && i < list->n; i++)
        check_target(v, x, &list->items[i],
                     (struct target){ true, jdoc_get_text(&list->items[i], "flag"),
                                      jdoc_get_text(&list->items[i], "variant") });
    (void)directory_split_env_and_name(x->kind, x->name, &environment);
    v->steps = FLAG_PREREQUISITE_STEPS_MAX;
    if (x->change && is_too_deep(v, environment, flag, 0))
        directory_report_error(
            v->run, x,
            (struct directory_error){ "they form a cycle, or a chain of more than 8 flags",
                                      SPAN("/prerequisites") });
}

/* ---- all flags ---- */

/* True if the change could break other flags, because it changes or deletes an environment or
 * removes a flag's variant. The server does not check those cases. It only refuses to delete a flag
 * or shared rule that other flags depend on. */
static bool may_break_others(const struct planned_change *c, struct arena *arena)
{
    if (c->kind != KIND(FLAG) || !c->before || !c->after)
        return c->kind == KIND(ENVIRONMENT) && c->before;
    const struct jdoc *from =
        jdoc_get_typed(directory_parse_json(c->before->value, arena), "variants", JDOC_OBJECT);
    const struct jdoc *to =
        jdoc_get_typed(directory_parse_json(c->after->value, arena), "variants", JDOC_OBJECT);
    for (uint32_t i = 0; from && to && i < from->n; i++)
        if (!jdoc_member(to, from->items[i].name))
            return true;
    return !from != !to;
}

static void check_other_flags(struct view *v)
{
    struct directory_command *r = v->run;
    struct directory_objects all = { 0 };
    bool hushed = cli_mute_errors(true);
    int status = directory_fetch_all_flags(r, &all);
    cli_mute_errors(hushed);
    if (status != EXIT_DONE)
        directory_warn(r, "flags outside the directory could not be read, so their shared rules "
                          "and prerequisites were not checked");
    for (size_t i = 0; i < all.n; i++)
        if (!directory_objects_find(&r->current, KIND(FLAG), all.items[i].name))
            check_flag(v, &all.items[i]);
    VEC_CLOSE(&all, &cli_heap);
}

void directory_validate_feature_flags(struct directory_command *r)
{
    struct arena arena; /* Use a separate arena, because requests reset r->scratch. */
    struct view v = { .run = r, .arena = &arena, .after = true };
    bool concerned = false, others = false;
    arena_open(&arena, &cli_heap);
    for (size_t i = 0; i < r->changes.n; i++) {
        const struct planned_change *c = r->changes.items[i];
        concerned |= c->kind->txn_kind && c->kind != KIND(CONFIG);
        others = others || may_break_others(c, &arena);
        arena_reset(&arena);
    }
    for (size_t i = 0; concerned && i < r->desired.n; i++)
        if (r->desired.items[i].kind == KIND(FLAG))
            check_flag(&v, &r->desired.items[i]);
    if (others)
        check_other_flags(&v);
    arena_close(&arena);
}

/* ---- what the server adds to a file's flag ---- */

static const struct jdoc *without_hash(const struct jdoc *stored, struct arena *arena)
{
    struct jdoc rest = { .type = JDOC_OBJECT, .items = ARENA_ARRAY(arena, struct jdoc, stored->n) };
    for (uint32_t i = 0; i < stored->n; i++)
        if (!span_is(stored->items[i].name, "bucketing"))
            rest.items[rest.n++] = stored->items[i];
    return directory_parse_json(jdoc_serialize(&rest, arena), arena);
}

/* The cluster is read again after an apply. */
static void warn_once(struct directory_command *r, const char *text)
{
    for (size_t i = 0; i < r->warnings.n; i++)
        if (strcmp(r->warnings.items[i], text) == 0)
            return;
    directory_warn(r, text);
}

const struct jdoc *directory_flag_as_in_file(struct directory_command *r, struct span name,
                                             const struct jdoc *stored)
{
    const struct managed_object *x = directory_objects_find(&r->desired, KIND(FLAG), name);
    struct arena *arena = &r->scratch;
    uint64_t steps = 0;
    if (!x || !jdoc_is(stored, JDOC_OBJECT))
        return stored;
    if (!jdoc_get(x->node, "bucketing") && jdoc_get(stored, "bucketing") &&
        directory_is_project_data(r, x->kind, name))
        stored = without_hash(stored, arena);
    struct span now = jdoc_serialize(stored, arena), next = flagset_complete(now, x->value, arena);
    const struct jdoc *written = directory_parse_json(next, arena);
    bool same = written && !jdoc_compare(written, stored, &steps, UINT64_MAX);
    enum flag_switch was = flagset_switch_of(now, arena);
    bool stays_off =
        flagset_switch_of(next, arena) != FLAG_IS_ON && was > flagset_switch_of(x->value, arena);
    if (stays_off)
        warn_once(r,
                  arena_format(arena, "%s stays switched off; confman flag enable switches it on",
                               directory_object_label(x->kind, name, arena)));
    if (same)
        return directory_parse_json(x->value, arena);
    return stays_off ? directory_parse_json(flagset_clear_switch(now, arena), arena) : stored;
}
