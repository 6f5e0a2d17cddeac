/* Finds the guarded values that a transaction changes for Spring Cloud Config clients but not for
 * other clients, and adds them to the impact.
 *
 * Spring clients see values that normal inheritance would not give them:
 * - A client also asks for the profile "default". To model this, the analysis gives an environment
 *   that does not inherit from "default" a second impact_environment, called its Spring view, which
 *   has "default" as its last ancestor.
 * - If a config overrides a JSON object, the client still gets the object's fields that the
 *   override lacks.
 * - If an object or list overrides a value of another shape, the client gets both, because they
 *   produce different property names, such as "x[0]" and "x". */
#include "core/config/guard/impact.h"
#include "core/config/guard/legacy.h"

#define BASE SPAN("default")

/* ---- environments that do not inherit from "default" ---- */

/* True if Spring's clients get nothing from "default" that the environment does not inherit. */
static bool is_declared(struct impact *m, enum impact_side side, struct span name,
                        struct arena *arena)
{
    struct typed_value record;
    bool written;
    bool found = config_lookup_after_txn(m->kv, side == IMPACT_AFTER ? m->txn : NULL, NULL,
                                         environment_record_key(arena, name), 0, &written, &record);
    struct environment_record r =
        environment_parse_record(found ? record.value : SPAN("{}"), arena);
    return (found && !r.spring_reads_default) || r.spring_old_precedence ||
           legacy_awaits_migration(m->world->machine, name, arena);
}

static bool inherits_base(const struct impact_environment *e, enum impact_side side)
{
    for (size_t i = 0; i < e->levels[side]; i++)
        if (span_equal(e->chain[side][i]->name, BASE))
            return true;
    return false;
}

/* The view gets "default" as its last ancestor on each side that is not left `as_it_is`. */
static void push_view(struct impact *m, struct impact_environment *real, const bool as_it_is[2])
{
    struct impact_environment *view = ARENA_NEW(m->arena, struct impact_environment);
    *view = *real;
    view->spring_view_of = real;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        if (as_it_is[side])
            continue;
        view->levels[side] += view->levels[side] < ENVIRONMENT_LEVELS_MAX;
        view->chain[side][view->levels[side] - 1] = impact_find_environment(m, BASE);
    }
    view->next = m->environments;
    m->environments = view;
}

