/* Handles requests of the Consul API: authentication, routing, read consistency and catalog
 * reads. */
#include "node/consul/consul_int.h"
#include <stdio.h>
#include "api/consul/snapshot.h"
#include "api/gateway/gateway.h"
#include "base/check.h"
#include "base/format.h"
#include "core/account/consul_token.h"
#include "core/region/table/table.h"
#include "io/cipher/cipher.h"
#include "io/tcp/hangup.h"
#include "node/audit/audit.h"

static void add_agent_headers(struct call *call, struct http_answer *a)
{
    struct node *n = call->node;
    long long revision = (long long)kv_revision(n->machine.kv);
    /* A stalled member may still know a leader, for example if it can receive but not send. */
    bool has_quorum = replica_leader_id(n) && !registry_is_provisional(n) && !replica_is_stalled(n);
    http_answer_add_header(a, CONSUL_QUORUM_HEADER, has_quorum ? SPAN("true") : SPAN("false"));
    if (cluster_can_serve_reads(n) && !auth_enabled(n->machine.auth))
        http_answer_add_header(a, CONSUL_OPEN_HEADER, SPAN("true"));
    http_answer_add_header(a, CONSUL_HISTORY_HEADER,
                           arena_format_span(&call->arena, "%llu/%lld/%lld",
                                             (unsigned long long)n->header.cluster_id,
                                             call->current ? revision : 0, revision));
}

void consul_respond(struct call *call, const struct http_answer *a)
{
    struct http_answer complete = *a;
    if (consul_of(call)->agent_node.len)
        add_agent_headers(call, &complete);
    if (consul_of(call)->call.pretty && a->body.len &&
        span_is(a->headers[0].value, "application/json"))
        consul_respond_with_pretty_json(call, &complete);
    else
        call_answer_http(call, &complete);
}

void consul_respond_error(struct call *call, enum err e)
{
    call_refuse(&consul_of(call)->request, e);
}

/* ---- authorization ---- */

static bool may_read(void *context, struct span ns, struct span service)
{
    const struct consul_query *q = context;
    return registry_authorize_read(&q->request, catalog_escape_name(ns, &q->owner->node->turn),
                                   service);
}

/* As in Consul, a caller who may register an instance can also read it back. */
static bool may_read_record(void *context, struct span key)
{
    const struct consul_query *q = context;
    return call_may_access_list_item(&q->request, call_acl_resource_for_key(CALL_READ, key)) ||
           call_may_access_list_item(&q->request, call_acl_resource_for_key(CALL_PUT, key));
}

enum err consul_reserve_response_memory(void *query, size_t bytes)
{
    const struct consul_query *q = query;
    return call_reserve_response_memory(q->owner, q->earlier_bytes + bytes);
}

/* ---- responses ---- */

static size_t members_of(struct node *n, struct consul_member *out, size_t *self)
{
    size_t count = 0;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct member *m = &replica_members(n)->members[i];
        struct consul_member *to = &out[count];
        if (!registry_member_to_catalog_node(n, i, &n->turn, &to->place))
            continue;
        to->leads = m->id == replica_leader_id(n);
        to->alive = m->id == n->header.member_id || peers_connected(n, m->id);
        if (m->id == n->header.member_id)
            *self = count;
        count++;
    }
    return count;
}

/* Reserves memory for a catalog response. Also limits its size, so that encoding it cannot occupy
 * the core thread for too long. */
static enum err charge_catalog_response(void *query, size_t bytes)
{
    enum { CORE_THREAD_BYTES_MAX = 64 << 20 };
    return bytes > CORE_THREAD_BYTES_MAX ? ERR_ANSWER_TOO_LARGE
                                         : consul_reserve_response_memory(query, bytes);
}

struct consul_view consul_catalog_view_for_caller(struct consul_query *q, const struct catalog *c)
{
    return (struct consul_view){ .catalog = c,
                                 .agent = q->agent,
                                 .datacenter = consul_get_query_datacenter(q),
                                 .regions = registry_remote_catalogs(q->owner->node),
                                 .may_read = !q->request.auth_enabled ? NULL : may_read,
                                 .may_read_record = may_read_record,
                                 .charge = charge_catalog_response,
                                 .context = q };
}

void consul_encode_catalog_response(struct consul_query *q, const struct catalog *c,
                                    struct buf *body, struct http_answer *out)
{
    struct node *n = q->owner->node;
    struct consul_member members[RAFT_MEMBERS_MAX];
    struct consul_view view = consul_catalog_view_for_caller(q, c);
    view.members = members;
    view.first_attempt = q->call.op == CONSUL_AGENT_MEMBERS; /* too short for the worker thread */
    view.n_members = members_of(n, members, &view.self);
    consul_build_read_response(&q->call, &view, body, &q->owner->arena, out);
}

static struct span decimal(struct call *call, uint64_t value)
{
    char text[24];
    int n = snprintf(text, sizeof(text), "%llu", (unsigned long long)value);
    return arena_copy(&call->arena, span_of(text, (size_t)n));
}

