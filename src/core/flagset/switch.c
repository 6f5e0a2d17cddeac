/* Switches a flag off by making it serve its off variant, and on again.
 *
 * Applications evaluate flags with their own copy of libconfman, which refuses a field that it does
 * not know. A flag that is off therefore uses only fields that every release understands: it has
 * "kill", and its off variant as its default. If that replaces another default, the other one is
 * kept in the metadata until the flag is switched on. */
#include "core/flagset/switch.h"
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

static bool has_state(const struct fval *def, const char *state)
{
    const struct fval *v = fval_find(def, SPAN("state"));
    return v && span_is(fval_span(v), state);
}

/* A definition in flagd's form has the variants and the default that its shorthands imply. */
static bool read_plain(const struct fval *def, struct arena *arena, struct fval *plain)
{
    char why[FLAG_WHY_MAX];
    struct buf b;
    buf_open(&b, arena->alloc);
    flagset_plain_write_stable(def, &b);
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
        edits[n++] = (struct edit){ "defaultVariant", flagset_quote(off->name, arena) };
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
    if (has_state(&def, "DISABLED"))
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

/* ---- the switch ---- */

static bool has_switch(const struct fval *def)
{
    return has_type(def, "kill", FVAL_TRUE) && has_type(def, "enabled", FVAL_FALSE);
}

bool flagset_says_off(const struct fval *def)
{
    return flagset_is_killed(def) || has_state(def, "DISABLED");
}

enum flag_switch flagset_switch_of(struct span definition, struct arena *arena)
{
    struct fval def;
    if (!flagset_is_flag_switched_off(definition, arena) ||
        flagset_is_killed_but_on(definition, arena) || !flagset_read(definition, arena, &def))
        return FLAG_IS_ON;
    return has_switch(&def) ? FLAG_SWITCHED_OFF : FLAG_DECLARED_OFF;
}

struct span flagset_set_switch(struct span definition, bool serves_value, struct arena *arena)
{
    const struct edit both[] = { { "kill", SPAN("true") }, { "enabled", SPAN("false") } };
    struct span off = serves_value ? flagset_switch_off(definition, arena) : SPAN_NONE;
    struct fval def;
    if (!flagset_read(off.len ? off : flagset_disable(definition, arena), arena, &def))
        return SPAN_NONE;
    return flagset_edit(&def, both, 2, arena);
}

struct span flagset_clear_switch(struct span definition, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(definition, arena, &def))
        return SPAN_NONE;
    /* An "enabled" that follows "kill" was added with it, unless the flag has nothing else. */
    bool added = has_switch(&def) &&
                 flagset_member(&def, "enabled") > flagset_member(&def, "kill") &&
                 (flagset_member(&def, "variants") || flagset_member(&def, "percentage") ||
                  flagset_member(&def, "target_users"));
    return flagset_switch_on(
        flagset_edit(&def, &(struct edit){ "enabled", SPAN_NONE }, added, arena), arena);
}

struct span flagset_drop_saved_default(struct span definition, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(definition, arena, &def) || !saved_default(&def))
        return definition;
    struct edit metadata = save_default(&def, SPAN_NONE, arena);
    return flagset_edit(&def, &metadata, 1, arena);
}

/* Returns `next` with the fields that say "off" in `now`, and whose opposite it does not say. Only
 * "kill" itself undoes "kill", because that is all that release 0.4 stores for its switch, and
 * every flagd file has a state. */
static struct span keep_declared(const struct fval *now, const struct fval *def, struct span next,
                                 bool is_copy, struct arena *arena)
{
    bool enables = !is_copy && (has_state(def, "ENABLED") || has_type(def, "enabled", FVAL_TRUE));
    struct edit edits[2];
    size_t n = 0;
    if (has_type(now, "kill", FVAL_TRUE) && (is_copy || !has_type(def, "kill", FVAL_FALSE)))
        edits[n++] = (struct edit){ "kill", SPAN("true") };
    else if (has_type(now, "enabled", FVAL_FALSE) && !enables)
        edits[n++] = (struct edit){ "enabled", SPAN("false") };
    if (has_state(now, "DISABLED") && !enables)
        edits[n++] = (struct edit){ "state", SPAN("\"DISABLED\"") };
    return n ? flagset_edit(def, edits, n, arena) : next;
}

static bool has_same_field(const struct fval *a, const struct fval *b, const char *name)
{
    const struct fval *x = fval_find(a, span_text(name)), *y = fval_find(b, span_text(name));
    return x && y ? fval_same(x, y) : x == y;
}

/* Makes a definition that says "kill" or "enabled": false serve its off variant. `old` is NULL for
 * a new flag. */
