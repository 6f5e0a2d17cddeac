/* Keeps one user from using up a limit that all users share. A user may take another slot only
 * while the free slots outnumber the slots that the user already holds. With a limit of 100, the
 * first user can take 50, the second 25, and so on. */
#include "core/config/change/share.h"
#include "base/check.h"

struct span user_name_for_fair_share_limit(const struct config_callbacks *callbacks)
{
    struct request admin = { .type = REQUEST_COMPACT }, who = { .type = REQUEST_TXN };
    if (!callbacks->permits || callbacks->permits(callbacks->context, &admin) == ERR_OK)
        return SPAN_NONE;
    return callbacks->permits(callbacks->context, &who) == ERR_OK ? who.author : SPAN_NONE;
}

bool user_has_reached_fair_share(size_t user_count, size_t total_count, size_t cluster_limit)
{
    return user_count + total_count >= cluster_limit;
}

bool fair_share_is_reached(const struct config_callbacks *callbacks, const struct kv *kv,
                           struct span prefix, size_t cluster_limit, struct arena *arena)
{
    struct span user = user_name_for_fair_share_limit(callbacks);
    struct kv_range all = { .key = prefix,
                            .range_end = kv_prefix_end(prefix, arena),
                            .limit = (int64_t)cluster_limit };
    struct kv_range_result found;
    size_t own = 0;
    if (!user.len)
        return false;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < found.n; i++)
        own += span_equal(kv_author(kv, found.items[i]), user);
    return user_has_reached_fair_share(own, found.n, cluster_limit);
}
