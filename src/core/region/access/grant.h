/* grant: splits the access that a replicated entry gives into items that can be revoked singly.
 *
 * Each of the following is one grant:
 *
 * - the existence of a user, role, service account, Vault policy or Vault login record
 * - a user's password, and each of the user's roles
 * - read access, or write access, in a permission
 * - each key of a service account, and the fact that the account is enabled
 * - each policy of a Vault login
 * - each version of a secret that is not destroyed
 * - the existence of a transit key, which revocation.c tracks from cluster version 18 on
 *
 * A grant has a 64-bit id, which is replicated and so must never change.
 *
 * With the parameter `track_soft_deletes`, each version of a secret has a second grant, which a
 * soft deletion revokes. The version has that grant unless it is soft-deleted at the entry's time.
 * Members below MACHINE_LEVEL_CASCADE do not know this grant. */
#pragma once
#include "core/region/state_int.h"

enum {
    /* The grant id that stands for the existence of an entry, such as a user or role. Revoking it
     * deletes the entry. */
    GRANT_EXISTS = 1,
    GRANT_CONTENTS = 2, /* revoking this id deletes all keys of a Vault mount (parent.h) */
    GRANT_RUNS = 3,     /* revoking this id stops a flag, rollout or draft (stop.c) */
    GRANT_UNDO = 4,     /* no grant: a marker with this id says how a stop can undo a write */
    GRANT_LIFTED = 5,   /* no grant: a marker with this id ends earlier stops */
};

/* False if this kind of key never holds anything revocable, such as a role membership, a password
 * or a version of a secret. */
bool region_key_can_hold_access_grants(uint8_t space, struct span key);
/* True for users, roles, service accounts and the records of Vault auth methods. */
bool region_key_is_user_role_or_account(uint8_t space, struct span key);
uint64_t grant_id_for_role_membership(
    struct span role); /* Returns the grant id for membership in the role. */
/* Returns an id for the settings of the secret `e`, such as its version limit and custom metadata.
 * The id is a hash of the settings.
 *
 * Removing a secret revokes the ids of its versions and settings in all regions. If another region
 * changed the settings during a split brain, the changed settings have a different id, and so
 * survive the removal. */
uint64_t secret_compute_grant_id_for_settings(const struct region_entry *e, struct arena *arena);

bool region_entry_contains_access_grant(const struct region_entry *e, uint64_t grant_id,
                                        bool track_soft_deletes, struct alloc *alloc);
/* True if the entry `e` has any grant. For a secret, that means a version that has not been
 * destroyed. */
bool region_entry_grants_any_access(const struct region_entry *e, struct arena *arena);

/* The callback of grants_for_each_added_or_revoked, called for each grant that a write has added or
 * revoked. If the grant is a revoked password, `replacement` is the hash of the new password. */
typedef void grant_change(void *context, uint64_t id, bool revoked, struct span replacement);
void grants_for_each_added_or_revoked(const struct region_entry *before,
                                      const struct region_entry *after, bool track_soft_deletes,
                                      struct arena *arena, grant_change *changed, void *context);

/* Removes revoked access from `e`, such as a user's role or a role's permission. Returns true if
 * `e` changed. The map `revoked` is keyed by grant id, and each value points to a span. For a
 * revoked password, that span is the hash of the password that replaces it. */
bool grants_remove_revoked_from_entry(struct region_entry *e, const struct map *revoked,
                                      bool track_soft_deletes, struct arena *arena);

/* Raises the update time of the secret `e` to e->time_ms. Call it after a revocation has
 * soft-deleted some of the secret's versions. A version counts as deleted once either the member's
 * clock or the secret's update time has reached its deletion time (secret_deleted). So with the new
 * update time, the deletion takes effect even on a member whose clock is behind. */
void secret_entry_advance_updated_timestamp(struct region_entry *e, struct arena *arena);

/* True if the user or role `kept` has the password and all other grants of `loser`. */
bool grants_cover_entry(const struct region_entry *kept, const struct region_entry *loser,
                        struct arena *arena);

/* Compares two concurrent writes of a secret. True if `kept` has the same settings as `loser`, and
 * contains each of loser's secret versions in the same state. */
bool secret_covers_losing_write(const struct region_entry *kept, const struct region_entry *loser,
                                struct arena *arena);
