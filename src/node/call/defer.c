/* Handles deferred responses, which a network thread encodes directly from key versions in the
 * store.
 *
 * A compaction or a received checkpoint frees versions that a network thread may still be reading.
 * So the core thread first waits until the network threads have encoded their pending responses. It
 * then encodes new responses itself until the versions are freed, so that it has to wait only
 * once. */
#include "node/call/call_int.h"

struct arena *call_get_arena_for_deferred_encoding(struct call *call)
{
    struct node *n = call->node;
    if (!call->conn->net.thread || call_gateway(call) || call_mcp(call) ||
        call_is_native_grpc(call) || upkeep_will_free_versions(n))
        return NULL;
    return net_get_arena_for_deferred_encoding(&call->conn->net);
}

void call_send_grpc_with_deferred_encoding(struct call *call, const struct deferred *message)
{
    call->node->metrics.methods[call->method->number].sent++;
    net_grpc_send_deferred_message(call->stream, !call->begun, message);
    call->begun = true;
    if (call->push)
        admit_record_stream_send_queue_size(call);
}

bool call_try_encode_reply_on_network_thread(struct call *call, const struct reply *reply)
{
    struct arena *outbound = call_get_arena_for_deferred_encoding(call);
    if (!outbound)
        return false;
    size_t bytes = call->reserved.bytes ? call->reserved.bytes : admit_estimate_reply_size(reply);
    const struct deferred *d =
        etcd_defer_reply_encoding(call->method, &call->node->header, reply, bytes, outbound);
    if (d)
        call_send_grpc_with_deferred_encoding(call, d);
    return d != NULL;
}
