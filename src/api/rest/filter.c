/* Filters list responses by the caller's permissions. The range reads of a list are limited to the
 * keys that the caller may read. Items that do not come from those reads are checked one by one. */
#include "api/rest/filter.h"
#include "api/rest/rest_int.h"
#include "base/check.h"

enum err rest_read_permitted_keys_in_range(const struct rest_filter *caller, const struct kv *kv,
                                           const struct kv_range *whole, struct arena *arena,
                                           bool *permitted, struct kv_range_result *out)
{
    struct auth_permission part = { .range_end = whole->key };
    size_t limit = (size_t)whole->limit;
    CHECK(limit > 0 || whole->count_only);
    *out = (struct kv_range_result){ .keys_only = whole->keys_only };
    out->items = ARENA_ARRAY(arena, const struct kv_version *, limit + 1);
    while (!out->more && auth_first_readable(caller->auth, caller->user, part.range_end,
                                             whole->range_end, arena, &part)) {
        struct kv_range range = *whole;
        struct kv_range_result found;
        *permitted = true;
        /* For a count-only request, the calling function needs to know only whether any part of the
         * range is readable (*permitted). So stop here, without counting keys. */
        if (whole->count_only)
            break;
        range.key = part.key;
        range.range_end = part.range_end;
        range.limit = (int64_t)(limit - out->n) + 1;
        enum err e = kv_range(kv, &range, arena, &found);
        if (e != ERR_OK)
            return e;
        out->more = out->n + found.n > limit;
        for (size_t i = 0; i < found.n && out->n < limit; i++)
            out->items[out->n++] = found.items[i];
        if (span_equal(part.range_end, whole->range_end))
            break;
    }
    return ERR_OK;
}

bool rest_is_client_library_request(const struct http_request *http)
{
    struct span labels;
    return http_header_find(http, ROLLOUT_HEADER, &labels);
}

bool rest_caller_may_read_listed_key(const struct rest_call *call, struct span key)
{
    const struct rest_filter *f = call->filter;
    return !f ||
           auth_may(f->auth, f->user, auth_revision(f->auth), AUTH_READ, key, SPAN_NONE) == ERR_OK;
}

bool rest_list_may_read_effective(const struct rest_call *call, const struct kv *kv,
                                  const struct rollout_view *view, enum keys_prefix_id kind,
                                  struct span name, struct alloc *alloc)
{
    bool exists = false, allowed = false;
    struct buf key;
    if (!call->filter)
        return true;
    buf_open(&key, alloc);
    for (size_t i = 0; i < call->levels && !exists; i++) {
        const struct kv_version *v;
        buf_reset(&key);
        buf_span(&key, keys_prefix(kind));
        buf_span(&key, call->chain[i]);
        buf_u8(&key, '/');
        buf_span(&key, name);
        exists = kv_get_from_retained_history(kv, buf_all(&key), call->revision, &v) != ERR_OK ||
                 rollout_select_key_version_for_client(view, buf_all(&key), v);
        /* Check the permission in the environment that supplies the value. If no environment has
         * the key yet, as when a rollout is creating it, use the requested environment (i == 0). */
        if (exists || i == 0)
            allowed = rest_caller_may_read_listed_key(call, buf_all(&key));
    }
    buf_close(&key);
    return allowed;
}

void rest_mark_list_if_acl_filtered(struct jsonw *w, const struct rest_call *call)
{
    jsonw_put_bool_if_set(w, "filtered", call->filter);
}
