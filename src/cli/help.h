/* help: help texts and reference pages, made from the tables of commands. */
#pragma once
#include <stdio.h>
#include "cli/verb.h"

/* A basic term that `confman help TERM` explains. */
struct cli_term {
    const char *name, *text, *example;
    const char *page; /* the page of the manual, as a path below docs/ */
};

int cli_print_version(bool json);
/* Prints the overview of the everyday commands, or of all. `commands` ends with NULL, and `terms`
 * with a row that has no name. */
void help_print_overview(const struct cli_command *const *commands, const struct cli_term *terms,
                         bool all);
void help_print_term(const struct cli_term *term);
void help_print_markdown(const struct cli_command *const *commands);
void help_print_man(const struct cli_command *const *commands);
/* Prints help for the subcommands whose names start with `words`, or for all subcommands if none
 * matches. */
void help_print_command(const struct cli_command *c, const char *const *words, int n);
/* Prints one line for each subcommand, with these fields separated by tabs: name, effect, whether
 * it takes --dry-run, whether it takes --yes, and options. An option that takes a value ends with
 * "=". */
void help_print_commands_tsv(const struct cli_command *const *commands);
/* Prints a line for each verb whose row has a REST request: its name, method, path and body. */
void help_print_requests_tsv(const struct cli_command *const *commands);
