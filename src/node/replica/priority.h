/* priority: moves the leadership to the member with the highest leader-priority.
 *
 * A voter that has a priority reports it to the leader every second, in a PRIORITY frame. If the
 * leader's own priority is lower, it transfers the leadership to that voter. It first waits until
 * the reports have arrived steadily for a while, so that a flapping member does not become leader
 * each time it comes back. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include "core/raft/raft.h"

enum {
    /* A member must have reported its priority continuously for this long before it is made
     * leader. */
    PRIORITY_STEADY_MS = 5000,
    PRIORITY_PAUSE_MS = 3000,
    PRIORITY_RETRY_MS = 30000, /* minimum time between transfer attempts */
};

struct node;

/* The priority that a member has reported. */
struct priority {
    uint64_t id, value;
    int64_t since_ms, last_seen_ms;
};

struct priorities {
    struct priority reported[RAFT_MEMBERS_MAX];
    size_t n;
    int64_t not_before_ms;
};

void leader_priority_set_for_member(struct node *n, uint64_t id, uint64_t value);
void leader_priority_send_or_transfer(struct node *n); /* called every second */
