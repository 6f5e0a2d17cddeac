/* Tracks how stale this member's state may be: the time since the last moment at which it is known
 * to have applied every committed entry.
 *
 * A follower cannot measure this from the leader's heartbeats, because it cannot tell how long one
 * was in transit. It uses read indexes instead, which need no synchronized clocks. If it requests
 * one at time T, the result covers every entry that was committed before T. */
#include "node/replica/replica_int.h"

/* A follower requests a read index at least this often, to measure how stale its state is. A
 * shorter interval would add load, because each request costs the leader one round of heartbeats. A
 * longer one would raise the staleness that the follower reports to other regions, and make their
 * copies of our data look older. */
enum { CONFIRM_INTERVAL_MS = 200 };

/* Updates t->at_ms, the latest time T for which this member is known to have applied every entry
 * that was committed by T. `known_commit` is a commit index and the time at which it was current.
 *
 * If that index is not applied yet, it is saved in t->due, and higher indexes are ignored until it
 * is applied. Otherwise a member that always lags slightly would chase a moving target, and never
 * appear to catch up. */
void staleness_mark_caught_up(struct staleness_tracker *t, struct raft_known known_commit,
                              uint64_t applied_index)
{
    if (t->due.at_ms && t->due.index <= applied_index) {
        t->at_ms = t->due.at_ms;
        t->due.at_ms = 0;
    }
    /* t->due is the commit index that we are waiting to apply. If a newer report has a lower commit
     * index, stop waiting, because the log may never reach t->due. For example, a new leader's read
     * index can name an entry that never commits. The next leader's log may then end before that
     * index. */
    if (known_commit.at_ms > t->due.at_ms && known_commit.index < t->due.index)
        t->due.at_ms = 0;
    if (t->due.at_ms || known_commit.at_ms <= t->at_ms)
        return;
    if (known_commit.index <= applied_index)
        t->at_ms = known_commit.at_ms;
    else
        t->due = known_commit;
}

void replica_recompute_staleness(struct node *n)
{
    struct age *a = &n->state.replica->age;
    struct raft_known known = raft_known(n->state.replica->raft);
    /* Do not treat this member as the leader while a Raft update is being handled (`taking`),
     * because its stored role may then be out of date. */
    bool leads = replica_is_leader(n) && !n->state.replica->taking;
    staleness_mark_caught_up(&a->reported, known, n->machine.applied_index);
    staleness_mark_caught_up(&a->confirmed, leads ? known : a->read_index,
                             n->machine.applied_index);
}

void replica_request_periodic_read_index(struct node *n)
{
    struct replica *r = n->state.replica;
    if (forward_can_reach_leader(n) &&
        loop_lasting_ms() - r->forward.read_sent_ms >= CONFIRM_INTERVAL_MS)
        forward_request_read_index(n);
}

/* ---- stalls ---- */

/* Limits on a follower's lag, in multiples of stall_unit_ms:
 * - The follower is "behind" if its lag exceeds BEHIND.
 * - It is "stalled" if its lag exceeds STALLED and a grace period has ended.
 *
 * The grace period starts when the follower falls behind, and lasts BEHIND units. It lets the
 * follower catch up after an election or a process pause. */
enum { BEHIND = 2, STALLED = 5 };

static int64_t stall_unit_ms(const struct node *n)
{
    return n->params.election_timeout_ms > 1000 ? n->params.election_timeout_ms : 1000;
}

int64_t replica_lag_limit_ms(const struct node *n)
{
    return BEHIND * stall_unit_ms(n);
}

/* True if this member's state lags the cluster's by more than the limit BEHIND. A leader can lag
 * too: if its disk is slow, its followers can commit entries that it has not stored and cannot
 * apply yet. */
static bool is_behind(const struct node *n)
{
    const struct replica *r = n->state.replica;
    const struct staleness_tracker *t = replica_is_leader(n) ? &r->age.reported : &r->age.confirmed;
    int64_t before_ms = loop_lasting_ms() - replica_lag_limit_ms(n);
    if (replica_is_leader(n))
        return t->due.at_ms && t->due.at_ms < before_ms && t->due.index > r->update.commit_index;
    return !t->at_ms || t->at_ms < before_ms;
}

bool replica_is_stalled(const struct node *n)
{
    return n->state.replica->age.stalled && is_behind(n);
}

/* Detects that this leader cannot commit, because its followers respond but store no entries. Such
 * a leader is reported as stalled. Unlike a stalled follower, it keeps serving reads, because it
 * may be the last member that still does. */
