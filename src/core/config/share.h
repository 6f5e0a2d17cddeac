/* share: keeps one user from using up a cluster-wide limit, such as the number of rollouts. */
#pragma once
#include "core/config/config.h"

/* Returns the name of the user whose quota the request counts against. Returns an empty span if no
 * per-user quota applies, because the caller has the root role or authentication is off. */
struct span user_quota_get_username(const struct config_callbacks *callbacks);
/* True if a user has reached their share of a common limit. `user_count` is the number of items,
 * such as rollouts, that the user has. `total_count` is the number that all users have, and `limit`
 * its maximum. */
bool user_quota_is_exhausted(size_t user_count, size_t total_count, size_t limit);
/* Applies user_quota_is_exhausted to the caller's keys below a prefix, where `limit` is the number
 * of keys allowed for all users. A key belongs to the user who wrote it last. */
bool user_key_quota_is_exhausted(const struct config_callbacks *callbacks, const struct kv *kv,
                                 struct span prefix, size_t limit, struct arena *arena);
