/* `sim_federation`: three regions of whole nodes in the simulated world.
 *
 *     sim_federation --seed N [--trace]
 *     sim_federation [--first N] [--seeds COUNT | --seconds S]
 *
 * Clients use the public APIs while faults come one after another (fault.c). Then everything is
 * healed, the regions must converge (converge.c), and each workload checks its properties.
 * `--members 1|3` and `--faults NAME,...` fix what the seed chooses otherwise. */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "federation.h"

enum { PROPERTIES_MAX = 32 };

struct options {
    uint64_t first, seeds, seconds, members;
    bool trace;
};

static struct {
    const char *property, *text;
} broken[PROPERTIES_MAX]; /* the first violation of each property */
static size_t n_broken;
static char replay_command[256] = "sim_federation";

void report(const char *property, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const char *text = arena_text(&memory, arena_vformat(&memory, format, args));
    va_end(args);
    trace("BROKEN %s: %s", property, text);
    for (size_t i = 0; i < n_broken; i++)
        if (strcmp(broken[i].property, property) == 0)
            return;
    CHECK(n_broken < PROPERTIES_MAX);
    broken[n_broken].property = property;
    broken[n_broken++].text = text;
}

static void fail_if_broken(void)
{
    const char *all = "";
    for (size_t i = 0; i < n_broken; i++)
        all = FORMAT("%s%s%s: %s", all, i ? "\nand " : "", broken[i].property, broken[i].text);
    if (n_broken)
        violated("%s", all);
}

/* A node that stops must give all its memory back, which the world checks. */
static void stop_nodes(void)
{
    for (int i = 0; i < n_nodes; i++)
        host_stop(&hosts[i]);
    run_for(30 * SECOND, 30 * SECOND);
    for (int i = 0; i < n_nodes; i++)
        if (hosts[i].up)
            violated("%s does not stop", hosts[i].name);
}

static void run(const struct options *o, uint64_t seed)
{
    world_open(seed, o->trace);
    check_open();
    arena_open(&memory, &world_heap);
    int members_each = world_chance(25) ? 3 : 1;
    regions_create(o->members ? (int)o->members : members_each);
    federation_found();
    workloads_start();
    run_for(0, 3 * SECOND);
    faults_run(world_between(15 * SECOND, 40 * SECOND));
    workloads_stop();
    trace("the faults are over");
    if (check_convergence())
        workloads_check();
    fail_if_broken();
    stop_nodes();
    arena_close(&memory);
    check_close();
    world_close();
}

/* A seed replays a run only with the same --faults and --members. */
static void add_to_replay_command(const char *name, const char *value)
{
    size_t len = strlen(replay_command);
    if (strcmp(name, "--faults") == 0 || strcmp(name, "--members") == 0)
        snprintf(replay_command + len, sizeof(replay_command) - len, " %s %s", name, value);
}

static bool read_option(struct options *o, const char *name, const char *value)
{
    uint64_t number = strtoull(value, NULL, 10);
    if (strcmp(name, "--faults") == 0)
        return faults_choose(value);
    if (strcmp(name, "--seed") == 0)
        o->seeds = 1;
    if (strcmp(name, "--seed") == 0 || strcmp(name, "--first") == 0)
        o->first = number;
    else if (strcmp(name, "--seeds") == 0)
        o->seeds = number;
    else if (strcmp(name, "--seconds") == 0)
        o->seconds = number;
    else if (strcmp(name, "--members") == 0 && (number == 1 || number == 3))
        o->members = number;
    else
        return false;
    return true;
}

int main(int argc, char **argv)
{
    struct options o = { .first = 1, .seeds = 10 };
    time_t begun = time(NULL);
    uint64_t done = 0;
    world_program = replay_command;
    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--trace") == 0) {
            o.trace = true;
        } else if (i + 1 < argc && read_option(&o, argv[i], argv[i + 1])) {
            add_to_replay_command(argv[i], argv[i + 1]);
            i++;
        } else {
            fprintf(stderr, "usage: sim_federation [--seed N | --first N] [--seeds COUNT] "
                            "[--seconds S] [--members 1|3] [--faults NAME,...] [--trace]\n");
            return 2;
        }
    }
    for (; o.seconds ? (uint64_t)(time(NULL) - begun) < o.seconds : done < o.seeds; done++)
        run(&o, o.first + done);
    faults_print();
    if (!workloads_print())
        violated("a workload had no acknowledged operation");
    printf("%llu passed, 0 failed\n", (unsigned long long)done);
    return 0;
}
