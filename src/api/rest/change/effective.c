/* Writes the values that an environment has before and after a change, inheritance included. */
#include "api/rest/change/change.h"
#include "core/flagset/segment.h"
#include "core/flagset/targeting.h"
#include "core/project/project.h"

/* Replaces a missing value with the inherited one, if the caller may read that. Returns true if it
 * did. *source is the environment that stores the value. */
static bool inherit(const struct config_callbacks *world, const struct kv *kv, struct effective *e,
                    struct span *source, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    struct span root =
        keys_prefix(span_starts(e->key, keys_prefix(KEYS_FLAG)) ? KEYS_FLAG : KEYS_CONFIG);
    if (!span_starts(e->key, root))
        return false;
    struct span name = span_from(e->key, root.len);
    *source = span_cut(&name, '/');
    size_t n =
        e->side.there ? 0 : environment_load_ancestry(kv, *source, e->revision, arena, chain);
    for (size_t i = 1; i < n && !e->side.there; i++) {
        struct span above = ARENA_JOIN(arena, root, chain[i], SPAN("/"), name);
        const struct change *x = e->after ? change_set_find(e->after, above) : NULL;
        const struct kv_version *v;
        if (!config_caller_may_read(world, above) ||
            kv_get_from_retained_history(kv, above, e->revision, &v) != ERR_OK)
            return false;
        if (x || v)
            e->side = x ? (struct change_side){ x->value, x->type, !x->deletes }
                        : (struct change_side){ kv_value(v), v->type, true };
        *source = chain[i];
    }
    return n && e->side.there;
}

void change_write_value(struct jsonw *w, struct span key, struct change_side s, struct arena *arena)
{
    struct arena scratch;
    config_write_value_and_type_json(w, s.value, s.type);
    arena_open(&scratch, arena->alloc);
    struct span environment, name;
    if (segment_key_split(key, &environment, &name))
        jsonw_put_string(w, "audience", segment_audience(s.value, project_name_of(name), &scratch));
    else if (span_starts(key, keys_prefix(KEYS_FLAG)))
        jsonw_put_string(w, "audience", flagset_audience(s.value, &scratch));
    arena_close(&scratch);
}

void change_write_effective(struct jsonw *w, const struct config_callbacks *world,
                            const struct kv *kv, struct effective sides[2],
                            struct diff_budget *budget, struct arena *arena)
{
    struct span sources[2] = { SPAN_NONE, SPAN_NONE };
    bool inherited[2] = { inherit(world, kv, &sides[0], &sources[0], arena),
                          inherit(world, kv, &sides[1], &sources[1], arena) };
    if (!inherited[0] && !inherited[1] && !sides[0].draft)
        return;
    jsonw_put_object(w, "effective");
    jsonw_put_number_if_set(w, "after_draft", sides[0].draft);
    for (size_t i = 0; i < 2; i++) {
        if (!sides[i].side.there)
            continue;
        jsonw_put_object(w, i ? "to" : "from");
        change_write_value(w, sides[i].key, sides[i].side, arena);
        jsonw_put_text(w, "environment", sources[i]);
        jsonw_put_bool_if_set(w, "inherited", inherited[i]);
        jsonw_object_end(w);
    }
    change_encode_diff_json(w, &sides[0].side, &sides[1].side, budget, arena);
    jsonw_object_end(w);
}
