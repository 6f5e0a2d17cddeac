/* Submits the REST writes that are one operation on the store: those of configs, flags,
 * environments, schemas, guards, plain keys, quotas and sinks. */
#include "api/rest/admin/region.h"
#include "node/call/call_int.h"

/* True if the write must wait for a read index before it is planned. Schemas, guards and references
 * must be checked against every write that the caller has seen acknowledged. No wait is needed on
 * an up-to-date leader, or for plain keys, which are not validated unless their version depends on
 * the value. A dry run commits nothing, so only this wait shows that the leader still has a
 * quorum. */
static bool needs_read_index(const struct call *call)
{
    const struct rest_call *rest = call->rest;
    const struct node *n = call->node;
    if (replica_members(n)->alone || call->current || !cluster_can_serve_reads(n))
        return false;
    if (rest->dry_run || call->waiter.dry_run)
        return true;
    return !read_barrier_is_unnecessary(n) &&
           (!rest_is_raw_kv_request(rest) || rest_conditional_write_needs_read_index(rest));
}

/* Only a valid user may wait for a read index or for a retry. Before any wait, an invalid
 * credential is refused together with the operation, which the audit record can then describe. */
static void require_user(struct call_request *request)
{
    static const struct call_resource user = { .verb = CALL_USER };
    request->resources = &user;
    request->n_resources = 1;
    request->credential_optional = false;
}

static bool plan(struct call_request *request)
{
    struct call *call = request->call;
    require_user(request);
    call->node->metrics.checks_again += request->conflicts > 0;
    if (call->current) /* The call has waited, so its time and cluster version may be old. */
        call_prepare_rest(call);
    request->op->plain = rest_is_raw_kv_request(call->rest);
    return call_plan_rest(call);
}

static void validate(struct call_request *request)
{
    if (call_validate_write(request->call))
        call_commit(request, request->op);
}

static bool is_conflict(struct call_request *request, const struct reply *reply)
{
    struct rest_call *rest = request->call->rest;
    if (machine_puts_fence(request->op) || rest->route == ROUTE_ENVIRONMENT)
        request->skips_queue = false;
    return rest_again(rest, request->call->node->machine.kv, reply);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    call_detach_request_without_response(request);
    call_answer(request->call, reply);
}

void call_submit_rest_write(struct call *call)
{
    static const struct call_ops ops = {
        .plan = plan, .run = validate, .is_conflict = is_conflict, .committed = committed
    };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    bool waits = needs_read_index(call);
    /* Even a single server predicts the result of a plain write only from its newest state. */
    bool predicts = call->waiter.dry_run && rest_is_raw_kv_request(call->rest);
    *request = (struct call_request){ .ops = &ops,
                                      .op = &call->rest->request,
                                      .consistency = waits || predicts ? CALL_STRICT : CALL_LOCAL,
                                      .credential_optional = true,
                                      .runs_if_corrupt = true, /* The state machine decides. */
                                      .skips_queue = true };
    if (waits)
        require_user(request);
    call_submit(call, request);
}
