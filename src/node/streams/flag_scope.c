/* Filters the changes of a flag stream by its user's permissions. */
#include "node/streams/flag_scope.h"
#include "api/rest/flag/scope.h"
#include "core/rollout/rollout.h"
#include "node/call/rest/project_key.h"
#include "wire/websocket/websocket.h"

static struct flag_reader reader_of(struct call *call, struct span user)
{
    const struct flagd_call *f = call_flagd(call);
    const struct machine *m = &call->node->machine;
    return (struct flag_reader){ m->auth, m->kv, user, f ? f->levels : call->rest->chain,
                                 f ? f->n_levels : call->rest->levels };
}

static uint64_t current_id(struct call *call, struct span user)
{
    struct flag_reader reader = reader_of(call, user);
    struct arena scratch;
    arena_open(&scratch, &call->node->mem.pool.alloc);
    uint64_t id = flag_scope_id(&reader, &scratch);
    arena_close(&scratch);
    return id;
}

uint64_t flag_scope_narrow_ofrep(struct call *call)
{
    struct rest_call *rest = call->rest;
    /* The events of a WebSocket have keys and values, so it watches only what is readable. */
    if (rest->route != ROUTE_OFREP_EVENTS || ws_wanted(&call->http))
        return 0;
    uint64_t id = current_id(call, call_user_name(call));
    if (id) {
        struct request shared_rules = rest->also[0];
        rest->also[0] = rest->request;
        rest->request = shared_rules;
    }
    return id;
}

bool flag_scope_is_outdated(const struct flag_scope *scope, struct call *call, struct span user)
{
    return scope->id && scope->id != current_id(call, user);
}

static bool needs_others(struct call *call, struct span user)
{
    struct node *n = call->node;
    struct flag_reader reader = reader_of(call, user);
    struct flagset_part part;
    struct arena scratch;
    arena_open(&scratch, &n->mem.pool.alloc);
    bool needs = !flag_scope_list(&reader, &scratch, &part) ||
                 flagset_part_needs_others(
                     flagsets_get(config_get_flag_cache(n), reader.kv, reader.levels[0]), &part);
    arena_close(&scratch);
    return needs;
}

bool flag_scope_has_change(struct flag_scope *scope, struct call *call, struct span user,
                           const struct kv_change *change)
{
    struct keys_buffer buffer;
    if (!scope->id)
        return true;
    struct span overridden = rollout_override_key_to_flag_key(kv_key(change->now), &buffer);
    struct flag_reader reader = reader_of(call, user);
    if (flag_scope_has_key(&reader, overridden.len ? overridden : kv_key(change->now))) {
        scope->needs = NEEDS_UNKNOWN;
        return true;
    }
    /* Only OFREP's clients keep the result of a flag with prerequisites. Its events have no names.
     */
    if (call_flagd(call))
        return false;
    if (scope->needs == NEEDS_UNKNOWN)
        scope->needs = needs_others(call, user) ? NEEDS_OTHERS : NEEDS_NO_OTHERS;
    return scope->needs == NEEDS_OTHERS;
}
