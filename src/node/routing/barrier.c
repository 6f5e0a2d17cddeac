/* Makes a request wait for a read index when routing it by an outdated region table could violate
 * its consistency level. A member that is restarting or lagging may have an old table, or none, and
 * cannot detect that from its own state.
 *
 * Forwarded requests normally do not wait: the other region routes them again, and forwarding must
 * keep working while this region has no leader. */
#include "node/routing/routing_int.h"

struct barrier {
    struct work work;
    void (*resume)(struct call *call);
};

void routing_set_caught_up_flag_if_ready(struct node *n)
{
    struct federation *f = n->state.federation;
    f->caught_up = f->caught_up || (!transfer_is_loading_snapshot(n) && replica_is_caught_up(n));
}

void routing_reset_before_load(struct node *n)
{
    n->state.federation->caught_up = false;
    n->state.federation->push_token_revision = 0;
}

/* True if this member's state is older than the read allows, so that the read must wait for a read
 * index. Returns false if there is no leader, because the read is then rejected at once. */
static bool bounded_needs_leader(struct call *call)
{
    return call->bounded && !call_is_within_max_staleness(call) && replica_leader_id(call->node);
}

/* True if a draft action or rollback names a revision that this member has not applied yet.
 * Revisions differ between regions, so this member must translate the revision for the home region
 * before it forwards the request. It can do that only once it has applied the revision. */
static bool names_unapplied_revision(const struct call *call)
{
    const struct change_set *c = call->rest ? call->rest->change : NULL;
    return c && call->node->machine.regions &&
           (c->draft ? c->draft->revision : c->revision) > kv_revision(call->node->machine.kv);
}

bool routing_may_need_read_index(const struct call *call)
{
    if (call->regional && call->regional->past_barrier)
        return false;
    return !call->node->state.federation->caught_up ||
           routing_requested_consistency_level(call) >= CONSISTENCY_HOME || call->bounded ||
           session_token_has_newer_region_table(call) || names_unapplied_revision(call);
}

static bool barrier_needed(const struct routing_call_state *probe)
{
    struct call *call = probe->call;
    struct node *n = call->node;
    enum consistency level = routing_requested_consistency_level(call);
    bool forwarded =
        probe->forwardable &&
        region_get_key_placement(n->machine.regions, probe->key).may == REGION_ELSEWHERE;
    if (forwarded)
        return names_unapplied_revision(call);
    if (call->regional && call->regional->from_here)
        return false;
    /* Our region table may be outdated, and a newer one may give the key another home region or
     * replicate it to more regions. So wait for a read index if the read asks for home consistency,
     * or if this member is staler than the read allows. */
    if (probe->reads && (level == CONSISTENCY_HOME || bounded_needs_leader(call)))
        return true;
    routing_set_caught_up_flag_if_ready(n);
    bool starting = !n->state.federation->caught_up;
    /* An outdated region table rarely matters for a key that is already shared between regions.
     * Wait for a read index in only two cases:
     * - A GLOBAL_QUORUM request arrives while this member is still starting. After startup such a
     *   request need not wait, because the region table is checked again when the other regions'
     *   votes arrive.
     * - The key's prefix rule is changing, and the session token refers to a newer region table. */
    if (probe->key.len)
        return (starting && level == CONSISTENCY_GLOBAL) ||
               (probe->arriving && session_token_has_newer_region_table(call));
    /* Our region table shows the key as region-local, but a newer table may replicate it. Wait if
     * the request needs strong consistency, or if there is a sign that our table is old. */
    return level >= CONSISTENCY_HOME || session_token_has_newer_region_table(call) ||
           (starting && (!probe->reads || level == CONSISTENCY_SESSION));
}

static void leave_barrier(struct call *call)
{
    call->node->state.federation->n_at_barrier--;
}

static void on_read_index(struct call *call, enum err e)
{
    struct barrier *b = (struct barrier *)call->work;
    leave_barrier(call);
    call_pop_work_item(call, &b->work);
    if (e == ERR_TIMEOUT && call_requires_global_quorum(call) && call->node->machine.regions)
        /* Report that the global quorum is unreachable, not a timeout. The request has certainly
         * not run, while ERR_TIMEOUT would tell the client that its write may have taken effect. */
        e = ERR_QUORUM_UNREACHABLE;
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    call->node->state.federation->caught_up = true;
    if (call->rest)
        call_prepare_rest(call);
    b->resume(call);
}

bool routing_await_read_index_if_needed(const struct routing_call_state *probe,
                                        void (*resume)(struct call *call))
{
    static const struct work_ops ops = { .read = on_read_index, .gone = leave_barrier };
    struct call *call = probe->call;
    struct node *n = call->node;
    struct federation *f = n->state.federation;
    if (!barrier_needed(probe))
        return false;
    if (!cluster_auth_is_loaded(n) || cluster_is_catching_up_after_join(n)) {
        call_end(call, ERR_UNHEALTHY);
        return true;
    }
    /* Skip the wait for a caller with invalid credentials. It will be rejected later, regardless of
     * the region table. */
    if (login_set_request_author(call, &(struct request){ .type = REQUEST_TXN }) != ERR_OK ||
        replica_can_skip_read_index(n))
        return false;
    call->waiter.needs_leader |= call->bounded;
    if (waiter_must_fail_for_lack_of_leader(n, &call->waiter)) {
        call_end(call, ERR_NO_LEADER);
    } else if (f->n_at_barrier >= (size_t)n->params.pending_max) {
        call_end(call, ERR_TOO_MANY_REQUESTS);
    } else {
        struct barrier *b = ARENA_NEW(&call->arena, struct barrier);
        b->resume = resume;
        routing_get_call_state(call)->past_barrier = true;
        f->n_at_barrier++;
        call_push_work_item(call, &b->work, &ops);
        forward_await_read_index(n, &call->waiter, 0);
    }
    return true;
}
