/* Prints libconfman's evaluations and tracked outcomes per second of CPU time. */
#include <confman.h>
#include <err.h>
#include <stdbool.h>
#include <stdio.h>
#include <time.h>

enum { USERS = 1000 };

static struct confman_attribute users[USERS];

static struct confman_copy *open_copy(const char *project)
{
    struct confman_options options = CONFMAN_OPTIONS;
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman *client;
    struct confman_copy *copy;
    struct confman_error e;
    options.project = project;
    what.configs = 0;
    what.flags = 1;
    if (confman_open(&options, &client, &e) || confman_copy_open(client, &what, &copy, &e) ||
        confman_copy_wait(copy, CONFMAN_LIVE, 60000, &e))
        errx(1, "%s", e.text);
    return copy;
}

static long per_second(struct confman_copy *copy, const char *name, bool tracks)
{
    clock_t began = clock(), spent;
    long count = 0;
    int on = 0;
    for (; (spent = clock() - began) < CLOCKS_PER_SEC; count += USERS)
        for (struct confman_attribute *user = users; user < users + USERS; user++)
            if (tracks ? confman_track(copy, name, user, 1, 0, NULL)
                       : confman_flag_boolean(copy, name, user, 1, &on, NULL))
                errx(1, "%s has failed", name);
    return count * CLOCKS_PER_SEC / spent;
}

int main(void)
{
    static char keys[USERS][16];
    for (int i = 0; i < USERS; i++) {
        snprintf(keys[i], sizeof(keys[i]), "user-%d", i);
        users[i] = (struct confman_attribute){ "targetingKey", CONFMAN_STRING, keys[i], 0, 0 };
    }
    struct confman_copy *flags = open_copy(NULL), *project = open_copy("bench");
    printf("c static %ld -\n", per_second(flags, "static", false));
    printf("c rollout %ld -\n", per_second(flags, "rollout", false));
    per_second(project, "idle", true); /* The watches arrive meanwhile. */
    printf("c track-idle %ld -\n", per_second(project, "idle", true));
    printf("c track-watched %ld -\n", per_second(project, "watched", true));
    return 0;
}
