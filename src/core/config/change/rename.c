/* Plans the renaming of a config: its values in all environments, the references to it, and a
 * schema that has exactly its name. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/draft_int.h"
#include "core/project/project.h"
#include "core/rollout/rollout.h"

struct renamer {
    struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
    struct span from, to;
    struct environment_names environments;
    struct change_set
        affected; /* the keys that have the name or may refer to it, with repetitions */
};

#define REFUSE(r, e, ...) draft_add_error((r)->c, e, arena_format((r)->arena, __VA_ARGS__))

/* ---- references ---- */

/* In "${vault:a/b}", the first part is no environment, so the rest is no config. */
static bool names_config(const struct renamer *r, const struct reference *x)
{
    return !x->secret && span_equal(x->key, r->from) &&
           (!x->environment.len ||
            span_list_contains(r->environments.items, r->environments.n, x->environment));
}

/* Returns `text` itself if it has no reference to the config. */
static struct span rewrite_text(const struct renamer *r, struct span text)
{
    struct span rest = text;
    struct reference x;
    size_t copied = 0;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    for (struct span inner; reference_next(&rest, &inner);) {
        if (!reference_read(inner, &x) || !names_config(r, &x))
            continue;
        size_t at = (size_t)(inner.data - text.data);
        buf_span(&b, span_of(text.data + copied, at - copied));
        buf_span(&b, x.environment);
        buf_text(&b, x.environment.len || span_contains(r->to, SPAN(":")) ? ":" : "");
        buf_span(&b, r->to);
        copied = at + inner.len;
    }
    if (!copied) {
        buf_close(&b);
        return text;
    }
    buf_span(&b, span_from(text, copied));
    return arena_take(r->arena, &b);
}

/* Everything but the strings with such a reference stays as it was written. */
static struct span rewrite_json(const struct renamer *r, struct span json)
{
    size_t at = 0, copied = 0;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    for (struct span quoted, text; (quoted = config_next_json_string(json, &at)).len;) {
        if (!resolve_has_references(quoted) || !jdoc_decode_string(quoted, r->arena, &text))
            continue;
        struct span renamed = rewrite_text(r, text);
        if (renamed.data == text.data)
            continue;
        buf_span(&b, span_of(json.data + copied, (size_t)(quoted.data - json.data) - copied));
        jdoc_write_text(renamed, &b);
        copied = (size_t)(quoted.data - json.data) + quoted.len;
    }
    buf_span(&b, span_from(json, copied));
    return arena_take(r->arena, &b);
}

static struct span rewrite(const struct renamer *r, const struct kv_version *v)
{
    struct span value = kv_value(v);
    if (v->type == KV_JSON)
        return rewrite_json(r, value);
    bool is_text = v->type == KV_STRING || (v->type == KV_BYTES && utf8_valid(value));
    return is_text ? rewrite_text(r, value) : value;
}

/* ---- configs ---- */

static bool add_affected(void *context, struct span key)
{
    struct renamer *r = context;
    change_set_add_item(&r->affected, r->arena)->key = arena_copy(r->arena, key);
    return true;
}

static bool may_read(struct renamer *r, struct span key)
{
    if (config_caller_may_read(r->c->world, key))
        return true;
    REFUSE(r, ERR_PERMISSION_DENIED,
           "permission denied: renaming %.*s needs read and write on both names in every "
           "environment that has one, and on every config that refers to it",
           SPAN_ARG(r->from));
    return false;
}

static void check_no_rollout(struct renamer *r, struct span key)
{
    const struct rollout_index *index = r->c->world->rollouts;
    const struct rollout *x =
        index ? rollout_find_active_by_changed_key(rollout_get_rollouts_still_in_effect(index), key)
              : NULL;
    if (x && may_read(r, key))
        REFUSE(r, ERR_ROLLOUT_UNDER_WAY,
               "rollout %lld is changing one of the two names: let it finish, or abort it",
               (long long)x->id);
}

/* Returns true if the environment has its own value. */
static bool survey_environment(struct renamer *r, struct span environment)
{
    struct span from = config_build_store_key(r->arena, environment, r->from);
    struct span to = config_build_store_key(r->arena, environment, r->to);
    bool exists = kv_get(r->kv, from, 0) != NULL;
    if (exists && may_read(r, to))
        add_affected(r, from);
    if (kv_get(r->kv, to, 0) && may_read(r, to))
        REFUSE(r, ERR_CONFLICT, "%.*s already exists in %.*s: delete it, or choose another name",
               SPAN_ARG(r->to), SPAN_ARG(environment));
    check_no_rollout(r, from);
    check_no_rollout(r, to);
    for (int exactly = 0; exactly < 2 && r->c->world->links; exactly++)
        links_for_each_referrer(r->c->world->links, LINK_CONFIG, exactly, environment, r->from,
                                r->arena, add_affected, r);
    return exists;
}

