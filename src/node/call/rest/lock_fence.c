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
    if (e != ERR_OK)
        return e;
    *out = lock_find_key(call->node->machine.kv, queue, 0, &call->node->turn);
    return *out && kv_create_revision(*out) == claimed->token ? ERR_OK : ERR_LOCK_LOST;
}

struct fence_check {
    struct call_request request;
    struct call_resource lock;
    void (*resume)(struct call *call);
};

static void check(struct call_request *request)
{
    const struct kv_version *holder;
    enum err e = find_holder(request->call, &holder);
    if (e != ERR_OK) {
        call_refuse(request, e);
        return;
    }
    call_detach_request_without_response(request);
    ((struct fence_check *)request)->resume(request->call);
}

void call_check_lock_fence(struct call *call, void (*resume)(struct call *call))
{
    static const struct call_ops ops = { .run = check };
    struct fence_check *c = ARENA_NEW(&call->arena, struct fence_check);
    c->resume = resume;
    c->lock =
        call_acl_resource_for_key(CALL_READ, lock_queue(call->rest->fence->lock, &call->arena));
    c->request = call_describe_wait(&ops, CALL_STRICT);
    c->request.resources = &c->lock;
    c->request.n_resources = 1;
    c->request.writes = !call->rest->dry_run;
    call_submit(call, &c->request);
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
