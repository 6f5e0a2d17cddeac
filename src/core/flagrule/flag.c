/* Compiles one flag: lists its possible results, and makes the rule that chooses one. It follows
 * `evaluate` in core/flag/flag.c. */
#include "core/flagrule/flagrule_int.h"
#include "base/text.h"
#include "wire/jdoc/jdoc.h"

enum { VARIANTS_MAX = 1000 }; /* They are looked up by a linear search. */

struct compiler {
    struct arena *arena;
    const struct flag *flag;
    struct buf results;
    uint32_t n_results;
    /* The index of each result that has been listed, by reason and variant, or by error. */
    const struct expr **indexes, *errors[FLAG_NO_TARGETING_KEY + 1];
    const struct expr *cases; /* of a "switch" over all values that choose a variant */
    bool has_blank;           /* A variant has the name "". */
    bool too_large;           /* The results are too large or too deep to send. */
};

/* A server-sent event must not contain a line break. Numbers keep all of their digits. */
static void write_compact(struct compiler *c, struct span json)
{
    bool quoted = false;
    int depth = 0;
    for (size_t i = 0; i < json.len; i++) {
        uint8_t byte = json.data[i];
        if (quoted || byte > ' ')
            buf_u8(&c->results, byte);
        if (quoted && byte == '\\')
            buf_u8(&c->results, json.data[++i]);
        quoted ^= byte == '"';
        if (!quoted)
            depth += (byte == '[' || byte == '{') - (byte == ']' || byte == '}');
        c->too_large |= depth > EXPR_DEPTH_MAX;
    }
}

static const struct expr *begin_result(struct compiler *c)
{
    buf_text(&c->results, c->n_results ? ",{" : "{");
    return expr_number(c->arena, c->n_results++);
}

static const struct expr *error_result(struct compiler *c, enum flag_error e, const char *detail)
{
    if (c->errors[e])
        return c->errors[e];
    c->errors[e] = begin_result(c);
    buf_format(&c->results, "\"errorCode\":\"%s\",\"errorDetails\":", flag_error_text(e));
    struct span text = span_text(detail);
    while (!utf8_valid(text)) /* It may have been cut inside a character. */
        text.len--;
    jdoc_write_text(text, &c->results);
    buf_u8(&c->results, '}');
    return c->errors[e];
}

static const struct expr *result(struct compiler *c, int variant, enum flag_reason reason)
{
    const struct flag *f = c->flag;
    const struct expr **index = &c->indexes[(variant + 1) * FLAG_FAILED + (int)reason];
    c->too_large |= c->results.len > FLAGRULE_BYTES_MAX;
    if (*index || c->too_large)
        return *index ? *index : &expr_remote;
    *index = begin_result(c);
    if (variant >= 0) {
        buf_text(&c->results, "\"value\":");
        write_compact(c, f->variants[variant].value);
        buf_text(&c->results, ",\"variant\":");
        jdoc_write_text(f->variants[variant].name, &c->results);
        buf_u8(&c->results, ',');
    }
    buf_format(&c->results, "\"reason\":\"%s\"", flag_reason_text(reason));
    if (f->metadata.len) {
        buf_text(&c->results, ",\"metadata\":");
        write_compact(c, f->metadata);
    }
    buf_u8(&c->results, '}');
    return *index;
}

/* Returns the result for a value of the targeting rule. */
static const struct expr *result_of_value(struct compiler *c, struct fval v)
{
    if (v.type == FVAL_NULL)
        return result(c, c->flag->first, FLAG_DEFAULT);
    int variant = flag_find_chosen_variant(c->flag, &v);
    return variant < 0 ? error_result(c, FLAG_GENERAL, FLAG_NO_VARIANT_DETAIL)
                       : result(c, variant, FLAG_TARGETED);
}

static const struct expr *case_of(struct compiler *c, struct fval v)
{
    return expr_new(c->arena, "", 0, EXPRS(expr_constant(c->arena, v), result_of_value(c, v)));
}

static void list_cases(struct compiler *c)
{
    const struct expr **cases = EXPR_ARRAY(c->arena, c->flag->n_variants + 3);
    uint32_t n = 0;
    cases[n++] = case_of(c, expr_null.value);
    cases[n++] = case_of(c, expr_false.value);
    cases[n++] = case_of(c, expr_true.value);
    for (uint32_t i = 0; i < c->flag->n_variants; i++) {
        cases[n++] = case_of(c, fval_of(c->flag->variants[i].name));
        c->has_blank |= !c->flag->variants[i].name.len;
    }
    c->cases = expr_new(c->arena, "", 0, cases, n);
}

static const struct expr *result_of_branch(void *context, const struct expr *e)
{
    struct compiler *c = context;
    struct arena *a = c->arena;
    if (e == &expr_no_key)
        return error_result(c, FLAG_NO_TARGETING_KEY, FLAG_NO_KEY_DETAIL);
    if (!e->op || !e->types)
        return e->op ? e : result_of_value(c, e->value);
    if (e->types == TYPE_BOOLEAN)
        return expr_if(
            a, EXPRS(e, result_of_value(c, fval_bool(true)), result_of_value(c, fval_bool(false))));
    if (!c->cases)
        list_cases(c);
    /* The server takes a number, list or object for the name "", unlike an unknown name. */
    const struct expr *otherwise =
        c->has_blank ? &expr_unusual : error_result(c, FLAG_GENERAL, FLAG_NO_VARIANT_DETAIL);
    return expr_new(a, "switch", TYPE_NUMBER, EXPRS(e, c->cases, otherwise));
}

