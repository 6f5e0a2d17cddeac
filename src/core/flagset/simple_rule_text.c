/* Turns JSONLogic back into simple rules. It reads a likely spelling, and returns that only if it
 * generates the same JSONLogic again. A description therefore always means what it says. */
#include "base/format.h"
#include "base/text.h"
#include "core/flagset/simple_rule_int.h"

static struct span word_of(struct span text, const char *signs, struct arena *arena)
{
    bool plain = text.len && !ascii_has_control_char(text);
    for (size_t i = 0; plain && i < text.len; i++)
        plain = !strchr(signs, text.data[i]);
    return plain ? text : flagset_quote(text, arena);
}

/* Quotes show that a value is text although it looks like a number, a version or a boolean. With
 * `either`, the value also stands for its integer or boolean. */
static struct span value_of(struct span text, bool either, struct arena *arena)
{
    if (either && simple_rule_has_two_forms(text))
        return text;
    bool typed =
        simple_rule_has_two_forms(text) || (text.len && strchr("-0123456789", text.data[0]));
    return typed ? flagset_quote(text, arena) : word_of(text, RULE_SIGNS, arena);
}

static bool spell_list(const struct fval *list, bool negated, struct arena *arena,
                       struct spelling *out)
{
    uint32_t i = 0, n = 0;
    struct buf b;
    buf_open(&b, arena->alloc);
    for (; i < list->n && list->items[i].type == FVAL_TEXT; i++) {
        bool either = i + 1 < list->n && list->items[i + 1].type < FVAL_TEXT;
        buf_text(&b, n++ ? ", " : "");
        buf_span(&b, value_of(fval_span(&list->items[i]), either, arena));
        i += either;
    }
    out->value = arena_take(arena, &b);
    out->word = span_text(n == 1 ? (negated ? "!=" : "=") : negated ? "not in" : "in");
    return i == list->n;
}

/* Returns a number as it was written, because a double loses the digits of a long ID. */
static struct span digits_of(const struct fval *comparison, struct arena *arena)
{
    struct jdoc *operands;
    struct jdoc_fault fault;
    return jdoc_read(comparison->members[0].raw, arena, &operands, &fault) == ERR_OK
               ? operands->items[1].text
               : SPAN_NONE;
}

static bool spell_operand(const struct fval *comparison, const struct fval *v, struct arena *arena,
                          struct spelling *out)
{
    const struct fval *bounds = flagset_arguments(v, "if");
    bool equality = span_is(out->word, "=") || span_is(out->word, "!=");
    if (v->type == FVAL_NUMBER) {
        out->type = "number";
        out->value = digits_of(comparison, arena);
    } else if (equality && (v->type == FVAL_TRUE || v->type == FVAL_FALSE)) {
        out->value = v->type == FVAL_TRUE ? SPAN("true") : SPAN("false");
    } else if (equality && v->type == FVAL_TEXT) {
        out->value = value_of(fval_span(v), true, arena);
    } else if (bounds && bounds->n) {
        struct span utc = fval_span(&bounds->items[bounds->n - 1]);
        out->type = "date";
        out->value = ARENA_JOIN(arena, utc, span_text(utc.len > 10 ? "Z" : ""));
    } else if (span_is(out->word, "<")) {
        out->type = "date";
        out->value = fval_span(v);
    }
    return out->value.len;
}

static bool spell_attribute(const struct fval *v, struct arena *arena, struct spelling *out)
{
    const struct fval *name = fval_find(v, SPAN("var"));
    if (!name || name->type != FVAL_TEXT || v->n != 1)
        return false;
    out->attribute = word_of(fval_span(name), RULE_SIGNS "!", arena);
    return true;
}

/* Reads sem_ver, or the range that release 0.4 generated for "date >= D". */
static bool spell_three(struct span op, const struct fval *x, struct arena *arena,
                        struct spelling *out)
{
    bool dated = span_is(op, "<=") && span_is(fval_span(&x[2]), "9999");
    out->word = dated ? SPAN(">=") : fval_span(&x[1]);
    out->type = dated ? "date" : "version";
    out->value = fval_span(&x[dated ? 0 : 2]);
    return (dated || span_is(op, "sem_ver")) && spell_attribute(&x[dated], arena, out);
}

static bool spell_two(const struct fval *comparison, bool negated, struct arena *arena,
                      struct spelling *out)
{
    struct span op = comparison->members[0].name;
    const struct fval *x = comparison->members[0].value.items;
    bool contains = span_is(op, "in") && x[0].type == FVAL_TEXT;
    if (!spell_attribute(&x[contains], arena, out))
        return false;
    if (span_is(op, "in") && x[1].type == FVAL_LIST)
        return spell_list(&x[1], negated, arena, out);
    if (negated)
        return false;
    if (contains || span_is(op, "starts_with") || span_is(op, "ends_with")) {
        out->word = span_text(contains            ? "contains"
                              : op.data[0] == 's' ? "starts-with"
                                                  : "ends-with");
        out->value = word_of(fval_span(&x[!contains]), RULE_SIGNS, arena);
        return x[!contains].type == FVAL_TEXT;
    }
    out->word = span_is(op, "==") ? SPAN("=") : op;
    return op.len && op.len <= 2 && spell_operand(comparison, &x[1], arena, out);
}

