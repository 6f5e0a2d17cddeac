/* The request pipeline; pipeline.h states its rules. advance() runs the steps for a struct
 * call_request. dispatch.c runs them for a struct request, a single store operation. */
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "base/hash.h"
#include "node/call/call_int.h"
#include "node/call/rest/lock_fence.h"

/* After this long without a leader, CALL_AVAILABLE requests stop waiting for one. */
enum { LEADERLESS_MS = 1000 };

static const struct work_ops busy_ops, waiting_ops, yielded_ops;

static struct serve *serve_of(const struct call_request *request)
{
    return request->call->node->state.serve;
}

static void set_timer(struct call_request *request, int64_t ms)
{
    struct loop *loop = request->call->node->loop;
    loop_timer_set(loop, &request->timer, loop_now_ms(loop) + ms);
}

/* Ends the request's current wait. A read index reply that arrives later is ignored. */
static void stop_waiting(struct call_request *request)
{
    struct serve *s = serve_of(request);
    loop_timer_clear(request->call->node->loop, &request->timer);
    if (request->stage == CALL_AT_BARRIER)
        request->call->abandoned_reads++;
    if (request->stage == CALL_WAITING) {
        CHECK(request->waiting_place < s->waiting.n &&
              s->waiting.items[request->waiting_place] == request);
        struct call_request *last = s->waiting.items[--s->waiting.n];
        s->waiting.items[request->waiting_place] = last;
        last->waiting_place = request->waiting_place;
        request->work.ops = &busy_ops;
    }
    request->stage = CALL_RUNNING;
}

/* ---- ready, authenticate ---- */

static enum err identify(struct call_request *request, struct request *who)
{
    struct call *call = request->call;
    const struct auth *auth = call->node->machine.auth;
    bool again = request->authenticated && auth_enabled(auth);
    /* Reject a request that arrived with a password while authentication was off, if authentication
     * has been enabled during its wait. That password was never verified. */
    if (again && call->caller.basic && !call->caller.who)
        return ERR_USER_EMPTY;
    enum err e = login_set_request_author(call, who);
    if (e != ERR_OK || !auth_enabled(auth))
        return e;
    bool is_user = auth_who(auth, who->author) != NULL;
    /* Fail if the credential or user became invalid during the wait. Otherwise permission filtering
     * would give the caller an empty list instead of an error. */
    if (again &&
        (login_credential_is_revoked(call, who->author) || (request->was_user && !is_user)))
        return login_get_error_for_invalid_credential(call);
    if (again && !request->auth_enabled && !is_user)
        return ERR_USER_EMPTY;
    request->was_user = is_user;
    return ERR_OK;
}

bool member_can_handle_unseal_request(const struct node *n)
{
    return cluster_can_serve_reads(n) ||
           (!transfer_is_loading_snapshot(n) && !cluster_lacks_required_auth(n) &&
            !cluster_is_catching_up_after_join(n) && n->machine.applied_index > 0);
}

static bool is_ready(const struct call_request *request)
{
    const struct node *n = request->call->node;
    /* The state machine checks an operation again, so the users and roles are enough for it. */
    if (request->op || (request->admits_first && !request->call->current))
        return cluster_auth_is_loaded(n) && !cluster_is_catching_up_after_join(n);
    return request->unseals ? member_can_handle_unseal_request(n) : cluster_can_serve_reads(n);
}

static enum err authenticate(struct call_request *request)
{
    struct call *call = request->call;
    struct request who = { .type = REQUEST_TXN };
    if (!is_ready(request))
        return ERR_UNHEALTHY;
    enum err e = request->credential_error ? request->credential_error : identify(request, &who);
    if (e != ERR_OK && !request->credential_optional)
        return e;
    if (e != ERR_OK)
        who = (struct request){ .type = REQUEST_TXN };
    if (!span_equal(request->user, who.author))
        request->user = arena_copy(&call->arena, who.author);
    request->auth_revision = who.auth_revision;
    request->auth_enabled = auth_enabled(call->node->machine.auth);
    request->credential_error = e;
    request->authenticated = true;
    return ERR_OK;
}

