/* Guards: rules that limit the size of a value and the share of configs that one transaction can
 * delete, and that require approvals or a rollout for a change. */
#include "base/check.h"
#include "core/config/config_int.h"
#include "core/rollout/rollout.h"

struct guard_parser {
    struct arena *arena;
    void (*report_error)(void *context, struct span pointer, const char *why);
    void *context;
    bool good;
};

static void report_error(struct guard_parser *r, const struct jdoc *at, const char *why)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(at, &b);
    r->good = false;
    r->report_error(r->context, arena_take(r->arena, &b), why);
}

/* ---- parsing ---- */

static void parse_number(struct guard_parser *r, const struct jdoc *v, int64_t max, int64_t *out,
                         const char *why)
{
    if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), out) || *out > max)
        report_error(r, v, why);
}

static void parse_max_bytes(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, INT32_MAX, &out->value_bytes_max, "must be a number of bytes, 0 or more");
}

static void parse_max_percent(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, 100, &out->deleted_percent_max, "must be a whole number from 0 to 100");
}

static void parse_approvals(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    parse_number(r, v, GUARD_APPROVALS_MAX, &out->approvals, "must be a number from 0 to 10");
}

static void parse_author_may_approve(struct guard_parser *r, const struct jdoc *v,
                                     struct guard *out)
{
    out->author_may_approve = v->truth;
    if (v->type != JDOC_BOOL)
        report_error(r, v, "must be true or false");
}

static void parse_environments(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    out->environments = v;
    if (v->type != JDOC_ARRAY || !v->n) {
        report_error(r, v, "must be a list of names of environments");
        return;
    }
    for (uint32_t i = 0; i < v->n; i++)
        if (v->items[i].type != JDOC_STRING || !environment_name_is_valid(v->items[i].text))
            report_error(r, &v->items[i], ENVIRONMENT_RULE);
}

static void parse_rollout(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    struct rollout_plan plan;
    rollout_plan_set_defaults(&plan);
    out->names_rollout = true;
    out->rollout = v->type == JDOC_OBJECT || v->truth ? v : NULL;
    if (v->type != JDOC_OBJECT && v->type != JDOC_BOOL)
        report_error(r, v, "must be true, false or the plan of a rollout");
    for (uint32_t i = 0; v->type == JDOC_OBJECT && i < v->n; i++) {
        const char *why = rollout_plan_parse_field(&plan, &v->items[i], r->arena);
        if (why)
            report_error(r, &v->items[i], why);
    }
    out->names_reporters = plan.reporters != NULL;
}

static const struct {
    const char *name;
    void (*parse)(struct guard_parser *r, const struct jdoc *v, struct guard *out);
} members[] = {
    { "max_value_bytes", parse_max_bytes }, { "max_deleted_percent", parse_max_percent },
    { "approvals", parse_approvals },       { "author_may_approve", parse_author_may_approve },
    { "rollout", parse_rollout },           { "environments", parse_environments }
};

static void parse_field(struct guard_parser *r, const struct jdoc *v, struct guard *out)
{
    for (size_t i = 0; i < sizeof(members) / sizeof(members[0]); i++)
        if (span_is(v->name, members[i].name)) {
            members[i].parse(r, v, out);
            return;
        }
    report_error(r, v,
                 "is not known; known are max_value_bytes, max_deleted_percent, approvals, "
                 "author_may_approve, rollout and environments");
}

bool guard_read(struct span text, struct arena *arena, struct guard *out,
                void (*on_error)(void *context, struct span pointer, const char *why),
                void *context)
{
    struct guard_parser r = { arena, on_error, context, true };
    struct jdoc_fault fault;
    struct jdoc *doc;
    *out = guard_none;
    if (text.len > GUARD_BYTES_MAX || jdoc_read(text, arena, &doc, &fault) != ERR_OK) {
        on_error(context, SPAN_NONE, "must be JSON of 4096 bytes at most");
        return false;
    }
    if (doc->type != JDOC_OBJECT)
        report_error(&r, doc, "must be an object");
    for (uint32_t i = 0; doc->type == JDOC_OBJECT && i < doc->n; i++)
        parse_field(&r, &doc->items[i], out);
    return r.good;
}

