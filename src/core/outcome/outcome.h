/* outcome: adds up what applications report about a rollout, and judges whether it does harm.
 *
 * A tally holds one region's outcomes for all metrics of one rollout. Its size is bounded, and it
 * holds no user IDs. There are two judges:
 *
 *   users   compares the users who have a flag's new value with a control group, by the asymptotic
 *           confidence sequence of Waudby-Smith and others (arXiv 2103.06476)
 *   hosts   compares the hosts that have new configs with their own past and with the other hosts
 *
 * Waves count from 1. Wave 0 is the time before the first wave. A metric's index is any number
 * below OUTCOME_METRICS_MAX that stays the same for the rollout, such as its gate's place.
 *
 * Pure. The method is in docs/internals/outcomes.md, and the stored format in
 * docs/internals/formats/rollouts.md. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

enum {
    OUTCOME_METRICS_MAX = 16, /* metrics in one tally */
    OUTCOME_NAME_MAX = 100,   /* bytes in a metric's name */
    OUTCOME_BUCKETS = 64,     /* of users, in each group */
    OUTCOME_WAVE_MAX = 64,
    OUTCOME_HOSTS_MAX = 256,             /* hosts that a tally follows for one metric */
    OUTCOME_POINTS_MAX = 60,             /* points in one metric's history */
    OUTCOME_WHY_MAX = 400,               /* bytes in a verdict's sentence, with its NUL */
    OUTCOME_CELL_COUNT_MAX = 1000000000, /* outcomes in one reported cell */
};
#define OUTCOME_VALUE_MAX 1e15 /* the largest size of a value, a limit or a margin */

/* ---- metrics ---- */

enum outcome_kind { OUTCOME_RATE, OUTCOME_MEAN, OUTCOME_SHARE };
struct outcome_metric {
    struct span name;
    enum outcome_kind kind;
    double limit;  /* a share counts the values above this */
    double margin; /* the harm that matters, in the metric's unit; above 0 */
    bool higher_is_better;
    bool always;                     /* it watches all of the project's rollouts, ... */
    const struct jdoc *environments; /* ... but only in these, unless NULL; an array of strings */
};
const char *outcome_kind_name(enum outcome_kind kind);
/* Returns what is wrong with a metric's name, or NULL. */
const char *outcome_check_name(struct span name);
/* Parses and validates a metric. `out` points into `object`. Returns NULL, or an error that names
 * the field. The caller checks that the environments exist. */
const char *outcome_metric_parse(const struct jdoc *object, struct arena *arena,
                                 struct outcome_metric *out);
/* Writes the fields that outcome_metric_parse reads into an object that the caller has opened. */
void outcome_metric_write_json(struct jsonw *w, const struct outcome_metric *m);

/* ---- cells: some outcomes, added up ---- */

struct outcome_cell {
    int64_t count;
    double sum, squares;
};
/* Reads a JSON number. False if v is NULL, has another type or is not finite as a double. */
bool outcome_read_number(const struct jdoc *v, double *out);
void outcome_write_number(struct jsonw *w, const char *name, double value);
/* Makes the cell of one tracked value; for a share it applies the limit. Returns what is wrong with
 * the value, or NULL. */
const char *outcome_cell_of_value(const struct outcome_metric *m, double value,
                                  struct outcome_cell *out);
/* Returns why no values of this kind can add up to the reported cell, or NULL. */
const char *outcome_check_cell(enum outcome_kind kind, struct outcome_cell cell);

/* ---- the tally ---- */

struct outcome_tally;
struct outcome_tally *outcome_tally_open(struct alloc *alloc);
void outcome_tally_close(struct outcome_tally *t); /* t may be NULL */

enum outcome_group { OUTCOME_NEW, OUTCOME_CONTROL };
struct outcome_host {
    uint32_t bucket;      /* its client group's hash in the rollout */
    uint32_t application; /* see rollout_application_id */
    uint64_t waves;       /* bit mask of the waves that match it */
    bool has_new;         /* it had the new values when it made the outcomes */
};
/* Both add a cell that has passed outcome_check_cell. `wave` is the wave in which the outcomes were
 * made, which may be over. They return false, and add nothing, if an argument is out of range. A
 * host that the table has no use for is no error. */
