/* outlet: sends lines to something that cannot be rotated: standard output or error, a pipe, a
 * device, or the local socket of syslog. A reader that stalls never blocks the caller for long. */
#pragma once
#include "base/err.h"
#include "base/span.h"

enum {
    OUTLET_WAIT_MS = 1000,          /* the longest time that one call of outlet_write takes */
    OUTLET_DATAGRAM_MAX = 64 << 10, /* a longer line is cut, because a datagram must fit */
};

struct outlet {
    const char *path;
    int fd; /* -1 until it is open, and after an error */
    bool syslog, socket;
    bool regular; /* It is standard output or error, redirected to a file. */
    char why[256];
};

/* Returns false if `name` is an ordinary file or does not exist. "syslog" stands for /dev/log, and
 * "syslog:PATH" for another socket. The name must outlive the outlet. */
bool outlet_init(struct outlet *o, const char *name);
/* A named pipe that has no reader yet is no error; outlet_write then tries again. */
enum err outlet_open(struct outlet *o) MUST_CHECK;
/* Writes the lines from the offset *sent on, and advances it. It may stop early if the reader is
 * slow. Returns ERR_TIMEOUT if the reader took nothing. After ERR_IO, *sent is the start of a line,
 * and the next call opens the outlet again. */
enum err outlet_write(struct outlet *o, struct span lines, size_t *sent) MUST_CHECK;
void outlet_close(struct outlet *o);
