/* Finds targeting rules that name a variant which their flag lacks, or a shared rule that their
 * environment lacks. Only literal names are checked.
 * A wrong computed name is reported when the flag is evaluated. */
#include "core/config/variants.h"
#include "base/format.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/flag/flag.h"
#include "core/flagset/segment.h"

enum { PAGE_KEYS = 500 };

/* The shared flag rules that one environment defines or inherits. They are parsed when a flag's
 * rule first refers to one of them. */
struct rule_scope {
    const struct kv_txn *txn; /* NULL: the state before the write */
    struct arena arena;
    struct span environment;
    size_t n_levels;
    struct {
        struct fval rules;
        struct span key;
        const struct shared_rules *index;
        /* For each shared rule, the number of the last search for undefined variants that visited
         * it (variant_checker.searches). This keeps a search from visiting a rule twice. */
        uint64_t *seen_in;
    } levels[ENVIRONMENT_LEVELS_MAX];
};

struct variant_checker {
    const struct config_callbacks *callbacks;
    const struct kv *kv;
    struct rule_scope before, after;
    uint64_t searches;
    size_t work; /* cost of checking shared rules so far: bytes parsed plus rules visited */
};

struct search {
    struct variant_checker *check;
    /* The shared targeting rules that a "$ref" can refer to. If this is NULL, the search assumes
     * the worst: that every "$ref" returns a variant which the flag does not define. */
    struct rule_scope *scope;
    struct span environment, missing;
    const struct fval *variants;
    bool hidden; /* `missing` comes from a shared rule that the caller may not read */
};

/* Returns the named field of a JSON object. Returns a JSON null if the text is not an object or
 * lacks the field. */
static struct fval field_of(struct span json, const char *name, struct arena *arena)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    const struct fval *v =
        fval_read(json, arena, &all, why) == ERR_OK ? fval_find(&all, span_text(name)) : NULL;
    return v ? *v : (struct fval){ .type = FVAL_NULL };
}

static bool lookup(const struct kv *kv, const struct kv_txn *txn, struct span key, struct span *out)
{
    struct typed_value found = { .value = SPAN_NONE };
    bool written;
    bool there = config_lookup_after_txn(kv, txn, NULL, key, 0, &written, &found);
    *out = found.value;
    return there;
}

static void scope_load(struct variant_checker *c, struct rule_scope *s, struct span environment)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], text;
    if (span_equal(s->environment, environment))
        return;
    arena_reset(&s->arena);
    s->environment = arena_copy(&s->arena, environment);
    s->n_levels = environment_ancestry_after_txn_cached(links_of(c->callbacks), c->kv, s->txn,
                                                        s->environment, 0, &s->arena, chain);
    for (size_t i = 0; i < s->n_levels; i++) {
        struct fval *rules = &s->levels[i].rules;
        *rules = (struct fval){ .type = FVAL_NULL };
        s->levels[i].key = flag_build_store_key(KEYS_FLAGSET, chain[i], SPAN_NONE, &s->arena);
        if (lookup(c->kv, s->txn, s->levels[i].key, &text))
            *rules = field_of(text, "$evaluators", &s->arena);
        c->work += text.len;
        s->levels[i].index = shared_rules_open(rules, &s->arena);
        s->levels[i].seen_in = ARENA_ARRAY(&s->arena, uint64_t, rules->n + 1);
    }
}

/* ---- the results of a rule ---- */

/* Checks whether a targeting rule can return a literal that is not one of the flag's variants. If
 * so, sets s->missing and returns true. The other search_* functions report their result in the
 * same way.
 *
 * If `truthy` is set, literals that count as false are ignored. Set it for each operand of "or"
 * except the last, because "or" does not return such an operand if it is false, but goes on to the
 * next. */
static bool search_rule(struct search *s, const struct fval *rule, bool truthy, int depth);

static bool search_shared(struct search *s, struct span name, bool truthy, int depth)
{
    struct variant_checker *c = s->check;
    if (!s->scope)
        return true;
    if (c->work > VARIANT_WORK_MAX)
        return false;
    scope_load(c, s->scope, s->environment);
    for (size_t i = 0; i < s->scope->n_levels; i++) {
        long at = shared_rules_find(s->scope->levels[i].index, name);
        if (at < 0)
            continue;
        const struct fval_member *m = &s->scope->levels[i].rules.members[at];
        if (s->scope->levels[i].seen_in[at] == c->searches)
            return false;
        s->scope->levels[i].seen_in[at] = c->searches;
        c->work += m->raw.len / 16;
        if (!search_rule(s, &m->value, truthy, depth))
            return false;
        s->hidden |= !config_caller_may_read(c->callbacks, s->scope->levels[i].key);
        return true;
    }
    return false;
}

