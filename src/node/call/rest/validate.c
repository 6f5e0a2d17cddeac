/* Validates REST writes before they are proposed, and supplies the callbacks that this needs. */
#include "api/mcp/mcp.h"
#include "api/rest/change/transaction.h"
#include "core/region/table/era.h"
#include "node/call/admit.h"
#include "node/call/call_int.h"

enum err call_permits(void *context, struct request *r)
{
    return call_authorize_kv_request(context, r);
}

static enum err permits_user(void *context, struct span user, struct request *r)
{
    struct call *call = context;
    if (user_is_disabled(call->node, user))
        return ERR_PERMISSION_DENIED;
    return authorize_user_for_kv_request(call->node, user, r);
}

static enum err dry_run(void *context, const struct request *r)
{
    struct call *call = context;
    if (call->rest->override_region.len)
        return call->node->subsystems.hooks->regions->overrides(call, r);
    enum err e = replica_dry_run(call->node, r);
    if (e == ERR_QUOTA_EXCEEDED)
        call_note_exceeded_quota(call, limit_exceeded(call->node->machine.limit));
    return e;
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

static enum err peek_secret(void *context, struct span name_space, struct span path,
                            struct span *data)
{
    struct node *n = ((struct call *)context)->node;
    return n->subsystems.hooks->secret_peek(n, name_space, path, data);
}

static void warn(void *context, const char *text)
{
    struct call *call = context;
    rest_warn(call->rest, text, &call->arena);
}

bool call_has_provider(void *context, struct span name)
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

/* Names the caller as call_permits does, so that the two cannot disagree. */
static uint64_t list_state(void *context)
{
    struct call *call = context;
    struct request r = { .type = REQUEST_RANGE };
    bool known = login_set_request_author(call, &r) == ERR_OK && r.auth_revision != REQUEST_BY_NODE;
    return known ? config_compute_cache_key_for_list_etag(call->node, r.author) : 0;
}

struct config_callbacks call_raw_validation_callbacks(struct call *call)
{
    bool checks = auth_enabled(call->node->machine.auth);
    struct config_callbacks world = { .permits = checks ? call_permits : NULL,
                                      .permits_user = permits_user,
                                      .peek_secret = peek_secret,
                                      .registered = is_registered,
                                      .provides = call_has_provider,
                                      .context = call };
    config_fill_validation_context(call->node, &world);
    return world;
}

void call_prepare_rest(struct call *call)
{
    struct config_callbacks *world = ARENA_NEW(&call->arena, struct config_callbacks);
    *world = (struct config_callbacks){ .permits = call_permits,
                                        .would = dry_run,
                                        .permits_user = permits_user,
                                        .secret = read_secret,
                                        .peek_secret = peek_secret,
                                        .warn = warn,
                                        .registered = is_registered,
                                        .has_many_writers = has_many_writers,
                                        .era = config_era,
                                        .provides = call_has_provider,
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
    if (call->over_quota)
        http_build_error(ERR_QUOTA_EXCEEDED, call->over_quota, &call->arena, &a);
    call_answer_http(call, &a);
    return false;
}
