/* Local overrides: flags that this region has switched off for itself while their home region was
 * unreachable. They are served by the same code as a rollout's new values, so every reader of flags
 * sees them. */
#include "core/rollout/rollout.h"

struct span rollout_flag_key_to_override_key(struct span key, struct keys_buffer *buffer)
{
    struct span root = keys_prefix(KEYS_PENDING), rest = span_from(key, KEYS_RESERVED.len);
    if (root.len + rest.len > KEYS_BUFFER_BYTES)
        return SPAN_NONE;
    memcpy(buffer->bytes, root.data, root.len);
    memcpy(buffer->bytes + root.len, rest.data, rest.len);
    return buffer->key = span_of(buffer->bytes, root.len + rest.len);
}

struct span rollout_override_key_to_flag_key(struct span override_key, struct keys_buffer *buffer)
{
    if (!span_starts(override_key, ROLLOUT_OVERRIDES) || override_key.len > KEYS_BUFFER_BYTES)
        return SPAN_NONE;
    struct span root = KEYS_RESERVED, rest = span_from(override_key, keys_prefix(KEYS_PENDING).len);
    memcpy(buffer->bytes, root.data, root.len);
    memcpy(buffer->bytes + root.len, rest.data, rest.len);
    return buffer->key = span_of(buffer->bytes, root.len + rest.len);
}

struct kv_range_result rollout_list_local_flag_overrides(const struct kv *kv, int64_t revision,
                                                         struct arena *arena)
{
    struct kv_range all = { .key = ROLLOUT_OVERRIDES,
                            .range_end = kv_prefix_end(ROLLOUT_OVERRIDES, arena),
                            .revision = revision };
    struct kv_range_result found;
    return kv_range(kv, &all, arena, &found) == ERR_OK ? found : (struct kv_range_result){ 0 };
}

const struct kv_version *rollout_find_local_flag_override(const struct rollout_view *v,
                                                          struct span key)
{
    struct keys_buffer buffer;
    if (!v || !v->set->n_overrides || !span_starts(key, keys_prefix(KEYS_FLAG)))
        return NULL;
    struct span pending = rollout_flag_key_to_override_key(key, &buffer);
    return pending.len ? kv_get(v->kv, pending, v->revision) : NULL;
}
