/* The pipeline's steps for requests to the key-value store.
 *
 * etcd's API, and most reads of REST, gRPC, OFREP and flagd, decode to a struct request. That
 * struct already names its keys and its consistency level, and the state machine authorizes the
 * request against the same state that the request reads or changes. These requests are the hot
 * path, so they go through the pipeline's steps without a struct call_request. The order of the
 * checks matters, because etcd's clients rely on which error is reported first. */
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "node/call/call_int.h"

static void dispatch(struct call *call, struct request *r, struct span message, bool may_catch_up);

/* ---- gRPC messages that wait for a read index ---- */

struct held_messages {
    struct call_request request;
    struct buf bytes; /* the messages, each with a 32-bit length prefix */
};

static void free_held_messages(struct call_request *request)
{
    buf_close(&((struct held_messages *)request)->bytes);
}

/* Returns the gRPC messages that the call has buffered while it waits for a read index. Returns
 * NULL unless the waiting request has the callbacks `ops`. */
static struct held_messages *find_held_messages(const struct call *call, const struct call_ops *ops)
{
    struct call_request *request = call_get_running_request(call);
    return request && request->ops == ops ? (struct held_messages *)request : NULL;
}

static struct held_messages *hold_first_message(struct call *call, struct span message)
{
    struct held_messages *held = ARENA_NEW(&call->arena, struct held_messages);
    buf_open(&held->bytes, &call->node->alloc);
    buf_u32(&held->bytes, (uint32_t)message.len);
    buf_span(&held->bytes, message);
    return held;
}

static void hold_next_message(struct held_messages *held, struct span message)
{
    buf_u32(&held->bytes, (uint32_t)message.len);
    buf_span(&held->bytes, message);
    if (held->bytes.len > held->request.call->node->state.serve->body_bytes_max)
        call_refuse(&held->request, ERR_BODY_TOO_LARGE);
}

/* Returns the gRPC messages that were buffered while the call waited for a read index, each with a
 * length prefix. Detaches the waiting request from the call. */
static struct span take_held_messages(struct call_request *request)
{
    struct span all =
        arena_copy(&request->call->arena, buf_all(&((struct held_messages *)request)->bytes));
    call_detach_request_without_response(request);
    return all;
}

static void run_held_messages(struct call_request *request)
{
    struct call *call = request->call;
    struct span message, rest = take_held_messages(request);
    uint32_t len;
    while (!call->ended && span_u32(&rest, &len) && span_take(&rest, len, &message))
        (call_flagd(call) ? call_flagd_on_request : call_decode_and_dispatch)(call, message);
    if (call_watch(call) && call_gateway(call) && !call->ended)
        /* Resume etcd's JSON gateway, which stopped parsing the request body during the wait. */
        call_gateway_resume(call);
}

/* True if the gRPC call must wait for a read index before it starts.
 *
 * A watch, snapshot or flagd stream waits if its consistency level requires it. It also waits if
 * this member's state is older than the call's staleness limit. But if the state is too old and
 * there is no leader, a watch or snapshot is refused instead of waiting.
 *
 * etcd's Status waits only at the consistency level "linearizable". It does not wait at the level
 * "home", because clients may send that level with every call just to have their writes
 * forwarded. */
static bool method_needs_barrier(struct call *call)
{
    enum grpc_kind kind = call->method->kind;
    if (kind == GRPC_WATCH || kind == GRPC_FLAGD_STREAM || kind == GRPC_SNAPSHOT)
        return call_consistency_needs_read_index(call) ||
               (call->bounded && !call_is_within_max_staleness(call) &&
                (kind == GRPC_FLAGD_STREAM || replica_leader_id(call->node)));
    return call->consistency == CONSISTENCY_LINEARIZABLE &&
           span_is(span_text(call->method->path), "/etcdserverpb.Maintenance/Status");
}

bool call_buffer_message_until_read_index(struct call *call, struct span message,
                                          bool is_first_message)
{
    static const struct call_ops ops = { .run = run_held_messages, .gone = free_held_messages };
    if (is_first_message) {
        if (!method_needs_barrier(call))
            return false;
        call_submit_request_to_await_read_index(call, &hold_first_message(call, message)->request,
                                                &ops);
        return true;
    }
    struct held_messages *held = find_held_messages(call, &ops);
    if (held)
        hold_next_message(held, message);
    return held != NULL;
}

