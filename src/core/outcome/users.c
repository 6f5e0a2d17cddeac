/* Judges a wave of users against its control group. docs/internals/outcomes.md has the reasons. */
#include "core/outcome/outcome_int.h"

#define ERROR_RATE 0.025 /* on each side, for all metrics together */
enum {
    TIGHTEST_AT = 5000,    /* the number of outcomes for which the sequence is tuned */
    BUCKETS_TO_JUDGE = 10, /* buckets with users that each group needs for an interval ... */
    BUCKETS_TO_PASS = 24,  /* ... and to pass; about 30 users */
    SMALL_GROUP = 500,     /* fewer outcomes may have missed the rare values */
    LATEST_MIN = 30,       /* outcomes that each group needs from the current wave */
};

struct group {
    struct outcome_cell all;
    double n, latest; /* outcomes of all waves, and of the current one */
    int buckets;      /* that are not empty */
    /* The variance of one outcome, estimated from the outcomes and from the buckets. */
    double by_events, by_users;
};

/* The half-width of the one-sided confidence sequence after n outcomes, in standard errors. */
static double width(double n, double error_rate)
{
    double l = -2 * log(2 * error_rate), x = n * (l + log(1 + l)) / TIGHTEST_AT;
    return sqrt(2 * (1 + 1 / x) * log(1 + sqrt(1 + x) / (2 * error_rate)));
}

static struct group sum_group(const struct outcome_users *u, size_t group, size_t wave)
{
    const struct outcome_cell *cells = u->cells[group];
    struct group g = { 0 };
    for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
        outcome_cell_add(&g.all, cells[b]);
        g.buckets += cells[b].count > 0;
        g.latest += u->wave == wave ? (double)u->latest[group][b].count : 0;
    }
    g.n = (double)g.all.count;
    g.by_events = outcome_variance(g.all);
    /* The jackknife: how far the mean moves without each bucket. Unlike the plain variance over
     * buckets, it is not fooled by one user who makes most of the outcomes. Dividing by the buckets
     * in use widens it where there are few. */
    for (size_t b = 0; b < OUTCOME_BUCKETS && g.buckets > 1; b++) {
        double c = (double)cells[b].count;
        double move = (cells[b].sum - g.all.sum / g.n * c) / fmax(g.n - c, 1);
        g.by_users += move * move * g.n * (OUTCOME_BUCKETS - 1) / g.buckets;
    }
    return g;
}

/* The standard error of the difference, if the groups had `scale` times their outcomes. */
static double standard_error(const struct outcome_metric *m, const struct group *g, double scale)
{
    double sum = 0;
    for (size_t i = 0; i < OUTCOME_GROUPS; i++) {
        double n = g[i].n * scale, variance = fmax(g[i].by_events, g[i].by_users);
        if (n < SMALL_GROUP)
            variance = fmax(variance, g[!i].by_events);
        sum += fmax(variance, outcome_variance_floor(m, n)) / n;
    }
    return sqrt(sum);
}

/* True, with the sentence, if the groups' numbers of outcomes differ by more than chance. */
static bool hold_if_sizes_differ(const struct outcome_cell cells[][OUTCOME_BUCKETS],
                                 double error_rate, const char *when, struct outcome_judgement *j)
{
    double n[OUTCOME_GROUPS] = { 0 }, variance = 0;
    for (size_t g = 0; g < OUTCOME_GROUPS; g++) {
        double squares = 0;
        for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
            n[g] += (double)cells[g][b].count;
            squares += (double)cells[g][b].count * (double)cells[g][b].count;
        }
        variance += fmax((squares * OUTCOME_BUCKETS - n[g] * n[g]) / (OUTCOME_BUCKETS - 1), n[g]);
    }
    if (variance == 0 || fabs(n[0] - n[1]) <= (width(n[0] + n[1], error_rate) + 1) * sqrt(variance))
        return false;
    outcome_say(j, OUTCOME_HOLDS, ": the groups should report equally often%s; check whether %s",
                when,
                n[OUTCOME_NEW] < n[OUTCOME_CONTROL]
                    ? "the new value crashes or skips the call to track"
                    : "the new value causes retries, or the old one skips the call to track");
    return true;
}

static void say_figures(const struct outcome_metric *m, struct outcome_judgement *j)
{
    if (j->with_new.count)
        outcome_say(j, OUTCOME_PENDING, " is %s with the new value (%s outcome%s) and ",
                    outcome_say_level(m, j->with_new.mean).text,
                    outcome_say_count(j->with_new.count).text, j->with_new.count == 1 ? "" : "s");
    else
        outcome_say(j, OUTCOME_PENDING, " has no outcomes with the new value and is ");
    if (j->control.count)
        outcome_say(j, OUTCOME_PENDING, "%s in the control group (%s)",
                    outcome_say_level(m, j->control.mean).text,
                    outcome_say_count(j->control.count).text);
    else
        outcome_say(j, OUTCOME_PENDING, "has no outcomes in the control group");
}

