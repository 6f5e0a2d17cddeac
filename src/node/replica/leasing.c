/* Expires and renews leases while this node is the leader that tracks their deadlines
 * (core/lease/lease.h). A "note" is a log entry that checkpoints a lease's remaining TTL.
 *
 * The proposals made here are leader-only. They are dropped when this node loses leadership and are
 * never forwarded, because the next leader may have renewed the lease since. */
#include "node/replica/replica_int.h"
#include "base/check.h"
#include "node/replica/peer/peers.h"

_Static_assert((int)NODE_TICK_MS >= (int)LEASE_NOTE_MS_MIN, "notes are proposed by the sweep");

/* Gives the leases back the time during which this process did not run, because no client could
 * renew then. Called at every tick and before a deadline is acted on, so a gap of two ticks is a
 * pause. The process may have run for up to a tick before the pause began. Half a tick therefore
 * counts, so that repeated pauses cannot keep a lease alive. Returns the current time.
 *
 * It reads the clock instead of using the loop's cached time: the process may have been suspended
 * since the iteration began, and a request may have arrived later. */
static int64_t compensate_for_pause(struct node *n)
{
    struct replica *r = n->state.replica;
    int64_t now_ms = loop_clock_us() / 1000, gap_ms = now_ms - r->counted_ms;
    if (gap_ms >= 2 * NODE_TICK_MS)
        lease_extend_after_pause(n->machine.lease, gap_ms - NODE_TICK_MS / 2, now_ms);
    r->counted_ms = now_ms;
    return now_ms;
}

void leasing_on_raft_update(struct node *n, const struct raft_update *u)
{
    if (u->role != RAFT_LEADER || u->term != n->state.replica->update.term)
        n->state.replica->counting = false;
}

void leasing_before_apply(struct node *n, uint64_t term)
{
    if (n->state.replica->counting || n->state.replica->update.role != RAFT_LEADER ||
        n->state.replica->update.term != term)
        return;
    lease_restart(n->machine.lease, loop_now_ms(n->loop));
    n->state.replica->counting = true;
    n->state.replica->counted_ms = loop_now_ms(n->loop);
    n->state.replica->level_news = true;
    leasing_arm_timer(n);
}

void leasing_arm_timer(struct node *n)
{
    int64_t at = lease_deadline_ms(n->machine.lease);
    if (at == INT64_MAX || !n->state.replica->counting)
        loop_timer_clear(n->loop, &n->state.replica->lease_timer);
    else if (!n->state.replica->lease_timer.place || n->state.replica->lease_timer.at_ms > at)
        loop_timer_set(n->loop, &n->state.replica->lease_timer, at);
}

/* A renewal waits until the leader has applied its read index. If the leader's disk is slow, that
 * can take longer than the TTL, while the followers could still commit the lease's revocation. */
static void keep_leases_with_waiting_renewals(struct node *n, int64_t now_ms)
{
    const struct forward *f = &n->state.replica->forward;
    for (size_t k = 0; k < f->batches.n; k++) {
        const struct read_batch *b = &f->batches.items[k];
        for (size_t i = 0; i < b->readers.n; i++) {
            const struct reader *r = &b->readers.items[i];
            if (r->lease)
                lease_postpone_expiry(n->machine.lease, r->lease, r->since_ms, now_ms);
        }
    }
}

/* Proposes the revocation of leases whose deadline has passed. */
static enum err expire_leases(struct node *n)
{
    int64_t now = loop_now_ms(n->loop);
    compensate_for_pause(n);
    if (lease_deadline_ms(n->machine.lease) <= now)
        keep_leases_with_waiting_renewals(n, now);
    for (int i = 0; i < EXPIRE_PER_TURN; i++) {
        int64_t id = lease_expire(n->machine.lease, now);
        if (!id)
            break;
        struct request r = { .type = REQUEST_LEASE_EXPIRE,
                             .author = SPAN("lease"),
                             .expire = { id, n->machine.applied_index } };
        enum err e = replica_propose(n, &r, NULL, id);
        if (e != ERR_OK) {
            lease_not_proposed(n->machine.lease, id);
            return e;
        }
        n->metrics.leases_expired++;
    }
    return ERR_OK;
}

/* Renewals only extend deadlines, so the timer may fire early and find no expired lease. */
void leasing_on_timer(void *context)
{
    struct node *n = context;
    if (!n->state.replica->counting)
        return;
    int64_t retry_ms = expire_leases(n) == ERR_NOSPACE ? SPACE_CHECK_MS : 1;
    int64_t at = lease_deadline_ms(n->machine.lease), now = loop_now_ms(n->loop);
    if (at != INT64_MAX)
        loop_timer_set(n->loop, &n->state.replica->lease_timer, at > now ? at : now + retry_ms);
}

