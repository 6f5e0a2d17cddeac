/* Judges the hosts that have new configs. docs/internals/outcomes.md has the reasons. */
#include "core/outcome/outcome_int.h"

enum {
    OUTCOMES_MIN = 200, /* to use a past, or to pass */
    HARM_MIN = 20,      /* outcomes to roll back */
    PAST_PRECISION = 4, /* a past is long enough once its mean is known to this part of a margin */
    CLEAR = 4,          /* standard errors of harm that roll back */
    SURE = 2,           /* standard errors by which harm must be below the limit to pass */
    PAST_NOISE = 3,     /* standard errors of the past that raise that limit above the margin */
    SMALL_SIDE = 500,   /* fewer outcomes may have missed the rare values */
    RATIO_MAX = 10,
    GROWTH_MAX = 3,
};
enum { UNCHANGED = 1, JUST_CHANGED = 2, CHANGED_EARLIER = 4, CHANGED = 6 };

struct judge {
    const struct outcome_metric *metric;
    const struct outcome_row *rows, *end;
    size_t wave;
    bool recent; /* the previous wave serves as the past */
};
/* The past of several hosts. `spread` is the variance among the hosts' true means. */
struct pool {
    struct outcome_cell all;
    double mean, variance, spread;
};
/* Some hosts in the current wave, and the mean that their past predicts, with its variance. */
struct side {
    struct outcome_cell now;
    int64_t past_count;
    double past, past_variance;
    double noise; /* the variance of the mean of `now` */
};
struct comparison {
    struct side changed, others;
    /* The variance of `harm` has a part that shrinks with more outcomes, and a part that stays. */
    double expected, harm, shrinking, staying;
};

static struct outcome_cell past_of(const struct judge *c, const struct outcome_row *r)
{
    return !c->recent ? r->past : r->wave >= c->wave ? r->before : r->now;
}

static int role_of(const struct judge *c, const struct outcome_row *r)
{
    if (r->wave != c->wave || !r->now.count)
        return 0;
    return !r->host.has_new ? UNCHANGED : r->had_new ? CHANGED_EARLIER : JUST_CHANGED;
}

static double variance_of(const struct outcome_metric *m, struct outcome_cell cell)
{
    return fmax(outcome_variance(cell), outcome_variance_floor(m, fmax((double)cell.count, 1)));
}

static struct pool pool_past(const struct judge *c, const struct outcome_row *first,
                             const struct outcome_row *end)
{
    struct pool p = { 0 };
    double hosts = 0, between = 0, weights = 0, half_margin = c->metric->margin / 2;
    for (const struct outcome_row *r = first; r < end; r++)
        outcome_cell_add(&p.all, past_of(c, r));
    p.mean = outcome_figure_of(p.all).mean;
    p.variance = variance_of(c->metric, p.all);
    for (const struct outcome_row *r = first; r < end && p.all.count; r++) {
        struct outcome_figure f = outcome_figure_of(past_of(c, r));
        hosts += f.count > 0;
        between += (double)f.count * (f.mean - p.mean) * (f.mean - p.mean);
        weights += (double)f.count * (1 - (double)f.count / (double)p.all.count);
    }
    /* DerSimonian and Laird's estimate. Hosts are never taken to be quite alike. */
    p.spread =
        fmax((between - (hosts - 1) * p.variance) / fmax(weights, 1), half_margin * half_margin);
    return p;
}

/* Sums the hosts that have one of the roles. The shorter a host's own past is, the more its
 * application's past stands in for it. */
static struct side sum_side(const struct judge *c, int roles)
{
    struct pool everybody = pool_past(c, c->rows, c->end), p = everybody;
    struct side s = { 0 };
    double shared = 0, borrowed = 0;
    for (const struct outcome_row *r = c->rows, *next = r; r < c->end; r++) {
        if (r == next) {
            while (next < c->end && next->host.application == r->host.application)
                next++;
            p = pool_past(c, r, next);
            p = p.all.count >= OUTCOMES_MIN ? p : everybody;
        }
        if (!(role_of(c, r) & roles))
            continue;
        struct outcome_figure own = outcome_figure_of(past_of(c, r));
        double n = (double)r->now.count;
        double lent = p.variance / (p.variance + p.spread * (double)own.count);
        double pull = lent * (p.mean - own.mean); /* an error, if the host really is unusual */
        outcome_cell_add(&s.now, r->now);
        s.past_count += own.count;
        s.past += n * (own.mean + pull);
        s.past_variance += n * n * (lent * p.spread + (own.count ? pull * pull : 0));
        shared += n * lent * lent * p.variance / fmax((double)p.all.count, 1);
        borrowed = fmax(borrowed, own.count ? 0 : (double)p.all.count);
    }
    double n = fmax((double)s.now.count, 1);
    s.noise = fmax(variance_of(c->metric, s.now), n < SMALL_SIDE ? everybody.variance : 0) / n;
    s.past /= n;
    s.past_variance = s.past_variance / (n * n) + shared / n;
    s.past_count = (int64_t)fmax((double)s.past_count, borrowed);
    return s;
}

