/* The leader's cleanup of the service registry, run each second. It hides and later removes
 * instances that have been critical for too long, removes dead nodes, and deletes old tombstones.
 * It also stores a hash of each namespace's list of services. Storing a new hash wakes the blocking
 * queries on that list. */
#include "node/identity/identity.h"
#include "node/registry/partition.h"

enum {
    HOUSEKEEPING_SCANS = 5000,  /* instances scanned per tick */
    HOUSEKEEPING_WRITES = 100,  /* maximum writes per tick */
    HOUSEKEEPING_GAP_MS = 5000, /* a longer time between two rounds counts as an outage */
};

struct round {
    struct node *node;
    struct catalog_write_context scope;
    int64_t contact_ms, watched_ms;
    int writes;
};

/* Proposes to remove the instance if its host has been dead for too long. Returns true if so. */
static bool reap(struct round *r, const struct catalog_instance *i)
{
    struct node *n = r->node;
    int64_t after_ms = n->params.dead_node_timeout_s * 1000;
    struct txn t;
    if (!after_ms ||
        catalog_build_reap_txn(&r->scope, i, after_ms, r->watched_ms, r->contact_ms, &t) !=
            ERR_OK ||
        !t.n_ops || replica_propose_txn(n, &t) != ERR_OK)
        return false;
    r->writes++;
    if (!i->service) {
        replica_add_to_metric_on_commit(n, &n->metrics.dead_nodes_removed, 1);
        replica_log_on_commit(n, SLOG_INFO, "removed a dead node", "node=%s",
                              slog_quote(arena_text(&n->turn, i->agent->text)));
    }
    return true;
}

/* Returns how long this member has been cleaning up as the leader without an interruption, such as
 * a lost quorum, a suspended machine or a step of the clock. */
static int64_t note_round(struct node *n, int64_t now_ms)
{
    struct registry *d = n->state.registry;
    if (d->rounds.term != n->header.term || now_ms < d->rounds.last_ms ||
        now_ms - d->rounds.last_ms > HOUSEKEEPING_GAP_MS)
        d->rounds.first_ms = now_ms;
    d->rounds.term = n->header.term;
    d->rounds.last_ms = now_ms;
    return now_ms - d->rounds.first_ms;
}

static void retire(void *context, const struct catalog_instance *i)
{
    struct round *r = context;
    struct txn t;
    if (r->writes == HOUSEKEEPING_WRITES)
        return; /* This tick's write limit is reached, so leave the instance to the next scan. */
    r->scope.ns = catalog_agent_namespace(i->agent);
    r->scope.agent = i->agent->text;
    if (reap(r, i))
        return;
    if (catalog_build_expire_instance_txn(&r->scope, i, r->contact_ms, &t) == ERR_OK && t.n_ops)
        r->writes += replica_propose_txn(r->node, &t) == ERR_OK;
}

/* Proposes a new hash for each namespace whose list of services has changed. To avoid duplicate
 * proposals, it then does nothing until that write is applied or a second has passed. */
void registry_propose_list_hashes(struct node *n)
{
    struct registry *d = n->state.registry;
    if (!d->lists_due || loop_now_ms(n->loop) < d->lists_again_ms)
        return;
    struct txn t = { .arena = &n->turn };
    d->lists_due = false;
    catalog_add_list_hashes(d->catalog, &t);
    if (!t.n_ops)
        return;
    d->lists_again_ms = loop_now_ms(n->loop) + NODE_TICK_MS;
    d->lists_due = replica_propose_txn(n, &t) != ERR_OK;
}

void registry_sync_consul_indexes(struct node *n)
{
    struct txn t = { .arena = &n->turn };
    if (!registry_get_catalog_if_ready(n) || !replica_leader_id(n))
        return;
    catalog_build_index_sync_txn(n->state.registry->catalog, &t);
    if (t.n_ops && replica_propose_txn(n, &t) != ERR_OK)
        slog(SLOG_DEBUG, "cannot realign the indexes of queries", "count=%zu", t.n_ops);
}

void registry_mark_service_list_hashes_stale(struct node *n)
{
    struct registry *d = n->state.registry;
    const struct catalog_invalidated_query *touched;
    size_t count = catalog_get_blocking_queries_to_wake(d->catalog, &touched);
    for (size_t i = 0; i < count; i++) {
        d->lists_due = d->lists_due || touched[i].service.len;
        if (touched[i].lists)
            d->lists_again_ms = 0;
    }
}

void registry_purge_expired_instances_step(struct node *n)
{
    struct registry *d = n->state.registry;
    struct round r = { .node = n,
                       .scope = { .catalog = d->catalog,
                                  .kv = n->machine.kv,
                                  .now_ms = loop_wall_ms(n->loop),
                                  .arena = &n->turn } };
    struct txn t;
    /* Keep the tombstones of deregistered instances while any member may still hold provisional
     * writes, which it accepted without a quorum. Without the tombstone, merging an older
     * provisional registration would bring the instance back. */
    bool keeps_tombstones = registry_any_may_be_provisional(n);
    /* While provisional writes may remain, keep the revocation records of expired tokens. A merge
     * needs them to check whether the writer's token was revoked before it expired. */
    revocations_keep_expired(n, keeps_tombstones);
    d->lists_due = true;
    if (!replica_clock_is_trusted(n))
        return;
    r.contact_ms = registry_all_reachable_for_ms(n);
    r.watched_ms = note_round(n, r.scope.now_ms);
    catalog_visit_instances(d->catalog, &d->retired, HOUSEKEEPING_SCANS, retire, &r);
    if (keeps_tombstones)
        return;
    catalog_build_txn_to_purge_tombstones(&r.scope, &t);
    if (t.n_ops && replica_propose_txn(n, &t) != ERR_OK)
        slog(SLOG_DEBUG, "cannot purge old service tombstones; will retry", "count=%zu", t.n_ops);
}
