/* git: enforces Git as the review of a project's environments (core/project/review.h). */
#pragma once
#include "core/config/guard/impact.h"
#include "core/project/project.h"

/* Adds to a project's parsed guard the environments that Git governs. */
void guard_load_git(struct impact *m, struct guard *g, const struct project *p,
                    struct project_scope scope, struct arena *scratch);
/* True if the write changes `v` through a config or flag of the project whose guard `g` is. */
bool guard_owns_cause(const struct guard *g, const struct impact_value *v);
/* Adjusts the copy of a guard to one value. Where Git governs, the right writer takes the place of
 * approvals. A change that comes from outside the project has no pull request, and keeps them. */
void guard_apply_git(struct guard *g, const struct impact_value *v);
/* Returns why `user`, or the caller if that is empty, may not change the value, or NULL. */
const char *guard_git_refusal(const struct guard_iterator *w, struct span user);

/* True if the caller is the key that writes for Git in the project that owns this name. */
bool config_caller_is_git_key(const struct config_callbacks *world, const struct kv *kv,
                              struct span name, struct arena *arena);
/* Returns true if Git governs the schema with this name, and then sets *why unless the caller may
 * change it. A schema applies in every environment, so one that Git governs is enough. */
bool guard_git_governs_schema(const struct config_callbacks *world, const struct kv *kv,
                              struct span schema, struct arena *arena, const char **why);
