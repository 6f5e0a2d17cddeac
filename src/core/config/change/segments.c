#include "core/config/change/segments.h"
#include "base/format.h"
#include "core/config/config_int.h"
#include "core/config/guard/impact.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

static const struct fval *evaluators_of(struct span json, struct arena *arena)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    const struct fval *rules =
        fval_read(json, arena, &all, why) == ERR_OK ? fval_find(&all, SPAN("$evaluators")) : NULL;
    return rules && rules->type == FVAL_OBJECT ? rules : NULL;
}

void segment_scope_open(struct segment_scope *s, const struct kv *kv, struct span environment,
                        struct arena *arena)
{
    *s = (struct segment_scope){ .kv = kv, .arena = arena };
    s->n_levels = environment_load_current_ancestry(kv, environment, arena, s->chain);
    for (size_t i = 0; i < s->n_levels; i++) {
        s->stored[i] = kv_get(kv, flagset_shared_key(arena, s->chain[i]), 0);
        s->shared[i] = s->stored[i] ? evaluators_of(kv_value(s->stored[i]), arena) : NULL;
    }
}

struct effective_segment segment_scope_find(const struct segment_scope *s, struct span name)
{
    const struct kv_version *v = NULL;
    for (size_t i = 0; i < s->n_levels; i++) {
        const struct fval_member *m = fval_find_member(s->shared[i], name);
        if (m)
            return (struct effective_segment){ s->stored[i], true, &m->value };
    }
    for (size_t i = 0; i < s->n_levels && !v; i++)
        v = kv_get(s->kv, segment_key(s->arena, s->chain[i], name), 0);
    const struct fval_member *m = v ? segment_condition(kv_value(v), s->arena) : NULL;
    return (struct effective_segment){ v, false, m ? &m->value : NULL };
}

/* ---- imports ---- */

struct segment_import {
    struct change_set *c;
    struct arena *arena;
    struct segment_scope scope;
    struct buf shared;        /* the fields of "$evaluators" that the environment will have */
    struct change_set edited; /* the changes that give an existing segment another condition */
    bool edits_shared;
};

static struct span pointer_of(struct span name, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_text(&b, "/$evaluators/");
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] == '~' || name.data[i] == '/')
            buf_text(&b, name.data[i] == '~' ? "~0" : "~1");
        else
            buf_u8(&b, name.data[i]);
    return arena_take(arena, &b);
}

static void append_field(struct buf *b, const struct fval_member *m)
{
    buf_text(b, b->len ? "," : "");
    jdoc_write_text(m->name, b);
    buf_u8(b, ':');
    buf_span(b, m->raw);
}

/* The value is made from the stored one, so the change holds only for that version. */
static struct change *add_change(struct segment_import *s, struct span key, struct span pointer,
                                 struct span value, const char *refusal)
{
    const struct kv_version *now = kv_get(s->scope.kv, key, 0);
    struct change *x = change_set_add_item(s->c, s->arena);
    *x = (struct change){ .key = key,
                          .pointer = pointer,
                          .value = value,
                          .type = KV_JSON,
                          .has_version = true,
                          .version = now ? kv_get_cumulative_version_number(now) : 0 };
    if (refusal)
        change_set_add_error(s->c, ERR_BAD_REQUEST, pointer, refusal);
    return x;
}

/* An existing segment keeps its description, and if it is unchanged also its text. */
static enum err import_own(struct segment_import *s, const struct fval_member *m,
                           struct effective_segment old, bool edits)
{
    struct arena *arena = s->arena;
    struct span key = segment_key(arena, s->c->environment, m->name), more = SPAN_NONE;
    struct fval all;
    char why[FLAG_WHY_MAX];
    enum err e =
        config_authorize_read(s->c->world, old.version ? kv_key(old.version) : key, SPAN_NONE);
    if (e != ERR_OK)
        return e;
    const struct fval_member *about =
        old.version && fval_read(kv_value(old.version), arena, &all, why) == ERR_OK
            ? fval_find_member(&all, SPAN("description"))
            : NULL;
    if (about)
        more = ARENA_JOIN(arena, SPAN(",\"description\":"), about->raw);
    struct span value = ARENA_JOIN(arena, SPAN("{\"condition\":"), m->raw, more, SPAN("}"));
    struct change *x =
        add_change(s, key, pointer_of(m->name, arena), value, segment_validate(value, arena));
    if (edits)
        *change_set_add_item(&s->edited, arena) = *x;
    return ERR_OK;
}

