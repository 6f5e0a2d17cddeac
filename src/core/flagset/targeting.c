/* Reads a flag's definition as steps, to describe it and to change its users, rules or share. */
#include "core/flagset/targeting.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/text.h"
#include "core/flagset/flagset_int.h"

enum { WHOLE = 10000, WORDS_MAX = 60 /* bytes of a rule or a variant's name in a description */ };
/* The steps that give `on` to listed users or by a rule, and all steps in their order. */
enum { USERS, RULES, ALL, N_LISTS };

struct plan {
    struct fval def;
    const struct fval *variants;
    struct span on, off, fallback; /* names of variants; empty if there is none */
    bool shorthand, is_unleash;
    /* In a flag without `on`: the variant that stands in for it, and the one to replace that. */
    struct span chosen, renamed;
    struct span first_result; /* the variant of the first step */
    struct span steps[N_LISTS]; /* as JSON, each followed by a comma */
    uint32_t n_users, n_rules, n_others;
    const struct fval *rule, *rest; /* the last rule's condition; the result if no step matches */
    const struct fval *split;       /* the arguments of `rest`, if that is a split */
    const struct fval *listed;      /* the last list of users */
    double percentage;              /* of the remaining users; negative if it is unknown */
    double total;                   /* of the split's weights */
    uint32_t n_parts;
};

static const struct fval *field(const struct fval *object, const char *name)
{
    return fval_find(object, span_text(name));
}

static struct span text_of(const struct fval *v)
{
    return v ? fval_span(v) : SPAN_NONE;
}

const struct fval *flagset_arguments(const struct fval *rule, const char *name)
{
    const struct fval *list = field(rule, name);
    return list && rule->n == 1 && list->type == FVAL_LIST ? list : NULL;
}

struct span flagset_json(const struct fval *v, struct arena *arena)
{
    struct buf b;
    if (v->type == FVAL_OBJECT)
        return flagset_edit(v, NULL, 0, arena);
    buf_open(&b, arena->alloc);
    fval_write(v, &b);
    return arena_take(arena, &b);
}

struct span flagset_quote(struct span text, struct arena *arena)
{
    return flagset_json(&(struct fval){ FVAL_TEXT, .n = (uint32_t)text.len, .text = text.data },
                        arena);
}

static bool means_on(const struct plan *p, struct span name)
{
    const struct fval *value = fval_find(p->variants, name);
    if (p->chosen.len)
        return span_equal(name, p->chosen);
    return value && value->type <= FVAL_TRUE ? value->type == FVAL_TRUE : span_is(name, "on");
}

static void read_variants(struct plan *p)
{
    const struct fval *first = field(&p->def, "defaultVariant");
    p->variants = field(&p->def, "variants");
    if (!p->variants)
        p->on = SPAN("on"), p->off = SPAN("off");
    for (uint32_t i = 0; p->variants && p->variants->type == FVAL_OBJECT && i < p->variants->n;
         i++) {
        const struct fval_member *m = &p->variants->members[i];
        if (means_on(p, m->name))
            p->on = p->on.len ? p->on : m->name;
        else if (m->value.type == FVAL_FALSE || span_is(m->name, "off"))
            p->off = m->name;
    }
    p->fallback = first                                    ? fval_span(first)
                  : p->shorthand && span_is(p->off, "off") ? p->off
                                                           : SPAN_NONE;
    if (p->fallback.len && !means_on(p, p->fallback))
        p->off = p->fallback;
}

static void read_rest(struct plan *p)
{
    double on = 0;
    bool named = !p->rest || p->rest->type == FVAL_TEXT;
    p->percentage = !named ? -1 : means_on(p, p->rest ? fval_span(p->rest) : p->fallback) ? 100 : 0;
    p->split = flagset_arguments(p->rest, "fractional");
    for (uint32_t i = 0; p->split && i < p->split->n; i++) {
        const struct fval *part = &p->split->items[i];
        if (part->type != FVAL_LIST && i == 0)
            continue; /* It is the value to hash. */
        if (part->type != FVAL_LIST || part->n != 2 || part->items[0].type != FVAL_TEXT ||
            part->items[1].type != FVAL_NUMBER || part->items[1].number < 0)
            return;
        p->n_parts++;
        p->total += part->items[1].number;
        on += means_on(p, fval_span(&part->items[0])) ? part->items[1].number : 0;
    }
    if (p->total > 0)
        p->percentage = 100 * on / p->total;
}

