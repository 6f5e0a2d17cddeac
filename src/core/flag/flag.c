/* One flag: from its definition to something that answers.
 *
 * A write is refused if its rule can never succeed, or names a variant that the flag lacks. A
 * stored flag with such a rule is still evaluated, and can be switched off and rolled back. A cycle
 * of prerequisites is stored, and fails when it is evaluated.
 *
 * A "$ref" to a missing shared rule fails with PARSE_ERROR, unless the flag is switched off. An
 * evaluation that exceeds a limit fails with GENERAL. A negative weight counts as 0, as in
 * flagd. */
#include "core/flag/flag_int.h"
#include "base/check.h"
#include "base/time.h"
#include <stdarg.h>
#include <stdio.h>

void why_put(char *why, const char *text, int64_t place)
{
    if (place < 0)
        snprintf(why, FLAG_WHY_MAX, "%s", text);
    else
        snprintf(why, FLAG_WHY_MAX, "%s, at byte %lld", text, (long long)place);
}

const char *flag_reason_text(enum flag_reason r)
{
    static const char *const texts[] = { "STATIC", "DEFAULT",  "TARGETING_MATCH",
                                         "SPLIT",  "DISABLED", "ERROR" };
    return texts[r];
}

const char *flag_error_text(enum flag_error e)
{
    static const char *const texts[] = { "", "PARSE_ERROR", "GENERAL", "TARGETING_KEY_MISSING" };
    return texts[e];
}

/* ---- compiling ---- */

struct making {
    struct flag *flag;
    struct arena *arena;
    struct shared_rules *shared;
    char *why;
};

static enum err refuse(struct making *m, const char *text)
{
    why_put(m->why, text, -1);
    return ERR_FLAG_INVALID;
}

static int find_variant(const struct flag *f, struct span name)
{
    for (uint32_t i = f->n_variants; i-- > 0;) /* the last of equal names, as in fval_find */
        if (span_equal(f->variants[i].name, name))
            return (int)i;
    return -1;
}

static enum err take_state(struct making *m, const struct fval_member *v)
{
    struct span state = fval_span(&v->value);
    m->flag->disabled = span_is(state, "DISABLED");
    if (!m->flag->disabled && !span_is(state, "ENABLED"))
        return refuse(m, "/state: must be ENABLED or DISABLED");
    return ERR_OK;
}

static enum err take_variants(struct making *m, const struct fval_member *v)
{
    if (v->value.type != FVAL_OBJECT || !v->value.n)
        return refuse(m, "/variants: must be an object of at least one variant");
    struct flag_variant *list = ARENA_ARRAY(m->arena, struct flag_variant, v->value.n);
    for (uint32_t i = 0; i < v->value.n; i++) {
        const struct fval_member *one = &v->value.members[i];
        unsigned type = one->value.type == FVAL_FALSE ? FVAL_TRUE : one->value.type;
        unsigned first = v->value.members[0].value.type;
        first = first == FVAL_FALSE ? FVAL_TRUE : first;
        if (type == FVAL_NULL || type != first)
            return refuse(m, "/variants: all must be of one type, and none null");
        list[i] = (struct flag_variant){ one->name, one->raw };
    }
    m->flag->variants = list;
    m->flag->n_variants = v->value.n;
    return ERR_OK;
}

static enum err take_targeting(struct making *m, const struct fval_member *v)
{
    if (v->value.type != FVAL_OBJECT)
        return refuse(m, "/targeting: must be an object");
    m->flag->rule = NULL; /* a repeated field replaces the earlier one */
    if (!v->value.n)
        return ERR_OK;
    char why[FLAG_WHY_MAX];
    enum err e = rule_compile(&v->value, m->shared, m->arena, &m->flag->rule, why);
    if (e != ERR_OK)
        snprintf(m->why, FLAG_WHY_MAX, "/targeting%.*s", FLAG_WHY_MAX - 16, why);
    return e;
}

static enum err take_metadata(struct making *m, const struct fval_member *v)
{
    if (v->value.type != FVAL_OBJECT)
        return refuse(m, "/metadata: must be an object");
    for (uint32_t i = 0; i < v->value.n; i++)
        if (v->value.members[i].value.type > FVAL_TEXT ||
            v->value.members[i].value.type == FVAL_NULL)
            return refuse(m, "/metadata: texts, numbers and booleans alone");
    m->flag->metadata = v->raw;
    return ERR_OK;
}