static enum err import_one(struct segment_import *s, const struct fval_member *m)
{
    struct effective_segment old = segment_scope_find(&s->scope, m->name);
    struct span project = project_name_of(m->name);
    bool edits = old.condition && !fval_same(old.condition, &m->value);
    bool own = old.version ? !old.shared
                           : project.len && project_exists(s->scope.kv, project) &&
                                 segment_name_is_valid(m->name);
    if (own)
        return import_own(s, m, old, edits);
    s->edits_shared |= edits;
    append_field(&s->shared, m);
    return ERR_OK;
}

/* Keeps the environment's other shared segments. */
static void import_shared(struct segment_import *s, const struct fval *given, struct span key)
{
    const struct fval *own = s->scope.shared[0];
    struct buf all;
    buf_open(&all, s->arena->alloc);
    for (uint32_t i = 0; own && i < own->n; i++)
        if (!fval_find_member(given, own->members[i].name))
            append_field(&all, &own->members[i]);
    struct span value = ARENA_JOIN(s->arena, SPAN("{\"$evaluators\":{"), buf_all(&all),
                                   span_text(all.len ? "," : ""), buf_all(&s->shared), SPAN("}}"));
    buf_close(&all);
    struct change *x = add_change(s, key, SPAN("/$evaluators"), value,
                                  flagset_validate_shared_rules(value, s->arena));
    if (s->edits_shared)
        *change_set_add_item(&s->edited, s->arena) = *x;
}

/* Returns the name of a changed segment that the flag `v` uses, or an empty span. */
static struct span changed_segment_of(const struct impact_value *v)
{
    for (const struct impact_dependency *d = v->dependencies; d; d = d->next) {
        struct span name = d->value->name;
        if (d->value->source[IMPACT_BEFORE].len &&
            (d->value->kind == LINK_RULE || segment_strip_suffix(&name)))
            return name;
    }
    return SPAN_NONE;
}

static void protect_other_flags(struct segment_import *s)
{
    const struct jdoc *in_file = jdoc_get(s->c->import->document, "flags");
    struct impact *m = impact_compute_for_change_set(&s->edited, s->scope.kv, s->arena);
    for (const struct impact_value *v = m->values; v; v = v->next) {
        struct span name = changed_segment_of(v);
        if (v->kind != LINK_FLAG || !name.len || jdoc_member(in_file, v->name))
            continue;
        bool visible = impact_caller_may_read_value(m, v, s->arena);
        change_set_add_error(
            s->c, ERR_REFERRED, pointer_of(name, s->arena),
            arena_format(s->arena,
                         "the file changes segment %.*s, which %s%.*s uses in %.*s; rename it in "
                         "the file, or use force=true to change that flag too",
                         SPAN_ARG(name), visible ? "flag " : "another flag",
                         SPAN_ARG(visible ? v->name : SPAN("")), SPAN_ARG(v->environment->name)));
        return;
    }
    if (m->over)
        change_set_add_error(
            s->c, ERR_REFERENCE_LIMIT, SPAN("/$evaluators"),
            "too many flags use the changed segments to check them: use force=true");
}

enum err import_plan_segments(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    /* The key of the shared segments sorts after those of all flags. */
    if (c->n_faults || !c->n || !span_starts(c->items[c->n - 1].key, keys_prefix(KEYS_FLAGSET)))
        return ERR_OK;
    struct change file = c->items[--c->n];
    struct segment_import s = { .c = c, .arena = arena, .edited.world = c->world };
    const struct fval *given = evaluators_of(file.value, arena);
    enum err e = config_authorize_read(c->world, file.key, SPAN_NONE);
    segment_scope_open(&s.scope, kv, c->environment, arena);
    buf_open(&s.shared, arena->alloc);
    for (uint32_t i = 0; given && i < given->n && e == ERR_OK; i++)
        e = import_one(&s, &given->members[i]);
    if (e == ERR_OK && s.shared.len)
        import_shared(&s, given, file.key);
    buf_close(&s.shared);
    if (e == ERR_OK && s.edited.n && !c->n_faults && !c->consent->forced)
        protect_other_flags(&s);
    change_set_sort_by_key(c, arena);
    return e;
}