/* Returns argument i of a targeting rule's operator if the operator can return that argument, as
 * "if" returns one of its branches. Otherwise returns NULL. */
static const struct fval *result_argument(struct span op, const struct fval *args, uint32_t i)
{
    const struct fval *arg = &args->items[i];
    bool last = i + 1 == args->n;
    if (span_is(op, "if") || span_is(op, "?:"))
        return i % 2 || last ? arg : NULL;
    /* Each [variant, weight] argument of "fractional" is a possible result. If the first argument
     * is not a list, it is the value to hash and cannot be a result. */
    if (span_is(op, "fractional") || span_is(op, "split")) {
        if (arg->type == FVAL_LIST)
            return arg->n ? &arg->items[0] : NULL;
        return i > (span_is(op, "split") ? 3U : 0U) ? arg : NULL;
    }
    bool any = span_is(op, "or") || span_is(op, "??") || span_is(op, "try");
    return any || (last && span_is(op, "and")) ? arg : NULL;
}

static bool search_literal(struct search *s, const struct fval *v, bool truthy)
{
    if (v->type == FVAL_TEXT && (v->n || !truthy))
        s->missing = fval_span(v);
    else if (v->type == FVAL_TRUE)
        s->missing = SPAN("true");
    else if (v->type == FVAL_FALSE && !truthy)
        s->missing = SPAN("false");
    else
        return false;
    return !fval_find(s->variants, s->missing);
}

static bool search_rule(struct search *s, const struct fval *rule, bool truthy, int depth)
{
    if (rule->type != FVAL_OBJECT || rule->n != 1 || depth > FLAG_DEPTH_MAX)
        return search_literal(s, rule, truthy);
    struct span op = rule->members[0].name;
    const struct fval *args = &rule->members[0].value;
    if (span_is(op, "$ref"))
        return search_shared(s, fval_span(args), truthy, depth + 1);
    for (uint32_t i = 0; args->type == FVAL_LIST && i < args->n; i++) {
        const struct fval *result = result_argument(op, args, i);
        bool skips_false = truthy || (span_is(op, "or") && i + 1 < args->n);
        if (result && search_rule(s, result, skips_false, depth + 1))
            return true;
    }
    return false;
}

/* ---- one flag ---- */

struct verdict {
    const struct fval *targeting;
    /* The undefined variant's name; valid until the rule_scope is used again. */
    struct span missing;
    bool hidden;
};

static bool is_broken(struct variant_checker *c, struct rule_scope *scope, struct span environment,
                      struct span definition, struct arena *arena, struct verdict *out)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    if (fval_read(definition, arena, &all, why) != ERR_OK)
        return false;
    const struct fval *variants = fval_find(&all, SPAN("variants"));
    out->targeting = fval_find(&all, SPAN("targeting"));
    if (!variants || !out->targeting)
        return false;
    struct search s = { c, scope, environment, SPAN_NONE, variants, false };
    c->searches++;
    bool broken = search_rule(&s, out->targeting, false, 0);
    out->missing = s.missing;
    out->hidden = s.hidden;
    return broken;
}

/* Finds the definition of the flag `name` that the environment has or inherits. */
static bool find_definition(const struct variant_checker *c, const struct kv_txn *txn,
                            struct span environment, struct span name, struct arena *arena,
                            struct span *out)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_ancestry_after_txn_cached(links_of(c->callbacks), c->kv, txn,
                                                     environment, 0, arena, chain);
    for (size_t i = 0; i < n; i++)
        if (lookup(c->kv, txn, flag_build_store_key(KEYS_FLAG, chain[i], name, arena), out))
            return true;
    return false;
}

/* True if, after the write, the flag's targeting rule can return a variant that the flag does not
 * define. The exception is a rule that is unchanged and already returned that undefined variant
 * before the write. This lets users still switch such a flag off and on. */
