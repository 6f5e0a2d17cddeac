/* edit: applies the access-reducing part of an ACL policy edit to another version of the policy.
 * This is needed when two regions edit a policy concurrently and only one version wins.
 *
 * Any change of a rule can reduce access. Even adding a rule can, because the new rule takes
 * precedence over less specific rules in all of the token's policies. So for each path pattern that
 * the edit changed, the result allows only what both versions allow. If no rule can express that,
 * the pattern is denied.
 *
 * The replicated state machine uses these functions, so all members must get the same results.
 * Changing any of these therefore requires a new cluster version:
 * - the results of these functions;
 * - policy_default;
 * - the set of policies that policy_parse_acl accepts.
 *
 * This module does no I/O.
 *
 * A more specific rule that the winning version added still applies, even below a denied pattern.
 * Both versions are kept as conflicts. If the merged JSON exceeds 256 KiB, requests that need the
 * policy fail until it is rewritten. */
#pragma once
#include "core/policy/policy.h"

/* Returns a new reference to the policy as {"path": {PATTERN: [RULE]}}, which is a valid policy
 * too. Returns NULL if the text is invalid. */
json_t *policy_parse_to_canonical_json(struct span text);
/* Returns a new object that maps each changed pattern to its new rules, or to null if it was
 * removed. Both policies are normalized; `before` may be NULL. */
json_t *policy_diff(json_t *before, json_t *after);
/* Computes what policy_remove_access_revoked_by_edit would change, without changing the policy.
 * Returns a new object that maps each affected path pattern to its new rules. */
json_t *policy_find_paths_restricted_by_edit(json_t *policy, json_t *edit);
/* Removes from a normalized policy the access that the edit removed. Returns true if the policy
 * changed. */
bool policy_remove_access_revoked_by_edit(json_t *policy, json_t *edit);
