/* Writes lines to standard output, a pipe, a device or syslog. */
#include "io/file/outlet.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include "io/loop/loop.h"

/* Returns the descriptor of standard output or error if that is the same file, or else -1. */
static int standard_fd(const struct stat *s)
{
    struct stat own;
    for (int fd = STDOUT_FILENO; fd <= STDERR_FILENO; fd++)
        if (fstat(fd, &own) == 0 && own.st_dev == s->st_dev && own.st_ino == s->st_ino)
            return fd;
    return -1;
}

bool outlet_init(struct outlet *o, const char *name)
{
    struct stat s;
    *o = (struct outlet){ .path = name, .fd = -1 };
    o->syslog = strcmp(name, "syslog") == 0 || span_starts(span_text(name), SPAN("syslog:"));
    if (o->syslog)
        o->path = strchr(name, ':') ? strchr(name, ':') + 1 : "/dev/log";
    else if (stat(name, &s) != 0 || (S_ISREG(s.st_mode) && standard_fd(&s) < 0))
        return false;
    o->regular = !o->syslog && S_ISREG(s.st_mode);
    o->socket = o->syslog || S_ISSOCK(s.st_mode);
    return true;
}

void outlet_close(struct outlet *o)
{
    if (o->fd >= 0)
        close(o->fd);
    o->fd = -1;
}

static enum err failed(struct outlet *o, const char *what)
{
    snprintf(o->why, sizeof(o->why), "%s %.150s: %s", what, o->path, strerror(errno));
    outlet_close(o);
    return ERR_IO;
}

static bool connect_syslog(struct outlet *o)
{
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    errno = ENAMETOOLONG;
    if (strlen(o->path) >= sizeof(to.sun_path))
        return false;
    memcpy(to.sun_path, o->path, strlen(o->path));
    o->fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return o->fd >= 0 && connect(o->fd, (struct sockaddr *)&to, sizeof(to)) == 0;
}

static bool attach(struct outlet *o)
{
    struct stat s;
    if (o->syslog)
        return connect_syslog(o);
    /* A pipe is opened anew, because O_NONBLOCK on a duplicate would affect other processes. A file
     * must share its offset with the server's log, and a socket cannot be opened by name. */
    int standard = stat(o->path, &s) == 0 ? standard_fd(&s) : -1;
    if (!o->regular)
        o->fd = open(o->path, O_WRONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    if (o->fd < 0 && standard >= 0)
        o->fd = fcntl(standard, F_DUPFD_CLOEXEC, 0);
    return o->fd >= 0;
}

enum err outlet_open(struct outlet *o)
{
    return attach(o) || (errno == ENXIO && !o->socket) ? ERR_OK : failed(o, "open");
}

/* Returns the number of bytes that are dealt with, or -1. */
static ssize_t write_line(const struct outlet *o, struct span line)
{
    size_t most = o->syslog ? OUTLET_DATAGRAM_MAX : o->socket || o->regular ? line.len : PIPE_BUF;
    size_t len = line.len < most ? line.len : most;
    /* After poll, a pipe takes PIPE_BUF bytes at once even if its descriptor blocks. */
    ssize_t n = o->socket ? send(o->fd, line.data, len, MSG_DONTWAIT | MSG_NOSIGNAL)
                          : write(o->fd, line.data, len);
    return n >= 0 && o->syslog ? (ssize_t)line.len : n;
}

enum err outlet_write(struct outlet *o, struct span lines, size_t *sent)
{
    int64_t end_ms = loop_lasting_ms() + OUTLET_WAIT_MS, left_ms;
    size_t start = *sent;
    if (o->fd < 0 && !attach(o))
        return failed(o, "open");
    while (*sent < lines.len && (left_ms = end_ms - loop_lasting_ms()) > 0) {
        if (poll(&(struct pollfd){ .fd = o->fd, .events = POLLOUT }, 1, (int)left_ms) <= 0)
            continue;
        struct span line = span_from(lines, *sent);
        line.len = (size_t)((const uint8_t *)memchr(line.data, '\n', line.len) - line.data) + 1;
        ssize_t n = write_line(o, line);
        if (n >= 0) {
            *sent += (size_t)n;
        } else if (errno != EAGAIN && errno != EINTR) {
            while (*sent && lines.data[*sent - 1] != '\n')
                --*sent;
            return failed(o, "write");
        }
    }
    snprintf(o->why, sizeof(o->why), "write %.150s: the reader has stalled", o->path);
    return *sent > start ? ERR_OK : ERR_TIMEOUT;
}
