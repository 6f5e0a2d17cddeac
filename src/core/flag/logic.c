/* Rules: compiling JSONLogic, running it, and the operations that choose what of their arguments
 * runs.
 *
 * As in flagd, numbers are doubles, and incomparable values are unequal. A missing attribute equals
 * no string. List operators take any other value as an empty list. Inside "try", incomparable
 * values and such non-lists raise an error instead. */
#include "core/flag/flag_int.h"
#include "base/hash.h"

/* ---- compiling ---- */

struct place { /* where in the document, for the JSON Pointer of an error */
    const struct place *up;
    struct span name;
    int64_t index;
};

struct compiling {
    struct arena *arena;
    struct shared_rules *shared;
    char *why;
    const char *reason; /* of the error, without its place */
    size_t rules, pattern_bytes;
    int deepest;
    bool is_shared;
    bool validates;                /* see rule_validate */
    enum flag_bucketing bucketing; /* only if `validates` is set */
};

enum { RULES_MAX = FLAG_VALUES_MAX };
static const char too_large[] = "the rule is too deep or too long, shared rules included";

struct shared_rule {
    struct rule rule;
    bool compiled;
    size_t rules; /* Its size and depth count towards the limits of each rule that uses it. */
    int height;
    const char *failure; /* If not NULL, it cannot be compiled at failed_depth or below. */
    int failed_depth;
};

struct shared_rules {
    struct arena *arena;
    const struct fval_member *members;
    struct shared_rule *rules;
    uint32_t *slots; /* A hash table of member indexes plus one; 0 is a free slot. */
    size_t n_slots;
    size_t n_pooled, pattern_bytes; /* of those among the first n_pooled that are compiled */
};

static uint32_t *shared_slot(const struct shared_rules *s, struct span name)
{
    size_t at = hash_bytes(name, 0) % s->n_slots;
    while (s->slots[at] && !span_equal(s->members[s->slots[at] - 1].name, name))
        at = (at + 1) % s->n_slots;
    return &s->slots[at];
}

struct shared_rules *shared_rules_open(const struct fval *named, struct arena *arena)
{
    if (!named)
        return NULL;
    uint32_t n = named->type == FVAL_OBJECT ? named->n : 0;
    struct shared_rules *s = ARENA_NEW(arena, struct shared_rules);
    s->arena = arena;
    s->members = n ? named->members : NULL;
    s->rules = ARENA_ARRAY(arena, struct shared_rule, n);
    s->n_pooled = n;
    s->n_slots = 2 * (size_t)n + 1;
    s->slots = ARENA_ARRAY(arena, uint32_t, s->n_slots);
    for (uint32_t i = 0; i < n; i++)
        *shared_slot(s, s->members[i].name) = i + 1;
    return s;
}

void shared_rules_pool_patterns(struct shared_rules *shared, size_t n)
{
    shared->n_pooled = n;
}

long shared_rules_find(const struct shared_rules *shared, struct span name)
{
    return shared ? (long)*shared_slot(shared, name) - 1 : -1;
}

static void pointer_put(const struct place *p, struct buf *b)
{
    if (!p)
        return;
    pointer_put(p->up, b);
    buf_u8(b, '/');
    if (!p->name.data) {
        buf_format(b, "%lld", (long long)p->index);
        return;
    }
    for (size_t i = 0; i < p->name.len; i++)
        if (p->name.data[i] == '~' || p->name.data[i] == '/')
            buf_text(b, p->name.data[i] == '~' ? "~0" : "~1");
        else
            buf_u8(b, p->name.data[i] < 0x20 ? '?' : p->name.data[i]);
}

static enum err refuse(struct compiling *c, const struct place *p, const char *text)
{
    struct buf b;
    buf_open(&b, c->arena->alloc);
    pointer_put(p, &b);
    buf_text(&b, ": ");
    buf_text(&b, text);
    size_t n = b.len < FLAG_WHY_MAX ? b.len : FLAG_WHY_MAX - 1;
    memcpy(c->why, b.data, n);
    c->why[n] = 0;
    c->reason = text;
    buf_close(&b);
    return ERR_FLAG_INVALID;
}

