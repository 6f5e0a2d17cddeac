/* Decides whether a call runs here, runs here after a wait, is forwarded to the home region of its
 * keys, or is rejected.
 *
 * A range delete that is wider than a shared prefix is routed by the keys that this region has. If
 * none is shared, it deletes only local keys and succeeds, even if shared keys are on their way. */
#include "base/number.h"
#include "core/journal/receipts.h"
#include "core/secret/keyring.h"
#include "node/audit/audit.h"
#include "node/routing/routing_int.h"

static struct region_key_placement place_of(const struct routing_call_state *x)
{
    return region_get_key_placement(x->call->node->machine.regions, x->key);
}

/* ---- error messages that name the regions involved ---- */

static void refuse_absent(struct call *call, struct span key)
{
    const struct regions *regions = call->node->machine.regions;
    const char *text = region_explain_absent_key(regions, key.len ? key : HOME_KEY, &call->arena);
    routing_reject_with_text(call, ERR_REGION_ABSENT, text);
}

/* Refuses a request if one of its keys or ranges lies within a prefix that this region has given
 * up. A transaction would otherwise compare such a key as if it did not exist. */
static bool refuse_given_up(const struct routing_call_state *x)
{
    if (x->given_up.len)
        refuse_absent(x->call, x->given_up);
    return x->given_up.len > 0;
}

/* Rejects a write because a region is drained. If the key has a home region, the error names that
 * region, because it may not be the one to which the client sent the write. For etcd and Vault
 * clients, the message still starts with the standard text, by which they recognize the error. */
void routing_reject_write_to_drained_region(struct call *call, struct span key)
{
    const struct regions *regions = call->node->machine.regions;
    struct region_key_placement place = region_get_key_placement(regions, key.len ? key : HOME_KEY);
    if (place.kind != REGION_HOME) {
        call_end(call, ERR_REGION_DRAINED);
        return;
    }
    struct buf b;
    buf_open(&b, &call->node->alloc);
    buf_format(&b,
               "the drained region is %.*s, the home of %.*s; move the home with confman "
               "region home %.*s REGION, or undo the drain with confman region recover in %.*s",
               TEXT(place.home), TEXT(place.rule), TEXT(place.rule), TEXT(place.home));
    const char *text = arena_take_text(&call->arena, &b);
    if (call->method || call_vault(call))
        routing_reject_call(call, ERR_REGION_DRAINED, "%s", text);
    else
        call_refuse_http(call, ERR_REGION_DRAINED, text);
}

static void reject_with_verdict(struct call *call, const struct region_verdict *v)
{
    if (v->err == ERR_REGION_ABSENT)
        refuse_absent(call, v->key);
    else if (v->err == ERR_REGION_DRAINED)
        routing_reject_write_to_drained_region(call, v->key);
    else if (v->err == ERR_REGION_MIXED)
        routing_reject_mixed_homes(call, v->key, v->other_key);
    else if (v->err == ERR_REGION_ELSEWHERE || v->err == ERR_REGION_MOVING)
        routing_reject_call(call, v->err, "the home is %.*s", TEXT(v->home));
    else
        call_end(call, v->err);
}

/* ---- running the call ---- */

/* Returns the revision at which this region applied an earlier attempt of the write, or 0. */
static int64_t earlier_attempt(const struct routing_call_state *x)
{
    const struct machine *m = &x->call->node->machine;
    if (!x->has_id || x->reads)
        return 0;
    if (m->region)
        return region_find_revision_by_request_id(m->region, x->id);
    const struct receipt *r = receipts_find(journal_receipts(m->journal), x->id);
    /* An old receipt stays until the next write with an ID is applied. */
    return r && r->at_ms > loop_wall_ms(x->call->node->loop) - REGION_REQUEST_MS ? r->revision : 0;
}

static bool reject_repetition(const struct routing_call_state *x)
{
    int64_t revision = earlier_attempt(x);
    if (revision)
        routing_reject_call(x->call, ERR_REGION_REPEATED, "revision %lld", (long long)revision);
    return revision > 0;
}

