/* The queues of conflicting writes (see retry_queue.h). */
#include "node/call/retry_queue.h"
#include "base/check.h"
#include "node/call/pipeline.h"
#include "node/host/host.h"

bool retry_queue_enqueue_and_check_if_first(struct map *queues, struct call_request *request)
{
    struct call_request *first = map_get(queues, request->queue);
    CHECK(first || !request->queue_next);
    if (request->queue_next)
        return first == request;
    if (!first) {
        request->queue_next = request->queue_before = request;
        map_set(queues, request->queue, request);
        return true;
    }
    CHECK(first->queue_before->queue_next == first);
    request->queue_next = first;
    request->queue_before = first->queue_before;
    request->queue_before->queue_next = request;
    first->queue_before = request;
    return false;
}

void retry_queue_record_progress(struct call_request *request)
{
    int64_t now_ms = loop_now_ms(request->call->node->loop);
    for (struct call_request *r = request->queue_next; r && r != request; r = r->queue_next)
        r->call->first_conflict_ms = now_ms;
}

struct call_request *retry_queue_remove_and_get_new_head(struct map *queues,
                                                         struct call_request *request)
{
    struct call_request *next = request->queue_next;
    if (!next)
        return NULL;
    CHECK(next->queue_before == request && request->queue_before->queue_next == request);
    next->queue_before = request->queue_before;
    request->queue_before->queue_next = next;
    request->queue_next = request->queue_before = NULL;
    if (map_get(queues, request->queue) != request)
        return NULL;
    if (next == request) {
        map_remove(queues, request->queue);
        return NULL;
    }
    map_set(queues, request->queue, next);
    return next;
}
