/* run_check: the health probe for a process started by `confman run --service`. */
#pragma once
#include "cli/cli_int.h"
#include "confman/confman.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"

enum { HEALTH_CHECK_PATH_MAX = 1000 };

/* A health check, and the state of its current probe. */
struct look {
    struct loop *loop;
    /* Reports the result; why is NULL or a human-readable reason. Called once for each
     * health_check_start, possibly before that returns, unless health_check_cancel cancels the
     * probe. */
    void (*done)(void *context, enum confman_health health, const char *why);
    void *context;
    /* Set by health_check_parse: */
    struct tcp_address place;
    const char *command;                     /* NULL for a TCP or HTTP probe */
    char request[2 * HEALTH_CHECK_PATH_MAX]; /* HTTP request; "" if connecting is enough */
    /* State of the probe in progress: */
    struct loop_timer late;
    int fd, child;
    bool asked;
    char answer[64];
    size_t n;
};

/* Configures the probe from the value of --check, which may be NULL. On an invalid value, prints an
 * error and returns EXIT_USAGE. */
int health_check_parse(struct look *l, const char *text, int64_t port);
void health_check_start(struct look *l);
void health_check_cancel(struct look *l);
void health_check_on_exit(struct look *l, int id,
                          int status); /* call when any child process exits */
