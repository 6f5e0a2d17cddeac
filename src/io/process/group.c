/* Finds and signals the processes that a command has started.
 *
 * The command stays in our process group, so that job control, the terminal and supervisors treat
 * it as if it ran directly. We cannot signal that whole group, because it may include unrelated
 * processes, such as the rest of a pipeline. So we signal only our own descendants.
 *
 * That includes orphans, because process_signals makes this process adopt them. It excludes
 * children inherited from a shell, such as `proxy` in `proxy & exec confman run`. */
#include <dirent.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/alloc.h"
#include "base/check.h"
#include "base/vec.h"
#include "io/process/process.h"

/* Limits the walk up a process's ancestors, which could loop if process IDs are reused
 * meanwhile. */
enum { ANCESTORS_MAX = 1000 };

struct process_stat {
    int parent; /* 0 if the process has exited */
    long long started;
};

/* Reads a process's parent and start time: fields 4 and 22 of proc_pid_stat(5). */
static struct process_stat stat_of(int id)
{
    struct process_stat s = { 0, 0 };
    char path[32], line[1024];
    snprintf(path, sizeof(path), "/proc/%d/stat", id);
    FILE *f = fopen(path, "re");
    if (!f)
        return s;
    line[fread(line, 1, sizeof(line) - 1, f)] = 0;
    fclose(f);
    /* The line has the form "PID (NAME) STATE PARENT ...", and NAME may contain ")". */
    const char *at = strrchr(line, ')');
    if (!at || strlen(at) <= 4 || at[2] == 'Z')
        return s;
    s.parent = (int)strtol(at + 4, NULL, 10);
    for (int field = 2; field < 22 && at; field++)
        at = strchr(at + 1, ' ');
    s.started = at ? strtoll(at, NULL, 10) : 0;
    return s;
}

static bool is_inherited(const struct process_group *g, int id, long long started)
{
    for (size_t i = 0; i < g->inherited.n; i++)
        if (g->inherited.items[i].id == id && g->inherited.items[i].started == started)
            return true;
    return false;
}

/* True if the process is our descendant. Children that we inherited across exec, and their
 * descendants, do not count. */
static bool is_own_descendant(const struct process_group *g, int id)
{
    for (int i = 0; i < ANCESTORS_MAX && id > 0; i++) {
        struct process_stat s = stat_of(id);
        if (is_inherited(g, id, s.started))
            return false;
        if ((id = s.parent) == getpid())
            return true;
    }
    return false;
}

/* False if /proc is missing, or shows the IDs of another PID namespace. */
static bool proc_is_usable(void)
{
    char self[16] = "";
    return readlink("/proc/self", self, sizeof(self) - 1) > 0 && strtol(self, NULL, 10) == getpid();
}

/* Returns the next process ID in /proc, or 0 after the last one. */
static int next_process(DIR *proc)
{
    for (const struct dirent *entry; proc && (entry = readdir(proc)) != NULL;) {
        int id = (int)strtol(entry->d_name, NULL, 10);
        if (id > 0)
            return id;
    }
    return 0;
}

void process_group_open(struct process_group *g)
{
    const struct process_group empty = { .inherited = { 0 } };
    *g = empty;
    alloc_heap(&g->alloc);
    DIR *proc = proc_is_usable() ? opendir("/proc") : NULL;
    for (int id; (id = next_process(proc)) != 0;)
        if (is_own_descendant(&empty, id))
            VEC_PUSH(&g->inherited, &g->alloc, ((struct process_id){ id, stat_of(id).started }));
    if (proc)
        closedir(proc);
}

void process_group_close(struct process_group *g)
{
    VEC_CLOSE(&g->inherited, &g->alloc);
}

static bool is_in_group(int id, int command)
{
    int group = getpgid(id);
    return group == getpgrp() || group == command;
}

static bool is_in_session(int id, int command)
{
    (void)command;
    return getsid(id) == getsid(0);
}

static int signal_members(struct process_group *g, int command, bool running, int number,
                          bool (*is_member)(int id, int command))
{
    VEC(int) members = { 0 };
    int reached = 0;
    if (running)
        VEC_PUSH(&members, &g->alloc, command);
    /* List all processes before signaling any. A signaled process may start a child to clean up,
     * and that child must not get the signal. */
    DIR *proc = proc_is_usable() ? opendir("/proc") : NULL;
    for (int id; (id = next_process(proc)) != 0;)
        if (is_member(id, command) && id != command && is_own_descendant(g, id))
            VEC_PUSH(&members, &g->alloc, id);
    if (proc)
        closedir(proc);
    for (size_t i = 0; i < members.n; i++)
        reached += kill(members.items[i], number) == 0;
    VEC_CLOSE(&members, &g->alloc);
    return reached;
}

int process_send_signal_to_group(struct process_group *g, int command, bool running, int number)
{
    return signal_members(g, command, running, number, is_in_group);
}

int process_send_signal_to_session(struct process_group *g, int command, int number)
{
    return signal_members(g, command, command != 0, number, is_in_session);
}

static bool descends_from(int id, int ancestor)
{
    for (int i = 0; i < ANCESTORS_MAX && id > 0; i++)
        if ((id = stat_of(id).parent) == ancestor)
            return true;
    return false;
}

void process_send_signal_to_tree(int command, int number)
{
    struct alloc alloc;
    VEC(int) members = { 0 };
    CHECK(command > 0);
    alloc_heap(&alloc);
    /* Stop the command, so that it starts no process while its descendants are listed. */
    kill(command, SIGSTOP);
    VEC_PUSH(&members, &alloc, command);
    DIR *proc = proc_is_usable() ? opendir("/proc") : NULL;
    for (int id; (id = next_process(proc)) != 0;)
        if (descends_from(id, command))
            VEC_PUSH(&members, &alloc, id);
    if (proc)
        closedir(proc);
    for (size_t i = 0; i < members.n; i++)
        kill(members.items[i], number);
    kill(command, SIGCONT);
    VEC_CLOSE(&members, &alloc);
}
