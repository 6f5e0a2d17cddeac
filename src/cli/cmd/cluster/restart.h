/* restart: `confman cluster restart`, and what it knows of the members. */
#pragma once
#include "cli/options.h"
#include "io/tcp/tcp.h"

struct restart_member {
    const char *id, *name;
    const char *client; /* the address that it advertises */
    bool votes, done;
    char endpoint[TCP_ADDRESS_MAX]; /* where it has answered */
    /* The rest is from its last answer. */
    char started[32], release[32];
    unsigned version; /* the highest cluster version that its release supports */
    bool sealed;
};

struct restart_cluster {
    const struct options *o;
    struct restart_member *members, *leader;
    size_t n;
    unsigned version;
    char why[1024]; /* why the last check has failed */
};

/* ---- restart_probe.c ---- */

/* Asks for the members, and finds the address at which each answers. Returns an exit status. */
int restart_find_members(struct restart_cluster *c, struct arena *arena);
/* True if the member is ready. It may be sealed. */
bool restart_probe_member(struct restart_cluster *c, struct restart_member *m);
/* True if all members are ready, unsealed, connected to one leader and caught up. */
bool restart_probe_cluster(struct restart_cluster *c);

/* ---- restart.c ---- */

int cluster_run_restart(const struct options *o, struct arena *arena);