void call_set_request_user_from_login(struct call_request *request)
{
    CHECK(request->credential_optional);
    request->authenticated = false;
    request->credential_error = ERR_OK;
    enum err e = authenticate(request);
    if (e != ERR_OK)
        request->credential_error = e;
}

/* ---- the pipeline steps "route" and "read barrier" ---- */

static void route(struct call_request *request)
{
    struct call *call = request->call;
    if (call->bounded && !request->writes && !call_is_within_max_staleness(call))
        request->consistency = CALL_STRICT;
}

static bool is_cut_off(const struct node *n)
{
    int64_t since_ms = replica_members(n)->leaderless_ms;
    return since_ms && loop_now_ms(n->loop) - since_ms >= LEADERLESS_MS;
}

static bool pass_barrier(struct call_request *request, enum call_consistency consistency,
                         int64_t patience_ms)
{
    struct call *call = request->call;
    struct node *n = call->node;
    CHECK(request->stage == CALL_RUNNING);
    if (consistency == CALL_LOCAL || call->current)
        return true;
    /* Refuse the write if this member is stalled while the other members have a quorum, so that the
     * client moves to one of them. Otherwise the write would be based on this member's old state,
     * and would not reach the others until the stall ends. */
    if (consistency == CALL_AVAILABLE && request->writes && replica_is_stalled_alone(n)) {
        call_refuse(request, ERR_UNHEALTHY);
        return false;
    }
    if (consistency == CALL_AVAILABLE && (request->barrier_skipped || is_cut_off(n)))
        return true;
    if (replica_can_skip_read_index(n)) {
        call->current = true;
        return true;
    }
    if (consistency == CALL_STRICT && call_lacks_leader(call)) {
        call_refuse(request, ERR_NO_LEADER);
        return false;
    }
    request->stage = CALL_AT_BARRIER;
    request->barrier = consistency;
    /* Set the latest time until which the request may wait for the read index. It normally waits
     * patience_ms. If that is at least CALL_CONFIRM_MS, the wait can be extended to
     * CALL_SLOW_LEADER_MS while the leader is slow but reachable. The shorter wait of an ordinary
     * read is never extended, because the read can use possibly stale data instead. */
    request->barrier_limit_ms =
        loop_now_ms(n->loop) + (patience_ms < CALL_CONFIRM_MS ? patience_ms : CALL_SLOW_LEADER_MS);
    if (consistency == CALL_AVAILABLE)
        set_timer(request, patience_ms);
    forward_await_read_index(n, &call->waiter, 0);
    return false;
}

bool call_pass_or_await_read_barrier(struct call_request *request,
                                     enum call_consistency consistency)
{
    return pass_barrier(request, consistency, CALL_CONFIRM_MS);
}

/* ---- authorize, admit ---- */

static enum err authorize(struct call_request *request)
{
    enum err e = request->ops->describe ? request->ops->describe(request) : ERR_OK;
    for (size_t i = 0; e == ERR_OK && i < request->n_resources; i++)
        e = call_authorize_list_item(request, request->resources[i]);
    return e;
}

enum err call_check_corrupt_alarm(const struct call *call)
{
    return alarm_any(&call->node->machine.alarms, ALARM_CORRUPT) ? ERR_CORRUPT_CLUSTER : ERR_OK;
}

/* True if the request counts against the rate limit of the prefix that contains item.key. It counts
 * only if the caller has some permission on or under the key, so that nobody can use up another
 * team's limit. Unless it admits first, the pipeline has authorized the item, so only CALL_ANYONE
 * and CALL_USER need a lookup here. */