static void move(struct renamer *r, const struct kv_version *v, struct span to, struct span value)
{
    *change_set_add_item(r->c, r->arena) = (struct change){ .key = kv_key(v), .deletes = true };
    *change_set_add_item(r->c, r->arena) =
        (struct change){ .key = to, .value = value, .type = v->type };
}

static void plan_config(struct renamer *r, struct span key)
{
    const struct kv_version *v = kv_get(r->kv, key, 0);
    struct span environment, name, value = v ? rewrite(r, v) : SPAN_NONE;
    config_split_key(key, &environment, &name);
    bool moves = span_equal(name, r->from), refers = v && !span_equal(value, kv_value(v));
    if (!v || !(moves || refers) || !may_read(r, key))
        return;
    if (refers && span_contains(r->to, SPAN("}")))
        REFUSE(r, ERR_BAD_REQUEST, "configs refer to it, so its name cannot have a }");
    else if (moves)
        move(r, v, config_build_store_key(r->arena, environment, r->to), value);
    else
        *change_set_add_item(r->c, r->arena) =
            (struct change){ .key = key, .value = value, .type = v->type };
}

/* ---- nesting ---- */

/* An environment and its ancestors, nearest first. */
struct ancestry {
    struct span names[ENVIRONMENT_LEVELS_MAX];
    size_t n;
};

static const struct kv_version *find_effective(const struct renamer *r, const struct ancestry *a,
                                               struct span name)
{
    const struct kv_version *v = NULL;
    for (size_t i = 0; i < a->n && !v; i++)
        v = kv_get(r->kv, config_build_store_key(r->arena, a->names[i], name), 0);
    return v;
}

static bool is_object(const struct kv_version *v)
{
    struct span json = kv_value(v);
    size_t i = 0;
    while (i < json.len && json.data[i] <= ' ')
        i++;
    return v->type == KV_JSON && i < json.len && json.data[i] == '{';
}

static void refuse_nesting(struct renamer *r, const struct ancestry *a, struct span outer,
                           struct span inner)
{
    REFUSE(r, ERR_CONFLICT,
           "in %.*s, %.*s is not a JSON object, so applications could not nest %.*s in it: choose "
           "another name",
           SPAN_ARG(a->names[0]), SPAN_ARG(outer), SPAN_ARG(inner));
}

static void check_names_above(struct renamer *r, const struct ancestry *a)
{
    struct span project = project_name_of(r->to);
    /* A project's applications read only what is below its name. */
    size_t first = project_exists(r->kv, project) ? project.len + 1 : 1;
    for (size_t i = first; i < r->to.len && !r->c->n_faults; i++) {
        struct span outer = span_of(r->to.data, i);
        if (r->to.data[i] != '/' || span_equal(outer, r->from))
            continue;
        const struct kv_version *v = find_effective(r, a, outer);
        if (v && !is_object(v) && may_read(r, kv_key(v)))
            refuse_nesting(r, a, outer, r->to);
    }
}

static void check_names_below(struct renamer *r, const struct ancestry *a)
{
    struct span folder = ARENA_JOIN(r->arena, r->to, SPAN("/")), environment, inner;
    for (size_t i = 0; i < a->n && !r->c->n_faults; i++) {
        /* One of the two may be the old name, which goes away. */
        struct kv_range range = { .key = config_build_store_key(r->arena, a->names[i], folder),
                                  .limit = 2 };
        struct kv_range_result found;
        range.range_end = kv_prefix_end(range.key, r->arena);
        enum err e = kv_range(r->kv, &range, r->arena, &found);
        CHECK(e == ERR_OK);
        for (size_t k = 0; k < found.n && !r->c->n_faults; k++) {
            config_split_key(kv_key(found.items[k]), &environment, &inner);
            if (!span_equal(inner, r->from) && may_read(r, kv_key(found.items[k])))
                refuse_nesting(r, a, r->to, inner);
        }
    }
}

/* Applications read their configs as one tree, in which only an object can contain others. */
static void check_nesting(struct renamer *r, struct span environment)
{
    struct ancestry a;
    a.n = environment_load_current_ancestry(r->kv, environment, r->arena, a.names);
    const struct kv_version *moved = find_effective(r, &a, r->from);
    if (moved)
        check_names_above(r, &a);
    if (moved && !is_object(moved))
        check_names_below(r, &a);
}

/* ---- schemas and guards ---- */

static bool rule_covers(enum keys_prefix_id kind, const struct kv_version *rule, struct span key)
{
    struct span name = span_from(kv_key(rule), keys_prefix(kind).len);
    struct key_prefix_iterator prefixes = { .key = key };
    struct span project = SPAN(PROJECT_GUARD_PREFIX);
    if (kind == KEYS_GUARD && span_starts(name, project) && name.len > project.len &&
        span_equal(span_from(name, project.len), project_name_of(key)))
        return true;
    while (config_key_prefix_iterator_next(&prefixes))
        if (span_equal(prefixes.name, name))
            return true;
    return false;
}

