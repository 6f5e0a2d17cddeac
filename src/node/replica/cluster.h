/* cluster: the list of members, membership changes and leadership transfer.
 *
 * The current membership is the newest one in the Raft log. A member's name and addresses are
 * stored in it as a peer_info. Each member reports its own details to the leader (ABOUT), and the
 * leader records them. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "core/raft/raft.h"
#include "link/peer/peer.h"
#include "node/params/param.h"
#include "node/replica/priority.h"

struct node;
struct proposal;

struct member {
    uint64_t id;
    unsigned votes;
    struct peer_info info; /* points into Raft's memory; valid until the membership changes */
};

/* Election timeouts without a leader before the cluster counts as leaderless, as in etcd. */
enum { LEADERLESS_ELECTIONS = 3 };

/* The details that a member has reported about itself. */
struct told {
    uint64_t id;          /* 0 if the slot is free */
    uint64_t incarnation; /* id of its data directory, learned at the first connection */
    bool about;
    char name[PEER_NAME_MAX + 1], client_url[PEER_URL_MAX + 1];
};

struct cluster {
    struct member members[RAFT_MEMBERS_MAX];
    size_t n;
    bool alone; /* this node is the only member, and a voter */
    /* A newer build wrote a member's details; a membership change by this build would lose them. */
    bool foreign;
    int64_t leaderless_ms; /* when the leader was lost; 0 if there is a leader */
    bool handing_over;
    bool removals_wait; /* removed members have not been disconnected yet */
    uint64_t leader;
    /* `news` is true if members have reported details that the membership may lack. `tell` is true
     * if this member must still send its own details to the leader. */
    bool news, tell;
    struct told told[RAFT_MEMBERS_MAX];
    struct priorities priorities;
};

const struct member *cluster_find_member(const struct node *n, uint64_t id); /* NULL if not found */
bool cluster_is_learner(const struct node *n);
/* True if no leader has been known for LEADERLESS_ELECTIONS timeouts. Requests that require a
 * leader ("hasleader") are then refused. A normal election is shorter, and etcd refuses no request
 * during one either, because it notices the loss of its leader late. */
bool cluster_is_leaderless(const struct node *n);
bool cluster_auth_is_loaded(const struct node *n); /* true if permissions can be checked */
/* True if permissions can be checked and the state is complete enough to serve reads. */
bool cluster_can_serve_reads(const struct node *n);
/* True for the first member of a region that joined with a token, until it has the shared data. */
bool cluster_awaits_region(const struct node *n);
/* True if the member has joined but has not caught up yet, even if it restarted in between. Its
 * state may be very old, perhaps from before authentication was enabled. */
bool cluster_is_catching_up_after_join(const struct node *n);
/* On the leader, returns how many log entries the slowest member is behind. */
uint64_t cluster_max_follower_lag(const struct node *n);
/* Sends the update's messages and follows changes of membership and leader. */
void cluster_on_raft_update(struct node *n, const struct raft_update *u);
void cluster_on_members_applied(struct node *n); /* called after a membership entry is applied */
void cluster_propose_member_details(struct node *n);
void cluster_tick(struct node *n); /* called every second */

/* Proposes a complete new membership on the leader. base is the raft_members_digest of the
 * membership that it was derived from. ERR_NO_LEADER and ERR_CHANGE_PENDING may be retried later.
 * It can also fail as reconfigure_check_quorum does. */
enum err cluster_propose_members(struct node *n, uint64_t base_digest,
                                 const struct raft_member *members, size_t count,
                                 struct proposal p) MUST_CHECK;

/* Callbacks of the peer transport: a frame arrived or is arriving, a handshake completed, or a
 * connection was lost. See struct peers_events. */
void peers_on_receiving(struct node *n, uint64_t from);
void peers_on_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void peers_on_hello(struct node *n, uint64_t id, uint64_t incarnation);
void peers_on_connection_lost(struct node *n, uint64_t id, bool refused);

/* True for this member and for a connected one. A leader also requires a reply from the member
 * within the last election timeout. */
bool cluster_member_is_alive(const struct node *n, uint64_t id);
/* Starts a leadership transfer to the given member. Returns false if that is not possible now. The
 * member must be alive, because the leader accepts no writes until the transfer ends. */
bool cluster_transfer_leadership(struct node *n, uint64_t to);
/* Hands leadership over before a clean stop. Returns true while this node is still waiting for its
 * successor. */
bool cluster_resign_leadership(struct node *n);
/* True if --initial-root-password-file forbids serving clients, because authentication is off. */
bool cluster_lacks_required_auth(const struct node *n);