static enum err take_bucketing(struct making *m, const struct fval_member *v)
{
    const struct fval *how = &v->value;
    if (how->type == FVAL_OBJECT) {
        const struct fval *seed = fval_find(how, SPAN("seed"));
        const struct fval *salt = fval_find(how, SPAN("salt"));
        if (seed && seed->type == FVAL_TEXT)
            m->flag->seed = fval_span(seed);
        if (salt && salt->type == FVAL_TEXT)
            m->flag->salt = fval_span(salt);
        how = fval_find(how, SPAN("algorithm"));
    }
    if (how && flag_bucketing_find(fval_span(how), &m->flag->bucketing))
        return ERR_OK;
    return refuse(m, "/bucketing: flagd2, flagd1, flagd3, unleash, unleash-variant, launchdarkly, "
                     "growthbook1, growthbook2, goff or flipt");
}

static enum err take_percentage(struct making *m, const struct fval_member *v)
{
    if (v->value.type != FVAL_NUMBER || v->value.number < 0 || v->value.number > 100)
        return refuse(m, "/percentage: must be a number from 0 to 100");
    m->flag->percentage = v->value.number;
    m->flag->shorthand = true;
    return ERR_OK;
}

static enum err take_users(struct making *m, const struct fval_member *v)
{
    if (v->value.type != FVAL_LIST)
        return refuse(m, "/target_users: must be a list of targeting keys");
    for (uint32_t i = 0; i < v->value.n; i++)
        if (v->value.items[i].type != FVAL_TEXT)
            return refuse(m, "/target_users: must be a list of targeting keys");
    m->flag->users = &v->value;
    m->flag->shorthand = true;
    return ERR_OK;
}

static enum err take_kill(struct making *m, const struct fval_member *v)
{
    m->flag->killed = m->flag->killed || v->value.type == FVAL_TRUE;
    if (v->value.type != FVAL_TRUE && v->value.type != FVAL_FALSE)
        return refuse(m, "/kill: must be true or false");
    return ERR_OK;
}

static enum err take_needs(struct making *m, const struct fval_member *v)
{
    const char *wrong = "/prerequisites: must be a list of {\"flag\": name, \"variant\": name}";
    if (v->value.type != FVAL_LIST)
        return refuse(m, wrong);
    struct flag_need *needs = ARENA_ARRAY(m->arena, struct flag_need, v->value.n + 1);
    for (uint32_t i = 0; i < v->value.n; i++) {
        const struct fval *flag = fval_find(&v->value.items[i], SPAN("flag"));
        const struct fval *variant = fval_find(&v->value.items[i], SPAN("variant"));
        if (!flag || !variant || flag->type != FVAL_TEXT || variant->type != FVAL_TEXT)
            return refuse(m, wrong);
        if (v->value.items[i].n > 2)
            m->flag->tolerated = "/prerequisites: unknown member; known are flag and variant";
        needs[i] = (struct flag_need){ fval_span(flag), fval_span(variant) };
    }
    m->flag->needs = needs;
    m->flag->n_needs = v->value.n;
    return ERR_OK;
}

/* "2026-11-21T12:00:00Z", by the calendar's own rule for days since 1970. */
bool flag_time_read(const struct fval *v, int64_t *out)
{
    int y, mo, d, h, mi, s, n = 0;
    char text[32];
    struct span t = fval_span(v);
    if (t.len != 20)
        return false;
    memcpy(text, t.data, 20);
    text[20] = 0;
    if (sscanf(text, "%4d-%2d-%2dT%2d:%2d:%2dZ%n", &y, &mo, &d, &h, &mi, &s, &n) != 6 || n != 20 ||
        y < 1970 || mo < 1 || mo > 12 || d < 1 || d > 31 || h < 0 || h > 23 || mi < 0 || mi > 59 ||
        s < 0 || s > 60)
        return false;
    *out = (((date_to_epoch_days(y, mo, d) * 24 + h) * 60 + mi) * 60 + s) * 1000;
    return true;
}

