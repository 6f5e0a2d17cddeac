/* Keeps calls away from the state while a received checkpoint replaces it. Open calls end when the
 * old state is dropped, and new ones are refused until the new state is complete. */
#include "node/call/call_int.h"

bool call_is_refused_while_loading(const struct grpc_method *method)
{
    return method->kind != GRPC_REFLECTION && strcmp(method->service, "grpc.health.v1.Health") != 0;
}

bool call_refuse_if_loading_checkpoint(struct call *call, const struct http_request *r)
{
    if (!transfer_is_loading_snapshot(call->node))
        return false;
    call_prepare_early_refusal(call, r);
    call_refuse_http(call, ERR_UNHEALTHY,
                     "this member is loading a checkpoint; use another one or retry");
    return true;
}

static bool depends_on_state(const struct call *call)
{
    if (!call->conn || call->ended || call->work->ops->stateless)
        return false;
    if (call->method)
        return call_is_refused_while_loading(call->method);
    /* An HTTP/2 request does not use the store while its body is still arriving, so it can stay
     * open while a checkpoint is loaded. If the load is still running when the body is complete,
     * the request is refused then. */
    return !call->stream || call->input_over;
}

/* True if the call's write may still take effect, because it was proposed here or forwarded to
 * another region. */
static bool may_have_written(const struct call *call)
{
    return call->proposed || (call->regional && !span_is(call->http.method, "GET"));
}

/* True if the call has begun to send a plain HTTP response, so that it is too late to send an error
 * status. Event streams do not count. They can be ended at any point, because their clients
 * reconnect. */
static bool is_sending_body(const struct call *call)
{
    return call->begun && !call->method && !rest_is_event_stream(call->rest);
}

/* Ends every call that could still read the store. Iterating over the list meanwhile is safe,
 * because an ended call stays in it until the end of the event loop iteration. */
void call_abort_all(struct node *n)
{
    for (size_t i = 0; i < n->state.serve->calls.n; i++) {
        struct call *call = n->state.serve->calls.items[i];
        if (!depends_on_state(call))
            continue;
        if (is_sending_body(call))
            call_abort_response(call);
        else
            call_end(call, may_have_written(call) ? ERR_LEADER_FAILED : ERR_UNHEALTHY);
        /* Clean up now, or an HTTP/2 call would keep its work items until its stream closes. */
        call_cleanup(call);
    }
}
