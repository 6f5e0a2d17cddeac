/* Translates JSONLogic's control flow, comparisons, loops and shared rules. It also adds up the
 * most steps and memory that core/flag can need for them. */
#include "core/flagrule/flagrule_int.h"

enum { WORK_MAX = 4 * FLAG_VALUES_MAX, WORK_BYTES = 16 }; /* see translation.work */

void translate_charge(struct translation *t, double bytes)
{
    t->steps += t->times * bytes / STEP_BYTES;
}

void translate_allocate(struct translation *t, double bytes)
{
    t->kept_bytes += bytes + 16; /* the alignment of run_alloc */
    if (t->kept_bytes > t->peak_bytes)
        t->peak_bytes = t->kept_bytes;
}

static const struct expr **translate_args(struct translation *t, const struct rule *rule)
{
    const struct expr **args = EXPR_ARRAY(t->arena, rule->n);
    for (uint32_t i = 0; i < rule->n; i++)
        args[i] = translate(t, &rule->args[i]);
    return args;
}

static const struct expr *translate_list(struct translation *t, const struct rule *rule)
{
    const struct expr **args = translate_args(t, rule);
    translate_allocate(t, (double)sizeof(struct fval) * (rule->n + 1));
    for (uint32_t i = 0; i < rule->n; i++) /* "merge" would flatten an item that is a list. */
        args[i] = expr_if(
            t->arena, EXPRS(expr_has_type(t->arena, args[i], TYPE_LIST), &expr_unusual, args[i]));
    struct expr *e = expr_new(t->arena, "merge", TYPE_LIST, args, rule->n);
    e->items = rule->n;
    return e;
}

/* ---- control ---- */

/* core/flagset/document.c marks a percentage with this variable. */
static bool is_key_marker(const struct rule *rule)
{
    return rule->op && rule->op->eager == op_var && rule->n == 1 &&
           rule_is_literal(&rule->args[0]) &&
           span_is(fval_span(&rule->args[0].value), "$flagd.needsTargetingKey");
}

static const struct expr *translate_if(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    if (rule->n == 3 && !t->in_loop && t->flag && is_key_marker(&rule->args[0])) {
        const struct expr *split = translate(t, &rule->args[2]);
        return expr_if(a, EXPRS(expr_has_targeting_key(a), split,
                                split->traits & MAY_FAIL ? &expr_remote : &expr_no_key));
    }
    const struct expr **args = EXPR_ARRAY(a, rule->n);
    double most_bytes = 0;
    bool is_source = t->in_loop_source;
    args[rule->n] = &expr_null;
    for (uint32_t i = 0; i < rule->n; i++) {
        double before = t->kept_bytes;
        t->in_loop_source = is_source && (i % 2 || i + 1 == rule->n);
        args[i] = translate(t, &rule->args[i]);
        most_bytes = t->kept_bytes > most_bytes ? t->kept_bytes : most_bytes;
        if (i % 2) /* Only one branch runs. */
            t->kept_bytes = before;
    }
    t->kept_bytes = most_bytes > t->kept_bytes ? most_bytes : t->kept_bytes;
    return expr_if(a, args, rule->n | 1);
}

static const struct expr *translate_and(struct translation *t, const struct rule *rule)
{
    return expr_and(t->arena, translate_args(t, rule), rule->n);
}

struct alternative {
    struct arena *arena;
    const struct expr *otherwise;
};

static const struct expr *or_else(void *context, const struct expr *e)
{
    const struct alternative *x = context;
    return expr_or(x->arena, EXPRS(e, x->otherwise));
}

static const struct expr *translate_or(struct translation *t, const struct rule *rule)
{
    const struct expr **args = translate_args(t, rule);
    /* A rollout wraps a rule in this way. Its branches stay results of the flag. */
    bool is_rollout = rule->n == 2 && !args[1]->op && args[0]->traits & HAS_NO_KEY;
    *t->work += is_rollout ? args[0]->size / WORK_BYTES : 0;
    if (is_rollout)
        return expr_map_branches(t->arena, args[0], or_else,
                                 &(struct alternative){ t->arena, args[1] });
    return expr_or(t->arena, args, rule->n);
}

static const struct expr *translate_coalesce(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    const struct expr **values = translate_args(t, rule), **args = EXPR_ARRAY(a, 2 * rule->n);
    size_t n = 0;
    for (uint32_t i = 0; i < rule->n; i++) {
        if (i + 1 < rule->n)
            args[n++] = expr_not(a, expr_has_type(a, values[i], TYPE_NULL));
        args[n++] = values[i];
    }
    return n ? expr_if(a, args, n) : &expr_null;
}

