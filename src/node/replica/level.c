/* Level: what all members know, raised when the last of them has been upgraded (machine.h).
 *
 * The leader is connected to every member and has agreed with each on the newest version of the
 * peer protocol that both speak: the least of those is what all know. A member that is away may
 * come back as anything, so it is waited for. Whoever has applied a level lets no older release in
 * any more (peers_version_min), and one that is in already stops where the log says so. */
#include "node/replica/replica_int.h"
#include "node/replica/peers.h"
#include "base/check.h"

_Static_assert(MACHINE_LEVEL == PEER_VERSION, "a release has one number for both");

/* For a rise that is not certain: another member may stay away, or lead and hold the level. */
enum { UNCERTAIN_MS = 2000 };

bool level_allows(const struct node *n, const struct request *r)
{
    return request_since(r) <= n->machine.level;
}

static unsigned own_most(const struct node *n)
{
    int64_t held = n->params.hold_level;
    return held && held < MACHINE_LEVEL ? (unsigned)held : MACHINE_LEVEL;
}

/* What all members know by now, as far as this one can tell; 0: one cannot be asked. */
static unsigned known_by_all(const struct node *n)
{
    unsigned least = own_most(n);
    for (size_t i = 0; i < n->state.replica->cluster.n; i++) {
        uint64_t id = n->state.replica->cluster.members[i].id;
        unsigned version = id == n->header.member_id ? MACHINE_LEVEL : peers_version(n, id);
        if (version < least)
            least = version;
    }
    return least;
}

void level_applied(struct node *n)
{
    slog(SLOG_INFO, "all members know this level; older releases are not let in any more",
         "cluster_level=%u", n->machine.level);
    level_open(n);
}

void level_open(struct node *n)
{
    if (n->machine.level > MACHINE_LEVEL_FIRST)
        peers_version_min(n, n->machine.level);
}

bool replica_level_settled(const struct node *n)
{
    return n->state.replica->level_settled;
}

/* A member that starts is not ready while it would refuse what it can do a moment later. One that
 * was ready stays so: else all would leave their load balancer when the last one is upgraded. */
static void settle(struct node *n)
{
    struct replica *r = n->state.replica;
    int64_t now = loop_now_ms(n->loop);
    if (!replica_leader(n)) {
        r->level_awaited_ms = 0;
        return;
    }
    if (!r->level_awaited_ms)
        r->level_awaited_ms = now;
    unsigned known = known_by_all(n);
    bool certain = known && replica_leads(n);
    r->level_settled = (known ? known : own_most(n)) <= n->machine.level ||
                       (!certain && now - r->level_awaited_ms >= UNCERTAIN_MS);
}

void level_turn(struct node *n)
{
    if (!n->state.replica->level_settled)
        settle(n);
    if (!n->state.replica->level_news || n->state.replica->update.role != RAFT_LEADER ||
        !n->state.replica->counting)
        return;
    n->state.replica->level_news = false;
    struct request r = { .type = REQUEST_LEVEL,
                         .author = SPAN("level"),
                         .auth_revision = REQUEST_BY_NODE };
    r.level = (uint8_t)known_by_all(n);
    if (r.level <= n->machine.level)
        return;
    if (pump_propose(n, &r, NULL, 0) == ERR_OK)
        parts_again(n);
    else
        n->state.replica->level_news = true; /* in a later turn */
}
