/* missing: finds out which part of a name is wrong, after a request has found or changed nothing.
 * The lookups print no errors. If one is not permitted, the name counts as correct. */
#pragma once
#include "base/err.h"
#include "cli/options.h"

/* True if the environment has no history for the name, or nothing below the prefix. Both functions
 * look at flags for the command `flag`, and otherwise at configs. Inherited values do not count. */
bool cli_key_has_no_history(const struct options *o, const char *environment, const char *name);
bool cli_prefix_has_no_keys(const struct options *o, const char *environment, const char *prefix);
/* Prints that the name has no history, as a warning if status is EXIT_DONE. Returns status. */
int cli_report_no_history(const struct options *o, int status, const char *name);

/* Prints a note and returns true if there is no such environment. */
bool cli_warn_if_unknown_environment(const struct options *o, const char *name);

/* Prints a note and returns true if a key or prefix contains "*", which is not a wildcard. */
bool cli_warn_if_literal_wildcard(const char *name);

/* Prints the cause of a "not found" error and the next step. Returns false if it knows none. */
bool cli_explain_not_found(const struct options *o, enum err e);
