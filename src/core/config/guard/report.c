/* Reports the environments and guards that a change affects, for dry runs and error responses.
 * Names of configs and flags appear only if the caller can read them. */
#include "base/format.h"
#include "base/check.h"
#include "core/config/change/segments.h"
#include "core/config/guard/impact.h"
#include "core/project/share.h"

enum {
    DEPENDENTS_LISTED_MAX = 100,  /* most dependent values listed per environment */
    INHERITED_LISTED_MAX = 100,   /* most inherited values listed per environment */
    INHERITED_BYTES_MAX = 1 << 20 /* once a report reaches this size, no more values are listed */
};

struct reached_guard {
    struct span name;
    struct guard guard;
    bool visible;
    struct reached_guard *next;
};

struct reached_environment {
    bool reached, visible;
    struct reached_guard *guards, *waived;
    const struct impact_value *dependents[DEPENDENTS_LISTED_MAX];
    size_t n_dependents;
    bool more_dependents;
    const struct impact_value *inherited[INHERITED_LISTED_MAX];
    size_t n_inherited;
    bool more_inherited;
    struct reached_reader {
        struct span project;
        struct reached_reader *next;
    } * readers;
};

bool guard_is_visible_to_caller(const struct impact *m, const struct guard_iterator *iterator)
{
    enum reference_kind kind;
    struct span environment, written = SPAN_NONE;
    struct span name = iterator->guard.project.len
                           ? ARENA_JOIN(iterator->arena, iterator->guard.project, SPAN("/"))
                           : iterator->name;
    (void)link_parse_store_key(iterator->value->cause, &kind, &environment, &written);
    if (span_starts(written, name))
        return true;
    return span_starts(iterator->value->name, name)
               ? impact_caller_may_read_key(
                     m, impact_get_store_key_of_affected_value(iterator->value, iterator->arena))
               : impact_caller_may_read_key(
                     m, config_build_store_key(iterator->arena, iterator->value->environment->name,
                                               name));
}

static void add_guard(struct reached_environment *e, const struct guard_iterator *w, bool visible,
                      struct arena *arena)
{
    struct reached_guard **at = w->waived ? &e->waived : &e->guards;
    while (*at && !span_equal((*at)->name, w->name)) {
        impact_analysis_consume_cpu_budget(w->impact, 8);
        at = &(*at)->next;
    }
    if (!*at) {
        *at = ARENA_NEW(arena, struct reached_guard);
        **at = (struct reached_guard){ .name = w->name, .guard = w->guard };
    }
    (*at)->visible = (*at)->visible || visible;
}

/* True if the environment now inherits the value from a different key than before, for example
 * because an override is deleted or the environment gets a new parent. */
static bool inherits_anew(const struct impact_value *v)
{
    struct span after = v->source[IMPACT_AFTER];
    if (span_equal(v->source[IMPACT_BEFORE], after) || span_equal(after, v->cause))
        return false;
    return after.len || !v->direct;
}

static void add_inherited(const struct impact *m, struct reached_environment *e,
                          const struct impact_value *v, bool readable)
{
    for (enum impact_side side = IMPACT_BEFORE; side <= IMPACT_AFTER; side++)
        readable =
            readable && (!v->source[side].len || impact_caller_may_read_key(m, v->source[side]));
    if (readable && e->n_inherited < INHERITED_LISTED_MAX)
        e->inherited[e->n_inherited++] = v;
    else
        e->more_inherited = true;
}

/* Notes the projects with which the value is shared, if they have its environment. */
static void add_readers(struct impact *m, struct reached_environment *e,
                        const struct impact_value *v, struct arena *arena, struct arena *scratch)
{
    struct share own;
    struct project reader;
    if (!impact_value_as_share(v, &own) ||
        !kv_has_keys(m->kv, keys_prefix(KEYS_SHARE), keys_prefix_end(KEYS_SHARE)) ||
        !impact_caller_may_read_key(m, project_record_key(own.owner, scratch)))
        return;
    struct shares all = shares_given(m->kv, own.owner, scratch);
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST + 8 * all.n);
    for (size_t i = 0; i < all.n && !m->over; i++) {
        const struct share *s = &all.items[i];
        if (s->ended || s->kind != own.kind || !span_equal(s->name, own.name))
            continue;
        struct reached_reader **at = &e->readers;
        while (*at && !span_equal((*at)->project, s->reader))
            at = &(*at)->next;
        impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
        if (*at || !project_load(m->kv, s->reader, scratch, &reader) ||
            !project_has(reader.environments, v->environment->name))
            continue;
        *at = ARENA_NEW(arena, struct reached_reader);
        (*at)->project = s->reader;
    }
}

