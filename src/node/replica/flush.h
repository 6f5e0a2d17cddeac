/* flush: sends what was queued for the replica during an event loop iteration, at the end of that
 * iteration. */
#pragma once

struct node;

/* Sends the frames that other subsystems have queued for peers, and requests another event loop
 * iteration to process the proposals and reads that they have submitted. The replica runs before
 * those subsystems in each iteration, so on an idle member this work would otherwise wait for the
 * next timer. */
void replica_flush_peer_frames_and_wake_loop(struct node *n);
