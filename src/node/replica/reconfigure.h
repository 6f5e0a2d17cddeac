/* reconfigure: requests that change the membership or transfer leadership.
 *
 * Changes run one at a time. A request waits for up to REQUEST_TIMEOUT_MS if there is no leader or
 * an earlier change is still pending.
 *
 * This node builds the complete new membership from its current one. The leader accepts it only if
 * its own current membership is the same as this node's (raft_members_digest). A change therefore
 * cannot take effect twice, and an attempt with an unknown outcome can safely be repeated.
 *
 * Before a node rejects a request, it applies everything that was committed before the request. */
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
struct membership_builder {
    struct raft_member members[RAFT_MEMBERS_MAX];
    size_t n;
    struct buf infos;
    size_t ends[RAFT_MEMBERS_MAX];
};
void membership_builder_add(struct membership_builder *builder, uint64_t id, unsigned votes,
                            const struct peer_info *info);
void membership_builder_attach_info(
    struct membership_builder *builder); /* call after the last add; makes members[].info valid */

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
struct reconfigure *reconfigure_start_member_change(struct node *n, const struct request *r,
                                                    reconfigure_done *done, void *context);
/* Adds a precondition to a membership change that has just been started: `v` must still be the
 * current version of its key. Before each attempt, this member catches up with the leader and
 * checks the precondition. If the key has changed, the membership change fails with
 * ERR_PRECONDITION. */
void reconfigure_add_precondition(struct reconfigure *change, const struct kv_version *v);
/* Ensures that the request's completion callback is not called. */
void reconfigure_detach_done_callback(struct reconfigure *change);
/* Validates a membership change or leadership transfer as far as this member can, without
 * performing it. */
enum err reconfigure_validate(struct node *n, const struct request *r) MUST_CHECK;
/* Returns an error message that names the voters that are down or the member that cannot lead, and
 * says what to do. Returns NULL if e has a different cause. */
const char *reconfigure_explain_refusal(const struct node *n, const struct request *r, enum err e,
                                        struct arena *arena);
void reconfigure_advance_membership_changes(struct node *n);
void reconfigure_wake_event_loop(void *context); /* only wakes up the event loop */
void reconfigure_close(struct node *n);          /* frees all requests without answering them */

/* Checks that the new membership would have a quorum, counting only the members that this node sees
 * as alive. A new member counts as down, and so does a voter whose peer address changes. A cluster
 * of one may always grow to two. The rules and errors are those of etcd's strict check
 * (mayAddMember, mayPromoteMember and mayRemoveMember in server/etcdserver/server.go). */
enum err reconfigure_check_quorum(const struct node *n, const struct raft_member *members,
                                  size_t count) MUST_CHECK;

/* True if the newest membership change in this member's log is not yet known to be committed. */
bool reconfigure_is_pending(const struct node *n);

/* True if the request `r` undoes this leader's uncommitted membership change. It can do so by
 * cancelling the change, or by removing a voter that the change added. Such a request must not wait
 * for a read index, because the new membership may have no quorum. */
bool reconfigure_undoes_pending(const struct node *n, const struct request *r);
