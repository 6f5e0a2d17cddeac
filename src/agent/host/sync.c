/* Syncs the agent's entries (services, checks and maintenance) to the cluster's catalog, and sends
 * the host's heartbeat.
 *
 * To compare its entries with the catalog, the agent registers the node if necessary, lists the
 * node's services and checks, and marks the entries that differ. Those are then sent one at a time,
 * independently of heartbeats.
 *
 * Without a quorum, members accept writes to /v1/agent/ but not to /v1/catalog/. The agent then
 * postpones its /v1/catalog/ writes or uses /v1/agent/ instead, so that they do not block other
 * writes.
 *
 * Without a quorum, a new node therefore has no address, and two new hosts with one name do not
 * notice each other. A new host cannot take the name of a crashed one either, because declaring a
 * node dead needs a quorum.
 *
 * A service may need its own token to be deregistered. If its file is deleted while the agent is
 * down, that token is lost, and an operator must deregister the service. A rename under the same ID
 * needs write permission on both names; if it is refused, the old instance keeps its last
 * status. */
#include <stdio.h>
#include "agent/host/host_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/options.h"
#include "io/process/process.h"
#include "wire/jdoc/jdoc.h"

enum {
    /* Interval between the agent's heartbeats. A fifth of the heartbeat's TTL is used instead if
     * that is shorter. */
    HEARTBEAT_MS = 2000,
    REFUSED_RETRY_MS = 10000,
    /* Interval for resending an unchanged check status. It is far below the TTL with which the
     * check is registered in the cluster. */
    STATUS_REPEAT_MS = CONSUL_AGENT_CHECK_TTL_S * 1000 / 24,
    /* When the cluster regains its quorum, the agent compares its registrations with the catalog,
     * and compares them again after this delay. By then the members have started to commit the
     * writes that they accepted without a quorum. */
    AFTER_MERGE_MS = 5000,
    REASON_MAX = 300,
    CERTIFICATE_MAX = 32 << 10, /* It must fit into a header. */
    /* Maximum length of a maintenance reason that the agent sends. It must fit into a URL. */
    RESTORED_REASON_MAX = 2000,
};

#define ALIVE_BODY "{\"Status\":\"passing\",\"Output\":\"Agent alive and reachable\"}"

static void proceed(void *context);
static void beat(void *context);

void agent_schedule_catalog_sync(struct agent *a)
{
    agent_set_timer(a, &a->sync.wake, 0, proceed, a);
}

/* ---- requests ---- */

static void send_request(struct agent *a, const char *method, struct span path, struct span token,
                         struct span more_headers, struct span body,
                         void (*done)(struct upstream_request *x, const struct http1_response *r))
{
    struct agent_sync *s = &a->sync;
    s->exchange = (struct upstream_request){ .done = done,
                                             .context = a,
                                             .timeout_ms = AGENT_REQUEST_MS,
                                             .repeatable = true,
                                             .paced = true };
    /* Use a short timeout until the agent has joined. Normally the heartbeats detect a member that
     * hangs, but the agent sends none before it has joined. */
    if (!a->joined && s->step <= STEP_MAINTENANCE)
        s->exchange.timeout_ms = agent_connect_timeout_ms(a);
    struct span headers = agent_build_node_name_and_token_headers(a, token, &s->arena);
    /* If the agent does not know its own address yet, omit the header with its node name. The
     * member then identifies the host by the connection's source address, and returns that
     * address. */
    if (!a->address[0])
        headers = span_from(headers,
                            agent_build_node_name_and_token_headers(a, SPAN_NONE, &s->arena).len);
    agent_upstream_send_request(a, &s->exchange, span_text(method),
                                ARENA_JOIN(&s->arena, SPAN("/v1/"), path),
                                ARENA_JOIN(&s->arena, headers, more_headers), body);
}

void agent_sync_send_request_to_server(struct agent *a, const char *method, struct span path,
                                       struct span token, struct span body,
                                       void (*done)(struct upstream_request *x,
                                                    const struct http1_response *r))
{
    send_request(a, method, path, token, SPAN_NONE, body, done);
}

void agent_sync_relay_write(struct agent *a, struct span path, struct span token, struct span body,
                            void (*done)(struct upstream_request *x,
                                         const struct http1_response *r))
{
    struct agent_sync *s = &a->sync;
    /* The request is not paced, because a 429 is passed on to the client. */
    s->exchange = (struct upstream_request){
        .done = done, .context = a, .timeout_ms = AGENT_REQUEST_MS, .repeatable = true
    };
    agent_upstream_send_request(a, &s->exchange, SPAN("PUT"),
                                ARENA_JOIN(&s->arena, SPAN("/v1/"), path),
                                agent_build_headers_for_client(a, token, &s->arena), body);
}

struct span agent_sync_build_url_path(struct agent *a, const char *prefix, struct span id)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, prefix);
    percent_encode(id, "", &b);
    return arena_take(&a->sync.arena, &b);
}