/* On a standby cluster, rejects a REST write to shared keys before its handler runs. The cluster's
 * data is outdated, so the handler could find nothing to change and report success without
 * proposing anything. Writes through etcd's API are always proposed, and on_propose_shared rejects
 * them. */
static bool reject_write_on_standby(const struct routing_call_state *x)
{
    return x->call->rest && !x->reads && x->key.len &&
           routing_reject_call_if_on_standby(x->call, ERR_REGION_JOINING);
}

static void run_here(struct routing_call_state *x)
{
    if (call_requires_global_quorum(x->call) && x->call->waiter.dry_run)
        call_answer_dry_run(x->call, "permissions and state, for a GLOBAL_QUORUM write", NULL);
    else if (call_requires_global_quorum(x->call))
        routing_begin_global_quorum_request(x);
    else if (!reject_repetition(x) && !reject_write_on_standby(x) &&
             session_check_region_is_fresh_enough(x))
        x->go_on(x->call);
}

static const struct change_set *change_of(const struct call *call)
{
    return call->rest ? call->rest->change : NULL;
}

/* True if the call has written the first parts of a change. Its errors must then say so, and it
 * cannot start again in another region. */
static bool has_written_part(const struct call *call)
{
    return change_of(call) && change_of(call)->earlier.changed;
}

/* Only the home knows how many changes a draft has. */
static int64_t forward_timeout_ms(const struct call *call)
{
    const struct change_set *c = change_of(call);
    bool is_directory =
        call->rest && (call->rest->route == ROUTE_APPLY || call->rest->route == ROUTE_STATE);
    return is_directory || (c && (c->gathers || c->draft)) ? FORWARD_LONG_MS : FORWARD_MS;
}

static void on_home_response(struct routing_call_state *x);

static bool is_stopping(struct routing_call_state *x)
{
    return x->call->node->state.stopping;
}

static void forward_again(struct routing_call_state *x)
{
    if (is_stopping(x))
        forward_send_response_to_client(x);
    else
        forward_call_to_region(x, x->target, forward_timeout_ms(x->call), on_home_response);
}

/* Schedules one retry of a forwarded write that the home region refused with ERR_ROUTE_NOWHERE, and
 * returns true if it did. A write that consists of several transactions is not retried.
 *
 * The retry helps a client that registers an instance in this region and then at once adds a mesh
 * route to it. Regions publish their instances only once a second, so the home region may not know
 * that instance yet. */
static bool retry_after_catalog_is_published(struct routing_call_state *x)
{
    enum { PUBLISHED_MS = 1500 };
    if (!x->answer || x->answer->problem != ERR_ROUTE_NOWHERE || x->awaited_catalog || x->hops)
        return false;
    x->awaited_catalog = true;
    routing_wait_until(x, is_stopping, PUBLISHED_MS, forward_again);
    return true;
}

static void send_home_response(struct routing_call_state *x)
{
    struct call *call = x->call;
    const struct rest_call *rest = call->rest;
    bool dry_run = rest && (rest->dry_run || (rest->change && rest->change->dry_run));
    bool succeeded = x->answer && (x->answer->status < 300 || x->answer->status == RELAY_GRPC_OK);
    x->replication_pending =
        succeeded && !x->reads && !x->hops && !dry_run && !session_can_skip_wait_for_replication(x);
    if (x->answer && call->rest && !x->reads)
        rest_localize_draft_revision(call->rest, call->node->machine.kv, &call->arena, x->answer);
    forward_send_response_to_client(x);
}

/* Delays the response until the write has been replicated to this region, so that the client can
 * read it back. */
static void on_home_response(struct routing_call_state *x)
{
    if ((!x->answer || x->answer->status == 503) && flag_override_try_kill_switch(x))
        return;
    if (retry_after_catalog_is_published(x))
        return;
    routing_wait_until(x, session_can_skip_wait_for_replication,
                       x->answer && !x->reads ? SESSION_WAIT_MS : 0, send_home_response);
}

static bool is_moving(const struct routing_call_state *x)
{
    uint8_t may = place_of(x).may;
    return x->forwardable && (may == REGION_MOVING || may == REGION_JOINING);
}