static bool counts_against_prefix(const struct call_request *request, struct call_resource item)
{
    struct node *n = request->call->node;
    struct auth_permission part;
    if (request->admits_first)
        return item.verb == CALL_READ && call_may_access_list_item(request, item);
    if ((item.verb != CALL_ANYONE && item.verb != CALL_USER) || !item.key.len)
        return true;
    if (call_may_access_list_item(
            request, call_acl_resource_for_key(request->writes ? CALL_PUT : CALL_READ, item.key)))
        return true;
    if (request->writes)
        return auth_may_write_below(n->machine.auth, request->user, item.key);
    return auth_first_readable(n->machine.auth, request->user, item.key,
                               kv_prefix_end(item.key, &n->turn), &n->turn, &part);
}

/* Counts the call once, however often it runs. */
static enum err call_apply_rate_limits(struct call_request *request)
{
    struct call *call = request->call;
    if (call->admitted)
        return ERR_OK;
    struct span *keys = ARENA_ARRAY(&call->node->turn, struct span, request->n_resources + 1);
    size_t n_keys = 0;
    if (request->rate_key)
        keys[n_keys++] = *request->rate_key;
    bool by_resources = !request->rate_key && limit_rates(call->node->machine.limit);
    for (size_t i = 0; by_resources && i < request->n_resources; i++)
        if (counts_against_prefix(request, request->resources[i]))
            keys[n_keys++] = request->resources[i].key;
    enum err e = admit_key_access(call, request->user, keys, n_keys);
    call->admitted = e == ERR_OK;
    return e;
}

/* Authorizes an anonymous caller before the read barrier, so that a refusal need not wait. A newer
 * state could not give such a caller more permissions. */
static enum err check_before_barrier(struct call_request *request)
{
    bool anonymous = request->auth_enabled && !request->user.len;
    if (!request->admits_first)
        return anonymous && !request->ops->describe ? authorize(request) : ERR_OK;
    enum err e = anonymous ? authorize(request) : ERR_OK;
    return e == ERR_OK ? call_apply_rate_limits(request) : e;
}

enum err call_charge_write_to_rate_limits(struct call_request *request,
                                          const struct request *counted, const struct request *r)
{
    return request->conflicts ? ERR_OK : admit_more_keys(request->call, counted, r);
}

/* Applies the rate limits to a request that is about to be forwarded to another region. It skips
 * the overload check, which could refuse the request while this region has no leader. Forwarding
 * must keep working then. */
enum err call_rate_limit_forwarded_request(struct call *call)
{
    struct request who = { .type = REQUEST_TXN };
    enum err e = login_set_request_author(call, &who);
    if (e == ERR_OK && !call->admitted)
        e = admit_check_rate_limit(call, who.author, NULL, 0);
    call->admitted = e == ERR_OK;
    return e;
}

enum err call_reserve_response_memory(struct call *call, size_t bytes)
{
    if (bytes <= call->reserved.bytes + ANSWER_SMALL_BYTES)
        return ERR_OK;
    return admit_reserve_memory(call, bytes - call->reserved.bytes);
}

/* ---- the stages of a request, in the order in which they run ---- */

/* An operation is admitted later, once it has been planned. */
static enum err admit(struct call_request *request)
{
    enum err e = request->runs_if_corrupt ? ERR_OK : call_check_corrupt_alarm(request->call);
    if (e != ERR_OK || request->unmetered || request->is_heartbeat || request->op)
        return e;
    return call_apply_rate_limits(request);
}

/* Plans, authorizes and admits request->op. Returns false if the request waits or has been
 * refused. */
static bool pass_operation(struct call_request *request)
{
    struct call *call = request->call;
    struct request *r = request->op;
    if (!request->ops->plan(request))
        return false;
    slow_log_record_request_key(call, r);
    enum err e = login_set_request_author(call, r);
    if (e == ERR_OK) {
        e = call_authorize_op(call, r);
        if (e == ERR_OK && !request->conflicts)
            e = call_admit_op(call, r);
        /* This member may have missed a grant, even as a leader that has been cut off. */
        if (call_is_denial(e) && r->auth_revision && !replica_members(call->node)->alone &&
            !call_pass_or_await_read_barrier(request, CALL_STRICT))
            return false;
    }
    if (e == ERR_OK)
        return true;
    audit_log_request_outcome(call, r, e);
    call_refuse(request, e);
    return false;
}

