/* lock_fence: makes a write depend on a lock that its author says it holds (X-Confman-Fence). */
#pragma once
#include "node/call/call.h"

/* Returns ERR_FENCE_UNSUPPORTED if the call has a fence, and would be forwarded to another region,
 * which does not know this region's locks. */
enum err call_check_fence_region(const struct call *call) MUST_CHECK;
/* Calls `resume` if the call's fence names the holder, and else refuses the call. This precedes the
 * handler, because a dry run or a write that changes nothing is never proposed. */
void call_check_lock_fence(struct call *call, void (*resume)(struct call *call));
/* If the call has a fence, sets *fence to the condition under which the state machine applies `r`.
 * Returns ERR_LOCK_LOST if that condition has failed already. */
enum err call_apply_lock_fence(struct call *call, const struct request *r,
                               const struct request_fence **fence) MUST_CHECK;
