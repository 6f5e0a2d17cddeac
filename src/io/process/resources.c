/* How much memory and how many processors this process can have, by the system and by its control
 * groups of version 2 (Linux, Documentation/admin-guide/cgroup-v2.rst). */
#include "io/process/process.h"
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { GROUP_PATH_MAX = 300 };

/* -1: the text does not begin with one, as "max". */
static int64_t number_at(const char *text, char **rest)
{
    char *end;
    int64_t value = strtoll(text, &end, 10);
    if (rest)
        *rest = end;
    return end == text ? -1 : value;
}

/* The number behind a name in a file of lines; name "": its first one. -1: none. */
static int64_t number_in(const char *folder, const char *file, const char *name)
{
    char line[256], path[GROUP_PATH_MAX + 32];
    int64_t value = -1;
    size_t len = strlen(name);
    snprintf(path, sizeof(path), "%s/%s", folder, file);
    FILE *f = fopen(path, "re");
    while (f && value < 0 && fgets(line, sizeof(line), f))
        if (strncmp(line, name, len) == 0)
            value = number_at(line + len, NULL);
    if (f)
        fclose(f);
    return value;
}

/* The lesser of two limits, either of which may be -1: none. */
static int64_t lesser(int64_t a, int64_t b)
{
    return a < 0 || (b >= 0 && b < a) ? b : a;
}

/* The least limit of our group and of those above it, seen from inside a container or from
 * outside. */
static int64_t least_of_groups(int64_t (*limit_of)(const char *folder))
{
    char line[256] = "", folder[GROUP_PATH_MAX], *group = NULL;
    int64_t least = -1;
    FILE *f = fopen("/proc/self/cgroup", "re");
    while (f && !group && fgets(line, sizeof(line), f))
        if (strncmp(line, "0::", 3) == 0)
            group = line + 3;
    if (f)
        fclose(f);
    for (char *end = group ? group + strcspn(group, "\n") : NULL; end;
         end = end > group ? strrchr(group, '/') : NULL) {
        *end = 0;
        snprintf(folder, sizeof(folder), "/sys/fs/cgroup%s", group);
        least = lesser(least, limit_of(folder));
    }
    return least;
}

static int64_t memory_left_of(const char *folder)
{
    int64_t max = number_in(folder, "memory.max", "");
    int64_t used = number_in(folder, "memory.current", "");
    int64_t cache = number_in(folder, "memory.stat", "inactive_file ");
    int64_t left = max - used + (cache > 0 ? cache : 0);
    return max < 0 || used < 0 ? -1 : left > 0 ? left : 0;
}

int64_t process_memory_left(void)
{
    int64_t kib = number_in("/proc", "meminfo", "MemAvailable:");
    return lesser(kib < 0 ? -1 : kib * 1024, least_of_groups(memory_left_of));
}

/* cpu.max is "QUOTA PERIOD", or "max PERIOD". */
static int64_t processors_of(const char *folder)
{
    char path[GROUP_PATH_MAX + 32], line[64] = "", *rest;
    snprintf(path, sizeof(path), "%s/cpu.max", folder);
    FILE *f = fopen(path, "re");
    bool read = f && fgets(line, sizeof(line), f);
    if (f)
        fclose(f);
    int64_t quota = number_at(line, &rest), period = number_at(rest, NULL);
    return read && quota > 0 && period > 0 ? (quota + period - 1) / period : -1;
}

int process_processors(void)
{
    cpu_set_t set;
    bool known = sched_getaffinity(0, sizeof(set), &set) == 0;
    int64_t all = known ? CPU_COUNT(&set) : sysconf(_SC_NPROCESSORS_ONLN);
    int64_t usable = lesser(all, least_of_groups(processors_of));
    return usable > 0 ? (int)usable : 1;
}
