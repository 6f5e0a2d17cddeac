/* server_int: the state of a node's startup and shutdown. */
#pragma once
#include "io/loop/loop.h"
#include "io/slab/slab.h"
#include "node/call/call.h"
#include "node/server/server.h"

enum {
    /* A shutdown stops waiting after this many ticks without a leader; an election takes fewer. */
    STOP_LEADERLESS_TICKS = 3,
    RELEASE_SLABS = 32, /* slabs released at a time: 2 MiB */
    RELEASE_MS = 10,
};

struct server {
    int64_t started_wall_ms;
    struct loop_timer tick_timer, stop_timer;
    struct slabs slabs; /* the store's memory */
    struct loop_timer release_timer;
    int stop_ticks_alone; /* ticks during shutdown in which there was no leader */
    bool joining;         /* waiting for a member id; only the join request is running */
    bool failed;          /* the node is stopping because of an error */
};

/* The tables in routes.c. */
extern const struct rest_handler *const server_rest_handlers[];
extern const struct http_api server_http_apis[];

void server_register_subsystems(struct node *n);
void server_shutdown_tick(struct node *n); /* called every second during shutdown */
bool server_check_log_level(struct node *n, const struct params *p, char *why);
/* Creates a node that has neither data nor sockets. If a setting is invalid, logs the error and
 * returns NULL. */
struct node *server_open_subsystems(const struct params *p);
/* Runs the startup checks without starting the server. Returns false if the member would fail to
 * start or unseal. The process must exit afterwards. */
bool server_dry_run_startup(struct params *p);
/* Like it for `confman settings check`. On success, prints the file's settings as JSON. */
bool server_check_file(struct params *p);
