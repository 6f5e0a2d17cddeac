/* Enforces session tokens and consistency levels for reads that are never forwarded to another
 * region. These are subscriptions, etcd watches, xDS, the APIs of flagd, Vault, Consul and Eureka,
 * and REST views of local data such as the timeline.
 *
 * Such a read waits until this region has applied everything that the session has seen, or is
 * rejected. Reads also wait or are rejected while a new region is still receiving its initial copy
 * of the data.
 *
 * A region that has been removed answers most of them with region_absent. An etcd watch whose range
 * starts before a shared prefix is exempt: it reports the shared keys as they arrive in a joining
 * region, and as deleted in a removed one. */
#include "api/rest/access/can_i.h"
#include "api/rest/admin/search.h"
#include "api/rest/push/push.h"
#include "api/rest/service/mesh.h"
#include "core/keys/keys.h"
#include "node/routing/routing_int.h"
#include "wire/websocket/websocket.h"

/* A message of a watch stream that arrived while the stream was waiting. */
struct held_message {
    struct held_message *next;
    struct span bytes;
};

struct local_read {
    struct span key, range_end;
    void (*go_on)(struct call *call);
    struct held_message *first, **end;
};

static bool demands_consistency(const struct call *call)
{
    return call_has_session_token(call) || call_has_max_staleness(call) ||
           routing_requested_consistency_level(call) >= CONSISTENCY_HOME;
}

static bool awaits_copy(const struct call *call, struct span key)
{
    return region_key_awaits_initial_sync(call->node->machine.region, key);
}

/* True if this region has been removed from the federation. Its copy of the shared data is then
 * unusable: the copy has been deleted or, after a forced removal, is no longer updated. */
static bool is_removed(const struct call *call)
{
    return region_get_key_placement(call->node->machine.regions, HOME_KEY).may == REGION_ABSENT;
}

/* Records in `x` which replication groups a key range belongs to. Leaves the routing key x->key
 * empty, so that the read is not forwarded to another region. */
static void classify(struct routing_call_state *x, struct span key, struct span range_end)
{
    /* Set a placeholder key. If x->key were empty, the session tracking below would copy `key` into
     * the call's arena. On a long-lived watch stream, these copies would pile up. */
    x->key = HOME_KEY;
    x->groups = x->absent = 0;
    x->arriving = x->incomplete = x->unopened = x->homed_elsewhere = false;
    x->homed_here = x->has_no_home = x->home_in_transit = false;
    session_record_access_to_key_range(x, key, range_end);
    x->key = SPAN_NONE;
}

/* True if the keys look region-local, but may be shared according to a newer region table that this
 * member has not applied. */
static bool table_is_outdated(const struct routing_call_state *x)
{
    return x->arriving ||
           (!x->groups && !x->absent && session_token_has_newer_region_table(x->call));
}

static bool awaits_home(const struct routing_call_state *x)
{
    return routing_requested_consistency_level(x->call) == CONSISTENCY_HOME &&
           (x->home_in_transit ||
            (x->homed_here && region_home_lease_state(x->call->node) == REGION_LEASE_AWAITED));
}

static bool is_ready(struct routing_call_state *x)
{
    return !table_is_outdated(x) && !awaits_home(x) && session_can_skip_wait_for_replication(x);
}

/* Checks that this region can serve the read with the requested consistency. If not, rejects the
 * call and returns false. */
static bool check(struct routing_call_state *x)
{
    if (table_is_outdated(x))
        call_end(x->call, x->arriving ? ERR_REGION_JOINING : ERR_SESSION_NOT_READY);
    else if (routing_requested_consistency_level(x->call) == CONSISTENCY_GLOBAL &&
             (x->groups || x->absent))
        routing_reject_call(x->call, ERR_BAD_REQUEST,
                            "GLOBAL_QUORUM is not available for watches, xDS and flagd's API");
    else if (x->home_in_transit && awaits_home(x))
        call_end(x->call, ERR_REGION_MOVING);
    else
        return session_check_region_is_fresh_enough(x);
    return false;
}

/* True if a waiting read can proceed. Its key range is classified again first, because the region
 * table may have changed during the wait. */
static bool has_become_ready(struct routing_call_state *x)
{
    classify(x, x->local_read->key, x->local_read->range_end);
    return is_ready(x);
}

static void wait_until_ready(struct routing_call_state *x, struct span key, struct span range_end,
                             void (*go_on)(struct call *call),
                             void (*then)(struct routing_call_state *x))
{
    struct arena *arena = &x->call->arena;
    struct local_read *r = x->local_read = ARENA_NEW(arena, struct local_read);
    *r = (struct local_read){ arena_copy(arena, key), arena_copy(arena, range_end), go_on, NULL,
                              &r->first };
    routing_wait_until(x, has_become_ready, SESSION_WAIT_MS, then);
}

