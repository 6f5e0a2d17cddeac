/* What both judges share, and how a judgement is shown: as a sentence, and as JSON. */
#include <stdio.h>
#include "core/outcome/outcome_int.h"

enum {
    RARE_MIN = 5,     /* a rate varies as if it had seen at least so many of its rarer outcome */
    ALL_BAD_MIN = 20, /* so many bad outcomes, and no good one, are taken for a mistake */
    DECIMALS_MAX = 6,
};
#define MORE_MAX 1e12

double outcome_variance(struct outcome_cell c)
{
    double n = (double)c.count;
    return c.count < 2 ? 0 : fmax(c.squares - c.sum * c.sum / n, 0) / (n - 1);
}

double outcome_variance_floor(const struct outcome_metric *m, double count)
{
    return m->kind == OUTCOME_MEAN ? m->margin * m->margin : fmin(RARE_MIN / count, 0.25);
}

bool outcome_hold_if_all_bad(const struct outcome_metric *m, struct outcome_cell all,
                             struct outcome_judgement *j)
{
    if (m->kind == OUTCOME_MEAN || all.count < ALL_BAD_MIN ||
        all.sum != (m->higher_is_better ? 0 : (double)all.count))
        return false;
    outcome_say(
        j, OUTCOME_HOLDS, ": every outcome is bad, so harm cannot show; %s",
        m->kind == OUTCOME_SHARE
            ? "check the metric's limit"
            : "the application probably tracks only failures, and must track successes too");
    return true;
}

struct outcome_words outcome_say_count(int64_t count)
{
    struct outcome_words w = { "" };
    char digits[24], *to = w.text;
    int n = snprintf(digits, sizeof(digits), "%lld", (long long)count);
    for (int i = 0; i < n; i++) {
        if (i && (n - i) % 3 == 0)
            *to++ = ',';
        *to++ = digits[i];
    }
    if (count >= 1000000000)
        snprintf(w.text, sizeof(w.text), "%.3g", (double)count);
    return w;
}

/* Shows enough decimals to see a fifth of the margin, and to tell a small value from zero. */
static struct outcome_words say_number(const struct outcome_metric *m, double value,
                                       const char *suffix)
{
    struct outcome_words w;
    double scale = m->kind == OUTCOME_MEAN ? 1 : 100, v = value * scale + 0.0;
    int decimals = m->kind != OUTCOME_MEAN;
    for (double step = decimals ? 0.1 : 1; decimals <= DECIMALS_MAX; decimals++, step /= 10)
        if (step * 4.99 < m->margin * scale && (v == 0 || fabs(v) >= step))
            break;
    if (decimals > DECIMALS_MAX || fabs(v) >= 1e10 / pow(10, decimals))
        snprintf(w.text, sizeof(w.text), "%.4g%s", v, suffix);
    else
        snprintf(w.text, sizeof(w.text), "%.*f%s", decimals, v, suffix);
    return w;
}

struct outcome_words outcome_say_level(const struct outcome_metric *m, double value)
{
    return say_number(m, value, m->kind == OUTCOME_MEAN ? "" : "%");
}

struct outcome_words outcome_say_gap(const struct outcome_metric *m, double value)
{
    return say_number(m, value, "");
}

const char *outcome_say_unit(const struct outcome_metric *m)
{
    return m->kind == OUTCOME_MEAN ? "" : " points";
}

void outcome_say(struct outcome_judgement *j, enum outcome_verdict verdict, const char *format, ...)
{
    size_t len = strlen(j->why);
    va_list args;
    va_start(args, format);
    vsnprintf(j->why + len, sizeof(j->why) - len, format, args);
    va_end(args);
    j->verdict = verdict;
}

void outcome_say_more(struct outcome_judgement *j, double more)
{
    if (!(more < MORE_MAX)) {
        outcome_say(j, OUTCOME_PENDING, "; the values vary too much for this margin");
        return;
    }
    double step = 10;
    while (more > 100 * step)
        step *= 10;
    j->more = (int64_t)(ceil(fmax(more, 1) / step) * step);
    outcome_say(j, OUTCOME_PENDING, "; it needs about %s more outcomes",
                outcome_say_count(j->more).text);
}

