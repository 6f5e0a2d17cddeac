/* flush: sends what was queued for the replica during an event loop iteration, at the end of that
 * iteration. */
#pragma once

struct node;

/* Sends the peer frames that other subsystems have queued, and requests another loop iteration for
 * their proposals and reads. The replica runs first in an iteration, so on an idle member this work
 * would otherwise wait for the next timer. */
void replica_flush_peer_frames_and_wake_loop(struct node *n);
