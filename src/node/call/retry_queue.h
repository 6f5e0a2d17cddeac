/* retry_queue: lets writes that keep conflicting on one key retry one at a time.
 *
 * If n such writes all retried at once, only one would win in each round, and together they would
 * add n * n / 2 entries to the log. Each key has its own queue, a circular list of requests.
 * request->queue is the hash of the key, by which the queue is looked up. */
#pragma once
#include <stdbool.h>
#include "base/map.h"

struct call_request;

/* Appends the request unless it is already queued. Returns true if it is at the head of the queue
 * and may retry now. */
bool retry_queue_enqueue_and_check_if_first(struct map *queues, struct call_request *request);
/* Call when a write has committed. If it is queued, restarts CALL_RETRY_MS for the other writes in
 * its queue, because they are only waiting for their turn. */
void retry_queue_record_progress(struct call_request *request);
/* Removes the request if it is queued. Returns the request that has become the head of the queue,
 * or NULL. */
struct call_request *retry_queue_remove_and_get_new_head(struct map *queues,
                                                         struct call_request *request);
