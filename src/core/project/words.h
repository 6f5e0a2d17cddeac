/* words: how a refusal speaks to the members and keys of a project. They know its roles, and not
 * the grants that the server derives from them. */
#pragma once
#include "core/project/project.h"

/* Returns "a viewer", "an approver", "a CI key" and so on. */
const char *project_role_noun(enum project_role_kind kind, struct arena *arena);
/* Returns "a viewer of project shop", or "the application's key of project shop in prod". */
const char *project_describe_role(struct project_role role, struct arena *arena);
/* Returns "permission denied: a viewer of project shop cannot ACTION; ADVICE". */
const char *project_denial_text(struct project_role role, const char *action, const char *advice,
                                struct arena *arena);
/* Names the role and the people who can help. Only members and keys may be told this. */
const char *project_help_text(const struct auth *auth, struct project_role role,
                              struct arena *arena);