static void check_and_resume(struct routing_call_state *x)
{
    classify(x, x->local_read->key, x->local_read->range_end);
    if (!check(x))
        return;
    x->groups = x->anonymous ? 0 : x->groups;
    x->anonymous = false;
    x->local_read->go_on(x->call);
}

bool routing_defer_read_if_stale(struct call *call, void (*resume)(struct call *call))
{
    enum err e = call->method ? ERR_OK : federation_hooks.head(call, &call->http);
    if (e != ERR_OK) {
        call_end(call, e);
        return true;
    }
    bool checked = demands_consistency(call) || awaits_copy(call, HOME_KEY) || is_removed(call);
    if (!checked || (!call_vault(call) && !routing_caller_is_authenticated(call)))
        return false;
    if (is_removed(call)) {
        call_end(call, ERR_REGION_ABSENT);
        return true;
    }
    struct routing_call_state *x = routing_get_call_state(call);
    /* An unauthenticated caller gets no session token. A Vault request can still be unauthenticated
     * here, because its Vault token is checked later. */
    x->anonymous = !routing_caller_is_authenticated(call);
    x->reads = !call_vault(call);
    wait_until_ready(x, HOME_KEY, SPAN_NONE, resume, check_and_resume);
    return true;
}

/* Checks that this region's data is recent enough for an xDS stream. If not, rejects the call and
 * returns false. It does not wait for the region to catch up, because xDS clients reconnect by
 * themselves. */
bool routing_check_xds_consistency(struct call *call)
{
    if (!demands_consistency(call) || !routing_caller_is_authenticated(call))
        return true;
    struct routing_call_state *x = routing_get_call_state(call);
    x->reads = true;
    classify(x, HOME_KEY, SPAN_NONE);
    return check(x);
}

/* ---- REST ---- */

static bool is_shared_topic(const struct push_message *m)
{
    return m->topic == PUSH_OF_CONFIGS || m->topic == PUSH_OF_DRAFTS || m->topic == PUSH_OF_FLAGS;
}

/* True if the request may subscribe to configs or drafts. Regions share configs and drafts, so such
 * a request needs its session token checked.
 *
 * A new WebSocket always counts as subscribing, because its later messages cannot carry a session
 * token. An SSE stream that opens without a subscription does not count. It subscribes later with a
 * POST, and that POST carries its own token. */
static bool subscribes_to_shared_keys(const struct call *call)
{
    const struct push_message *m = call->rest->push;
    if (call->rest->route == ROUTE_SUBSCRIBE && ws_wanted(&call->http))
        return true;
    return m->ask == PUSH_SUBSCRIBE && is_shared_topic(m);
}

static bool reads_own_keys(const struct call *call)
{
    int route = call->rest->route;
    if (route == ROUTE_SUBSCRIBE || route == ROUTE_SAY)
        return subscribes_to_shared_keys(call);
    return route == ROUTE_TIMELINE || route == ROUTE_SEARCH || route == ROUTE_CAN_I ||
           route == ROUTE_WHO_CAN || route == ROUTE_ME || route == ROUTE_SINK_FEED ||
           route == ROUTE_MESH || route == ROUTE_MESH_TRUST || route == ROUTE_MESH_EXPLAIN;
}

/* True if the request's query string subscribes to configs or drafts, which regions share.
 *
 * A WebSocket can also open without a subscription. The result is then false, because the client
 * may want only services. Each subscribe message that it sends later is checked separately. */
static bool subscribes_by_query(const struct call *call)
{
    const struct push_message *m = call->rest->push;
    return call->rest->route == ROUTE_SUBSCRIBE && m->ask == PUSH_SUBSCRIBE && is_shared_topic(m);
}

/* True if the response would be wrong without this region's copy of the shared keys. */
static bool needs_copy(const struct call *call)
{
    const struct rest_call *c = call->rest;
    if (c->route == ROUTE_SEARCH)
        return c->search->first != SEARCH_SERVICE;
    if (c->route == ROUTE_CAN_I || c->route == ROUTE_WHO_CAN)
        return c->can_i->kind != CAN_I_SERVICE && c->can_i->kind != CAN_I_CONSUL &&
               c->can_i->kind != CAN_I_KEY;
    return c->route == ROUTE_MESH || c->route == ROUTE_MESH_EXPLAIN || subscribes_by_query(call);
}

