/* Decides which of a project's metrics watch a rollout, and copies them into its plan. */
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/rollout.h"
#include "core/project/metric.h"
#include "core/project/project.h"
#include "core/rollout/outcomes.h"

static struct span project_of_change(const struct rollout_change *c)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(c->key, &environment, &name);
    return project_name_of(name);
}

/* True if the environment has the changed key, or inherits it. */
static bool reaches(const struct rollout_change *c, struct span environment, const struct kv *kv,
                    struct arena *arena)
{
    struct span owner, levels[ENVIRONMENT_LEVELS_MAX];
    struct rollout_change change = *c;
    struct rollout_reader reader = { .levels = levels, .exact = true, .flags = c->flag };
    reader.n_levels = environment_load_current_ancestry(kv, environment, arena, levels);
    rollout_parse_key_environment_and_name(c->key, &owner, &reader.text);
    return rollout_affects_client(&(struct rollout_plan){ .changes = &change, .n_changes = 1 },
                                  &reader, kv, arena);
}

static bool always_watches(const struct outcome_metric *m, const struct rollout_plan *p,
                           struct span project, const struct kv *kv, struct arena *arena)
{
    for (size_t i = 0; i < p->n_changes && m->always; i++) {
        if (!span_equal(project_of_change(&p->changes[i]), project))
            continue;
        if (!m->environments)
            return true;
        for (uint32_t k = 0; k < m->environments->n; k++)
            if (reaches(&p->changes[i], m->environments->items[k].text, kv, arena))
                return true;
    }
    return false;
}

/* Outcomes belong to one project, so no metric can watch a rollout that goes beyond it. */
static const char *check_spanning(const struct rollout_plan *p, const struct kv *kv,
                                  struct arena *arena)
{
    if (rollout_count_metrics(p))
        return "a metric belongs to a project, so it can only watch a rollout whose keys are all "
               "in that project";
    for (size_t i = 0; i < p->n_changes; i++) {
        struct span project = project_of_change(&p->changes[i]);
        if (!project.len || (i && span_equal(project, project_of_change(&p->changes[i - 1]))))
            continue;
        struct project_metrics all = project_list_metrics(kv, project, arena);
        for (size_t k = 0; k < all.n; k++)
            if (always_watches(&all.items[k], p, project, kv, arena))
                return arena_format(arena,
                                    "a metric watches every rollout of project %.*s, so roll out "
                                    "that project's keys separately",
                                    SPAN_ARG(project));
    }
    return NULL;
}

const char *rollout_watch_metric(struct rollout_plan *p, struct span name, struct arena *arena)
{
    if (outcome_check_name(name))
        return arena_format(arena, "watch: %s", outcome_check_name(name));
    if (rollout_plan_watches(p, name))
        return NULL;
    if (p->n_gates == ROLLOUT_GATES_MAX)
        return "a rollout has at most 8 gates, including the metrics that watch it";
    p->gates[p->n_gates++] = (struct rollout_gate){ .kind = ROLLOUT_METRIC, .text = name };
    return NULL;
}

const char *rollout_copy_metrics(struct rollout_plan *p, const struct kv *kv, struct arena *arena)
{
    struct span project = project_of_change(p->changes);
    bool is_one = project_exists(kv, project);
    for (size_t i = 1; i < p->n_changes; i++)
        is_one = is_one && span_equal(project, project_of_change(&p->changes[i]));
    if (!is_one)
        return check_spanning(p, kv, arena);
    struct project_metrics all = project_list_metrics(kv, project, arena);
    size_t n_named = p->n_gates;
    const char *why = NULL;
    for (size_t i = 0; i < all.n && !why; i++)
        if (always_watches(&all.items[i], p, project, kv, arena))
            why = rollout_watch_metric(p, all.items[i].name, arena);
    for (struct rollout_gate *g = p->gates; g < p->gates + p->n_gates; g++) {
        if (g->kind != ROLLOUT_METRIC)
            continue;
        const struct outcome_metric *m = project_find_metric(all, g->text);
        if (!m)
            return arena_format(arena,
                                "project %.*s has no metric %.*s; an owner defines it with, for "
                                "example: confman project metric set %.*s %.*s --rate --margin 1%%",
                                SPAN_ARG(project), SPAN_ARG(g->text), SPAN_ARG(project),
                                SPAN_ARG(g->text));
        g->metric = *m;
        g->metric.always = g >= p->gates + n_named;
        g->metric.environments = NULL;
        p->project = project;
    }
    return why;
}

const char *rollout_check_comparisons(const struct rollout_plan *p, const struct span *mixes,
                                      struct arena *arena)
{
    struct span first = SPAN_NONE;
    for (size_t i = 0; i < p->n_changes && rollout_count_metrics(p); i++) {
        struct span hash =
            mixes[i].len ? rollout_flag_hash(p->changes[i].key, mixes[i], arena) : first;
        if (first.len && !span_equal(hash, first))
            return "the flags hash their users differently, so they have no common control group; "
                   "roll them out one at a time";
        first = hash;
    }
    for (const struct rollout_gate *g = p->gates; g < p->gates + p->n_gates; g++)
        if (g->kind == ROLLOUT_METRIC && !g->metric.always &&
            !rollout_last_comparing_wave(p, p->n_waves))
            return arena_format(arena,
                                "no wave has a control group, so %.*s would judge nothing; add a "
                                "wave of at most 50%% of all users",
                                SPAN_ARG(g->text));
    return NULL;
}