static enum err take_schedule(struct making *m, const struct fval_member *v)
{
    const struct fval *from = fval_find(&v->value, SPAN("from"));
    const struct fval *until = fval_find(&v->value, SPAN("until"));
    if (v->value.type != FVAL_OBJECT || (!from && !until) ||
        (from && !flag_time_read(from, &m->flag->from_ms)) ||
        (until && !flag_time_read(until, &m->flag->until_ms)))
        return refuse(m, "/schedule: from and until, as \"2030-01-31T12:00:00Z\"");
    int64_t ms;
    if ((from && !rfc3339_parse(fval_span(from), &ms)) ||
        (until && !rfc3339_parse(fval_span(until), &ms)))
        m->flag->tolerated = "/schedule: from or until is not a date of the calendar";
    if (v->value.n > (uint32_t)(from != NULL) + (until != NULL))
        m->flag->tolerated = "/schedule: unknown member; known are from and until";
    return ERR_OK;
}

static enum err take_nothing(struct making *m, const struct fval_member *v)
{
    (void)m, (void)v;
    return ERR_OK;
}

/* Off for everybody, or for those whom the others name; when none does, on for everybody. */
static enum err take_enabled(struct making *m, const struct fval_member *v)
{
    m->flag->enabled = true;
    m->flag->killed = m->flag->killed || v->value.type == FVAL_FALSE;
    if (v->value.type != FVAL_TRUE && v->value.type != FVAL_FALSE)
        return refuse(m, "/enabled: must be true or false");
    return ERR_OK;
}

static const struct {
    const char *name;
    enum err (*take)(struct making *m, const struct fval_member *v);
} members[] = {
#define FLAG_FIELD(name, take, flagd, rollout) { name, take },
#include "core/flag/field.def"
#undef FLAG_FIELD
};

static enum err take_member(struct making *m, const struct fval_member *v)
{
    for (size_t i = 0; i < sizeof(members) / sizeof(members[0]); i++)
        if (span_is(v->name, members[i].name))
            return members[i].take(m, v);
    snprintf(m->why, FLAG_WHY_MAX, "/%.*s: a flag has no such member",
             (int)(v->name.len < 80 ? v->name.len : 80), (const char *)v->name.data);
    return ERR_FLAG_INVALID;
}

static void check_off_variant(struct flag *f, const struct fval *metadata)
{
    const struct fval *off = fval_find(metadata, SPAN(FLAG_OFF_VARIANT));
    if (off && off->type == FVAL_TEXT && find_variant(f, fval_span(off)) < 0)
        f->tolerated = "/metadata/" FLAG_OFF_VARIANT ": there is no variant of this name";
}

static enum err finish(struct making *m, const struct fval *def)
{
    static const struct flag_variant on_off[] = { { SPAN("on"), SPAN("true") },
                                                  { SPAN("off"), SPAN("false") } };
    struct flag *f = m->flag;
    const struct fval *first = fval_find(def, SPAN("defaultVariant"));
    if (f->enabled && !f->shorthand && !f->n_variants && !f->rule) {
        f->shorthand = f->everybody = true;
    }
    if (f->shorthand && !f->n_variants) {
        f->variants = on_off;
        f->n_variants = 2;
    }
    if (!f->n_variants)
        return refuse(m, "/variants: is missing");
    if (f->shorthand && f->rule)
        return refuse(m, "/targeting: not together with percentage or target_users");
    if (f->shorthand && find_variant(f, SPAN("on")) < 0)
        return refuse(m, "/variants: percentage and target_users need a variant \"on\"");
    if (first && first->type != FVAL_NULL && first->type != FVAL_TEXT)
        return refuse(m, "/defaultVariant: must be a variant's name, or null");
    struct span name = first ? fval_span(first) : f->shorthand ? SPAN("off") : SPAN_NONE;
    f->first = find_variant(f, name);
    if (f->first < 0 && first && first->type == FVAL_TEXT)
        return refuse(m, "/defaultVariant: there is no variant of this name");
    check_off_variant(f, fval_find(def, SPAN("metadata")));
    return ERR_OK;
}

