/* Moves leadership to the voter with the highest leader-priority. */
#include "node/replica/priority.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"

/* Drops the priorities reported by silent, disconnected or removed members. Such a member must
 * report for PRIORITY_STEADY_MS again before it can be made leader. */
static void drop_stale_reports(struct node *n)
{
    struct priorities *all = &n->state.replica->cluster.priorities;
    int64_t before = loop_now_ms(n->loop) - PRIORITY_PAUSE_MS;
    size_t kept = 0;
    for (size_t i = 0; i < all->n; i++)
        if (all->reported[i].last_seen_ms >= before &&
            cluster_find_member(n, all->reported[i].id) &&
            cluster_member_is_alive(n, all->reported[i].id))
            all->reported[kept++] = all->reported[i];
    all->n = kept;
}

void leader_priority_set_for_member(struct node *n, uint64_t id, uint64_t value)
{
    struct priorities *all = &n->state.replica->cluster.priorities;
    int64_t now = loop_now_ms(n->loop);
    size_t i = 0;
    drop_stale_reports(n);
    while (i < all->n && all->reported[i].id != id)
        i++;
    if (i == RAFT_MEMBERS_MAX || !cluster_find_member(n, id))
        return;
    if (i == all->n)
        all->reported[all->n++] = (struct priority){ .id = id, .since_ms = now };
    all->reported[i].value = value;
    all->reported[i].last_seen_ms = now;
}

static void send_priority(struct node *n)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    uint64_t leader = n->state.replica->update.leader;
    struct peer_frame f = { .type = PEER_PRIORITY };
    f.priority.value = (uint64_t)n->params.leader_priority;
    if (f.priority.value && self && (self->votes & RAFT_VOTER) && !n->state.stopping && leader &&
        member_health_is_fit_to_lead(n) && peers_connected(n, leader))
        peers_send(n, leader, &f);
}

static const struct priority *highest_report(struct node *n)
{
    const struct priorities *all = &n->state.replica->cluster.priorities;
    const struct priority *best = NULL;
    drop_stale_reports(n);
    for (size_t i = 0; i < all->n; i++)
        if (!best || all->reported[i].value > best->value)
            best = &all->reported[i];
    return best;
}

void leader_priority_send_or_transfer(struct node *n)
{
    int64_t now = loop_now_ms(n->loop);
    if (n->state.replica->update.role != RAFT_LEADER) {
        send_priority(n);
        return;
    }
    const struct priority *p = highest_report(n);
    if (!p || p->value <= (uint64_t)n->params.leader_priority || n->state.stopping ||
        now - p->since_ms < PRIORITY_STEADY_MS ||
        now < n->state.replica->cluster.priorities.not_before_ms)
        return;
    n->state.replica->cluster.priorities.not_before_ms = now + PRIORITY_RETRY_MS;
    if (cluster_transfer_leadership(n, p->id))
        slog(SLOG_INFO, "transferring leadership to a member with a higher priority",
             "member=%llx priority=%llu", (unsigned long long)p->id, (unsigned long long)p->value);
}