static bool has_equal_rule(const struct renamer *r, enum keys_prefix_id kind,
                           const struct kv_range_result *all, const struct kv_version *rule)
{
    for (size_t i = 0; i < all->n; i++)
        if (rule_covers(kind, all->items[i], r->to) &&
            config_versions_have_same_value(all->items[i], rule))
            return true;
    return false;
}

/* Refuses if a rule that covers the old name has no equal that covers the new one. A name that ends
 * with a slash is also a prefix, so its schema stays. Returns true if `force` gives a rule up. */
static bool check_rules(struct renamer *r, enum keys_prefix_id kind)
{
    struct kv_range range = { .key = keys_prefix(kind), .range_end = keys_prefix_end(kind) };
    struct span own = config_build_schema_or_guard_key(kind, r->from, r->arena);
    struct span to = config_build_schema_or_guard_key(kind, r->to, r->arena);
    bool may_move = kind == KEYS_SCHEMA && r->from.data[r->from.len - 1] != '/' &&
                    r->to.data[r->to.len - 1] != '/' && !kv_get(r->kv, to, 0);
    struct kv_range_result all;
    bool loses = false;
    enum err e = kv_range(r->kv, &range, r->arena, &all);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < all.n; i++) {
        const struct kv_version *v = all.items[i];
        if (!rule_covers(kind, v, r->from) || has_equal_rule(r, kind, &all, v))
            continue;
        if (may_move && span_equal(kv_key(v), own) && config_caller_may_read(r->c->world, own))
            move(r, v, to, kv_value(v));
        else if (r->c->consent->forced)
            loses = true;
        else
            REFUSE(r, ERR_CONFLICT,
                   "the %s \"%.*s\" would no longer cover it: set the same one on %.*s first, or "
                   "give that protection up with --force",
                   kind == KEYS_SCHEMA ? "schema" : "guard",
                   SPAN_ARG(span_from(kv_key(v), range.key.len)), SPAN_ARG(r->to));
    }
    return loses;
}

/* The list is found by skipping through all configs, whose writes must not repeat the plan. */
static struct environment_names list_environments(struct change_set *c, struct span name,
                                                  const struct kv *kv, struct arena *arena)
{
    c->window.is_measuring = true;
    struct environment_names all = environment_list(kv, arena);
    c->window.is_measuring = false;
    return environment_add_own(kv, all, project_name_of(name), arena);
}

void draft_check_rename(struct change_set *c, struct span from, const struct kv *kv,
                        struct arena *arena)
{
    struct environment_names all = list_environments(c, from, kv, arena);
    size_t left = 0;
    for (size_t i = 0; i < all.n; i++)
        left += kv_get(kv, config_build_store_key(arena, all.items[i], from), 0) != NULL;
    for (const struct change *x = c->items; x < c->items + c->n && left; x++)
        left -= x->deletes && span_starts(x->key, keys_prefix(KEYS_CONFIG)) &&
                kv_get(kv, x->key, 0) != NULL;
    if (left)
        draft_add_error(c, ERR_CONFLICT,
                        "since the draft was proposed, the old name was set in another "
                        "environment, which would lose that value: rename it again");
}

enum err change_set_plan_rename(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct renamer r = { c, kv, arena, .from = c->rename->from, .to = c->rename->to };
    bool exists = false;
    r.environments = list_environments(c, r.from, kv, arena);
    for (size_t i = 0; i < r.environments.n && !c->n_faults; i++)
        exists |= survey_environment(&r, r.environments.items[i]);
    if (!exists && !c->n_faults)
        REFUSE(&r, ERR_CONFIG_NOT_FOUND, "no environment has a config %.*s; check the name",
               SPAN_ARG(r.from));
    change_set_sort_by_key(&r.affected, arena);
    for (size_t i = 0; i < r.affected.n && !c->n_faults; i++)
        if (!i || !span_equal(r.affected.items[i].key, r.affected.items[i - 1].key))
            plan_config(&r, r.affected.items[i].key);
    for (size_t i = 0; i < r.environments.n && !c->n_faults; i++)
        check_nesting(&r, r.environments.items[i]);
    if (c->n_faults)
        return ERR_OK;
    bool loses = check_rules(&r, KEYS_SCHEMA);
    loses |= check_rules(&r, KEYS_GUARD);
    change_set_warn(c, arena_format(arena,
                                    "%sapplications that still read the old name will not find it; "
                                    "its history stays under that name, and drafts that change it "
                                    "must be proposed again",
                                    loses ? "a schema or guard no longer covers it; " : ""));
    return ERR_OK;
}
