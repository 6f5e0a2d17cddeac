/* share: one user's share of a limit that all users have in common. */
#pragma once
#include "core/config/config.h"

/* Returns the caller's name. It is empty if no share applies: for the role root, and while
 * authentication is off. */
struct span share_limited_user(const struct config_callbacks *world);
/* True if a user who holds `own` of the `total` units in use may not take another. */
bool share_is_used_up(size_t own, size_t total, size_t limit);
/* The same for the caller and a limit on the number of keys below a prefix. A key belongs to the
 * user who wrote it last. */
bool share_of_keys_is_used_up(const struct config_callbacks *world, const struct kv *kv,
                              struct span prefix, size_t limit, struct arena *arena);
