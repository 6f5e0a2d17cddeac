/* forward: requests from a follower to the leader, and linearizable reads.
 *
 * A follower sends a write to the leader as command bytes. The leader returns the entry's log
 * index, and the follower answers its client once it has applied that index. For a read, the leader
 * confirms its leadership with a quorum and returns a read index; the read is served locally once
 * that index is applied. All reads of one loop iteration share one request. Lease renewals take the
 * same path, because a leader that was deposed without knowing it must not extend a lease.
 *
 * A write with an unknown outcome is reported as such (ERR_LEADER_FAILED, ERR_TIMEOUT) and never
 * retried. Reads are retried. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/vec.h"
#include "core/raft/raft.h"
#include "link/peer/peer.h"
#include "node/replica/waiter.h"

struct node;
struct disk_job;

enum {
    SLOW_READ_MS = 500,           /* a slower read index is counted as slow, as in etcd */
    FORWARD_PENDING_MAX = 100000, /* limit on unanswered requests to the leader */
};

/* A proposed command and the parties that wait for its outcome. */
struct proposal {
    struct waiter *waiter; /* NULL if there is none, or it timed out */
    bool timed_out;        /* It is already counted as failed. */
    bool planned;          /* see replica_propose_planned */
    uint8_t conflicts;     /* how many attempts the planned write has lost */
    bool own; /* only the leader may propose it; dropped when this node loses leadership */
    /* If the command expires a lease or clears its TTL checkpoint: the lease's id, so that a
     * failure can be retried. Otherwise 0. */
    int64_t lease;
    uint64_t peer, id; /* forwarding member and its request id; 0 if local */
    int64_t since_ms;
    struct proposal_observer *note; /* callback that is told the outcome; may be NULL */
    /* Number of the read barrier (read_barrier_begin) after which the client's credential must be
     * checked again; 0 if no check is needed. */
    uint64_t fence;
    /* The Raft term in which this member, as leader, checked the credential again without a read
     * barrier. */
    uint64_t confirmed_term;
    enum err refused; /* the error if the second check of the credential failed */
};

struct awaited {
    uint64_t index, term;
    struct proposal proposal;
};

/* Proposals that wait for their entries to be applied, ordered by index. */
struct awaited_queue {
    VEC(struct awaited) items;
    size_t head;
};
void proposal_queue_close(struct awaited_queue *q, struct alloc *alloc);
void proposal_queue_add(struct awaited_queue *q, struct alloc *alloc, struct awaited a);
size_t proposal_queue_count(const struct awaited_queue *q);
struct awaited *proposal_queue_peek(struct awaited_queue *q); /* NULL if the queue is empty */
void proposal_queue_pop(struct awaited_queue *q);

/* A request that was sent to the leader. */
struct ask {
    enum peer_type type; /* PEER_FORWARD, PEER_READ, PEER_RENEW, PEER_LOOK or PEER_CHANGE */
    bool done;
    uint64_t peer;
    struct proposal proposal;
    int64_t lease;
    int64_t sent_ms; /* for PEER_READ, from loop_lasting_ms */
};

/* A read or lease renewal that waits for a read index. */
struct reader {
    struct waiter *waiter; /* the local waiter; NULL if a peer sent the request */
    uint64_t peer, id;     /* the requesting member and its request id */
    int64_t lease;         /* lease to renew; 0 for a read */
    int64_t since_ms;
};

struct read_batch {
    uint64_t id;
    /* `known` is true once the read index has arrived. `here` is true if it was requested from the
     * local Raft instance and not from another member. */
    bool known, here;
    uint64_t index; /* the readers are served once this index is applied */
    uint64_t term;  /* this member's term when the index arrived */
    VEC(struct reader) readers;
};

struct forward {
    VEC(struct ask) asks; /* requests sent to the leader, with consecutive ids from ask_first + 1 */
    size_t asks_head;
    uint64_t ask_first;
    VEC(struct reader) gathered; /* readers that are not in a batch yet */
    VEC(struct read_batch) batches;
    uint64_t read_id;
    int64_t read_sent_ms; /* when the last PEER_READ was sent, from loop_lasting_ms */
};

void forward_open(struct node *n);
void forward_close(struct node *n);
void forward_fail_pending_requests(struct node *n); /* at shutdown, fails all pending requests */

/* ---- sending requests ---- */

/* Sends a pending command to the leader. The outcome is reported to p. */
void forward_command_to_leader(struct node *n, struct span command, struct proposal p);
void forward_membership_change(struct node *n, uint64_t base_digest, struct span members,
                               struct proposal p);
/* Requests a read index from the leader, and returns the request's id. The response updates this
 * member's staleness, even if no read waits for it. */
uint64_t forward_request_read_index(struct node *n);

/* ---- responses, and requests from other members ---- */

void forward_on_frame(struct node *n, uint64_t from, const struct peer_frame *f);
/* Fails the requests sent to this peer; their outcome is unknown. */
void forward_on_peer_lost(struct node *n, uint64_t peer);
/* Requests a read index for the queued readers, and serves the batches that are ready. */
void forward_process_reads(struct node *n);
/* Handles the read indexes that Raft has confirmed or dropped. */
void forward_on_raft_update(struct node *n, const struct raft_update *u);
void forward_expire_requests(struct node *n); /* fails the requests that have timed out */
/* Sends the member that forwarded proposal p the entry's index and term, or the error. */
void forward_send_proposal_result(struct node *n, const struct proposal *p, enum err e,
                                  uint64_t index, uint64_t term);