/* True if the request needs the mesh CA, but this region deleted its copy when it left the
 * federation. (A forced removal keeps the copy.) The normal error for a missing CA would wrongly
 * advise creating one. */
static bool needs_deleted_mesh_ca(struct call *call)
{
    const struct mesh_rest_request *m = call->rest->mesh;
    if (!m || !is_removed(call) || kv_get(call->node->machine.kv, keys_prefix(KEYS_MESH_ROOT), 0))
        return false;
    return m->verb == MESH_TRUST || m->verb == MESH_CERTIFICATE ||
           ((m->verb == MESH_ADMIT || m->local) && routing_caller_is_authenticated(call));
}

static void resume_unchecked(struct routing_call_state *x)
{
    x->local_read->go_on(x->call);
}

bool routing_defer_rest_read_if_stale(struct call *call, void (*resume)(struct call *call))
{
    int route = call->rest->route;
    bool streams = rest_is_event_stream(call->rest) || route == ROUTE_SNAPSHOT;
    enum consistency level = routing_requested_consistency_level(call);
    /* Do not delay requests that routing will reject anyway: reads with a global quorum, streams
     * with home consistency, and forwarded streams. */
    if (level == CONSISTENCY_GLOBAL ||
        (streams && (level == CONSISTENCY_HOME || call->from->relayed)))
        return false;
    if (needs_deleted_mesh_ca(call)) {
        call_end(call, ERR_REGION_ABSENT);
        return true;
    }
    bool lacks_copy = needs_copy(call) && (awaits_copy(call, HOME_KEY) || is_removed(call));
    bool checked = demands_consistency(call) && (route == ROUTE_SNAPSHOT || reads_own_keys(call));
    if (!(lacks_copy || checked) || !routing_caller_is_authenticated(call))
        return false;
    if (lacks_copy && is_removed(call)) {
        call_end(call, ERR_REGION_ABSENT);
        return true;
    }
    struct routing_call_state *x = routing_get_call_state(call);
    x->reads = true;
    if (route == ROUTE_SNAPSHOT)
        wait_until_ready(x, SPAN("\0"), SPAN("\0"), resume, check_and_resume);
    else
        wait_until_ready(x, HOME_KEY, SPAN_NONE, resume,
                         route == ROUTE_SAY ? resume_unchecked : check_and_resume);
    return true;
}

bool routing_check_subscription(struct call *call)
{
    struct routing_call_state *x = call->regional;
    if (!x || !x->local_read)
        return true;
    classify(x, HOME_KEY, SPAN_NONE);
    return check(x);
}

/* ---- etcd's watches ---- */

static void hold_message(struct routing_call_state *x, struct span bytes)
{
    struct held_message *m = ARENA_NEW(&x->call->arena, struct held_message);
    m->bytes = arena_copy(&x->call->arena, bytes);
    *x->local_read->end = m;
    x->local_read->end = &m->next;
}

/* Processes the messages that arrived while the stream was waiting. If one of them starts another
 * wait, the remaining messages are queued again. */
static void replay_messages(struct routing_call_state *x)
{
    const struct local_read *r = x->local_read;
    x->local_read = NULL;
    classify(x, r->key, r->range_end);
    if (!check(x))
        return;
    for (const struct held_message *m = r->first; m && !x->call->ended; m = m->next)
        call_decode_and_dispatch(x->call, m->bytes);
}

bool routing_defer_watch_if_stale(struct call *call, const struct request *r, struct span message)
{
    bool waiting = call->regional && call->regional->local_read;
    bool lacks_copy = r->type == REQUEST_WATCH_ADD && awaits_copy(call, r->watch.key);
    if (!demands_consistency(call) && !waiting && !lacks_copy)
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    if (!x->local_read) {
        if (r->type != REQUEST_WATCH_ADD || !routing_caller_is_authenticated(call))
            return false;
        x->reads = true;
        classify(x, r->watch.key, r->watch.range_end);
        /* If too many calls are already waiting, accept or reject this watch at once. */
        if (is_ready(x) || call->node->state.federation->waiting.n >= CALLS_MAX)
            return !check(x);
        wait_until_ready(x, r->watch.key, r->watch.range_end, NULL, replay_messages);
    }
    /* Limit the total size of all messages that this stream has ever queued, because their memory
     * is freed only when the stream ends. */
    x->held_bytes += sizeof(struct held_message) + message.len;
    if (x->held_bytes > (size_t)call->node->params.request_bytes_max)
        call_end(call, ERR_SESSION_NOT_READY);
    else
        hold_message(x, message);
    return true;
}