struct span agent_sync_build_maintenance_url_path(struct agent *a, struct span service_id,
                                                  bool enable, struct span reason)
{
    return ARENA_JOIN(
        &a->sync.arena,
        agent_sync_build_url_path(
            a, service_id.len ? "agent/service/maintenance/" : "agent/maintenance", service_id),
        agent_sync_build_url_path(
            a, enable ? "?enable=true&reason=" : "?enable=false&reason=", reason));
}

static struct jsonw *begin_body(struct agent *a)
{
    return http_begin_json_response(&a->sync.arena);
}

static struct span end_body(struct agent *a, struct jsonw *w)
{
    struct http_answer holder;
    http_finish_json_response(w, 200, &a->sync.arena, &holder);
    return holder.body;
}

struct span agent_encode_health_check_status(struct agent *a, enum catalog_status status,
                                             struct span output)
{
    struct jsonw *w = begin_body(a);
    jsonw_put_string(w, "Status", catalog_status_text(status));
    jsonw_put_text(w, "Output", output);
    return end_body(a, w);
}

struct span agent_sync_node_body(struct agent *a, bool whole)
{
    const struct option_list *meta = option_list(a->options, "node-meta");
    struct jsonw *w = begin_body(a);
    jsonw_put_text(w, "Node", a->node);
    if (!whole)
        return end_body(a, w);
    jsonw_put_string(w, "Address", a->address);
    bool ipv6 = strchr(a->address, ':') != NULL;
    jsonw_put_object(w, "TaggedAddresses");
    jsonw_put_string(w, "lan", a->address);
    jsonw_put_string(w, ipv6 ? "lan_ipv6" : "lan_ipv4", a->address);
    jsonw_put_string(w, "wan", a->address);
    jsonw_put_string(w, ipv6 ? "wan_ipv6" : "wan_ipv4", a->address);
    jsonw_object_end(w);
    jsonw_put_object(w, "NodeMeta");
    for (int i = 0; i < meta->n; i++) {
        size_t len = strcspn(meta->items[i], "=");
        jsonw_key(w, span_of(meta->items[i], len));
        jsonw_text(w, span_text(meta->items[i] + len + 1));
    }
    jsonw_object_end(w);
    return end_body(a, w);
}

const char *agent_sync_describe_failure(struct agent *a, const struct upstream_request *x,
                                        const struct http1_response *r)
{
    if (!r)
        return x->why;
    return arena_format(&a->sync.arena, "%d %.*s", r->status,
                        SPAN_ARG(utf8_truncate(r->body, REASON_MAX)));
}

static bool is_transient_failure(const struct http1_response *r)
{
    return !r || r->status >= 429;
}

/* ---- heartbeats ---- */

/* Runs a while after the cluster has regained its quorum, and schedules a second comparison of the
 * agent's services and checks with the catalog. The first comparison may have been misled by
 * provisional writes that were later dropped instead of committed. */
static void compare_after_merge(void *context)
{
    struct agent *a = context;
    if (!a->stopping)
        agent_schedule_anti_entropy(a, 0);
}

static void on_heartbeat(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    if (!r) {
        agent_fail_reads_if_cut_off(a);
        return;
    }
    a->metrics.heartbeats += r->status == 200;
    struct span quorum = http1_response_header(r, CONSUL_QUORUM_HEADER);
    if (span_is(quorum, "false")) {
        if (!a->no_quorum)
            agent_set_timer(a, &a->sync.beat, 0, beat, a);
        agent_record_that_member_lacks_quorum(a, x->server);
    } else {
        a->sync.quorum_seen_ms = loop_now_ms(a->loop);
    }
    /* While no member is known to have a quorum, send each heartbeat to the next member in turn, to
     * find one that has. */
    struct agent_server *server = &a->servers.items[x->server];
    server->answers_without_quorum =
        a->no_quorum && (r->status == 200 || agent_is_not_found_response(r));
    server->revision = agent_parse_history_header(r).applied_revision;
    a->sync.next_to_query = (x->server + 1) % a->servers.n;
    /* Prefer a member with a quorum. A member without one cannot pass heartbeats to the leader, and
     * its state becomes stale. The member that has a quorum may not know this host yet. */
    if (span_is(quorum, "true") && (r->status == 200 || server->answers_without_quorum)) {
        if (a->no_quorum || a->sync.record_unsent || a->sync.unconfirmed)
            agent_schedule_anti_entropy(a, 0);
        if (a->no_quorum)
            agent_set_timer(a, &a->sync.after_merge, AFTER_MERGE_MS, compare_after_merge, a);
        if (a->no_quorum)
            a->servers.current = x->server;
        agent_move_reads_to_member_with_quorum(a, x->server);
    } else {
        if (!server->answers_without_quorum)
            agent_fail_over_from_server(&a->servers, x->server);
        agent_prefer_most_recent_member(a);
    }
    a->sync.node_unsent = a->sync.node_unsent || agent_is_not_found_response(r);
    if (r->status != 200 || agent_detect_restore(a, r))
        agent_schedule_anti_entropy(a, 0);
}