bool simple_rule_spell(const struct fval *comparison, struct arena *arena, struct spelling *out)
{
    const struct fval *negated = fval_find(comparison, SPAN("!"));
    const struct fval *v = negated && comparison->n == 1 ? negated : comparison;
    *out = (struct spelling){ 0 };
    if (v->type != FVAL_OBJECT || v->n != 1 || v->members[0].value.type != FVAL_LIST)
        return false;
    const struct fval *operands = &v->members[0].value;
    if (operands->n == 3 && !negated)
        return spell_three(v->members[0].name, operands->items, arena, out);
    return operands->n == 2 && spell_two(v, negated, arena, out);
}

struct span simple_rule_join(const struct spelling *s, struct arena *arena)
{
    return arena_format_span(arena, "%.*s %.*s %s%s%.*s", SPAN_ARG(s->attribute), SPAN_ARG(s->word),
                             s->type ? s->type : "", s->type ? " " : "", SPAN_ARG(s->value));
}

static bool generates(struct span text, const struct fval *rule, struct span project,
                      struct arena *arena)
{
    char why[FLAG_WHY_MAX];
    struct arena scratch;
    struct fval again;
    struct buf b;
    arena_open(&scratch, arena->alloc);
    buf_open(&b, arena->alloc);
    bool same = !flagset_parse_rule(text, project, &scratch, &b) &&
                fval_read(buf_all(&b), &scratch, &again, why) == ERR_OK && fval_same(rule, &again);
    buf_close(&b);
    arena_close(&scratch);
    return same;
}

static struct span spell_segment(const struct fval *rule, struct span project, struct arena *arena)
{
    const struct fval *negated = fval_find(rule, SPAN("!"));
    const struct fval *ref = fval_find(negated ? negated : rule, SPAN("$ref"));
    if (!ref)
        return SPAN_NONE;
    struct span name = fval_span(ref), own = ARENA_JOIN(arena, project, SPAN("."));
    bool plain = project.len ? span_starts(name, own) : span_contains(name, own);
    return ARENA_JOIN(arena, span_text(negated ? "not segment " : "segment "),
                      plain ? word_of(name, RULE_SIGNS, arena) : flagset_quote(name, arena));
}

struct span simple_rule_describe(const struct fval *rule, struct span project, struct arena *arena)
{
    struct span text = spell_segment(rule, project, arena);
    if (text.len)
        return generates(text, rule, project, arena) ? text : SPAN_NONE;
    const struct fval *guarded = flagset_arguments(rule, "and");
    const struct fval *last = guarded && guarded->n ? &guarded->items[guarded->n - 1] : rule;
    const struct fval *sides = flagset_arguments(last, "or");
    struct spelling s;
    if (!simple_rule_spell(sides && sides->n ? &sides->items[sides->n - 1] : last, arena, &s))
        return SPAN_NONE;
    s.word = sides && s.type ? SPAN("!=") : s.word;
    if (generates(text = simple_rule_join(&s, arena), rule, project, arena))
        return text;
    if (span_is(s.word, "contains"))
        s.value = flagset_quote(s.value, arena); /* It matches only text. */
    else
        s.word = SPAN("in"); /* A list of one word differs from "=". */
    return generates(text = simple_rule_join(&s, arena), rule, project, arena) ? text : SPAN_NONE;
}

struct span flagset_describe_rule(const struct fval *rule, struct span project, struct arena *arena)
{
    const struct fval *all = flagset_arguments(rule, "and");
    struct span one = simple_rule_describe(rule, project, arena);
    struct buf b;
    if (one.len || !all || all->n < 2)
        return one;
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; i < all->n && (!i || one.len); i++) {
        one = simple_rule_describe(&all->items[i], project, arena);
        buf_format(&b, "%s%.*s", i ? " and " : "", SPAN_ARG(one));
    }
    struct span text = arena_take(arena, &b);
    return one.len ? text : SPAN_NONE;
}

const struct span *flagset_describe_rules(const struct fval *condition, struct span project,
                                          struct arena *arena, size_t *n)
{
    const struct fval *any = flagset_arguments(condition, "or");
    *n = !any ? 1 : any->n > 1 ? any->n : 0;
    struct span *texts = ARENA_ARRAY(arena, struct span, *n + 1);
    for (size_t i = 0; i < *n; i++) {
        texts[i] = flagset_describe_rule(any ? &any->items[i] : condition, project, arena);
        *n = texts[i].len ? *n : 0;
    }
    return texts;
}

void flagset_explain_rules(struct span definition, struct arena *arena, struct buf *out)
{
    enum { LINES_MAX = 20, LINE_BYTES_MAX = 200 };
    struct fval def;
    const struct fval *steps = flagset_read(definition, arena, &def)
                                   ? flagset_arguments(fval_find(&def, SPAN("targeting")), "if")
                                   : NULL;
    for (uint32_t i = 0; steps && i + 1 < steps->n && i < 2 * LINES_MAX; i += 2) {
        struct span text = flagset_describe_rule(&steps->items[i], SPAN_NONE, arena);
        if (text.len && text.len <= LINE_BYTES_MAX)
            buf_format(out, "step %u tests %.*s\n", i / 2 + 1, SPAN_ARG(text));
        else if (flagset_rule_is_wrong(&steps->items[i], arena))
            buf_format(out, "step %u may not mean what it spells; see confman flag fix\n",
                       i / 2 + 1);
    }
}