static enum err compile(struct compiling *c, const struct fval *v, const struct place *p, int depth,
                        struct rule *out);

static bool is_value(const struct rule *r)
{
    return !r->op && !r->dynamic;
}

static enum err compile_items(struct compiling *c, const struct fval *list, const struct place *p,
                              int depth, struct rule *out)
{
    struct rule *args = ARENA_ARRAY(c->arena, struct rule, list->n + 1);
    enum err e = ERR_OK;
    for (uint32_t i = 0; e == ERR_OK && i < list->n; i++) {
        struct place here = { p, SPAN_NONE, i };
        e = compile(c, &list->items[i], &here, depth, &args[i]);
    }
    out->args = args;
    out->n = list->n;
    return e;
}

static enum err compile_list(struct compiling *c, const struct fval *v, const struct place *p,
                             int depth, struct rule *out)
{
    bool plain = true;
    enum err e = compile_items(c, v, p, depth, out);
    for (uint32_t i = 0; e == ERR_OK && i < out->n; i++)
        plain = plain && is_value(&out->args[i]);
    out->dynamic = !plain;
    if (e != ERR_OK || !plain)
        return e;
    struct fval *items = ARENA_ARRAY(c->arena, struct fval, v->n + 1);
    for (uint32_t i = 0; i < v->n; i++)
        items[i] = out->args[i].value;
    out->value = (struct fval){ .type = FVAL_LIST, .n = v->n, .items = items };
    return ERR_OK;
}

/* Failures are remembered too, or every flag that uses a broken rule would compile it again. The
 * rule counts as failed while it is compiled, which ends a cycle at once. */
static enum err compile_once(struct compiling *c, size_t index, const struct place *p, int depth)
{
    struct shared_rule *s = &c->shared->rules[index];
    struct compiling inner = { .arena = c->shared->arena,
                               .shared = c->shared,
                               .why = c->why,
                               .is_shared = index < c->shared->n_pooled };
    if (s->compiled)
        return ERR_OK;
    if (s->failure && depth >= s->failed_depth)
        return refuse(c, p, s->failure);
    s->failure = too_large;
    s->failed_depth = depth;
    enum err e = compile(&inner, &c->shared->members[index].value, p, depth, &s->rule);
    s->compiled = e == ERR_OK;
    s->failure = c->reason = inner.reason;
    s->rules = inner.rules;
    s->height = inner.deepest - depth;
    return e;
}

const struct rule *shared_rules_compile(struct shared_rules *shared, size_t index)
{
    char why[FLAG_WHY_MAX];
    struct compiling c = { .arena = shared->arena, .shared = shared, .why = why };
    struct shared_rule *s = &shared->rules[index];
    return compile_once(&c, index, NULL, 1) == ERR_OK ? &s->rule : NULL;
}

/* Stands for a $ref during validation, so that it is not taken for a constant. It is never run. */
static const struct operator unknown_shared_rule = { "$ref", 0, NULL, NULL };

static enum err compile_shared(struct compiling *c, const struct fval *name, const struct place *p,
                               int depth, struct rule *out)
{
    long index = shared_rules_find(c->shared, fval_span(name));
    out->value = (struct fval){ .type = FVAL_NULL };
    if (c->validates)
        out->op = &unknown_shared_rule;
    if (!c->shared && name->type == FVAL_TEXT)
        return ERR_OK; /* they are not known: only the form is looked at */
    if (!c->shared || index < 0)
        return refuse(c, p, "no shared rule ($evaluators) has this name");
    enum err e = compile_once(c, (size_t)index, p, depth);
    if (e != ERR_OK)
        return e;
    const struct shared_rule *s = &c->shared->rules[index];
    c->rules += s->rules;
    if (depth + s->height > c->deepest)
        c->deepest = depth + s->height;
    *out = s->rule;
    out->shared = (uint32_t)(index + 1) & INT32_MAX;
    return c->deepest >= FLAG_DEPTH_MAX || c->rules > RULES_MAX ? refuse(c, p, too_large) : ERR_OK;
}

