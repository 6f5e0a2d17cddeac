/* Finds and signals the processes that a command has started.
 *
 * The command stays in our process group, so that job control, the terminal and a supervisor that
 * signals our group treat it as they would without us. That group may contain unrelated processes,
 * such as the rest of a pipeline, so only our descendants are selected. Orphans count, because
 * process_signals makes us their parent. */
#include <dirent.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/alloc.h"
#include "base/vec.h"
#include "io/process/process.h"

enum { ANCESTORS_MAX = 1000 }; /* guards against a loop made of reused process IDs */

/* Returns the parent's ID from proc_pid_stat(5), or 0 if the process has exited. */
static int parent_of(int id)
{
    char path[32], line[256];
    snprintf(path, sizeof(path), "/proc/%d/stat", id);
    FILE *f = fopen(path, "re");
    if (!f)
        return 0;
    line[fread(line, 1, sizeof(line) - 1, f)] = 0;
    fclose(f);
    const char *rest = strrchr(line, ')'); /* ") STATE PARENT ..." follows the name */
    return rest && strlen(rest) > 4 && rest[2] != 'Z' ? (int)strtol(rest + 4, NULL, 10) : 0;
}

static bool is_descendant(int id)
{
    for (int i = 0; i < ANCESTORS_MAX && id > 0; i++)
        if ((id = parent_of(id)) == getpid())
            return true;
    return false;
}

/* False if /proc is missing, or shows the IDs of another PID namespace. */
static bool proc_is_usable(void)
{
    char self[16] = "";
    return readlink("/proc/self", self, sizeof(self) - 1) > 0 && strtol(self, NULL, 10) == getpid();
}

int process_signal_group(int command, bool running, int number)
{
    struct alloc heap;
    VEC(int) members = { 0 };
    int reached = 0;
    alloc_heap(&heap);
    if (running)
        VEC_PUSH(&members, &heap, command);
    /* The list is complete before the first signal, which spares what a signal handler starts. */
    DIR *proc = proc_is_usable() ? opendir("/proc") : NULL;
    for (const struct dirent *entry; proc && (entry = readdir(proc)) != NULL;) {
        int id = (int)strtol(entry->d_name, NULL, 10), group = id > 0 ? getpgid(id) : -1;
        if ((group == getpgrp() || group == command) && id != command && is_descendant(id))
            VEC_PUSH(&members, &heap, id);
    }
    if (proc)
        closedir(proc);
    for (size_t i = 0; i < members.n; i++)
        reached += kill(members.items[i], number) == 0;
    VEC_CLOSE(&members, &heap);
    return reached;
}
