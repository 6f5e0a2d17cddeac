/* Translates the operations that get the values of all their arguments; see core/flag/operator.c.
 */
#include "core/flagrule/flagrule_int.h"

struct operands {
    const char *op;
    const struct expr *const *args;
    uint32_t n;
};

/* ---- variables ---- */

/* Sets *out to the text of a constant. Returns false if `e` is no constant. */
static bool constant_text(struct translation *t, const struct expr *e, struct span *out)
{
    struct run r;
    if (e->op)
        return false;
    run_open(&r, t->shared->scratch);
    *out = arena_copy(t->arena, run_text(&r, &e->value));
    return true;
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
    if (t->root == ROOT_ERROR || (fallback && fallback->traits & MAY_FAIL))
        return &expr_remote;
    if (t->root == ROOT_CONTEXT && n && span_is(fval_span(&names[0]), "$flagd"))
        return own_variable(t, names, n, fallback);
    const struct expr *e = expr_var(a, names, n, fallback);
    if (!t->frugal || !t->in_loop_source)
        return e;
    return expr_new(a, "if", TYPE_ANY - TYPE_LIST,
                    EXPRS(expr_has_type(a, e, TYPE_LIST), &expr_unusual, e));
}

/* Looks up a path such as "org.id". */
static const struct expr *look_up_path(struct translation *t, const struct expr *path,
                                       const struct expr *fallback)
{
    struct span s;
    uint32_t n = 0;
    if (!constant_text(t, path, &s) || s.len > CONTEXT_STRING_CHARS)
        return &expr_remote;
    size_t dots = 0;
    for (size_t i = 0; i < s.len; i++)
        dots += s.data[i] == '.';
    struct fval *names = ARENA_ARRAY(t->arena, struct fval, dots + 1);
    while (s.len) {
        const uint8_t *dot = memchr(s.data, '.', s.len);
        names[n] = fval_of(span_of(s.data, dot ? (size_t)(dot - s.data) : s.len));
        s = span_from(s, names[n++].n + (dot != NULL));
    }
    return look_up(t, names, n, fallback);
}

static const struct expr *var(struct translation *t, struct operands x)
{
    return x.n > 2 ? &expr_remote
                   : look_up_path(t, x.n ? x.args[0] : &expr_null, x.n > 1 ? x.args[1] : NULL);
}

static const struct expr *look_up_names(struct translation *t, struct operands x,
                                        const struct expr *fallback)
{
    struct fval *names = ARENA_ARRAY(t->arena, struct fval, x.n + 1);
    for (uint32_t i = 0; i < x.n; i++) {
        struct span name;
        if (x.args[i]->types & (TYPE_LIST | TYPE_NULL) || !constant_text(t, x.args[i], &name))
            return &expr_remote;
        names[i] = fval_of(name);
    }
    return look_up(t, names, x.n, fallback);
}

static const struct expr *val(struct translation *t, struct operands x)
{
    return look_up_names(t, x, NULL);
}

/* Only the type of an absent field depends on the fallback. */
static const struct expr *exists(struct translation *t, struct operands x)
{
    const struct expr *types[] = { look_up_names(t, x, NULL), look_up_names(t, x, &expr_false) };
    for (int i = 0; i < 2; i++)
        types[i] = expr_call(t->arena, "type", TYPE_STRING, &types[i], 1);
    return expr_call(t->arena, "===", TYPE_BOOLEAN, types, 2);
}