/* Returns the state of this region's home lease, if this region is the home of the call's keys. */
static enum region_lease lease_for(const struct routing_call_state *x)
{
    struct region_key_placement place = place_of(x);
    bool serves = place.may == REGION_WRITABLE || (place.may == REGION_DRAINED && x->reads);
    bool at_home = x->forwardable && place.kind == REGION_HOME && serves;
    return at_home ? region_home_lease_state(x->call->node) : REGION_LEASE_HELD;
}

static bool home_settled(struct routing_call_state *x)
{
    return !is_moving(x) && lease_for(x) != REGION_LEASE_AWAITED;
}

static void on_fenced(struct routing_call_state *x)
{
    if (flag_override_try_kill_switch(x) ||
        routing_reject_call_if_on_standby(x->call, ERR_REGION_FENCED))
        return;
    x->call->node->metrics.region_writes_fenced += !x->reads;
    call_end(x->call, ERR_REGION_FENCED);
}

/* Handles a call whose keys have no writable home region, because the home is moving or still
 * joining. The call fails, except that a write which switches flags off runs locally. The exception
 * exists because a move to an unreachable region never finishes, and must not block a kill
 * switch. */
static void on_no_home(struct routing_call_state *x, struct region_key_placement place)
{
    enum err e = place.may == REGION_MOVING ? ERR_REGION_MOVING : ERR_REGION_JOINING;
    if (!flag_override_try_kill_switch(x) && !routing_reject_call_if_on_standby(x->call, e))
        call_end(x->call, e);
}

static void forward_home(struct routing_call_state *x, struct span home, int64_t timeout_ms)
{
    if (routing_reject_if_txn_writes_registry(x->call))
        return;
    enum err e = call_rate_limit_forwarded_request(x->call);
    if (e == ERR_OK)
        forward_call_to_region(x, home, timeout_ms, on_home_response);
    else
        call_end(x->call, e);
}

static void route(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct region_key_placement place = place_of(x);
    /* If this is a retry and its first attempt was applied here, do not forward it. This region may
     * have been removed from the federation before that attempt was replicated. The home region
     * would then know nothing of the attempt, and would run the write a second time. */
    bool forwards = x->forwardable && place.may == REGION_ELSEWHERE && !earlier_attempt(x);
    if (place.may == REGION_ABSENT)
        refuse_absent(call, x->key);
    else if (is_moving(x))
        on_no_home(x, place);
    else if (lease_for(x) != REGION_LEASE_HELD)
        on_fenced(x);
    else if (!x->go_on || forwards)
        forward_home(x, place.home, forward_timeout_ms(call));
    else
        routing_wait_until(x, session_can_skip_wait_for_replication, SESSION_WAIT_MS, run_here);
}

bool routing_caller_is_authenticated(struct call *call)
{
    return call_authorize_kv_request(call, &(struct request){ .type = REQUEST_TXN }) == ERR_OK;
}

/* ---- CRDT type checks ---- */

/* A key stops being a CRDT when its prefix is no longer shared between regions. The functions below
 * detect this, so that a CRDT operation such as {"add": 1} is not stored as a plain value. */

static struct span crdt_type_of(const struct call *call)
{
    const struct regions *regions = call->node->machine.regions;
    struct region_key_placement place = region_get_key_placement(regions, call->rest->key);
    const struct region_prefix_rule *rule =
        place.group ? region_get_prefix_rule(regions_current_table(regions), place.rule) : NULL;
    return rule && rule->type ? span_text(region_merge_policy_name(rule->type)) : SPAN_NONE;
}

/* Records which CRDT type a REST call expects its key to have, so that a change of the type while
 * the call waits can be detected. The client can name the type in POLICY_HEADER. Without that
 * header, a write expects the key's current type. */
static void note_expected_type(struct call *call)
{
    struct span type = SPAN_NONE;
    if (call->rest->route != ROUTE_KEY)
        return;
    if (!http_header_find(&call->http, POLICY_HEADER, &type) && call->rest->writes)
        type = crdt_type_of(call);
    if (type.len)
        routing_get_call_state(call)->crdt_type = arena_copy(&call->arena, type);
}

