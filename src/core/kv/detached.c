/* Creates versions that belong to no store, for views that mix uncommitted and stored values. */
#include "core/kv/kv_int.h"

struct kv_version *kv_alloc_standalone_version(struct alloc *alloc, struct span key,
                                               struct span value, int64_t mod_revision,
                                               int64_t create_revision, int64_t at_ms)
{
    struct kv_facts f = { .value = value,
                          .mod_revision = mod_revision,
                          .create_revision = create_revision,
                          .updated_at_ms = at_ms };
    return version_new(alloc, key_new(alloc, key), &f);
}

void kv_free_standalone_version(struct alloc *alloc, struct kv_version *v)
{
    key_free(alloc, key_of(v));
    version_free(alloc, v);
}

bool kv_version_is_standalone(const struct kv_version *v)
{
    return v && !key_newest(key_of(v));
}