/* Whether a rule has a constant that stays as it was read: an object, or what is preserved. */
static bool has_constants(const struct fval *v)
{
    if (v->type == FVAL_OBJECT && v->n)
        return v->n > 1 || span_is(v->members[0].name, "preserve") ||
               has_constants(&v->members[0].value);
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++)
        if (has_constants(&v->items[i]))
            return true;
    return false;
}

/* Whether the flag will point into the values that were read, not only into the text. */
static bool keeps_values(struct span json, const struct fval *def)
{
    bool keeps = memchr(json.data, '\\', json.len) != NULL;
    for (uint32_t i = 0; !keeps && i < def->n; i++) {
        const struct fval_member *v = &def->members[i];
        keeps = span_is(v->name, "target_users") ||
                (span_is(v->name, "targeting") && has_constants(&v->value));
    }
    return keeps;
}

/* The values of a definition take several times what the flag does, so they are read into an arena
 * of their own, unless they have to stay. */
enum err flag_compile(struct span name, struct span json, struct shared_rules *shared,
                      struct arena *arena, const struct flag **out, char *why)
{
    struct fval def;
    struct arena values;
    struct flag *f = ARENA_NEW(arena, struct flag);
    struct making m = { f, arena, shared, why };
    f->name = f->seed = name;
    f->bytes = json.len;
    *out = f;
    arena_open(&values, arena->alloc);
    enum err e = fval_read(json, &values, &def, why);
    if (e == ERR_OK && def.type != FVAL_OBJECT)
        e = refuse(&m, "a flag is a JSON object, such as {\"enabled\": true}");
    if (e == ERR_OK && keeps_values(json, &def))
        e = fval_read(json, arena, &def, why);
    for (uint32_t i = 0; e == ERR_OK && i < def.n; i++)
        e = take_member(&m, &def.members[i]);
    if (e == ERR_OK)
        e = finish(&m, &def);
    arena_close(&values);
    /* A flag that is switched off runs no rule, so a broken shared rule must not make it fail. */
    char unused[FLAG_WHY_MAX];
    if (e != ERR_OK && shared && flag_compile(name, json, NULL, arena, out, unused) == ERR_OK &&
        ((*out)->disabled || (*out)->killed))
        return ERR_OK;
    return e;
}

static bool gives_non_variant(const struct fval *rule);

/* True if no entry of a "fractional" can name a variant. One such entry is not enough, because
 * flagd's schema allows it. */
static bool split_gives_non_variant(const struct fval *args)
{
    bool any = false;
    for (uint32_t i = 0; i < args->n; i++) {
        const struct fval *entry = &args->items[i];
        if (entry->type != FVAL_LIST && i == 0)
            continue; /* the value to hash */
        if (entry->type != FVAL_LIST || !entry->n || !gives_non_variant(&entry->items[0]))
            return false;
        any = true;
    }
    return any;
}

/* True if the operation can only give a number or fail. */
static bool is_arithmetic(struct span op)
{
    return op.len == 1 && memchr("+-*/%", op.data[0], 5);
}

/* True if the rule has arithmetic, or a constant number, list or object, where it must give a
 * variant's name. Only "if" and "fractional" are followed, because other operations may discard
 * such a value. The rule has been compiled, which limits its depth. */
static bool gives_non_variant(const struct fval *rule)
{
    if (rule->type != FVAL_OBJECT || rule->n != 1)
        return rule->type == FVAL_NUMBER || rule->type == FVAL_LIST || rule->type == FVAL_OBJECT;
    struct span op = rule->members[0].name;
    const struct fval *args = &rule->members[0].value;
    if (is_arithmetic(op))
        return true;
    if (args->type != FVAL_LIST)
        return false;
    if (span_is(op, "fractional"))
        return split_gives_non_variant(args);
    for (uint32_t i = 0; (span_is(op, "if") || span_is(op, "?:")) && i < args->n; i++)
        if ((i % 2 || i + 1 == args->n) && gives_non_variant(&args->items[i]))
            return true;
    return false;
}

