/* Checks raw writes, whose keys the client chose, like other writes. A concurrent write can make
 * that check outdated. The write's fence then fails, and the pipeline runs the write again. */
#include "base/hash.h"
#include "core/config/prerequisites.h"
#include "core/config/secret_refs.h"
#include "node/call/call_int.h"

/* A raw write that has a fence or overrides a guard. It is on top of the call's work stack from its
 * first check until it has a result. */
struct raw_write {
    struct call_request request;
    struct request copy; /* The message that the original points into does not last. */
    bool overrides;      /* The write bypasses a guard with the "override" permission. */
};

static void run(struct call_request *request)
{
    call_commit(request, request->op);
}

static bool is_conflict(struct call_request *request, const struct reply *reply)
{
    if (reply->err != ERR_PRECONDITION)
        return false;
    request->call->node->metrics.checks_again++;
    if (!request->queue_next)
        request->queue = hash_bytes(keys_prefix(KEYS_FENCE), 0);
    return true;
}

static void committed(struct call_request *request, const struct reply *reply)
{
    call_detach_request_without_response(request);
    call_deliver_reply(request->call, reply);
}

static const struct call_ops ops = { .run = run,
                                     .is_conflict = is_conflict,
                                     .committed = committed };

static struct raw_write *raw_write_of(const struct call *call)
{
    struct call_request *request = call_get_running_request(call);
    return request && request->ops == &ops ? (struct raw_write *)request : NULL;
}

bool call_overrides_guard(const struct call *call)
{
    const struct raw_write *w = raw_write_of(call);
    return w && w->overrides;
}

/* Hands the write to the pipeline, unless this is a retry. */
static enum err adopt(struct call *call, const struct request *r, bool overrides)
{
    struct raw_write *w = raw_write_of(call);
    if (!w) {
        struct buf command;
        buf_open(&command, &call->node->alloc);
        machine_command(r, 0, 0, &command);
        w = ARENA_NEW(&call->arena, struct raw_write);
        enum err e =
            machine_command_read(arena_take(&call->arena, &command), &call->arena, &w->copy);
        if (e != ERR_OK)
            return e;
        w->copy.plain = true;
        /* The write keeps the author that it was first proposed with. */
        w->request = (struct call_request){
            .ops = &ops, .op = &w->copy, .consistency = CALL_LOCAL, .credential_optional = true
        };
        call_submit_at_commit(call, &w->request);
    }
    call->node->metrics.guard_raw_overridden += overrides && !w->overrides && !call->waiter.dry_run;
    w->overrides = overrides;
    return ERR_OK;
}

/* Everything that the write is proposed with is allocated for this loop iteration. */
static enum err check_configs(struct call *call, const struct request **r,
                              const struct request_fence **out)
{
    struct node *n = call->node;
    if (!raw_write_touches_configs(n->machine.kv, *r))
        return ERR_OK;
    /* A caller who cannot write the key anyway learns nothing about its rules. */
    enum err e = call_reauthorize_kv_request(call, *r);
    if (e != ERR_OK)
        return e;
    struct config_callbacks world = call_raw_validation_callbacks(call);
    struct request_fence *fence = ARENA_NEW(&n->turn, struct request_fence);
    const struct request *given = *r;
    const char *detail = NULL;
    enum guard_raw_verdict verdict =
        guards_must_check_raw_kv_write(world.links, n->machine.kv, given)
            ? guard_check_raw_write(&world, n->machine.kv, given, fence, &n->turn)
            : GUARD_RAW_ALLOWED;
    n->metrics.guard_raw_refused += verdict == GUARD_RAW_REFUSED && !call->waiter.dry_run;
    if (verdict == GUARD_RAW_REFUSED)
        return ERR_GUARD_RAW;
    bool overrides = verdict == GUARD_RAW_OVERRIDDEN;
    flag_txn_pin_inheritance(&world, n->machine.kv, given, fence, &n->turn);
    e = config_validate_raw_write(&world, n->machine.kv, overrides, r, fence, &n->turn, &detail);
    if (e != ERR_OK) {
        call->refusal = arena_text(&call->arena, span_text(detail));
        return e;
    }
    *out = fence->condition.n_compares ? fence : NULL;
    return adopt(call, given, overrides);
}

static enum err authorize_raw_write(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    if (!auth_enabled(n->machine.auth))
        return ERR_OK;
    struct config_callbacks world = { .machine = &n->machine,
                                      .permits = call_permits,
                                      .context = call };
    enum err e = machine_authorize_raw_request(&n->machine, r);
    return e == ERR_OK ? flag_authorize_raw_write(&world, n->machine.kv, r, &n->alloc) : e;
}

static enum err check_referenced_secrets(struct node *n, const struct request *r)
{
    if (r->type == REQUEST_PUT && !keys_is_reserved(r->put.key))
        return ERR_OK;
    struct config_callbacks world = { .permits = NULL };
    config_fill_validation_context(n, &world);
    return secret_refs_check_raw(&world, n->machine.kv, r, &n->turn);
}

enum err call_check_raw_write(struct call *call, const struct request **r,
                              const struct request_fence **fence)
{
    enum err e = authorize_raw_write(call, *r);
    if (e == ERR_OK)
        e = check_referenced_secrets(call->node, *r);
    if (e == ERR_OK)
        e = check_configs(call, r, fence);
    if (e != ERR_OK)
        audit_log_request_outcome(call, *r, e);
    return e;
}