static void beat(void *context)
{
    struct agent *a = context;
    struct agent_sync *s = &a->sync;
    int64_t ms = a->ttl_ms / 5;
    struct arena arena;
    agent_set_timer(a, &s->beat, ms < HEARTBEAT_MS ? ms : HEARTBEAT_MS, beat, a);
    if (!a->joined) /* The agent sends no heartbeats yet, and has no sessions to lose. */
        s->quorum_seen_ms = loop_now_ms(a->loop);
    agent_fail_reads_if_cut_off(a);
    if (!a->joined || a->stopping || s->heartbeat.agent)
        return;
    s->heartbeat = (struct upstream_request){
        .done = on_heartbeat, .context = a, .timeout_ms = ms, .repeatable = true
    };
    arena_open_small(&arena, &cli_heap);
    agent_upstream_send_request(a, &s->heartbeat, SPAN("PUT"), SPAN("/v1/" ALIVE_PATH),
                                agent_build_node_name_and_token_headers(a, a->token, &arena),
                                SPAN(ALIVE_BODY));
    arena_close(&arena);
}

/* ---- comparing ---- */

static void begin_comparison(void *context)
{
    struct agent *a = context;
    if (a->sync.step != STEP_NONE) {
        agent_schedule_anti_entropy(a, AGENT_RETRY_MS);
        return;
    }
    a->sync.step = a->address[0] ? STEP_SELF : STEP_ADDRESS;
    agent_schedule_catalog_sync(a);
}

void agent_schedule_anti_entropy(struct agent *a, int64_t ms)
{
    struct loop_timer *t = &a->sync.compare;
    if (!t->place || t->at_ms > loop_now_ms(a->loop) + ms)
        agent_set_timer(a, t, ms, begin_comparison, a);
}

void agent_pause_writes_and_resync_catalog(struct agent *a)
{
    a->sync.holds_writes = true;
    a->sync.step = STEP_NONE;
    begin_comparison(a);
}

static const char *read_address(struct agent *a, const struct jdoc *self)
{
    struct catalog_address ip;
    if (!catalog_parse_address(jdoc_get_text(jdoc_get(self, "Member"), "Addr"), &ip))
        return "the member did not report this host's address; give --advertise";
    a->address[catalog_format_address(&ip, a->address)] = '\0';
    return NULL;
}

/* True if this catalog node may hold services that were registered without an agent. Such services
 * are put on a cluster member's node, or on a node with a generated name such as "ip-10-0-0-5".
 * `self` is the response of /v1/agent/self. */
static bool is_shared_node(struct agent *a, const struct jdoc *self)
{
    const struct jdoc *config = jdoc_get(self, "Config");
    struct span address = jdoc_get_text(jdoc_get(self, "Member"), "Addr");
    struct catalog_address ip;
    return jdoc_get_bool(config, "Server") ||
           (catalog_parse_address(address, &ip) &&
            span_equal(jdoc_get_text(config, "NodeName"),
                       consul_node_name(NULL, address, &a->sync.arena)));
}

static void take_own_node(struct agent *a)
{
    struct span own = ARENA_JOIN(a->arena, a->node, SPAN(CONSUL_AGENT_SUFFIX));
    AGENT_LOG("node \"%.*s\" holds what this host registers without an agent, so the agent's node "
              "is \"%.*s\"; --node-name chooses another",
              SPAN_ARG(a->node), SPAN_ARG(own));
    a->node = own;
    a->joined = false;
    a->sync.node_unsent = true;
}

static const char *read_self(struct agent *a, const struct jdoc *self)
{
    const struct jdoc *member = jdoc_get(self, "Member");
    struct span address = jdoc_get_text(member, "Addr");
    struct span datacenter = jdoc_get_text(jdoc_get(self, "Config"), "Datacenter");
    bool alive = jdoc_get_uint(member, "Status", 0) == 1, same = span_is(address, a->address);
    if (!span_equal(a->datacenter, datacenter))
        a->datacenter = arena_copy(a->arena, datacenter);
    a->sync.node_unsent = a->sync.node_unsent || !alive;
    if (!alive)
        a->sync.old_address = hash_bytes(address, 0);
    if (same && agent_node_meta_differs_from_catalog(a, agent_sync_node_body(a, true), self))
        a->sync.record_unsent = true;
    if (same || !alive)
        return NULL;
    /* The catalog has a live node with our name, but not with our address. Usually that is another
     * host. It can also be our own node, if our registration was accepted without a quorum: such a
     * registration cannot store an address. So treat the node as ours if it has no address, or if
     * its address has not changed since before we registered. */
    if (!address.len || (a->sync.record_unsent && a->sync.old_address == hash_bytes(address, 0))) {
        a->sync.record_unsent = true;
        return NULL;
    }
    a->joined = false;
    a->sync.node_unsent = true;
    return arena_format(&a->sync.arena,
                        "the name is in use by the host at %.*s, and this one is at %s; give "
                        "another --node-name",
                        SPAN_ARG(address), a->address);
}

static void release_lock(struct agent_sync *s)
{
    if (s->lock_fd >= 0)
        tcp_close(s->lock_fd);
    s->lock_fd = -1;
}

/* Takes a host-wide lock, so that two agents on this host cannot use the same node name in the same
 * cluster. The members cannot detect such a clash, because a second agent looks like a restart of
 * the first. Returns an error message, or NULL.
 *
 * The lock's name is a hash of the node name and the members' addresses. The order of the addresses
 * does not affect it. */
