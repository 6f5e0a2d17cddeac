/* reconfigure: requests that change the membership or transfer leadership.
 *
 * Changes run one at a time. A request that finds no leader, or an earlier change still pending,
 * waits for up to REQUEST_TIMEOUT_MS. The complete new membership is derived from this node's, and
 * the leader accepts it only if its own is the same (raft_members_digest). An attempt with an
 * unknown outcome can therefore be repeated safely. A node rejects a request only after it has
 * applied everything that was committed before the request. */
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

/* A membership under construction. */
struct wanted {
    struct raft_member members[RAFT_MEMBERS_MAX];
    size_t n;
    struct buf infos;
    size_t ends[RAFT_MEMBERS_MAX];
};
void membership_builder_add(struct wanted *w, uint64_t id, unsigned votes,
                            const struct peer_info *info);
void membership_builder_finish(
    struct wanted *w); /* call after the last add; makes members[].info valid */

/* The result of a membership request. `why` is a detailed error message or NULL, and `member` is
 * the id of the affected member. */
struct reconfigured {
    enum request_type type;
    enum err err;
    const char *why;
    uint64_t member;
};
typedef void reconfigure_done(void *context, const struct reconfigured *r);

/* Starts a MEMBER_ADD, _REMOVE, _UPDATE, _PROMOTE, _CANCEL or MOVE_LEADER request. done is called
 * in a later loop iteration. */
struct reconfigure *reconfigure_begin(struct node *n, const struct request *r,
                                      reconfigure_done *done, void *context);
/* The request's completion callback will not be called. */
void reconfigure_cancel_callback(struct reconfigure *x);
/* Validates a membership change or leadership transfer as far as this member can, without
 * performing it. */
enum err reconfigure_validate_request(struct node *n, const struct request *r) MUST_CHECK;
/* Returns an error message that names the voters that are down or the member that cannot lead, and
 * says what to do. Returns NULL if e has a different cause. */
const char *reconfigure_explain_refusal(const struct node *n, const struct request *r, enum err e,
                                        struct arena *arena);
void reconfigure_advance_requests(struct node *n);
void reconfigure_on_timer(void *context); /* only wakes up the event loop */
void reconfigure_close(struct node *n);   /* frees all requests without answering them */

/* Checks that the live members, as this node sees them, would form a quorum of the new membership.
 * This is etcd's strict check, with its errors (server/etcdserver/server.go, mayAddMember,
 * mayPromoteMember and mayRemoveMember). A new member counts as down, but a cluster of one may
 * always grow to two. A voter whose peer address changes counts as down too. */
enum err reconfigure_check_quorum(const struct node *n, const struct raft_member *members,
                                  size_t count) MUST_CHECK;

/* True if this member does not know that its newest membership is committed. */
bool reconfigure_is_pending(const struct node *n);

/* True if r undoes this leader's uncommitted membership change, by cancelling it or by removing a
 * voter that it added. Such a request must not wait for a read index, because the new membership
 * may have no quorum. */
bool reconfigure_undoes_pending_change(const struct node *n, const struct request *r);
