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
