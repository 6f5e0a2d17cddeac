/* journaling: decides which journal entry (core/journal) an applied command writes. */
#pragma once
#include "core/machine/command.h"

/* Values saved before a command is applied. Comparing them with the state afterwards shows whether
 * a successful command changed anything. */
struct journaling_prior_state {
    size_t alarms;
    uint8_t level;
};
/* Captures the alarms and the cluster version. */
struct journaling_prior_state journaling_capture_state(const struct machine *m);
/* Writes the journal entries for a command that was applied successfully. A request can give the
 * desired state of a user or role (request.goal) instead of a single change. `changes` then lists
 * the individual changes that were needed to reach that state. */
void journal_add_entries_for_applied_command(struct machine *m, const struct command *c,
                                             struct journaling_prior_state before,
                                             struct auth_changes changes, struct arena *arena);
