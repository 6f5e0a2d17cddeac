/* Keeps a write whose compares fail repeatedly from starving. The leader gives the write's member a
 * turn: a short period in which competing writes are delayed. write_turn.h describes the
 * protocol. */
#include "base/check.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"

static void on_timer(void *context)
{
    node_schedule_immediate_loop_iteration(context);
}

void write_turns_open(struct node *n)
{
    n->state.replica->turns.timer = (struct loop_timer){ .callback = on_timer, .context = n };
}

void write_turns_close(struct node *n)
{
    struct write_turns *t = &n->state.replica->turns;
    for (size_t i = 0; i < t->held.n; i++)
        buf_close(&t->held.items[i].command);
    VEC_CLOSE(&t->held, &n->alloc);
    if (t->timer.place)
        loop_timer_clear(n->loop, &t->timer);
}

/* ---- held writes ---- */

static uint64_t origin_of(const struct node *n, const struct proposal *p)
{
    return p->peer ? p->peer : n->header.member_id;
}

static bool is_contended(const struct proposal *p)
{
    return p->conflicts >= WRITE_TURN_CONFLICTS;
}

static bool must_wait(const struct node *n, const struct proposal *p)
{
    return p->planned && (is_contended(p) || n->state.replica->turns.member) &&
           replica_is_leader(n);
}

bool write_turn_delay_write_if_contended(struct node *n, struct span command,
                                         const struct proposal *p)
{
    struct write_turns *t = &n->state.replica->turns;
    if (!must_wait(n, p) || (p->peer && !peers_connected(n, p->peer)))
        return false;
    struct held_write w = { .proposal = *p };
    buf_open(&w.command, &n->alloc);
    buf_span(&w.command, command);
    VEC_PUSH(&t->held, &n->alloc, w);
    t->held_bytes += command.len;
    return true;
}

static void release_write(struct node *n, struct held_write *w)
{
    enum err e = w->proposal.refused;
    if (e == ERR_OK)
        e = proposer_add_released(n, buf_all(&w->command), w->proposal);
    CHECK(n->state.replica->turns.held_bytes >= w->command.len);
    n->state.replica->turns.held_bytes -= w->command.len;
    buf_close(&w->command);
    if (e != ERR_OK)
        proposal_report_failure(n, &w->proposal, e);
}

/* Proposes the held-back writes that need not wait any longer. If a member has the write turn, its
 * writes that have conflicted repeatedly are always among them. `member` is that member's ID, or 0
 * if no member has the turn.
 *
 * A held write whose `refused` error is set is not proposed, and fails with that error. */
static void release_writes(struct node *n, uint64_t member)
{
    struct write_turns *t = &n->state.replica->turns;
    size_t kept = 0, count = 0, first = 0;
    if (!t->held.n)
        return;
    /* Take the writes off the list before releasing any, because a callback may propose again. */
    struct held_write *released = ARENA_ARRAY(&n->turn, struct held_write, t->held.n);
    for (size_t i = 0; i < t->held.n; i++) {
        const struct proposal *p = &t->held.items[i].proposal;
        if (p->refused || !must_wait(n, p) || (is_contended(p) && origin_of(n, p) == member))
            released[count++] = t->held.items[i];
        else
            t->held.items[kept++] = t->held.items[i];
    }
    t->held.n = kept;
    for (size_t i = 1; i < count; i++)
        if (released[i].proposal.conflicts > released[first].proposal.conflicts)
            first = i;
    if (count)
        release_write(n, &released[first]);
    /* The write with the most conflicts went first. Release the others in order of arrival. */
    for (size_t i = 0; i < count; i++)
        if (i != first)
            release_write(n, &released[i]);
}

/* ---- turns ---- */

static int64_t backoff_end_ms(const struct write_turns *t, uint64_t member)
{
    int64_t until_ms = 0;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        if (t->backoffs[i].member == member && t->backoffs[i].until_ms > until_ms)
            until_ms = t->backoffs[i].until_ms;
    return until_ms;
}

static bool delays_other_members(const struct node *n)
{
    const struct write_turns *t = &n->state.replica->turns;
    for (size_t i = 0; i < t->held.n; i++)
        if (origin_of(n, &t->held.items[i].proposal) != t->member)
            return true;
    return false;
}

static void end_turn(struct node *n)
{
    struct write_turns *t = &n->state.replica->turns;
    int64_t now_ms = loop_now_ms(n->loop), took_ms = now_ms - t->since_ms;
    if (took_ms > WRITE_TURN_MS)
        took_ms = WRITE_TURN_MS;
    int64_t backoff_ms = took_ms < WRITE_TURN_MS ? took_ms : WRITE_TURN_BACKOFF_MS;
    struct turn_backoff *oldest = t->backoffs;
    for (size_t i = 1; i < RAFT_MEMBERS_MAX; i++)
        if (t->backoffs[i].until_ms < oldest->until_ms)
            oldest = &t->backoffs[i];
    /* Make the member wait before its next write turn. The leader normally need not wait after its
     * own turn. The exception is a turn that it extended so that another region could retry a
     * write. */
    if (t->extended_for)
        *oldest = (struct turn_backoff){ t->member, now_ms + took_ms };
    else if (t->member != n->header.member_id && delays_other_members(n))
        *oldest = (struct turn_backoff){ t->member, now_ms + backoff_ms };
    n->metrics.write_turns_expired += took_ms >= WRITE_TURN_MS;
    release_writes(n, t->member);
    t->member = t->index = 0;
    release_writes(n, 0);
}

