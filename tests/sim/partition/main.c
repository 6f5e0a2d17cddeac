/* `sim_partition`: the registry without a quorum, with whole nodes in a false world.
 *
 *     sim_partition [--first N] [--seeds COUNT] [--story NAME] [--trace]
 *
 * Each seed runs every story of stories.c. The members' wall clocks differ by up to 10 minutes. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "partition.h"

static const char *option(char **argv, const char *name, const char *otherwise)
{
    for (; *argv; argv++)
        if (strcmp(*argv, name) == 0)
            return argv[1] ? argv[1] : "";
    return otherwise;
}

int main(int argc, char **argv)
{
    uint64_t first = strtoull(option(argv, "--first", "1"), NULL, 10);
    uint64_t seeds = strtoull(option(argv, "--seeds", "1"), NULL, 10);
    int runs = 0;
    (void)argc;
    for (uint64_t seed = first; seed < first + seeds; seed++)
        for (const struct story *s = stories; s->name; s++) {
            if (strcmp(option(argv, "--story", s->name), s->name) != 0)
                continue;
            stage_open(seed, option(argv, "--trace", NULL) != NULL);
            s->run();
            stage_close();
            runs++;
        }
    printf("%d passed, 0 failed\n", runs);
    return !runs;
}
