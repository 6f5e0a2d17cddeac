/* `sim_outcome`: how often the judges of core/outcome are wrong, and how soon they find harm.
 *
 *     sim_outcome [--seeds COUNT] [--only TEXT]   prints a table; a row out of bounds fails
 *     sim_outcome --interval                      for gbstats_differ.py: see print_intervals */
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "sim.h"

enum { SEEDS_MAX = 10000, SEEDS_EXACT = 1000 };

#define HARMLESS .below[ROLLED_BACK] = 5
#define SOUND HARMLESS, .below[HELD] = 1
#define FOUND(percent) .at_least[ROLLED_BACK] = (percent), .below[PASSED] = 5
static const struct situation situations[] = {
    { .name = "1 repeated looks", .obvious = Z_TEST, SOUND, .at_least[PASSED] = 90 },
    { .name = "2 5,000 unequal users", .users = 5000, .obvious = OVER_EVENTS, SOUND },
    { .name = "3 waves while errors double", .waves = true, .obvious = EVERYBODY_ELSE, SOUND },
    { .name = "4 sample ratio of unequal users", .users = 5000, .obvious = EVENT_COUNTS, SOUND },
    { .name = "5 ten unequal hosts",
      .hosts = 10,
      .obvious = OTHER_HOSTS,
      SOUND,
      .at_least[PASSED] = 90 },
    { .name = "users: 1.5 times (the margin)", .times = 1.5, FOUND(80) },
    { .name = "users: 2 times", .times = 2, FOUND(99) },
    { .name = "users: 5 times", .times = 5, FOUND(99) },
    { .name = "unequal users: 1.5 times (the margin)", .users = 5000, .times = 1.5, FOUND(5) },
    { .name = "unequal users: 2 times", .users = 5000, .times = 2, FOUND(40) },
    { .name = "unequal users: 5 times", .users = 5000, .times = 5, FOUND(95) },
    { .name = "20 unequal users", .users = 20, SOUND, .below[PASSED] = 1 },
    { .name = "100 unequal users", .users = 100, SOUND },
    { .name = "100 unequal users: 1.5 times (the margin)", .users = 100, .times = 1.5, FOUND(0) },
    { .name = "no errors", .rate = -1, SOUND, .at_least[PASSED] = 100 },
    { .name = "0.05% errors: 11 times (the margin)", .rate = 0.0005, .times = 11, FOUND(99) },
    { .name = "5% successes", .rate = 0.05, .higher_is_better = true, SOUND },
    { .name = "5% successes: halved",
      .rate = 0.05,
      .higher_is_better = true,
      .times = 0.5,
      FOUND(99) },
    { .name = "a fifth is not reported", .silent = 0.2, HARMLESS, .at_least[HELD] = 99 },
    { .name = "nothing is reported",
      .silent = 1,
      HARMLESS,
      .at_least[HELD] = 100,
      .below[PASSED] = 1 },
    { .name = "90% not reported: 20 times", .silent = 0.9, .times = 20, FOUND(99) },
    { .name = "skewed mean", .skew = 1, SOUND, .at_least[PASSED] = 95 },
    { .name = "skewed mean: 1.1 times (the margin)", .skew = 1, .times = 1.1, FOUND(95) },
    { .name = "heavy tail", .skew = 2.5, SOUND },
    { .name = "heavy tail: 1.1 times (the margin)", .skew = 2.5, .times = 1.1, FOUND(0) },
    { .name = "hosts: drifting by 25%", .hosts = 10, .drift = 0.25, SOUND },
    { .name = "hosts: all triple in wave 1", .hosts = 10, .rise_wave = 1, SOUND },
    { .name = "hosts: all triple in the last wave", .hosts = 10, .rise_wave = 3, HARMLESS },
    { .name = "hosts: new pods", .hosts = 10, .pods = true, SOUND },
    { .name = "hosts: a quiet first host",
      .hosts = 10,
      .quiet = true,
      SOUND,
      .at_least[PASSED] = 90 },
    { .name = "hosts: only one", .hosts = 1, SOUND, .at_least[PASSED] = 90 },
    { .name = "hosts: skewed mean, drifting by 5%", .hosts = 10, .skew = 1, .drift = 0.05, SOUND },
    { .name = "hosts: heavy tail",
      .hosts = 10,
      .skew = 2,
      .higher_is_better = true,
      .quiet = true,
      SOUND },
    { .name = "hosts: 1.5 times", .hosts = 10, .times = 1.5 },
    { .name = "hosts: 2 times", .hosts = 10, .times = 2 },
    { .name = "hosts: 3 times", .hosts = 10, .times = 3, FOUND(70) },
    { .name = "hosts: 5 times", .hosts = 10, .times = 5, FOUND(90) },
    { .name = "hosts: new pods, 5 times", .hosts = 10, .pods = true, .times = 5, FOUND(80) },
    { .name = "hosts: skewed mean, 2 times", .hosts = 10, .skew = 1, .times = 2, FOUND(95) },
};

