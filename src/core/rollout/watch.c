/* Says what the metric gates of a rollout compare, and turns their judgements into gate results. */
#include <stdio.h>
#include "core/rollout/rollout_int.h"

_Static_assert((int)ROLLOUT_GATES_MAX <= (int)OUTCOME_METRICS_MAX, "a gate's place is its index");
_Static_assert((int)ROLLOUT_ALL_WAVES_MAX <= (int)OUTCOME_WAVE_MAX, "a tally has every wave");

size_t rollout_count_metrics(const struct rollout_plan *p)
{
    size_t n = 0;
    for (size_t i = 0; i < p->n_gates; i++)
        n += p->gates[i].kind == ROLLOUT_METRIC;
    return n;
}

struct rollout_comparison rollout_wave_comparison(const struct rollout_plan *p, size_t wave)
{
    struct rollout_comparison nothing = { OUTCOME_NOTHING, 0 }, users = { OUTCOME_USERS, 0 };
    if (!p->n_waves || wave > p->n_waves)
        return nothing;
    if (!p->waves[wave ? wave - 1 : 0].flags)
        return (struct rollout_comparison){ wave ? OUTCOME_HOSTS : OUTCOME_PAST, 0 };
    if (!wave || p->waves[wave - 1].where)
        return nothing;
    /* A user keeps the new value even if a later wave is smaller. */
    for (const struct rollout_wave *w = p->waves; w < p->waves + wave; w++)
        if (w->flags && !w->where && rollout_wave_target_fraction_of_users(w) > users.share)
            users.share = rollout_wave_target_fraction_of_users(w);
    return users.share <= ROLLOUT_SHARE_SCALE / 2 ? users : nothing;
}

struct outcome_question rollout_outcome_question(const struct rollout_plan *p, size_t gate,
                                                 size_t wave)
{
    return (struct outcome_question){ .metric = &p->gates[gate].metric,
                                      .index = gate,
                                      .wave = wave,
                                      .compares = rollout_wave_comparison(p, wave).kind,
                                      .n_metrics = rollout_count_metrics(p) };
}

bool rollout_plan_watches(const struct rollout_plan *p, struct span metric)
{
    for (size_t i = 0; i < p->n_gates; i++)
        if (p->gates[i].kind == ROLLOUT_METRIC && span_equal(p->gates[i].text, metric))
            return true;
    return false;
}

size_t rollout_last_comparing_wave(const struct rollout_plan *p, size_t wave)
{
    while (wave && rollout_wave_comparison(p, wave).kind == OUTCOME_NOTHING)
        wave--;
    return wave;
}

bool rollout_request_watches(const struct jdoc *plan, struct span metric)
{
    const struct jdoc *gates = jdoc_get(plan, "gates");
    for (uint32_t i = 0; jdoc_is(gates, JDOC_ARRAY) && i < gates->n; i++) {
        struct span name = jdoc_get_text(&gates->items[i], "metric");
        if (name.len && (!metric.len || span_equal(name, metric)))
            return true;
    }
    return false;
}

bool rollout_is_held_by_metric(const struct rollout_state *s)
{
    return s->phase == ROLLOUT_HELD && span_is(s->gate, rollout_gate_name(ROLLOUT_METRIC));
}

static void rewrite_end(struct outcome_judgement *j, char *from, const char *text)
{
    snprintf(from, (size_t)(j->why + sizeof(j->why) - from), "%s", text);
}

/* Without a verdict, advice follows a semicolon. The judges do not know the plan or the state, so
 * this replaces advice that does not fit them. */
static void judge(const struct rollout *r, const struct outcome_tally *outcomes,
                  const struct outcome_question *q, struct outcome_judgement *out)
{
    outcome_judge(outcomes, q, out);
    if (out->verdict != OUTCOME_PENDING && out->verdict != OUTCOME_HOLDS)
        return;
    char *widens = strstr(out->why, "`rollout next` widens");
    if (r->state.phase >= ROLLOUT_DONE) {
        rewrite_end(out, out->why + strcspn(out->why, ";"),
                    "; the rollout ended without a verdict");
        out->more = 0;
    } else if (widens && q->wave == rollout_last_comparing_wave(&r->plan, r->plan.n_waves)) {
        rewrite_end(out, widens, "`rollout next` ends the judging, because no later wave compares");
    }
}

struct outcome_question rollout_judge_metric(const struct rollout *r, size_t gate,
                                             const struct outcome_tally *outcomes,
                                             struct outcome_judgement *out)
{
    struct outcome_question now = rollout_outcome_question(&r->plan, gate, r->state.n_waves);
    size_t last = rollout_last_comparing_wave(&r->plan, r->state.n_waves);
    judge(r, outcomes, &now, out);
    if (now.compares != OUTCOME_NOTHING || !last)
        return now;
    /* A wave without a control adds no evidence. But the last outcomes of an earlier wave can be
     * stored after that wave has passed, and harm that they show still counts. */
    struct outcome_question earlier = rollout_outcome_question(&r->plan, gate, last);
    struct outcome_judgement unused = *out;
    judge(r, outcomes, &earlier, out);
    if (out->verdict == OUTCOME_BREAKS || r->state.phase >= ROLLOUT_DONE)
        return earlier;
    snprintf(out->why, sizeof(out->why), "%.300s%s", unused.why,
             out->verdict == OUTCOME_GOOD ? "" : "; the earlier waves ended without a verdict");
    out->verdict = unused.verdict;
    out->more = 0;
    return now;
}

struct rollout_gate_result rollout_metric_gate_result(const struct outcome_judgement *j)
{
    static const enum rollout_verdict verdicts[] = {
        [OUTCOME_PENDING] = ROLLOUT_PENDING, [OUTCOME_GOOD] = ROLLOUT_GOOD,
        [OUTCOME_HOLDS] = ROLLOUT_HOLDS,     [OUTCOME_BREAKS] = ROLLOUT_BREAKS,
        [OUTCOME_UNUSED] = ROLLOUT_UNUSED,
    };
    return rollout_make_gate_result(verdicts[j->verdict], "%s", j->why);
}
