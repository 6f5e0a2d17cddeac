/* Versions that belong to no store, for views that show uncommitted values beside stored ones. */
#include "core/kv/kv_int.h"

struct kv_version *kv_detached_open(struct alloc *alloc, struct span key, struct span value)
{
    struct kv_version *v = mem_zero(alloc, sizeof(*v) + value.len);
    v->key = mem_zero(alloc, sizeof(*v->key) + key.len);
    v->key->size = (uint32_t)key.len;
    memcpy(v->key->bytes, key.data, key.len);
    v->value_size = (uint32_t)value.len;
    if (value.len)
        memcpy(v->value, value.data, value.len);
    return v;
}

void kv_detached_close(struct alloc *alloc, struct kv_version *v)
{
    mem_free(alloc, v->key, sizeof(*v->key) + v->key->size);
    mem_free(alloc, v, sizeof(*v) + v->value_size);
}

bool kv_is_detached(const struct kv_version *v)
{
    return v && !v->key->newest;
}
