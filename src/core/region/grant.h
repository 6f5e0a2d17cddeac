/* grant: what a replicated entry allows, as a set of grants that can be revoked one by one.
 *
 * A grant is the existence of a user, role, service account, Vault policy or Vault login record; a
 * password; a user's role; one direction of a permission; a service account's key or its being
 * enabled; a policy of a Vault login; or a readable version of a secret. Each has a 64-bit id,
 * which is replicated and so must never change. */
#pragma once
#include "core/region/state_int.h"

enum {
    GRANT_EXISTS = 1,   /* the id of an entry's existence */
    GRANT_CONTENTS = 2, /* that of all the keys of a Vault mount (parent.h) */
};

bool grants_are_tracked(uint8_t space, struct span key); /* false if such an entry has none */
uint64_t grant_of_role(struct span role);                /* the id of membership in the role */

bool grants_include(const struct entry *e, uint64_t id, struct alloc *alloc);
bool grants_exist(const struct entry *e, struct arena *arena); /* true if e has any grant */

/* Reports each grant that a write has revoked or added. `replacement` is the new hash if the grant
 * is a revoked password. */
typedef void grant_change(void *context, uint64_t id, bool revoked, struct span replacement);
void grants_compare(const struct entry *before, const struct entry *after, struct arena *arena,
                    grant_change *changed, void *context);

/* Removes from e the grants whose ids are keys of `revoked`, and returns true if it had any. The
 * map's values point to spans; that of a revoked password is the hash that replaced it. */
bool grants_remove(struct entry *e, const struct map *revoked, struct arena *arena);
