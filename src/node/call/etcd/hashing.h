/* hashing: HashKV and Hash, which scan the whole store, one step per event loop iteration.
 *
 * Requests run one at a time, each on the state at the moment it starts, and writes continue
 * meanwhile. Freeing compacted memory waits for the running request and goes before the next one.
 * If a checkpoint replaces the state, requests fail with ERR_LEADER_FAILED and the caller may
 * retry. */
#pragma once
#include <stdbool.h>

struct node;
struct call;
struct request;

enum {
    HASHINGS_MAX = 64,   /* running and queued; more get ERR_TOO_MANY_REQUESTS */
    HASHING_STEP = 1024, /* keys and versions hashed between two clock checks */
    HASHING_US = 2000,   /* time budget per loop iteration */
};

/* Starts or queues the request. It is answered immediately if the queue is empty and the store is
 * small. */
void hashing_begin(struct call *call, const struct request *r);
/* Continues hashing. Returns true if more work is ready. */
bool hashing_run(struct node *n);
void hashing_stop_all(struct node *n);