static bool becomes_broken(struct variant_checker *c, struct span environment, struct span name,
                           struct span definition, struct arena *arena, struct span *missing)
{
    struct verdict now, old;
    struct span stored;
    if (!is_broken(c, &c->after, environment, definition, arena, &now))
        return false;
    *missing = now.hidden ? SPAN("(not readable)") : utf8_truncate(now.missing, FLAG_WHY_MAX);
    return !find_definition(c, NULL, environment, name, arena, &stored) ||
           !is_broken(c, &c->before, environment, stored, arena, &old) ||
           !fval_same(old.targeting, now.targeting) || !span_equal(old.missing, now.missing);
}

/* ---- missing segments ---- */

static bool has_segment(struct variant_checker *c, const struct rule_scope *s, struct span name,
                        struct arena *arena)
{
    struct span unused;
    return find_definition(c, s->txn, s->environment, segment_stored_name(name, arena), arena,
                           &unused);
}

/* Returns the name of a segment that `rule` needs and the loaded scope lacks, or NULL. */
static const struct fval *find_missing_rule(struct variant_checker *c, struct rule_scope *s,
                                            const struct fval *rule, int depth, struct arena *arena)
{
    const struct fval *missing = NULL;
    bool is_list = rule->type == FVAL_LIST, is_op = rule->type == FVAL_OBJECT && rule->n == 1;
    if (depth > FLAG_DEPTH_MAX || (is_op && span_is(rule->members[0].name, "preserve")))
        return NULL;
    for (uint32_t i = 0; is_list && i < rule->n && !missing; i++)
        missing = find_missing_rule(c, s, &rule->items[i], depth + 1, arena);
    if (!is_op || !span_is(rule->members[0].name, "$ref"))
        return is_op ? find_missing_rule(c, s, &rule->members[0].value, depth + 1, arena) : missing;
    const struct fval *name = &rule->members[0].value;
    for (size_t i = 0; i < s->n_levels; i++) {
        long at = shared_rules_find(s->levels[i].index, fval_span(name));
        if (at < 0)
            continue;
        if (s->levels[i].seen_in[at] == c->searches)
            return NULL;
        s->levels[i].seen_in[at] = c->searches;
        return find_missing_rule(c, s, &s->levels[i].rules.members[at].value, depth + 1, arena);
    }
    return has_segment(c, s, fval_span(name), arena) ? NULL : name;
}

static const struct fval *find_missing_in(struct variant_checker *c, struct rule_scope *s,
                                          struct span environment, const struct fval *rule,
                                          struct arena *arena)
{
    scope_load(c, s, environment);
    c->searches++;
    return find_missing_rule(c, s, rule, 0, arena);
}

/* As in becomes_broken, a flag may keep a rule that is already broken. */
bool flag_put_lacks_segment(struct variant_checker *c, const struct kv_put *put,
                            struct arena *scratch, struct arena *arena, struct config_error *out)
{
    struct span environment, name, stored;
    if (!flagset_key_split(put->key, &environment, &name) ||
        !flag_might_have_dependencies(put->value))
        return false;
    struct fval targeting = field_of(put->value, "targeting", scratch);
    const struct fval *found = find_missing_in(c, &c->after, environment, &targeting, scratch);
    if (!found)
        return false;
    *out = (struct config_error){ .environment = environment,
                                  .key = name,
                                  .pointer = SPAN("/targeting") };
    out->message = arena_format_span(
        arena,
        "the rule needs the segment \"%.*s\", which environment %.*s lacks; create that first",
        SPAN_ARG(utf8_truncate(fval_span(found), FLAG_WHY_MAX)), SPAN_ARG(environment));
    if (!find_definition(c, NULL, environment, name, scratch, &stored))
        return true;
    struct fval old = field_of(stored, "targeting", scratch);
    return !fval_same(&old, &targeting) ||
           !find_missing_in(c, &c->before, environment, &old, scratch);
}

bool flag_has_shared_segment(struct variant_checker *c, struct span environment, struct span name)
{
    bool found = false;
    scope_load(c, &c->after, environment);
    for (size_t i = 0; i < c->after.n_levels; i++)
        found = found || shared_rules_find(c->after.levels[i].index, name) >= 0;
    return found;
}

/* ---- checking the variants of flags when their shared rules change ---- */

/* True if one of the environment's shared targeting rules ("$evaluators") can return a literal
 * variant name. Usually none can, because most shared rules return only true or false. There is
 * then no need to check the variants of the flags that use the rules. */
static bool may_name_variants(struct variant_checker *c, struct span flagset, struct arena *arena)
{
    struct fval rules = field_of(flagset, "$evaluators", arena);
    struct search s = { .check = c };
    for (uint32_t i = 0; rules.type == FVAL_OBJECT && i < rules.n; i++)
        if (search_rule(&s, &rules.members[i].value, false, 0))
            return true;
    return false;
}

