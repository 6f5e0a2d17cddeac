/* server_int: what a node knows of its own start and stop. */
#pragma once
#include "io/loop/loop.h"
#include "io/slab/slab.h"
#include "node/server/server.h"

enum {
    STOP_SWEEPS_ALONE = 3, /* a new leader is chosen in less */
    RELEASE_SLABS = 32,    /* at a time: 2 MiB */
    RELEASE_MS = 10,
};

struct server {
    int64_t started_wall_ms;
    struct loop_timer sweep_timer, stop_timer;
    struct slabs slabs; /* the store's memory */
    struct loop_timer release_timer;
    int stop_sweeps_alone; /* since there was a leader */
    bool joining;          /* not yet one of a cluster: nothing is open but what asks for that */
    bool failed;           /* stops because it must not go on */
};

void server_use_parts(struct node *n);
void server_stop_sweep(struct node *n); /* while stopping, each second */