static bool refuse_other_type(struct call *call)
{
    const struct routing_call_state *x = call->regional;
    if (!x || !call->rest || !x->crdt_type.len || span_equal(x->crdt_type, crdt_type_of(call)) ||
        !routing_caller_is_authenticated(call))
        return false;
    call_refuse_http(call, ERR_PRECONDITION, "the key's prefix does not have the expected policy");
    return true;
}

/* ---- the hooks ---- */

/* Derives the request ID by hashing the client's idempotency key with the user, method, path and
 * query. The same key thus gives different IDs for different users or requests. */
static void derive_request_id(struct routing_call_state *x, const struct http_request *r,
                              struct span key)
{
    struct request who = { .type = REQUEST_TXN };
    uint8_t hash[BEARER_HASH];
    struct buf b;
    x->has_id = login_set_request_author(x->call, &who) == ERR_OK;
    buf_open(&b, &x->call->node->alloc);
    buf_sized(&b, who.author);
    buf_sized(&b, r->method);
    buf_sized(&b, r->path);
    buf_sized(&b, r->query);
    buf_sized(&b, key);
    login_hash_secret(buf_all(&b), hash);
    memcpy(x->id, hash, sizeof(x->id));
    buf_close(&b);
}

/* Derives the call's request ID from its idempotency key. If a global quorum write has no such key,
 * one is generated, so that the client can later query the write's outcome. */
static void assign_request_id(struct routing_call_state *x, const struct http_request *r)
{
    char key[2 * REGION_REQUEST_BYTES + 1];
    if (!x->has_id && !x->id_key.len && !x->reads && call_requires_global_quorum(x->call)) {
        snprintf(key, sizeof(key), "%016llx%016llx", (unsigned long long)loop_random(),
                 (unsigned long long)loop_random());
        x->id_key = arena_copy(&x->call->arena, span_text(key));
    }
    if (!x->has_id && x->id_key.len)
        derive_request_id(x, r, x->id_key);
}

static enum err on_head(struct call *call, const struct http_request *r)
{
    enum err e = ERR_OK;
    for (size_t i = 0; i < r->header_count && e == ERR_OK; i++) {
        const struct http_header *h = &r->headers[i];
        if (span_equal(h->name, SPAN(SESSION_HEADER)))
            e = session_parse_consistency_tokens(h->value, &call->arena,
                                                 &routing_get_call_state(call)->session);
        else if (span_equal(h->name, SPAN(ID_HEADER)))
            routing_get_call_state(call)->id_key = arena_copy(&call->arena, h->value);
        else if (span_equal(h->name, SPAN("confirm_deletions")) &&
                 !number_read(h->value, &routing_get_call_state(call)->confirm_deletions))
            e = ERR_BAD_REQUEST;
    }
    return e;
}

/* A degraded region rejects bulk requests to shed load. Returns true if the call was rejected. */
static bool shed(struct call *call)
{
    struct node *n = call->node;
    if (n->params.region_never_shed ||
        region_health_status(n, regions_local_name(n->machine.regions)).health !=
            REGION_IS_DEGRADED)
        return false;
    /* Do not shed load if the NOSPACE alarm is due only to --quota-backend-bytes, and not to a lack
     * of disk or memory. Shedding would not free any space, and operators need bulk requests to
     * export data before they delete it. */
    if (alarm_any(&n->machine.alarms, ALARM_NOSPACE) && !replica_is_out_of_disk_or_memory(n))
        return false;
    if (!rest_sheds_when_degraded(call->rest))
        return false;
    n->metrics.region_shed++;
    call->retry_ms = SHED_RETRY_MS;
    call_end(call, ERR_REGION_DEGRADED);
    return true;
}

static bool wants_home(const struct call *call)
{
    return call->consistency == CONSISTENCY_HOME ||
           (call->rest && call->rest->consistency == CONSISTENCY_HOME);
}

