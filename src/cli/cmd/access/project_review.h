/* project_review: the settings of `confman project` for emergencies and for Git as the review. */
#pragma once
#include "cli/cmd/cmd.h"

extern const struct cli_option opt_emergencies, opt_git_review, opt_git_key, opt_git_issuer,
    opt_git_subject;

int project_check_git_options(const struct options *o);
/* Adds the key that writes for Git, if the options have asked for one that is missing. `project` is
 * the response to saving the settings; for --json, it gets the key as "new_key". */
int project_add_git_key(const struct options *o, json_t *project);

/* Prints those settings, and the emergency changes that await their review. */
void project_print_review(const json_t *project);
