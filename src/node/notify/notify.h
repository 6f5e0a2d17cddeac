/* notify: tells the targets of projects and of the cluster what happens.
 *
 * The leader follows the store's history (follow.c), queues each target's events (queue.c), sends
 * them on worker threads (send.c), and stores how far it has got (save.c). A position is stored
 * only after its events were accepted or given up, so a new leader may repeat a message but misses
 * none. A write costs only the setting of a timer. */
#pragma once

struct call;
struct node;
struct secrets_verify_counts;
struct subsystem;

extern const struct subsystem notify_subsystem;

void notify_handle_rest(struct call *call);
void notify_verify_urls(struct node *n, struct secrets_verify_counts *counts);
