/* Merges the old and new definitions of a flag into one flagd definition, so that confman and
 * third-party evaluators agree on whether a user gets the old or the new one. */
#include "core/flagset/flagset_int.h"
#include "core/flagset/public.h"
#include "base/format.h"
#include <float.h>

struct side {
    /* `plain` is the definition in standard flagd form, without confman's shorthands, schedule or
     * kill switch. */
    struct fval stored, plain;
    /* JSON text of the targeting rule (`rule`, may be empty) and of the default variant (`first`,
     * may be null). */
    struct span rule, first;
    const struct fval *variants;
};

static struct span raw_of(const struct fval *def, const char *name)
{
    const struct fval_member *m = flagset_member(def, name);
    return m ? m->raw : SPAN_NONE;
}

static bool is_disabled(const struct fval *def)
{
    const struct fval *state = fval_find(def, SPAN("state"));
    return state && span_is(fval_span(state), "DISABLED");
}

bool flagset_is_flag_switched_off(struct span definition, struct arena *arena)
{
    struct fval def;
    char why[FLAG_WHY_MAX];
    return fval_read(definition, arena, &def, why) == ERR_OK && def.type == FVAL_OBJECT &&
           (flagset_is_killed(&def) || is_disabled(&def));
}

/* True if this field of a flag definition switches the flag off. */
static bool switches_off(const struct fval_member *m)
{
    struct fval alone = { .type = FVAL_OBJECT, .n = 1, .members = m };
    return flagset_is_killed(&alone) || is_disabled(&alone);
}

/* Returns the name of the default variant. For a flag in shorthand form it is "off", unless the
 * definition names another. */
static struct span default_variant(const struct fval *def)
{
    const struct fval *name = fval_find(def, SPAN("defaultVariant"));
    return name ? fval_span(name) : SPAN("off");
}

static bool default_means_on(const struct fval *def)
{
    const struct fval *value = fval_find(fval_find(def, SPAN("variants")), default_variant(def));
    if (value && (value->type == FVAL_TRUE || value->type == FVAL_FALSE))
        return value->type == FVAL_TRUE;
    return span_is(default_variant(def), "on");
}

bool flagset_is_killed_but_on(struct span definition, struct arena *arena)
{
    struct fval def;
    char why[FLAG_WHY_MAX];
    return fval_read(definition, arena, &def, why) == ERR_OK && def.type == FVAL_OBJECT &&
           flagset_is_killed(&def) && !is_disabled(&def) && default_means_on(&def) &&
           !flagset_serves_off_variant(definition, arena);
}

/* True if switching the flag off could turn the feature on for some users. A flag that is off
 * serves its default variant to everyone, unless its state is "DISABLED". So this happens if the
 * default variant means "on", and the flag's rules may now give some users another variant. */
static bool falls_back_to_on(const struct fval *def)
{
    const struct fval *targeting = fval_find(def, SPAN("targeting"));
    if (!default_means_on(def) || is_disabled(def) || flagset_is_killed(def))
        return false;
    /* These three fields are shorthands for a rule that selects either "on" or the default
     * variant. */
    bool shorthand = fval_find(def, SPAN("percentage")) || fval_find(def, SPAN("target_users")) ||
                     fval_find(def, SPAN("enabled"));
    return (targeting && targeting->n) || (shorthand && !span_is(default_variant(def), "on"));
}

/* Scans `json` from *at for the next number that may be too long for a double to hold exactly.
 * Returns its integer part and advances *at. Returns an empty span if there is none. */
static struct span next_long_integer(struct span json, size_t *at)
{
    bool quoted = false;
    for (; *at < json.len; ++*at) {
        size_t start = *at;
        while (!quoted && *at < json.len && json.data[*at] >= '0' && json.data[*at] <= '9')
            ++*at;
        if (*at - start > DBL_DIG && (!start || json.data[start - 1] != '.'))
            return span_of(json.data + start, *at - start);
        if (*at < json.len && json.data[*at] == '"')
            quoted = !quoted;
        else if (quoted && json.data[*at] == '\\')
            ++*at;
    }
    return SPAN_NONE;
}

