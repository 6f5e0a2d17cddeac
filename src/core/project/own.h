/* own: who may add and remove a project's own environments, and the transactions that do it.
 *
 * The transactions write keys that no member may write, so the server proposes them as itself,
 * after these checks. Their compares fail if what was checked has changed. Pure. */
#pragma once
#include "core/project/project.h"

struct own_environment_plan {
    struct kv_txn txn;
    const char *detail; /* of a refusal */
    bool renews;        /* The environment exists, and gets a new lifetime. */
};

/* Completes *e, in which the caller has set the project, the parent, the creator, the lifetime, and
 * the short name unless it is personal. `role` is the caller's; root counts as an owner. */
enum err own_environment_plan_add(const struct kv *kv, const struct auth *auth,
                                  const struct project *p, enum project_role_kind role,
                                  struct own_environment *e, struct arena *arena,
                                  struct own_environment_plan *out) MUST_CHECK;
/* Returns why this user cannot remove the environment, or NULL. */
const char *own_environment_removal_denial(const struct own_environment *e, struct span user,
                                           enum project_role_kind role, struct arena *arena);
/* Deletes the environment with its configs, flags, secrets, keys, locks and service instances. One
 * that is no preview and has data needs `forced`, and if reviewed must have no configs or flags.
 * The last operation of the transaction deletes the record. */
enum err own_environment_plan_remove(const struct kv *kv, const struct auth *auth,
                                     const struct own_environment *e, bool forced,
                                     struct arena *arena,
                                     struct own_environment_plan *out) MUST_CHECK;

/* True if `name` is that of a project's config or flag, and `environment` has the form of one of
 * that project's own, but does not exist. */
bool own_environment_is_gone(const struct kv *kv, struct span environment, struct span name,
                             struct arena *arena);

/* Returns why the project's own environments cannot stay with this record, or NULL. `after` is NULL
 * if the project is deleted. */
const char *project_find_own_conflict(const struct kv *kv, struct span project,
                                      const struct project *after, struct arena *arena);
/* True if the user, without being an owner, may add, rotate and remove a key with this role. */
bool project_may_manage_key(const struct kv *kv, const struct auth *auth, struct span user,
                            struct project_role key, struct arena *arena);