/* ---- retrying a denied request, in case this member has not yet applied a new permission ---- */

/* Waits for a read index, and then retries a gRPC message that was denied. The wait lets this
 * member apply a newly granted permission. A second denial is final.
 *
 * Lease keep-alives that arrived on the stream during the wait are handled next. They may rely on a
 * permission that was granted after the read index, and that this member has not applied. So if one
 * of them is denied, it is retried too, after a new read index. */
static void run_denied_messages(struct call_request *request)
{
    struct call *call = request->call;
    bool needs_quorum = call->writes || call->waiter.dry_run;
    if (!call_pass_or_await_read_barrier(request, needs_quorum ? CALL_STRICT : CALL_AVAILABLE))
        return;
    struct span message, rest = take_held_messages(request);
    uint32_t len;
    for (bool first = true; !call->ended && span_u32(&rest, &len); first = false) {
        struct request r;
        CHECK(span_take(&rest, len, &message));
        enum err e = etcd_decode(call->method, message, &call->node->turn, &r);
        CHECK(e == ERR_OK); /* The same message was decoded successfully before. */
        dispatch(call, &r, message, !first);
    }
}

/* Handles a request that this member's current permissions deny. The caller may have been granted
 * the permission by a commit that this member has not applied yet. So the member catches up with
 * the leader and then dispatches the message again. Without a quorum, a write fails with an
 * error that clients retry, and any other request is decided on the state that the member has.
 * Returns false if the denial is already final. */
static bool retry_after_catching_up(struct call *call, const struct request *r, struct span message)
{
    static const struct call_ops ops = { .run = run_denied_messages, .gone = free_held_messages };
    struct node *n = call->node;
    if (call->rest || call_flagd(call) || !r->auth_revision || replica_members(n)->alone)
        return false;
    /* A leader that is cut off may have been replaced, so it confirms the denial of a write too. */
    if (!request_writes(r) && read_barrier_is_unnecessary(n))
        return false;
    struct held_messages *held = find_held_messages(call, &ops);
    if (held) {
        hold_next_message(held, message);
        return true;
    }
    held = hold_first_message(call, message);
    held->request = call_describe_wait(&ops, CALL_LOCAL);
    /* Force a new read index. The stream may already have got one, but the permission that the
     * caller needs may have been granted since then. */
    call->current = false;
    call_submit(call, &held->request);
    return true;
}

/* ---- the steps ---- */

static bool is_etcd_write(const struct call *call, const struct request *r)
{
    return !call->rest && !call->waiter.dry_run && r->type != REQUEST_AUTHENTICATE &&
           request_writes(r);
}

static bool is_watch(const struct request *r)
{
    return r->type == REQUEST_WATCH_ADD || r->type == REQUEST_WATCH_REMOVE ||
           r->type == REQUEST_WATCH_PROGRESS;
}

static bool is_lock(const struct request *r)
{
    return r->type >= REQUEST_LOCK && r->type <= REQUEST_RESIGN;
}

static bool changes_members(const struct request *r)
{
    return r->type >= REQUEST_MEMBER_ADD && r->type <= REQUEST_MOVE_LEADER;
}

static bool reads_state(const struct request *r)
{
    return (!request_writes(r) && r->type < REQUEST_LEASE_RENEW) || r->type == REQUEST_LEADER ||
           r->type == REQUEST_OBSERVE;
}

/* True if this member is ready for the request. Writes and linearizable reads go through the
 * leader, so they need only the users and roles. Other reads need the complete state. */