static bool invalid(struct run *r, const struct rule *rule, const struct frame *f, struct fval *out)
{
    (void)rule, (void)f, (void)out;
    return run_fail(r, "Invalid Arguments");
}

static const struct operator invalid_arguments = { "", 0, NULL, invalid };

static bool takes_one_argument(const struct operator* op)
{
    return op->lazy == op_lower || op->lazy == op_time || op->lazy == op_ipv4 ||
           op->lazy == op_type;
}

/* Returns why the operation fails whatever the context is, or NULL. */
static const char *validation_error(const struct rule *r, enum flag_bucketing bucketing)
{
    if (!r->op || r->dynamic)
        return NULL;
    if (r->op == &invalid_arguments)
        return "the arguments must be a list";
    if (r->n < r->op->min)
        return "the operation has too few arguments";
    if (r->op->lazy == op_fractional)
        return fractional_validation_error(r, bucketing);
    if (r->op->lazy == op_split)
        return split_validation_error(r);
    if (r->op->lazy == op_random)
        return r->n ? "takes no arguments; write {\"random\": []}" : NULL;
    if (takes_one_argument(r->op))
        return r->n == 1 ? NULL : "needs one argument";
    if (r->op->eager == op_sem_ver)
        return flag_semver_rule_validation_error(r);
    if (r->op->eager != op_starts_with && r->op->eager != op_ends_with)
        return NULL;
    bool strings = r->n == 2;
    for (uint32_t i = 0; i < r->n; i++)
        strings &= !rule_is_literal(&r->args[i]) || r->args[i].value.type == FVAL_TEXT;
    return strings ? NULL : "needs two arguments, both strings";
}

/* Inside "try", a rule has said what a failure means. Imported flags rely on that. */
static bool is_inside_try(const struct place *p)
{
    while (p && !span_is(p->name, "try"))
        p = p->up;
    return p != NULL;
}

static enum err compile_matches(struct compiling *c, const struct fval *args, const struct place *p,
                                int depth, struct rule *out)
{
    enum err e = compile_items(c, args, p, depth, out);
    size_t *bytes = c->is_shared ? &c->shared->pattern_bytes : &c->pattern_bytes;
    const char *error = e == ERR_OK ? matches_compile(out, c->arena, bytes) : NULL;
    return error ? refuse(c, p, error) : e;
}

static enum err compile_operation(struct compiling *c, const struct fval_member *m,
                                  const struct place *p, int depth, struct rule *out)
{
    struct place here = { p, m->name, 0 };
    if (span_is(m->name, "$ref"))
        return compile_shared(c, &m->value, &here, depth, out);
    if (span_is(m->name, "preserve")) {
        out->value = m->value;
        return ERR_OK;
    }
    const struct operator* op = operator_find(m->name);
    if (!op)
        return refuse(c, &here, "no operation has this name");
    out->op = op;
    if (m->value.type == FVAL_LIST && op->lazy == op_matches)
        return compile_matches(c, &m->value, &here, depth, out);
    if (m->value.type == FVAL_LIST)
        return compile_items(c, &m->value, &here, depth, out);
    struct rule *arg = ARENA_NEW(c->arena, struct rule);
    enum err e = compile(c, &m->value, &here, depth, arg);
    out->args = arg;
    out->n = 1;
    out->dynamic = op->eager && m->value.type == FVAL_OBJECT && m->value.n == 1;
    if (op->lazy && (op->min || op->lazy == op_if || op->lazy == op_and || op->lazy == op_or))
        out->op = &invalid_arguments; /* what is lazy needs to see its arguments */
    return e;
}