/* Rejects a request that needs cross-region consistency while the rule of its prefix is changing.
 * Returns true if it rejected the request.
 *
 * A rule changes when the prefix is newly shared, or moves to another replication group. Other
 * regions may already be writing under the new rule, and the request would miss those writes. */
static bool refuse_arriving(const struct routing_call_state *probe)
{
    struct call *call = probe->call;
    bool strict = wants_home(call) || call_requires_global_quorum(call) ||
                  call_has_max_staleness(call) || call_has_session_token(call);
    if (!probe->arriving || !strict || !routing_caller_is_authenticated(call))
        return false;
    call_end(call, ERR_REGION_JOINING);
    return true;
}

/* Records in `x` which keys and replication groups a REST request accesses, according to the
 * current region table. */
static void classify_rest(struct routing_call_state *x)
{
    const struct rest_call *c = x->call->rest;
    x->reads = !rest_request_modifies_state(c, &x->call->http);
    /* The home region sends the projects' notifications, so only it knows of their failures. */
    x->forwardable =
        !x->reads || wants_home(x->call) ||
        (c->route == ROUTE_NOTIFICATIONS && c->consistency != CONSISTENCY_LINEARIZABLE);
    x->given_up = SPAN_NONE;
    if (rest_route_accesses_home_region_data(c))
        session_record_access_to_key_range(x, HOME_KEY, SPAN_NONE);
    else if (rest_is_raw_kv_request(c))
        session_track_groups(x, &c->request);
}

static bool refuse_mixed_rest(const struct routing_call_state *x)
{
    struct call *call = x->call;
    if (call->rest->route == ROUTE_KEYS)
        return routing_reject_mixed_regions(x, &call->rest->request);
    return (call->from->relayed || call_requires_global_quorum(call)) &&
           routing_reject_if_txn_writes_registry(call);
}

/* Without regions, the idempotency key is all that matters here. The state machine refuses a
 * repetition too, but the handler could first report a conflict with the earlier attempt. */
static bool route_without_regions(struct call *call)
{
    struct routing_call_state *x = call->regional;
    if (!x || !x->id_key.len || !rest_request_modifies_state(call->rest, &call->http))
        return false;
    assign_request_id(x, &call->http);
    return reject_repetition(x);
}

static bool route_rest(struct call *call, void (*go_on)(struct call *call))
{
    const struct rest_call *c = call->rest;
    if (call_has_session_token(call) &&
        (rest_route_accesses_home_region_data(c) || rest_is_raw_kv_request(c)) &&
        session_reject_token_if_no_region_table(call))
        return true;
    if (!call->node->machine.regions)
        return route_without_regions(call);
    struct routing_call_state *x = routing_get_call_state(call);
    bool streams = rest_is_event_stream(c) || c->route == ROUTE_SNAPSHOT;
    if (streams && (wants_home(call) || call->from->relayed)) {
        call_refuse_http(call, ERR_BAD_REQUEST, "streams are not forwarded");
        return true;
    }
    classify_rest(x);
    if (refuse_arriving(x))
        return true;
    assign_request_id(x, &call->http);
    if ((!x->groups && !x->absent && !x->key.len && !call_requires_global_quorum(call)) ||
        !routing_caller_is_authenticated(call))
        return false;
    if (refuse_given_up(x) || refuse_mixed_rest(x) || shed(call))
        return true;
    routing_set_global_quorum_requirement(x, NULL);
    x->go_on = go_on;
    routing_wait_until(x, home_settled, MOVE_WAIT_MS, route);
    return true;
}

static void resume_rest(struct call *call)
{
    void (*go_on)(struct call * call) = call->regional->go_on;
    call->regional->go_on = NULL;
    if (!route_rest(call, go_on))
        go_on(call);
}

static bool on_rest_request(struct call *call, void (*go_on)(struct call *call))
{
    enum err e = on_head(call, &call->http);
    if (e != ERR_OK) {
        call_refuse_http(call, e, NULL);
        return true;
    }
    note_expected_type(call);
    if (refuse_other_type(call) || routing_defer_rest_read_if_stale(call, go_on))
        return true;
    if (routing_may_need_read_index(call) &&
        (rest_route_accesses_home_region_data(call->rest) || rest_is_raw_kv_request(call->rest) ||
         call_requires_global_quorum(call))) {
        struct routing_call_state probe = { .call = call };
        classify_rest(&probe);
        if (routing_await_read_index_if_needed(&probe, resume_rest)) {
            routing_get_call_state(call)->go_on = go_on;
            return true;
        }
    }
    return route_rest(call, go_on);
}