/* See flagset_write_users. */
static bool repeats_user(const struct fval *list, uint32_t i)
{
    return i && list->items[i].type == FVAL_NUMBER && list->items[i - 1].type == FVAL_TEXT;
}

uint32_t flagset_count_users(const struct fval *list)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < list->n; i++)
        n += !repeats_user(list, i);
    return n;
}

static void read_step(struct plan *p, const struct fval *step, struct buf out[N_LISTS],
                      struct arena *arena)
{
    const struct fval *in = flagset_arguments(step, "in");
    bool listed = in && in->n == 2 && in->items[1].type == FVAL_LIST &&
                  span_is(text_of(field(&in->items[0], "var")), "targetingKey");
    struct span result =
        p->renamed.len ? flagset_quote(p->renamed, arena) : flagset_json(step + 1, arena);
    struct span json = ARENA_JOIN(arena, flagset_json(step, arena), SPAN(","), result, SPAN(","));
    buf_span(&out[ALL], json);
    p->first_result = p->first_result.len ? p->first_result : fval_span(&step[1]);
    if (!means_on(p, fval_span(&step[1]))) {
        p->n_others++;
        return;
    }
    p->n_users += listed ? flagset_count_users(&in->items[1]) : 0;
    p->listed = listed ? &in->items[1] : p->listed;
    p->n_rules += !listed;
    p->rule = listed ? p->rule : step;
    buf_span(&out[listed ? USERS : RULES], json);
}

static void read_steps(struct plan *p, struct arena *arena)
{
    struct buf lists[N_LISTS];
    for (int i = 0; i < N_LISTS; i++)
        buf_open(&lists[i], arena->alloc);
    for (const struct fval *list; (list = flagset_arguments(p->rest, "if")) != NULL;) {
        uint32_t i = 0;
        for (; i + 1 < list->n && list->items[i].type != FVAL_TRUE; i += 2)
            read_step(p, &list->items[i], lists, arena);
        i += i + 1 < list->n;
        p->rest = i < list->n && list->items[i].type != FVAL_NULL ? &list->items[i] : NULL;
    }
    for (int i = 0; i < N_LISTS; i++)
        p->steps[i] = arena_take(arena, &lists[i]);
    read_rest(p);
}

static bool read_plan_for(struct span definition, struct span chosen, struct span renamed,
                          struct arena *arena, struct plan *p)
{
    static const struct fval on = { FVAL_TEXT, .n = 2, .text = (const uint8_t *)"on" };
    *p = (struct plan){ 0 };
    if (!flagset_read(definition, arena, &p->def))
        return false;
    const struct fval *rule = field(&p->def, "targeting"), *users = field(&p->def, "target_users"),
                      *share = field(&p->def, "percentage");
    const struct fval *hash = field(&p->def, "bucketing"), *algorithm = field(hash, "algorithm");
    p->is_unleash = span_starts(text_of(algorithm ? algorithm : hash), SPAN("unleash"));
    p->rest = rule && rule->n ? rule : NULL;
    p->shorthand = users || share || (!p->rest && !field(&p->def, "variants"));
    read_variants(p);
    p->chosen = chosen, p->renamed = renamed;
    if (p->shorthand)
        p->rest = !users && !share && field(&p->def, "enabled") ? &on : NULL;
    read_steps(p, arena);
    if (share && share->type == FVAL_NUMBER && p->percentage == 0)
        p->percentage = share->number;
    p->n_users += users ? users->n : 0;
    p->listed = users && users->type == FVAL_LIST ? users : p->listed;
    return true;
}

static bool read_plan(struct span definition, struct arena *arena, struct plan *p)
{
    return read_plan_for(definition, SPAN_NONE, SPAN_NONE, arena, p);
}

/* ---- describing ---- */

static const char *counted(uint32_t n, const char *noun, struct arena *arena)
{
    return n ? arena_format(arena, "%u %s%s", n, noun, n > 1 ? "s" : "") : NULL;
}

static const char *everyone_gets(struct span variant, struct arena *arena)
{
    return arena_format(arena, "everyone gets %.*s", SPAN_ARG(utf8_truncate(variant, WORDS_MAX)));
}