/* ---- comparisons ---- */

const struct expr *expr_compare(struct arena *a, struct span how, const struct expr *x,
                                const struct expr *y)
{
    if (how.data[0] == '>')
        return expr_call(a, how.len == 1 ? "<" : "<=", TYPE_BOOLEAN, EXPRS(y, x));
    if (how.data[0] == '<')
        return expr_call(a, how.len == 1 ? "<" : "<=", TYPE_BOOLEAN, EXPRS(x, y));
    const struct expr *equal = expr_call(a, how.len == 3 ? "===" : "==", TYPE_BOOLEAN, EXPRS(x, y));
    return how.data[0] == '!' ? expr_not(a, equal) : equal;
}

static const struct expr *translate_comparison(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    struct span how = span_text(rule->op->name);
    double kept_bytes = t->kept_bytes;
    const struct expr **args = translate_args(t, rule);
    t->kept_bytes = kept_bytes;
    for (uint32_t i = 0; i + 1 < rule->n; i++) {
        const struct expr *x = i ? expr_repeatable(args[i]) : args[i], *y = args[i + 1];
        translate_charge(t, x->bytes + y->bytes);
        args[i] = expr_compare(a, how, x, y);
    }
    return expr_and(a, args, rule->n - 1);
}

/* True for a constant, and for a field of the context without a computed default. */
static bool is_plain(const struct rule *rule)
{
    bool plain = rule->op && (rule->op->eager == op_var || rule->op->eager == op_val);
    for (uint32_t i = 0; plain && i < rule->n; i++)
        plain = rule_is_literal(&rule->args[i]);
    return plain || rule_is_literal(rule);
}

/* Translates only {"try": [COMPARISON, false]}, which the importers write. The format's comparisons
 * already give false for values that cannot be compared. */
static const struct expr *translate_try(struct translation *t, const struct rule *rule)
{
    const struct rule *test = rule->args;
    bool fits = rule->n == 2 && rule_is_literal(&rule->args[1]) &&
                rule->args[1].value.type == FVAL_FALSE && test->op &&
                memchr("=<>", test->op->name[0], 3);
    for (uint32_t i = 0; fits && i < test->n; i++)
        fits = is_plain(&test->args[i]);
    t->steps += t->times;
    return fits ? translate(t, test) : &expr_remote;
}

/* ---- loops ---- */

static const struct expr *translate_loop(struct translation *t, const struct rule *rule)
{
    struct translation outer = *t;
    t->in_loop_source = true;
    const struct expr *list = translate(t, &rule->args[0]);
    double list_bytes = t->kept_bytes;
    t->in_loop_source = false;
    t->in_loop = true;
    t->times *= list->items;
    const struct expr *test = expr_test(translate(t, &rule->args[1]));
    translate_allocate(t, (t->kept_bytes - list_bytes) * list->items);
    t->in_loop_source = outer.in_loop_source;
    t->in_loop = outer.in_loop;
    t->times = outer.times;
    t->kept_bytes = outer.kept_bytes;
    const struct expr *e = expr_new(t->arena, rule->op->lazy == op_all ? "all" : "some",
                                    TYPE_BOOLEAN, EXPRS(list, test));
    return rule->op->lazy == op_none ? expr_not(t->arena, e) : e;
}

/* ---- operations that flagd does not have ---- */

static const struct expr *translate_unary(struct translation *t, const struct rule *rule)
{
    if (!rule->n)
        return &expr_remote;
    const char *op = rule->op->name;
    const struct expr *arg = translate(t, &rule->args[0]);
    translate_charge(t, arg->bytes * STEP_PARSE_COST);
    if (rule->op->lazy == op_lower) {
        translate_allocate(t, arg->bytes);
        return expr_call(t->arena, op, TYPE_STRING | (arg->types == TYPE_STRING ? 0 : TYPE_NULL),
                         &arg, 1);
    }
    if (rule->op->lazy != op_type)
        return expr_call(t->arena, op, TYPE_NUMBER | TYPE_NULL, &arg, 1);
    struct expr *e = expr_new(t->arena, op, TYPE_STRING, &arg, 1);
    e->bytes = sizeof("boolean");
    return e;
}

static const struct expr *translate_random(struct translation *t, const struct rule *rule)
{
    (void)rule;
    struct expr *e = expr_new(t->arena, "random", TYPE_NUMBER, NULL, 0);
    e->traits = IS_RANDOM;
    return e;
}