static void decode_again(struct call *call)
{
    call_decode_and_dispatch(call, call->regional->message);
}

/* Records in `x` which keys and replication groups an etcd API request accesses, according to the
 * current region table. */
static void classify_message(struct routing_call_state *x, const struct request *r)
{
    struct call *call = x->call;
    struct region_verdict v;
    x->reads = !request_writes(r);
    session_track_groups(x, r);
    x->forwardable = wants_home(call) || (call_requires_global_quorum(call) && !x->reads);
    if (!x->forwardable || x->reads || (!x->groups && !x->key.len))
        return;
    /* Find the home region from the written keys. All of them must have the same home region. */
    enum err e = machine_check_region_allows(&call->node->machine, r, &v);
    x->forwardable = e != ERR_REGION_MIXED && v.home.len;
    if (x->forwardable && !request_of_auth(r->type))
        x->key = arena_copy(&call->arena, v.key);
}

/* True if a lock or election is requested with GLOBAL_QUORUM, which is refused. Locks and elections
 * are region-local, and a success would wrongly suggest that no other region has a holder. */
static bool wants_global_lock(const struct call *call, const struct request *r)
{
    return (r->type == REQUEST_LOCK || r->type == REQUEST_CAMPAIGN || r->type == REQUEST_PROCLAIM ||
            r->type == REQUEST_LEADER) &&
           call_requires_global_quorum(call);
}

static bool needs_routing(const struct call *call, const struct request *r)
{
    if (call->regional && call->regional->go_on) /* already routed */
        return false;
    return (global_quorum_supports_request_type(r) || wants_global_lock(call, r)) &&
           (call->node->machine.regions || call_has_session_token(call) ||
            routing_may_need_read_index(call));
}

static bool runs_without_checks(const struct routing_call_state *x)
{
    return x->groups && !x->forwardable && !x->session.n && !x->call->bounded && !x->incomplete;
}

__attribute__((noinline)) static bool classify_and_route(struct call *call, struct request *r,
                                                         struct span bytes)
{
    struct routing_call_state probe = { .call = call };
    classify_message(&probe, r);
    call->writes |= !probe.reads && !call->waiter.dry_run;
    if (routing_may_need_read_index(call) &&
        routing_await_read_index_if_needed(&probe, decode_again)) {
        routing_get_call_state(call)->message = arena_copy(&call->arena, bytes);
        return true;
    }
    if (session_reject_token_if_no_region_table(call) || refuse_arriving(&probe))
        return true;
    bool global = call_requires_global_quorum(call) && call->node->machine.regions;
    if ((!(probe.groups | probe.absent) && !probe.key.len && !global) ||
        !routing_caller_is_authenticated(call))
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    x->groups = probe.groups;
    x->absent = probe.absent;
    x->unopened = probe.unopened;
    x->incomplete = probe.incomplete;
    x->homed_elsewhere = probe.homed_elsewhere;
    x->homed_here = probe.homed_here;
    x->has_no_home = probe.has_no_home;
    x->key = probe.key;
    x->reads = probe.reads;
    x->forwardable = probe.forwardable;
    audit_save_request_keys(call, r);
    if (refuse_given_up(&probe) || routing_reject_mixed_regions(x, r))
        return true;
    assign_request_id(x, &(struct http_request){ .path = span_text(call->method->path) });
    if (!global && runs_without_checks(x))
        return false;
    routing_set_global_quorum_requirement(x, r);
    x->message = arena_copy(&call->arena, bytes);
    x->go_on = decode_again;
    routing_wait_until(x, home_settled, MOVE_WAIT_MS, route);
    return true;
}

/* Every gRPC request passes through this function, so it must be cheap. The routing itself is in
 * classify_and_route, and a cluster without regions pays only for needs_routing. */