/* The size of a mean, or how often a rate has its bad outcome. */
static double level(const struct outcome_metric *m, double value)
{
    return m->kind == OUTCOME_MEAN ? fabs(value) : m->higher_is_better ? 1 - value : value;
}

static struct comparison compare(const struct judge *c, int changed, int others)
{
    const struct outcome_metric *m = c->metric;
    struct comparison r = { .changed = sum_side(c, changed), .others = sum_side(c, others) };
    struct outcome_figure now = outcome_figure_of(r.changed.now);
    r.expected = r.changed.past;
    r.shrinking = r.changed.noise;
    r.staying = r.changed.past_variance;
    if (r.others.now.count) {
        /* A general change may add to all hosts or multiply them. Expect the worse of the two. */
        double move = outcome_figure_of(r.others.now).mean - r.others.past;
        double ratio =
            fmin(level(m, r.changed.past) / fmax(level(m, r.others.past), m->margin), RATIO_MAX);
        double factor = outcome_sign(m) * move > 0 ? fmax(ratio, 1) : fmin(ratio, 1);
        r.expected += factor * move;
        factor = fmax(factor, 1);
        r.shrinking += factor * factor * r.others.noise;
        r.staying += factor * factor * r.others.past_variance;
        /* What multiplies the past also multiplies its error. */
        double growth = level(m, r.others.past + move) / fmax(level(m, r.others.past), m->margin);
        r.staying *= pow(fmin(fmax(growth, 1), GROWTH_MAX), 2);
    }
    if (m->kind != OUTCOME_MEAN)
        r.expected = fmin(fmax(r.expected, 0), 1);
    r.harm = outcome_sign(m) * (now.mean - r.expected);
    return r;
}

/* Hosts drift, so harm must also be large: half of a mean, or twice the odds of a bad outcome. */
static bool is_clear_harm(const struct outcome_metric *m, const struct comparison *r)
{
    double l = level(m, r->expected), large = m->kind == OUTCOME_MEAN ? l / 2 : 2 * l / (1 + l) - l;
    return r->changed.now.count >= HARM_MIN && r->harm > fmax(large, m->margin) &&
           r->harm > CLEAR * sqrt(r->shrinking + r->staying);
}

static void say_figures(const struct outcome_metric *m, const struct comparison *r,
                        struct outcome_judgement *j)
{
    j->with_new = outcome_figure_of(r->changed.now);
    j->control = outcome_figure_of(r->others.now);
    j->past = (struct outcome_figure){ r->changed.past_count, r->changed.past };
    j->has_difference = true;
    j->difference = outcome_sign(m) * r->harm;
    outcome_say(j, OUTCOME_PENDING, " went from %s to %s on the changed hosts (%s outcome%s)",
                outcome_say_level(m, j->past.mean).text,
                outcome_say_level(m, j->with_new.mean).text,
                outcome_say_count(j->with_new.count).text, j->with_new.count == 1 ? "" : "s");
    if (j->control.count)
        outcome_say(j, OUTCOME_PENDING, " and from %s to %s on the others (%s)",
                    outcome_say_level(m, r->others.past).text,
                    outcome_say_level(m, j->control.mean).text,
                    outcome_say_count(j->control.count).text);
    else
        outcome_say(j, OUTCOME_PENDING, ", with no outcomes from unchanged hosts");
}