static const struct expr *missing(struct translation *t, struct operands x)
{
    static const struct fval blanks[] = { { .type = FVAL_NULL },
                                          { .type = FVAL_TEXT, .text = (const uint8_t *)"" } };
    struct arena *a = t->arena;
    const struct expr **args = EXPR_ARRAY(a, x.n);
    const struct expr *none = expr_constant(a, (struct fval){ .type = FVAL_LIST });
    const struct expr *blank =
        expr_bare(a, (struct fval){ .type = FVAL_LIST, .n = 2, .items = blanks });
    for (uint32_t i = 0; i < x.n; i++) {
        if (x.args[i]->types != TYPE_STRING)
            return &expr_remote;
        const struct expr *value = look_up_path(t, x.args[i], NULL);
        args[i] = expr_if(
            a, EXPRS(expr_call(a, "one_of", TYPE_BOOLEAN, EXPRS(value, blank)), x.args[i], none));
    }
    struct expr *e = expr_new(a, "merge", TYPE_LIST, args, x.n);
    e->items = x.n;
    translate_allocate(t, (double)sizeof(struct fval) * (x.n + 1));
    return x.n ? e : none;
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
    const struct expr **checks = EXPR_ARRAY(a, x.n);
    const struct expr *e =
        x.n > 1 ? x.args[0] : expr_number(a, x.op[0] == '*' || x.op[0] == '/' ? 1 : 0);
    for (uint32_t i = x.n > 1; i < x.n; i++) {
        struct expr *step = expr_new(a, x.op, TYPE_NUMBER, EXPRS(e, x.args[i]));
        step->traits |= MAY_FAIL;
        e = step;
    }
    for (uint32_t i = 0; t->trying && i < x.n; i++)
        checks[i] = expr_has_number(a, x.args[i]);
    return t->trying ? expr_if(a, EXPRS(expr_and(a, checks, x.n), e, &expr_throw)) : e;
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
    bool reads_root;
} operations[] = {
    { "var", var, true },           { "val", val, true },           { "exists", exists, true },
    { "missing", missing, true },   { "missing_some", NULL, true }, { "!", negation, false },
    { "!!", negation, false },      { "+", arithmetic, false },     { "-", arithmetic, false },
    { "*", arithmetic, false },     { "/", arithmetic, false },     { "%", arithmetic, false },
    { "cat", cat, false },          { "merge", merge, false },      { "in", in, false },
    { "starts_with", edge, false }, { "ends_with", edge, false },   { "sem_ver", sem_ver, false },
    { "version", version, false },  { "substr", NULL, false },      { "max", NULL, false },
    { "min", NULL, false },         { "throw", NULL, false },
};

/* Lets core/flag compute an operation on constants. */
static const struct expr *compute(struct translation *t, const struct operator* op,
                                  struct operands x)
{
    struct fval *values = ARENA_ARRAY(t->arena, struct fval, x.n + 1), result;
    struct run r;
    run_open(&r, t->shared->scratch);
    for (uint32_t i = 0; i < x.n; i++)
        values[i] = x.args[i]->value;
    if (!op->eager(&r, values, x.n, NULL, &result))
        return r.steps < 0 ? &expr_remote : &expr_throw;
    t->steps += t->times * (double)(FLAG_STEPS_MAX - r.steps);
    translate_allocate(t, (double)r.used);
    if (result.type == FVAL_TEXT)
        result = fval_of(arena_copy(t->arena, fval_span(&result)));
    if (result.type == FVAL_LIST && result.n)
        result.items = memcpy(ARENA_ARRAY(t->arena, struct fval, result.n), result.items,
                              result.n * sizeof(struct fval));
    return expr_constant(t->arena, result);
}

static const struct expr *apply(struct translation *t, const struct operator* op, struct operands x)
{
    const struct operation *o = operations, *end = o + sizeof(operations) / sizeof(operations[0]);
    bool constant = true;
    while (o < end && strcmp(o->name, op->name) != 0)
        o++;
    if (o == end || x.n < op->min)
        return &expr_remote;
    for (uint32_t i = 0; i < x.n; i++) {
        constant &= !x.args[i]->op;
        translate_charge(t, STEP_ITEM_BYTES + x.args[i]->bytes);
        if (x.args[i]->types & TYPE_NUMBER && op->eager != op_var)
            translate_allocate(t, NUMBER_TEXT_MAX);
    }
    if (x.n > 4)
        translate_allocate(t, (double)sizeof(struct fval) * x.n);
    if (constant && !o->reads_root)
        return compute(t, op, x);
    return o->translate ? o->translate(t, x) : &expr_remote;
}

/* In {"!": rule}, a list that the rule gives is taken as the arguments. That does not matter for
 * the names that "missing" gives, because they are true. */
static bool may_spread(const struct rule *rule, const struct expr *arg)
{
    const struct rule *inner = &rule->args[0];
    bool lists_names = inner->op && inner->op->eager == op_missing;
    for (uint32_t i = 0; lists_names && i < inner->n; i++)
        lists_names = rule_is_literal(&inner->args[i]) && fval_true(&inner->args[i].value);
    return arg->types & TYPE_LIST && !(lists_names && rule->op->name[0] == '!');
}

const struct expr *translate_eager(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    const struct expr **args = EXPR_ARRAY(a, rule->n);
    double kept_bytes = t->kept_bytes;
    for (uint32_t i = 0; i < rule->n; i++)
        args[i] = translate(t, &rule->args[i]);
    const struct expr *e = apply(t, rule->op, (struct operands){ rule->op->name, args, rule->n });
    if (rule->dynamic && may_spread(rule, args[0]))
        e = expr_if(a, EXPRS(expr_has_type(a, args[0], TYPE_LIST), &expr_unusual, e));
    if (!(e->types & (TYPE_STRING | TYPE_LIST | TYPE_OBJECT)))
        t->kept_bytes = kept_bytes;
    return e;
}
