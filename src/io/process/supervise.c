/* Looking after a command: what it is told, and its end. */
#include <fcntl.h>
#include <linux/magic.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>
#include "io/process/process_int.h"

static void get_forwarded(bool all, sigset_t *set)
{
    static const int usual[] = { SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2 };
    /* These concern our own code, or cannot be caught. */
    static const int own[] = { SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS, SIGKILL, SIGSTOP };
    sigemptyset(set);
    if (all)
        sigfillset(set);
    for (size_t i = 0; i < sizeof(usual) / sizeof(*usual); i++)
        sigaddset(set, usual[i]);
    for (size_t i = 0; i < sizeof(own) / sizeof(*own); i++)
        sigdelset(set, own[i]);
}

void process_adopt_orphans(void)
{
    prctl(PR_SET_CHILD_SUBREAPER, 1);
}

void process_follow_suspension(int command)
{
    siginfo_t info = { 0 };
    sigset_t one;
    if (waitid(P_PID, (id_t)command, &info, WSTOPPED | WNOHANG) != 0 || !info.si_pid ||
        info.si_status == SIGSTOP)
        return;
    sigemptyset(&one);
    sigaddset(&one, info.si_status);
    raise(info.si_status);
    sigprocmask(SIG_UNBLOCK, &one, NULL); /* returns after SIGCONT */
    sigprocmask(SIG_BLOCK, &one, NULL);
}

int process_signals(bool all)
{
    sigset_t set;
    get_forwarded(all, &set);
    sigaddset(&set, SIGCHLD);
    process_adopt_orphans();
    if (sigprocmask(SIG_BLOCK, &set, NULL) != 0)
        return -1;
    return signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
}

bool process_signal_next(int fd, int *number, bool *typed, bool *ended)
{
    int sender;
    return process_signal_next_from(fd, number, typed, ended, &sender);
}

bool process_signal_next_from(int fd, int *number, bool *typed, bool *ended, int *sender)
{
    struct signalfd_siginfo info;
    do { /* A failed write raises SIGPIPE or SIGXFSZ in our own name. */
        if (read(fd, &info, sizeof(info)) != (ssize_t)sizeof(info))
            return false;
    } while ((int)info.ssi_pid == getpid());
    *number = (int)info.ssi_signo;
    *ended = info.ssi_signo == SIGCHLD;
    *sender = (int)info.ssi_pid;
    *typed = info.ssi_code == SI_KERNEL;
    return true;
}

int process_signal_of(const char *name)
{
    const char *rest = strncmp(name, "SIG", 3) == 0 ? name + 3 : name;
    for (int number = 1; number < NSIG; number++)
        if (sigabbrev_np(number) && strcmp(rest, sigabbrev_np(number)) == 0)
            return number;
    char *end;
    long n = strtol(name, &end, 10);
    return *name && !*end && n > 0 && n < 65 ? (int)n : 0;
}

enum err process_spawn(char *const argv[], char *const environment[], int *id)
{
    *id = process_fork_child();
    if (*id == 0) {
        sigset_t usual, none;
        get_forwarded(false, &usual);
        for (int i = 1; i < NSIG; i++) /* a shell cannot trap what it inherits as ignored */
            if (sigismember(&usual, i) == 1)
                signal(i, SIG_DFL);
        sigemptyset(&none);
        sigprocmask(SIG_SETMASK, &none, NULL);
        execvpe(argv[0], argv, environment);
        process_missing(argv[0]);
    }
    return *id < 0 ? ERR_IO : ERR_OK;
}

bool process_reap(int *id, int *status)
{
    int how;
    *id = waitpid(-1, &how, WNOHANG);
    if (*id <= 0)
        return false;
    *status = WIFEXITED(how) ? WEXITSTATUS(how) : 128 + WTERMSIG(how);
    return true;
}

void process_send(int id, int number)
{
    kill(id, number);
}

void process_kill(int id)
{
    kill(id, SIGKILL);
}

bool process_in_memory(const char *path)
{
    struct statfs s;
    struct stat file;
    char folder[4096];
    const char *slash = strrchr(path, '/');
    size_t n = slash && slash != path ? (size_t)(slash - path) : 1;
    if (n >= sizeof(folder))
        return false;
    memcpy(folder, slash ? path : ".", n);
    folder[n] = 0;
    /* A file can be a mount point. */
    bool exists = lstat(path, &file) == 0 && S_ISREG(file.st_mode);
    return statfs(exists ? path : folder, &s) == 0 &&
           (s.f_type == TMPFS_MAGIC || s.f_type == RAMFS_MAGIC);
}
