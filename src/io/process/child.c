/* Child processes that receive input: another instance of this program connected by a socket, and
 * filter commands. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "base/check.h"
#include "io/process/process_int.h"

enum { POLL_MS = 100, READ_BYTES = 4096, CHILD_TIMEOUT_S = 10 };

static void close_all(const int *fds, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (fds[i] >= 0)
            close(fds[i]);
}

enum err process_spawn_self(const char *const argv[], int *id, int *talk, int *output, char *why)
{
    const struct timeval timeout = { .tv_sec = CHILD_TIMEOUT_S };
    int pair[2] = { -1, -1 }, out[2] = { -1, -1 };
    bool made = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) == 0 &&
                pipe2(out, O_CLOEXEC) == 0 && fcntl(pair[0], F_SETFL, O_NONBLOCK) == 0 &&
                fcntl(out[0], F_SETFL, O_NONBLOCK) == 0 &&
                setsockopt(pair[1], SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout)) == 0;
    const int theirs[3] = { pair[1], out[1], out[1] };
    /* In the child, block the signals that control the server. Tools such as pkill and systemd may
     * send such a signal to the server's children as well as to the server. */
    sigset_t held;
    process_get_blocked_sigset(&held);
    int error =
        made ? process_spawn_with_fds(PROCESS_SELF, argv, environ, theirs, &held, id) : errno;
    close_all(theirs, 2);
    *talk = pair[0];
    *output = out[0];
    if (!error)
        return ERR_OK;
    close_all((int[]){ pair[0], out[0] }, 2);
    snprintf(why, PROCESS_WHY_MAX, "%s", strerrordesc_np(error));
    return ERR_IO;
}

/* Reads stdout and stderr until the process exits. Returns NULL, or the reason for giving up. */
static const char *collect(struct process_filter *f, struct pollfd fds[3], struct buf *errors)
{
    struct buf *into[2] = { f->output, errors };
    for (int64_t waited_ms = 0; waited_ms < f->timeout_ms;) {
        if (f->stop && atomic_load(f->stop))
            return "it was stopped";
        if (poll(fds, 3, POLL_MS) <= 0) {
            waited_ms += POLL_MS;
            continue;
        }
        if (!fds[0].revents && !fds[1].revents)
            return NULL;
        /* Count each read as 1 ms, so that a process that keeps writing also times out. */
        waited_ms++;
        for (int i = 0; i < 2; i++) {
            if (!fds[i].revents)
                continue;
            long n =
                process_script_read_output(fds[i].fd, buf_room(into[i], READ_BYTES), READ_BYTES);
            if (n <= 0)
                fds[i].fd = -1;
            else
                into[i]->len += (size_t)n;
        }
        errors->len = errors->len < PROCESS_WHY_MAX ? errors->len : PROCESS_WHY_MAX;
        if (!f->output_max)
            buf_reset(f->output);
        if (f->output->len > f->output_max)
            return "its output is too long";
    }
    return "it did not exit in time";
}

static enum err finish(struct process_filter *f, int id, int out, int err)
{
    struct buf errors;
    int ended = (int)syscall(SYS_pidfd_open, id, 0);
    struct pollfd fds[3] = { { out, POLLIN, 0 }, { err, POLLIN, 0 }, { ended, POLLIN, 0 } };
    buf_open(&errors, f->output->alloc);
    const char *error = ended < 0 ? strerrordesc_np(errno) : collect(f, fds, &errors);
    int status = f->status = process_script_kill_and_wait(id);
    while (errors.len && errors.data[errors.len - 1] <= ' ')
        errors.len--;
    for (size_t i = 0; i < errors.len; i++)
        errors.data[i] = errors.data[i] < ' ' ? ' ' : errors.data[i];
    buf_u8(&errors, 0);
    if (error)
        snprintf(f->why, sizeof(f->why), "%s", error);
    else
        snprintf(f->why, sizeof(f->why), "exit status %d: %.200s", status, (char *)errors.data);
    buf_close(&errors);
    close_all(&ended, 1);
    return error || status ? ERR_IO : ERR_OK;
}

enum err process_run_and_capture_output(struct process_filter *f)
{
    int in[2] = { -1, -1 }, out[2] = { -1, -1 }, err[2] = { -1, -1 }, id = 0;
    CHECK(f->input.len <= PROCESS_INPUT_MAX);
    /* Write the input before the program starts. It fits into the pipe's buffer, so this cannot
     * block. */
    errno = ENOBUFS;
    bool made = pipe2(in, O_CLOEXEC | O_NONBLOCK) == 0 && pipe2(out, O_CLOEXEC) == 0 &&
                pipe2(err, O_CLOEXEC) == 0 &&
                write(in[1], f->input.data, f->input.len) == (ssize_t)f->input.len &&
                fcntl(in[0], F_SETFL, 0) == 0;
    const int theirs[4] = { in[0], out[1], err[1], in[1] };
    char *const *variables = f->environment ? f->environment : environ;
    int error =
        made ? process_spawn_with_fds(f->path, f->argv, variables, theirs, NULL, &id) : errno;
    close_all(theirs, 4);
    if (error)
        snprintf(f->why, sizeof(f->why), "it cannot be started: %s", strerrordesc_np(error));
    enum err e = error ? ERR_IO : finish(f, id, out[0], err[0]);
    close_all((int[]){ out[0], err[0] }, 2);
    return e;
}

void process_end_with_reader(void)
{
    struct pollfd output = { STDOUT_FILENO, 0, 0 };
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* If the parent has ended already, the pipe has no reader. */
    if (poll(&output, 1, 0) > 0)
        _exit(128 + SIGPIPE);
}