static bool inherits(const struct variant_checker *c, struct span heir, struct span ancestor,
                     struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_ancestry_after_txn_cached(links_of(c->callbacks), c->kv, c->after.txn,
                                                     heir, 0, arena, chain);
    for (size_t i = 0; i < n; i++)
        if (span_equal(chain[i], ancestor))
            return true;
    return false;
}

/* True if the write to the shared rules of the environment `written` makes the stored flag `v` name
 * a variant that the flag does not define. */
static bool breaks_flag(struct variant_checker *c, struct span written, const struct kv_version *v,
                        struct arena *scratch, struct arena *arena, struct config_error *out)
{
    struct span environment, name, definition, missing;
    enum reference_kind kind;
    c->work += 16 + kv_value(v).len;
    if (!flag_might_have_dependencies(kv_value(v)) ||
        !link_parse_store_key(kv_key(v), &kind, &environment, &name))
        return false;
    if (inherits(c, written, environment, scratch))
        environment = written;
    else if (!inherits(c, environment, written, scratch))
        return false;
    if (!find_definition(c, c->after.txn, environment, name, scratch, &definition) ||
        !becomes_broken(c, environment, name, definition, scratch, &missing))
        return false;
    if (!config_caller_may_read(c->callbacks, kv_key(v))) {
        environment = written;
        name = SPAN("(not readable)");
    }
    *out = (struct config_error){ .pointer = SPAN("/$evaluators") };
    out->message =
        arena_format_span(arena,
                          "a shared rule gives the variant \"%.*s\" to flag %.*s in %.*s, "
                          "which lacks it; add the variant or correct the rule",
                          SPAN_ARG(missing), SPAN_ARG(name), SPAN_ARG(environment));
    return true;
}

static bool breaks_any_flag(struct variant_checker *c, struct span written, struct arena *pages,
                            struct arena *arena, struct config_error *out)
{
    struct kv_page page = { .next = keys_prefix(KEYS_FLAG) };
    struct arena scratch;
    bool found = false;
    arena_open(&scratch, arena->alloc);
    while (!found && !page.over && c->work <= VARIANT_WORK_MAX &&
           kv_page(c->kv, page.next, keys_prefix_end(KEYS_FLAG), kv_revision(c->kv), PAGE_KEYS,
                   pages, &page) == ERR_OK)
        for (size_t i = 0; i < page.n && !found && c->work <= VARIANT_WORK_MAX; i++) {
            found = breaks_flag(c, written, page.items[i], &scratch, arena, out);
            arena_reset(&scratch);
        }
    arena_close(&scratch);
    return found;
}

/* ---- the entry points for validating a write ---- */

struct variant_checker *
feature_flag_variant_validator_open(const struct config_callbacks *callbacks, const struct kv *kv,
                                    const struct kv_txn *txn, struct arena *arena)
{
    struct variant_checker *c = ARENA_NEW(arena, struct variant_checker);
    *c = (struct variant_checker){ .callbacks = callbacks, .kv = kv, .after.txn = txn };
    arena_open(&c->before.arena, arena->alloc);
    arena_open(&c->after.arena, arena->alloc);
    return c;
}

void feature_flag_variant_validator_close(struct variant_checker *c)
{
    arena_close(&c->before.arena);
    arena_close(&c->after.arena);
}

bool flag_put_has_unknown_variant(struct variant_checker *c, const struct kv_put *put,
                                  struct arena *scratch, struct arena *arena,
                                  struct config_error *out)
{
    enum reference_kind kind;
    struct span environment, name, missing;
    if (!link_parse_store_key(put->key, &kind, &environment, &name))
        return false;
    if (kind == LINK_RULE)
        return may_name_variants(c, put->value, scratch) &&
               breaks_any_flag(c, environment, scratch, arena, out);
    if (kind != LINK_FLAG)
        return false;
    *out = (struct config_error){ .environment = environment,
                                  .key = name,
                                  .pointer = SPAN("/targeting") };
    if (!becomes_broken(c, environment, name, put->value, scratch, &missing))
        return false;
    out->message = arena_format_span(arena,
                                     "the rule gives the variant \"%.*s\", which the flag lacks; "
                                     "add it to /variants or correct the rule",
                                     SPAN_ARG(missing));
    return true;
}
