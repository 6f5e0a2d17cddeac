/* Runs an external program and reads its output. It uses posix_spawn rather than fork, because this
 * process may be large. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include "base/check.h"
#include "io/process/process_int.h"

enum { ABANDONED_MAX = 256, ABANDON_WAIT_MS = 50 };

static int abandoned[ABANDONED_MAX];
static size_t n_abandoned;

static void reap_abandoned(void)
{
    for (size_t i = n_abandoned; i-- > 0;)
        if (waitpid(abandoned[i], NULL, WNOHANG) != 0)
            abandoned[i] = abandoned[--n_abandoned];
}

/* Spawns a process in its own process group, with default signal handling. It inherits no file
 * descriptors except the three given. */
int process_spawn_with_fds(const char *path, const char *const argv[], char *const environment[],
                           const int fds[3], const sigset_t *blocked, int *id)
{
    posix_spawn_file_actions_t files;
    posix_spawnattr_t how;
    sigset_t none, all;
    sigemptyset(&none);
    sigfillset(&all);
    CHECK(posix_spawn_file_actions_init(&files) == 0 && posix_spawnattr_init(&how) == 0);
    CHECK(posix_spawnattr_setsigmask(&how, blocked ? blocked : &none) == 0);
    CHECK(posix_spawnattr_setsigdefault(&how, &all) == 0);
    CHECK(posix_spawnattr_setpgroup(&how, 0) == 0);
    CHECK(posix_spawnattr_setflags(&how, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF |
                                             POSIX_SPAWN_SETPGROUP) == 0);
    for (int i = 0; i < 3; i++) {
        if (fds[i] < 0)
            CHECK(posix_spawn_file_actions_addopen(&files, i, "/dev/null", O_RDWR, 0) == 0);
        else
            CHECK(posix_spawn_file_actions_adddup2(&files, fds[i], i) == 0);
    }
    CHECK(posix_spawn_file_actions_addclosefrom_np(&files, 3) == 0);
    int error = posix_spawn(id, path, &files, &how, (char *const *)(uintptr_t)argv, environment);
    posix_spawn_file_actions_destroy(&files);
    posix_spawnattr_destroy(&how);
    return error;
}

enum err process_script_start(const char *const argv[], char *const environment[], int *id,
                              int *output, int *ended, char *why)
{
    int ends[2];
    reap_abandoned();
    if (n_abandoned == ABANDONED_MAX) {
        snprintf(why, PROCESS_WHY_MAX, "%d earlier scripts cannot be killed", ABANDONED_MAX);
        return ERR_IO;
    }
    if (pipe2(ends, O_CLOEXEC | O_NONBLOCK) != 0) {
        snprintf(why, PROCESS_WHY_MAX, "%s", strerror(errno));
        return ERR_IO;
    }
    /* Make the child's end of the pipe blocking, as programs expect. */
    (void)fcntl(ends[1], F_SETFL, 0);
    int error = process_spawn_with_fds(argv[0], argv, environment, (int[]){ -1, ends[1], ends[1] },
                                       NULL, id);
    close(ends[1]);
    *output = ends[0];
    if (!error) {
        *ended = (int)syscall(SYS_pidfd_open, *id, 0);
        if (*ended >= 0)
            return ERR_OK;
        error = errno;
        (void)process_script_kill_and_wait(*id);
    }
    close(ends[0]);
    snprintf(why, PROCESS_WHY_MAX, "%s", strerror(error));
    return ERR_IO;
}

long process_script_read_output(int output, void *data, size_t len)
{
    ssize_t got;
    while ((got = read(output, data, len)) < 0 && errno == EINTR)
        ;
    return got;
}

int process_script_kill_and_wait(int id)
{
    int how = 0;
    kill(-id, SIGKILL);
    while (waitpid(id, &how, 0) < 0 && errno == EINTR)
        ;
    return WIFEXITED(how) ? WEXITSTATUS(how) : 128 + WTERMSIG(how);
}

void process_script_kill_nowait(int id)
{
    struct pollfd ended = { .fd = (int)syscall(SYS_pidfd_open, id, 0), .events = POLLIN };
    kill(-id, SIGKILL);
    (void)poll(&ended, 1, ABANDON_WAIT_MS);
    if (ended.fd >= 0)
        close(ended.fd);
    if (waitpid(id, NULL, WNOHANG) == 0 && n_abandoned < ABANDONED_MAX)
        abandoned[n_abandoned++] = id;
}