static enum err validate_targeting(struct span json, enum flag_bucketing bucketing,
                                   struct arena *arena, char *why)
{
    struct fval def;
    struct arena values;
    char reason[FLAG_WHY_MAX];
    arena_open(&values, arena->alloc);
    enum err e = fval_read(json, &values, &def, reason);
    const struct fval *rule = e == ERR_OK ? fval_find(&def, SPAN("targeting")) : NULL;
    if (e == ERR_OK)
        e = rule_validate(rule, bucketing, &values, reason);
    if (e == ERR_OK && rule->type == FVAL_OBJECT && rule->n == 1 && gives_non_variant(rule)) {
        snprintf(reason, sizeof(reason),
                 ": the rule gives a number, list or object; give a variant's name as a string");
        e = ERR_FLAG_INVALID;
    }
    if (e != ERR_OK)
        snprintf(why, FLAG_WHY_MAX, "/targeting%.*s", FLAG_WHY_MAX - 16, reason);
    arena_close(&values);
    return e;
}

enum err flag_validate(struct span name, struct span json, struct arena *arena, char *why)
{
    const struct flag *flag;
    enum err e = flag_compile(name, json, NULL, arena, &flag, why);
    /* Older releases stored such flags, and switching a flag off writes its definition again. */
    if (e != ERR_OK || flag->disabled || flag->killed)
        return e;
    if (!flag->tolerated)
        return flag->rule ? validate_targeting(json, flag->bucketing, arena, why) : ERR_OK;
    snprintf(why, FLAG_WHY_MAX, "%s", flag->tolerated);
    return ERR_FLAG_INVALID;
}

/* ---- evaluating ---- */

__attribute__((format(printf, 2, 3))) static void tell(const struct flag_context *c,
                                                       const char *format, ...)
{
    if (!c->explain)
        return;
    char line[256];
    va_list list;
    va_start(list, format);
    vsnprintf(line, sizeof(line), format, list);
    va_end(list);
    buf_text(c->explain, line);
    buf_u8(c->explain, '\n');
}

static void give(const struct flag *f, int variant, enum flag_reason reason,
                 struct flag_result *out)
{
    *out = (struct flag_result){ .reason = reason, .metadata = f->metadata };
    if (variant < 0)
        return;
    out->variant = f->variants[variant].name;
    out->value = f->variants[variant].value;
}

static void fail(const struct flag *f, enum flag_error e, const char *detail,
                 struct flag_result *out)
{
    give(f, -1, FLAG_FAILED, out);
    out->error = e;
    out->detail = detail;
}

static void open_run(struct run *r, const struct flag *f, const struct flag_context *c)
{
    run_open(r, c->scratch);
    r->flag = f->name.data ? f->name : SPAN("");
    r->seed = f->seed;
    r->salt = f->salt;
    r->bucketing = f->bucketing;
    r->values = c->values;
    r->alloc = c->alloc;
    r->random = c->random;
    r->own_members[0] = (struct fval_member){ SPAN("flagKey"), SPAN_NONE, fval_of(f->name) };
    r->own_members[1] = (struct fval_member){
        SPAN("timestamp"), SPAN_NONE, { .type = FVAL_NUMBER, .number = (double)(c->now_ms / 1000) }
    };
    r->own_object = (struct fval){ .type = FVAL_OBJECT, .n = 2, .members = r->own_members };
}

static const char RESPONSE_STEPS_EXCEEDED[] =
    "the flags of this response exceed the limit of 1,000,000 steps; evaluate this flag alone";

/* Runs the rule within its own step limit and the steps that the response has left. Returns NULL,
 * or the reason why the rule failed. */
static const char *run_within(struct run *r, const struct flag *f, const struct flag_context *c,
                              const struct frame *top, struct fval *out)
{
    int64_t have = *c->steps < FLAG_STEPS_MAX ? *c->steps : FLAG_STEPS_MAX;
    r->steps = have;
    bool ok = run_rule(r, f->rule, top, out);
    *c->steps -= have - (r->steps < 0 ? 0 : r->steps);
    if (ok)
        return NULL;
    if (r->scratch_full)
        return "the targeting rule exceeds the limit of 64 KiB of memory; simplify it";
    if (r->steps >= 0)
        return "the targeting rule failed";
    return have < FLAG_STEPS_MAX
               ? RESPONSE_STEPS_EXCEEDED
               : "the targeting rule exceeds the limit of 100,000 steps; simplify it";
}

static struct span chosen_name(const struct fval *v)
{
    return v->type == FVAL_TRUE    ? SPAN("true")
           : v->type == FVAL_FALSE ? SPAN("false")
                                   : fval_span(v);
}