static bool route_message(struct call *call, struct request *r, struct span bytes)
{
    return needs_routing(call, r) && classify_and_route(call, r, bytes);
}

static bool on_message(struct call *call, struct request *r, struct span bytes)
{
    return call_watch(call) ? routing_defer_watch_if_stale(call, r, bytes)
                            : route_message(call, r, bytes);
}

/* Handles a call that began to run here, but failed because the key's home is another region or is
 * moving. Waits for any move to finish and routes the call again. Returns false if `e` is another
 * error or the call cannot be forwarded. */
static bool on_home_moved(struct call *call, enum err e)
{
    if ((e != ERR_REGION_ELSEWHERE && e != ERR_REGION_MOVING) || has_written_part(call))
        return false;
    if (call_vault(call))
        return routing_can_delegate(call) && routing_retry_write_after_home_move(call);
    struct routing_call_state *x = routing_get_call_state(call);
    /* To forward the REST call, we need to know which keys it accesses. That step was skipped if an
     * outdated region table made the call look region-local. In that case, determine the keys
     * now. */
    if (call->rest && !x->go_on) {
        classify_rest(x);
        assign_request_id(x, &call->http);
    }
    if (!x->forwardable || !x->key.len)
        return false;
    x->go_on = NULL;
    routing_wait_until(x, home_settled, MOVE_WAIT_MS, route);
    return true;
}

static size_t count_range(struct call *call, const struct kv_delete *d)
{
    struct kv_range r = { .key = d->key, .range_end = d->range_end, .count_only = true };
    struct kv_range_result found;
    CHECK(kv_range(call->node->machine.kv, &r, &call->arena, &found) == ERR_OK);
    return (size_t)found.count;
}

static bool on_propose_override(struct call *call, struct request *r)
{
    enum err e = flag_override_from_kill_switch(call, r);
    if (e == ERR_OK)
        return false;
    audit_log_request_outcome(call, r, e);
    call_end(call, e);
    return true;
}

static bool lease_is_decided(struct routing_call_state *x)
{
    return region_home_lease_state(x->call->node) != REGION_LEASE_AWAITED;
}

static void propose_held_write(struct routing_call_state *x)
{
    call_propose(x->call, x->held_write);
}

/* Delays a write, at most once per call, while this region waits for its lease as home region.
 * Returns true if the write is delayed. The lease is briefly missing after a restart or a move of
 * the home. */
static bool await_lease(struct routing_call_state *x, const struct request *r,
                        const struct region_verdict *v, enum err refusal)
{
    struct call *call = x->call;
    if (refusal != ERR_OK || !v->needs_home || x->held_write || x->proposed ||
        lease_is_decided(x) || call->node->state.federation->waiting.n >= CALLS_MAX)
        return false;
    x->held_write = ARENA_NEW(&call->arena, struct request);
    enum err e =
        machine_command_read(routing_encode_write_as_command(call, r), &call->arena, x->held_write);
    if (e != ERR_OK)
        return false;
    x->held_write->plain = r->plain;
    routing_wait_until(x, lease_is_decided, MOVE_WAIT_MS, propose_held_write);
    return true;
}

/* True if `r` is a key ring update that the server makes in preparation for the client's write. */
static bool prepares_keys(const struct call *call, const struct request *r)
{
    bool changes_seal = call->rest && call->rest->secret && call->rest->secret->verb >= SECRET_INIT;
    if (changes_seal || r->type != REQUEST_TXN || r->auth_revision != REQUEST_BY_NODE)
        return false;
    for (size_t i = 0; i < r->txn.n_success; i++)
        if (r->txn.success[i].type == KV_OP_PUT &&
            store_key_holds_keyring(r->txn.success[i].put.key))
            return true;
    return false;
}

/* Attaches the call's request id to the write `r`, unless an earlier write of this call was already
 * applied with that id.
 *
 * Of a change in parts, only the last carries the id, so that a retry can finish the change. The
 * earlier writes of a planned change are such parts or have failed, so a known id is a retry's. A
 * call that nests others, such as an apply, has no last write, and repeating it finishes it. */
