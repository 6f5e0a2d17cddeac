/* Handles calls that run in this region but must write in the home region. There are three cases:
 * - a logout in a drained region, which cannot record the logout itself;
 * - the first request of an OIDC user, which creates that user;
 * - a Vault request that writes both a region-local token and a shared key.
 *
 * This member sends the shared writes to the home region, waits until they have been replicated
 * back, and then makes the local writes.
 *
 * The home region responds with an error code in the body. The code "precondition" means that the
 * transaction's compares failed, and the write is then planned again. If the compares keep failing,
 * the home region's leader briefly delays competing writes so that this one can commit
 * (node/replica/write_turn.h). */
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "core/keys/keys.h"
#include "node/audit/audit.h"
#include "node/routing/routing_int.h"

/* Request headers that name the user and the token owner whose rate limits apply to a write. */
#define RATE_USER_HEADER "x-confman-rate-user"
#define RATE_OWNER_HEADER "x-confman-rate-owner"
/* Request header with the number of times that a write's compares have failed. */
#define CONFLICTS_HEADER "x-confman-conflicts"
/* Request header with the reason for the audit log. */
#define REASON_HEADER "x-confman-reason"

struct span routing_encode_write_as_command(struct call *call, const struct request *r)
{
    struct buf b;
    buf_open(&b, &call->node->alloc);
    machine_command(r, loop_wall_ms(call->node->loop), 1, &b);
    return arena_take(&call->arena, &b);
}

/* ---- in the region that runs the call ---- */

/* Rewrites a transaction's compare so that another region can evaluate it. Revisions differ between
 * regions, so "the key still has mod_revision N" becomes "the key still has the value that it has
 * here". */
static struct kv_compare by_value(const struct kv *kv, struct kv_compare c)
{
    const struct kv_version *v = kv_get(kv, c.key, 0);
    if (c.target != KV_IF_MOD || !c.number)
        return c;
    /* A compare on mod_revision can become a compare on the value only if it has the form "this one
     * key has mod_revision N", and that is true in this region. Any other compare with a nonzero
     * mod_revision is replaced by "mod_revision equals -1", which always fails. */
    if (c.range_end.len || c.result != KV_IF_EQUAL || !v || v->mod_revision != c.number)
        c = (struct kv_compare){ .key = c.key, .target = KV_IF_MOD, .number = -1 };
    else
        c = (struct kv_compare){ .key = c.key, .target = KV_IF_VALUE, .value = kv_value(v) };
    return c;
}

/* True if a write of the key is sent to the home region.
 *
 * That includes shared keys that have no home region, such as the archived encryption keys of a
 * disabled mount. Sending them too lets them change in the same transaction as the keys that do
 * have a home. */
static bool is_written_at_home(const struct machine *m, struct span key)
{
    struct region_key_placement place = region_get_key_placement(m->regions, key);
    return place.may == REGION_ELSEWHERE || place.kind == REGION_REPLICATED;
}

static struct span written_key(const struct kv_op *op)
{
    return op->type == KV_OP_PUT ? op->put.key : op->type == KV_OP_DELETE ? op->del.key : SPAN_NONE;
}

/* True if the transaction writes a shared key that this region cannot write itself. */
static bool needs_home(const struct machine *m, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success; i++) {
        struct region_key_placement place =
            region_get_key_placement(m->regions, written_key(&t->success[i]));
        if (place.may == REGION_ELSEWHERE ||
            (place.may == REGION_DRAINED && place.kind == REGION_REPLICATED))
            return true;
    }
    return false;
}

/* Splits a transaction that spans regions. Returns the home region's compares and writes if
 * `remote` is set, and this region's otherwise. */
