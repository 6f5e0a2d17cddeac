/* project: the rules for a project's configs and flags that permissions cannot express. */
#pragma once
#include "core/config/config.h"
#include "core/project/project.h"

/* Returns the strongest role that the user, or the caller if `user` is empty, has in the project.
 * Returns PROJECT_ROLE_KINDS if there is none, or if authentication is off. */
enum project_role_kind config_project_role(const struct config_callbacks *world, struct span user,
                                           struct span project);

/* Tells a member or CI key who lacks `right` (KEYS_APPROVE or KEYS_PUBLISH) for these changes whom
 * to ask. Returns NULL for anyone else, and unless the caller can read every changed key. */
const char *project_explain_draft_denial(const struct change_set *c, enum keys_prefix_id right,
                                         const char *action, struct arena *arena);

/* Words a denial for a key of the project that owns this store key, or for a member whose role is
 * below `needed`. Returns NULL for anyone else. */
const char *project_explain_denial(const struct config_callbacks *world, struct span key,
                                   enum project_role_kind needed, const char *action,
                                   struct arena *arena);

/* True if the user, or the caller if `user` is empty, has the role "ci" and no other in the project
 * that owns this store key. */
bool config_user_is_ci_of(const struct config_callbacks *world, struct span user, struct span key);
/* True if the key was in an own environment that is gone, and the user has at least this role in
 * its project. The permissions there have ended, but the team must still be able to see its drafts,
 * to delete them, and to review an emergency. */
bool config_has_role_in_removed(const struct config_callbacks *world, struct span user,
                                struct span key, enum project_role_kind least);

/* True if `guard` is the name of a project's guard, `schema` that of one of the project's schemas,
 * and the caller is not an owner, whom the guard lets change them. */
bool project_guard_covers_schema(const struct config_callbacks *world, struct span guard,
                                 struct span schema);

/* True if `schema` names a schema of a project, and the store key `cause` is a config outside that
 * project. Such a schema does not apply to the write of `cause`. Otherwise an owner could freeze a
 * shared config by referring to it. */
bool schema_is_foreign_to(const struct kv *kv, struct span schema, struct span cause);

/* True if `reader` gets the config or flag `name` from `environment`, because it is or inherits
 * from that environment, and nothing nearer overrides it. `kind` is KEYS_CONFIG or KEYS_FLAG. */
bool project_environment_gets(const struct kv *kv, struct span reader, enum keys_prefix_id kind,
                              struct span environment, struct span name, struct arena *arena);

/* ---- mistakes that a project refuses ----
 *
 * A caller who has no access to the key learns nothing about the project from these checks. */

/* Returns why the config or flag with this store key cannot be changed in its environment, or NULL.
 * `named` is false if the request has left the environment to the server. */
const char *project_environment_error(const struct config_callbacks *world, const struct kv *kv,
                                      const struct change *x, bool named, struct arena *arena);

/* Returns why the application of one of the project's environments could not resolve the references
 * in this value of a config, or NULL. */
const char *project_reference_error(const struct config_callbacks *world, const struct kv *kv,
                                    const struct change *x, struct arena *arena);

/* True if `key` is a new schema, and its project has reached its fair share of RULES_MAX with the
 * stored ones and `created` more. */
bool project_schemas_are_used_up(const struct kv *kv, struct span key, size_t created,
                                 struct arena *arena);

/* Warns if a write creates a name such as "shop/pay/workers", where "pay" is a project too. That is
 * what another team's name becomes when the command line takes it for a short name. */
void project_warn_of_nested_name(const struct config_callbacks *world, const struct kv *kv,
                                 struct span key, struct arena *arena);
