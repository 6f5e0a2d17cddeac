/* waiter: waits for a proposal's outcome, a read index, or the leader's response about a lease.
 *
 * The caller embeds a waiter in its own state and passes it with each request (replica_propose,
 * forward_await_read_index, leasing_renew_lease, forward_get_lease_ttl). Every request is answered
 * exactly once. The waiter must stay allocated until all are answered, even if the results are no
 * longer needed. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"

struct machine_done;
struct node;
struct proposal_observer;
struct reply;
struct request;
struct waiter;

struct waiter_ops {
    /* Called when the proposal is applied locally or has failed (reply->err). With ERR_TIMEOUT and
     * ERR_LEADER_FAILED the outcome is unknown. */
    void (*replied)(struct waiter *t, const struct reply *reply);
    /* Called when the state is recent enough for a linearizable read, or with an error. */
    void (*read)(struct waiter *t, enum err e);
    void (*renewed)(struct waiter *t, int64_t lease, enum err e, int64_t ttl_s);
    void (*looked)(struct waiter *t, enum err e, int64_t ttl_ms);
    /* Optional. Returns an observer for the proposal of `r`. The observer is notified of the
     * outcome or timeout first, and the waiter second. */
    struct proposal_observer *(*note)(struct waiter *t, const struct request *r);
    /* Two optional callbacks that recheck the client's credential before a proposal. `unconfirmed`
     * returns true if this member may have missed a revocation. The proposal then waits for the
     * member to catch up. After that, `confirm` is called, and an error from it rejects the
     * proposal. `confirm` must not propose anything. */
    bool (*unconfirmed)(struct waiter *t);
    enum err (*confirm)(struct waiter *t);
};

struct waiter {
    const struct waiter_ops *ops;
    unsigned waiting;  /* number of outstanding requests */
    bool needs_leader; /* fail if there has been no leader for a while (etcd's "hasleader") */
    bool dry_run;      /* True for a dry run, for which nothing may be proposed. */
};

/* An observer of one proposal's outcome. The `end` callback is called once, and the struct is not
 * used afterwards. `done` lists the changes, or is NULL if nothing was applied. */
struct proposal_observer {
    void (*end)(struct node *n, struct proposal_observer *note, enum err e,
                const struct reply *reply, const struct machine_done *done);
};

/* True if the waiting request requires a leader, and the cluster has had none for a while. `waiter`
 * may be NULL. */
bool waiter_must_fail_for_lack_of_leader(const struct node *n, const struct waiter *waiter);
void waiter_deliver_reply(struct waiter *waiter, const struct reply *reply);
void waiter_deliver_error(struct node *n, struct waiter *waiter, enum err e);
void waiter_notify_read_index_done(struct waiter *waiter, enum err e);
void waiter_deliver_lease_renewal(struct waiter *waiter, int64_t lease, enum err e, int64_t ttl_s);
void waiter_deliver_lease_ttl(struct waiter *waiter, enum err e, int64_t ttl_ms);
