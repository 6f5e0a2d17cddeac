/* lease: the records of dynamic database accounts, and the leader's task that drops the accounts.
 *
 * A lease is a JSON record under its ID, first below LEASES_LIVE and then below LEASES_ENDED.
 * Revocation and expiry both just move the record. Only the leader drops accounts, and it deletes a
 * record only after that. The invariants are:
 *
 * 1. The record is committed before the account is created, so no account exists without one.
 * 2. A lease that has ended never becomes live again, so a drop cannot race with a renewal.
 * 3. Until its creation is confirmed, a record has "hold_ms", by when the creation is over. The
 *    account is not dropped before then, because it could still appear after the drop.
 *
 * The other members of a record are "database" (the name in core/database), "role_key", "account",
 * "revocation_statements", "issued_ms", "renewed_ms", "expires_ms", "region", "user", and either
 * "token" (its store key) or "credential" (an encoded struct bearer_origin). An ended lease that
 * could not be dropped has "failures", "error" and "retry_ms". */
#pragma once
#include "core/database/database.h"
#include "node/vault/vault_int.h"

#define LEASES DATABASE_LEASES
#define LEASES_LIVE LEASES "live/"
#define LEASES_ENDED DATABASE_LEASES_ENDED

/* Returns the parsed record, which the caller owns, or NULL. v may be NULL. */
json_t *vault_lease_parse(const struct kv_version *v);
/* True if the lease has expired, or its token or credential has ended. */
bool vault_lease_is_over(struct node *n, json_t *lease);
/* True if this region issued the lease. No other region knows its token. */
bool vault_lease_is_local(struct node *n, json_t *lease);
struct span vault_lease_region(struct node *n);
/* Returns why this member must not connect to the lease's database, or NULL. */
const char *vault_lease_why_paused(struct node *n, json_t *lease);
/* Adds the operations that end the lease, whatever is stored under its ID. */
void vault_lease_end(struct txn *t, const char *id, json_t *lease);
/* Marks the lease's account as managed, which keeps its database from being deleted. */
void vault_lease_claim_account(struct txn *t, const char *id, json_t *lease);
/* Adds the operations that delete an ended lease, whose store key is `key`. */
void vault_lease_delete(struct txn *t, const char *key, json_t *lease);
int64_t vault_leases_count(struct node *n, const char *prefix);
