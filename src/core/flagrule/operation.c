/* Translates the operations that get the values of all their arguments; see core/flag/operator.c.
 */
#include "core/flagrule/flagrule_int.h"

struct operands {
    const char *op;
    const struct expr *const *args;
    uint32_t n;
};

/* ---- variables ---- */

static bool is_name(const struct expr *e)
{
    return !e->op && e->types == TYPE_STRING && e->bytes <= CONTEXT_STRING_CHARS;
}

/* The server adds the object "$flagd" to the context, but not to the item of a loop. */
static const struct expr *own_variable(struct translation *t, const struct fval *names, uint32_t n,
                                       const struct expr *fallback)
{
    struct span name = n > 1 ? fval_span(&names[1]) : SPAN_NONE;
    t->needs_caller = true;
    if (!t->flag || n != 2 || span_is(name, "needsTargetingKey"))
        return &expr_remote;
    if (span_is(name, "flagKey"))
        return expr_string(t->arena, t->flag->name);
    if (span_is(name, "timestamp"))
        return expr_new(t->arena, "now", TYPE_NUMBER, NULL, 0);
    return fallback ? fallback : &expr_null;
}

static const struct expr *look_up(struct translation *t, const struct fval *names, uint32_t n,
                                  const struct expr *fallback)
{
    struct arena *a = t->arena;
    t->steps += t->times * n;
    /* The server computes the fallback even if it is not needed. */
    if (fallback && fallback->traits & MAY_FAIL)
        return &expr_remote;
    if (!t->in_loop && n && span_is(fval_span(&names[0]), "$flagd"))
        return own_variable(t, names, n, fallback);
    const struct expr *e = expr_var(a, names, n, fallback);
    if (!t->frugal || !t->in_loop_source)
        return e;
    return expr_new(a, "if", TYPE_ANY - TYPE_LIST,
                    EXPRS(expr_has_type(a, e, TYPE_LIST), &expr_unusual, e));
}

/* Looks up a path such as "org.id". */
static const struct expr *var(struct translation *t, struct operands x)
{
    if (x.n > 2 || (x.n && !is_name(x.args[0])))
        return &expr_remote;
    struct span s = x.n ? fval_span(&x.args[0]->value) : SPAN_NONE;
    uint32_t n = 0;
    size_t dots = 0;
    for (size_t i = 0; i < s.len; i++)
        dots += s.data[i] == '.';
    struct fval *names = ARENA_ARRAY(t->arena, struct fval, dots + 1);
    while (s.len) {
        const uint8_t *dot = memchr(s.data, '.', s.len);
        names[n] = fval_of(span_of(s.data, dot ? (size_t)(dot - s.data) : s.len));
        s = span_from(s, names[n++].n + (dot != NULL));
    }
    return look_up(t, names, n, x.n > 1 ? x.args[1] : NULL);
}

static const struct expr *val(struct translation *t, struct operands x)
{
    struct fval *names = ARENA_ARRAY(t->arena, struct fval, x.n + 1);
    for (uint32_t i = 0; i < x.n; i++) {
        if (!is_name(x.args[i]))
            return &expr_remote;
        names[i] = x.args[i]->value;
    }
    return look_up(t, names, x.n, NULL);
}

/* ---- numbers, texts and lists ---- */

static const struct expr *negation(struct translation *t, struct operands x)
{
    if (x.n != 1)
        return &expr_remote;
    return x.op[1] ? expr_truth(t->arena, x.args[0]) : expr_not(t->arena, x.args[0]);
}

static const struct expr *arithmetic(struct translation *t, struct operands x)
{
    struct arena *a = t->arena;
    const struct expr *e =
        x.n > 1 ? x.args[0] : expr_number(a, x.op[0] == '*' || x.op[0] == '/' ? 1 : 0);
    for (uint32_t i = x.n > 1; i < x.n; i++) {
        struct expr *step = expr_new(a, x.op, TYPE_NUMBER, EXPRS(e, x.args[i]));
        step->traits |= MAY_FAIL;
        e = step;
    }
    return e;
}

