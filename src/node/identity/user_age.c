/* Tracks the auth revision at which each user was last deleted or got a new password. */
#include "node/identity/user_age.h"
#include "base/hash.h"

void user_ages_open(struct user_ages *a, struct alloc *alloc)
{
    map_open(&a->changed, alloc);
    a->since = 0;
}

void user_ages_close(struct user_ages *a)
{
    map_close(&a->changed);
}

void user_ages_restart(struct user_ages *a, uint64_t revision)
{
    struct alloc *alloc = a->changed.alloc;
    map_close(&a->changed);
    map_open(&a->changed, alloc);
    a->since = revision;
}

void user_ages_changed(struct user_ages *a, struct span user, uint64_t revision)
{
    if (a->changed.n >= USER_AGES_MAX)
        user_ages_restart(a, revision);
    map_set(&a->changed, hash_bytes(user, 0), (void *)(uintptr_t)revision);
}

bool user_ages_has_changed(const struct user_ages *a, struct span user, uint64_t revision)
{
    return revision < (uintptr_t)map_get(&a->changed, hash_bytes(user, 0));
}

/* Users are tracked by a hash of their name. After a collision a valid token may be rejected, and
 * its owner has to log in again. */
bool user_ages_is_current(const struct user_ages *a, struct span user, uint64_t revision)
{
    return revision >= a->since && !user_ages_has_changed(a, user, revision);
}