static const char *describe_split(const struct plan *p, struct arena *arena)
{
    const char *text = "";
    for (uint32_t i = p->split->n - p->n_parts; i < p->split->n && strlen(text) <= WORDS_MAX; i++) {
        const struct fval *part = p->split->items[i].items;
        text = arena_format(arena, "%s%s%.4g%% %.*s", text, text[0] ? ", " : "",
                            100 * part[1].number / p->total, SPAN_ARG(fval_span(part)));
    }
    return text[0] && p->total > 0 && strlen(text) <= WORDS_MAX
               ? text
               : arena_format(arena, "a split of %u variants", p->n_parts);
}

/* Describes the result for the users whom no step matches. Returns NULL if that is "off". */
static const char *describe_rest(const struct plan *p, struct arena *arena)
{
    struct span name = p->rest ? fval_span(p->rest) : p->fallback;
    if (p->percentage < 0)
        return "a custom rule";
    if (p->split && (!p->on.len || p->n_parts > 2))
        return describe_split(p, arena);
    if (p->percentage > 0)
        return p->percentage < 100 || p->split ? arena_format(arena, "%.4g%%", p->percentage)
                                               : "everyone";
    if (p->on.len)
        return NULL;
    return !name.len     ? "fallback in code"
           : p->n_others ? arena_text(arena, utf8_truncate(name, WORDS_MAX))
                         : everyone_gets(name, arena);
}

static void describe_steps(const struct plan *p, struct arena *arena, struct buf *out)
{
    struct span rule =
        p->n_rules == 1 ? flagset_describe_rule(p->rule, SPAN_NONE, arena) : SPAN_NONE;
    const char *parts[4] = { describe_rest(p, arena) };
    size_t n = parts[0] != NULL;
    if (p->n_users && p->percentage < 100)
        parts[n++] = counted(p->n_users, "user", arena);
    if (p->n_rules && p->percentage < 100)
        parts[n++] = rule.len && rule.len <= WORDS_MAX ? arena_text(arena, rule)
                     : p->n_rules == 1 && flagset_rule_is_wrong(p->rule, arena)
                         ? "1 rule to fix"
                         : counted(p->n_rules, "rule", arena);
    parts[n] = counted(p->n_others, n ? "exception" : "rule", arena);
    n += p->n_others > 0;
    for (size_t i = 0; i < n; i++)
        buf_format(out, "%s%s", i ? " plus " : "", parts[i]);
    buf_text(out, n ? "" : "nobody");
}

const char *flagset_audience(struct span definition, struct arena *arena)
{
    struct plan p;
    struct buf b;
    if (!read_plan(definition, arena, &p))
        return "invalid";
    bool killed = flagset_is_killed(&p.def);
    if (span_is(text_of(field(&p.def, "state")), "DISABLED") || (killed && !p.fallback.len))
        return "fallback in code";
    if (killed)
        return flagset_is_killed_but_on(definition, arena) ? everyone_gets(p.fallback, arena)
                                                           : "off";
    const struct fval *needs = field(&p.def, "prerequisites"), *period = field(&p.def, "schedule");
    buf_open(&b, arena->alloc);
    describe_steps(&p, arena, &b);
    size_t len = b.len;
    for (uint32_t i = 0; period && period->type == FVAL_OBJECT && i < period->n && i < 2; i++)
        buf_format(&b, " %.*s %.*s", SPAN_ARG(utf8_truncate(period->members[i].name, 5)),
                   SPAN_ARG(utf8_truncate(fval_span(&period->members[i].value), 10)));
    if (needs && needs->n)
        buf_format(&b, ", with %s", counted(needs->n, "prerequisite", arena));
    if (b.len > len && means_on(&p, p.fallback))
        buf_text(&b, ", otherwise everyone");
    return arena_take_text(arena, &b);
}