double draw_uniform(struct run *r)
{
    return ((double)(prng_next(&r->random) >> 11) + 0.5) / 0x1p53;
}

double draw_factor(struct run *r, double sigma)
{
    double radius = sqrt(-2 * log(draw_uniform(r)));
    return exp(sigma * radius * cos(2 * M_PI * draw_uniform(r)) - sigma * sigma / 2);
}

double base_level(const struct situation *s)
{
    return s->skew > 0 ? 100 : s->rate != 0 ? fmax(s->rate, 0) : 0.01;
}

void add_cell(struct outcome_cell *to, struct outcome_cell cell)
{
    to->count += cell.count;
    to->sum += cell.sum;
    to->squares += cell.squares;
}

void track(struct run *r, double level, struct outcome_cell *cell)
{
    struct outcome_cell one;
    double skew = r->situation->skew;
    double value = skew > 0 ? level * draw_factor(r, skew) : draw_uniform(r) < level;
    CHECK(!outcome_cell_of_value(&r->metric, value, &one));
    add_cell(cell, one);
}

double z_score(struct outcome_cell a, struct outcome_cell b)
{
    double na = (double)a.count, nb = (double)b.count, ma = a.sum / na, mb = b.sum / nb;
    return (ma - mb) / sqrt((a.squares / na - ma * ma) / na + (b.squares / nb - mb * mb) / nb);
}

enum outcome_verdict look(struct run *r, enum outcome_comparison compares, size_t wave)
{
    struct outcome_question q = { &r->metric, 0, wave, compares, 1 };
    struct outcome_judgement j;
    struct buf record;
    buf_open(&record, r->alloc);
    outcome_encode(r->tally, &record);
    outcome_tally_close(r->tally);
    r->tally = outcome_decode(buf_all(&record), r->alloc);
    CHECK(r->tally);
    buf_close(&record);
    outcome_judge(r->tally, &q, &j);
    return j.verdict;
}

/* The users exposed in the runs that raised an alarm. */
struct alarms {
    int64_t exposed[SEEDS_MAX];
    int n;
};

static int compare_counts(const void *a, const void *b)
{
    return (*(const int64_t *)a > *(const int64_t *)b) -
           (*(const int64_t *)a < *(const int64_t *)b);
}

static void print_alarms(struct alarms *a, int seeds, bool applies)
{
    qsort(a->exposed, (size_t)a->n, sizeof(*a->exposed), compare_counts);
    if (applies)
        printf(" %.1f%%", 100.0 * a->n / seeds);
    if (applies && a->n && a->exposed[a->n / 2])
        printf(" (%lld)", (long long)a->exposed[a->n / 2]);
    printf(" |");
}

/* Fewer seeds than SEEDS_EXACT get three standard deviations of slack. */
static bool within_bounds(const struct situation *s, enum ending e, int count, int seeds)
{
    double least = s->at_least[e] / 100.0, most = s->below[e] / 100.0;
    double slack = seeds < SEEDS_EXACT ? 3 * sqrt(seeds) : 0;
    return count >= least * seeds - slack * sqrt(least * (1 - least)) &&
           (most == 0 || count < most * seeds + slack * sqrt(most * (1 - most)));
}