static const struct {
    const char *name;
    const struct expr *(*translate)(struct translation *t, const struct rule *rule);
} lazy_operations[] = {
    { "if", translate_if },          { "?:", translate_if },
    { "and", translate_and },        { "or", translate_or },
    { "??", translate_coalesce },    { "try", translate_try },
    { "==", translate_comparison },  { "!=", translate_comparison },
    { "===", translate_comparison }, { "!==", translate_comparison },
    { "<", translate_comparison },   { "<=", translate_comparison },
    { ">", translate_comparison },   { ">=", translate_comparison },
    { "some", translate_loop },      { "all", translate_loop },
    { "none", translate_loop },      { "fractional", translate_fractional },
    { "split", translate_split },    { "matches", translate_matches },
    { "lower", translate_unary },    { "time", translate_unary },
    { "ipv4", translate_unary },     { "type", translate_unary },
    { "random", translate_random },
};

static const struct expr *translate_inline(struct translation *t, const struct rule *rule)
{
    /* This is the rule's own step, and one for rounding, lookups and the text of a number. */
    t->steps += t->times * (rule->op ? 2 : 1);
    if (++*t->work > t->work_max)
        return &expr_remote;
    if (rule_is_literal(rule)) {
        const struct expr *e = expr_constant(t->arena, rule->value);
        *t->work += e->size / WORK_BYTES;
        return e;
    }
    if (!rule->op)
        return translate_list(t, rule);
    if (rule->n < rule->op->min && !rule->dynamic)
        return &expr_remote;
    if (rule->op->eager)
        return translate_eager(t, rule);
    for (size_t i = 0; i < sizeof(lazy_operations) / sizeof(lazy_operations[0]); i++)
        if (strcmp(rule->op->name, lazy_operations[i].name) == 0)
            return lazy_operations[i].translate(t, rule);
    return &expr_remote;
}

/* ---- shared rules ---- */

static const struct shared_summary *summarize(struct shared_translations *shared, size_t index)
{
    struct shared_summary *s = &shared->summaries[index];
    if (s->expr)
        return s;
    /* Beyond the limit, a rule is left to the flags that use it. */
    struct translation t = { .arena = shared->arena,
                             .shared = shared,
                             .times = 1,
                             .work = &shared->work,
                             .work_max = WORK_MAX };
    const struct rule *rule = shared_rules_compile(shared->rules, index);
    const struct expr *e = rule ? translate(&t, rule) : &expr_remote;
    *s = (struct shared_summary){ e,       true,         t.needs_caller || shared->work > WORK_MAX,
                                  t.steps, t.kept_bytes, t.peak_bytes };
    return s;
}

const struct expr *translate_shared(struct shared_translations *shared, size_t index)
{
    if (!shared->summaries[index].is_sent)
        return NULL;
    const struct shared_summary *s = summarize(shared, index);
    return s->needs_caller || !s->expr->op || !s->expr->types ? NULL : s->expr;
}

const struct expr *translate(struct translation *t, const struct rule *rule)
{
    size_t index = rule->shared - 1U;
    if (!rule->shared || t->frugal || !translate_shared(t->shared, index))
        return translate_inline(t, rule);
    const struct shared_summary *s = summarize(t->shared, index);
    double kept_bytes = t->kept_bytes + s->kept_bytes;
    t->steps += t->times * s->steps;
    translate_allocate(t, s->peak_bytes);
    t->kept_bytes = kept_bytes;
    struct expr *e = expr_new(t->arena, "shared", s->expr->types,
                              EXPRS(expr_string(t->arena, t->shared->named->members[index].name)));
    e->traits = s->expr->traits & (MAY_FAIL | IS_RANDOM | HAS_REMOTE);
    e->bytes = s->expr->bytes;
    e->items = s->expr->items;
    return e;
}

/* A rule often exceeds the limits only for contexts that hardly occur. So a second, frugal attempt
 * gives up at a loop over a list from the context, and at a pattern on a long text. */
const struct expr *translate_within_limits(struct translation *t, const struct rule *rule)
{
    for (int attempt = 0; attempt < 2; attempt++) {
        t->frugal = attempt > 0;
        t->times = 1;
        t->work_max = *t->work + WORK_MAX;
        t->steps = t->kept_bytes = t->peak_bytes = 0;
        const struct expr *e = translate(t, rule);
        if (t->steps <= FLAG_STEPS_MAX && t->peak_bytes <= FLAG_SCRATCH_BYTES)
            return e;
    }
    t->steps = 0;
    return &expr_remote;
}