void consul_add_meta_headers(struct consul_query *q, uint64_t index, struct http_answer *a)
{
    static const char *const words[] = { "leader", "stale", "consistent" };
    struct node *n = q->owner->node;
    int64_t age_ms = consul_find_remote_catalog(q) ? consul_find_remote_catalog(q)->age_ms
                     : q->too_stale                ? 0
                                                   : replica_staleness_ms(n);
    enum consul_consistency mode =
        q->call.leader || q->too_stale ? CONSUL_DEFAULT : q->call.consistency;
    http_answer_add_header(a, "x-consul-index", decimal(q->owner, index));
    http_answer_add_header(a, "x-consul-knownleader",
                           replica_leader_id(n) ? SPAN("true") : SPAN("false"));
    http_answer_add_header(a, "x-consul-lastcontact", decimal(q->owner, (uint64_t)age_ms));
    /* Report a read of another region's catalog as stale, because it is served from a local copy.
     * Also report a default-consistency read as stale if this member has no leader or lags behind
     * the leader. */
    bool lags =
        !replica_leader_id(n) || q->request.barrier_skipped || age_ms >= replica_lag_limit_ms(n);
    bool is_stale = consul_query_is_for_other_region(q) || (mode == CONSUL_DEFAULT && lags);
    if (q->call.kind == CONSUL_STATE)
        http_answer_add_header(a, "x-consul-effective-consistency",
                               span_text(words[is_stale ? CONSUL_STALE : mode]));
}

uint64_t consul_clamp_remote_index(const struct consul_query *q, const struct catalog *c,
                                   uint64_t index)
{
    const struct node *n = q->owner->node;
    if (c == registry_get_catalog_if_ready(n))
        return index;
    uint64_t limit =
        catalog_blocking_query_index(c, q->call.name_space, SPAN_NONE, kv_revision(n->machine.kv));
    int64_t loaded = consul_op_looks_up_one_service(q->call.op)
                         ? 0
                         : registry_remote_catalogs(n)->loaded_revision;
    uint64_t least = catalog_blocking_query_index(c, q->call.name_space, SPAN_NONE, loaded);
    index = index > least ? index : least;
    return index < limit ? index : limit;
}

static uint64_t index_for_client(const struct consul_query *q, const struct catalog *c)
{
    uint64_t index = consul_clamp_remote_index(q, c, consul_compute_response_index(&q->call, c));
    return consul_keep_index_monotonic(index, q->call.index);
}

/* ---- blocking queries ---- */

bool consul_query_result_has_changed(const struct consul_query *q, const struct catalog *c)
{
    if (q->call.kind == CONSUL_KEYS)
        return q->unready_ms || consul_query_keys_may_have_changed(q);
    if (consul_datacenter_is_gone(q))
        return true;
    return c && (q->call.kind != CONSUL_STATE ||
                 !consul_client_is_up_to_date(&q->call, c, index_for_client(q, c), q->reads_nodes));
}

/* Records that a client has read the catalog. The first read also arranges that all blocking
 * queries are woken the next time that a member raises X-Consul-Index.
 *
 * A member raises the index after the catalog node of a cluster member has changed, and blocking
 * queries must then wake. This member normally knows that because it saw the change. But the change
 * may have happened just before this member started, with the index yet to be raised. */
static void record_catalog_read(struct node *n)
{
    if (!n->state.consul->catalog_was_read)
        n->state.consul->member_change_revision = kv_revision(n->machine.kv);
    n->state.consul->catalog_was_read = true;
}

/* Answers a catalog read, or blocks it until the result changes. If the client's index is ahead of
 * this member's, waits briefly for the member to catch up. */
static void read_catalog(struct consul_query *q, const struct catalog *c)
{
    uint64_t index = index_for_client(q, c);
    bool behind = consul_client_has_seen_newer_index(index, q->call.index);
    int64_t wait_ms =
        q->call.wait_ms + q->call.wait_ms / 16 *
                              (int64_t)(prng_below(&q->owner->node->state.consul->prng, 256)) / 256;
    record_catalog_read(q->owner->node);
    if (behind)
        wait_ms = consul_remaining_catch_up_wait_ms(q);
    q->reads_nodes =
        !q->request.auth_enabled || (q->call.blocks && may_read(q, q->call.name_space, SPAN_NONE));
    if (!q->call.blocks || q->request.timed_out ||
        (behind ? wait_ms <= 0 : !consul_client_is_up_to_date(&q->call, c, index, q->reads_nodes)))
        consul_respond_from_catalog(q, c);
    else
        consul_wait_for_catalog_change(q, c, wait_ms);
}

/* ---- agent endpoints ---- */

static struct span header_of(const struct http_answer *a, const char *name)
{
    for (size_t i = 0; i < a->header_count; i++)
        if (span_is(a->headers[i].name, name))
            return a->headers[i].value;
    return SPAN_NONE;
}

/* True if the caller may read the instance named by `item`, which is "SERVICE/ID". Only the
 * permission on the instance's key is checked; the instance need not be registered. */
static bool may_read_item(struct consul_query *q, struct span item)
{
    struct arena *turn = &q->owner->node->turn;
    const uint8_t *slash = memchr(item.data, '/', item.len);
    struct span service, id;
    if (!slash)
        return false;
    size_t len = (size_t)(slash - item.data);
    return http_decode(span_of(item.data, len), false, turn, &service) == ERR_OK &&
           http_decode(span_from(item, len + 1), false, turn, &id) == ERR_OK &&
           may_read_record(
               q,
               registry_instance_acl_resource(SPAN(CATALOG_NS), service, q->agent, id, turn).key);
}