static const char *lock_node(struct agent *a, const struct jdoc *members)
{
    struct agent_sync *s = &a->sync;
    uint64_t key = hash_bytes(a->node, 0);
    for (uint32_t i = 0; i < members->n; i++)
        key += hash_bytes(members->items[i].text, 1);
    if (s->lock_fd >= 0 && key == s->lock_key)
        return NULL;
    release_lock(s);
    s->lock_key = key;
    if (process_lock_name(arena_format(&s->arena, "confman-agent-%016llx", (unsigned long long)key),
                          &s->lock_fd))
        return NULL;
    a->joined = false;
    s->node_unsent = true;
    return "the name is in use by another agent on this host; stop that one, or give another "
           "--node-name";
}

static void compare_check(struct agent_registration *e, const struct jdoc *listed)
{
    e->unsent = e->unsent || agent_health_check_differs_from_catalog(e, listed);
    e->status_unsent = e->status_unsent ||
                       loop_now_ms(e->agent->loop) - e->sent_ms > STATUS_REPEAT_MS ||
                       !span_is(jdoc_get_text(listed, "Status"), catalog_status_text(e->status)) ||
                       !span_equal(jdoc_get_text(listed, "Output"), buf_all(&e->output));
}

/* Deregisters a check that only the catalog has, unless it represents maintenance. Uses the token
 * of the check's service, because the agent's token may lack the permission. */
static void remove_foreign_check(struct agent *a, const struct jdoc *listed)
{
    const struct agent_registration *service =
        agent_registration_get(a, CONSUL_IS_SERVICE, jdoc_get_text(listed, "ServiceID"));
    if (!span_is(jdoc_get_text(listed, "Type"), "maintenance"))
        agent_queue_deregistration_from_catalog(a, CONSUL_IS_CHECK, listed->name,
                                                service ? service->is.token : SPAN_NONE);
}

/* Returns true if the service or check `e` cannot be compared with the catalog yet. A service that
 * the catalog did not list (`listed` is NULL) may just be hidden from the agent's ACL token. If the
 * service has its own token, the agent first repeats the read with that token. */
static bool defer_comparison(struct agent_registration *e, const struct jdoc *listed)
{
    if (e->is.kind == CONSUL_IS_SERVICE) {
        e->seen = listed != NULL;
        e->list_due = !listed && e->is.token.len ? LIST_SERVICE : LIST_NOTHING;
        return e->list_due;
    }
    const struct agent_registration *service =
        agent_registration_get(e->agent, CONSUL_IS_SERVICE, e->is.service_id);
    return service && service->list_due;
}

static void compare_list(struct agent *a, const struct jdoc *list, bool services)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        e->refused = false;
        if (e->gone || e->is.kind != (services ? CONSUL_IS_SERVICE : CONSUL_IS_CHECK))
            continue;
        const struct jdoc *listed = jdoc_member(list, e->is.id);
        if (!defer_comparison(e, listed))
            (services ? agent_resync_service_if_catalog_differs : compare_check)(e, listed);
    }
    for (uint32_t i = 0; i < list->n; i++)
        if (services)
            agent_queue_deregistration_from_catalog(a, CONSUL_IS_SERVICE, list->items[i].name,
                                                    SPAN_NONE);
        else
            remove_foreign_check(a, &list->items[i]);
    if (services)
        maintenance_end_or_resend(a, list);
}

const struct jdoc *agent_sync_read_body(struct agent *a, const struct http1_response *r, bool array)
{
    struct jdoc_fault error;
    struct jdoc *doc;
    bool ok =
        r && r->status == 200 && jdoc_read_large(r->body, &a->sync.arena, &doc, &error) == ERR_OK;
    return ok && doc->type == (array ? JDOC_ARRAY : JDOC_OBJECT) ? doc : NULL;
}

/* Handles the response to one step of comparing the agent's registrations with the catalog. May
 * change *next, the step that follows. Returns an error message if the comparison must stop, or
 * NULL. */
static const char *take_step_response(struct agent *a, const struct http1_response *r,
                                      enum sync_step *next)
{
    struct agent_sync *s = &a->sync;
    if (s->step != STEP_ADDRESS && s->step != STEP_MAINTENANCE &&
        !http1_response_header(r, CONSUL_QUORUM_HEADER).len)
        return "the server is not a confman member, or is older than release 0.5";
    if (s->step == STEP_ALIVE) {
        AGENT_LOG("node \"%.*s\" is registered at %s%s", SPAN_ARG(a->node), a->address,
                  s->record_unsent ? "; its address and metadata are updated once there is a quorum"
                                   : "");
        s->node_unsent = false;
        a->joined = true;
    }
    if (s->step == STEP_NODE)
        s->record_unsent = false;
    if (s->step >= STEP_NODE && s->step <= STEP_ALIVE)
        return NULL;
    const struct jdoc *doc =
        agent_sync_read_body(a, r, s->step == STEP_LOCK || s->step == STEP_MAINTENANCE);
    if (!doc)
        return "the member's response is not the expected JSON";
    if (s->step == STEP_SELF && is_shared_node(a, doc)) {
        take_own_node(a);
        *next = STEP_SELF;
        return NULL;
    }
    if (s->step == STEP_LOCK)
        return lock_node(a, doc);
    if (s->step <= STEP_SELF)
        return s->step == STEP_SELF ? read_self(a, doc) : read_address(a, doc);
    if (s->step == STEP_MAINTENANCE)
        maintenance_reconcile_with_catalog(a, r, doc);
    else
        compare_list(a, doc, s->step == STEP_SERVICES);
    return NULL;
}

