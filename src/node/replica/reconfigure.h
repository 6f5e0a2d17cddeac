/* reconfigure: requests that change the membership or hand leadership over, from when they come to
 * their answer.
 *
 * One after the other: a request that finds no leader, or a change before it that is not yet
 * through, waits for its turn, REQUEST_TIMEOUT_MS at most. The whole membership that it wants is
 * made from the one that this node has, and the leader takes it only if it has the same one
 * (raft_members_digest); so an attempt whose outcome was lost may be made again. "No" is answered
 * only by a node that has applied all that was committed before the request. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "core/machine/machine.h"
#include "core/raft/raft.h"
#include "link/peer/peer.h"

struct call;
struct node;
struct request;

/* A membership in the making. */
struct wanted {
    struct raft_member members[RAFT_MEMBERS_MAX];
    size_t n;
    struct buf infos;
    size_t ends[RAFT_MEMBERS_MAX];
};
void wanted_add(struct wanted *w, uint64_t id, unsigned votes, const struct peer_info *info);
void wanted_settle(struct wanted *w); /* all are in: now members hold */

/* What came of it. why: more than err says, or NULL; member: whom it was about. */
struct reconfigured {
    enum request_type type;
    enum err err;
    const char *why;
    uint64_t member;
};
typedef void reconfigure_done(void *context, const struct reconfigured *r);

/* MEMBER_ADD, _REMOVE, _UPDATE, _PROMOTE, _CANCEL, MOVE_LEADER: done is called in a later turn. */
struct reconfigure *reconfigure_begin(struct node *n, const struct request *r,
                                      reconfigure_done *done, void *context);
void reconfigure_drop(struct reconfigure *x); /* done is not called any more */
void reconfigure_turn(struct node *n);
void reconfigure_on_timer(void *context); /* only so that there is a turn */
void reconfigure_close(struct node *n);   /* nobody is there any more to be answered */

/* Whether those who live would be a quorum of these members, as far as this node can tell: etcd's
 * strict check (server/etcdserver/server.go, mayAddMember and mayRemoveMember). Who is added counts
 * as away; one member may always grow to two. True when no vote moves. */
bool reconfigure_is_safe(const struct node *n, const struct raft_member *members, size_t count);

/* Whether r undoes this leader's uncommitted change: it cancels it, or removes a member that it
 * gave a vote. No read index may be required for that, because the change has no quorum. */
bool reconfigure_takes_back(const struct node *n, const struct request *r);
