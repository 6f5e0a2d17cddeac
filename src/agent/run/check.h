/* check: the health probe for a process started by `confman run --service`. */
#pragma once
#include "checker/checker.h"
#include "libconfman/confman.h"

/* A health check, and the state of its current probe. */
struct health_check {
    struct checker_run run; /* must be first, because the callbacks cast it to the health_check */
    struct checker checker;
    /* Callback for the probe's result; why is NULL or a human-readable reason. It is called once
     * for each health_check_start, possibly before that function returns, unless the probe is
     * cancelled. */
    void (*done)(void *context, enum confman_health health, const char *why);
    void *context;
    /* What to probe; these fields are set by health_check_parse_option. */
    const char *command; /* NULL for a TCP or HTTP probe */
    char url[PROBE_TARGET_MAX + 2];
    struct probe_target target; /* points into `url` */
    struct tcp_address address;
    struct catalog_check definition;
    struct span user_agent;
    /* The fields below hold the state of the probe in progress. */
    struct loop_timer late;
    struct dial *dial;
    int child;
};

/* Configures the probe from the value of --check, which may be NULL. On an invalid value, prints an
 * error and returns EXIT_USAGE. */
int health_check_parse_option(struct health_check *check, const char *text, int64_t port);
void health_check_start(struct health_check *check);
void health_check_cancel(struct health_check *check);
void health_check_on_child_exit(struct health_check *check, int pid,
                                int status); /* call when any child process exits */
