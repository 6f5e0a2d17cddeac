/* Authorizes and reads the resolved configs of a request, and suspends the request until they may
 * have changed. */
#include "node/streams/config_poll.h"
#include "base/check.h"
#include "base/siphash.h"
#include "core/region/region.h"
#include "node/streams/resolved.h"
#include "node/streams/resolved_read.h"

/* Retry interval and time limit while waiting for an external provider. */
enum { PENDING_RETRY_MS = 50, PENDING_MAX_MS = 10000 };

static struct config_poll *poll_of(struct call_request *request)
{
    return (struct config_poll *)request;
}

static struct rollout_view rollouts_of(const struct config_poll *p)
{
    const struct node *n = p->request.call->node;
    return rollout_make_client_view(rollout_get_active_rollouts(config_get_rollout_index(n)),
                                    n->machine.kv, kv_revision(n->machine.kv), p->labels);
}

static struct delivery_scope scope_of(const struct config_poll *p)
{
    struct delivery_scope scope = { .kind = p->exact ? DELIVERY_KEY : DELIVERY_PREFIX,
                                    .environment = p->environment,
                                    .text = p->text,
                                    .n_levels = p->n_levels };
    CHECK(p->n_levels <= DELIVERY_LEVELS_MAX);
    memcpy(scope.levels, p->levels, p->n_levels * sizeof(*p->levels));
    return scope;
}

/* ---- authorizing ---- */

/* Returns the config's store key in the nearest environment that defines it, or in the requested
 * environment if none does. */
static struct span find_effective_key(struct config_poll *p, struct span name, struct arena *arena)
{
    const struct kv *kv = p->request.call->node->machine.kv;
    struct rollout_view rollouts = rollouts_of(p);
    for (size_t i = 0; i < p->n_levels; i++) {
        struct span key = config_build_store_key(arena, p->levels[i], name);
        if (rollout_select_key_version_for_client(&rollouts, key, kv_get(kv, key, 0)))
            return key;
    }
    return config_build_store_key(arena, p->environment, name);
}

static bool may_read_config(void *context, struct span name)
{
    struct config_poll *p = context;
    struct arena scratch;
    arena_open_small(&scratch, p->arena.alloc);
    bool allowed = call_may_access_list_item(
        &p->request, call_acl_resource_for_key(CALL_READ, find_effective_key(p, name, &scratch)));
    arena_close(&scratch);
    return allowed;
}

/* Returns the resource to authorize for reading the poll's prefix in one environment.
 *
 * Some polls silently omit the configs that the caller may not read. Even then, the caller must be
 * allowed to read some part of the prefix in each environment. Otherwise a caller with no
 * permission at all would get an empty result, and would think that the configs were deleted. */
static struct call_resource prefix_resource(struct config_poll *p, struct span environment)
{
    const struct call_request *request = &p->request;
    struct auth_permission part;
    struct call_resource all = call_acl_resource_for_prefix(
        CALL_READ, config_build_store_key(&p->arena, environment, p->text), &p->arena);
    if (!p->filterable || call_authorize_list_item(request, all) != ERR_PERMISSION_DENIED ||
        !auth_first_readable(request->call->node->machine.auth, request->user, all.key,
                             all.range_end, &p->arena, &part))
        return all;
    p->filtered = true;
    all.verb = CALL_USER;
    return all;
}

/* Tells the request pipeline which permissions the poll needs. For one key they are those of GET
 * /v1/config/KEY, and for a prefix those of listing configs with `resolve`. */
static enum err describe(struct call_request *request)
{
    struct config_poll *p = poll_of(request);
    const struct node *n = request->call->node;
    arena_reset(&p->arena);
    p->n_levels = environment_load_ancestry(n->machine.kv, p->environment, 0, &p->arena, p->levels);
    struct call_resource *all = ARENA_ARRAY(&p->arena, struct call_resource, p->n_levels);
    p->filtered = false;
    request->resources = all;
    request->n_resources = p->exact ? 1 : p->n_levels;
    for (size_t i = 0; i < request->n_resources; i++)
        all[i] = p->exact ? call_acl_resource_for_key(CALL_READ,
                                                      find_effective_key(p, p->text, &p->arena))
                          : prefix_resource(p, p->levels[i]);
    if (replica_is_stalled(n) && !p->accepts_stale)
        return ERR_UNHEALTHY;
    return region_check_configs_complete(n->machine.region);
}

/* ---- results ---- */

static uint64_t mix(uint64_t tag, uint64_t number, struct span a, struct span b)
{
    return siphash((struct siphash_key){ tag, number }, a, b);
}

/* Returns a hash of the configs, which clients use to detect changes. For a config that contains a
 * secret, it hashes the unresolved text and the secrets' fingerprints. A hash of the resolved value
 * would allow offline guessing of the secret. */
static uint64_t compute_tag(const struct resolved_view_reader *r)
{
    uint64_t tag = 0;
    size_t secret = 0;
    for (size_t i = 0; i < r->configs.n; i++) {
        const struct read_config *c = &r->configs.items[i];
        uint64_t header = c->name.len << 8 | c->type;
        if (secret == c->secrets_end) {
            tag = mix(tag, header, c->name, c->value);
            continue;
        }
        tag = mix(mix(tag, header, c->name, SPAN_NONE), c->template_hash, SPAN_NONE, SPAN_NONE);
        for (; secret < c->secrets_end; secret++)
            tag = mix(tag, r->secrets.items[secret]->secret.fingerprint, SPAN_NONE, SPAN_NONE);
    }
    return tag;
}