static bool has_same_long_integers(struct span a, struct span b)
{
    for (size_t i = 0, k = 0; i < a.len || k < b.len;)
        if (!span_equal(next_long_integer(a, &i), next_long_integer(b, &k)))
            return false;
    return true;
}

/* True if `object` has a field with the same name and value as `m`. Long integers are compared
 * digit by digit, not as doubles, because clients receive variants and metadata exactly as
 * written. */
static bool has_same_field(const struct fval *object, const struct fval_member *m)
{
    const struct fval_member *old = fval_find_member(object, m->name);
    if (!old)
        return false;
    if (m->value.type != FVAL_OBJECT)
        return fval_same(&old->value, &m->value) && has_same_long_integers(old->raw, m->raw);
    bool same = old->value.type == FVAL_OBJECT && old->value.n == m->value.n;
    for (uint32_t i = 0; i < m->value.n && same; i++)
        same = fval_find(&m->value, old->value.members[i].name) &&
               has_same_field(&old->value, &m->value.members[i]);
    return same;
}

/* Copies the text from *from up to the start of the field `m` to `out`, and moves *from past the
 * field and its comma. `m` must not be the last field of its object. */
static void skip_field(const struct fval_member *m, const uint8_t **from, struct buf *out)
{
    const uint8_t *start = m->raw.data - 1, *end = m->raw.data + m->raw.len;
    while (*start != '"')
        start--;
    /* `start` is at the closing quote of the field's name. Search backwards for the opening quote,
     * which is the first one that does not follow a backslash. */
    start--;
    while (*start != '"' || start[-1] == '\\')
        start--;
    while (*end != ',')
        end++;
    buf_put(out, *from, (size_t)(start - *from));
    *from = end + 1;
}

static void skip_repeated_fields(const struct fval *v, const uint8_t **from, struct buf *out)
{
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        skip_repeated_fields(&v->items[i], from, out);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        const struct fval_member *m = &v->members[i];
        if (fval_find(v, m->name) == &m->value)
            skip_repeated_fields(&m->value, from, out);
        else
            skip_field(m, from, out);
    }
}

/* `def` was read from `text`, which is returned if it repeats no field. */
static struct span without_repeats(struct span text, const struct fval *def, struct arena *arena)
{
    const uint8_t *from = text.data;
    struct buf out;
    buf_open(&out, arena->alloc);
    skip_repeated_fields(def, &from, &out);
    if (from == text.data)
        return text;
    buf_span(&out, span_from(text, (size_t)(from - text.data)));
    return arena_take(arena, &out);
}

struct span flagset_drop_repeated_fields(struct span definition, struct arena *arena)
{
    struct fval def;
    char why[FLAG_WHY_MAX];
    return fval_read(definition, arena, &def, why) == ERR_OK
               ? without_repeats(definition, &def, arena)
               : definition;
}

bool flagset_read(struct span text, struct arena *arena, struct fval *def)
{
    char why[FLAG_WHY_MAX];
    if (fval_read(text, arena, def, why) != ERR_OK || def->type != FVAL_OBJECT)
        return false;
    struct span unique = without_repeats(text, def, arena);
    return unique.data == text.data || fval_read(unique, arena, def, why) == ERR_OK;
}

static bool only_switches_off(struct span before, struct span after, struct arena *arena)
{
    struct fval old, new;
    char why[FLAG_WHY_MAX];
    if (fval_read(after, arena, &new, why) != ERR_OK ||
        fval_read(before, arena, &old, why) != ERR_OK || old.type != FVAL_OBJECT)
        return false;
    for (uint32_t i = 0; i < old.n; i++)
        if (!fval_find(&new, old.members[i].name))
            return false;
    for (uint32_t i = 0; i < new.n; i++)
        if (!switches_off(&new.members[i]) && !has_same_field(&old, &new.members[i]))
            return false;
    return is_disabled(&new) || !falls_back_to_on(&old);
}