static void advance(struct call_request *request)
{
    stop_waiting(request);
    /* An HTTP/2 call that has ended can still get here, because it keeps its request until the
     * stream closes. */
    if (request->call->ended)
        return;
    audit_begin_attempt(request->call);
    enum err e = authenticate(request);
    if (e == ERR_OK)
        e = check_before_barrier(request);
    if (e == ERR_OK) {
        route(request);
        if (!pass_barrier(request, request->consistency,
                          request->writes ? CALL_CONFIRM_MS : CALL_CATCH_UP_MS))
            return;
        e = authorize(request);
        /* Before denying a write, wait for a read index unless it already has one. The caller may
         * have just been granted the permission, in an entry that this member has not applied
         * yet. */
        if (e == ERR_PERMISSION_DENIED && request->writes &&
            !call_pass_or_await_read_barrier(request, CALL_AVAILABLE))
            return;
    }
    if (e == ERR_OK)
        e = admit(request);
    if (e != ERR_OK)
        call_refuse(request, e);
    else if (!request->ops->plan || pass_operation(request))
        request->ops->run(request);
    if (request->stage != CALL_COMMITTING || request->call->ended)
        retry_leave_queue(request);
}

/* ---- commit ---- */

static void on_alarm_raised(struct call *call, const struct reply *reply)
{
    (void)reply;
    call_end(call, ERR_NOSPACE);
}

/* Called for a write that exceeds the backend quota. Counts it in the metrics, and proposes the
 * NOSPACE alarm unless it is already raised. Returns true if the alarm was proposed. */
static bool raise_quota_alarm(struct call *call)
{
    struct node *n = call->node;
    struct alarm which = { n->header.member_id, ALARM_NOSPACE };
    struct request raise = { .type = REQUEST_ALARM,
                             .author = SPAN("quota"),
                             .auth_revision = REQUEST_BY_NODE,
                             .alarm = { .which = which } };
    n->metrics.quota_refused++;
    bool proposed = !alarm_is(&n->machine.alarms, which) &&
                    replica_propose(n, &raise, &call->waiter, 0) == ERR_OK;
    audit_begin_attempt(call); /* The alarm's record does not cover the refused write. */
    return proposed;
}

/* Refuses a write that exceeds the storage quota, and then returns true. As in etcd's
 * v3rpc/quota.go, it raises the NOSPACE alarm, and sends the error once the alarm is applied. */
static bool refuse_over_quota(struct call *call, const struct request *r)
{
    static const struct work_ops raising = { .replied = on_alarm_raised };
    if (!replica_is_over_quota(call->node, r))
        return false;
    if (raise_quota_alarm(call))
        call_push_work_item(call, ARENA_NEW(&call->arena, struct work), &raising);
    else
        call_end(call, ERR_NOSPACE);
    return true;
}

uint8_t call_count_conflicts(const struct call *call)
{
    for (const struct work *w = call->work; w; w = w->below) {
        const struct call_request *request = (const struct call_request *)w;
        if (w->ops == &busy_ops && request->is_contended &&
            request->conflicts < WRITE_TURN_CONFLICTS)
            return WRITE_TURN_CONFLICTS;
        if (w->ops == &busy_ops && request->retrying)
            return (uint8_t)request->conflicts;
        if (w->ops->delegated)
            return w->ops->delegated(call);
    }
    return 0;
}

/* True if the write depends on state that a member read before proposing it, either to build the
 * write or to check guards. It must be retried if that state changes before the commit.
 *
 * The leader delays such writes during another member's write turn (node/replica/write_turn.h). It
 * never delays other key-value writes or lock operations. */
static bool is_planned(const struct call *call, const struct request *r)
{
    bool keys = r->type == REQUEST_TXN || r->type == REQUEST_PUT || r->type == REQUEST_DELETE;
    bool by_server = !r->plain && (call->work->ops == &busy_ops || call->rest);
    return keys && (r->fence || by_server || call->work->ops->delegated);
}

