/* Tracks the auth revision at which each user was last deleted or got a new password. */
#include "node/identity/user_age.h"
#include "base/hash.h"

void password_revisions_open(struct password_revisions *revisions, struct alloc *alloc)
{
    map_open(&revisions->changed, alloc);
    revisions->since = 0;
}

void password_revisions_close(struct password_revisions *revisions)
{
    map_close(&revisions->changed);
}

void password_revisions_reset(struct password_revisions *revisions, uint64_t revision)
{
    struct alloc *alloc = revisions->changed.alloc;
    map_close(&revisions->changed);
    map_open(&revisions->changed, alloc);
    revisions->since = revision;
}

void password_revisions_record_change(struct password_revisions *revisions, struct span user,
                                      uint64_t revision)
{
    if (revisions->changed.n >= USER_AGES_MAX)
        password_revisions_reset(revisions, revision);
    map_set(&revisions->changed, hash_bytes(user, 0), (void *)(uintptr_t)revision);
}

bool password_changed_after_auth_revision(const struct password_revisions *revisions,
                                          struct span user, uint64_t auth_revision)
{
    return auth_revision < (uintptr_t)map_get(&revisions->changed, hash_bytes(user, 0));
}

/* Users are tracked by a hash of their name. A collision is safe: one user's password change then
 * also invalidates the other user's tokens, and that user only has to log in again. */
bool password_is_unchanged_since(const struct password_revisions *revisions, struct span user,
                                 uint64_t auth_revision)
{
    return auth_revision >= revisions->since &&
           !password_changed_after_auth_revision(revisions, user, auth_revision);
}
