/* missing: explains why a command found or changed nothing, such as a mistyped environment.
 *
 * These functions send extra lookups to the server, and print no errors from them. If a lookup is
 * not permitted, the name that it would have checked is assumed to be correct. */
#pragma once
#include "base/err.h"
#include "cli/options.h"

/* cli_config_or_flag_has_no_history returns true if `name` has no history in `environment`.
 * cli_prefix_has_no_keys returns true if no key in `environment` starts with `prefix`. Both look at
 * feature flags during a `confman flag` command, and at configs otherwise. Values inherited from a
 * parent environment do not count. */
bool cli_config_or_flag_has_no_history(const struct options *o, const char *environment,
                                       const char *name);
bool cli_prefix_has_no_keys(const struct options *o, const char *environment, const char *prefix);
/* Prints that the name has no history, as a warning if exit_status is EXIT_DONE. Returns
 * exit_status. */
int cli_print_no_history_message(const struct options *o, int exit_status, const char *name);

/* Prints a note and returns true if there is no such environment. */
bool cli_warn_if_unknown_environment(const struct options *o, const char *name);

/* Says that a raw write of `key` has not changed the config of that name, if there is one. */
void cli_note_config_of_same_name(const struct options *o, const char *key, struct arena *arena);

/* Prints a note and returns true if a key or prefix contains "*", which is not a wildcard. */
bool cli_warn_if_name_contains_asterisk(const char *name);

/* Prints the likely cause of a "not found" error and what to do about it. Returns false if no cause
 * was found. */
bool cli_explain_not_found(const struct options *o, enum err e);
