/* Writes the values that an environment has before and after a change, inheritance included. */
#include "api/rest/change/change.h"

static const struct change *find_change(const struct change_set *c, struct span key)
{
    for (size_t low = 0, high = c ? c->n : 0; low < high;) {
        size_t mid = low + (high - low) / 2;
        int order = span_compare(c->items[mid].key, key);
        if (!order)
            return &c->items[mid];
        *(order < 0 ? &low : &high) = mid + (order < 0);
    }
    return NULL;
}

void effective_inherit(struct effective *out, const struct effective_view *view, struct span key,
                       struct arena *arena)
{
    struct span name = key, chain[ENVIRONMENT_LEVELS_MAX];
    bool flag = span_starts(key, keys_prefix(KEYS_FLAG));
    struct span root = keys_prefix(flag ? KEYS_FLAG : KEYS_CONFIG);
    if (!span_starts(key, root))
        return;
    name = span_from(key, root.len);
    out->environment = span_cut(&name, '/');
    size_t n = out->side.there ? 0
                               : environment_load_ancestry(view->kv, out->environment,
                                                           view->revision, arena, chain);
    for (size_t i = 1; i < n && !out->side.there; i++) {
        struct span above = ARENA_JOIN(arena, root, chain[i], SPAN("/"), name);
        const struct change *x = find_change(view->after, above);
        const struct kv_version *v;
        if (!config_caller_may_read(view->world, above) ||
            kv_get_from_retained_history(view->kv, above, view->revision, &v) != ERR_OK)
            return;
        if (x || v)
            out->side = x ? (struct change_side){ x->value, x->type, !x->deletes }
                          : (struct change_side){ kv_value(v), v->type, true };
        out->environment = chain[i];
        out->inherited = out->side.there;
    }
}

void effective_write(struct jsonw *w, const struct effective sides[2], struct diff_budget *budget,
                     struct arena *arena)
{
    if (!sides[0].inherited && !sides[1].inherited)
        return;
    jsonw_put_object(w, "effective");
    for (size_t i = 0; i < 2; i++) {
        if (!sides[i].side.there)
            continue;
        jsonw_put_object(w, i ? "to" : "from");
        config_write_value_and_type_json(w, sides[i].side.value, sides[i].side.type);
        jsonw_put_text(w, "environment", sides[i].environment);
        jsonw_put_bool_if_set(w, "inherited", sides[i].inherited);
        jsonw_object_end(w);
    }
    change_encode_diff_json(w, &sides[0].side, &sides[1].side, budget, arena);
    jsonw_object_end(w);
}

void change_write_sides(struct jsonw *w, struct effective_view view, struct span key,
                        struct change_side from, struct change_side to, struct diff_budget *budget,
                        struct arena *arena)
{
    struct effective sides[2] = { { .side = from }, { .side = to } };
    change_encode_diff_json(w, &from, &to, budget, arena);
    effective_inherit(&sides[1], &view, key, arena);
    view.after = NULL;
    effective_inherit(&sides[0], &view, key, arena);
    effective_write(w, sides, budget, arena);
}
