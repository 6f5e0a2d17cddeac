/* user_age: the auth revision at which each user was last deleted or got a new password. A signed
 * token contains the revision at which it was issued. It stays valid until such a change to its own
 * user, regardless of other auth changes.
 *
 * A member knows only the changes since it started, so an older token is valid only if auth did not
 * change at all between the token's issue and that start. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/map.h"
#include "base/span.h"

enum { USER_AGES_MAX = 10000 }; /* beyond this, the table resets and all older tokens are invalid */

struct user_ages {
    struct map changed; /* hash of the name -> revision */
    uint64_t since;     /* changes before this revision are unknown */
};

void user_ages_open(struct user_ages *a, struct alloc *alloc);
void user_ages_close(struct user_ages *a);
void user_ages_restart(struct user_ages *a, uint64_t revision); /* invalidates all older tokens */
void user_ages_changed(struct user_ages *a, struct span user, uint64_t revision);
/* True if a credential of the user that was verified at this auth revision is still valid. */
bool user_ages_is_current(const struct user_ages *a, struct span user, uint64_t revision);
/* Whether the user is known to have changed after that revision. */
bool user_ages_has_changed(const struct user_ages *a, struct span user, uint64_t revision);
