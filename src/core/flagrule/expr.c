/* Builds, simplifies and writes the expressions of a compiled rule. */
#include "core/flagrule/flagrule_int.h"

#define GIVES_UP(more)                                                                             \
    {                                                                                              \
        .op = "remote", .traits = MAY_FAIL | (more), .depth = 1, .size = 32                        \
    }
const struct expr expr_remote = GIVES_UP(HAS_REMOTE);
const struct expr expr_unusual = GIVES_UP(0);
const struct expr expr_no_key = GIVES_UP(HAS_NO_KEY);
const struct expr expr_null = { .value = { .type = FVAL_NULL }, .types = TYPE_NULL, .size = 5 };
const struct expr expr_false = { .value = { .type = FVAL_FALSE },
                                 .types = TYPE_BOOLEAN,
                                 .size = 5 };
const struct expr expr_true = { .value = { .type = FVAL_TRUE }, .types = TYPE_BOOLEAN, .size = 5 };

static double larger(double a, double b)
{
    return a > b ? a : b;
}

static void measure(const struct fval *v, uint32_t depth, struct expr *e)
{
    e->size += 8 + fval_span(v).len;
    e->depth = depth > e->depth ? depth : e->depth;
    if (e->size > FLAGRULE_BYTES_MAX) /* A list can repeat a large shared value. */
        return;
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        measure(&v->items[i], depth + 1, e);
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++) {
        e->size += v->members[i].name.len;
        measure(&v->members[i].value, depth + 1, e);
    }
}

static struct expr *new_constant(struct arena *a, struct fval value)
{
    static const uint8_t types[] = {
        [FVAL_NULL] = TYPE_NULL,     [FVAL_FALSE] = TYPE_BOOLEAN, [FVAL_TRUE] = TYPE_BOOLEAN,
        [FVAL_NUMBER] = TYPE_NUMBER, [FVAL_TEXT] = TYPE_STRING,   [FVAL_LIST] = TYPE_LIST,
        [FVAL_OBJECT] = TYPE_OBJECT,
    };
    struct expr *e = ARENA_NEW(a, struct expr);
    e->value = value;
    e->types = types[value.type];
    e->bytes = (double)fval_span(&value).len;
    e->items = value.type == FVAL_LIST ? value.n : 0;
    measure(&value, value.type >= FVAL_LIST ? 2 : 0, e);
    return e;
}

const struct expr *expr_constant(struct arena *a, struct fval value)
{
    return new_constant(a, value);
}

const struct expr *expr_bare(struct arena *a, struct fval value)
{
    struct expr *e = new_constant(a, value);
    e->bare = true;
    return e;
}

const struct expr *expr_number(struct arena *a, double number)
{
    return new_constant(a, (struct fval){ .type = FVAL_NUMBER, .number = number });
}

const struct expr *expr_string(struct arena *a, struct span text)
{
    return new_constant(a, fval_of(text));
}

struct expr *expr_new(struct arena *a, const char *op, unsigned types,
                      const struct expr *const *args, size_t n)
{
    struct expr *e = ARENA_NEW(a, struct expr);
    const struct expr **copy = EXPR_ARRAY(a, n);
    *e = (struct expr){
        .op = op, .args = copy, .n = (uint32_t)n, .types = (uint8_t)types, .depth = 1, .size = 12
    };
    for (size_t i = 0; i < n; i++) {
        copy[i] = args[i];
        e->traits |= args[i]->traits;
        e->size += args[i]->size;
        e->depth = args[i]->depth < e->depth ? e->depth : args[i]->depth + 1;
        e->bytes = larger(e->bytes, args[i]->bytes);
        e->items = larger(e->items, args[i]->items);
    }
    if (!(types & TYPE_STRING))
        e->bytes = 0;
    if (!(types & TYPE_LIST))
        e->items = 0;
    /* An expression can be used many times, so its JSON could grow exponentially. */
    if (*op && (e->size > FLAGRULE_BYTES_MAX || e->depth > EXPR_DEPTH_MAX))
        *e = expr_remote;
    return e;
}