/* Starts the next turn, in which one member retries its conflicting writes while competing writes
 * are delayed. The turn goes to the member whose write has waited longest, skipping members that
 * are backing off after their last turn. */
static void begin_next_turn(struct node *n)
{
    struct write_turns *t = &n->state.replica->turns;
    int64_t now_ms = loop_now_ms(n->loop), wake_ms = now_ms + WRITE_TURN_MS;
    CHECK(!t->member && !t->index);
    for (size_t i = 0; i < t->held.n; i++) {
        uint64_t member = origin_of(n, &t->held.items[i].proposal);
        int64_t until_ms = backoff_end_ms(t, member);
        if (until_ms <= now_ms) {
            n->metrics.write_turns++;
            t->member = member;
            t->since_ms = now_ms;
            t->extended_for = 0;
            t->awaits_retry = false;
            wake_ms = now_ms + WRITE_TURN_MS;
            release_writes(n, member);
            break;
        }
        if (until_ms < wake_ms)
            wake_ms = until_ms;
    }
    loop_timer_set(n->loop, &t->timer, wake_ms);
}

static bool is_turn_over(const struct node *n)
{
    const struct write_turns *t = &n->state.replica->turns;
    return !replica_is_leader(n) || loop_now_ms(n->loop) - t->since_ms >= WRITE_TURN_MS ||
           (t->member == n->header.member_id && t->index && n->machine.applied_index >= t->index &&
            !t->awaits_retry);
}

bool replica_retry_fits_in_write_turn(int64_t attempt_ms)
{
    return attempt_ms < WRITE_TURN_MS;
}

void replica_extend_write_turn(struct node *n, uint64_t write_id, uint8_t conflicts)
{
    struct write_turns *t = &n->state.replica->turns;
    bool has_turn = replica_is_leader(n) ? t->member == n->header.member_id : t->granted_by != 0;
    if (!has_turn || t->extended_for || conflicts < WRITE_TURN_CONFLICTS)
        return;
    t->extended_for = write_id;
    t->awaits_retry = true;
}

void write_turn_on_retried_write_received(struct node *n, uint64_t write_id)
{
    struct write_turns *t = &n->state.replica->turns;
    if (t->extended_for == write_id)
        t->awaits_retry = false;
}

void write_turn_pass_to_next_member_if_due(struct node *n)
{
    const struct write_turns *t = &n->state.replica->turns;
    if (t->member && is_turn_over(n))
        end_turn(n);
    if (t->member || !t->held.n)
        return;
    if (replica_is_leader(n))
        begin_next_turn(n);
    else
        release_writes(n, 0);
}

/* True if a write that has conflicted repeatedly is queued but not yet passed to Raft. That happens
 * when a proposal ahead of it waits for a read barrier. */
static bool has_pending_contended_write(const struct replica *r)
{
    for (size_t i = 0; i < r->submitted.n; i++)
        if (is_contended(&r->submitted.items[i]))
            return true;
    return false;
}

void write_turn_send_start_or_end_frame(struct node *n)
{
    struct replica *r = n->state.replica;
    struct write_turns *t = &r->turns;
    if (t->member && !t->index && !has_pending_contended_write(r)) {
        t->index = raft_last_index(r->raft);
        struct peer_frame f = { .type = PEER_TURN, .turn = { t->index } };
        if (t->member == n->header.member_id)
            /* The leader itself has the write turn, so there is no peer to notify. Request another
             * loop iteration to check whether the turn can already end. */
            node_schedule_immediate_loop_iteration(n);
        else if (peers_connected(n, t->member))
            peers_send(n, t->member, &f);
    }
    if (t->granted_by && n->machine.applied_index >= t->granted_index && !t->awaits_retry &&
        !has_pending_contended_write(r)) {
        struct peer_frame f = { .type = PEER_TURN_END, .turn_end = { t->granted_index } };
        if (peers_connected(n, t->granted_by))
            peers_send(n, t->granted_by, &f);
        t->granted_by = 0;
    }
}

void write_turn_on_start_or_end_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    struct write_turns *t = &n->state.replica->turns;
    if (f->type == PEER_TURN) {
        t->granted_by = from;
        t->granted_index = f->turn.index;
        t->extended_for = 0;
        t->awaits_retry = false;
    } else if (from == t->member && f->turn_end.index == t->index) {
        end_turn(n);
    }
}

void write_turn_drop_writes_of_lost_peer(struct node *n, uint64_t peer)
{
    struct write_turns *t = &n->state.replica->turns;
    for (size_t i = 0; i < t->held.n; i++)
        if (t->held.items[i].proposal.peer == peer)
            t->held.items[i].proposal.refused = ERR_NO_LEADER;
    if (t->member == peer)
        end_turn(n);
    else
        release_writes(n, 0);
    node_schedule_immediate_loop_iteration(n);
}

void write_turn_fail_all_delayed_writes(struct node *n)
{
    struct write_turns *t = &n->state.replica->turns;
    t->member = t->index = 0;
    for (size_t i = 0; i < t->held.n; i++)
        t->held.items[i].proposal.refused = ERR_STOPPED;
    release_writes(n, 0);
}
