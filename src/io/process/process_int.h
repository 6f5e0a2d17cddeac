/* process_int: what the files of process share. */
#pragma once
#include <signal.h>
#include "io/process/process.h"

void process_get_blocked_sigset(sigset_t *out); /* the signals that process_block_signals blocks */

/* In a child whose exec has failed: says why, and ends it, as a shell does, with 127 when there is
 * no such program, else 126. */
_Noreturn void process_missing(const char *name);

/* Starts a program in a group of its own, with these as descriptors 0 to 2 (-1: /dev/null) and no
 * others. blocked: its signal mask; NULL is an empty one. 0, or an errno. */
int process_spawn_with_fds(const char *path, const char *const argv[], char *const environment[],
                           const int fds[3], const sigset_t *blocked, int *id);

/* Like fork(2), but SIGINT and SIGTERM have their default action in the child from its start, and
 * the child gets SIGTERM when the parent exits. */
int process_fork_child(void);