static enum sync_step step_after(struct agent_sync *s)
{
    if (s->step == STEP_MAINTENANCE) {
        s->record_unsent = s->record_unsent || s->node_unsent;
        if (s->record_unsent && !s->lacks_quorum)
            return STEP_NODE;
    }
    if (s->step == STEP_MAINTENANCE || s->step == STEP_NODE)
        return s->node_unsent ? STEP_HOST_CHECK : STEP_SERVICES;
    return s->step + 1;
}

/* True if the agent may keep sending changes although its comparison with the catalog has failed.
 * That is allowed if the comparison was a routine one, and failed because of a rate limit.
 *
 * A comparison needs several requests in a row, so the rate limit may stop the next comparison too.
 * Health check results must not be held back for that long. */
static bool may_send_without_comparison(const struct agent *a, const struct http1_response *r)
{
    const struct agent_sync *s = &a->sync;
    return r && r->status == 429 && a->joined && !(s->paused && s->restored) && !s->node_unsent &&
           !s->holds_writes;
}

static void retry_refused_checks(struct agent *a)
{
    for (size_t i = 0; i < a->entries.n; i++)
        if (a->entries.items[i]->is.kind == CONSUL_IS_CHECK && a->entries.items[i]->transient)
            a->entries.items[i]->refused = false;
}

static void on_step(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    struct agent_sync *s = &a->sync;
    enum sync_step next = step_after(s);
    const char *why = r && r->status == 200 ? take_step_response(a, r, &next)
                                            : agent_sync_describe_failure(a, x, r);
    if (why && r && strncmp(why, s->why, sizeof(s->why) - 1) != 0)
        AGENT_LOG("cannot register node \"%.*s\": %s", SPAN_ARG(a->node), why);
    /* Without a quorum, the heartbeats choose the member, because the next one may be older. */
    if (why && r && !(a->joined && a->servers.items[x->server].answers_without_quorum))
        agent_fail_over_from_server(&a->servers, x->server);
    s->step = why ? STEP_NONE : next;
    s->node_refused = why && r && r->status < 429;
    if (s->step == STEP_NONE) {
        snprintf(s->why, sizeof(s->why), "%s", why ? why : "");
        s->paused = why && !may_send_without_comparison(a, r);
        if (why && !s->paused)
            retry_refused_checks(a);
        agent_schedule_anti_entropy(a, why ? AGENT_RETRY_MS
                                           : a->compare_ms + (int64_t)(loop_random() % 256) *
                                                                 a->compare_ms / 1024);
    }
    agent_schedule_catalog_sync(a);
}

static void send_step(struct agent *a)
{
    static const char *const paths[STEP_NONE] = { "agent/self",       "agent/self",
                                                  "status/peers",     NODE_CHECKS_PATH,
                                                  "catalog/register", "agent/check/register",
                                                  (ALIVE_PATH),       "agent/services",
                                                  "agent/checks" };
    enum sync_step step = a->sync.step;
    struct span body = step == STEP_NODE    ? agent_sync_node_body(a, true)
                       : step == STEP_ALIVE ? SPAN(ALIVE_BODY)
                                            : SPAN_NONE;
    if (step == STEP_HOST_CHECK)
        body = arena_format_span(&a->sync.arena,
                                 "{\"ID\":\"" CONSUL_HOST_CHECK "\",\"Name\":\"Serf Health "
                                 "Status\",\"TTL\":\"%lldms\"}",
                                 (long long)a->ttl_ms);
    struct span path =
        agent_sync_build_url_path(a, paths[step], step == STEP_MAINTENANCE ? a->node : SPAN_NONE);
    agent_sync_send_request_to_server(a, body.len ? "PUT" : "GET", path, a->token, body, on_step);
}

/* ---- sending entries ---- */

/* Prepares to retry a refused deregistration with the next ACL token. Returns false if there is no
 * retry. The tokens are tried in this order:
 * - the service's current token, which may have been revoked;
 * - the token from before a rename, because the current one may not cover the old name;
 * - the agent's token.
 *
 * Besides 403, the first 404 for a service counts as a refusal, because /v1/agent answers 404 if
 * the token cannot read the service. */
static bool retries_removal(struct agent_registration *e, const struct http1_response *r)
{
    if (!r || !e->agent->sync.removes || !e->gone)
        return false;
    bool hidden = r->status == 404 && e->is.kind == CONSUL_IS_SERVICE && !e->foreign;
    if (!hidden && !(r->status == 403 && (e->is.token.len || e->former_token.len)))
        return false;
    e->is.token = e->former_token;
    e->former_token = SPAN_NONE;
    e->foreign = true;
    return true;
}

