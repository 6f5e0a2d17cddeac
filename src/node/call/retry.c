/* Retries the writes that conflict with concurrent writes, within the limits of pipeline.h.
 *
 * Writes that keep conflicting on one key retry one at a time. If n of them all retried at once,
 * only one would win in each round, and together they would add n * n / 2 entries to the log. Each
 * key has its own queue, a circular list of requests that is found by request->queue. */
#include "base/check.h"
#include "node/call/call_int.h"

_Static_assert(CALL_ATTEMPTS_MAX <= UINT8_MAX, "the number of conflicts is sent in one byte");

/* ---- the queues ---- */

static struct map *queues_of(const struct call_request *request)
{
    return &request->call->node->state.serve->retry_queues;
}

/* The pipeline runs the request again when this timer fires. */
static void set_timer(struct call_request *request, int64_t ms)
{
    struct loop *loop = request->call->node->loop;
    loop_timer_set(loop, &request->timer, loop_now_ms(loop) + ms);
}

/* Appends the request unless it is already queued. Returns true if it is first. */
static bool join_queue(struct call_request *request)
{
    struct call_request *first = map_get(queues_of(request), request->queue);
    CHECK(first || !request->queue_next);
    if (request->queue_next)
        return first == request;
    if (!first) {
        request->queue_next = request->queue_before = request;
        map_set(queues_of(request), request->queue, request);
        return true;
    }
    CHECK(first->queue_before->queue_next == first);
    request->queue_next = first;
    request->queue_before = first->queue_before;
    request->queue_before->queue_next = request;
    first->queue_before = request;
    return false;
}

void retry_leave_queue(struct call_request *request)
{
    struct call_request *next = request->queue_next;
    if (!next)
        return;
    CHECK(next->queue_before == request && request->queue_before->queue_next == request);
    next->queue_before = request->queue_before;
    request->queue_before->queue_next = next;
    request->queue_next = request->queue_before = NULL;
    if (map_get(queues_of(request), request->queue) != request)
        return;
    if (next == request) {
        map_remove(queues_of(request), request->queue);
        return;
    }
    map_set(queues_of(request), request->queue, next);
    if (next->stage == CALL_QUEUED)
        set_timer(next, 0);
}

void retry_on_committed(struct call_request *request)
{
    int64_t now_ms = loop_now_ms(request->call->node->loop);
    request->retrying = false;
    /* The other writes of the queue are only waiting for their turn, so their time starts again. */
    for (struct call_request *r = request->queue_next; r && r != request; r = r->queue_next)
        r->retry_since_ms = now_ms;
}

/* ---- the policy ---- */

bool call_may_retry(const struct call *call, unsigned conflicts, int64_t *since_ms)
{
    int64_t now_ms = loop_now_ms(call->node->loop);
    if (!*since_ms)
        *since_ms = now_ms;
    return conflicts < CALL_ATTEMPTS_MIN ||
           (conflicts < CALL_ATTEMPTS_MAX && now_ms - *since_ms < CALL_RETRY_MS);
}

/* Large writes get fewer attempts, because each attempt uses memory in the call and space in the
 * log. */
static bool has_bytes_left(const struct call_request *request)
{
    size_t body = request->call->http.body.len;
    size_t raw = request->op && request->op->plain ? (size_t)request_cost(request->op) : 0;
    return request->conflicts < CALL_ATTEMPTS_MIN ||
           request->conflicts * (body > raw ? body : raw) <= CALL_RETRY_BYTES_MAX;
}

void retry_after_conflict(struct call_request *request)
{
    request->conflicts++;
    request->retrying = true;
    if (!call_may_retry(request->call, request->conflicts, &request->retry_since_ms) ||
        !has_bytes_left(request)) {
        call_refuse(request, ERR_TOO_MANY_REQUESTS);
    } else if (request->conflicts == 1 || request->skips_queue || join_queue(request)) {
        call_resume(request);
    } else {
        request->stage = CALL_QUEUED;
        set_timer(request, REQUEST_TIMEOUT_MS);
    }
}
