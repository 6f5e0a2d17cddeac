/* outcome_int: the tally's layout, and what the two judges share. */
#pragma once
#include <math.h>
#include "base/vec.h"
#include "core/outcome/outcome.h"

enum { OUTCOME_GROUPS = 2 };
#define OUTCOME_COUNT_MAX INT64_C(1000000000000000) /* a cell stops growing here */

struct outcome_users {
    struct outcome_cell cells[OUTCOME_GROUPS][OUTCOME_BUCKETS];  /* of all waves */
    size_t wave;                                                 /* the latest that has outcomes */
    struct outcome_cell latest[OUTCOME_GROUPS][OUTCOME_BUCKETS]; /* only its counts */
};
struct outcome_row {
    struct outcome_host host; /* has_new describes `now` */
    bool had_new;             /* it got the new values before `wave` */
    size_t wave;              /* the latest in which it reported */
    /* Its outcomes in wave 0, in the wave before `wave`, and in `wave`. If it switched in `wave`,
     * `before` also has those until the switch. */
    struct outcome_cell past, before, now;
};
struct outcome_point {
    int64_t at_ms;
    size_t wave;
    bool has_interval;
    double difference, low, high;
};
struct outcome_series {
    struct outcome_users users;
    VEC(struct outcome_row) rows; /* ordered by application, waves and bucket */
    struct outcome_point points[OUTCOME_POINTS_MAX + 1];
    size_t n_points;
};
struct outcome_tally {
    struct alloc *alloc;
    int64_t progress;
    struct outcome_series *series[OUTCOME_METRICS_MAX]; /* NULL until the metric is used */
};

struct outcome_series *outcome_open_series(struct outcome_tally *t, size_t metric);
/* Returns an empty series if the tally has none. */
const struct outcome_series *outcome_get_series(const struct outcome_tally *t, size_t metric);
void outcome_insert_row(struct outcome_tally *t, struct outcome_series *s, struct outcome_row row);
void outcome_cell_add(struct outcome_cell *to, struct outcome_cell cell);
/* Writes the fields of a metric that say how it is judged. */
void outcome_write_definition(struct jsonw *w, const struct outcome_metric *m);

static inline struct outcome_figure outcome_figure_of(struct outcome_cell c)
{
    return (struct outcome_figure){ c.count, c.count ? c.sum / (double)c.count : 0 };
}
/* Turns a difference into harm, and back. */
static inline double outcome_sign(const struct outcome_metric *m)
{
    return m->higher_is_better ? -1 : 1;
}
/* The sample variance of the cell's values. */
double outcome_variance(struct outcome_cell c);
/* The least variance to assume for `count` values, since equal values so far prove little. */
double outcome_variance_floor(const struct outcome_metric *m, double count);
/* True, with the verdict, if the cell is so one-sided that the metric cannot show harm. */
bool outcome_hold_if_all_bad(const struct outcome_metric *m, struct outcome_cell all,
                             struct outcome_judgement *j);

void outcome_judge_users(const struct outcome_series *s, const struct outcome_question *q,
                         struct outcome_judgement *j);
void outcome_judge_past(const struct outcome_series *s, const struct outcome_question *q,
                        struct outcome_judgement *j);
void outcome_judge_hosts(const struct outcome_series *s, const struct outcome_question *q,
                         struct outcome_judgement *j);

/* ---- sentences ---- */

struct outcome_words {
    char text[48];
};
struct outcome_words outcome_say_count(int64_t count);                                /* "4,100" */
struct outcome_words outcome_say_level(const struct outcome_metric *m, double value); /* "3.1%" */
struct outcome_words outcome_say_gap(const struct outcome_metric *m, double value);   /* "0.9" */
const char *outcome_say_unit(const struct outcome_metric *m); /* of a gap: " points" or "" */
/* Sets the verdict, and appends to the sentence. */
__attribute__((format(printf, 3, 4))) void
outcome_say(struct outcome_judgement *j, enum outcome_verdict verdict, const char *format, ...);
/* Sets `more`, rounded up to two digits, and appends it to the sentence of a pending verdict. */
void outcome_say_more(struct outcome_judgement *j, double more);
