/* write_turn: lets a write that keeps conflicting commit, by briefly holding back its rivals.
 *
 * A planned write compares the state that its member planned it from. A follower's state is a round
 * trip old, so a steady writer nearer to the leader could defeat every attempt. The leader
 * therefore gives turns to the members that have contended writes, in order of arrival:
 *
 * 1. It proposes the member's contended writes, and then holds back all planned writes.
 * 2. It sends its last log index in TURN.
 * 3. The member applies the log up to that index. Its writes that fail there are planned again,
 *    from a state that no held write can change. It forwards them, and then sends TURN_END.
 * 4. The leader proposes these writes, beginning with the one that has lost most often, and then
 *    the held writes that are not contended.
 *
 * A write that another region has planned must be planned again there (node/routing/delegate.c).
 * The member then extends step 3 until the retry arrives, within the same time limit.
 *
 * Turns affect only liveness: the compares still decide, and a held write is checked for admission
 * when it is released. Other writes may overtake it, like any write whose outcome is not known. */
#pragma once
#include "io/loop/loop.h"
#include "node/replica/forward.h"

enum {
    /* A write counts as contended once its compares have failed this many times. The leader then
     * delays competing writes, so that this write can commit. */
    WRITE_TURN_CONFLICTS = 3,
    /* Maximum length of a turn, during which the leader delays competing writes for one member. */
    WRITE_TURN_MS = 500,
    /* A turn is a period in which the leader delays other writes, so that one member can retry its
     * conflicting writes. A follower whose turn timed out must wait this long for its next turn.
     * After any other turn it waits as long as that turn took, so that a slow follower leaves time
     * for the other members. It need not wait if its turn delayed no other member. */
    WRITE_TURN_BACKOFF_MS = 2000,
};

struct held_write {
    struct proposal proposal;
    struct buf command;
};

struct turn_backoff {
    uint64_t member;
    int64_t until_ms;
};

struct write_turns {
    /* The fields from here to `timer` are used on the leader. */
    /* The member that may now retry its writes while competing writes are delayed, or 0. */
    uint64_t member;
    /* The Raft log index that `member` must apply before it retries its conflicting writes; 0 until
     * it is known. */
    uint64_t index;
    int64_t since_ms;
    VEC(struct held_write) held; /* The writes that the leader is delaying, in order of arrival. */
    size_t held_bytes;
    struct turn_backoff backoffs[RAFT_MEMBERS_MAX];
    struct loop_timer timer;

    /* Used on a follower while the leader holds back competing writes so that this member can retry
     * its own. `granted_by` is the id of that leader, which announced this with a TURN frame.
     * `granted_index` is the log index that this member must apply before it retries. `granted_by`
     * is reset to 0 when this member reports that it is done (TURN_END). */
    uint64_t granted_by, granted_index;

    /* These fields are used on the member whose turn it is to retry its conflicting writes.
     * `extended_for` is the ID of the write for which the member has extended its turn, or 0.
     * `awaits_retry` is true until the retry of that write arrives. */
    uint64_t extended_for;
    bool awaits_retry;
};

void cas_scheduler_open(struct node *n);
void cas_scheduler_close(struct node *n);
/* On the leader, delays a conditional write (replica_propose_planned) while some member has a turn,
 * which is a period reserved for retrying that member's conflicting writes. Also delays a write
 * that has conflicted so often that it needs such a turn itself. Returns true if the write is
 * delayed; the proposal and a copy of the command are then saved. */
bool cas_scheduler_delay_write_if_contended(struct node *n, struct span command,
                                            const struct proposal *p);
/* The leader gives one member at a time a turn to retry its conflicting writes, and delays
 * competing writes meanwhile. This function ends the current turn if it is over and starts the next
 * member's turn. It then proposes the writes that need no further delay. */
void cas_scheduler_let_next_member_retry_if_due(struct node *n);
/* On the leader, sends the frame TURN to tell a follower that it may retry its conflicting writes.
 * On that follower, sends TURN_END once it has retried them. Call this after the pending proposals
 * were submitted. */
void cas_scheduler_announce_retry_window_start_or_end(struct node *n);
void cas_scheduler_receive_retry_window_start_or_end(struct node *n, uint64_t from,
                                                     const struct peer_frame *f);
/* The leader can delay competing writes while one member retries a write that keeps conflicting.
 * This function drops a disconnected peer's delayed writes, and stops delaying others for that
 * peer. The dropped writes could not be answered later, because a restarted peer reuses its request
 * ids. */
void cas_scheduler_drop_writes_of_lost_peer(struct node *n, uint64_t peer);
void cas_scheduler_fail_all_queued_writes(struct node *n); /* at shutdown */