static void check_commit_progress(struct node *n, int64_t now_ms)
{
    struct replica *r = n->state.replica;
    struct age *a = &r->age;
    uint64_t commit = r->update.commit_index;
    bool was = a->cannot_commit;
    if (!replica_is_leader(n) || commit >= raft_last_index(r->raft))
        a->stuck_ms = 0;
    else if (!a->stuck_ms || commit != a->stuck_index)
        a->stuck_ms = now_ms;
    a->stuck_index = commit;
    a->cannot_commit = a->stuck_ms && now_ms - a->stuck_ms >= STALLED * stall_unit_ms(n);
    if (a->cannot_commit && !was)
        slog(SLOG_WARN, "this leader cannot commit its log; check the disks of all members",
             "commit_index=%llu", (unsigned long long)commit);
}

/* Updates whether this member is stalled, which means that it cannot keep up with the leader's log.
 * A member without a leader never counts as stalled. It keeps serving its state, because the other
 * members might have nothing newer. */
void replica_check_for_stall(struct node *n)
{
    struct age *a = &n->state.replica->age;
    int64_t now = loop_lasting_ms(), unit = stall_unit_ms(n);
    bool was = a->stalled;
    check_commit_progress(n, now);
    replica_recompute_staleness(n);
    if (!is_behind(n) || (was ? cluster_is_leaderless(n) : !replica_leader_id(n))) {
        a->behind_ms = 0;
        a->stalled = false;
    } else if (!replica_has_caught_up_once(n) && n->state.replica->space.log_blocked) {
        /* This member has restarted with a full disk and cannot catch up, so mark it as stalled
         * without the usual grace period. */
        a->stalled = true;
    } else if (!a->behind_ms) {
        a->behind_ms = now;
    } else if (now - a->behind_ms >= BEHIND * unit) {
        int64_t since_ms = a->confirmed.at_ms ? a->confirmed.at_ms : a->behind_ms;
        a->stalled = was || now - since_ms >= STALLED * unit;
    }
    if (a->stalled && !was)
        slog(SLOG_WARN,
             "this member does not keep up with the cluster, and serves no configs or flags until "
             "it does; check its disk and network",
             "lag=%llu disk_full=%d", (unsigned long long)replica_count_unapplied_entries(n),
             n->state.replica->space.disk_low);
    else if (was && !is_behind(n))
        slog(SLOG_INFO, "this member has caught up with the cluster", "%s", "");
}

uint64_t replica_count_unapplied_entries(const struct node *n)
{
    uint64_t commit = raft_cluster_commit(n->state.replica->raft);
    return commit > n->machine.applied_index ? commit - n->machine.applied_index : 0;
}

bool replica_has_caught_up_once(const struct node *n)
{
    return replica_is_leader(n) || n->state.replica->age.confirmed.at_ms;
}

/* ---- the age ---- */

/* Estimates this member's staleness after startup, before any leader has confirmed a commit index.
 * Returns the age of the newest write in the store, because the state was up to date when that
 * write was made. */
static int64_t since_last_write(const struct node *n)
{
    struct kv_cursor newest = { .revision = kv_revision(n->machine.kv) };
    const struct kv_version *v;
    int64_t now = loop_wall_ms(n->loop);
    int64_t at = kv_past(n->machine.kv, &newest, &v, 1) ? kv_updated_ms(v) : 0;
    return at < now ? now - at : 0;
}

int64_t replica_staleness_ms(struct node *n)
{
    struct age *a = &n->state.replica->age;
    int64_t turn = loop_now_ms(n->loop);
    if (a->turn_ms != turn) {
        a->turn_ms = turn;
        a->now_ms = loop_lasting_ms();
        replica_recompute_staleness(n);
    }
    if (n->state.replica->cluster.alone && n->state.replica->update.role == RAFT_LEADER)
        /* If this member is the only voter, its state is never stale: no client can have seen an
         * entry that this member has not applied. */
        return 0;
    if (!a->confirmed.at_ms)
        return since_last_write(n);
    return a->now_ms > a->confirmed.at_ms ? a->now_ms - a->confirmed.at_ms : 0;
}

bool replica_is_caught_up(struct node *n)
{
    const struct age *a = &n->state.replica->age;
    int64_t limit_ms = n->params.election_timeout_ms / 2;
    /* This call also refreshes the times in `a` that are read below. */
    bool is_recent = replica_staleness_ms(n) < limit_ms;
    return a->confirmed.at_ms && (is_recent || a->now_ms - a->reported.at_ms < limit_ms);
}
