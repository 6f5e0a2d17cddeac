/* quorum: the state machine of a GLOBAL_QUORUM request, which any member can run. It does no I/O.
 *
 * A request needs two rounds of votes from the other regions, as in the Attiya, Bar-Noy and Dolev
 * (ABD) register. In the catch-up round, this member waits until it has the records of a majority
 * of regions. Then it runs the request. In the confirmation round, it waits until a majority has
 * every record that the response depends on. Catching up moves the hybrid logical clock past the
 * timestamps of all completed requests, so the order of requests does not depend on any wall clock.
 *
 * A write in the home region of its keys skips the catch-up round while a majority is reachable. No
 * other region writes those keys unless the home has moved, which the confirmation round detects.
 *
 * Regions below cluster version 12 take another shortcut. There, an unconditional put skips the
 * catch-up round if its member lags a majority of regions by at most REGION_FRESH_MS. Such a put
 * must not overtake a request that has already completed. So while some region may be below version
 * 12, a request waits longer before it completes: until all regions have voted, or for
 * REGION_FRESH_MS after a majority has voted. Either way, every member applies the request's
 * records before it runs a later put. */
#pragma once
#include "core/kv/kv.h"
#include "core/region/repair/sync.h"

enum {
    /* Timeout for each of a request's two rounds of votes: the catch-up round and the confirmation
     * round. */
    REGION_QUORUM_MS = 5000,
    /* A GLOBAL_QUORUM write normally waits until this member has caught up with the other regions.
     * It may skip that wait only if this member is nearly current: it must have the writes that a
     * majority of regions had this many milliseconds ago. */
    REGION_FRESH_MS = 1500,
};

/* How current a member must be before it runs a GLOBAL_QUORUM request. The zero value is the safe
 * default: the member first catches up on all keys of the replication group. */
struct global_quorum_requirement {
    enum { REGION_NEEDS_ALL, REGION_NEEDS_KEY, REGION_NEEDS_HOME } kind;
    struct span key; /* REGION_NEEDS_KEY: the only key that the request reads */
};
struct global_quorum_requirement region_quorum_requirement_for_op(const struct region_state *s,
                                                                  const struct kv_op *op);

/* Asks another region for its vote on a GLOBAL_QUORUM request. `heads` lists positions in the
 * replication streams, and that region votes once it has applied all records up to them. If `heads`
 * is empty, the receiving member votes once it has applied everything that its own region has
 * committed. */
struct region_vote_request {
    uint64_t id, epoch;
    uint32_t group;
    struct span heads;
};

struct region_voters {
    void *context;
    /* Returns an id for the current connection to the region, or 0 if there is none. The id changes
     * with each reconnect. */
    uint64_t (*line)(void *context, struct span region);
    void (*poll)(void *context, struct span region, const struct region_vote_request *p);
    uint64_t *last_id; /* counter for vote request ids */
};

enum global_quorum_step {
    REGION_QUORUM_WAIT,        /* waiting for votes or records, or for the request to finish */
    REGION_QUORUM_LINGER,      /* waiting for time to pass: step again within a few ms */
    REGION_QUORUM_RUN,         /* run the request, then call region_quorum_on_executed */
    REGION_QUORUM_DONE,        /* return the response of the request */
    REGION_QUORUM_UNREACHABLE, /* failed, and the request has not run */
    REGION_QUORUM_UNKNOWN,     /* failed after the request ran; do not return its response */
};

/* The state of one GLOBAL_QUORUM request.
 *
 * region_quorum_request_open creates the state. Pass it the 16-byte id of a write as
 * `request_id`, or NULL. It copies both that id and requirement.key. */
struct global_quorum_state;
struct global_quorum_state *region_quorum_request_open(struct region_sync *sync,
                                                       const struct region_voters *voters,
                                                       uint32_t group,
                                                       struct global_quorum_requirement requirement,
                                                       const uint8_t *request_id, int64_t now_ms);
void region_quorum_request_close(struct global_quorum_state *q); /* call before region_sync_close */
enum global_quorum_step region_quorum_advance_request(struct global_quorum_state *q,
                                                      int64_t now_ms);
/* Reports that the request has run. `state_is_loaded` is false while a checkpoint is replacing the
 * state. */
void region_quorum_on_executed(struct global_quorum_state *q, bool state_is_loaded, int64_t now_ms);
/* True if the request ran without first catching up with a majority of regions. */
bool region_quorum_skipped_catch_up(const struct global_quorum_state *q);
void region_quorum_on_vote(struct global_quorum_state *q, struct span voting_region,
                           uint64_t vote_request_id, struct span replication_positions);

/* Call this after this region has taken over as the home of prefixes in the group. Returns true
 * once both of these hold:
 * - This region has every GLOBAL_QUORUM write that the previous home regions acknowledged.
 * - Those regions can no longer acknowledge new writes. */
bool region_is_caught_up_after_failover(struct region_sync *sync, uint32_t group);

/* True if a write of this request may have been discarded and stored as a conflict. That happens if
 * the home region was moved by force, the writing region was expelled, or a concurrent revocation
 * won. */
bool region_write_may_have_been_discarded(const struct region_state *s, const uint8_t *request_id,
                                          struct arena *arena);

/*
 * Returns true if another region's vote request can be answered now, and then appends this region's
 * replication positions to `out`.
 */
bool region_quorum_answer_vote(const struct region_sync *sync, struct span requesting_region,
                               const struct region_vote_request *p, struct buf *out);
