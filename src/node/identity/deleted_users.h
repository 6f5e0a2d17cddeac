/* deleted_users: records the store revision at which each user was last deleted. This keeps a
 * deleted user's Vault tokens invalid if a new user gets the same name. An entry is needed only
 * until the periodic cleanup has removed those tokens.
 *
 * The entries are derived from the replicated journal of auth changes, so all members agree, even
 * after a restart. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

struct node;
struct reply;

/* Fills the index from the whole journal of auth changes. */
void deleted_users_load_from_journal(struct node *n);
void deleted_users_on_user_deleted_or_added(struct node *n, const struct reply *reply);
/* True if the user was deleted after the store revision `revision`, such as the revision at which
 * one of the user's Vault tokens was created. */
bool user_was_deleted_since(const struct node *n, struct span user, int64_t revision);