static bool fits_kind(const struct outcome_metric *m, struct outcome_cell c)
{
    return m->kind == OUTCOME_MEAN ||
           (c.sum >= 0 && c.sum <= (double)c.count && c.squares == c.sum);
}

/* The decoder does not know a metric's kind, so it accepts a mean's cells for a rate. */
static bool series_fits_kind(const struct outcome_metric *m, const struct outcome_series *s)
{
    bool fits = true;
    for (size_t b = 0; b < OUTCOME_BUCKETS; b++)
        fits &= fits_kind(m, s->users.cells[0][b]) && fits_kind(m, s->users.cells[1][b]);
    for (size_t i = 0; i < s->rows.n; i++) {
        const struct outcome_row *r = &s->rows.items[i];
        fits &= fits_kind(m, r->past) && fits_kind(m, r->before) && fits_kind(m, r->now);
    }
    return fits;
}

void outcome_judge(const struct outcome_tally *t, const struct outcome_question *q,
                   struct outcome_judgement *out)
{
    const struct outcome_series *s = outcome_get_series(t, q->index);
    *out = (struct outcome_judgement){ 0 };
    outcome_say(out, OUTCOME_PENDING, "%.*s", (int)q->metric->name.len, q->metric->name.data);
    if (q->compares == OUTCOME_NOTHING)
        outcome_say(out, OUTCOME_UNUSED,
                    " is not judged in this wave: a wave that selects users by attribute, or more "
                    "than half of them, has no control group");
    else if (!series_fits_kind(q->metric, s))
        outcome_say(out, OUTCOME_HOLDS, " cannot be judged: its stored outcomes are damaged");
    else if (q->compares == OUTCOME_USERS)
        outcome_judge_users(s, q, out);
    else if (q->compares == OUTCOME_PAST)
        outcome_judge_past(s, q, out);
    else
        outcome_judge_hosts(s, q, out);
}

static void write_figure(struct jsonw *w, const char *name, struct outcome_figure f)
{
    if (!f.count)
        return;
    jsonw_put_object(w, name);
    jsonw_put_number(w, "count", f.count);
    outcome_write_number(w, "mean", f.mean);
    jsonw_object_end(w);
}

static void write_difference(struct jsonw *w, const struct outcome_point *p)
{
    outcome_write_number(w, "difference", p->difference);
    if (p->has_interval) {
        outcome_write_number(w, "low", p->low);
        outcome_write_number(w, "high", p->high);
    }
}

void outcome_write_json(struct jsonw *w, const struct outcome_tally *t,
                        const struct outcome_question *q, const struct outcome_judgement *j)
{
    static const char *const compares[] = { "nothing", "users", "hosts", "hosts" };
    static const char *const verdicts[] = { "pending", "good", "holds", "breaks", "unused" };
    const struct outcome_series *s = outcome_get_series(t, q->index);
    jsonw_object(w);
    jsonw_put_text(w, "metric", q->metric->name);
    outcome_write_definition(w, q->metric);
    jsonw_put_string(w, "compares", compares[q->compares]);
    jsonw_put_string(w, "verdict", verdicts[j->verdict]);
    jsonw_put_string(w, "why", j->why);
    write_figure(w, "new", j->with_new);
    write_figure(w, "control", j->control);
    write_figure(w, "past", j->past);
    if (j->has_difference)
        write_difference(
            w, &(struct outcome_point){ 0, 0, j->has_interval, j->difference, j->low, j->high });
    if (j->has_interval)
        outcome_write_number(w, "confidence", j->confidence);
    jsonw_put_number_if_set(w, "more", j->more);
    jsonw_put_array(w, "history");
    for (const struct outcome_point *p = s->points; p < s->points + s->n_points; p++) {
        jsonw_object(w);
        jsonw_put_number(w, "at_ms", p->at_ms);
        jsonw_put_number(w, "wave", (int64_t)p->wave);
        write_difference(w, p);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}
