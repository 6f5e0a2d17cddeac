/* Adds the guarded values that a transaction changes only for clients of Spring Cloud Config.
 *
 * These clients read more than their environment inherits:
 * - An environment without a record gets the configs of "default". During the computation, such an
 *   environment has a second impact_environment, its Spring view, with "default" as its parent.
 * - An override does not hide a JSON object: the client keeps fields that the override lacks. */
#include "core/config/impact.h"

#define BASE SPAN("default")

/* ---- environments without a record ---- */

static bool is_declared(struct impact *m, enum impact_side side, struct span name)
{
    struct found record;
    bool written;
    return config_lookup_after_txn(m->kv, side == IMPACT_AFTER ? m->txn : NULL, NULL,
                                   environment_key(&m->scratch, name), 0, &written, &record);
}

static void add_view(struct impact *m, struct span name)
{
    impact_charge(m, IMPACT_LOOKUP_COST);
    struct impact_environment *real = impact_find_environment(m, name);
    if (real->spring_checked || span_equal(name, BASE))
        return;
    real->spring_checked = true;
    bool declared[] = { is_declared(m, IMPACT_BEFORE, name), is_declared(m, IMPACT_AFTER, name) };
    if (declared[IMPACT_BEFORE] && declared[IMPACT_AFTER])
        return;
    struct impact_environment *view = ARENA_NEW(m->arena, struct impact_environment);
    *view = *real;
    view->spring_view_of = real;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        if (!declared[side])
            view->chain[side][view->levels[side]++] = impact_find_environment(m, BASE);
    view->next = m->environments;
    m->environments = view;
}

static void add_views_of(struct impact *m, const struct guard *g)
{
    if (!g->environments || !guard_restricts_changes(g))
        return;
    for (uint32_t i = 0; i < g->environments->n && !m->over; i++)
        add_view(m, g->environments->items[i].text);
}

static bool on_guarded_environment(void *context, struct span name)
{
    struct impact *m = context;
    add_view(m, name);
    arena_reset(&m->scratch);
    return !m->over;
}

void impact_add_spring_views(struct impact *m)
{
    struct links *own = m->world->links ? NULL : links_open_for_guards(m->kv, m->arena->alloc);
    links_for_each_guarded_environment(own ? own : m->world->links, on_guarded_environment, m);
    links_close(own);
    if (m->new_guard)
        add_views_of(m, m->new_guard);
}

/* Spring serves only keys of the form APPLICATION/PROPERTY. */
static bool is_property(const struct impact_value *v)
{
    return v->kind == LINK_CONFIG && v->name.len && memchr(v->name.data, '/', v->name.len);
}

/* Makes the change of `from` a change of `v`, if a guard covers that. */
static void mark_changed(struct impact *m, struct impact_value *v, const struct impact_value *from)
{
    struct impact_value unchanged = *v;
    struct guard_walk w = { .impact = m, .value = v, .arena = &m->scratch };
    v->spring = true;
    v->change = IMPACT_CHANGED;
    v->cause = from->cause;
    v->dependent = from->dependent;
    v->dependencies = from->dependencies;
    memcpy(v->source, from->source, sizeof(v->source));
    memcpy(v->stored, from->stored, sizeof(v->stored));
    if (!m->new_guard && !guard_walk_next(&w))
        *v = unchanged;
}

/* ---- overridden objects ---- */

static const struct jdoc *field_of(const struct jdoc *object, struct span name)
{
    return jdoc_is(object, JDOC_OBJECT) ? jdoc_member(object, name) : NULL;
}

static bool has_reference(const struct jdoc *a)
{
    return a->type == JDOC_STRING && resolve_has_references(a->text);
}

/* A reference can resolve to an object, which another object does not hide. */
static bool hides(const struct jdoc *override, const struct jdoc *a)
{
    return override && !(override->type == JDOC_OBJECT && has_reference(a));
}

/* True if `a` has a property that `override` does not hide, and that `b` lacks or sets to another
 * value. `b` and `override` may be NULL. A list is hidden as a whole. */
static bool exposes_difference(const struct jdoc *a, const struct jdoc *b,
                               const struct jdoc *override)
{
    if (a->type == JDOC_OBJECT && a->n) {
        for (const struct jdoc *x = a->items; x < a->items + a->n; x++)
            if (exposes_difference(x, field_of(b, x->name), field_of(override, x->name)))
                return true;
        return false;
    }
    if (hides(override, a))
        return false;
    if (!b || a->type != b->type)
        return true;
    if (a->type < JDOC_ARRAY)
        return a->truth != b->truth || !span_equal(a->text, b->text);
    for (uint32_t i = 0; a->n == b->n && i < a->n; i++)
        if (exposes_difference(&a->items[i], &b->items[i], NULL))
            return true;
    return a->n != b->n;
}

/* Returns the value, or a JSON null if it is not JSON. */
static const struct jdoc *parse(struct impact *m, const struct impact_value *v,
                                enum impact_side side, bool resolved)
{
    static const struct jdoc none = { .type = JDOC_NULL };
    struct found value = v->stored[side];
    struct jdoc_fault fault;
    struct jdoc *tree;
    if (!v->source[side].len || value.type != KV_JSON)
        return &none;
    if (resolved &&
        !impact_resolve(m, side, v->source[side], v->environment->name, &value, &m->scratch))
        value = v->stored[side];
    impact_charge(m, 8 * value.value.len);
    return jdoc_read(value.value, &m->scratch, &tree, &fault) == ERR_OK ? tree : &none;
}