static struct request split_txn(struct call *call, struct request r, bool remote)
{
    const struct machine *m = &call->node->machine;
    const struct kv_txn all = r.txn;
    struct kv_compare *compares = ARENA_ARRAY(&call->arena, struct kv_compare, all.n_compares);
    struct kv_op *ops = ARENA_ARRAY(&call->arena, struct kv_op, all.n_success);
    r.txn = (struct kv_txn){ .compares = compares, .success = ops };
    for (size_t i = 0; i < all.n_compares; i++) {
        struct kv_compare c = all.compares[i];
        if (is_written_at_home(m, c.key) == remote)
            compares[r.txn.n_compares++] = remote ? by_value(m->kv, c) : c;
    }
    for (size_t i = 0; i < all.n_success; i++)
        if (is_written_at_home(m, written_key(&all.success[i])) == remote)
            ops[r.txn.n_success++] = all.success[i];
    return r;
}

static enum err outcome_of(const struct routing_call_state *x)
{
    for (int e = 0; x->answer && e < ERR_COUNT; e++)
        if (span_is(x->answer->body, err_code((enum err)e)))
            return (enum err)e;
    return x->answer ? ERR_HOME_SILENT : x->err;
}

static void on_replicated(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct reply reply = { .type = REQUEST_TXN, .err = outcome_of(x) };
    struct request local;
    x->answerer = SPAN_NONE;
    call->retry_ms = x->retry_ms;
    x->fits_in_turn |=
        replica_retry_fits_in_write_turn(loop_now_ms(call->node->loop) - x->delegated_ms);
    if (x->answer && !session_can_skip_wait_for_replication(x))
        reply.err = ERR_HOME_SILENT;
    /* This region is out of space, but report ERR_HOME_SILENT and not ERR_NOSPACE. ERR_NOSPACE
     * would promise the client that nothing was written, but the home region may have applied the
     * write. */
    if (x->answer && reply.err == ERR_HOME_SILENT && call_vault(call) &&
        replica_is_out_of_space(call->node)) {
        call_refuse_http(call, reply.err,
                         "this region has no space to receive the write from the home region, "
                         "which may have applied it: check there, and free space here");
        return;
    }
    if (reply.err == ERR_REGION_DELETIONS) {
        routing_reject_call(call, reply.err, "repeat it with confirm_deletions=%zu",
                            x->delegated_deletions);
        return;
    }
    if (reply.err == ERR_REGION_DRAINED) {
        routing_reject_write_to_drained_region(call, HOME_KEY);
        return;
    }
    if (reply.err == ERR_OK && x->rest_of_command.len) {
        CHECK(machine_command_read(x->rest_of_command, &call->arena, &local) == ERR_OK);
        call_propose(call, &local);
        return;
    }
    reply.txn.succeeded = reply.err == ERR_OK;
    reply.err = reply.err == ERR_PRECONDITION ? ERR_OK : reply.err;
    reply.revision = kv_revision(call->node->machine.kv);
    call_hold(call);
    waiter_deliver_reply(&call->waiter, &reply);
}

static void on_home_response(struct routing_call_state *x)
{
    routing_wait_until(x, session_can_skip_wait_for_replication,
                       x->answer ? routing_catch_up_timeout_ms(x->call->node) : 0, on_replicated);
}

static bool is_logout_in_drained_region(const struct node *n, const struct request *r)
{
    return regions_local_region_is_drained(n->machine.regions) && r->type == REQUEST_TXN &&
           r->auth_revision == REQUEST_BY_NODE && !r->txn.n_compares && r->txn.n_success &&
           r->txn.success[0].type == KV_OP_PUT &&
           span_starts(r->txn.success[0].put.key, keys_prefix(KEYS_REVOKED));
}

static void add_header(struct call *call, struct http_request *request, const char *name,
                       struct span value)
{
    struct http_header *h =
        ARENA_ARRAY(&call->arena, struct http_header, request->header_count + 1);
    for (size_t i = 0; i < request->header_count; i++)
        h[i] = request->headers[i];
    h[request->header_count++] = (struct http_header){ span_text(name), value };
    request->headers = h;
}

static void add_audit_headers(struct call *call, struct http_request *request)
{
    struct span reason = call_reason(call);
    if (reason.len)
        add_header(call, request, REASON_HEADER, reason);
    if (call->caller.owner)
        add_header(call, request, RATE_OWNER_HEADER, *call->caller.owner);
}