/* The outcomes that are missing for a verdict, if the groups go on as they have. */
static double estimate_more(const struct outcome_metric *m, const struct group *g, double harm,
                            double error_rate)
{
    double room = fmin(fmax(m->margin - harm, harm), m->margin), n = g[0].n + g[1].n;
    double scale = fmax(1.1, m->kind == OUTCOME_MEAN ? SMALL_GROUP / fmin(g[0].n, g[1].n) : 0);
    while (scale < 1e15 && width(n * scale, error_rate) * standard_error(m, g, scale) > room)
        scale *= 1.1;
    return n * (scale - 1);
}

/* Decides a wave that shows no harm, and whose outcomes look sound. */
static void pass_or_wait(const struct outcome_metric *m, const struct group *g, double worst,
                         double error_rate, struct outcome_judgement *j)
{
    const char *widen = "the wave has too few users; `rollout next` widens it";
    if (g[0].buckets < BUCKETS_TO_PASS || g[1].buckets < BUCKETS_TO_PASS) {
        outcome_say(j, OUTCOME_PENDING, ": so far %s", widen);
    } else if (worst >= m->margin ||
               (m->kind == OUTCOME_MEAN && fmin(g[0].n, g[1].n) < SMALL_GROUP)) {
        outcome_say(j, OUTCOME_PENDING, ": too early to tell");
        outcome_say_more(j, estimate_more(m, g, outcome_sign(m) * j->difference, error_rate));
        /* More outcomes of the same users would narrow the interval very little. */
        if (g[0].by_users + g[1].by_users > 3 * (g[0].by_events + g[1].by_events))
            outcome_say(j, OUTCOME_PENDING, ", but %s", widen);
    } else if (g[0].latest < LATEST_MIN || g[1].latest < LATEST_MIN) {
        outcome_say(j, OUTCOME_PENDING, ": too few of them are from this wave");
        outcome_say_more(j, 2 * (LATEST_MIN - fmin(g[0].latest, g[1].latest)));
    } else if (worst <= 0) {
        outcome_say(j, OUTCOME_GOOD, ": no worse");
    } else {
        outcome_say(j, OUTCOME_GOOD, ": at most %s%s worse, which is within the margin of %s",
                    outcome_say_gap(m, worst).text, outcome_say_unit(m),
                    outcome_say_gap(m, m->margin).text);
    }
}

void outcome_judge_users(const struct outcome_series *s, const struct outcome_question *q,
                         struct outcome_judgement *j)
{
    const struct outcome_metric *m = q->metric;
    const struct outcome_users *u = &s->users;
    struct group g[] = { sum_group(u, OUTCOME_NEW, q->wave),
                         sum_group(u, OUTCOME_CONTROL, q->wave) };
    double error_rate = ERROR_RATE / (double)(q->n_metrics ? q->n_metrics : 1), worst = INFINITY;
    j->with_new = outcome_figure_of(g[OUTCOME_NEW].all);
    j->control = outcome_figure_of(g[OUTCOME_CONTROL].all);
    if (!j->with_new.count && !j->control.count) {
        outcome_say(
            j, OUTCOME_PENDING,
            " has no outcomes yet from users whose variant changes; check that an application "
            "tracks this name, with a key of this environment and the same context as it evaluates "
            "the "
            "flag with; `rollout next` widens the wave");
        return;
    }
    say_figures(m, j);
    if (g[0].buckets >= BUCKETS_TO_JUDGE && g[1].buckets >= BUCKETS_TO_JUDGE) {
        double half = width(g[0].n + g[1].n, error_rate) * standard_error(m, g, 1);
        j->has_difference = j->has_interval = true;
        j->difference = j->with_new.mean - j->control.mean;
        j->low = j->difference - half;
        j->high = j->difference + half;
        j->confidence = 1 - 2 * error_rate;
        double best = outcome_sign(m) * j->difference - half;
        worst = outcome_sign(m) * j->difference + half;
        if (best > 0 && worst >= m->margin) {
            outcome_say(j, OUTCOME_BREAKS, ": worse by %s to %s%s", outcome_say_gap(m, best).text,
                        outcome_say_gap(m, m->kind == OUTCOME_MEAN ? worst : fmin(worst, 1)).text,
                        outcome_say_unit(m));
            return;
        }
    }
    struct outcome_cell both = g[0].all;
    outcome_cell_add(&both, g[1].all);
    if ((j->control.count && outcome_hold_if_all_bad(m, both, j)) ||
        hold_if_sizes_differ(u->cells, error_rate, "", j) ||
        (u->wave == q->wave &&
         hold_if_sizes_differ(u->latest, error_rate, ", but do not in this wave", j)))
        return;
    pass_or_wait(m, g, worst, error_rate, j);
}
