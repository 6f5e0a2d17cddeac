/* server: starts and stops a node. This is the only module that depends on all the others. */
#pragma once
#include "node/host/host.h"

/* ---- one node; a test process may run several ---- */

/* Loads the data directory and starts listening. If the node is joining a cluster, both steps are
 * left to node_serve, because the node must first get its id from a member. On failure, logs the
 * reason and returns NULL; the process should then exit, because nothing is freed. */
struct node *node_open(const struct params *p, uint32_t segment_bytes);
/* Runs until the node stops. Returns false if it never finished starting; the process should then
 * exit without calling node_close. */
bool node_serve(struct node *n);
void node_close(struct node *n);
void server_stop(struct node *n); /* stops gracefully, as SIGTERM does */