/* True if the write is needed to start a sink process: the grant of its lease, or the put of its
 * lock key. These writes may use the space reserve. A sink can then start even when the store is
 * full, and deliver a kill switch to its target.
 *
 * Only requests from this member's child processes qualify, because the server cannot tell whether
 * any other client is a sink. A sink's status reports do not qualify, because they are written
 * every second and would use up the reserve. */
static bool takes_over_sink(const struct call *call, const struct request *r)
{
    if (!call->from || !call->from->child)
        return false;
    return r->type == REQUEST_LEASE_GRANT ||
           (r->type == REQUEST_TXN && r->txn.n_success == 1 &&
            r->txn.success[0].type == KV_OP_PUT && r->txn.success[0].put.lease);
}

/* Proposes a write. If it returns an error, the caller must refuse the call. ERR_OK means that the
 * write was proposed, or that this function has dealt with the call in another way: by forwarding
 * it to another region, or by refusing it because of the storage quota. */
static enum err propose(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct request reserved, shared, fenced;
    const struct request_fence *fence = NULL;
    enum err refusal = r->plain ? call_check_raw_write(call, &r, &fence) : ERR_OK;
    if (refusal == ERR_OK)
        refusal = call_apply_lock_fence(call, r, &fence);
    if (refusal != ERR_OK)
        return refusal;
    if (takes_over_sink(call, r)) {
        reserved = *r;
        reserved.reserve = (struct request_reserve){ RESERVE_UPKEEP, true };
        r = &reserved;
    }
    if (n->machine.regions || call->regional) {
        shared = *r;
        r = &shared;
        if (n->subsystems.hooks->regions->propose(call, &shared))
            return ERR_OK;
    }
    if (call->waiter.dry_run && r->type != REQUEST_AUTHENTICATE)
        return call_check_write_without_proposing(call, r);
    if (refuse_over_quota(call, r))
        return ERR_OK;
    if (r->type == REQUEST_COMPACT && r->compact.physical)
        call_await_physical_compaction(call);
    /* `fence` holds compares that make the write fail if the state has changed since its guards
     * were checked. They use this region's revision numbers, so attach them only now, when the
     * write can no longer be forwarded to another region. */
    if (fence) {
        fenced = *r;
        fenced.fence = fence;
        r = &fenced;
    }
    if (call_lacks_leader(call))
        return ERR_NO_LEADER;
    return is_planned(call, r)
               ? replica_propose_planned(n, r, &call->waiter, call_count_conflicts(call))
               : replica_propose(n, r, &call->waiter, 0);
}

void call_propose(struct call *call, const struct request *r)
{
    enum err e = propose(call, r);
    if (e != ERR_OK)
        call_end(call, e);
}

/* Gives a write its author, and checks it. */
static enum err authorize_write(const struct call_request *request, struct request *write)
{
    struct node *n = request->call->node;
    bool by_node = write->auth_revision == REQUEST_BY_NODE;
    if (!by_node)
        write->auth_revision = request->auth_revision;
    if (!by_node || (request->user.len && !request->keeps_author))
        write->author = request->user;
    enum err e = request_check(write, &n->turn);
    /* As in etcd, a client's transaction must not write the same key twice. Transactions that the
     * server builds itself are exempt, so that they can delete a key and put it again. */
    if (e == ERR_OK || (e == ERR_KEY_DUPLICATE && write->auth_revision == REQUEST_BY_NODE))
        e = machine_permits(&n->machine, write);
    return e;
}