static enum err propose_notes(struct node *n, const struct lease_note *notes, size_t count,
                              int64_t clearing)
{
    struct request r = { .type = REQUEST_LEASE_NOTE,
                         .author = SPAN("lease"),
                         .notes = { notes, count, n->machine.applied_index } };
    return replica_propose(n, &r, NULL, clearing);
}

enum err leasing_clear_ttl_checkpoint(struct node *n, int64_t lease)
{
    enum err e = propose_notes(n, &(struct lease_note){ .id = lease }, 1, lease);
    if (e == ERR_OK)
        n->metrics.lease_notes++;
    else
        lease_not_proposed(n->machine.lease, lease);
    return e;
}

void leasing_propose_ttl_checkpoints(struct node *n)
{
    struct lease_note *notes;
    if (!n->state.replica->counting)
        return;
    compensate_for_pause(n);
    size_t count = lease_notes_due(n->machine.lease, loop_now_ms(n->loop), &n->turn, &notes);
    /* If the proposal fails, the next tick proposes the TTL checkpoints again. */
    if (count && propose_notes(n, notes, count, 0) == ERR_OK)
        n->metrics.lease_notes += count;
}

/* ---- renewals: these bypass the log unless the lease has a TTL checkpoint to clear ---- */

/* Tries to renew the lease. Returns false if the renewal was queued, because the lease's revocation
 * or the removal of its TTL checkpoint must be applied first. */
static bool try_renew(struct node *n, struct renewal r, enum err *e, int64_t *ttl_s)
{
    *ttl_s = 0;
    *e = !n->state.replica->counting                           ? ERR_NO_LEADER
         : n->state.replica->renewals.n >= FORWARD_PENDING_MAX ? ERR_TOO_MANY_REQUESTS
                                                               : ERR_OK;
    if (*e != ERR_OK)
        return true;
    switch (lease_renew(n->machine.lease, r.lease, compensate_for_pause(n), ttl_s)) {
    case LEASE_RENEWED:
        /* A renewal only extends a deadline. If the timer fires too early, it is set again. */
        n->metrics.leases_renewed++;
        return true;
    case LEASE_GONE:
        return true;
    case LEASE_NOTED:
        *e = leasing_clear_ttl_checkpoint(n, r.lease);
        if (*e != ERR_OK)
            return true;
        break;
    case LEASE_CLEARING:
    case LEASE_EXPIRING:
        break;
    }
    if (loop_now_ms(n->loop) - r.since_ms > REQUEST_TIMEOUT_MS) {
        *e = ERR_TIMEOUT;
        return true;
    }
    VEC_PUSH(&n->state.replica->renewals, &n->alloc, r);
    return false;
}

void leasing_process_renewal(struct node *n, struct renewal r)
{
    struct peer_frame f = { .type = PEER_RENEWED };
    f.renewed.id = r.id;
    if (!try_renew(n, r, &f.renewed.err, &f.renewed.ttl_s))
        return;
    if (r.waiter)
        waiter_deliver_lease_renewal(r.waiter, r.lease, f.renewed.err, f.renewed.ttl_s);
    else
        peers_send(n, r.peer, &f);
}

void leasing_renew_lease(struct node *n, struct waiter *t, int64_t lease)
{
    t->waiting++;
    leasing_process_renewal(
        n, (struct renewal){ .waiter = t, .lease = lease, .since_ms = loop_now_ms(n->loop) });
}

void leasing_retry_renewals(struct node *n)
{
    size_t count = n->state.replica->renewals.n;
    if (!count || (n->state.replica->counting && !n->state.replica->renewals_due))
        return;
    n->state.replica->renewals_due = false;
    struct renewal *list = ARENA_ARRAY(&n->turn, struct renewal, count);
    memcpy(list, n->state.replica->renewals.items, count * sizeof(*list));
    n->state.replica->renewals.n = 0;
    for (size_t i = 0; i < count; i++)
        leasing_process_renewal(n, list[i]);
}

void leasing_fail_renewals(struct node *n)
{
    while (n->state.replica->renewals.n) {
        struct renewal r = n->state.replica->renewals.items[--n->state.replica->renewals.n];
        if (r.waiter)
            waiter_deliver_lease_renewal(r.waiter, r.lease, ERR_STOPPED, 0);
    }
}
