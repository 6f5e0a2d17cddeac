/* Determines how much memory and how many CPUs this process can use, from the system and from
 * cgroups v2 (Linux, Documentation/admin-guide/cgroup-v2.rst). */
#include "io/process/process.h"
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { GROUP_PATH_MAX = 300 };

/* Parses a leading number. Returns -1 if there is none, as in "max". */
static int64_t parse_number(const char *text, char **rest)
{
    char *end;
    int64_t value = strtoll(text, &end, 10);
    if (rest)
        *rest = end;
    return end == text ? -1 : value;
}

/* Returns the number on the first line of a file that starts with `name` (which may be ""), or -1
 * if there is none. */
static int64_t read_number(const char *folder, const char *file, const char *name)
{
    char line[256], path[GROUP_PATH_MAX + 32];
    int64_t value = -1;
    size_t len = strlen(name);
    snprintf(path, sizeof(path), "%s/%s", folder, file);
    FILE *f = fopen(path, "re");
    while (f && value < 0 && fgets(line, sizeof(line), f))
        if (strncmp(line, name, len) == 0)
            value = parse_number(line + len, NULL);
    if (f)
        fclose(f);
    return value;
}

/* Returns the smaller of two limits, where -1 means no limit. */
static int64_t lesser(int64_t a, int64_t b)
{
    return a < 0 || (b >= 0 && b < a) ? b : a;
}

/* Returns the smallest limit of this process's cgroup and its ancestors. Works both inside and
 * outside a container. */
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
    int64_t max = read_number(folder, "memory.max", "");
    int64_t used = read_number(folder, "memory.current", "");
    int64_t cache = read_number(folder, "memory.stat", "inactive_file ");
    int64_t left = max - used + (cache > 0 ? cache : 0);
    return max < 0 || used < 0 ? -1 : left > 0 ? left : 0;
}

int64_t process_available_memory(void)
{
    int64_t kib = read_number("/proc", "meminfo", "MemAvailable:");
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
    int64_t quota = parse_number(line, &rest), period = parse_number(rest, NULL);
    return read && quota > 0 && period > 0 ? (quota + period - 1) / period : -1;
}

int process_cpu_count(void)
{
    cpu_set_t set;
    bool known = sched_getaffinity(0, sizeof(set), &set) == 0;
    int64_t all = known ? CPU_COUNT(&set) : sysconf(_SC_NPROCESSORS_ONLN);
    int64_t usable = lesser(all, least_of_groups(processors_of));
    return usable > 0 ? (int)usable : 1;
}
