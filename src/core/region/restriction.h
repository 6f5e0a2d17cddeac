/* restriction: what a write took away from a role, user or config of a Vault auth method. From
 * cluster version 18 on, also from a Vault policy, a mount's TTLs or a transit key's settings.
 *
 * Most fields of such a record cannot be listed as grants (grant.h): an empty list of networks
 * allows every address, and a limit is a number. So a write that narrows such fields gets one
 * revocation marker, which holds their old and new values as a JSON object:
 *
 *     {"FIELD": {"old": VALUE, "new": VALUE}}
 *
 * A policy's marker holds its edit (core/policy/edit.h).
 * The home repeats that change on a record whose writer had not seen the marker. */
#pragma once
#include "core/region/state_int.h"

#define RESTRICTION_DEFAULT_POLICY "confman/policy/default" /* in force even if it is not stored */

/* True if a write of this key can have a restriction. */
bool restriction_is_possible(const struct region_state *s, struct span key);
/* Returns the restriction of a write, in the arena, or an empty span if it narrows nothing. */
struct span restriction_of_write(const struct region_state *s, const struct entry *before,
                                 const struct entry *after, struct arena *arena);
/* True if `text`, the end of one of e's markers, is a restriction and not a password hash. */
bool restriction_is_in_marker(const struct region_state *s, const struct entry *e,
                              struct span text);
/* Applies the restriction to e's value, and returns true if that changed it. */
bool restriction_apply(const struct region_state *s, struct entry *e, struct span restriction,
                       struct arena *arena);

/* Tests one entry against many restrictions. Markers accumulate while a region is away, so a policy
 * is parsed only once. Set `entry`, and reset the check when the entry changes and at the end. */
struct restriction_check {
    const struct entry *entry;
    struct json_t *policy;
};
bool restriction_is_violated(const struct region_state *s, struct restriction_check *c,
                             struct span restriction);
void restriction_check_reset(struct restriction_check *c);