static const struct expr *by_shorthand(struct compiler *c)
{
    struct arena *a = c->arena;
    const struct flag *f = c->flag;
    const struct fval name = fval_of(SPAN("on"));
    int on = flag_find_chosen_variant(f, &name);
    if (f->everybody)
        return result(c, on, FLAG_SPLIT);
    const struct expr *others =
        f->percentage == 100 ? result(c, on, FLAG_SPLIT)
        : f->percentage > 0
            ? expr_if(a, EXPRS(expr_has_targeting_key(a),
                               split_by_percentage(a, f, result(c, on, FLAG_SPLIT),
                                                   result(c, f->first, FLAG_SPLIT)),
                               error_result(c, FLAG_NO_TARGETING_KEY, FLAG_NO_KEY_DETAIL)))
            : result(c, f->first, FLAG_DEFAULT);
    uint32_t count = f->users ? f->users->n : 0;
    struct fval *users = ARENA_ARRAY(a, struct fval, count + 1);
    struct fval list = { .type = FVAL_LIST, .items = users };
    for (uint32_t i = 0; i < count; i++)
        if (f->users->items[i].n)
            users[list.n++] = f->users->items[i];
    if (!list.n)
        return others;
    const struct expr *listed =
        expr_call(a, "one_of", TYPE_BOOLEAN, EXPRS(expr_targeting_key(a), expr_bare(a, list)));
    return expr_if(a, EXPRS(expr_and(a, EXPRS(expr_has_targeting_key(a), listed)),
                            result(c, on, FLAG_TARGETED), others));
}

static const struct expr *is_met(struct arena *a, const struct flag_need *need, uint8_t state)
{
    if (state != PREREQUISITE_PRESENT)
        return state == PREREQUISITE_MISSING ? &expr_false : &expr_remote;
    const struct expr *variant =
        expr_new(a, "variant", TYPE_STRING | TYPE_NULL, EXPRS(expr_string(a, need->flag)));
    if (!need->variant.len) /* A result without a variant meets this. */
        return expr_not(a, variant);
    return expr_call(a, "===", TYPE_BOOLEAN, EXPRS(variant, expr_string(a, need->variant)));
}

/* Returns the test for the schedule and the prerequisites. */
static const struct expr *is_active(struct arena *a, const struct flag *f, const uint8_t *states)
{
    const struct expr **tests = EXPR_ARRAY(a, f->n_needs + 3);
    const struct expr *now = expr_new(a, "now", TYPE_NUMBER, NULL, 0);
    uint32_t n = 0;
    if (f->from_ms)
        tests[n++] = expr_compare(a, SPAN(">="), now, expr_number(a, (double)f->from_ms / 1000));
    if (f->until_ms)
        tests[n++] = expr_compare(a, SPAN("<"), now, expr_number(a, (double)f->until_ms / 1000));
    for (uint32_t i = 0; i < f->n_needs; i++)
        tests[n++] = is_met(a, &f->needs[i], states[i]);
    return n ? expr_and(a, tests, n) : &expr_true;
}

static const struct expr *compile(struct compiler *c, struct translation *t,
                                  const struct flag_source *source)
{
    const struct flag *f = c->flag;
    if (f->n_variants > VARIANTS_MAX)
        return &expr_remote;
    c->indexes = EXPR_ARRAY(c->arena, (f->n_variants + 1) * FLAG_FAILED);
    if (f->disabled || (f->killed && f->first < 0))
        return result(c, -1, FLAG_DISABLED);
    if (f->killed) /* OFREP's providers ignore the value of a flag whose reason is DISABLED. */
        return result(c, f->first, FLAG_DEFAULT);
    const struct expr *active = is_active(c->arena, f, source->states), *e;
    bool always = active == &expr_true;
    if (f->rule && source->hides_rule)
        e = &expr_remote;
    else if (f->rule)
        e = expr_map_branches(c->arena, translate_within_limits(t, f->rule), result_of_branch, c);
    else if (f->shorthand)
        e = by_shorthand(c);
    else
        e = result(c, f->first, always && f->first >= 0 ? FLAG_STATIC : FLAG_DEFAULT);
    return always ? e : expr_if(c->arena, EXPRS(active, e, result(c, f->first, FLAG_DEFAULT)));
}

static void write_flag(struct span name, struct span results, const struct expr *rule,
                       uint64_t digest, struct buf *out)
{
    buf_text(out, "{\"name\":");
    jdoc_write_text(name, out);
    buf_text(out, ",\"results\":[");
    buf_span(out, results);
    buf_text(out, "],\"rule\":");
    expr_write(rule, digest, out);
    buf_u8(out, '}');
}

void flagrule_write_remote(struct span name, uint64_t digest, struct buf *out)
{
    write_flag(name, SPAN_NONE, &expr_remote, digest, out);
}

struct flag_summary flagrule_write_flag(const struct flag_source *source,
                                        struct shared_translations *shared, struct arena *arena,
                                        struct buf *out)
{
    struct compiler c = { .arena = arena, .flag = source->flag };
    size_t work = 0;
    struct translation t = {
        .arena = arena, .shared = shared, .flag = source->flag, .work = &work
    };
    buf_open(&c.results, arena->alloc);
    const struct expr *rule =
        source->flag ? compile(&c, &t, source) : error_result(&c, FLAG_PARSE, source->why);
    if (c.too_large)
        rule = &expr_remote;
    write_flag(source->name, rule->types ? buf_all(&c.results) : SPAN_NONE, rule, source->digest,
               out);
    buf_close(&c.results);
    return (struct flag_summary){ t.steps + (double)CONTEXT_STRING_BYTES / STEP_BYTES,
                                  rule->traits & HAS_REMOTE, work };
}

void flagrule_write_alone(struct span name, const struct flag *flag, struct arena *arena,
                          struct buf *out)
{
    struct shared_translations none = { .arena = arena };
    flagrule_write_flag(&(struct flag_source){ .name = name, .flag = flag }, &none, arena, out);
}
