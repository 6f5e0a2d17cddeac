/* Protects against clock skew. The leader compares its wall clock with those of its followers and
 * the other regions. If a majority disagrees with it, the leader transfers leadership or refuses
 * writes to shared keys.
 *
 * The peers' clocks are stored as offsets from our monotonic clock, so a jump of our wall clock
 * does not affect them. The very next write therefore detects such a jump. */
#include "node/replication/replication_int.h"

enum {
    SKEW_MS_MAX = 1000,
    HAND_OVER_MS = 5000, /* interval between leadership transfer attempts */
    CLOCKS_MAX = REGIONS_MAX + RAFT_MEMBERS_MAX,
};

static int64_t own_base_ms(const struct replication *r)
{
    return loop_wall_ms(r->n->loop) - region_now_ms(r);
}

static bool is_out_of_bounds(const struct fence *f, int64_t base_ms)
{
    return f->known && (base_ms < f->low_ms || base_ms > f->high_ms);
}

bool clock_skew_blocks_writes(const struct replication *r)
{
    return is_out_of_bounds(&r->fence, own_base_ms(r)) && replica_is_leader(r->n);
}

int64_t clock_skew_to_peer_ms(const struct replication *r, const struct region_channel *c)
{
    return c->clock_ms ? c->clock_base_ms - own_base_ms(r) : 0;
}

/* True if this peer's clock counts when we compare our wall clock with the majority. The peer must
 * be connected and trusted, and have reported its time recently. Each member of this cluster counts
 * once, and so does each other region. */
static bool has_vote(const struct replication *r, const struct region_channel *c)
{
    return (c->remote || c->member) && c->up && c->clock_ms &&
           region_now_ms(r) - c->clock_ms <= REGION_AWAY_MS && region_channel_is_trusted(r, c);
}

static void transfer_leadership(struct replication *r)
{
    r->fence.handed_ms = region_now_ms(r);
    for (size_t i = 0; i < r->channels.n; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (c->member && has_vote(r, c) && !is_out_of_bounds(&r->fence, c->clock_base_ms) &&
            cluster_transfer_leadership(r->n, c->member)) {
            slog(SLOG_WARN, "this member's clock is wrong, so it transfers leadership",
                 "member=%llx offset_ms=%lld", (unsigned long long)c->member,
                 (long long)-clock_skew_to_peer_ms(r, c));
            return;
        }
    }
}

void clock_skew_check_against_peer_majority(struct replication *r)
{
    int64_t sorted[CLOCKS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < r->channels.n && count < CLOCKS_MAX; i++) {
        const struct region_channel *c = r->channels.items[i];
        if (!has_vote(r, c))
            continue;
        size_t at = count++;
        for (; at && sorted[at - 1] > c->clock_base_ms; at--)
            sorted[at] = sorted[at - 1];
        sorted[at] = c->clock_base_ms;
    }
    size_t majority = (count + 1) / 2 + 1; /* a majority of all clocks, including ours */
    r->fence.known = count >= majority;
    if (!r->fence.known)
        return;
    r->fence.low_ms = sorted[count - majority] - SKEW_MS_MAX;
    r->fence.high_ms = sorted[majority - 1] + SKEW_MS_MAX;
    if (clock_skew_blocks_writes(r) && region_now_ms(r) - r->fence.handed_ms >= HAND_OVER_MS)
        transfer_leadership(r);
}