static void add_value(struct impact *m, struct reached_environment *e, const struct impact_value *v,
                      struct arena *arena, struct arena *scratch)
{
    bool readable = impact_caller_may_read_value(m, v, scratch), guarded = false;
    e->reached = true;
    e->visible = e->visible || v->direct ||
                 impact_caller_may_read_key(m, impact_get_store_key_of_affected_value(v, scratch));
    for (int waived = 0; waived < 2; waived++) {
        struct guard_iterator w = { .impact = m, .value = v, .arena = scratch, .waived = waived };
        while (guard_walk_next(&w)) {
            add_guard(e, &w, guard_is_visible_to_caller(m, &w), arena);
            guarded = true;
        }
    }
    add_readers(m, e, v, arena, scratch);
    if (guarded && inherits_anew(v))
        add_inherited(m, e, v, readable);
    if (!v->dependent || !readable)
        return;
    if (e->n_dependents < DEPENDENTS_LISTED_MAX)
        e->dependents[e->n_dependents++] = v;
    else
        e->more_dependents = true;
}

static void write_guard(struct jsonw *w, const struct reached_guard *g)
{
    jsonw_object(w);
    if (g->visible)
        jsonw_put_text(w, "name", g->name);
    else if (span_starts(g->name, SPAN(PROJECT_GUARD_PREFIX)))
        jsonw_put_bool(w, "other_project", true);
    jsonw_put_number(w, "approvals", g->guard.approvals);
    jsonw_put_bool(w, "rollout", g->guard.rollout != NULL);
    jsonw_object_end(w);
}

static void write_guards(struct jsonw *w, const char *field, const struct reached_guard *g)
{
    jsonw_put_array(w, field);
    for (; g; g = g->next)
        write_guard(w, g);
    jsonw_array_end(w);
}

static void write_name(struct jsonw *w, const struct impact_value *v)
{
    struct change_subject s = { .kind = "config", .name = v->name };
    if (v->kind == LINK_FLAG)
        s = change_subject_of(
            v->source[v->source[IMPACT_AFTER].len ? IMPACT_AFTER : IMPACT_BEFORE]);
    jsonw_put_string(w, "kind", s.kind);
    jsonw_put_text(w, "key", s.name);
}

static void write_side(struct jsonw *w, const struct impact_value *v, enum impact_side side)
{
    enum reference_kind kind;
    struct span environment, name;
    if (!link_parse_store_key(v->source[side], &kind, &environment, &name))
        return;
    jsonw_put_object(w, side == IMPACT_BEFORE ? "from" : "to");
    jsonw_put_text(w, "environment", environment);
    config_write_value_and_type_json(w, v->stored[side].value, v->stored[side].type);
    jsonw_object_end(w);
}