static enum err compile(struct compiling *c, const struct fval *v, const struct place *p, int depth,
                        struct rule *out)
{
    *out = (struct rule){ .value = *v };
    if (depth >= FLAG_DEPTH_MAX || ++c->rules > RULES_MAX)
        return refuse(c, p, too_large);
    if (depth > c->deepest)
        c->deepest = depth;
    if (v->type == FVAL_LIST)
        return compile_list(c, v, p, depth + 1, out);
    if (v->type != FVAL_OBJECT || v->n != 1)
        return ERR_OK;
    struct place here = { p, v->members[0].name, 0 };
    enum err e = compile_operation(c, &v->members[0], p, depth + 1, out);
    const char *error = e == ERR_OK && c->validates ? validation_error(out, c->bucketing) : NULL;
    return error && !is_inside_try(p) ? refuse(c, &here, error) : e;
}

enum err rule_compile(const struct fval *json, struct shared_rules *shared, struct arena *arena,
                      const struct rule **out, char *why)
{
    struct compiling c = { .arena = arena, .shared = shared, .why = why };
    struct rule *rule = ARENA_NEW(arena, struct rule);
    *out = rule;
    return compile(&c, json, NULL, 0, rule);
}

enum err rule_validate(const struct fval *json, enum flag_bucketing bucketing, struct arena *arena,
                       char *why)
{
    struct compiling c = { .arena = arena, .why = why, .validates = true, .bucketing = bucketing };
    struct rule rule;
    return compile(&c, json, NULL, 0, &rule);
}

/* ---- running ---- */

static const uint8_t invalid_text[] = "Invalid Arguments";

bool run_fail(struct run *r, const char *type)
{
    static const struct fval_member nan = {
        { (const uint8_t *)"type", 4 },
        { NULL, 0 },
        { .type = FVAL_TEXT, .n = 3, .text = (const uint8_t *)"NaN" }
    };
    static const struct fval_member arguments = {
        { (const uint8_t *)"type", 4 },
        { NULL, 0 },
        { .type = FVAL_TEXT, .n = 17, .text = invalid_text }
    };
    static const struct fval_member limits = {
        { (const uint8_t *)"type", 4 },
        { NULL, 0 },
        { .type = FVAL_TEXT, .n = 5, .text = (const uint8_t *)"Limit" }
    };
    const struct fval_member *m = *type == 'N' ? &nan : *type == 'I' ? &arguments : &limits;
    r->error = (struct fval){ .type = FVAL_OBJECT, .n = 1, .members = m };
    return false;
}

void *run_alloc(struct run *r, size_t size)
{
    size = (size + 15) & ~(size_t)15;
    if (size > FLAG_SCRATCH_BYTES - r->used) {
        r->scratch_full = true;
        r->steps = -1; /* no try may go on */
        run_fail(r, "Limit");
        return NULL;
    }
    void *out = r->scratch + r->used;
    r->used += size;
    return out;
}

void run_open(struct run *r, void *scratch)
{
    *r = (struct run){ .scratch = scratch, .steps = FLAG_STEPS_MAX };
}

static bool run_list(struct run *r, const struct rule *rule, const struct frame *f,
                     struct fval *out)
{
    struct fval *items = run_alloc(r, sizeof(*items) * (rule->n + 1));
    if (!items)
        return false;
    for (uint32_t i = 0; i < rule->n; i++)
        if (!run_rule(r, &rule->args[i], f, &items[i]))
            return false;
    *out = (struct fval){ .type = FVAL_LIST, .n = rule->n, .items = items };
    return true;
}

/* Charges an operation for the size of its arguments, because it may scan all of them. */
static bool charge(struct run *r, const struct fval *args, uint32_t n)
{
    size_t bytes = (size_t)n * STEP_ITEM_BYTES;
    for (uint32_t i = 0; i < n; i++)
        if (args[i].type == FVAL_TEXT)
            bytes += args[i].n;
    return run_charge(r, bytes);
}