int flag_find_chosen_variant(const struct flag *f, const struct fval *v)
{
    return find_variant(f, chosen_name(v));
}

/* Says which condition of a chain of "if" is the first to hold. It runs before the rule itself, and
 * draws the same random numbers. */
static void tell_step(const struct flag *f, const struct flag_context *c, const struct frame *top)
{
    const struct rule *rule = f->rule;
    struct prng random = c->random ? *c->random : (struct prng){ 0 };
    struct run r;
    struct fval v;
    if (!rule->op || rule->dynamic || rule->shared || strcmp(rule->op->name, "if") != 0 ||
        rule->n < 2)
        return;
    open_run(&r, f, c);
    r.random = c->random ? &random : NULL;
    r.steps = FLAG_STEPS_MAX;
    for (uint32_t i = 0; i + 1 < rule->n; i += 2) {
        if (!run_rule(&r, &rule->args[i], top, &v))
            return;
        if (fval_true(&v)) {
            tell(c, "step %u of %u matches", i / 2 + 1, rule->n / 2);
            return;
        }
    }
    tell(c, "no step matches");
}

static void by_rule(const struct flag *f, const struct flag_context *c, struct flag_result *out)
{
    static const struct fval nothing = { .type = FVAL_OBJECT };
    struct run r;
    struct fval v;
    struct frame top = { NULL, c->values ? c->values : &nothing, 0 };
    if (c->explain)
        tell_step(f, c, &top);
    open_run(&r, f, c);
    const char *failure = run_within(&r, f, c, &top, &v);
    if (failure) {
        tell(c, "%s", failure);
        fail(f, FLAG_GENERAL, failure, out);
        return;
    }
    if (r.needs_key && !flag_targeting_key(c->values, r.key_digits).len) {
        fail(f, FLAG_NO_TARGETING_KEY, FLAG_NO_KEY_DETAIL, out);
        return;
    }
    if (v.type == FVAL_NULL) {
        tell(c, "the rule chose nothing: the default variant");
        give(f, f->first, FLAG_DEFAULT, out);
        return;
    }
    struct span name = chosen_name(&v);
    int variant = find_variant(f, name);
    tell(c, "the rule chose \"%.*s\"%s", (int)(name.len < 100 ? name.len : 100),
         (const char *)name.data, r.split ? ", by a split" : "");
    if (variant < 0)
        fail(f, FLAG_GENERAL, FLAG_NO_VARIANT_DETAIL, out);
    else
        give(f, variant, FLAG_TARGETED, out);
}

static void by_shorthand(const struct flag *f, const struct flag_context *c,
                         struct flag_result *out)
{
    char digits[NUMBER_TEXT_MAX];
    struct span user = flag_targeting_key(c->values, digits);
    int on = find_variant(f, SPAN("on"));
    if (f->everybody) {
        tell(c, "the flag is enabled for everybody");
        give(f, on, FLAG_SPLIT, out); /* the reason that "percentage": 100 gives */
        return;
    }
    for (uint32_t i = 0; user.len && f->users && i < f->users->n; i++)
        if (span_equal(fval_span(&f->users->items[i]), user)) {
            tell(c, "the targeting key is one of target_users");
            give(f, on, FLAG_TARGETED, out);
            return;
        }
    if (f->percentage == 100) {
        tell(c, "100%% is everybody");
        give(f, on, FLAG_SPLIT, out);
        return;
    }
    if (f->percentage > 0 && !user.len) {
        fail(f, FLAG_NO_TARGETING_KEY, FLAG_NO_KEY_DETAIL, out);
        return;
    }
    int64_t hashing_steps = (int64_t)(user.len / STEP_BYTES);
    if (hashing_steps > *c->steps) {
        fail(f, FLAG_GENERAL, RESPONSE_STEPS_EXCEEDED, out);
        return;
    }
    *c->steps -= hashing_steps;
    /* In hundredths of a percent: flagd's hash needs a whole total. */
    double at = flag_bucket(f->bucketing, f->seed, f->salt, user, 10000);
    bool in = f->percentage > 0 && at < f->percentage * 100;
    if (f->percentage > 0)
        tell(c, "bucket %g of 10000, below %g is on", at, f->percentage * 100);
    give(f, in ? on : f->first, f->percentage > 0 ? FLAG_SPLIT : FLAG_DEFAULT, out);
}