/* The past cannot grow any more, so a wave need not prove more than the past can show. */
static void pass_or_wait(const struct outcome_metric *m, const struct comparison *r,
                         struct outcome_judgement *j)
{
    double limit = fmax(m->margin, PAST_NOISE * sqrt(r->staying)),
           noise = SURE * sqrt(r->shrinking);
    double n = (double)j->with_new.count, all = n + (double)j->control.count;
    if (n >= OUTCOMES_MIN && r->harm + noise < m->margin) {
        outcome_say(j, OUTCOME_GOOD, ": within the margin of %s%s",
                    outcome_say_gap(m, m->margin).text, outcome_say_unit(m));
    } else if (n >= OUTCOMES_MIN && r->harm + noise < limit && noise < m->margin) {
        outcome_say(j, OUTCOME_GOOD, ": no harm shows, but their past can only rule out %s%s",
                    outcome_say_gap(m, limit).text, outcome_say_unit(m));
    } else if (r->harm - noise > limit) {
        outcome_say(j, OUTCOME_PENDING,
                    ": %s%s worse, which is beyond the margin but not clear enough to roll back",
                    outcome_say_gap(m, r->harm).text, outcome_say_unit(m));
    } else {
        double room = fmin(fmax(limit - r->harm, m->margin / 2), m->margin);
        outcome_say(j, OUTCOME_PENDING, ": too early to tell");
        outcome_say_more(
            j, all * (fmax(fmax(noise * noise / (room * room), OUTCOMES_MIN / n), 1.1) - 1));
    }
}

static struct judge open_judge(const struct outcome_series *s, const struct outcome_question *q)
{
    const struct outcome_row *rows = s->rows.items;
    return (struct judge){ q->metric, rows, rows ? rows + s->rows.n : NULL, q->wave, false };
}

void outcome_judge_hosts(const struct outcome_series *s, const struct outcome_question *q,
                         struct outcome_judgement *j)
{
    const struct outcome_metric *m = q->metric;
    struct judge c = open_judge(s, q), recent = c;
    int roles = 0;
    recent.recent = true;
    for (const struct outcome_row *r = c.rows; r != c.end; r++)
        roles |= role_of(&c, r);
    if (!(roles & CHANGED)) {
        outcome_say(j, OUTCOME_PENDING,
                    " has no outcomes from the changed hosts in this wave; check that an "
                    "application on them tracks this name, with a key of this environment; "
                    "`rollout next` widens the wave");
        return;
    }
    /* Without other hosts, the previous wave is the latest sign of a general change. */
    bool has_past = pool_past(&c, c.rows, c.end).all.count >= OUTCOMES_MIN;
    if ((!has_past || (!(roles & UNCHANGED) && (roles & CHANGED_EARLIER))) &&
        pool_past(&recent, c.rows, c.end).all.count >= OUTCOMES_MIN) {
        c = recent;
    } else if (!has_past) {
        outcome_say(j, OUTCOME_HOLDS,
                    " cannot be judged in this wave: the hosts reported too little before it; "
                    "`rollout next` goes on");
        return;
    }
    struct comparison r = compare(&c, CHANGED, UNCHANGED);
    struct outcome_cell all = pool_past(&c, c.rows, c.end).all;
    outcome_cell_add(&all, r.changed.now);
    say_figures(m, &r, j);
    if (!is_clear_harm(m, &r)) {
        if (!outcome_hold_if_all_bad(m, all, j))
            pass_or_wait(m, &r, j);
        return;
    }
    struct comparison late = compare(&c, JUST_CHANGED, CHANGED_EARLIER);
    if (roles == CHANGED && !is_clear_harm(m, &late))
        outcome_say(
            j, OUTCOME_HOLDS,
            ": worse, but also on the hosts of earlier waves, so the cause may be elsewhere");
    else
        outcome_say(j, OUTCOME_BREAKS, ": worse by about %s%s", outcome_say_gap(m, r.harm).text,
                    outcome_say_unit(m));
}

void outcome_judge_past(const struct outcome_series *s, const struct outcome_question *q,
                        struct outcome_judgement *j)
{
    const struct outcome_metric *m = q->metric;
    struct judge c = open_judge(s, q);
    struct pool p = s->rows.n ? pool_past(&c, c.rows, c.end) : (struct pool){ 0 };
    double n = (double)p.all.count, precision = m->margin / PAST_PRECISION;
    if (!p.all.count) {
        outcome_say(j, OUTCOME_PENDING,
                    " has no outcomes yet; check that the applications that read these configs "
                    "track this name, with a key of this environment");
        return;
    }
    j->past = outcome_figure_of(p.all);
    outcome_say(j, OUTCOME_GOOD, " is %s before the change (%s outcome%s)",
                outcome_say_level(m, p.mean).text, outcome_say_count(p.all.count).text,
                n == 1 ? "" : "s");
    double needed = fmax(n, OUTCOMES_MIN);
    while (needed < 1e15 && fmax(outcome_variance(p.all), outcome_variance_floor(m, needed)) >
                                needed * precision * precision)
        needed *= 1.1;
    if (!outcome_hold_if_all_bad(m, p.all, j) && needed > n) {
        outcome_say(j, OUTCOME_PENDING, ": measuring the hosts' past");
        outcome_say_more(j, needed - n);
    }
}
