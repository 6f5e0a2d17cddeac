/* Atomic changes of several keys: /v1/txn, rollback, import and drafts. */
#include "base/check.h"
#include "api/rest/admin/region.h"
#include "api/rest/change/transaction.h"
#include "api/rest/service/service.h"
#include "core/config/change/planner.h"
#include "core/config/restore/secret_change.h"
#include "node/rest/rest_int.h"

struct transaction {
    struct call_request request;
    struct request read; /* The initial read, whose rate limits have been applied. */
    struct large *large; /* NULL unless the changes are planned in steps */
    struct draft_listing listing;
};

/* Charges an authorized write to the limits of its keys. A change of an instance also counts
 * against the limit of its service, although it may write only another key, as maintenance does.
 * The first part of a change pays for all parts, so that no limit stops it halfway. */
static enum err rate_limit(struct call_request *request, const struct request *r)
{
    struct node *n = request->call->node;
    const struct transaction *t = request->context;
    const struct change_set *c = request->call->rest->change;
    size_t n_services = c->services ? c->services->n : 0;
    if (c->earlier.changed)
        return ERR_OK;
    if (!(n_services || c->n_left) || request->conflicts || !limit_rates(n->machine.limit))
        return call_charge_write_to_rate_limits(request, &t->read, r);
    struct span *keys =
        ARENA_ARRAY(&n->turn, struct span, r->txn.n_success + c->n_left + n_services);
    size_t count = 0;
    for (size_t i = 0; i < r->txn.n_success; i++) {
        const struct kv_op *op = &r->txn.success[i];
        if (op->type == KV_OP_PUT || op->type == KV_OP_DELETE)
            keys[count++] = op->type == KV_OP_PUT ? op->put.key : op->del.key;
    }
    for (size_t i = c->n - c->n_left; i < c->n; i++)
        keys[count++] = c->items[i].key;
    for (size_t i = 0; i < n_services; i++) {
        const struct service_request *s = c->services->items[i].ask;
        keys[count++] = catalog_build_instance_store_key(
            CATALOG_SERVICES, catalog_escape_name(s->ns, &n->turn),
            catalog_escape_name(s->name, &n->turn), s->agent, s->id, &n->turn);
    }
    return call_rate_limit_keys(request->call, &t->read, keys, count);
}

static enum err authorize_write(struct call_request *request, struct request *r)
{
    struct call *call = request->call;
    enum err e = rest_validate_author(call->rest, request->user);
    r->author = request->user;
    if (e == ERR_OK)
        e = request_check(r, &call->node->turn);
    if (e == ERR_OK)
        e = call_authorize_kv_request(call, r);
    return e == ERR_OK ? rate_limit(request, r) : e;
}

/* A large change that others keep touching would lose several rounds before it gets a write turn,
 * and each would put it into the log. So it takes the turn with a write that always fails. */
static bool takes_turn_first(struct call_request *request)
{
    struct kv_compare never = mod_revision_equals(keys_prefix(KEYS_FENCE), -1);
    const struct change_set *c = request->call->rest->change;
    struct request r = { .type = REQUEST_TXN, .txn = { .compares = &never, .n_compares = 1 } };
    if (!c->is_validated || request->is_contended || request->call->waiter.dry_run ||
        !(request->conflicts || change_planner_rounds(c->planner)))
        return false;
    request->is_contended = true;
    request->call->node->metrics.large_replans++;
    config_txn_add_fence(&r.txn, &request->call->arena);
    call_commit(request, &r);
    return true;
}

/* Validates and proposes the planned transaction. One that may be large also compares and puts the
 * fence key (core/config/guard/write_order.c). */
static void validate_and_commit(struct call_request *request)
{
    struct call *call = request->call;
    struct request *r = &call->rest->request;
    const struct change_set *c = call->rest->change;
    bool fenced = c->gathers || c->planner;
    if (fenced)
        config_txn_require_fence_key_unchanged(call->node->machine.kv, &r->txn, &call->arena);
    if (!call_validate_write(call))
        return;
    if (fenced && !machine_puts_fence(r))
        config_txn_add_fence(&r->txn, &call->arena);
    if (c->extend)
        c->extend(call->rest->change, &r->txn, &call->arena);
    if (!takes_turn_first(request))
        call_commit(request, r);
}

