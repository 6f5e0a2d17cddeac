/* grant: what a replicated entry allows, as a set of grants that can be revoked one by one.
 *
 * A grant is the existence of a user, role, service account, Vault policy or Vault login record; a
 * password; a user's role; one direction of a permission; a service account's key or its being
 * enabled; a policy of a Vault login; or a version of a secret that is not destroyed. Each has a
 * 64-bit id, which is replicated and so must never change. From cluster version 18 on, revocation.c
 * also tracks the existence of a transit key.
 *
 * If `deletions` is set, it is a further grant that a secret's version is not deleted at the
 * entry's time. Members below MACHINE_LEVEL_CASCADE do not know that grant. */
#pragma once
#include "core/region/state_int.h"

enum {
    GRANT_EXISTS = 1,   /* the id of an entry's existence */
    GRANT_CONTENTS = 2, /* that of all the keys of a Vault mount (parent.h) */
};

bool grants_are_tracked(uint8_t space, struct span key); /* false if such an entry has none */
/* True for users, roles, service accounts and the records of Vault auth methods. */
bool grants_are_of_identity(uint8_t space, struct span key);
uint64_t grant_of_role(struct span role); /* the id of membership in the role */
/* Returns the id that the removal of a secret revokes besides its versions. It depends on the
 * secret's settings, so that settings which another home has changed are not removed. */
uint64_t grant_of_secret_settings(const struct entry *e, struct arena *arena);

bool grants_include(const struct entry *e, uint64_t id, bool deletions, struct alloc *alloc);
bool grants_exist(const struct entry *e, struct arena *arena); /* true if e has any grant */

/* Reports each grant that a write has revoked or added. `replacement` is the new hash if the grant
 * is a revoked password. */
typedef void grant_change(void *context, uint64_t id, bool revoked, struct span replacement);
void grants_compare(const struct entry *before, const struct entry *after, bool deletions,
                    struct arena *arena, grant_change *changed, void *context);

/* Removes from e the grants whose ids are keys of `revoked`, and returns true if it had any. The
 * map's values point to spans; that of a revoked password is the hash that replaced it. */
bool grants_remove(struct entry *e, const struct map *revoked, bool deletions, struct arena *arena);

/* True if the secret `kept` has the settings and versions of `lost`, each in the same state. */
bool grants_secret_includes(const struct entry *kept, const struct entry *lost,
                            struct arena *arena);