static bool shows_through(struct impact *m, const struct impact_value *hidden,
                          const struct impact_value *override, bool resolved)
{
    const struct jdoc *before = parse(m, hidden, IMPACT_BEFORE, resolved);
    const struct jdoc *after = parse(m, hidden, IMPACT_AFTER, resolved);
    const struct jdoc *own = parse(m, override, IMPACT_AFTER, true);
    m->structural = true; /* the result depends on the override's value */
    return exposes_difference(before, m->ignore_values ? NULL : after, own) ||
           exposes_difference(after, before, own);
}

static bool has_ancestor(const struct impact_environment *e,
                         const struct impact_environment *ancestor)
{
    for (size_t i = 1; i < e->levels[IMPACT_AFTER]; i++)
        if (e->chain[IMPACT_AFTER][i] == ancestor)
            return true;
    return false;
}

/* The client requests "default" separately. Of other ancestors, the server sends an overridden
 * object only if its key is "APPLICATION/". */
static void visit_overrides(struct impact *m, const struct impact_value *hidden)
{
    if ((hidden->stored[IMPACT_BEFORE].type != KV_JSON &&
         hidden->stored[IMPACT_AFTER].type != KV_JSON) ||
        (!span_equal(hidden->environment->name, BASE) &&
         hidden->name.data[hidden->name.len - 1] != '/'))
        return;
    for (struct impact_environment *e = m->environments; e && !m->over; e = e->next) {
        if (!has_ancestor(e, hidden->environment))
            continue;
        struct impact_value *v =
            impact_visit(m, LINK_CONFIG, e->chain[IMPACT_AFTER][0], hidden->name, hidden->cause);
        if (!v || v->change || v->direct)
            continue;
        struct impact_value override = *v;
        mark_changed(m, v, hidden);
        /* In a Spring view, an edited reference can resolve differently than in "default". */
        if (v->spring && !shows_through(m, hidden, &override, true) &&
            !(e->spring_view_of && shows_through(m, hidden, &override, false)))
            *v = override;
        arena_reset(&m->scratch);
    }
}

/* True if a property of `a` that `override` does not hide may refer to the config `name`. */
static bool exposes_reference(const struct jdoc *a, const struct jdoc *override, struct span name)
{
    bool object = a->type == JDOC_OBJECT;
    if (!object && hides(override, a))
        return false;
    for (uint32_t i = 0; a->type >= JDOC_ARRAY && i < a->n; i++)
        if (exposes_reference(&a->items[i], object ? field_of(override, a->items[i].name) : NULL,
                              name))
            return true;
    return has_reference(a) && memmem(a->text.data, a->text.len, name.data, name.len);
}

/* A Spring view resolves the references of an overridden object with its own configs. */
static void visit_hidden_referrer(struct impact *m, const struct impact_value *v)
{
    struct impact_value *own =
        impact_visit(m, LINK_CONFIG, v->environment->spring_view_of, v->name, v->cause);
    const struct impact_value *base =
        impact_visit(m, LINK_CONFIG, impact_find_environment(m, BASE), v->name, v->cause);
    if (!own || !base || own->change || own->direct)
        return;
    const struct jdoc *object = parse(m, base, IMPACT_AFTER, false);
    const struct jdoc *override = parse(m, own, IMPACT_AFTER, true);
    for (const struct impact_dependency *d = v->hidden_dependencies; d && !m->over; d = d->next) {
        impact_charge(m, base->stored[IMPACT_AFTER].value.len);
        if (!exposes_reference(object, override, d->value->name))
            continue;
        struct impact_value hidden = *base;
        hidden.cause = d->value->cause;
        hidden.dependent = true;
        hidden.dependencies = d;
        mark_changed(m, own, &hidden);
        break;
    }
    arena_reset(&m->scratch);
}

/* ---- results ---- */

static void remove_views(struct impact *m)
{
    for (struct impact_value **v = &m->values; *v;)
        if ((*v)->environment->spring_view_of)
            *v = (*v)->next;
        else
            v = &(*v)->next;
    for (struct impact_environment **e = &m->environments; *e;)
        if ((*e)->spring_view_of)
            *e = (*e)->next;
        else
            e = &(*e)->next;
}

void impact_merge_spring_views(struct impact *m)
{
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        struct impact_environment *real = v->environment->spring_view_of;
        if (is_property(v) && !v->change && v->hidden_dependencies)
            visit_hidden_referrer(m, v);
        if (!is_property(v) || !v->change || v->spring)
            continue;
        struct impact_value *own = real ? impact_visit(m, v->kind, real, v->name, v->cause) : NULL;
        if (own && !own->change && !own->direct)
            mark_changed(m, own, v);
        if (!real)
            visit_overrides(m, v);
    }
    remove_views(m);
    m->guard_cache = NULL; /* the callers' walks must not see these guards as repeated */
}