/* Postpones a deregistration that got 404 while the cluster had no quorum, and returns true if it
 * did so. Such a 404 can mean "permission denied" as well as "not registered". The deregistration
 * is retried after the next comparison with the catalog, when the quorum may be back. */
static bool postpones_removal(struct agent_registration *e, const struct http1_response *r)
{
    if (!r || !e->gone || !e->agent->sync.ambiguous || r->status != 404)
        return false;
    e->refused = true;
    return true;
}

/* Handles three special cases of a member's response to the sync request for `e`:
 * - The ACL token is invalid, so the agent stops trusting it.
 * - The request repeated a maintenance change that was accepted without a quorum.
 * - A deregistration has failed, and is retried or postponed.
 *
 * Returns true if the response is fully handled. `e` may then have been freed. */
static bool handle_special_response(struct agent_registration *e, const struct http1_response *r)
{
    agent_evict_cache_if_token_invalid(e->agent, agent_registration_effective_acl_token(e), r);
    if (e->is.provisional)
        return maintenance_handle_resend_response(e, r);
    return postpones_removal(e, r) || retries_removal(e, r);
}

static void record_outcome(struct agent_registration *e, bool done, const struct http1_response *r)
{
    e->refused = e->complained = !done && r;
    e->transient = is_transient_failure(r);
    e->unsent = e->unsent || !done;
    e->status_unsent = e->status_unsent || (!done && e->is.kind == CONSUL_IS_CHECK);
    e->failure_logged = e->failure_logged && !done;
    if (!e->unsent)
        e->former_token = SPAN_NONE;
}

static void on_entry_sent(struct upstream_request *x, const struct http1_response *r)
{
    static const char *const kinds[] = { "service", "check", "maintenance mark" };
    struct agent *a = x->context;
    struct agent_registration *e =
        agent_registration_get_even_if_removed(a, a->sync.kind, a->sync.id);
    bool done = r && (r->status == 200 || (r->status == 404 && a->sync.removes));
    agent_schedule_catalog_sync(a);
    if (e && handle_special_response(e, r))
        return;
    if (!done) {
        a->sync.paused = !r;
        a->metrics.refusals += r != NULL;
        agent_schedule_anti_entropy(a, r && e && e->complained ? REFUSED_RETRY_MS : AGENT_RETRY_MS);
    }
    if (!e)
        return;
    if (done && a->sync.removes && e->gone) {
        if (!e->is.json.len)
            AGENT_LOG(
                "%s \"%.*s\" is removed from node \"%.*s\": the agent has no definition of it",
                kinds[e->is.kind], SPAN_ARG(e->is.id), SPAN_ARG(a->node));
        agent_registration_free(e);
        return;
    }
    if (!done && r && !e->complained)
        AGENT_LOG("the cluster refuses %s%s \"%.*s\": %s", a->sync.removes ? "to remove " : "",
                  kinds[e->is.kind], SPAN_ARG(e->is.id), agent_sync_describe_failure(a, x, r));
    record_outcome(e, done, r);
}

static void on_service_listed(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    struct agent_registration *e = agent_registration_get(a, CONSUL_IS_SERVICE, a->sync.id);
    const struct jdoc *listed = agent_sync_read_body(a, r, false);
    agent_schedule_catalog_sync(a);
    if (!e)
        return;
    if (listed) {
        agent_resync_service_if_catalog_differs(e, listed);
        e->list_due = LIST_CHECKS;
        if (!a->sync.warned)
            AGENT_LOG("the agent's token cannot read service \"%.*s\", so services that are no "
                      "longer defined may stay registered; grant it read and write on services",
                      SPAN_ARG(e->is.id));
        a->sync.warned = true;
    } else if (is_transient_failure(r)) {
        a->sync.paused = !r;
        agent_schedule_anti_entropy(a, r ? REFUSED_RETRY_MS : AGENT_RETRY_MS);
    } else {
        e->unsent = true;
        /* A 404 means that the cluster has lost the service, so queue its checks and maintenance to
         * be sent again as well. Do not queue them after a permission error, because the cluster
         * may still have them. */
        for (size_t i = 0; r->status == 404 && i < a->entries.n; i++)
            if (agent_registration_belongs_to_service(a->entries.items[i], e->is.id))
                a->entries.items[i]->unsent = true;
    }
}

/* Syncs one service's checks and maintenance mode with a member's list of checks. The list was
 * requested with the service's own ACL token. A listed check that the agent does not know is
 * deregistered; it may come from an import or an earlier run of the agent. */
static void on_checks_listed(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    struct agent_registration *e = agent_registration_get(a, CONSUL_IS_SERVICE, a->sync.id);
    const struct jdoc *list = agent_sync_read_body(a, r, false);
    if (a->sync.leaving && is_transient_failure(r)) {
        /* The agent is shutting down, and has failed to read the service's checks. So it cannot
         * tell whether the service is in maintenance mode. Deregistering the service would end any
         * maintenance, so finish the shutdown without further deregistrations. */
        agent_give_up_leaving(x, r);
        return;
    }
    agent_schedule_catalog_sync(a);
    if (!e || !list)
        return; /* The checks are read again at the next comparison with the catalog. */
    maintenance_reconcile_service(a, e->is.id, list);
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *check = a->entries.items[i];
        if (check->is.kind == CONSUL_IS_CHECK &&
            agent_registration_belongs_to_service(check, e->is.id))
            compare_check(check, jdoc_member(list, check->is.id));
    }
    for (uint32_t i = 0; i < list->n; i++)
        if (span_equal(jdoc_get_text(&list->items[i], "ServiceID"), e->is.id))
            remove_foreign_check(a, &list->items[i]);
}