bool run_charge(struct run *r, size_t bytes)
{
    r->steps -= (int64_t)(bytes / STEP_BYTES);
    return r->steps >= 0 || run_fail(r, "Limit");
}

static bool run_eager(struct run *r, const struct rule *rule, const struct frame *f,
                      struct fval *out)
{
    struct fval few[4], *args = few, result;
    uint32_t n = rule->n;
    size_t used = r->used;
    if (n > 4 && !(args = run_alloc(r, sizeof(*args) * n)))
        return false;
    for (uint32_t i = 0; i < n; i++)
        if (!run_rule(r, &rule->args[i], f, &args[i]))
            return false;
    if (rule->dynamic && n > 0 && args[0].type == FVAL_LIST) {
        const struct fval list = args[0];
        if (list.n < rule->op->min)
            return run_fail(r, "Invalid Arguments");
        if (!charge(r, list.items, list.n) || !rule->op->eager(r, list.items, list.n, f, &result))
            return false;
    } else if (n < rule->op->min) {
        return run_fail(r, "Invalid Arguments");
    } else if (!charge(r, args, n) || !rule->op->eager(r, args, n, f, &result)) {
        return false;
    }
    if (result.type <= FVAL_NUMBER)
        r->used = used; /* nothing of what was made is needed any more */
    *out = result;
    return true;
}

bool run_rule(struct run *r, const struct rule *rule, const struct frame *f, struct fval *out)
{
    if (--r->steps < 0)
        return run_fail(r, "Limit");
    if (!rule->op && !rule->dynamic) {
        *out = rule->value;
        return true;
    }
    if (!rule->op)
        return run_list(r, rule, f, out);
    if (rule->op->eager)
        return run_eager(r, rule, f, out);
    if (rule->n < rule->op->min)
        return run_fail(r, "Invalid Arguments");
    return rule->op->lazy(r, rule, f, out);
}

bool rule_run(const struct rule *rule, const struct fval *data, void *scratch, struct fval *out)
{
    struct run r;
    run_open(&r, scratch);
    struct frame f = { NULL, data, 0 };
    bool ok = run_rule(&r, rule, &f, out);
    if (!ok)
        *out = r.error;
    return ok;
}

/* ---- control ---- */

LAZY(if)
{
    uint32_t i = 0;
    *out = (struct fval){ .type = FVAL_NULL };
    for (; i + 1 < rule->n; i += 2) {
        struct fval v;
        if (!run_rule(r, &rule->args[i], f, &v))
            return false;
        if (fval_true(&v))
            return run_rule(r, &rule->args[i + 1], f, out);
    }
    return i < rule->n ? run_rule(r, &rule->args[i], f, out) : true;
}

static bool until(struct run *r, const struct rule *rule, const struct frame *f, bool stop,
                  struct fval *out)
{
    *out = (struct fval){ .type = FVAL_FALSE };
    for (uint32_t i = 0; i < rule->n; i++) {
        if (!run_rule(r, &rule->args[i], f, out))
            return false;
        if (fval_true(out) == stop)
            break;
    }
    return true;
}

LAZY(and)
{
    return until(r, rule, f, false, out);
}
LAZY(or)
{
    return until(r, rule, f, true, out);
}

LAZY(coalesce)
{
    *out = (struct fval){ .type = FVAL_NULL };
    for (uint32_t i = 0; i < rule->n && out->type == FVAL_NULL; i++)
        if (!run_rule(r, &rule->args[i], f, out))
            return false;
    return true;
}

LAZY(try)
{
    struct fval error;
    struct frame inner = { f, &error, 0 };
    bool good = false;
    r->trying++;
    for (uint32_t i = 0; i < rule->n && !good; i++) {
        good = run_rule(r, &rule->args[i], i ? &inner : f, out);
        error = r->error;
    }
    r->trying--;
    return good;
}

