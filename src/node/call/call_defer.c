/* Handles deferred responses, which a network thread encodes directly from key versions in the
 * store.
 *
 * The core thread must not free a version that a network thread may still read. Versions are freed
 * by a compaction, or when a checkpoint replaces the state. Before either, the core thread waits
 * until the network threads have encoded their pending responses
 * (net_threads_have_finished_encoding).
 *
 * It defers no new responses until that work is done, so a compaction has to wait for the network
 * threads only once. */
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
    if (call->pushes)
        admit_record_stream_send_queue_size(call);
}

bool call_try_encode_reply_on_network_thread(struct call *call, const struct reply *reply)
{
    struct arena *outbound = call_get_arena_for_deferred_encoding(call);
    if (!outbound)
        return false;
    size_t bytes = call->answer_bytes ? call->answer_bytes : admit_estimate_reply_size(reply);
    const struct deferred *d =
        etcd_defer_reply_encoding(call->method, &call->node->header, reply, bytes, outbound);
    if (d)
        call_send_grpc_with_deferred_encoding(call, d);
    return d != NULL;
}
