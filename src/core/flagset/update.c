/* Applies an update to a flag: first its variants, then who gets them, and then its description. */
#include "base/format.h"
#include "core/flagset/flagset_int.h"
#include "core/flagset/public.h"
#include "core/flagset/switch.h"
#include "core/flagset/targeting.h"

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

/* Sets a field of the definition or of its metadata. An empty value removes the field. */
static void set(struct span *definition, bool in_metadata, const char *name, struct span value,
                struct arena *arena)
{
    struct edit edit = { name, value };
    struct fval def;
    if (!flagset_read(*definition, arena, &def))
        return;
    if (in_metadata) {
        struct span all = flagset_edit(fval_find(&def, SPAN("metadata")), &edit, 1, arena);
        edit = (struct edit){ "metadata", span_is(all, "{}") ? SPAN_NONE : all };
    }
    *definition = flagset_edit(&def, &edit, 1, arena);
}

/* A new flag's default is its off variant, or else the first that does not mean "on". It is never
 * the variant of the users and rules, and a flag that has these must leave only one choice. */
static const char *choose_default(const struct jdoc *change, struct span *out)
{
    const struct jdoc *all = jdoc_get(change, "variants"), *off = jdoc_get(change, "off_variant");
    bool has_steps = jdoc_get(change, "users") || jdoc_get(change, "rules");
    struct span gets = jdoc_get_text(change, "gets");
    *out = off ? off->text : jdoc_get(all, "off") ? SPAN("off") : SPAN_NONE;
    if (out->data && !span_equal(gets, *out))
        return NULL;
    uint32_t n = 0;
    for (const struct jdoc *v = all->items; v < all->items + all->n; v++)
        if ((v->type == JDOC_BOOL ? !v->truth : !span_is(v->name, "on")) &&
            !span_equal(gets, v->name) && !n++)
            *out = v->name;
    return n == 1 || (!gets.len && !(has_steps && n))
               ? NULL
               : "say which variant the users and rules get, with --gets, and which all others "
                 "get, with --default-variant";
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
    for (int i = 0; i < 2; i++) {
        struct span name = names[i] ? fval_span(names[i]) : SPAN_NONE;
        if (name.data && !(variants ? fval_find(variants, name) != NULL
                                    : span_is(name, "on") || span_is(name, "off")))
            return arena_format(arena,
                                "the flag would have no variant \"%.*s\"; name one of its variants "
                                "with --%s-variant",
                                SPAN_ARG(name), i ? "off" : "default");
    }
    return NULL;
}

static const char *update_variants(struct span *definition, const struct jdoc *change,
                                   struct arena *arena)
{
    const struct jdoc *variants = jdoc_get(change, "variants");
    const struct jdoc *first = jdoc_get(change, "default_variant");
    const struct jdoc *off = jdoc_get(change, "off_variant");
    bool is_new = !definition->len;
    struct span name = first ? first->text : SPAN_NONE;
    const char *refusal = NULL;
    if (is_new)
        *definition = variants ? SPAN("{}") : SPAN("{\"percentage\":0}");
    if (variants && is_new)
        refusal = first ? NULL : choose_default(change, &name);
    else if (variants || first)
        refusal = flagset_expand_shorthands(definition, arena);
    if (refusal)
        return refusal;
    if (variants)
        set(definition, false, "variants", jdoc_serialize(variants, arena), arena);
    if (name.data)
        set(definition, false, "defaultVariant", flagset_quote(name, arena), arena);
    if (off)
        set(definition, true, FLAG_OFF_VARIANT, jdoc_serialize(off, arena), arena);
    /* A flag without an off variant would get its default as that. */
    if (variants && name.len && span_equal(name, jdoc_get_text(change, "gets")) &&
        !flagset_off_variant(*definition, arena).data)
        return "name the variant that everybody gets while the flag is off, with --off-variant";
    return check_names(*definition, arena);
}

static const char *update_notes(struct span *definition, const struct jdoc *change,
                                struct arena *arena)
{
    const struct jdoc *text = jdoc_get(change, "description");
    const struct jdoc *mark = jdoc_get(change, FLAG_PUBLIC);
    struct fval def;
    if (!definition->len && !text)
        return "there is no such flag; to create it, also say who gets it, such as a percentage";
    *definition = definition->len ? *definition : SPAN("{\"percentage\":0}");
    if (!flagset_read(*definition, arena, &def))
        return FLAG_DAMAGED;
    /* Every evaluation sends the metadata, so a description goes there only if it is there now. */
    bool in_metadata = fval_find(fval_find(&def, SPAN("metadata")), SPAN("description")) &&
                       !fval_find(&def, SPAN("description"));
    struct span json = text && text->text.len ? jdoc_serialize(text, arena) : SPAN_NONE;
    if (text)
        set(definition, in_metadata, "description", json, arena);
    if (mark)
        set(definition, true, FLAG_PUBLIC, span_text(mark->truth ? "true" : ""), arena);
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
    if (!refusal && parts & OTHER)
        refusal = update_notes(definition, change, arena);
    if (!refusal && reopens)
        *definition = flagset_keep_off(before, *definition, true, arena);
    return refusal;
}