/* ---- comparing ---- */

/* False: they cannot be compared. */
static bool order(const struct fval *a, const struct fval *b, int *out)
{
    double x, y;
    if (a->type == FVAL_TEXT && b->type == FVAL_TEXT) {
        *out = span_compare(fval_span(a), fval_span(b));
        return true;
    }
    if (!fval_number(a, &x) || !fval_number(b, &y))
        return false;
    *out = (x > y) - (x < y);
    return true;
}

static bool same(const struct fval *a, const struct fval *b)
{
    if (a->type != b->type)
        return false;
    if (a->type == FVAL_LIST || a->type == FVAL_OBJECT)
        return a->n == b->n && a->items == b->items; /* the very same one */
    return a->type == FVAL_NUMBER ? a->number == b->number : span_equal(fval_span(a), fval_span(b));
}

enum comparison { EQ, NE, SAME, DIFFER, LT, LE, GT, GE };

static bool holds(struct run *r, enum comparison how, const struct fval *a, const struct fval *b,
                  bool *out)
{
    int c = 0;
    if (!charge(r, a, 1) || !charge(r, b, 1))
        return false;
    if (how == SAME || how == DIFFER) {
        *out = same(a, b) == (how == SAME);
        return true;
    }
    /* What is not there equals no text, "" neither, and stands in no order to it. */
    bool apart = (a->type == FVAL_NULL && b->type == FVAL_TEXT) ||
                 (a->type == FVAL_TEXT && b->type == FVAL_NULL);
    if (apart || !order(a, b, &c)) {
        *out = how == NE;
        return apart || !run_strict(r) || run_fail(r, "NaN");
    }
    *out = how == EQ   ? c == 0
           : how == NE ? c != 0
           : how == LT ? c < 0
           : how == LE ? c <= 0
           : how == GT ? c > 0
                       : c >= 0;
    return true;
}

static bool compare(struct run *r, const struct rule *rule, const struct frame *f,
                    enum comparison how, struct fval *out)
{
    struct fval a, b;
    size_t used = r->used;
    bool ok = true;
    if (!run_rule(r, &rule->args[0], f, &a))
        return false;
    for (uint32_t i = 1; ok && i < rule->n; i++) {
        if (!run_rule(r, &rule->args[i], f, &b) || !holds(r, how, &a, &b, &ok))
            return false;
        a = b;
    }
    r->used = used;
    *out = fval_bool(ok);
    return true;
}

LAZY(compare_eq)
{
    return compare(r, rule, f, EQ, out);
}
LAZY(compare_ne)
{
    return compare(r, rule, f, NE, out);
}
LAZY(compare_same)
{
    return compare(r, rule, f, SAME, out);
}
LAZY(compare_differ)
{
    return compare(r, rule, f, DIFFER, out);
}
LAZY(compare_lt)
{
    return compare(r, rule, f, LT, out);
}
LAZY(compare_le)
{
    return compare(r, rule, f, LE, out);
}
LAZY(compare_gt)
{
    return compare(r, rule, f, GT, out);
}
LAZY(compare_ge)
{
    return compare(r, rule, f, GE, out);
}

/* ---- loops ---- */

/* The list to go over: nothing is an empty one. */
static bool run_over(struct run *r, const struct rule *rule, const struct frame *f, bool null_fails,
                     struct fval *out)
{
    if (!run_rule(r, &rule->args[0], f, out))
        return false;
    null_fails = null_fails || is_value(&rule->args[0]);
    if (out->type == FVAL_NULL && !null_fails)
        *out = (struct fval){ .type = FVAL_LIST };
    if (out->type != FVAL_LIST && !run_strict(r))
        *out = (struct fval){ .type = FVAL_LIST };
    return out->type == FVAL_LIST ? true : run_fail(r, "Invalid Arguments");
}

