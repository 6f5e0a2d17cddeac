/* run_check: the health probe for a process started by `confman run --service`. */
#pragma once
#include "cli/cli_int.h"
#include "confman/confman.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"

enum { LOOK_PATH_MAX = 1000 };

/* A health check, and the state of its current probe. */
struct look {
    struct loop *loop;
    /* Reports the result; why is NULL or a human-readable reason. Called once for each look_begin,
     * possibly before that returns, unless look_end cancels the probe. */
    void (*done)(void *context, enum confman_health health, const char *why);
    void *context;
    /* Set by look_read: */
    struct tcp_address place;
    const char *command;             /* NULL for a TCP or HTTP probe */
    char request[2 * LOOK_PATH_MAX]; /* HTTP request; "" if connecting is enough */
    /* State of the probe in progress: */
    struct loop_timer late;
    int fd, child;
    bool asked;
    char answer[64];
    size_t n;
};

/* Configures the probe from the value of --check, which may be NULL. On an invalid value, prints an
 * error and returns EXIT_USAGE. */
int look_read(struct look *l, const char *text, int64_t port);
void look_begin(struct look *l);
void look_end(struct look *l);
void look_reaped(struct look *l, int id, int status); /* call when any child process exits */
