/* restriction: keeps a tightened Vault setting in force when a concurrent write overwrites it.
 *
 * A restriction is the part of a write that reduces access, such as a lower token TTL. It is
 * tracked for the roles, users and configs of Vault auth methods. From cluster version 18 on, it is
 * also tracked for Vault policies, a mount's TTLs and a transit key's settings.
 *
 * Most such fields cannot be revoked item by item like grants (grant.h): an empty list of networks
 * allows every address, and a limit is a number. So the write gets one revocation marker, which
 * holds the old and new values as a JSON object:
 *
 *     {"FIELD": {"old": VALUE, "new": VALUE}}
 *
 * A policy's marker holds the changed rules instead (core/policy/edit.h). The home region applies
 * the same change to any version of the record that was written without knowledge of the marker. */
#pragma once
#include "core/region/state_int.h"

/* The key of Vault's default policy, which applies even if it is not stored. */
#define RESTRICTION_DEFAULT_POLICY "confman/policy/default"

/* True if writes to this key are checked for ACL restrictions, which are changes that reduce
 * access. */
bool acl_key_can_have_restrictions(const struct region_state *s, struct span key);
/* Returns a description of how the write reduces access (a restriction), allocated in the arena.
 * Returns an empty span if it does not reduce access. */
struct span acl_encode_restriction_made_by_write(const struct region_state *s,
                                                 const struct region_entry *before,
                                                 const struct region_entry *after,
                                                 struct arena *arena);
/* A revocation is replicated as a marker key, whose suffix can hold a new password hash or a JSON
 * description of tightened Vault settings. Returns true if `key_suffix`, from a marker for the
 * entry `e`, holds tightened settings. */
bool revocation_marker_tightens(const struct region_state *s, const struct region_entry *e,
                                struct span key_suffix);
/* Applies `restriction`, a JSON description of tightened Vault settings, to the value of the entry
 * `e`. Returns true if the value changed. */
bool acl_restriction_apply_to_entry(const struct region_state *s, struct region_entry *e,
                                    struct span restriction, struct arena *arena);

/* Caches the parsed Vault policy of `entry` while it is checked against many restrictions. A
 * restriction is the access-reducing part of an edit. Many of them can accumulate while a region is
 * unreachable.
 *
 * Set `entry` first. Call acl_restriction_checker_clear_cache whenever the entry changes, and when
 * done. */
struct acl_restriction_checker {
    const struct region_entry *entry;
    struct json_t *policy;
};
bool acl_restriction_is_violated_by_entry(const struct region_state *s,
                                          struct acl_restriction_checker *c,
                                          struct span restriction);
void acl_restriction_checker_clear_cache(struct acl_restriction_checker *c);