static void attach_request_id(struct routing_call_state *x, struct request *r)
{
    const struct change_set *c = change_of(x->call);
    bool is_due = c && c->planner ? !c->n_left : !(x->call->written && earlier_attempt(x));
    if (x->has_id && is_due && !x->call->nest)
        r->id = x->id;
    x->proposed = true;
}

/* The first part of a change must pass the limit on mass deletion for all parts. */
static size_t count_deletions_in_later_parts(const struct call *call, const struct request *r)
{
    const struct change_set *c = change_of(call);
    /* The write by which a change takes its turn has nothing but the fence. */
    if (!c || !c->n_left || r->txn.n_success <= 1)
        return 0;
    return change_set_count(c, c->n).removed - change_set_count(c, c->n - c->n_left).removed;
}

/* If a change takes several writes, only the last one carries the request ID. Otherwise a retry
 * after a partial failure would be rejected as a duplicate. */
static void attach_id_if_final(struct routing_call_state *x, struct request *r)
{
    if (!r->prepares && !auth_reconcile_is_partial(x->call) && !prepares_keys(x->call, r))
        attach_request_id(x, r);
}

static bool on_propose_shared(struct call *call, struct request *r)
{
    const struct machine *m = &call->node->machine;
    struct region_verdict v;
    enum err e = machine_check_region_allows(m, r, &v);
    if (e == ERR_OK && !v.group)
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    if (await_lease(x, r, &v, e))
        return true;
    if (has_written_part(call)) { /* If the state machine refuses it, the error tells the rest. */
        attach_request_id(x, r);
        return false;
    }
    v.deletions += count_deletions_in_later_parts(call, r);
    session_record_access_to_key_range(x, request_of_auth(r->type) ? HOME_KEY : v.key, SPAN_NONE);
    if ((e != ERR_OK || v.deletions) && call_reauthorize_kv_request(call, r) != ERR_OK)
        /* The write is unauthorized, so skip the checks below and let the state machine deny it.
         * Their error messages could reveal to the caller how many keys the range has. */
        return false;
    /* ERR_REGION_MANY means that the range is too large for one replication record. It will be
     * deleted in steps, so count all its keys now and check the total against the mass-deletion
     * limit. */
    bool steps = e == ERR_REGION_MANY && r->type == REQUEST_DELETE;
    v.deletions = steps ? count_range(call, &r->del) : v.deletions;
    if ((e == ERR_OK || steps) && !mass_delete_enforce_limit_for_call(x, r->author, &v))
        return true;
    if (e != ERR_OK) {
        if (!routing_try_delegate(call, r) && !on_home_moved(call, e))
            reject_with_verdict(call, &v);
        return true;
    }
    if (routing_reject_call_if_on_standby(call, ERR_REGION_JOINING))
        return true;
    attach_id_if_final(x, r);
    return false;
}

static bool on_propose(struct call *call, struct request *r)
{
    bool overrides = call->rest && call->rest->override_region.len;
    if (!call->node->machine.regions) {
        attach_id_if_final(call->regional, r);
        return false;
    }
    if (refuse_other_type(call))
        return true;
    return overrides ? on_propose_override(call, r) : on_propose_shared(call, r);
}

const struct regional_hooks federation_hooks = {
    .head = on_head,
    .rest = on_rest_request,
    .message = on_message,
    .local_read = routing_defer_read_if_stale,
    .may_subscribe = routing_check_subscription,
    .may_stream = routing_check_xds_consistency,
    .push_token = session_config_token,
    .propose = on_propose,
    .moved = on_home_moved,
    .confirmed_deletions = mass_delete_get_confirmed_key_count,
    .delegate = routing_try_delegate,
    .catch_up = routing_defer_until_caught_up_with_home,
    .catch_up_for_login = routing_defer_login,
    .overrides = flag_override_validate_write,
    .consul = forward_consul_call,
    .distrusts = region_auth_data_is_too_stale_to_trust,
    .may_lack_writes = region_may_lack_writes_after_failover,
    .headers = session_build_response_headers
};