static bool store_is_ready(const struct call *call, const struct request *r)
{
    const struct node *n = call->node;
    /* Detect an unseal request. It has no request type of its own, and borrows REQUEST_AUTH_STATUS.
     * No other request on the seal route has that type. */
    if (r->type == REQUEST_AUTH_STATUS && call->rest && call->rest->route == ROUTE_SEAL_ACTION)
        return member_can_handle_unseal_request(n);
    if (r->type == REQUEST_STATUS || r->type == REQUEST_HEALTH)
        return true;
    if (cluster_is_catching_up_after_join(n))
        return false;
    return r->serializable || is_watch(r) ? cluster_can_serve_reads(n) : cluster_auth_is_loaded(n);
}

/* Returns an error if authentication must stay enabled. That is the case if
 * --initial-root-password-file is set, or if authentication is the only protection of a public
 * listener. Disabling it would then make this member stop serving, or refuse to restart. */
static enum err check_auth_is_optional(const struct node *n)
{
    if (n->params.initial_root_password_file[0])
        return ERR_AUTH_REQUIRED_BY_FLAG;
    return n->state.serve->auth_needed ? ERR_OPEN_ADDRESS : ERR_OK;
}

/* Refuses a local read on a stalled member, whose state may be outdated. The read is allowed if the
 * caller accepts old data, by setting a maximum staleness or etcd's serializable flag. */
static enum err store_check_stalled(struct call *call, const struct request *r)
{
    if (!replica_is_stalled(call->node))
        return ERR_OK;
    bool local = (r->type == REQUEST_RANGE || r->type == REQUEST_TXN) && r->serializable &&
                 !request_writes(r) && !call->bounded && (call->rest || call_flagd(call));
    return local || r->type == REQUEST_WATCH_ADD ? ERR_UNHEALTHY : ERR_OK;
}

/* Validates a request to the store, and in some cases authorizes it. The state machine checks
 * permissions later, when it serves the read or applies the write. Anonymous requests, writes of
 * keys, and all writes in a single-server cluster are authorized here too. Admission and validation
 * read stored data, so whether a write of keys reaches the log would otherwise reveal that data.
 *
 * Errors are reported in etcd's order: invalid keys, then permissions, then all others. */
enum err call_authorize_op(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    bool keys = r->type == REQUEST_RANGE || r->type == REQUEST_PUT || r->type == REQUEST_DELETE ||
                r->type == REQUEST_TXN;
    bool later = request_writes(r) ? !keys && !replica_members(n)->alone : reads_state(r);
    enum err e = keys ? request_check(r, &n->turn) : ERR_OK;
    if (e == ERR_OK && call->rest)
        e = rest_validate_author(call->rest, r->author);
    if (e == ERR_OK && !(later && r->auth_revision))
        e = call_reauthorize_kv_request(call, r);
    if (e == ERR_OK && r->type == REQUEST_AUTH_DISABLE)
        e = check_auth_is_optional(n);
    return e == ERR_OK && !keys ? request_check(r, &n->turn) : e;
}

enum err call_admit_op(struct call *call, const struct request *r)
{
    return call->admitted ? admit_more_keys(call, NULL, r) : admit_request(call, r);
}

/* Waits for a read index, and continues in call_execute_after_read_index. A gRPC message is kept
 * until then. */
static void store_barrier(struct call *call, struct span message)
{
    if (call_lacks_leader(call)) {
        call_end(call, ERR_NO_LEADER);
        return;
    }
    if (!call->rest) {
        buf_reset(&call->body);
        buf_span(&call->body, message);
    }
    forward_await_read_index(call->node, &call->waiter, 0);
}

static void store_read(struct call *call, const struct request *r, struct span message)
{
    struct node *n = call->node;
    bool leader_knows = r->type == REQUEST_LEASE_LOOK && !replica_is_leader(n);
    if (!leader_knows && (r->serializable || replica_can_skip_read_index(n)))
        call_read_now(call, r, message);
    else
        store_barrier(call, message);
}

/* Starts a write to the store. A raw write is one through the key-value API. If it is a dry run, or
 * if a guard could cover it, this member checks it against its own state. That check must see every
 * guard and reference that was committed before the write arrived, so such a write first waits for
 * a read index. Below the floor every raw write does, because that wait ends with the raise. */
