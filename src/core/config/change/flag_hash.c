/* Chooses the hash of a project's flag. */
#include "core/config/change/flag_hash.h"
#include "base/format.h"
#include "core/config/config.h"
#include "core/flagset/flagset.h"
#include "core/project/project.h"

/* Returns the JSON text of a definition's field "bucketing", or an empty span. */
static struct span bucketing_of(struct span definition, struct arena *arena)
{
    char why[FLAG_WHY_MAX];
    struct fval fields;
    if (fval_read(definition, arena, &fields, why) != ERR_OK)
        return SPAN_NONE;
    const struct fval_member *field = fval_find_member(&fields, SPAN("bucketing"));
    return field ? field->raw : SPAN_NONE;
}

static struct span due_bucketing(const struct kv *kv, struct span environment, struct span name,
                                 struct arena *arena)
{
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_load_ancestry(kv, environment, 0, arena, levels);
    for (size_t i = 0; i < n; i++) {
        const struct kv_version *v = kv_get(kv, flagset_key(arena, levels[i], name), 0);
        if (v)
            return bucketing_of(kv_value(v), arena);
    }
    return SPAN("\"flagd3\"");
}

static struct span with_bucketing(struct span definition, struct span hash, struct arena *arena)
{
    struct span open = definition;
    while (open.len && open.data[open.len - 1] != '}')
        open.len--;
    if (!hash.len || !open.len-- || bucketing_of(definition, arena).len)
        return definition;
    return ARENA_JOIN(arena, open, SPAN(",\"bucketing\":"), hash, SPAN("}"));
}

struct span flag_name_hash(struct span definition, struct arena *arena)
{
    return with_bucketing(definition, SPAN("\"flagd2\""), arena);
}

bool flag_definitions_equal(struct span a, struct span b, struct arena *arena)
{
    char why[FLAG_WHY_MAX];
    struct fval x, y;
    return fval_read(flag_name_hash(a, arena), arena, &x, why) == ERR_OK &&
           fval_read(flag_name_hash(b, arena), arena, &y, why) == ERR_OK && fval_same(&x, &y);
}

const char *flag_pin_hash(const struct kv *kv, struct span key, struct arena *arena,
                          struct span *definition)
{
    struct span environment, name;
    if (!flagset_key_split(key, &environment, &name) || !project_name_of(name).len ||
        !project_exists(kv, project_name_of(name)) || bucketing_of(*definition, arena).len)
        return NULL;
    size_t len = definition->len;
    *definition = with_bucketing(*definition, due_bucketing(kv, environment, name, arena), arena);
    if (definition->len == len)
        return NULL;
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    enum err e = flag_validate(name, *definition, arena, why);
    return e == ERR_OK               ? NULL
           : e == ERR_BODY_TOO_LARGE ? "the definition is too large to add \"bucketing\" to it"
                                     : why;
}
