/* sim_region [--seeds N] [--first N]   the directed cases, then N random runs (200)
 * sim_region --seed N | --case NAME    one of them, step by step */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "sim.h"

enum { FAILURES_MAX = 8 };
static int passed, failed;
static const struct directed *cases;

static void run_case(void *index)
{
    world_open(1, (struct region_settings){ 0 });
    cases[*(uint64_t *)index].run();
    settle();
    check_end();
    world_close();
}

static void run_seed(void *seed)
{
    if (*(uint64_t *)seed % 3 == 0)
        random_table_run(*(uint64_t *)seed);
    if (!random_run(*(uint64_t *)seed))
        return;
    printf("a repair was needed in seed %llu\n", (unsigned long long)*(uint64_t *)seed);
}

static void attempt(void (*what)(void *), uint64_t n)
{
    struct check_catch caught;
    if (!check_caught(what, &n, &caught)) {
        passed++;
        return;
    }
    failed++;
    if (what == run_case)
        printf("case %s: %s\n", cases[n].name, caught.what);
    else
        printf("seed %llu: %s\n", (unsigned long long)n, caught.what);
    fflush(stdout);
}

static void attempt_cases(const struct directed *table, const char *only)
{
    cases = table;
    for (uint64_t i = 0; cases[i].name; i++)
        if (!only || !strcmp(only, cases[i].name))
            attempt(run_case, i);
}

int main(int argc, char **argv)
{
    uint64_t first = 1, seeds = 200;
    const char *only = NULL;
    for (int i = 1; i < argc; i += 2) {
        const char *option = i + 1 < argc ? argv[i] : "";
        if (!strcmp(option, "--seeds")) {
            seeds = strtoull(argv[i + 1], NULL, 10);
        } else if (!strcmp(option, "--first")) {
            first = strtoull(argv[i + 1], NULL, 10);
        } else if (!strcmp(option, "--seed") || !strcmp(option, "--case")) {
            only = argv[i + 1];
            first = strtoull(only, NULL, 10);
            seeds = option[2] == 's';
            tracing = true;
        } else {
            fputs("usage: sim_region [--seeds N] [--first N] | --seed N | --case NAME\n", stderr);
            return 2;
        }
    }
    attempt_cases(directed, only);
    attempt_cases(directed_table, only);
    attempt_cases(directed_quorum, only);
    attempt_cases(directed_repair, only);
    attempt_cases(directed_homes, only);
    attempt_cases(directed_parents, only);
    attempt_cases(directed_discards, only);
    if (failed) /* a directed case is the better place to start */
        seeds = 0;
    for (uint64_t seed = first; seed < first + seeds && failed < FAILURES_MAX; seed++)
        attempt(run_seed, seed);
    printf("%d passed, %d failed\n", passed, failed);
    fflush(stdout);
    if (failed || !passed)
        _exit(1); /* a failed run has left its memory behind */
    return 0;
}