const struct expr *expr_call(struct arena *a, const char *op, unsigned types,
                             const struct expr *const *args, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (expr_is(args[i], "remote"))
            return &expr_remote;
    return expr_new(a, op, types, args, n);
}

const struct expr *expr_test(const struct expr *e)
{
    return e->test ? e->test : e;
}

const struct expr *expr_with_test(struct arena *a, const struct expr *e, const struct expr *test)
{
    struct expr *copy = ARENA_NEW(a, struct expr);
    *copy = *e;
    copy->test = test;
    return e->op && e->types ? copy : e;
}

const struct expr *expr_repeatable(const struct expr *e)
{
    return e->traits & IS_RANDOM ? &expr_remote : e;
}

const struct expr *expr_if(struct arena *a, const struct expr *const *args, size_t n)
{
    const struct expr *last = args[n - 1], **kept = EXPR_ARRAY(a, n + last->n);
    unsigned types = 0;
    size_t count = 0;
    for (size_t i = 0; i + 1 < n; i += 2) {
        const struct expr *test = expr_test(args[i]);
        if (!test->op && !fval_true(&test->value))
            continue;
        if (!test->op || expr_is(test, "remote")) {
            last = !test->op ? args[i + 1] : &expr_remote;
            break;
        }
        kept[count++] = test;
        kept[count++] = args[i + 1];
        types |= args[i + 1]->types;
    }
    if (!count)
        return last;
    if (last == args[n - 1] && expr_is(last, "if"))
        for (uint32_t i = 0; i < last->n; i++)
            kept[count++] = last->args[i];
    else
        kept[count++] = last;
    return expr_new(a, "if", types | last->types, kept, count);
}

/* "or" stops at the first value that is true, and "and" at the first that is not. */
static const struct expr *until(struct arena *a, bool stop, const struct expr *const *args,
                                size_t n)
{
    const struct expr **kept = EXPR_ARRAY(a, n);
    unsigned types = 0;
    size_t count = 0;
    bool has_tests = false;
    for (size_t i = 0; i < n; i++) {
        const struct expr *e = args[i];
        bool is_last = i + 1 == n || !e->types || (!e->op && fval_true(&e->value) == stop);
        if (!is_last && !e->op)
            continue;
        kept[count++] = e;
        types |= stop && !is_last ? e->types & (TYPE_ANY - TYPE_NULL) : e->types;
        has_tests |= e->test != NULL;
        if (is_last)
            break;
    }
    if (count < 2)
        return count ? kept[0] : &expr_false;
    const struct expr *e = expr_new(a, stop ? "or" : "and", types, kept, count);
    for (size_t i = 0; i < count; i++)
        kept[i] = expr_test(kept[i]);
    return has_tests ? expr_with_test(a, e, until(a, stop, kept, count)) : e;
}

const struct expr *expr_and(struct arena *a, const struct expr *const *args, size_t n)
{
    return until(a, false, args, n);
}

const struct expr *expr_or(struct arena *a, const struct expr *const *args, size_t n)
{
    return until(a, true, args, n);
}

const struct expr *expr_not(struct arena *a, const struct expr *e)
{
    e = expr_test(e);
    if (!e->op)
        return fval_true(&e->value) ? &expr_false : &expr_true;
    if (expr_is(e, "not") && e->args[0]->types == TYPE_BOOLEAN)
        return e->args[0];
    return expr_call(a, "not", TYPE_BOOLEAN, &e, 1);
}

const struct expr *expr_truth(struct arena *a, const struct expr *e)
{
    e = expr_test(e);
    return e->types == TYPE_BOOLEAN ? e : expr_with_test(a, expr_not(a, expr_not(a, e)), e);
}

