/* Deferred responses, which a network thread encodes directly from key versions in the store.
 *
 * The core thread must not free a version while a network thread may read it. So before a
 * compaction step, and before a checkpoint replaces the state, it waits until the network threads
 * have encoded their pending responses (net_is_deferred_encoding_done). It defers no new responses
 * until the compaction or replacement is done, so a compaction waits for at most one round trip to
 * the network threads. */
#include "node/call/call_int.h"

struct arena *call_get_deferred_response_arena(struct call *call)
{
    struct node *n = call->node;
    if (!call->conn->net.thread || call_gateway(call) || call_mcp(call) ||
        call_is_native_grpc(call) || upkeep_will_free_versions(n))
        return NULL;
    return net_get_deferred_response_arena(&call->conn->net);
}

void call_send_deferred_message(struct call *call, const struct deferred *d)
{
    call->node->metrics.methods[call->method->number].sent++;
    net_grpc_send_deferred_message(call->stream, !call->begun, d);
    call->begun = true;
}

bool call_try_encode_reply_on_network_thread(struct call *call, const struct reply *reply)
{
    struct arena *outbound = call_get_deferred_response_arena(call);
    if (!outbound)
        return false;
    size_t bytes = call->answer_bytes ? call->answer_bytes : admit_estimate_reply_size(reply);
    const struct deferred *d =
        etcd_defer_reply_encoding(call->method, &call->node->header, reply, bytes, outbound);
    if (d)
        call_send_deferred_message(call, d);
    return d != NULL;
}