/* Tells `confman agent` which of its instances the caller may read. `list` names the instances,
 * separated by commas. Returns the readable ones, or "*" for all, as the value of
 * CONSUL_READABLE_HEADER. */
static struct span select_readable(struct consul_query *q, struct span list)
{
    struct arena *arena = &q->owner->arena;
    struct buf b;
    if (!q->request.auth_enabled ||
        call_may_access_list_item(
            &q->request,
            call_acl_resource_for_prefix(CALL_READ, SPAN(CATALOG_SERVICES CATALOG_NS "/"), arena)))
        return SPAN("*");
    buf_open(&b, arena->alloc);
    for (size_t i = 0, start = 0; i < list.len && i < CONSUL_READABLE_BYTES_MAX; i++) {
        if (list.data[i] != ',')
            continue;
        if (may_read_item(q, span_of(list.data + start, i - start)))
            buf_put(&b, list.data + start, i + 1 - start);
        start = i + 1;
    }
    return arena_take(arena, &b);
}

void consul_tell_agent_readable(struct consul_query *q, struct http_answer *a)
{
    struct span list;
    if (q->agent_node.len && http_header_find(&q->owner->http, CONSUL_READABLE_HEADER, &list))
        http_answer_add_header(a, CONSUL_READABLE_HEADER, select_readable(q, list));
}

static void read_agent(struct consul_query *q, const struct catalog *c)
{
    struct http_answer a;
    struct buf body;
    buf_open(&body, &q->owner->node->alloc);
    consul_encode_catalog_response(q, c, &body, &a);
    consul_tell_agent_readable(q, &a);
    struct span hash = header_of(&a, "x-consul-contenthash");
    if (hash.len && span_equal(hash, q->call.hash) && !q->request.timed_out)
        consul_wait_for_catalog_change(q, c, consul_remaining_blocking_wait_ms(q));
    /* Pass a read barrier before answering 404, because the instance may just have been registered
     * through another member. */
    else if (a.status != 404 || call_pass_or_await_read_barrier(&q->request, CALL_AVAILABLE))
        consul_respond(q->owner, &a);
    buf_close(&body);
}

/* Holds the query while a newly started member builds its catalog. Failing it would delay the
 * client more, because Consul clients back off after an error. */
static void wait_for_catalog(struct consul_query *q)
{
    if (q->unready_ms >= CONSUL_UNREADY_MS || q->owner->node->state.stopping) {
        consul_respond_error(q->owner, ERR_UNHEALTHY);
        return;
    }
    q->unready_ms += CONSUL_UNREADY_STEP_MS;
    consul_suspend_blocking_query(q, CONSUL_OF_NODES, SPAN_NONE, SPAN_NONE, CONSUL_UNREADY_STEP_MS);
}

/* Called when a query no longer has to wait for the catalog to be built. If it did wait, this
 * clears its timeout flag, so that the wait is not mistaken for the end of the client's own wait
 * time. */
static void end_wait_for_catalog(struct consul_query *q)
{
    if (q->unready_ms)
        q->request.timed_out = false;
    q->unready_ms = 0;
}

/* Runs a key, session or event request. Creating or reading a session first waits until the catalog
 * is ready, because it needs the session's node and checks. Renewing a session does not wait,
 * because the session could expire meanwhile. */
static void run_kv_session_or_event_request(struct consul_query *q)
{
    enum consul_op op = q->call.op;
    bool needs_catalog = op == CONSUL_SESSION_CREATE || op == CONSUL_SESSION_INFO ||
                         op == CONSUL_SESSION_LIST || op == CONSUL_SESSION_NODE;
    if (needs_catalog && !registry_get_catalog_if_ready(q->owner->node)) {
        wait_for_catalog(q);
        return;
    }
    end_wait_for_catalog(q);
    consul_handle_coordination(q);
}

static void refuse_datacenter(struct call *call, const char *text)
{
    struct http_answer a;
    consul_build_text_response(500, span_text(text), &a);
    http_answer_add_header(&a, "x-consul-index", SPAN("1"));
    http_answer_add_header(&a, "x-consul-knownleader", SPAN("false"));
    http_answer_add_header(&a, "x-consul-lastcontact", SPAN("0"));
    consul_respond(call, &a);
}

bool consul_refuse_if_datacenter_was_removed(struct consul_query *q)
{
    if (!consul_datacenter_is_gone(q))
        return false;
    refuse_datacenter(q->owner, "No path to datacenter");
    return true;
}

/* An agent's list needs the worker thread if it is large, or if its filter is expensive. */
static bool may_need_worker(struct consul_query *q, const struct catalog *c)
{
    struct consul_view view = consul_catalog_view_for_caller(q, c);
    return (q->call.filter && q->call.op != CONSUL_AGENT_MEMBERS) ||
           consul_request_is_for_large_list(&q->call, &view);
}