static bool is_null(const struct rule *rule)
{
    return is_value(rule) && rule->value.type == FVAL_NULL;
}

LAZY(map)
{
    if (is_null(&rule->args[1]))
        return run_fail(r, "Invalid Arguments");
    struct fval list;
    if (!run_over(r, rule, f, false, &list))
        return false;
    struct fval *items = run_alloc(r, sizeof(*items) * ((size_t)list.n + 1));
    if (!items)
        return false;
    for (uint32_t i = 0; i < list.n; i++) {
        struct frame inner = { f, &list.items[i], i };
        if (!run_rule(r, &rule->args[1], &inner, &items[i]))
            return false;
    }
    *out = (struct fval){ .type = FVAL_LIST, .n = list.n, .items = items };
    return true;
}

LAZY(filter)
{
    if (is_null(&rule->args[1]))
        return run_fail(r, "Invalid Arguments");
    struct fval list, v;
    uint32_t n = 0;
    if (!run_over(r, rule, f, false, &list))
        return false;
    struct fval *items = run_alloc(r, sizeof(*items) * ((size_t)list.n + 1));
    if (!items)
        return false;
    for (uint32_t i = 0; i < list.n; i++) {
        struct frame inner = { f, &list.items[i], i };
        if (!run_rule(r, &rule->args[1], &inner, &v))
            return false;
        if (fval_true(&v))
            items[n++] = list.items[i];
    }
    *out = (struct fval){ .type = FVAL_LIST, .n = n, .items = items };
    return true;
}

LAZY(reduce)
{
    struct fval list, so_far = { .type = FVAL_NULL };
    uint32_t i = 0;
    if (!run_over(r, rule, f, false, &list))
        return false;
    if (rule->n > 2 && !run_rule(r, &rule->args[2], f, &so_far))
        return false;
    if (rule->n == 2 && list.n)
        so_far = list.items[i++];
    for (; i < list.n; i++) {
        size_t used = r->used;
        struct fval_member *members = run_alloc(r, 2 * sizeof(*members));
        if (!members)
            return false;
        members[0] = (struct fval_member){ SPAN("current"), SPAN_NONE, list.items[i] };
        members[1] = (struct fval_member){ SPAN("accumulator"), SPAN_NONE, so_far };
        struct fval both = { .type = FVAL_OBJECT, .n = 2, .members = members };
        struct frame inner = { f, &both, i };
        if (!run_rule(r, &rule->args[1], &inner, &so_far))
            return false;
        if (so_far.type <= FVAL_NUMBER)
            r->used = used;
    }
    *out = so_far;
    return true;
}

static bool count(struct run *r, const struct rule *rule, const struct frame *f, bool stop,
                  bool null_fails, bool *stopped, bool *empty)
{
    struct fval list, v;
    size_t used = r->used;
    *stopped = false;
    if (!run_over(r, rule, f, null_fails, &list))
        return false;
    *empty = list.n == 0;
    for (uint32_t i = 0; i < list.n && !*stopped; i++) {
        struct frame inner = { f, &list.items[i], i };
        if (!run_rule(r, &rule->args[1], &inner, &v))
            return false;
        *stopped = fval_true(&v) == stop;
    }
    r->used = used;
    return true;
}

LAZY(all)
{
    bool stopped, empty;
    if (!count(r, rule, f, false, true, &stopped, &empty))
        return false;
    *out = fval_bool(!stopped && !empty);
    return true;
}

LAZY(some)
{
    bool stopped, empty;
    if (!count(r, rule, f, true, true, &stopped, &empty))
        return false;
    *out = fval_bool(stopped);
    return true;
}

LAZY(none)
{
    bool stopped, empty;
    if (!count(r, rule, f, true, true, &stopped, &empty))
        return false;
    *out = fval_bool(!stopped);
    return true;
}