bool flagset_change_is_kill_switch(struct span before, struct span after, struct arena *arena)
{
    if (!flagset_is_flag_switched_off(after, arena))
        return false;
    if (only_switches_off(before, after, arena))
        return true;
    /* The old definition may repeat a JSON field name, and the write may have dropped the
     * duplicates. That still counts as only switching the flag off, so compare again without them.
     *
     * Adding a duplicate does not count. Clients receive the text unchanged, and some JSON parsers
     * use the first of the duplicates, so an added one could change the flag for those clients. */
    struct span plain = flagset_drop_repeated_fields(before, arena);
    if (plain.len != before.len && only_switches_off(plain, after, arena))
        return true;
    struct span off = flagset_switch_off(before, arena);
    struct fval def;
    char why[FLAG_WHY_MAX];
    if (fval_read(off, arena, &def, why) != ERR_OK || !only_switches_off(off, after, arena))
        return false;
    /* A guard may have let a flag be created because it was off. Switching it off again must not
     * make it serve a value that nobody has approved. */
    if (flagset_is_flag_switched_off(before, arena))
        return flagset_flag_is_off_and_serves_false(off, arena);
    /* A flag can name "on" as its off variant, which would launch the feature for everybody. */
    return !default_means_on(&def);
}

static void write_field(struct span name, struct span raw, struct buf *out)
{
    buf_u8(out, out->len ? ',' : '{');
    fval_write(&(struct fval){ .type = FVAL_TEXT, .n = (uint32_t)name.len, .text = name.data },
               out);
    buf_u8(out, ':');
    buf_span(out, raw);
}

struct span flagset_apply_kill_switch(struct span definition, struct span off, struct arena *arena)
{
    struct fval def, other;
    char why[FLAG_WHY_MAX];
    struct span name = SPAN("state"), value = SPAN("\"DISABLED\"");
    struct buf out;
    definition = flagset_drop_repeated_fields(definition, arena);
    if (fval_read(definition, arena, &def, why) != ERR_OK || def.type != FVAL_OBJECT ||
        fval_read(off, arena, &other, why) != ERR_OK || other.type != FVAL_OBJECT)
        return off;
    for (uint32_t i = 0; i < other.n && !is_disabled(&other) && !falls_back_to_on(&def); i++)
        if (switches_off(&other.members[i])) {
            name = other.members[i].name;
            value = other.members[i].raw;
        }
    buf_open(&out, arena->alloc);
    for (uint32_t i = 0; i < def.n; i++)
        if (!span_equal(def.members[i].name, name))
            write_field(def.members[i].name, def.members[i].raw, &out);
    write_field(name, value, &out);
    buf_u8(&out, '}');
    return arena_take(arena, &out);
}

bool flagset_flag_is_off_and_serves_false(struct span definition, struct arena *arena)
{
    struct fval def;
    char why[FLAG_WHY_MAX];
    if (fval_read(definition, arena, &def, why) != ERR_OK || def.type != FVAL_OBJECT)
        return false;
    const struct fval *variants = fval_find(&def, SPAN("variants"));
    const struct fval *value = fval_find(variants, default_variant(&def));
    bool serves = value ? value->type != FVAL_FALSE : span_is(default_variant(&def), "on");
    return is_disabled(&def) || (flagset_is_killed(&def) && !serves);
}

static bool read_side(struct span text, struct arena *arena, struct side *s)
{
    const struct flag *flag;
    char why[FLAG_WHY_MAX];
    struct buf b;
    if (flag_compile(SPAN("flag"), text, NULL, arena, &flag, why) != ERR_OK ||
        fval_read(text, arena, &s->stored, why) != ERR_OK)
        return false;
    buf_open(&b, arena->alloc);
    flagset_plain_write(&s->stored, true, &b);
    enum err e = fval_read(arena_take(arena, &b), arena, &s->plain, why);
    if (e != ERR_OK)
        return false;
    const struct fval *first = fval_find(&s->plain, SPAN("defaultVariant"));
    bool off = is_disabled(&s->plain);
    s->variants = fval_find(&s->plain, SPAN("variants"));
    s->rule = off ? SPAN_NONE : raw_of(&s->plain, "targeting");
    s->first = !off && first && fval_find(s->variants, fval_span(first))
                   ? raw_of(&s->plain, "defaultVariant")
                   : SPAN("null");
    return s->variants != NULL;
}

