/* deleted_users: the store revision at which each user was last deleted, so that its Vault tokens
 * stay revoked when the name is used again.
 *
 * This is an index of the replicated journal, so all members agree, also after a restart. It only
 * has to last until the sweep has removed those tokens. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/span.h"

struct node;
struct reply;

void deleted_users_load(struct node *n); /* from the whole journal */
void deleted_users_applied(struct node *n, const struct reply *reply);
/* Whether the user was deleted after the key with this creation revision was written. */
bool deleted_users_since(const struct node *n, struct span user, int64_t revision);
