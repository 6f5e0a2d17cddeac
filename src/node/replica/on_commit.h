/* on_commit: defers the metrics and the log line of a background write until it has succeeded.
 *
 * Call these functions right after a successful replica_propose or replica_propose_txn without a
 * waiter. Nothing is counted or logged if the proposal is refused, times out or fails a compare. */
#pragma once
#include <stdint.h>
#include "node/params/slog.h"

struct node;

/* Adds `amount` to `counter`, a field of n->metrics. A proposal can have up to four counters. */
void replica_add_to_metric_on_commit(struct node *n, uint64_t *counter, uint64_t amount);
/* Like slog, at most once for each proposal. `message` must be a string constant. */
__attribute__((format(printf, 4, 5))) void replica_log_on_commit(struct node *n,
                                                                 enum slog_level level,
                                                                 const char *message,
                                                                 const char *format, ...);
