/* explain: what Vault's API would allow, for can-i and who-can. */
#pragma once
#include "api/rest/access/can_i.h"
#include "core/bearer/bearer.h"

struct node;
struct secret_access;

/* Answers a `confman auth can-i` query about a Vault path. If is_user is set, the query is about a
 * confman user. Otherwise its user field must have the form "accessor:ID", "approle:NAME" or
 * "policy:NAME,...". Sets *detail for every error other than ERR_USER_NOT_FOUND. */
enum err vault_explain_access(struct node *n, const struct can_i_query *q, bool is_user,
                              struct arena *arena, struct can_i_result *out,
                              const char **detail) MUST_CHECK;
/* True if Vault's API lets this token do what a query about a secret or a Vault path asks. Only
 * then does it set *out. */
bool vault_explain_token(struct node *n, const struct can_i_query *q, const struct bearer_token *t,
                         struct arena *arena, struct can_i_result *out);
/* Returns the namespace if a query about a Vault path reads or writes a secret's data, as a query
 * about that secret does too. Otherwise the result is empty. */
struct span vault_explain_namespace(struct node *n, const struct can_i_query *q,
                                    struct arena *arena);
/* Lists the roles and users of all auth methods, as "MOUNT/NAME". */
struct auth_names vault_list_login_roles(struct node *n, struct arena *arena);
/* These two describe the token that a login would get, or return false if there is no such login.
 * `name` is "MOUNT/NAME". The second is for a userpass login that has a confman user's name. */
bool vault_preview_login(struct node *n, struct span name, struct arena *arena,
                         struct bearer_token *out);
bool vault_preview_userpass(struct node *n, struct span user, struct arena *arena,
                            struct bearer_token *out);
/* True if a "deny" forbids the access to a user of `auth`. Only then does it set *out. */
bool vault_explain_deny(struct node *n, const struct auth *auth, struct span user,
                        const struct secret_access *access, struct arena *arena,
                        struct can_i_result *out);
