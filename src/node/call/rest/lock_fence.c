/* Fences a write with a lock's token; see lock_fence.h. */
#include "node/call/rest/lock_fence.h"
#include "api/rest/service/lock.h"
#include "core/keys/keys.h"
#include "core/region/table/table.h"
#include "node/call/call_int.h"

enum err call_check_fence_region(const struct call *call)
{
    const struct regions *regions = call->node->machine.regions;
    if (!call->rest->fence || !regions)
        return ERR_OK;
    return region_get_key_placement(regions, keys_prefix(KEYS_CONFIG)).may == REGION_WRITABLE
               ? ERR_OK
               : ERR_FENCE_UNSUPPORTED;
}

static enum err find_holder(struct call *call, const struct kv_version **out)
{
    const struct lock_fence *claimed = call->rest->fence;
    struct span queue = lock_queue(claimed->lock, &call->node->turn);
    enum err e = call_check_fence_region(call);
    if (e == ERR_OK)
        e = call_authorize(call, call_acl_resource_for_key(CALL_READ, queue));
    if (e != ERR_OK)
        return e;
    *out = lock_find_key(call->node->machine.kv, queue, 0, &call->node->turn);
    return *out && kv_create_revision(*out) == claimed->token ? ERR_OK : ERR_LOCK_LOST;
}

enum err call_check_lock_fence(struct call *call)
{
    const struct kv_version *holder;
    return find_holder(call, &holder);
}

enum err call_apply_lock_fence(struct call *call, const struct request *r,
                               const struct request_fence **fence)
{
    const struct kv_version *holder = NULL;
    if (!call->rest || !call->rest->fence)
        return ERR_OK;
    /* The log has no command for a large change with a condition. */
    bool fits = r->type == REQUEST_TXN && !r->basis && !r->goal && !*fence;
    enum err e = fits ? find_holder(call, &holder) : ERR_FENCE_UNSUPPORTED;
    if (e != ERR_OK)
        return e;
    struct kv_compare *still_holds = ARENA_NEW(&call->arena, struct kv_compare);
    struct request_fence *condition = ARENA_NEW(&call->arena, struct request_fence);
    *still_holds = (struct kv_compare){ .key = arena_copy(&call->arena, kv_key(holder)),
                                        .target = KV_IF_CREATE,
                                        .result = KV_IF_EQUAL,
                                        .number = kv_create_revision(holder) };
    condition->condition = (struct kv_txn){ .compares = still_holds, .n_compares = 1 };
    *fence = condition;
    return ERR_OK;
}