static bool field_is_equal(const struct side *a, const struct side *b, const char *name)
{
    const struct fval *x = fval_find(&a->stored, span_text(name));
    const struct fval *y = fval_find(&b->stored, span_text(name));
    return x && y ? fval_same(x, y) : x == y;
}

/* Writes the variants of the old and new definitions. Returns false if one name has two different
 * values. */
static bool variants_write(const struct side *sides, struct buf *out)
{
    const char *separator = "{";
    for (int k = 0; k < 2; k++)
        for (uint32_t i = 0; i < sides[k].variants->n; i++) {
            const struct fval_member *m = &sides[k].variants->members[i];
            const struct fval *old = k ? fval_find(sides[0].variants, m->name) : NULL;
            struct fval name = { .type = FVAL_TEXT,
                                 .n = (uint32_t)m->name.len,
                                 .text = m->name.data };
            if (old && !has_same_field(sides[0].variants, m))
                return false;
            if (old)
                continue;
            buf_text(out, separator);
            fval_write(&name, out);
            buf_u8(out, ':');
            buf_span(out, m->raw);
            separator = ",";
        }
    buf_u8(out, '}');
    return true;
}

/* True if the rule may return something other than null or the name of one of the variants. */
static bool may_leave_variants(const struct fval *rule, const struct fval *variants)
{
    if (rule->type != FVAL_OBJECT || rule->n != 1)
        return rule->type != FVAL_NULL && !fval_find(variants, fval_span(rule));
    const struct fval *args = &rule->members[0].value;
    bool splits = span_is(rule->members[0].name, "fractional");
    if (args->type != FVAL_LIST || (!splits && !span_is(rule->members[0].name, "if")))
        return true;
    for (uint32_t i = 0; i < args->n; i++) {
        const struct fval *arg = &args->items[i];
        bool weighted = splits && arg->type == FVAL_LIST && arg->n;
        bool is_result = splits ? weighted || i : i % 2 || i + 1 == args->n;
        if (is_result && may_leave_variants(weighted ? arg->items : arg, variants))
            return true;
    }
    return false;
}

/* `s` and `other` are a flag's old and new definitions, in either order. During a rollout they are
 * merged into one flag, which has the variants of both. The targeting rule of `s` may compute a
 * variant that only `other` defines. That is an error in `s`, but would succeed in the merged flag.
 * So this function wraps the rule to make it fail for those variants. */
static void exclude_foreign_variants(struct side *s, const struct side *other, struct arena *arena)
{
    const struct fval *rule = fval_find(&s->plain, SPAN("targeting"));
    struct buf b;
    if (!s->rule.len || !may_leave_variants(rule, s->variants))
        return;
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; i < other->variants->n; i++) {
        struct span name = other->variants->members[i].name;
        if (!name.len || fval_find(s->variants, name))
            continue;
        buf_u8(&b, b.len ? ',' : '[');
        fval_write(&(struct fval){ .type = FVAL_TEXT, .n = (uint32_t)name.len, .text = name.data },
                   &b);
    }
    if (b.len)
        s->rule = ARENA_JOIN(arena, SPAN("{\"if\":[{\"in\":[{\"cat\":["), s->rule, SPAN("]},"),
                             buf_all(&b), SPAN("]]},{\"cat\":[\"(no such variant)\"]},"), s->rule,
                             SPAN("]}"));
    buf_close(&b);
}

/* During a rollout, a flag's old and new definitions are served as one merged flag, whose default
 * variant is `common`. This writes the targeting rule for `s`, one of the two definitions.
 *
 * If `s` has a different default variant, the rule must supply that default itself. It is then
 * written as {"or": [rule, default]}.
 *
 * That form would be wrong for a flag with a variant named "false". A rule can select that variant
 * by returning the boolean false, which "or" would replace with the default. For such a flag, an
 * "if" is written instead, which uses the default only if the rule returns null. */
