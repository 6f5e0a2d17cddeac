/* changes: what the commands and importers that write configs and flags share. */
#pragma once
#include <stdio.h>
#include "cli/door.h"

void print_changes(const json_t *answer); /* its items, as people read them */
/* Prints the environments and guards that a dry run or a refused change reaches. */
void print_reach(FILE *to, const json_t *answer);
/* A request that may take more than one transaction: shows how far it is, and what it has
 * changed. */
int change_many(const struct options *o, struct buf *path, struct span body);
/* The same, and shows nothing of it; waits: it may take long though its body is short. *out: what
 * has changed, to be given to json_decref; or NULL. */
int change_request(const struct options *o, struct buf *path, struct span body, bool waits,
                   json_t **out);
/* Requests /v1/batches/ID with that ending. The caller must json_decref the result. */
json_t *batch_request(const struct options *o, const char *method, long long id, const char *verb,
                      int *status);
/* Polls a batch until it is done or stopped. *a holds the batch's state, and is replaced at each
 * poll. */
int batch_wait(const struct options *o, json_t **a);
void batch_print_result(const struct options *o, const json_t *a);

/* Before a write to the environment of the options: a name that is nearly one that there is may be
 * a slip. At a terminal it is asked for; elsewhere a line tells. EXIT_USAGE: it is not meant. */
int environment_check(const struct options *o);
