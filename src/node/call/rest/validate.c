/* Validates REST writes before they are proposed, and retries a write if the rules that it was
 * validated against changed before it was applied. */
#include "api/mcp/mcp.h"
#include "base/check.h"
#include "base/hash.h"
#include "core/config/prerequisites.h"
#include "core/region/table/era.h"
#include "node/call/admit.h"
#include "node/call/call_int.h"
#include "node/call/retry_queue.h"

static enum err permits(void *context, struct request *r)
{
    return call_authorize_kv_request(context, r);
}

static enum err permits_user(void *context, struct span user, struct request *r)
{
    struct call *call = context;
    if (account_user_is_disabled(call->node, user))
        return ERR_PERMISSION_DENIED;
    return authorize_user_for_kv_request(call->node, user, r);
}

static enum err dry_run(void *context, const struct request *r)
{
    struct call *call = context;
    if (call->rest->override_region.len)
        return call->node->subsystems.hooks->regions->overrides(call, r);
    return replica_dry_run(call->node, r);
}

/* True if secrets must be left out of the response for now. A lagging member may not know that the
 * caller's credential or permission was revoked, so it reveals no secret before a read index.
 * call_answer_rest then discards the response and waits for one. */
static bool withholds_secret(struct call *call)
{
    struct node *n = call->node;
    struct serve *s = n->state.serve;
    bool withholds = s->answering == call && !call->current && !replica_members(n)->alone &&
                     auth_enabled(n->machine.auth);
    s->secret_withheld |= withholds;
    return withholds;
}

static enum err read_secret(void *context, struct span name_space, struct span path,
                            struct span *data)
{
    struct call *call = context;
    struct secret_ask ask = secret_ask_for_reference(name_space, path);
    if (withholds_secret(call))
        return ERR_NO_LEADER;
    return call->node->subsystems.hooks->secret_lend(call, &ask, data);
}

static bool has_provider(void *context, struct span name)
{
    const struct call *call = context;
    return call->node->subsystems.hooks->provides(call->node, name);
}

static enum err read_from_provider(void *context, struct span name, struct span path,
                                   struct span *data, const char **why)
{
    struct call *call = context;
    if (withholds_secret(call)) {
        *why = "needs a read index";
        return ERR_NO_LEADER;
    }
    return call->node->subsystems.hooks->provided(call, name, path, data, why);
}

static int64_t count_watchers(void *context, struct span key)
{
    const struct call *call = context;
    return call->node->subsystems.hooks->watchers(call->node, key);
}

static bool is_registered(void *context, const struct mesh_name *name, struct span tag)
{
    const struct call *call = context;
    return call->node->subsystems.hooks->registered(call->node, name, tag);
}

static bool has_many_writers(void *context, struct span key)
{
    const struct call *call = context;
    return machine_key_is_multi_writer(&call->node->machine, key);
}

static int64_t config_era(void *context)
{
    const struct call *call = context;
    return regions_get_key_version_range_index(call->node->machine.regions,
                                               keys_prefix(KEYS_CONFIG));
}

/* Names the caller as `permits` does, so that the two cannot disagree. */
static uint64_t list_state(void *context)
{
    struct call *call = context;
    struct request r = { .type = REQUEST_RANGE };
    bool known = login_set_request_author(call, &r) == ERR_OK && r.auth_revision != REQUEST_BY_NODE;
    return known ? config_compute_cache_key_for_list_etag(call->node, r.author) : 0;
}

void call_prepare_rest(struct call *call)
{
    struct config_callbacks *world = ARENA_NEW(&call->arena, struct config_callbacks);
    *world = (struct config_callbacks){ .permits = permits,
                                        .would = dry_run,
                                        .permits_user = permits_user,
                                        .secret = read_secret,
                                        .registered = is_registered,
                                        .has_many_writers = has_many_writers,
                                        .era = config_era,
                                        .provides = has_provider,
                                        .provided = read_from_provider,
                                        .watchers = count_watchers,
                                        .list_state = list_state,
                                        .context = call };
    config_fill_validation_context(call->node, world);
    call->rest->world = world;
    call->rest->resolves_all = call->method != NULL;
    size_t bytes_max = call->node->state.serve->answer_bytes_max;
    if (call_mcp(call) && !call_mcp(call)->writes && bytes_max > MCP_ANSWER_MAX)
        bytes_max = MCP_ANSWER_MAX;
    if (bytes_max < call->rest->answer_bytes_max)
        call->rest->answer_bytes_max =
            bytes_max > ANSWER_SMALL_BYTES ? bytes_max : ANSWER_SMALL_BYTES;
    call->rest->now_ms = loop_wall_ms(call->node->loop);
}

bool call_validate_write(struct call *call)
{
    struct node *n = call->node;
    struct http_answer a;
    if (!call->rest || rest_check(call->rest, n->machine.kv, &call->arena, &a))
        return true;
    call_answer_http(call, &a);
    return false;
}

bool call_has_attempts_left(struct call *call, unsigned attempts)
{
    int64_t now_ms = loop_now_ms(call->node->loop);
    if (attempts == 1 || !call->first_conflict_ms)
        call->first_conflict_ms = now_ms;
    return attempts < CALL_ATTEMPTS_MIN ||
           (attempts < CALL_ATTEMPTS_MAX && now_ms - call->first_conflict_ms < CALL_RETRY_MS);
}

/* Large writes get fewer attempts, because each attempt uses memory in the call and space in the
 * log. */
bool call_begin_retry(struct call *call, unsigned attempts)
{
    _Static_assert(CALL_ATTEMPTS_MAX <= UINT8_MAX, "the count is sent in one byte");
    call->conflicts = (uint8_t)attempts;
    return call_has_attempts_left(call, attempts) &&
           (attempts < CALL_ATTEMPTS_MIN || attempts * call->http.body.len <= CALL_RETRY_BYTES_MAX);
}