static struct span serve_off_variant(const struct fval *old, struct span next, struct arena *arena)
{
    struct fval def;
    if (!flagset_read(next, arena, &def) || !flagset_is_killed(&def) ||
        has_state(&def, "DISABLED") || flagset_serves_off_variant(next, arena))
        return next;
    const struct fval *metadata = fval_find(&def, SPAN("metadata"));
    bool was_killed = old && flagset_is_killed(old);
    /* What an earlier release stored keeps its result when it is written again. */
    if (was_killed && has_same_field(old, &def, "defaultVariant") &&
        has_same_field(old, &def, "variants") &&
        has_same_field(fval_find(old, SPAN("metadata")), metadata, FLAG_OFF_VARIANT))
        return next;
    /* A default of null asks for the default in the application's code. */
    if (!was_killed && has_type(&def, "defaultVariant", FVAL_NULL) &&
        !flagset_member(metadata, FLAG_OFF_VARIANT))
        return next;
    struct span off = flagset_switch_off(next, arena);
    if (off.len)
        return off;
    return flagset_is_killed_but_on(next, arena) ? flagset_disable(next, arena) : next;
}

struct span flagset_keep_off(struct span now, struct span next, bool is_copy, struct arena *arena)
{
    struct fval old, def;
    enum flag_switch was = flagset_switch_of(now, arena);
    bool replaces = flagset_read(now, arena, &old) && flagset_says_off(&old);
    if (!flagset_read(next, arena, &def) || (is_copy && was == FLAG_IS_ON))
        return next;
    /* Its writer has read a flag that was off, and removed only the field that says so. */
    if (!flagset_says_off(&def) && saved_default(&def))
        return flagset_keep_off(now, flagset_switch_on(next, arena), is_copy, arena);
    if (was == FLAG_SWITCHED_OFF && !has_switch(&def))
        return flagset_set_switch(next, !has_state(&old, "DISABLED"), arena);
    if (was == FLAG_DECLARED_OFF && !flagset_says_off(&def))
        next = keep_declared(&old, &def, next, is_copy, arena);
    return serve_off_variant(replaces ? &old : NULL, next, arena);
}

/* ---- the off variant ---- */

static bool read_both(struct span definition, struct arena *arena, struct fval *def,
                      struct fval *plain)
{
    if (!flagset_read(definition, arena, def))
        return false;
    *plain = *def;
    return (flagset_member(def, "variants") && flagset_member(def, "defaultVariant")) ||
           read_plain(def, arena, plain);
}

struct span flagset_off_variant(struct span definition, struct arena *arena)
{
    struct fval def, plain;
    const struct fval_member *off =
        read_both(definition, arena, &def, &plain) ? off_variant(&plain) : NULL;
    return off ? off->name : SPAN_NONE;
}

struct span flagset_name_off_variant(struct span definition, struct span name, struct arena *arena)
{
    struct fval def, plain;
    if (!read_both(definition, arena, &def, &plain) ||
        !fval_find(fval_find(&plain, SPAN("variants")), name))
        return SPAN_NONE;
    struct span metadata =
        flagset_edit(fval_find(&def, SPAN("metadata")),
                     &(struct edit){ FLAG_OFF_VARIANT, flagset_quote(name, arena) }, 1, arena);
    return flagset_edit(&def, &(struct edit){ "metadata", metadata }, 1, arena);
}

static const struct fval *named_off_variant(struct span definition, struct arena *arena)
{
    struct fval def;
    return flagset_read(definition, arena, &def)
               ? fval_find(fval_find(&def, SPAN("metadata")), SPAN(FLAG_OFF_VARIANT))
               : NULL;
}

struct span flagset_keep_off_variant(struct span now, struct span next, struct arena *arena)
{
    const struct fval *name = named_off_variant(now, arena);
    if (!name || name->type != FVAL_TEXT || named_off_variant(next, arena))
        return next;
    struct span named = flagset_name_off_variant(next, fval_span(name), arena);
    return named.len ? named : next;
}

static bool means_on(const struct fval_member *variant)
{
    return variant->value.type == FVAL_TRUE || span_is(variant->name, "on");
}

struct span flagset_choose_off_variant(struct span definition, struct arena *arena)
{
    struct fval def, plain;
    if (!read_both(definition, arena, &def, &plain) || off_variant(&plain))
        return definition;
    const struct fval *variants = fval_find(&plain, SPAN("variants"));
    const struct fval *first = fval_find(&plain, SPAN("defaultVariant"));
    const struct fval_member *choice =
        first && first->type == FVAL_TEXT ? fval_find_member(variants, fval_span(first)) : NULL;
    /* Naming one would change what this definition asks to serve, which is no value. */
    if (!variants || variants->type != FVAL_OBJECT || (!choice && flagset_is_killed(&def)))
        return definition;
    for (uint32_t i = 0; i < variants->n && (!choice || means_on(choice)); i++)
        choice = &variants->members[i];
    return choice && !means_on(choice) ? flagset_name_off_variant(definition, choice->name, arena)
                                       : definition;
}

struct span flagset_complete(struct span now, struct span next, struct arena *arena)
{
    next = flagset_keep_off_variant(now, next, arena);
    if (!now.len || flagset_off_variant(now, arena).data)
        next = flagset_choose_off_variant(next, arena);
    return flagset_keep_off(now, next, false, arena);
}
