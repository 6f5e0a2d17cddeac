/* Keeps the clock for TTL checks, and records the heartbeats that clients send to this member.
 * Heartbeats are not in the Raft log, so each member forwards them to all others. node/health
 * expires the checks. */
#include "node/registry/registry_int.h"

enum {
    STALL_MS = 1000,           /* a longer gap between iterations means a process stall */
    HEARTBEAT_BYTES = 1 << 20, /* frame size at which heartbeats are flushed early */
};

int64_t registry_clock_excluding_stalls_ms(const struct node *n)
{
    return n->state.registry->clock_ms;
}

void registry_advance_clock_excluding_stalls(struct node *n)
{
    struct registry *d = n->state.registry;
    int64_t now = loop_now_ms(n->loop), step = now - d->clock_read_ms;
    d->clock_read_ms = now;
    if (step > 0 && step <= STALL_MS)
        d->clock_ms += step;
    catalog_set_monotonic_clock(d->catalog, d->clock_ms);
}

bool heartbeat_broadcast_queued_heartbeats(struct node *n)
{
    struct buf *pending = &n->state.registry->heartbeats;
    if (!pending->len)
        return false;
    struct peer_frame f = { .type = PEER_HEARTBEATS };
    f.heartbeats.heartbeats = buf_all(pending);
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        uint64_t id = replica_members(n)->members[i].id;
        if (id != n->header.member_id && peers_connected(n, id))
            peers_send(n, id, &f);
    }
    buf_shrink(pending, HEARTBEAT_BYTES);
    return true;
}

void registry_record_client_heartbeat(struct node *n, const struct catalog_instance *i,
                                      size_t check_index)
{
    struct registry *d = n->state.registry;
    n->metrics.heartbeats++;
    catalog_on_heartbeat(d->catalog, i, check_index, 0, REGISTRY_VIA_SELF);
    registry_record_provisional_heartbeat(n, i);
    if (replica_members(n)->alone)
        return;
    catalog_encode_heartbeat(i, check_index, 0, &d->heartbeats);
    if (d->heartbeats.len >= HEARTBEAT_BYTES)
        heartbeat_broadcast_queued_heartbeats(n);
}
