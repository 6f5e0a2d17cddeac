/* Tracks how stale this member's state may be: the time since the last moment at which it is known
 * to have applied every committed entry. */
#include "node/replica/replica_int.h"

/* Updates the time at which this member was last up to date. It waits for one commit index to be
 * applied before it tracks a newer one, so a member that always lags slightly reports a small age
 * instead of never appearing to catch up. */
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

/* Estimates the age after a start, before any leader has reported a commit index. The state was up
 * to date when its newest write was made. */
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
        a->age_ms = 0; /* a sole leader is never stale: no client has seen an unapplied entry */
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