struct fenced_write {
    struct request request;
    /* Created at the first conflict, so that the write can wait in the pipeline's retry queue. It
     * is on the call's work stack until the write has a result. */
    struct call_request *retry;
};

/* Copies the write into the call, because the message that it points into does not last. */
static enum err keep_for_retry(struct call *call, const struct request *r)
{
    if (call->fenced && r == &call->fenced->request)
        return ERR_OK;
    struct buf command;
    buf_open(&command, &call->node->alloc);
    machine_command(r, 0, 0, &command);
    call->fenced = ARENA_NEW(&call->arena, struct fenced_write);
    enum err e = machine_command_read(arena_take(&call->arena, &command), &call->arena,
                                      &call->fenced->request);
    call->fenced->request.plain = true;
    return e;
}

static void run_raw_retry(struct call_request *request)
{
    struct call *call = request->call;
    call->conflicts = (uint8_t)request->conflicts;
    request->stage = CALL_COMMITTING;
    call_propose(call, &call->fenced->request);
    if (call->ended) /* The write was refused, so let the pipeline remove it from the queue. */
        request->stage = CALL_RUNNING;
}

bool call_retry_raw_write(struct call *call, const struct reply *reply)
{
    static const struct call_ops ops = { .run = run_raw_retry };
    struct fenced_write *w = call->fenced;
    if (!w)
        return false;
    if (reply->err != ERR_PRECONDITION) {
        if (w->retry && reply->err == ERR_OK)
            retry_queue_record_progress(w->retry);
        if (w->retry)
            call_detach_request_without_response(w->retry);
        w->retry = NULL;
        return false;
    }
    call->node->metrics.checks_again++;
    if (!w->retry) {
        /* The write keeps the author that it was first proposed with. */
        w->retry = ARENA_NEW(&call->arena, struct call_request);
        *w->retry = (struct call_request){ .ops = &ops,
                                           .consistency = CALL_LOCAL,
                                           .credential_optional = true,
                                           .unmetered = true,
                                           .conflicts = 1,
                                           .queue = hash_bytes(keys_prefix(KEYS_FENCE), 0) };
        call_submit(call, w->retry);
        return true;
    }
    size_t attempts = (size_t)w->retry->conflicts + 1;
    w->retry->stage = CALL_RUNNING;
    if (attempts < CALL_ATTEMPTS_MIN ||
        attempts * (size_t)request_cost(&w->request) <= CALL_RETRY_BYTES_MAX)
        call_retry_conflicting_write(w->retry);
    else
        call_refuse(w->retry, ERR_TOO_MANY_REQUESTS);
    return true;
}

static const struct request_fence *copy_fence(struct request_fence fence, struct arena *arena)
{
    struct request_fence *copy = ARENA_NEW(arena, struct request_fence);
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, fence.condition.n_compares);
    for (size_t i = 0; i < fence.condition.n_compares; i++) {
        all[i] = fence.condition.compares[i];
        all[i].key = arena_copy(arena, all[i].key);
        all[i].range_end = arena_copy(arena, all[i].range_end);
    }
    *copy = fence;
    copy->condition.compares = all;
    return copy;
}

static enum err check_raw_guards(struct call *call, const struct request *r,
                                 const struct request_fence **out)
{
    struct node *n = call->node;
    struct arena scratch;
    struct request_fence fence = { 0 };
    if (!raw_kv_write_touches_configs_flags_or_envs(n->machine.kv, r))
        return ERR_OK;
    struct config_callbacks world = { .permits = auth_enabled(n->machine.auth) ? permits : NULL,
                                      .provides = has_provider,
                                      .context = call };
    config_fill_validation_context(n, &world);
    arena_open(&scratch, &n->alloc);
    enum guard_raw_verdict verdict = GUARD_RAW_ALLOWED;
    if (guards_must_check_raw_kv_write(world.links, n->machine.kv, r))
        verdict = guard_check_raw_write(&world, n->machine.kv, r, &fence, &scratch);
    flag_txn_require_env_inheritance_unchanged(&world, n->machine.kv, r, &fence, &scratch);
    if (fence.condition.n_compares && n->machine.level >= MACHINE_LEVEL_RAW_FENCE)
        *out = copy_fence(fence, &n->turn);
    arena_close(&scratch);
    n->metrics.guard_raw_overridden +=
        verdict == GUARD_RAW_OVERRIDDEN && !call->overrides_guard && !call->waiter.dry_run;
    call->overrides_guard = verdict == GUARD_RAW_OVERRIDDEN;
    if (verdict != GUARD_RAW_REFUSED)
        return *out ? keep_for_retry(call, r) : ERR_OK;
    /* A caller who cannot write the key anyway learns nothing about guards. */
    enum err e = call_reauthorize_kv_request(call, r);
    n->metrics.guard_raw_refused += e == ERR_OK && !call->waiter.dry_run;
    return e == ERR_OK ? ERR_GUARD_RAW : e;
}

static enum err authorize_raw_write(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    if (!auth_enabled(n->machine.auth))
        return ERR_OK;
    struct config_callbacks world = { .permits = permits, .context = call };
    enum err e = machine_authorize_raw_request(&n->machine, r);
    return e == ERR_OK
               ? flag_authorize_prerequisites_in_raw_kv_write(&world, n->machine.kv, r, &n->alloc)
               : e;
}

enum err call_check_raw_write(struct call *call, const struct request *r,
                              const struct request_fence **fence)
{
    enum err e = authorize_raw_write(call, r);
    if (e == ERR_OK)
        e = check_raw_guards(call, r, fence);
    if (e != ERR_OK)
        audit_log_request_outcome(call, r, e);
    return e;
}
