/* user_age: records the auth revision at which each user was last deleted or got a new password. A
 * signed token is invalid if it was issued before the revision that is recorded for its user.
 * Changes to other users and to roles do not affect the token.
 *
 * The table is in memory, and covers only the changes since this member started. For a token that
 * was issued before that start, login.c uses these rules instead:
 * - If the token contains a password ID, that must be the ID of the user's current password.
 * - If it contains none, it is rejected if any user or role changed after the token was issued and
 *   before this member started.
 *
 * Such a member estimates from its history of user and role changes when authentication was last
 * disabled. The estimate can be too late, and then a valid token is refused. That history covers
 * 400 days, so a token's TTL should be shorter. A standalone cluster without a private key checks
 * all tokens by their revision. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/map.h"
#include "base/span.h"

/* Maximum number of users whose last password change or deletion is tracked. When the table is
 * full, it is cleared. */
enum { USER_AGES_MAX = 10000 };

struct password_revisions {
    /* Maps the hash of a user name to the auth revision of the user's deletion or last password
     * change. */
    struct map changed;
    uint64_t since; /* `changed` covers only the changes from this auth revision on. */
};

void password_revisions_open(struct password_revisions *revisions, struct alloc *alloc);
void password_revisions_close(struct password_revisions *revisions);
/* Clears the table, which then covers only the changes after this auth revision. */
void password_revisions_reset(struct password_revisions *revisions, uint64_t revision);
void password_revisions_record_change(struct password_revisions *revisions, struct span user,
                                      uint64_t revision);
/* True if the user has certainly not been deleted or given a new password since the auth revision
 * `auth_revision`. A credential that was verified at that revision is then still valid. */
bool password_is_unchanged_since(const struct password_revisions *revisions, struct span user,
                                 uint64_t auth_revision);
/* True if the user is known to have been deleted or given a new password after the given auth
 * revision. */
bool password_changed_after_auth_revision(const struct password_revisions *revisions,
                                          struct span user, uint64_t auth_revision);