void call_commit(struct call_request *request, const struct request *r)
{
    struct call *call = request->call;
    struct request write = *r;
    CHECK(request->stage == CALL_RUNNING && call->work == &request->work);
    /* Choose the queue in which the write waits for its retry after a conflict. There is one queue
     * per key, and a write normally uses the key of its first compare. Writes that put the fence
     * key all conflict with each other, so they share the fence key's queue. */
    if (r->type == REQUEST_TXN && r->txn.n_compares && !request->queue_next)
        request->queue =
            hash_bytes(machine_puts_fence(r) ? keys_prefix(KEYS_FENCE) : r->txn.compares[0].key, 0);
    enum err e = request->is_heartbeat ? call_apply_rate_limits(request) : ERR_OK;
    if (e == ERR_OK && !request->op)
        e = authorize_write(request, &write);
    request->stage = CALL_COMMITTING;
    if (e == ERR_OK && r->type == REQUEST_LEASE_RENEW)
        call_renew_lease(call, r->lease.id);
    else if (e == ERR_OK)
        e = propose(call, &write);
    if (e != ERR_OK)
        call_refuse(request, e);
}

enum err call_check_local_write(struct call_request *request, struct request *r)
{
    enum err e = request_check(r, &request->call->node->turn);
    if (e == ERR_OK)
        e = call_authorize_kv_request(request->call, r);
    return e == ERR_OK && request->is_heartbeat ? call_apply_rate_limits(request) : e;
}

static bool is_conflict(struct call_request *request, const struct reply *reply)
{
    if (!request->op && (reply->type != REQUEST_TXN || reply->txn.succeeded))
        return false;
    return !request->ops->is_conflict || request->ops->is_conflict(request, reply);
}

static void on_reply(struct call *call, const struct reply *reply)
{
    struct call_request *request = (struct call_request *)call->work;
    /* Ignore the reply if this request is not waiting for a commit. It was then meant for another
     * request on the same call, which has since been removed from the work stack. */
    if (request->stage != CALL_COMMITTING)
        return;
    request->stage = CALL_RUNNING;
    if (reply->err == ERR_PRECONDITION && call->rest && call->rest->fence) {
        call_refuse(request, ERR_LOCK_LOST);
    } else if (reply->err != ERR_OK && !request->op) {
        call_refuse(request, reply->err);
    } else if (is_conflict(request, reply)) {
        audit_begin_attempt(call);
        retry_after_conflict(request);
    } else {
        /* Nothing follows an operation, so its record covers the whole call. */
        if (!request->op)
            audit_begin_attempt(call);
        if (reply->err == ERR_OK)
            retry_on_committed(request);
        retry_leave_queue(request);
        request->ops->committed(request, reply);
    }
}

/* ---- audit ---- */

void call_audit_refusal(struct call *call, enum err e)
{
    call_save_forwarded_error_for_audit(call, e);
    audit_refusal(call, call_get_running_request(call), e);
}

void call_audit_no_op_write(const struct call_request *request)
{
    audit_log_write_without_change(request->call, request->resources, request->n_resources);
}

/* Refuses the request. A refused write gets an audit record here, unless it was already proposed. A
 * proposed write already has a record from audit_begin_write_record. */
void call_refuse(struct call_request *request, enum err e)
{
    struct call *call = request->call;
    CHECK(e != ERR_OK);
    stop_waiting(request);
    retry_leave_queue(request);
    call_save_forwarded_error_for_audit(call, e);
    if (request->writes)
        audit_log_rejected_write(call, request->resources, request->n_resources, e);
    if (request->ops->refused)
        request->ops->refused(request, e);
    else
        call_end(call, e);
}

/* ---- waiting ---- */

static void on_read_index(struct call *call, enum err e)
{
    struct call_request *request = (struct call_request *)call->work;
    CHECK(request->stage == CALL_AT_BARRIER);
    request->stage = CALL_RUNNING;
    request->barrier_skipped = !call->current;
    /* advance() restarts the pipeline at authentication, so it notices a credential that was
     * revoked during the wait. */
    if (call->current || request->barrier == CALL_AVAILABLE)
        advance(request);
    else
        call_refuse(request, e);
}

/* Discards the read index of a strict request, or of a request with a maximum staleness, so that it
 * is not reused when the request runs again. Does nothing for other requests. */
