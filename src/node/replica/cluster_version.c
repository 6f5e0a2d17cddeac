/* Raises the cluster version (machine.h).
 *
 * The leader has negotiated a peer protocol version with every member, and the cluster version is
 * the minimum of those. A disconnected member could come back with an older release, so the leader
 * waits for it, except in two cases:
 * - Below the floor, it raises the version to the floor at once. Older peers are refused anyway.
 * - A new cluster starts at the version of the founders that are connected. One that comes later
 *   with an older release has no data to lose, and is told to upgrade.
 *
 * The operator can hold the version, with UPGRADE_KEY or with --hold-level, so that the previous
 * release can be put back. A new leader has applied that key before it decides.
 *
 * A member that has applied a cluster version refuses connections from older releases
 * (peers_raise_min_version), and an older member that is already connected stops at that log
 * entry. */
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/version.h"

_Static_assert(MACHINE_LEVEL == PEER_VERSION, "a release has one number for both");
_Static_assert(MACHINE_LEVEL_FLOOR <= PEER_VERSION_MIN, "every peer must know the floor");

/* How long a starting member delays readiness while it waits for the cluster version to rise. It
 * may never rise: another member may stay down, or the version may be held. */
enum { UPGRADE_WAIT_MS = 2000 };

bool replica_supports_version(uint64_t version)
{
    return version >= MACHINE_LEVEL_FLOOR;
}

enum order { ORDER_NONE, ORDER_HOLD, ORDER_RAISE };

static enum order stored_order(const struct node *n)
{
    const struct kv_version *v = kv_get(n->machine.kv, SPAN(UPGRADE_KEY), 0);
    char hold[16], raise[16];
    if (!v)
        return ORDER_NONE;
    snprintf(hold, sizeof(hold), UPGRADE_HOLD, n->machine.level);
    snprintf(raise, sizeof(raise), UPGRADE_RAISE, n->machine.level);
    if (span_is(kv_value(v), hold))
        return ORDER_HOLD;
    return span_is(kv_value(v), raise) ? ORDER_RAISE : ORDER_NONE;
}

static unsigned local_max_version(const struct node *n)
{
    enum order order = stored_order(n);
    int64_t held = order == ORDER_HOLD ? n->machine.level : n->params.hold_level;
    return held && held < MACHINE_LEVEL && order != ORDER_RAISE ? (unsigned)held : MACHINE_LEVEL;
}

bool replica_is_newest_version(uint64_t version)
{
    return version >= MACHINE_LEVEL;
}

bool replica_version_is_held(const struct node *n)
{
    return stored_order(n) == ORDER_HOLD ||
           (!replica_is_newest_version(n->machine.level) && local_max_version(n) < MACHINE_LEVEL);
}

static unsigned version_of(const struct node *n, uint64_t id)
{
    return id == n->header.member_id ? MACHINE_LEVEL : peers_protocol_version(n, id);
}

const char *replica_name_version_obstacles(const struct node *n, struct arena *arena)
{
    const struct cluster *c = &n->state.replica->cluster;
    const char *text = "";
    for (const struct member *m = c->members; m < c->members + c->n; m++) {
        unsigned version = version_of(n, m->id);
        struct span name = m->info.name.len ? m->info.name : m->info.peer_url;
        if (version < MACHINE_LEVEL)
            text = arena_format(arena, "%s%smember %.*s %s", text, *text ? ", and " : "",
                                SPAN_ARG(name),
                                version ? "runs an earlier release" : "cannot be reached");
    }
    return text;
}

/* Returns the highest version that all members support, or 0 if the leader must wait for one. */
static unsigned common_version(const struct node *n)
{
    unsigned least = local_max_version(n);
    for (size_t i = 0; i < n->state.replica->cluster.n; i++) {
        unsigned version = version_of(n, n->state.replica->cluster.members[i].id);
        if (version < least && (version || !machine_is_new(&n->machine)))
            least = version;
    }
    return least;
}

void cluster_version_on_applied(struct node *n)
{
    slog(SLOG_INFO, "the cluster version was raised; older releases can no longer join",
         "cluster_level=%u", n->machine.level);
    cluster_version_refuse_older_peers(n);
    n->state.replica->level_news = true; /* The floor may be only the first step. */
}

void cluster_version_refuse_older_peers(struct node *n)
{
    peers_raise_min_version(n, n->machine.level);
}

bool replica_cluster_version_is_settled(const struct node *n)
{
    return n->state.replica->level_settled;
}

bool replica_awaits_own_first_version(const struct node *n)
{
    return n->state.replica->cluster.alone && machine_is_new(&n->machine);
}

/* Decides whether a starting member can stop waiting for the cluster version to rise. It is not
 * ready while it would refuse requests that it can serve a moment later. Once ready it stays ready;
 * otherwise all members would leave the load balancer when the last one is upgraded. */
static void update_settled(struct node *n)
{
    struct replica *r = n->state.replica;
    int64_t now = loop_now_ms(n->loop);
    if (!replica_leader_id(n)) {
        r->level_awaited_ms = 0;
        return;
    }
    if (!r->level_awaited_ms)
        r->level_awaited_ms = now;
    unsigned known = common_version(n);
    bool certain = known && replica_is_leader(n);
    r->level_settled = (known ? known : local_max_version(n)) <= n->machine.level ||
                       (!certain && now - r->level_awaited_ms >= UPGRADE_WAIT_MS);
}

void cluster_version_try_raise(struct node *n)
{
    if (!n->state.replica->level_settled)
        update_settled(n);
    if (!n->state.replica->level_news || n->state.replica->update.role != RAFT_LEADER ||
        !n->state.replica->counting)
        return;
    n->state.replica->level_news = false;
    struct request r = { .type = REQUEST_LEVEL,
                         .author = SPAN("level"),
                         .auth_revision = REQUEST_BY_NODE };
    bool to_floor = !machine_supports(&n->machine, FEATURE_FLOOR) && !machine_is_new(&n->machine);
    r.level = to_floor ? machine_next_level_to_floor(&n->machine) : (uint8_t)common_version(n);
    if (r.level <= n->machine.level) {
        /* Any write may end the hold. */
        n->state.replica->level_news = !replica_is_newest_version(n->machine.level);
        return;
    }
    if (replica_propose(n, &r, NULL, 0) == ERR_OK)
        node_schedule_immediate_loop_iteration(n);
    else
        n->state.replica->level_news = true; /* retry in a later iteration */
}
