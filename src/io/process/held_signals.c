/* Blocks the signals whose default action would terminate the server without a log line, and
 * delivers them through a signalfd. */
#include <sys/signalfd.h>
#include <unistd.h>
#include "base/check.h"
#include "io/process/process_int.h"

void process_get_blocked_sigset(sigset_t *out)
{
    sigemptyset(out);
    sigaddset(out, SIGHUP);
    sigaddset(out, SIGUSR1);
    sigaddset(out, SIGUSR2);
}

void process_block_signals(void)
{
    sigset_t held;
    process_get_blocked_sigset(&held);
    CHECK(sigprocmask(SIG_BLOCK, &held, NULL) == 0);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
}

int process_open_signalfd(void)
{
    sigset_t held;
    process_get_blocked_sigset(&held);
    int fd = signalfd(-1, &held, SFD_CLOEXEC | SFD_NONBLOCK);
    CHECK(fd >= 0);
    return fd;
}

int process_read_signalfd(int fd)
{
    struct signalfd_siginfo info;
    return read(fd, &info, sizeof(info)) == (ssize_t)sizeof(info) ? (int)info.ssi_signo : 0;
}
