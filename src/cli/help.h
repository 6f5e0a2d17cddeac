/* help: help texts and reference pages, made from the tables of commands. */
#pragma once
#include <stdio.h>
#include "cli/verb.h"

int cli_version(bool json);
/* `all` ends with NULL. */
void help_overview(const struct cli_command *const *all);
void help_markdown(const struct cli_command *const *all);
void help_man(const struct cli_command *const *all);
/* Describes the verbs that start with the words; all verbs if none does. */
void help_command(const struct cli_command *c, const char *const *words, int n);
/* Prints a line for each verb, with tabs between its name, its effect, whether it takes --dry-run,
 * whether it takes --yes, and its options, of which those with a value end with "=". */
void help_tables(const struct cli_command *const *all);
