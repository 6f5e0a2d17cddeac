#include "core/config/change/segments.h"
#include "base/format.h"
#include "core/config/change/flag_write.h"
#include "core/config/config_int.h"
#include "core/config/guard/impact.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

struct change_subject change_subject_of(struct span key)
{
    struct change_subject s;
    enum reference_kind kind;
    if (!link_parse_store_key(key, &kind, &s.environment, &s.name) || kind == LINK_RULE)
        return (struct change_subject){ .kind = "key", .name = key };
    s.kind = kind == LINK_CONFIG ? "config" : segment_strip_suffix(&s.name) ? "segment" : "flag";
    return s;
}

/* Returns a field of a stored JSON object, or NULL. `v` may be NULL. */
static const struct fval_member *field_of(const struct kv_version *v, const char *name,
                                          struct arena *arena)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    return v && fval_read(kv_value(v), arena, &all, why) == ERR_OK
               ? fval_find_member(&all, span_text(name))
               : NULL;
}

void segment_scope_open(struct segment_scope *s, const struct kv *kv, struct span environment,
                        struct arena *arena)
{
    *s = (struct segment_scope){ .kv = kv, .arena = arena };
    s->n_levels = environment_load_current_ancestry(kv, environment, arena, s->chain);
    for (size_t i = 0; i < s->n_levels; i++) {
        s->stored[i] = kv_get(kv, flagset_shared_key(arena, s->chain[i]), 0);
        const struct fval_member *m = field_of(s->stored[i], "$evaluators", arena);
        s->shared[i] = m && m->value.type == FVAL_OBJECT ? &m->value : NULL;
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
    const struct fval_member *m = field_of(v, "condition", s->arena);
    return (struct effective_segment){ v, false, m ? &m->value : NULL };
}

/* ---- imports ---- */

struct segment_import {
    struct change_set *c;
    struct arena *arena;
    const struct jdoc *given; /* the file's "$evaluators" */
    struct segment_scope scope;
    struct buf shared;        /* the fields of "$evaluators" that the environment will have */
    struct change_set edited; /* the changes that give an existing segment another condition */
    bool edits_shared, writes_shared;
};

struct span import_pointer_of(const struct jdoc *v, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    jdoc_pointer(v, &b);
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
static void add_change(struct segment_import *s, struct span key, const struct jdoc *source,
                       struct span value, const char *refusal, bool edits)
{
    const struct kv_version *now = kv_get(s->scope.kv, key, 0);
    struct change *x = change_set_add_item(s->c, s->arena);
    *x = (struct change){ .key = key,
                          .pointer = import_pointer_of(source, s->arena),
                          .value = value,
                          .type = KV_JSON,
                          .has_version = true,
                          .version = now ? kv_get_cumulative_version_number(now) : 0 };
    refusal = refusal ? refusal : flag_check_attributes(s->scope.kv, key, value, s->arena);
    if (refusal)
        change_set_add_error(s->c, ERR_BAD_REQUEST, x->pointer, refusal);
    if (edits)
        *change_set_add_item(&s->edited, s->arena) = *x;
}

/* An existing segment keeps its description. One that is inherited and equal stays inherited. */
static enum err import_one(struct segment_import *s, const struct jdoc *v)
{
    struct arena *arena = s->arena;
    struct fval_member m = { .name = v->name, .raw = jdoc_serialize(v, arena) };
    struct effective_segment old = segment_scope_find(&s->scope, m.name);
    struct span project = project_name_of(m.name);
    char why[FLAG_WHY_MAX];
    bool same = old.condition && fval_read(m.raw, arena, &m.value, why) == ERR_OK &&
                fval_same(old.condition, &m.value);
    bool own = old.version ? !old.shared
                           : project.len && project_exists(s->scope.kv, project) &&
                                 segment_name_is_valid(m.name);
    if (!own) {
        s->edits_shared |= old.condition && !same;
        s->writes_shared |= !same || !config_caller_may_read(s->c->world, kv_key(old.version));
        append_field(&s->shared, &m);
        return ERR_OK;
    }
    struct span key = segment_key(arena, s->c->environment, m.name);
    struct span stored = old.version ? kv_key(old.version) : key;
    enum err e = config_authorize_read(s->c->world, stored, SPAN_NONE);
    if (e != ERR_OK || (same && !span_equal(stored, key)))
        return e;
    const struct fval_member *about = field_of(old.version, "description", arena);
    struct span more = about ? ARENA_JOIN(arena, SPAN(",\"description\":"), about->raw) : SPAN_NONE;
    struct span value = ARENA_JOIN(arena, SPAN("{\"condition\":"), m.raw, more, SPAN("}"));
    add_change(s, key, v, value, segment_validate(value, arena), old.condition && !same);
    return ERR_OK;
}

/* Keeps the environment's other shared segments. */
static void import_shared(struct segment_import *s, struct span key)
{
    const struct fval *own = s->scope.shared[0];
    struct buf all;
    buf_open(&all, s->arena->alloc);
    for (uint32_t i = 0; own && i < own->n; i++)
        if (!jdoc_member(s->given, own->members[i].name))
            append_field(&all, &own->members[i]);
    struct span value = ARENA_JOIN(s->arena, SPAN("{\"$evaluators\":{"), buf_all(&all),
                                   span_text(all.len ? "," : ""), buf_all(&s->shared), SPAN("}}"));
    buf_close(&all);
    add_change(s, key, s->given, value, flagset_validate_shared_rules(value, s->arena),
               s->edits_shared);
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
        const struct jdoc *source = jdoc_member(s->given, name);
        change_set_add_error(
            s->c, ERR_REFERRED, import_pointer_of(source ? source : s->given, s->arena),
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

enum err import_plan_segments(struct change_set *c, const struct kv *kv, struct span shared_key,
                              struct arena *arena)
{
    struct segment_import s = { .c = c, .arena = arena, .edited.world = c->world };
    s.given = jdoc_get(c->import->document, "$evaluators");
    enum err e = config_authorize_read(c->world, shared_key, SPAN_NONE);
    segment_scope_open(&s.scope, kv, c->environment, arena);
    buf_open(&s.shared, arena->alloc);
    for (uint32_t i = 0; i < s.given->n && e == ERR_OK && c->n_faults < CHANGE_ERRORS_MAX; i++)
        e = import_one(&s, &s.given->items[i]);
    if (e == ERR_OK && s.writes_shared) /* Only an admin may, so equal ones are not written. */
        import_shared(&s, shared_key);
    buf_close(&s.shared);
    if (e == ERR_OK && s.edited.n && !c->n_faults && !c->consent->forced)
        protect_other_flags(&s);
    return e;
}