static void plan(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    struct rest_call *rest = call->rest;
    struct transaction *t = request->context;
    struct http_answer a = { 0 };
    bool writes = false;
    if (rest->change->planner && !large_catch_up(t->large))
        return;
    n->metrics.changes_repeated += request->conflicts > 0;
    if (rest->change->services)
        n->subsystems.hooks->plan_service_changes(call);
    rest_prepare_change(rest, n->machine.kv, &call->arena, &a, &writes);
    if (rest->rollout) {
        call_detach_request_without_response(request);
        n->subsystems.hooks->rest[ROUTE_ROLLOUTS]->start(call);
        return;
    }
    if (rest->change->large && !a.status) { /* It may be refused before it is planned. */
        large_begin(&t->large, request);
        return;
    }
    if (!writes) {
        if (a.status < 400 && rest_request_modifies_state(rest, &call->http) && !rest->dry_run &&
            !rest->change->dry_run)
            call_audit_no_op_write(request);
        call_answer_http(call, &a);
        return;
    }
    struct request r = rest->request;
    enum err e = authorize_write(request, &r);
    if (e == ERR_OK) {
        rest->request = r;
        validate_and_commit(request);
        return;
    }
    /* For a dry run as a draft, call_validate_write requires the permission to propose instead. */
    if (e == ERR_PERMISSION_DENIED && rest->consent.as_draft && !call_validate_write(call))
        return;
    audit_log_request_outcome(call, &r, e);
    call_refuse(request, e);
}

static void list_drafts(struct call_request *request)
{
    struct call *call = request->call;
    struct transaction *t = request->context;
    struct http_answer a;
    t->listing.outlines = timeline_draft_outlines(call->node);
    if (rest_list_drafts_step(call->rest, &t->listing, call->node->machine.kv, &call->arena, &a))
        call_answer_http(call, &a);
    else
        call_yield(request);
}

static void gone(struct call_request *request)
{
    const struct transaction *t = request->context;
    if (t->large)
        large_close(t->large);
}

static void plan_next_part(struct call_request *request)
{
    request->call->node->metrics.change_parts++;
    change_planner_part_written(request->call->rest->change->planner);
    request->conflicts = 0;
    request->retry_since_ms = 0;
    request->is_contended = false;
    call_resume(request);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct call *call = request->call;
    struct http_answer a;
    if (call->rest->change->n_left) {
        plan_next_part(request);
        return;
    }
    const struct change_set *c = call->rest->change;
    for (size_t i = 0; (c->secrets || c->draft) && i < c->n; i++)
        call->node->metrics.secrets_written += change_is_of_secret(&c->items[i]);
    call->node->metrics.changes_written++;
    rest_respond_change_applied(call->rest, call->node->machine.kv, reply, &call->arena, &a);
    call_answer_http(call, &a);
}

/* Called with the result of the initial read, which has already obtained a read index and passed
 * authorization and rate limiting. That read stays with call_dispatch, because the state machine
 * authorizes it against the state that it reads, and clients see its errors first. */
void transaction_on_rest_reply(struct call *call, const struct reply *reply)
{
    static const struct call_ops ops = { .run = plan, .committed = committed, .gone = gone };
    static const struct call_ops list_ops = { .run = list_drafts };
    CHECK(call->rest->change);
    if (reply->err != ERR_OK) {
        call_answer_rest(call, reply);
        return;
    }
    struct transaction *t = ARENA_NEW(&call->arena, struct transaction);
    t->read = call->rest->request;
    t->request = (struct call_request){ .ops = &ops, .context = t, .consistency = CALL_LOCAL };
    if (call->rest->change->draft && call->rest->change->draft->verb == DRAFT_LIST)
        t->request.ops = &list_ops;
    call_submit(call, &t->request);
}