static void store_write(struct call *call, const struct request *r, struct span message)
{
    struct node *n = call->node;
    bool needs_current_state =
        r->plain && (call->waiter.dry_run || !machine_supports(&n->machine, FEATURE_FLOOR) ||
                     raw_write_touches_configs(n->machine.kv, r));
    if (needs_current_state && !replica_can_skip_read_index(n))
        store_barrier(call, message);
    else if (call_validate_write(call))
        call_propose(call, r);
}

/* Starts a membership change. If the caller's credential may have been revoked through another
 * member, first waits for a read index, so that the credential can be checked again. Other writes
 * get this check when they are proposed, but membership changes bypass that code. */
static void change_members(struct call *call, const struct request *r, struct span message)
{
    if (login_needs_credential_recheck(call)) {
        store_barrier(call, message);
        return;
    }
    /* Record in the audit log that the membership change was requested. */
    if (!call->waiter.dry_run)
        audit_log_request_outcome(call, r, ERR_OK);
    call_change_members(call, r);
}

enum err call_rebuild_request_after_wait(struct call *call, struct request *r)
{
    struct node *n = call->node;
    if (call->rest) {
        const char *detail;
        enum err e = rest_plan_store_request(call->rest, n->machine.kv, &call->arena, &detail);
        if (e != ERR_OK)
            return e;
        *r = call->rest->request;
    } else if (call_flagd(call)) {
        *r = call_flagd(call)->request;
    } else {
        enum err e = etcd_decode(call->method, buf_all(&call->body), &n->turn, r);
        CHECK(e == ERR_OK); /* The same message was decoded successfully before. */
        r->plain = true;
    }
    return login_set_request_author(call, r);
}

void call_execute_after_read_index(struct call *call, enum err e)
{
    struct node *n = call->node;
    struct request r;
    if (e == ERR_OK)
        e = call_rebuild_request_after_wait(call, &r);
    /* Authorize again, because the caller may have lost its role during the wait. */
    if (e == ERR_OK && changes_members(&r)) {
        e = machine_permits(&n->machine, &r);
        if (e != ERR_OK)
            audit_log_request_outcome(call, &r, e);
    }
    if (e != ERR_OK)
        call_fail(call, e);
    else if (changes_members(&r))
        change_members(call, &r, SPAN_NONE);
    else if (request_writes(&r))
        call_propose(call, &r);
    else if (r.type != REQUEST_LEASE_LOOK || replica_is_leader(n))
        call_read_now(call, &r, buf_all(&call->body));
    else if (forward_can_reach_leader(n))
        forward_get_lease_ttl(n, &call->waiter, r.lease.id);
    else
        call_fail(call, ERR_NO_LEADER);
}

static void answer_lease_look(struct call *call, enum err e, int64_t ttl_ms)
{
    struct request r;
    if (e == ERR_OK)
        e = call_rebuild_request_after_wait(call, &r);
    if (e == ERR_OK)
        call_read_lease(call, &r, ttl_ms);
    else
        call_fail(call, e);
}

static void look_at_new_lease(struct call *call, enum err e)
{
    call_pop_work_item(call, call->work);
    answer_lease_look(call, e, -1);
}

void call_on_lease_ttl_reply_from_leader(struct call *call, enum err e, int64_t ttl_ms)
{
    static const struct work_ops new_lease = { .read = look_at_new_lease };
    if (e != ERR_LEASE_NOT_FOUND) {
        answer_lease_look(call, e, ttl_ms);
        return;
    }
    /* The leader did not find the lease, but the lease may be new rather than expired: a leader
     * with a slow disk can apply a lease grant later than its followers. So wait for another read
     * index. If this member still has the lease after that, the lease was only just granted and has
     * its full TTL. */
    call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &new_lease);
    forward_await_read_index(call->node, &call->waiter, 0);
}

/* Responds to a renewal of lease ID 0. No lease has that ID, so the response has the TTL 0, as for
 * any other unknown lease. */
static void answer_renewal_of_lease_zero(struct call *call, enum err e)
{
    /* Take a reference to the call, because delivering the result below releases one. */
    call_hold(call);
    waiter_deliver_lease_renewal(&call->waiter, 0, e, 0);
}

