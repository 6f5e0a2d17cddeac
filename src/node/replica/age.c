/* Tracks how stale this member's state may be: the time since the last moment at which it is known
 * to have applied every committed entry. */
#include "node/replica/replica_int.h"

/* Updates the last time at which this member is known to have been up to date. It remembers one
 * commit index and when it was current, and advances to that time once the index is applied. Newer
 * commit indexes are ignored meanwhile; otherwise a member that always lags slightly would never
 * appear to catch up. */
void replica_update_staleness(struct node *n)
{
    struct age *a = &n->state.replica->age;
    uint64_t applied = n->machine.applied_index;
    if (a->due.at_ms && a->due.index <= applied) {
        a->known_ms = a->due.at_ms;
        a->due.at_ms = 0;
    }
    if (a->due.at_ms)
        return;
    struct raft_known k = raft_known(n->state.replica->raft);
    if (k.at_ms > a->known_ms && k.index <= applied)
        a->known_ms = k.at_ms;
    else if (k.at_ms > a->known_ms)
        a->due = k;
}

/* ---- stalls ---- */

/* Limits on a follower's staleness, in units of stall_unit_ms. A follower is "behind" if its state
 * is more than BEHIND units old. It is "stalled" if its state is more than STALLED units old and it
 * has been behind for BEHIND units. The second condition gives it time to catch up after an
 * election or a process pause. */
enum { BEHIND = 2, STALLED = 5 };

static int64_t stall_unit_ms(const struct node *n)
{
    return n->params.election_timeout_ms > 1000 ? n->params.election_timeout_ms : 1000;
}

/* True if this member's state lags the cluster's by more than the limit BEHIND. A leader can lag
 * too: if its disk is slow, its followers can commit entries that it has not stored and cannot
 * apply yet. */
static bool is_behind(const struct node *n)
{
    const struct replica *r = n->state.replica;
    const struct age *a = &r->age;
    int64_t before_ms = loop_lasting_ms() - BEHIND * stall_unit_ms(n);
    if (replica_is_leader(n))
        return a->due.at_ms && a->due.at_ms < before_ms && a->due.index > r->update.commit_index;
    return !a->known_ms || a->known_ms < before_ms;
}

bool replica_is_stalled(const struct node *n)
{
    return n->state.replica->age.stalled && is_behind(n);
}

/* Updates whether this member is stalled, which means that it cannot keep up with the leader's log.
 * A member without a leader never counts as stalled. It keeps serving its state, because the other
 * members might have nothing newer. */
void replica_check_for_stall(struct node *n)
{
    struct age *a = &n->state.replica->age;
    int64_t now = loop_lasting_ms(), unit = stall_unit_ms(n);
    bool was = a->stalled;
    replica_update_staleness(n);
    if (!is_behind(n) || (was ? cluster_is_leaderless(n) : !replica_leader_id(n))) {
        a->behind_ms = 0;
        a->stalled = false;
    } else if (!a->behind_ms) {
        a->behind_ms = now;
    } else if (now - a->behind_ms >= BEHIND * unit) {
        a->stalled = was || now - (a->known_ms ? a->known_ms : a->behind_ms) >= STALLED * unit;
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
    return replica_is_leader(n) || n->state.replica->age.known_ms ||
           replica_has_applied_known_commit(n);
}

/* ---- the age ---- */

/* Estimates the state's staleness after startup, before any leader has reported a commit index. The
 * estimate is the time since the newest write, when the state was certainly up to date. */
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
    if (a->turn_ms == turn)
        return a->age_ms;
    a->turn_ms = turn;
    replica_update_staleness(n);
    int64_t now = loop_lasting_ms();
    if (n->state.replica->cluster.alone && n->state.replica->update.role == RAFT_LEADER)
        /* If this member is the only voter, its state is never stale: no client can have seen an
         * entry that this member has not applied. */
        a->age_ms = 0;
    else if (!a->known_ms)
        a->age_ms = since_last_write(n);
    else
        a->age_ms = now > a->known_ms ? now - a->known_ms : 0;
    return a->age_ms;
}

bool replica_is_caught_up(struct node *n)
{
    return n->state.replica->age.known_ms &&
           replica_staleness_ms(n) < n->params.election_timeout_ms / 2;
}