/* Reports to the home region how often this write's compares have failed, so that the home region
 * can delay competing writes until the retry arrives (node/replica/write_turn.h). The header is
 * omitted if the link is too slow for the retry to arrive in time, because the competing writes
 * would then be delayed for nothing. */
static void add_conflicts_header(struct routing_call_state *x, struct http_request *request)
{
    struct call *call = x->call;
    uint8_t conflicts = call_count_conflicts(call);
    if (conflicts && x->fits_in_turn)
        add_header(call, request, CONFLICTS_HEADER,
                   arena_format_span(&call->arena, "%d", conflicts));
    x->delegated_ms = loop_now_ms(call->node->loop);
}

/* Adds a header that makes the home region apply its rate limits to a Vault request, unless the
 * request is exempt. Only the request's first write is counted, so that a request with several
 * writes is not refused halfway. */
static void add_rate_limit_headers(struct routing_call_state *x, struct http_request *request)
{
    struct call *call = x->call;
    struct request who = { .type = REQUEST_TXN };
    if (!call->admitted || x->charged_at_home)
        return;
    x->charged_at_home = true;
    struct span user = login_set_request_author(call, &who) == ERR_OK ? who.author : SPAN_NONE;
    add_header(call, request, RATE_USER_HEADER, user);
}

bool routing_can_delegate(const struct call *call)
{
    return call_vault(call) &&
           (!call->rest->secret || rest_route_accesses_home_region_data(call->rest));
}

bool routing_try_delegate(struct call *call, const struct request *r)
{
    struct region_key_placement place =
        region_get_key_placement(call->node->machine.regions, HOME_KEY);
    bool splits = r->type == REQUEST_TXN && routing_can_delegate(call);
    bool makes_user =
        request_changes_users_or_roles(r->type) && r->auth_revision == REQUEST_BY_NODE;
    bool logs_out = is_logout_in_drained_region(call->node, r);
    /* A basis names a revision of this region, so only the client's request can be forwarded. */
    if (place.may != REGION_ELSEWHERE || !(splits || makes_user || logs_out) ||
        call->from->relayed || r->basis)
        return false;
    struct routing_call_state *x = routing_get_call_state(call);
    struct request remote = splits ? split_txn(call, *r, true) : *r;
    struct request local = splits ? split_txn(call, *r, false) : *r;
    if (splits && !needs_home(&call->node->machine, &r->txn))
        return false;
    struct http_request request = { .method = SPAN(METHOD_COMMAND),
                                    .body = routing_encode_write_as_command(call, &remote) };
    if (splits)
        add_rate_limit_headers(x, &request);
    add_conflicts_header(x, &request);
    add_audit_headers(call, &request);
    audit_save_request_keys(call, r);
    struct region_verdict verdict;
    enum err e = machine_check_region_allows(&call->node->machine, &remote, &verdict);
    x->delegated_deletions = e == ERR_REGION_ELSEWHERE ? verdict.deletions : REGION_OPS_MAX;
    x->rest_of_command =
        splits && local.txn.n_success ? routing_encode_write_as_command(call, &local) : SPAN_NONE;
    x->target = arena_copy(&call->arena, place.home);
    x->answered = on_home_response;
    session_record_access_to_key_range(x, HOME_KEY, SPAN_NONE);
    /* As a side effect, the function above has made HOME_KEY the call's routing key. Undo that.
     * This write may be part of a login that precedes the client's actual request, and that request
     * must be routed by its own key. */
    x->key = SPAN_NONE;
    forward_http_request_to_target_region(x, &request, r->author, FORWARD_MS);
    return true;
}

/* ---- in the home region: executing a write that another region has planned ---- */

static void write_error_code(enum err e, const char *detail, struct arena *arena,
                             struct http_answer *out)
{
    (void)detail, (void)arena;
    *out = (struct http_answer){ .status = err_http(e), .body = span_text(err_code(e)) };
}

