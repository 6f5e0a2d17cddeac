/* user_age: since which revision of auth each user is who he is. A signed token says the revision
 * that it was made at; it stands until its user is deleted or gets another password, however much
 * else of auth changes.
 *
 * Known is what has changed since a member started, so a token from before that stands only when
 * nothing at all has changed since. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/map.h"
#include "base/span.h"

enum { USER_AGES_MAX = 10000 }; /* more, and tokens from before them all are forgotten */

struct user_ages {
    struct map changed; /* hash of the name -> revision */
    uint64_t since;     /* what changed earlier is not known */
};

void user_ages_open(struct user_ages *a, struct alloc *alloc);
void user_ages_close(struct user_ages *a);
void user_ages_restart(struct user_ages *a, uint64_t revision); /* nothing from before counts */
void user_ages_changed(struct user_ages *a, struct span user, uint64_t revision);
bool user_ages_stands(const struct user_ages *a, struct span user, uint64_t revision);
/* Whether the user is known to have changed after that revision. */
bool user_ages_has_changed(const struct user_ages *a, struct span user, uint64_t revision);
