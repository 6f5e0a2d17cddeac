/* flush: the replica's last step in a loop iteration. */
#pragma once

struct node;

/* The replica runs first in an iteration, so later subsystems can queue work that it has not seen.
 * Sends their frames, and requests another iteration for their proposals and reads. On an idle
 * member, these would otherwise wait for the next timer. */
void replica_flush(struct node *n);
