/* Translates JSONLogic's control flow, comparisons, loops and shared rules. It also adds up the
 * most steps and memory that core/flag can need for them. */
#include "core/flagrule/flagrule_int.h"
#include <float.h>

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
    if (rule->n == 3 && t->root == ROOT_CONTEXT && t->flag && is_key_marker(&rule->args[0])) {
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
    t->work += is_rollout ? args[0]->size / 16 : 0;
    if (is_rollout)
        return expr_map_branches(t->arena, args[0], or_else,
                                 &(struct alternative){ t->arena, args[1] });
    return expr_or(t->arena, args, rule->n);
}

static const struct expr *translate_coalesce(struct translation *t, const struct rule *rule)
{
    const struct expr **args = translate_args(t, rule);
    const struct expr *e = rule->n ? args[rule->n - 1] : &expr_null;
    for (uint32_t i = rule->n; i-- > 1;)
        e = expr_if(t->arena,
                    EXPRS(expr_has_type(t->arena, args[i - 1], TYPE_NULL), e, args[i - 1]));
    return e;
}

static const struct expr *translate_try(struct translation *t, const struct rule *rule)
{
    const struct expr *e = &expr_remote;
    bool gives_false =
        rule->n == 2 && rule_is_literal(&rule->args[1]) && rule->args[1].value.type == FVAL_FALSE;
    struct translation outer = *t;
    t->trying++;
    t->lenient = gives_false ? &rule->args[0] : NULL;
    for (uint32_t i = 0; i < rule->n; i++) {
        const struct expr *next = translate(t, &rule->args[i]);
        t->work += e->traits & HAS_THROW ? e->size / 16 : 0;
        e = i ? expr_catch(t->arena, e, next) : next;
        t->root = ROOT_ERROR;
    }
    t->root = outer.root;
    t->lenient = NULL;
    t->trying--;
    return e;
}

/* ---- comparisons ---- */

const struct expr *expr_has_number(struct arena *a, const struct expr *e)
{
    double number;
    if (!e->op)
        return fval_number(&e->value, &number) ? &expr_true : &expr_false;
    if (!(e->types & (TYPE_STRING | TYPE_LIST | TYPE_OBJECT)))
        return &expr_true;
    return expr_call(a, "<=", TYPE_BOOLEAN, EXPRS(expr_repeatable(e), expr_number(a, DBL_MAX)));
}

static const struct expr *are_comparable(struct arena *a, const struct expr *x,
                                         const struct expr *y)
{
    const struct expr *texts = expr_and(a, EXPRS(expr_has_type(a, x, TYPE_NULL | TYPE_STRING),
                                                 expr_has_type(a, y, TYPE_NULL | TYPE_STRING)));
    return expr_or(a,
                   EXPRS(texts, expr_and(a, EXPRS(expr_has_number(a, x), expr_has_number(a, y)))));
}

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
    bool is_lenient = rule == t->lenient && how.data[0] != '!';
    double kept_bytes = t->kept_bytes;
    const struct expr **args = translate_args(t, rule);
    t->kept_bytes = kept_bytes;
    for (uint32_t i = 0; i + 1 < rule->n; i++) {
        const struct expr *x = i ? expr_repeatable(args[i]) : args[i], *y = args[i + 1];
        translate_charge(t, x->bytes + y->bytes);
        args[i] = expr_compare(a, how, x, y);
        if (t->trying && how.len < 3 && !is_lenient)
            args[i] = expr_if(a, EXPRS(are_comparable(a, x, y), args[i], &expr_throw));
    }
    return expr_and(a, args, rule->n - 1);
}

/* ---- loops ---- */

/* Translates the test of a loop that runs for each of `items` items. */
static const struct expr *translate_body(struct translation *t, const struct rule *rule,
                                         double items)
{
    struct translation outer = *t;
    t->root = ROOT_ITEM;
    t->times *= items;
    t->in_loop_source = false;
    const struct expr *test = expr_test(translate(t, rule));
    translate_allocate(t, (t->kept_bytes - outer.kept_bytes) * items);
    t->root = outer.root;
    t->times = outer.times;
    t->in_loop_source = outer.in_loop_source;
    return test;
}