const char *flagset_dropped(struct span before, struct span after, struct arena *arena)
{
    struct plan old, new;
    struct buf b;
    if (!read_plan(before, arena, &old) || !read_plan(after, arena, &new))
        return NULL;
    const struct fval *was = field(&old.def, "metadata"), *is = field(&new.def, "metadata");
    bool ruled = field(&new.def, "targeting");
    const struct {
        const char *name;
        bool had, has;
    } parts[] = {
        { "target users", old.n_users, new.n_users || field(&new.def, "target_users") },
        { "rules", old.n_rules || old.n_others || old.percentage < 0, ruled },
        { "percentage", old.percentage > 0 && old.percentage < 100,
          ruled || new.percentage > 0 || field(&new.def, "percentage") },
        { "schedule", field(&old.def, "schedule"), field(&new.def, "schedule") },
        { "prerequisites", field(&old.def, "prerequisites"), field(&new.def, "prerequisites") },
        { "description", field(&old.def, "description"), field(&new.def, "description") },
        { "owner", field(was, "owner"), field(is, "owner") },
        { "tags", field(was, "tags"), field(is, "tags") },
    };
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++)
        if (parts[i].had && !parts[i].has)
            buf_format(&b, "%s%s", b.len ? ", " : "", parts[i].name);
    const char *names = arena_take_text(arena, &b);
    const char *advice = "to change only a part, use --percentage, --users or --rule";
    return names[0] ? arena_format(arena, "this drops the flag's %s; %s", names, advice) : NULL;
}

/* Returns a user's name, or a rule in words. */
static struct span name_entry(const struct fval *v, struct arena *arena)
{
    struct span words =
        v->type == FVAL_TEXT ? fval_span(v) : flagset_describe_rule(v, SPAN_NONE, arena);
    return words.len ? words : flagset_json(v, arena);
}

const char *flagset_dropped_entries(struct span before, struct span after, bool rules,
                                    struct arena *arena)
{
    enum { NAMED_MAX = 3 };
    const char *names = "", *noun = rules ? "rules" : "users";
    char why[FLAG_WHY_MAX];
    uint32_t n = 0, stride = rules ? 2 : 1; /* Each rule is followed by its variant. */
    struct fval lists[2] = { 0 }, *old = &lists[0], *new = &lists[1];
    struct plan p;
    struct map kept;
    for (int i = 0; i < 2; i++) {
        if (!read_plan(flagset_switch_on(i ? after : before, arena), arena, &p) ||
            (rules && fval_read(ARENA_JOIN(arena, SPAN("["), p.steps[RULES], SPAN("0]")), arena,
                                &lists[i], why)))
            return NULL;
        if (!rules && p.listed)
            lists[i] = *p.listed;
    }
    map_open(&kept, arena->alloc);
    for (uint32_t i = 0; i < new->n; i += stride)
        map_set(&kept, hash_bytes(name_entry(&new->items[i], arena), 0), &p);
    for (uint32_t i = 0; i < old->n; i += stride) {
        struct span name = name_entry(&old->items[i], arena);
        if (!repeats_user(old, i) && !map_get(&kept, hash_bytes(name, 0)) && n++ < NAMED_MAX)
            names = arena_format(arena, rules ? "%s%s'%.*s'" : "%s%s%.*s", names, n > 1 ? ", " : "",
                                 SPAN_ARG(utf8_truncate(name, WORDS_MAX)));
    }
    map_close(&kept);
    if (n > NAMED_MAX)
        names = arena_format(arena, "%s and %u more", names, n - NAMED_MAX);
    return n ? arena_format(arena, "this replaces the flag's %s, and drops %s", noun, names) : NULL;
}

/* ---- updating ---- */

/* A split keeps its order and what it hashes, so that users keep their variant. Unleash's hashes
 * take the total weight as their modulus, so the total changes only for the others. */
static struct span split_for(const struct plan *p, double percentage, struct arena *arena)
{
    const struct fval *first = p->split ? &p->split->items[p->split->n - 2] : NULL;
    double total = first ? p->total : WHOLE, exact = percentage * total / 100;
    if (first && (total > INT32_MAX || exact != (double)(int64_t)exact)) {
        if (p->is_unleash)
            return SPAN_NONE;
        total = WHOLE, exact = percentage * 100;
    }
    /* This rounds up, as the shorthand does, but forgives the error of a binary fraction. */
    double on = (double)(int64_t)(exact + 0.999999);
    struct span a = first ? fval_span(first[0].items) : p->on,
                b = first ? fval_span(first[1].items) : p->off;
    struct span by = first && p->split->n > 2 ? flagset_json(p->split->items, arena) : SPAN_NONE;
    if (!b.len || means_on(p, a) == means_on(p, b))
        return SPAN_NONE;
    double weight = means_on(p, a) ? on : total - on;
    return arena_format_span(arena, "{\"fractional\":[%.*s%s[%.*s,%.15g],[%.*s,%.15g]]}",
                             SPAN_ARG(by), by.len ? "," : "", SPAN_ARG(flagset_quote(a, arena)),
                             weight, SPAN_ARG(flagset_quote(b, arena)), total - weight);
}

