/* account: authentication with the keys of service accounts (core/account). */
#pragma once
#include <stdbool.h>
#include "base/err.h"
#include "base/span.h"

struct account_key;
struct call;
struct kv_version;
struct node;
struct txn;

bool account_token_has_key_prefix(
    struct span token); /* true if token has the prefix of an account key */
/* True if token is a currently valid account key. */
bool account_key_is_valid(struct node *n, struct span token);
/* Returns when the call's key expires, in Unix milliseconds: 0 if never, BEARER_ENDED if it is
 * invalid. It parses the account only if that has changed, because every stream is rechecked
 * periodically. */
int64_t account_key_expiry_ms(struct call *call);
/* Authenticates the call by a service account key, using this member's applied state, and sets the
 * caller's user. Returns ERR_AUTH_TOKEN if the key is invalid. */
enum err account_authenticate(struct call *call, struct span token) MUST_CHECK;
/* True if the key came with the region's first copy, which is not complete yet. Its user and roles
 * may still be missing, so requests would be denied and lists would be empty. */
bool account_awaits_roles(struct node *n, struct span name, const struct account_key *key);
bool account_user_is_disabled(struct node *n, struct span user);
/* The `migrate` callback: deletes the accounts that have no user, and calls the next function
 * for the others. */
bool accounts_migrate(struct node *n, struct txn *t);
/* Lets a project's existing keys go on evaluating flags from the pages of --cors. */
void account_migrate_cors(struct node *n, const struct kv_version *record, struct txn *t);
/* For a call from a page of another origin: ERR_KEY_IN_PAGE if the user is a project's key. */
enum err account_check_page(struct call *call, struct span user) MUST_CHECK;