static void look_at_catalog(struct consul_query *q)
{
    const struct catalog *c = consul_get_catalog_for_query(q);
    if (q->call.kind == CONSUL_PREPARED && !registry_remote_catalogs(q->owner->node) &&
        registry_is_loading_remote_catalogs(q->owner->node))
        /* Treat the catalog as not ready until the other regions' catalogs are loaded, because a
         * prepared query may fail over to them. */
        c = NULL;
    if (c)
        end_wait_for_catalog(q);
    if (consul_refuse_if_datacenter_was_removed(q))
        return;
    if (!c)
        wait_for_catalog(q);
    else if (q->call.kind == CONSUL_STATE)
        read_catalog(q, c);
    else if (q->call.kind == CONSUL_PREPARED)
        consul_execute_prepared_query(q, c);
    else if (may_need_worker(q, c))
        consul_respond_from_catalog(q, c);
    else
        read_agent(q, c);
}

/* ---- calls ---- */

bool consul_enforce_max_stale(struct consul_query *q, struct call_request *request)
{
    if (q->confirming || !q->call.max_stale_ms || request->consistency != CALL_LOCAL) {
        q->confirming = false;
        return true;
    }
    q->too_stale = replica_staleness_ms(q->owner->node) > q->call.max_stale_ms;
    if (!q->too_stale)
        return true;
    q->owner->current = false;
    q->confirming = true;
    if (!call_pass_or_await_read_barrier(request, CALL_STRICT))
        return false;
    q->confirming = false;
    return true;
}

static void run(struct call_request *request)
{
    struct consul_query *q = request->context;
    consul_unregister_blocking_query(q);
    if (!consul_enforce_max_stale(q, request))
        return;
    /* Determine the caller's Consul node again, now that the catalog is ready. A local caller's
     * node is this member's address, which may have been unknown when the request arrived. */
    if (q->agent_is_tentative && registry_get_catalog_if_ready(q->owner->node)) {
        q->agent = registry_get_caller_host_ip(q->owner, &q->owner->http);
        q->agent_is_tentative = false;
    }
    if (q->call.entry)
        consul_handle_catalog_write(q->owner);
    else if (q->call.kind == CONSUL_WRITE && q->agent_is_tentative)
        consul_respond_error(q->owner, ERR_UNHEALTHY);
    else if (q->call.kind == CONSUL_WRITE)
        consul_handle_agent_write(q->owner);
    else if (q->call.kind == CONSUL_KEYS)
        run_kv_session_or_event_request(q);
    else if (q->call.kind == CONSUL_PREPARED && q->call.op != CONSUL_QUERY_EXECUTE)
        consul_handle_prepared_query_crud(q);
    else
        look_at_catalog(q);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct consul_query *q = request->context;
    q->step(q, reply);
}

/* Handles a failed request. ERR_LEASE_NOT_FOUND counts as success when destroying a session,
 * because it means that the session has ended since it was looked up. */
static void refused(struct call_request *request, enum err e)
{
    struct consul_query *q = request->context;
    struct http_answer a;
    bool condition_failed = e == ERR_PRECONDITION && q->plan.n_errors && !q->plan.n_ops;
    if (condition_failed || (q->call.op == CONSUL_CATALOG_DEREGISTER && e == ERR_LEASE_NOT_FOUND)) {
        q->step(q, NULL);
        return;
    }
    if (e == ERR_TIMEOUT && q->owner->proposed && q->owner->conn && !q->owner->ended) {
        call_refuse_http(q->owner, e, CONSUL_OUTCOME_UNKNOWN);
        return;
    }
    if (q->call.op != CONSUL_SESSION_DESTROY || e != ERR_LEASE_NOT_FOUND) {
        call_end(q->owner, e);
        return;
    }
    consul_build_json_response(SPAN("true"), &a);
    consul_respond(q->owner, &a);
}

/* Revokes the lease that was granted for a session whose creation then failed. The client cannot
 * clean up the lease itself, because it never received a session ID. */
static void revoke_unused_lease(const struct consul_query *q)
{
    struct node *n = q->owner->node;
    if (q->call.op != CONSUL_SESSION_CREATE || !q->session.lease || n->state.stopping)
        return;
    struct request r = { .type = REQUEST_LEASE_REVOKE,
                         .author = SPAN("session"),
                         .auth_revision = REQUEST_BY_NODE,
                         .lease = { .id = q->session.lease } };
    (void)!replica_propose(n, &r, NULL, 0);
    node_schedule_immediate_loop_iteration(n);
}

static void gone(struct call_request *request)
{
    revoke_unused_lease(request->context);
    consul_unregister_blocking_query(request->context);
}

static const struct call_ops query_ops = {
    .run = run, .committed = committed, .refused = refused, .gone = gone
};

static const struct call_ops session_ops = { .describe = consul_describe_session_request,
                                             .run = run,
                                             .committed = committed,
                                             .refused = refused,
                                             .gone = gone };

/* Maps Consul's consistency mode to an enum call_consistency. In the default mode, a blocking
 * catalog query needs no read index, because it waits for a change anyway. */
static enum call_consistency consistency_of(const struct consul_call *c)
{
    if (c->kind == CONSUL_LOCAL || c->consistency == CONSUL_STALE)
        return CALL_LOCAL;
    if (c->consistency == CONSUL_CONSISTENT)
        return CALL_STRICT;
    return c->blocks ? CALL_LOCAL : CALL_AVAILABLE;
}