static void write_inherited(struct jsonw *w, const struct reached_environment *e)
{
    size_t i = 0;
    jsonw_put_array(w, "inherited");
    for (; i < e->n_inherited && w->out->len < INHERITED_BYTES_MAX; i++) {
        jsonw_object(w);
        write_name(w, e->inherited[i]);
        write_side(w, e->inherited[i], IMPACT_BEFORE);
        write_side(w, e->inherited[i], IMPACT_AFTER);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (e->more_inherited || i < e->n_inherited)
        jsonw_put_bool(w, "more_inherited", true);
}

static void write_environment(struct jsonw *w, struct span name,
                              const struct reached_environment *e)
{
    jsonw_object(w);
    jsonw_put_text(w, "environment", name);
    write_guards(w, "guards", e->guards);
    if (e->waived)
        write_guards(w, "waived_guards", e->waived);
    jsonw_put_array(w, "dependents");
    for (size_t i = 0; i < e->n_dependents; i++) {
        jsonw_object(w);
        write_name(w, e->dependents[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "more_dependents", e->more_dependents);
    if (e->readers) {
        jsonw_put_array(w, "shared_with");
        for (const struct reached_reader *r = e->readers; r; r = r->next)
            jsonw_text(w, r->project);
        jsonw_array_end(w);
    }
    if (e->n_inherited || e->more_inherited)
        write_inherited(w, e);
    jsonw_object_end(w);
}

struct span impact_environments_json(struct impact *m, struct arena *arena)
{
    struct arena kept, scratch;
    struct map reached;
    struct buf b;
    struct jsonw w;
    arena_open(&kept, arena->alloc);
    arena_open(&scratch, arena->alloc);
    map_open(&reached, arena->alloc);
    for (const struct impact_environment *e = m->environments; e; e = e->next)
        map_set(&reached, (uintptr_t)e, ARENA_NEW(&kept, struct reached_environment));
    for (const struct impact_value *v = m->values; v; v = v->next) {
        if (v->kind != LINK_RULE && (v->change || v->direct))
            add_value(m, map_get(&reached, (uintptr_t)v->environment), v, &kept, &scratch);
        arena_reset(&scratch);
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (const struct impact_environment *e = m->environments; e; e = e->next) {
        const struct reached_environment *r = map_get(&reached, (uintptr_t)e);
        if (r->reached &&
            (r->guards || r->visible ||
             impact_caller_may_read_key(m, environment_record_key(&scratch, e->name))))
            write_environment(&w, e->name, r);
    }
    jsonw_array_end(&w);
    map_close(&reached);
    arena_close(&scratch);
    arena_close(&kept);
    return arena_take(arena, &b);
}

/* Secrets are not among the values of an impact, so they are found by their keys. */
static void write_shared_secrets(struct jsonw *w, const struct impact *m)
{
    struct arena scratch;
    size_t n = 0;
    arena_open(&scratch, m->arena->alloc);
    for (size_t i = 0; i < m->txn->n_success; i++) {
        const struct kv_op *op = &m->txn->success[i];
        struct span key = op->type == KV_OP_PUT      ? op->put.key
                          : op->type == KV_OP_DELETE ? op->del.key
                                                     : SPAN_NONE;
        if (!span_starts(key, keys_prefix(KEYS_SECRET)))
            continue;
        struct span name = span_from(key, keys_prefix(KEYS_SECRET).len);
        struct span owner = span_cut(&name, '/'), folder = span_cut(&name, '/');
        struct shares all = { NULL, 0 };
        struct project reader;
        arena_reset(&scratch);
        if (impact_caller_may_read_key(m, project_record_key(owner, &scratch)))
            all = shares_given(m->kv, owner, &scratch);
        for (size_t k = 0; k < all.n; k++) {
            const struct share *s = &all.items[k];
            if (s->kind != SHARE_SECRET || !span_equal(s->name, name) ||
                !project_load(m->kv, s->reader, &scratch, &reader) ||
                !project_has(share_environments(m->kv, owner, &reader, s->kind, &scratch), folder))
                continue;
            if (!n++)
                jsonw_put_array(w, "shared_secrets");
            jsonw_object(w);
            jsonw_put_text(w, "name", name);
            jsonw_put_text(w, "environment", folder);
            jsonw_put_text(w, "with", s->reader);
            jsonw_object_end(w);
        }
    }
    if (n)
        jsonw_array_end(w);
    arena_close(&scratch);
}

static void write_reach(struct jsonw *w, struct impact *m)
{
    write_shared_secrets(w, m);
    jsonw_put_raw(w, "reaches", impact_environments_json(m, m->arena));
    jsonw_put_bool_if_set(w, "reaches_truncated", m->over);
}

void config_write_txn_impact_json(struct jsonw *w, const struct config_callbacks *callbacks,
                                  const struct kv *kv, const struct kv_txn *txn,
                                  struct arena *arena)
{
    struct impact m = { .world = callbacks, .kv = kv, .txn = txn, .arena = arena };
    impact_find_values_affected_by_txn(&m, 0, txn->n_success);
    write_reach(w, &m);
}

void change_set_write_impact_json(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                                  struct arena *arena)
{
    struct arena scratch;
    /* Skip the analysis for a large change, because it would block the event loop for too long. */
    if (c->n > CHANGE_INLINE_KEYS) {
        jsonw_put_bool(w, "reaches_truncated", true);
        return;
    }
    arena_open(&scratch, arena->alloc);
    write_reach(w, impact_compute_for_change_set(c, kv, &scratch));
    arena_close(&scratch);
}