/* ---- the guards of a config ---- */

const struct guard guard_none = { .value_bytes_max = -1, .deleted_percent_max = -1 };

bool guard_applies_to(const struct guard *g, struct span environment)
{
    bool listed = !g->environments;
    for (uint32_t i = 0; !listed && i < g->environments->n; i++)
        listed = span_equal(g->environments->items[i].text, environment);
    return listed;
}

static void ignore_error(void *context, struct span pointer, const char *why)
{
    (void)context, (void)pointer, (void)why;
}

void guard_find_approval_rules(const struct kv *kv, struct span environment, struct span key,
                               struct arena *arena, struct guard *out)
{
    struct rule_walk walk = { .key = key };
    *out = guard_none;
    while (config_rule_walk_next_name(&walk)) {
        struct guard g;
        const struct kv_version *v = config_rule_find(kv, KEYS_GUARD, walk.name, arena);
        if (!v || !guard_read(kv_value(v), arena, &g, ignore_error, NULL) ||
            !guard_applies_to(&g, environment) || !g.approvals)
            continue;
        out->author_may_approve =
            out->approvals ? out->author_may_approve && g.author_may_approve : g.author_may_approve;
        out->approvals = g.approvals > out->approvals ? g.approvals : out->approvals;
    }
}

const struct jdoc *guard_find_rollout_plan(const struct kv *kv, struct span full,
                                           struct arena *arena)
{
    const struct jdoc *found = NULL;
    struct rule_walk walk = { .begun = false };
    struct span environment;
    config_split_key(full, &environment, &walk.key);
    while (!jdoc_is(found, JDOC_OBJECT) && config_rule_walk_next_name(&walk)) {
        struct guard g;
        const struct kv_version *v = config_rule_find(kv, KEYS_GUARD, walk.name, arena);
        if (v && guard_read(arena_copy(arena, kv_value(v)), arena, &g, ignore_error, NULL) &&
            guard_applies_to(&g, environment) && g.rollout)
            found = g.rollout;
    }
    return found;
}

/* ---- deletion limits ---- */

struct guard_count {
    struct span environment, name;
    int64_t percent_max, deleted;
};

static struct guard_count *count_of(struct guard_counts *all, struct span environment,
                                    struct span name, struct arena *arena)
{
    for (size_t i = 0; i < all->n; i++)
        if (span_equal(all->items[i].name, name) &&
            span_equal(all->items[i].environment, environment))
            return &all->items[i];
    if (all->n == all->cap) {
        size_t cap = all->cap ? 2 * all->cap : 16;
        struct guard_count *items = ARENA_ARRAY(arena, struct guard_count, cap);
        if (all->n)
            memcpy(items, all->items, all->n * sizeof(*items));
        all->items = items;
        all->cap = cap;
    }
    all->items[all->n] = (struct guard_count){ .environment = environment, .name = name };
    return &all->items[all->n++];
}

void guard_count_deletion(struct guard_counts *all, const struct guard *g, struct span environment,
                          struct span name, struct arena *arena)
{
    struct guard_count *c = count_of(all, environment, name, arena);
    c->percent_max = g->deleted_percent_max;
    c->deleted++;
}

bool guard_deletion_limit_exceeded(const struct guard_counts *all, size_t i, const struct kv *kv,
                                   struct arena *arena, struct span *environment, struct span *name,
                                   const char **why)
{
    const struct guard_count *c = &all->items[i];
    struct kv_range range = { .key = config_key(arena, c->environment, c->name),
                              .count_only = true };
    struct kv_range_result r;
    struct buf b;
    range.range_end = kv_prefix_end(range.key, arena);
    enum err e = kv_range(kv, &range, arena, &r);
    CHECK(e == ERR_OK);
    if (c->deleted < 2 || c->deleted * 100 <= c->percent_max * r.count)
        return false;
    buf_open(&b, arena->alloc);
    buf_format(&b,
               "%lld of %lld configs would be deleted, and the guard allows %lld%%: "
               "confirm=true if it is meant",
               (long long)c->deleted, (long long)r.count, (long long)c->percent_max);
    *why = arena_text(arena, buf_all(&b));
    *environment = c->environment;
    *name = c->name;
    buf_close(&b);
    return true;
}