static struct call_resource service_key(struct consul_query *q, struct span name)
{
    struct arena *arena = &q->owner->arena;
    return registry_service_acl_resource(CALL_ANYONE,
                                         catalog_escape_name(q->call.name_space, arena),
                                         catalog_escape_name(name, arena), arena);
}

/* Returns the name of the service that a request refers to through a prepared query or an instance
 * ID. Returns an empty span if there is no such service. */
static struct span find_indirect_service(struct consul_query *q)
{
    struct node *n = q->owner->node;
    struct prepared_query found;
    if (q->call.op == CONSUL_QUERY_EXECUTE)
        return prepared_query_resolve(n->machine.kv, q->call.name, &n->turn, &found) ? found.service
                                                                                     : SPAN_NONE;
    const struct catalog *c = registry_get_catalog_if_ready(n);
    const struct catalog_agent *a = c ? catalog_find_agent(c, q->call.name_space, q->agent) : NULL;
    const struct catalog_instance *i = a ? catalog_find_instance(a, q->call.name) : NULL;
    return i && i->service ? catalog_service_name(i->service, &n->turn) : SPAN_NONE;
}

/* For a lookup by prepared query or instance ID, finds the service and adds it to the request's
 * resources. The lookup then counts against that service's rate limit, like a lookup by name. */
static enum err describe_indirect_lookup(struct call_request *request)
{
    struct consul_query *q = request->context;
    if (q->owner->admitted || !limit_rates(q->owner->node->machine.limit))
        return ERR_OK;
    struct span service = find_indirect_service(q);
    if (service.len) {
        struct call_resource *both = ARENA_ARRAY(&q->owner->arena, struct call_resource, 2);
        both[0] = q->resource;
        both[1] = service_key(q, service);
        request->resources = both;
        request->n_resources = 2;
    }
    return ERR_OK;
}

static const struct call_ops indirect_lookup_ops = {
    .describe = describe_indirect_lookup, .run = run, .refused = refused, .gone = gone
};

/* Fills in q->request for a catalog lookup. The lookup needs no permission, because its result is
 * filtered to the services that the caller may read. */
static void describe_lookup(struct consul_query *q)
{
    enum consul_op op = q->call.op;
    bool servers =
        op == CONSUL_AGENT_SELF || op == CONSUL_AGENT_MEMBERS || op == CONSUL_AGENT_VERSION;
    if (consul_op_looks_up_one_service(op) || op == CONSUL_AGENT_HEALTH_NAME) {
        q->resource = service_key(q, q->call.name);
    } else if (op == CONSUL_CATALOG_DATACENTERS) {
        q->resource = call_acl_resource_for_key(CALL_ANYONE, SPAN(CATALOG_SERVICES));
    } else {
        q->resource =
            registry_acl_resource_for_lookup(q->call.name_space, SPAN_NONE, &q->owner->arena);
        q->resource.verb = servers ? CALL_USER : CALL_ANYONE;
    }
    bool status = op == CONSUL_STATUS_LEADER || op == CONSUL_STATUS_PEERS;
    /* An anonymous client that connected before the mesh CA was loaded must normally reconnect, to
     * present its mesh certificate. Do not require that for status and datacenter requests, because
     * their responses are the same for all callers. */
    const struct call *call = q->owner;
    q->request.credential_optional = (status || op == CONSUL_CATALOG_DATACENTERS) &&
                                     call->from->predates_mesh_ca && !call->from->certificate.len &&
                                     !call->caller.who && call->caller.err == ERR_OK;
}

/* Fills in q->request for a registration. The registry authorizes each instance when it writes it.
 * The service's key selects the rate limit of a catalog registration (CONSUL_REGISTRY). */
static void describe_registration(struct consul_query *q)
{
    if (q->call.entry && q->call.entry->has_service)
        q->resource = service_key(q, q->call.record.name);
    /* Require an authenticated user, because the errors of a catalog write can reveal a member's
     * address. */
    q->resource.verb = CALL_USER;
    q->request.n_resources = q->call.entry != NULL;
    q->request.writes = true;
    q->writer.call = q->owner;
    q->request.consistency = q->call.entry ? CALL_STRICT : CALL_LOCAL;
}

static void submit(struct consul_query *q)
{
    /* `writes` was guessed from the HTTP method before the request was decoded. Reset it;
     * call_submit sets it again if the request really is a write. */
    q->owner->writes = false;
    if (consul_try_serve_kv_get_from_configs(q))
        return;
    q->request = (struct call_request){ .ops = &query_ops,
                                        .context = q,
                                        .resources = &q->resource,
                                        .n_resources = 1,
                                        .consistency = consistency_of(&q->call),
                                        .unmetered = consul_is_unmetered(&q->call) };
    q->request.reserves_retry =
        q->call.metering == CONSUL_REGISTRY || q->call.metering == CONSUL_SYNC;
    q->request.runs_if_corrupt = q->call.kind != CONSUL_KEYS || q->call.op == CONSUL_SESSION_RENEW;
    if (q->call.kind == CONSUL_KEYS)
        consul_kv_set_resources_to_authorize(q);
    else if (q->call.kind == CONSUL_WRITE)
        describe_registration(q);
    else if (q->call.kind == CONSUL_PREPARED)
        consul_query_set_resources(q);
    else
        describe_lookup(q);
    if (q->call.op == CONSUL_QUERY_EXECUTE || q->call.op == CONSUL_AGENT_SERVICE ||
        q->call.op == CONSUL_AGENT_HEALTH_ID)
        q->request.ops = &indirect_lookup_ops;
    if (q->call.op >= CONSUL_SESSION_CREATE && q->call.op <= CONSUL_SESSION_INFO)
        q->request.ops = &session_ops;
    call_submit(q->owner, &q->request);
}

