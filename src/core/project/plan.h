/* plan: what it takes to create, change or delete a project. */
#pragma once
#include "core/project/project.h"

/* The data that a new project takes over. */
struct project_adoption {
    int64_t configs, flags, secrets, services;
    struct project_names roles; /* the existing roles with a permission on some of it */
    const char *warning;        /* names what members or keys cannot use yet; may be NULL */
};
struct project_adoption project_find_adopted(const struct kv *kv, const struct auth *auth,
                                             const struct project *p, struct arena *arena);

struct project_plan {
    struct kv_txn txn; /* fails if something that it was planned from has changed */
    struct project_names new_environments;
    const char *detail; /* why it cannot be done */
};
/* Plans to write the valid record `p`, with its guard, its namespace of secrets and the missing
 * environments. Returns ERR_PROJECT_CONFLICT if something that it needs is taken. */
enum err project_plan_put(const struct kv *kv, const struct auth *auth, const struct project *p,
                          struct arena *arena, struct project_plan *out) MUST_CHECK;
/* Says what a change of the stored project takes away: the review of an environment, or an
 * environment. Returns NULL if it takes nothing. */
const char *project_describe_loss(const struct kv *kv, const struct project *after,
                                  struct arena *arena);
/* Returns ERR_PROJECT_CONFLICT while the project has keys. */
enum err project_plan_delete(const struct kv *kv, const struct auth *auth, struct span name,
                             struct arena *arena, struct project_plan *out) MUST_CHECK;

struct project_key {
    struct span name, user;
    struct project_role role;
    const struct kv_version *account;
};
/* Returns the project's keys in the order of their names, and sets *n to their number. */
const struct project_key *project_list_keys(const struct kv *kv, const struct auth *auth,
                                            struct span project, struct arena *arena, size_t *n);
/* Returns the records of all projects. */
struct kv_range_result project_list(const struct kv *kv, struct arena *arena);
/* Parses a record from project_list. Returns false if it is invalid. */
bool project_parse_listed(const struct kv_version *v, struct arena *arena, struct project *out);
bool project_lists_environment(const struct kv *kv, struct span name, struct arena *arena);