/* Returns the list of a loop. If the rule filters a list, it returns that list and sets *filter. */
static const struct expr *translate_source(struct translation *t, const struct rule *rule,
                                           const struct expr **filter)
{
    bool filters = filter && rule->op && rule->op->lazy == op_filter && rule->n == 2;
    bool was_source = t->in_loop_source;
    t->in_loop_source = true;
    const struct expr *list = translate(t, filters ? &rule->args[0] : rule);
    t->in_loop_source = was_source;
    if (t->trying) /* "filter" accepts a null that is not a constant. */
        list = expr_if(t->arena, EXPRS(expr_has_type(t->arena, list, TYPE_LIST), list,
                                       filters ? &expr_unusual : &expr_throw));
    if (!filters)
        return list;
    translate_allocate(t, (double)sizeof(struct fval) * (list->items + 1));
    *filter = translate_body(t, &rule->args[1], list->items);
    /* The server filters all items first, and refuses the constant null as a filter. */
    return (*filter)->traits & MAY_FAIL || !(*filter)->op ? &expr_remote : list;
}

static const struct expr *translate_loop(struct translation *t, const struct rule *rule)
{
    struct arena *a = t->arena;
    bool is_all = rule->op->lazy == op_all;
    double kept_bytes = t->kept_bytes;
    const struct expr *filter = &expr_true;
    const struct expr *list = translate_source(t, &rule->args[0], is_all ? NULL : &filter);
    const struct expr *test = translate_body(t, &rule->args[1], list->items);
    t->kept_bytes = kept_bytes;
    const struct expr *e = expr_new(a, is_all ? "all" : "some", TYPE_BOOLEAN,
                                    EXPRS(list, expr_and(a, EXPRS(filter, test))));
    return rule->op->lazy == op_none ? expr_not(a, e) : e;
}

/* ---- operations that flagd does not have ---- */

static const struct expr *translate_unary(struct translation *t, const struct rule *rule)
{
    if (!rule->n)
        return &expr_throw;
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
    if (++t->work > t->work_max)
        return &expr_remote;
    if (!rule->op)
        return rule->dynamic ? translate_list(t, rule) : expr_constant(t->arena, rule->value);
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
    /* A rule that grows much by the rules that it copies is left to the flags that use it. */
    size_t work_max = 256 + 4 * shared->named->members[index].raw.len;
    struct translation t = {
        .arena = shared->arena, .shared = shared, .times = 1, .work_max = work_max
    };
    const struct rule *rule = shared_rules_compile(shared->rules, index);
    const struct expr *e = rule ? translate(&t, rule) : &expr_remote;
    *s = (struct shared_summary){ e, t.needs_caller || t.work > work_max, t.steps, t.kept_bytes,
                                  t.peak_bytes };
    return s;
}

const struct expr *translate_shared(struct shared_translations *shared, size_t index)
{
    const struct shared_summary *s = summarize(shared, index);
    return s->needs_caller || !s->expr->op || !s->expr->types ? NULL : s->expr;
}

const struct expr *translate(struct translation *t, const struct rule *rule)
{
    if (!rule->shared)
        return translate_inline(t, rule);
    size_t index = rule->shared - 1U;
    if (!t->shared->readable)
        return &expr_remote;
    const struct shared_summary *s = summarize(t->shared, index);
    if (rule_is_literal(rule) && !s->expr->op) {
        t->steps += t->times;
        return s->expr;
    }
    if (t->trying || t->frugal || !translate_shared(t->shared, index))
        return translate_inline(t, rule);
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
    enum { WORK_MAX = 4 * FLAG_VALUES_MAX };
    for (int attempt = 0; attempt < 2; attempt++) {
        t->frugal = attempt > 0;
        t->times = 1;
        t->work_max = t->work + WORK_MAX;
        t->steps = t->kept_bytes = t->peak_bytes = 0;
        const struct expr *e = translate(t, rule);
        if (t->steps <= FLAG_STEPS_MAX && t->peak_bytes <= FLAG_SCRATCH_BYTES)
            return e;
    }
    t->steps = 0;
    return &expr_remote;
}