/* Returns false for a cross-origin GET request that would write. This prevents CSRF, since any web
 * page can make a browser send a GET. */
static bool passes_origin_check(const struct call *call)
{
    return consul_of(call)->call.kind != CONSUL_WRITE || !span_is(call->http.method, "GET") ||
           gateway_same_place(&call->http, call->from->tls);
}

static void on_remote_response(struct call *call, enum err e, const struct http_answer *a)
{
    /* Audit a failed write here, while the error code `e` is still known. The HTTP responses built
     * below do not carry it. */
    if (!a && call->writes)
        audit_log_rejected_write(call, NULL, 0, e);
    if (a)
        call_answer_http(call, a);
    else if (e == ERR_HOME_SILENT)
        refuse_datacenter(call, "The datacenter did not answer: the write may have been applied");
    else if (e == ERR_REGION_UNREACHABLE)
        refuse_datacenter(call, "No path to datacenter");
    else
        call_end(call, e);
}

/* Forwards a request to the region that ?dc names, or refuses it if it cannot be forwarded. This is
 * used when the local copy of that region's catalog cannot answer the request. */
static void forward_to_datacenter(struct consul_query *q)
{
    struct call *call = q->owner;
    int64_t wait_ms = q->call.blocks ? q->call.wait_ms + q->call.wait_ms / 16 : 0;
    bool forwards =
        q->call.op == CONSUL_KV || q->call.op == CONSUL_TXN || q->call.kind == CONSUL_STATE;
    if (call->writes && (q->call.op == CONSUL_KV || q->call.op == CONSUL_TXN)) {
        consul_kv_set_resources_to_authorize(q);
        audit_save_resource_keys(call, q->request.resources, q->request.n_resources);
    }
    if (!forwards || call->from->relayed)
        refuse_datacenter(call, "No path to datacenter: only kv, txn and reads of the catalog "
                                "reach another region; send this request to a member there");
    else if (!regions_all_confirmed_version(call->node->machine.regions))
        refuse_datacenter(call, "No path to datacenter: this request reaches another region once "
                                "all regions run cluster version 12");
    else
        call->node->subsystems.hooks->regions->consul(call, q->call.datacenter, wait_ms,
                                                      on_remote_response);
}

/* True if a write from `confman agent` must be dropped because the agent has closed its connection.
 * The agent does that before it retries at another member. If this member was stalled and ran the
 * old write now, it could undo the agent's later writes.
 *
 * Heartbeats are never dropped, so that a slow member does not declare live hosts dead. */
static bool is_abandoned_write(const struct consul_query *q)
{
    const struct call *call = q->owner;
    return q->call.kind == CONSUL_WRITE &&
           !span_is(call->http.path, "/v1/agent/check/update/" CONSUL_HOST_CHECK) &&
           tcp_peer_has_closed(call->from->fd);
}

/* A `confman agent` names its node in CONSUL_NODE_HEADER. If that header is present, treats the
 * request as coming from that node. Returns false after responding with an error.
 *
 * In general any node may be named, as with /v1/catalog/register. The exception is a node that is
 * identified by an IP address: the request must then come from that address. Otherwise a caller
 * could make members send health probes to any address. */
static bool adopt_agent_node(struct consul_query *q)
{
    struct call *call = q->owner;
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    struct catalog_address ip;
    struct http_answer a;
    if (!http_header_find(&call->http, CONSUL_NODE_HEADER, &q->agent_node))
        return true;
    if (!c || !cluster_can_serve_reads(call->node)) {
        call->handler.ops->problem(ERR_UNHEALTHY, NULL, &call->arena, &a);
    } else if (!consul_is_valid_node_name(q->agent_node) || !utf8_valid(q->agent_node)) {
        consul_build_text_response(400, SPAN("Invalid node name in X-Confman-Node"), &a);
    } else if (is_abandoned_write(q)) {
        consul_build_text_response(500, SPAN("The agent has closed the connection"), &a);
    } else {
        struct span key =
            catalog_node_name_to_key_segment(c, SPAN(CATALOG_NS), q->agent_node, &call->arena);
        if (!catalog_parse_address(key, &ip) || span_equal(key, q->agent)) {
            q->agent = key;
            return true;
        }
        consul_build_formatted_text_response(
            &call->arena, 400, &a,
            "Invalid node name: it stands for the host %.*s, but the request "
            "comes from %.*s; give the agent another --node-name",
            SPAN_ARG(key), SPAN_ARG(q->agent));
    }
    consul_respond(call, &a);
    return false;
}

/* Keys, sessions and prepared queries have only the namespace "default". So has the node of a
 * `confman agent`, which would not find a service again that was registered elsewhere. */
