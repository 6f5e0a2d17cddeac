/* write_turn: helps a write that keeps conflicting to commit, by briefly holding back other writes.
 *
 * A member plans a write from its own state, and adds compares that fail if that state has changed.
 * A follower's state is a round trip old, so a steady writer nearer to the leader could make every
 * attempt fail. Such a write is called contended. The leader gives each member that has contended
 * writes a turn, in order of arrival:
 *
 * 1. The leader proposes the member's contended writes, and then holds back all planned writes.
 * 2. The leader sends its last log index to the member in a TURN message.
 * 3. The member applies the log up to that index, and plans its failed writes again. The held
 *    writes cannot change the state meanwhile. The member forwards the new attempts, and then sends
 *    TURN_END.
 * 4. The leader proposes these attempts, beginning with the write that has failed most often. It
 *    then proposes the held writes that are not contended.
 *
 * A write that another region has planned must be planned again there (node/routing/delegate.c).
 * The member then extends step 3 until the retry arrives, within the same time limit.
 *
 * Turns affect only liveness, not correctness. The compares still decide whether a write succeeds,
 * and a held write is checked for admission when it is released. Other writes may overtake a held
 * write, as they may overtake any write whose outcome is not known yet. */
#pragma once
#include "io/loop/loop.h"
#include "node/replica/forward.h"

enum {
    /* Maximum length of a turn, during which the leader delays competing writes for one member. */
    WRITE_TURN_MS = 500,
    /* A follower whose write turn timed out must wait this long for its next turn, so that it
     * cannot starve other members. After a turn that ended in time, the follower waits only as long
     * as the turn took. There is no wait after a turn that delayed no other member. */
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

    /* Set on a follower during its write turn. `granted_by` is the id of the leader that granted
     * the turn, or 0 once the follower has sent TURN_END. The follower must apply the log up to
     * `granted_index` before it retries its writes. */
    uint64_t granted_by, granted_index;

    /* If a write that another region sent has conflicted, a member can extend its write turn until
     * that region retries the write. `extended_for` is the write's ID, or 0. `awaits_retry` is true
     * until the retry arrives. */
    uint64_t extended_for;
    bool awaits_retry;
};

void write_turns_open(struct node *n);
void write_turns_close(struct node *n);
/* On the leader, delays a write from replica_propose_planned if a write turn is in progress, or if
 * the write has conflicted so often that it needs its own turn. Returns true if it has queued the
 * proposal, with a copy of `command`. */
bool write_turn_delay_write_if_contended(struct node *n, struct span command,
                                         const struct proposal *p);
/* Ends the current write turn if it is over, and starts the next member's turn. Proposes the
 * delayed writes that need not wait any longer. */
void write_turn_pass_to_next_member_if_due(struct node *n);
/* On the leader, sends the frame TURN to tell a follower that it may retry its conflicting writes.
 * On that follower, sends TURN_END once it has retried them. Call this after the pending proposals
 * were submitted. */
void write_turn_send_start_or_end_frame(struct node *n);
void write_turn_on_start_or_end_frame(struct node *n, uint64_t from, const struct peer_frame *f);
/* Drops the delayed writes of a disconnected peer, and ends its write turn if it has one. Answering
 * these writes later would be unsafe, because a restarted peer reuses its request ids. */
void write_turn_drop_writes_of_lost_peer(struct node *n, uint64_t peer);
void write_turn_fail_all_delayed_writes(struct node *n); /* at shutdown */