static bool simulate(const struct situation *s, int seeds, struct alloc *heap)
{
    struct alarms *alarms = mem_zero(heap, (1 + THRESHOLDS) * sizeof(*alarms));
    int counts[ENDINGS] = { 0 }, obvious = 0;
    uint64_t name = 0;
    for (const char *c = s->name; *c; c++)
        name = name * 31 + (uint8_t)*c;
    for (int seed = 0; seed < seeds; seed++) {
        struct run r = { .random = { (name << 20) + (uint64_t)seed },
                         .alloc = heap,
                         .situation = s };
        r.metric = (struct outcome_metric){ .name = SPAN("m"),
                                            .kind = s->skew > 0 ? OUTCOME_MEAN : OUTCOME_RATE,
                                            .margin = s->skew > 0 ? 10 : 0.005,
                                            .higher_is_better = s->higher_is_better };
        r.tally = outcome_tally_open(heap);
        (s->hosts ? run_hosts : run_users)(&r);
        outcome_tally_close(r.tally);
        for (int e = 0; e < ENDINGS; e++)
            counts[e] += r.ended[e];
        obvious += r.obvious_alarm;
        if (r.ended[ROLLED_BACK])
            alarms->exposed[alarms->n++] = r.exposed;
        for (struct alarms *a = alarms + 1; a <= alarms + THRESHOLDS; a++)
            if (r.threshold_exposed[a - alarms - 1])
                a->exposed[a->n++] = r.threshold_exposed[a - alarms - 1];
    }
    bool ok = true;
    printf("| %s |", s->name);
    print_alarms(alarms, seeds, true);
    for (enum ending e = 0; e < ENDINGS; e++) {
        ok &= within_bounds(s, e, counts[e], seeds);
        if (e != ROLLED_BACK)
            printf(" %.1f%% |", 100.0 * counts[e] / seeds);
    }
    if (s->obvious)
        printf(" %.1f%%", 100.0 * obvious / seeds);
    printf(" |");
    for (int i = 1; i <= THRESHOLDS; i++)
        print_alarms(alarms + i, seeds, !s->hosts && !s->higher_is_better);
    puts(ok ? "" : " FAIL: out of bounds");
    mem_free(heap, alarms, (1 + THRESHOLDS) * sizeof(*alarms));
    return ok;
}

/* Each line of input has the number of metrics, then the count, sum and squares of each of the new
 * group's buckets, and of the control group's. Each line of output is the interval. */
static int print_intervals(struct alloc *heap)
{
    struct outcome_metric m = { .name = SPAN("m"), .kind = OUTCOME_MEAN, .margin = 1e-9 };
    struct outcome_question q = { &m, 0, 1, OUTCOME_USERS, 1 };
    while (scanf("%zu", &q.n_metrics) == 1) {
        struct outcome_tally *t = outcome_tally_open(heap);
        struct outcome_judgement j;
        for (size_t i = 0; i < 2 * OUTCOME_BUCKETS; i++) {
            double count, sum, squares;
            CHECK(scanf("%lf %lf %lf", &count, &sum, &squares) == 3);
            CHECK(outcome_add_users(t, 0, 1, i < OUTCOME_BUCKETS ? OUTCOME_NEW : OUTCOME_CONTROL,
                                    i % OUTCOME_BUCKETS,
                                    (struct outcome_cell){ (int64_t)count, sum, squares }));
        }
        outcome_judge(t, &q, &j);
        printf("%.17g %.17g\n", j.low, j.high);
        outcome_tally_close(t);
    }
    return 0;
}

int main(int argc, char **argv)
{
    struct alloc heap;
    const char *only = "";
    int seeds = SEEDS_EXACT, passed = 0, failed = 0;
    alloc_heap(&heap);
    for (int i = 1; i < argc; i++)
        if (!strcmp(argv[i], "--interval"))
            return print_intervals(&heap);
        else if (!strcmp(argv[i], "--seeds") && i + 1 < argc)
            seeds = (int)strtol(argv[++i], NULL, 10);
        else if (!strcmp(argv[i], "--only") && i + 1 < argc)
            only = argv[++i];
        else
            seeds = 0;
    if (seeds < 1 || seeds > SEEDS_MAX) {
        fputs("usage: sim_outcome [--seeds 1..10000] [--only TEXT] | --interval\n", stderr);
        return 2;
    }
    puts("| situation | rolled back (median users exposed) | passed | held | no verdict | obvious "
         "method | threshold after 200 | threshold after 2,000 "
         "|\n|---|---|---|---|---|---|---|---|");
    for (size_t i = 0; i < sizeof(situations) / sizeof(*situations); i++)
        if (strstr(situations[i].name, only))
            *(simulate(&situations[i], seeds, &heap) ? &passed : &failed) += 1;
    CHECK(!heap.used);
    printf("%d passed, %d failed\n", passed, failed);
    return failed || !passed;
}