static void evaluate(const struct flag *f, const struct flag_context *c, int depth, int64_t *steps,
                     struct flag_result *out);

/* Prerequisites are evaluated once for each path to them, which can be exponentially often, so each
 * visit is charged to the flag's steps and to those of the whole answer. */
static bool charge_prerequisite(const struct flag *f, const struct flag_context *c, int64_t *steps)
{
    int64_t cost = 1 + (int64_t)(f->bytes / 4096) + (c->values ? c->values->n / 128 : 0);
    if (cost > *steps || cost > *c->steps)
        return false;
    *steps -= cost;
    *c->steps -= cost;
    return true;
}

/* False: *out is the answer. */
static bool needs_met(const struct flag *f, const struct flag_context *c, int depth, int64_t *steps,
                      struct flag_result *out)
{
    if (f->n_needs && depth >= FLAG_CHAIN_MAX) {
        fail(f, FLAG_GENERAL, "prerequisites are nested too deep, or in a circle", out);
        return false;
    }
    /* The caller may not be allowed to read a prerequisite, so its evaluation is not traced. */
    struct flag_context untraced = *c;
    untraced.explain = NULL;
    for (uint32_t i = 0; i < f->n_needs; i++) {
        const struct flag_need *need = &f->needs[i];
        const struct flag *other = c->find ? c->find(c->user, need->flag) : NULL;
        struct flag_result theirs = { .reason = FLAG_FAILED };
        if (other && !charge_prerequisite(other, c, steps)) {
            const char *failure =
                *c->steps < *steps
                    ? RESPONSE_STEPS_EXCEEDED
                    : "the prerequisites exceed the limit of 10,000 steps; use fewer";
            tell(c, "%s", failure);
            fail(f, FLAG_GENERAL, failure, out);
            return false;
        }
        if (other)
            evaluate(other, &untraced, depth + 1, steps, &theirs);
        if (other && theirs.reason == FLAG_FAILED) {
            tell(c, "the prerequisite %.*s failed", SPAN_ARG(need->flag));
            bool no_steps = theirs.detail == RESPONSE_STEPS_EXCEEDED;
            fail(f, theirs.error, no_steps ? theirs.detail : "a prerequisite failed", out);
            return false;
        }
        if (!other || !span_equal(theirs.variant, need->variant)) {
            tell(c, "the prerequisite %.*s is not met", SPAN_ARG(need->flag));
            give(f, f->first, FLAG_DEFAULT, out);
            return false;
        }
    }
    return true;
}

static void evaluate(const struct flag *f, const struct flag_context *c, int depth, int64_t *steps,
                     struct flag_result *out)
{
    if (f->disabled) {
        tell(c, "the flag is disabled: the caller's own default holds");
        give(f, -1, FLAG_DISABLED, out);
    } else if (f->killed) {
        tell(c, "the flag is switched off: its rules do not apply");
        give(f, f->first, FLAG_DISABLED, out);
    } else if (c->now_ms < f->from_ms || (f->until_ms && c->now_ms >= f->until_ms)) {
        tell(c, "outside of the schedule: the default variant");
        give(f, f->first, FLAG_DEFAULT, out);
    } else if (!needs_met(f, c, depth, steps, out)) {
        return;
    } else if (f->rule) {
        by_rule(f, c, out);
    } else if (f->shorthand) {
        by_shorthand(f, c, out);
    } else {
        tell(c, "there is no rule: the default variant");
        bool rules = f->n_needs || f->from_ms || f->until_ms || f->first < 0;
        give(f, f->first, rules ? FLAG_DEFAULT : FLAG_STATIC, out);
    }
}

void flag_evaluate(const struct flag *flag, const struct flag_context *context,
                   struct flag_result *out)
{
    int64_t answer_steps = FLAG_ALL_STEPS_MAX, prerequisite_steps = FLAG_PREREQUISITE_STEPS_MAX;
    struct flag_context c = *context;
    CHECK(c.scratch);
    if (!c.steps)
        c.steps = &answer_steps;
    evaluate(flag, &c, 0, &prerequisite_steps, out);
}