static void choose_namespace(struct consul_query *q)
{
    bool looks_up = q->call.op == CONSUL_CATALOG_SERVICE || q->call.op == CONSUL_HEALTH_SERVICE;
    if (!q->call.names_namespace && q->call.kind != CONSUL_KEYS &&
        q->call.kind != CONSUL_PREPARED && !q->agent_node.len)
        q->call.name_space =
            arena_copy(&q->owner->arena,
                       registry_lookup_namespace(q->owner, looks_up ? q->call.name : SPAN_NONE));
}

static void decode(struct call *call)
{
    struct consul_query *q = consul_of(call);
    struct http_answer a;
    struct span unused;
    if (http_header_find(&call->http, CONSUL_RELAYED_HEADER, &unused))
        call->caller.certificate = false;
    if (!consul_parse_request(&call->http, &call->arena, &q->call, &a)) {
        consul_respond(call, &a);
        return;
    }
    if (q->call.op == CONSUL_TXN) /* A transaction uses PUT even if it only reads. */
        call->writes = consul_kv_request_has_write(&q->call);
    if (!consul_datacenter_is_reachable(q)) {
        if (consul_query_is_for_other_region(q))
            forward_to_datacenter(q);
        else
            refuse_datacenter(call, "No path to datacenter");
        return;
    }
    if (q->call.kind != CONSUL_STATE && !call->from->relayed)
        q->agent = registry_get_caller_host_ip(call, &call->http);
    /* Catalog reads normally ignore CONSUL_NODE_HEADER. Keep it for /v1/health/node, from which a
     * `confman agent` reads the maintenance state of its own node. */
    else if (q->call.op == CONSUL_HEALTH_NODE)
        (void)http_header_find(&call->http, CONSUL_NODE_HEADER, &q->agent_node);
    if (q->agent.len && !adopt_agent_node(q))
        return;
    q->agent_is_tentative = q->agent.len && !registry_get_catalog_if_ready(call->node);
    choose_namespace(q);
    if (passes_origin_check(call))
        submit(q);
    else
        call_end(call, ERR_ORIGIN);
}

static const struct work_ops protocol = { .protocol = "consul",
                                          .decode = decode,
                                          .uses_reserved_keys = true,
                                          .problem = consul_build_error_response };

static void build_error_for_agent_while_loading(enum err e, const char *detail, struct arena *arena,
                                                struct http_answer *out)
{
    if (e == ERR_UNHEALTHY)
        consul_build_text_response(503, SPAN(CONSUL_LOADING_TEXT), out);
    else
        consul_build_error_response(e, detail, arena, out);
}

/* Serves a `confman agent` while this member lacks the cluster's state. The agent relays Consul's
 * usual 500 to its client, whereas 503 makes it use another member or its cache. */
static const struct work_ops protocol_for_agent_while_loading = {
    .protocol = "consul",
    .decode = decode,
    .uses_reserved_keys = true,
    .problem = build_error_for_agent_while_loading
};

static struct span find_token(struct call *call, const struct http_request *r)
{
    const struct span scheme = SPAN("bearer ");
    struct span token;
    bool found = http_header_find(r, "x-consul-token", &token) && token.len;
    if (!found && http_query(r->query, "token", &call->arena, &token, &found) != ERR_OK)
        return SPAN_NONE;
    if (found && token.len)
        return token;
    found = http_header_find(r, "authorization", &token) && token.len > scheme.len &&
            http_is_word(span_of(token.data, scheme.len), "bearer ");
    return found ? http_trim(span_from(token, scheme.len)) : SPAN_NONE;
}

/* Consul clients may send their token in X-Consul-Token or in the query string. This rewrites it as
 * an "Authorization: Bearer" header, which the rest of the server expects. An ACL token imported
 * from Consul is stored as a service account, so such a token is first converted to that account's
 * key. */
static void adopt_consul_token(struct call *call, struct http_request *r)
{
    struct span token = find_token(call, r);
    struct consul_token imported;
    if (!token.len)
        return;
    if (consul_token_derive_from_secret(token, cipher_hash, &call->arena, &imported))
        token = imported.key;
    struct http_header *headers =
        ARENA_ARRAY(&call->arena, struct http_header, r->header_count + 1);
    struct buf b;
    buf_open(&b, &call->node->alloc);
    buf_text(&b, "Bearer ");
    buf_span(&b, token);
    headers[0] =
        (struct http_header){ SPAN("authorization"), arena_copy(&call->arena, buf_all(&b)) };
    buf_close(&b);
    if (r->header_count)
        memcpy(headers + 1, r->headers, r->header_count * sizeof(*headers));
    r->headers = headers;
    r->header_count++;
}

static void consul_open(struct call *call, const struct http_request *r)
{
    struct consul_query *q = ARENA_NEW(&call->arena, struct consul_query);
    struct http_request http = *r;
    struct span node;
    call->protocol = q;
    q->owner = call;
    q->zips = http_header_lists(r, "accept-encoding", "gzip");
    /* Guess from the HTTP method whether this is a write, so that it is audited even if it is
     * refused before being decoded. */
    call->writes = http_method_in_list("PUT, POST, DELETE", r->method);
    adopt_consul_token(call, &http);
    bool loading =
        !cluster_can_serve_reads(call->node) && http_header_find(r, CONSUL_NODE_HEADER, &node);
    call_authenticate_and_decode_http(call, &http,
                                      loading ? &protocol_for_agent_while_loading : &protocol);
}