static uint8_t conflicts_of(const struct call *call)
{
    struct span text;
    int64_t count;
    bool valid = http_header_find(&call->http, CONFLICTS_HEADER, &text) &&
                 number_read(text, &count) && count <= UINT8_MAX;
    return valid ? (uint8_t)count : 0;
}

/* Returns a nonzero ID for the call's write, which stays the same when the write is retried. */
static uint64_t write_id_of(struct call *call)
{
    return hash_bytes(call_request_id(call), 0) | 1;
}

static void on_applied(struct call *call, const struct reply *reply)
{
    bool failed = reply->err == ERR_OK && reply->type == REQUEST_TXN && !reply->txn.succeeded;
    struct http_answer a;
    if (failed)
        replica_extend_write_turn(call->node, write_id_of(call), conflicts_of(call));
    write_error_code(failed ? ERR_PRECONDITION : reply->err, NULL, NULL, &a);
    call_answer_http(call, &a);
}

static struct span reason_of(const struct call *call)
{
    struct span reason;
    return http_header_find(&call->http, REASON_HEADER, &reason) ? reason : SPAN_NONE;
}

static const struct work_ops command_ops = { .replied = on_applied,
                                             .reason = reason_of,
                                             .problem = write_error_code,
                                             .delegated = conflicts_of };

/* In a forwarded transaction, turns value compares on the seal's keys back into revision compares.
 *
 * The sending region had to use value compares, because revisions differ between regions. But a
 * value compare needs read permission on the seal's keys, and a user who writes a secret may lack
 * that permission. */
static void seal_by_revision(struct call *call, struct kv_txn *t)
{
    struct kv_compare *compares = ARENA_ARRAY(&call->arena, struct kv_compare, t->n_compares);
    for (size_t i = 0; i < t->n_compares; i++) {
        struct kv_compare c = compares[i] = t->compares[i];
        if (c.target != KV_IF_VALUE || !span_starts(c.key, keys_prefix(KEYS_SEAL)))
            continue;
        const struct kv_version *v = kv_get(call->node->machine.kv, c.key, 0);
        bool same = v && span_equal(kv_value(v), c.value);
        compares[i] = (struct kv_compare){ .key = c.key,
                                           .target = KV_IF_MOD,
                                           .number = same ? v->mod_revision : -1 };
    }
    t->compares = compares;
}

static enum err apply_rate_limits(struct call *call, const struct request *r)
{
    struct span user;
    if (!http_header_find(&call->http, RATE_USER_HEADER, &user))
        return ERR_OK;
    enum err e = call_rate_limit_delegated_write(call, user, r);
    if (e != ERR_OK)
        audit_log_request_outcome(call, r, e);
    return e;
}

void routing_run_delegated(struct call *call, enum err refusal)
{
    struct request r;
    enum err e = refusal ? refusal : machine_command_read(call->http.body, &call->arena, &r);
    call->handler.ops = &command_ops;
    struct span *owner = ARENA_NEW(&call->arena, struct span);
    if (http_header_find(&call->http, RATE_OWNER_HEADER, owner))
        call->caller.owner = owner;
    write_turn_on_retried_write_received(call->node, write_id_of(call));
    if (e == ERR_OK)
        e = federation_hooks.head(call, &call->http);
    if (e == ERR_OK &&
        (r.basis || (r.type != REQUEST_TXN && !request_changes_users_or_roles(r.type))))
        e = ERR_BAD_REQUEST;
    if (e == ERR_OK && r.type == REQUEST_TXN)
        seal_by_revision(call, &r.txn);
    /* The command carries the sending region's auth revision, which cannot be compared with ours.
     * Replace it with a value so high that the state machine never rejects it as outdated. */
    if (e == ERR_OK && r.auth_revision && r.auth_revision != REQUEST_BY_NODE)
        r.auth_revision = REQUEST_BY_NODE - 1;
    if (e == ERR_OK)
        e = apply_rate_limits(call, &r);
    if (e == ERR_OK)
        call_propose(call, &r);
    else
        call_end(call, e);
}