static struct config_poll_result result_of(struct resolved_view_reader *r, bool expired)
{
    struct document_config *configs =
        ARENA_ARRAY(&r->arena, struct document_config, r->configs.n + 1);
    struct config_poll_result result = { .err = r->err,
                                         .detail = r->detail,
                                         .configs = configs,
                                         .n = r->configs.n,
                                         .tag = compute_tag(r),
                                         .has_secrets = r->secrets.n > 0,
                                         .expired = expired,
                                         .read = r };
    for (size_t i = 0; i < r->configs.n; i++) {
        const struct read_config *c = &r->configs.items[i];
        configs[i] = (struct document_config){ c->name, c->value, c->type };
    }
    /* Do not report an unresolved reference as 404, which clients take to mean that there are no
     * configs. */
    if (r->err == ERR_OK && r->sum.unresolved) {
        result.err = err_http(r->first_failure) == 404 ? ERR_REFERENCE_UNKNOWN : r->first_failure;
        result.detail = r->first_failure_detail;
    }
    return result;
}

enum err config_poll_audit_secret_reads(const struct config_poll *p,
                                        const struct config_poll_result *result)
{
    return resolved_view_audit_all_secrets(result->read, p->request.call);
}

static int64_t newer(int64_t revision, const struct kv *kv, struct push_range range)
{
    int64_t written = kv_revision_at(kv, range.key, range.end, INT64_MAX);
    return written > revision ? written : revision;
}

/* Returns the revision of the last write or deletion that could affect the poll's result. The
 * returned revision is at least kv_oldest_retained_revision, because a deletion before that would
 * have left no record in the store. */
int64_t config_poll_last_change_revision(const struct config_poll *p,
                                         const struct config_poll_result *result)
{
    struct node *n = p->request.call->node;
    const struct kv *kv = n->machine.kv;
    struct delivery_scope scope = scope_of(p);
    struct push_range ranges[PUSH_RANGES_MAX];
    int64_t rollouts = rollout_active_mod_revision(config_get_rollout_index(n));
    int64_t revision =
        rollouts > kv_oldest_retained_revision(kv) ? rollouts : kv_oldest_retained_revision(kv);
    CHECK(p->without_secrets);
    for (size_t i = push_list_key_ranges(&scope, &result->read->arena, ranges); i-- > 0;)
        revision = newer(revision, kv, ranges[i]);
    for (size_t i = 0; i < result->read->keys.n; i++)
        revision = newer(revision, kv, (struct push_range){ .key = result->read->keys.items[i] });
    struct push_range record = push_own_environment_range(&scope, &result->read->arena);
    revision = record.key.len ? newer(revision, kv, record) : revision;
    return newer(revision > 1 ? revision : 1, kv, push_get_environments_range());
}

/* ---- reading and waiting ---- */

static void stop_waiting(struct config_poll *p)
{
    if (p->waiting)
        resolved_views_end_long_poll(p->request.call->node, p->waiting);
    p->waiting = NULL;
}

static void respond_or_wait(struct config_poll *p, struct resolved_view_reader *r,
                            const struct delivery_scope *scope)
{
    struct call *call = p->request.call;
    int64_t left_ms = p->deadline_ms - loop_now_ms(call->node->loop);
    struct config_poll_result result = result_of(r, left_ms <= 0);
    if (p->respond(p, &result))
        return;
    CHECK(result.err == ERR_OK && !result.expired);
    p->waiting = resolved_views_begin_long_poll(&p->request, r, scope);
    call->current = call->current && !result.has_secrets;
    call_mark_long_lived(call);
    call_suspend(&p->request, left_ms);
}

/* True if secrets may be returned now. With several members and authentication enabled, the poll
 * must first pass a read barrier, because a lagging member may not know that the caller's
 * credential or permission was revoked. */
static bool may_reveal_secrets(struct config_poll *p)
{
    const struct node *n = p->request.call->node;
    return replica_members(n)->alone || !p->request.auth_enabled ||
           call_pass_or_await_read_barrier(&p->request, CALL_STRICT);
}

static void run(struct call_request *request)
{
    struct config_poll *p = poll_of(request);
    int64_t now_ms = loop_now_ms(request->call->node->loop);
    struct delivery_scope scope = scope_of(p);
    struct rollout_view rollouts = rollouts_of(p);
    struct resolved_query query = { .call = request->call,
                                    .scope = &scope,
                                    .rollouts = &rollouts,
                                    .waited_ms =
                                        p->pending_since_ms ? now_ms - p->pending_since_ms : 0,
                                    .wants_values = true,
                                    .without_secrets = p->without_secrets,
                                    .is_listed = p->filtered ? may_read_config : NULL,
                                    .context = p,
                                    .user = request->user };
    struct resolved_view_reader r;
    stop_waiting(p);
    resolved_view_reader_open(&r, &query, resolved_views_get_hash_seeds(request->call->node));
    if (r.pending && query.waited_ms < PENDING_MAX_MS) {
        p->pending_since_ms = now_ms - query.waited_ms;
        call_suspend(request, PENDING_RETRY_MS);
    } else if (!r.secrets.n || may_reveal_secrets(p)) {
        p->pending_since_ms = 0;
        respond_or_wait(p, &r, &scope);
    }
    resolved_view_reader_close(&r);
}

static void gone(struct call_request *request)
{
    stop_waiting(poll_of(request));
    arena_close(&poll_of(request)->arena);
}

void config_poll_submit_request(struct call *call, struct config_poll *p)
{
    static const struct call_ops ops = { .describe = describe, .run = run, .gone = gone };
    p->request.ops = &ops;
    p->deadline_ms = loop_now_ms(call->node->loop) + p->wait_ms;
    arena_open_small(&p->arena, &call->node->alloc);
    call_submit(call, &p->request);
}
