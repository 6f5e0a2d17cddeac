/* Implements dry runs of writes, which a client requests by putting DRY_RUN_PREFIX before the path.
 * The call runs as usual up to its first Raft proposal, which is only checked against the state.
 *
 * Only writes to the store, membership changes and the routes that api/rest/route.def marks can be
 * dry-run. Other handlers may change state without a proposal, so their dry run would have real
 * effects. */
#include "api/http/dry_run.h"
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "node/call/call_int.h"

void call_answer_dry_run(struct call *call, const char *skipped_checks, const char *detail)
{
    struct http_answer a = { .status = 200 };
    struct jsonw w;
    struct buf b;
    CHECK(call->waiter.dry_run);
    buf_open(&b, &call->node->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_bool(&w, "dry_run", true);
    jsonw_put_string_if_set(&w, "detail", detail);
    jsonw_put_string_if_set(&w, "unchecked", skipped_checks);
    jsonw_object_end(&w);
    a.body = arena_take(&call->arena, &b);
    if (call->method) {
        buf_span(call_message_begin(call), a.body);
        call_message_end(call);
        call_end(call, ERR_OK);
    } else {
        http_answer_add_header(&a, "content-type", SPAN("application/json"));
        call_answer_http(call, &a);
    }
}

static int rest_route(const struct call *call)
{
    return call->rest && !call_vault(call) ? call->rest->route : -1;
}

static bool takes_several_steps(const struct call *call, const struct request *r)
{
    int route = rest_route(call);
    /* If a secret's encryption keys do not exist yet, writing the secret takes two proposals: one
     * creates the keys, and one writes the secret. We recognize the first because it is made in the
     * node's own name (REQUEST_BY_NODE). */
    if (route == ROUTE_SECRET || route == ROUTE_SECRETS)
        return r->auth_revision == REQUEST_BY_NODE;
    return route == ROUTE_MESH_ADMIT;
}

/* Answers the dry run of a flag or sink write that would change nothing, such as deleting a sink
 * that does not exist. Returns true if it has answered.
 *
 * These routes learn from the transaction's reply that nothing changed. A dry run has no such
 * reply, so this function builds one from the current state and passes it to the route. */
static bool answer_if_ineffective(struct call *call, const struct request *r)
{
    struct kv *kv = call->node->machine.kv;
    int route = rest_route(call);
    if (r->type != REQUEST_TXN || (route != ROUTE_FLAG && route != ROUTE_SINK))
        return false;
    struct reply reply = { .type = REQUEST_TXN, .revision = kv_revision(kv) };
    struct kv_txn reads = r->txn;
    reads.n_success = 0;
    if (kv_txn_writes(&reads) || kv_txn_read(kv, &reads, &call->arena, &reply.txn) != ERR_OK)
        return false;
    if (reply.txn.succeeded) {
        const struct kv_op *first = r->txn.success;
        if (route != ROUTE_SINK || kv_get(kv, first->del.key, 0))
            return false;
        reply.txn.ops = ARENA_NEW(&call->arena, struct kv_op_result);
        reply.txn.n_ops = 1;
    }
    call_answer(call, &reply);
    return true;
}

enum err call_check_write_without_proposing(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    const char *branch = NULL;
    enum err e = call_reauthorize_kv_request(call, r);
    if (e == ERR_OK && replica_is_over_quota(n, r))
        e = ERR_NOSPACE;
    if (e == ERR_OK)
        e = replica_dry_run(n, r);
    if (e == ERR_OK)
        e = machine_check(&n->machine, r, &n->turn);
    if (e != ERR_OK || answer_if_ineffective(call, r))
        return e;
    bool is_txn = r->type == REQUEST_TXN && r->plain;
    /* A REST write of a key also runs as a transaction, but its caller knows nothing of compares
     * and branches. So the message for REST says "precondition" instead. */
    if (is_txn && !kv_compares_hold(n->machine.kv, &r->txn))
        branch = call->rest ? "the precondition fails, so nothing would be written"
                            : "a compare fails, so the failure branch would run";
    else if (is_txn && !call->rest)
        branch = "the compares hold, so the success branch would run";
    call_answer_dry_run(
        call, takes_several_steps(call, r) ? "the steps after the first write" : NULL, branch);
    return ERR_OK;
}

static bool supports_request(const struct request *r)
{
    return (r->type != REQUEST_NONE && r->type != REQUEST_AUTHENTICATE && request_writes(r)) ||
           (r->type >= REQUEST_MEMBER_ADD && r->type <= REQUEST_MOVE_LEADER);
}

bool call_answer_unchecked_dry_run(struct call *call, const struct request *r)
{
    if (!call->waiter.dry_run)
        return false;
    if (r ? supports_request(r)
          : call->rest && rest_supports_dry_run(call->rest) &&
                rest_request_modifies_state(call->rest, &call->http))
        return false;
    call_answer_dry_run(call, "permissions and state; the server cannot check this request",
                        r && r->type == REQUEST_TXN ? "the transaction only reads" : NULL);
    return true;
}
