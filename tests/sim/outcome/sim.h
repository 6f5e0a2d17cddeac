/* sim: the situations of sim_outcome, and what one run of each yields. */
#pragma once
#include <math.h>
#include "base/prng.h"
#include "core/outcome/outcome.h"

/* What a simpler judge would compare. It shows that a situation is a trap. */
enum obvious { NO_OBVIOUS, Z_TEST, OVER_EVENTS, EVERYBODY_ELSE, EVENT_COUNTS, OTHER_HOSTS };
enum ending { ROLLED_BACK, PASSED, HELD, WAITING, ENDINGS };

/* Fields that are 0 have no effect. Unless they say otherwise, 1% of outcomes are bad. */
struct situation {
    const char *name;
    double times; /* the new value multiplies the rate or mean by this */
    double rate;  /* instead of 1%; negative for none */
    double skew;  /* a mean of 100, log-normal with this sigma, instead of a rate */
    bool higher_is_better;
    enum obvious obvious;
    /* Users. Without `users`, each outcome comes from a new user. */
    int users;     /* in both groups together, with unequal activity and rates */
    bool waves;    /* of 1, 10 and 50%, while the rate doubles for everybody */
    double silent; /* the share of the new value's outcomes that are never reported */
    /* Hosts, which have unequal rates. The waves are one host, half of them and all. */
    int hosts;
    double drift;  /* sigma of each host's change from wave to wave */
    int rise_wave; /* from this wave on, all hosts have three times their rate */
    bool pods;     /* a host gets a new name with the new values */
    bool quiet;    /* the first host has a tenth of the others' traffic */
    /* The bounds of each ending, in percent of the runs. An upper bound of 0 is none. */
    int at_least[ENDINGS], below[ENDINGS];
};

enum { THRESHOLDS = 2 };
/* A user's run goes on after a pass or a hold, so that it can have several endings. */
struct run {
    struct prng random;
    struct alloc *alloc;
    const struct situation *situation;
    struct outcome_metric metric;
    struct outcome_tally *tally;
    bool ended[ENDINGS], obvious_alarm;
    /* The users who had the new value at the rollback, and at each fixed threshold's alarm. */
    int64_t exposed, threshold_exposed[THRESHOLDS];
};

double draw_uniform(struct run *r);
double draw_factor(struct run *r, double sigma); /* log-normal, with a mean of 1 */
double base_level(const struct situation *s);
/* Draws one outcome whose mean is `level`, and adds it to the cell. */
void track(struct run *r, double level, struct outcome_cell *cell);
void add_cell(struct outcome_cell *to, struct outcome_cell cell);
/* By how many standard errors over events the mean of a is above that of b. */
double z_score(struct outcome_cell a, struct outcome_cell b);
/* Stores the tally, goes on with what was stored as a new leader does, and judges that. */
enum outcome_verdict look(struct run *r, enum outcome_comparison compares, size_t wave);

void run_users(struct run *r);
void run_hosts(struct run *r);