bool outcome_add_users(struct outcome_tally *t, size_t metric, size_t wave,
                       enum outcome_group group, size_t bucket, struct outcome_cell cell);
bool outcome_add_host(struct outcome_tally *t, size_t metric, size_t wave, struct outcome_host host,
                      struct outcome_cell cell);
/* Stops comparing the hosts for which `takes_part` returns false. Their past is kept while another
 * host of their application takes part, because a pod's replacement is compared with it. */
void outcome_keep_hosts(struct outcome_tally *t,
                        bool (*takes_part)(void *context, uint32_t bucket, uint32_t application),
                        void *context);
/* Adds another region's tally. The histories are joined. Into an empty tally, this copies. */
void outcome_merge(struct outcome_tally *into, const struct outcome_tally *from);

/* Appends the stored form. */
void outcome_encode(const struct outcome_tally *t, struct buf *out);
/* Returns a new tally, or NULL if the record is malformed. */
struct outcome_tally *outcome_decode(struct span record, struct alloc *alloc);

/* Returns a number that grows with each outcome and each point. It survives encoding. */
int64_t outcome_progress(const struct outcome_tally *t);
/* True if the tally should replace the stored record, whose outcome_progress is `stored` (0 if
 * there is none), and which was written `intervals` shortest write intervals ago. The less the
 * tally has grown, the longer it waits, but never for more than 15 intervals. */
bool outcome_is_worth_writing(const struct outcome_tally *t, int64_t stored, int64_t intervals);

/* ---- judging ---- */

enum outcome_comparison {
    OUTCOME_NOTHING, /* a wave of users that has no control group */
    OUTCOME_USERS,
    OUTCOME_HOSTS,
    OUTCOME_PAST, /* before the first wave of hosts; "good" means that their past is long enough */
};
enum outcome_verdict {
    OUTCOME_PENDING, /* too little evidence; this holds a rollout only once the bake time is over */
    OUTCOME_GOOD,
    OUTCOME_HOLDS, /* the outcomes look wrong, and more of them are unlikely to help */
    OUTCOME_BREAKS,
    OUTCOME_UNUSED, /* OUTCOME_NOTHING; the gate lets the wave pass */
};
struct outcome_question {
    const struct outcome_metric *metric;
    size_t index; /* of the metric in the tally */
    size_t wave;  /* the current one */
    enum outcome_comparison compares;
    size_t n_metrics; /* that watch the rollout; they share the error rate */
};
struct outcome_figure {
    int64_t count; /* 0 if there is no figure */
    double mean;
};
struct outcome_judgement {
    enum outcome_verdict verdict;
    char why[OUTCOME_WHY_MAX]; /* one sentence that starts with the metric's name; no full stop */
    /* For hosts, `control` is the unchanged hosts, and `past` is the past of the changed ones. */
    struct outcome_figure with_new, control, past;
    bool has_difference, has_interval;
    /* New minus control. For hosts it is new minus what they would have had without the change. */
    double difference, low, high, confidence;
    int64_t more; /* roughly how many more outcomes a verdict needs; 0 if unknown */
};
/* Judges one metric. t is the sum of all regions' stored tallies, or NULL if there are none. */
void outcome_judge(const struct outcome_tally *t, const struct outcome_question *q,
                   struct outcome_judgement *out);

/* Appends the judgement to the metric's history in t, unless it has no difference or repeats the
 * last point. A full history is thinned. Call it as often as you like. */
void outcome_add_point(struct outcome_tally *t, const struct outcome_question *q,
                       const struct outcome_judgement *j, int64_t at_ms);
/* Writes one whole element of a rollout's "outcomes". t has the history, and may be NULL. */
void outcome_write_json(struct jsonw *w, const struct outcome_tally *t,
                        const struct outcome_question *q, const struct outcome_judgement *j);
