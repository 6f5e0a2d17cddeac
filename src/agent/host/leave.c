/* Deregisters the services and the node when the agent stops. */
#include "agent/host/host_int.h"

#define LEFT_BODY "{\"Status\":\"critical\",\"Output\":\"Agent has stopped\"}"

static void on_left(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    if (!r || r->status != 200 || !a->sync.left)
        AGENT_LOG("cannot deregister the node, which will turn critical: %s",
                  agent_sync_describe_failure(a, x, r));
    else if (maintenance_is_on_anywhere(a))
        AGENT_LOG("node \"%.*s\" stays in the catalog as critical, to keep its maintenance state",
                  SPAN_ARG(a->node));
    else if (a->sync.keeps_node)
        AGENT_LOG("node \"%.*s\" stays in the catalog as critical, because removing it needs a "
                  "quorum",
                  SPAN_ARG(a->node));
    else
        AGENT_LOG("node \"%.*s\" is deregistered, with its services and sessions",
                  SPAN_ARG(a->node));
    loop_stop(a->loop);
}

void agent_give_up_leaving(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    on_left(x, r);
    a->sync.left = true;
}

/* Handles the response to deregistering the node. After a server error, such as a quorum that was
 * just lost, shutdown continues and leaves the node registered. */
static void on_node_removed(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    if (!r || r->status < 500) {
        on_left(x, r);
        return;
    }
    a->sync.keeps_node = true;
    a->sync.left = false;
    agent_schedule_catalog_sync(a);
}

static void on_last_checks(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    const struct jdoc *checks = agent_sync_read_body(a, r, true);
    if (!checks) {
        agent_give_up_leaving(x, r);
        return;
    }
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        bool hidden = e->is.kind == CONSUL_IS_SERVICE && !e->seen && e->is.token.len;
        e->list_due = hidden ? LIST_CHECKS : LIST_NOTHING;
    }
    maintenance_reconcile_with_catalog(a, r, checks);
    maintenance_end_or_resend(a, NULL);
    agent_schedule_catalog_sync(a);
}

/* Returns the next registration that needs a request during shutdown, or NULL. The order is:
 * - Services that must still be read from the cluster. These come first because each read saves the
 *   agent's registrations to disk, which must happen before any registration is removed.
 * - Provisional maintenance changes that must be sent again.
 * - Services to deregister, except those in maintenance mode.
 *
 * If `node_stays` is false, the whole node will be deregistered, which removes its services too.
 * The last step then covers only the services that have their own ACL token, because the agent's
 * token may not be allowed to remove those. */
static struct agent_registration *next_to_leave(const struct agent *a, bool node_stays)
{
    for (size_t i = 0; i < a->entries.n; i++)
        if (a->entries.items[i]->list_due && !a->entries.items[i]->gone)
            return a->entries.items[i];
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        if (e->is.provisional && e->unsent && !e->refused)
            return e;
    }
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        if (e->is.kind == CONSUL_IS_SERVICE && (node_stays || e->is.token.len) &&
            !(e->gone && e->refused) && !maintenance_find_registration(a, e->is.id))
            return e;
    }
    return NULL;
}

/* Deregisters the services and the node at shutdown. A service in maintenance mode stays
 * registered, because deregistration would end the maintenance.
 *
 * The node stays registered if it or any of its services is in maintenance mode, or if there is no
 * quorum. It is then marked critical instead. */
void agent_leave(struct agent *a)
{
    bool stays = maintenance_is_on_anywhere(a) || a->sync.lacks_quorum || a->sync.keeps_node;
    struct agent_registration *e = a->reachable ? next_to_leave(a, stays) : NULL;
    if (!a->joined) {
        a->sync.left = true;
        loop_stop(a->loop);
    } else if (!a->sync.leaving) {
        a->sync.leaving = true;
        agent_sync_send_request_to_server(a, "GET",
                                          agent_sync_build_url_path(a, NODE_CHECKS_PATH, a->node),
                                          a->token, SPAN_NONE, on_last_checks);
    } else if (e) {
        if (e->is.kind == CONSUL_IS_SERVICE && !e->list_due)
            agent_registration_remove(e);
        agent_sync_send_registration(e);
    } else {
        a->sync.left = true;
        a->sync.keeps_node = stays;
        agent_sync_send_request_to_server(
            a, "PUT", stays ? SPAN(ALIVE_PATH) : SPAN("catalog/deregister"), a->token,
            stays ? SPAN(LEFT_BODY) : agent_sync_node_body(a, false),
            stays ? on_left : on_node_removed);
    }
}
