/* share: keeps one user from using up a cluster-wide limit, such as the number of rollouts. */
#pragma once
#include "core/config/config.h"

/* Returns the name of the user whose fair share the request counts against. Returns an empty span
 * if no fair share limit applies, because the caller has the root role or authentication is off. */
struct span user_name_for_fair_share_limit(const struct config_callbacks *callbacks);
/* True if a user has reached their fair share of a common limit. `user_count` is the number of
 * items, such as rollouts, that the user has. `total_count` is the number that all users have, and
 * `cluster_limit` its maximum. */
bool user_has_reached_fair_share(size_t user_count, size_t total_count, size_t cluster_limit);
/* True if the caller has reached its fair share (user_has_reached_fair_share) of the keys below a
 * prefix. A key counts for the user who wrote it last. `cluster_limit` is the number of keys
 * allowed for all users together. */
bool fair_share_is_reached(const struct config_callbacks *callbacks, const struct kv *kv,
                           struct span prefix, size_t cluster_limit, struct arena *arena);
