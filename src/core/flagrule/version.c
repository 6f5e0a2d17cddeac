/* Translates comparisons of versions into comparisons of strings that sort as the versions do. */
#include "core/flagrule/flagrule_int.h"

enum { PART_DIGITS = 15, GROWTHBOOK_PADDING = 6 };

static bool is_comparison(struct span how)
{
    return span_is(how, "=") || span_is(how, "!=") || span_is(how, "<") || span_is(how, "<=") ||
           span_is(how, ">") || span_is(how, ">=");
}

static const struct expr *sort_key(struct translation *t, struct span style, const struct expr *e)
{
    struct buf key;
    translate_charge(t, e->bytes * STEP_PARSE_COST);
    if (e->op || e->types != TYPE_STRING || span_is(style, "growthbook"))
        return expr_call(t->arena, "version", TYPE_STRING | TYPE_NULL,
                         EXPRS(expr_string(t->arena, style), e));
    if (e->bytes > CONTEXT_STRING_CHARS)
        return &expr_remote;
    buf_open(&key, t->arena->alloc);
    bool valid = flag_version_sort_key(style, fval_span(&e->value), &key);
    struct span text = arena_take(t->arena, &key);
    return valid ? expr_string(t->arena, text) : &expr_null;
}

/* Gives null unless both are versions. */
static const struct expr *compare(struct arena *a, struct span how, const struct expr *x,
                                  const struct expr *y)
{
    if ((x->traits | y->traits) & MAY_FAIL && (x->op && y->op))
        return &expr_remote; /* The server evaluates both. */
    const struct expr *order = expr_compare(a, how, x, y);
    const struct expr *first = expr_repeatable(x->op ? x : y), *second = x->op ? y : x;
    const struct expr *e = expr_and(a, EXPRS(first, expr_repeatable(second), order));
    /* Null is neither equal to a string, nor before or after it. */
    bool has_constant = !second->op && second->types == TYPE_STRING;
    return has_constant && !span_is(how, "!=") ? expr_with_test(a, e, order) : e;
}

const struct expr *translate_sem_ver(struct translation *t, const struct expr *const *args)
{
    struct arena *a = t->arena;
    struct span how = fval_span(&args[1]->value);
    const struct expr *x = sort_key(t, SPAN("flagd"), args[0]);
    const struct expr *y = sort_key(t, SPAN("flagd"), args[2]);
    if (is_comparison(how))
        return compare(a, how, x, y);
    size_t parts = span_is(how, "^") ? 1 : span_is(how, "~") ? 2 : 0;
    if (!parts || y->op || y->types != TYPE_STRING)
        return &expr_remote;
    return expr_call(a, "starts_with", TYPE_BOOLEAN | TYPE_NULL,
                     EXPRS(x, expr_string(a, span_of(y->value.text, parts * PART_DIGITS))));
}

const struct expr *translate_version(struct translation *t, const struct expr *const *args)
{
    struct span style = fval_span(&args[0]->value), how = fval_span(&args[2]->value);
    bool is_growthbook = span_is(style, "growthbook");
    if (!is_comparison(how) ||
        !(is_growthbook || span_is(style, "launchdarkly") || span_is(style, "strict")))
        return &expr_remote;
    const struct expr *x = sort_key(t, style, args[1]), *y = sort_key(t, style, args[3]);
    if (!is_growthbook)
        return expr_truth(t->arena, compare(t->arena, how, x, y));
    translate_allocate(t, (args[1]->bytes + args[3]->bytes + 2 * NUMBER_TEXT_MAX) *
                              GROWTHBOOK_PADDING);
    return expr_compare(t->arena, how, x, y);
}