static void send_list(struct agent_registration *e)
{
    struct agent *a = e->agent;
    bool checks = e->list_due == LIST_CHECKS;
    e->list_due = LIST_NOTHING;
    agent_sync_send_request_to_server(
        a, "GET",
        checks ? SPAN("agent/checks") : agent_sync_build_url_path(a, "agent/service/", e->is.id),
        e->is.token, SPAN_NONE, checks ? on_checks_listed : on_service_listed);
}

/* Builds the body of a catalog/deregister request for the entry. That endpoint reports a missing
 * permission as such, whereas the /v1/agent endpoints answer "unknown service" or "unknown
 * check". */
static struct span removal_body(const struct agent_registration *e)
{
    struct jsonw *w = begin_body(e->agent);
    jsonw_put_text(w, "Node", e->agent->node);
    jsonw_put_text(w, e->is.kind == CONSUL_IS_SERVICE ? "ServiceID" : "CheckID", e->is.id);
    return end_body(e->agent, w);
}

/* Builds the body of a registration. A service is sent together with its checks, so that it never
 * counts as healthy without them. */
static struct span definition_body(struct agent_registration *e)
{
    struct agent *a = e->agent;
    struct jsonw w;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    if (e->is.kind == CONSUL_IS_CHECK) {
        consul_write_check_registration_json(&w, &e->is, e->status);
        e->status_unsent = true;
        return arena_take(&a->sync.arena, &b);
    }
    struct consul_definition service = agent_build_service_definition_for_sync(e);
    jsonw_object(&w);
    consul_write_definition_fields(&w, &service, span_text(a->address));
    jsonw_put_array(&w, "Checks");
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *check = a->entries.items[i];
        if (check->is.kind == CONSUL_IS_CHECK &&
            agent_registration_belongs_to_service(check, e->is.id))
            consul_write_check_registration_json(&w, &check->is, check->status);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(&a->sync.arena, &b);
}

/* True if a check has failed, and the cluster refuses its token, which may have been revoked. The
 * agent then reports the failure with its own token, so that a dead service leaves lookups. It
 * never reports a recovery that way, because a revoked token must not keep a service in them. */
static bool has_unreported_failure(const struct agent_registration *e)
{
    return e->refused && !e->transient && !e->gone && e->is.token.len && e->status_unsent &&
           e->status == CATALOG_CRITICAL;
}

/* A report that is lost is repeated when the cluster next refuses the check's token. */
static void on_failure_reported(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    struct agent_registration *e = agent_registration_get(a, CONSUL_IS_CHECK, a->sync.id);
    agent_schedule_catalog_sync(a);
    if (!e || !r || e->failure_logged)
        return;
    e->failure_logged = true;
    if (r->status == 200)
        AGENT_LOG("check \"%.*s\" is reported as critical with the agent's token, and stays so "
                  "until its own token is replaced",
                  SPAN_ARG(e->is.id));
    else
        AGENT_LOG("the agent's token cannot report check \"%.*s\" as critical either: %s",
                  SPAN_ARG(e->is.id), agent_sync_describe_failure(a, x, r));
}

static void report_failure(struct agent_registration *e)
{
    struct agent *a = e->agent;
    e->status_unsent = false;
    agent_sync_send_request_to_server(
        a, "PUT", agent_sync_build_url_path(a, "agent/check/update/", e->is.id), a->token,
        agent_encode_health_check_status(a, e->status, buf_all(&e->output)), on_failure_reported);
}

/* Tells what the agent's own probe has seen. It is a header, because older servers refuse unknown
 * fields. */
static struct span certificate_header(struct agent_registration *e)
{
    struct span pem = buf_all(&e->certificate);
    if (!e->is.check.target.len)
        return SPAN_NONE;
    return ARENA_JOIN(&e->agent->sync.arena,
                      agent_sync_build_url_path(e->agent, "X-Confman-Certificate: pem=",
                                                pem.len > CERTIFICATE_MAX ? SPAN_NONE : pem),
                      SPAN("\r\n"));
}

