/* Finds the times at which the result of a flag can change without a write.
 *
 * A rule that computes with $flagd.timestamp, instead of comparing it with a constant, gives no
 * such time. Event streams send an event shortly after each time. */
#include "core/flagset/flagset_int.h"
#include "core/flagset/segment.h"

static void add_bound(struct flagset_period *p, int64_t at_ms, int64_t now_ms)
{
    if (at_ms <= now_ms && at_ms > p->from_ms)
        p->from_ms = at_ms;
    if (at_ms > now_ms && at_ms < p->until_ms)
        p->until_ms = at_ms;
}

static bool is_timestamp(const struct fval *v)
{
    const struct fval *name = fval_find(v, SPAN("var"));
    if (name && name->type == FVAL_LIST && name->n)
        name = &name->items[0];
    return name && span_is(fval_span(name), "$flagd.timestamp");
}

/* Adds to `p` the times at which the targeting rule `v` may change its result. If an operator has
 * the current timestamp as one argument, each of its numeric arguments is taken as such a time. For
 * example, "timestamp >= T" adds T. It also adds T + 1, because "timestamp > T" would change its
 * result one second later.
 *
 * This also covers a flag's schedule during a rollout, because the schedule is then served as a
 * targeting rule. */
static void add_rule_bounds(struct flagset_period *p, const struct fval *v, int64_t now_ms)
{
    bool timed = false;
    for (uint32_t i = 0; v->type == FVAL_OBJECT && i < v->n; i++)
        add_rule_bounds(p, &v->members[i].value, now_ms);
    for (uint32_t i = 0; v->type == FVAL_LIST && i < v->n; i++) {
        timed = timed || is_timestamp(&v->items[i]);
        add_rule_bounds(p, &v->items[i], now_ms);
    }
    for (uint32_t i = 0; timed && i < v->n; i++) {
        const struct fval *at = &v->items[i];
        if (at->type == FVAL_NUMBER && at->number > 0 && at->number < 1e15) {
            add_bound(p, (int64_t)at->number * 1000, now_ms);
            add_bound(p, (int64_t)at->number * 1000 + 1000, now_ms);
        }
    }
}

struct flagset_period flagset_get_cacheable_period_of_flag(struct flagset *s, size_t i,
                                                           int64_t now_ms)
{
    struct flagset_period *p = &s->entries.items[i]->stable;
    if (p->from_ms <= now_ms && now_ms < p->until_ms)
        return *p;
    *p = (struct flagset_period){ 0, INT64_MAX };
    struct span text = flagset_definition(s, flagset_name(s, i));
    if (!span_contains(text, SPAN("schedule")) && !span_contains(text, SPAN("timestamp")) &&
        !span_contains(text, SPAN("\\u00")))
        return *p;
    struct arena arena;
    struct fval definition;
    char why[FLAG_WHY_MAX];
    int64_t at_ms;
    arena_open(&arena, s->all->alloc);
    if (fval_read(text, &arena, &definition, why) == ERR_OK) {
        const struct fval *schedule = fval_find(&definition, SPAN("schedule"));
        for (uint32_t k = 0; schedule && schedule->type == FVAL_OBJECT && k < schedule->n; k++)
            if (flag_time_read(&schedule->members[k].value, &at_ms))
                add_bound(p, at_ms, now_ms);
        add_rule_bounds(p, &definition, now_ms);
    }
    arena_close(&arena);
    return *p;
}

struct flagset_period flagset_cacheable_period(struct flagset *s, int64_t now_ms)
{
    struct flagset_period *p = &s->stable;
    if (p->from_ms <= now_ms && now_ms < p->until_ms)
        return *p;
    *p = (struct flagset_period){ 0, INT64_MAX };
    for (size_t i = 0; i < s->shared.n; i++) {
        struct span text =
            i < s->n_shared ? s->segments[i].raw : kv_value(flagset_segment_version(s, i));
        if (span_contains(text, SPAN("timestamp")) || span_contains(text, SPAN("\\u00")))
            add_rule_bounds(p, &flagset_segment(s, i)->value, now_ms);
    }
    for (size_t i = 0; i < s->entries.n; i++) {
        struct flagset_period flag = flagset_get_cacheable_period_of_flag(s, i, now_ms);
        add_bound(p, flag.from_ms, now_ms);
        add_bound(p, flag.until_ms, now_ms);
    }
    return *p;
}
