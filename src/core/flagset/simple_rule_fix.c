/* Finds and corrects the conditions that releases up to 0.4 generated wrongly.
 *
 * Nothing marks a condition as generated. One counts as such if it joins comparisons with "and" and
 * "or", and each of them has a form that confman has generated at some time. */
#include "base/format.h"
#include "core/flagset/simple_rule_int.h"

struct fixing {
    struct arena *arena;
    const struct jdoc *types;
    struct wrong_rule *found, **end;
    struct buf json;
};

/* Chooses the type that the rule should have. Returns false if only its author can know. */
static bool choose_type(const struct fixing *f, struct spelling *s)
{
    bool number = s->type && s->type[0] == 'n', version = s->type && s->type[0] == 'v';
    bool integer = simple_rule_is_integer(s->value);
    if (number && integer && (span_is(s->word, "=") || span_is(s->word, "!="))) {
        s->type = NULL;
        if (simple_rule_is_long(s->value))
            s->value = ARENA_JOIN(f->arena, SPAN("\""), s->value, SPAN("\""));
    }
    if (!(version && integer) && !((number || version) && simple_rule_is_ambiguous(s->value)))
        return true;
    const struct jdoc *named = jdoc_member(f->types, s->attribute);
    s->type = named ? arena_text(f->arena, named->text) : s->type;
    return named != NULL;
}

static bool keep(struct fixing *f, const struct fval *rule)
{
    buf_span(&f->json, flagset_json(rule, f->arena));
    return true;
}

static bool fix_comparison(struct fixing *f, const struct fval *rule)
{
    struct spelling s;
    if (!simple_rule_spell(rule, f->arena, &s) || span_starts(s.attribute, SPAN("$flagd")))
        return false;
    /* Lists and parts of text have always matched what they name, except for long integers. */
    const struct fval *in = flagset_arguments(rule, "in");
    bool rounded = false;
    for (uint32_t i = 1; in && in->items[1].type == FVAL_LIST && i < in->items[1].n; i++)
        rounded |= in->items[1].items[i].type == FVAL_NUMBER &&
                   simple_rule_is_long(fval_span(&in->items[1].items[i - 1]));
    if (in && !rounded)
        return keep(f, rule);
    struct wrong_rule *w = *f->end = ARENA_NEW(f->arena, struct wrong_rule);
    f->end = &w->next;
    w->attribute = s.attribute;
    w->text = simple_rule_join(&s, f->arena);
    if (!choose_type(f, &s))
        return keep(f, rule);
    w->correction = simple_rule_join(&s, f->arena);
    return !flagset_parse_rule(w->correction, SPAN_NONE, f->arena, &f->json);
}

/* Appends the corrected condition. Returns false if it does not look generated. */
static bool fix_generated(struct fixing *f, const struct fval *rule)
{
    const struct fval *all = flagset_arguments(rule, "and");
    const struct fval *parts = all ? all : flagset_arguments(rule, "or");
    if (simple_rule_describe(rule, SPAN_NONE, f->arena).len)
        return keep(f, rule);
    if (!parts)
        return fix_comparison(f, rule);
    buf_text(&f->json, all ? "{\"and\":[" : "{\"or\":[");
    for (uint32_t i = 0; i < parts->n; i++) {
        buf_text(&f->json, i ? "," : "");
        if (!fix_generated(f, &parts->items[i]))
            return false;
    }
    buf_text(&f->json, "]}");
    return true;
}

static void fix_condition(struct fixing *f, const struct fval *rule)
{
    struct wrong_rule **end = f->end;
    size_t len = f->json.len;
    if (fix_generated(f, rule))
        return;
    *(f->end = end) = NULL;
    f->json.len = len;
    keep(f, rule);
}

/* The steps of a flag are a chain of "if". */
static void fix_steps(struct fixing *f, const struct fval *rule)
{
    const struct fval *steps = flagset_arguments(rule, "if");
    if (!steps) {
        keep(f, rule);
        return;
    }
    buf_text(&f->json, "{\"if\":[");
    for (uint32_t i = 0; i < steps->n; i++) {
        buf_text(&f->json, i ? "," : "");
        (i % 2 || i + 1 == steps->n ? fix_steps : fix_condition)(f, &steps->items[i]);
    }
    buf_text(&f->json, "]}");
}

static void fix_segments(struct fixing *f, const struct fval *segments)
{
    buf_u8(&f->json, '{');
    for (uint32_t i = 0; segments->type == FVAL_OBJECT && i < segments->n; i++) {
        buf_text(&f->json, i ? "," : "");
        jdoc_write_text(segments->members[i].name, &f->json);
        buf_u8(&f->json, ':');
        fix_condition(f, &segments->members[i].value);
    }
    buf_u8(&f->json, '}');
}

bool flagset_rule_is_wrong(const struct fval *condition, struct arena *arena)
{
    struct fixing f = { .arena = arena, .end = &f.found };
    buf_open(&f.json, arena->alloc);
    fix_condition(&f, condition);
    buf_close(&f.json);
    return f.found != NULL;
}

const struct wrong_rule *flagset_fix(struct span json, bool is_flag, const struct jdoc *types,
                                     struct arena *arena, struct span *out)
{
    struct edit edit = { .name = is_flag ? "targeting" : "$evaluators" };
    struct fixing f = { .arena = arena, .types = types, .end = &f.found };
    struct fval def;
    *out = json;
    if (!span_contains(json, SPAN("\"var\"")) || !flagset_read(json, arena, &def))
        return NULL;
    /* An imported flag has its vendor's hash, and rules that keep the vendor's meaning. */
    const struct fval *rule = fval_find(&def, span_text(edit.name));
    const struct fval *hash = fval_find(&def, SPAN("bucketing"));
    if (!rule || (hash && !span_starts(fval_span(hash), SPAN("flagd"))))
        return NULL;
    buf_open(&f.json, arena->alloc);
    (is_flag ? fix_steps : fix_segments)(&f, rule);
    edit.value = arena_take(arena, &f.json);
    *out = f.found ? flagset_edit(&def, &edit, 1, arena) : json;
    return f.found;
}