void consul_run_forwarded_request(struct call *call, const struct http_request *r, enum err refusal)
{
    struct consul_query *q = ARENA_NEW(&call->arena, struct consul_query);
    call->protocol = q;
    call->handler.ops = &protocol;
    call->http = *r;
    q->owner = call;
    if (refusal == ERR_OK && r->body.len > (size_t)call->node->params.request_bytes_max)
        refusal = ERR_REQUEST_TOO_LARGE;
    if (refusal == ERR_OK)
        decode(call);
    else
        call_end(call, refusal);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    struct consul_api *d = mem_zero(&n->alloc, sizeof(*d));
    d->prng.state = loop_random();
    consul_blocking_queries_open(n, &d->waits);
    consul_session_checks_open(n, &d->session_checks);
    n->state.consul = d;
    return consul_validate_config_prefix_option(n);
}

static bool begin(struct node *n)
{
    consul_reset_key_change_tracking(n);
    return true;
}

static void close(struct node *n)
{
    struct consul_api *d = n->state.consul;
    consul_blocking_queries_close(n, &d->waits);
    consul_sessions_close(n, &d->sessions);
    consul_session_checks_close(n);
    consul_cache_clear(n);
    mem_free(&n->alloc, d, sizeof(*d));
}

static void changed(struct node *n, const struct machine_done *d)
{
    consul_wake_queries_on_kv_changes(n, d);
    consul_queue_cleanup_of_ended_sessions(n, d);
    consul_update_session_checks(n, d);
}

/* Proposes a write that raises X-Consul-Index on all members, after the catalog node of a cluster
 * member has changed. Such nodes are not in the store, so changing one does not raise the revision
 * by itself.
 *
 * The write raises the store's revision, which etcd's clients do not expect from a membership
 * change. So it is made only if Consul's API is in use, that is, if this member received a catalog
 * query before the change. */
static void raise_index_after_member_change(struct node *n)
{
    struct txn t = { .arena = &n->turn };
    if (!n->state.consul->must_raise_index || !registry_get_catalog_if_ready(n) ||
        !replica_leader_id(n))
        return;
    catalog_add_blocking_index_bump_to_txn(SPAN(CATALOG_NS), &t);
    (void)!replica_propose_txn(n, &t); /* If this fails, the next tick tries again. */
}

static void wake_queries_if_index_was_raised(struct node *n)
{
    struct consul_api *d = n->state.consul;
    const struct catalog *c =
        d->catalog_was_read && d->member_change_revision ? registry_get_catalog_if_ready(n) : NULL;
    if (!c || catalog_min_blocking_query_revision(c, SPAN(CATALOG_NS)) <= d->member_change_revision)
        return;
    d->member_change_revision = 0;
    d->must_raise_index = false;
    consul_recheck_all_queries(n);
}

static bool turn(struct node *n)
{
    wake_queries_if_index_was_raised(n);
    bool more = consul_release_locks_step(n);
    more = consul_session_checks_step(n) || more;
    return consul_resume_blocking_queries_step(n) || more;
}

static void installed(struct node *n)
{
    n->state.consul->waits.installed_ms = loop_now_ms(n->loop);
    consul_session_checks_rebuild_index(n);
    consul_time_out_all_blocking_queries(n);
}

/* Wakes the blocking queries that a catalog change affects.
 *
 * If the catalog node of a cluster member has changed, this also clears the response cache and
 * answers all blocking catalog queries. Both normally detect changes by X-Consul-Index. But after
 * this kind of change, the index is raised only later, and only if there is a quorum. */
static void on_catalog_changed(struct node *n, const struct catalog *c)
{
    uint64_t changes = catalog_count_member_changes(registry_mutable_catalog(n));
    consul_wake_affected_queries(n, c);
    if (changes == n->state.consul->member_changes)
        return;
    n->state.consul->member_changes = changes;
    n->state.consul->member_change_revision = kv_revision(n->machine.kv);
    n->state.consul->must_raise_index = n->state.consul->catalog_was_read;
    consul_cache_invalidate(n);
    consul_time_out_catalog_queries(n);
}

static void tick(struct node *n)
{
    consul_sessions_tick(n);
    consul_session_checks_tick(n);
    raise_index_after_member_change(n);
    consul_wake_queries_on_acl_change(n);
    consul_wake_on_remote_reload(n);
    consul_cache_clear(n);
}

const struct subsystem consul_subsystem = { .name = "consul",
                                            .open = open,
                                            .begin = begin,
                                            .close = close,
                                            .changed = changed,
                                            .ours_alone = true,
                                            .catalog = on_catalog_changed,
                                            .dropped = consul_cache_invalidate,
                                            .installed = installed,
                                            .iteration = turn,
                                            .tick = tick,
                                            .stop = consul_time_out_all_blocking_queries,
                                            .serves = "consul",
                                            .listens = offsetof(struct params, listen_consul),
                                            .problem = consul_build_error_response,
                                            .request = consul_open };
