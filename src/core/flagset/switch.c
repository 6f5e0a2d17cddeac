/* Switches a flag off by making it serve its off variant, and on again.
 *
 * Applications evaluate flags with their own copy of libconfman, which refuses a field that it does
 * not know. A flag that is off therefore uses only fields that every release understands: it has
 * "kill", and its off variant as its default. If that replaces another default, the other one is
 * kept in the metadata until the flag is switched on. */
#include "core/flagset/flagset_int.h"

static void put_field(struct span name, struct span value, struct buf *out)
{
    if (!value.len)
        return;
    if (out->len > 1)
        buf_u8(out, ',');
    fval_write(&(struct fval){ .type = FVAL_TEXT, .n = (uint32_t)name.len, .text = name.data },
               out);
    buf_u8(out, ':');
    buf_span(out, value);
}

struct span flagset_edit(const struct fval *object, const struct edit *edits, size_t n,
                         struct arena *arena)
{
    struct buf out;
    buf_open(&out, arena->alloc);
    buf_u8(&out, '{');
    for (uint32_t i = 0; object && object->type == FVAL_OBJECT && i < object->n; i++) {
        struct span name = object->members[i].name, value = object->members[i].raw;
        for (size_t k = 0; k < n; k++)
            value = span_is(name, edits[k].name) ? edits[k].value : value;
        put_field(name, value, &out);
    }
    for (size_t k = 0; k < n; k++)
        if (!flagset_member(object, edits[k].name))
            put_field(span_text(edits[k].name), edits[k].value, &out);
    buf_u8(&out, '}');
    return arena_take(arena, &out);
}

/* Sets the default that the metadata keeps, or removes it if `saved` is empty. */
static struct edit save_default(const struct fval *def, struct span saved, struct arena *arena)
{
    struct span metadata = flagset_edit(fval_find(def, SPAN("metadata")),
                                        &(struct edit){ FLAG_SAVED_DEFAULT, saved }, 1, arena);
    return (struct edit){ "metadata", span_is(metadata, "{}") ? SPAN_NONE : metadata };
}

static const struct fval_member *saved_default(const struct fval *def)
{
    return flagset_member(fval_find(def, SPAN("metadata")), FLAG_SAVED_DEFAULT);
}

static bool has_type(const struct fval *def, const char *name, enum fval_type type)
{
    const struct fval *v = fval_find(def, span_text(name));
    return v && v->type == type;
}

bool flagset_read(struct span text, struct arena *arena, struct fval *def)
{
    char why[FLAG_WHY_MAX];
    return fval_read(flagset_drop_repeated_fields(text, arena), arena, def, why) == ERR_OK &&
           def->type == FVAL_OBJECT;
}

/* A definition in flagd's form has the variants and the default that its shorthands imply. */
static bool read_plain(const struct fval *def, struct arena *arena, struct fval *plain)
{
    char why[FLAG_WHY_MAX];
    struct buf b;
    buf_open(&b, arena->alloc);
    flagset_plain_write(def, false, &b);
    return fval_read(arena_take(arena, &b), arena, plain, why) == ERR_OK;
}

/* Returns the variant that the metadata names, else a false one, else the one called "off". */
static const struct fval_member *off_variant(const struct fval *plain)
{
    const struct fval *variants = fval_find(plain, SPAN("variants"));
    const struct fval *names[] = { fval_find(fval_find(plain, SPAN("metadata")),
                                             SPAN(FLAG_OFF_VARIANT)),
                                   fval_find(plain, SPAN("defaultVariant")) };
    for (size_t i = 0; i < 2; i++) {
        bool named = names[i] && names[i]->type == FVAL_TEXT;
        const struct fval_member *m =
            named ? fval_find_member(variants, fval_span(names[i])) : NULL;
        if (m && (i == 0 || m->value.type == FVAL_FALSE))
            return m;
    }
    for (uint32_t i = 0; variants && variants->type == FVAL_OBJECT && i < variants->n; i++)
        if (variants->members[i].value.type == FVAL_FALSE)
            return &variants->members[i];
    return has_type(variants, "off", FVAL_TRUE) ? NULL : flagset_member(variants, "off");
}

struct span flagset_switch_off(struct span definition, struct arena *arena)
{
    struct fval def, plain;
    struct edit edits[4];
    size_t n = 0;
    if (!flagset_read(definition, arena, &def) || !read_plain(&def, arena, &plain))
        return SPAN_NONE;
    const struct fval_member *off = off_variant(&plain);
    const struct fval_member *first = flagset_member(&plain, "defaultVariant");
    if (!off)
        return SPAN_NONE;
    bool has_first = first && first->value.type == FVAL_TEXT;
    if (!flagset_is_killed(&def))
        edits[n++] = (struct edit){ "kill", SPAN("true") };
    if (flagset_member(&def, "state"))
        edits[n++] = (struct edit){ "state", SPAN("\"ENABLED\"") };
    if (!has_first || !span_equal(fval_span(&first->value), off->name)) {
        struct buf name;
        buf_open(&name, arena->alloc);
        fval_write(&(struct fval){ .type = FVAL_TEXT,
                                   .n = (uint32_t)off->name.len,
                                   .text = off->name.data },
                   &name);
        edits[n++] = (struct edit){ "defaultVariant", arena_take(arena, &name) };
        /* Metadata cannot hold null, so false stands for a flag without a default. */
        if (!flagset_is_killed(&def) || !saved_default(&def))
            edits[n++] = save_default(&def, has_first ? first->raw : SPAN("false"), arena);
    }
    return flagset_edit(&def, edits, n, arena);
}

struct span flagset_switch_on(struct span definition, struct arena *arena)
{
    struct fval def;
    struct edit edits[5];
    size_t n = 0;
    if (!flagset_read(definition, arena, &def))
        return SPAN_NONE;
    const struct fval_member *saved = saved_default(&def);
    if (has_type(&def, "kill", FVAL_TRUE))
        edits[n++] = (struct edit){ "kill", SPAN_NONE };
    if (has_type(&def, "enabled", FVAL_FALSE))
        edits[n++] = (struct edit){ "enabled", SPAN("true") };
    if (flagset_member(&def, "state"))
        edits[n++] = (struct edit){ "state", SPAN("\"ENABLED\"") };
    if (saved) {
        edits[n++] = (struct edit){ "defaultVariant",
                                    saved->value.type == FVAL_TEXT ? saved->raw : SPAN("null") };
        edits[n++] = save_default(&def, SPAN_NONE, arena);
    }
    return flagset_edit(&def, edits, n, arena);
}

struct span flagset_disable(struct span definition, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(definition, arena, &def))
        return SPAN_NONE;
    return flagset_edit(&def, &(struct edit){ "state", SPAN("\"DISABLED\"") }, 1, arena);
}

struct span flagset_keep_kill_switch(struct span now, struct span next, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(now, arena, &def))
        return SPAN_NONE;
    const struct fval *state = fval_find(&def, SPAN("state"));
    if (state && span_is(fval_span(state), "DISABLED"))
        return flagset_disable(next, arena);
    if (!has_type(&def, "kill", FVAL_TRUE))
        return SPAN_NONE;
    struct span off = flagset_switch_off(next, arena);
    return off.len ? off : flagset_disable(next, arena);
}

bool flagset_serves_off_variant(struct span definition, struct arena *arena)
{
    struct fval def, off;
    return flagset_read(definition, arena, &def) &&
           flagset_read(flagset_switch_off(definition, arena), arena, &off) &&
           fval_same(&def, &off);
}