static void expire_read_index(struct call_request *request)
{
    if (request->consistency == CALL_STRICT || request->call->bounded)
        request->call->current = false;
}

static void on_timer(void *context)
{
    struct call_request *request = context;
    if (call_postpone_timer_if_loop_is_busy(request->call->node, &request->timer) ||
        (request->stage == CALL_AT_BARRIER &&
         call_extend_quorum_wait(request->call->node, &request->timer, request->barrier_limit_ms)))
        return;
    request->barrier_skipped |= request->stage == CALL_AT_BARRIER;
    if (request->stage == CALL_WAITING) {
        request->timed_out = true;
        expire_read_index(request);
    }
    advance(request);
}

void call_suspend(struct call_request *request, int64_t timeout_ms)
{
    struct serve *s = serve_of(request);
    CHECK(request->stage == CALL_RUNNING);
    call_expect_wait(request->call);
    request->stage = CALL_WAITING;
    request->work.ops = &waiting_ops;
    request->timed_out = false;
    request->waiting_place = s->waiting.n;
    VEC_PUSH(&s->waiting, &request->call->node->alloc, request);
    if (timeout_ms)
        set_timer(request, timeout_ms);
}

void call_yield(struct call_request *request)
{
    call_suspend(request, 1);
    request->work.ops = &yielded_ops;
}

void call_resume(struct call_request *request)
{
    /* A suspended request is normally woken by a commit. It is then still linearizable, and needs
     * no new read index. If there is no leader, the wake-up cannot have come from a commit, so the
     * request must obtain a new read index. */
    if (request->stage == CALL_WAITING && !replica_leader_id(request->call->node))
        expire_read_index(request);
    if (request->stage == CALL_RUNNING || request->stage == CALL_WAITING)
        advance(request);
}

/* The list is traversed backwards, because refusing a request removes it and moves the list's last
 * request into its place. Going backwards, that last request has already been checked. */
void call_reauthorize_suspended_requests(struct node *n)
{
    struct serve *s = n->state.serve;
    for (size_t i = s->waiting.n; i-- > 0;) {
        if (i >= s->waiting.n || s->waiting.items[i]->call->ended)
            continue;
        struct call_request *request = s->waiting.items[i];
        enum err e = authenticate(request);
        if (e == ERR_OK)
            e = authorize(request);
        if (e != ERR_OK)
            call_refuse(request, e);
    }
    for (size_t i = 0; i < s->calls.n; i++)
        if (s->calls.items[i]->method && !s->calls.items[i]->asked)
            login_recheck_first_message(s->calls.items[i]);
}

/* ---- starting and ending a request ---- */

static void release(struct call_request *request)
{
    stop_waiting(request);
    retry_leave_queue(request);
    if (request->ops->gone)
        request->ops->gone(request);
}

static void on_gone(struct call *call)
{
    release((struct call_request *)call->work);
}

static const struct work_ops busy_ops = { .read = on_read_index,
                                          .replied = on_reply,
                                          .gone = on_gone };
static const struct work_ops waiting_ops = { .replied = on_reply,
                                             .gone = on_gone,
                                             .endless = true };
static const struct work_ops yielded_ops = { .replied = on_reply, .gone = on_gone };

void call_authenticate_and_decode_http(struct call *call, const struct http_request *http,
                                       const struct work_ops *protocol)
{
    call->handler.ops = protocol;
    if (http->body.len > (size_t)call->node->params.request_bytes_max + SLACK_BYTES) {
        call_reject_oversized(call, http);
        return;
    }
    /* A shallow copy is enough, because the request's buffers live as long as the call. */
    call->http = *http;
    login_authenticate_from_headers(call, &call->http);
    if (!login_is_pending(call))
        call_on_authenticated(call);
}

/* For a read with a session token, lets node/routing check that this region has caught up. Returns
 * true if node/routing has taken over the call. */
