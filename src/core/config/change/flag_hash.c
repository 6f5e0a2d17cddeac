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

const struct kv_version *flag_find_effective(const struct kv *kv, struct span key,
                                             struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], name;
    const struct kv_version *v = NULL;
    size_t levels = flagset_key_split(key, &chain[0], &name)
                        ? environment_load_current_ancestry(kv, chain[0], arena, chain)
                        : 0;
    for (size_t i = 0; i < levels && !v; i++)
        v = kv_get(kv, flagset_key(arena, chain[i], name), 0);
    return v;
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
    const struct kv_version *now = flag_find_effective(kv, key, arena);
    struct span hash = now ? bucketing_of(kv_value(now), arena) : SPAN("\"flagd3\"");
    *definition = with_bucketing(*definition, hash, arena);
    if (definition->len == len)
        return NULL;
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    enum err e = flag_validate(name, *definition, arena, why);
    return e == ERR_OK               ? NULL
           : e == ERR_BODY_TOO_LARGE ? "the definition is too large to add \"bucketing\" to it"
                                     : why;
}
