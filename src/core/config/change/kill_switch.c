/* Decides whether a request to switch a flag off must write a new version of the flag even though
 * the flag is already off. */
#include "core/config/change/kill_switch.h"
#include "core/config/config_int.h"

bool kill_switch_must_write(struct kill_switch_check *k, const struct kv_version *flag)
{
    struct span key = kv_key(flag);
    if (kv_get_cumulative_version_number(flag) / KV_ERA_VERSIONS < k->era)
        return true;
    if (!k->scheduled)
        k->scheduled = draft_find_due_flags(k->kv, k->arena);
    for (size_t i = 0; i < k->scheduled->n; i++) {
        const struct change *s = &k->scheduled->items[i];
        /* If the draft's key ends with a slash, it is a prefix that covers all flags of an
         * environment. */
        bool is_prefix = s->key.data[s->key.len - 1] == '/';
        if ((is_prefix ? span_starts(key, s->key) : span_equal(key, s->key)) &&
            !(s->before && draft_key_is_newer(flag, s->before)))
            return true;
    }
    return false;
}