static void side_write(const struct side *s, struct span common, struct buf *out)
{
    int rule_len = (int)s->rule.len, first_len = (int)s->first.len;
    const char *rule = (const char *)s->rule.data, *first = (const char *)s->first.data;
    buf_u8(out, ',');
    if (span_equal(s->first, common))
        buf_span(out, rule_len ? s->rule : SPAN("null"));
    else if (!rule_len)
        buf_span(out, s->first);
    else if (!fval_find(s->variants, SPAN("false")))
        buf_format(out, "{\"or\":[%.*s,%.*s]}", rule_len, rule, first_len, first);
    else
        buf_format(out, "{\"if\":[{\"===\":[%.*s,null]},%.*s,%.*s]}", rule_len, rule, first_len,
                   first, rule_len, rule);
}

static const struct {
    const char *name;
    enum { BLENDED, SPLITTING, FIXED, OLD } how;
} fields[] = {
#define FLAG_FIELD(name, take, flagd, rollout) { name, rollout },
#include "core/flag/field.def"
#undef FLAG_FIELD
};

/* Writes the fields that are not blended. Returns the name of one that must not differ, or NULL. */
static const char *copy_fields(const struct side *old, const struct side *new, struct buf *out)
{
    bool old_splits = flagset_may_split(&old->plain), new_splits = flagset_may_split(&new->plain);
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++) {
        const char *name = fields[i].name;
        bool from_new = fields[i].how == SPLITTING && new_splits;
        struct span raw = raw_of(from_new ? &new->stored : &old->stored, name);
        if ((fields[i].how == FIXED || (from_new && old_splits)) && !field_is_equal(old, new, name))
            return name;
        if (fields[i].how != BLENDED && raw.len)
            buf_format(out, ",\"%s\":%.*s", name, SPAN_ARG(raw));
    }
    return NULL;
}

const char *flagset_build_conditional(struct span before, struct span after, struct span condition,
                                      struct arena *arena, struct buf *out)
{
    struct side sides[2], *old = &sides[0], *new = &sides[1];
    const struct flag *flag;
    size_t start = out->len;
    if (!read_side(before, arena, old) || !read_side(after, arena, new))
        return "its stored definition is not valid";
    if (flagset_is_public(before, arena) != flagset_is_public(after, arena))
        return "a rollout cannot make a flag public or private; keep its mark, or change that "
               "first";
    struct span common = span_is(new->first, "null") ? new->first : old->first;
    /* Refuse to change the default variant of a flag with prerequisites. Every user with an unmet
     * prerequisite gets that variant, including users outside the rollout's waves. */
    const struct fval *needs = fval_find(&old->stored, SPAN("prerequisites"));
    if (needs && needs->n && !span_equal(common, old->first))
        return "a rollout cannot disable a flag with prerequisites or remove its default variant";
    buf_text(out, "{\"state\":\"ENABLED\",\"variants\":");
    if (!variants_write(sides, out))
        return "the value of a variant cannot change in a rollout: give the new value a new name";
    buf_text(out, ",\"defaultVariant\":");
    buf_span(out, common);
    const char *fixed = copy_fields(old, new, out);
    if (fixed)
        return arena_format(arena, "%s cannot change in a rollout", fixed);
    buf_text(out, ",\"targeting\":{\"if\":[");
    buf_span(out, condition);
    exclude_foreign_variants(new, old, arena);
    exclude_foreign_variants(old, new, arena);
    side_write(new, common, out);
    side_write(old, common, out);
    buf_text(out, "]}}");
    char *why = arena_zero(arena, FLAG_WHY_MAX);
    enum err e =
        flag_compile(SPAN("flag"), span_from(buf_all(out), start), NULL, arena, &flag, why);
    return e == ERR_OK ? NULL : *why ? why : "the two definitions together are too large";
}