static bool await_session(struct call *call, void (*go_on)(struct call *call))
{
    struct span token;
    return http_header_find(&call->http, SESSION_HEADER, &token) && token.len &&
           http_method_in_list("GET, HEAD", call->http.method) &&
           call->node->subsystems.hooks->regions->local_read(call, go_on);
}

void call_on_authenticated(struct call *call)
{
    const struct work_ops *protocol = call->handler.ops;
    if (!protocol->decode) {
        protocol->known(call);
        return;
    }
    enum err e = login_check_body_size(call, call->http.body.len);
    if (e != ERR_OK)
        call_end(call, e);
    else if (!await_session(call, protocol->decode))
        protocol->decode(call);
}

struct call_request *call_get_running_request(const struct call *call)
{
    return call->work->ops == &busy_ops ? (struct call_request *)call->work : NULL;
}

/* True if the table of REST routes or of gRPC methods exempts the call from rate limits. */
static bool route_is_unmetered(const struct call *call)
{
    if (call->rest)
        return rest_is_unmetered(call->rest);
    return call->method && call->method->kind == GRPC_DISCOVERY &&
           !call->node->params.rate_limit_streams;
}

static void push_request(struct call *call, struct call_request *request)
{
    CHECK(request->ops && request->ops->run && !request->call);
    request->call = call;
    request->timer = (struct loop_timer){ .callback = on_timer, .context = request };
    /* If this request is nested in one that has given up waiting for a read index, do not wait
     * again. A route's exemption from rate limits does not extend to nested requests. */
    if (call_get_running_request(call))
        request->barrier_skipped = call_get_running_request(call)->barrier_skipped;
    else
        request->unmetered |= route_is_unmetered(call);
    call->writes |= request->writes;
    call_push_work_item(call, &request->work, &busy_ops);
}

void call_submit(struct call *call, struct call_request *request)
{
    push_request(call, request);
    advance(request);
}

void call_submit_at_commit(struct call *call, struct call_request *request)
{
    CHECK(request->op);
    push_request(call, request);
    request->stage = CALL_COMMITTING;
}

void call_detach_request_without_response(struct call_request *request)
{
    release(request);
    call_pop_work_item(request->call, &request->work);
}

struct call_request call_describe_wait(const struct call_ops *ops,
                                       enum call_consistency consistency)
{
    return (struct call_request){
        .ops = ops, .consistency = consistency, .unmetered = true, .runs_if_corrupt = true
    };
}

struct catch_up {
    struct call_request request;
    void (*resume)(struct call *call);
};

static void caught_up(struct call_request *request)
{
    call_detach_request_without_response(request);
    ((struct catch_up *)request)->resume(request->call);
}

void call_await_read_index(struct call *call, enum call_consistency consistency,
                           void (*resume)(struct call *call))
{
    static const struct call_ops ops = { .run = caught_up };
    static const struct call_resource user = { .verb = CALL_USER };
    struct catch_up *c = ARENA_NEW(&call->arena, struct catch_up);
    c->resume = resume;
    c->request = call_describe_wait(&ops, consistency);
    c->request.resources = &user;
    c->request.n_resources = 1;
    call_submit(call, &c->request);
}

void call_submit_request_to_await_read_index(struct call *call, struct call_request *request,
                                             const struct call_ops *ops)
{
    struct request who = { .type = REQUEST_TXN };
    *request = call_describe_wait(ops, CALL_STRICT);
    /* If the caller has a valid credential now, require that it is still valid after the wait. This
     * catches a revocation during the wait. If the caller has none, do not require one, so that
     * public routes keep working. */
    request->credential_optional = login_set_request_author(call, &who) != ERR_OK;
    call_submit(call, request);
}

void call_await_read_index_unauthenticated(struct call *call, void (*resume)(struct call *call))
{
    static const struct call_ops ops = { .run = caught_up };
    struct catch_up *c = ARENA_NEW(&call->arena, struct catch_up);
    c->resume = resume;
    call_submit_request_to_await_read_index(call, &c->request, &ops);
}
