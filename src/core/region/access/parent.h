/* parent: the keys that are deleted together with a Vault mount or an AppRole.
 *
 * After a forced move, two regions can both act as home. One may delete a mount or AppRole (the
 * parent) while the other writes new keys that belong to it (its children). To delete those keys
 * too, the parent's revocation marker (revocation.c) applies to all its children. An AppRole's
 * children are its secret IDs. A mount is identified by its storage name ("store"), and its
 * children are its data and its records in the mount table.
 *
 * A built-in mount has no record whose deletion would show that it was disabled. Therefore every
 * transaction that disables a mount writes the storage name to the key KEYS_DISABLED_STORE. */
#pragma once
#include "core/region/state_int.h"

/* Identifies a deleted Vault mount or AppRole. Other regions learn of the deletion from a
 * revocation marker with this key and grant. That one marker also revokes all keys that belong to
 * the mount or AppRole. */
struct revocation_parent {
    struct span key;
    uint64_t grant;
};

enum { PARENTS_MAX = 2 };

size_t revocation_find_owning_mount_or_approle(const struct region_entry *e, struct arena *arena,
                                               struct revocation_parent out[PARENTS_MAX]);

struct revocation_children {
    VEC(struct span) keys; /* the keys are in the arena; the caller closes the vector */
};
/* Appends the existing keys that belong to the Vault mount or AppRole p. Appends nothing if p is
 * neither. */
void revocation_find_child_keys(const struct region_state *s, struct revocation_parent p,
                                struct arena *arena, struct revocation_children *out);

/* True if the applied write `e` records that a Vault mount was disabled, and no key of that mount
 * exists any more. In that case, *out identifies the mount. */
bool revocation_find_disabled_mount(const struct region_state *s, const struct region_entry *e,
                                    struct arena *arena, struct revocation_parent *out);
/* True for the key that marks a mount's storage name as in use. */
bool store_key_reserves_vault_storage_name(struct span key);