void call_renew_lease(struct call *call, int64_t lease)
{
    struct node *n = call->node;
    if (replica_members(n)->alone && replica_is_caught_up_leader(n))
        leasing_renew_lease(n, &call->waiter, lease);
    else if (call_lacks_leader(call))
        call_end(call, ERR_NO_LEADER);
    /* Answer a renewal of lease ID 0 here. It cannot be forwarded, because forward_await_read_index
     * treats ID 0 as a plain read index request. */
    else if (lease == 0)
        call_enqueue_for_fair_scheduling(call, answer_renewal_of_lease_zero, ERR_OK);
    else
        forward_await_read_index(n, &call->waiter, lease);
}

/* True if the request accesses the store directly, through etcd's API or /v1/keys. On other routes,
 * the server chooses the store keys and leases. */
static bool is_raw(const struct call *call)
{
    return !call->rest || rest_is_raw_kv_request(call->rest);
}

/* Starts a write of etcd's Lock or Election service. Lock and Campaign also read the other waiters'
 * keys, so this member first checks the caller's read permission. The write permission is checked
 * later, when the request is applied. */
static void store_lock(struct call *call, const struct request *r, struct span message,
                       bool may_catch_up)
{
    bool contends = r->type == REQUEST_LOCK || r->type == REQUEST_CAMPAIGN;
    if (contends && may_catch_up && admit_will_be_denied(call->node, r)) {
        call->admitted = true; /* The retry must not count against the user's rate again. */
        if (retry_after_catching_up(call, r, message))
            return;
    }
    call->node->subsystems.hooks->lock(call, r);
}

bool call_is_denial(enum err e)
{
    return e == ERR_PERMISSION_DENIED || e == ERR_USER_NOT_FOUND;
}

static void store_refuse(struct call *call, const struct request *r, enum err e)
{
    audit_log_request_outcome(call, r, e);
    call_end(call, e);
}

/* Starts a request that is authorized and admitted. */
static void store_start(struct call *call, struct request *r, struct span message,
                        bool may_catch_up)
{
    if (r->type == REQUEST_LEASE_RENEW) {
        call_renew_lease(call, r->lease.id);
    } else if (changes_members(r)) {
        change_members(call, r, message);
    } else if (login_request_has_password(r)) {
        login_start_password_request(call, r);
    } else if (is_lock(r)) {
        store_lock(call, r, message, may_catch_up);
    } else if (request_writes(r)) {
        store_write(call, r, message);
    } else if (reads_state(r) || (r->type == REQUEST_MEMBERS && !r->serializable)) {
        store_read(call, r, message);
    } else if (r->type == REQUEST_HEALTH) {
        call_answer_health(call, r);
    } else {
        call_answer_locally(call, r);
    }
}

static void dispatch(struct call *call, struct request *r, struct span message, bool may_catch_up)
{
    struct node *n = call->node;
    if (r->type == REQUEST_NONE)
        return;
    slow_log_record_request_key(call, r);
    call->writes |= is_etcd_write(call, r);
    enum err e = call_apply_read_consistency_level(call, r);
    if (e == ERR_OK)
        e = store_is_ready(call, r) ? store_check_stalled(call, r) : ERR_UNHEALTHY;
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    e = login_set_request_author(call, r);
    r->plain = is_raw(call);
    if (is_watch(r) && err_http(e) != 429 && err_http(e) < 500) {
        /* A permanent error cancels only this watch. A temporary error (429 or 5xx) is handled
         * further down, where it ends the whole stream. That makes clients retry, which they would
         * not do for a canceled watch. */
        n->subsystems.hooks->watch_request(call_watch(call), r, e);
        return;
    }
    if (e == ERR_OK) {
        e = call_authorize_op(call, r);
        if (e == ERR_OK)
            e = call_admit_op(call, r);
        if (call_is_denial(e) && may_catch_up && retry_after_catching_up(call, r, message))
            return;
    }
    if (e == ERR_OK)
        store_start(call, r, message, may_catch_up);
    else
        store_refuse(call, r, e);
}

void call_dispatch(struct call *call, struct request *r, struct span message)
{
    dispatch(call, r, message, true);
}
