/* Translates between simple rules such as "country in DE,AT and plan = pro" and JSONLogic. It uses
 * only operations that flagd's providers know too. */
#include "core/flagset/simple_rule.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "base/time.h"
#include "core/flagset/flagset_int.h"
#include "wire/jdoc/jdoc.h"

/* A word comes before the words that it starts with. */
static const struct comparison {
    const char *word, *operation;
} comparisons[] = { { "!=", "!=" },
                    { "<=", "<=" },
                    { ">=", ">=" },
                    { "<", "<" },
                    { ">", ">" },
                    { "=", "==" },
                    { "in ", "in" },
                    { "starts-with ", "starts_with" },
                    { "ends-with ", "ends_with" },
                    { 0 } };

static struct span trimmed(struct span s)
{
    while (s.len && s.data[0] == ' ')
        s = span_from(s, 1);
    while (s.len && s.data[s.len - 1] == ' ')
        s.len--;
    return s;
}

/* Takes the text before the first separator outside of double quotes. After the last part,
 * s->data is NULL. */
static struct span cut(struct span *s, struct span separator)
{
    struct span part = *s;
    bool quoted = false;
    for (part.len = 0;
         part.len < s->len && (quoted || !span_starts(span_from(*s, part.len), separator));)
        quoted ^= s->data[part.len++] == '"';
    *s = part.len < s->len ? span_from(*s, part.len + separator.len) : SPAN_NONE;
    return trimmed(part);
}

static size_t length_before(struct span s, const char *stops)
{
    size_t n = 0;
    while (n < s.len && !strchr(stops, s.data[n]))
        n++;
    return n;
}

/* Returns the value as JSON, or an empty span if it looks like syntax that these rules lack. */
static struct span value_of(struct span s, bool typed, struct arena *arena)
{
    char why[FLAG_WHY_MAX];
    struct fval v;
    struct buf b;
    if (fval_read(s, arena, &v, why) == ERR_OK &&
        (v.type == FVAL_TEXT || (typed && v.type != FVAL_NULL && v.type < FVAL_TEXT)))
        return s;
    if (!s.len || length_before(s, " \t\n,=<>&|()[]*\"'") < s.len)
        return SPAN_NONE;
    buf_open(&b, arena->alloc);
    jdoc_write_text(s, &b);
    return arena_take(arena, &b);
}

/* "in" tells 7 from "7", and a context may have either, so the list gets both. */
static struct span list_of(struct span s, struct arena *arena)
{
    struct buf b;
    bool valid = true;
    buf_open(&b, arena->alloc);
    while (s.data && valid) {
        struct span item = cut(&s, SPAN(",")), text = value_of(item, false, arena);
        valid = text.len;
        buf_format(&b, "%c%.*s", b.len ? ',' : '[', SPAN_ARG(text));
        if (!span_equal(value_of(item, true, arena), text))
            buf_format(&b, ",%.*s", SPAN_ARG(item));
    }
    buf_u8(&b, ']');
    struct span list = arena_take(arena, &b);
    return valid ? list : SPAN_NONE;
}

static bool parse_segment(struct span s, struct span project, struct arena *arena, struct buf *out)
{
    bool negated = span_starts(s, SPAN("not "));
    s = trimmed(span_from(s, negated ? 4 : 0));
    if (!span_starts(s, SPAN("segment ")))
        return false;
    s = trimmed(span_from(s, 8));
    struct span name = value_of(s, false, arena), prefix = ARENA_JOIN(arena, project, SPAN("."));
    if (!name.len)
        return false;
    if (project.len && s.data[0] != '"' && !span_starts(s, prefix))
        name = value_of(ARENA_JOIN(arena, prefix, s), false, arena);
    buf_format(out, negated ? "{\"!\":[{\"$ref\":%.*s}]}" : "{\"$ref\":%.*s}", SPAN_ARG(name));
    return true;
}

static bool parse_condition(struct span s, struct span project, struct arena *arena,
                            struct buf *out)
{
    if (parse_segment(s, project, arena, out))
        return true;
    const struct comparison *c = comparisons;
    struct span name = span_of(s.data, length_before(s, " !=<>"));
    s = trimmed(span_from(s, name.len));
    s = span_from(s, span_starts(s, SPAN("==")));
    while (c->word && !span_starts(s, span_text(c->word)))
        c++;
    struct span attribute = value_of(name, false, arena);
    if (!c->word || !attribute.len)
        return false;
    s = trimmed(span_from(s, strlen(c->word)));
    int64_t ms;
    bool ordered = strchr("<>", c->word[0]), from = strcmp(c->word, ">=") == 0;
    bool dated = ordered && rfc3339_parse(ARENA_JOIN(arena, s, SPAN("T00:00:00Z")), &ms);
    /* As a number, version 2.10 would be 2.1. */
    bool typed = strchr("<>!=", c->word[0]) && !span_contains(name, SPAN("ersion"));
    struct span var = ARENA_JOIN(arena, SPAN("{\"var\":"), attribute, SPAN("}"));
    struct span value = c->word[0] == 'i' ? list_of(s, arena) : value_of(s, typed, arena);
    if (dated && from) /* Python's provider compares a missing attribute as the text "null". */
        buf_format(out, "{\"<=\":[%.*s,%.*s,\"9999\"]}", SPAN_ARG(value), SPAN_ARG(var));
    else if (ordered && !dated && span_starts(value, SPAN("\"")))
        buf_format(out, "{\"sem_ver\":[%.*s,\"%s\",%.*s]}", SPAN_ARG(var), c->word,
                   SPAN_ARG(value));
    else
        buf_format(out, "{\"%s\":[%.*s,%.*s]}", c->operation, SPAN_ARG(var), SPAN_ARG(value));
    return value.len && (!dated || from || strcmp(c->word, "<") == 0);
}