static void add_view(struct impact *m, struct span name)
{
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
    struct impact_environment *real = impact_find_environment(m, name);
    if (real->spring_checked || span_equal(name, BASE))
        return;
    real->spring_checked = true;
    bool inherits[] = { inherits_base(real, IMPACT_BEFORE), inherits_base(real, IMPACT_AFTER) };
    if (inherits[IMPACT_BEFORE] && inherits[IMPACT_AFTER])
        return;
    push_view(m, real, inherits);
    /* A client that asks only for this profile gets "default" only while it is undeclared. */
    bool declared[] = { is_declared(m, IMPACT_BEFORE, name, &m->scratch),
                        is_declared(m, IMPACT_AFTER, name, &m->scratch) };
    if (!inherits[IMPACT_BEFORE] && !inherits[IMPACT_AFTER] &&
        declared[IMPACT_BEFORE] != declared[IMPACT_AFTER])
        push_view(m, real, declared);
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

/* True if Spring clients can receive `v`: it is a config with a name of the form
 * APPLICATION/PROPERTY. */
static bool is_property(const struct impact_value *v)
{
    return v->kind == LINK_CONFIG && v->name.len && memchr(v->name.data, '/', v->name.len);
}

bool impact_key_holds_spring_app_properties(struct span name)
{
    return name.len && name.data[name.len - 1] == '/';
}

bool impact_resolve_config_for_spring_client(struct impact *m, enum impact_side side,
                                             struct span source,
                                             const struct impact_environment *reader,
                                             struct typed_value *value, struct arena *arena)
{
    struct span chain[] = { reader->name, BASE };
    struct config_callbacks unrestricted = { .provides = m->world->provides,
                                             .links = m->world->links,
                                             .context = m->world->context };
    struct resolve_context r = { .world = &unrestricted,
                                 .kv = m->kv,
                                 .arena = arena,
                                 .txn = side == IMPACT_AFTER ? m->txn : NULL,
                                 .seen = m->seen };
    if (!is_declared(m, side, reader->name, arena)) {
        r.chain = chain;
        r.levels = 2;
    }
    if (value->type == KV_JSON && resolve_has_references(value->value))
        /* Charge for the config's own JSON text, because the cost that resolve() reports leaves it
         * out. */
        impact_analysis_consume_cpu_budget(m, value->value.len);
    enum err e = resolve(&r, source, chain[0], value->value, value->type, &value->value);
    impact_analysis_consume_cpu_budget(m, resolve_reset_limits(&r));
    return e == ERR_OK;
}

/* Marks the config `v` as changed for Spring clients, and copies the cause, the dependencies and
 * the old and new values from `from`. This is done only if a guard covers `v`, or if a new guard is
 * about to be stored (m->new_guard). */
static void mark_changed(struct impact *m, struct impact_value *v, const struct impact_value *from)
{
    struct impact_value unchanged = *v;
    struct guard_iterator w = { .impact = m, .value = v, .arena = &m->scratch };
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

/* True if `override` hides the ancestor's value `a` from Spring clients. Spring flattens JSON into
 * properties such as "db.port" and "hosts[0]", and overrides them by name. An empty object or list
 * is one property, like a scalar. `a` must not be an object with fields. */
static bool hides(const struct jdoc *override, const struct jdoc *a)
{
    /* An `override` that is an object hides `a` only if it is empty. For example, in a config named
     * "db", the value {} sets the property "db" itself and so hides `a`. The value {"port": 1} sets
     * only "db.port".
     *
     * If `a` contains a reference, assume that even {} does not hide it. The reference could
     * resolve to an object with fields, and {} does not override those. */
    if (jdoc_is(override, JDOC_OBJECT))
        return !override->n && !has_reference(a);
    return override && (override->type != JDOC_ARRAY || !override->n || a->type == JDOC_ARRAY);
}

/* `a` and `b` are two versions of a JSON config, and `override` is a config that Spring merges on
 * top of it. Returns true if a Spring client would notice the difference between them. It would if
 * some property of `a` is missing or different in `b`, and `override` does not replace that
 * property. A list is replaced as a whole. `b` and `override` may be NULL. */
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

/* Returns the value of `v` before or after the transaction. If `reader` is not NULL, references are
 * resolved as for a Spring client in that environment, where possible. */
static struct typed_value read_value(struct impact *m, const struct impact_value *v,
                                     enum impact_side side, const struct impact_environment *reader,
                                     struct arena *arena)
{
    struct typed_value value = v->stored[side];
    if (reader &&
        !impact_resolve_config_for_spring_client(m, side, v->source[side], reader, &value, arena))
        return v->stored[side];
    return value;
}

/* Parses a config of the type JSON, number or boolean. Any other value becomes a JSON string. */
static const struct jdoc *parse_value(struct impact *m, struct typed_value value,
                                      struct arena *arena)
{
    struct jdoc *tree = impact_analysis_parse_config_value(m, value, arena);
    bool typed = value.type == KV_JSON || value.type == KV_NUMBER || value.type == KV_BOOLEAN;
    if (typed && tree)
        return tree;
    tree = ARENA_NEW(arena, struct jdoc);
    *tree = (struct jdoc){ .type = JDOC_STRING, .text = value.value };
    return tree;
}

/* Parses the value that `v` has before or after the transaction, as selected by `side`. Returns
 * NULL if there is no such value. */
static const struct jdoc *parse(struct impact *m, const struct impact_value *v,
                                enum impact_side side, const struct impact_environment *reader)
{
    if (!v->source[side].len)
        return NULL;
    return parse_value(m, read_value(m, v, side, reader, &m->scratch), &m->scratch);
}

/* `v` is a config of an ancestor environment, and the environment `reader` overrides it. Returns
 * its parsed value if the server still sends `v` to the Spring clients of `reader`, and otherwise
 * NULL.
 *
 * A config in "default" is always sent, because clients request that environment separately. For
 * other ancestors, the tests below must match is_left_out in api/rest/config/spring.c. */
static const struct jdoc *parse_if_sent(struct impact *m, const struct impact_value *v,
                                        enum impact_side side,
                                        const struct impact_environment *reader)
{
    const struct jdoc *value = parse(m, v, side, reader);
    if (!value || span_equal(v->environment->name, BASE))
        return value;
    if (!span_equal(v->source[side], impact_get_store_key_of_affected_value(v, &m->scratch)))
        /* Skip a value that this ancestor only inherits. It is checked separately, for the
         * environment that stores it. */
        return NULL;
    if (value->type == JDOC_OBJECT)
        return impact_key_holds_spring_app_properties(v->name) ? value : NULL;
    return resolve_has_references(v->stored[side].value) ? NULL : value;
}

static bool shows_through(struct impact *m, const struct impact_value *hidden,
                          const struct impact_value *override,
                          const struct impact_environment *reader)
{
    const struct jdoc *before = parse_if_sent(m, hidden, IMPACT_BEFORE, reader);
    const struct jdoc *after = parse_if_sent(m, hidden, IMPACT_AFTER, reader);
    if (!before && !after)
        return false;
    const struct jdoc *own = parse(m, override, IMPACT_AFTER, override->environment);
    /* Whether Spring clients see the change depends on the content of the overriding config, and a
     * concurrent write could edit that config. Setting `structural` makes the two writes conflict,
     * so that the later one is validated again (guard/write_order.c). */
    m->structural = true;
    return (before && exposes_difference(before, m->ignore_values ? NULL : after, own)) ||
           (after && exposes_difference(after, before, own));
}

static bool has_ancestor(const struct impact_environment *e, enum impact_side side,
                         const struct impact_environment *ancestor)
{
    for (size_t i = 1; i < e->levels[side]; i++)
        if (e->chain[side][i] == ancestor)
            return true;
    return false;
}

static bool is_json(const struct impact_value *v)
{
    return v->stored[IMPACT_BEFORE].type == KV_JSON || v->stored[IMPACT_AFTER].type == KV_JSON;
}

/* The config `v` overrides `hidden`, a config in an ancestor environment, and the transaction
 * changes `hidden`. Spring clients may notice, because Spring merges the two configs: they get the
 * fields of `hidden` that `v` lacks. Marks `v` as changed if Spring clients in the environment `e`
 * would see a difference. */
static void check_override(struct impact *m, const struct impact_environment *e,
                           struct impact_value *v, const struct impact_value *hidden)
{
    if (!v || v->change || v->direct || (!is_json(hidden) && !is_json(v)))
        return;
    struct impact_value override = *v;
    bool resolves_here = e->spring_view_of || impact_key_holds_spring_app_properties(v->name);
    mark_changed(m, v, hidden);
    if (v->spring && !shows_through(m, hidden, &override, hidden->environment) &&
        !(resolves_here &&
          (shows_through(m, hidden, &override, NULL) || shows_through(m, hidden, &override, e))))
        *v = override;
    arena_reset(&m->scratch);
}

static void visit_overrides(struct impact *m, const struct impact_value *hidden)
{
    if (!hidden->direct && !span_equal(hidden->environment->name, BASE))
        /* Skip a config outside "default" that changes only through a reference or a new ancestor.
         * visit_overridden checks those changes. */
        return;
    for (struct impact_environment *e = m->environments; e && !m->over; e = e->next) {
        if (!has_ancestor(e, IMPACT_AFTER, hidden->environment))
            continue;
        struct impact_value *v = impact_find_or_add_affected_value(
            m, LINK_CONFIG, e->chain[IMPACT_AFTER][0], hidden->name, hidden->cause);
        check_override(m, e, v, hidden);
    }
}

/* True if Spring clients may still see a reference from the JSON value `a` to the config `name`,
 * although `a` is overridden. Spring merges the two values, so clients receive each property of `a`
 * that `override` does not replace. */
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

/* Marks the config `own` as changed if it overrides a JSON object, `hidden`, that refers to a
 * changed value. Spring clients receive the two objects merged. For example, suppose that `hidden`
 * has the field "url" and `own` does not. The clients still get "url", with its references resolved
 * in their own environment. A change to any value that "url" refers to therefore reaches them. */
static void visit_hidden_referrer(struct impact *m, const struct impact_value *v,
                                  struct impact_value *own, struct impact_value hidden)
{
    const struct jdoc *object = parse_if_sent(m, &hidden, IMPACT_AFTER, NULL);
    if (own->change || own->direct || !jdoc_is(object, JDOC_OBJECT))
        return;
    const struct jdoc *override = parse(m, own, IMPACT_AFTER, own->environment);
    const struct impact_dependency *d = v->hidden_dependencies;
    for (; d && !m->over && !exposes_reference(object, override, d->value->name); d = d->next)
        impact_analysis_consume_cpu_budget(m, hidden.stored[IMPACT_AFTER].value.len);
    /* The config `own` overrides the config `hidden`, and `hidden` refers to a changed value. If
     * `d` is NULL, `own` overrides every field of `hidden` that has such a reference, so clients
     * seem not to see the change.
     *
     * But a reference can resolve to an object, and Spring merges objects field by field. The
     * fields of that object that `own` does not set would still reach clients. To detect this,
     * compare the two configs with their references resolved. */
    if (!d && (m->ignore_values || !shows_through(m, &hidden, own, v->environment)))
        return;
    hidden.dependencies = d ? d : v->hidden_dependencies;
    hidden.cause = hidden.dependencies->value->cause;
    hidden.dependent = true;
    mark_changed(m, own, &hidden);
}

static void load_own_value(struct impact *m, struct impact_value *v, enum impact_side side)
{
    struct span key = impact_get_store_key_of_affected_value(v, &m->scratch);
    bool written;
    if (config_lookup_after_txn(m->kv, side == IMPACT_AFTER ? m->txn : NULL, m->seen, key, 0,
                                &written, &v->stored[side]))
        v->source[side] = arena_copy(m->arena, key);
}

/* True if the transaction adds, removes or reorders the ancestor e->chain[side][i] of the
 * environment `e`. One of `side` and `other` is IMPACT_BEFORE, and the other IMPACT_AFTER.
 *
 * The ancestor is reordered if it has swapped places with a nearer one. For example, B is reordered
 * if e->chain[side] lists A before B, and e->chain[other] lists B before A. */
static bool ancestor_moves(const struct impact_environment *e, enum impact_side side,
                           enum impact_side other, size_t i)
{
    bool found = false;
    for (size_t k = 1; k < e->levels[other]; k++) {
        for (size_t nearer = 1; nearer < i && found; nearer++)
            if (e->chain[other][k] == e->chain[side][nearer])
                return true;
        found = found || e->chain[other][k] == e->chain[side][i];
    }
    return !found;
}

/* Checks whether Spring clients see a change in the config `v`, although `v` itself is unchanged.
 * Spring merges `v` with the configs of the same name in the ancestor environments. So the merged
 * result can change in two ways:
 * - An ancestor environment is added, removed or reordered.
 * - The config in an ancestor environment refers to a value that has changed.
 *
 * `side` says whether to examine the ancestors from before or after the transaction. */
static void visit_overridden(struct impact *m, const struct impact_value *v, enum impact_side side)
{
    const struct impact_environment *e = v->environment;
    enum impact_side other = side == IMPACT_AFTER ? IMPACT_BEFORE : IMPACT_AFTER;
    for (size_t i = 1; i < e->levels[side]; i++) {
        struct impact_environment *level = e->chain[side][i];
        bool moves = ancestor_moves(e, side, other, i);
        if (!moves && !v->hidden_dependencies)
            continue;
        struct impact_value *own =
            impact_find_or_add_affected_value(m, LINK_CONFIG, e->chain[side][0], v->name, v->cause);
        if (!own)
            return;
        struct impact_value hidden = {
            .kind = LINK_CONFIG, .environment = level, .name = v->name, .cause = v->cause
        };
        load_own_value(m, &hidden, side);
        if (moves) {
            check_override(m, e, own, &hidden);
        } else {
            load_own_value(m, &hidden, other);
            visit_hidden_referrer(m, v, own, hidden);
        }
        arena_reset(&m->scratch);
    }
}

/* True if the write removes a property from the config `v`, or removes `v` itself. For Spring
 * clients, that can uncover a value: they now get the property from a config that `v` used to
 * override. */
static bool hides_less(struct impact *m, const struct impact_value *v, struct arena *arena)
{
    if (!v->source[IMPACT_AFTER].len)
        return true;
    if (!is_json(v))
        return false;
    struct typed_value *read = m->compared.read;
    /* Reuse the last result if the old and new values are the same as in the last call. That is
     * common, because many environments can inherit one edited config. */
    bool cached = true;
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++) {
        struct typed_value value = read_value(m, v, side, v->environment, arena);
        impact_analysis_consume_cpu_budget(m, value.value.len / 16);
        if (value.type == read[side].type && span_equal(value.value, read[side].value))
            continue;
        if (value.value.data != v->stored[side].value.data)
            value.value = arena_copy(m->arena, value.value);
        read[side] = value;
        cached = false;
    }
    if (!cached)
        m->compared.hides_less =
            exposes_difference(parse_value(m, read[IMPACT_BEFORE], arena), NULL,
                               parse_value(m, read[IMPACT_AFTER], arena));
    return m->compared.hides_less;
}

size_t impact_find_spring_fallback_envs(struct impact *m, const struct impact_value *v,
                                        struct arena *arena,
                                        struct span out[ENVIRONMENT_LEVELS_MAX])
{
    const struct impact_environment *e = v->environment;
    bool overridden = false;
    size_t n = 0;
    if (!is_property(v) || v->spring || !v->source[IMPACT_BEFORE].len)
        return 0;
    for (size_t i = 0; i < e->levels[IMPACT_AFTER]; i++) {
        struct span level = e->chain[IMPACT_AFTER][i]->name,
                    key = config_build_store_key(arena, level, v->name);
        if (overridden && !span_equal(key, v->source[IMPACT_BEFORE]) &&
            (span_equal(level, BASE) || impact_key_holds_spring_app_properties(v->name)))
            out[n++] = level;
        overridden = overridden || span_equal(key, v->source[IMPACT_AFTER]);
    }
    if (!span_equal(e->name, BASE) && !is_declared(m, IMPACT_AFTER, e->name, arena))
        out[n++] = BASE;
    return n && hides_less(m, v, arena) ? n : 0;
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

void impact_add_spring_values(struct impact *m)
{
    for (const struct impact_value *v = m->values; v && !m->over; v = v->next) {
        struct impact_environment *real = v->environment->spring_view_of;
        if (is_property(v) && !v->change) {
            visit_overridden(m, v, IMPACT_BEFORE);
            visit_overridden(m, v, IMPACT_AFTER);
        }
        if (!is_property(v) || !v->change || v->spring)
            continue;
        struct impact_value *own =
            real ? impact_find_or_add_affected_value(m, v->kind, real, v->name, v->cause) : NULL;
        if (own && !own->change && !own->direct)
            mark_changed(m, own, v);
        if (!real)
            visit_overrides(m, v);
    }
    remove_views(m);
    /* Forget which guards this analysis has visited. The caller iterates over the guards next, and
     * would otherwise take its first visit of such a guard for a duplicate (the iterator would set
     * `repeated`). */
    m->guard_cache = NULL;
}
