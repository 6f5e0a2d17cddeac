/* Applies an update to a flag: first its variants, then who gets them, and then its description. */
#include "base/format.h"
#include "core/flagset/flagset_int.h"
#include "core/flagset/public.h"
#include "core/flagset/switch.h"
#include "core/flagset/targeting.h"

#define DAMAGED "the flag's definition is damaged; write it again"

enum part { VARIANTS = 1, TARGETING = 2, OTHER = 4 };

static const struct update_field {
    const char *name;
    enum part part;
    enum jdoc_type type;
    const char *expected;
} fields[] = {
    { "variants", VARIANTS, JDOC_OBJECT, "an object" },
    { "default_variant", VARIANTS, JDOC_STRING, "a string" },
    { "off_variant", VARIANTS, JDOC_STRING, "a string" },
    { "percentage", TARGETING, JDOC_NUMBER, "a number from 0 to 100" },
    { "weights", TARGETING, JDOC_OBJECT, "an object" },
    { "users", TARGETING, JDOC_ARRAY, "a list of strings" },
    { "rules", TARGETING, JDOC_ARRAY, "a list of strings" },
    { "gets", TARGETING, JDOC_STRING, "a string" },
    { "description", OTHER, JDOC_STRING, "a string" },
    { FLAG_PUBLIC, OTHER, JDOC_BOOL, "true or false" },
};

static const struct update_field *find_field(struct span name)
{
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++)
        if (span_is(name, fields[i].name))
            return &fields[i];
    return NULL;
}

bool flagset_is_update_field(struct span name)
{
    return find_field(name) != NULL;
}

static struct span with_field(struct span definition, const char *name, struct span value,
                              struct arena *arena)
{
    struct fval def;
    return flagset_read(definition, arena, &def)
               ? flagset_edit(&def, &(struct edit){ name, value }, 1, arena)
               : definition;
}

/* A new flag starts with its off variant, or else with the first one that does not mean "on". */
static struct span first_default(struct span definition, const struct jdoc *change,
                                 struct arena *arena)
{
    const struct jdoc *all = jdoc_get(change, "variants"), *off = jdoc_get(change, "off_variant");
    struct span name = off ? off->text : jdoc_get(all, "off") ? SPAN("off") : SPAN_NONE;
    struct buf b;
    for (const struct jdoc *v = all->items; !name.data && v < all->items + all->n; v++)
        if (v->type == JDOC_BOOL ? !v->truth : !span_is(v->name, "on"))
            name = v->name;
    if (!name.data)
        return definition;
    buf_open(&b, arena->alloc);
    jdoc_write_text(name, &b);
    return with_field(definition, "defaultVariant", arena_take(arena, &b), arena);
}

static struct span with_off_variant(struct span definition, const struct jdoc *name,
                                    struct arena *arena)
{
    struct edit edit = { FLAG_OFF_VARIANT, jdoc_serialize(name, arena) };
    struct fval def;
    if (!flagset_read(definition, arena, &def))
        return definition;
    edit = (struct edit){ "metadata",
                          flagset_edit(fval_find(&def, SPAN("metadata")), &edit, 1, arena) };
    return flagset_edit(&def, &edit, 1, arena);
}

static bool has_variant(const struct fval *variants, struct span name)
{
    return variants ? fval_find(variants, name) != NULL
                    : span_is(name, "on") || span_is(name, "off");
}

/* Replaced variants must not leave the flag with a default or an off variant that it lacks. */
static const char *check_names(struct span definition, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(definition, arena, &def))
        return "the definition would exceed 256 KiB";
    const struct fval *variants = fval_find(&def, SPAN("variants"));
    const struct fval *names[] = { fval_find(&def, SPAN("defaultVariant")),
                                   fval_find(fval_find(&def, SPAN("metadata")),
                                             SPAN(FLAG_OFF_VARIANT)) };
    for (int i = 0; i < 2; i++)
        if (names[i] && names[i]->type == FVAL_TEXT && !has_variant(variants, fval_span(names[i])))
            return arena_format(arena,
                                "the flag would have no variant \"%.*s\"; name one of its variants "
                                "with --%s-variant",
                                SPAN_ARG(fval_span(names[i])), i ? "off" : "default");
    return NULL;
}

static const char *update_variants(struct span *definition, const struct jdoc *change,
                                   struct arena *arena)
{
    const struct jdoc *variants = jdoc_get(change, "variants");
    const struct jdoc *first = jdoc_get(change, "default_variant");
    const struct jdoc *off = jdoc_get(change, "off_variant");
    bool is_new = !definition->len;
    if (is_new)
        *definition = variants ? SPAN("{}") : SPAN("{\"percentage\":0}");
    const char *refusal = (variants && !is_new) || (first && !(variants && is_new))
                              ? flagset_expand_shorthands(definition, arena)
                              : NULL;
    if (refusal)
        return refusal;
    if (variants)
        *definition = with_field(*definition, "variants", jdoc_serialize(variants, arena), arena);
    if (first)
        *definition =
            with_field(*definition, "defaultVariant", jdoc_serialize(first, arena), arena);
    else if (variants && is_new)
        *definition = first_default(*definition, change, arena);
    if (off)
        *definition = with_off_variant(*definition, off, arena);
    return check_names(*definition, arena);
}

/* Metadata is sent with every evaluation, so a description goes there only if it is there now. */
static const char *update_description(struct span *definition, const struct jdoc *text,
                                      struct arena *arena)
{
    struct edit edit = { "description", text->text.len ? jdoc_serialize(text, arena) : SPAN_NONE };
    struct fval def;
    if (!flagset_read(definition->len ? *definition : SPAN("{\"percentage\":0}"), arena, &def))
        return DAMAGED;
    const struct fval *metadata = fval_find(&def, SPAN("metadata"));
    if (fval_find(metadata, SPAN("description")) && !fval_find(&def, SPAN("description")))
        edit = (struct edit){ "metadata", flagset_edit(metadata, &edit, 1, arena) };
    *definition = flagset_edit(&def, &edit, 1, arena);
    return NULL;
}

const char *flagset_update(struct span *definition, const struct jdoc *change, struct span project,
                           struct arena *arena)
{
    const struct span before = *definition;
    const char *refusal = NULL;
    unsigned parts = 0;
    for (const struct jdoc *v = change->items; v < change->items + change->n; v++) {
        const struct update_field *f = find_field(v->name);
        if (f && v->type != f->type)
            return arena_format(arena, "%s must be %s", f->name, f->expected);
        parts |= f ? f->part : 0;
    }
    if (!parts)
        return "an update needs a part to change, such as percentage, users or rules";
    /* A flag that is off has its off variant in the place of its default. */
    bool reopens = parts & VARIANTS && flagset_switch_of(before, arena) != FLAG_IS_ON;
    if (reopens)
        *definition = flagset_clear_switch(before, arena);
    if (parts & VARIANTS)
        refusal = update_variants(definition, change, arena);
    if (!refusal && parts & TARGETING)
        refusal = flagset_update_targeting(definition, change, project, arena);
    if (!refusal && jdoc_get(change, "description"))
        refusal = update_description(definition, jdoc_get(change, "description"), arena);
    if (!refusal)
        refusal = flagset_update_public(definition, change, arena);
    if (!refusal && reopens)
        *definition = flagset_keep_off(before, *definition, true, arena);
    return refusal;
}
