/* projects: the state machine's rules for projects (core/project). */
#pragma once
#include "core/machine/command.h"

/* True if the request's goal only changes a member or key of a project that its author owns. */
bool machine_owner_may(const struct machine *m, const struct request *r);
/* True if the request only gives or ends shares of a project that its author owns. */
bool machine_owner_may_share(const struct machine *m, const struct request *r);
/* Refuses a change of a project's role (ERR_PROJECT_OBJECT) or a group's (ERR_GROUP_ROLE), and the
 * removal of a project's last owner (ERR_LAST_OWNER). */
enum err machine_check_projects(const struct machine *m, const struct request *r,
                                struct arena *arena) MUST_CHECK;
/* Brings roles in line with the projects and environments that a command has changed. `shared` is
 * true if the command's changes were replicated to other regions. */
void machine_follow_projects(struct machine *m, const struct command *c,
                             const struct kv_change *changes, size_t n, bool shared);
/* Call it after a command has succeeded. Adds or deletes the role of a group that has changed. */
void machine_follow_groups(struct machine *m, const struct command *c, bool shared);