/* Returns an expression of the same type that has no random number as its last resort. */
static const struct expr *same_type(struct arena *a, const struct expr *e)
{
    if (!(e->traits & IS_RANDOM) || !expr_is(e, "or") || !expr_is(e->args[e->n - 1], "random"))
        return e;
    const struct expr **args = EXPR_ARRAY(a, e->n);
    for (uint32_t i = 0; i < e->n; i++)
        args[i] = i + 1 < e->n ? e->args[i] : expr_number(a, 1);
    return expr_or(a, args, e->n);
}

const struct expr *expr_has_type(struct arena *a, const struct expr *e, unsigned types)
{
    static const char *const names[] = { "null", "boolean", "number", "string", "list", "object" };
    if (!(e->traits & MAY_FAIL) && (!(e->types & types) || !(e->types & ~types)))
        return e->types & types ? &expr_true : &expr_false;
    struct fval *items = ARENA_ARRAY(a, struct fval, 6);
    struct fval list = { .type = FVAL_LIST, .items = items };
    for (unsigned i = 0; i < 6; i++)
        if (types & 1U << i)
            items[list.n++] = fval_of(span_text(names[i]));
    e = expr_repeatable(same_type(a, e));
    if (types == TYPE_NULL)
        return expr_call(a, "===", TYPE_BOOLEAN, EXPRS(e, &expr_null));
    e = expr_call(a, "type", TYPE_STRING, &e, 1);
    return expr_call(a, list.n == 1 ? "===" : "one_of", TYPE_BOOLEAN,
                     EXPRS(e, expr_bare(a, list.n == 1 ? items[0] : list)));
}

const struct expr *expr_var(struct arena *a, const struct fval *names, uint32_t n,
                            const struct expr *fallback)
{
    const struct expr *args[] = {
        expr_bare(a, (struct fval){ .type = FVAL_LIST, .n = n, .items = names }), fallback
    };
    struct expr *e = expr_new(a, "var", TYPE_ANY, args, fallback ? 2 : 1);
    e->bytes = larger(CONTEXT_STRING_BYTES, fallback ? fallback->bytes : 0);
    e->items = larger(CONTEXT_LIST_ITEMS, fallback ? fallback->items : 0);
    return e;
}

const struct expr *expr_map_branches(struct arena *a, const struct expr *e,
                                     const struct expr *(*map)(void *, const struct expr *),
                                     void *context)
{
    bool is_split = expr_is(e, "split");
    if (!is_split && !expr_is(e, "if"))
        return map(context, e);
    const struct expr *list = is_split ? e->args[e->n - 1] : e, **args = EXPR_ARRAY(a, list->n);
    unsigned types = 0;
    for (uint32_t i = 0; i < list->n; i++) {
        bool is_branch = is_split || i % 2 || i + 1 == list->n;
        args[i] = is_branch ? expr_map_branches(a, list->args[i], map, context) : list->args[i];
        types |= args[i]->types;
    }
    if (!is_split)
        return expr_if(a, args, list->n);
    const struct expr *const *x = e->args;
    return expr_new(
        a, "split", types,
        EXPRS(x[0], x[1], x[2], x[3], x[4], x[5], expr_new(a, "", types, args, list->n)));
}

void expr_write(const struct expr *e, uint64_t digest, struct buf *out)
{
    if (!e->op) {
        bool wrapped = !e->bare && e->value.type >= FVAL_LIST;
        buf_text(out, wrapped ? "[\"value\"," : "");
        fval_write(&e->value, out);
        buf_text(out, wrapped ? "]" : "");
        return;
    }
    buf_text(out, *e->op ? "[\"" : "[");
    buf_text(out, e->op);
    buf_text(out, *e->op ? "\"" : "");
    if (expr_is(e, "remote"))
        buf_format(out, ",\"%llx\"", (unsigned long long)digest);
    for (uint32_t i = 0; i < e->n; i++) {
        buf_text(out, i || *e->op ? "," : "");
        expr_write(e->args[i], digest, out);
    }
    buf_u8(out, ']');
}