/* True if the split is the one that split_for would make anew, so that nothing is lost with it. */
static bool is_ordinary_split(const struct plan *p)
{
    const struct fval *hash = field(&p->def, "bucketing");
    return p->split && p->split->n == 2 && p->n_parts == 2 && p->percentage >= 0 &&
           (!hash || span_starts(fval_span(hash), SPAN("flagd"))) &&
           span_equal(fval_span(p->split->items[0].items), p->on) &&
           span_equal(fval_span(p->split->items[1].items), p->off);
}

/* Returns the result for the remaining users as JSON, or an empty span if it cannot be made. */
static struct span rest_for(const struct plan *p, double percentage, struct arena *arena)
{
    if (percentage == 100 && is_ordinary_split(p)) /* A split would need a targeting key. */
        return flagset_quote(p->on, arena);
    bool by_default = percentage == 0 || (percentage == 100 && means_on(p, p->fallback));
    if (percentage == p->percentage && (p->rest || by_default))
        return p->rest ? flagset_json(p->rest, arena) : SPAN("null");
    if (p->percentage < 0 || (p->split && p->n_parts != 2) || (p->shorthand && !p->fallback.len))
        return SPAN_NONE;
    if (!p->split && percentage == 0)
        return means_on(p, p->fallback) ? flagset_quote(p->off, arena) : SPAN("null");
    return !p->split && percentage == 100 ? flagset_quote(p->on, arena)
                                          : split_for(p, percentage, arena);
}

static bool has_only_texts(const struct jdoc *list)
{
    for (uint32_t i = 0; list && i < list->n; i++)
        if (list->items[i].type != JDOC_STRING || !list->items[i].text.len)
            return false;
    return true;
}

struct update {
    struct fval share; /* a number, or null if the change names none */
    const struct jdoc *users, *rules, *weights, *gets;
    struct span project;
};

/* Replaces the plan's steps by those that the update names. */
static const char *update_steps(struct plan *p, const struct update *u, struct span users,
                                struct arena *arena)
{
    struct span then = ARENA_JOIN(arena, SPAN(","), flagset_quote(p->on, arena), SPAN(","));
    const char *refusal = NULL;
    struct buf b;
    if (u->users || p->shorthand)
        p->steps[USERS] = !users.len
                              ? SPAN_NONE
                              : ARENA_JOIN(arena, SPAN("{\"in\":[{\"var\":\"targetingKey\"},"),
                                           flagset_user_list(users, arena), SPAN("]}"), then);
    if (!u->rules)
        return NULL;
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; i < u->rules->n && !refusal; i++) {
        refusal = flagset_parse_rule(u->rules->items[i].text, u->project, arena, &b);
        buf_span(&b, then);
    }
    p->steps[RULES] = arena_take(arena, &b);
    return refusal;
}

#define EDIT_IT "; edit it in the web UI, or as JSON with confman flag get and confman flag set"

/* Returns the rule for the steps, each followed by a comma, and the result for all others. */
static struct span chain_of(struct span steps, struct span rest, struct arena *arena)
{
    if (!steps.len && rest.data[0] == '{')
        return rest;
    return ARENA_JOIN(arena, SPAN("{\"if\":["), steps.len ? steps : SPAN("true,"), rest,
                      SPAN("]}"));
}

/* Writes the plan out as a rule. A flag that is off keeps the default variant that it serves. */
static const char *write_targeting(const struct plan *p, const struct fval *stored,
                                   double percentage, struct arena *arena, struct span *out)
{
    struct span rest = rest_for(p, percentage, arena);
    struct span steps = ARENA_JOIN(arena, p->steps[USERS], p->steps[RULES]);
    struct edit edits[5] = { { .name = "percentage" },
                             { .name = "target_users" },
                             { "targeting", rest } };
    size_t n = 3;
    if (!rest.len)
        return "this flag's split or rule cannot take that percentage" EDIT_IT;
    edits[2].value = chain_of(steps, rest, arena);
    if (!p->variants)
        edits[n++] = (struct edit){ "variants", SPAN("{\"on\":true,\"off\":false}") };
    if (p->fallback.len && !field(stored, "defaultVariant"))
        edits[n++] = (struct edit){ "defaultVariant", flagset_quote(p->fallback, arena) };
    *out = flagset_edit(stored, edits, n, arena);
    return NULL;
}