static const struct expr *cat(struct translation *t, struct operands x)
{
    double bytes = 0;
    for (uint32_t i = 0; i < x.n; i++)
        bytes += x.args[i]->bytes + (x.args[i]->types == TYPE_STRING ? 0 : NUMBER_TEXT_MAX);
    translate_allocate(t, bytes + (double)sizeof(struct span) * (x.n + 1));
    if (x.n == 1 && x.args[0]->types == TYPE_STRING)
        return x.args[0];
    struct expr *e = expr_new(t->arena, "cat", TYPE_STRING, x.args, x.n);
    e->bytes = bytes;
    return e;
}

static const struct expr *merge(struct translation *t, struct operands x)
{
    struct expr *e = expr_new(t->arena, "merge", TYPE_LIST, x.args, x.n);
    e->items = 0;
    for (uint32_t i = 0; i < x.n; i++)
        e->items += x.args[i]->items > 1 ? x.args[i]->items : 1;
    translate_allocate(t, (double)sizeof(struct fval) * (e->items + 1));
    translate_charge(t, e->items * STEP_ITEM_BYTES);
    return e;
}

static const struct expr *in(struct translation *t, struct operands x)
{
    if (x.n != 2)
        return &expr_remote;
    const struct expr *needle = x.args[0], *list = x.args[1];
    bool scalars = !list->op && list->types == TYPE_LIST;
    double compared = scalars ? (double)list->size : list->items * needle->bytes;
    for (uint32_t i = 0; scalars && i < list->value.n; i++)
        scalars = list->value.items[i].type < FVAL_LIST;
    translate_charge(t, list->bytes * STEP_PARSE_COST + list->items * STEP_ITEM_BYTES +
                            compared / 64 * STEP_ITEM_BYTES);
    return expr_call(t->arena, scalars ? "one_of" : "in", TYPE_BOOLEAN,
                     EXPRS(needle, scalars ? expr_bare(t->arena, list->value) : list));
}

static const struct expr *edge(struct translation *t, struct operands x)
{
    return x.n == 2 ? expr_call(t->arena, x.op, TYPE_BOOLEAN | TYPE_NULL, x.args, 2) : &expr_remote;
}

static const struct expr *sem_ver(struct translation *t, struct operands x)
{
    return x.n == 3 ? translate_sem_ver(t, x.args) : &expr_remote;
}

static const struct expr *version(struct translation *t, struct operands x)
{
    return x.n == 4 ? translate_version(t, x.args) : &expr_remote;
}

static const struct operation {
    const char *name;
    const struct expr *(*translate)(struct translation *t, struct operands x);
} operations[] = {
    { "var", var },          { "val", val },        { "!", negation },      { "!!", negation },
    { "+", arithmetic },     { "-", arithmetic },   { "*", arithmetic },    { "/", arithmetic },
    { "%", arithmetic },     { "cat", cat },        { "merge", merge },     { "in", in },
    { "starts_with", edge }, { "ends_with", edge }, { "sem_ver", sem_ver }, { "version", version },
};

static const struct expr *apply(struct translation *t, const struct operator* op, struct operands x)
{
    const struct operation *o = operations, *end = o + sizeof(operations) / sizeof(operations[0]);
    while (o < end && strcmp(o->name, op->name) != 0)
        o++;
    if (o == end || x.n < op->min)
        return &expr_remote;
    for (uint32_t i = 0; i < x.n; i++) {
        translate_charge(t, STEP_ITEM_BYTES + x.args[i]->bytes);
        if (x.args[i]->types & TYPE_NUMBER && op->eager != op_var)
            translate_allocate(t, NUMBER_TEXT_MAX);
    }
    if (x.n > 4)
        translate_allocate(t, (double)sizeof(struct fval) * x.n);
    return o->translate(t, x);
}

const struct expr *translate_eager(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    const struct expr **args = EXPR_ARRAY(a, rule->n);
    double kept_bytes = t->kept_bytes;
    for (uint32_t i = 0; i < rule->n; i++)
        args[i] = translate(t, &rule->args[i]);
    const struct expr *e = apply(t, rule->op, (struct operands){ rule->op->name, args, rule->n });
    /* In {"!": rule}, a list that the rule gives is taken as the arguments. */
    if (rule->dynamic && args[0]->types & TYPE_LIST)
        e = expr_if(a, EXPRS(expr_has_type(a, args[0], TYPE_LIST), &expr_unusual, e));
    if (!(e->types & (TYPE_STRING | TYPE_LIST | TYPE_OBJECT)))
        t->kept_bytes = kept_bytes;
    return e;
}