const char *flagset_parse_rule(struct span text, struct span project, struct arena *arena,
                               struct buf *out)
{
    char why[FLAG_WHY_MAX];
    struct fval rule;
    struct buf b;
    size_t n = 0;
    bool valid = true;
    buf_open(&b, arena->alloc);
    for (struct span rest = text; rest.data && valid;) {
        buf_text(&b, n++ ? "," : "");
        valid = parse_condition(cut(&rest, SPAN(" and ")), project, arena, &b);
    }
    struct span json = arena_take(arena, &b);
    json = n > 1 ? ARENA_JOIN(arena, SPAN("{\"and\":["), json, SPAN("]}")) : json;
    buf_span(out, json);
    if (valid && fval_read(json, arena, &rule, why) == ERR_OK &&
        rule_validate(&rule, BUCKET_FLAGD2, arena, why) == ERR_OK)
        return NULL;
    return arena_format(
        arena,
        "\"%.*s\" is not a rule such as 'country in DE,AT and plan = pro'. Use =, !=, in, "
        "starts-with, ends-with, or < <= > >= for numbers and versions (dates: < >=). "
        "Put a value with spaces or signs in double quotes. For \"or\", give several rules",
        SPAN_ARG(utf8_truncate(text, 100)));
}

const char *flagset_describe_rule(const struct fval *rule, struct arena *arena)
{
    const struct fval *versions = flagset_arguments(rule, "sem_ver"), *list = versions, *name;
    const struct comparison *c = comparisons;
    const struct fval *negated = flagset_arguments(rule, "!");
    const struct fval *segment = fval_find(negated && negated->n ? negated->items : rule, SPAN("$ref"));
    struct buf b;
    if (segment)
        return arena_format(arena, span_contains(fval_span(segment), SPAN(".")) ? "%ssegment %.*s" : "%ssegment \"%.*s\"", negated ? "not " : "", SPAN_ARG(fval_span(segment)));
    while (c->word && !(versions ? list->n == 3 && span_is(fval_span(&list->items[1]), c->word)
                                 : (list = flagset_arguments(rule, c->operation)) && list->n == 2))
        c++;
    if (!c->word || !(name = fval_find(list->items, SPAN("var"))) || name->type != FVAL_TEXT)
        return NULL;
    const struct fval *last = &list->items[list->n - 1];
    bool many = last->type == FVAL_LIST;
    buf_open(&b, arena->alloc);
    buf_format(&b, "%.*s %.*s", SPAN_ARG(fval_span(name)), SPAN_ARG(trimmed(span_text(c->word))));
    for (uint32_t i = 0; i < (many ? last->n : 1); i++) {
        const struct fval *v = many ? &last->items[i] : last;
        char number[NUMBER_TEXT_MAX];
        if (i && v->type == FVAL_NUMBER && v[-1].type == FVAL_TEXT && /* see list_of */
            span_equal(fval_span(&v[-1]), span_of(number, number_text(v->number, number))))
            continue;
        buf_text(&b, i ? ", " : " ");
        v->type == FVAL_TEXT ? buf_span(&b, fval_span(v)) : fval_write(v, &b);
    }
    return arena_take_text(arena, &b);
}

const char *flagset_parse_rules(const struct jdoc *texts, struct span project, struct arena *arena,
                                struct span *out)
{
    const char *refusal = NULL;
    struct buf b;
    if (!jdoc_is(texts, JDOC_ARRAY) || !texts->n)
        return "rules must be a list of at least one string";
    buf_open(&b, arena->alloc);
    buf_text(&b, texts->n > 1 ? "{\"or\":[" : "");
    for (uint32_t i = 0; i < texts->n && !refusal; i++) {
        buf_text(&b, i ? "," : "");
        refusal = texts->items[i].type != JDOC_STRING || !texts->items[i].text.len
                      ? "each rule must be a string that is not empty"
                      : flagset_parse_rule(texts->items[i].text, project, arena, &b);
    }
    buf_text(&b, texts->n > 1 ? "]}" : "");
    *out = arena_take(arena, &b);
    return refusal;
}

static struct span describe_all(const struct fval *rule, struct arena *arena)
{
    const struct fval *all = flagset_arguments(rule, "and");
    struct span text = SPAN_NONE;
    for (uint32_t i = 0; i < (all ? all->n : 1); i++) {
        const char *one = flagset_describe_rule(all ? &all->items[i] : rule, arena);
        if (!one)
            return SPAN_NONE;
        text = ARENA_JOIN(arena, text, span_text(i ? " and " : ""), span_text(one));
    }
    return text;
}

const struct span *flagset_describe_rules(const struct fval *condition, struct span project,
                                          struct arena *arena, size_t *n)
{
    const struct fval *any = flagset_arguments(condition, "or");
    *n = any ? any->n : 1;
    struct span *texts = ARENA_ARRAY(arena, struct span, *n + 1);
    for (size_t i = 0; i < *n; i++) {
        const struct fval *rule = any ? &any->items[i] : condition;
        char why[FLAG_WHY_MAX];
        struct fval again;
        struct buf b;
        texts[i] = describe_all(rule, arena);
        buf_open(&b, arena->alloc);
        bool valid = texts[i].len && !flagset_parse_rule(texts[i], project, arena, &b);
        if (fval_read(arena_take(arena, &b), arena, &again, why) != ERR_OK || !valid ||
            !fval_same(rule, &again))
            *n = 0;
    }
    return texts;
}
