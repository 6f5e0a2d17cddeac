/* Explains permissions for `confman auth can-i`, by running the draft and guard checks on a change
 * whose value is not known. */
#include "base/check.h"
#include "core/config/guard/impact.h"

enum err draft_authorize_action_on_key(const struct config_callbacks *callbacks,
                                       const struct kv *kv, enum draft_verb verb, struct span key,
                                       struct arena *arena)
{
    struct change_set c = { .world = callbacks };
    *change_set_add_item(&c, arena) = (struct change){ .key = key };
    enum err e = draft_authorize_read_of_all_keys(&c, SPAN_NONE, arena);
    if (e != ERR_OK)
        return e;
    if (verb == DRAFT_APPROVE &&
        rollout_check_caller_may_approve_waves(callbacks, kv, key, arena) == WAVES_ALLOWED)
        return ERR_OK;
    if (verb == DRAFT_APPROVE)
        return draft_authorize_reviewer(&c, kv, arena);
    CHECK(verb == DRAFT_PROPOSE || verb == DRAFT_PUBLISH);
    return verb == DRAFT_PROPOSE ? draft_check_permission_to_propose(&c, SPAN_NONE)
                                 : draft_authorize_publish(&c);
}

bool draft_caller_is_valid_approver_of_key(const struct config_callbacks *callbacks,
                                           const struct kv *kv, struct span key,
                                           struct arena *arena)
{
    struct change_set c = { .world = callbacks };
    *change_set_add_item(&c, arena) = (struct change){ .key = key };
    struct guard_requirements demands = guard_find_demands(&c, kv, GUARD_APPROVALS, arena);
    return !demands.over && draft_authorize_review_for_a_guard(&demands, SPAN_NONE) == ERR_OK;
}

enum wave_approval rollout_check_caller_may_approve_waves(const struct config_callbacks *callbacks,
                                                          const struct kv *kv, struct span key,
                                                          struct arena *arena)
{
    struct change_set c = { .world = callbacks };
    *change_set_add_item(&c, arena) = (struct change){ .key = key };
    struct guard_requirements demands =
        guard_find_demands(&c, kv, GUARD_APPROVALS_OR_ROLLOUT, arena);
    if (!demands.guarded)
        return WAVES_UNGUARDED;
    return !demands.over && draft_authorize_review_of_all_keys(&demands.keys, SPAN_NONE) == ERR_OK
               ? WAVES_ALLOWED
               : WAVES_REFUSED;
}

bool guard_forbids_raw_write(const struct config_callbacks *callbacks, const struct kv *kv,
                             struct span key, struct arena *arena, struct span *guard_name)
{
    struct kv_op put = { .type = KV_OP_PUT, .put = { .key = key } };
    struct kv_txn txn = { .success = &put, .n_success = 1 };
    struct impact m = {
        .world = callbacks, .kv = kv, .txn = &txn, .arena = arena, .ignore_values = true
    };
    impact_find_values_affected_by_txn(&m, 0, 1);
    for (const struct impact_value *v = m.values; v; v = v->next) {
        struct guard_iterator w = { .impact = &m, .value = v, .arena = arena };
        while (guard_walk_next(&w))
            if (w.guard.refuse_raw && guard_is_visible_to_caller(&m, &w)) {
                *guard_name = w.name;
                return true;
            }
    }
    return false;
}