/* The shorthands hold no rules, and split users between "on" and the default variant. */
static bool stays_short(const struct plan *p, double percentage)
{
    return p->shorthand && !p->steps[RULES].len && !(p->rest && percentage == 100) &&
           !means_on(p, p->fallback);
}

const char *flagset_expand_shorthands(struct span *definition, struct arena *arena)
{
    struct plan p;
    if (!read_plan(*definition, arena, &p))
        return FLAG_DAMAGED;
    if (!p.shorthand)
        return NULL;
    const struct fval_member *listed = flagset_member(&p.def, "target_users");
    (void)update_steps(&p, &(struct update){ 0 }, listed ? listed->raw : SPAN_NONE, arena);
    return write_targeting(&p, &p.def, p.percentage, arena, definition);
}

static void put_weight(const struct jdoc *weight, struct buf *out)
{
    buf_text(out, out->len ? ",[" : "[");
    jdoc_write_text(weight->name, out);
    buf_format(out, ",%.*s]", SPAN_ARG(weight->text));
}

static const char *check_weights(const struct plan *p, const struct jdoc *weights,
                                 struct arena *arena, const struct jdoc **only)
{
    int64_t weight, total = 0;
    for (const struct jdoc *w = weights->items; w < weights->items + weights->n; w++) {
        if (!fval_find(p->variants, w->name))
            return arena_format(arena, "the flag has no variant \"%.*s\"; add it with --variant",
                                SPAN_ARG(utf8_truncate(w->name, WORDS_MAX)));
        if (!jdoc_to_uint(w, &weight) || weight > INT32_MAX)
            return "weights must be integers; for 99.5% and 0.5%, write 995 and 5";
        *only = !weight ? *only : total ? NULL : w;
        total += weight;
    }
    if (p->split && p->is_unleash && (double)total != p->total)
        return arena_format(
            arena,
            "with Unleash's hash, the weights must still add up to %g, or all users are dealt anew",
            p->total);
    return total ? NULL : "at least one weight must be above 0";
}

/* A split keeps its order and what it hashes, so that as few users as possible change sides. A
 * variant for everybody is no split, and so needs no targeting key. */
static struct span split_by_weights(const struct plan *p, const struct jdoc *weights,
                                    const struct jdoc *only, struct arena *arena)
{
    bool *placed = ARENA_ARRAY(arena, bool, weights->n + 1);
    struct buf b;
    if (only && !p->split)
        return flagset_quote(only->name, arena);
    buf_open(&b, arena->alloc);
    for (uint32_t i = 0; p->split && i < p->split->n; i++) {
        const struct fval *part = &p->split->items[i];
        const struct jdoc *w = part->type == FVAL_LIST && part->n
                                   ? jdoc_member(weights, fval_span(part->items))
                                   : NULL;
        if (part->type != FVAL_LIST && i == 0)
            buf_span(&b, flagset_json(part, arena));
        if (w && !placed[w->place])
            put_weight(w, &b), placed[w->place] = true;
    }
    for (uint32_t i = 0; i < weights->n; i++)
        if (!placed[i])
            put_weight(&weights->items[i], &b);
    struct span parts = arena_take(arena, &b);
    if (only && parts.data[0] == '[' && !field(field(&p->def, "bucketing"), "algorithm"))
        return flagset_quote(only->name, arena);
    return ARENA_JOIN(arena, SPAN("{\"fractional\":["), parts, SPAN("]}"));
}

/* Replaces the result for the users whom no step matches, and keeps the steps as they are. */
static const char *update_weights(struct span *definition, const struct jdoc *weights,
                                  struct arena *arena)
{
    const struct jdoc *only = NULL;
    const char *refusal = flagset_expand_shorthands(definition, arena);
    struct plan p;
    if (refusal || !read_plan(*definition, arena, &p))
        return refusal ? refusal : FLAG_DAMAGED;
    if (p.percentage < 0)
        return "this flag's rule cannot take weights" EDIT_IT;
    if ((refusal = check_weights(&p, weights, arena, &only)) != NULL)
        return refusal;
    struct edit edit = { "targeting", chain_of(p.steps[ALL],
                                               split_by_weights(&p, weights, only, arena), arena) };
    *definition = flagset_edit(&p.def, &edit, 1, arena);
    return NULL;
}

