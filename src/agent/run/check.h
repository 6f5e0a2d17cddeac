/* check: the health probe for a process started by `confman run --service`. */
#pragma once
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"
#include "libconfman/confman.h"

enum { HEALTH_CHECK_PATH_MAX = 1000 };

/* A health check, and the state of its current probe. */
struct health_check {
    struct loop *loop;
    /* Callback for the probe's result; why is NULL or a human-readable reason. It is called once
     * for each health_check_start, possibly before that function returns, unless the probe is
     * cancelled. */
    void (*done)(void *context, enum confman_health health, const char *why);
    void *context;
    /* What to probe; these fields are set by health_check_parse_option. */
    struct tcp_address place;
    const char *command;                     /* NULL for a TCP or HTTP probe */
    char request[2 * HEALTH_CHECK_PATH_MAX]; /* HTTP request; "" if connecting is enough */
    /* The fields below hold the state of the probe in progress. */
    struct loop_timer late;
    int fd, child;
    bool request_sent;
    char answer[64];
    size_t n;   /* bytes of the response that have been read */
    int status; /* the response's HTTP status, or 0 while the status line is incomplete */
};

/* Configures the probe from the value of --check, which may be NULL. On an invalid value, prints an
 * error and returns EXIT_USAGE. */
int health_check_parse_option(struct health_check *check, const char *text, int64_t port);
void health_check_start(struct health_check *check);
void health_check_cancel(struct health_check *check);
void health_check_on_child_exit(struct health_check *check, int pid,
                                int status); /* call when any child process exits */