void agent_sync_send_registration(struct agent_registration *e)
{
    struct agent *a = e->agent;
    bool service = e->is.kind == CONSUL_IS_SERVICE;
    struct span path, headers = SPAN_NONE, body = SPAN_NONE;
    a->sync.kind = e->is.kind;
    a->sync.id = arena_copy(&a->sync.arena, e->is.id);
    a->sync.removes = e->gone;
    a->sync.ambiguous = e->foreign && a->sync.lacks_quorum;
    if (e->list_due && !e->gone) {
        send_list(e);
        return;
    }
    if (has_unreported_failure(e)) {
        report_failure(e);
        return;
    }
    if (e->is.kind == CONSUL_IS_MAINTENANCE) {
        path = agent_sync_build_maintenance_url_path(
            a, e->is.service_id, !e->gone, utf8_truncate(e->is.check.notes, RESTORED_REASON_MAX));
    } else if (e->foreign && !a->sync.ambiguous) {
        path = SPAN("catalog/deregister");
        body = removal_body(e);
    } else if (e->gone) {
        path = agent_sync_build_url_path(
            a, service ? "agent/service/deregister/" : "agent/check/deregister/", e->is.id);
    } else if (e->unsent) {
        path = service ? SPAN("agent/service/register") : SPAN("agent/check/register");
        body = definition_body(e);
    } else {
        path = agent_sync_build_url_path(a, "agent/check/update/", e->is.id);
        body = agent_encode_health_check_status(a, e->status, buf_all(&e->output));
        headers = certificate_header(e);
        e->status_unsent = false;
    }
    e->unsent = false;
    e->sent_ms = loop_now_ms(a->loop);
    send_request(a, "PUT", path, agent_registration_effective_acl_token(e), headers, body,
                 on_entry_sent);
}

/* The order in which the agent sends changes to the cluster:
 * 1. The node's checks and maintenance mode.
 * 2. Services.
 * 3. The services' maintenance mode (RANK_MARK).
 * 4. The services' checks.
 * 5. Everything else.
 * Anything that can make a service unhealthy is sent as early as possible, so that an unhealthy
 * service does not briefly look healthy. */
enum send_rank { RANK_NODE, RANK_SERVICE, RANK_MARK, RANK_CHECK, RANK_RESULT_OR_REMOVAL };

static enum send_rank rank_of(const struct agent_registration *e)
{
    if (e->gone || !(e->unsent || e->list_due))
        return RANK_RESULT_OR_REMOVAL;
    if (e->is.kind == CONSUL_IS_SERVICE)
        return RANK_SERVICE;
    if (!e->is.service_id.len)
        return RANK_NODE;
    return e->is.kind == CONSUL_IS_MAINTENANCE ? RANK_MARK : RANK_CHECK;
}

/* Returns the next entry to send to the cluster, or NULL if none is pending. Entries go in the
 * order of enum send_rank, and within a rank the one that has waited longest goes first. */
static struct agent_registration *next_entry(const struct agent *a)
{
    struct agent_registration *best = NULL;
    enum send_rank best_rank = RANK_NODE;
    for (size_t i = 0; i < a->entries.n; i++) {
        struct agent_registration *e = a->entries.items[i];
        enum send_rank rank = rank_of(e);
        bool removes = e->gone && !e->is.provisional;
        bool due = removes || e->unsent || e->status_unsent || e->list_due;
        if (e->refused ? !has_unreported_failure(e) : !due)
            continue;
        if (!best || rank < best_rank || (rank == best_rank && e->sent_ms < best->sent_ms)) {
            best = e;
            best_rank = rank;
        }
    }
    return best;
}

/* ---- choosing the next request to send ---- */

/* Decides whose request is sent next. Returns true for a client's write, and false for one of the
 * agent's own sync requests. Normally the two alternate. But if s->holds_writes is set, client
 * writes wait until the agent has brought the catalog in line with its registrations. `next` is the
 * next registration to sync, or NULL. */
static bool take_clients_turn(struct agent_sync *s, const struct agent_registration *next)
{
    bool compares = s->step != STEP_NONE;
    bool repairs = compares || (next && (next->unsent || next->list_due));
    s->holds_writes = s->holds_writes && repairs;
    s->clients_turn = !s->clients_turn;
    return !s->holds_writes && (s->clients_turn || !(next || compares));
}

static void proceed(void *context)
{
    struct agent *a = context;
    struct agent_sync *s = &a->sync;
    if (s->exchange.agent || s->left)
        return;
    arena_close(&s->arena);
    arena_open_small(&s->arena, &cli_heap);
    if (a->stopping) {
        agent_leave(a);
        return;
    }
    bool sends = a->joined && !s->paused && s->step == STEP_NONE;
    struct agent_registration *e = sends ? next_entry(a) : NULL;
    bool delays_readiness = e && (e->is.kind == CONSUL_IS_SERVICE || rank_of(e) == RANK_NODE);
    if (take_clients_turn(s, e) && a->writes)
        agent_process_next_client_write(a);
    else if (e)
        agent_sync_send_registration(e);
    else if (s->step != STEP_NONE)
        send_step(a);
    if (s->step == STEP_NONE && !delays_readiness)
        agent_on_node_registration_attempted(a);
}

void agent_start_catalog_sync(struct agent *a)
{
    a->sync.step = STEP_NONE;
    a->sync.node_unsent = true;
    begin_comparison(a);
    beat(a);
}

void agent_stop_catalog_sync(struct agent *a)
{
    agent_upstream_cancel_request(&a->sync.exchange);
    agent_upstream_cancel_request(&a->sync.heartbeat);
    release_lock(&a->sync);
    arena_close(&a->sync.arena);
}