/* In a flag without a variant "on", users and rules get the variant that they have, or `gets`. */
static const char *choose_variant(struct plan *p, const struct update *u, struct span text,
                                  struct arena *arena)
{
    struct span gets = u->gets ? u->gets->text : p->first_result;
    if (p->on.len)
        return u->gets && !span_equal(gets, p->on)
                   ? "this flag's users and rules get its variant \"on\"; leave out --gets"
                   : NULL;
    if (u->share.type == FVAL_NUMBER)
        return "this flag has no variant \"on\"; use --weights, or the web UI";
    if (!fval_find(p->variants, gets))
        return "name the variant that the users and rules get, with --gets; confman flag get shows "
               "them";
    if (u->gets && !p->rest && !u->weights && span_equal(gets, p->fallback))
        return "--gets names the default, which everybody gets; name another with "
               "--default-variant";
    (void)read_plan_for(text, p->first_result.len ? p->first_result : gets, gets, arena, p);
    bool keeps_a_part = u->users ? !u->rules && p->n_rules : u->rules && p->listed;
    if (keeps_a_part && !span_equal(gets, p->chosen))
        return arena_format(arena,
                            "the flag's %s get \"%.*s\", and --gets names one variant for users "
                            "and rules; give it alone to change both. Or use the web UI",
                            u->users ? "rules" : "users",
                            SPAN_ARG(utf8_truncate(p->chosen, WORDS_MAX)));
    p->on = gets;
    p->split = NULL; /* The result for all others stays as it is. */
    p->percentage = p->rest ? -1 : 0;
    return NULL;
}

static const char *update_steps_and_share(struct span *definition, const struct update *u,
                                          struct arena *arena)
{
    struct span on = flagset_switch_on(*definition, arena);
    struct fval stored;
    struct plan p;
    if (!flagset_read(*definition, arena, &stored) || !read_plan(on, arena, &p))
        return FLAG_DAMAGED;
    const char *refusal = choose_variant(&p, u, on, arena);
    if (refusal || p.n_others)
        return refusal ? refusal : "this flag's steps give different variants" EDIT_IT;
    const struct fval_member *listed = flagset_member(&stored, "target_users");
    struct span users = listed && !u->users ? listed->raw : SPAN_NONE;
    users = u->users && u->users->n ? jdoc_serialize(u->users, arena) : users;
    double percentage = u->share.type == FVAL_NUMBER ? u->share.number : p.percentage;
    if ((refusal = update_steps(&p, u, users, arena)) != NULL)
        return refusal;
    if (!stays_short(&p, percentage))
        return write_targeting(&p, &stored, percentage, arena, definition);
    struct edit edits[] = {
        { "percentage", flagset_json(&(struct fval){ FVAL_NUMBER, .number = percentage }, arena) },
        { "target_users", users }
    };
    *definition = flagset_edit(&stored, edits, 2, arena);
    return NULL;
}

const char *flagset_update_targeting(struct span *definition, const struct jdoc *change,
                                     struct span project, struct arena *arena)
{
    const struct jdoc *share = jdoc_get(change, "percentage");
    struct update u = { .users = jdoc_get(change, "users"),
                        .rules = jdoc_get(change, "rules"),
                        .weights = jdoc_get(change, "weights"),
                        .gets = jdoc_get(change, "gets"),
                        .project = project };
    const char *refusal = NULL;
    char why[FLAG_WHY_MAX];
    if (share && (fval_read(share->text, arena, &u.share, why) != ERR_OK || u.share.number < 0 ||
                  u.share.number > 100))
        return "the percentage must be a number from 0 to 100";
    if (!has_only_texts(u.users) || !has_only_texts(u.rules))
        return "users and rules must be lists of strings, none of them empty";
    if (share && u.weights)
        return "give a percentage or weights, not both";
    *definition = definition->len ? *definition : SPAN("{}");
    if (share || u.users || u.rules || u.gets)
        refusal = update_steps_and_share(definition, &u, arena);
    return refusal || !u.weights ? refusal : update_weights(definition, u.weights, arena);
}
